//! The configuration of limits: trees of rate limit classes, per-key rate limits, and concurrent
//! call limits.
//!
//! These types are not validated here. `raft/limit` validates them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Operation, Rate, Tokens};
use crate::Name;

/// All limits of the cluster. They are always replaced as a whole.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LimitConfig {
    /// The SIP status code for rejections, unless a limit overrides it: 503 or 429.
    pub status: u16,
    /// The emergency numbers, for routing. Limits follow [`super::Demand::is_emergency`].
    pub emergency: Vec<String>,
    /// The cost in tokens of each operation. The default is one token.
    pub cost: BTreeMap<Operation, Tokens>,
    /// The rate limit classes. A class without a parent is the root of a tree. A request must pass
    /// every tree.
    pub class: Vec<ClassConfig>,
    /// Rate limits with one bucket per key, created on demand.
    pub per_key: Vec<PerKeyConfig>,
    /// Concurrent call limits.
    pub concurrent: Vec<ConcurrentConfig>,
}

impl Default for LimitConfig {
    fn default() -> Self {
        Self {
            status: 503,
            emergency: Vec::new(),
            cost: BTreeMap::new(),
            class: Vec::new(),
            per_key: Vec::new(),
            concurrent: Vec::new(),
        }
    }
}

/// A class of requests with its own token bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClassConfig {
    /// The name, which must be unique among all limits.
    pub name: Name,
    /// The parent class, or `None` for the root of a tree.
    #[serde(default)]
    pub parent: Option<Name>,
    /// Selects this class's share of the parent's requests. The first matching child takes a
    /// request.
    #[serde(default, rename = "match")]
    pub matches: Match,
    /// The guaranteed rate, which includes the guaranteed rates of the children.
    #[serde(default)]
    pub assured: Rate,
    /// The bucket size, which includes the bursts of the children.
    pub burst: Tokens,
    /// The maximum rate, including borrowed tokens. The default is the parent's ceiling.
    #[serde(default)]
    pub ceiling: Option<Rate>,
    /// The maximum burst, including borrowed tokens. The default is twice `burst`, or `burst` if
    /// the class has no assured rate.
    #[serde(default)]
    pub ceiling_burst: Option<Tokens>,
    /// The number of tokens by which an operation may overdraw the bucket.
    #[serde(default)]
    pub debt: Tokens,
    /// Where the class may borrow tokens when its own are spent.
    #[serde(default)]
    pub borrow: Borrow,
    /// The borrowing priority. A lower number borrows first.
    #[serde(default)]
    pub priority: u8,
    /// The share of borrowed tokens relative to siblings with the same priority.
    #[serde(default = "one")]
    pub weight: u32,
    /// The action taken when a request finds no tokens.
    #[serde(default)]
    pub action: LimitAction,
    /// The SIP status code for rejections by this class.
    #[serde(default)]
    pub status: Option<u16>,
    /// For the action `delay`: the maximum delay in milliseconds.
    #[serde(default)]
    pub max_wait_ms: u64,
    /// For the action `mark`: the header field to add, as `Name: value`. The default is `X-Limit:`
    /// followed by the class name.
    #[serde(default)]
    pub mark: Option<Name>,
}

const fn one() -> u32 {
    1
}

/// A rate limit with a separate bucket for each value of a request attribute.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PerKeyConfig {
    /// The name, which must be unique among all limits.
    pub name: Name,
    /// The requests that the limit applies to.
    #[serde(default, rename = "match")]
    pub matches: Match,
    /// The attribute whose value selects the bucket.
    pub by: Dimension,
    /// The refill rate of each bucket. It cannot be a percentage.
    pub rate: Rate,
    /// The size of each bucket.
    pub burst: Tokens,
    /// The number of tokens by which an operation may overdraw a bucket.
    #[serde(default)]
    pub debt: Tokens,
    /// The action taken when a request finds no tokens. It cannot be `delay`.
    #[serde(default)]
    pub action: LimitAction,
    /// The SIP status code for rejections by this limit.
    #[serde(default)]
    pub status: Option<u16>,
    /// The header field that the action `mark` adds, as in [`ClassConfig::mark`].
    #[serde(default)]
    pub mark: Option<Name>,
}

/// A limit on the number of concurrent calls.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConcurrentConfig {
    /// The name, which must be unique among all limits.
    pub name: Name,
    /// The calls that count towards the limit.
    #[serde(default, rename = "match")]
    pub matches: Match,
    /// Counts calls separately for each value of this attribute. By default all matching calls
    /// count together.
    #[serde(default)]
    pub by: Option<Dimension>,
    /// The maximum number of concurrent calls.
    pub calls: u32,
    /// The SIP status code for rejections by this limit.
    #[serde(default)]
    pub status: Option<u16>,
}

/// Selects requests. A request must match every list that is not empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Match {
    /// Operations, such as `invite`.
    pub operation: Vec<Operation>,
    /// PoP names.
    pub pop: Vec<Name>,
    /// Tenant names.
    pub tenant: Vec<Name>,
    /// Inbound trunks.
    pub trunk: Vec<Name>,
    /// Outbound trunks. Only concurrent call limits can use this, because rate limits are checked
    /// before the outbound trunk is known.
    pub trunk_out: Vec<Name>,
    /// Source addresses as CIDR prefixes, such as `192.0.2.0/24`.
    pub source: Vec<String>,
    /// Prefixes of the calling number.
    pub caller: Vec<Name>,
    /// Prefixes of the called number.
    #[serde(rename = "callee")]
    pub called: Vec<Name>,
}

/// Where a class may borrow tokens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Borrow {
    /// The class does not borrow.
    Never,
    /// The class borrows the parent's unassigned tokens and those that its siblings leave unused.
    Sibling,
    /// As `Sibling`, and also whatever the parent may borrow in turn.
    #[default]
    Parent,
}

/// The action taken when a request finds no tokens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LimitAction {
    /// Rejects the request.
    #[default]
    Reject,
    /// Delays the request until its class has tokens, or rejects it if that would take too long.
    Delay,
    /// Admits the request and adds a header field to it.
    Mark,
}

/// A request attribute by which a limit can be partitioned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Dimension {
    /// The PoP.
    Pop,
    Tenant,
    /// The inbound trunk.
    Trunk,
    /// The outbound trunk. Only concurrent call limits can use this.
    TrunkOut,
    /// The source address.
    Source,
    /// The calling number.
    Caller,
    /// The called number.
    #[serde(rename = "callee")]
    Called,
}

impl Dimension {
    /// Returns the name used in the configuration.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pop => "pop",
            Self::Tenant => "tenant",
            Self::Trunk => "trunk",
            Self::TrunkOut => "trunk_out",
            Self::Source => "source",
            Self::Caller => "caller",
            Self::Called => "callee",
        }
    }
}
