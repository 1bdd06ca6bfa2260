//! The types of limits: their configuration, the attributes of a request, and the verdict.
//!
//! `raft/limit` implements the buckets, and `raft/apply` returns the verdict in the reply to an
//! admission. Amounts are integers in billionths of a token, and rates are in billionths per
//! millisecond, so no floating-point error can accumulate.

mod allowance;
pub(crate) mod command;
mod config;
mod customer;
mod error;
mod lease;
mod rate;
mod request;
mod verdict;

pub use allowance::{Allowance, Allowed, EmergencyRate, Throttled, Unlimited};
pub use config::{
    Borrow, ClassConfig, ConcurrentConfig, Dimension, LimitAction, LimitConfig, Match, PerKeyConfig,
};
pub use customer::{
    ApiRate, Capacity, Customer, CustomerCommand, CustomerLimits, FraudRule, LoginLimit,
    LoginReport, SuspendedBy, Suspension, TrunkPeers,
};
pub use error::LimitConfigError;
pub use holdline_types::tokens::{InvalidTokens, Tokens};
pub use lease::{LeaseTokens, TokenGrant};
pub use rate::{InvalidRate, Rate};
pub use request::{Demand, ForeignCaller, LimitRequest, Operation};
pub use verdict::{LimitPermit, LimitReason, LimitRejection, LimitVerdict};
