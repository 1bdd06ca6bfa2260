//! Rate limits and concurrent call limits.

use holdline_derive::{View, endpoints};
use holdline_limit::{ClassView, ConcurrentView, PerKeyView};
use holdline_model::Name;
use holdline_model::limit::{Dimension, LimitConfig, Match};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::{IntoParams, ToSchema};

use super::{ConfigChangedView, ConfigHeaders, ConfigQuery, invalid_keys};
use crate::operation::{RequestBody, status};
use crate::route::Reply;
use crate::schema;
use crate::table::Cell;
use crate::time::Timestamp;

endpoints! {
    handler: LimitsApi,
    tag: "limits",

    /// Show all limits and their current usage
    fn get_limits() -> LimitsView {
        route: GET "/v1/limits",
        // Per-key limits reveal phone numbers and addresses.
        roles: OPERATOR,
        audit: Read,
        responses: [status(200, "The limits")],
    }

    /// Replace the `[limits]` section of the configuration
    ///
    /// Buckets that keep their name keep their tokens. The emergency numbers are replaced only if the body has the key `emergency`. Only an admin may change them.
    fn set_limits(query: ConfigQuery, body: Value) -> Reply<ConfigChangedView> {
        route: PUT "/v1/limits",
        roles: OPERATOR,
        audit: Change,
        parameters: [ConfigHeaders],
        body: RequestBody::json(
            r#"{
                "class": [{"name": "all", "assured": "100/s", "burst": 200}],
                "concurrent": [{"name": "lines", "by": "trunk_out", "calls": 480}]
            }"#,
            "send, for example, the field `config` of GET /v1/limits",
        )
        .detail(invalid_keys)
        .description("The keys of the `[limits]` section"),
        responses: [status(200, "The changes and the new version")],
        problems: [AnyConfigChange],
    }

    /// Refill token buckets
    fn reset_limits(query: ResetQuery) -> LimitsView {
        route: POST "/v1/limits/reset",
        roles: OPERATOR,
        audit: Change,
        responses: [status(200, "The limits")],
        problems: [InvalidLimits],
    }
}

/// The attribute of a request by which a limit counts separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
#[view(from = Dimension)]
pub enum LimitDimension {
    Pop,
    Tenant,
    Trunk,
    TrunkOut,
    Source,
    Caller,
    #[serde(rename = "callee")]
    Called,
}

/// All limits and their current usage.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct LimitsView {
    /// When the limits last changed; `null` if they have never been set.
    pub set_at: Option<Timestamp>,
    /// The classes, parents before children.
    pub classes: Vec<LimitClassView>,
    pub per_key: Vec<LimitPerKeyView>,
    pub concurrent: Vec<LimitConcurrentView>,
    /// The tenants, and then the trunks, that use all their channels: at most 100 of each.
    pub full: Vec<LimitFullView>,
    pub active_calls: u64,
    /// The limits, in the form that `PUT /v1/limits` accepts (docs/how-to/set-limits.md).
    #[schema(value_type = Object)]
    pub config: LimitConfig,
}

/// A rate-limit class. Rates and token amounts are strings, such as `25/s` and `12.5`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct LimitClassView {
    #[view(column = "Class")]
    #[schema(value_type = schema::Name)]
    pub name: Name,
    /// The parent class, if any.
    #[view(column = "Parent")]
    #[schema(value_type = Option<schema::Name>)]
    pub parent: Option<Name>,
    /// The guaranteed rate.
    #[view(column = "Assured")]
    pub assured: String,
    /// The burst size of the class and its children together.
    pub burst: String,
    /// The maximum rate including borrowing, if it is above the guaranteed rate.
    #[view(column = "Ceiling")]
    pub ceiling: Option<String>,
    /// The tokens in the class's own bucket.
    #[view(column = "Tokens", cell = Self::level)]
    pub tokens: String,
    /// The capacity of that bucket.
    pub size: String,
    /// The tokens leased to nodes.
    #[view(column = "Leased", cell = Self::whole_leased)]
    pub leased: String,
    /// Whether the class tried to borrow in the last second.
    pub borrows: bool,
    /// The number of requests admitted, including marked ones.
    #[view(column = "Admitted")]
    pub admitted: u64,
    /// The number of requests admitted without tokens.
    #[view(column = "Marked")]
    pub marked: u64,
    /// The number of requests rejected.
    #[view(column = "Rejected")]
    pub rejected: u64,
}

/// A per-key limit, which has one bucket for each value of a dimension.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct LimitPerKeyView {
    #[view(column = "Per-key limit")]
    #[schema(value_type = schema::Name)]
    pub name: Name,
    /// The dimension, such as `source`.
    #[view(column = "By")]
    pub by: LimitDimension,
    /// The refill rate of each bucket.
    #[view(column = "Rate")]
    pub rate: String,
    /// The capacity of each bucket.
    #[view(column = "Burst")]
    pub size: String,
    /// The number of buckets that are not full.
    #[view(column = "Keys in use")]
    pub count: u64,
    /// The buckets with the fewest tokens.
    #[view(column = "Busiest key", cell = Self::busiest_key)]
    #[view(detail = "Tokens", cell = Self::lowest_level)]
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
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct LimitConcurrentView {
    #[view(column = "Concurrent limit")]
    #[schema(value_type = schema::Name)]
    pub name: Name,
    /// The dimension that is counted separately per value; `null` if all calls count together.
    #[view(column = "By")]
    pub by: Option<LimitDimension>,
    /// The tenants and trunks that the limit is restricted to, such as `tenant acme`; empty if it
    /// names none.
    #[view(column = "Applies to")]
    pub applies_to: Vec<String>,
    /// The maximum number of concurrent calls.
    #[view(column = "Max calls")]
    pub calls: u32,
    /// The values with the most active calls.
    #[view(column = "Active", cell = Self::most_calls)]
    #[view(column = "Busiest key", cell = Self::busiest_key)]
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

/// A tenant or trunk that uses all its channels, so that its further calls are rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct LimitFullView {
    /// `tenant` or `trunk`.
    #[view(column = "At its limit")]
    pub kind: LimitDimension,
    /// The name of the tenant or trunk.
    #[view(column = "Name")]
    #[schema(value_type = schema::Name)]
    pub name: Name,
    /// The customer whose calls are rejected; `null` for a carrier's trunk.
    #[schema(value_type = Option<schema::Name>)]
    pub tenant: Option<Name>,
    /// Its active calls.
    #[view(column = "Calls")]
    pub calls: u32,
    /// Its limit on concurrent calls.
    #[view(column = "Channels")]
    pub channels: u32,
}

impl LimitFullView {
    /// The maximum number of tenants, and of trunks, that are listed.
    pub const LISTED: usize = 100;
}

impl LimitClassView {
    fn level(&self) -> Cell {
        level(&self.tokens, &self.size)
    }

    fn whole_leased(&self) -> Cell {
        Cell::Number(whole_tokens(&self.leased).to_owned())
    }
}

impl LimitPerKeyView {
    /// Returns the tokens in the emptiest bucket.
    #[must_use]
    pub fn fewest_tokens(&self) -> &str {
        self.emptiest.first().map_or(&self.size, |bucket| &bucket.tokens)
    }

    fn lowest_level(&self) -> Cell {
        level(self.fewest_tokens(), &self.size)
    }

    fn busiest_key(&self) -> Option<&String> {
        self.emptiest.first().map(|bucket| &bucket.value)
    }
}

impl LimitConcurrentView {
    /// Returns the view of a limit that is configured in `config`.
    #[must_use]
    pub fn new(limit: &ConcurrentView, config: &LimitConfig) -> Self {
        let configured = config.concurrent.iter().find(|known| known.name == limit.name);
        let fullest = limit.fullest.iter().cloned();
        Self {
            name: limit.name.clone(),
            by: limit.by.map(Into::into),
            applies_to: configured.map(|known| customers(&known.matches)).unwrap_or_default(),
            calls: limit.calls,
            fullest: fullest.map(|(value, calls)| LimitCountView { value, calls }).collect(),
        }
    }

    /// Names whose calls a count is of, such as `tenant acme`.
    #[must_use]
    pub fn subject(&self, count: &LimitCountView) -> String {
        match self.by {
            Some(by) => format!("{by} {}", count.value),
            None if self.applies_to.is_empty() => "all matching calls".to_owned(),
            None => self.applies_to.join(", "),
        }
    }

    /// Returns the active calls of the busiest key.
    #[must_use]
    pub fn most_calls(&self) -> u32 {
        self.fullest.first().map_or(0, |count| count.calls)
    }

    fn busiest_key(&self) -> Option<&String> {
        self.fullest.first().map(|count| &count.value)
    }
}

fn customers(matches: &Match) -> Vec<String> {
    let tenants = matches.tenant.iter().map(|tenant| format!("tenant {tenant}"));
    let trunks = matches.trunk.iter().chain(&matches.trunk_out);
    tenants.chain(trunks.map(|trunk| format!("trunk {trunk}"))).collect()
}

fn level(tokens: &str, size: &str) -> Cell {
    Cell::Number(format!("{}/{}", whole_tokens(tokens), whole_tokens(size)))
}

fn whole_tokens(tokens: &str) -> &str {
    tokens.split_once('.').map_or(tokens, |(whole, _)| whole)
}

impl From<&ClassView> for LimitClassView {
    fn from(class: &ClassView) -> Self {
        Self {
            name: class.name.clone(),
            parent: class.parent.clone(),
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
        let emptiest = limit.emptiest.iter().map(|(value, tokens)| LimitValueView {
            value: value.clone(),
            tokens: tokens.to_string(),
        });
        Self {
            name: limit.name.clone(),
            by: limit.by.into(),
            rate: limit.rate.to_string(),
            size: limit.size.to_string(),
            count: limit.count,
            emptiest: emptiest.collect(),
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
