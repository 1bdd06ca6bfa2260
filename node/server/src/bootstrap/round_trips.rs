//! Tells the other nodes how far away this node finds them, by gossip, and reads what they tell:
//! together the matrix of round trips.
//!
//! A text is `node:microseconds`, with blanks between. Times are rounded, so that gossip does not
//! carry every microsecond of difference.

use std::collections::BTreeMap;
use std::time::Duration;

use holdline_admin::cluster_api::{RoundTrip, farthest};
use holdline_cluster::gossip::{GossipBroadcast, NodeTexts};
use holdline_model::NodeId;
use holdline_raft::{RaftHandle, offload};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::warn;

use super::raft_timing::RaftTiming;

/// What telling takes.
pub(crate) struct RttReporter {
    pub(crate) me: NodeId,
    pub(crate) raft: RaftHandle,
    pub(crate) broadcast: GossipBroadcast,
    pub(crate) timing: RaftTiming,
    pub(crate) tasks: TaskTracker,
}

/// Tells until `stop` is cancelled; keeps for the next start how far the farthest voters are from each
/// other, and warns once if this node's times do not fit that.
pub(crate) async fn run(mut reporter: RttReporter, stop: CancellationToken) {
    let gossiped = reporter.broadcast.remote();
    let mut warned = false;
    loop {
        let measured = reporter.raft.round_trips();
        reporter.broadcast.publish(TOPIC, text(&measured));
        let voters = reporter.raft.leadership().borrow().voters.clone();
        let trips = matrix(reporter.me, &measured, &gossiped.borrow());
        if let Some(farthest) = farthest(&trips, |node| voters.contains(&node)) {
            warned = warned || warn_if_too_short(&reporter.timing, farthest);
            let time = Duration::from_micros(farthest.micros);
            let mut timing = reporter.timing.clone();
            let mut others = voters.iter().filter(|node| **node != reporter.me);
            let is_complete = others.all(|node| measured.contains_key(node));
            let recorded = offload(&reporter.tasks, move || {
                timing.record(time, is_complete);
                timing
            });
            if let Ok(timing) = recorded.await {
                reporter.timing = timing;
            }
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(REPORT_INTERVAL) => {}
        }
    }
}

/// Warns if this node's times do not fit voters that are so far apart; says whether it did.
fn warn_if_too_short(timing: &RaftTiming, farthest: RoundTrip) -> bool {
    let times = timing.status();
    let Some(apart_ms) = times.exceeded_by(farthest) else { return false };
    let RoundTrip { from, to, .. } = farthest;
    let (fit_ms, remedy) = (times.fit.as_millis(), times.remedy(apart_ms, "this node"));
    warn!(
        event = "timing.too_short", %from, %to, apart_ms, fit_ms,
        "the round-trip time between these voters is too long for the election and lease \
         timeouts, which causes needless elections: {remedy}"
    );
    true
}

/// What this node measures, and what the others tell.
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
    own.chain(reported.filter(|it| it.from != me)).collect()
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

/// To two digits.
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

/// What is believed of one node: more members than there may be.
const MAX_PEERS: usize = 256;

const REPORT_INTERVAL: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_told_is_rounded_and_makes_the_matrix() {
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
