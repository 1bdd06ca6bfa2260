//! Recognizes emergency calls, which are attempted regardless of trunk health.
//!
//! The engine has no list of its own. The numbers come from the active limits configuration and can
//! change at run time.

use std::fmt;
use std::net::IpAddr;

/// The configured emergency numbers.
pub trait Emergency: fmt::Debug + Send + Sync {
    /// Returns whether a Request-URI is an emergency number.
    fn matches(&self, request_uri: &str) -> bool;

    /// Returns whether another emergency call from `source` may bypass limits. Each invocation
    /// counts towards the bypass rate.
    fn passes_limits(&self, source: IpAddr) -> bool;
}

/// Matches no number.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoEmergency;

impl Emergency for NoEmergency {
    fn matches(&self, _request_uri: &str) -> bool {
        false
    }

    fn passes_limits(&self, _source: IpAddr) -> bool {
        false
    }
}
