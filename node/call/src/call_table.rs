//! The calls of an engine, indexed by id, by INVITE and by timer, with aggregate counts.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

use holdline_model::{CallId, Flow, Millis, Name, SlotId};
use holdline_sip::message::Message;

use crate::Output;
use crate::call::{Call, CallFate, Ctx};
use crate::capacity::{CallCapacity, Originator};
use crate::environment::Environment;
use crate::index::CallIndex;
use crate::redirect::superseded;
use crate::timers::Timers;
use crate::trunk_calls::TrunkCalls;

/// All calls in the slots that this engine owns.
///
/// Invariant: the index, timers and counts are consistent with `calls`.
#[derive(Debug, Default)]
pub(crate) struct CallTable {
    calls: BTreeMap<CallId, Box<Call>>,
    /// How many of `calls` are finished.
    tombstones: usize,
    index: CallIndex,
    timers: Timers,
    trunk_calls: TrunkCalls,
    waits: CallWaits,
    /// Calls that ended by a redirect and whose successor call must still be started.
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

    /// Returns the call whose INVITE a request retransmits, cancels or acknowledges.
    pub(crate) fn find(&self, flow: Flow, request: &Message) -> Option<CallId> {
        self.index.find(flow, request)
    }

    pub(crate) fn of_slot(&self, slot: SlotId) -> Vec<CallId> {
        self.calls.range(range_of(slot)).map(|(id, _)| *id).collect()
    }

    /// Returns the number of active calls, including those being set up.
    pub(crate) fn live(&self) -> usize {
        self.calls.len().saturating_sub(self.tombstones)
    }

    /// Returns the number of finished calls kept for late retransmissions.
    pub(crate) const fn tombstones(&self) -> usize {
        self.tombstones
    }

    /// Returns the active calls per trunk, if they have changed since the last call of this method.
    pub(crate) fn take_trunk_calls(&mut self) -> Option<&BTreeMap<Name, u64>> {
        self.trunk_calls.take_changed()
    }

    /// Returns the queue depths summed over all calls.
    pub(crate) const fn waits(&self) -> CallWaits {
        self.waits
    }

    /// Returns the earliest timer of any call.
    pub(crate) fn next_timer(&self) -> Option<Millis> {
        self.timers.next()
    }

    /// Removes the due timers and returns their calls.
    pub(crate) fn take_due(&mut self, now: Millis) -> Vec<CallId> {
        // Collect first, so that a call that sets an immediate timer cannot cause an endless loop.
        std::iter::from_fn(|| self.timers.pop_due(now)).collect()
    }

    /// Runs `handle` on a call and updates the timers and counts. Returns `false` if the call is
    /// unknown.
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

    /// Adds a call and charges its capacity to `originator`.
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

    /// Drops all calls of a slot.
    pub(crate) fn forget_slot(&mut self, slot: SlotId) {
        for call in self.of_slot(slot) {
            self.forget(call);
        }
    }
}

/// The queue depths of one or more calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CallWaits {
    /// Events queued behind a proposal.
    pub(crate) proposal: usize,
    /// INVITEs delayed by a limit.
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

/// Returns the range of all call ids in a slot.
const fn range_of(slot: SlotId) -> RangeInclusive<CallId> {
    CallId { slot, nonce: 0 }..=CallId { slot, nonce: u64::MAX }
}
