//! Measures lookups in a full number table. It is outside `src`, because it reads the clock.

use std::hint::black_box;
use std::time::Instant;

use holdline_model::hash::mix;
use holdline_model::number::{NumberEdit, NumberTable, NumberTarget, PageId, PhoneNumber};

#[test]
#[ignore = "takes half a minute; run with make chaos or make bench"]
#[expect(clippy::disallowed_methods, reason = "the test measures real time")]
fn a_table_of_a_million_numbers_finds_only_its_own() {
    const ENTRIES: u64 = 1_000_000;
    // Every entry has its own user, which is the largest table. Every tenth is a range.
    let edit = |row: u64| NumberEdit {
        range: format!("+49{:09}{}", row * 97, if row.is_multiple_of(10) { "X" } else { "7" })
            .parse()
            .unwrap(),
        assignment: Some(("acme", vec![NumberTarget::User(format!("u{row}@example.com").into())])),
    };
    let edits: Vec<_> = (0..ENTRIES).map(edit).collect();
    let table = NumberTable::default().edited(&edits, |_| PageId { change: 0, index: 0 });
    // Random order defeats the caches. Every other number is not in the table.
    let dialed =
        (0..ENTRIES).map(|index| format!("+49{:09}7", mix(index) % ENTRIES * 97 + index % 2));
    let dialed: Vec<String> = dialed.collect();
    let began = Instant::now();
    let found = dialed.iter().filter(|text| {
        let number: PhoneNumber = text.parse().unwrap();
        !black_box(table.resolve(number).unwrap()).is_empty()
    });
    assert_eq!(found.count(), dialed.len() / 2);
    let each = began.elapsed() / 1_000_000;
    println!("{each:?} per lookup in {} entries on {} pages", table.count(), table.pages().len());
}
