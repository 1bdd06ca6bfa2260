//! Decides which followers receive entries immediately and which receive them in delayed batches.
//!
//! An entry is committed once a majority has it on disk. The followers needed for that majority are
//! *quorum followers*. The rest (one of two, two of four, and all learners) are *non-quorum
//! followers*. They receive entries in batches, `non_quorum_delay` apart, so that a batch costs
//! them one append, one sync and one apply instead of one for each entry.
//!
//! The roles adapt:
//! - A quorum follower whose stream ends is replaced immediately.
//! - While a quorum follower's response is late, no voter is delayed.
//! - A much faster follower replaces a slower one, so commits wait for the nearest PoP.
//! - Of two equally fast followers, the one that proposes far more commands is preferred, because
//!   it wakes up for every entry anyway.
//! - If the quorum is distant, a follower that proposes is not delayed, so that it can commit early.
//! - A follower that waits to apply an entry gets it at once, with its commit index.
//!
//! Invariant: this module affects only when an append is sent, never its content or who counts
//! towards a quorum. The delay is shorter than the minimum election timeout.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdline_model::NodeId;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, watch};

use crate::options::RaftTuning;

/// The leader's record of its followers' roles and latencies. Clones share state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Followers {
    inner: Arc<Mutex<FollowersState>>,
    /// Notified when the delay of a follower may have ended.
    roles_changed: Arc<Notify>,
}

#[derive(Debug, Default)]
struct FollowersState {
    /// The number of followers that form a quorum with the leader, or `None` if this node is not
    /// the leader.
    needed: Option<usize>,
    /// The voters other than this node.
    voters: BTreeSet<NodeId>,
    streams: BTreeMap<NodeId, PendingAppends>,
    /// The smoothed latency of appends with entries. It outlives the streams.
    latency: BTreeMap<NodeId, Duration>,
    /// An exponentially decaying count of the commands that each follower has proposed.
    proposed: BTreeMap<NodeId, u64>,
    quorum: BTreeSet<NodeId>,
    /// The minimum recent round-trip times. Unlike the latency, they do not grow with the load.
    round_trips: BTreeMap<NodeId, Duration>,
    /// Until when each follower is not delayed, because it commits early.
    expedited: BTreeMap<NodeId, Instant>,
    /// The highest commit index that each follower has waited for.
    awaited: BTreeMap<NodeId, watch::Sender<u64>>,
}

/// The send times of unacknowledged appends, oldest first. Clones share state.
#[derive(Clone, Debug, Default)]
pub(super) struct PendingAppends {
    sent: Arc<Mutex<VecDeque<SentTo>>>,
}

#[derive(Clone, Copy, Debug)]
struct SentTo {
    at: Instant,
    has_entries: bool,
}

impl Followers {
    /// Records that this node is the leader. `voters` includes this node.
    pub(crate) fn lead(&self, me: NodeId, voters: &BTreeSet<NodeId>) {
        let mut inner = self.lock();
        inner.needed = Some(voters.len() / 2);
        inner.voters = voters.iter().copied().filter(|voter| *voter != me).collect();
        self.choose(inner);
    }

    /// Records that this node is not the leader.
    pub(crate) fn follow(&self) {
        let mut inner = self.lock();
        inner.needed = None;
        self.choose(inner);
    }

    /// Registers an open stream to `follower` until the returned guard is dropped.
    pub(super) fn opened(&self, follower: NodeId, pending: &PendingAppends) -> OpenFollower {
        let mut inner = self.lock();
        inner.streams.insert(follower, pending.clone());
        self.choose(inner);
        OpenFollower { followers: self.clone(), follower, pending: pending.clone() }
    }

    /// Records that the oldest outstanding append to `follower` was acknowledged at `now`.
    pub(super) fn acknowledged(&self, follower: NodeId, pending: &PendingAppends, now: Instant) {
        let Some(sent) = pending.pop() else { return };
        if !sent.has_entries {
            return;
        }
        let took = now.saturating_duration_since(sent.at);
        let mut inner = self.lock();
        let known = inner.latency.entry(follower).or_insert(took);
        *known = (*known * 7 + took) / 8;
        if inner.may_replace(follower) {
            self.choose(inner);
        }
    }

    /// Records how many commands `follower` has proposed since its last report.
    pub(crate) fn record_proposals(&self, follower: NodeId, commands: u64) {
        let mut inner = self.lock();
        let known = inner.proposed.entry(follower).or_default();
        *known = (*known - known.div_ceil(8)).saturating_add(commands);
    }

    pub(crate) fn record_round_trip(&self, follower: NodeId, round_trip: Duration) {
        self.lock().round_trips.insert(follower, round_trip);
    }

    /// Returns whether an early commit would be faster for `follower`, and if so, ensures that it
    /// gets the next entries at once. Near its quorum, the gain would not be worth the extra appends.
    pub(crate) fn expedite(&self, follower: NodeId, tuning: &RaftTuning, now: Instant) -> bool {
        let mut inner = self.lock();
        let is_one_of_three = inner.voters.len() == 2 && inner.voters.contains(&follower);
        let is_responsive = inner.streams.contains_key(&follower)
            && inner.is_on_time(follower, tuning.early_commit_wait, now);
        let is_distant = |node: &NodeId| inner.round_trips.get(node) >= Some(&DISTANT);
        let is_worthwhile = inner.quorum.contains(&follower)
            || tuning.non_quorum_delay.is_zero()
            || inner.quorum.iter().any(is_distant);
        if !(is_one_of_three && is_responsive && is_worthwhile) {
            return false;
        }
        let before = inner.expedited.insert(follower, now + EXPEDITED_FOR);
        drop(inner);
        if before <= Some(now) {
            self.roles_changed.notify_waiters();
        }
        true
    }

    /// Delays nothing for `follower` until it has been sent a commit index of at least `index`.
    pub(crate) fn flush(&self, follower: NodeId, index: u64) {
        if let Some(awaited) = self.lock().awaited.get(&follower) {
            awaited.send_modify(|highest| *highest = index.max(*highest));
        }
        self.roles_changed.notify_waiters();
    }

    /// Returns the highest index passed to [`Self::flush`] for `follower`.
    pub(super) fn awaited(&self, follower: NodeId) -> watch::Receiver<u64> {
        self.lock().awaited.entry(follower).or_default().subscribe()
    }

    /// Returns whether appends to `follower` may be delayed.
    pub(super) fn is_delayed(&self, follower: NodeId, now: Instant) -> bool {
        let inner = self.lock();
        let Some(needed) = inner.needed else { return false };
        if !inner.voters.contains(&follower) {
            return true;
        }
        if inner.expedited.get(&follower) > Some(&now) {
            return false;
        }
        let is_delayed = !inner.quorum.contains(&follower) && inner.quorum.len() >= needed;
        is_delayed && inner.quorum.iter().all(|quorum| inner.is_on_time(*quorum, LATE, now))
    }

    /// Completes when the delay of a follower may have ended after this call.
    pub(super) fn wait_for_change(&self) -> Notified<'_> {
        self.roles_changed.notified()
    }

    fn choose(&self, mut inner: MutexGuard<'_, FollowersState>) {
        let before = inner.quorum.clone();
        inner.choose();
        let changed = before != inner.quorum;
        drop(inner);
        if changed {
            self.roles_changed.notify_waiters();
        }
    }

    fn lock(&self) -> MutexGuard<'_, FollowersState> {
        self.inner.lock()
    }
}

impl FollowersState {
    /// Keeps the quorum followers that are still eligible, and fills vacancies with the fastest of
    /// the others.
    fn choose(&mut self) {
        let needed = self.needed.unwrap_or(0);
        let voters = &self.voters;
        let streams = &self.streams;
        let can = |node: &NodeId| voters.contains(node) && streams.contains_key(node);
        self.quorum.retain(can);
        let mut others: Vec<_> = voters
            .iter()
            .copied()
            .filter(|node| can(node) && !self.quorum.contains(node))
            .collect();
        others.sort_by_key(|node| self.latency.get(node).copied().unwrap_or_default());
        let missing = needed.saturating_sub(self.quorum.len());
        self.quorum.extend(others.into_iter().take(missing));
    }

    /// Replaces a quorum follower with `follower` if that is much faster, or equally fast and
    /// proposes far more commands. Returns whether it did.
    fn may_replace(&mut self, follower: NodeId) -> bool {
        if self.quorum.contains(&follower) || !self.voters.contains(&follower) {
            return false;
        }
        let latency = |node: &NodeId| self.latency.get(node).copied().unwrap_or_default();
        let proposed = |node: &NodeId| self.proposed.get(node).copied().unwrap_or_default();
        let is_outrun = |node: &NodeId| latency(node) > latency(&follower) * 2 + MARGIN;
        let is_idler = |node: &NodeId| {
            latency(&follower) <= latency(node) + MARGIN && proposed(node) < proposed(&follower) / 4
        };
        let worse = self.quorum.iter().copied().filter(|node| is_outrun(node) || is_idler(node));
        let Some(slowest) = worse.max_by_key(latency) else { return false };
        self.quorum.remove(&slowest);
        self.quorum.insert(follower);
        true
    }

    fn is_on_time(&self, node: NodeId, at_least: Duration, now: Instant) -> bool {
        let usual = self.latency.get(&node).copied().unwrap_or_default();
        let oldest = self.streams.get(&node).and_then(PendingAppends::oldest);
        oldest.is_none_or(|sent| now.saturating_duration_since(sent) < (usual * 4).max(at_least))
    }
}

impl PendingAppends {
    pub(super) fn push(&self, at: Instant, has_entries: bool) {
        self.lock().push_back(SentTo { at, has_entries });
    }

    pub(super) fn oldest(&self) -> Option<Instant> {
        self.lock().front().map(|sent| sent.at)
    }

    fn pop(&self) -> Option<SentTo> {
        self.lock().pop_front()
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<SentTo>> {
        self.sent.lock()
    }
}

/// The guard of an open stream. Dropping it makes the follower ineligible as a quorum follower.
#[derive(Debug)]
pub(super) struct OpenFollower {
    followers: Followers,
    follower: NodeId,
    pending: PendingAppends,
}

impl Drop for OpenFollower {
    fn drop(&mut self) {
        let mut inner = self.followers.lock();
        let known = inner.streams.get(&self.follower);
        // A newer stream may have replaced this one.
        if known.is_some_and(|known| Arc::ptr_eq(&known.sent, &self.pending.sent)) {
            inner.streams.remove(&self.follower);
            self.followers.choose(inner);
        }
    }
}

/// A quorum follower is late when a response takes four times its usual latency, and at least this
/// long.
const LATE: Duration = Duration::from_millis(10);

/// A round trip of at least this length leads to another site.
const DISTANT: Duration = Duration::from_millis(3);

/// Ample time for the leader to append and send the entry of an early commit.
const EXPEDITED_FOR: Duration = Duration::from_millis(100);

/// Latency differences below this do not justify swapping roles.
const MARGIN: Duration = Duration::from_millis(1);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    const MS: Duration = Duration::from_millis(1);

    struct Follower {
        id: NodeId,
        pending: PendingAppends,
        open: Option<OpenFollower>,
    }

    /// Returns the state of leader 1 in a cluster of `1..=size`, with a stream to each follower.
    fn led(size: u64) -> (Followers, Vec<Follower>) {
        let followers = Followers::default();
        followers.lead(NodeId(1), &(1..=size).map(NodeId).collect());
        let open = |id| {
            let pending = PendingAppends::default();
            let open = Some(followers.opened(id, &pending));
            Follower { id, pending, open }
        };
        let all = (2..=size).map(NodeId).map(open).collect();
        (followers, all)
    }

    fn acknowledge(followers: &Followers, of: &Follower, sent: Instant, took: Duration) {
        of.pending.push(sent, true);
        followers.acknowledged(of.id, &of.pending, sent + took);
    }

    fn delayed(followers: &Followers, of: &[Follower], now: Instant) -> Vec<u64> {
        let delayed =
            of.iter().map(|follower| follower.id).filter(|id| followers.is_delayed(*id, now));
        delayed.map(|id| id.0).collect()
    }

    #[test]
    fn followers_that_a_quorum_does_not_need_are_delayed() {
        let now = clock::now();
        for (size, expected) in [(2, vec![]), (3, vec![3]), (4, vec![4]), (5, vec![4, 5])] {
            let (followers, all) = led(size);
            assert_eq!(delayed(&followers, &all, now), expected, "{size} nodes");
        }
    }

    #[test]
    fn no_voter_is_delayed_while_a_quorum_follower_is_late_or_this_node_is_not_the_leader() {
        let (followers, all) = led(3);
        let now = clock::now();
        all[0].pending.push(now, true);
        assert_eq!(delayed(&followers, &all, now + 9 * MS), [3]);
        assert_eq!(delayed(&followers, &all, now + 10 * MS), [0; 0]);
        followers.acknowledged(all[0].id, &all[0].pending, now + 12 * MS);
        assert_eq!(delayed(&followers, &all, now + 12 * MS), [3]);
        all[0].pending.push(now + 12 * MS, true);
        assert_eq!(delayed(&followers, &all, now + 59 * MS), [3], "12 ms is usual");
        assert_eq!(delayed(&followers, &all, now + 60 * MS), [0; 0]);
        followers.follow();
        assert_eq!(delayed(&followers, &all, now), [0; 0]);
    }

    #[tokio::test]
    async fn a_quorum_follower_whose_stream_ends_is_replaced_immediately() {
        let (followers, mut all) = led(3);
        let now = clock::now();
        let wait_for_change = followers.wait_for_change();
        tokio::pin!(wait_for_change);
        assert!(futures::poll!(&mut wait_for_change).is_pending());
        all[0].open = None;
        wait_for_change.await;
        assert_eq!(delayed(&followers, &all, now), [2], "3 is now the quorum follower");
        let _open = followers.opened(NodeId(2), &all[0].pending);
        assert_eq!(delayed(&followers, &all, now), [2], "3 keeps that role");
        // The end of a stream that was already replaced has no effect.
        let newer = PendingAppends::default();
        let newer = followers.opened(NodeId(3), &newer);
        all[1].open = None;
        assert_eq!(delayed(&followers, &all, now), [2]);
        drop(newer);
        assert_eq!(delayed(&followers, &all, now), [3]);
    }

    #[test]
    fn a_much_faster_follower_replaces_a_quorum_follower() {
        let (followers, all) = led(3);
        let now = clock::now();
        acknowledge(&followers, &all[0], now, 5 * MS);
        acknowledge(&followers, &all[1], now, 2 * MS);
        assert_eq!(delayed(&followers, &all, now), [3], "the difference is too small");
        for _ in 0..40 {
            acknowledge(&followers, &all[0], now, 60 * MS);
            acknowledge(&followers, &all[1], now, 20 * MS);
        }
        assert_eq!(delayed(&followers, &all, now), [2]);
        for _ in 0..40 {
            acknowledge(&followers, &all[0], now, 15 * MS);
        }
        assert_eq!(
            delayed(&followers, &all, now),
            [2],
            "a small difference does not swap them back"
        );
    }

    #[test]
    fn a_follower_that_proposes_far_more_is_preferred_unless_it_is_slower() {
        let now = clock::now();
        for (proposed, took, expected) in [(100, MS, 2), (30, MS, 3), (100, 3 * MS, 3)] {
            let (followers, all) = led(3);
            followers.record_proposals(all[0].id, 10);
            followers.record_proposals(all[1].id, proposed);
            for _ in 0..3 {
                acknowledge(&followers, &all[0], now, MS);
                acknowledge(&followers, &all[1], now, took);
                assert_eq!(delayed(&followers, &all, now), [expected], "{proposed}, {took:?}");
            }
        }
    }

    #[test]
    fn commit_only_appends_do_not_affect_the_latency_estimate() {
        let (followers, all) = led(3);
        let now = clock::now();
        acknowledge(&followers, &all[0], now, 5 * MS);
        for _ in 0..40 {
            all[1].pending.push(now, false);
            followers.acknowledged(all[1].id, &all[1].pending, now);
        }
        assert_eq!(delayed(&followers, &all, now), [3]);
    }

    #[test]
    fn a_non_quorum_follower_commits_early_only_if_the_quorum_is_distant() {
        let (followers, all) = led(3);
        let tuning = RaftTuning::default();
        let now = clock::now();
        followers.record_round_trip(NodeId(2), MS);
        assert!(followers.expedite(NodeId(2), &tuning, now));
        assert!(!followers.expedite(NodeId(3), &tuning, now));
        assert_eq!(delayed(&followers, &all, now), [3]);
        followers.record_round_trip(NodeId(2), 20 * MS);
        assert!(followers.expedite(NodeId(3), &tuning, now));
        assert_eq!(delayed(&followers, &all, now), [0; 0]);
        assert_eq!(delayed(&followers, &all, now + EXPEDITED_FOR), [3]);
    }

    #[test]
    fn a_follower_that_is_late_or_not_replicated_to_does_not_commit_early() {
        let (followers, mut all) = led(3);
        let tuning = RaftTuning { non_quorum_delay: Duration::ZERO, ..RaftTuning::default() };
        let now = clock::now();
        all[0].pending.push(now, true);
        assert!(followers.expedite(NodeId(2), &tuning, now));
        assert!(!followers.expedite(NodeId(2), &tuning, now + tuning.early_commit_wait));
        assert!(followers.expedite(NodeId(3), &tuning, now));
        all[1].open = None;
        assert!(!followers.expedite(NodeId(3), &tuning, now));
    }

    #[test]
    fn learners_are_delayed() {
        let (followers, _all) = led(3);
        let learner = PendingAppends::default();
        let _open = followers.opened(NodeId(9), &learner);
        assert!(followers.is_delayed(NodeId(9), clock::now()));
    }
}
