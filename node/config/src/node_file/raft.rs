//! `[cluster.raft]`: Raft timeouts and limits.

use holdline_raft::RaftTuning;

use crate::error::invalid;
use crate::reader::ty::{DAY_MS, MAX};
use crate::reader::{Table, keys, ty};

pub(super) fn read(table: &Table<'_>) -> Option<RaftTuning> {
    let mut raft = RaftTuning::default();
    keys! { table:
        /// The interval between the leader's heartbeats. Election timeouts derive from this and from
        /// `lease_ms`.
        heartbeat_ms: ty::timeout() => raft.heartbeat;
        /// How long a node may be silent before others take over its calls or its leadership. A node
        /// that crashes is taken over at once. On dedicated hardware that never stalls, 300 shortens
        /// the outage after a power loss. It must exceed five times `heartbeat_ms` and three times
        /// `lease_renew_ms`, and should be the same on all nodes.
        lease_ms: ty::millis(1..=59_999) => raft.lease;
        /// The interval at which a node renews its lease.
        lease_renew_ms: ty::timeout() => raft.lease_renew;
        /// The extra time that the leader waits after a lease expires before it declares the node
        /// dead. It covers clock drift.
        lease_margin_ms: ty::millis(1..=5_000) => raft.lease_margin;
        /// How long a proposal with an unknown outcome is retried before it is reported as undecided.
        propose_timeout_ms: ty::timeout() => raft.propose_timeout;
        /// The maximum number of queued proposals on a node. Further proposals are rejected.
        propose_queue: ty::int(1..=1 << 24) => raft.propose_queue;
        /// The maximum number of writes that a node has in flight.
        propose_writes: ty::int(1..=1 << 16) => raft.propose_writes;
        /// The maximum number of batches from other nodes that the leader processes concurrently.
        propose_remote: ty::int(1..=1 << 16) => raft.propose_remote;
        /// The number of log entries between snapshots.
        snapshot_threshold: ty::int(1..=MAX) => raft.snapshot_threshold;
        /// The number of log entries kept after a snapshot, so that a slow follower can catch up
        /// from the log.
        trailing_logs: ty::int(0..=MAX) => raft.trailing_logs;
        /// The timeout for sending and installing a snapshot.
        snapshot_timeout_ms: ty::timeout() => raft.snapshot_timeout;
        /// The size of one chunk of a snapshot transfer.
        snapshot_chunk_bytes: ty::int(1..=MAX) => raft.snapshot_chunk_bytes;
        /// The bandwidth limit for sending a snapshot to one node.
        snapshot_bytes_per_s: ty::int(1..=MAX) => raft.snapshot_bytes_per_s;
        /// The bandwidth limit at which a new or rebuilt node fetches old CDRs from the others. The
        /// node is not ready until it has them.
        cdr_fetch_bytes_per_s: ty::int(1..=MAX) => raft.cdr_fetch_bytes_per_s;
        /// The maximum number of entries in one AppendEntries request.
        append_entries: ty::int(1..=MAX) => raft.append_entries;
        /// The maximum size of the entries in one AppendEntries request. A single larger entry is
        /// still sent.
        append_bytes: ty::int(1..=MAX) => raft.append_bytes;
        /// The timeout for an AppendEntries request that carries entries.
        append_timeout_ms: ty::timeout() => raft.append_timeout;
        /// How long entries are batched for a follower that the quorum does not wait for. 0 sends
        /// them immediately.
        non_quorum_delay_ms: ty::millis(0..=DAY_MS) => raft.non_quorum_delay;
        /// Transfer leadership to a distant node that proposes most commands, which saves its calls
        /// one round trip per commit.
        leader_affinity: ty::boolean() => raft.leader_affinity;
        /// The round-trip time above which a node counts as distant for `leader_affinity`.
        leader_affinity_min_rtt_ms: ty::millis(0..=DAY_MS) => raft.leader_affinity_min_rtt;
        /// How long a node must propose most commands before it receives the leadership.
        leader_affinity_delay_ms: ty::timeout() => raft.leader_affinity_delay;
        /// The timeout for connecting to another node.
        connect_timeout_ms: ty::timeout() => raft.connect_timeout;
        /// The interval between keepalive pings on an idle connection.
        keepalive_interval_ms: ty::timeout() => raft.keepalive_interval;
        /// The connection is closed if a keepalive ping gets no response within this time.
        keepalive_timeout_ms: ty::timeout() => raft.keepalive_timeout;
        /// The delay before replication to an unreachable node is retried.
        reconnect_ms: ty::timeout() => raft.reconnect;
    }
    if table.is_valid()
        && let Err(conflict) = raft.validate()
    {
        table.error("", invalid(conflict, "change the value, or remove it to use the default"));
    }
    Some(raft)
}
