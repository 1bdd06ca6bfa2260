//! Bans, heavy hitters and overload.

use holdline_derive::{View, endpoints};
use holdline_guard::{
    Ban, BanReason, BanScope, HeavyHitter, LeaseStatus, SourceLimitCause, TopDimension, TopList,
};
use holdline_model::{Cidr, Name};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::operation::{Segment, SegmentForm, status};
use crate::page::PageView;
use crate::time::{self, Timestamp};
use crate::{as_text, schema};

const BANNED: Segment = Segment {
    description: "An IP address, or a CIDR prefix such as 192.0.2.0/24 with the slash encoded as %2F",
    example: "198.51.100.7",
    form: SegmentForm::Text,
};

const DIMENSION: Segment = Segment {
    description: "What to rank: `sources` counts packets, the others count new calls",
    example: "callers",
    form: SegmentForm::OneOf(&["sources", "tenants", "callers", "destinations"]),
};

// Bans and heavy hitters reveal addresses and phone numbers, so reading them is audited.
endpoints! {
    handler: ProtectionApi,
    tag: "protection",

    /// List active bans
    fn list_bans() -> PageView<BanView> {
        route: GET "/v1/bans",
        roles: OPERATOR,
        audit: Read,
        responses: [status(200, "All active bans")],
        command: "ban list",
    }

    /// Ban an IP address or CIDR prefix on all nodes
    fn add_ban(#[path(BANNED)] cidr: String, query: BanQuery) -> BanView {
        route: POST "/v1/bans/{cidr}",
        roles: OPERATOR,
        audit: Urgent,
        consistency: Local,
        responses: [status(201, "The ban; other nodes apply it within about a second")],
        problems: [TrustedPeer, TooManyBans],
    }

    /// Remove a ban from all nodes
    fn remove_ban(#[path(BANNED)] cidr: String) {
        route: DELETE "/v1/bans/{cidr}",
        roles: OPERATOR,
        audit: Urgent,
        consistency: Local,
        responses: [status(204, "Lifted")],
        problems: [NotFound],
    }

    /// List the busiest sources, tenants, callers or destinations
    fn top(#[path(DIMENSION)] dimension: String, query: TopQuery) -> TopView {
        route: GET "/v1/top/{dimension}",
        roles: OPERATOR,
        audit: Read,
        consistency: Local,
        responses: [status(200, "The items, busiest first")],
        problems: [NotFound],
    }

    /// Show this node's overload control, per-source rate limiter and bans
    fn show_protection() -> ProtectionView {
        route: GET "/v1/protection",
        operation_id: "protection",
        roles: VIEWER,
        audit: Never,
        consistency: Local,
        responses: [status(200, "The status")],
    }
}

/// A ban.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct BanView {
    /// The banned IP address or CIDR prefix.
    #[view(column = "Address")]
    #[serde(with = "as_text")]
    #[schema(value_type = schema::Cidr)]
    pub cidr: Cidr,
    /// When the ban expires.
    #[view(column = "Until")]
    pub until: Timestamp,
    /// When the ban was added.
    pub since: Timestamp,
    /// `operator`, or the per-source limit that was exceeded.
    #[view(column = "Reason")]
    pub reason: BanCause,
    /// `new` drops everything except in-dialog messages and emergency calls; `all` drops
    /// everything.
    #[view(column = "Scope")]
    pub scope: BanExtent,
    /// The node that added the ban.
    #[view(column = "Node")]
    pub node: u64,
}

/// Why a source is banned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
pub enum BanCause {
    Operator,
    Packets,
    Transactions,
    AuthFailures,
    Exempt,
    Untracked,
}

/// The heavy hitters of one dimension.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopView {
    pub dimension: TopDimensionName,
    /// The length of the counting window.
    pub window_ms: u64,
    /// The total number of packets or new calls in the window.
    pub total: u64,
    /// The amount by which a count may be too high, with 98 % confidence.
    pub max_error: u64,
    /// The number of nodes whose counts are included.
    pub nodes: usize,
    /// The items, busiest first.
    pub items: Vec<TopItemView>,
}

/// What heavy hitters are ranked by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
#[view(from = TopDimension)]
pub enum TopDimensionName {
    Sources,
    Tenants,
    Callers,
    Destinations,
}

/// A heavy hitter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct TopItemView {
    /// The address, tenant or number.
    #[view(column = "Key")]
    pub key: String,
    /// An upper bound on its count.
    #[view(column = "Count")]
    pub count: u64,
    /// The count per second, multiplied by 1000.
    #[view(column = "Per second", cell = Self::per_second)]
    pub per_second_milli: u64,
}

/// The protection status of the responding node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProtectionView {
    pub node: u64,
    pub overload: OverloadView,
    /// New calls admitted since startup.
    pub calls_admitted: u64,
    /// New calls rejected since startup.
    pub calls_rejected: u64,
    /// Emergency calls since startup.
    pub emergency_calls: u64,
    /// The number of sources that the per-source rate limiter tracks.
    pub sources: usize,
    /// The most sources that it can track; 0 if it is disabled.
    pub max_sources: usize,
    /// The number of active bans.
    pub bans: usize,
    /// Rate-limit tokens leased for requests other than new calls, per class.
    pub leases: Vec<TokenLeaseView>,
}

/// A node's token lease for one class, with totals since startup. Amounts are strings, such as
/// `12.5`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct TokenLeaseView {
    #[view(column = "Class")]
    #[schema(value_type = schema::Name)]
    pub class: Name,
    #[view(column = "Leased")]
    pub leased: String,
    #[view(column = "Spent")]
    pub spent: String,
    /// Tokens returned unused.
    #[view(column = "Returned")]
    pub returned: String,
    /// Tokens that were needed when none were available.
    #[view(column = "Missed")]
    pub missed: String,
    /// Tokens currently held.
    #[view(column = "Held", cell = Self::held_or_expired)]
    pub held: String,
    /// Whether the held tokens may be spent. If not, they are returned with the next lease request.
    pub valid: bool,
}

/// The state of overload control.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OverloadView {
    /// Whether new calls are currently being limited.
    pub limited: bool,
    /// The CPS currently admitted; `null` if there is no limit.
    pub cps_limit: Option<u64>,
    /// The minimum recent queueing delay of messages, in microseconds.
    pub queue_us: u64,
    /// The minimum recent timer lag, in microseconds.
    pub lag_us: u64,
    /// The minimum recent commit latency, in microseconds.
    pub commit_us: u64,
}

impl From<&Ban> for BanView {
    fn from(ban: &Ban) -> Self {
        Self {
            cidr: ban.block,
            until: time::format(ban.until),
            since: time::format(ban.at),
            node: ban.by.0,
            reason: ban.reason.into(),
            scope: ban.scope.into(),
        }
    }
}

impl From<BanReason> for BanCause {
    fn from(reason: BanReason) -> Self {
        match reason {
            BanReason::Operator => Self::Operator,
            BanReason::RateLimit(SourceLimitCause::Packets) => Self::Packets,
            BanReason::RateLimit(SourceLimitCause::Transactions) => Self::Transactions,
            BanReason::RateLimit(SourceLimitCause::AuthFailures) => Self::AuthFailures,
            BanReason::RateLimit(SourceLimitCause::Exempt) => Self::Exempt,
            BanReason::RateLimit(SourceLimitCause::Untracked) => Self::Untracked,
        }
    }
}

impl TopView {
    /// Returns the view of a list of heavy hitters.
    #[must_use]
    pub fn new(dimension: TopDimension, list: TopList) -> Self {
        let TopList { items, over_ms, total, error, nodes } = list;
        let item = |heavy: HeavyHitter<String>| TopItemView {
            per_second_milli: (heavy.count * 1_000_000).checked_div(over_ms).unwrap_or(0),
            key: heavy.key,
            count: heavy.count,
        };
        let items = items.into_iter().map(item).collect();
        Self {
            dimension: dimension.into(),
            window_ms: over_ms,
            total,
            max_error: error,
            nodes,
            items,
        }
    }
}

impl TopItemView {
    fn per_second(&self) -> f64 {
        self.per_second_milli as f64 / 1e3
    }
}

impl TokenLeaseView {
    fn held_or_expired(&self) -> String {
        format!("{}{}", self.held, if self.valid { "" } else { " (expired)" })
    }
}

impl From<&LeaseStatus> for TokenLeaseView {
    fn from(status: &LeaseStatus) -> Self {
        Self {
            class: status.class.clone(),
            leased: status.counts.granted.to_string(),
            spent: status.counts.taken.to_string(),
            returned: status.counts.returned.to_string(),
            missed: status.counts.rejected.to_string(),
            held: status.counts.left.to_string(),
            valid: status.is_valid,
        }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct BanQuery {
    /// Duration of the ban, in seconds
    #[param(minimum = 1, maximum = 31_622_400, default = 3600)]
    pub duration_s: Option<u64>,
    /// `new` drops everything except in-dialog messages and emergency calls; `all` drops everything
    #[serde(default)]
    #[param(inline)]
    pub scope: BanExtent,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
#[schema(default = "new")]
#[view(from = BanScope)]
pub enum BanExtent {
    #[default]
    New,
    All,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct TopQuery {
    /// Maximum number of items
    #[param(minimum = 1, maximum = 100, default = 20)]
    pub limit: Option<usize>,
    /// Count across all reachable nodes, or only on the responding node
    #[serde(default)]
    #[param(inline)]
    pub scope: TopScope,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(default = "cluster")]
pub enum TopScope {
    #[default]
    Cluster,
    Node,
}
