//! Admin API backend: bans, top talkers and overload status.

use std::net::IpAddr;

use holdline_api::{OverloadView, ProtectionView};
use holdline_call::Allowed;
use holdline_guard::{Ban, BanScope, OverloadState, TopDimension, TopList};
use holdline_model::limit::{LimitRequest, Operation};
use holdline_model::{Cidr, Name};
use holdline_switch::protect::ban_sync::BanEvent;
use tokio::sync::oneshot;

use super::api::NodeApi;
use crate::error::ClusterApiError;

/// The bans, top talkers and overload status of a node.
#[derive(Clone, Copy, Debug)]
pub struct ProtectionApi<'a>(&'a NodeApi);

impl NodeApi {
    /// Returns the part of the backend that concerns protection against floods.
    #[must_use]
    pub const fn protection(&self) -> ProtectionApi<'_> {
        ProtectionApi(self)
    }
}

impl ProtectionApi<'_> {
    /// Returns this node's protection status.
    pub fn status(self) -> ProtectionView {
        let (sources, max_sources) = self.0.protection.sources();
        let (calls, (overload, load)) =
            (self.0.protection.gate.counts(), self.0.protection.overload());
        let cps_limit = match overload {
            OverloadState::Open => None,
            OverloadState::Limited { per_second } => Some(per_second),
        };
        ProtectionView {
            node: self.0.me.0,
            overload: OverloadView {
                limited: cps_limit.is_some(),
                cps_limit,
                queue_us: load.queue_ns / 1000,
                lag_us: load.lag_ns / 1000,
                commit_us: load.commit_ns / 1000,
            },
            calls_admitted: calls.admitted,
            calls_rejected: calls.rejected,
            emergency_calls: calls.emergencies,
            sources,
            max_sources,
            bans: self.0.protection.bans.load().active(self.0.clock.now()).count(),
            leases: self.0.protection.allowances.status().iter().map(Into::into).collect(),
        }
    }

    /// Charges an API request from `source` against the cluster's rate limits. `again` marks a
    /// retry after [`Allowed::Wait`].
    pub fn allow(self, source: IpAddr, again: bool) -> Allowed {
        let request = LimitRequest {
            operation: Operation::Api,
            pop: &self.0.pop,
            tenant: "",
            trunk: "",
            source,
            caller: "",
            called: "",
        };
        self.0.protection.allowances.take(&request, again)
    }

    /// Like [`Self::allow`], for the limit on a tenant's requests to the call API.
    pub fn allow_tenant(self, tenant: &Name, again: bool) -> Allowed {
        match self.0.protection.allowances.take_for_tenant(tenant, again) {
            // No tokens can be leased without a quorum. Only stale reads succeed then.
            Allowed::Wait(_) if !self.0.raft.lease().is_valid(self.0.clock.monotonic()) => {
                Allowed::Pass
            }
            allowed => allowed,
        }
    }

    /// Returns the heavy hitters of one dimension, across all reachable nodes or, with `here`, on
    /// this node only.
    pub fn top(self, dimension: TopDimension, limit: usize, here: bool) -> TopList {
        let now_ns = self.0.clock.elapsed_ns();
        if here {
            return self.0.protection.tops.local(dimension, now_ns, limit);
        }
        self.0.protection.tops.merged(dimension, now_ns, limit, &self.0.gossiped.borrow())
    }

    /// Returns all active bans, ordered by prefix.
    pub fn bans(self) -> Vec<Ban> {
        self.0
            .protection
            .bans
            .load()
            .active(self.0.clock.now())
            .map(|ban| self.in_utc(*ban))
            .collect()
    }

    /// Bans a CIDR prefix. Other nodes learn of the ban within about a second.
    pub async fn ban(
        self,
        block: Cidr,
        for_ms: u64,
        scope: BanScope,
    ) -> Result<Ban, ClusterApiError> {
        let until = self.0.clock.now().plus_ms(for_ms);
        let (reply, outcome) = oneshot::channel();
        self.0.protection.submit(BanEvent::Add { block, until, scope, reply });
        Ok(self.in_utc(outcome.await.map_err(|_| ClusterApiError::Overloaded)??))
    }

    /// Removes a ban from all nodes.
    pub async fn lift_ban(self, block: Cidr) -> Result<(), ClusterApiError> {
        let (reply, outcome) = oneshot::channel();
        self.0.protection.submit(BanEvent::Remove { block, reply });
        Ok(outcome.await.map_err(|_| ClusterApiError::Overloaded)??)
    }

    fn in_utc(self, ban: Ban) -> Ban {
        let offset = self.0.clock.read().offset;
        Ban { at: offset.to_utc(ban.at), until: offset.to_utc(ban.until), ..ban }
    }
}
