//! What restricts single tenants, users and trunks: their own limits, fraud rules, suspensions and
//! wrong passwords.
//!
//! The limits and rules are configuration. A suspension is state, so a rollback does not end it.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::{Aor, Keyed, Keyspace, Millis, Money, Name};

/// A whole tenant, or one of its users.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Customer {
    pub tenant: Name,
    /// The user, or `None` for the whole tenant.
    pub user: Option<Aor>,
}

impl Customer {
    /// Returns the customer of a whole tenant.
    #[must_use]
    pub fn of_tenant(tenant: &Name) -> Self {
        Self { tenant: tenant.clone(), user: None }
    }
}

impl fmt::Display for Customer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.user {
            Some(user) => write!(f, "user {user}"),
            None => write!(f, "tenant {}", self.tenant),
        }
    }
}

/// The limits that are configured outside `[limits]`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CustomerLimits {
    /// The tenants that have limits of their own.
    pub tenants: BTreeMap<Box<str>, Capacity>,
    /// The trunks that have limits of their own. Both directions count together.
    pub trunks: BTreeMap<Box<str>, Capacity>,
    /// At most [`crate::limits::MAX_FRAUD_RULES`].
    pub fraud: Vec<FraudRule>,
    /// The limit on wrong passwords.
    pub logins: LoginLimit,
    /// The rate of API requests of each tenant that is not in `api_rates`.
    pub api_rate: ApiRate,
    /// The tenants that have a rate of API requests of their own.
    pub api_rates: BTreeMap<Box<str>, ApiRate>,
    /// The days to which daily spend limits apply.
    pub calendar: crate::Calendar,
}

/// The rate at which one tenant may send requests to the call API, across the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiRate {
    /// The sustained number of requests per second.
    pub per_second: u32,
    /// The number of requests that may arrive at once.
    pub burst: u32,
}

impl ApiRate {
    /// The name of the limit.
    pub const LIMIT: &str = "tenant.api_requests";

    /// Returns the [`super::LeaseTokens::class`] under which a tenant's tokens are leased.
    #[must_use]
    pub fn class(tenant: &str) -> Name {
        format!("{}:{tenant}", Self::LIMIT).into()
    }

    /// The inverse of [`Self::class`].
    #[must_use]
    pub fn tenant_of(class: &str) -> Option<&str> {
        class.strip_prefix(Self::LIMIT)?.strip_prefix(':')
    }
}

impl Default for ApiRate {
    fn default() -> Self {
        Self { per_second: 50, burst: 100 }
    }
}

/// The `cps` and `channels` of a tenant or a trunk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capacity {
    /// Calls per second. The burst is the same number of calls.
    pub cps: Option<u32>,
    /// Concurrent calls.
    pub channels: Option<u32>,
}

impl Capacity {
    /// Returns these limits, with the value of `defaults` for each that is not set.
    #[must_use]
    pub fn or(self, defaults: Self) -> Self {
        Self { cps: self.cps.or(defaults.cps), channels: self.channels.or(defaults.channels) }
    }
}

/// Thresholds for the calls of one tenant or user to costly destinations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FraudRule {
    /// The name, which is unique among the rules.
    pub name: Name,
    /// The tenants that the rule applies to, or none for all.
    pub tenants: Vec<Name>,
    /// Whether each user is counted separately. Calls from trunks then do not match.
    pub is_per_user: bool,
    /// The prefixes of called numbers that match.
    pub prefixes: Vec<Name>,
    /// Calls with at least this price per minute match, too. Without this and `prefixes`, all do.
    pub min_rate: Option<Money>,
    /// The period over which attempts and spend are counted.
    pub window_ms: u64,
    /// The highest allowed number of attempts within the window.
    pub max_attempts: Option<u32>,
    /// The highest allowed number of concurrent calls.
    pub max_concurrent: Option<u32>,
    /// The highest allowed spend within the window, including that of active calls.
    pub max_spend: Option<Money>,
    /// Whether exceeding a threshold suspends the customer. It always raises an alarm.
    pub suspends: bool,
    /// Whether that suspension ends the customer's active calls.
    pub hangs_up: bool,
}

/// The rate at which the password of one user or trunk may be guessed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginLimit {
    /// The sustained number of wrong passwords per hour. 0 disables the limit.
    pub per_hour: u32,
    /// The number of wrong passwords that are checked in a burst.
    pub burst: u32,
}

impl Default for LoginLimit {
    fn default() -> Self {
        Self { per_hour: 60, burst: 20 }
    }
}

/// Why a customer may place no calls.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspension {
    /// The start, on the cluster clock.
    pub since: Millis,
    /// Who caused it.
    pub by: SuspendedBy,
    /// At most [`crate::limits::MAX_SUSPENSION_REASON_BYTES`].
    pub reason: String,
    /// Whether the owners of the customer's active calls must end them.
    pub hangs_up: bool,
}

/// The origin of a [`Suspension`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SuspendedBy {
    /// A request with this API token.
    Token(Name),
    /// The fraud rule with this name.
    Rule(Name),
}

/// A change to the state of customers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CustomerCommand {
    /// Suspends a customer. An existing suspension keeps its start, and keeps ending calls.
    Suspend(Customer, Suspension),
    /// Ends the suspension of a customer, if any, and resets its fraud counters.
    Resume {
        /// The customer to resume.
        customer: Customer,
        /// The proposer's cluster clock.
        at: Millis,
    },
    /// Records the authentications that one node has seen.
    Logins(LoginReport),
}

/// The authentications at one node since its previous report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginReport {
    /// The reporting node.
    pub node: crate::NodeId,
    /// The proposer's cluster clock.
    pub at: Millis,
    /// The number of wrong passwords by login, for at most [`crate::limits::MAX_REPORTED_LOGINS`].
    pub failures: Vec<(Box<str>, u32)>,
    /// Trunks that have authenticated from an address that is not in their [`TrunkPeers`].
    pub peers: Vec<(Name, SocketAddr)>,
}

/// The addresses from which a trunk has last authenticated, oldest first. There is one for each IP
/// address, and at most [`crate::limits::MAX_TRUNK_PEERS`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrunkPeers(pub Vec<SocketAddr>);

impl Keyed for TrunkPeers {
    const KEYSPACE: Keyspace = Keyspace::TrunkPeers;
}
