//! The cluster's time: the one clock by which all nodes stamp commands.
//!
//! Two nodes stamp one call: its answer here, its end there. So a node's own clock, which may be wrong, is only where
//! the cluster's time begins. Each node tells with every answer to a probe what it knows of it. A node that has
//! started, has stood still, or finds itself a second off, asks the others first, and gets no lease before
//! it knows ([`agree`]). From then on it follows the leader; the leader goes on with what it followed, and leads all slowly
//! to the middle one of the machines' clocks.
//!
//! Invariant: a node that holds a lease stamps by the cluster's time, whatever its machine's clock shows.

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

/// What this node knows of the cluster's time. Clones share it. A field lock.
#[derive(Clone, Debug)]
pub(crate) struct ClusterTime {
    wall: WallClock,
    awake: AwakeSince,
    notes: Arc<Mutex<TimeState>>,
}

#[derive(Debug)]
struct TimeState {
    knows: TimeCertainty,
    /// When it was last set.
    set: Instant,
    leapt_ms: u64,
    /// Since when it is asked for in vain.
    asking: Option<Instant>,
    /// It was said that the machine's clock is wrong.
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

    /// Since when this machine has run without a gap.
    pub(crate) fn awake_since(&self) -> Instant {
        self.awake.since()
    }

    /// Whether this node follows the cluster's time.
    pub(crate) fn is_known(&self) -> bool {
        self.knowledge().0 == TimeCertainty::Certain
    }

    /// It may have stood still without noticing.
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

    /// Says on an answer what is known here.
    pub(crate) fn tell(&self) -> ProbeAnswer {
        let (certainty, leapt_ms) = self.knowledge();
        let (now, machine) = (self.wall.now(), self.wall.keeper().machine());
        ProbeAnswer { certainty, now, machine, leapt_ms }
    }

    /// What an answer says that took so long.
    pub(crate) fn heard(&self, answer: &ProbeAnswer, took: Duration) -> TimeReport {
        let ProbeAnswer { certainty: knows, now, machine, leapt_ms } = *answer;
        let ours = self.wall.now();
        let way_ms = i64::try_from(took.as_millis() / 2).unwrap_or(0);
        let ahead = |theirs| ahead(theirs, ours).saturating_add(way_ms);
        TimeReport { knows, now: ahead(now), machine: ahead(machine), leapt_ms }
    }

    /// How far the machine's clock is ahead of the cluster's.
    fn machine(&self) -> i64 {
        ahead(self.wall.keeper().machine(), self.wall.now())
    }

    fn own(&self) -> TimeReport {
        let (knows, leapt_ms) = self.knowledge();
        TimeReport { knows, now: 0, machine: self.machine(), leapt_ms }
    }

    /// Asks the others for the time, and sets this node's clock by what they say; whether it is known then. It goes
    /// back only while the node acts for nothing.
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
        // Whoever follows the cluster's time is believed at once.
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
                "this node's clock was set by the cluster's"
            );
        }
        let mut notes = self.lock();
        if leapt_ms > notes.leapt_ms {
            tracing::warn!(
                event = "clock.stepped",
                leapt_ms,
                "time has leapt since the last entry: nothing old is removed for as much longer; if the machines' clocks are wrong, set them (NTP) and restart"
            );
        }
        (notes.knows, notes.leapt_ms, notes.asking) = (TimeCertainty::Certain, leapt_ms, None);
        notes.set = clock::now();
    }

    /// Follows the leader; a leader leads all slowly to what their machines show.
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
                "this machine's clock is wrong, and the cluster's time is used: set it (NTP)"
            );
        }
        notes.warned = is_off;
    }

    fn lock(&self) -> MutexGuard<'_, TimeState> {
        self.notes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Asks one node for the time; with how long that took.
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

/// By how much a leader corrects the cluster's time every two seconds: a thousandth.
const SLEW_MS: i64 = 2;

/// How long a voter is waited for whose clock could decide between others.
const PATIENCE: Duration = Duration::from_secs(2);
