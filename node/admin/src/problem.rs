//! Errors as clients see them: RFC 9457 problem details, with the next step.

use axum::Json;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use holdline_config::{EditError, PlanError};
use holdline_guard::BanError;
use holdline_model::Rejection;
use holdline_raft::ChangeError;
use holdline_storage::CdrReadError;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::cluster_api::{ClusterApiError, KeyError};
use kind::{
    BadRequest, ChangeRefused, ConfigChanged, ExistsAlready, FaultyConfig, KeyNotExchanged,
    MembersNotChanged, NotAvailable, NotFound, OutcomeUnknown, RecordsGone, StateUnreadable,
    StillNeeded, TooManyBans, TrustedPeer,
};

pub(super) mod kind;

/// An error, as `application/problem+json` (RFC 9457), with what to do about it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Problem {
    /// What kind of problem, as a URI that does not change.
    #[serde(rename = "type")]
    pub kind: String,
    /// The kind, in words.
    pub title: String,
    /// The HTTP status.
    pub status: u16,
    /// What happened this time, and why.
    pub detail: String,
    /// What to do about it.
    pub next_step: String,
}

impl Problem {
    fn new(status: StatusCode, slug: &str, title: &str, detail: String, next_step: String) -> Self {
        let kind = format!("{KIND}{slug}");
        Self { kind, title: title.to_owned(), status: status.as_u16(), detail, next_step }
    }

    fn of_ban(error: &BanError, detail: String) -> Self {
        match error {
            BanError::Unknown { .. } => NotFound::problem(detail, "GET /v1/bans lists the bans"),
            BanError::Allowed { .. } => TrustedPeer::problem(
                detail,
                "ban a smaller block, or take the peer out of the configuration first",
            ),
            BanError::Full { .. } => {
                TooManyBans::problem(detail, "lift some, or ban larger blocks")
            }
            BanError::Over { .. } => BadRequest::problem(detail, "give for_s=60 or more"),
        }
    }
}

impl From<ClusterApiError> for Problem {
    fn from(error: ClusterApiError) -> Self {
        let detail = error.to_string();
        match error {
            ClusterApiError::NoMajority => NotAvailable::problem(
                detail,
                "look at GET /v1/cluster/health for the members that are down; bring back a majority",
            ),
            ClusterApiError::NotCurrent(_) => NotAvailable::problem(
                detail,
                "wait for a majority, or ask with consistency=stale for what this node knows",
            ),
            ClusterApiError::Undecided => OutcomeUnknown::problem(
                detail,
                "look whether it took effect (GET /v1/members says so of its changes), then ask again; asking \
                 twice does no harm",
            ),
            ClusterApiError::Overloaded => {
                NotAvailable::problem(detail, "ask again in a second; see holdline_commit_duration_seconds")
            }
            ClusterApiError::UnknownCall(_) => NotFound::problem(
                detail,
                "GET /v1/calls lists those that are up, GET /v1/cdrs the records of others",
            ),
            ClusterApiError::UnknownNode(_) => {
                NotFound::problem(detail, "GET /v1/nodes lists the nodes")
            }
            ClusterApiError::UnknownUser => {
                NotFound::problem(detail, "GET /v1/users lists the users")
            }
            ClusterApiError::NoSuchBinding => {
                NotFound::problem(detail, "GET /v1/registrations/{id} lists the user's bindings")
            }
            ClusterApiError::UserExists => {
                ExistsAlready::problem(detail, "ask with \"replace\": true to replace it")
            }
            ClusterApiError::UnknownTrunk(_) => {
                NotFound::problem(detail, "GET /v1/trunks lists the trunks")
            }
            ClusterApiError::OwnerUnreachable { .. } => NotAvailable::problem(
                detail,
                "ask again in a second: if the node is dead, another one takes the call over",
            ),
            ClusterApiError::Unreadable(_) => StateUnreadable::problem(
                detail,
                "look into this node's log and at its disk; ask another node meanwhile",
            ),
            ClusterApiError::Records(error) => Self::of_records(&error, detail),
            ClusterApiError::BeyondRecords(..) => RecordsGone::problem(
                detail,
                "see whether the id is of this cluster; if this node was asked with consistency=stale, ask without",
            ),
            ClusterApiError::Config(_)
            | ClusterApiError::Lockout(_)
            | ClusterApiError::ConfigChanged { .. }
            | ClusterApiError::Refused(Rejection::ConfigVersion { .. }) => Self::of_config(&error, detail),
            ClusterApiError::Refused(Rejection::UnknownRates(_)) => FaultyConfig::problem(
                detail,
                "leave `rates` out of that deck, and apply its file again",
            ),
            ClusterApiError::Refused(_) => {
                ChangeRefused::problem(detail, "remove what is not needed, or correct the request")
            }
            ClusterApiError::Ban(error) => Self::of_ban(&error, detail),
            ClusterApiError::Key(error) => Self::of_key(&error, detail),
            ClusterApiError::Members(error) => Self::of_members(&error),
            ClusterApiError::TookTooLong | ClusterApiError::Stopping => {
                NotAvailable::problem(detail, "ask another node")
            }
        }
    }
}

impl Problem {
    fn of_config(error: &ClusterApiError, detail: String) -> Self {
        match error {
            ClusterApiError::Config(PlanError::Edit(EditError::Unknown(..))) => {
                NotFound::problem(detail, "GET /v1/config has the configuration")
            }
            ClusterApiError::Config(PlanError::Edit(EditError::Needed { .. })) => {
                StillNeeded::problem(detail, "change or remove those first")
            }
            ClusterApiError::Config(PlanError::Edit(EditError::Exists(..))) => {
                ExistsAlready::problem(detail, "change it with set (PATCH), or choose another name")
            }
            ClusterApiError::Lockout(_) => kind::Lockout::problem(
                detail,
                "nothing was changed; try it with --confirm 5m (confirm_within_s), or insist with --force (force=true)",
            ),
            ClusterApiError::Config(PlanError::UnknownVersion(_)) => {
                NotFound::problem(detail, "GET /v1/config/versions lists those that are kept")
            }
            ClusterApiError::Config(_) => FaultyConfig::problem(
                detail,
                "nothing was changed; mend it (docs/configuration.md) and send it again",
            ),
            _ => ConfigChanged::problem(
                detail,
                "look at GET /v1/config, and make the change for that version",
            ),
        }
    }

    fn of_records(error: &CdrReadError, detail: String) -> Self {
        match error {
            CdrReadError::Purged { last, .. } => RecordsGone::problem(
                detail,
                format!("they are gone: to go on without them, ask for what comes after {last}"),
            ),
            CdrReadError::Lacking(_) | CdrReadError::State(_) => NotAvailable::problem(
                detail,
                "ask another node, or wait until holdline_cdr_backfill_active is 0 here",
            ),
        }
    }

    /// Whether whoever follows the records has missed some.
    #[must_use]
    pub fn is_of_missed_records(&self) -> bool {
        self.kind.ends_with(RecordsGone::SLUG)
    }

    fn of_key(error: &KeyError, detail: String) -> Self {
        let next_step = match error {
            KeyError::Changing => {
                "GET /v1/key says for whom it waits: start those nodes, or remove them"
            }
            KeyError::Io(_) => "look at the node's disk, or ask another node",
        };
        KeyNotExchanged::problem(detail, next_step)
    }

    fn of_members(error: &ChangeError) -> Self {
        let detail = error.to_string();
        let next_step = match error {
            ChangeError::NotLeader => {
                return NotAvailable::problem(
                    detail,
                    "look at GET /v1/cluster/health for the members that are down",
                );
            }
            ChangeError::UnknownNode { .. } => {
                return NotFound::problem(detail, "GET /v1/members lists the members");
            }
            ChangeError::Undecided => return ClusterApiError::Undecided.into(),
            ChangeError::Busy => "wait until it is done, then ask again",
            ChangeError::IsVoter { .. } | ChangeError::NoVoter { .. } => {
                "GET /v1/members says who votes"
            }
            ChangeError::Witness { .. } => "name a node that owns calls",
            ChangeError::NotAlive { .. } => "start it, or look at its network",
            ChangeError::CatchingUp { .. } => {
                "wait until GET /v1/members shows it without lag, then ask again"
            }
            ChangeError::LosesQuorum { .. } => {
                "bring back members that are down, or promote another one first"
            }
            ChangeError::HasOnlyCopy { .. } => {
                "wait until another member has fetched them (holdline_cdr_backfill_active is 0 there), then ask again"
            }
            ChangeError::TooMany { .. } => "remove a member first",
            ChangeError::SlotsStay { .. } => {
                "bring up or undrain another node that may own them, then ask again"
            }
            ChangeError::Rejected(_) => "correct the request",
            ChangeError::NotTakenOver { .. } => "ask again, or name another node",
        };
        MembersNotChanged::problem(detail, next_step)
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        if status.is_server_error() {
            holdline_metrics::admin_errors_total(self.status.to_string()).increment(1);
        }
        let mut response = (status, Json(self)).into_response();
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
        match status {
            StatusCode::SERVICE_UNAVAILABLE => {
                headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
            }
            StatusCode::UNAUTHORIZED => {
                headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
            }
            _ => {}
        }
        response
    }
}

/// What the `type` of each kind begins with.
pub(super) const KIND: &str = "urn:holdline:problem:";

/// The media type of RFC 9457.
pub(super) const MEDIA_TYPE: &str = "application/problem+json";
