//! What this node knows about the other members besides their silence: proof that a process has
//! exited, and reasons to wait longer than a lease. Every node collects it, so it outlasts a change
//! of leader.
//!
//! Invariant: nothing here shortens a wait, except an exit.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdline_model::{Incarnation, NodeId};
use parking_lot::Mutex;

use crate::lease::stalls::{StallHistory, Stalls};

/// The evidence of one node. Clones share state. No other lock is taken while it is locked.
#[derive(Clone, Debug)]
pub(crate) struct Evidence {
    lease: Duration,
    state: Arc<Mutex<EvidenceState>>,
}

#[derive(Debug, Default)]
struct EvidenceState {
    stalls: StallHistory,
    /// One entry for each node that has been a member during this run.
    members: BTreeMap<NodeId, MemberHistory>,
    /// When the leader was last known to have a quorum, or `None` if it has resigned.
    leader_served_at: Option<Instant>,
}

#[derive(Debug, Default)]
struct MemberHistory {
    /// When its current run last probed this node.
    probed_at: Option<Instant>,
    /// The ends of its last [`MAX_FLAPS`] flaps, oldest first.
    flaps: VecDeque<Instant>,
    exit: Option<Exit>,
}

/// The end of a member's process, as its host has reported it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Exit {
    pub(crate) incarnation: Incarnation,
    pub(crate) received: Instant,
}

impl Evidence {
    pub(crate) fn new(lease: Duration) -> Self {
        Self { lease, state: Arc::default() }
    }

    /// Records that this process is running, and returns the stall that has just ended, if any.
    pub(crate) fn tick(&self, now: Instant) -> Option<Duration> {
        self.state.lock().stalls.tick(now)
    }

    /// Returns this process's stalls since `from`.
    pub(crate) fn stalls(&self, from: Instant, now: Instant) -> Stalls {
        self.stalls_within(now.saturating_duration_since(from), now)
    }

    /// Returns this process's stalls during the last `window`.
    pub(crate) fn stalls_within(&self, window: Duration, now: Instant) -> Stalls {
        self.state.lock().stalls.within(window, now)
    }

    /// Records a probe from `member`. If it ends a silence that outlasted a lease but was too short
    /// for a real failure, the member has *flapped*.
    pub(crate) fn probed_by(&self, member: NodeId, now: Instant) {
        let state = &mut *self.state.lock();
        let last_probe = state.members.values().filter_map(|history| history.probed_at).max();
        // If several members were all silent, this node was cut off, and none of them has flapped.
        if state.members.len() > 1 && last_probe.is_some_and(|at| now >= at + self.lease) {
            state.members.values_mut().for_each(|history| history.probed_at = None);
        }
        let history = state.members.entry(member).or_default();
        let Some(before) = history.probed_at.replace(now) else { return };
        let silence = now.saturating_duration_since(before);
        let silence = silence.saturating_sub(state.stalls.within(silence, now).total);
        if (self.lease..self.lease + MAX_FLAP_EXCESS).contains(&silence) {
            history.flaps.push_back(now);
        }
        if history.flaps.len() > MAX_FLAPS {
            history.flaps.pop_front();
        }
    }

    /// Returns how often `member` has recently flapped *again*. A single flap is an accident.
    pub(crate) fn repeated_flaps(&self, member: NodeId, now: Instant) -> u32 {
        let state = self.state.lock();
        let flaps = state.members.get(&member).into_iter().flat_map(|history| &history.flaps);
        flaps.filter(|at| now < **at + FLAP_WINDOW).skip(1).map(|_| 1).sum()
    }

    /// Returns how much longer than usual to wait for a member that has been silent since `from`.
    pub(crate) fn extra_wait(&self, member: NodeId, from: Instant, now: Instant) -> Duration {
        self.stalls(from, now).total + self.lease / 2 * self.repeated_flaps(member, now)
    }

    /// Records an exit, and returns whether it is new.
    pub(crate) fn exited(&self, member: NodeId, incarnation: Incarnation, now: Instant) -> bool {
        let mut state = self.state.lock();
        let history = state.members.entry(member).or_default();
        let is_new = history.exit.is_none_or(|exit| exit.incarnation != incarnation);
        if is_new {
            history.exit = Some(Exit { incarnation, received: now });
            history.probed_at = None;
        }
        is_new
    }

    /// Returns the last exit of `member`. It may have restarted since.
    pub(crate) fn exit(&self, member: NodeId) -> Option<Exit> {
        self.state.lock().members.get(&member)?.exit
    }

    /// Records that the leader had a quorum at `at`, or with `None` that it no longer leads.
    pub(crate) fn leader_served(&self, at: Option<Instant>) {
        let known = &mut self.state.lock().leader_served_at;
        *known = at.and((*known).max(at));
    }

    pub(crate) fn leader_served_at(&self) -> Option<Instant> {
        self.state.lock().leader_served_at
    }
}

/// A silence that outlasts the lease by this much was a real failure.
const MAX_FLAP_EXCESS: Duration = Duration::from_millis(8_500);

/// How long a flap is remembered.
const FLAP_WINDOW: Duration = Duration::from_secs(120);

/// Limits the extra wait for a flapping member to two leases.
const MAX_FLAPS: usize = 5;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    const NODE: NodeId = NodeId(2);
    const MS: Duration = Duration::from_millis(1);

    /// Returns the extra wait, in milliseconds, after probes with these gaps.
    fn extra_wait(gaps: &[u32]) -> u128 {
        let evidence = Evidence::new(MS * 1_500);
        let mut now = clock::now();
        evidence.probed_by(NODE, now);
        for gap in gaps {
            now += MS * *gap;
            evidence.probed_by(NODE, now);
        }
        evidence.extra_wait(NODE, now, now).as_millis()
    }

    #[test]
    fn repeated_flaps_lengthen_the_wait_up_to_a_limit_and_are_forgotten() {
        assert_eq!(extra_wait(&[250, 1_499, 2_000, 10_000]), 0);
        assert_eq!(extra_wait(&[2_000, 250, 2_000]), 750);
        assert_eq!(extra_wait(&[2_000; 20]), 3_000);
        assert_eq!(extra_wait(&[2_000, 2_000, 119_000]), 0);
    }

    #[test]
    fn a_node_that_was_cut_off_blames_no_other_member() {
        const OTHER: NodeId = NodeId(3);
        let start = clock::now();
        let cut_off = Evidence::new(MS * 1_500);
        let connected = Evidence::new(MS * 1_500);
        for second in 0..=14 {
            let now = start + MS * 1_000 * second;
            connected.probed_by(OTHER, now);
            if second % 7 == 0 {
                connected.probed_by(NODE, now);
                cut_off.probed_by(NODE, now);
                cut_off.probed_by(OTHER, now);
            }
        }
        let now = start + MS * 14_000;
        assert_eq!([NODE, OTHER].map(|member| cut_off.repeated_flaps(member, now)), [0, 0]);
        assert_eq!([NODE, OTHER].map(|member| connected.repeated_flaps(member, now)), [1, 0]);
    }

    #[test]
    fn neither_a_restart_nor_a_stall_of_this_node_is_a_flap() {
        let start = clock::now();
        let restarting = Evidence::new(MS * 1_500);
        let stalling = Evidence::new(MS * 1_500);
        for run in 0..4 {
            let now = start + MS * 2_000 * run;
            restarting.probed_by(NODE, now);
            assert!(restarting.exited(NODE, Incarnation(run.into()), now));
            assert!(!restarting.exited(NODE, Incarnation(run.into()), now), "a copy");
            stalling.probed_by(NODE, now);
            stalling.tick(now);
        }
        let now = start + MS * 6_000;
        assert_eq!(restarting.repeated_flaps(NODE, now), 0);
        assert_eq!(stalling.repeated_flaps(NODE, now), 0);
        assert_eq!(stalling.extra_wait(NODE, now - MS * 2_000, now), MS * 1_975);
    }
}
