//! An established call that has nothing to do, kept without its state machine (ADR 26).
//!
//! It consists of its encoded record, which it shares with the replicated state, and of a *residue*:
//! the encoded legs, agenda and handlers, after a [`Summary`] of the record. A call that holds a
//! transaction, a proposal or a message cannot be encoded (`holdline_leg::absent`).
//!
//! Invariant: waking an idle call returns the state machine that it was made from.
//!
//! Invariant: a [`SettledCall`] is taken over with the state that [`Call::recover`] would give it.
//!
//! Test builds check both each time.

use std::net::SocketAddr;

use bytes::Bytes;
use holdline_codec::{decode, decode_prefix, encode};
use holdline_leg::LegView;
use holdline_model::{
    CallId, CallRecord, Epoch, LegId, LegRecord, LegState, Millis, Name, Outage, Phase, Relocation,
    ScriptStep, SlotId,
};
use holdline_sip::message::Method;
use serde::{Deserialize, Serialize};

use super::dialog::liveness::{ProbeTerms, connections};
use super::dialog::relay::RejectedRequests;
use super::dialog::{budget, join};
use super::handlers::Handlers;
use super::listing::Listing;
use super::scope::metering::CallSource;
use super::scope::{Agenda, CallLeg, Ctx, Outbox};
use super::{Call, CallInput, inherited_legs};
use crate::environment::Environment;
use crate::environment::capacity::CapacityGuard;

const READS_BACK: &str = "what was encoded can be decoded";

/// An established call without its state machine.
#[derive(Debug)]
pub(crate) struct IdleCall {
    record: Bytes,
    /// An encoded [`Residue`].
    residue: Box<[u8]>,
    rejected: RejectedRequests,
    capacity: CapacityGuard,
}

#[derive(Debug, Serialize, Deserialize)]
struct Residue {
    summary: Summary,
    legs: Vec<CallLeg>,
    agenda: Agenda,
    handlers: Handlers,
}

/// What the engine needs to know of a record to pass over all calls without decoding them.
#[derive(Debug, Serialize, Deserialize)]
struct Summary {
    listing: Listing,
    /// The local addresses of the legs.
    addresses: Vec<SocketAddr>,
    /// See [`connections`].
    connections: [Option<SocketAddr>; 2],
    /// The address of the relay.
    anchor: Option<SocketAddr>,
    /// A move is incomplete, so that any change of the addresses may concern the call.
    is_moving: bool,
    payers: Vec<Name>,
    checked_at: u64,
    verified_at: Millis,
}

/// A call of a gained slot that needs nothing but a timer. It is prepared outside the engine.
#[derive(Clone, Debug)]
pub(crate) struct SettledCall {
    pub(crate) call: CallId,
    pub(crate) admitted_at: Millis,
    record: Bytes,
    /// The part of the [`Residue`] that follows from the record.
    residue: Box<[u8]>,
    /// The earliest deadline in the record.
    deadline: Option<Millis>,
    source: CallSource,
    probes: ProbeTerms,
    /// The local addresses of the legs' flows.
    locals: Vec<SocketAddr>,
}

impl Summary {
    fn of(record: &CallRecord, handlers: &Handlers) -> Self {
        let mut addresses: Vec<_> =
            record.legs.iter().flat_map(LegRecord::local_addresses).collect();
        addresses.dedup();
        Self {
            listing: Listing::of(record),
            addresses,
            connections: connections(record),
            anchor: record.media.as_ref().map(|media| media.anchor),
            // The addresses of a recorder's leg are not listed.
            is_moving: !is_in_place(record)
                || handlers.relocator.has_moves()
                || record.siprec.is_some(),
            payers: budget::payers(record).cloned().collect(),
            checked_at: budget::checked_at(record),
            verified_at: record.answer.as_ref().map_or(Millis(0), |answer| answer.verified_at),
        }
    }
}

impl Residue {
    fn decode(bytes: &[u8]) -> Self {
        decode(bytes).expect(READS_BACK)
    }

    /// Encodes a residue again after a change of its times and flags.
    fn encode(&self) -> Box<[u8]> {
        encode(self).expect("it still holds no message").into()
    }
}

impl Call {
    /// Returns whether the call is established, and has no transaction and no proposal.
    pub(crate) fn is_quiet(&self) -> bool {
        self.record.phase == Phase::Confirmed
            && !self.record.is_dialing()
            && !self.agenda.is_blocked()
            && self.legs.iter().all(CallLeg::is_idle)
    }

    /// Returns whether the memory allows a leg's peer a request that keeps a quiet call awake. A BYE, a
    /// carrier's request, a call from a carrier and an emergency call are never held back.
    pub(crate) fn may_stay_awake(&self, env: &Environment, leg: LegId, method: &Method) -> bool {
        let record = &self.record;
        !self.is_quiet()
            || matches!(method, Method::Bye | Method::Ack | Method::Cancel)
            || self.capacity.as_ref().is_none_or(CapacityGuard::may_stay_awake)
            || env.is_carrier_trunk(LegView::of(record, leg).trunk())
            || (!record.is_placed() && env.is_carrier_trunk(&record.admission.trunk))
            || record.admission.demand.is_emergency
    }

    /// Returns the idle call that must take the place of this quiet one, unless it holds a message.
    /// `encoded` is the record, if it is known.
    pub(crate) fn make_idle(&mut self, ctx: &Ctx<'_>, encoded: Option<Bytes>) -> Option<IdleCall> {
        let summary = Summary::of(&self.record, &self.handlers);
        // This is the encoding of a `Residue`.
        let residue = encode(&(&summary, &self.legs, &self.agenda, &self.handlers)).ok()?;
        let record = encoded.or_else(|| shared_record(ctx, &self.record))?;
        let mut idle = IdleCall::new(record, residue.into(), self.capacity.take()?);
        idle.rejected.clone_from(&self.handlers.relay.rejected);
        self.agenda.meter.caller = None;
        debug_assert_eq!(idle.record(), self.record);
        debug_assert_eq!(idle.peek().unreplicated(), self.unreplicated());
        Some(idle)
    }

    /// Describes the unreplicated state, for assertions.
    fn unreplicated(&self) -> String {
        format!("{:?} {:?} {:?}", self.legs, self.agenda, self.handlers)
    }
}

impl IdleCall {
    fn new(record: Bytes, residue: Box<[u8]>, mut capacity: CapacityGuard) -> Self {
        capacity.set_idle(record.len() + residue.len());
        Self { record, residue, rejected: Vec::new(), capacity }
    }

    /// Decodes the record.
    pub(crate) fn record(&self) -> CallRecord {
        decode(&self.record).expect(READS_BACK)
    }

    /// Returns a copy of the state machine that has no capacity and no quota, to read from.
    pub(crate) fn peek(&self) -> Call {
        let Residue { summary: _, legs, agenda, mut handlers } = Residue::decode(&self.residue);
        handlers.relay.rejected.clone_from(&self.rejected);
        Call { record: self.record(), legs, agenda, handlers, capacity: None }
    }

    /// Returns the state machine, and its encoded record.
    pub(crate) fn wake(self) -> (Call, Bytes) {
        let mut call = self.peek();
        call.agenda.meter.caller = self.capacity.tenant();
        call.capacity = Some(self.capacity);
        call.charge_capacity();
        (call, self.record)
    }

    pub(crate) fn listing(&self) -> Listing {
        self.summary().listing
    }

    /// Returns whether the call may have to act on the lost addresses or on the revocations.
    pub(crate) fn is_concerned(&self, env: &Environment) -> bool {
        let Summary { addresses, anchor, is_moving, payers, checked_at, .. } = self.summary();
        is_moving
            || addresses.iter().chain(&anchor).any(|address| env.addresses.lost.contains(address))
            || budget::is_any_revoked(env, payers.iter(), checked_at)
    }

    /// Returns [`Outage::affects`] for this call, which is in `slot`.
    pub(crate) fn is_affected(&self, slot: SlotId) -> impl Fn(&Outage) -> bool {
        let Summary { addresses, verified_at, .. } = self.summary();
        move |outage: &Outage| outage.covers(slot, addresses.iter().copied(), verified_at)
    }

    /// Handles a [`CallInput::Verify`]. The call must be woken at `at`.
    pub(crate) fn verify(&mut self, outage_until: Millis, at: Millis) {
        let mut residue = Residue::decode(&self.residue);
        residue.handlers.liveness.verify_idle(outage_until, at);
        residue.handlers.script.note_outage(outage_until);
        self.residue = residue.encode();
    }

    /// See [`Call::connections`].
    pub(crate) fn connections(&self) -> [Option<SocketAddr>; 2] {
        self.summary().connections
    }

    /// See [`Call::check`].
    pub(crate) fn check(&mut self, sides: [bool; 2], at: Millis) {
        let mut residue = Residue::decode(&self.residue);
        residue.handlers.liveness.check(sides, at);
        self.residue = residue.encode();
    }

    fn summary(&self) -> Summary {
        decode_prefix(&self.residue).expect(READS_BACK)
    }
}

impl SettledCall {
    /// Returns `None` if a successor may have something to do for the call. `encoded` is its record.
    pub(crate) fn of(record: &CallRecord, encoded: Bytes) -> Option<Self> {
        if !is_settled(record) {
            return None;
        }
        let handlers = Handlers::inherited(record);
        let deadline = handlers.next_deadline(record);
        let summary = Summary::of(record, &handlers);
        let residue =
            Residue { summary, legs: inherited_legs(record), agenda: Agenda::of(record), handlers };
        let paths = record.legs.iter().filter_map(LegRecord::path);
        Some(Self {
            call: record.call,
            admitted_at: record.admission.at,
            record: encoded,
            residue: residue.encode(),
            deadline,
            source: CallSource::of(record),
            probes: ProbeTerms::of(record),
            locals: paths.map(|path| path.flow.local).collect(),
        })
    }

    /// Takes the call over. Returns it with its entries in the call table and its next deadline. See
    /// [`Call::note_fault`] for `served_until`.
    pub(crate) fn recover(
        self,
        ctx: &Ctx<'_>,
        epoch: Epoch,
        served_until: Option<Millis>,
    ) -> (IdleCall, Listing, Option<Millis>) {
        let env = ctx.env;
        let mut residue = Residue::decode(&self.residue);
        let Residue { agenda, handlers, .. } = &mut residue;
        agenda.epoch = epoch;
        served_until.into_iter().for_each(|at| agenda.caller_wait.note_fault(at));
        let has_dead_leg = self.locals.iter().any(|local| env.addresses.is_dead(*local));
        handlers.taken_over(env, ctx.now, has_dead_leg);
        let probe_at = handlers.liveness.start_idle(env, ctx.now, self.call.nonce, &self.probes);
        let deadline = self.deadline.into_iter().chain(probe_at).min();
        let idle = IdleCall::new(self.record, residue.encode(), self.source.guard(env, ctx.users));
        if cfg!(debug_assertions) {
            assert_recovered(ctx, &idle, epoch, served_until, deadline);
        }
        (idle, residue.summary.listing, deadline)
    }
}

/// Panics unless a state machine that is recovered from the record equals `idle`, and has as little
/// to do.
fn assert_recovered(
    ctx: &Ctx<'_>,
    idle: &IdleCall,
    epoch: Epoch,
    served_until: Option<Millis>,
    deadline: Option<Millis>,
) {
    let now = ctx.now;
    let mut out = Outbox::default();
    let mut ctx = Ctx { now, env: ctx.env, users: ctx.users, out: &mut out };
    let mut call = Call::recover(&mut ctx, idle.record(), epoch, now).expect("it has no message");
    served_until.into_iter().for_each(|at| call.note_fault(at));
    call.capacity = None;
    call.agenda.meter.caller = None;
    assert_eq!(idle.peek().unreplicated(), call.unreplicated());
    if !idle.is_concerned(ctx.env) && deadline.is_none_or(|at| at > now) {
        call.handle(&mut ctx, CallInput::Resume);
    }
    assert_eq!(deadline, call.next_timer(), "{:?}", call.record);
    assert!(ctx.out.outputs.is_empty(), "{:?}", ctx.out.outputs);
}

/// Encodes a record, and returns the replicated state's copy if that is equal. The state may lag
/// behind the engine, so its copy is never used unseen.
fn shared_record(ctx: &Ctx<'_>, record: &CallRecord) -> Option<Bytes> {
    let own = encode(record).ok()?;
    let stored = ctx.users.directory.encoded_call(record.call);
    Some(stored.filter(|stored| *stored == own).unwrap_or_else(|| own.into_boxed_slice().into()))
}

/// Returns whether a confirmed call has nothing to retransmit: no leg that joins or leaves, no
/// late-offer ACK and no incomplete re-INVITE.
pub(crate) fn has_nothing_to_resend(record: &CallRecord) -> bool {
    let is_notifying = record.referral().is_some_and(|referral| referral.notice.is_some());
    !is_notifying
        && record.legs.iter().all(|leg| {
            let is_settled =
                leg.reinvite().is_none_or(|reinvite| reinvite.acked && reinvite.ack.is_empty());
            leg.state == LegState::Connected
                && is_settled
                && leg.ack.is_none()
                && leg.offer().is_none()
        })
}

/// Returns whether neither the legs nor the relay of a call have an incomplete move.
fn is_in_place(record: &CallRecord) -> bool {
    record.legs.iter().all(|leg| leg.dialog.is_some() && leg.relocation <= Relocation::Moved)
        && record.media.as_deref().is_none_or(|media| {
            media.former.is_none() && media.outdated.is_empty() && media.watched.is_empty()
        })
}

/// Returns whether no handler acts on a record before a deadline, a lost address or a revocation.
fn is_settled(record: &CallRecord) -> bool {
    record.phase == Phase::Confirmed
        && !record.is_dialing()
        && record.invite.is_empty()
        && record.connected_ends().is_some()
        && has_nothing_to_resend(record)
        && is_in_place(record)
        && record.referral().is_none_or(|referral| !referral.is_open)
        && record.reservations().iter().all(|reservation| reservation.exhausted.is_none())
        && record.script().is_none_or(|script| matches!(script.step, ScriptStep::Connected { .. }))
        && !record.script().is_some_and(super::script::interpreter::uses_audio)
        && record.pending_digits().next().is_none()
        && !record.uses_siprec()
        && super::failover::rescue::abandoned_callee(record).is_none()
        && !super::recording::watch::needs_watch(record)
        && join::next_offer(record).is_none()
        && holdline_sdp::unusable(record).is_none()
}
