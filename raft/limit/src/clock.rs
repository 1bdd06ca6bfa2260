//! The logical clock that refills the buckets. It is driven by the timestamps in log entries.
//!
//! Each entry carries the time of the node that proposed it. Apply cannot rely on the nodes' clocks
//! agreeing, so each node has a *timeline*: the logical time at which the node was first seen, plus
//! the time that its own clock has counted since. The logical clock follows the timeline that is
//! furthest ahead.
//!
//! - Nodes normally share the cluster clock. A node that needs a timeline therefore copies that of
//!   a node whose latest timestamp is within [`limits::LIMIT_STEP_MS`] of its own.
//! - Otherwise the first timestamp of a node, or the first after its restart, does not advance the
//!   clock. It only anchors the node's timeline. A takeover therefore creates no tokens.
//! - That first entry may have been delayed, which would put the timeline ahead by the same amount.
//!   If other nodes are known, the new node is therefore *on probation* for one second: its
//!   timeline does not move the clock, and is corrected if a later entry from another node shows
//!   that it is ahead. If no other node proposes anything, that second is added when the probation
//!   ends.
//! - A timestamp that would advance the clock by more than [`limits::LIMIT_STEP_MS`] means that the
//!   node's clock was stepped forward. It is ignored, and the timeline is anchored again. Real gaps
//!   are never that large, because the leader proposes a tick every [`limits::LIMIT_TICK_MS`] while
//!   any bucket is not full. A step loses at most the time since the previous entry.
//! - A timestamp far behind the node's previous one means that its clock was stepped backward, and
//!   the timeline is anchored again. One that is slightly behind belongs to a delayed entry and is
//!   ignored.
//! - A slow clock falls behind the others. To keep time moving when the faster nodes are gone, a
//!   timeline that has lagged for a whole minute is moved forward by its smallest lag in that
//!   minute.
//!
//! Invariant: the clock never goes backward, and never advances faster than the fastest node clock,
//! except for clock steps and offsets smaller than [`limits::LIMIT_STEP_MS`].

use std::collections::BTreeMap;

use holdline_model::{Millis, NodeId, limits};
use serde::{Deserialize, Serialize};

/// The logical time and the timeline of every node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitClock {
    now_ms: u64,
    timelines: BTreeMap<NodeId, NodeClock>,
}

/// One node's timeline: the mapping from its clock to the logical clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct NodeClock {
    /// The node's latest timestamp.
    stamp: u64,
    /// The logical time that corresponds to `stamp`.
    at_ms: u64,
    /// The start of the current one-minute lag window, on the node's clock.
    minute: u64,
    /// The smallest lag behind the logical clock in the current window.
    behind_ms: u64,
    /// The timestamp at which the node's probation ends, or 0 if it has ended.
    probation_until: u64,
}

impl LimitClock {
    /// Returns the logical time, in milliseconds since the limits were first set.
    #[must_use]
    pub const fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Processes a timestamp from `node`. Returns the milliseconds by which the clock advanced.
    pub fn advance(&mut self, node: NodeId, stamp: Millis) -> u64 {
        let now_ms = self.now_ms;
        let stamp = stamp.0;
        let anchored = self.timeline_for(node, stamp);
        let timeline = self.timelines.entry(node).or_insert(anchored);
        *timeline = anchored;
        if stamp <= timeline.stamp {
            return 0;
        }
        let target = timeline.at_ms.saturating_add(stamp - timeline.stamp);
        timeline.advance_to(stamp, target, now_ms);
        if stamp < timeline.probation_until {
            return 0;
        }
        timeline.probation_until = 0;
        self.now_ms = now_ms.max(target);
        self.correct_probation_timelines();
        self.now_ms - now_ms
    }

    /// Returns the timeline on which a timestamp of `node` lies: its own, that of a node with the
    /// same clock, or a new one.
    fn timeline_for(&self, node: NodeId, stamp: u64) -> NodeClock {
        let fits = |timeline: &&NodeClock| timeline.fits(stamp, self.now_ms);
        let is_near =
            |timeline: &&NodeClock| timeline.stamp.abs_diff(stamp) <= limits::LIMIT_STEP_MS;
        let shared =
            || self.timelines.values().filter(is_near).max_by_key(|timeline| timeline.at_ms);
        let own = self.timelines.get(&node);
        match own.filter(fits).or_else(|| shared().filter(fits)) {
            Some(timeline) => *timeline,
            None if own.is_some() || self.timelines.is_empty() => {
                NodeClock::begin(stamp, self.now_ms)
            }
            None => NodeClock::on_probation(stamp, self.now_ms),
        }
    }

    /// Returns the age in milliseconds of an entry that `node` proposed at `stamp`, or 0 if the
    /// node is unknown.
    #[must_use]
    pub fn late_ms(&self, node: NodeId, stamp: Millis) -> u64 {
        let Some(timeline) = self.timelines.get(&node) else { return 0 };
        let since = self.now_ms.saturating_add(timeline.stamp);
        since.saturating_sub(timeline.at_ms.saturating_add(stamp.0))
    }

    /// Corrects the timelines of nodes on probation. Their entries preceded the current one, so
    /// they cannot be ahead of it.
    fn correct_probation_timelines(&mut self) {
        for timeline in self.timelines.values_mut().filter(|timeline| timeline.probation_until > 0)
        {
            timeline.at_ms = timeline.at_ms.min(self.now_ms);
        }
    }

    /// Drops the timeline of a node that has restarted, since its clock may have changed.
    pub fn forget(&mut self, node: NodeId) {
        self.timelines.remove(&node);
    }
}

impl NodeClock {
    const fn begin(stamp: u64, now_ms: u64) -> Self {
        Self { stamp, at_ms: now_ms, minute: stamp, behind_ms: u64::MAX, probation_until: 0 }
    }

    const fn on_probation(stamp: u64, now_ms: u64) -> Self {
        Self { probation_until: stamp.saturating_add(PROBATION_MS), ..Self::begin(stamp, now_ms) }
    }

    /// Returns whether a timestamp continues this timeline without a step.
    const fn fits(&self, stamp: u64, now_ms: u64) -> bool {
        match stamp.checked_sub(self.stamp) {
            Some(ms) => {
                self.at_ms.saturating_add(ms).saturating_sub(now_ms) <= limits::LIMIT_STEP_MS
            }
            None => self.stamp - stamp <= limits::LIMIT_STEP_MS,
        }
    }

    fn advance_to(&mut self, stamp: u64, target: u64, now_ms: u64) {
        self.stamp = stamp;
        self.at_ms = target;
        self.behind_ms = self.behind_ms.min(now_ms.saturating_sub(target));
        if stamp.saturating_sub(self.minute) < MINUTE_MS {
            return;
        }
        if self.behind_ms > TOLERATED_MS {
            self.at_ms = self.at_ms.saturating_add(self.behind_ms);
        }
        self.minute = stamp;
        self.behind_ms = u64::MAX;
    }
}

/// How long a timeline must lag before it is moved forward.
const MINUTE_MS: u64 = 60_000;

/// How long a new node does not move the clock. This is the tick interval, so the leader proposes
/// at least one entry in that time.
const PROBATION_MS: u64 = limits::LIMIT_TICK_MS;

/// A lag up to this is attributed to network delay and is not corrected.
const TOLERATED_MS: u64 = 250;

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);
    const HOUR_MS: u64 = 3_600_000;

    fn advance(clock: &mut LimitClock, node: NodeId, stamp: u64) -> u64 {
        clock.advance(node, Millis(stamp))
    }

    /// Returns a clock on which `nodes` have completed their probation, each with the timestamp
    /// 1,000,000.
    fn settled(nodes: &[NodeId]) -> LimitClock {
        let mut clock = LimitClock::default();
        for stamp in [1_000_000 - PROBATION_MS, 1_000_000] {
            for node in nodes {
                advance(&mut clock, *node, stamp);
            }
        }
        clock
    }

    #[test]
    fn advances_with_the_clock_of_the_proposer() {
        let mut clock = LimitClock::default();
        assert_eq!(
            advance(&mut clock, A, 1_000_000),
            0,
            "the first timestamp only anchors the timeline"
        );
        assert_eq!(advance(&mut clock, A, 1_000_007), 7);
        assert_eq!(advance(&mut clock, A, 1_000_007), 0);
        assert_eq!(
            advance(&mut clock, A, 1_000_005),
            0,
            "a delayed entry does not move the clock backward"
        );
        assert_eq!(advance(&mut clock, A, 1_000_010), 3);
    }

    #[test]
    fn takeover_by_a_node_an_hour_ahead_does_not_advance_the_clock() {
        let mut clock = settled(&[A]);
        assert_eq!(advance(&mut clock, B, 1_000_000 + HOUR_MS), 0);
        assert_eq!(advance(&mut clock, B, 1_000_400 + HOUR_MS), 0, "the node is on probation");
        assert_eq!(
            advance(&mut clock, B, 1_001_000 + HOUR_MS),
            1_000,
            "the probation time is added afterwards"
        );
        assert_eq!(advance(&mut clock, A, 1_001_000), 0, "both nodes have counted the same second");
        assert_eq!(advance(&mut clock, A, 1_001_010), 10);
    }

    #[test]
    fn a_delayed_first_entry_creates_no_time() {
        let mut clock = settled(&[A]);
        advance(&mut clock, A, 1_000_700);
        assert_eq!(advance(&mut clock, B, HOUR_MS + 1_000_000), 0, "delayed by 700 ms");
        assert_eq!(advance(&mut clock, B, HOUR_MS + 1_000_710), 0, "not delayed");
        assert_eq!(advance(&mut clock, A, 1_000_711), 11);
        assert_eq!(advance(&mut clock, B, HOUR_MS + 1_001_000), 290, "B is one millisecond ahead");
        assert_eq!(advance(&mut clock, A, 1_001_002), 1);
    }

    #[test]
    fn the_age_of_an_entry_is_measured_on_the_timeline_of_its_proposer() {
        let mut clock = settled(&[A, B]);
        assert_eq!(clock.late_ms(A, Millis(1_000_000)), 0);
        advance(&mut clock, A, 1_000_600);
        assert_eq!(advance(&mut clock, B, 1_000_010), 0);
        assert_eq!(clock.late_ms(B, Millis(1_000_010)), 590, "delayed by an outage");
        assert_eq!(clock.late_ms(B, Millis(1_000_005)), 595, "reordered as well");
        assert_eq!(clock.late_ms(B, Millis(1_000_700)), 0);
        assert_eq!(clock.late_ms(NodeId(3), Millis(5)), 0, "unknown node");
    }

    #[test]
    fn nodes_with_the_same_clock_stay_together_after_an_idle_period_or_a_restart() {
        for restarts in [false, true] {
            let mut clock = settled(&[A, B]);
            advance(&mut clock, A, 1_060_000);
            if restarts {
                clock.forget(B);
            }
            assert_eq!(advance(&mut clock, B, 1_060_800), 800);
            assert_eq!(advance(&mut clock, A, 1_061_000), 200);
            advance(&mut clock, B, 1_061_010);
            assert_eq!(clock.late_ms(B, Millis(1_061_010)), 0);
        }
    }

    #[test]
    fn clock_steps_neither_create_time_nor_stop_the_clock() {
        let mut clock = settled(&[A]);
        assert_eq!(advance(&mut clock, A, 1_000_000 + HOUR_MS), 0, "the forward step is ignored");
        assert_eq!(advance(&mut clock, A, 1_000_100 + HOUR_MS), 100, "the clock advances again");
        assert_eq!(advance(&mut clock, A, 1_000_200), 0, "the backward step is ignored");
        assert_eq!(advance(&mut clock, A, 1_000_300), 100, "the clock advances again");
    }

    #[test]
    fn a_restarted_node_is_anchored_again() {
        let mut clock = settled(&[A]);
        clock.forget(A);
        assert_eq!(advance(&mut clock, A, 1_002_000), 0);
    }

    #[test]
    fn a_slow_clock_is_corrected_after_lagging_for_a_minute() {
        let mut clock = LimitClock::default();
        advance(&mut clock, A, 0);
        advance(&mut clock, B, 0);
        // B counts 990 ms where A counts 1,000.
        for second in 1..=121_u64 {
            advance(&mut clock, A, second * 1_000);
            advance(&mut clock, B, second * 990);
        }
        assert_eq!(clock.now_ms(), 121_000);
        assert_eq!(advance(&mut clock.clone(), B, 122 * 990), 0, "B lagged by 1,220 ms");
        advance(&mut clock, A, 122_000);
        advance(&mut clock, B, 122 * 990);
        assert!(advance(&mut clock, B, 123 * 990) > 300, "B was moved forward by 620 ms");
    }

    #[test]
    fn erratic_timestamps_never_advance_the_clock_faster_than_real_time() {
        let mut clock = LimitClock::default();
        let mut passed = 0;
        for tick in 0..10_000_u64 {
            let wild = if tick % 3 == 0 { HOUR_MS * (tick % 7) } else { 0 };
            passed += advance(&mut clock, A, 10 * HOUR_MS + tick + wild);
            passed += advance(&mut clock, B, 5 * HOUR_MS + tick);
        }
        assert!(passed <= 10_000, "{passed}");
        // While B is on probation, each step of A's clock loses some time, up to one second in
        // total.
        assert!(passed >= 9_000, "{passed}");
    }
}
