//! openraft's type parameters: the payload of an entry, the response from apply, and the
//! description of a member.
//!
//! Invariant: the order of fields defines the log and wire formats.

use std::fmt;

use bytes::Bytes;
use holdline_model::{Millis, Name, NodeAddress, NodeId, NodeRole, Reply};
use holdline_storage::SnapshotFile;
use serde::{Deserialize, Serialize};

openraft::declare_raft_types!(
    /// Holdline's openraft type configuration.
    pub TypeConfig:
        D = CommandBatch,
        R = Replies,
        NodeId = NodeId,
        Node = Member,
        AsyncRuntime = openraft_rt_tokio::TokioRuntime,
);

/// The payload of a log entry: a batch of encoded commands.
///
/// The leader checks that each command decodes before it appends the entry. Followers decode the
/// commands only when they apply it.
/// Bounded by [`holdline_model::limits::MAX_BATCH_COMMANDS`] and
/// [`holdline_model::limits::MAX_BATCH_BYTES`] when the batch is assembled.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandBatch {
    /// The commit index that the proposer had seen when it first sent the commands.
    pub seen: u64,
    /// The leader's horizon. The leader sets it when it appends the batch.
    pub horizon: u64,
    /// The leader's cluster time when it appends the batch, or 0 if it does not know it. Apply
    /// removes the tombstones that have expired by then.
    pub now: Millis,
    /// The commands with their IDs, in the order in which they are applied.
    pub commands: Vec<(u64, Bytes)>,
}

impl CommandBatch {
    /// Returns the total size of the commands, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.commands.iter().map(|(_, command)| command.len()).sum()
    }
}

impl fmt::Display for CommandBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} commands, {} bytes", self.commands.len(), self.bytes())
    }
}

/// The response from apply: one reply for each command of the batch, in order. `None` if the batch
/// has expired, or the entry is not a batch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replies(pub Option<Vec<Reply>>);

/// A node's entry in the membership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The node's RPC address.
    pub rpc: NodeAddress,
    pub pop: Name,
    pub role: NodeRole,
}

impl Default for Member {
    /// Returns an unreachable placeholder, which openraft requires for unknown nodes.
    fn default() -> Self {
        Self { rpc: ([0, 0, 0, 0], 0).into(), pop: Name::default(), role: NodeRole::Full }
    }
}

/// Identifies an entry by the leader that proposed it and its index.
pub(crate) type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub(crate) type LogEntry = openraft::alias::EntryOf<TypeConfig>;
/// A node's vote: the term and the leader that it follows.
pub(crate) type Vote = openraft::alias::VoteOf<TypeConfig>;
/// A membership, with the ID of the entry that contains it.
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type Snapshot = openraft::alias::SnapshotOf<TypeConfig, SnapshotData>;

/// A verified snapshot file. openraft may also request a snapshot of the empty state, which has no
/// file and is never sent or installed.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotData {
    pub(crate) file: Option<SnapshotFile>,
}
