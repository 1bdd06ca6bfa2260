//! The messages between the nodes of a group, and the generated gRPC services that carry them.
//!
//! Invariant: the order of fields and variants defines the wire format.

mod change;
mod impairment;
mod join;
mod rejection;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use holdline_model::{CdrId, GroupId, Millis, NodeId, Reply};
use holdline_storage::{CdrBatch, CdrRange};
use openraft::raft;
use serde::{Deserialize, Serialize};

use crate::types::{self, TypeConfig};

pub use change::{ChangeError, ChangedMembership, MemberChange};
pub use impairment::Impairment;
pub(crate) use impairment::{PeerReport, SelfReport};
pub use join::InitError;
pub(crate) use join::{
    GreetingResponse, Holding, Invitation, InvitationResponse, JoinGreeting, JoinRequest,
    JoinResponse, RollbackCheck, RollbackCheckResponse,
};
pub use rejection::{CLOCK_LIMIT, JoinRejection};

/// A message with its group, sender and recipient.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Envelope<T> {
    pub(crate) group: GroupId,
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) body: T,
}

pub(crate) type Append = Envelope<raft::AppendEntriesRequest<TypeConfig>>;
pub(crate) type AppendOutcome = Result<Option<types::LogId>, AppendRejection>;
pub(crate) type VoteMessage = Envelope<raft::VoteRequest<TypeConfig>>;
pub(crate) type VoteResult = raft::VoteResponse<TypeConfig>;
pub(crate) type TransferLeader = Envelope<raft::TransferLeaderRequest<TypeConfig>>;
pub(crate) type TransferLeaderResult = raft::TransferLeaderResponse<TypeConfig>;
pub(crate) type SnapshotOffer = Envelope<SnapshotOffered>;
pub(crate) type SnapshotResult = raft::SnapshotResponse<TypeConfig>;
pub(crate) type Propose = Envelope<Proposal>;
pub(crate) type LeaseRequest = Envelope<LeaseRenewal>;
pub(crate) type Probe = Envelope<()>;
/// The body is padding.
pub(crate) type PathProbe = Envelope<Bytes>;
pub(crate) type PathProbeResponse = PeerReport;
pub(crate) type MembershipRequest = Envelope<MemberChange>;
pub(crate) type MembershipResponse = Result<ChangedMembership, ChangeError>;
pub(crate) type CdrRequest = Envelope<CdrRange>;
pub(crate) type CdrResponse = Option<CdrBatch>;
pub(crate) type CdrGaps = Option<CdrReport>;
pub(crate) type ReadIndex = Envelope<ReadIndexRequest>;

/// The wire format of [`raft::AppendError`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum AppendRejection {
    /// The follower lacks `log_id`. From `hint`, a sample of the follower's log, the leader finds
    /// the last common entry without a search.
    Conflict { log_id: types::LogId, hint: Option<Vec<types::LogId>> },
    /// The follower has a higher vote than the sender.
    HigherVote(types::Vote),
}

impl From<raft::AppendError<TypeConfig>> for AppendRejection {
    fn from(error: raft::AppendError<TypeConfig>) -> Self {
        match error {
            raft::AppendError::Conflict { log_id, hint } => {
                Self::Conflict { log_id, hint: hint.map(|hint| hint.log_ids) }
            }
            raft::AppendError::HigherVote(vote) => Self::HigherVote(vote),
        }
    }
}

impl From<AppendRejection> for raft::AppendError<TypeConfig> {
    fn from(rejection: AppendRejection) -> Self {
        match rejection {
            AppendRejection::Conflict { log_id, hint } => {
                // openraft would panic at the largest index. Without a hint, it searches the log.
                let hint = hint.filter(|ids| ids.iter().all(|id| id.index < u64::MAX));
                Self::Conflict { log_id, hint: hint.map(raft::ConflictHint::new) }
            }
            AppendRejection::HigherVote(vote) => Self::HigherVote(vote),
        }
    }
}

/// A frame of a snapshot transfer: one `Head`, then chunks, then `End`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum SnapshotFrame {
    Head(Envelope<SnapshotHead>),
    Chunk(Bytes),
    /// Marks a complete transfer. An interrupted stream has no `End`.
    End,
}

/// The header of a snapshot transfer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotHead {
    /// The vote of the sending leader.
    pub(crate) vote: types::Vote,
    pub(crate) meta: types::SnapshotMeta,
    /// The size of the whole file.
    pub(crate) bytes: u64,
    /// The offset at which this transfer starts. The receiver already has the bytes before it.
    pub(crate) from: u64,
}

/// A leader's offer of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotOffered {
    /// The last log entry in the snapshot.
    pub(crate) last: Option<types::LogId>,
    /// The size of the whole file.
    pub(crate) bytes: u64,
}

/// The response to a snapshot offer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotWanted {
    /// The number of bytes already received in an earlier attempt.
    pub(crate) from: u64,
}

/// Commands that a follower forwards to the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Proposal {
    /// How long the sender waits for the response, in milliseconds.
    pub(crate) budget_ms: u64,
    /// The commit index that the sender had seen when it first sent the commands.
    pub(crate) seen: u64,
    /// The encoded commands, with their IDs.
    pub(crate) commands: Vec<(u64, Bytes)>,
    pub(crate) waits_for: ProposerWait,
}

/// What the sender of a [`Proposal`] waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ProposerWait {
    /// The leader's sync, if the leader agrees to an early commit. Otherwise the replies.
    LeaderSync,
    Replies,
    /// The replies, and then its own apply, as the API does to read its own writes.
    OwnApply,
}

/// The leader's response to a [`Proposal`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ProposeResponse {
    /// One reply for each command. `None` or a missing element means that the command must be
    /// retried.
    Decided(Vec<Option<Reply>>),
    /// The proposal was too old when it was committed at `index`, and had no effect.
    Expired { index: u64 },
    /// This node is not the leader. Nothing was proposed.
    NotLeader,
    /// The leader is overloaded. Nothing was proposed.
    Busy,
    /// The leader has synced the batch as this entry, and forms a quorum with the sender.
    Synced(types::LogId),
}

/// A request to renew the sender's lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeaseRenewal {
    /// The term in which the sender follows the recipient.
    pub(crate) term: u64,
    /// The members that the sender has not supported recently, and for how long (`lease::support`).
    pub(crate) unsupported: BTreeMap<NodeId, Duration>,
    /// The sender's applied index, or `None` if it has applied nothing.
    pub(crate) applied: Option<u64>,
    pub(crate) report: SelfReport,
    /// The number of commands that the sender has proposed since its last request.
    pub(crate) proposed: u64,
    /// The sender's minimum recent round-trip time to the leader, in microseconds.
    pub(crate) round_trip_us: u64,
}

/// The leader's response to a [`LeaseRenewal`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RenewalResponse {
    pub(crate) lease: LeaseResponse,
    /// The leader's lease duration, before it is shortened for this grant.
    pub(crate) full_lease: Duration,
    /// How long ago the leader last had a quorum, or `None` if it has resigned or is not the leader.
    pub(crate) quorum_age: Option<Duration>,
    /// All impaired members. They are sent here because this message is small enough to arrive when
    /// gossip does not.
    pub(crate) impairments: BTreeMap<NodeId, Impairment>,
}

/// The leader's decision on a lease request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum LeaseResponse {
    Granted {
        /// The lease duration, counted from when the request was *sent*.
        time: Duration,
        /// The node is a voter and caught up, so calls may fail over to it.
        safe: bool,
    },
    /// This node is not the leader or has not reached a quorum recently, or the requester is fenced,
    /// is impaired or has not applied the entries that a lease requires.
    Rejected,
}

/// The response to a probe, with the responder's clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProbeResponse {
    /// How sure the node is of the cluster time.
    pub(crate) certainty: TimeCertainty,
    /// The cluster time according to the node.
    pub(crate) clock: holdline_model::ClockReading,
    /// The node's system clock.
    pub(crate) machine: Millis,
    /// See [`crate::Timekeeper::saved`].
    pub(crate) saved: Option<holdline_model::ClockReading>,
    /// See [`crate::Timekeeper::saved_skew_ms`].
    pub(crate) saved_skew_ms: i64,
}

/// A request for the index that a read must wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReadIndexRequest {
    /// Rely on the leader's lease instead of confirming leadership with a quorum.
    pub(crate) on_lease: bool,
}

/// The response to a read index request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ReadIndexResponse {
    /// The requester must apply this index before it reads.
    At(u64),
    /// This node is not the leader, or could not confirm its leadership.
    NotNow,
}

/// The code generated by `build.rs`.
pub(crate) mod service {
    #![allow(
        unreachable_pub,
        missing_debug_implementations,
        clippy::all,
        clippy::allow_attributes_without_reason,
        clippy::pedantic,
        clippy::use_self,
        reason = "generated code"
    )]
    include!(concat!(env!("OUT_DIR"), "/holdline.raft.v1.Raft.rs"));
    include!(concat!(env!("OUT_DIR"), "/holdline.raft.v1.JoinRpc.rs"));
}

/// How sure a node is of the cluster time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum TimeCertainty {
    /// The node has just started and has only its system clock.
    Unknown,
    /// The node was synchronised, but may have been paused since.
    Suspect,
    /// The node is synchronised.
    Certain,
}

/// A member's statement of which CDRs it has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CdrReport {
    /// The index of the last applied entry.
    pub(crate) applied: u64,
    /// The index of the last entry purged from its log.
    pub(crate) purged: u64,
    /// It has purged the CDRs before this ID.
    pub(crate) floor: CdrId,
    /// The CDRs up to `applied` that it lacks.
    pub(crate) gaps: Vec<CdrRange>,
}

#[cfg(test)]
mod tests {
    use openraft::impls::leader_id_adv::LeaderId;

    use super::*;

    #[test]
    fn a_conflict_hint_with_the_largest_index_is_dropped() {
        let log_id = |index| types::LogId::new(LeaderId { term: 1, node_id: NodeId(1) }, index);
        let has_hint = |index| {
            let hint = Some(vec![log_id(3), log_id(index)]);
            let error = AppendRejection::Conflict { log_id: log_id(9), hint }.into();
            matches!(error, raft::AppendError::<TypeConfig>::Conflict { hint: Some(_), .. })
        };
        assert!(has_hint(7));
        assert!(!has_hint(u64::MAX));
    }
}
