//! `[cluster.raft]`: the lease, snapshots and replication.

use holdline_raft::RaftTuning;

use crate::error::invalid;
use crate::reader::ty::MAX;
use crate::reader::{Table, keys, ty};

pub(super) fn read(table: &Table<'_>) -> Option<RaftTuning> {
    let mut raft = RaftTuning::default();
    keys! { table:
        /// How long a node may be silent before others take over its calls or its leadership. A node
        /// that crashes is taken over at once. On dedicated hardware that never stalls, 300 shortens
        /// the outage after a power loss. Use the same value on all nodes.
        lease_ms: ty::millis(300..=59_999) => raft.lease;
        /// The number of log entries between snapshots.
        snapshot_threshold: ty::int(1..=MAX) => raft.snapshot_threshold;
        /// The number of log entries kept after a snapshot, so that a slow follower can catch up
        /// from the log. The log also keeps at most 512 MiB, and no entry for more than an hour.
        trailing_logs: ty::int(0..=MAX) => raft.trailing_logs;
        /// The bandwidth limit for sending a snapshot to one node.
        snapshot_bytes_per_s: ty::int(1..=MAX) => raft.snapshot_bytes_per_s;
        /// The bandwidth limit at which a new or rebuilt node fetches old CDRs from the others. It
        /// serves calls meanwhile.
        cdr_fetch_bytes_per_s: ty::int(1..=MAX) => raft.cdr_fetch_bytes_per_s;
        /// How long entries are batched for a follower that the quorum does not wait for. 0 sends
        /// them immediately.
        non_quorum_delay_ms: ty::millis(0..=99) => raft.non_quorum_delay;
        /// Transfer leadership to a distant node that proposes most commands, which saves its calls
        /// up to one round trip per commit.
        leader_affinity: ty::boolean() => raft.leader_affinity;
    }
    if table.is_valid()
        && let Err(conflict) = raft.validate()
    {
        table.error("", invalid(conflict, "change the value, or remove it to use the default"));
    }
    Some(raft)
}
