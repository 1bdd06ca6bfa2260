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
    Dismissal, GreetingAnswer, JoinClient, JoinGreeting, JoinRefusal, Participation,
};
use crate::leadership::Leadership;
use crate::lease::Lease;

/// The dependencies of the [`watch`] task.
pub(crate) struct DoorWatch {
    pub(crate) cluster: ClusterId,
    pub(crate) me: NodeId,
    pub(crate) lease: Lease,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) seeds: Vec<SocketAddr>,
    pub(crate) callers: JoinClient,
    pub(crate) participation: Participation,
    pub(crate) dismissed: watch::Sender<Option<Dismissal>>,
}

/// Polls the other nodes while this node has no lease, until `cancel` is triggered.
pub(crate) async fn watch(watch: DoorWatch, cancel: CancellationToken) {
    loop {
        tokio::select! {
            () = cancel.cancelled() => return,
            () = tokio::time::sleep(EVERY) => {}
        }
        if !watch.participation.is_open() || watch.lease.is_valid(clock::now()) {
            continue;
        }
        let asked = watch.ask();
        let removed = tokio::select! {
            () = cancel.cancelled() => return,
            removed = asked => removed,
        };
        if let Some(at) = removed {
            let why = JoinRefusal::Removed { node: watch.me, at }.to_string();
            watch.dismissed.send_replace(Some(Dismissal::TurnedAway(why)));
            return;
        }
    }
}

impl DoorWatch {
    async fn ask(&self) -> Option<holdline_model::Millis> {
        let members = self.leadership.borrow().members.clone();
        let others = members.iter().filter(|(node, _)| **node != self.me);
        let mut addresses: Vec<SocketAddr> = others.map(|(_, address)| *address).collect();
        addresses.extend(&self.seeds);
        addresses.sort_unstable();
        addresses.dedup();
        let greet = |address| async move {
            let greeting = JoinGreeting { cluster: self.cluster, from: self.me };
            self.callers.greet(address, greeting).await.ok()
        };
        let answers = join_all(addresses.into_iter().map(greet)).await;
        answers.into_iter().flatten().find_map(|answer| match answer {
            GreetingAnswer::Member { removed_at, .. } => removed_at,
            GreetingAnswer::Empty { .. } | GreetingAnswer::OtherCluster => None,
        })
    }
}

/// Longer than an election takes.
const EVERY: Duration = Duration::from_secs(1);
