//! Routes the frames of conferences between this node's audio workers and the other nodes. No I/O.
//!
//! Invariant: a participant is sent only the mix of the conference in its own plan, and only from the node
//! that owns that conference's slot.
//!
//! Invariant: a call that is not in the mixer's plan is not mixed, and is sent silence.
//!
//! Invariant: a worker's frames count only for its own participants and mixers.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::once;
use std::num::NonZeroUsize;
use std::time::Duration;

use bytes::Bytes;
use holdline_audio::protocol::{FromAudio, MAX_MIXED, MIX_FRAME_BYTES, ToAudio};
use holdline_cluster::forward::ConferenceMessage;
use holdline_model::conference::{ConferenceId, MAX_PARTICIPANTS, MixPlan};
use holdline_model::{CallId, NodeId, SlotId};
use tokio::time::Instant;

use super::mix_delivery::MixDelivery;

/// A participant whose audio this node relays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Local {
    pub(super) conference: ConferenceId,
    /// The index of its audio worker.
    pub(super) worker: usize,
}

/// What the router's task must do.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    /// The mixers to start or update, and those to stop, which have no plan.
    pub(super) mixers: BTreeMap<ConferenceId, Option<MixPlan>>,
    pub(super) to_workers: BTreeMap<usize, Vec<ToAudio>>,
    pub(super) to_nodes: BTreeMap<NodeId, Vec<ConferenceMessage>>,
    pub(super) recorded: Vec<(ConferenceId, Bytes)>,
    /// The conferences whose mix has not arrived for [`MISSING_AFTER`], or arrives only in part.
    pub(super) missing: Vec<ConferenceId>,
}

#[derive(Debug)]
pub(super) struct Router {
    me: NodeId,
    workers: NonZeroUsize,
    /// It is empty until this node has rejoined the cluster.
    owners: BTreeMap<SlotId, NodeId>,
    /// All conferences in progress in the cluster, so that a takeover reads nothing.
    plans: BTreeMap<ConferenceId, MixPlan>,
    /// The members of the conferences that this node mixes.
    mixers: BTreeMap<ConferenceId, BTreeSet<CallId>>,
    /// They are kept also without a mixer, because another node may learn of a takeover first.
    subscriptions: BTreeMap<ConferenceId, BTreeMap<NodeId, Subscription>>,
    locals: BTreeMap<CallId, Local>,
    rooms: BTreeMap<ConferenceId, Room>,
    pub(super) out: Outbox,
}

#[derive(Debug)]
struct Subscription {
    calls: Vec<CallId>,
    renewed_at: Instant,
}

/// This node's participants of one conference.
#[derive(Debug)]
struct Room {
    /// Each call, with the index of its worker.
    calls: BTreeMap<CallId, usize>,
    /// When the latest mix arrived. `None` once its absence has been reported.
    mixed_at: Option<Instant>,
    delivery: MixDelivery,
}

impl Router {
    pub(super) fn new(me: NodeId, workers: NonZeroUsize) -> Self {
        Self {
            me,
            workers,
            owners: BTreeMap::new(),
            plans: BTreeMap::new(),
            mixers: BTreeMap::new(),
            subscriptions: BTreeMap::new(),
            locals: BTreeMap::new(),
            rooms: BTreeMap::new(),
            out: Outbox::default(),
        }
    }

    /// Returns whether [`Self::tick`] has nothing to do, because the cluster has no conference.
    pub(super) fn is_idle(&self) -> bool {
        self.plans.is_empty() && self.rooms.is_empty() && self.subscriptions.is_empty()
    }

    /// Returns whether the mix of some participants at this node is still missing, or much of it.
    pub(super) fn lacks_mix(&self) -> bool {
        self.rooms.values().any(|room| room.mixed_at.is_none() || room.delivery.is_starved())
    }

    /// Returns the workers that this node would need if it took over all conferences.
    pub(super) fn standby_workers(&self) -> BTreeSet<usize> {
        self.plans.keys().map(|conference| self.worker_of(*conference)).collect()
    }

    /// Returns the index of the worker in which this node would mix a conference.
    pub(super) fn worker_of(&self, conference: ConferenceId) -> usize {
        (conference.call.nonce % self.workers.get() as u64) as usize
    }

    pub(super) fn set_owners(&mut self, now: Instant, owners: BTreeMap<SlotId, NodeId>) {
        let before = std::mem::replace(&mut self.owners, owners);
        let known = self.plans.keys().chain(self.rooms.keys()).copied();
        let moved: BTreeSet<_> =
            known.filter(|id| before.get(&id.call.slot).copied() != self.owner_of(*id)).collect();
        for conference in moved {
            self.reconcile(conference);
            self.subscribe(now, conference);
        }
    }

    pub(super) fn set_plan(&mut self, conference: ConferenceId, plan: Option<MixPlan>) {
        match plan {
            Some(plan) => self.plans.insert(conference, plan),
            None => self.plans.remove(&conference),
        };
        self.reconcile(conference);
    }

    pub(super) fn set_locals(&mut self, now: Instant, changes: BTreeMap<CallId, Option<Local>>) {
        let mut changed = BTreeSet::new();
        for (call, local) in changes {
            if let Some(former) = self.locals.remove(&call)
                && let Some(room) = self.rooms.get_mut(&former.conference)
            {
                room.calls.remove(&call);
                changed.insert(former.conference);
            }
            if let Some(local) = local {
                let delivery = MixDelivery::new(now);
                let new = || Room { calls: BTreeMap::new(), mixed_at: Some(now), delivery };
                let room = self.rooms.entry(local.conference).or_insert_with(new);
                room.calls.insert(call, local.worker);
                self.locals.insert(call, local);
                changed.insert(local.conference);
            }
        }
        for conference in changed {
            self.subscribe(now, conference);
            if self.rooms.get(&conference).is_some_and(|room| room.calls.is_empty()) {
                self.rooms.remove(&conference);
            }
        }
    }

    /// Renews this node's subscriptions, and ends those that others have not renewed.
    pub(super) fn tick(&mut self, now: Instant) {
        self.subscriptions.retain(|_, nodes| {
            nodes.retain(|_, subscription| now < subscription.renewed_at + SUBSCRIBED_FOR);
            !nodes.is_empty()
        });
        for (conference, room) in &mut self.rooms {
            let has_starved = room.delivery.tick(now);
            if room.mixed_at.take_if(|at| now >= *at + MISSING_AFTER).is_some() || has_starved {
                self.out.missing.push(*conference);
            }
        }
        let conferences: Vec<_> = self.rooms.keys().copied().collect();
        conferences.into_iter().for_each(|conference| self.subscribe(now, conference));
    }

    /// Handles a frame from the worker with this index.
    pub(super) fn receive_from_worker(&mut self, now: Instant, worker: usize, frame: FromAudio) {
        if let FromAudio::Voice(voice) = frame {
            let local = Local { conference: voice.conference, worker };
            if self.locals.get(&voice.call) == Some(&local)
                && voice.frame.len() == MIX_FRAME_BYTES
                && let Some(owner) = self.owner_of(voice.conference)
            {
                self.send(now, owner, ConferenceMessage::Voice(voice));
            }
        } else if let FromAudio::Mix { conference, common, own, recorded } = frame {
            let mut frames =
                own.iter().map(|(_, frame)| frame).chain(once(&common)).chain(&recorded);
            let is_bounded =
                own.len() <= 2 * MAX_MIXED && frames.all(|frame| frame.len() <= MIX_FRAME_BYTES);
            if is_bounded && worker == self.worker_of(conference) {
                self.out.recorded.extend(recorded.map(|mulaw| (conference, mulaw)));
                self.distribute(now, conference, &common, &own);
            }
        }
    }

    /// Handles a message from a node, which may be this one.
    pub(super) fn receive(&mut self, now: Instant, from: NodeId, message: ConferenceMessage) {
        match message {
            ConferenceMessage::Subscribe { conference, mut calls } => {
                calls.truncate(MAX_PARTICIPANTS);
                let nodes = self.subscriptions.entry(conference).or_default();
                nodes.insert(from, Subscription { calls, renewed_at: now });
            }
            ConferenceMessage::Voice(voice) => {
                let members = self.mixers.get(&voice.conference);
                if members.is_some_and(|members| members.contains(&voice.call)) {
                    let worker = self.worker_of(voice.conference);
                    self.out.to_workers.entry(worker).or_default().push(ToAudio::Voice(voice));
                }
            }
            ConferenceMessage::Mix { conference, common, own } => {
                if self.owner_of(conference) == Some(from) {
                    self.deliver(now, conference, &common, own.into_iter().collect());
                }
            }
        }
    }

    fn owner_of(&self, conference: ConferenceId) -> Option<NodeId> {
        self.owners.get(&conference.call.slot).copied()
    }

    /// Starts, updates or stops this node's mixer of a conference.
    fn reconcile(&mut self, conference: ConferenceId) {
        let is_mine = self.owner_of(conference) == Some(self.me);
        if let Some(plan) = self.plans.get(&conference).filter(|_| is_mine) {
            self.mixers.insert(conference, plan.members.iter().map(|(call, _)| *call).collect());
            self.out.mixers.insert(conference, Some(plan.clone()));
        } else if self.mixers.remove(&conference).is_some() {
            self.out.mixers.insert(conference, None);
        }
    }

    fn subscribe(&mut self, now: Instant, conference: ConferenceId) {
        let Some(room) = self.rooms.get(&conference) else { return };
        let calls = room.calls.keys().copied().collect();
        if let Some(owner) = self.owner_of(conference) {
            self.send(now, owner, ConferenceMessage::Subscribe { conference, calls });
        }
    }

    fn send(&mut self, now: Instant, node: NodeId, message: ConferenceMessage) {
        if node == self.me {
            self.receive(now, node, message);
        } else {
            self.out.to_nodes.entry(node).or_default().push(message);
        }
    }

    /// Sends a mixer's output to each node that has a member.
    fn distribute(
        &mut self,
        now: Instant,
        conference: ConferenceId,
        common: &Bytes,
        speakers: &[(CallId, Bytes)],
    ) {
        let Some(members) = self.mixers.get(&conference) else { return };
        let mut messages = Vec::new();
        for (node, Subscription { calls, .. }) in
            self.subscriptions.get(&conference).into_iter().flatten()
        {
            let excluded = calls.iter().filter(|call| !members.contains(*call));
            let mut own: Vec<_> = excluded.map(|call| (*call, Bytes::new())).collect();
            if own.len() == calls.len() {
                continue;
            }
            // A speaker may have arrived at that node since its subscription, and must not hear itself.
            for (call, frame) in speakers {
                let is_there = calls.contains(call) && members.contains(call);
                own.push((*call, if is_there { frame.clone() } else { Bytes::new() }));
            }
            let common = common.clone();
            messages.push((*node, ConferenceMessage::Mix { conference, common, own }));
        }
        messages.into_iter().for_each(|(node, message)| self.send(now, node, message));
    }

    /// Passes a mix to the workers of this node's participants.
    fn deliver(
        &mut self,
        now: Instant,
        conference: ConferenceId,
        common: &Bytes,
        mut own: BTreeMap<CallId, Bytes>,
    ) {
        let Some(room) = self.rooms.get_mut(&conference) else { return };
        room.mixed_at = Some(now);
        room.delivery.frame(now);
        let mut listeners: BTreeMap<usize, Vec<CallId>> = BTreeMap::new();
        let mut send = |worker: usize, calls: Vec<CallId>, frame: Bytes| {
            let frames = self.out.to_workers.entry(worker).or_default();
            frames.push(ToAudio::Mix { conference, calls, frame });
        };
        for (call, worker) in &room.calls {
            match own.remove(call) {
                Some(frame) => send(*worker, vec![*call], frame),
                None => listeners.entry(*worker).or_default().push(*call),
            }
        }
        listeners.into_iter().for_each(|(worker, calls)| send(worker, calls, common.clone()));
    }
}

/// How long a subscription lasts unless it is renewed. It outlasts a stall of the subscriber.
const SUBSCRIBED_FOR: Duration = Duration::from_secs(2);

/// This outlasts any takeover.
const MISSING_AFTER: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use std::mem::take;

    use holdline_model::conference::Voice;

    use super::*;

    const SLOT: SlotId = SlotId(3);
    const ROOM: ConferenceId = ConferenceId { call: call(0), number: 1 };

    const fn call(nonce: u64) -> CallId {
        CallId { slot: SLOT, nonce }
    }

    /// Returns a node with some participants. Node 1 mixes, and the calls 1 to 3 are the members.
    fn node(me: u64, locals: &[u64]) -> Router {
        let mut router = Router::new(NodeId(me), NonZeroUsize::MIN);
        let members = [1, 2, 3].map(|nonce| (call(nonce), true)).into();
        let tenant = "acme".into();
        let plan = MixPlan { conference: ROOM, tenant, members, beeps: 0, recording: None };
        router.set_plan(ROOM, Some(plan));
        router.set_owners(Instant::now(), [(SLOT, NodeId(1))].into());
        let local = Some(Local { conference: ROOM, worker: 0 });
        let locals = locals.iter().map(|nonce| (call(*nonce), local)).collect();
        router.set_locals(Instant::now(), locals);
        router
    }

    fn pass(from: &mut Router, to: &mut Router) {
        for message in from.out.to_nodes.remove(&to.me).unwrap_or_default() {
            to.receive(Instant::now(), from.me, message);
        }
    }

    /// Lets a node's mixer produce a frame in which call 2 speaks.
    fn mix(router: &mut Router) {
        let own = vec![(call(2), Bytes::from("others"))];
        let frame = FromAudio::Mix { conference: ROOM, common: "all".into(), own, recorded: None };
        router.receive_from_worker(Instant::now(), 0, frame);
    }

    /// Returns what a node's worker has been sent since the last time.
    fn sent(router: &mut Router) -> Vec<String> {
        let describe = |command| match command {
            ToAudio::Mix { calls, frame, .. } => {
                let calls: Vec<_> = calls.iter().map(|call| call.nonce).collect();
                format!("{calls:?} {}", String::from_utf8_lossy(&frame))
            }
            ToAudio::Voice(voice) => format!("voice {}", voice.call.nonce),
            other => format!("{other:?}"),
        };
        take(&mut router.out.to_workers).into_values().flatten().map(describe).collect()
    }

    #[test]
    fn only_members_speak_and_hear_and_a_speaker_gets_its_own_frame() {
        let mut one = node(1, &[1]);
        let mut two = node(2, &[2, 3, 9]);
        // Call 9 is no member, call 1 is at another node, and call 3 is in another worker.
        for (nonce, worker) in [(2, 0), (9, 0), (1, 0), (3, 1)] {
            let frame = vec![0; MIX_FRAME_BYTES].into();
            let voice = Voice { conference: ROOM, call: call(nonce), number: 0, frame };
            two.receive_from_worker(Instant::now(), worker, FromAudio::Voice(voice));
        }
        pass(&mut two, &mut one);
        mix(&mut one);
        pass(&mut one, &mut two);
        assert_eq!(sent(&mut one), ["voice 2", "[1] all"]);
        assert_eq!(sent(&mut two), ["[2] others", "[9] ", "[3] all"]);
        assert!(one.out.to_nodes.is_empty(), "its own participant does not use the network");
    }

    #[test]
    fn a_node_changes_to_the_new_mixer_at_once_even_if_it_learns_of_the_takeover_first() {
        let mut old = node(1, &[]);
        let mut new = node(2, &[]);
        let mut three = node(3, &[3]);
        pass(&mut three, &mut old);
        three.set_owners(Instant::now(), [(SLOT, NodeId(2))].into());
        pass(&mut three, &mut new);
        assert!(new.out.mixers.is_empty());
        new.set_owners(Instant::now(), [(SLOT, NodeId(2))].into());
        assert!(new.out.mixers[&ROOM].is_some());
        for mixer in [&mut old, &mut new] {
            mix(mixer);
            pass(mixer, &mut three);
        }
        assert_eq!(sent(&mut three), ["[3] all"]);

        let later = Instant::now() + MISSING_AFTER;
        for router in [&mut old, &mut three] {
            router.tick(later);
            router.tick(later);
        }
        assert_eq!(three.out.missing, [ROOM]);
        assert!(three.lacks_mix());
        mix(&mut new);
        pass(&mut new, &mut three);
        assert!(!three.lacks_mix());
        old.set_plan(ROOM, None);
        assert!(old.is_idle() && old.out.mixers[&ROOM].is_none());
    }
}
