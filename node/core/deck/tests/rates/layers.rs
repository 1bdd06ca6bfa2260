//! Small changes to large decks, and special prices.

use std::sync::Arc;

use holdline_types::RatesId;

use super::*;

fn merged(old: &RateTable, stored_as: Option<RatesId>, file: &str) -> RateTable {
    let importer = Importer {
        before: Some(old),
        stored_as,
        is_merge: true,
        now: at(TODAY),
        ..Importer::default()
    };
    importer.import(file.as_bytes()).unwrap().table
}

#[test]
fn a_layer_gives_the_same_rates_as_the_whole_deck() {
    for (large, one, other) in [
        (
            "code,EUR,step\n4,0.5,1/1\n4910000-4929999,0.1,6/6\n",
            "code,rate\n4915000,0.2\n33,0.3\n",
            "code,rate,status\n4915001,,deleted\n33,0.4,\n",
        ),
        (
            "code,EEA rate,Non-EEA rate\n4,0.5,0.6\n4910000-4929999,0.1,0.2\n",
            "code,EEA rate,Non-EEA rate\n4915000,0.3,0.4\n",
            "code,rate\n33,0.1\n",
        ),
    ] {
        let root = read(large).unwrap().table;
        let id = rates_id(&root.encode());
        let first = merged(&root, Some(id), one);
        let second = merged(&first, Some(rates_id(&first.encode())), other);
        let bytes = second.encode();
        assert_eq!((RateTable::root_of(&bytes), bytes.len() < 300), (Some(id), true), "{large}");
        let whole = merged(&merged(&root, None, one), None, other);
        let loaded = root.decode_layer(&bytes).unwrap();
        let sorted = |table: &RateTable| {
            table
                .csv_rows(0..usize::MAX)
                .lines()
                .map(str::to_owned)
                .collect::<std::collections::BTreeSet<_>>()
        };
        assert!(sorted(&whole) == sorted(&loaded) && sorted(&whole) == sorted(&second), "{large}");
        for number in ["+49150001", "+49150011", "+49150021", "+331", "+41"] {
            assert_eq!(
                describe(&loaded, number, TODAY),
                describe(&whole, number, TODAY),
                "{number}"
            );
        }
        assert_eq!(loaded.encode(), bytes);
        let [old, new] = root.differing_parts(id, &loaded).unwrap();
        assert_eq!(old.changes(&new, at(TODAY)), root.changes(&whole, at(TODAY)));
    }
}

#[test]
fn a_special_price_covers_neither_a_longer_prefix_nor_a_block() {
    let base = read("code,EUR,step\n49,0.01,6/6\n4915,0.05,60/1\n49900,blocked,\n33,0.02,1/1\n")
        .unwrap()
        .table;
    let prices =
        [("49", "0.005"), ("4917", "0.03 1/1 +0.1"), ("499001", "0.001"), ("33", "blocked")];
    let prices = prices.map(|(prefix, price)| (prefix.parse().unwrap(), price.parse().unwrap()));
    let table = Arc::new(RateTable::with_special_prices(Arc::new(base), &prices));
    assert!(table.memory_bytes() < 1_000 && table.prefixes() == 5);
    for table in [Arc::clone(&table), table.flattened()] {
        let found =
            ["+4930", "+49151", "+49171", "+4990012", "+331"].map(|to| describe(&table, to, TODAY));
        assert_eq!(
            found,
            ["49 0.0050 6/6", "4915 0.0500 60/1", "4917 0.0300 1/1", "49900 blocked", "33 blocked"]
        );
    }
}

#[test]
fn changes_are_listed_and_a_tenfold_one_is_counted() {
    let old = read("code,EUR\n33,0.01\n34,0.01\n39,0.01\n49,0.01\n").unwrap().table;
    let new = read("code,EUR\n33,0.1\n34,0.009\n41,0.2\n49,0.01\n").unwrap().table;
    let mut listed = Vec::new();
    let changes = old.each_change(&new, at(TODAY), |change| {
        listed.push((change.prefix.to_string(), change.factor()))
    });
    assert_eq!(
        changes,
        RateChanges { added: 1, removed: 1, increased: 1, decreased: 1, tenfold: 1 }
    );
    assert_eq!(
        listed,
        [("33", 10), ("34", 1), ("39", 0), ("41", 0)]
            .map(|(prefix, factor)| (prefix.to_owned(), factor))
    );
}
