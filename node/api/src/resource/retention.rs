//! CDR retention and lost CDRs.

use holdline_model::{CdrRetention, ClockReading, LostCdrs, Millis};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::{IntoParams, ToSchema};

use super::{ConfigChangedView, ConfigQuery};
use crate::endpoint::declare;
use crate::time::{self, Timestamp};

declare! {
    accept_cdr_loss() ?LossQuery -> AcceptedLossView:
        POST "/v1/cdrs/accept-loss", ADMIN, AllTenants, Change;
    get_cdr_retention() -> CdrRetentionView: GET "/v1/cdrs/retention", ANY, AllTenants, Never;
    set_cdr_retention() ?ConfigQuery +Value -> ConfigChangedView:
        PUT "/v1/cdrs/retention", ADMIN, AllTenants, Change;
    purge_cdrs() ?PurgeQuery -> PurgedView: POST "/v1/cdrs/purge", ADMIN, AllTenants, Change;
    resume_cdr_retention() ?YesQuery -> CdrRetentionView:
        POST "/v1/cdrs/retention/resume", ADMIN, AllTenants, Change;
}

/// A range of CDRs of which no member has a copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LostCdrsView {
    /// The first id of the range.
    pub from: String,
    /// The first id after the range.
    pub to: String,
    /// When the loss was detected. All of the calls had ended by then.
    pub detected_at: Timestamp,
    /// Whether an operator has accepted the loss.
    pub accepted: bool,
}

/// The result of accepting a loss.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AcceptedLossView {
    /// The ranges that this request accepted; empty if no unaccepted range is within its bounds.
    pub accepted: Vec<LostCdrsView>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct LossQuery {
    /// The first id of the range, as in `lost` of `GET /v1/cdrs/retention`
    #[param(example = "17.0")]
    pub from: String,
    /// The first id after the range
    #[param(example = "4701.1")]
    pub to: String,
    /// Confirm that the alarm for these CDRs is cleared permanently
    #[param(default = false)]
    #[serde(default)]
    pub yes: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PurgeQuery {
    /// Purge the CDRs of calls that ended before this time: RFC 3339, a date, or Unix milliseconds
    #[param(example = "2026-11-23T00:02:00Z")]
    pub before: String,
    /// Also purge CDRs that a sink or consumer has not read
    #[param(default = false)]
    #[serde(default)]
    pub force: bool,
    /// Only count the CDRs that would be purged
    #[param(default = false)]
    #[serde(default)]
    pub dry_run: bool,
    /// Confirm that the CDRs are deleted permanently
    #[param(default = false)]
    #[serde(default)]
    pub yes: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct YesQuery {
    /// Confirm the request's destructive effect
    #[param(default = false)]
    #[serde(default)]
    pub yes: bool,
}

/// The CDR retention period.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CdrRetentionView {
    /// How long a record is kept after its call's end, in seconds; 0: for ever.
    pub retention_s: u64,
    /// A shorter retention that is configured, and takes effect after a grace period of 24 hours.
    pub pending: Option<PendingRetentionView>,
    /// True after a restore, until purging is resumed. The retention then purges nothing.
    pub paused: bool,
    /// CDRs before this id have been purged.
    pub purged_before: String,
    /// The total number of purged CDRs.
    pub purged: u64,
    /// The sink or consumer that is furthest behind, such as `consumer billing`.
    pub held_by: Option<String>,
    /// Its cursor. CDRs after it are not purged.
    pub held_after: Option<String>,
    /// The ranges of CDRs that the cluster has lost.
    pub lost: Vec<LostCdrsView>,
}

/// A shorter retention in its grace period.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PendingRetentionView {
    /// The new retention, in seconds.
    pub retention_s: u64,
    /// When it takes effect, if the cluster keeps running.
    pub effective_at: Timestamp,
    /// The CDRs of calls that ended before this time will then be purged.
    pub purges_before: Timestamp,
}

/// The result of a purge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PurgedView {
    /// The number of CDRs purged.
    pub purged: u64,
}

impl From<&LostCdrs> for LostCdrsView {
    fn from(lost: &LostCdrs) -> Self {
        let (from, to) = (lost.range.from.to_string(), lost.range.to.to_string());
        Self { from, to, detected_at: time::format(lost.at), accepted: lost.accepted }
    }
}

impl CdrRetentionView {
    /// Returns the view of the retention at the time `clock`.
    #[must_use]
    pub fn new(retention: &CdrRetention, clock: ClockReading) -> Self {
        let pending = retention.pending.map(|pending| {
            let due = clock.offset.to_utc(pending.due);
            PendingRetentionView {
                retention_s: pending.keep_ms / 1_000,
                effective_at: time::format(due),
                purges_before: time::format(Millis(due.0.saturating_sub(pending.keep_ms))),
            }
        });
        Self {
            retention_s: retention.keep_ms / 1_000,
            pending,
            paused: retention.is_paused,
            purged_before: retention.floor.to_string(),
            purged: retention.purged,
            held_by: retention.slowest().map(|it| format!("{} {}", it.kind.as_str(), it.name)),
            held_after: retention.slowest().map(|it| it.position.to_string()),
            lost: retention.lost.iter().map(LostCdrsView::from).collect(),
        }
    }

    /// Describes a pause or a pending retention, and what to do about it.
    #[must_use]
    pub fn warning(&self) -> Option<(String, &'static str)> {
        if self.paused {
            return Some((
                "expired CDRs are not purged, because the cluster was restored from a backup"
                    .into(),
                "check the retention and the export, then run `holdline cdr retention resume`",
            ));
        }
        let PendingRetentionView { effective_at, purges_before, .. } = self.pending.as_ref()?;
        Some((
            format!(
                "a shorter CDR retention takes effect at {effective_at}, and will purge the CDRs of \
                 calls that ended before {purges_before}"
            ),
            "to keep them, restore the previous period with `holdline cdr retention set`",
        ))
    }
}
