//! Fuzzes the importer and the decoder, and compares lookups with a linear search. Set
//! `PROPTEST_CASES` for a longer run.

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::*;

fn mutated(bytes: &[u8], edits: Vec<(Index, usize, Vec<u8>)>) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for (place, cut, new) in edits {
        let from = place.index(bytes.len() + 1);
        bytes.splice(from..bytes.len().min(from + cut), new);
    }
    bytes
}

fn edits() -> impl Strategy<Value = Vec<(Index, usize, Vec<u8>)>> {
    let text = "[-0-9,;.:/\"\n\r\t eE+€ô]{0,4}|9{9,40}| 1:00 ".prop_map(String::into_bytes);
    vec((any::<Index>(), 0..4_usize, prop_oneof![4 => text, 1 => vec(any::<u8>(), 0..4)]), 1..5)
}

proptest! {
    #[test]
    fn a_mutated_file_is_rejected_or_survives_an_encoding_round_trip(file in select(&[US, AZ, INVALID, variants::BY_ROWS, variants::BY_COLUMNS]), edits in edits()) {
        if let Ok(DeckImport { table, .. }) = read(mutated(file.as_bytes(), edits)) {
            prop_assert_eq!(RateTable::decode(&table.encode()), Ok(table));
        }
    }

    #[test]
    fn mutated_bytes_are_rejected_or_decode_to_a_usable_table(edits in edits()) {
        if let Ok(table) = RateTable::decode(&mutated(&read(US).unwrap().table.encode(), edits)) {
            let rate = lookup(&table, "12052010123", TODAY);
            let _used = rate.map(|rate| (rate.destination(), rate.tariff.price(Interstate, u32::MAX)));
            prop_assert_eq!(table.changes(&table, at(TODAY)), RateChanges::default());
        }
    }

    #[test]
    fn mutated_origins_and_time_bands_are_rejected_or_usable(edits in edits()) {
        if let Ok(table) = RateTable::decode(&mutated(&read(variants::BY_ROWS).unwrap().table.encode(), edits)) {
            let _used = (lookup(&table, "4915112345", TODAY), table.csv_rows(0..99));
        }
    }

    #[test]
    fn the_longest_prefix_and_the_latest_effective_date_win(
        rows in btree_map(("[19][019]{0,4}", 1..5_u8), 1..999_u32, 1..120),
        queries in vec(("[159][019]{0,17}", 1..6_u8), 50),
    ) {
        let mut file = "code,rate,date\n".to_owned();
        for ((code, day), rate) in rows.iter().rev() {
            writeln!(file, "{code},{rate},2026-01-0{day}").unwrap();
        }
        let table = read(file).unwrap().table;
        for (number, today) in queries {
            let best = rows.iter().rfind(|((code, day), _)| number.starts_with(code) && *day <= today);
            let best = best.map(|((code, _), rate)| format!("{code} {rate}.0000 60/60"));
            let found = describe(&table, &number, &format!("2026-01-0{today}"));
            prop_assert_eq!(found, best.as_deref().unwrap_or("none"));
        }
    }
}
