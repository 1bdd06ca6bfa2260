//! Rate limiting for requests that do not create a call: REGISTER, OPTIONS, MESSAGE and SUBSCRIBE.
//!
//! Such requests have no log entry in which limits could be checked, so they spend tokens that this
//! node has leased from the cluster-wide limits.

use std::fmt;
use std::net::IpAddr;

use super::LimitRequest;
use crate::Name;

/// The rate-limit tokens that this node has leased.
pub trait Allowance: fmt::Debug + Send + Sync {
    /// Spends the tokens for a request if they are available. Never blocks.
    ///
    /// `again` is set if the request got [`Allowed::Wait`] before and must not count as new demand.
    fn take(&self, request: &LimitRequest<'_>, again: bool) -> Allowed;
}

/// The rate limiter's decision on a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Allowed {
    /// The request may proceed.
    Pass,
    /// A lease is being requested, so tokens may be available shortly.
    Wait(Throttled),
    /// The cluster has no tokens for the request.
    Rejected(Throttled),
}

/// The limit that throttles a request, and the response to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Throttled {
    /// The name of the limit class.
    pub class: Name,
    /// The response status: 429 or 503.
    pub status: u16,
    /// Milliseconds until tokens are available, at least 1.
    pub retry_after_ms: u64,
}

/// An allowance that passes every request.
#[derive(Clone, Copy, Debug, Default)]
pub struct Unlimited;

impl Allowance for Unlimited {
    fn take(&self, _request: &LimitRequest<'_>, _again: bool) -> Allowed {
        Allowed::Pass
    }
}

/// Bounds the rate at which emergency calls bypass limits.
pub trait EmergencyRate: fmt::Debug + Send + Sync {
    /// Returns whether another emergency call of `tenant` from `source` may bypass limits. Each
    /// invocation counts towards the bypass rate.
    fn passes_limits(&self, tenant: &Name, source: IpAddr) -> bool;
}
