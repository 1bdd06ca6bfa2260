//! Why the cluster could not answer a request.

use holdline_config::PlanError;
use holdline_model::{CallId, CdrId, Name, NodeId, Rejection};
use holdline_raft::ChangeError;
use holdline_storage::{CdrReadError, StateError};

use super::KeyError;

/// The cluster could not answer.
#[derive(Debug, thiserror::Error)]
pub enum ClusterApiError {
    /// There is no leader, or this node has no majority behind it.
    #[error("there is no leader that a majority follows")]
    NoMajority,
    /// This node cannot tell whether it knows everything that is committed.
    #[error("{0}")]
    NotCurrent(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The outcome of a change is unknown: it may or may not take effect.
    #[error("the outcome is unknown: the change was proposed but not confirmed in time")]
    Undecided,
    /// A queue is full.
    #[error("too much is waiting to be committed")]
    Overloaded,
    /// The call does not exist.
    #[error("there is no call {0}")]
    UnknownCall(CallId),
    /// The node does not exist.
    #[error("there is no node {0}")]
    UnknownNode(NodeId),
    /// The user does not exist.
    #[error("there is no such user")]
    UnknownUser,
    /// The user exists and was not to be replaced.
    #[error("there is a user of that name")]
    UserExists,
    /// The user has no such binding.
    #[error("there is no such binding")]
    NoSuchBinding,
    /// The replicated state refused the change.
    #[error("{0}")]
    Refused(Rejection),
    /// The trunk is not in the configuration of the node that was asked.
    #[error("there is no trunk \"{0}\" in this node's configuration")]
    UnknownTrunk(Name),
    /// The call's owner cannot be reached.
    #[error("node {owner}, which owns call {call}, cannot be reached")]
    OwnerUnreachable {
        /// Which call.
        call: CallId,
        /// Its owner.
        owner: NodeId,
    },
    /// The replicated state could not be read.
    #[error("the state cannot be read: {0}")]
    Unreadable(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// Call detail records that were asked for are not here, or not any more.
    #[error("{0}")]
    Records(#[source] CdrReadError),
    /// A record was named that is later than all there are.
    #[error("there is no call detail record {0}, nor any after it, up to entry {1} of the log")]
    BeyondRecords(CdrId, u64),
    /// A change of the configuration cannot be made.
    #[error("{0}")]
    Config(#[from] PlanError),
    /// It would cut off whoever asks for it; how.
    #[error("{}", .0.join("; "))]
    Lockout(Vec<String>),
    /// Somebody else has changed the configuration.
    #[error("{}", config_changed(*.expected, *.current, .since))]
    ConfigChanged {
        /// The version that the change was made for.
        expected: u64,
        /// The present one.
        current: u64,
        /// What was changed since, a sentence each.
        since: Vec<String>,
    },
    /// A ban cannot be made or lifted.
    #[error("{0}")]
    Ban(#[from] holdline_guard::BanError),
    /// The cluster's key is not exchanged.
    #[error("{0}")]
    Key(#[from] KeyError),
    /// The members were not changed.
    #[error("{0}")]
    Members(#[from] ChangeError),
    /// A client took nothing for so long that another has its place.
    #[error("the client took nothing for a minute, and another one has its place")]
    TookTooLong,
    /// The node is stopping.
    #[error("this node is stopping")]
    Stopping,
}

fn config_changed(expected: u64, current: u64, since: &[String]) -> String {
    let since = since.iter().map(|change| format!("\n  {change}")).collect::<String>();
    format!(
        "the configuration is at version {current}, and this change was made for version {expected}{}{since}",
        if since.is_empty() { "" } else { "; since then:" }
    )
}

impl From<StateError> for ClusterApiError {
    fn from(error: StateError) -> Self {
        Self::Unreadable(Box::new(error))
    }
}

impl From<CdrReadError> for ClusterApiError {
    fn from(error: CdrReadError) -> Self {
        match error {
            CdrReadError::State(error) => error.into(),
            CdrReadError::Lacking(_) | CdrReadError::Purged { .. } => Self::Records(error),
        }
    }
}
