//! The golden file of the log and of the messages between the nodes of a group.

use holdline_golden::Golden;

use crate::types::{LogEntry, LogId, StoredMembership, Vote};

include!(concat!(env!("OUT_DIR"), "/golden.rs"));

#[test]
fn golden_file_is_current() {
    let mut golden = Golden::new("raft");
    golden.binary::<LogEntry>("log/entry");
    golden.binary::<LogId>("log/id");
    golden.binary::<Option<LogId>>("log/committed");
    golden.binary::<Vote>("log/vote");
    golden.binary::<StoredMembership>("membership");
    add_messages(&mut golden);
    golden.check();
}
