//! All metrics: names, kinds, labels and what they mean. `docs/metrics.md` is made from this list, and
//! a test holds the list against the source of all crates.
//!
//! Invariant: labels have few values; no numbers, addresses or Call-IDs, and no names but those that
//! the configuration bounds.

mod admin;
mod alarms;
mod buckets;
mod calls;
mod connections;
mod console;
#[cfg(test)]
mod deploy;
mod figures;
mod limits;
mod members;
mod process;
mod protection;
mod sockets;
mod traces;
mod trunks;

pub use buckets::HistogramBuckets;

/// A metric.
#[derive(Clone, Copy, Debug)]
pub struct Metric {
    /// What it belongs to.
    pub section: &'static str,
    /// Its name, with the unit at the end.
    pub name: &'static str,
    /// Its kind.
    pub kind: MetricKind,
    /// Its labels.
    pub labels: &'static [&'static str],
    /// What it means.
    pub help: &'static str,
}

/// The kind of a metric.
#[derive(Clone, Copy, Debug)]
pub enum MetricKind {
    /// Only grows.
    Counter,
    /// Goes up and down.
    Gauge,
    /// A distribution.
    Histogram(HistogramBuckets),
}

/// The section of what the kernel knows; see [`super::process`].
pub const PROCESS: &str = "process";

/// Those of most sections.
const METRICS: &[Metric] = &[
    metric(
        "ownership",
        MetricKind::Counter,
        "holdline_ownership_changes_total",
        &["reason"],
        "Slots that became this node's, by reason.",
    ),
    metric(
        "ownership",
        MetricKind::Gauge,
        "holdline_slots_owned",
        &[],
        "Slots that this node owns.",
    ),
    metric(
        "ownership",
        MetricKind::Gauge,
        "holdline_lease_held",
        &[],
        "1 while this node may act for its slots.",
    ),
    metric(
        "ownership",
        MetricKind::Counter,
        "holdline_leader_rejected_total",
        &[],
        "Decisions of this node as leader that the state refused, because it had changed meanwhile.",
    ),
    metric(
        "SIP",
        MetricKind::Counter,
        "holdline_sip_requests_total",
        &["method"],
        "Requests received.",
    ),
    metric(
        "SIP",
        MetricKind::Counter,
        "holdline_sip_responses_received_total",
        &["method", "class"],
        "Answers received, by the method answered and the first digit of the status.",
    ),
    metric(
        "SIP",
        MetricKind::Counter,
        "holdline_sip_responses_sent_total",
        &["method", "class"],
        "Answers sent, by the method answered and the first digit of the status.",
    ),
    metric(
        "SIP",
        MetricKind::Counter,
        "holdline_sip_refused_total",
        &["reason"],
        "Requests answered with a refusal, without state.",
    ),
    metric(
        "SIP",
        MetricKind::Counter,
        "holdline_sip_authentications_total",
        &["outcome"],
        "Requests whose sender was asked who it is, or said so.",
    ),
    metric(
        "SIP",
        MetricKind::Counter,
        "holdline_registrations_total",
        &["outcome"],
        "REGISTERs with the right password.",
    ),
    metric(
        "SIP",
        MetricKind::Counter,
        "holdline_catch_ups_total",
        &["outcome"],
        "Questions to the leader before a call is answered 480 or 404, a password is called wrong, or something for a device is sent to where it is no more: current, or in_vain (no majority).",
    ),
    metric("SIP", MetricKind::Gauge, "holdline_registrar_users", &[], "Users of the cluster."),
    metric(
        "SIP",
        MetricKind::Gauge,
        "holdline_registrar_bindings",
        &[],
        "Bindings of the cluster, those that have ended and are not swept yet included.",
    ),
    metric(
        "SIP",
        MetricKind::Counter,
        "holdline_sip_dropped_total",
        &["reason"],
        "Messages not acted upon.",
    ),
    metric(
        "SIP",
        MetricKind::Counter,
        "holdline_sip_awaited_calls_total",
        &[],
        "Messages that waited, in a takeover, until their slot's calls were read.",
    ),
    metric(
        "SIP",
        MetricKind::Counter,
        "holdline_sip_malformed_total",
        &["reason"],
        "Datagrams that are not SIP messages.",
    ),
    metric(
        "SIP",
        MetricKind::Counter,
        "holdline_sip_keepalives_total",
        &[],
        "Datagrams that only keep a NAT binding open.",
    ),
    metric(
        "SIP",
        MetricKind::Counter,
        "holdline_sip_unconfirmed_total",
        &["what"],
        "Messages that the peer never confirmed, so that they were given up.",
    ),
    metric(
        "SIP",
        MetricKind::Counter,
        "holdline_egress_homeless_total",
        &[],
        "Messages not sent, because no node holds the address that they should leave from.",
    ),
    metric(
        "commit",
        MetricKind::Histogram(HistogramBuckets::Commit),
        "holdline_commit_seconds",
        &[],
        "From the moment a command was submitted on this node to its reply.",
    ),
    metric(
        "commit",
        MetricKind::Histogram(HistogramBuckets::Count),
        "holdline_propose_batch_commands",
        &[],
        "Commands that one entry of the log carries.",
    ),
    metric(
        "commit",
        MetricKind::Counter,
        "holdline_propose_queue_full_total",
        &[],
        "Commands refused, because the queue of proposals was full.",
    ),
    metric(
        "commit",
        MetricKind::Counter,
        "holdline_propose_undecided_total",
        &[],
        "Commands whose outcome was still unknown when their time was over.",
    ),
    metric(
        "commit",
        MetricKind::Counter,
        "holdline_propose_retries_total",
        &[],
        "Commands sent again, because their outcome was unknown.",
    ),
    metric(
        "commit",
        MetricKind::Counter,
        "holdline_propose_forwards_total",
        &["outcome"],
        "Batches of commands sent to the leader.",
    ),
    metric(
        "commit",
        MetricKind::Counter,
        "holdline_propose_remote_busy_total",
        &[],
        "Batches of other nodes that this leader had no room for.",
    ),
    metric(
        "commit",
        MetricKind::Counter,
        "holdline_propose_reply_waits_total",
        &[],
        "Replies that waited, because their receiver's queue was full.",
    ),
    metric(
        "commit",
        MetricKind::Counter,
        "holdline_propose_replies_dropped_total",
        &[],
        "Replies that nobody received any more.",
    ),
    metric(
        "commit",
        MetricKind::Histogram(HistogramBuckets::Commit),
        "holdline_apply_seconds",
        &[],
        "Time to apply one batch of entries.",
    ),
    metric(
        "commit",
        MetricKind::Counter,
        "holdline_applied_entries_total",
        &[],
        "Entries applied.",
    ),
    metric(
        "commit",
        MetricKind::Counter,
        "holdline_applied_commands_total",
        &[],
        "Commands applied.",
    ),
    metric(
        "commit",
        MetricKind::Counter,
        "holdline_applied_undecodable_total",
        &[],
        "Commands that could not be decoded, and were rejected on every node alike.",
    ),
    metric("raft", MetricKind::Gauge, "holdline_raft_is_leader", &[], "1 while this node leads."),
    metric(
        "raft",
        MetricKind::Counter,
        "holdline_raft_leader_changes_total",
        &[],
        "Changes of the leader that this node saw.",
    ),
    metric(
        "raft",
        MetricKind::Counter,
        "holdline_raft_leader_followed_calls_total",
        &["outcome"],
        "Leaderships handed to the far node that most commands came from, by what came of it.",
    ),
    metric(
        "raft",
        MetricKind::Counter,
        "holdline_raft_appends_hurried_total",
        &[],
        "Appends to a spare follower that went at once, because a prompt one was late or gone.",
    ),
    metric(
        "raft",
        MetricKind::Gauge,
        "holdline_raft_direct_members",
        &[],
        "Other members that are near, and get appends and proposals without HTTP/2.",
    ),
    metric(
        "raft",
        MetricKind::Gauge,
        "holdline_clock_off_seconds",
        &[],
        "How far this machine's clock is ahead of the cluster's time; negative if it is behind. More than a second: set it (NTP).",
    ),
    metric(
        "raft",
        MetricKind::Counter,
        "holdline_lease_requests_total",
        &["outcome"],
        "Requests for this node's lease.",
    ),
    metric(
        "raft",
        MetricKind::Counter,
        "holdline_probes_total",
        &["outcome"],
        "Questions of this node as leader to silent nodes.",
    ),
    metric(
        "raft",
        MetricKind::Counter,
        "holdline_rpc_refused_total",
        &["reason"],
        "Messages refused: another cluster's, another group's, another node's, of another format or generation, of another node than the certificate's, or without the key.",
    ),
    metric(
        "storage",
        MetricKind::Gauge,
        "holdline_disk_used_ratio",
        &[],
        "How full the data folder's file system is, 0 to 1.",
    ),
    metric(
        "storage",
        MetricKind::Gauge,
        "holdline_disk_protected",
        &[],
        "1 while new calls are answered 503 because the disk is nearly full.",
    ),
    metric(
        "storage",
        MetricKind::Gauge,
        "holdline_storage_set_aside",
        &[],
        "1 if a damaged store of this node lies in its data folder, set aside.",
    ),
    metric(
        "storage",
        MetricKind::Counter,
        "holdline_storage_set_back_total",
        &[],
        "Starts at which others remembered more of this node's store than it had: its machine was set back.",
    ),
    metric(
        "storage",
        MetricKind::Counter,
        "holdline_snapshots_damaged_total",
        &[],
        "Damaged snapshots that were passed over.",
    ),
    metric(
        "storage",
        MetricKind::Counter,
        "holdline_snapshots_postponed_total",
        &[],
        "Snapshots that were put off, because the disk would have been full by them; the log grows meanwhile.",
    ),
    metric(
        "storage",
        MetricKind::Histogram(HistogramBuckets::Commit),
        "holdline_log_sync_seconds",
        &[],
        "Time to write and sync one batch of the log.",
    ),
    metric(
        "storage",
        MetricKind::Histogram(HistogramBuckets::Count),
        "holdline_log_batch_entries",
        &[],
        "Entries that one sync served.",
    ),
    metric(
        "storage",
        MetricKind::Histogram(HistogramBuckets::Count),
        "holdline_log_batch_jobs",
        &[],
        "Writes that one sync served.",
    ),
    metric(
        "storage",
        MetricKind::Counter,
        "holdline_log_written_bytes_total",
        &[],
        "Bytes written to the log.",
    ),
    metric(
        "storage",
        MetricKind::Counter,
        "holdline_log_queue_full_total",
        &[],
        "Writes that waited, because the log's queue was full.",
    ),
    metric(
        "storage",
        MetricKind::Counter,
        "holdline_log_failures_total",
        &[],
        "Writes to the log that failed. Anything but 0 needs a human: look at the disk.",
    ),
    metric(
        "storage",
        MetricKind::Counter,
        "holdline_state_written_bytes_total",
        &[],
        "Bytes written to the state.",
    ),
    metric(
        "between nodes",
        MetricKind::Counter,
        "holdline_forward_sent_total",
        &[],
        "Datagrams forwarded to other nodes.",
    ),
    metric(
        "between nodes",
        MetricKind::Counter,
        "holdline_forward_received_total",
        &[],
        "Datagrams that other nodes forwarded to this one.",
    ),
    metric(
        "between nodes",
        MetricKind::Counter,
        "holdline_forward_dropped_total",
        &["reason"],
        "Datagrams not forwarded.",
    ),
    metric(
        "between nodes",
        MetricKind::Counter,
        "holdline_forward_refused_total",
        &["reason"],
        "Forwarded datagrams or streams refused.",
    ),
    metric(
        "between nodes",
        MetricKind::Counter,
        "holdline_forward_streams_total",
        &["outcome"],
        "Streams opened to other nodes.",
    ),
    metric(
        "between nodes",
        MetricKind::Counter,
        "holdline_gossip_sent_total",
        &[],
        "Gossip datagrams sent.",
    ),
    metric(
        "between nodes",
        MetricKind::Counter,
        "holdline_gossip_received_total",
        &[],
        "Gossip datagrams received and opened.",
    ),
    metric(
        "between nodes",
        MetricKind::Counter,
        "holdline_gossip_dropped_total",
        &["reason"],
        "Gossip datagrams dropped.",
    ),
];

/// All metrics, by section.
pub fn all() -> impl Iterator<Item = &'static Metric> {
    let more = [
        calls::METRICS,
        sockets::METRICS,
        admin::METRICS,
        alarms::METRICS,
        console::METRICS,
        process::METRICS,
        protection::METRICS,
        trunks::METRICS,
        figures::METRICS,
        traces::METRICS,
        limits::METRICS,
        members::METRICS,
        connections::METRICS,
    ];
    METRICS.iter().chain(more.into_iter().flatten())
}

const fn metric(
    section: &'static str,
    kind: MetricKind,
    name: &'static str,
    labels: &'static [&'static str],
    help: &'static str,
) -> Metric {
    Metric { section, name, kind, labels, help }
}

#[cfg(test)]
mod tests;
