//! Rate limits and concurrent call limits.

use holdline_limit::{ClassView, ConcurrentView, PerKeyView};
use holdline_model::limit::LimitConfig;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::{IntoParams, ToSchema};

use super::{ConfigChangedView, ConfigQuery};
use crate::endpoint::declare;
use crate::time::Timestamp;

declare! {
    // Per-key limits reveal phone numbers and addresses.
    get_limits() -> LimitsView: GET "/v1/limits", OPERATOR, AllTenants, Read;
    set_limits() ?ConfigQuery +Value -> ConfigChangedView:
        PUT "/v1/limits", OPERATOR, AllTenants, Change;
    reset_limits() ?ResetQuery -> LimitsView: POST "/v1/limits/reset", OPERATOR, AllTenants, Change;
}

/// All limits and their current usage.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct LimitsView {
    /// When the limits last changed; `null` if they have never been set.
    pub set_at: Option<Timestamp>,
    /// The classes, parents before children.
    pub classes: Vec<LimitClassView>,
    /// The per-key limits.
    pub per_key: Vec<LimitPerKeyView>,
    /// The concurrent call limits.
    pub concurrent: Vec<LimitConcurrentView>,
    /// The number of active calls.
    pub active_calls: u64,
    /// The limits, in the form that `PUT /v1/limits` accepts (docs/how-to/set-limits.md).
    #[schema(value_type = Object)]
    pub config: LimitConfig,
}

/// A rate-limit class. Rates and token amounts are strings, such as `25/s` and `12.5`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LimitClassView {
    /// The class's name.
    pub name: String,
    /// The parent class, if any.
    pub parent: Option<String>,
    /// The guaranteed rate.
    pub assured: String,
    /// The burst size of the class and its children together.
    pub burst: String,
    /// The maximum rate including borrowing, if it is above the guaranteed rate.
    pub ceiling: Option<String>,
    /// The tokens in the class's own bucket.
    pub tokens: String,
    /// The capacity of that bucket.
    pub size: String,
    /// The tokens leased to nodes.
    pub leased: String,
    /// Whether the class tried to borrow in the last second.
    pub borrows: bool,
    /// The number of requests admitted, including marked ones.
    pub admitted: u64,
    /// The number of requests admitted without tokens.
    pub marked: u64,
    /// The number of requests rejected.
    pub rejected: u64,
}

/// A per-key limit, which has one bucket for each value of a dimension.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LimitPerKeyView {
    /// The limit's name.
    pub name: String,
    /// The dimension, such as `source`.
    pub by: String,
    /// The refill rate of each bucket.
    pub rate: String,
    /// The capacity of each bucket.
    pub size: String,
    /// The number of buckets that are not full.
    pub count: u64,
    /// The buckets with the fewest tokens.
    pub emptiest: Vec<LimitValueView>,
}

/// One bucket of a per-key limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LimitValueView {
    /// The key.
    pub value: String,
    /// The tokens in the bucket.
    pub tokens: String,
}

/// A concurrent call limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LimitConcurrentView {
    /// The limit's name.
    pub name: String,
    /// The dimension that is counted separately per value; `null` if all calls count together.
    pub by: Option<String>,
    /// The maximum number of concurrent calls.
    pub calls: u32,
    /// The values with the most active calls.
    pub fullest: Vec<LimitCountView>,
}

/// The active calls of one value of a concurrent call limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LimitCountView {
    /// The value; empty if all calls count together.
    pub value: String,
    /// The number of active calls.
    pub calls: u32,
}

impl From<&ClassView> for LimitClassView {
    fn from(class: &ClassView) -> Self {
        Self {
            name: class.name.to_string(),
            parent: class.parent.as_ref().map(ToString::to_string),
            assured: class.assured.to_string(),
            burst: class.burst.to_string(),
            ceiling: class.ceiling.map(|ceiling| ceiling.to_string()),
            tokens: class.tokens.to_string(),
            size: class.size.to_string(),
            leased: class.leased.to_string(),
            borrows: class.borrows,
            admitted: class.admitted,
            marked: class.marked,
            rejected: class.rejected,
        }
    }
}

impl From<&PerKeyView> for LimitPerKeyView {
    fn from(limit: &PerKeyView) -> Self {
        let value = |(value, tokens): &(String, holdline_model::limit::Tokens)| LimitValueView {
            value: value.clone(),
            tokens: tokens.to_string(),
        };
        Self {
            name: limit.name.to_string(),
            by: limit.by.as_str().to_owned(),
            rate: limit.rate.to_string(),
            size: limit.size.to_string(),
            count: limit.count,
            emptiest: limit.emptiest.iter().map(value).collect(),
        }
    }
}

impl From<&ConcurrentView> for LimitConcurrentView {
    fn from(limit: &ConcurrentView) -> Self {
        let count =
            |(value, calls): &(String, u32)| LimitCountView { value: value.clone(), calls: *calls };
        Self {
            name: limit.name.to_string(),
            by: limit.by.map(|by| by.as_str().to_owned()),
            calls: limit.calls,
            fullest: limit.fullest.iter().map(count).collect(),
        }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ResetQuery {
    /// A class (with its descendants) or a per-key limit; all limits if omitted
    pub class: Option<String>,
}
