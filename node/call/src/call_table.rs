//! The calls that an engine knows, found by id, by message and by time, and what they add up to.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

use holdline_model::{CallId, Millis, Name, SlotId};
use holdline_sip::message::Message;

use crate::Output;
use crate::call::{Call, CallFate, Ctx};
use crate::environment::Environment;
use crate::index::CallIndex;
use crate::redirect::superseded;
use crate::capacity::{Originator, CallCapacity};
use crate::timers::Timers;
use crate::trunk_calls::TrunkCalls;

/// All calls of the slots that are ours.
///
/// Invariant: index, timers and counts are those of `calls`.
#[derive(Debug, Default)]
pub(crate) struct CallTable {
    calls: BTreeMap<CallId, Box<Call>>,
    /// How many of `calls` are finished.
    tombstones: usize,
    index: CallIndex,
    timers: Timers,
    trunk_calls: TrunkCalls,
    waits: CallWaits,
    /// Calls that have ended because they go on as others, which is to be seen to.
    pub(crate) superseded: Vec<CallId>,
    pub(crate) capacity: Arc<CallCapacity>,
}

impl CallTable {
    pub(crate) fn get(&self, id: CallId) -> Option<&Call> {
        self.calls.get(&id).map(|call| &**call)
    }

    pub(crate) fn contains(&self, id: CallId) -> bool {
        self.calls.contains_key(&id)
    }

    /// The call whose INVITE a request repeats, cancels or acknowledges.
    pub(crate) fn find(&self, request: &Message) -> Option<CallId> {
        self.index.find(request)
    }

    /// The calls of a slot.
    pub(crate) fn of_slot(&self, slot: SlotId) -> Vec<CallId> {
        self.calls.range(range_of(slot)).map(|(id, _)| *id).collect()
    }

    /// How many calls are up or being set up.
    pub(crate) fn live(&self) -> usize {
        self.calls.len().saturating_sub(self.tombstones)
    }

    /// How many finished calls are kept for late retransmissions.
    pub(crate) const fn tombstones(&self) -> usize {
        self.tombstones
    }

    /// The counts by trunk, if they have changed since they were asked for last.
    pub(crate) fn take_trunk_calls(&mut self) -> Option<&BTreeMap<Name, u64>> {
        self.trunk_calls.take_changed()
    }

    /// What waits in all calls together.
    pub(crate) const fn waits(&self) -> CallWaits {
        self.waits
    }

    /// When a call is due next.
    pub(crate) fn next_timer(&self) -> Option<Millis> {
        self.timers.next()
    }

    /// The calls whose time has come.
    pub(crate) fn take_due(&mut self, now: Millis) -> Vec<CallId> {
        // Collected first, so that a call that wants to be asked again at once cannot keep us here.
        std::iter::from_fn(|| self.timers.pop_due(now)).collect()
    }

    /// Lets a call handle something, and keeps the books; false if the call is not known.
    pub(crate) fn with(
        &mut self,
        (env, out): (&Environment, &mut VecDeque<Output>),
        now: Millis,
        id: CallId,
        handle: impl FnOnce(&mut Call, &mut Ctx<'_>) -> CallFate,
    ) -> bool {
        let Some(call) = self.calls.get_mut(&id) else { return false };
        let was_finished = call.is_finished();
        let before = TrunkCalls::position(call.record());
        self.waits.remove(call.waits());
        let fate = handle(call, &mut env.ctx(now, out));
        self.waits.add(call.waits());
        self.trunk_calls.moved(before, call.record());
        call.update_usage();
        if call.is_finished() && !was_finished {
            self.tombstones += 1;
            self.superseded.extend(superseded(call.record()).then_some(id));
        }
        match fate {
            CallFate::Keep => self.timers.set(id, call.next_timer()),
            CallFate::Forget => self.forget(id),
        }
        true
    }

    /// Adds a call, whose room `placer` takes.
    pub(crate) fn insert(&mut self, mut call: Call, originator: Originator) {
        let id = call.record().call;
        call.capacity = Some(self.capacity.take(originator, call.record()));
        self.index.insert(call.record());
        self.trunk_calls.add(call.record());
        self.waits.add(call.waits());
        self.timers.set(id, call.next_timer());
        if call.is_finished() {
            self.tombstones += 1;
            self.superseded.extend(superseded(call.record()).then_some(id));
        }
        self.calls.insert(id, Box::new(call));
    }

    pub(crate) fn forget(&mut self, id: CallId) {
        self.timers.set(id, None);
        if let Some(call) = self.calls.remove(&id) {
            self.index.remove(call.record());
            self.trunk_calls.remove(call.record());
            self.waits.remove(call.waits());
            if call.is_finished() {
                self.tombstones = self.tombstones.saturating_sub(1);
            }
        }
    }

    /// Forgets the calls of a slot that is not ours.
    pub(crate) fn forget_slot(&mut self, slot: SlotId) {
        for call in self.of_slot(slot) {
            self.forget(call);
        }
    }
}

/// What waits in a call, or in several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CallWaits {
    /// Events, for the decision on a proposal.
    pub(crate) proposal: usize,
    /// INVITEs, for the time at which a limit lets them go on.
    pub(crate) limit: usize,
}

impl CallWaits {
    const fn add(&mut self, more: Self) {
        self.proposal += more.proposal;
        self.limit += more.limit;
    }

    const fn remove(&mut self, less: Self) {
        self.proposal -= less.proposal;
        self.limit -= less.limit;
    }
}

/// All calls that a slot can have.
const fn range_of(slot: SlotId) -> RangeInclusive<CallId> {
    CallId { slot, nonce: 0 }..=CallId { slot, nonce: u64::MAX }
}
