//! Renews this node's lease: a follower requests it from the leader, and the leader derives it from
//! its quorum acknowledgements.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdline_model::{NodeAddress, NodeId};
use tokio::sync::watch;
use tokio::time::{sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::clock::{self, ClockOffsets};
use crate::leadership::{Leadership, RaftObserver, quorum_age};
use crate::lease::loss_log::LossLog;
use crate::lease::{FailureDetector, Lease};
use crate::network::exchange::ExchangePool;
use crate::network::peers::{Lane, Peers};
use crate::proposal::ProposalCount;
use crate::reachability::Grant;
use crate::round_trips::LatestRoundTrips;
use crate::time::TimeReport;
use crate::wire::{
    LeaseRenewal, LeaseRequest, LeaseResponse, RenewalResponse, SelfReport, TimeCertainty,
};

/// Renews the lease until `cancel` is triggered.
pub(crate) async fn renew(
    lease: Lease,
    peers: Peers,
    observer: RaftObserver,
    failure_detector: FailureDetector,
    mut leadership: watch::Receiver<Leadership>,
    proposed: ProposalCount,
    cancel: CancellationToken,
) {
    let tuning = peers.tuning().clone();
    let mut streams: HashMap<NodeAddress, LeaseStream> = HashMap::new();
    let mut known_term = None;
    let evidence = failure_detector.evidence();
    let mut losses = LossLog::new(lease.clone(), evidence.clone(), tuning.lease);
    loop {
        let began = tokio::time::Instant::now();
        let mut pause = tuning.lease_renew;
        let leader = leadership.borrow_and_update().clone();
        if leader.leader.is_some() && known_term.replace(leader.term) != Some(leader.term) {
            peers.reachability().leader_seen(clock::now());
            evidence.leader_served(Some(clock::now()));
        }
        if let Some(acked) = observer.quorum_acked() {
            peers.reachability().leader_seen(acked);
        }
        let settled = tokio::select! {
            settled = settle(&lease, &peers, &leader) => settled,
            () = cancel.cancelled() => return,
        };
        let obstacle = if !settled {
            pause /= 4;
            Some("this node does not know the cluster time")
        } else if leader.is_me {
            // A single node cannot decline, because no other node could take over its slots.
            if !lease.is_declined() || leader.members.len() == 1 {
                let limit = own(&lease, &peers, &observer, &failure_detector, leader.term);
                let left = lease.valid_until().map(|end| end.duration_since(clock::now()));
                pause = until_next_extension(pause, left.unwrap_or_default());
                Some(limit)
            } else {
                Some("this node was impaired")
            }
        } else if let Some((node, address)) = leader.leader.filter(|(id, _)| *id != peers.node()) {
            let applied = observer.applied();
            let stream = streams.entry(address.clone()).or_insert_with(LeaseStream::new);
            let others = leader.members.keys().copied().filter(|member| *member != peers.node());
            let request = LeaseRenewal {
                term: leader.term,
                unsupported: failure_detector.unsupported(others, node, clock::now()),
                applied,
                report: self_report(&lease, &peers),
                proposed: proposed.take(),
                round_trip_us: micros(stream.round_trip.best().unwrap_or_default()),
            };
            let pending =
                request_lease(stream, &lease, &peers, &failure_detector, node, address, request);
            tokio::select! {
                granted = pending => {
                    pause = until_next(pause, granted.ok());
                    granted.err()
                }
                // The lease would run out while a request to the former leader times out.
                Ok(()) = new_term(leadership.clone(), leader.term) => {
                    losses.attempted(Some("a leader election interrupted the request"));
                    continue;
                }
                () = cancel.cancelled() => return,
            }
        } else {
            Some("no leader is known")
        };
        losses.attempted(obstacle);
        tokio::select! {
            () = sleep_until(began + pause) => {}
            changed = leadership.changed() => if changed.is_err() { return },
            () = cancel.cancelled() => return,
        }
        losses.check();
    }
}

async fn new_term(
    mut leadership: watch::Receiver<Leadership>,
    term: u64,
) -> Result<(), watch::error::RecvError> {
    leadership.wait_for(|seen| seen.term != term).await.map(drop)
}

/// Returns the delay until the next request. A leader configured with shorter leases would consider
/// this node silent if it kept its own renewal interval. A request that is not granted is repeated
/// early: after a leadership transfer or a planned slot move, the node only has to apply one entry,
/// and can then renew its lease before it expires.
fn until_next(renew: Duration, granted: Option<Duration>) -> Duration {
    granted.map_or(renew / 4, |time| renew.min(time * 3 / 8))
}

/// Returns the delay until the leader next extends its own lease, which shrinks with the time
/// `left`. At the normal interval, it could expire although a newer acknowledgement is available.
fn until_next_extension(renew: Duration, left: Duration) -> Duration {
    (left / 4).clamp(renew / 8, renew)
}

/// Synchronises this node with the cluster time if necessary, and returns whether it is
/// synchronised.
async fn settle(lease: &Lease, peers: &Peers, leadership: &Leadership) -> bool {
    if peers.time().is_known() {
        return true;
    }
    let me = peers.node();
    let voters = &leadership.voters;
    let others =
        leadership.members.iter().filter(|(node, _)| **node != me && voters.contains(node));
    let mut poll: FuturesUnordered<_> = others.map(|(node, at)| peers.probe(*node, at)).collect();
    let mut reports: Vec<TimeReport> = Vec::new();
    // One synchronized voter is enough, so stop at the first.
    let responses = async {
        while let Some(response) = poll.next().await {
            reports.extend(response.map(|(report, _)| report));
            if reports
                .last()
                .is_some_and(|report| report.response.certainty == TimeCertainty::Certain)
            {
                break;
            }
        }
    };
    let _late = timeout(peers.tuning().response_timeout(), responses).await;
    peers.time().settle(me, voters, &reports, || lease.is_valid(clock::now()))
}

/// Extends the leader's own lease from its latest quorum acknowledgement. Like a follower, the
/// leader must have applied all slot moves and must keep up with the commit index. Returns the
/// reason to log if the lease expires nevertheless.
fn own(
    lease: &Lease,
    peers: &Peers,
    observer: &RaftObserver,
    failure_detector: &FailureDetector,
    term: u64,
) -> &'static str {
    let awake = peers.time().awake_since();
    let ahead = ClockOffsets::read();
    let may = failure_detector.may_lead(peers.node(), observer.applied(), clock::now());
    if let Some(acked) = observer.quorum_acked().filter(|acked| may && *acked >= awake) {
        let full_lease = peers.tuning().lease;
        lease.extend(acked + full_lease, ahead);
        lease.set_safe(true);
        peers.reachability().granted(Grant { term, requested: acked, full_lease });
    }
    if may {
        "this leader has no recent quorum acknowledgement"
    } else {
        "this leader is newly elected, fenced, impaired or behind in applying the log"
    }
}

/// The stream to one leader, with its recent round-trip times.
struct LeaseStream {
    pool: ExchangePool<LeaseRequest, RenewalResponse>,
    round_trip: LatestRoundTrips,
}

impl LeaseStream {
    fn new() -> Self {
        Self { pool: ExchangePool::new(), round_trip: LatestRoundTrips::default() }
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// Returns the duration of the granted lease, or the reason why there is none.
async fn request_lease(
    stream: &mut LeaseStream,
    lease: &Lease,
    peers: &Peers,
    failure_detector: &FailureDetector,
    node: NodeId,
    address: NodeAddress,
    request: LeaseRenewal,
) -> Result<Duration, &'static str> {
    const UNREACHABLE: &str = "the leader is unreachable";
    if peers.is_cut(node) {
        return Err(UNREACHABLE);
    }
    let term = request.term;
    let request = peers.envelope(node, request);
    let limit = peers.tuning().response_timeout();
    // Read the clocks before sending, so that the lease starts no later than the request.
    let ahead = ClockOffsets::read();
    let sent = clock::now();
    let open =
        |requests| async move { peers.client(&address, Lane::Control).leases(requests).await };
    let pending = stream.pool.call(request, open);
    let (outcome, granted) = match timeout(limit, pending).await {
        Ok(Ok(RenewalResponse { lease: response, full_lease, quorum_age, impairments })) => {
            peers.reachability().leader_seen(sent);
            let served_at = quorum_age.and_then(|age| sent.checked_sub(age));
            failure_detector.evidence().leader_served(served_at);
            if impairments.contains_key(&peers.node()) {
                lease.set_safe(false);
            }
            failure_detector.announced(impairments, clock::now());
            match response {
                LeaseResponse::Granted { time, safe } => {
                    stream.round_trip.took(clock::now().saturating_duration_since(sent));
                    lease.extend(sent + time, ahead);
                    lease.set_safe(safe);
                    peers.reachability().granted(Grant { term, requested: sent, full_lease });
                    ("granted", Ok(time))
                }
                LeaseResponse::Rejected => ("rejected", Err("the leader rejected the request")),
            }
        }
        Ok(Err(_)) => ("unreachable", Err(UNREACHABLE)),
        Err(_) => ("timeout", Err("the request to the leader timed out")),
    };
    holdline_metrics::lease_requests_total(outcome).increment(1);
    granted
}

/// Returns the leader's response to a request that was received no later than `now`. The lease is
/// shortened by the age of the quorum acknowledgement, so that it expires before another leader can
/// declare the node dead (see the `lease` module).
pub(crate) fn grant(
    acked: Option<Instant>,
    now: Instant,
    leads_for: Duration,
    lease: Duration,
    safe: bool,
) -> LeaseResponse {
    let age = acked.and_then(|acked| quorum_age(acked, now, leads_for));
    match age.and_then(|age| lease.checked_sub(age)) {
        Some(time) if !time.is_zero() => LeaseResponse::Granted { time, safe },
        Some(_) | None => LeaseResponse::Rejected,
    }
}

/// Returns the problems that this node has detected by itself.
pub(super) fn self_report(lease: &Lease, peers: &Peers) -> SelfReport {
    SelfReport { declined: lease.declined(), black_holes: peers.paths().black_holes(clock::now()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADS_FOR: Duration = Duration::from_millis(200);
    const LEASE: Duration = Duration::from_millis(300);

    #[test]
    fn a_grant_is_shortened_by_the_age_of_the_quorum_acknowledgement() {
        let now = clock::now() + Duration::from_secs(1);
        let acked = now - Duration::from_millis(40);
        let granted = LeaseResponse::Granted { time: Duration::from_millis(260), safe: true };
        assert_eq!(grant(Some(acked), now, LEADS_FOR, LEASE, true), granted);
    }

    #[test]
    fn a_leader_keeps_its_lease_while_acknowledgements_are_slow_but_in_time() {
        let ms = Duration::from_millis;
        // Heartbeats are sent every 50 ms, and their responses take 120 ms.
        let acked = |now: Duration| ms(crate::millis::whole(now - ms(120)) / 50 * 50);
        let mut now = ms(1_000);
        for _ in 0..100 {
            let end = acked(now) + LEADS_FOR;
            now += until_next_extension(ms(90), end - now);
            assert!(now < end, "it expired at {end:?} and was renewed at {now:?}");
        }
    }

    #[test]
    fn no_lease_is_granted_without_a_quorum() {
        let now = clock::now() + Duration::from_secs(1);
        assert_eq!(grant(None, now, LEADS_FOR, LEASE, true), LeaseResponse::Rejected);
        let acked = Some(now - LEADS_FOR);
        assert_eq!(grant(acked, now, LEADS_FOR, LEASE, true), LeaseResponse::Rejected);
    }
}
