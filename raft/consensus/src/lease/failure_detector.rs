//! The leader's failure detector. The RPC server and the probes record contacts here, and `verdict`
//! classifies them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdline_model::NodeId;
use parking_lot::Mutex;

use crate::committed::CommitMarks;
use crate::lease::evidence::Evidence;
use crate::lease::exclusion::{Exclusion, Roles, Topology};
use crate::lease::support::Support;
use crate::lease::{Contact, LeaseTimes, Liveness, LivenessProbe, ProbeOutcome, verdict};
use crate::max_lease::MaxLease;
use crate::wire::{Impairment, SelfReport};

/// The leader's record of its contact with each member. Clones share state. The lock is never held
/// across an await.
#[derive(Clone, Debug)]
pub(crate) struct FailureDetector {
    rules: LeaseTimes,
    max_lease: MaxLease,
    state: Arc<Mutex<DetectorState>>,
    /// Locked after `state`, if both are needed.
    support: Arc<Mutex<Support>>,
    evidence: Evidence,
}

#[derive(Debug, Default)]
struct DetectorState {
    /// The term in which this node leads, and since when, or `None` if it is not the leader. The
    /// time is shifted later by as much as an earlier leader's leases may exceed ours.
    leading: Option<(u64, Instant)>,
    /// When this node last stopped leading a term.
    led_until: Option<Instant>,
    /// One entry for each other member.
    nodes: BTreeMap<NodeId, Contact>,
    /// When each voter last supported each silent member, as reported in this term.
    supported_at: BTreeMap<NodeId, BTreeMap<NodeId, Instant>>,
    /// The voters, possibly including this node.
    voters: BTreeSet<NodeId>,
    /// The last time at which a quorum of voters may have regarded this leader as absent. Nodes
    /// keep their addresses for a lease from then.
    absent_at: Option<Instant>,
    /// The index that a node must apply before it gets a lease. It covers all entries of earlier
    /// terms.
    floor: Option<u64>,
    /// The history of the commit index in this term.
    committed: CommitMarks,
    /// The nodes whose slots are being moved, or were moved. A fence outlives the term, because a
    /// proposal can.
    fences: BTreeMap<NodeId, Fenced>,
    /// The latest report of each member that is in contact, including this node.
    reports: BTreeMap<NodeId, SelfReport>,
    /// The nodes that are excluded because of black holes, and the topology that led to that.
    exclusion: Exclusion,
    topology: Topology,
    /// Since when the reports have differed from `topology`.
    topology_changed: Option<Instant>,
    /// On a follower: the impairments in the leader's last response, and when it arrived.
    announced: Option<(Instant, BTreeMap<NodeId, Impairment>)>,
}

/// The fence state of one node.
#[derive(Clone, Copy, Debug, Default)]
struct Fenced {
    /// The number of active fences.
    active: u32,
    /// The index that the node must apply after the last fence is lifted.
    applied: Option<u64>,
}

/// The leader's view of the other members. Empty on any other node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contacts {
    /// When this node became leader, or `None` if it is not the leader.
    pub leader_since: Option<Instant>,
    pub nodes: BTreeMap<NodeId, NodeContact>,
}

/// The leader's view of one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeContact {
    pub contact: Contact,
    pub verdict: Liveness,
}

impl FailureDetector {
    pub(crate) fn new(rules: LeaseTimes, max_lease: MaxLease, now: Instant) -> Self {
        // An earlier run of this node may have led until now.
        let state = DetectorState { led_until: Some(now), ..DetectorState::default() };
        let support = Arc::new(Mutex::new(Support::new(now)));
        let evidence = Evidence::new(rules.lease);
        Self { rules, max_lease, state: Arc::new(Mutex::new(state)), support, evidence }
    }

    pub(crate) const fn evidence(&self) -> &Evidence {
        &self.evidence
    }

    /// Classifies `node` for a leader that has led since `since`, in the light of the evidence.
    fn classify(&self, node: NodeId, contact: &Contact, since: Instant, now: Instant) -> Liveness {
        let silent_since = contact.behind.or(contact.last_request).or(contact.unsupported_since);
        let extra_wait = self.evidence.extra_wait(node, silent_since.unwrap_or(since), now);
        verdict(&self.rules, since, &Contact { extra_wait, ..*contact }, now)
    }

    /// Returns when this node became the leader, or `None` if it is not the leader.
    pub(crate) fn leader_since(&self) -> Option<Instant> {
        self.state.lock().leading.map(|(_, since)| since)
    }

    /// Returns whether this node leads, and a majority has sent no lease request for half a lease.
    pub(crate) fn is_quorum_silent(&self, now: Instant) -> bool {
        self.state.lock().is_quorum_silent(&self.rules, now)
    }

    /// Records a message from a leader. Must be called before the message is acknowledged.
    pub(crate) fn on_leader_message(&self, leader: NodeId, now: Instant) {
        self.support.lock().acknowledged(leader, now);
    }

    /// Records a path probe. Must be called before the response is sent.
    pub(crate) fn on_path_probe(&self, member: NodeId, now: Instant) {
        self.support.lock().probed_by(member, now);
        self.evidence.probed_by(member, now);
    }

    /// Returns the members that this node has not supported for half a lease, other than through
    /// `leader`, and for how long. The result is empty while all members are running, and never has
    /// one that has yet to contact this node.
    pub(crate) fn unsupported(
        &self,
        members: impl Iterator<Item = NodeId>,
        leader: NodeId,
        now: Instant,
    ) -> BTreeMap<NodeId, Duration> {
        let support = self.support.lock();
        let all =
            members.filter_map(|member| Some((member, support.withheld_for(member, leader, now)?)));
        all.filter(|(_, time)| *time >= self.rules.suspect_after()).collect()
    }

    /// Records the result of [`Self::unsupported`] on `voter`, which may be the leader itself.
    pub(crate) fn on_unsupported(
        &self,
        term: u64,
        voter: NodeId,
        members: &BTreeMap<NodeId, Duration>,
        now: Instant,
    ) {
        let state = &mut *self.state.lock();
        if state.leading.is_none_or(|(led, _)| led != term) {
            return;
        }
        for (member, time) in members.iter().filter(|_| state.voters.contains(&voter)) {
            let Some((contact, at)) = state.nodes.get_mut(member).zip(now.checked_sub(*time))
            else {
                continue;
            };
            let reports = state.supported_at.entry(*member).or_default();
            reports.insert(voter, at);
            reports.retain(|voter, _| state.voters.contains(voter));
            let mut times: Vec<Instant> = reports.values().copied().collect();
            times.sort_unstable();
            let of_majority = times.get(state.voters.len() / 2);
            contact.unsupported_since = of_majority.map(|at| {
                state.led_until.map_or(*at, |led| led.max(*at)) + self.max_lease.excess(now)
            });
        }
    }

    pub(crate) fn rules(&self) -> &LeaseTimes {
        &self.rules
    }

    /// Records that this node leads in `term`, with the given other members and a log that ends at
    /// `last_log`. Contacts from an earlier term are discarded.
    pub(crate) fn lead(
        &self,
        term: u64,
        now: Instant,
        last_log: Option<u64>,
        others: impl Iterator<Item = NodeId>,
    ) {
        let mut state = self.state.lock();
        let same = state.leading.is_some_and(|(led, _)| led == term);
        let known = if same { std::mem::take(&mut state.nodes) } else { BTreeMap::new() };
        if !same {
            state.led_until = state.leading.map(|_| now).or(state.led_until);
            state.supported_at = BTreeMap::new();
            state.leading = Some((term, now + self.max_lease.excess(now)));
            state.floor = last_log;
            state.committed = CommitMarks::default();
            state.reports = BTreeMap::new();
            state.exclusion = Exclusion::default();
            state.topology = Topology::default();
            state.topology_changed = None;
        }
        state.nodes = others.map(|n| (n, known.get(&n).copied().unwrap_or_default())).collect();
    }

    pub(crate) fn set_voters(&self, voters: &BTreeSet<NodeId>) {
        self.state.lock().voters.clone_from(voters);
    }

    /// Records that this node is not the leader.
    pub(crate) fn follow(&self, now: Instant) {
        let mut state = self.state.lock();
        state.led_until = state.leading.take().map(|_| now).or(state.led_until);
        state.nodes = BTreeMap::new();
    }

    /// Records the current commit index.
    pub(crate) fn committed(&self, index: Option<u64>, now: Instant) {
        let within = self.rules.applies_within();
        self.state.lock().committed.record(now, index.unwrap_or(0), within);
    }

    /// Records a lease request from `node`, whose applied index is `applied`. Returns whether the
    /// lease may be granted. If so, the node cannot be declared dead before that lease has ended.
    pub(crate) fn on_lease_request(
        &self,
        node: NodeId,
        applied: Option<u64>,
        report: SelfReport,
        now: Instant,
    ) -> bool {
        let mut state = self.state.lock();
        if state.is_quorum_silent(&self.rules, now) {
            state.absent_at = Some(now);
        }
        let may = state.may_hold(node, applied);
        let keeps_up = applied >= state.committed.due(now, self.rules.applies_within());
        let is_fit = keeps_up && report.declined.is_none() && !state.exclusion.denies(node);
        let Some(contact) = state.nodes.get_mut(&node) else { return false };
        contact.last_request = Some(now);
        contact.behind = if is_fit { None } else { contact.behind.or(Some(now)) };
        state.reports.insert(node, report);
        may && is_fit
    }

    /// Records the report of the leader itself, `me`, and decides again which nodes are excluded if
    /// the black holes have changed.
    pub(super) fn review(
        &self,
        me: NodeId,
        report: SelfReport,
        now: Instant,
        roles: impl FnOnce() -> Roles,
    ) {
        let state = &mut *self.state.lock();
        let timeout = self.rules.lease_request_timeout;
        state.reports.retain(|node, _| {
            let last_request = state.nodes.get(node).and_then(|contact| contact.last_request);
            last_request.is_some_and(|at| now < at + timeout)
        });
        // A single node keeps its lease whatever it detects.
        if !state.nodes.is_empty() {
            state.reports.insert(me, report);
        }
        let mut topology =
            Topology { present: state.reports.keys().copied().collect(), ..Topology::default() };
        for (from, report) in &state.reports {
            let to = report.black_holes.intersection(&topology.present);
            topology.black_holes.extend(to.map(|to| (*from, *to)));
        }
        // The paths of one node are reported up to a probe interval apart. The first report alone
        // does not show which end is at fault.
        if topology == state.topology {
            state.topology_changed = None;
        } else if now >= *state.topology_changed.get_or_insert(now) + timeout * 3 / 8 {
            state.exclusion = state.exclusion.next(&topology, &roles());
            state.topology = topology;
            state.topology_changed = None;
        }
    }

    /// Returns the impairments that this node has found as the leader.
    pub(crate) fn found_impairments(&self, now: Instant) -> BTreeMap<NodeId, Impairment> {
        let state = self.state.lock();
        let Some((_, since)) = state.leading else { return BTreeMap::new() };
        let impairment = |(node, report): (&NodeId, &SelfReport)| {
            let liveness =
                state.nodes.get(node).map(|contact| self.classify(*node, contact, since, now));
            let peer = state.exclusion.nodes.get(node).copied();
            let path = peer.map(|peer| Impairment::LargePacketsLost { peer });
            let apply = (liveness == Some(Liveness::Stuck)).then_some(Impairment::ApplyStalled);
            let found = report.declined.or(path).or(apply);
            Some((*node, found.filter(|_| liveness != Some(Liveness::Dead))?))
        };
        state.reports.iter().filter_map(impairment).collect()
    }

    /// Records the impairments in a response from the leader.
    pub(crate) fn announced(&self, impairments: BTreeMap<NodeId, Impairment>, now: Instant) {
        self.state.lock().announced = Some((now, impairments));
    }

    /// Returns the impairments that the leader has found, whichever node that is.
    pub(crate) fn impairments(&self, now: Instant) -> BTreeMap<NodeId, Impairment> {
        let state = self.state.lock();
        if state.leading.is_some() {
            drop(state);
            return self.found_impairments(now);
        }
        let timeout = self.rules.lease_request_timeout;
        let recent = state.announced.as_ref().filter(|(at, _)| now < *at + timeout);
        recent.map(|(_, impairments)| impairments.clone()).unwrap_or_default()
    }

    /// Returns whether the leader denies `node` its lease because of a black hole.
    pub(crate) fn excludes(&self, node: NodeId) -> bool {
        self.state.lock().exclusion.denies(node)
    }

    /// Returns whether the leader itself, `node`, may hold a lease. The same conditions apply as
    /// for followers.
    pub(crate) fn may_lead(&self, node: NodeId, applied: Option<u64>, now: Instant) -> bool {
        let state = self.state.lock();
        let due = state.committed.due(now, self.rules.applies_within());
        // A single node has no other node to take over its slots.
        let keeps_up = applied >= due || state.nodes.is_empty();
        let is_fit = keeps_up && !state.exclusion.denies(node);
        state.leading.is_some() && state.may_hold(node, applied) && is_fit
    }

    /// Fences `node`, so that it gets no lease until the fence is lifted, and returns the term in
    /// which it did. Unless `is_forced`, the node is fenced only if its lease has expired.
    pub(crate) fn fence(&self, node: NodeId, is_forced: bool, now: Instant) -> Option<u64> {
        let mut state = self.state.lock();
        let (term, since) = state.leading?;
        let contact = state.nodes.get(&node);
        let verdict = contact.map(|contact| self.classify(node, contact, since, now));
        if !is_forced && !verdict.is_some_and(Liveness::lease_expired) {
            return None;
        }
        let fence = state.fences.entry(node).or_default();
        fence.active = fence.active.saturating_add(1);
        Some(term)
    }

    /// Lifts a fence. The node gets a lease once it has applied the entries up to `last_log`.
    pub(crate) fn unfence(&self, node: NodeId, last_log: Option<u64>) {
        if let Some(fence) = self.state.lock().fences.get_mut(&node) {
            fence.active = fence.active.saturating_sub(1);
            fence.applied = fence.applied.max(last_log);
        }
    }

    /// Returns the nodes that are due for a probe, and marks them as probed.
    pub(crate) fn nodes_to_probe(&self, now: Instant) -> Vec<NodeId> {
        let mut state = self.state.lock();
        let Some((_, since)) = state.leading else { return Vec::new() };
        let pause = self.rules.suspect_after() / 2;
        let mut silent = Vec::new();
        for (node, contact) in &mut state.nodes {
            let quiet = verdict(&self.rules, since, contact, now) != Liveness::Alive;
            let is_probed = contact.probe.is_some_and(|probe| {
                matches!(probe.outcome, ProbeOutcome::Waiting | ProbeOutcome::Retrying)
                    || now < probe.sent + pause
            });
            if quiet && !is_probed {
                // Probes of a host without power time out back to back. If each one erased the
                // failure of the last, the node would be dead only in the moments between them.
                let silent_since = contact.last_request.map_or(since, |at| at.max(since));
                let has_failed = contact.probe.is_some_and(|probe| {
                    probe.outcome == ProbeOutcome::Failed
                        && probe.sent >= silent_since + self.rules.suspect_after()
                });
                let outcome =
                    if has_failed { ProbeOutcome::Retrying } else { ProbeOutcome::Waiting };
                contact.probe = Some(LivenessProbe { sent: now, outcome });
                silent.push(*node);
            }
        }
        silent
    }

    /// Records the outcome of the probe that was sent at `sent`.
    pub(crate) fn probed(&self, node: NodeId, sent: Instant, outcome: ProbeOutcome) {
        let mut state = self.state.lock();
        let probe = state.nodes.get_mut(&node).and_then(|contact| contact.probe.as_mut());
        if let Some(probe) = probe.filter(|probe| probe.sent == sent) {
            probe.outcome = outcome;
        }
    }

    pub(crate) fn contacts(&self, now: Instant) -> Contacts {
        let state = self.state.lock();
        let Some((_, since)) = state.leading else {
            return Contacts { leader_since: None, nodes: BTreeMap::new() };
        };
        let was_absent = state.absent_at.is_some_and(|at| now < at + self.rules.dead_after());
        let classify = |node, contact: &Contact| NodeContact {
            contact: *contact,
            verdict: match self.classify(node, contact, since, now) {
                Liveness::Dead if was_absent => Liveness::Suspect,
                verdict => verdict,
            },
        };
        let nodes =
            state.nodes.iter().map(|(node, contact)| (*node, classify(*node, contact))).collect();
        Contacts { leader_since: Some(since), nodes }
    }
}

impl DetectorState {
    /// Returns whether a majority of the voters has sent no lease request for half a lease.
    fn is_quorum_silent(&self, rules: &LeaseTimes, now: Instant) -> bool {
        let Some((_, since)) = self.leading else { return false };
        let contacts = self.voters.iter().filter_map(|voter| self.nodes.get(voter));
        let silent = contacts
            .filter(|contact| now >= contact.last_request.unwrap_or(since) + rules.suspect_after());
        silent.count() * 2 > self.voters.len()
    }

    /// Returns whether the node is not fenced and has applied every move of its slots.
    fn may_hold(&self, node: NodeId, applied: Option<u64>) -> bool {
        let fence = self.fences.get(&node).copied().unwrap_or_default();
        fence.active == 0 && applied >= self.floor.max(fence.applied)
    }
}
