//! Overload control: computes the CPS that a saturated node accepts. This is local control by the
//! receiver, with explicit rejection, in the terms of RFC 6357.
//!
//! **Signal.** The controller measures delay rather than utilization. As in `CoDel` (RFC 8289), it
//! uses the *minimum* delay in each interval: a queue that drains once per interval only absorbs
//! bursts, while one that never drains is a standing queue. It observes the shard, dispatcher and
//! kernel queues, dropped messages, timer lag and commit latency. Commit latency depends on the
//! distance between voters, so only its excess over the best observed value counts.
//!
//! **Control.** The output is an absolute rate rather than a fraction of the offered load, so it
//! stays correct when the load grows further. It starts from the rate at which admissions actually
//! commit. It decreases multiplicatively, no more often than the effect can be observed, and
//! increases in small steps while calls are being rejected. After a period without rejections the
//! limit is removed.
//!
//! **Stalls.** A node or a leader that stops for a moment leaves a backlog, but has not lost capacity.
//! Limiting therefore starts only once that backlog has had time to drain. Further stalls do not
//! extend this time while the delays stay high, because overload causes stalls too.
//!
//! Messages of active calls are never rejected. Their cost only lowers the rate of new calls.

use crate::GateCounts;

/// A minimum timer lag above this value indicates CPU saturation.
const LAG_TARGET_NS: u64 = 50_000_000;

/// Thresholds and step sizes of an [`OverloadController`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OverloadOptions {
    /// A minimum queue delay above this value indicates a standing queue.
    pub queue_target_ns: u64,
    /// A minimum commit latency that exceeds the baseline by more than this value indicates that
    /// the cluster or its disks are saturated.
    pub commit_target_ns: u64,
    /// Fraction of the rate kept after a decrease when the backlog is small, in thousandths.
    pub decrease_permille: u64,
    /// Relative increase of the rate per interval, in thousandths.
    pub increase_permille: u64,
    /// Lower bound of the rate, in CPS.
    pub floor_per_second: u64,
    /// Time after a decrease, and after the backlog has drained, until its effect is observable.
    pub settle_ns: u64,
    /// Time without rejections after which the limit is removed.
    pub calm_ns: u64,
}

impl Default for OverloadOptions {
    fn default() -> Self {
        Self {
            queue_target_ns: 20_000_000,
            commit_target_ns: 60_000_000,
            decrease_permille: 900,
            increase_permille: 10,
            floor_per_second: 10,
            settle_ns: 300_000_000,
            calm_ns: 3_000_000_000,
        }
    }
}

/// The minimum delays observed in one interval. A delay without samples is 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MinDelays {
    /// Queue delay: the largest of the minimums of all queues, including the kernel's.
    pub queue_ns: u64,
    /// Messages dropped because a queue was full.
    pub dropped: u64,
    /// Timer lag.
    pub lag_ns: u64,
    /// Time from a proposal to its reply.
    pub commit_ns: u64,
    /// Admissions that were decided in the interval.
    pub decided: u64,
    /// How long the node did not run, or waited for commits without getting any.
    pub stalled_ns: u64,
}

impl MinDelays {
    /// Returns the minimum of each value over two intervals, ignoring a commit latency without
    /// samples.
    fn least(self, other: Self) -> Self {
        let commit_ns = match self.commit_ns.min(other.commit_ns) {
            0 => self.commit_ns.max(other.commit_ns),
            least => least,
        };
        Self {
            queue_ns: self.queue_ns.min(other.queue_ns),
            dropped: self.dropped.min(other.dropped),
            lag_ns: self.lag_ns.min(other.lag_ns),
            commit_ns,
            decided: self.decided.min(other.decided),
            stalled_ns: self.stalled_ns.min(other.stalled_ns),
        }
    }
}

/// The controller's output, to be applied to the admission gate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OverloadState {
    /// All new calls are admitted.
    Open,
    /// New calls are limited to this rate.
    Limited { per_second: u64 },
}

/// The overload controller. The caller feeds it one sample per interval and applies the result.
#[derive(Clone, Debug)]
pub struct OverloadController {
    options: OverloadOptions,
    state: OverloadState,
    /// Decided admissions per second in recent intervals, in thousandths. The maximum estimates
    /// capacity, because a brief stall is no evidence of lower capacity.
    decided: [u64; MEMORY],
    /// Baseline commit latency: the best recently observed.
    base_ns: u64,
    /// Commit latency that was found to be independent of the admitted rate, or 0.
    usual_ns: u64,
    /// See [`Self::set_round_trip`].
    distance_ns: u64,
    /// The rate that last caused overload.
    overload_rate: u64,
    /// Whether the rate has increased since the last decrease.
    has_risen: bool,
    /// The delay observed at the last decrease.
    waited_ns: u64,
    /// The minimum delays since the last decrease, and the highest commit latency of those
    /// intervals.
    since: Option<(MinDelays, u64)>,
    /// Commit latency before the last decrease.
    commit_before_ns: u64,
    /// Consecutive decreases that had no effect.
    ineffective: u32,
    last: Option<(u64, GateCounts)>,
    /// Consecutive intervals with a delay above its target.
    over: u32,
    /// The length of the stall that preceded those intervals.
    stall_ns: u64,
    /// Time by which the backlog of the last stall should have drained.
    drained_at_ns: u64,
    /// Time at which the effect of the last decrease becomes observable.
    settled_at_ns: u64,
    rejected_at_ns: u64,
}

impl OverloadController {
    /// Creates a controller in the open state.
    #[must_use]
    pub const fn new(options: OverloadOptions) -> Self {
        let state = OverloadState::Open;
        Self {
            options,
            state,
            decided: [0; MEMORY],
            base_ns: 0,
            usual_ns: 0,
            distance_ns: 0,
            overload_rate: 0,
            has_risen: true,
            waited_ns: 0,
            since: None,
            commit_before_ns: 0,
            ineffective: 0,
            last: None,
            over: 0,
            stall_ns: 0,
            drained_at_ns: 0,
            settled_at_ns: 0,
            rejected_at_ns: 0,
        }
    }

    /// Sets the round-trip time to the farthest member. When a site is lost or another node leads,
    /// commits take a different path, which is no sign of load. That path goes to the leader and on to
    /// another voter, so it is at most three times as long.
    pub const fn set_round_trip(&mut self, farthest_ns: u64) {
        self.distance_ns = farthest_ns.saturating_mul(3);
    }

    /// Returns the current output.
    #[must_use]
    pub const fn state(&self) -> OverloadState {
        self.state
    }

    /// Returns true if a delay is above its target or messages were dropped.
    #[must_use]
    pub fn is_over(&self, load: MinDelays) -> bool {
        load.dropped > 0
            || load.queue_ns > self.options.queue_target_ns
            || load.lag_ns > LAG_TARGET_NS
            || self.excess_ns(load) > self.options.commit_target_ns
    }

    /// Returns the commit latency above the baseline.
    fn excess_ns(&self, load: MinDelays) -> u64 {
        load.commit_ns.saturating_sub(self.base_ns.max(self.usual_ns).max(self.distance_ns))
    }

    /// Processes the sample of one interval, with the gate's `counts`, and returns the new output.
    /// The default options assume intervals of 50 to 200 ms.
    pub fn interval(&mut self, now_ns: u64, load: MinDelays, counts: GateCounts) -> OverloadState {
        let Some((before_ns, before)) = self.last.replace((now_ns, counts)) else {
            return self.state;
        };
        let span_ns = now_ns.saturating_sub(before_ns).max(1);
        self.decided.rotate_right(1);
        self.decided[0] = per_second_milli(load.decided, span_ns);
        self.learn(load.commit_ns);
        let rejected = counts.rejected > before.rejected;
        if rejected {
            self.rejected_at_ns = now_ns;
        }
        if self.over == 0 && load.stalled_ns > 0 {
            self.stall_ns = self.stall_ns.saturating_add(load.stalled_ns).min(MAX_STALL_NS);
            self.drained_at_ns = self.drained_at_ns.max(now_ns + self.stall_ns * DRAIN_PER_STALL);
        }
        if self.is_over(load) {
            self.over = self.over.saturating_add(1);
        } else if load.stalled_ns == 0 {
            self.over = 0;
            self.stall_ns = 0;
        } else if self.over > 0 {
            // A starved cluster commits in bursts. The pauses between them are no sign of health.
            return self.state;
        }
        self.since = match self.since {
            _ if self.over == 0 && self.state == OverloadState::Open => None,
            Some((least, most_ns)) => Some((least.least(load), most_ns.max(load.commit_ns))),
            None => Some((load, load.commit_ns)),
        };
        self.state = if self.over > 0 {
            self.decreased(now_ns, load)
        } else {
            self.relaxed(now_ns, rejected)
        };
        self.state
    }

    /// Tracks the baseline commit latency. It decays slowly, because a new leader or disk changes
    /// it.
    fn learn(&mut self, commit_ns: u64) {
        if commit_ns == 0 {
            return;
        }
        let forgotten = self.usual_ns.saturating_sub(self.usual_ns / FORGET + 1);
        self.usual_ns = self.usual_ns.min(commit_ns).max(forgotten);
        let older = self.base_ns.saturating_add(self.base_ns / FORGET + 1);
        self.base_ns = if self.base_ns == 0 || commit_ns < older { commit_ns } else { older };
    }

    fn decreased(&mut self, now_ns: u64, load: MinDelays) -> OverloadState {
        let decided = self.decided_per_s();
        let (from, most_permille) = match self.state {
            // A few slow intervals may be caused by another process.
            OverloadState::Open if self.over < ONSET_INTERVALS => return self.state,
            OverloadState::Open if now_ns < self.drained_at_ns => return self.state,
            // Cut deeply at first: admitted calls cause further commits that are not yet visible.
            OverloadState::Open => (decided, FIRST_PERMILLE),
            // The backlog from before the last decrease must drain before its effect can be seen.
            OverloadState::Limited { .. } if now_ns < self.settled_at_ns => return self.state,
            OverloadState::Limited { per_second } => {
                (per_second.min(decided.max(1)), self.options.decrease_permille)
            }
        };
        let waits_ns = load.queue_ns.max(self.excess_ns(load)).max(load.lag_ns);
        let waited_ns = std::mem::replace(&mut self.waited_ns, waits_ns);
        self.rejected_at_ns = now_ns;
        if !self.has_risen && waits_ns < waited_ns / 10 * 9 && load.dropped == 0 {
            // The backlog is shrinking, so the last decrease was sufficient.
            self.settled_at_ns = now_ns.saturating_add(self.options.settle_ns);
            return self.state;
        }
        self.settled_at_ns = now_ns.saturating_add(self.options.settle_ns).saturating_add(waits_ns);
        if let Some((least, most_ns)) = self.since.take()
            && self.is_ineffective(least)
        {
            self.usual_ns = most_ns;
            self.has_risen = true;
            // Undo the decreases. If they have been undone already, no rate is known to be too high.
            return match std::mem::replace(&mut self.overload_rate, u64::MAX) {
                u64::MAX => OverloadState::Open,
                before => OverloadState::Limited { per_second: before.max(from) },
            };
        }
        if self.has_risen {
            // Record only the first decrease. Later ones reflect the backlog, not the capacity.
            self.overload_rate = from;
        }
        self.has_risen = false;
        // Decrease further in proportion to the backlog, so that it drains.
        let drain = 1000_u64.saturating_sub(waits_ns / (DRAIN_NS / 1000));
        let permille = drain.clamp(LEAST_PERMILLE, most_permille);
        let left = from.saturating_mul(permille) / 1000;
        OverloadState::Limited { per_second: left.max(self.options.floor_per_second) }
    }

    /// Returns the highest rate of decided admissions in the recent intervals.
    fn decided_per_s(&self) -> u64 {
        self.decided.iter().copied().max().unwrap_or(0) / 1000
    }

    /// Returns true if several decreases have left commit latency unchanged, which means that calls
    /// are not its cause. Minimum delays are compared, because a single commit may need two syncs
    /// instead of one and a single interval may be disturbed by another process.
    fn is_ineffective(&mut self, least: MinDelays) -> bool {
        let before_ns = std::mem::replace(&mut self.commit_before_ns, least.commit_ns);
        let only_commits = least.queue_ns <= self.options.queue_target_ns
            && least.lag_ns <= LAG_TARGET_NS
            && least.dropped == 0;
        let is_same =
            least.commit_ns.abs_diff(before_ns) < before_ns.saturating_sub(self.base_ns) / 4;
        self.ineffective =
            if only_commits && is_same { self.ineffective.saturating_add(1) } else { 0 };
        self.ineffective >= MAX_INEFFECTIVE
    }

    fn relaxed(&mut self, now_ns: u64, rejected: bool) -> OverloadState {
        let OverloadState::Limited { per_second } = self.state else { return self.state };
        if now_ns.saturating_sub(self.rejected_at_ns) >= self.options.calm_ns {
            self.has_risen = true;
            return OverloadState::Open;
        }
        // Raise the limit only while it is reached; an unused limit is no evidence for a higher
        // one.
        if !rejected || per_second > self.decided_per_s().saturating_mul(2) {
            return self.state;
        }
        self.has_risen = true;
        let permille = match per_second < self.overload_rate / 10 * 9 {
            // Recover quickly while far below the rate that caused overload.
            true => self.options.increase_permille.saturating_mul(FAST),
            false => self.options.increase_permille,
        };
        let step = per_second.saturating_mul(permille) / 1000;
        OverloadState::Limited { per_second: per_second.saturating_add(step.max(1)) }
    }
}

fn per_second_milli(count: u64, span_ns: u64) -> u64 {
    let scaled = u128::from(count) * 1_000_000_000_000 / u128::from(span_ns.max(1));
    u64::try_from(scaled).unwrap_or(u64::MAX)
}

/// The baseline commit latency grows by 1/`FORGET` of itself per interval.
const FORGET: u64 = 1_000;

/// Multiplier for the increase while the rate is far below the last overload rate.
const FAST: u64 = 10;

/// Number of intervals used to estimate capacity.
const MEMORY: usize = 10;

/// Target time to drain the backlog.
const DRAIN_NS: u64 = 2_000_000_000;

/// Maximum fraction of the rate kept by the first decrease, in thousandths.
const FIRST_PERMILLE: u64 = 600;

/// Minimum fraction of the rate kept by any decrease, in thousandths.
const LEAST_PERMILLE: u64 = 500;

/// Consecutive decreases without effect after which the latency is accepted as normal.
const MAX_INEFFECTIVE: u32 = 4;

/// Consecutive overloaded intervals before limiting starts.
const ONSET_INTERVALS: u32 = 4;

/// The longest stall that counts. A longer one costs the node its lease.
const MAX_STALL_NS: u64 = 1_500_000_000;

/// The time to drain the backlog of a stall, as a multiple of its length. It suffices for a node that
/// uses three quarters of its capacity.
const DRAIN_PER_STALL: u64 = 3;

#[cfg(test)]
mod tests;
