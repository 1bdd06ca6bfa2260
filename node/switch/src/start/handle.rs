//! The switch as management sees it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use holdline_model::Millis;
use holdline_routing::{Originate, RouteExplanation, TestedCall, TrunksView};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::switch_handle::{
    CallReply, CallRequest, OwnershipProgress, SwitchHandle, SwitchStatus,
};
use holdline_storage::StateError;
use holdline_transport::Streams;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::Switch;
use crate::egress::Egress;
use crate::gaps::SILENCE_MS;
use crate::shard::ToShard;
use crate::shard_of::offer;
use crate::unanswered;

impl SwitchHandle for Switch {
    fn status(&self) -> SwitchStatus {
        let table = self.egress.table.load();
        let own = table.addresses_of(self.replica.node);
        let now = self.replica.clock.now();
        let oldest = self.oldest_proposals.iter().map(|at| at.load(Ordering::Relaxed)).min();
        SwitchStatus {
            active_calls: self.calls.iter().map(|calls| calls.load(Ordering::Relaxed)).sum(),
            unacquired: table.unacquired().intersection(&own).copied().collect(),
            uncommitted_since: oldest.map(Millis).filter(|at| now.since(*at) > SILENCE_MS),
            push_failure: self.push.failure(),
        }
    }

    fn progress(&self) -> watch::Receiver<OwnershipProgress> {
        self.progress.clone()
    }

    fn trunks(&self) -> watch::Receiver<Arc<TrunksView>> {
        self.trunks.clone()
    }

    fn request(&self, request: CallRequest, reply: CallReply) {
        offer(&self.shards, request.slot(), ToShard::Request(request, reply));
    }

    fn originate(&self, order: Originate, reply: CallReply) -> bool {
        offer(&self.shards, order.slot, ToShard::Originate(Box::new(order), reply))
    }

    fn route(&self, call: &TestedCall, config: &ActiveConfig) -> RouteExplanation {
        self.route_tests.routed(call, config)
    }

    fn explain(
        &self,
        call: &TestedCall,
        config: &ActiveConfig,
    ) -> Result<RouteExplanation, StateError> {
        self.route_tests.explain(call, config)
    }

    fn wind_down(&self, within: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let _late = timeout(within, self.connections_drained()).await;
            let _late = timeout(within, self.end_isolated_calls()).await;
        })
    }
}

impl Switch {
    /// Waits until peers have closed their connections and every request from one has a response.
    async fn connections_drained(&self) {
        let Egress { ports, unanswered, .. } = &self.egress;
        while !ports.streams().is_none_or(Streams::is_drained) || !unanswered.is_empty() {
            sleep(unanswered::POLL_INTERVAL).await;
        }
    }

    /// Gives up the emergency calls that were connected without a quorum, and waits until their CDRs are on disk.
    async fn end_isolated_calls(&self) {
        self.isolated_exit.requested.cancel();
        self.isolated_exit.done.cancelled().await;
    }
}
