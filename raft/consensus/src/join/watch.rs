//! Lets a member without a lease find out whether it was removed. The leader does not notify a
//! removed node, because it is no longer a member.

use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;
use holdline_model::{ClusterId, NodeId};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::clock;
use crate::join::{
    Eviction, GreetingResponse, JoinClient, JoinGreeting, JoinRejection, Participation,
};
use crate::leadership::Leadership;
use crate::lease::Lease;

/// The dependencies of the [`watch`] task.
pub(crate) struct RemovalWatch {
    pub(crate) cluster: ClusterId,
    pub(crate) me: NodeId,
    pub(crate) lease: Lease,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) seeds: Vec<SocketAddr>,
    pub(crate) join_client: JoinClient,
    pub(crate) participation: Participation,
    pub(crate) evicted: watch::Sender<Option<Eviction>>,
}

/// Polls the other nodes while this node has no lease, until `cancel` is triggered.
pub(crate) async fn watch(watch: RemovalWatch, cancel: CancellationToken) {
    loop {
        tokio::select! {
            () = cancel.cancelled() => return,
            () = tokio::time::sleep(INTERVAL) => {}
        }
        if !watch.participation.is_open() || watch.lease.is_valid(clock::now()) {
            continue;
        }
        let pending = watch.removal_time();
        let removed = tokio::select! {
            () = cancel.cancelled() => return,
            removed = pending => removed,
        };
        if let Some(at) = removed {
            let why = JoinRejection::Removed { node: watch.me, at }.to_string();
            watch.evicted.send_replace(Some(Eviction::Rejected(why)));
            return;
        }
    }
}

impl RemovalWatch {
    async fn removal_time(&self) -> Option<holdline_model::Millis> {
        let members = self.leadership.borrow().members.clone();
        let others = members.iter().filter(|(node, _)| **node != self.me);
        let mut addresses: Vec<SocketAddr> = others.map(|(_, address)| *address).collect();
        addresses.extend(&self.seeds);
        addresses.sort_unstable();
        addresses.dedup();
        let greet = |address| async move {
            let greeting = JoinGreeting { cluster: self.cluster, from: self.me };
            self.join_client.greet(address, greeting).await.ok()
        };
        let responses = join_all(addresses.into_iter().map(greet)).await;
        responses.into_iter().flatten().find_map(|response| match response {
            GreetingResponse::Member { removed_at, .. } => removed_at,
            GreetingResponse::Empty { .. } | GreetingResponse::OtherCluster => None,
        })
    }
}

/// Longer than an election takes.
const INTERVAL: Duration = Duration::from_secs(1);
