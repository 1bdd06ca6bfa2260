//! Which members reach each other, and what follows from that. Pure; `connectivity` sends the probes.
//!
//! Each response to a probe lists the members that the responder cannot reach, so every node knows
//! the paths of its neighbors. From that it derives:
//! - a relay for each member that it cannot reach itself ([`Reachability::detours`]);
//! - whether it is cut off from the cluster ([`Reachability::is_cut_off`]);
//! - which voter should lead ([`Reachability::better_connected`]);
//! - how long it may hold its addresses during an election ([`Reachability::hold_until`]).
//!
//! Invariant: no commit and no lease depends on any of this.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use holdline_model::NodeId;

use crate::options::RaftTuning;
use crate::wire::PeerReport;

/// The members that this node cannot reach, each with a member that can relay to it, if any.
pub type Detours = BTreeMap<NodeId, Option<NodeId>>;

/// This node's contact with the other members and with the leader.
#[derive(Debug)]
pub(crate) struct Reachability {
    me: NodeId,
    voters: BTreeSet<NodeId>,
    /// One entry for each other member.
    peers: BTreeMap<NodeId, PeerContact>,
    /// When this node sent the last lease request that got a response, or learned of a new leader.
    /// On the leader, the last quorum acknowledgment.
    leader_contact: Instant,
    grant: Option<Grant>,
    /// The silence of a leader after which it is regarded as absent.
    leaderless_after: Duration,
    /// A longer time without a leader is not an ordinary election.
    election_limit: Duration,
}

#[derive(Debug)]
struct PeerContact {
    /// When the member last responded, or else when this node learned of it.
    last_response: Instant,
    /// The last response, and when its probe was sent.
    report: Option<(Instant, PeerReport)>,
    /// When the member last reached fewer voters than this node.
    worse_at: Option<Instant>,
}

/// The last lease that this node was granted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Grant {
    pub(crate) term: u64,
    pub(crate) requested: Instant,
    /// The granting leader's lease duration, which it and every later leader wait out.
    pub(crate) full_lease: Duration,
}

impl Reachability {
    pub(crate) fn new(me: NodeId, tuning: &RaftTuning, now: Instant) -> Self {
        Self {
            me,
            voters: BTreeSet::new(),
            peers: BTreeMap::new(),
            leader_contact: now,
            grant: None,
            leaderless_after: tuning.lease / 2,
            election_limit: UNREACHABLE_AFTER + tuning.election_max() * 8,
        }
    }

    pub(crate) fn set_members(
        &mut self,
        members: &BTreeSet<NodeId>,
        voters: &BTreeSet<NodeId>,
        now: Instant,
    ) {
        self.voters.clone_from(voters);
        self.peers.retain(|node, _| members.contains(node));
        for node in members.iter().filter(|node| **node != self.me) {
            let unknown = PeerContact { last_response: now, report: None, worse_at: None };
            self.peers.entry(*node).or_insert(unknown);
        }
    }

    /// Records the response to a probe that was sent at `sent`.
    pub(crate) fn responded(
        &mut self,
        node: NodeId,
        report: PeerReport,
        sent: Instant,
        now: Instant,
    ) {
        let missed = self.voters_missed_in(&report);
        let Some(peer) = self.peers.get_mut(&node) else { return };
        peer.last_response = now;
        peer.report = Some((sent, report));
        if missed > self.missed_voters(now)
            && let Some(peer) = self.peers.get_mut(&node)
        {
            peer.worse_at = Some(now);
        }
    }

    pub(crate) fn leader_seen(&mut self, at: Instant) {
        self.leader_contact = self.leader_contact.max(at);
    }

    pub(crate) const fn leader_contact(&self) -> Instant {
        self.leader_contact
    }

    pub(crate) const fn granted(&mut self, grant: Grant) {
        self.grant = Some(grant);
    }

    pub(crate) fn full_lease(&self) -> Option<Duration> {
        self.grant.map(|grant| grant.full_lease)
    }

    /// Returns this node's response to a probe.
    pub(crate) fn report(&self, term: u64, is_leader: bool, now: Instant) -> PeerReport {
        let is_leaderless = !is_leader && now >= self.leader_contact + self.leaderless_after;
        PeerReport { unreachable: self.unreachable(now).collect(), term, is_leaderless }
    }

    /// Returns the unreachable members. The relay is the lowest ID, so that both ends choose the
    /// same one and messages stay in order.
    pub(crate) fn detours(&self, now: Instant) -> Detours {
        let relay = |to| self.neighbors(now).find(|(_, report)| !report.unreachable.contains(&to));
        self.unreachable(now).map(|to| (to, relay(to).map(|(node, _)| node))).collect()
    }

    /// Returns since when `node` has not responded, unless this node or a neighbor reaches it.
    pub(crate) fn unreachable_since(&self, node: NodeId, now: Instant) -> Option<Instant> {
        let is_unreachable = self.detours(now).get(&node) == Some(&None);
        Some(self.peers.get(&node).filter(|_| is_unreachable)?.last_response)
    }

    /// Returns when `node` last responded, directly or to a relay. For this node, that is its last contact with any other.
    pub(crate) fn heard_at(&self, node: NodeId, now: Instant) -> Option<Instant> {
        if node != self.me {
            let last = self.peers.get(&node)?.last_response;
            // By then the neighbors would report a node that has failed. Messages to it are relayed.
            let is_detoured = now >= last + UNREACHABLE_AFTER * 3 / 2
                && self.detours(now).get(&node).is_some_and(Option::is_some);
            return Some(if is_detoured { now } else { last });
        }
        let responses = self.peers.values().map(|peer| peer.last_response);
        Some(responses.max().unwrap_or(now).max(self.leader_contact))
    }

    /// Returns whether this node cannot expect to commit soon. An election among reachable voters
    /// does not count, because it ends long before a caller would give up.
    pub(crate) fn is_cut_off(&self, now: Instant) -> bool {
        let has_quorum = |missed: usize| missed * 2 < self.voters.len();
        if has_quorum(self.missed_voters(now)) {
            return now >= self.leader_contact + self.election_limit;
        }
        // A leader that is cut off together with this node still responds to it.
        let missed_by_neighbors =
            self.neighbors(now).map(|(_, report)| self.voters_missed_in(report));
        now >= self.leader_contact + UNREACHABLE_AFTER
            || missed_by_neighbors.min().is_some_and(|missed| !has_quorum(missed))
    }

    /// Returns the eligible voter that reaches the most voters, if it reaches more than this node.
    /// Each transfer therefore increases the leader's reach, and leadership cannot circulate.
    pub(crate) fn better_connected(
        &self,
        now: Instant,
        is_eligible: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let candidates = self.neighbors(now).filter(|(node, report)| {
            self.voters.contains(node)
                && !report.unreachable.contains(&self.me)
                && is_eligible(*node)
        });
        let ranked = candidates.map(|(node, report)| (self.voters_missed_in(report), node));
        ranked.min().filter(|(missed, _)| *missed < self.missed_voters(now)).map(|(_, node)| node)
    }

    /// Returns whether `node` has reached as many voters as this node for [`STABLE_AFTER`].
    pub(crate) fn is_well_connected(&self, node: NodeId, now: Instant) -> bool {
        self.peers.get(&node).is_some_and(|peer| {
            peer.is_reachable(now) && peer.worse_at.is_none_or(|at| now >= at + STABLE_AFTER)
        })
    }

    /// Returns until when no leader can move this node's addresses, according to a quorum. `own` is
    /// this node's report at `now`. The `lease` module has the argument.
    pub(crate) fn hold_until(&self, own: &PeerReport, now: Instant) -> Option<Instant> {
        let grant = self.grant.filter(|grant| now < grant.requested + self.election_limit)?;
        let confirmed_at = |voter: &NodeId| {
            let (sent, report) = match self.peers.get(voter) {
                Some(peer) => peer.report.as_ref().map(|(sent, report)| (*sent, report))?,
                None => (now, own),
            };
            match report.is_leaderless {
                true => Some(sent),
                false => (report.term <= grant.term).then_some(sent.min(grant.requested)),
            }
        };
        let mut times: Vec<_> = self.voters.iter().filter_map(confirmed_at).collect();
        times.sort_unstable_by_key(|at| Reverse(*at));
        Some(*times.get(self.voters.len() / 2)? + grant.full_lease)
    }

    fn unreachable(&self, now: Instant) -> impl Iterator<Item = NodeId> {
        self.peers.iter().filter(move |(_, peer)| !peer.is_reachable(now)).map(|(node, _)| *node)
    }

    fn missed_voters(&self, now: Instant) -> usize {
        self.unreachable(now).filter(|node| self.voters.contains(node)).count()
    }

    fn voters_missed_in(&self, report: &PeerReport) -> usize {
        report.unreachable.intersection(&self.voters).count()
    }

    /// Returns the reachable members in order, with their reports.
    fn neighbors(&self, now: Instant) -> impl Iterator<Item = (NodeId, &PeerReport)> {
        let reachable = self.peers.iter().filter(move |(_, peer)| peer.is_reachable(now));
        reachable.filter_map(|(node, peer)| Some((*node, &peer.report.as_ref()?.1)))
    }
}

impl PeerContact {
    fn is_reachable(&self, now: Instant) -> bool {
        now < self.last_response + UNREACHABLE_AFTER
    }
}

/// The silence after which a member is unreachable. It covers a probe interval and two of the
/// longest supported round trips, and is not scaled, because callers do not wait longer on a WAN.
pub(crate) const UNREACHABLE_AFTER: Duration = Duration::from_millis(1_500);

/// How long a repaired path must work before leadership may return to one of its ends.
const STABLE_AFTER: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    const MS: Duration = Duration::from_millis(1);

    fn report(unreachable: impl IntoIterator<Item = u64>) -> PeerReport {
        let unreachable = unreachable.into_iter().map(NodeId).collect();
        PeerReport { unreachable, term: 1, is_leaderless: false }
    }

    fn voters(me: u64, size: u64, start: Instant) -> Reachability {
        let tuning = RaftTuning { lease: 300 * MS, ..RaftTuning::default() };
        let mut view = Reachability::new(NodeId(me), &tuning, start);
        let all = (1..=size).map(NodeId).collect();
        view.set_members(&all, &all, start);
        view
    }

    /// Returns the view of `me` after these paths have been broken for two seconds, and the time.
    fn view(me: u64, size: u64, broken: &[(u64, u64)]) -> (Reachability, Instant) {
        let is_broken = |a, b| broken.contains(&(a, b)) || broken.contains(&(b, a));
        let start = clock::now();
        let mut view = voters(me, size, start);
        let now = start + 2_000 * MS;
        // The second round sees the first one's result.
        for node in (1..=size).chain(1..=size).filter(|node| !is_broken(me, *node)) {
            let missed = (1..=size).filter(|other| is_broken(node, *other));
            view.responded(NodeId(node), report(missed), now, now);
        }
        (view, now)
    }

    fn next_leader(leader: u64, size: u64, broken: &[(u64, u64)]) -> Option<u64> {
        let (view, now) = view(leader, size, broken);
        view.better_connected(now, |_| true).map(|node| node.0)
    }

    #[test]
    fn leadership_moves_to_a_voter_that_reaches_more() {
        assert_eq!(next_leader(1, 3, &[]), None);
        assert_eq!(next_leader(1, 3, &[(1, 2)]), Some(3));
        assert_eq!(next_leader(1, 3, &[(2, 3)]), None);
        assert_eq!(next_leader(1, 3, &[(1, 2), (3, 2)]), None, "node 2 is down");
        assert_eq!(next_leader(1, 5, &[(1, 2), (3, 4)]), Some(5));
        assert_eq!(next_leader(1, 5, &[(1, 2), (1, 5), (3, 4)]), Some(3), "no node reaches all");
        let (view, now) = view(1, 5, &[(1, 2)]);
        assert_eq!(view.better_connected(now, |node| node != NodeId(3)), Some(NodeId(4)));
    }

    #[test]
    fn leadership_comes_to_rest_in_every_topology_of_five_and_is_not_invited_back() {
        let paths: Vec<_> = (1..=5).flat_map(|a| (a + 1..=5).map(move |b| (a, b))).collect();
        for mask in 0..1_u32 << paths.len() {
            let broken = paths.iter().enumerate().filter(|(bit, _)| mask >> bit & 1 == 1);
            let broken: Vec<_> = broken.map(|(_, path)| *path).collect();
            let mut leaders = vec![1];
            while let Some(next) = next_leader(leaders[0], 5, &broken) {
                assert!(!leaders.contains(&next), "{broken:?} {leaders:?}");
                let (view, now) = view(next, 5, &broken);
                assert!(!view.is_well_connected(NodeId(leaders[0]), now), "{broken:?}");
                leaders.insert(0, next);
            }
            let reaches_all = |node| broken.iter().all(|(a, b)| *a != node && *b != node);
            assert_eq!(reaches_all(leaders[0]), (1..=5).any(reaches_all), "{broken:?}");
        }
    }

    #[test]
    fn leadership_may_return_only_after_a_repaired_path_has_been_stable() {
        let (mut view, broken_at) = view(3, 3, &[(1, 2)]);
        for (after, expected) in [(STABLE_AFTER - MS, false), (STABLE_AFTER, true)] {
            let now = broken_at + after;
            view.responded(NodeId(1), report([]), now, now);
            assert_eq!(view.is_well_connected(NodeId(1), now), expected);
        }
    }

    #[test]
    fn a_relay_reaches_both_ends() {
        let detours = |broken| {
            let (view, now) = view(1, 4, broken);
            Vec::from_iter(view.detours(now).iter().map(|(to, by)| (to.0, by.map(|relay| relay.0))))
        };
        assert_eq!(detours(&[(2, 3)]), []);
        assert_eq!(detours(&[(1, 4)]), [(4, Some(2))]);
        assert_eq!(detours(&[(1, 4), (2, 4)]), [(4, Some(3))]);
        assert_eq!(detours(&[(1, 4), (2, 4), (1, 3)]), [(3, Some(2)), (4, None)]);
    }

    #[test]
    fn a_member_is_unreachable_only_if_no_neighbor_reaches_it_either() {
        for (broken, expected) in [(&[(1, 3)][..], None), (&[(1, 3), (2, 3)], Some(2_000 * MS))] {
            let (view, now) = view(1, 3, broken);
            assert_eq!(view.unreachable_since(NodeId(3), now).map(|at| now - at), expected);
            assert_eq!(view.unreachable_since(NodeId(2), now), None);
        }
    }

    #[test]
    fn a_node_is_cut_off_without_a_quorum_but_not_during_an_election() {
        let start = clock::now();
        let isolated = voters(1, 3, start);
        assert!(!isolated.is_cut_off(start + 1_499 * MS));
        assert!(isolated.is_cut_off(start + 1_500 * MS));
        let (minority, now) = view(1, 5, &[(1, 3), (1, 4), (1, 5)]);
        assert!(minority.is_cut_off(now));
        let (mut electing, now) = view(1, 3, &[(1, 3)]);
        assert!(!electing.is_cut_off(now));
        assert!(electing.is_cut_off(now + 1_100 * MS), "no leader has been reached for too long");
        electing.leader_seen(now);
        assert!(!electing.is_cut_off(now + 1_100 * MS));
    }

    #[test]
    fn contact_with_a_leader_counts_only_if_a_neighbor_reaches_a_quorum() {
        let broken = [(1, 3), (1, 4), (1, 5), (2, 3), (2, 4), (2, 5)];
        for (paths, expected) in [(5, false), (6, true)] {
            let (mut follower, now) = view(1, 5, &broken[..paths]);
            follower.leader_seen(now);
            assert_eq!(follower.is_cut_off(now), expected, "{paths} broken paths");
        }
    }

    /// Node 1 was last granted a lease at 0 ms and has had no leader since. Returns until when it
    /// may hold its addresses, given responses as (node, sent, term, is leaderless).
    fn hold(size: u64, now: u32, responses: &[(u64, u32, u64, bool)]) -> Option<u128> {
        let start = clock::now();
        let mut view = voters(1, size, start);
        let now = start + now * MS;
        view.granted(Grant { term: 1, requested: start, full_lease: 300 * MS });
        for (node, sent, term, is_leaderless) in responses.iter().copied() {
            let report = PeerReport { term, is_leaderless, ..report([]) };
            view.responded(NodeId(node), report, start + sent * MS, now);
        }
        let until = view.hold_until(&view.report(1, false, now), now)?;
        Some(until.duration_since(start).as_millis())
    }

    #[test]
    fn addresses_are_held_past_the_lease_only_while_a_quorum_has_no_leader() {
        assert_eq!(hold(3, 250, &[(2, 240, 2, true)]), Some(540));
        assert_eq!(hold(3, 250, &[]), None, "this node is isolated");
        assert_eq!(hold(3, 250, &[(2, 240, 1, false)]), Some(300), "the leader serves node 2");
        assert_eq!(hold(3, 250, &[(2, 240, 2, false)]), None, "node 2 has a new leader");
        assert_eq!(hold(5, 250, &[(2, 240, 1, true)]), None, "a minority");
        assert_eq!(hold(5, 250, &[(2, 240, 1, true), (3, 200, 1, true)]), Some(500));
        assert_eq!(hold(3, 3_100, &[(2, 3_090, 9, true)]), None, "the election does not end");
    }
}
