//! Decides on each new call from the offered load and the delay of its shard.
//!
//! [`crate::OverloadController`] reacts within several intervals, and only with a rate. Four rules
//! correct that rate call by call:
//!
//! | rule | effect |
//! |---|---|
//! | `MAX_DELAY` | a shard that is far behind admits no call |
//! | priority | a call that has it passes ahead of the others, and is exempt from `surge` |
//! | `surge` | a sudden rise of the load admits no call while it keeps the shard behind |
//! | `light_load` | a light load passes in addition to the rate |

mod light_load;
mod surge;

use std::time::Duration;

use self::light_load::LightLoad;
use self::surge::Surge;
use crate::{AdmissionGate, GateClosed};

/// How far a shard is behind when it handles a new call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShardDelay {
    /// How long the call has waited.
    pub waited: Duration,
    /// How long commits take. It counts only while calls may be the cause, because rejecting them does
    /// not speed up a slow path or a hung disk.
    pub commits: Duration,
}

/// The new calls that are offered to a node, other than emergency calls.
#[derive(Debug, Default)]
pub struct OfferedLoad {
    light_load: LightLoad,
    surge: Surge,
    size: NodeSize,
    /// When the latest call arrived.
    arrived_ns: u64,
}

impl OfferedLoad {
    /// Counts a new call, and passes it through `gate`. `has_priority` means that other senders
    /// cause the load.
    ///
    /// # Errors
    /// [`GateClosed`] if a rule or the gate rejects the call.
    pub fn enter(
        &mut self,
        now_ns: u64,
        gate: &AdmissionGate,
        delay: ShardDelay,
        has_priority: bool,
    ) -> Result<(), GateClosed> {
        // An overloaded node handles calls more slowly than they arrive, so only the times of arrival
        // show how many are offered.
        let waited_ns = u64::try_from(delay.waited.as_nanos()).unwrap_or(u64::MAX);
        self.arrived_ns = self.arrived_ns.max(now_ns.saturating_sub(waited_ns));
        self.light_load.count(now_ns, self.arrived_ns, self.size);
        self.surge.count(now_ns, self.arrived_ns, self.size);
        let is_limiting = gate.is_limiting();
        let is_loaded = is_limiting || self.light_load.is_heavy(now_ns) || self.is_surge(now_ns);
        let worst = delay.waited.max(delay.commits);
        let delay = if is_loaded { worst } else { delay.waited };
        let is_ahead = has_priority && worst < MAX_DELAY && gate.enter_first(now_ns);
        if !is_ahead {
            let is_light = self.light_load.passes(now_ns, is_limiting, delay, self.size);
            if self.surge.rejects(now_ns, delay) || delay >= MAX_DELAY {
                return Err(gate.reject());
            }
            if is_light {
                gate.admit();
            } else {
                gate.enter(now_ns, false)?;
            }
        }
        self.surge.admitted(delay);
        Ok(())
    }

    /// Returns whether the load has exceeded the usual one within the last second.
    #[must_use]
    pub const fn is_surge(&self, now_ns: u64) -> bool {
        self.surge.is_active(now_ns)
    }

    /// See [`crate::OverloadController::set_round_trip`].
    pub const fn set_round_trip(&mut self, farthest: Duration) {
        self.surge.distance = farthest.saturating_mul(3);
    }

    /// Sets how many cores the node may use. With a small CPU limit, fewer calls are a light load.
    pub const fn set_cores(&mut self, cores: f64) {
        self.size = NodeSize { cores };
    }
}

/// Scales the rates and bursts that a node admits although it is behind.
#[derive(Clone, Copy, Debug)]
struct NodeSize {
    cores: f64,
}

impl Default for NodeSize {
    fn default() -> Self {
        Self { cores: FULL_CORES }
    }
}

impl NodeSize {
    #[expect(clippy::float_arithmetic, reason = "no other node must agree with the result")]
    fn scale(self, calls: f64) -> f64 {
        calls * (self.cores / FULL_CORES).clamp(LEAST_SHARE, 1.0)
    }
}

/// A slow machine needs this many cores to serve the full rates, while the other nodes admit as much.
const FULL_CORES: f64 = 0.5;

/// Even the smallest node admits this share of them, so that it rejects no ordinary burst.
const LEAST_SHARE: f64 = 0.2;

/// The delay at which new calls are rejected whatever their rate. It bounds the backlog while the rate
/// is still too high, or if the node cannot serve even the lowest one. A stall of 1 s stays below it.
const MAX_DELAY: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_commits_count_only_while_calls_are_limited_or_many_are_offered() {
        let slow_commits = ShardDelay { commits: MAX_DELAY, ..ShardDelay::default() };
        for (rate, offered, is_admitted) in
            [(None, 50, true), (Some(1), 0, false), (None, 1_000, false)]
        {
            let gate = AdmissionGate::new(1, 0);
            gate.set(rate);
            let mut load = OfferedLoad::default();
            for _ in 0..offered {
                assert_eq!(load.enter(0, &gate, ShardDelay::default(), false), Ok(()));
            }
            let entered = load.enter(0, &gate, slow_commits, false);
            assert_eq!(entered.is_ok(), is_admitted, "{rate:?}, {offered} calls");
        }
    }

    #[test]
    fn a_step_is_measured_by_the_arrivals_although_the_node_handles_fewer_calls() {
        let gate = AdmissionGate::new(1, 0);
        let mut load = OfferedLoad::default();
        // Calls arrive at 500 CPS, and the node handles 100 a second.
        let first_rejected = (0..1_000_u64).find(|call| {
            let delay =
                ShardDelay { waited: Duration::from_millis(call * 8), commits: Duration::ZERO };
            load.enter(call * 10_000_000, &gate, delay, false).is_err()
        });
        assert!(first_rejected.is_some_and(|call| call < 180), "{first_rejected:?}");
    }

    #[test]
    fn a_light_load_is_smaller_on_a_node_with_a_small_cpu_limit() {
        let slow_commits = ShardDelay { commits: Duration::from_secs(1), ..ShardDelay::default() };
        // Returns how many calls of ten seconds are admitted, while the controller allows next to none.
        let admitted = |cores, cps: u64| {
            let gate = AdmissionGate::new(1, 0);
            gate.set(Some(1));
            let mut load = OfferedLoad::default();
            load.set_cores(cores);
            let times_ns = (0..10 * cps).map(|call| call * 1_000_000_000 / cps);
            times_ns
                .filter(|now_ns| load.enter(*now_ns, &gate, slow_commits, false).is_ok())
                .count()
        };
        assert_eq!([admitted(0.5, 50), admitted(0.16, 15), admitted(0.01, 10)], [500, 150, 100]);
        assert_eq!(admitted(64.0, 200), admitted(0.5, 200));
        assert!(admitted(0.16, 50) < 100, "{}", admitted(0.16, 50));
    }

    #[test]
    fn the_wait_of_a_call_counts_without_any_load() {
        let waited = ShardDelay { waited: MAX_DELAY, ..ShardDelay::default() };
        for has_priority in [false, true] {
            let gate = AdmissionGate::new(1, 0);
            assert!(OfferedLoad::default().enter(0, &gate, waited, has_priority).is_err());
        }
    }

    #[test]
    fn a_call_with_priority_passes_when_a_flood_has_used_up_the_rate() {
        let gate = AdmissionGate::new(1, 0);
        gate.set(Some(10));
        let mut load = OfferedLoad::default();
        let mut enters =
            |has_priority| load.enter(0, &gate, ShardDelay::default(), has_priority).is_ok();
        assert!((0..1_000).filter(|_| enters(false)).count() < 1_000);
        assert_eq!([enters(false), enters(true)], [false, true]);
    }
}
