//! Converts the cluster's errors to API problems.

use holdline_api::Problem;
use holdline_api::kind::{
    AlreadyExists, AwaitingConfirmation, BadRequest, ChangeRejected, ConfigChanged,
    ConfirmationRequired, Forbidden, InUse, InitRejected, InvalidConfig, InvalidNumbers,
    KeyRotationFailed, MembershipChangeRejected, NotFound, OutcomeUnknown, TooManyBans,
    TooManyRequests, TrustedPeer, Unavailable,
};
use holdline_config::{EditError, PlanError};
use holdline_guard::BanError;
use holdline_raft::{ChangeError, InitError};
use holdline_routing::numbers::{NumberCause, NumberError};
use holdline_runtime::ReplicaError;

use crate::error::{ClusterApiError, KeyError};
use crate::queries::DiagnosticsError;

fn of_ban(error: &BanError, detail: String) -> Problem {
    match error {
        BanError::Unknown { .. } => NotFound::problem(detail, "GET /v1/bans lists the bans"),
        BanError::Allowed { .. } => TrustedPeer::problem(
            detail,
            "ban a smaller prefix, or remove the peer from the configuration first",
        ),
        BanError::Full { .. } => {
            TooManyBans::problem(detail, "remove some bans, or ban larger prefixes")
        }
        BanError::Over { .. } => BadRequest::problem(detail, "use duration_s=60 or more"),
    }
}

impl From<ClusterApiError> for Problem {
    fn from(error: ClusterApiError) -> Self {
        let detail = error.to_string();
        match error {
            ClusterApiError::Replica(error) => error.into(),
            ClusterApiError::UnknownCall(_) => NotFound::problem(
                detail,
                "GET /v1/calls lists active calls, and GET /v1/cdrs lists ended ones",
            ),
            ClusterApiError::NoSuchBinding => {
                NotFound::problem(detail, "GET /v1/registrations/{id} lists the user's bindings")
            }
            ClusterApiError::UnknownTrunk(_) => {
                NotFound::problem(detail, "GET /v1/trunks lists the trunks")
            }
            ClusterApiError::OwnerUnreachable { .. } => Unavailable::problem(
                detail,
                "retry in a second; if the node is down, another node takes the call over",
            ),
            ClusterApiError::CallUndecided => Unavailable::problem(
                detail,
                "retry with the same Idempotency-Key, which places the call at most once; without \
                 a key, first look for the call in GET /v1/calls",
            ),
            ClusterApiError::OrderUndecided(_) => OutcomeUnknown::problem(
                detail,
                "check with GET /v1/calls/{id} whether the change took effect, then retry",
            ),
            ClusterApiError::Config(_)
            | ClusterApiError::ConfirmationRequired { .. }
            | ClusterApiError::AwaitingConfirmation { .. }
            | ClusterApiError::PreventsRollback { .. }
            | ClusterApiError::RolledBack(_)
            | ClusterApiError::SectionForbidden { .. }
            | ClusterApiError::ConfigChanged { .. } => of_config(&error, detail),
            ClusterApiError::TenantChanged { .. } => ConfigChanged::problem(
                detail,
                "read the tenant again (holdline tenant show), and repeat the change for it",
            ),
            ClusterApiError::ReservedForOperator { .. } => {
                Forbidden::problem(detail, "ask the operator to make this change")
            }
            ClusterApiError::TooManyChanges { wait_s, .. } => Self {
                retry_after_s: wait_s,
                ..TooManyRequests::problem(detail, format!("retry in {wait_s} s"))
            },
            ClusterApiError::ImportRunning => {
                Unavailable::problem(detail, "nothing was changed; retry in a few seconds")
            }
            ClusterApiError::Numbers(NumberError { cause: NumberCause::NotFound(_), .. }) => {
                NotFound::problem(detail, "list the numbers to see which exist")
            }
            ClusterApiError::Numbers(_) => InvalidNumbers::problem(
                detail,
                "nothing was changed; see docs/how-to/manage-numbers.md",
            ),
            ClusterApiError::Ban(error) => of_ban(&error, detail),
            ClusterApiError::Key(error) => of_key(&error, detail),
            ClusterApiError::Members(error) => of_members(&error),
            ClusterApiError::OnlyRecordings { .. } => MembershipChangeRejected::problem(
                detail,
                "start the members that are down, or free up disk space on another, so that they can \
                 be copied; or give them up with --force",
            ),
            ClusterApiError::Init(error) => of_init(&error),
            ClusterApiError::LostDuringExport => Unavailable::problem(detail, "repeat the request"),
        }
    }
}

fn of_config(error: &ClusterApiError, detail: String) -> Problem {
    match error {
        ClusterApiError::Config(PlanError::Edit(EditError::Unknown("tenant", ..))) => {
            NotFound::problem(detail, "check the name, or create it with holdline tenant add (PUT)")
        }
        ClusterApiError::Config(PlanError::Edit(EditError::Unknown(..))) => NotFound::problem(
            detail,
            "list the existing ones, for example with holdline route list",
        ),
        ClusterApiError::Config(PlanError::Edit(EditError::Needed { .. })) => {
            InUse::problem(detail, "change or remove the resources that refer to it first")
        }
        ClusterApiError::Config(PlanError::Edit(EditError::Exists(..))) => {
            AlreadyExists::problem(detail, "change it with set (PATCH), or choose another name")
        }
        ClusterApiError::ConfirmationRequired { version, .. } => {
            let bound = version.map(|version| format!("&version={version}")).unwrap_or_default();
            let next_step = format!(
                "nothing was changed; if this is intended, repeat the request with yes=true{bound}"
            );
            Problem { version: *version, ..ConfirmationRequired::problem(detail, next_step) }
        }
        ClusterApiError::AwaitingConfirmation { .. } | ClusterApiError::PreventsRollback { .. } => {
            AwaitingConfirmation::problem(
                detail,
                "run `holdline config confirm` or `holdline config rollback`, or wait for its \
             automatic rollback (see `holdline config history`)",
            )
        }
        ClusterApiError::Config(PlanError::Unusable(_)) => InvalidConfig::problem(
            detail,
            "nothing was changed; prepare these nodes first, or correct the configuration",
        ),
        ClusterApiError::SectionForbidden { section, .. } if section == "emergency" => {
            let next_step = "have an admin change the emergency numbers, and the routes that define or rewrite them";
            Forbidden::problem(detail, next_step)
        }
        ClusterApiError::SectionForbidden { .. } => {
            Forbidden::problem(detail, "have an admin make or confirm this change")
        }
        ClusterApiError::Config(PlanError::UnknownVersion(_)) => {
            NotFound::problem(detail, "GET /v1/config/versions lists the retained versions")
        }
        ClusterApiError::Config(_) => InvalidConfig::problem(
            detail,
            "nothing was changed; fix the error (docs/reference/configuration.md) and retry",
        ),
        _ => ConfigChanged::problem(
            detail,
            "read the active version (holdline config show), and repeat the change for it",
        ),
    }
}

fn of_key(error: &KeyError, detail: String) -> Problem {
    let next_step = match error {
        KeyError::Changing => {
            "GET /v1/key lists the nodes that it is waiting for: start or remove them"
        }
        KeyError::Io(_) => "check the node's disk, or try another node",
    };
    KeyRotationFailed::problem(detail, next_step)
}

fn of_members(error: &ChangeError) -> Problem {
    let detail = error.to_string();
    let next_step = match error {
        ChangeError::NotLeader => {
            return Unavailable::problem(
                detail,
                "check GET /v1/cluster/health for members that are down",
            );
        }
        ChangeError::UnknownNode { .. } => {
            return NotFound::problem(detail, "GET /v1/members lists the members");
        }
        ChangeError::Undecided => return ReplicaError::Undecided.into(),
        ChangeError::Busy => "wait for it to finish, then retry",
        ChangeError::IsVoter { .. } | ChangeError::NoVoter { .. } => {
            "GET /v1/members shows the voters"
        }
        ChangeError::Witness { .. } => "choose a node that is not a witness",
        ChangeError::NotAlive { .. } => "start the node, or check its network",
        ChangeError::CatchingUp { .. } => {
            "wait until GET /v1/members shows no lag for it, then retry"
        }
        ChangeError::LosesQuorum { .. } => {
            "start the members that are down, or promote another member first"
        }
        ChangeError::HasOnlyCopy { .. } => {
            "wait until another member has copied them (see holdline status), or use --force \
             (force=true) to lose them"
        }
        ChangeError::MayHaveOnlyCopy { .. } => {
            "start the node and wait until another member has copied them, or use --force \
             (force=true) to lose them"
        }
        ChangeError::TooMany { .. } => "remove a member first",
        ChangeError::SlotsStay { .. } => {
            "start or undrain another node that can own them, then retry"
        }
        ChangeError::Rejected(_) => "correct the request",
        ChangeError::NotTakenOver { .. } => "retry, or choose another node",
    };
    MembershipChangeRejected::problem(detail, next_step)
}

fn of_init(error: &InitError) -> Problem {
    let next_step = match error {
        InitError::Exists { .. } => {
            "nothing was changed; run holdline status, and if members have lost their data, see \
             docs/how-to/recover-from-data-loss.md"
        }
        InitError::Restored { .. } => {
            "send this request to the restored node (--url); all other nodes must be empty"
        }
        InitError::Quarantined { .. } => {
            "start the other members; to start over or restore a backup, empty its data directory"
        }
        InitError::OtherMembers { .. } => {
            "use the same cluster.name and cluster.members in all node files, and restart the nodes"
        }
        InitError::Unreachable { has_quorum: true, .. } => {
            "start them and retry; use --force (force=true) only if you are sure that they hold no data"
        }
        InitError::Unreachable { has_quorum: false, .. } => {
            "start them, check the network between the members, and retry"
        }
        InitError::InProgress { .. } => "retry in a few seconds",
        InitError::Storage(_) => "check this node's disk and log, then retry",
    };
    match error {
        InitError::Unreachable { .. } | InitError::InProgress { .. } => {
            Unavailable::problem(error.to_string(), next_step)
        }
        _ => InitRejected::problem(error.to_string(), next_step),
    }
}

impl From<DiagnosticsError> for Problem {
    fn from(error: DiagnosticsError) -> Self {
        use DiagnosticsError as E;
        let detail = error.to_string();
        match error {
            E::UnknownNode(_) => NotFound::problem(detail, "see holdline member list"),
            E::UnknownGroup(_) => NotFound::problem(detail, "see holdline route list"),
            E::UnknownTest(_) => NotFound::problem(detail, "see holdline cdr list"),
            E::Emergency => {
                ChangeRejected::problem(detail, "use a number with at least seven digits")
            }
            E::NameTaken => ChangeRejected::problem(detail, "choose another name"),
            E::NoAddress(_) => Unavailable::problem(detail, "see holdline listener list"),
            E::Silent(..) => Unavailable::problem(detail, "see holdline status"),
            E::Busy(_) => Unavailable::problem(detail, "retry in a minute"),
        }
    }
}
