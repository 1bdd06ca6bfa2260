//! Measures the round-trip time to the other members. This node probes each one every two seconds
//! and reports the minimum of the recent samples, because longer ones include scheduling delays.
//!
//! The probes also show operators which members are reachable from this node, and carry the clocks
//! that `time` uses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use holdline_model::NodeId;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;

use crate::clock;
use crate::leadership::Leadership;
use crate::network::peers::Peers;

/// The recent round-trip times to the other members. Clones share state.
#[derive(Clone, Debug, Default)]
pub(crate) struct RoundTrips(Arc<Mutex<BTreeMap<NodeId, Known>>>);

/// The measurements for one member.
#[derive(Clone, Debug, Default)]
struct Known {
    latest: LatestRoundTrips,
    /// When the member last responded.
    last_response: Option<Instant>,
}

/// The last 16 round-trip times to one node.
#[derive(Clone, Debug, Default)]
pub(crate) struct LatestRoundTrips {
    times: [Option<Duration>; 16],
    next: usize,
}

impl LatestRoundTrips {
    pub(crate) fn took(&mut self, time: Duration) {
        self.next = (self.next + 1) % self.times.len();
        if let Some(place) = self.times.get_mut(self.next) {
            *place = Some(time);
        }
    }

    pub(crate) fn best(&self) -> Option<Duration> {
        self.times.iter().flatten().min().copied()
    }
}

impl RoundTrips {
    /// Returns the minimum recent round-trip time to each member that has responded twice. A single
    /// sample may span a stall of either node.
    pub(crate) fn best(&self) -> BTreeMap<NodeId, Duration> {
        let all = self.0.lock();
        let measured =
            all.iter().filter(|(_, peer)| peer.latest.times.iter().flatten().count() > 1);
        measured.filter_map(|(node, known)| Some((*node, known.latest.best()?))).collect()
    }

    /// Returns when each member last responded, omitting those that never have.
    pub(crate) fn last_response(&self) -> BTreeMap<NodeId, Instant> {
        let all = self.0.lock();
        all.iter().filter_map(|(node, known)| Some((*node, known.last_response?))).collect()
    }

    fn took(&self, node: NodeId, time: Duration) {
        let mut all = self.0.lock();
        let known = all.entry(node).or_default();
        known.latest.took(time);
        known.last_response = Some(clock::now());
    }

    fn retain(&self, is_member: impl Fn(NodeId) -> bool) {
        self.0.lock().retain(|node, _| is_member(*node));
    }
}

/// Probes the members until `cancel` is triggered.
pub(crate) async fn measure(
    round_trips: RoundTrips,
    peers: Peers,
    mut leadership: watch::Receiver<Leadership>,
    cancel: CancellationToken,
) {
    let mut tick = interval(INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = tick.tick() => {}
            () = cancel.cancelled() => return,
        }
        let seen = leadership.borrow_and_update().clone();
        round_trips.retain(|node| seen.members.contains_key(&node));
        let others = seen.members.iter().filter(|(node, _)| **node != peers.node());
        let pending = others.map(|(node, address)| {
            let peers = &peers;
            let node = *node;
            // Ignore an unresponsive member here. The failure detector deals with it.
            async move { Some((node, timeout(TIMEOUT, peers.probe(node, address)).await.ok()??)) }
        });
        let reports: BTreeMap<_, _> = join_all(pending).await.into_iter().flatten().collect();
        for (node, (_, took)) in &reports {
            round_trips.took(*node, *took);
        }
        peers.time().follow(&seen, &reports);
    }
}

const INTERVAL: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_during_the_first_probe_is_not_reported_as_a_round_trip() {
        let round_trips = RoundTrips::default();
        let near = Duration::from_millis(1);
        round_trips.took(NodeId(2), Duration::from_millis(2_500));
        assert_eq!(round_trips.best(), BTreeMap::new());
        round_trips.took(NodeId(2), near);
        assert_eq!(round_trips.best(), BTreeMap::from([(NodeId(2), near)]));
    }

    #[test]
    fn the_minimum_of_the_last_sixteen_samples_is_reported() {
        let round_trips = RoundTrips::default();
        assert_eq!(round_trips.best(), BTreeMap::new());
        for ms in [9, 1, 5].into_iter().chain([7; 15]) {
            round_trips.took(NodeId(2), Duration::from_millis(ms));
        }
        let best = |ms| BTreeMap::from([(NodeId(2), Duration::from_millis(ms))]);
        assert_eq!(round_trips.best(), best(5), "the 1 ms sample is too old");
        round_trips.retain(|node| node == NodeId(3));
        assert_eq!(round_trips.best(), BTreeMap::new());
    }
}
