//! In-dialog liveness probes for confirmed calls.
//!
//! A side is probed periodically with OPTIONS (RFC 3261 section 11) if its trunk's policy requires
//! it. If the switch is the session refresher, the probe is an UPDATE (RFC 4028 sections 7.4 and
//! 9), or OPTIONS for a peer that does not support UPDATE.
//!
//! A 481 or 408 ends the call at once, and so does a configured number of consecutive timeouts. Any
//! other final response shows that the peer is alive. The timeout count is not replicated: a new
//! owner starts from zero and staggers the probes of its calls.

use std::time::Duration;

use holdline_model::hash::mix;
use holdline_model::{CallChange, LocalRequest, Millis, Phase, Side, Updated};
use holdline_sip::message::{Message, Method};
use holdline_sip::transaction::{NonInviteClient, NonInviteClientInput, ResponseClass};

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

    /// Brings probes forward, staggered, after an outage in which a BYE may have been missed.
    pub(crate) fn probe_soon(&mut self, ctx: &Ctx<'_>) {
        let soon = ctx.now.plus_ms(1 + mix(self.record.call.nonce) % SOON_MS);
        for watch in self.transactions.watches.iter_mut().flatten() {
            watch.probe_at = watch.probe_at.map(|at| at.min(soon));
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
            if self.probe_schedule(ctx, to).is_none() {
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
        let watch = self.watch(side).as_deref_mut();
        let local = watch.filter(|it| it.client.as_ref().is_some_and(|(cseq, _)| *cseq == number));
        let Some(SideWatch { client: Some((_, client)), missed, no_update, .. }) = local else {
            ctx.dropped(DropReason::StrayResponse);
            return;
        };
        client.handle(now, NonInviteClientInput::Response(class));
        let is_final = class != ResponseClass::Provisional;
        if is_final {
            *missed = 0;
            let is_update = *message.method() == Method::Update;
            *no_update |= is_update && matches!(status, 405 | 501);
        }
        self.drain_watch(ctx, side);
        if is_final {
            self.schedule_next_probe(ctx, side);
            if matches!(status, 481 | 408) {
                self.push(ctx, CallEvent::Gone { side, status });
            } else if *message.method() == Method::Update && class == ResponseClass::Success {
                self.push(ctx, CallEvent::Refreshed { side, message: message.clone() });
            }
        }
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
        let Some(probe_schedule) = self.probe_schedule(ctx, side) else {
            // The configuration changed, and this side is no longer probed.
            *self.watch(side) = None;
            return;
        };
        let Some(watch) = self.watch(side) else { return };
        let Some((_, client)) = &mut watch.client else { return };
        let outcome = drain_request(client, |bytes| ctx.send(flow, bytes));
        if outcome.over || outcome.gave_up {
            watch.client = None;
        }
        if outcome.gave_up {
            watch.missed = watch.missed.saturating_add(1);
            if watch.missed >= probe_schedule.failures {
                self.enqueue(ctx, CallEvent::Gone { side, status: 408 });
            } else {
                self.schedule_next_probe(ctx, side);
            }
        }
    }

    fn schedule_next_probe(&mut self, ctx: &Ctx<'_>, side: Side) {
        let interval = self
            .probe_schedule(ctx, side)
            .map(|probe_schedule| Millis::from(probe_schedule.interval).0);
        let probe_at = interval.map(|interval_ms| ctx.now.plus_ms(interval_ms.max(1)));
        if let Some(watch) = self.watch(side) {
            watch.probe_at = probe_at;
        }
    }
}

/// The window over which probes are spread after an outage.
const SOON_MS: u64 = 30_000;
