//! Token leases, which let a node rate-limit operations other than INVITE locally, without a commit
//! per request.

use serde::{Deserialize, Serialize};

use super::Tokens;
use crate::{Incarnation, Millis, Name, NodeId};

/// Settles a node's previous lease from a class and requests more tokens.
///
/// Leased tokens keep occupying their bucket until they are settled, so the bucket and its leases
/// together never hold more than the burst. Tokens leased to a node that dies count as spent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseTokens {
    /// The requesting node.
    pub node: NodeId,
    /// The node's current run. A request from any other run is rejected.
    pub incarnation: Incarnation,
    /// The class to lease from, or the [`super::ApiRate::class`] of a tenant.
    pub class: Name,
    /// The sequence number per run and class, starting at 1. A duplicate gets the original reply.
    pub request: u64,
    /// The leased tokens spent since the last request. The node may keep spending the rest in the
    /// meantime.
    pub spent: Tokens,
    /// The leased tokens that the node returns unspent.
    pub returned: Tokens,
    /// The additional tokens requested. With 0, the command only settles.
    pub want: Tokens,
    /// The proposer's time.
    pub at: Millis,
}

/// The reply to [`LeaseTokens`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenGrant {
    /// The additional tokens leased, from 0 up to the requested amount.
    pub granted: Tokens,
    /// How long the node may spend all its leased tokens, in milliseconds of its monotonic clock
    /// from when it sent the request. After that it may only return them.
    pub valid_ms: u64,
    /// If fewer tokens were granted than requested, the milliseconds until more are available.
    pub retry_after_ms: u64,
    /// The version of the limits.
    pub version: u64,
}
