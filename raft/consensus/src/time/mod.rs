//! The cluster time: the single clock that all nodes use to timestamp commands.
//!
//! One node may record a call's answer and another its end, so the nodes' system clocks, which may
//! be wrong, only seed the cluster time. Every probe response carries the responder's clocks. A
//! node that has just started, has been paused, or is more than a second off synchronises with the
//! voters ([`agree`]), and gets no lease until it has. It then tracks the leader. The leader keeps
//! the time that it was tracking, and slowly slews it towards the median system clock.
//!
//! Invariant: a node that holds a lease uses the cluster time, whatever its system clock shows.

mod agree;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdline_model::{Millis, NodeId};
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::clock::{self, AwakeSince};
use crate::leadership::Leadership;
use crate::network::peers::{Lane, Peers};
use crate::network::wire::ProbeResponse;
use crate::options::WallClock;
use agree::{AgreedTime, OFF_MS, TimePoll, agree, median};
pub(crate) use agree::{TimeCertainty, TimeReport};

/// This node's knowledge of the cluster time. Clones share state.
#[derive(Clone, Debug)]
pub(crate) struct ClusterTime {
    wall: WallClock,
    awake: AwakeSince,
    state: Arc<Mutex<TimeState>>,
}

#[derive(Debug)]
struct TimeState {
    certainty: TimeCertainty,
    /// When the clock was last set.
    set: Instant,
    stepped_ms: u64,
    /// When the current series of unsuccessful synchronisation attempts started.
    unsynced_since: Option<Instant>,
    /// The wrong system clock has already been logged.
    warned: bool,
}

impl ClusterTime {
    pub(crate) fn new(wall: WallClock) -> Self {
        let state = TimeState {
            certainty: TimeCertainty::Unknown,
            set: clock::now(),
            stepped_ms: 0,
            unsynced_since: None,
            warned: false,
        };
        Self { wall, awake: AwakeSince::new(), state: Arc::new(Mutex::new(state)) }
    }

    /// Returns the monotonic time since which this machine has not been paused.
    pub(crate) fn awake_since(&self) -> Instant {
        self.awake.since()
    }

    /// Returns whether this node is synchronised with the cluster time.
    pub(crate) fn is_known(&self) -> bool {
        self.knowledge().0 == TimeCertainty::Certain
    }

    /// Forces a resynchronisation, because this node may have been paused without noticing.
    fn mark_suspect(&self) {
        let mut state = self.state.lock();
        state.certainty = state.certainty.min(TimeCertainty::Suspect);
    }

    fn knowledge(&self) -> (TimeCertainty, u64) {
        let awake = self.awake.since();
        let mut state = self.state.lock();
        if awake > state.set {
            state.certainty = state.certainty.min(TimeCertainty::Suspect);
        }
        (state.certainty, state.stepped_ms)
    }

    /// Returns this node's clocks, as the response to a probe.
    pub(crate) fn probe_response(&self) -> ProbeResponse {
        let (certainty, stepped_ms) = self.knowledge();
        let (now, machine) = (self.wall.now(), self.wall.timekeeper().machine());
        ProbeResponse { certainty, now, machine, stepped_ms }
    }

    /// Converts a probe response to offsets, compensating for half of the round-trip time `took`.
    pub(crate) fn to_report(&self, response: &ProbeResponse, took: Duration) -> TimeReport {
        let ProbeResponse { certainty, now, machine, stepped_ms } = *response;
        let ours = self.wall.now();
        let way_ms = i64::try_from(took.as_millis() / 2).unwrap_or(0);
        let ahead = |theirs| ahead(theirs, ours).saturating_add(way_ms);
        TimeReport { certainty, now: ahead(now), machine: ahead(machine), stepped_ms }
    }

    /// Returns how far the system clock is ahead of the cluster time.
    fn machine(&self) -> i64 {
        ahead(self.wall.timekeeper().machine(), self.wall.now())
    }

    fn own(&self) -> TimeReport {
        let (certainty, stepped_ms) = self.knowledge();
        TimeReport { certainty, now: 0, machine: self.machine(), stepped_ms }
    }

    /// Polls the voters and sets this node's clock from their reports. Returns whether the node is
    /// now synchronised. The clock is not moved backwards by more than a second while `acts` returns true,
    /// that is, while the node holds a lease.
    pub(crate) async fn settle(
        &self,
        peers: &Peers,
        leadership: &Leadership,
        acts: impl Fn() -> bool,
    ) -> bool {
        let me = peers.node();
        let voters = &leadership.voters;
        let mut reported: Vec<TimeReport> =
            voters.contains(&me).then(|| self.own()).into_iter().collect();
        let others = voters.iter().filter(|node| **node != me);
        let others = others.filter_map(|node| Some((*node, *leadership.members.get(node)?)));
        let mut poll: FuturesUnordered<_> =
            others.map(|(node, address)| probe(peers, node, address)).collect();
        let limit = peers.tuning().lease_renew * 2;
        // One synchronised voter is enough, so stop at the first.
        let responses = async {
            while let Some(response) = poll.next().await {
                reported.extend(response.map(|(it, _)| it));
                if reported.last().is_some_and(|it| it.certainty == TimeCertainty::Certain) {
                    break;
                }
            }
        };
        let _late = timeout(limit, responses).await;
        let since = *self.state.lock().unsynced_since.get_or_insert_with(clock::now);
        let last = self.wall.timekeeper().last();
        let poll = TimePoll {
            voters: voters.len(),
            last: (last.0 > 0).then(|| ahead(last, self.wall.now())),
            is_late: clock::now().saturating_duration_since(since) > VOTER_TIMEOUT,
        };
        let Some(agreed) = agree(&reported, poll) else { return false };
        if agreed.by_ms < -OFF_MS && acts() {
            return false;
        }
        self.set(agreed);
        true
    }

    fn set(&self, agreed: AgreedTime) {
        let AgreedTime { by_ms, stepped_ms } = agreed;
        let now = Millis(self.wall.now().0.saturating_add_signed(by_ms));
        self.wall.timekeeper().set(now, stepped_ms);
        if by_ms.abs() > OFF_MS {
            tracing::warn!(
                event = "clock.adjusted",
                by_ms,
                "stepped this node's clock to the cluster time"
            );
        }
        let mut state = self.state.lock();
        if stepped_ms > state.stepped_ms {
            tracing::warn!(
                event = "clock.stepped",
                stepped_ms,
                "the time has jumped since the last log entry, so retention is extended by \
                 the same amount; if the system clocks are wrong, synchronize them (NTP) and \
                 restart"
            );
        }
        (state.certainty, state.stepped_ms, state.unsynced_since) =
            (TimeCertainty::Certain, stepped_ms, None);
        state.set = clock::now();
    }

    /// Adjusts the clock after a round of probes. A follower tracks the leader, and the leader
    /// slews towards the median system clock.
    pub(crate) fn follow(
        &self,
        leadership: &Leadership,
        reports: &BTreeMap<NodeId, (TimeReport, Duration)>,
    ) {
        let own = self.own();
        if own.certainty != TimeCertainty::Certain {
            return;
        }
        self.check_system_clock(own.machine);
        if leadership.is_me {
            let voters: &BTreeSet<NodeId> = &leadership.voters;
            let others = reports.iter().filter(|(node, _)| voters.contains(node));
            let machines =
                others.map(|(_, (reported, _))| reported.machine).chain([own.machine]).collect();
            self.wall.timekeeper().steer(median(machines).clamp(-SLEW_MS, SLEW_MS));
            return;
        }
        let Some((reported, took)) = leadership.leader.and_then(|(leader, _)| reports.get(&leader))
        else {
            return;
        };
        let unsure_ms = i64::try_from(took.as_millis() / 2).unwrap_or(i64::MAX).saturating_add(1);
        match reported.now {
            _ if reported.certainty != TimeCertainty::Certain => {}
            off if off.abs() > OFF_MS => self.mark_suspect(),
            off if off.abs() > unsure_ms => self.wall.timekeeper().steer(off),
            _ => {}
        }
    }

    fn check_system_clock(&self, off_ms: i64) {
        #[expect(clippy::cast_precision_loss, reason = "far below 2^52")]
        holdline_metrics::clock_offset_seconds().set(off_ms as f64 / 1_000.0);
        let is_off = off_ms.abs() > OFF_MS;
        let mut state = self.state.lock();
        if is_off && !state.warned {
            tracing::warn!(
                event = "clock.skewed",
                off_ms,
                "the system clock is wrong, so the cluster time is used instead: synchronize it (NTP)"
            );
        }
        state.warned = is_off;
    }
}

/// Probes one node, and returns its clocks and the round-trip time.
pub(crate) async fn probe(
    peers: &Peers,
    node: NodeId,
    address: SocketAddr,
) -> Option<(TimeReport, Duration)> {
    if peers.is_cut(node) {
        return None;
    }
    let mut client = peers.client(address, Lane::Control);
    let sent = clock::now();
    let response = client.probe(peers.envelope(node, ())).await.ok()?;
    let took = clock::now().saturating_duration_since(sent);
    Some((peers.time().to_report(response.get_ref(), took), took))
}

fn ahead(theirs: Millis, ours: Millis) -> i64 {
    let of = |at: Millis| i64::try_from(at.0).unwrap_or(i64::MAX);
    of(theirs).saturating_sub(of(ours))
}

/// The leader's maximum correction per two-second probe round, which is 0.1 %.
const SLEW_MS: i64 = 2;

/// How long to wait for a voter whose clock could settle a disagreement.
const VOTER_TIMEOUT: Duration = Duration::from_secs(2);
