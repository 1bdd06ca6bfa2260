//! The cluster time: the clock that all nodes use to timestamp commands, and its offset from UTC.
//!
//! One node may record a call's answer and another its end, so durations need a shared clock that
//! no system clock can step. Every probe response carries the responder's clocks. A node that has
//! just started, has been paused, or is more than a second off synchronises with the voters
//! ([`agree`]), and gets no lease until it has. It then tracks the leader. The leader keeps UTC
//! equal to the system clocks of a quorum: it slews away a small difference, and adds a large one
//! to the offset.
//!
//! Invariant: a node that holds a lease uses the cluster time, whatever its system clock shows.
//!
//! Invariant: correcting UTC does not step the cluster clock.

mod agree;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use agree::{OFF_MS, agree, system_time};
use holdline_model::{ClockReading, Millis, NodeId, UtcOffset};
use parking_lot::Mutex;

use crate::clock::{self, AwakeSince};
use crate::leadership::Leadership;
use crate::options::WallClock;
use crate::wire::{ProbeResponse, TimeCertainty};

pub use agree::CLOCK_SAVE_INTERVAL;

/// Another node's clocks, and when they were read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimeReport {
    pub(crate) response: ProbeResponse,
    pub(crate) at: Instant,
}

impl TimeReport {
    /// Returns what the node would report now.
    fn current(self) -> ProbeResponse {
        let ProbeResponse { clock, machine, .. } = self.response;
        let age_ms = Millis::from(clock::now().saturating_duration_since(self.at)).0;
        let clock = ClockReading { now: clock.now.plus_ms(age_ms), ..clock };
        ProbeResponse { clock, machine: machine.plus_ms(age_ms), ..self.response }
    }
}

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
    /// Since when a majority has been reporting without an agreement.
    unsynced_since: Option<Instant>,
    /// The wrong system clock has already been logged.
    warned: bool,
}

impl ClusterTime {
    pub(crate) fn new(wall: WallClock) -> Self {
        let state = TimeState {
            certainty: TimeCertainty::Unknown,
            set: clock::now(),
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
        self.certainty() == TimeCertainty::Certain
    }

    /// Returns the cluster time, or `None` if this node is not synchronised with it.
    pub(crate) fn now(&self) -> Option<Millis> {
        // Read first, so that a pause just before the reading is noticed.
        let now = self.wall.timekeeper().read().now;
        self.is_known().then_some(now)
    }

    /// Forces a resynchronisation, because this node may have been paused without noticing.
    fn mark_suspect(&self) {
        let mut state = self.state.lock();
        state.certainty = state.certainty.min(TimeCertainty::Suspect);
    }

    fn certainty(&self) -> TimeCertainty {
        let awake = self.awake.since();
        let mut state = self.state.lock();
        if awake > state.set {
            state.certainty = state.certainty.min(TimeCertainty::Suspect);
        }
        state.certainty
    }

    /// Returns this node's clocks, as the response to a probe.
    pub(crate) fn probe_response(&self) -> ProbeResponse {
        let keeper = self.wall.timekeeper();
        let certainty = self.certainty();
        let clock = keeper.read();
        let machine = keeper.machine();
        let saved_skew_ms = keeper.saved_skew_ms();
        ProbeResponse { certainty, clock, machine, saved: keeper.saved(), saved_skew_ms }
    }

    /// Sets this node's clock from the reports of the other voters. Returns whether the node is now
    /// synchronized. The clock is not moved backwards by more than a second while `acts` returns
    /// true, that is, while the node holds a lease.
    pub(crate) fn settle(
        &self,
        me: NodeId,
        voters: &BTreeSet<NodeId>,
        reports: &[TimeReport],
        acts: impl Fn() -> bool,
    ) -> bool {
        let own = self.probe_response();
        let reported = reports.iter().map(|report| report.current());
        let reported: Vec<_> = reported.chain(voters.contains(&me).then_some(own)).collect();
        let is_late = self.has_waited(reported.len() * 2 > voters.len());
        let Some(agreed) = agree(&reported, voters.len(), is_late) else { return false };
        if own.clock.now.since(agreed.now) > OFF_MS && acts() {
            return false;
        }
        self.wall.timekeeper().set(agreed);
        let by_ms = ahead(agreed.utc(), own.clock.utc());
        if by_ms.unsigned_abs() > OFF_MS {
            tracing::warn!(
                event = "clock.adjusted",
                by_ms,
                "stepped this node's clock to the cluster time"
            );
        }
        let mut state = self.state.lock();
        state.certainty = TimeCertainty::Certain;
        state.set = clock::now();
        state.unsynced_since = None;
        true
    }

    /// Returns whether a majority has been reporting for so long that the other voters are not
    /// worth waiting for.
    fn has_waited(&self, has_majority: bool) -> bool {
        let mut state = self.state.lock();
        let now = clock::now();
        state.unsynced_since = has_majority.then(|| state.unsynced_since.unwrap_or(now));
        state.unsynced_since.is_some_and(|at| now.saturating_duration_since(at) > VOTER_TIMEOUT)
    }

    /// Adjusts the clock after a round of probes. A follower tracks the leader, and the leader
    /// tracks the system clocks.
    pub(crate) fn follow(
        &self,
        leadership: &Leadership,
        reports: &BTreeMap<NodeId, (TimeReport, Duration)>,
    ) {
        let own = self.probe_response();
        if own.certainty != TimeCertainty::Certain {
            return;
        }
        // A report from before a pause would be behind by the length of the pause.
        if reports.values().any(|(report, _)| report.at < self.awake.since()) {
            return;
        }
        self.check_system_clock(ahead(own.machine, own.clock.utc()));
        if leadership.is_me {
            let others = reports.iter().filter(|(node, _)| leadership.voters.contains(node));
            let all: Vec<_> = others.map(|(_, report)| report.0.current()).chain([own]).collect();
            if let Some(utc) = system_time(&all, leadership.voters.len()) {
                self.correct(own.clock, utc);
            }
            return;
        }
        let Some((report, took)) =
            leadership.leader.as_ref().and_then(|(leader, _)| reports.get(leader))
        else {
            return;
        };
        let ProbeResponse { certainty, clock, .. } = report.current();
        let off_ms = ahead(clock.now, own.clock.now);
        if certainty != TimeCertainty::Certain {
            return;
        }
        if off_ms.unsigned_abs() > OFF_MS {
            return self.mark_suspect();
        }
        self.wall.timekeeper().set_offset(clock.offset);
        if off_ms.unsigned_abs() > Millis::from(*took / 2).0 + 1 {
            self.wall.timekeeper().steer(off_ms);
        }
    }

    /// Moves the leader's time `clock` towards `utc`, the time of a quorum's system clocks.
    fn correct(&self, clock: ClockReading, utc: Millis) {
        let by_ms = ahead(utc, clock.utc());
        if by_ms.unsigned_abs() <= OFF_MS {
            return self.wall.timekeeper().steer(by_ms.clamp(-SLEW_MS, SLEW_MS));
        }
        self.wall.timekeeper().set_offset(UtcOffset::between(clock.now, utc));
        tracing::warn!(
            event = "clock.stepped",
            by_ms,
            "the system clocks of a quorum were stepped, and the dates of new records follow them"
        );
    }

    fn check_system_clock(&self, off_ms: i64) {
        #[expect(clippy::cast_precision_loss, reason = "far below 2^52")]
        holdline_metrics::clock_offset_seconds().set(off_ms as f64 / 1_000.0);
        let is_off = off_ms.unsigned_abs() > OFF_MS;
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

fn ahead(theirs: Millis, ours: Millis) -> i64 {
    let of = |at: Millis| i64::try_from(at.0).unwrap_or(i64::MAX);
    of(theirs).saturating_sub(of(ours))
}

/// The leader's maximum correction per two-second probe round, which is 0.1 %.
const SLEW_MS: i64 = 2;

/// How long to wait for a voter whose clock could settle a disagreement.
const VOTER_TIMEOUT: Duration = Duration::from_secs(2);
