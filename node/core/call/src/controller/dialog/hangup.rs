//! Ends calls and releases their legs (RFC 3261 section 15). A tombstone repeats earlier responses
//! to late messages, and proposes only the outcomes of the targets that it has canceled and of its
//! script's last request.

use holdline_leg::reply::{q850_of, status_of};
use holdline_leg::{Content, RequestKind, Served};
use holdline_model::{
    CallChange, CancelCause, Cause, Dialog, End, EndReason, Fail, HangupBy, LegId, LegState,
    Millis, Phase, Side,
};
use holdline_sip::message::{Message, Method, ReceivedRequest};
use serde::{Deserialize, Serialize};

use super::liveness::Liveness;
use crate::controller::scope::{CallEvent, NO_DIALOG, Scope, Then};
use crate::controller::setup::outcome::{self, is_superseded};
use crate::{DropReason, Event, Unconfirmed};

const MAX_RELAYED_BYE_BYTES: usize = 4 << 10;

/// The BYE or CANCEL that ends the call, whose Reason and other content are relayed. It is not
/// replicated: a new owner sends the same transactions without that content.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Hangup(#[serde(with = "holdline_leg::absent")] Option<Box<Message>>);

impl Hangup {
    pub(crate) fn request(&self) -> Option<&Message> {
        self.0.as_deref()
    }

    /// Sends the 200 to a BYE or CANCEL whose effect is now committed.
    pub(crate) fn confirm(&mut self, cx: &mut Scope<'_>, trigger: Option<CallEvent>) {
        let Some(CallEvent::Request(leg, request)) = trigger else { return };
        cx.reply_ok(&request);
        if cx.record.side_of(leg).is_some() {
            self.0 = Some(Box::new(request.message));
        }
    }

    /// Sends the BYE of a leg that needs one. A caller must have our 2xx first, so its BYE waits
    /// until the ACK arrives or times out, unless that ACK may have gone to a lost address.
    pub(crate) fn release(&self, cx: &mut Scope<'_>, id: LegId, resend_at: Option<Millis>) {
        let is_due = cx.record.leg(id).is_some_and(|leg| leg.state == LegState::Releasing)
            && !cx.record.is_notifying(id);
        let content = self.content(cx, id);
        let is_cut = cx.view(id).is_cut();
        let mut leg = cx.leg(id);
        if is_due
            && (is_cut || !leg.leg.served(Served::Invite).is_some_and(|invite| invite.awaits_ack()))
        {
            leg.leg.forget(Served::Invite);
            leg.bye(content, resend_at);
        }
    }

    /// Handles the final response to our BYE.
    pub(crate) fn on_bye_response(&self, cx: &mut Scope<'_>, leg: LegId, response: &Message) {
        // A customer could otherwise keep the carrier connected with a BYE that the carrier rejects.
        let had_content = matches!(self.content(cx, leg), Content::Relayed(_));
        let is_failure = matches!(status_of(response), 300..=407 | 409..=480 | 482..);
        if is_failure && !cx.leg(leg).retry_bye(response, had_content) {
            // The call has ended for us regardless (section 15.1.1), but the carrier may keep
            // billing it.
            cx.out.event(Event::GaveUp { call: cx.record.call, what: Unconfirmed::Bye });
        }
    }

    fn content(&self, cx: &Scope<'_>, to: LegId) -> Content<'_> {
        // A paying caller could craft a BYE that the carrier drops, and talk on after its CDR.
        let is_paid = (cx.record.sell_rate().is_some()
            && cx.record.side_of(to) != Some(Side::Caller))
            || !cx.record.side_charges().is_empty();
        if is_paid || (cx.record.program.is_some() && to != LegId::Inbound) {
            return Content::Empty;
        }
        let bye = self
            .request()
            .filter(|request| *request.method() == Method::Bye && cx.record.answer.is_some());
        // The recipient would reject an unknown extension, and may never get a large message.
        let bye = bye
            .filter(|bye| bye.require().is_empty() && bye.bytes().len() <= MAX_RELAYED_BYE_BYTES);
        bye.map_or(Content::Empty, Content::Relayed)
    }
}

/// Handles a BYE, or the CANCEL of the initial INVITE.
pub(crate) fn on_request(cx: &mut Scope<'_>, leg: LegId, request: ReceivedRequest) {
    let record = cx.record;
    let is_bye = *request.message.method() == Method::Bye;
    let cseq = request.message.cseq().number;
    let is_caller = record.side_of(leg) == Some(Side::Caller);
    match (record.leg(leg).map(|leg| leg.state), record.phase) {
        // The caller retransmits the CANCEL, which then reaches the successor call.
        _ if !is_bye && is_superseded(record) => cx.out.dropped(DropReason::Absorbed),
        _ if is_bye && record.may_leave(leg) => {
            cx.propose(CallChange::Left(leg), Then::Vacate { leg, bye: request });
        }
        // Only a UAC may end an early dialog with BYE.
        (Some(LegState::Inviting), _) if leg != LegId::Inbound => {
            cx.agenda.has_ignored_bye |= is_bye;
            cx.out.reject(&request, NO_DIALOG);
        }
        (Some(LegState::Joining), _) => {
            let fail =
                Fail::new(record.attempt, HangupBy::Callee, EndReason::CalleeHangup.cause(487));
            outcome::fail(cx, fail, Some(CallEvent::Request(leg, request)));
        }
        (_, Phase::Inviting) if is_caller && record.may_cancel(CancelCause::Caller) => {
            cx.agenda.q850 = q850_of(&request.message);
            outcome::cancel(cx, CancelCause::Caller, Some(CallEvent::Request(leg, request)));
        }
        (Some(LegState::Connected), Phase::Answered | Phase::Confirmed) if is_bye => {
            let (by, reason) = match is_caller {
                true => (HangupBy::Caller, EndReason::CallerHangup),
                false => (HangupBy::Callee, EndReason::CalleeHangup),
            };
            let cause = match shows_unwanted_answer(cx, leg, &request.message) {
                true => cx.cause_if_unwanted(reason.cause(200)),
                false => reason.cause(200),
            };
            let mut end = with_byes(cx, by, cause, Some(leg));
            for (other, number) in &mut end.byes {
                // The relayed BYE takes its translated CSeq number in the other dialog, but leaves one
                // for a retry.
                let relayed = record.dialog(*other).map_or(0, |dialog| dialog.relayed_cseq(cseq));
                *number = relayed.min(Dialog::MAX_CSEQ - 1).max(*number);
            }
            end.hung_up = Some((leg, cseq));
            end.q850 = q850_of(&request.message);
            let trigger = Some(CallEvent::Request(leg, request));
            cx.propose(CallChange::End(end), Then::EndCall { trigger });
        }
        // A retransmission, a BYE that crossed ours, or a CANCEL after the final response, which has
        // no effect (section 9.2).
        _ => {
            cx.agenda.has_ignored_bye |= is_bye;
            cx.reply_ok(&request);
        }
    }
}

/// Returns whether a BYE shows that the caller has not taken up the answer: it hangs up at once, or
/// has ignored the answer until the callee hangs up.
fn shows_unwanted_answer(cx: &Scope<'_>, leg: LegId, bye: &Message) -> bool {
    if leg != LegId::Inbound {
        return awaits_ack(cx);
    }
    let bye_at = cx.agenda.bye_counts_from(bye).unwrap_or(cx.now);
    let answer = cx.record.answer.as_ref();
    answer.is_some_and(|answer| cx.agenda.caller_wait.is_at_once(answer.at, bye_at))
}

/// Returns whether our 2xx to the caller is still being retransmitted.
fn awaits_ack(cx: &Scope<'_>) -> bool {
    let invite = cx.state(LegId::Inbound).and_then(|leg| leg.served(Served::Invite));
    cx.record.phase == Phase::Answered && invite.is_some_and(|invite| invite.awaits_ack())
}

/// Handles a peer that has lost its dialog or has stopped responding (section 12.2.1.2). An early
/// dialog is left to its INVITE transaction.
pub(crate) fn on_gone(cx: &mut Scope<'_>, liveness: &mut Liveness, leg: LegId, status: u16) {
    let record = cx.record;
    let is_connected = record.leg(leg).is_some_and(|leg| leg.state == LegState::Connected);
    let cause = match record.side_of(leg).filter(|_| is_connected) {
        Some(Side::Caller) => EndReason::CallerGone.cause(status),
        Some(Side::Callee) => EndReason::CalleeGone.cause(status),
        None => return,
    };
    end(cx, liveness, HangupBy::Switch, cause, Some(CallEvent::Gone(leg, status)));
}

/// Ends an answered call that has reached its maximum duration, or whose session was not refreshed
/// (RFC 4028 section 10). Returns whether it proposed anything.
pub(crate) fn end_if_expired(cx: &mut Scope<'_>, liveness: &mut Liveness) -> bool {
    let Some(answer) = &cx.record.answer else { return false };
    let is_due = |at: Option<Millis>| at.is_some_and(|at| at <= cx.now);
    let (by, cause) = match (is_due(answer.end_by), is_due(answer.session_by)) {
        // Only a test call has a maximum duration of zero.
        (true, _) if answer.end_by == Some(answer.at) => {
            (HangupBy::Switch, EndReason::TestCompleted.cause(200))
        }
        (true, _) => (HangupBy::Timer, EndReason::MaxDuration.cause(200)),
        (false, true) => (HangupBy::Timer, EndReason::SessionExpired.cause(408)),
        (false, false) => return false,
    };
    end(cx, liveness, by, cause, None);
    true
}

/// Proposes an interim record if one is due. Returns whether it did.
pub(crate) fn record_interim(cx: &mut Scope<'_>) -> bool {
    let is_due = cx.record.next_interim().is_some_and(|at| at <= cx.now);
    if is_due {
        cx.propose(CallChange::Interim, Then::Nothing);
    }
    is_due
}

/// Proposes the end of an answered call for a reason other than a BYE.
///
/// Apply dates such an end back to an outage that the call has not been shown to survive. If a peer
/// has been up since, that is therefore committed first, so that silence cannot shorten the bill.
pub(crate) fn end(
    cx: &mut Scope<'_>,
    liveness: &mut Liveness,
    by: HangupBy,
    cause: Cause,
    trigger: Option<CallEvent>,
) {
    if cx.is_finished() {
        return;
    }
    // A 481 means that the peer has no dialog, so it needs no BYE.
    let without_dialog = match trigger {
        Some(CallEvent::Gone(leg, 481)) => Some(leg),
        Some(_) | None => None,
    };
    let ack_timed_out = matches!(trigger, Some(CallEvent::AckMissing(_, Served::Invite)));
    // Only a 481 from a peer that has not been up since the outage outweighs the other peer.
    let has_hung_up = without_dialog
        .and_then(|leg| cx.record.side_of(leg))
        .is_some_and(|side| !liveness.is_up(side));
    if by != HangupBy::Admin && !ack_timed_out && !has_hung_up && liveness.confirm_survival(cx) {
        return trigger.into_iter().for_each(|trigger| cx.push(trigger));
    }
    let cause = if ack_timed_out { cx.cause_if_unwanted(cause) } else { cause };
    let end = with_byes(cx, by, cause, without_dialog);
    let end = End { ack_timed_out, is_ack_missing: ack_timed_out || end.is_ack_missing, ..end };
    cx.propose(CallChange::End(end), Then::EndCall { trigger });
}

/// Builds an end that sends a BYE to both peers, except to `except`.
fn with_byes(cx: &mut Scope<'_>, by: HangupBy, cause: Cause, except: Option<LegId>) -> End {
    let ends = cx.record.ends.into_iter().flatten().filter(|leg| Some(*leg) != except);
    let byes = ends.map(|leg| (leg, cx.next_request(leg).cseq)).collect();
    // A callee may hang up before an ACK can arrive, and a previous owner may have received it.
    let is_ack_missing =
        awaits_ack(cx) && by != HangupBy::Callee && cx.agenda.epoch == cx.record.epoch;
    End { byes, is_ack_missing, ..End::new(by, cause) }
}

/// Returns the change that removes the legs that have left an established call, once their
/// transactions are over. Any other call needs it only to release the money that it holds for them.
pub(crate) fn lazy_change(cx: &Scope<'_>) -> Option<CallChange> {
    let record = cx.record;
    let is_busy = |id: LegId| {
        let mut sent = cx.state(id).into_iter().flat_map(|leg| leg.sent());
        sent.any(|(kind, _)| matches!(kind, RequestKind::Invite | RequestKind::Bye(_)))
    };
    let is_due = match record.phase {
        Phase::Answered | Phase::Confirmed => {
            let mut leaving = record.legs.iter().filter(|leg| record.is_releasable(leg)).peekable();
            leaving.peek().is_some() && !leaving.any(|leg| is_busy(leg.id))
        }
        Phase::Inviting | Phase::Finished => {
            let mut unsettled = record.unsettled().iter().copied().map(LegId::Outbound);
            !record.holds().is_empty() && !unsettled.any(is_busy)
        }
    };
    is_due.then_some(CallChange::Released)
}

/// Proposes that a tombstone releases the money that it holds, if that is due. Returns whether it did.
pub(crate) fn release_holds(cx: &mut Scope<'_>) -> bool {
    let Some(change) = lazy_change(cx).filter(|_| !cx.has_expired()) else { return false };
    cx.propose_with(change, None, Then::Nothing);
    true
}

/// A deliberate bug for mutation tests (`holdline_model::mutant`): sends the BYEs for an expired
/// call without committing first.
pub(crate) fn without_commit(cx: &mut Scope<'_>) {
    let end_by = cx.record.answer.as_ref().and_then(|answer| answer.end_by);
    if !cx.is_finished() && end_by.is_some_and(|at| at <= cx.now) {
        for leg in cx.record.ends.into_iter().flatten() {
            cx.leg(leg).bye(Content::Empty, None);
        }
    }
}
