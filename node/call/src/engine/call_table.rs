//! The calls of an engine, indexed by id, by INVITE and by timer, with aggregate counts.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use holdline_model::limits::is_within_share;
use holdline_model::{CallId, Flow, LegId, Millis, Name, SlotId, WaitQueue};
use holdline_sip::message::Message;

use super::index::CallIndex;
use super::timers::Timers;
use super::trunk_calls::TrunkCalls;
use crate::CallOptions;
use crate::controller::{Call, CallFate, CallInput, Ctx, Outbox, is_superseded};

/// All calls in the slots that this engine owns.
///
/// Invariant: the index, timers and counts are consistent with `calls`.
#[derive(Debug)]
pub(crate) struct CallTable {
    calls: BTreeMap<CallId, Box<Call>>,
    /// How many of `calls` are finished.
    tombstones: usize,
    /// The active and the finished calls of each tenant that has any.
    tenants: BTreeMap<Name, [usize; 2]>,
    index: CallIndex,
    timers: Timers,
    trunk_calls: TrunkCalls,
    /// The calls whose first INVITE a limit delays.
    pub(super) delayed: WaitQueue<CallId, ()>,
    /// Calls that ended by a redirect and whose successor call must still be started.
    pub(crate) superseded: Vec<CallId>,
}

impl Default for CallTable {
    fn default() -> Self {
        let (calls, index, timers, trunk_calls) = Default::default();
        let delayed = WaitQueue::new("limit", usize::MAX);
        let tenants = BTreeMap::new();
        let superseded = Vec::new();
        Self { calls, tombstones: 0, tenants, index, timers, trunk_calls, delayed, superseded }
    }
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

    /// Returns whether a tenant's shares of the active calls and of the tombstones allow it another call.
    pub(crate) fn has_share(&self, tenant: &Name, options: &CallOptions) -> bool {
        let [live, tombstones] = self.tenants.get(tenant).copied().unwrap_or_default();
        let fits = |held, used, max| held < MIN_SHARE || is_within_share(held, used, max);
        fits(live, self.live(), options.max_calls.get())
            && fits(tombstones, self.tombstones, options.max_tombstones.get())
    }

    /// Returns the active calls per trunk, if they have changed since the last call of this method.
    pub(crate) fn take_trunk_calls(&mut self) -> Option<&BTreeMap<Name, u64>> {
        self.trunk_calls.take_changed()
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

    /// Passes an input to a call, and updates the timers and counts. Returns `false` if the call is
    /// unknown.
    pub(crate) fn feed(&mut self, ctx: &mut Ctx<'_>, id: CallId, input: CallInput) -> bool {
        let Some(call) = self.calls.get_mut(&id) else { return false };
        let was_finished = call.is_finished();
        let before = TrunkCalls::position(call.record());
        let fate = call.handle(ctx, input);
        self.trunk_calls.moved(before, call.record());
        match (call.is_delayed(), self.delayed.contains(&id)) {
            (true, false) => _ = self.delayed.push(id, ()),
            (false, true) => _ = self.delayed.pop(&id),
            (true, true) | (false, false) => {}
        }
        if call.is_finished() && !was_finished {
            self.tombstones += 1;
            if let Some([live, tombstones]) =
                self.tenants.get_mut(call.record().admission.calling_tenant())
            {
                *live = live.saturating_sub(1);
                *tombstones += 1;
            }
            self.superseded.extend(is_superseded(call.record()).then_some(id));
        }
        match fate {
            CallFate::Keep => self.timers.set(id, call.next_timer()),
            CallFate::Forget => self.forget(ctx.out, id),
        }
        true
    }

    pub(crate) fn insert(&mut self, call: Call) {
        let id = call.record().call;
        if call.record().leg(LegId::Inbound).is_some() {
            self.index.insert(call.record());
        }
        self.trunk_calls.add(call.record());
        self.timers.set(id, call.next_timer());
        if call.is_finished() {
            self.tombstones += 1;
            self.superseded.extend(is_superseded(call.record()).then_some(id));
        }
        let counts =
            self.tenants.entry(call.record().admission.calling_tenant().clone()).or_default();
        *count_of(counts, &call) += 1;
        self.calls.insert(id, Box::new(call));
    }

    fn forget(&mut self, out: &mut Outbox, id: CallId) {
        self.timers.set(id, None);
        self.delayed.pop(&id);
        out.forget(id);
        if let Some(call) = self.calls.remove(&id) {
            self.index.remove(call.record());
            self.trunk_calls.remove(call.record());
            if call.is_finished() {
                self.tombstones = self.tombstones.saturating_sub(1);
            }
            let tenant = call.record().admission.calling_tenant();
            if let Some(counts) = self.tenants.get_mut(tenant) {
                let count = count_of(counts, &call);
                *count = count.saturating_sub(1);
                if *counts == [0; 2] {
                    self.tenants.remove(tenant);
                }
            }
        }
    }

    /// Drops all calls of a slot.
    pub(crate) fn forget_slot(&mut self, out: &mut Outbox, slot: SlotId) {
        for call in self.of_slot(slot) {
            self.forget(out, call);
        }
    }
}

/// A tenant with fewer calls than this never counts as greedy, so that a small node is not divided.
const MIN_SHARE: usize = 256;

/// Returns the one of a tenant's counts that includes a call.
fn count_of<'a>(counts: &'a mut [usize; 2], call: &Call) -> &'a mut usize {
    let [live, tombstones] = counts;
    if call.is_finished() { tombstones } else { live }
}

/// Returns the range of all call ids in a slot.
const fn range_of(slot: SlotId) -> RangeInclusive<CallId> {
    CallId { slot, nonce: 0 }..=CallId { slot, nonce: u64::MAX }
}
