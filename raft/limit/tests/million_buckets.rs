//! A million buckets of a per-key limit need less than 300 MiB, and the memory is released again.
//!
//! This is a separate test binary because it replaces the global allocator.

use std::assert_matches;

use holdline_limit::LimitTable;
use holdline_model::limit::{LimitConfig, LimitRequest, LimitVerdict, Operation};
use holdline_model::{Millis, NodeId};

const NODE: NodeId = NodeId(1);
const START: Millis = Millis(1_700_000_000_000);
const BUCKETS: u32 = 1_000_000;
const BOUND: u64 = 300 << 20;

fn table() -> LimitTable {
    let json = serde_json::json!({
        "per_key": [{"name": "per-caller", "by": "caller", "rate": "1/min", "burst": 5}]
    });
    let config: LimitConfig =
        serde_json::from_value(json).expect("the JSON has the shape of a configuration");
    let mut table = LimitTable::default();
    table.set(&config, START).expect("the limits are valid");
    table.tick(NODE, START);
    table
}

fn admit(table: &mut LimitTable, at: Millis, number: u32) -> LimitVerdict {
    let caller = format!("+49691{number:08}");
    let request = LimitRequest {
        operation: Operation::Invite,
        pop: "fra",
        tenant: "acme",
        trunk: "pbx",
        source: [192, 0, 2, 1].into(),
        caller: &caller,
        called: "+4969200",
    };
    table.admit_request(NODE, at, &request)
}

#[test]
fn a_million_buckets_take_less_than_300_mib_and_are_removed_when_refilled() {
    let mut table = table();
    let grown = allocation_counter::measure(|| {
        for number in 0..BUCKETS {
            assert_matches!(admit(&mut table, START, number), LimitVerdict::Admitted(_));
            if number % 1_000 == 0 {
                // A node collects the changes after every batch of log entries.
                drop(table.take_changes());
            }
        }
        drop(table.take_changes());
    });
    let view = table.view();
    assert!(view.per_key[0].count >= 100_000);
    let bytes = u64::try_from(grown.bytes_current).expect("memory was allocated");
    println!(
        "{BUCKETS} buckets: {} MiB, {} bytes each, {} MiB at most",
        bytes >> 20,
        bytes / u64::from(BUCKETS),
        grown.bytes_max >> 20
    );
    assert!(grown.bytes_max < BOUND, "{} MiB", grown.bytes_max >> 20);
    // The buckets have refilled after a minute, and the leader's ticks then remove them.
    let shrunk = allocation_counter::measure(|| {
        for second in 1..=240 {
            table.tick(NODE, START.plus_ms(second * 1_000));
            drop(table.take_changes());
        }
    });
    assert!(!table.needs_tick(), "some buckets were not removed");
    let left = bytes as i64 + shrunk.bytes_current;
    assert!(left < 1 << 20, "{left} bytes are left");
}
