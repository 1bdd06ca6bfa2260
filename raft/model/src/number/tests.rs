use std::collections::BTreeMap;

use super::*;
use crate::hash::mix;

const BASE: u64 = 4_930_000_000;

fn range(first: u64, last: u64) -> NumberRange {
    NumberRange { first: PhoneNumber(BASE + first), last: PhoneNumber(BASE + last) }
}

fn assign(range: NumberRange, trunk: u64) -> NumberEdit<'static> {
    let target = NumberTarget::Trunk(format!("t{trunk}").into());
    NumberEdit { range, assignment: Some(("acme", target)) }
}

/// Returns the next version, and how many of its pages are new.
fn edit(table: &NumberTable, edits: &[NumberEdit<'_>]) -> (NumberTable, u32) {
    let mut index = 0;
    let next = table.edited(edits, |page| {
        assert!(page.is_well_formed());
        index += 1;
        PageId { change: table.version(), index }
    });
    (next, index)
}

#[test]
fn numbers_and_ranges_are_parsed_strictly() {
    for (text, shown) in [
        ("+4930555100", "+4930555100"),
        ("+49305551xX", "+4930555100..+4930555199"),
        ("+4930..+4931", "+4930..+4931"),
    ] {
        assert_eq!(text.parse::<NumberRange>().unwrap().to_string(), shown);
    }
    let bad = "4930555 +04930 +112 +1234567890123456 +49-30555 ++4930 +49X0 +XXXX +4931..+4930 \
               +4930..+49300 +4930.. 4.93E+11";
    for text in bad.split(' ') {
        assert!(text.parse::<NumberRange>().is_err(), "{text}");
    }
    let user = NumberTarget::parse("pbx:%61@Example.COM").unwrap();
    assert_eq!(user.to_string(), "pbx:a@example.com");
    for text in ["alice@h", "user:alice", "trunk:", "number:030555", "group:a"] {
        assert!(NumberTarget::parse(text).is_err(), "{text}");
    }
}

#[test]
fn random_edits_give_the_same_result_as_a_map() {
    const SPACE: u64 = 20_000;
    let mut table = NumberTable::default();
    let mut map = BTreeMap::new();
    let mut seed = 0;
    let mut random = |below: u64| {
        seed += 1;
        mix(seed) % below
    };
    let mut most_pages = 0;
    for round in 0..40 {
        let (gap, width) = [(4, 2), (3_000, 3), (9_000, 4_000), (500, 60)][round % 4];
        let mut edits = Vec::new();
        let mut first = random(gap);
        while first < SPACE {
            let last = first + random(width);
            let trunk = random(4);
            let mut edit = assign(range(first, last), trunk);
            edit.assignment.take_if(|_| trunk == 0);
            map.extend((first..=last).map(|number| (number, edit.assignment.clone())));
            edits.push(edit);
            first = last + 1 + random(gap);
        }
        table = edit(&table, &edits).0;
        most_pages = most_pages.max(table.pages().len());
        for number in 0..SPACE {
            let found = table
                .get(PhoneNumber(BASE + number))
                .map(|assignment| (assignment.tenant, assignment.target));
            assert_eq!(found, map.get(&number).cloned().flatten(), "round {round}: {number}");
        }
        assert!(table.entries().is_sorted_by(|a, b| a.range.last < b.range.first));
    }
    assert!(most_pages > 4, "the edits must cross page boundaries");
}

#[test]
fn single_edits_write_few_pages_and_do_not_fragment_the_table() {
    let all: Vec<_> = (0..50_000).map(|index| assign(range(2 * index, 2 * index), 1)).collect();
    let (mut table, pages) = edit(&NumberTable::default(), &all);
    for number in (50_001..50_041).step_by(2).chain(100_000..100_020) {
        let (next, written) = edit(&table, &[assign(range(number, number), 2)]);
        assert!(written <= pages / 4, "{written} of {pages}");
        table = next;
    }
    assert_eq!(table.count(), 50_040);
    assert!(table.pages().len() <= pages as usize + 2);
}

#[test]
fn forwarding_ends_at_the_last_entry_or_at_its_limit() {
    let forward = |from, to| NumberEdit {
        range: range(from, from),
        assignment: Some(("acme", NumberTarget::Number(PhoneNumber(BASE + to)))),
    };
    let mut edits: Vec<_> = (0..6).map(|number| forward(number, number + 1)).collect();
    edits.extend([assign(range(6, 6), 1), forward(7, 99), forward(8, 8)]);
    let table = edit(&NumberTable::default(), &edits).0;
    let end = |from| {
        table
            .resolve(PhoneNumber(BASE + from))
            .map(|found| found.map(|resolved| resolved.0.0 - BASE))
    };
    let looped = Err(ForwardingLoop);
    assert_eq!([0, 1, 7, 8, 9].map(end), [looped, Ok(Some(6)), Ok(Some(7)), looped, Ok(None)]);
    assert!(table.owns("acme", "+4930000006"));
    assert!(!table.owns("other", "+4930000006") && !table.owns("acme", "+4930000009"));
}
