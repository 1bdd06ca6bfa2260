//! Admin API backend: bans, top talkers and overload status.

use std::net::IpAddr;

use async_trait::async_trait;
use holdline_admin::cluster_api::{BanRequest, ClusterApiError, ProtectionApi, ProtectionStatus};
use holdline_call::Allowed;
use holdline_guard::{Ban, TopDimension, TopList};
use holdline_model::Cidr;
use holdline_model::limit::{LimitRequest, Operation};
use holdline_switch::protect::ban_sync::BanEvent;
use tokio::sync::oneshot;

use super::api::NodeApi;

#[async_trait]
impl ProtectionApi for NodeApi {
    fn protection(&self) -> ProtectionStatus {
        let (sources, max_sources) = self.protection.sources();
        let now = self.clock.now();
        let (overload, load) = self.protection.overload();
        ProtectionStatus {
            node: self.me,
            now,
            overload,
            load,
            calls: self.protection.gate.counts(),
            sources,
            max_sources,
            bans: self.protection.bans.load().active(now).count(),
            leases: self.protection.allowances.status(),
        }
    }

    fn allow(&self, source: IpAddr, again: bool) -> Allowed {
        let request = LimitRequest {
            operation: Operation::Api,
            pop: &self.pop,
            tenant: "",
            trunk: "",
            source,
            caller: "",
            called: "",
        };
        self.protection.allowances.take(&request, again)
    }

    fn top(&self, dimension: TopDimension, limit: usize, here: bool) -> TopList {
        let now_ns = self.clock.elapsed_ns();
        if here {
            return self.protection.tops.local(dimension, now_ns, limit);
        }
        self.protection.tops.merged(dimension, now_ns, limit, &self.gossiped.borrow())
    }

    fn bans(&self) -> Vec<Ban> {
        self.protection.bans.load().active(self.clock.now()).map(|ban| self.in_utc(*ban)).collect()
    }

    async fn ban(&self, request: BanRequest) -> Result<Ban, ClusterApiError> {
        let BanRequest { block, for_ms, scope } = request;
        let until = self.clock.now().plus_ms(for_ms);
        let (reply, outcome) = oneshot::channel();
        self.protection.submit(BanEvent::Add { block, until, scope, reply });
        Ok(self.in_utc(outcome.await.map_err(|_| ClusterApiError::Overloaded)??))
    }

    async fn lift_ban(&self, block: Cidr) -> Result<(), ClusterApiError> {
        let (reply, outcome) = oneshot::channel();
        self.protection.submit(BanEvent::Remove { block, reply });
        Ok(outcome.await.map_err(|_| ClusterApiError::Overloaded)??)
    }
}

impl NodeApi {
    fn in_utc(&self, ban: Ban) -> Ban {
        let offset = self.clock.read().offset;
        Ban { at: offset.to_utc(ban.at), until: offset.to_utc(ban.until), ..ban }
    }
}
