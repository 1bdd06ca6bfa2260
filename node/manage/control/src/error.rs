//! The errors of operations on the cluster. `problem` converts them to API problems.

use holdline_config::PlanError;
use holdline_model::access::AccessRole;
use holdline_model::{CallId, Name, NodeId};
use holdline_raft::{ChangeError, InitError};
use holdline_runtime::ReplicaError;
use holdline_runtime::rate_cache::RatesError;
use holdline_storage::StateError;

/// Why a cluster operation failed.
#[derive(Debug, thiserror::Error)]
pub enum ClusterApiError {
    /// The replicated state could not be read or changed.
    #[error(transparent)]
    Replica(#[from] ReplicaError),
    /// The call does not exist.
    #[error("call {0} does not exist")]
    UnknownCall(CallId),
    /// The user has no such binding.
    #[error("the binding does not exist")]
    NoSuchBinding,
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
    /// The row has changed since the client read it. Version 0 stands for a row that does not exist.
    #[error(
        "tenant \"{tenant}\" is at version {current}, but this change was made for version {expected}"
    )]
    TenantChanged { tenant: Name, expected: u64, current: u64 },
    /// A tenant's own admin has tried to change something other than applications and webhooks.
    #[error("only the platform's operator may change the section `{section}` of a tenant")]
    ReservedForOperator { section: String },
    /// A tenant's own admin changes its row too often.
    #[error("a tenant may request {burst} changes at once, and then {per_minute} per minute")]
    TooManyChanges { burst: u64, per_minute: u64, wait_s: u32 },
    /// The row depends on a version of the document that awaits confirmation.
    #[error(
        "version {version} of the configuration awaits confirmation, and could not be rolled back after this change: {cause}"
    )]
    PreventsRollback { version: u64, cause: String },
    /// A committed import of tenants has not reached the table completely.
    #[error("an import of tenants is being stored, and other changes must wait for it")]
    ImportRunning,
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
    /// The node that is to be removed has audio that no other member is known to have.
    #[error("node {node} may have the only copy of {}", holdline_model::counted(*.count, "recording"))]
    OnlyRecordings { node: NodeId, count: u64 },
    /// No cluster was founded.
    #[error("{0}")]
    Init(#[from] InitError),
    /// A loss was recorded after an export had reported the lost ranges.
    #[error("the export was aborted because CDRs were recorded as lost meanwhile")]
    LostDuringExport,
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
        Self::Replica(error.into())
    }
}

impl From<RatesError> for ClusterApiError {
    fn from(error: RatesError) -> Self {
        Self::Replica(error.into())
    }
}
