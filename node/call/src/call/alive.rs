//! In-dialog liveness probes for confirmed calls.
//!
//! A side is probed periodically with OPTIONS (RFC 3261 section 11) if its trunk's policy requires
//! it. If the switch is the session refresher, the probe is an UPDATE (RFC 4028 sections 7.4 and
//! 9), or OPTIONS for a peer that does not support UPDATE.
//!
//! A 481 or 408 ends the call at once, and so does a configured number of consecutive timeouts. Any
//! other final response shows that the peer is alive. The timeout count is not replicated: a new
//! owner starts from zero and staggers the probes of its calls.
//!
//! After an outage both sides are probed, with or without a keepalive. A 481 ends the call. Silence
//! from one side does not, because some peers ignore OPTIONS: that side is left to its keepalive.
//! Nor does it shorten the bill, if the other side shows that the call is up.
//! Only a successful verification is committed, so a new owner repeats an incomplete one.

use std::time::Duration;

use holdline_model::hash::mix;
use holdline_model::{CallChange, LocalRequest, Millis, Phase, Side, Updated};
use holdline_sip::message::{Message, Method};
use holdline_sip::transaction::{
    NonInviteClient, NonInviteClientInput, NonInviteClientState, ResponseClass,
};

use super::call_event::CallEvent;
use super::transact::drain_request;
use super::{Call, Ctx};
use crate::messages::{self, Probe, status_of};
use crate::{DropReason, dialogs, session_timer};

/// The probing parameters for one side.
#[derive(Clone, Copy, Debug)]
struct ProbeSchedule {
    interval: Duration,
    /// The number of consecutive timeouts that ends the call.
    failures: u16,
    /// The session interval in seconds, if the probe also refreshes the session.
    refresh_s: Option<u64>,
}

/// The probing state of one side.
#[derive(Debug, Default)]
pub(crate) struct SideWatch {
    /// When the next probe is due.
    probe_at: Option<Millis>,
    /// Consecutive probes that timed out.
    missed: u16,
    /// The peer responded to UPDATE with 405 or 501.
    no_update: bool,
    /// The CSeq number and client transaction of the outstanding probe.
    client: Option<(u32, NonInviteClient)>,
    verification: Verification,
    /// The number of probes after the last outage that timed out. They do not count as `missed`.
    silent_rounds: u16,
    /// The side has sent a request, or responded to a relayed one, since the last outage.
    is_active: bool,
}

/// What is known about a side since the last outage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Verification {
    /// The side has responded, or there was no outage.
    #[default]
    Alive,
    /// A probe is due or outstanding.
    Probing,
    /// The probe timed out.
    Silent,
}

impl SideWatch {
    /// Returns the next timer of the outstanding probe.
    pub(crate) fn next_timer(&self) -> Option<Millis> {
        self.client.as_ref().and_then(|(_, client)| client.next_timer())
    }
}

impl Call {
    /// Returns the probing parameters for a side, or `None` if it is not probed.
    fn probe_schedule(&self, ctx: &Ctx<'_>, side: Side) -> Option<ProbeSchedule> {
        let trunk =
            self.record.trunk(side).and_then(|trunk| ctx.routing.terms_in(&self.record, trunk));
        let alive = trunk.and_then(|trunk| trunk.alive);
        let expires = session_timer::is_ours(&self.record).then_some(ctx.options.session_expires);
        let refresh_s = expires.map(|expires| expires.as_secs());
        // Refresh at half the session interval (RFC 4028 section 7.4).
        match (alive, expires.map(|expires| expires / 2)) {
            (Some(alive), half) => Some(ProbeSchedule {
                interval: half.map_or(alive.interval, |half| half.min(alive.interval)),
                failures: alive.failures.get(),
                refresh_s,
            }),
            (None, Some(half)) => Some(ProbeSchedule { interval: half, failures: 1, refresh_s }),
            (None, None) => None,
        }
    }

    const fn watch(&mut self, side: Side) -> &mut Option<Box<SideWatch>> {
        side.of_mut(&mut self.transactions.watches)
    }

    /// Starts probing each side that needs it. Called on confirmation, takeover and session
    /// changes.
    pub(super) fn watch_both(&mut self, ctx: &Ctx<'_>) {
        for side in [Side::Caller, Side::Callee] {
            let Some(probe_schedule) = self.probe_schedule(ctx, side) else { continue };
            if self.watch(side).is_some() {
                continue;
            }
            let interval_ms = Millis::from(probe_schedule.interval).0;
            // After a takeover, spread the probes over one interval. Wait 64 × T1 first: a request
            // that the previous owner relayed may still be retransmitted with its old CSeq number.
            let timeout_ms = ctx.options.timers.transaction_timeout_ms();
            let spread_ms = timeout_ms + mix(self.record.call.nonce) % interval_ms.max(1);
            let is_recovered = self.parties.iter().any(|party| party.is_recovered);
            let wait_ms = if is_recovered { spread_ms } else { interval_ms };
            let probe_at = Some(ctx.now.plus_ms(wait_ms.max(1)));
            *self.watch(side) = Some(Box::new(SideWatch { probe_at, ..SideWatch::default() }));
        }
    }

    /// Probes both sides at `at`, because a BYE may have been missed in an outage that ended at
    /// `until`.
    pub(crate) fn verify(&mut self, until: Millis, at: Millis) {
        self.transactions.verifying = Some(until);
        for watch in &mut self.transactions.watches {
            let watch = watch.get_or_insert_default();
            // An outstanding probe may be about to time out because we could not receive.
            (watch.client, watch.probe_at) = (None, Some(at));
            (watch.verification, watch.silent_rounds) = (Verification::Probing, 0);
            watch.is_active = false;
        }
    }

    fn verification(&self, side: Side) -> Verification {
        let watch = side.of(&self.transactions.watches).as_ref();
        watch.map_or(Verification::Alive, |watch| watch.verification)
    }

    /// Records that a side has used its dialog, which is as good as a response to a probe.
    pub(super) fn mark_active(&mut self, side: Side) {
        if let Some(watch) = self.watch(side) {
            watch.is_active = true;
        }
    }

    /// Returns whether a side has shown since the last outage that it still has its dialog.
    pub(super) fn is_up(&self, side: Side) -> bool {
        let watch = side.of(&self.transactions.watches).as_ref();
        watch.is_none_or(|watch| watch.is_active || watch.verification == Verification::Alive)
    }

    /// Proposes that the call has survived the outage, once one side is up and the other is up too
    /// or has let its probe time out. Returns whether it did.
    pub(super) fn conclude_verification(&mut self, ctx: &mut Ctx<'_>) -> bool {
        let is_settled = |side| self.is_up(side) || self.verification(side) == Verification::Silent;
        is_settled(Side::Caller) && is_settled(Side::Callee) && self.confirm_survival(ctx)
    }

    /// Proposes that the call has survived the outage if either side is up. Returns whether it did.
    ///
    /// This precedes an end that apply would date back, so that a party gains nothing by silence.
    pub(super) fn confirm_survival(&mut self, ctx: &mut Ctx<'_>) -> bool {
        let Some(until) = self.transactions.verifying else { return false };
        let sides = [Side::Caller, Side::Callee];
        if !sides.into_iter().any(|side| self.is_up(side)) {
            return false;
        }
        self.transactions.verifying = None;
        for side in sides {
            if self.probe_schedule(ctx, side).is_none() {
                *self.watch(side) = None;
            }
        }
        self.propose(ctx, CallChange::Verified(until), None);
        true
    }

    /// Handles the timeout of a probe after an outage. If both sides are silent and one has a
    /// keepalive, they are probed again at once, until that keepalive's limit ends the call.
    fn verification_timed_out(&mut self, ctx: &mut Ctx<'_>, side: Side) {
        let Some(watch) = self.watch(side) else { return };
        watch.verification = Verification::Silent;
        watch.silent_rounds = watch.silent_rounds.saturating_add(1);
        let rounds = watch.silent_rounds;
        self.schedule_next_probe(ctx, side);
        let is_gone = |side| self.verification(side) == Verification::Silent && !self.is_up(side);
        if !is_gone(side) || !is_gone(side.other()) {
            return;
        }
        let limit = |side| Some((self.probe_schedule(ctx, side)?.failures, side));
        let Some((failures, side)) = limit(Side::Caller).max(limit(Side::Callee)) else { return };
        if rounds >= failures.max(MIN_SILENT_ROUNDS) {
            self.enqueue(ctx, CallEvent::Gone { side, status: 408 });
            return;
        }
        for watch in self.transactions.watches.iter_mut().flatten() {
            (watch.verification, watch.probe_at) = (Verification::Probing, Some(ctx.now));
        }
    }

    /// Returns when the next probe is due.
    pub(super) fn next_probe(&self) -> Option<Millis> {
        self.transactions.watches.iter().flatten().filter_map(|watch| watch.probe_at).min()
    }

    /// Proposes the CSeq number for a probe that is due. Returns `false` if none is due.
    pub(super) fn probe_if_due(&mut self, ctx: &mut Ctx<'_>) -> bool {
        if self.record.phase != Phase::Confirmed {
            return false;
        }
        for to in [Side::Caller, Side::Callee] {
            let now = ctx.now;
            let is_due = |watch: &SideWatch| watch.probe_at.is_some_and(|at| at <= now);
            if !self.watch(to).as_deref().is_some_and(is_due) {
                continue;
            }
            if self.verification(to) != Verification::Probing
                && self.probe_schedule(ctx, to).is_none()
            {
                // The configuration changed, or a peer has become the refresher.
                *self.watch(to) = None;
                continue;
            }
            if self.has_relayed_request_pending(to) {
                self.schedule_next_probe(ctx, to);
                continue;
            }
            if let Some(watch) = self.watch(to) {
                watch.probe_at = None;
            }
            let seen = self.party(to.other()).seen_cseq;
            let local = LocalRequest { to, cseq: self.own_cseq(to), seen };
            self.propose(ctx, CallChange::LocalRequest(local), None);
            return true;
        }
        false
    }

    /// Returns whether a relayed request awaits a response from `side`, which makes a probe
    /// redundant.
    ///
    /// A probe that overtook that request would have a higher CSeq number and cause the peer to
    /// reject the request (RFC 3261 section 12.2.2). In the opposite order only the probe is
    /// rejected, which still shows liveness.
    fn has_relayed_request_pending(&self, side: Side) -> bool {
        let is_to = |from: Side| from.other() == side;
        let reinvite = self.transactions.reinvite.as_deref();
        reinvite.is_some_and(|invite| invite.is_pending() && is_to(invite.from))
            || self.transactions.relayed.iter().any(|known| known.is_pending() && is_to(known.from))
    }

    /// Returns whether a proposal in flight reserves a CSeq number for a request of ours to `side`.
    pub(super) fn is_reserving_cseq(&self, side: Side) -> bool {
        let change = self.proposal.as_ref().map(|proposal| &proposal.command.change);
        matches!(change, Some(CallChange::LocalRequest(local)) if local.to == side)
    }

    /// Sends a probe whose CSeq number is now committed.
    pub(super) fn send_probe(&mut self, ctx: &mut Ctx<'_>, local: LocalRequest) {
        let LocalRequest { to, cseq, .. } = local;
        self.used(to, cseq);
        self.party_mut(to).is_recovered = false;
        let refresh_s =
            self.probe_schedule(ctx, to).and_then(|probe_schedule| probe_schedule.refresh_s);
        let no_update = self.watch(to).as_ref().is_some_and(|watch| watch.no_update);
        let probe = match refresh_s.filter(|_| !no_update) {
            Some(expires_s) => Probe::Refresh { expires_s },
            None => Probe::Alive,
        };
        let method = probe.method();
        let Some(dialog) = self.dialog(to) else { return };
        let credentials = self.credentials_within(ctx, to, dialog, method.as_str(), cseq);
        let bytes = messages::probe(&self.record, to, dialog, cseq, probe, credentials.as_deref());
        let (timers, reliable) = (ctx.options.timers, dialog.flow.transport.is_reliable());
        let client = NonInviteClient::new(ctx.now, timers, reliable, bytes);
        if let Some(watch) = self.watch(to) {
            watch.client = Some((cseq, client));
        }
        self.drain_watch(ctx, to);
    }

    /// Returns the client transaction of the probe with this CSeq number.
    pub(super) fn probe_client(&mut self, side: Side, number: u32) -> Option<&mut NonInviteClient> {
        let local = self.watch(side).as_deref_mut()?.client.as_mut();
        local.filter(|(cseq, _)| *cseq == number).map(|(_, client)| client)
    }

    /// Handles a response to a probe.
    pub(super) fn on_probe_response(
        &mut self,
        ctx: &mut Ctx<'_>,
        side: Side,
        number: u32,
        message: &Message,
    ) {
        let status = status_of(message);
        let class = ResponseClass::of(status);
        let now = ctx.now;
        // A 408 may come from a proxy in front of a peer that ignores OPTIONS.
        let is_silence = status == 408 && self.verification(side) == Verification::Probing;
        let watch = self.watch(side).as_deref_mut();
        let local = watch.filter(|it| it.client.as_ref().is_some_and(|(cseq, _)| *cseq == number));
        let Some(SideWatch { client: Some((_, client)), missed, no_update, .. }) = local else {
            ctx.dropped(DropReason::StrayResponse);
            return;
        };
        let is_repeated = client.state() == NonInviteClientState::Completed;
        client.handle(now, NonInviteClientInput::Response(class));
        let is_final = class != ResponseClass::Provisional;
        if is_final {
            *missed = 0;
            let is_update = *message.method() == Method::Update;
            *no_update |= is_update && matches!(status, 405 | 501);
        }
        self.drain_watch(ctx, side);
        if !is_final || is_repeated {
            return;
        }
        if is_silence {
            self.verification_timed_out(ctx, side);
        } else if matches!(status, 481 | 408) {
            self.schedule_next_probe(ctx, side);
            self.enqueue(ctx, CallEvent::Gone { side, status });
        } else {
            if let Some(watch) = self.watch(side) {
                watch.verification = Verification::Alive;
            }
            self.schedule_next_probe(ctx, side);
            if *message.method() == Method::Update && class == ResponseClass::Success {
                self.enqueue(ctx, CallEvent::Refreshed { side, message: message.clone() });
            }
        }
        self.run(ctx);
    }

    /// Handles a 2xx to our session refresh, which may change the remote target (RFC 3311 section
    /// 5.1).
    pub(super) fn refreshed(&mut self, ctx: &mut Ctx<'_>, side: Side, message: &Message) {
        let (Some(dialog), Some(answer)) = (self.dialog(side), &self.record.answer) else { return };
        let reach = self.reach(ctx, side);
        let target = dialogs::new_target(dialog, message, dialog.flow, reach);
        let Some(target) = target else { return };
        let session_by = answer.session_by;
        let (caller_target, callee_target) = match side {
            Side::Caller => (Some(target), None),
            Side::Callee => (None, Some(target)),
        };
        // The peer sent no request, so the remote CSeq number is unchanged.
        let cseq = dialog.remote_cseq;
        let updated = Updated { from: side, cseq, caller_target, callee_target, session_by };
        self.propose(ctx, CallChange::Updated(Box::new(updated)), None);
    }

    pub(super) fn tick_watches(&mut self, ctx: &mut Ctx<'_>) {
        for side in [Side::Caller, Side::Callee] {
            let now = ctx.now;
            let Some(watch) = self.watch(side) else { continue };
            if watch.next_timer().is_some_and(|at| at <= now)
                && let Some((_, client)) = &mut watch.client
            {
                client.handle(now, NonInviteClientInput::Timer);
                self.drain_watch(ctx, side);
            }
        }
    }

    fn drain_watch(&mut self, ctx: &mut Ctx<'_>, side: Side) {
        let Some(flow) = self.dialog(side).map(|dialog| self.flow_to(side, dialog.flow)) else {
            return;
        };
        let probe_schedule = self.probe_schedule(ctx, side);
        if probe_schedule.is_none() && self.transactions.verifying.is_none() {
            // The configuration changed, and this side is no longer probed.
            *self.watch(side) = None;
            return;
        }
        let Some(watch) = self.watch(side) else { return };
        let Some((_, client)) = &mut watch.client else { return };
        let outcome = drain_request(client, |bytes| ctx.send(flow, bytes));
        if outcome.over || outcome.gave_up {
            watch.client = None;
        }
        if outcome.gave_up && watch.verification == Verification::Probing {
            self.verification_timed_out(ctx, side);
        } else if outcome.gave_up {
            watch.missed = watch.missed.saturating_add(1);
            if probe_schedule.is_some_and(|it| watch.missed >= it.failures) {
                self.enqueue(ctx, CallEvent::Gone { side, status: 408 });
            } else {
                self.schedule_next_probe(ctx, side);
            }
        }
    }

    fn schedule_next_probe(&mut self, ctx: &Ctx<'_>, side: Side) {
        let interval = match self.verification(side) {
            Verification::Probing => Some(u64::from(ctx.options.timers.t2_ms())),
            Verification::Alive | Verification::Silent => {
                self.probe_schedule(ctx, side).map(|it| Millis::from(it.interval).0)
            }
        };
        let probe_at = interval.map(|interval_ms| ctx.now.plus_ms(interval_ms.max(1)));
        if let Some(watch) = self.watch(side) {
            watch.probe_at = probe_at;
        }
    }
}

/// The least number of timeouts on both sides that ends a call after an outage. The first probes
/// may be lost while the network, too, is recovering.
const MIN_SILENT_ROUNDS: u16 = 2;
