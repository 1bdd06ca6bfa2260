//! Bans, heavy hitters and overload.

use holdline_guard::{Ban, BanScope, LeaseStatus, TopDimension, TopList};
use holdline_model::limit::Tokens;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::endpoint::declare;
use crate::enums;
use crate::page::PageView;
use crate::time::{self, Timestamp};

declare! {
    list_bans() -> PageView<BanView>: GET "/v1/bans", OPERATOR, AllTenants, Read;
    add_ban(cidr: &str) ?BanQuery -> BanView: POST "/v1/bans/{cidr}", OPERATOR, AllTenants, Urgent;
    remove_ban(cidr: &str) -> (): DELETE "/v1/bans/{cidr}", OPERATOR, AllTenants, Urgent;
    // Heavy hitters and bans reveal phone numbers and addresses.
    top(dimension: &str) ?TopQuery -> TopView:
        GET "/v1/top/{dimension}", OPERATOR, AllTenants, Read;
    show_protection() -> ProtectionView: GET "/v1/protection", VIEWER, AllTenants, Never;
}

/// A ban.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BanView {
    /// The banned IP address or CIDR prefix.
    pub cidr: String,
    /// When the ban expires.
    pub until: Timestamp,
    /// When the ban was added.
    pub since: Timestamp,
    /// The node that added the ban.
    pub node: u64,
    /// `operator`, or the per-source limit that was exceeded.
    #[schema(value_type = enums::BanCause)]
    pub reason: String,
    /// `new` drops everything except in-dialog messages and emergency calls; `all` drops
    /// everything.
    #[schema(value_type = enums::BanExtent)]
    pub scope: String,
}

/// The heavy hitters of one dimension.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopView {
    /// `sources`, `tenants`, `callers` or `destinations`.
    #[schema(value_type = enums::TopDimensionName)]
    pub dimension: String,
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

/// A heavy hitter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopItemView {
    /// The address, tenant or number.
    pub key: String,
    /// An upper bound on its count.
    pub count: u64,
    /// The count per second, multiplied by 1000.
    pub per_second_milli: u64,
}

/// The protection status of the responding node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProtectionView {
    /// The node id.
    pub node: u64,
    /// Overload control.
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
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TokenLeaseView {
    /// The class's name.
    pub class: String,
    /// Tokens leased.
    pub leased: String,
    /// Tokens spent.
    pub spent: String,
    /// Tokens returned unused.
    pub returned: String,
    /// Tokens that were needed when none were available.
    pub missed: String,
    /// Tokens currently held.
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
            cidr: ban.block.to_string(),
            until: time::format(ban.until),
            since: time::format(ban.at),
            node: ban.by.0,
            reason: ban.reason.to_string(),
            scope: match ban.scope {
                BanScope::New => "new",
                BanScope::All => "all",
            }
            .to_owned(),
        }
    }
}

impl TopView {
    /// Returns the view of a list of heavy hitters.
    #[must_use]
    pub fn new(dimension: TopDimension, list: TopList) -> Self {
        let TopList { items, over_ms, total, error, nodes } = list;
        let item = |heavy: holdline_guard::HeavyHitter<String>| TopItemView {
            per_second_milli: (heavy.count * 1_000_000).checked_div(over_ms).unwrap_or(0),
            key: heavy.key,
            count: heavy.count,
        };
        let items = items.into_iter().map(item).collect();
        Self {
            dimension: dimension.as_str().to_owned(),
            window_ms: over_ms,
            total,
            max_error: error,
            nodes,
            items,
        }
    }
}

impl From<&LeaseStatus> for TokenLeaseView {
    fn from(status: &LeaseStatus) -> Self {
        let text = |tokens: Tokens| tokens.to_string();
        Self {
            class: status.class.to_string(),
            leased: text(status.counts.granted),
            spent: text(status.counts.taken),
            returned: text(status.counts.returned),
            missed: text(status.counts.rejected),
            held: text(status.counts.left),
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

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(default = "new")]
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
