//! Publishes this node's round-trip times by gossip, and combines the reports of all nodes into a
//! matrix.
//!
//! A report is a space-separated list of `node:microseconds` pairs. Times are rounded, so that
//! jitter does not cause gossip traffic.

use std::collections::BTreeMap;
use std::time::Duration;

use holdline_cluster::gossip::{GossipBroadcast, NodeTexts};
use holdline_model::NodeId;
use holdline_raft::{RaftHandle, offload};
use holdline_runtime::NodeRuntime;
use tracing::warn;

use crate::raft_timing::{RaftTiming, RoundTrip, farthest};

/// Publishes round-trip times. Also stores the longest time between voters for the next start, and
/// warns once if it exceeds what this node's timeouts allow for.
pub(crate) async fn run(
    runtime: NodeRuntime,
    raft: RaftHandle,
    broadcast: GossipBroadcast,
    mut timing: RaftTiming,
) {
    let me = runtime.config.node.id;
    let gossiped = broadcast.remote();
    let mut warned = false;
    loop {
        let measured = raft.round_trips();
        broadcast.publish(TOPIC, text(&measured));
        let voters = raft.leadership().borrow().voters.clone();
        let trips = matrix(me, &measured, &gossiped.borrow());
        if let Some(farthest) = farthest(&trips, |node| voters.contains(&node)) {
            warned = warned || warn_if_too_short(&timing, farthest);
            let is_complete = voters.iter().all(|node| *node == me || measured.contains_key(node));
            let recorded = offload(&runtime.tasks, move || {
                timing.record(Duration::from_micros(farthest.micros), is_complete);
                timing
            });
            // An error means that the node is stopping.
            let Ok(updated) = recorded.await else { return };
            timing = updated;
        }
        tokio::time::sleep(REPORT_INTERVAL).await;
    }
}

/// Logs a warning if this node's timeouts are too short for `farthest`. Returns whether it did.
fn warn_if_too_short(timing: &RaftTiming, farthest: RoundTrip) -> bool {
    let times = timing.status();
    let Some(apart_ms) = times.exceeded_by(farthest) else { return false };
    let RoundTrip { from, to, .. } = farthest;
    let fit_ms = times.fit.as_millis();
    let remedy = times.remedy(apart_ms, "this node");
    warn!(
        event = "timing.too_short", %from, %to, apart_ms, fit_ms,
        "the round-trip time between these voters is too long for the election and lease \
         timeouts, which causes needless elections: {remedy}"
    );
    true
}

/// Combines this node's measurements with those of the other nodes.
pub(crate) fn matrix(
    me: NodeId,
    measured: &BTreeMap<NodeId, Duration>,
    gossiped: &NodeTexts,
) -> Vec<RoundTrip> {
    let own =
        measured.iter().map(|(to, time)| RoundTrip { from: me, to: *to, micros: micros(*time) });
    let reported = gossiped.iter().flat_map(|(from, topics)| {
        let text = topics.get(TOPIC).map(String::as_str).unwrap_or_default();
        let pairs = text.split(' ').filter_map(pair).take(MAX_PEERS);
        pairs.map(|(to, micros)| RoundTrip { from: *from, to, micros })
    });
    own.chain(reported.filter(|trip| trip.from != me)).collect()
}

fn text(measured: &BTreeMap<NodeId, Duration>) -> String {
    let pairs: Vec<_> =
        measured.iter().map(|(node, time)| format!("{node}:{}", rounded(micros(*time)))).collect();
    pairs.join(" ")
}

fn pair(text: &str) -> Option<(NodeId, u64)> {
    let (node, micros) = text.split_once(':')?;
    Some((node.parse().ok()?, micros.parse().ok()?))
}

/// Rounds down to two significant digits.
fn rounded(micros: u64) -> u64 {
    let mut step = 1;
    while micros / step >= 100 {
        step *= 10;
    }
    micros / step * step
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

const TOPIC: &str = "rtt";

/// The maximum number of pairs read from one report. It exceeds the maximum cluster size.
const MAX_PEERS: usize = 256;

const REPORT_INTERVAL: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_are_rounded_and_combined_into_a_matrix() {
        let micros = Duration::from_micros;
        let measured = BTreeMap::from([(NodeId(1), micros(12_345)), (NodeId(3), micros(99))]);
        let encoded = text(&measured);
        assert_eq!(encoded, "1:12000 3:99");
        let topics = |text: &str| BTreeMap::from([(TOPIC.to_owned(), text.to_owned())]);
        let gossiped = NodeTexts::from([
            (NodeId(2), topics(&encoded)),
            (NodeId(3), topics("1:nonsense 2:7 x")),
            (NodeId(4), BTreeMap::new()),
        ]);
        let own = BTreeMap::from([(NodeId(2), micros(12_400))]);
        let trip = |from, to, micros| RoundTrip { from: NodeId(from), to: NodeId(to), micros };
        let expected = [trip(1, 2, 12_400), trip(2, 1, 12_000), trip(2, 3, 99), trip(3, 2, 7)];
        assert_eq!(matrix(NodeId(1), &own, &gossiped), expected);
    }
}
