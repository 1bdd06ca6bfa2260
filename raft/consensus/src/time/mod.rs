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
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdline_model::{Millis, NodeId};
use tokio::time::timeout;

use crate::clock::{self, AwakeSince};
use crate::leadership::Leadership;
use crate::network::peers::{Lane, Peers};
use crate::network::wire::ProbeAnswer;
use crate::options::WallClock;
pub(crate) use agree::{TimeCertainty, TimeReport};
use agree::{AgreedTime, OFF_MS, TimePoll, agree, middle};

/// This node's knowledge of the cluster time. Clones share state.
#[derive(Clone, Debug)]
pub(crate) struct ClusterTime {
    wall: WallClock,
    awake: AwakeSince,
    notes: Arc<Mutex<TimeState>>,
}

#[derive(Debug)]
struct TimeState {
    knows: TimeCertainty,
    /// When the clock was last set.
    set: Instant,
    leapt_ms: u64,
    /// When the current series of unsuccessful synchronisation attempts started.
    asking: Option<Instant>,
    /// The wrong system clock has already been logged.
    warned: bool,
}

impl ClusterTime {
    pub(crate) fn new(wall: WallClock) -> Self {
        let notes = TimeState {
            knows: TimeCertainty::Nothing,
            set: clock::now(),
            leapt_ms: 0,
            asking: None,
            warned: false,
        };
        Self { wall, awake: AwakeSince::new(), notes: Arc::new(Mutex::new(notes)) }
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
    fn doubt(&self) {
        let mut notes = self.lock();
        notes.knows = notes.knows.min(TimeCertainty::Doubtful);
    }

    fn knowledge(&self) -> (TimeCertainty, u64) {
        let awake = self.awake.since();
        let mut notes = self.lock();
        if awake > notes.set {
            notes.knows = notes.knows.min(TimeCertainty::Doubtful);
        }
        (notes.knows, notes.leapt_ms)
    }

    /// Returns this node's clocks, as the response to a probe.
    pub(crate) fn tell(&self) -> ProbeAnswer {
        let (certainty, leapt_ms) = self.knowledge();
        let (now, machine) = (self.wall.now(), self.wall.keeper().machine());
        ProbeAnswer { certainty, now, machine, leapt_ms }
    }

    /// Converts a probe response to offsets, compensating for half of the round-trip time `took`.
    pub(crate) fn heard(&self, answer: &ProbeAnswer, took: Duration) -> TimeReport {
        let ProbeAnswer { certainty: knows, now, machine, leapt_ms } = *answer;
        let ours = self.wall.now();
        let way_ms = i64::try_from(took.as_millis() / 2).unwrap_or(0);
        let ahead = |theirs| ahead(theirs, ours).saturating_add(way_ms);
        TimeReport { knows, now: ahead(now), machine: ahead(machine), leapt_ms }
    }

    /// Returns how far the system clock is ahead of the cluster time.
    fn machine(&self) -> i64 {
        ahead(self.wall.keeper().machine(), self.wall.now())
    }

    fn own(&self) -> TimeReport {
        let (knows, leapt_ms) = self.knowledge();
        TimeReport { knows, now: 0, machine: self.machine(), leapt_ms }
    }

    /// Polls the voters and sets this node's clock from their reports. Returns whether the node is
    /// now synchronised. The clock is not set back by more than a second while `acts` returns true,
    /// that is, while the node holds a lease.
    pub(crate) async fn settle(
        &self,
        peers: &Peers,
        leadership: &Leadership,
        acts: impl Fn() -> bool,
    ) -> bool {
        let me = peers.node();
        let voters = &leadership.voters;
        let mut told: Vec<TimeReport> =
            voters.contains(&me).then(|| self.own()).into_iter().collect();
        let others = voters.iter().filter(|node| **node != me);
        let others = others.filter_map(|node| Some((*node, *leadership.members.get(node)?)));
        let mut asked: FuturesUnordered<_> =
            others.map(|(node, address)| ask(peers, node, address)).collect();
        let limit = peers.tuning().lease_renew * 2;
        // One synchronised voter is enough, so stop at the first.
        let answers = async {
            while let Some(answer) = asked.next().await {
                told.extend(answer.map(|(it, _)| it));
                if told.last().is_some_and(|it| it.knows == TimeCertainty::Certain) {
                    break;
                }
            }
        };
        let _late = timeout(limit, answers).await;
        let since = *self.lock().asking.get_or_insert_with(clock::now);
        let last = self.wall.keeper().last();
        let asked = TimePoll {
            voters: voters.len(),
            last: (last.0 > 0).then(|| ahead(last, self.wall.now())),
            is_late: clock::now().saturating_duration_since(since) > PATIENCE,
        };
        let Some(agreed) = agree(&told, asked) else { return false };
        if agreed.by_ms < -OFF_MS && acts() {
            return false;
        }
        self.set(agreed);
        true
    }

    fn set(&self, agreed: AgreedTime) {
        let AgreedTime { by_ms, leapt_ms } = agreed;
        let now = Millis(self.wall.now().0.saturating_add_signed(by_ms));
        self.wall.keeper().set(now, leapt_ms);
        if by_ms.abs() > OFF_MS {
            tracing::warn!(
                event = "clock.adjusted",
                by_ms,
                "stepped this node's clock to the cluster time"
            );
        }
        let mut notes = self.lock();
        if leapt_ms > notes.leapt_ms {
            tracing::warn!(
                event = "clock.stepped",
                leapt_ms,
                "the time has jumped since the last log entry, so retention is extended by \
                 the same amount; if the system clocks are wrong, synchronize them (NTP) and \
                 restart"
            );
        }
        (notes.knows, notes.leapt_ms, notes.asking) = (TimeCertainty::Certain, leapt_ms, None);
        notes.set = clock::now();
    }

    /// Adjusts the clock after a round of probes. A follower tracks the leader, and the leader
    /// slews towards the median system clock.
    pub(crate) fn follow(
        &self,
        leadership: &Leadership,
        heard: &BTreeMap<NodeId, (TimeReport, Duration)>,
    ) {
        let own = self.own();
        if own.knows != TimeCertainty::Certain {
            return;
        }
        self.look_at_machine(own.machine);
        if leadership.is_me {
            let voters: &BTreeSet<NodeId> = &leadership.voters;
            let others = heard.iter().filter(|(node, _)| voters.contains(node));
            let machines = others.map(|(_, (told, _))| told.machine).chain([own.machine]).collect();
            self.wall.keeper().steer(middle(machines).clamp(-SLEW_MS, SLEW_MS));
            return;
        }
        let Some((told, took)) = leadership.leader.and_then(|(leader, _)| heard.get(&leader))
        else {
            return;
        };
        let unsure_ms = i64::try_from(took.as_millis() / 2).unwrap_or(i64::MAX).saturating_add(1);
        match told.now {
            _ if told.knows != TimeCertainty::Certain => {}
            off if off.abs() > OFF_MS => self.doubt(),
            off if off.abs() > unsure_ms => self.wall.keeper().steer(off),
            _ => {}
        }
    }

    fn look_at_machine(&self, off_ms: i64) {
        #[expect(clippy::cast_precision_loss, reason = "far below 2^52")]
        holdline_metrics::clock_offset_seconds().set(off_ms as f64 / 1_000.0);
        let is_off = off_ms.abs() > OFF_MS;
        let mut notes = self.lock();
        if is_off && !notes.warned {
            tracing::warn!(
                event = "clock.skewed",
                off_ms,
                "the system clock is wrong, so the cluster time is used instead: synchronize it (NTP)"
            );
        }
        notes.warned = is_off;
    }

    fn lock(&self) -> MutexGuard<'_, TimeState> {
        self.notes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Probes one node, and returns its clocks and the round-trip time.
pub(crate) async fn ask(
    peers: &Peers,
    node: NodeId,
    address: SocketAddr,
) -> Option<(TimeReport, Duration)> {
    if peers.is_cut(node) {
        return None;
    }
    let mut client = peers.client(address, Lane::Pulse);
    let sent = clock::now();
    let answer = client.probe(peers.envelope(node, ())).await.ok()?;
    let took = clock::now().saturating_duration_since(sent);
    Some((peers.time().heard(answer.get_ref(), took), took))
}

fn ahead(theirs: Millis, ours: Millis) -> i64 {
    let of = |at: Millis| i64::try_from(at.0).unwrap_or(i64::MAX);
    of(theirs).saturating_sub(of(ours))
}

/// The leader's maximum correction per two-second probe round, which is 0.1 %.
const SLEW_MS: i64 = 2;

/// How long to wait for a voter whose clock could settle a disagreement.
const PATIENCE: Duration = Duration::from_secs(2);
