//! Limits as the API shows them.

use holdline_limit::{ConcurrentView, ClassView, PerKeyView};
use holdline_model::limit::LimitConfig;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::time::{self, Timestamp};
use crate::cluster_api::LimitFacts;

/// All limits: the configuration, and how it stands.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct LimitsView {
    /// When it was set; `null` before the first.
    pub set_at: Option<Timestamp>,
    /// The classes, parents before children.
    pub classes: Vec<LimitClassView>,
    /// The sets of buckets made on demand.
    pub per_key: Vec<LimitPerKeyView>,
    /// The caps on calls that are up.
    pub concurrent: Vec<LimitConcurrentView>,
    /// Calls that are up.
    pub active_calls: u64,
    /// The configuration, as it is to be given to `PUT /v1/limits` (docs/limits.md).
    #[schema(value_type = Object)]
    pub config: LimitConfig,
}

/// A class. Rates and tokens are texts, such as `25/s` and `12.5`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LimitClassView {
    /// Its name.
    pub name: String,
    /// Its parent, if it has one.
    pub parent: Option<String>,
    /// Its assured rate.
    pub assured: String,
    /// What it and its children can save up.
    pub burst: String,
    /// Its ceiling, if it has one above its assured rate.
    pub ceiling: Option<String>,
    /// What is in its own bucket.
    pub tokens: String,
    /// What its own bucket holds.
    pub size: String,
    /// What nodes have leased of it.
    pub leased: String,
    /// Whether it has asked to borrow in the last second.
    pub borrows: bool,
    /// Requests admitted, marked ones included.
    pub admitted: u64,
    /// Requests admitted although there were no tokens.
    pub marked: u64,
    /// Requests refused.
    pub rejected: u64,
}

/// A set of buckets made on demand.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LimitPerKeyView {
    /// Its name.
    pub name: String,
    /// What each value of has a bucket.
    pub by: String,
    /// How fast each fills.
    pub rate: String,
    /// What each holds.
    pub size: String,
    /// Buckets that are not full.
    pub count: u64,
    /// The emptiest of them.
    pub emptiest: Vec<LimitValueView>,
}

/// A value and its bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LimitValueView {
    /// The value.
    pub value: String,
    /// What is in its bucket.
    pub tokens: String,
}

/// A cap on calls that are up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LimitConcurrentView {
    /// Its name.
    pub name: String,
    /// What it counts by; `null` if all together.
    pub by: Option<String>,
    /// How many may be up.
    pub calls: u32,
    /// The fullest values.
    pub fullest: Vec<LimitCountView>,
}

/// A value and its calls.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LimitCountView {
    /// The value; empty if all are counted together.
    pub value: String,
    /// Calls that are up.
    pub calls: u32,
}

impl From<&LimitFacts> for LimitsView {
    fn from(facts: &LimitFacts) -> Self {
        let settings = &facts.settings;
        Self {
            set_at: (settings.version > 0).then(|| time::format(settings.set_at)),
            classes: facts.view.classes.iter().map(Into::into).collect(),
            per_key: facts.view.per_key.iter().map(Into::into).collect(),
            concurrent: facts.view.concurrent.iter().map(Into::into).collect(),
            active_calls: facts.view.active_calls,
            config: settings.config.clone(),
        }
    }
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
    fn from(each: &PerKeyView) -> Self {
        let value = |(value, tokens): &(String, holdline_model::limit::Tokens)| LimitValueView {
            value: value.clone(),
            tokens: tokens.to_string(),
        };
        Self {
            name: each.name.to_string(),
            by: each.by.as_str().to_owned(),
            rate: each.rate.to_string(),
            size: each.size.to_string(),
            count: each.count,
            emptiest: each.emptiest.iter().map(value).collect(),
        }
    }
}

impl From<&ConcurrentView> for LimitConcurrentView {
    fn from(cap: &ConcurrentView) -> Self {
        let count =
            |(value, calls): &(String, u32)| LimitCountView { value: value.clone(), calls: *calls };
        Self {
            name: cap.name.to_string(),
            by: cap.by.map(|by| by.as_str().to_owned()),
            calls: cap.calls,
            fullest: cap.fullest.iter().map(count).collect(),
        }
    }
}
