//! Keeps this node's lease: asks the leader, or, on the leader, follows its majority.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use holdline_model::NodeId;
use tokio::sync::watch;
use tokio::time::{sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::clock::{self, ClockOffsets};
use crate::leadership::{Leadership, RaftObserver, quorum_age};
use crate::lease::{FailureDetector, Lease};
use crate::network::exchange::ExchangePool;
use crate::network::peers::{Lane, Peers};
use crate::network::wire::{LeaseAnswer, LeaseAsk, LeaseRequest};
use crate::placement::ProposalCount;
use crate::round_trips::LatestRoundTrips;

/// Renews the lease until `cancel` is called.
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
    let mut streams: HashMap<SocketAddr, LeaseStream> = HashMap::new();
    loop {
        let began = tokio::time::Instant::now();
        let mut pause = tuning.lease_renew;
        let leader = leadership.borrow_and_update().clone();
        let settled = tokio::select! {
            settled = settle(&lease, &peers, &leader) => settled,
            () = cancel.cancelled() => return,
        };
        if !settled {
            pause /= 4;
        } else if leader.is_me {
            // Who is alone has nobody to leave its slots to.
            if !lease.is_declined() || leader.members.len() == 1 {
                own(&lease, &peers, &observer, &failure_detector);
                let left = lease.valid_until().map(|end| end.duration_since(clock::now()));
                pause = until_next_look(pause, left.unwrap_or_default());
            }
        } else if let Some((node, address)) = leader.leader.filter(|(id, _)| *id != peers.node()) {
            let applied = observer.applied();
            let stream = streams.entry(address).or_insert_with(LeaseStream::new);
            let said = LeaseAsk {
                // Who has applied nothing gets no lease, and is soon taken for stuck.
                applied: applied.filter(|_| !lease.is_declined()),
                proposed: proposed.take(),
                round_trip_us: micros(stream.round_trip.best().unwrap_or_default()),
            };
            let asked = ask(stream, &lease, &peers, node, address, said);
            tokio::select! {
                granted = asked => pause = until_next(pause, granted),
                () = cancel.cancelled() => return,
            }
        }
        tokio::select! {
            () = sleep_until(began + pause) => {}
            changed = leadership.changed() => if changed.is_err() { return },
            () = cancel.cancelled() => return,
        }
    }
}

/// When to ask again. A leader whose leases are shorter than ours, because it started with other times, would take us
/// for silent if we kept to our own pace.
fn until_next(renew: Duration, granted: Option<Duration>) -> Duration {
    granted.map_or(renew, |time| renew.min(time * 3 / 8))
}

/// When the leader looks at its majority again: the sooner, the less is `left` of its lease. That is shorter than the
/// others', and at their pace would end although an acknowledgement is there.
fn until_next_look(renew: Duration, left: Duration) -> Duration {
    (left / 4).clamp(renew / 8, renew)
}

/// Has this node know the cluster's time, unless it does. A clock that is wrong is set while no lease is held.
async fn settle(lease: &Lease, peers: &Peers, leadership: &Leadership) -> bool {
    let time = peers.time();
    time.is_known() || time.settle(peers, leadership, || lease.is_valid(clock::now())).await
}

/// The leader's lease runs as long as openraft lets it lead without hearing a majority. It gets it as the others get
/// theirs: when it has applied what may have taken slots from it, and goes on applying.
fn own(lease: &Lease, peers: &Peers, observer: &RaftObserver, failure_detector: &FailureDetector) {
    let awake = peers.time().awake_since();
    let ahead = ClockOffsets::read();
    let may = failure_detector.may_lead(peers.node(), observer.applied(), clock::now());
    if let Some(acked) = observer.quorum_acked().filter(|acked| may && *acked >= awake) {
        lease.extend(acked + peers.tuning().election_max, ahead);
        lease.set_safe(true);
    }
}

/// The stream to one leader, and how far away that is.
struct LeaseStream {
    pool: ExchangePool<LeaseRequest, LeaseAnswer>,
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

async fn ask(
    stream: &mut LeaseStream,
    lease: &Lease,
    peers: &Peers,
    node: NodeId,
    address: SocketAddr,
    ask: LeaseAsk,
) -> Option<Duration> {
    if peers.is_cut(node) {
        return None;
    }
    let request = peers.envelope(node, ask);
    let limit = peers.tuning().lease_renew * 2;
    // Read before the request leaves: the lease runs from no later than its sending.
    let (ahead, sent) = (ClockOffsets::read(), clock::now());
    let open = |asked| async move { peers.client(address, Lane::Pulse).leases(asked).await };
    let asked = stream.pool.ask(request, open);
    let mut granted = None;
    let outcome = match timeout(limit, asked).await {
        Ok(Ok(answer)) => match answer {
            LeaseAnswer::Granted { time, safe } => {
                stream.round_trip.took(clock::now().saturating_duration_since(sent));
                lease.extend(sent + time, ahead);
                lease.set_safe(safe);
                granted = Some(time);
                "granted"
            }
            LeaseAnswer::Refused => "rejected",
        },
        Ok(Err(_)) => "unreachable",
        Err(_) => "timeout",
    };
    holdline_metrics::lease_requests_total(outcome).increment(1);
    granted
}

/// What the leader grants to a request that came in no later than `now`: less by as much as the
/// majority's acknowledgement is old, so that the lease ends before another leader may take the
/// node for dead (see the module's page).
pub(crate) fn grant(
    acked: Option<Instant>,
    now: Instant,
    leads_for: Duration,
    lease: Duration,
    safe: bool,
) -> LeaseAnswer {
    let age = acked.and_then(|acked| quorum_age(acked, now, leads_for));
    match age.and_then(|age| lease.checked_sub(age)) {
        Some(time) if !time.is_zero() => LeaseAnswer::Granted { time, safe },
        Some(_) | None => LeaseAnswer::Refused,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADS_FOR: Duration = Duration::from_millis(200);
    const LEASE: Duration = Duration::from_millis(300);

    #[test]
    fn grants_less_by_the_age_of_the_majority() {
        let now = clock::now() + Duration::from_secs(1);
        let acked = now - Duration::from_millis(40);
        let granted = LeaseAnswer::Granted { time: Duration::from_millis(260), safe: true };
        assert_eq!(grant(Some(acked), now, LEADS_FOR, LEASE, true), granted);
    }

    #[test]
    fn a_leader_keeps_its_lease_while_its_majority_answers_late_but_in_time() {
        let ms = Duration::from_millis;
        // Heartbeats leave 50 ms apart, and their answers take 120.
        let acked = |now: Duration| ms(crate::millis::whole(now - ms(120)) / 50 * 50);
        let mut now = ms(1_000);
        for _ in 0..100 {
            let end = acked(now) + LEADS_FOR;
            now += until_next_look(ms(90), end - now);
            assert!(now < end, "it ended at {end:?} and was renewed at {now:?}");
        }
    }

    #[test]
    fn refuses_without_a_majority() {
        let now = clock::now() + Duration::from_secs(1);
        assert_eq!(grant(None, now, LEADS_FOR, LEASE, true), LeaseAnswer::Refused);
        let acked = Some(now - LEADS_FOR);
        assert_eq!(grant(acked, now, LEADS_FOR, LEASE, true), LeaseAnswer::Refused);
    }
}
