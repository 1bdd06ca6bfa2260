//! Why a read or a commit failed, and the API problem that reports it.

use holdline_api::Problem;
use holdline_api::kind::{
    AlreadyExists, ChangeRejected, ConfigChanged, InvalidConfig, NotFound, OutcomeUnknown,
    RecordsGone, StateUnreadable, Unavailable,
};
use holdline_model::{CdrId, Rejection};
use holdline_raft::{ProposeError, ReadError, SubmitError};
use holdline_storage::backup::BackupError;
use holdline_storage::{CdrReadError, StateError};

/// Why the replicated state could not be read or changed.
#[derive(Debug, thiserror::Error)]
pub enum ReplicaError {
    /// There is no leader, or this node cannot reach a quorum.
    #[error("the cluster has no leader with a quorum")]
    NoQuorum,
    /// This node cannot confirm that it has applied everything committed.
    #[error("{0}")]
    NotCurrent(#[source] ReadError),
    /// The change may or may not take effect.
    #[error("the outcome is unknown: the change was proposed but not confirmed in time")]
    Undecided,
    /// The proposal queue is full.
    #[error("too many changes are waiting to be committed")]
    Overloaded,
    /// The state machine rejected the change.
    #[error("{0}")]
    Rejected(Rejection),
    #[error("cannot read the replicated state: {0}")]
    Unreadable(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The requested CDRs have been purged, or have not reached this node yet.
    #[error("{0}")]
    Records(#[source] CdrReadError),
    /// The cursor is beyond the newest CDR.
    #[error("CDR {0} is beyond the end of the log (entry {1})")]
    BeyondRecords(CdrId, u64),
    /// An incremental backup would start after the newest CDR.
    #[error("{0}")]
    BehindBackup(#[source] BackupError),
    #[error("this node is shutting down")]
    Stopping,
}

impl From<StateError> for ReplicaError {
    fn from(error: StateError) -> Self {
        Self::Unreadable(Box::new(error))
    }
}

impl From<CdrReadError> for ReplicaError {
    fn from(error: CdrReadError) -> Self {
        match error {
            CdrReadError::State(error) => error.into(),
            CdrReadError::Missing(_) | CdrReadError::Awaited(_) | CdrReadError::Purged { .. } => {
                Self::Records(error)
            }
        }
    }
}

impl From<Rejection> for ReplicaError {
    fn from(rejection: Rejection) -> Self {
        Self::Rejected(rejection)
    }
}

impl From<ProposeError> for ReplicaError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Submit(SubmitError::Stopped) => Self::Stopping,
            ProposeError::Submit(_) => Self::Overloaded,
            ProposeError::Undecided(_) => Self::Undecided,
        }
    }
}

impl From<ReplicaError> for Problem {
    fn from(error: ReplicaError) -> Self {
        let detail = error.to_string();
        match error {
            ReplicaError::NoQuorum => Unavailable::problem(
                detail,
                "check GET /v1/cluster/health for members that are down, and restore quorum",
            ),
            ReplicaError::NotCurrent(_) => Unavailable::problem(
                detail,
                "wait for a quorum, or use consistency=stale to read this node's local state",
            ),
            ReplicaError::Undecided => OutcomeUnknown::problem(
                detail,
                "check whether the change took effect (GET /v1/members shows membership \
                 changes), then retry; retrying is safe",
            ),
            ReplicaError::Overloaded => Unavailable::problem(
                detail,
                "retry in a second; see holdline_commit_duration_seconds",
            ),
            ReplicaError::Rejected(rejection) => of_rejection(&rejection, detail),
            ReplicaError::Unreadable(_) => StateUnreadable::problem(
                detail,
                "check this node's log and disk; use another node meanwhile",
            ),
            ReplicaError::Records(CdrReadError::Purged { last, .. }) => RecordsGone::problem(
                detail,
                format!("they have been purged; to skip them, continue after {last}"),
            ),
            ReplicaError::Records(CdrReadError::Awaited(_)) => Unavailable::problem(
                detail,
                "run `holdline snapshot load-cdrs FILE...` and wait for it, or select only calls \
                 that ended after the backup",
            ),
            ReplicaError::Records(CdrReadError::Missing(_) | CdrReadError::State(_)) => {
                Unavailable::problem(
                    detail,
                    "try another node, or wait; GET /v1/cluster/health shows which members have them",
                )
            }
            ReplicaError::BeyondRecords(..) => RecordsGone::problem(
                detail,
                "check that the id is from this cluster; if you used consistency=stale, retry without it",
            ),
            ReplicaError::BehindBackup(_) => RecordsGone::problem(
                detail,
                "keep the earlier backups, which have the missing CDRs, and save a full backup",
            ),
            ReplicaError::Stopping => Unavailable::problem(detail, "try another node"),
        }
    }
}

fn of_rejection(rejection: &Rejection, detail: String) -> Problem {
    match rejection {
        Rejection::UnknownNode { .. } => NotFound::problem(detail, "GET /v1/nodes lists the nodes"),
        Rejection::UnknownTenant { tenant } => ChangeRejected::problem(
            detail,
            format!("first create it with holdline tenant add {tenant}"),
        ),
        Rejection::UnknownUser => NotFound::problem(detail, "GET /v1/users lists the users"),
        Rejection::UnknownConference | Rejection::UnknownParticipant => {
            NotFound::problem(detail, "GET /v1/conferences lists the conferences")
        }
        Rejection::ConferenceConflict { .. } => holdline_api::kind::CallConflict::problem(
            detail,
            "GET /v1/conferences/{id} shows the conference's status",
        ),
        Rejection::UserExists => AlreadyExists::problem(
            detail,
            "to replace it, use --replace (CLI) or set \"replace\": true (API)",
        ),
        Rejection::ConfigVersion { .. } => ConfigChanged::problem(
            detail,
            "read the active version (holdline config show), and repeat the change for it",
        ),
        Rejection::TenantsChanged
        | Rejection::TenantsNotStaged
        | Rejection::PromptNotStaged
        | Rejection::UsersNotStaged => {
            Unavailable::problem(detail, "nothing was changed; send the request again")
        }
        Rejection::UnknownRates(_) => InvalidConfig::problem(
            detail,
            "remove `rates` from that deck, and apply its file again",
        ),
        _ => ChangeRejected::problem(
            detail,
            "correct the request, or remove resources that are no longer needed",
        ),
    }
}
