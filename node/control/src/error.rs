//! The errors of the admin backend. `problem` converts them to API problems.

use holdline_config::PlanError;
use holdline_model::access::AccessRole;
use holdline_model::{CallId, CdrId, Name, NodeId, Rejection};
use holdline_raft::{ChangeError, InitError, ProposeError, SubmitError};
use holdline_storage::{CdrReadError, StateError};
use holdline_switch::rate_cache::RatesError;
use holdline_switch::stats::StatsError;

/// Why a cluster operation failed.
#[derive(Debug, thiserror::Error)]
pub enum ClusterApiError {
    /// There is no leader, or this node cannot reach a quorum.
    #[error("the cluster has no leader with a quorum")]
    NoQuorum,
    /// This node cannot confirm that it has applied everything committed.
    #[error("{0}")]
    NotCurrent(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The change may or may not take effect.
    #[error("the outcome is unknown: the change was proposed but not confirmed in time")]
    Undecided,
    /// The proposal queue is full.
    #[error("too many changes are waiting to be committed")]
    Overloaded,
    /// The call does not exist.
    #[error("call {0} does not exist")]
    UnknownCall(CallId),
    /// The node does not exist.
    #[error("node {0} does not exist")]
    UnknownNode(NodeId),
    /// The user does not exist.
    #[error("the user does not exist")]
    UnknownUser,
    /// The user exists, and the request did not allow replacing it.
    #[error("the user already exists")]
    UserExists,
    /// The user has no such binding.
    #[error("the binding does not exist")]
    NoSuchBinding,
    /// The state machine rejected the change.
    #[error("{0}")]
    Rejected(Rejection),
    /// The trunk is not in the active configuration.
    #[error("trunk \"{0}\" does not exist")]
    UnknownTrunk(Name),
    /// The call's owner cannot be reached.
    #[error("node {owner}, which owns call {call}, is unreachable")]
    OwnerUnreachable {
        /// The call's id.
        call: CallId,
        /// The unreachable node.
        owner: NodeId,
    },
    /// The call may have been placed, or may still be placed.
    #[error("no quorum has confirmed the call in time, so it may or may not be placed")]
    CallUndecided,
    /// The order may or may not take effect.
    #[error("the owner of call {0} has not confirmed the change in time")]
    OrderUndecided(CallId),
    /// The replicated state could not be read.
    #[error("cannot read the replicated state: {0}")]
    Unreadable(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The requested CDRs have been purged, or have not reached this node yet.
    #[error("{0}")]
    Records(#[source] CdrReadError),
    /// The cursor is beyond the newest CDR.
    #[error("CDR {0} is beyond the end of the log (entry {1})")]
    BeyondRecords(CdrId, u64),
    /// The configuration change is invalid.
    #[error("{0}")]
    Config(#[from] PlanError),
    /// The change is destructive, and the caller has not confirmed it.
    #[error("{}", .effects.join("\n"))]
    ConfirmationRequired {
        /// What the change would remove or shorten.
        effects: Vec<String>,
        /// For a configuration change, the version that it was planned against.
        version: Option<u64>,
    },
    /// The active version awaits confirmation, so no other change is accepted.
    #[error(
        "version {version} by \"{author}\" awaits confirmation, and no other change is accepted until then"
    )]
    AwaitingConfirmation {
        /// The active version.
        version: u64,
        /// Its author.
        author: String,
    },
    /// The active version is the rollback of the one that awaited confirmation.
    #[error("nothing to confirm: version {0} was not confirmed, and has been rolled back")]
    RolledBack(u64),
    /// The change affects a section that the caller may not change.
    #[error("the role {} may not change the section `{section}` of the configuration", .role.as_str())]
    SectionForbidden {
        /// The top-level section.
        section: String,
        /// The caller's role.
        role: AccessRole,
    },
    /// The configuration has changed since the client read it.
    #[error("{}", config_changed(*.expected, *.current, .since))]
    ConfigChanged {
        /// The version that the change was made for.
        expected: u64,
        /// The active version.
        current: u64,
        /// The changes made since `expected`.
        since: Vec<String>,
    },
    /// The change to the number table is invalid.
    #[error("{0}")]
    Numbers(#[from] holdline_routing::numbers::NumberError),
    /// A ban cannot be made or lifted.
    #[error("{0}")]
    Ban(#[from] holdline_guard::BanError),
    /// The key rotation cannot start.
    #[error("{0}")]
    Key(#[from] KeyError),
    /// The membership change failed.
    #[error("{0}")]
    Members(#[from] ChangeError),
    /// No cluster was founded.
    #[error("{0}")]
    Init(#[from] InitError),
    /// A loss was recorded after an export had reported the lost ranges.
    #[error("the export was aborted because CDRs were recorded as lost meanwhile")]
    LostDuringExport,
    /// The node is shutting down.
    #[error("this node is shutting down")]
    Stopping,
}

/// Why a key rotation could not start.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// A rotation is already in progress.
    #[error("a key rotation is already in progress")]
    Changing,
    /// The new key could not be generated or stored.
    #[error("cannot store the new key: {0}")]
    Io(std::io::Error),
}

impl ClusterApiError {
    /// Returns the rejection of a destructive request that is not a configuration change.
    #[must_use]
    pub fn unconfirmed(effect: String) -> Self {
        Self::ConfirmationRequired { effects: vec![effect], version: None }
    }
}

fn config_changed(expected: u64, current: u64, since: &[String]) -> String {
    let since = since.iter().map(|change| format!("\n  {change}")).collect::<String>();
    format!(
        "the configuration is at version {current}, but this change was made for version {expected}{}{since}",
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
            CdrReadError::Missing(_) | CdrReadError::Purged { .. } => Self::Records(error),
        }
    }
}

impl From<RatesError> for ClusterApiError {
    /// A corrupt rate table counts as not stored.
    fn from(error: RatesError) -> Self {
        match error {
            RatesError::Missing(id) | RatesError::Corrupt(id, _) => {
                Self::Rejected(Rejection::UnknownRates(id))
            }
            RatesError::State(error) => error.into(),
        }
    }
}

impl From<Rejection> for ClusterApiError {
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::UnknownNode { node } => Self::UnknownNode(node),
            Rejection::UnknownUser => Self::UnknownUser,
            Rejection::UserExists => Self::UserExists,
            other => Self::Rejected(other),
        }
    }
}

impl From<ProposeError> for ClusterApiError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Submit(SubmitError::Stopped) => Self::Stopping,
            ProposeError::Submit(_) => Self::Overloaded,
            ProposeError::Undecided(_) => Self::Undecided,
        }
    }
}

impl From<StatsError> for ClusterApiError {
    fn from(error: StatsError) -> Self {
        match error {
            StatsError::Stopping => Self::Stopping,
            StatsError::Unreadable(cause) => Self::Unreadable(Box::new(cause)),
        }
    }
}
