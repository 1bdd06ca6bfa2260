//! The leader's task that updates the failure detector and probes silent members.

use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdline_model::{NodeId, NodeRole};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;

use crate::clock;
use crate::leadership::{Leadership, RaftObserver};
use crate::lease::exclusion::Roles;
use crate::lease::renewal::self_report;
use crate::lease::{FailureDetector, Lease, ProbeOutcome, TICK};
use crate::network::peers::{Lane, Peers};

/// Monitors the members while this node is the leader, until `cancel` is triggered.
pub(crate) async fn watch_nodes(
    failure_detector: FailureDetector,
    lease: Lease,
    peers: Peers,
    observer: RaftObserver,
    mut leadership: watch::Receiver<Leadership>,
    cancel: CancellationToken,
) {
    let mut tick = interval(TICK);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut leads = record(&failure_detector, &peers, &observer, &leadership.borrow_and_update());
    // Bounded by the number of members, because a node is not probed again until its last probe has
    // finished.
    let mut probes = FuturesUnordered::new();
    loop {
        tokio::select! {
            changed = leadership.changed() => {
                if changed.is_err() {
                    return;
                }
                leads = record(&failure_detector, &peers, &observer, &leadership.borrow_and_update());
            }
            _ = tick.tick(), if leads => {
                let now = clock::now();
                failure_detector.committed(observer.committed(), now);
                let me = peers.node();
                let report = self_report(&lease, &peers);
                failure_detector.review(me, report, now, || roles(me, &observer));
                if !observer.is_reconfigured() {
                    let seen = leadership.borrow();
                    let own = failure_detector.unsupported(seen.members.keys().copied(), me, now);
                    failure_detector.on_unsupported(seen.term, me, &own, now);
                }
                for node in failure_detector.nodes_to_probe(now) {
                    let address = leadership.borrow().members.get(&node).cloned();
                    let Some(address) = address else { continue };
                    let client = peers.client(&address, Lane::Control);
                    probes.push(probe(&failure_detector, &peers, client, node, now));
                }
            }
            Some(()) = probes.next() => {}
            () = cancel.cancelled() => return,
        }
    }
}

fn roles(leader: NodeId, observer: &RaftObserver) -> Roles {
    let metrics = observer.metrics();
    let membership = metrics.membership_config.membership();
    let witnesses = membership.nodes().filter(|(_, member)| member.role != NodeRole::Full);
    let witnesses = witnesses.map(|(node, _)| *node).collect();
    Roles { leader, voters: membership.voter_ids().collect(), witnesses }
}

fn record(
    failure_detector: &FailureDetector,
    peers: &Peers,
    observer: &RaftObserver,
    leadership: &Leadership,
) -> bool {
    if leadership.is_me {
        let me = peers.node();
        let others = leadership.members.keys().copied().filter(|node| *node != me);
        failure_detector.lead(leadership.term, clock::now(), observer.last_log(), others);
        failure_detector.set_voters(&leadership.voters);
        peers.followers().lead(me, &leadership.voters);
    } else {
        failure_detector.follow(clock::now());
        peers.followers().follow();
    }
    leadership.is_me
}

async fn probe(
    failure_detector: &FailureDetector,
    peers: &Peers,
    mut client: crate::network::peers::MemberClient,
    node: NodeId,
    sent: Instant,
) {
    let limit: Duration = failure_detector.rules().suspect_after();
    let responded = if peers.is_cut(node) {
        false
    } else {
        matches!(timeout(limit, client.probe(peers.envelope(node, ()))).await, Ok(Ok(_)))
    };
    let outcome = if responded { ProbeOutcome::Responded } else { ProbeOutcome::Failed };
    failure_detector.probed(node, sent, outcome);
}
