//! Imports realistic carrier decks. `files/expected.json` has the expected results for the files in
//! that directory.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod changes;
mod conventions;
mod doubts;
mod fuzz;
mod layers;
mod variants;
mod workbooks;

use std::fmt::Write as _;

use holdline_deck::Jurisdiction::{Indeterminate, Interstate, Intrastate};
use holdline_deck::*;
use holdline_types::Millis;
use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::SplitMix64;
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

const US: &str = include_str!("files/us-jurisdiction.csv");
const AZ: &str = include_str!("files/az-spreadsheet.csv");
const INVALID: &str = include_str!("files/damaged-by-a-spreadsheet.csv");
const TODAY: &str = "2026-12-18";

fn at(time: &str) -> Millis {
    let time = if time.len() == 10 { format!("{time}T00:00:00Z") } else { format!("{time}:00Z") };
    Millis(OffsetDateTime::parse(&time, &Rfc3339).unwrap().unix_timestamp().cast_unsigned() * 1_000)
}

fn read(file: impl AsRef<[u8]>) -> Result<DeckImport, ImportError> {
    import(file.as_ref(), DeckLayout::default(), None, at(TODAY))
}

fn lookup<'a>(table: &'a RateTable, number: &str, time: &str) -> Option<DeckRate<'a>> {
    table.lookup(DialPrefix::of_number(number).unwrap(), at(time))
}

/// Formats the prefix, rate and increments that a lookup finds.
fn describe(table: &RateTable, number: &str, time: &str) -> String {
    let Some(DeckRate { prefix, tariff, .. }) = lookup(table, number, time) else {
        return "none".to_owned();
    };
    match tariff.status {
        RateStatus::Priced => format!(
            "{prefix} {} {}/{}",
            tariff.rate(Interstate),
            tariff.minimum_s,
            tariff.increment_s
        ),
        _ => format!("{prefix} blocked"),
    }
}

#[test]
fn sample_decks_give_the_expected_lookups_and_prices() {
    let all: Value = serde_json::from_str(include_str!("files/expected.json")).unwrap();
    for (name, file) in [("us-jurisdiction.csv", US), ("az-spreadsheet.csv", AZ)] {
        let expected = &all[name];
        let deck = read(file).unwrap();
        let table = RateTable::decode(&deck.table.encode()).unwrap();
        assert_eq!(table.currency().unwrap().as_str(), expected["currency"]);
        assert_eq!(table.has_jurisdictions(), expected["jurisdictions"].is_array());
        for case in ["lookups", "prices"].iter().flat_map(|key| expected[key].as_array().unwrap()) {
            let rate = lookup(&table, case["to"].as_str().unwrap(), case["at"].as_str().unwrap());
            let seconds = case["seconds"].as_u64().unwrap_or(0).try_into().unwrap();
            let found = rate.map_or(Value::Null, |DeckRate { prefix, tariff, .. }| {
                json!({
                    "prefix": prefix.to_string(), "barred": tariff.status == RateStatus::Blocked,
                    "rate": tariff.rate(Indeterminate).to_string(),
                    "interstate": tariff.rate(Interstate).to_string(),
                    "intrastate": tariff.rate(Intrastate).to_string(),
                    "minimum_s": tariff.minimum_s, "increment_s": tariff.increment_s,
                    "billed_seconds": tariff.billed_s(seconds),
                    "price": tariff.price(Interstate, seconds).to_string(),
                })
            });
            for (key, value) in case.as_object().unwrap() {
                let is_given = ["to", "at", "why", "seconds"].contains(&key.as_str())
                    || (key == "interstate" && value.is_boolean());
                assert!(is_given || found[key] == *value, "{key} of {case}: {found}");
            }
        }
    }
    let report = read(AZ).unwrap().report;
    assert_eq!((report.rows, report.prefixes, report.blocked, report.later), (6, 25, 2, 1));
    let guesses = [
        "UTF-8, separated by semicolons, header on line 4",
        "prices use a decimal comma",
        "prices are in EUR",
        "dates have the day first",
        "line 12 was skipped because it is not a rate: \"Total: 6 destinations\"",
    ];
    assert_eq!(report.guesses, guesses);
}

#[test]
fn every_invalid_row_is_reported_and_the_corrected_deck_is_accepted() {
    let expected = "4 rows are invalid\n\
        line 2, column \"Prefix\": \"4.9152E+12\": the prefix is in scientific notation and has lost digits: format the column as text and export the file again\n\
        line 4: \"33\": 33 has two different rates with the same effective date (the first is on line 3): remove one\n\
        line 7, column \"Rate\": \"-0.01\": the price is negative\n\
        line 8, column \"Rate\": \"0.0O5\": not a number: it contains the letter O";
    for end in ["\n", "\r\n", "\r"] {
        assert_eq!(read(INVALID.replace('\n', end)).unwrap_err().to_string(), expected);
    }
    let fixes = [("4.9152E+12", "49152"), ("0.0049", "0.0041"), ("-0.01", "0.01"), ("O5", "05")];
    let deck =
        read(fixes.iter().fold(INVALID.to_owned(), |file, (a, b)| file.replace(a, b))).unwrap();
    assert_eq!(describe(&deck.table, "+447700", TODAY), "447 0.0150 60/60");
    assert_eq!(describe(&deck.table, "+81", TODAY), " 0.5000 60/60");
    assert!(
        deck.report.warnings.iter().any(|warning| warning.starts_with("line 6: an empty prefix"))
    );
}

#[test]
fn the_old_price_stays_effective_until_an_announced_price_starts() {
    let old = read("code,rate\n49,0.01\n4915,0.02\n33,0.03\n34,0.04\n").unwrap().table;
    let file = b"code,rate,date\n49,0.01,\n4915,0.05,2027-01-01\n33,0.02,\n39,0.1,2027-01-01\n";
    let after = |old| import(file, DeckLayout::default(), Some(old), at(TODAY)).unwrap().table;
    let new = after(&old);
    assert_eq!(describe(&new, "+49151", "2026-12-31T23:59"), "4915 0.0200 60/60");
    assert_eq!(describe(&new, "+49151", "2027-01-01"), "4915 0.0500 60/60");
    assert_eq!([describe(&new, "+34", TODAY), describe(&new, "+39", TODAY)], ["none", "none"]);
    assert_eq!(
        old.changes(&new, at(TODAY)),
        RateChanges { added: 1, removed: 1, increased: 1, decreased: 1, tenfold: 0 }
    );
    assert_eq!(after(&new), new, "importing the same file again changes nothing");
}

#[test]
fn a_prefix_whose_rate_is_not_in_effect_counts_as_removed() {
    let old = read("code,rate\n49,0.01\n33,0.01\n34,0.01\n").unwrap().table;
    let file = "code,rate,effective,expires\n49,0.01,2020-01-01,2120-01-01\n\
        33,0.01,2020-01-01,2021-01-01\n34,0.01,2119-01-01,2120-01-01\n";
    let new = read(file).unwrap().table;
    assert_eq!(old.changes(&new, at(TODAY)), RateChanges { removed: 2, ..RateChanges::default() });
    assert_eq!(new.changes(&new, at(TODAY)), RateChanges::default());
}

#[test]
fn a_table_is_constant_between_the_dates_of_its_rates() {
    let table = read("code,rate,effective,expires\n49,0.01,2119-01-01,2120-01-01\n").unwrap().table;
    assert!(table.is_constant(at(TODAY), at("2118-12-31")));
    assert!(!table.is_constant(at(TODAY), at("2119-01-01")));
    assert!(table.is_constant(at("2119-01-01"), at("2119-12-31")));
    assert!(!table.is_constant(at("2119-12-31"), at("2120-01-03")));
}

#[test]
fn area_codes_determine_the_jurisdiction() {
    let callers = ["+12515550100", "13125550100", "+18005550100", "anonymous", "+4930123"];
    let found = callers.map(|caller| Jurisdiction::of(caller, "+12052010123"));
    assert_eq!(found, [Intrastate, Interstate, Indeterminate, Indeterminate, Indeterminate]);
    let found =
        ["2515550100", "+2515550100"].map(|caller| Jurisdiction::of(caller, "+12052010123"));
    assert_eq!(found, [Intrastate, Indeterminate]);
}

/// A failure means that the encoding has changed and stored decks can no longer be read.
#[test]
fn the_encoding_is_stable() {
    let file = "code,name,inter,intra,ij,setup,increment,date\n12,x,1e-12,2e-12,3e-12,4e-12,30/6,1970-01-01 0:00:01";
    let golden = b"\x01\x01\x03USD\x02x\n\x01\x01\x02\x03\x04\x1e\x06\xe8\x07\0\0\x01\x23\0\0";
    assert_eq!(read(file).unwrap().table.encode(), golden);
}

#[test]
#[ignore = "takes half a minute; run with make chaos or make bench"]
#[expect(clippy::disallowed_methods, reason = "this test measures elapsed time")]
fn a_million_prefixes_are_looked_up_in_100_mib() {
    let mut rng = SplitMix64::seed_from_u64(1);
    let mut number = || rng.random_range(30_000_000_000..50_000_000_000_u64).to_string();
    let mut codes: std::collections::BTreeSet<_> = (30..50).map(|code| code.to_string()).collect();
    let mut lengths = [5, 6, 7, 8, 8, 9].into_iter().cycle();
    while codes.len() < 1_000_000 {
        codes.insert(number()[..lengths.next().unwrap()].to_owned());
    }
    let numbers: Vec<_> = (0..1_000_000).map(|_| number()).collect();
    // A realistic number of distinct prices, then the worst case in which every prefix has its own.
    for prices in [36_000, 1_000_000] {
        let mut file = "prefix,destination,rate,increment,effective_date\n".to_owned();
        for (row, code) in codes.iter().enumerate() {
            writeln!(file, "{code},Zone {code:.3},0.{:06},30/6,2026-11-01", row * 7_919 % prices)
                .unwrap();
        }
        let now = at(TODAY);
        let start = std::time::Instant::now();
        let bytes = read(file).unwrap().table.encode();
        let imported = start.elapsed();
        let table = RateTable::decode(&bytes).unwrap();
        let loaded = start.elapsed();
        let batches = numbers.chunks(1_000).map(|batch| {
            let began = start.elapsed();
            let found =
                batch.iter().filter_map(|number| table.lookup(DialPrefix::of_number(number)?, now));
            assert_eq!(found.count(), 1_000);
            (start.elapsed() - began) / 1_000
        });
        // Use the median, because some batches are preempted.
        let each = *batches.collect::<Vec<_>>().select_nth_unstable(500).1;
        let mib = table.memory_bytes() >> 20;
        let load = loaded - imported;
        let stored = bytes.len() >> 20;
        println!(
            "{prices} prices: import {imported:.1?}, load {load:.0?}, lookup {each:?}, {mib} MiB, {stored} MiB stored"
        );
        assert!(mib < 100);
    }
}
