//! The calls of an engine, indexed by id, by INVITE and by timer, with aggregate counts.
//!
//! A quiet call becomes an [`IdleCall`] after [`QUIET_MS`]. Any input wakes it. If that input is not
//! a peer's message and leaves the call quiet, it is idle again at once.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::RangeInclusive;

use bytes::Bytes;
use holdline_model::{CallId, CallRecord, Flow, Millis, Name, SlotId, WaitQueue};
use holdline_sip::message::Message;

use super::index::CallIndex;
use super::peer_calls::PeerCalls;
use super::timers::{Timer, Timers};
use super::trunk_calls::TrunkCalls;
use crate::controller::listing::{CallPeers, InviteKey, Listing, counted_leg};
use crate::controller::{Call, CallFate, CallInput, Ctx, IdleCall, Outbox, is_superseded};

/// How long a call must have been quiet, and must expect to stay so, to become idle.
const QUIET_MS: u64 = 3_000;

/// The interval at which idle calls are woken for a change that concerns many, in microseconds. It
/// leaves the engine time for messages.
const RESUME_INTERVAL_US: u64 = 25;

/// All calls in the slots that this engine owns.
///
/// Invariant: the index, timers and counts are consistent with `calls`.
#[derive(Debug)]
pub(crate) struct CallTable {
    calls: BTreeMap<CallId, Entry>,
    /// How many of `calls` are finished.
    tombstones: usize,
    /// The finished calls of each tenant that has any.
    tenants: BTreeMap<Name, usize>,
    index: CallIndex,
    timers: Timers,
    trunk_calls: TrunkCalls,
    pub(super) peers: PeerCalls,
    /// The turn of the next idle call that is to be resumed, in microseconds.
    resume_at_us: u64,
    /// The calls whose first INVITE a limit delays.
    pub(super) delayed: WaitQueue<CallId, ()>,
    /// Calls that ended by a redirect and whose successor call must still be started.
    pub(crate) superseded: Vec<CallId>,
}

#[derive(Debug)]
struct Entry {
    state: State,
    /// Never later than the call's next deadline, unless that has passed and `owes_resume` is set.
    timer: Timer,
    /// The call waits for its turn to get a [`CallInput::Resume`]. No other input overtakes that.
    owes_resume: bool,
}

#[derive(Debug)]
enum State {
    Awake(Box<Call>),
    Idle(Box<IdleCall>),
}

impl Default for CallTable {
    fn default() -> Self {
        Self {
            calls: BTreeMap::new(),
            tombstones: 0,
            tenants: BTreeMap::new(),
            index: CallIndex::default(),
            timers: Timers::default(),
            trunk_calls: TrunkCalls::default(),
            peers: PeerCalls::default(),
            resume_at_us: 0,
            delayed: WaitQueue::new("limit", usize::MAX),
            superseded: Vec::new(),
        }
    }
}

impl CallTable {
    /// Returns a call unless it is idle. See [`Self::wake`].
    pub(crate) fn awake(&self, id: CallId) -> Option<&Call> {
        match &self.calls.get(&id)?.state {
            State::Awake(call) => Some(call),
            State::Idle(_) => None,
        }
    }

    pub(crate) fn idle(&self, id: CallId) -> Option<&IdleCall> {
        match &self.calls.get(&id)?.state {
            State::Awake(_) => None,
            State::Idle(idle) => Some(idle),
        }
    }

    /// Returns the record of an admitted call. That of an idle call is decoded.
    pub(crate) fn record(&self, id: CallId) -> Option<Cow<'_, CallRecord>> {
        match &self.calls.get(&id)?.state {
            State::Awake(call) => call.is_admitted().then(|| Cow::Borrowed(call.record())),
            State::Idle(idle) => Some(Cow::Owned(idle.record())),
        }
    }

    pub(crate) fn contains(&self, id: CallId) -> bool {
        self.calls.contains_key(&id)
    }

    /// Returns the call whose INVITE a request retransmits, cancels or acknowledges.
    pub(crate) fn find(&self, flow: Flow, request: &Message) -> Option<CallId> {
        self.index.find(InviteKey::of(flow, request))
    }

    pub(crate) fn of_slot(&self, slot: SlotId) -> Vec<CallId> {
        self.calls.range(range_of(slot)).map(|(id, _)| *id).collect()
    }

    /// Returns the number of active calls, including those being set up.
    pub(crate) fn live(&self) -> usize {
        self.calls.len().saturating_sub(self.tombstones)
    }

    /// Counts the idle calls.
    pub(crate) fn count_idle(&self) -> usize {
        self.calls.values().filter(|entry| matches!(entry.state, State::Idle(_))).count()
    }

    /// Returns the number of finished calls kept for late retransmissions.
    pub(crate) const fn tombstones(&self) -> usize {
        self.tombstones
    }

    pub(crate) fn tombstones_of(&self, tenant: &Name) -> usize {
        self.tenants.get(tenant).copied().unwrap_or_default()
    }

    /// Returns the active calls per trunk, if they have changed since the last call of this method.
    pub(crate) fn take_trunk_calls(&mut self) -> Option<&BTreeMap<Name, u64>> {
        self.trunk_calls.take_changed()
    }

    /// Returns the earliest timer of any call.
    pub(crate) fn next_timer(&self) -> Option<Millis> {
        self.timers.next()
    }

    /// Returns the calls whose timer is due. Pass each to [`Self::on_timer`].
    pub(crate) fn due(&self, now: Millis) -> Vec<CallId> {
        self.timers.due(now)
    }

    /// Makes a call idle if that is what its timer was set for. Otherwise it returns `true`, and the
    /// call must be given a [`CallInput::Tick`].
    pub(crate) fn on_timer(&mut self, ctx: &Ctx<'_>, id: CallId) -> bool {
        let Some(entry) = self.calls.get_mut(&id) else { return false };
        let State::Awake(call) = &entry.state else { return true };
        let deadline = call.next_timer();
        if entry.owes_resume || deadline.is_some_and(|at| at <= ctx.now) {
            return true;
        }
        entry.make_idle(ctx, None);
        self.timers.set(id, &mut entry.timer, deadline);
        false
    }

    /// Restores the state machine of a call if it is idle, so that a message can be matched to it.
    pub(crate) fn wake(&mut self, ctx: &Ctx<'_>, id: CallId) {
        if self.restore(id).is_some()
            && let Some(entry) = self.calls.get_mut(&id)
        {
            // The message may turn out not to be the call's.
            let at = entry.timer.or_earlier(idle_at(ctx));
            self.timers.set(id, &mut entry.timer, Some(at));
        }
    }

    /// Restores the state machine of a call. Returns its encoded record if it was idle.
    fn restore(&mut self, id: CallId) -> Option<Bytes> {
        self.idle(id)?;
        let Entry { state: State::Idle(idle), timer, owes_resume } = self.calls.remove(&id)? else {
            unreachable!("the call is idle");
        };
        let (call, encoded) = idle.wake();
        self.calls.insert(id, Entry { state: State::Awake(Box::new(call)), timer, owes_resume });
        Some(encoded)
    }

    /// Returns whether a call is to be given a [`CallInput::Resume`] now. An idle one needs none unless
    /// it is overdue, or a lost address or a revocation concerns it. It may then have to wait for its
    /// turn, so that not all calls wake at once.
    pub(crate) fn schedule_resume(&mut self, ctx: &Ctx<'_>, id: CallId) -> bool {
        let now = ctx.now;
        let Some(entry) = self.calls.get_mut(&id) else { return false };
        let State::Idle(idle) = &entry.state else { return true };
        let is_overdue = entry.timer.is_due(now);
        if entry.owes_resume || !(is_overdue || idle.is_concerned(ctx.env)) {
            return false;
        }
        let turn_us = self.resume_at_us.max(now.0.saturating_mul(1_000));
        self.resume_at_us = turn_us.saturating_add(RESUME_INTERVAL_US);
        let turn = Millis(turn_us / 1_000);
        if turn > now {
            entry.owes_resume = true;
            let at = if is_overdue { turn } else { entry.timer.or_earlier(turn) };
            self.timers.set(id, &mut entry.timer, Some(at));
        }
        turn <= now
    }

    /// Handles a [`CallInput::Verify`] if the call is idle, without waking it. Returns whether it did.
    pub(crate) fn verify_idle(&mut self, id: CallId, outage_until: Millis, at: Millis) -> bool {
        let Some(Entry { state: State::Idle(idle), timer, .. }) = self.calls.get_mut(&id) else {
            return false;
        };
        idle.verify(outage_until, at);
        let at = timer.or_earlier(at);
        self.timers.set(id, timer, Some(at));
        true
    }

    /// Schedules a check for each trunk of a call whose connection was at one of these addresses, at the
    /// time that `turn` returns. An idle call is not woken before.
    pub(crate) fn check_connections(
        &mut self,
        id: CallId,
        addresses: &[SocketAddr],
        turn: impl FnOnce() -> Millis,
    ) {
        let Some(Entry { state, timer, .. }) = self.calls.get_mut(&id) else { return };
        let connections = match &*state {
            State::Awake(call) => call.connections(),
            State::Idle(idle) => idle.connections(),
        };
        let sides = connections.map(|local| local.is_some_and(|local| addresses.contains(&local)));
        if !sides.contains(&true) {
            return;
        }
        let at = turn();
        match state {
            State::Awake(call) => call.check(sides, at),
            State::Idle(idle) => idle.check(sides, at),
        }
        let at = timer.or_earlier(at);
        self.timers.set(id, timer, Some(at));
    }

    /// Passes an input to a call, and updates the timers and counts. Returns `false` if the call is
    /// unknown.
    pub(crate) fn feed(&mut self, ctx: &mut Ctx<'_>, id: CallId, input: CallInput) -> bool {
        let encoded = self.restore(id);
        let Some(entry) = self.calls.get_mut(&id) else { return false };
        let State::Awake(call) = &mut entry.state else { unreachable!("the call was restored") };
        let was_finished = call.is_finished();
        let before = counted_leg(call.record());
        let step = call.record().step;
        // Only a commit changes the record.
        let peers = matches!(input, CallInput::Decided(..)).then(|| CallPeers::of(call.record()));
        if std::mem::take(&mut entry.owes_resume) {
            call.handle(ctx, CallInput::Resume);
        }
        let fate = call.handle(ctx, input);
        self.trunk_calls.moved(before, call.record());
        if let Some(before) = peers
            && let after = CallPeers::of(call.record())
            && before != after
        {
            self.peers.remove(id, &before);
            self.peers.insert(id, &after);
        }
        match (call.is_delayed(), self.delayed.contains(&id)) {
            (true, false) => _ = self.delayed.push(id, ()),
            (false, true) => _ = self.delayed.pop(&id),
            (true, true) | (false, false) => {}
        }
        if call.is_finished() && !was_finished {
            self.tombstones += 1;
            *self.tenants.entry(call.record().admission.calling_tenant().clone()).or_default() += 1;
            self.superseded.extend(is_superseded(call.record()).then_some(id));
        }
        if fate == CallFate::Forget {
            self.forget(ctx.out, id);
            return true;
        }
        let deadline = call.next_timer();
        let mut at = timer_of(ctx, call, deadline);
        let unchanged = encoded.filter(|_| call.record().step == step);
        if unchanged.is_some() && entry.make_idle(ctx, unchanged) {
            at = deadline;
        }
        self.timers.set(id, &mut entry.timer, at);
        true
    }

    pub(crate) fn insert(&mut self, ctx: &Ctx<'_>, mut call: Call) {
        let id = call.record().call;
        call.charge_capacity();
        let is_superseded = is_superseded(call.record());
        self.superseded.extend(is_superseded.then_some(id));
        self.list(id, &Listing::of(call.record()), is_superseded);
        if call.is_finished() {
            self.tombstones += 1;
            *self.tenants.entry(call.record().admission.calling_tenant().clone()).or_default() += 1;
        }
        let at = timer_of(ctx, &call, call.next_timer());
        self.add(id, State::Awake(Box::new(call)), at);
    }

    pub(crate) fn insert_idle(
        &mut self,
        id: CallId,
        idle: IdleCall,
        listing: &Listing,
        deadline: Option<Millis>,
    ) {
        self.list(id, listing, false);
        self.add(id, State::Idle(Box::new(idle)), deadline);
    }

    fn list(&mut self, id: CallId, listing: &Listing, is_superseded: bool) {
        if listing.has_inbound_leg {
            self.index.insert(listing.invite, id, is_superseded);
        }
        self.trunk_calls.count(listing.trunk.as_ref(), 1);
        self.peers.insert(id, &listing.peers);
    }

    fn add(&mut self, id: CallId, state: State, at: Option<Millis>) {
        let mut timer = Timer::default();
        self.timers.set(id, &mut timer, at);
        let replaced = self.calls.insert(id, Entry { state, timer, owes_resume: false });
        debug_assert!(replaced.is_none(), "call {id} was inserted twice");
    }

    fn forget(&mut self, out: &mut Outbox, id: CallId) {
        self.delayed.pop(&id);
        out.forget(id);
        let Some(mut entry) = self.calls.remove(&id) else { return };
        self.timers.set(id, &mut entry.timer, None);
        let listing = match &entry.state {
            State::Awake(call) => Listing::of(call.record()),
            State::Idle(idle) => idle.listing(),
        };
        self.index.remove(listing.invite, id);
        self.trunk_calls.count(listing.trunk.as_ref(), -1);
        self.peers.remove(id, &listing.peers);
        if let State::Awake(call) = &entry.state
            && call.is_finished()
        {
            self.tombstones = self.tombstones.saturating_sub(1);
            let tenant = call.record().admission.calling_tenant();
            match self.tenants.get_mut(tenant) {
                Some(count) if *count > 1 => *count -= 1,
                Some(_) | None => _ = self.tenants.remove(tenant),
            }
        }
    }

    /// Drops all calls of a slot.
    pub(crate) fn forget_slot(&mut self, out: &mut Outbox, slot: SlotId) {
        for call in self.of_slot(slot) {
            if let Some(awake) = self.awake(call) {
                awake.pass_on_byes(out);
            }
            self.forget(out, call);
        }
    }
}

impl Entry {
    /// Makes the call idle if it is quiet and has no near deadline. Returns whether it did.
    fn make_idle(&mut self, ctx: &Ctx<'_>, encoded: Option<Bytes>) -> bool {
        let State::Awake(call) = &mut self.state else { return false };
        if !may_idle_at(ctx.now, call, call.next_timer()) {
            return false;
        }
        let Some(idle) = call.make_idle(ctx, encoded) else { return false };
        self.state = State::Idle(Box::new(idle));
        true
    }
}

/// Returns when a call that is quiet from now on becomes idle: at once if the memory is full.
fn idle_at(ctx: &Ctx<'_>) -> Millis {
    ctx.now.plus_ms(if ctx.env.capacity.is_full() { 0 } else { QUIET_MS })
}

fn may_idle_at(at: Millis, call: &Call, deadline: Option<Millis>) -> bool {
    call.is_quiet() && deadline.is_none_or(|deadline| deadline > at.plus_ms(QUIET_MS))
}

/// Returns when to look at a call that is awake: when it may become idle, or else at its deadline.
fn timer_of(ctx: &Ctx<'_>, call: &Call, deadline: Option<Millis>) -> Option<Millis> {
    Some(idle_at(ctx)).filter(|at| may_idle_at(*at, call, deadline)).or(deadline)
}

/// Returns the range of all call ids in a slot.
const fn range_of(slot: SlotId) -> RangeInclusive<CallId> {
    CallId { slot, nonce: 0 }..=CallId { slot, nonce: u64::MAX }
}
