//! The part of [`super::ClusterApi`] for flood and overload protection.

use std::net::IpAddr;

use async_trait::async_trait;
use holdline_api::{OverloadView, ProtectionView};
use holdline_call::Allowed;
use holdline_guard::{
    Ban, BanScope, GateCounts, LeaseStatus, MinDelays, OverloadState, TopDimension, TopList,
};
use holdline_model::{Cidr, Millis, NodeId};

use super::ClusterApiError;

/// Bans, heavy hitters and overload control.
#[async_trait]
pub trait ProtectionApi: Send + Sync + 'static {
    /// Returns this node's protection status.
    fn protection(&self) -> ProtectionStatus;

    /// Charges an API request from `source` against the cluster's rate limits. `again` marks a
    /// retry after [`Allowed::Wait`].
    fn allow(&self, source: IpAddr, again: bool) -> Allowed;

    /// Returns the heavy hitters of one dimension, across all reachable nodes or, with `here`, on
    /// this node only.
    fn top(&self, dimension: TopDimension, limit: usize, here: bool) -> TopList;

    /// Returns all active bans, ordered by prefix.
    fn bans(&self) -> Vec<Ban>;

    /// Bans a CIDR prefix. Other nodes learn of the ban within about a second.
    async fn ban(&self, request: BanRequest) -> Result<Ban, ClusterApiError>;

    /// Removes a ban from all nodes.
    async fn lift_ban(&self, block: Cidr) -> Result<(), ClusterApiError>;
}

/// A ban requested by an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BanRequest {
    /// The prefix to ban.
    pub block: Cidr,
    /// The duration, in milliseconds.
    pub for_ms: u64,
    /// The traffic to drop.
    pub scope: BanScope,
}

/// One node's protection status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProtectionStatus {
    /// The node's id.
    pub node: NodeId,
    /// The time on the node's clock.
    pub now: Millis,
    /// The state of overload control.
    pub overload: OverloadState,
    /// The measured delays that drive overload control.
    pub load: MinDelays,
    /// New calls since startup, by outcome.
    pub calls: GateCounts,
    /// The number of sources that the per-source rate limiter tracks.
    pub sources: usize,
    /// The most sources that it can track; 0 if it is disabled.
    pub max_sources: usize,
    /// The number of active bans.
    pub bans: usize,
    /// Rate-limit tokens leased by the node, per class.
    pub leases: Vec<LeaseStatus>,
}

impl From<&ProtectionStatus> for ProtectionView {
    fn from(status: &ProtectionStatus) -> Self {
        let cps_limit = match status.overload {
            OverloadState::Open => None,
            OverloadState::Limited { per_second } => Some(per_second),
        };
        Self {
            node: status.node.0,
            overload: OverloadView {
                limited: cps_limit.is_some(),
                cps_limit,
                queue_us: status.load.queue_ns / 1000,
                lag_us: status.load.lag_ns / 1000,
                commit_us: status.load.commit_ns / 1000,
            },
            calls_admitted: status.calls.admitted,
            calls_rejected: status.calls.rejected,
            emergency_calls: status.calls.emergencies,
            sources: status.sources,
            max_sources: status.max_sources,
            bans: status.bans,
            leases: status.leases.iter().map(Into::into).collect(),
        }
    }
}
