//! Acts on the outcome of a proposal: runs its [`Then`] once it is committed, or goes on after a limit has
//! rejected it.

use holdline_leg::reply::{ErrorResponse, status_of};
use holdline_leg::{RequestKind, Served};
use holdline_model::{
    CallChange, CallRecord, CancelCause, Cause, CdrId, Disposition, EndReason, LegId, LegState,
    LocalRequest, Millis, Phase, Relocation, Side, Target, TransferKind,
};
use holdline_sip::message::{Message, Method, ReceivedRequest};

use super::{Handlers, flags};
use crate::controller::dialog::liveness::Liveness;
use crate::controller::dialog::{join, media, offers, reinvite, relay, transfer};
use crate::controller::failover::relocator;
use crate::controller::recording::siprec;
use crate::controller::scope::{
    CallEvent, CallLeg, DialReason, Proposal, RecorderStep, Scope, Then, Trigger, relocation,
};
use crate::controller::script::{answer, interpreter, orders, vacancy};
use crate::controller::setup::{bridge, fallback, next_target, outcome, success};
use crate::{Event, RejectReason, TransferOutcome};

/// The circumstances of a commit that the changed record no longer shows.
#[derive(Debug)]
pub(crate) struct Commit {
    at: Millis,
    cdr: Option<CdrId>,
    was_late_offer: bool,
    was_answered: bool,
    was_transferring: bool,
    /// The transferor, if its BYE was waiting for our last NOTIFY.
    notified: Option<LegId>,
    /// The ends whose move was pending.
    moving: [Option<LegId>; 2],
    /// The ends that had yet to accept the relay's new address.
    muted: [Option<LegId>; 2],
    /// The legs that had a BYE due or sent, or whose 2xx had been acknowledged.
    released: Vec<LegId>,
    acked: [Option<LegId>; 2],
}

impl Commit {
    pub(crate) fn before(
        record: &CallRecord,
        handlers: &Handlers,
        at: Millis,
        cdr: Option<CdrId>,
    ) -> Self {
        let was_late_offer = handlers.bridge.is_late_offer(record);
        let is_in = |id, state| record.leg(id).is_some_and(|leg| leg.state == state);
        let acked = record
            .ends
            .map(|end| end.filter(|id| !was_late_offer && is_in(*id, LegState::Connected)));
        let notified =
            record.referral().map(|referral| referral.leg).filter(|leg| record.is_notifying(*leg));
        let released = record.legs.iter().map(|leg| leg.id).filter(|id| {
            is_in(*id, LegState::Closed)
                || (is_in(*id, LegState::Releasing) && notified != Some(*id))
        });
        let released = released.collect();
        let was_transferring = transfer::is_in_progress(record);
        let was_answered = record.answer.is_some();
        let moving = record
            .ends
            .map(|end| end.filter(|id| record.relocation_of(*id) == Relocation::Pending));
        Self {
            at,
            cdr,
            was_late_offer,
            was_answered,
            was_transferring,
            notified,
            moving,
            muted: record.ends.map(|end| end.filter(|id| relocation::awaits_relay(record, *id))),
            released,
            acked,
        }
    }
}

impl Handlers {
    /// Acts on a committed change: sends, in order, the messages that "commit before you speak" has
    /// held back.
    pub(crate) fn committed(
        &mut self,
        cx: &mut Scope<'_>,
        change: &CallChange,
        then: Then,
        commit: &Commit,
    ) {
        let record = cx.record;
        flags::report(cx, change);
        report(cx, change, commit.cdr);
        self.follow(cx, then, commit);
        if record.answer.is_some() && !commit.was_answered {
            let setup_ms = commit.at.since(record.admission.at);
            cx.out.event(Event::Answered { call: record.call, setup_ms });
        }
        if commit.was_transferring && !record.is_dialing() {
            transfer::report_outcome(cx);
        }
        if !record.is_dialing() {
            cx.agenda.attempts = Vec::new();
        }
        // Each of these changes can start the probes, or change who refreshes the session.
        self.liveness.start(cx, false);
    }

    /// Runs the continuation that the proposer has named.
    fn follow(&mut self, cx: &mut Scope<'_>, then: Then, commit: &Commit) {
        match then {
            Then::Nothing => {}

            Then::StartCall => self.on_admitted(cx),
            Then::Dial(reason) => self.on_dial(cx, reason),
            Then::StartRound { trigger } => self.on_round(cx, trigger.as_ref()),
            Then::StartPlanned => self.dialer.start_planned(cx),
            Then::StartTarget(attempt) => self.dialer.start_target(cx, attempt, None),
            Then::EndBranch { trigger, retry } => {
                self.dialer.settle(cx, trigger.as_ref());
                self.dialer.on_branch_failed(cx, retry);
            }
            Then::CancelTargets { trigger } => {
                self.hangup.confirm(cx, trigger);
                self.dialer.on_canceled(cx, self.hangup.request());
            }
            Then::RelayEarly { attempt, response } => {
                bridge::relay_to_caller(cx, attempt, &response)
            }
            Then::RelayAnswer { attempt, response } => self.on_answer(cx, attempt, &response),
            Then::AckAnswer { attempt, response: _ } => self.on_accepted(cx, attempt),
            Then::ReleaseSurplus { attempt, response } => {
                _ = self.dialer.on_success(cx, attempt, &response)
            }
            Then::Confirm { ack: _ } => on_confirmed(cx, commit),

            Then::SendOwnEarly => self.bridge.relay_early_again(cx),
            Then::AcceptPrack(prack) => answer::on_prack(cx, prack),
            Then::SendOwnAnswer(response) => self.on_answer(cx, Target::SWITCH, &response),
            Then::AcceptReinvite { leg, request, content } => {
                self.reinvites.respond(cx, leg, request, &content)
            }
            Then::AcceptUpdate { leg, request } => vacancy::confirm_update(cx, leg, &request),
            Then::AcceptInfo { leg: _, request } => cx.reply_ok(&request),

            Then::Forward { leg, request } => self.forward(cx, leg, request),
            Then::ForwardQueued { leg, request } => self.forward_queued(cx, leg, request),
            Then::ForwardSdp { leg, request } => self.on_media(cx, leg, request),
            Then::RelayResponse { to, sent_cseq, response } => {
                relay::relay_response(cx, to, sent_cseq, &response)
            }
            Then::Renumber { to, sent_cseq, response } => {
                relay::on_renumbered(cx, to, sent_cseq, &response)
            }
            Then::SendTrying(leg) => reinvite::send_provisional(cx, leg, None),
            Then::RelayProvisional { exchange, response } => {
                reinvite::send_provisional(cx, exchange.from, Some(&response))
            }
            Then::RelayFinal { exchange, response } => {
                reinvite::on_committed(cx, exchange, &response)
            }
            Then::RelayAck { leg, ack: _ } => self.reinvites.on_acked(cx, leg, true),
            Then::ForgetAck(leg) => self.reinvites.on_acked(cx, leg, false),

            Then::SendOffer(leg) => self.on_offer(cx, leg),
            Then::RetryOffer { leg, kind, response } => {
                join::finish_offer(cx, leg, kind, &response);
                self.on_offer(cx, leg);
            }
            Then::FinishOffer { leg, kind, response } => {
                join::finish_offer(cx, leg, kind, &response);
                self.on_offer_answered(cx, leg, status_of(&response), commit);
            }
            Then::FailOffer { leg, status } => self.on_offer_answered(cx, leg, status, commit),
            Then::AckLateOffer { leg, kind, response } => {
                join::finish_offer(cx, leg, kind, &response)
            }
            Then::SendDigit { request, digit } => media::send_digit(cx, &request, digit),
            Then::SendProbe(request) => self.send_probe(cx, request),
            Then::SendQuestion(request) => self.doubts.send(cx, request),
            Then::ProbeFlow { request, flow } => relocator::send_probe(cx, &request, flow),
            Then::ContinueMove { leg, state } => self.on_relocated(cx, leg, state),

            Then::SendNotify(leg) => {
                cx.leg(leg).leg.cseq_committed();
                transfer::send_notify(cx, None);
            }
            Then::ReleaseTransferor => {
                if let Some(transferor) = commit.notified {
                    self.hangup.release(cx, transferor, None);
                }
            }
            Then::StartLink => cx.agenda.attempts = cx.record.attempts.to_vec(),
            Then::Vacate { leg, bye } => {
                cx.reply_ok(&bye);
                vacate(cx, leg);
            }

            Then::AcknowledgeOrder(id) => self.orders.acknowledge(cx, id),
            Then::DialGathered => self.dialer.on_attempt(cx),
            Then::DropParty { bye } => self.on_dropped(cx, bye, commit),
            Then::Recorder(step) => siprec::committed(cx, step),

            Then::EndDialing { trigger } => self.on_dial_failed(cx, trigger, commit),
            Then::FailCall { trigger } => self.on_failed(cx, trigger, commit),
            Then::EndCall { trigger } => self.on_ended(cx, trigger, commit),
        }
    }

    /// Continues after a limit has rejected a change that dials a target.
    pub(crate) fn on_limited(
        &mut self,
        cx: &mut Scope<'_>,
        rejected: Proposal,
        error: ErrorResponse,
        cause: Cause,
    ) {
        let Proposal { command, then, .. } = rejected;
        let change = command.change;
        let trigger = then.trigger().map(Trigger::to_event);
        let is_transfer = matches!(&change, CallChange::Dial(party) if party.transfer.is_some());
        let is_scripted = matches!(&change, CallChange::Dial(party) if party.is_scripted());
        let order = orders::transfer_order(&change);
        let forward = if let CallChange::Dial(party) = &change { party.fallback() } else { None };
        let cancels = matches!(&change, CallChange::Attempt(attempt) if attempt.cancels);
        let next = next_target::skip_full_target(cx, change);
        if let Some(trigger) = trigger.as_ref().filter(|_| next.is_none()) {
            if let Some(forward) = forward {
                return fallback::skip_forward(cx, forward, cause, trigger.clone());
            }
            if !is_transfer && fallback::start(cx, trigger, cancels) {
                return;
            }
        }
        match (next, trigger) {
            // Its retry has changed, and with that what follows the commit.
            (Some(CallChange::BranchFailed(failed)), trigger) => {
                outcome::end_branch(cx, *failed, trigger)
            }
            (Some(change), _) => cx.propose(change, then),
            (None, _) if is_scripted => interpreter::skip(cx, &cause),
            (None, _) if order.is_some() => self.orders.on_limited(cx, order, error, cause),
            (None, Some(CallEvent::Request(leg, refer))) if is_transfer => {
                transfer::report(cx, TransferKind::Transfer, TransferOutcome::Rejected(cause));
                self.relay.reject(cx, leg, &refer, RejectReason::Limited.with(error));
            }
            (None, Some(redirect)) if is_transfer => {
                next_target::not_forwarded(cx, cause, redirect)
            }
            (None, trigger) => outcome::on_all_full(cx, trigger),
        }
    }

    fn on_admitted(&mut self, cx: &mut Scope<'_>) {
        let call = cx.record.call;
        let admission = &cx.record.admission;
        cx.out.event(Event::Admitted { call, trunk: admission.trunk.clone() });
        if !admission.permit.marks.is_empty() {
            cx.out.event(Event::Marked { call });
        }
        if cx.record.is_unroutable() {
            return;
        }
        if cx.now.since(admission.at) >= cx.env.options.timers.transaction_timeout_ms() {
            // The commit took longer than the caller's Timer B, so the caller has given up.
            let mut fail = outcome::canceled(CancelCause::Caller, cx.record.attempt);
            fail.cause = EndReason::AdmissionTimeout.cause(fail.cause.status);
            return outcome::fail(cx, fail, None);
        }
        bridge::send_trying(cx);
        self.dialer.start(cx);
    }

    /// Acts on the committed dialing of a further party.
    fn on_dial(&mut self, cx: &mut Scope<'_>, reason: DialReason) {
        match reason {
            DialReason::Forward(trigger) => {
                self.dialer.settle(cx, Some(&trigger));
                self.leave_early_dialog(cx);
                transfer::report(cx, TransferKind::Forward, TransferOutcome::Started);
            }
            DialReason::Refer { leg, request } => {
                transfer::send_accepted(cx, leg, &request);
                transfer::report(cx, TransferKind::Transfer, TransferOutcome::Started);
            }
            DialReason::Order(id) => {
                transfer::report(cx, TransferKind::Transfer, TransferOutcome::Started);
                self.orders.acknowledge(cx, id);
            }
            DialReason::Rescue => {
                transfer::report(cx, TransferKind::Rescue, TransferOutcome::Started);
            }
            DialReason::Script => {}
        }
        self.dialer.on_dial(cx);
    }

    /// Acts on the committed move to the next round of targets.
    fn on_round(&mut self, cx: &mut Scope<'_>, trigger: Option<&CallEvent>) {
        self.dialer.settle(cx, trigger);
        self.leave_early_dialog(cx);
        self.dialer.on_attempt(cx);
    }

    /// Acts on the committed 2xx with which the caller is answered.
    fn on_answer(&mut self, cx: &mut Scope<'_>, attempt: u16, response: &Message) {
        self.bridge.on_answer(cx, response);
        self.on_accepted(cx, attempt);
    }

    /// Acts on the committed 2xx of a target.
    fn on_accepted(&mut self, cx: &mut Scope<'_>, attempt: u16) {
        let leg = LegId::Outbound(attempt);
        if self.may_ack(cx, leg) {
            success::ack(cx, leg, None);
        }
        self.dialer.stop(cx);
    }

    /// Continues with a request whose ports or SDP are now committed.
    fn on_media(&mut self, cx: &mut Scope<'_>, leg: LegId, request: ReceivedRequest) {
        let message = &request.message;
        if *message.method() == Method::Prack {
            relay::on_prack(cx, leg, request);
        } else if media::lacks_ports(cx, leg, message) {
            self.relay.reject(cx, leg, &request, media::NO_PORTS);
        } else if offers::is_committed(cx.record, message) {
            self.forward_queued(cx, leg, request);
        } else {
            self.forward(cx, leg, request);
        }
    }

    /// Sends our committed re-INVITE. A callee that is being moved retransmits its 2xx to the lost
    /// address, so an ACK that it may lack is repeated first.
    fn on_offer(&self, cx: &mut Scope<'_>, to: LegId) {
        if relocation::is_moving(cx, to) && self.is_ack_in_doubt(cx) && self.may_ack(cx, to) {
            success::ack(cx, to, None);
        }
        cx.leg(to).leg.cseq_committed();
        join::send_offer(cx, to, None);
    }

    /// Acts on the committed outcome of our own re-INVITE.
    fn on_offer_answered(&mut self, cx: &mut Scope<'_>, leg: LegId, status: u16, commit: &Commit) {
        let record = cx.record;
        if !matches!(status, 481 | 408 | next_target::FLOW_FAILED) {
            self.liveness.mark_active(record, leg);
            self.bridge.on_activity(record, leg, &Method::Invite);
        }
        if !matches!(status, 481 | 408 | next_target::FLOW_FAILED | 491 | 500) {
            // The peer has the dialog, and no other INVITE in progress.
            self.reinvites.mark_acked(cx, leg);
            if leg == LegId::Inbound {
                self.bridge.mark_acked(cx);
            }
        }
        let was_moving = commit.moving.contains(&Some(leg));
        match (was_moving || commit.muted.contains(&Some(leg)), status) {
            (true, ..300) => {
                self.join.on_moved(cx, leg);
                self.relocator.on_accepted(record, leg);
                if was_moving {
                    relocated(cx, leg, record.relocation_of(leg));
                }
            }
            // The peer's BYE would have arrived, so another agent may have responded.
            (true, 481) if relocation::is_planned(cx, leg) => {
                self.relocator.on_failure(cx, leg, status);
            }
            (true, 300..=480 | 482..) => self.relocator.on_failure(cx, leg, status),
            // The caller gave up before the answer, and its CANCEL went to the lost address.
            (true, _)
                if leg == LegId::Inbound
                    && self.bridge.on_ack_missing(cx)
                    && !self.bridge.is_ack_lost(record) =>
            {
                cx.push(CallEvent::AckMissing(leg, Served::Invite));
            }
            _ => self.join.on_failure(cx, leg, status),
        }
        let is_joined = |id: &LegId| !commit.acked.contains(&Some(*id)) && status < 300;
        let mut ends = record.ends.into_iter().flatten().filter(|_| record.vacant_end().is_none());
        if commit.was_late_offer && record.phase == Phase::Confirmed {
            on_confirmed(cx, commit);
        } else if let Some(new) = ends.find(is_joined).filter(|_| !commit.was_late_offer) {
            self.liveness = Liveness::default();
            if record.leg(new).is_some_and(|leg| leg.ack.is_some()) {
                success::ack(cx, new, None);
            }
        }
        self.release_legs(cx, commit);
    }

    /// Sends a probe whose CSeq number is now committed.
    fn send_probe(&mut self, cx: &mut Scope<'_>, request: LocalRequest) {
        // A question whose proposal was rejected still claims this number, and would get the response.
        if self.doubts.is_question(request.to, RequestKind::Own(request.cseq)) {
            return self.doubts.send(cx, request);
        }
        self.liveness.send_probe(cx, request);
    }

    /// Acts on a committed step of a move.
    fn on_relocated(&mut self, cx: &mut Scope<'_>, leg: LegId, state: Relocation) {
        let record = cx.record;
        self.relocator.on_relocated(cx, leg, state);
        self.liveness.resume(cx);
        cx.leg(leg).leg.finish_reaching();
        if state == Relocation::Pending {
            return relocator::settle_invites(cx, leg);
        }
        relocated(cx, leg, state);
        if !state.has_failed() {
            return;
        }
        if let Some(dialog) = record.dialog(leg) {
            cx.leg(leg).leg.finish(RequestKind::Own(dialog.own_cseq));
        }
        let is_gone = |side: Side| {
            let state = record.end_leg(side).map(|leg| record.relocation_of(leg));
            state == Some(Relocation::Unreachable) && !self.liveness.is_up(side)
        };
        // The relay's packets show whether the peers of a relayed call are gone.
        if record.media.is_none() && Side::BOTH.into_iter().all(is_gone) {
            cx.push(CallEvent::Gone(leg, 408));
        }
    }

    /// Acts on the committed departure of the script's party.
    fn on_dropped(
        &mut self,
        cx: &mut Scope<'_>,
        bye: Option<(LegId, ReceivedRequest)>,
        commit: &Commit,
    ) {
        if let Some((_, bye)) = bye {
            cx.reply_ok(&bye);
        }
        if let Some(leg) = cx.record.scripted_side().and_then(|side| cx.record.end_leg(side)) {
            vacate(cx, leg);
        }
        self.release_legs(cx, commit);
    }

    /// Acts on the committed failure of a party that the call outlasts.
    fn on_dial_failed(&mut self, cx: &mut Scope<'_>, trigger: Option<CallEvent>, commit: &Commit) {
        self.dialer.settle(cx, trigger.as_ref());
        self.hangup.confirm(cx, trigger);
        self.release_legs(cx, commit);
        self.stop(cx);
    }

    /// Acts on the committed end of a call that was not answered.
    fn on_failed(&mut self, cx: &mut Scope<'_>, trigger: Option<CallEvent>, commit: &Commit) {
        self.dialer.settle(cx, trigger.as_ref());
        self.hangup.confirm(cx, trigger);
        self.release_legs(cx, commit);
        bridge::send_failure(cx, None);
        self.stop(cx);
    }

    /// Acts on the committed end of an answered call.
    fn on_ended(&mut self, cx: &mut Scope<'_>, trigger: Option<CallEvent>, commit: &Commit) {
        self.hangup.confirm(cx, trigger);
        self.reinvites.reject_held(cx, &mut self.relay, |_, _| true);
        reinvite::on_end(cx);
        self.release_legs(cx, commit);
        self.stop(cx);
    }

    /// Stops dialing and, if the call has ended, everything else.
    fn stop(&mut self, cx: &mut Scope<'_>) {
        self.leave_early_dialog(cx);
        self.dialer.stop(cx);
        if cx.is_finished() {
            self.liveness.stop(cx);
            self.doubts.stop(cx);
            join::on_end(cx);
            siprec::committed(cx, RecorderStep::Nothing);
            cx.legs.iter_mut().for_each(CallLeg::finish_reaching);
            interpreter::report_end(cx);
        }
    }

    /// Sends the BYEs that a commit has made due. An ACK that is still missing goes first.
    fn release_legs(&mut self, cx: &mut Scope<'_>, commit: &Commit) {
        let record = cx.record;
        // The callee's next retransmission of its 2xx would come too late for a short call.
        let is_ack_in_doubt = self.is_ack_in_doubt(cx);
        for leg in record.legs.iter().rev().filter(|leg| leg.is_leaving()) {
            if commit.released.contains(&leg.id) {
                continue;
            }
            let is_acked = commit.acked.contains(&Some(leg.id)) || commit.notified == Some(leg.id);
            let is_repeated = is_ack_in_doubt && leg.state == LegState::Releasing;
            if leg.id != LegId::Inbound && (!is_acked || is_repeated) {
                success::ack(cx, leg.id, None);
            }
            if leg.state == LegState::Releasing {
                self.hangup.release(cx, leg.id, None);
            } else if record.answer.is_some() {
                cx.leg(leg.id).leg.forget(Served::Invite);
            }
        }
    }

    fn leave_early_dialog(&mut self, cx: &mut Scope<'_>) {
        if cx.record.answer.is_none() {
            self.bridge.forget_ringing();
            relay::leave_early_dialog(cx);
        }
    }
}

/// Reports the end or the failure that a committed change records, if any.
fn report(cx: &mut Scope<'_>, change: &CallChange, cdr: Option<CdrId>) {
    let call = cx.record.call;
    if let CallChange::End(end) = change {
        cx.out.event(Event::Ended { call, disposition: Disposition::Answered, by: end.by, cdr });
    } else if let CallChange::Fail(fail) = change {
        cx.out.event(Event::Ended { call, disposition: fail.disposition, by: fail.by, cdr });
    } else if let CallChange::DialFailed(fail) = change {
        cx.out.event(Event::NotReplaced { call, cause: fail.cause.clone() });
    } else if let CallChange::Script(step) = change {
        interpreter::report(cx, step);
    }
}

/// Stops retransmitting the 2xx, and sends the callee an ACK that has waited for the SDP answer.
fn on_confirmed(cx: &mut Scope<'_>, commit: &Commit) {
    if let Some(callee) = cx.record.opposite(LegId::Inbound).filter(|_| commit.was_late_offer) {
        success::ack(cx, callee, None);
    }
    cx.leg(LegId::Inbound).leg.forget(Served::Invite);
}

/// Ends the re-INVITEs of a call that a party has left. They would hold up the one that connects the
/// next party.
fn vacate(cx: &mut Scope<'_>, leg: LegId) {
    if cx.record.side_of(leg).is_some() && !reinvite::fail_pending(cx) {
        cx.leg(leg).leg.forget(Served::Reinvite);
    }
}

fn relocated(cx: &mut Scope<'_>, leg: LegId, outcome: Relocation) {
    let trunk = cx.view(leg).trunk().clone();
    cx.out.event(Event::Relocated { call: cx.record.call, trunk, outcome });
}
