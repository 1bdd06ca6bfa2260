use std::collections::BTreeMap;

use super::*;
use crate::hash::mix;

const BASE: u64 = 4_930_000_000;

fn range(first: u64, last: u64) -> NumberRange {
    NumberRange { first: PhoneNumber(BASE + first), last: PhoneNumber(BASE + last) }
}

fn assign(range: NumberRange, trunk: u64) -> NumberEdit<'static> {
    let target = NumberTarget::Trunk(format!("t{trunk}").into());
    NumberEdit { range, assignment: Some(("acme", vec![target])) }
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
                .map(|assignment| (assignment.tenant, assignment.targets));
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
        assignment: Some(("acme", vec![NumberTarget::Number(PhoneNumber(BASE + to))])),
    };
    let mut edits: Vec<_> = (0..6).map(|number| forward(number, number + 1)).collect();
    edits.extend([assign(range(6, 6), 1), forward(7, 99), forward(8, 8)]);
    let table = edit(&NumberTable::default(), &edits).0;
    let end = |from| {
        table
            .resolve(PhoneNumber(BASE + from))
            .map(|found| found.first().map(|resolved| resolved.number.0 - BASE))
    };
    let looped = Err(ForwardingLoop);
    assert_eq!([0, 1, 7, 8, 9].map(end), [looped, Ok(Some(6)), Ok(Some(7)), looped, Ok(None)]);
    assert!(table.owns("acme", "+4930000006"));
    assert!(!table.owns("other", "+4930000006") && !table.owns("acme", "+4930000009"));
}

#[test]
fn a_list_of_targets_is_ordered_and_bounded() {
    let list = |text: &str| NumberTarget::parse_list(text).map(|all| NumberTarget::join(&all));
    assert_eq!(list(" trunk:a  pbx:b@H +4917012").unwrap(), "trunk:a pbx:b@h number:+4917012");
    let many: Vec<_> = (0..=MAX_NUMBER_TARGETS).map(|index| format!("trunk:t{index}")).collect();
    let long = format!("trunk:{}", "a".repeat(MAX_TARGETS_BYTES));
    for (text, error) in [
        (" ", InvalidNumber::Target),
        ("trunk:a trunk:a", InvalidNumber::RepeatedTarget),
        ("+4917012 trunk:a", InvalidNumber::TargetOrder),
        ("trunk:a application:b", InvalidNumber::SharedApplication),
        (many.join(" ").as_str(), InvalidNumber::TooManyTargets),
        (long.as_str(), InvalidNumber::TooManyTargets),
    ] {
        assert_eq!(list(text), Err(error), "{text}");
    }
}

#[test]
fn two_numbers_may_back_each_other_up() {
    let listed = |number, targets| NumberEdit {
        range: range(number, number),
        assignment: Some(("acme", NumberTarget::parse_list(targets).unwrap())),
    };
    let edits = [listed(0, "trunk:a +4930000001 +4917012"), listed(1, "trunk:b +4930000000")];
    let table = edit(&NumberTable::default(), &edits).0;
    let found = table.resolve(PhoneNumber(BASE)).unwrap();
    let found: Vec<_> = found.into_iter().map(|resolved| resolved.target).collect();
    assert_eq!(NumberTarget::join(&found), "trunk:a trunk:b number:+4917012");
}

#[test]
fn a_change_among_many_tenants_names_few_pages_and_updates_the_index_of_tenants() {
    let tenants: Vec<_> = (0..5_000).map(|index| format!("tenant-{index}")).collect();
    let owned = |number: u64, tenant: usize| NumberEdit {
        range: range(number, number),
        assignment: Some((tenants[tenant].as_str(), vec![NumberTarget::Trunk("a".into())])),
    };
    let all: Vec<_> =
        (0..50_000).zip((0..5_000).cycle()).map(|(row, tenant)| owned(2 * row, tenant)).collect();
    let table = edit(&NumberTable::default(), &all).0;
    let next = edit(&table, &[owned(50_001, 7)]).0;
    assert_eq!([&table, &next].map(|table| table.of_tenant("tenant-7").count()), [10, 11]);
    assert!(
        next.of_tenant("tenant-7").eq(next.entries().filter(|entry| entry.tenant == "tenant-7"))
    );
    assert_eq!(next.of_tenant("tenant").count(), 0);
    let runs = NumberActivation::new(table.version(), &table, &next).pages;
    assert!(table.pages().len() > 50 && runs.len() <= 8, "{runs:?}");
    let length = |run: &PageRun| if let PageRun::Kept(kept) = run { kept.len() } else { 1 };
    assert_eq!(runs.iter().map(length).sum::<usize>(), next.pages().len());
}
