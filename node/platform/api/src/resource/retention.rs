//! CDR retention and lost CDRs.

use std::time::Duration;

use holdline_derive::{View, endpoints};
use holdline_model::{
    CdrId, CdrRange, CdrRetention, ClockReading, LostCdrs, Millis, counted, duration,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::{IntoParams, ToSchema};

use super::{ConfigChangedView, ConfigHeaders, ConfigQuery, invalid_keys};
use crate::operation::{RequestBody, status};
use crate::route::Reply;
use crate::table::ToCell as _;
use crate::time::{self, Timestamp};
use crate::{as_text, schema};

endpoints! {
    handler: RetentionApi,
    tag: "cdrs",

    /// Show the CDR retention period and the cursor that delays purging
    fn get_cdr_retention() -> CdrRetentionView {
        route: GET "/v1/cdrs/retention",
        roles: ANY,
        audit: Never,
        responses: [status(200, "The retention")],
    }

    /// Replace the `[retention]` section of the configuration
    ///
    /// A shorter retention takes effect after 24 hours. It deletes CDRs permanently, so it requires confirmation with `yes=true`.
    fn set_cdr_retention(query: ConfigQuery, body: Value) -> Reply<ConfigChangedView> {
        route: PUT "/v1/cdrs/retention",
        roles: ADMIN,
        audit: Change,
        parameters: [ConfigHeaders],
        body: RequestBody::json(r#"{"cdrs": "365d"}"#, r#"send, for example, {"cdrs": "365d"}"#)
            .detail(invalid_keys)
            .description("The keys of the `[retention]` section"),
        responses: [status(200, "The changes and the new version")],
        problems: [AnyConfigChange],
    }

    /// Resume purging by retention, which a restore pauses
    fn resume_cdr_retention(query: YesQuery) -> CdrRetentionView {
        route: POST "/v1/cdrs/retention/resume",
        roles: ADMIN,
        audit: Change,
        responses: [status(200, "The retention")],
        problems: [ConfirmationRequired],
    }

    /// Purge old CDRs now, up to the slowest sink or consumer unless forced
    ///
    /// Returns when the purge is committed. Each node then frees the disk space, also after a restart.
    fn purge_cdrs(query: PurgeQuery) -> PurgedView {
        route: POST "/v1/cdrs/purge",
        roles: ADMIN,
        audit: Change,
        responses: [status(200, "The number of purged CDRs")],
        problems: [CdrsHeld, ConfirmationRequired],
    }

    /// Show how far each node has freed the disk space of the last requested purge
    fn get_cdr_purge() -> PurgeProgressView {
        route: GET "/v1/cdrs/purge",
        roles: ANY,
        audit: Never,
        responses: [status(200, "The progress of each member")],
    }

    /// Accept the loss of CDRs, which clears the alarms `cdrs_lost` and `cdrs_awaited`
    ///
    /// Applies to the lost and the awaited ranges that lie between `from` and `to`. Awaited CDRs can
    /// no longer be loaded afterwards.
    fn accept_cdr_loss(query: LossQuery) -> AcceptedLossView {
        route: POST "/v1/cdrs/accept-loss",
        roles: ADMIN,
        audit: Change,
        responses: [status(200, "The accepted ranges")],
        problems: [ConfirmationRequired],
    }
}

/// A range of CDRs of which no member has a copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct LostCdrsView {
    /// The first id of the range.
    #[view(tenant)]
    pub from: String,
    /// The first id after the range.
    #[view(tenant)]
    pub to: String,
    /// When the loss was detected. All of the calls had ended by then.
    #[view(tenant)]
    pub detected_at: Timestamp,
    /// Whether an operator has accepted the loss.
    #[view(tenant)]
    pub accepted: bool,
}

/// A range of CDR ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CdrRangeView {
    /// The first id of the range.
    #[serde(with = "as_text")]
    #[schema(value_type = schema::CdrId)]
    pub from: CdrId,
    /// The first id after the range.
    #[serde(with = "as_text")]
    #[schema(value_type = schema::CdrId)]
    pub to: CdrId,
}

impl From<CdrRange> for CdrRangeView {
    fn from(CdrRange { from, to }: CdrRange) -> Self {
        Self { from, to }
    }
}

impl From<CdrRangeView> for CdrRange {
    fn from(CdrRangeView { from, to }: CdrRangeView) -> Self {
        Self { from, to }
    }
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
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct CdrRetentionView {
    /// How long a record is kept after its call's end, in seconds; 0: for ever.
    #[view(column = "Retention", cell = Self::period)]
    pub retention_s: u64,
    /// A shorter retention that is configured, and takes effect after a grace period of 24 hours.
    #[view(column = "Pending", cell = Self::pending_period)]
    #[view(column = "Warning", cell = Self::pending_warning)]
    pub pending: Option<PendingRetentionView>,
    /// True after a restore, until purging is resumed. The retention then purges nothing.
    #[view(column = "Paused", cell = Self::pause_warning)]
    pub paused: bool,
    /// CDRs before this id have been purged.
    #[serde(with = "as_text")]
    #[schema(value_type = schema::CdrId)]
    pub purged_before: CdrId,
    /// The total number of purged CDRs.
    #[view(column = "Purged", cell = Self::purged_so_far)]
    pub purged: u64,
    /// The sink or consumer that is furthest behind, such as `consumer billing`.
    #[view(column = "Slowest", cell = Self::slowest)]
    pub held_by: Option<String>,
    /// Its cursor. CDRs after it are not purged.
    #[serde(with = "as_text::optional")]
    #[schema(value_type = Option<schema::CdrId>)]
    pub held_after: Option<CdrId>,
    /// The ranges of CDRs that the cluster has lost.
    pub lost: Vec<LostCdrsView>,
    /// The ranges of CDRs from before a restore that have to be loaded from backups.
    pub awaited: Vec<CdrRangeView>,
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

/// The progress of the last purge that an administrator requested.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PurgeProgressView {
    /// All members, ordered by id.
    pub nodes: Vec<NodePurgeView>,
}

/// One node's progress in freeing the disk space of purged CDRs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodePurgeView {
    /// The node's id.
    pub node: u64,
    /// What the node is doing.
    pub state: PurgeState,
    /// The approximate disk space that purged CDRs still take; `null` if the node is unreachable.
    pub remaining_bytes: Option<u64>,
}

/// The state of a purge on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PurgeState {
    /// The space is free.
    Done,
    /// The node is deleting files, or rewriting those that also contain newer CDRs.
    Freeing,
    /// A backup or a snapshot is still reading the files.
    WaitingForReader,
    /// The node has deleted the files that it can, and lacks the free space to rewrite the others.
    NeedsSpace,
    /// The node did not respond. It continues when it is back.
    Unreachable,
}

impl NodePurgeView {
    /// Describes the progress in one line.
    #[must_use]
    pub fn describe(&self) -> String {
        let state = match self.state {
            PurgeState::Done => "has freed the disk space",
            PurgeState::Freeing => "is freeing the disk space",
            PurgeState::WaitingForReader => "is waiting for a backup or a snapshot to finish",
            PurgeState::NeedsSpace => "needs more free space to free the rest: purge more CDRs",
            PurgeState::Unreachable => "is unreachable, and frees the disk space when it is back",
        };
        let left = self.remaining_bytes.filter(|_| self.state != PurgeState::Done);
        let left = left.map(|bytes| format!(" ({} MiB left)", bytes.div_ceil(1 << 20)));
        format!("node {} {state}{}", self.node, left.unwrap_or_default())
    }
}

impl From<&LostCdrs> for LostCdrsView {
    fn from(lost: &LostCdrs) -> Self {
        let from = lost.range.from.to_string();
        let to = lost.range.to.to_string();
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
        let slowest = retention.slowest();
        Self {
            retention_s: retention.keep_ms / 1_000,
            pending,
            paused: retention.is_paused,
            purged_before: retention.floor,
            purged: retention.purged,
            held_by: slowest.map(|cursor| format!("{} {}", cursor.kind.as_str(), cursor.name)),
            held_after: slowest.map(holdline_model::CdrCursor::holds_after),
            lost: retention.lost.iter().map(LostCdrsView::from).collect(),
            awaited: retention.awaited.iter().copied().map(CdrRangeView::from).collect(),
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

    fn period(&self) -> String {
        match self.retention_s {
            0 => "forever".to_owned(),
            seconds => format!("{} after the end of the call", period_text(seconds)),
        }
    }

    fn pending_period(&self) -> Option<String> {
        let PendingRetentionView { retention_s, effective_at, .. } = self.pending.as_ref()?;
        Some(format!("{} from {} UTC", period_text(*retention_s), effective_at.to_cell()))
    }

    fn pending_warning(&self) -> Option<String> {
        self.warning_line().filter(|_| !self.paused)
    }

    fn pause_warning(&self) -> Option<String> {
        self.warning_line().filter(|_| self.paused)
    }

    fn warning_line(&self) -> Option<String> {
        self.warning().map(|(warning, next_step)| format!("{warning}; {next_step}"))
    }

    fn purged_so_far(&self) -> String {
        match self.purged {
            0 => "none".to_owned(),
            count => {
                format!("{count}, all before {}", self.purged_before, count = counted(count, "CDR"))
            }
        }
    }

    fn slowest(&self) -> Option<String> {
        Some(format!("{}, at {}", self.held_by.as_ref()?, self.held_after?))
    }
}

/// Formats a retention period. Minutes are `min`, because `m` is mistaken for months here.
fn period_text(seconds: u64) -> String {
    duration::format(Duration::from_secs(seconds)).replace('m', "min")
}
