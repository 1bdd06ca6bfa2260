//! The options of a Raft node: its identity, the initial members, and all timeouts and limits.

use std::collections::BTreeMap;
use std::num::{NonZeroU64, NonZeroUsize};
use std::sync::Arc;
use std::time::Duration;

use holdline_codec as codec;
use holdline_model::{ClockReading, GroupId, Millis, NodeAddress, NodeId, UtcOffset, limits};
use holdline_rpc::{ClusterIdCell, ClusterSecret, Connect};
use openraft::{Config, SnapshotPolicy};

use crate::millis;
use crate::types::Member;

/// The input of [`crate::RaftNode::start`].
#[derive(Clone, Debug)]
pub struct RaftOptions {
    pub node: NodeId,
    /// The cluster ID, which every RPC carries. The caller sets it only if the leader has just
    /// admitted this node. Otherwise it is read from the disk, or set when the node enters a
    /// cluster.
    pub cluster: ClusterIdCell,
    /// The Raft group ID, which every RPC carries.
    pub group: GroupId,
    /// The cluster name, which is sent to joining nodes.
    pub name: String,
    /// The initial members, from which the cluster is founded. After that, the membership in the
    /// log applies. All initial members must have the same list; a node that joined later
    /// has an empty one.
    pub members: BTreeMap<NodeId, Member>,
    /// This node's own membership entry.
    pub member: Member,
    /// The addresses at which a node that joined later finds the others.
    pub seeds: Vec<NodeAddress>,
    /// This node's store was corrupt and has been quarantined. The node has forgotten its votes and
    /// entries, so it never helps to found a cluster, and waits for a member that has a log.
    pub quarantined: bool,
    /// The clock for timestamps.
    pub wall: WallClock,
    pub secret: ClusterSecret,
    pub tuning: RaftTuning,
    /// The connector for channels to other nodes.
    pub connect: Connect,
}

/// The node's clock, which is synchronised with the cluster's (see `time`).
pub trait Timekeeper: Send + Sync + 'static {
    /// Returns this node's estimate of the cluster clock and of UTC.
    fn read(&self) -> ClockReading;

    /// Returns the time of the system clock.
    fn machine(&self) -> Millis {
        self.read().utc()
    }

    /// Returns the last reading that an earlier run of this node saved. Readings must be saved
    /// every [`crate::CLOCK_SAVE_INTERVAL`].
    fn saved(&self) -> Option<ClockReading> {
        None
    }

    /// Returns how far the system clock was ahead of the saved reading's UTC, in milliseconds.
    fn saved_skew_ms(&self) -> i64 {
        0
    }

    /// Sets the clock, possibly backwards.
    fn set(&self, _reading: ClockReading) {}

    /// Corrects UTC without moving the cluster clock.
    fn set_offset(&self, _offset: UtcOffset) {}

    /// Applies a small correction.
    fn steer(&self, _by_ms: i64) {}
}

impl<F: Fn() -> Millis + Send + Sync + 'static> Timekeeper for F {
    fn read(&self) -> ClockReading {
        ClockReading { now: self(), offset: UtcOffset::default() }
    }

    fn saved(&self) -> Option<ClockReading> {
        Some(self.read())
    }
}

/// A shared [`Timekeeper`].
#[derive(Clone)]
pub struct WallClock(Arc<dyn Timekeeper>);

impl WallClock {
    pub fn new(timekeeper: impl Timekeeper) -> Self {
        Self(Arc::new(timekeeper))
    }

    pub(crate) fn utc(&self) -> Millis {
        self.0.read().utc()
    }

    pub(crate) fn timekeeper(&self) -> &dyn Timekeeper {
        &*self.0
    }
}

impl std::fmt::Debug for WallClock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Wall(…)")
    }
}

/// The timeouts and limits of a Raft node. The defaults suit nodes within one PoP.
///
/// `heartbeat` follows the network's delay, and `lease` the longest stall to ride out. The election
/// timeouts derive from both. For a cluster that spans PoPs, [`RaftTuning::scaled_to`] adapts them
/// to the round-trip time. The node file sets only some fields. The others are scaled, or set by
/// tests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftTuning {
    /// The interval between the leader's heartbeats.
    pub heartbeat: Duration,
    /// The lease duration, counted from when the request was sent.
    pub lease: Duration,
    /// The interval between lease renewals.
    pub lease_renew: Duration,
    /// How long the leader waits after a lease expires before it declares the node dead, to allow
    /// for clock drift.
    pub lease_margin: Duration,
    /// How long a proposal is retried before its outcome is reported as unknown.
    pub propose_timeout: Duration,
    /// The maximum number of queued proposals on a node. Further ones are rejected.
    pub propose_queue: NonZeroUsize,
    /// The number of log entries between snapshots.
    pub snapshot_threshold: u64,
    /// The number of log entries kept after a snapshot, so that a slightly lagging follower does
    /// not need the snapshot.
    pub trailing_logs: u64,
    /// The size from which the oldest log entries are purged, however few they are.
    pub max_log_bytes: u64,
    /// The size of a snapshot chunk, in bytes.
    pub snapshot_chunk_bytes: NonZeroUsize,
    /// The rate limit for sending a snapshot to one node, which leaves network and disk capacity
    /// for calls.
    pub snapshot_bytes_per_s: NonZeroU64,
    /// The rate limit for fetching missing CDRs. They cost more than snapshot bytes: each is
    /// validated, and compressed twice.
    pub cdr_fetch_bytes_per_s: NonZeroU64,
    /// The disk usage at which fetching and indexing CDRs pause.
    pub pause_disk_percent: u64,
    /// How long entries are batched for a follower that the quorum does not need. Zero sends them
    /// immediately.
    pub non_quorum_delay: Duration,
    /// How long a follower waits at least for its own sync and apply in an early commit, before it
    /// proposes the batch again. A follower whose syncs take longer makes no early commits.
    pub early_commit_wait: Duration,
    /// Whether leadership moves to a distant node that has proposed most commands for a while.
    /// Calls on that node then wait only for the round trip to the nearest quorum.
    pub leader_affinity: bool,
    /// The round-trip time from which a node counts as distant. Moving leadership to a nearer node
    /// gains little, and failover is slowest when the failed node is both the leader and the owner
    /// of the calls.
    pub leader_affinity_min_rtt: Duration,
    /// How long a node must have proposed most commands. A leader stays in office for at least
    /// three times as long.
    pub leader_affinity_delay: Duration,
    /// The timeout for connecting to a node.
    pub connect_timeout: Duration,
}

impl Default for RaftTuning {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(50),
            lease: Duration::from_millis(1_500),
            lease_renew: Duration::from_millis(90),
            lease_margin: Duration::from_millis(50),
            propose_timeout: Duration::from_secs(5),
            propose_queue: NonZeroUsize::MIN.saturating_add(65_535),
            snapshot_threshold: 200_000,
            trailing_logs: 50_000,
            max_log_bytes: 512 << 20,
            snapshot_chunk_bytes: NonZeroUsize::MIN.saturating_add((256 << 10) - 1),
            snapshot_bytes_per_s: NonZeroU64::MIN.saturating_add((12 << 20) - 1),
            cdr_fetch_bytes_per_s: NonZeroU64::MIN.saturating_add((24 << 20) - 1),
            pause_disk_percent: 100,
            non_quorum_delay: Duration::from_millis(20),
            early_commit_wait: Duration::from_millis(20),
            leader_affinity: true,
            leader_affinity_min_rtt: Duration::from_millis(5),
            leader_affinity_delay: Duration::from_secs(10),
            connect_timeout: Duration::from_millis(500),
        }
    }
}

/// The options are inconsistent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OptionsError {
    #[error("node {node} is not among the {members} initial members: add it to the list")]
    NotAMember { node: NodeId, members: usize },
    /// A duration must be shorter than another one, but is not.
    #[error(
        "{shorter_name} is {shorter:?}, which must be less than {longer_name}, which is {longer:?}"
    )]
    TooLong {
        shorter_name: &'static str,
        shorter: Duration,
        longer_name: &'static str,
        longer: Duration,
    },
    /// More entries would be kept after a snapshot than lie between two snapshots.
    #[error(
        "trailing_logs is {keep}, which must be less than snapshot_threshold, which is {every}"
    )]
    KeepsMoreThanItBuilds { keep: u64, every: u64 },
    /// openraft rejected the timeouts.
    #[error(
        "a heartbeat of {heartbeat:?} is incompatible with an election timeout of {election_min:?} to {election_max:?}"
    )]
    Rejected { heartbeat: Duration, election_min: Duration, election_max: Duration },
}

impl RaftOptions {
    /// Checks that the options are consistent.
    ///
    /// # Errors
    /// The first inconsistency found.
    pub fn validate(&self) -> Result<(), OptionsError> {
        if !self.members.is_empty() && !self.members.contains_key(&self.node) {
            let members = self.members.len();
            return Err(OptionsError::NotAMember { node: self.node, members });
        }
        self.tuning.validate()
    }
}

impl RaftTuning {
    /// Returns the shortest election timeout, which is also the timeout for a vote. A vote needs a
    /// disk sync, so a longer lease allows for a slower disk.
    #[must_use]
    pub fn election_min(&self) -> Duration {
        (self.heartbeat * 2).max(self.lease / 5)
    }

    /// Returns the longest election timeout. A leader accepts writes for this long after a quorum
    /// acknowledgement, and a follower rejects votes for this long after a message from its leader.
    #[must_use]
    pub fn election_max(&self) -> Duration {
        self.election_min() + self.heartbeat * 2
    }

    /// Returns how long a follower waits for a silent leader. The rest of the lease suffices for
    /// an election, so that the other leases do not expire.
    pub(crate) fn election_delay(&self) -> Duration {
        self.lease.saturating_sub(self.heartbeat * 4)
    }

    /// Returns the timeout for a heartbeat or a lease request. A slow node's late response is still
    /// useful.
    pub(crate) fn response_timeout(&self) -> Duration {
        (self.lease_renew * 2).max(self.lease / 3)
    }

    /// Returns these options scaled up for the given round-trip time, so that every timeout that
    /// must outlast a round trip covers several. Of the lease, only the six heartbeats that a renewal
    /// needs are scaled, because stalls do not grow with distance.
    #[must_use]
    pub fn scaled_to(&self, round_trip: Duration) -> Self {
        let heartbeat = self.heartbeat.max(round_trip + round_trip.min(MAX_JITTER));
        let factor = heartbeat.as_secs_f64() / self.heartbeat.as_secs_f64().max(f64::MIN_POSITIVE);
        let scale = |time: Duration| Duration::from_millis(millis::whole(time.mul_f64(factor)));
        Self {
            heartbeat: scale(self.heartbeat),
            lease: self.lease + scale(self.heartbeat).saturating_sub(self.heartbeat) * 6,
            lease_renew: scale(self.lease_renew),
            lease_margin: scale(self.lease_margin),
            connect_timeout: self.connect_timeout.max(round_trip * 4),
            ..self.clone()
        }
    }

    /// Returns the lease as it was before [`RaftTuning::scaled_to`], which is `lease_ms`.
    #[must_use]
    pub fn configured_lease(&self) -> Duration {
        let added = self.heartbeat.saturating_sub(Self::default().heartbeat) * 6;
        self.lease.saturating_sub(added)
    }

    /// Returns the longest round-trip time that these timeouts tolerate without scaling by
    /// [`RaftTuning::scaled_to`].
    #[must_use]
    pub fn longest_round_trip(&self) -> Duration {
        self.heartbeat - (self.heartbeat / 2).min(MAX_JITTER)
    }

    /// Checks that the values are consistent.
    ///
    /// # Errors
    /// The first inconsistency found.
    pub fn validate(&self) -> Result<(), OptionsError> {
        let ordered = [
            ("the time of five heartbeats", self.heartbeat * 5, "lease_ms", self.lease),
            ("lease_ms", self.lease, "the maximum lease duration", MAX_LEASE),
            ("the time of three lease renewals", self.lease_renew * 3, "lease_ms", self.lease),
            (
                "non_quorum_delay_ms",
                self.non_quorum_delay,
                "the time of two heartbeats",
                self.heartbeat * 2,
            ),
        ];
        for (shorter_name, shorter, longer_name, longer) in ordered {
            if shorter >= longer {
                return Err(OptionsError::TooLong { shorter_name, shorter, longer_name, longer });
            }
        }
        let keep = self.trailing_logs;
        let every = self.snapshot_threshold;
        if keep >= every {
            return Err(OptionsError::KeepsMoreThanItBuilds { keep, every });
        }
        Ok(())
    }

    /// Returns the corresponding openraft configuration.
    pub(crate) fn config(&self, name: &str, group: GroupId) -> Result<Config, OptionsError> {
        let config = Config {
            cluster_name: format!("{name}/{group}"),
            heartbeat_interval: millis::whole(self.heartbeat),
            // An acknowledged append replaces a heartbeat for longer than the default delay for
            // non-quorum followers.
            heartbeat_min_interval: Some(millis::whole(self.heartbeat * 3 / 5)),
            election_timeout_min: millis::whole(self.election_min()),
            election_timeout_max: millis::whole(self.election_max()),
            enable_pre_vote: Some(true),
            // A restarted leader would campaign at once, even with elections disabled. It must pass
            // rollback detection first (see `join`).
            enable_leader_restore: Some(false),
            // A follower whose log has shrunk is replicated to from scratch. The `join` module
            // ensures that it does not vote meanwhile.
            allow_log_reversion: Some(true),
            install_snapshot_timeout: millis::whole(SNAPSHOT_TIMEOUT),
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_threshold),
            max_in_snapshot_log_to_keep: self.trailing_logs,
            purge_batch_size: self.trailing_logs.clamp(1, PURGE_BATCH),
            max_payload_entries: MAX_APPEND_ENTRIES,
            ..Config::default()
        };
        config.validate().map_err(|_| OptionsError::Rejected {
            heartbeat: self.heartbeat,
            election_min: self.election_min(),
            election_max: self.election_max(),
        })
    }
}

/// A heartbeat times out after twice the round-trip time, but at most this much after it. Jitter does
/// not grow with distance, and every timeout adds to the time in which a lost site's calls are not served.
const MAX_JITTER: Duration = Duration::from_millis(80);

/// The timeout for sending and installing a snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(120);

const MAX_APPEND_ENTRIES: u64 = 1_024;

/// The maximum size of the entries in one append. A single larger entry is still sent.
pub(crate) const MAX_APPEND_BYTES: usize = 4 << 20;

/// The size limit for messages between nodes. It allows for a full append, one further entry of
/// maximum size, and framing.
pub(crate) const MAX_MESSAGE_BYTES: usize =
    MAX_APPEND_BYTES + limits::MAX_BATCH_BYTES + limits::MAX_BATCH_COMMANDS * 16 + (64 << 10);
const _: () = assert!(MAX_MESSAGE_BYTES <= codec::MAX_MESSAGE_BYTES);

/// Entries are purged in batches of this size, because each purge is a separate write.
const PURGE_BATCH: u64 = 1_024;

/// The upper bound on a lease duration. No valid configuration reaches it, and larger reported
/// values are clamped to it.
pub(crate) const MAX_LEASE: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn defaults_are_valid_and_accepted_by_openraft() {
        let tuning = RaftTuning::default();
        assert_eq!(tuning.validate(), Ok(()));
        assert!(tuning.config("test", GroupId(1)).is_ok());
    }

    #[test]
    fn scaled_to_a_round_trip_stays_valid() {
        for round_trip in [MS, MS * 20, MS * 80, MS * 300] {
            let tuning = RaftTuning::default().scaled_to(round_trip);
            assert_eq!(tuning.validate(), Ok(()), "{round_trip:?}");
            assert!(tuning.election_min() > round_trip * 2, "{round_trip:?}");
            assert!(tuning.longest_round_trip() >= round_trip, "{round_trip:?}");
            assert_eq!(tuning.configured_lease(), RaftTuning::default().lease, "{round_trip:?}");
            let again = tuning.scaled_to(tuning.longest_round_trip());
            assert_eq!((again.lease, again.heartbeat), (tuning.lease, tuning.heartbeat));
            assert!(tuning.config("test", GroupId(1)).is_ok());
        }
        assert_eq!(RaftTuning::default().scaled_to(MS), RaftTuning::default());
    }

    #[test]
    fn the_lease_alone_sets_how_long_silence_is_tolerated() {
        let timeouts = |tuning: RaftTuning| {
            assert_eq!(tuning.validate(), Ok(()));
            [tuning.lease, tuning.election_delay(), tuning.election_min(), tuning.election_max()]
                .map(millis::whole)
        };
        let default = RaftTuning::default;
        assert_eq!(timeouts(default()), [1_500, 1_300, 300, 400]);
        assert_eq!(timeouts(RaftTuning { lease: MS * 300, ..default() }), [300, 100, 100, 200]);
        assert_eq!(timeouts(default().scaled_to(MS * 120)), [2_400, 1_600, 480, 880]);
    }

    #[test]
    fn validation_errors_name_both_values() {
        let tuning = RaftTuning { lease: MS * 150, ..RaftTuning::default() };
        let error = tuning.validate().unwrap_err();
        assert_eq!(
            error.to_string(),
            "the time of five heartbeats is 250ms, which must be less than lease_ms, which is 150ms"
        );
        let tuning = RaftTuning { lease: Duration::from_secs(60), ..RaftTuning::default() };
        assert!(tuning.validate().unwrap_err().to_string().contains("the maximum lease duration"));
        let tuning = RaftTuning { trailing_logs: 300_000, ..RaftTuning::default() };
        let expected = OptionsError::KeepsMoreThanItBuilds { keep: 300_000, every: 200_000 };
        assert_eq!(tuning.validate(), Err(expected));
    }
}
