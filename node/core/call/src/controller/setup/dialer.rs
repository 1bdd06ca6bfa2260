//! Dials a party (RFC 3261 sections 16.6 and 16.7): one outbound leg per target, its timers, and
//! cancellation of the losing legs.
//!
//! All targets of a round are sent the INVITE at once. A failure is committed before it is
//! acknowledged, so that no later owner rings that target again. The first 2xx wins, and each other
//! leg is canceled as soon as it has a provisional response. `next_target` decides what follows a
//! failure.
//!
//! Invariant: a carrier's 2xx that does not win is committed before its BYE and its ACK are sent.

use bytes::Bytes;
use holdline_leg::reply::status_of;
use holdline_leg::{CancelReason, RequestKind};
use holdline_model::media::CallMedia;
use holdline_model::{
    Accepted, AnswerId, Attempt, BranchFailed, BranchFailure, CallChange, CallRecord, CancelCause,
    Cause, Early, EndReason, Fail, HangupBy, LegId, LegRecord, LegState, Millis, Name, Script,
    Surplus, Target,
};
use holdline_routing::Routing;
use holdline_sdp::SdpError;
use holdline_sip::message::Message;
use serde::{Deserialize, Serialize};

use super::fallback;
use super::next_target::{
    branch_failed, may_be_too_slow, not_forwarded, progress_deadline, round_after_slow,
    spare_targets,
};
use super::outcome::{
    REQUEST_TIMEOUT, UNAVAILABLE, cancel, canceled, end_branch, fail, failed_with, reject, try_next,
};
use super::party::dial;
use super::retry::{BAD_OFFER, NOT_ACCEPTABLE, Redirected, is_redirection, retry};
use super::success::{needs_cdr, unusable_cause};
use super::trunk_outcome::{self, TrunkReport};
use super::waker::Waker;
use crate::controller::scope::{CallEvent, DialReason, Scope, Then, callee_dialog, is_bridging};
use crate::media::{negotiate, reason_phrase};
use crate::{DropReason, Event, RejectReason};

const TEMPORARILY_UNAVAILABLE: u16 = 480;
/// How long a canceled or declined party's targets get for their final responses.
const CANCEL_GRACE_MS: u64 = 1_000;

/// A node that has fallen silent has returned after this time, or its address is dead.
const SILENT_NODE_MS: u64 = 8_000;

/// The unreplicated state of dialing.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Dialer {
    /// The parsed [`CallRecord::invite`], while it may be sent to a target.
    #[serde(with = "holdline_leg::absent")]
    invite: Option<Box<Message>>,
    /// The targets that are being tried or canceled.
    #[serde(with = "holdline_leg::absent")]
    branches: Vec<Branch>,
    /// The first provisional response of each target, if it needed no immediate commit.
    #[serde(with = "holdline_leg::absent")]
    ringing: Vec<Early>,
    /// When to send the first INVITE, if a limit delays it.
    release_at: Option<Millis>,
    /// When a canceled or declined party is given up.
    over_at: Option<Millis>,
    /// The Reason of the caller's CANCEL. It is not replicated: a new owner omits it.
    reason: CancelReason,
    #[serde(with = "holdline_leg::absent")]
    redirected: Option<(LegId, Box<Redirected>)>,
    pub(crate) waker: Waker,
}

#[derive(Debug, Default)]
struct Branch {
    attempt: u16,
    /// When to fail over if the target has not responded at all.
    silent_at: Option<Millis>,
    /// When to fail over if the target has sent nothing but 100 Trying.
    slow_at: Option<Millis>,
    report: TrunkReport,
    /// The provisional response with the target's early dialog. The record drops it when the leg is
    /// canceled.
    early: Option<Bytes>,
    /// The target was released without a way to receive its responses.
    is_released: bool,
}

impl Branch {
    fn new(record: &CallRecord, attempt: u16) -> Self {
        let early = record.early_of(attempt);
        let early = early
            .map(|early| if early.response.is_empty() { &early.ringing } else { &early.response });
        Self { attempt, early: early.cloned(), ..Self::default() }
    }

    fn deadline(&self) -> Option<Millis> {
        self.silent_at.into_iter().chain(self.slow_at).min()
    }

    /// Ends a leg whose responses go to a dead address. Its target may be ringing or may have answered,
    /// so it gets both a CANCEL and, if its early dialog is known, a BYE.
    fn release_blindly(
        &mut self,
        cx: &mut Scope<'_>,
        reason: CancelReason,
        resend_at: Option<Millis>,
    ) {
        if std::mem::replace(&mut self.is_released, true) {
            return;
        }
        let record = cx.record;
        let attempt = self.attempt;
        let early = self.early.take().and_then(|bytes| Message::parse(bytes).ok());
        let early = early.filter(|response| response.to().tag.is_some());
        let dialog = early.and_then(|early| callee_dialog(record, attempt, &early, cx.env.hosts()));
        let is_old = record.end.as_ref().is_some_and(|end| cx.now.since(end.at) > SILENT_NODE_MS);
        let mut leg = cx.leg(LegId::Outbound(attempt));
        // The CANCEL of a call that ended before the loss has arrived. There are many such tombstones, so
        // their retransmissions stay paced.
        if !(is_old && leg.leg.is_canceled(RequestKind::Invite)) {
            leg.leg.finish(RequestKind::Invite);
            leg.resume_proceeding();
            leg.cancel(RequestKind::Invite, reason, resend_at);
        }
        if let Some(dialog) = dialog {
            leg.hang_up_fork(dialog, true, resend_at);
        }
    }
}

impl Dialer {
    /// Sets the INVITE whose headers and body the targets receive.
    pub(crate) fn dial_with(&mut self, invite: Message) {
        self.invite = Some(Box::new(invite));
    }

    pub(crate) const fn is_delayed(&self) -> bool {
        self.release_at.is_some()
    }

    /// Starts dialing after the admission.
    pub(crate) fn start(&mut self, cx: &mut Scope<'_>) {
        self.release_at = cx.record.held_until(cx.now);
        if self.release_at.is_none() {
            self.start_round(cx, None);
        }
    }

    /// Starts dialing a further party.
    pub(crate) fn on_dial(&mut self, cx: &mut Scope<'_>) {
        self.invite = Message::parse(cx.record.invite.clone()).ok().map(Box::new);
        cx.agenda.attempts = cx.record.attempts.to_vec();
        self.on_attempt(cx);
    }

    /// Moves on to the round that is now committed.
    pub(crate) fn on_attempt(&mut self, cx: &mut Scope<'_>) {
        let record = cx.record;
        if record.is_gathering() {
            return;
        }
        for target in record.pending().filter_map(|attempt| record.target(LegId::Outbound(attempt)))
        {
            cx.out.event(Event::Attempted { call: record.call, trunk: target.trunk.clone() });
        }
        self.cancel_unwanted(cx, None);
        self.start_round(cx, None);
    }

    /// Acts on the committed failure of one branch, and starts its retry at this trunk, if any.
    pub(crate) fn on_branch_failed(&mut self, cx: &mut Scope<'_>, retry: Option<Name>) {
        self.cancel_unwanted(cx, None);
        if let Some(trunk) = retry {
            cx.out.event(Event::Attempted { call: cx.record.call, trunk });
            self.start_target(cx, cx.record.round().end.saturating_sub(1), None);
        }
    }

    /// Resumes the legs of a previous owner. The progress of a CANCEL is not replicated, so it is
    /// sent again.
    pub(crate) fn recover(&mut self, cx: &mut Scope<'_>, resend_at: Millis) {
        let record = cx.record;
        self.release_at = record.held_until(cx.now).filter(|_| record.is_dialing());
        if self.release_at.is_some() {
            return;
        }
        if !record.is_gathering() {
            self.start_round(cx, Some(resend_at));
        }
        for leg in record.legs.iter().filter(|leg| leg.state == LegState::Canceling) {
            let LegId::Outbound(attempt) = leg.id else { continue };
            cx.leg(leg.id).resume_proceeding();
            self.branches.push(Branch::new(record, attempt));
        }
        if record.is_dialing() && record.is_given_up() {
            // A target may have just answered. It retransmits its 2xx within T2, so wait that long.
            let t2_ms = u64::from(cx.env.options.timers.t2_ms());
            self.over_at = Some(resend_at.plus_ms(t2_ms + CANCEL_GRACE_MS));
        }
        self.cancel_unwanted(cx, Some(resend_at));
    }

    /// Sends the INVITEs of the current round.
    fn start_round(&mut self, cx: &mut Scope<'_>, resend_at: Option<Millis>) {
        let record = cx.record;
        record.pending().for_each(|attempt| self.start_target(cx, attempt, resend_at));
    }

    /// Sends the INVITEs that have waited for their SDP to be committed.
    pub(crate) fn start_planned(&mut self, cx: &mut Scope<'_>) {
        let record = cx.record;
        if self.release_at.is_none() && !record.is_gathering() && !record.is_given_up() {
            let unsent: Vec<u16> = self.unsent(record).collect();
            unsent.into_iter().for_each(|attempt| self.start_target(cx, attempt, None));
        }
    }

    /// Returns the pending targets that are awake, and have no INVITE transaction.
    fn unsent<'a>(&'a self, record: &'a CallRecord) -> impl Iterator<Item = u16> + 'a {
        record.pending().filter(move |attempt| {
            record.asleep(*attempt).is_none()
                && self.branches.iter().all(|branch| branch.attempt != *attempt)
        })
    }

    /// Proposes what a target of a relayed call needs if it cannot be sent its INVITE: an offer, because a
    /// limit has chosen it at the admission, or its end, because the offer has no stream.
    fn act_on_unsent(&self, cx: &mut Scope<'_>) -> bool {
        let record = cx.record;
        let is_open = !record.is_gathering() && !record.is_given_up();
        let unready = self.unsent(record).find(|attempt| is_open && !is_ready(cx, *attempt));
        let Some((attempt, media)) = unready.zip(record.media.as_deref()) else { return false };
        let next = record.round().end;
        if negotiate::lacks_invite(record, media, attempt) {
            cx.propose(CallChange::Media, Then::StartPlanned);
        } else if record.pending().any(|other| other != attempt) {
            let change = BranchFailed { attempt, best: None, retry: None, cancels: false };
            end_branch(cx, change, None);
        } else if usize::from(next) < record.targets.len() {
            try_next(cx, Attempt::new(next), None);
        } else {
            let cause = cause_of_skipping(cx, media, attempt);
            fail(cx, Fail::new(attempt, HangupBy::Switch, cause), None);
        }
        true
    }

    /// Sends the INVITE to a target, or the push notification that must precede it.
    pub(crate) fn start_target(
        &mut self,
        cx: &mut Scope<'_>,
        attempt: u16,
        resend_at: Option<Millis>,
    ) {
        let record = cx.record;
        let sent_at = resend_at.is_none().then_some(cx.now);
        let Some(invite) = self.invite.as_deref() else { return };
        if record.asleep(attempt).is_some() {
            return self.waker.start(cx, attempt);
        }
        if !is_ready(cx, attempt) {
            return;
        }
        // The last round waits for Timer B, because no other target could take the call. An avoided
        // address is probably dead, so it gets only the target timeout.
        let leg = LegId::Outbound(attempt);
        let is_avoided = cx.env.trunks.avoid.contains(&cx.view(leg).invite_flow().peer);
        let has_next = usize::from(record.round().end) < record.targets.len()
            || fallback::is_left(record)
            || !spare_targets(cx, attempt, None).is_empty();
        let mut silent_at = None;
        let is_resumed = record.early_of(attempt).is_some() || cx.view(leg).is_cut();
        // The target may be ringing, and its responses lost with a silent node. It is then neither blamed
        // nor abandoned before the address is declared dead.
        let is_forwarded = cx.env.addresses.forwarded.contains(&cx.view(leg).invite_flow().local);
        let timed_from =
            resend_at.map(|at| if is_forwarded { at.plus_ms(SILENT_NODE_MS) } else { at });
        if is_resumed {
            cx.leg(leg).resume_proceeding();
        } else {
            cx.leg(leg).invite(invite, record.is_branch(attempt), resend_at);
            silent_at = (has_next || is_avoided)
                .then(|| timed_from.unwrap_or(cx.now) + cx.env.options.target_timeout);
        }
        let report = trunk_outcome::attempt_sent(cx, attempt, sent_at);
        let slow_at = progress_deadline(cx, attempt, timed_from).filter(|_| !is_resumed);
        self.branches.push(Branch { silent_at, slow_at, report, ..Branch::new(record, attempt) });
    }

    /// Stores the destination of a target's redirect until the response is handled.
    pub(crate) fn redirected(&mut self, leg: LegId, to: Option<Box<Redirected>>) {
        self.redirected = to.map(|to| (leg, to)).or(self.redirected.take());
    }

    /// Notes a target's response. Returns whether it is a provisional one that the call wants.
    pub(crate) fn on_response(
        &mut self,
        cx: &mut Scope<'_>,
        attempt: u16,
        message: &Message,
        is_known: bool,
    ) -> bool {
        let record = cx.record;
        let status = status_of(message);
        let is_pending = record.is_pending(attempt);
        if let Some(branch) = self.branch(attempt) {
            // A lookup has only a final response, so its 100 Trying is no progress.
            if status >= 200
                || !record.targets.get(usize::from(attempt)).is_some_and(|target| target.is_lookup)
            {
                branch.silent_at = None;
            }
            branch.slow_at.take_if(|_| status > 100);
            if (101..200).contains(&status) && message.to().tag.is_some() {
                branch.early = Some(message.bytes().clone());
            }
            if is_pending {
                branch.report.on_response(cx, attempt, message);
            }
        }
        if status < 200 && !is_known && !is_pending {
            self.cancel_late(cx, attempt);
        }
        // 100 Trying is hop-by-hop (section 16.7, step 5).
        (101..200).contains(&status) && is_pending && !record.is_given_up()
    }

    /// Cancels a target that starts ringing after it was abandoned.
    fn cancel_late(&self, cx: &mut Scope<'_>, attempt: u16) {
        let leg = LegId::Outbound(attempt);
        // Otherwise the provisional response was overtaken by its own 2xx.
        if cx.record.dialog(leg).is_none() {
            let reason = self.reason_for(cx.record, leg);
            cx.leg(leg).cancel_once(&reason);
        }
    }

    /// Notes a provisional response that needs no commit. It is committed lazily, so that a
    /// successor may cancel the target at once.
    pub(crate) fn ringing(&mut self, record: &CallRecord, attempt: u16, message: &Message) {
        self.ringing.retain(|early| is_uncommitted(record, early));
        if self.ringing.iter().all(|early| early.attempt != attempt) {
            let status = status_of(message);
            let ringing = message.bytes().clone();
            let early = Early { attempt, status, response: Bytes::new(), rseq: None, ringing };
            self.ringing.reserve_exact(1);
            self.ringing.push(early);
        }
    }

    pub(crate) fn lazy_change(&self, record: &CallRecord) -> Option<CallChange> {
        let early = self.ringing.iter().find(|early| is_uncommitted(record, early));
        early.cloned().map(CallChange::Early)
    }

    /// Handles a 2xx that is not in the record. Returns it if its target wins.
    pub(crate) fn on_success(
        &mut self,
        cx: &mut Scope<'_>,
        attempt: u16,
        message: &Message,
    ) -> Option<Accepted> {
        let record = cx.record;
        let leg = LegId::Outbound(attempt);
        let Some(dialog) = callee_dialog(record, attempt, message, cx.env.hosts()) else {
            cx.out.dropped(DropReason::StrayResponse);
            return None;
        };
        let answer = AnswerId::new(attempt, &dialog);
        if needs_cdr(cx, answer) {
            let is_abandoned = record.cancel == Some(CancelCause::Caller)
                && record.answer.is_none()
                && cx.agenda.caller_wait.may_have_left;
            let change = CallChange::Surplus(Surplus { answer, is_abandoned });
            cx.propose_with(
                change,
                None,
                Then::ReleaseSurplus { attempt, response: message.clone() },
            );
            return None;
        }
        if !record.is_pending(attempt) {
            let sent = cx.legs.iter().flat_map(|leg| leg.sent());
            let forks = sent.filter(|(kind, _)| matches!(kind, RequestKind::Fork(_))).count();
            // The CDR of a billed answer has ended its cost, so its BYE must not wait.
            let may_start =
                forks < cx.env.options.max_forks || record.billed_answers().contains(&answer);
            if !cx.leg(leg).hang_up_fork(dialog, may_start, None) {
                cx.out.dropped(DropReason::TooManyForks);
            }
            self.finish_loser(cx, leg);
            return None;
        }
        if let Some(cause) = record.cancel {
            // An offer in the 2xx gets no answer, so its dialog is ended as a surplus one: BYE first.
            let is_offer = self.invite.as_ref().is_some_and(|invite| !invite.has_sdp());
            let late_answer = (!is_offer).then(|| Box::new(dialog));
            fail(
                cx,
                Fail { late_answer, late_fork: Some(answer.fork), ..canceled(cause, attempt) },
                None,
            );
            if is_offer {
                cx.push(CallEvent::Response(leg, RequestKind::Invite, message.clone()));
            }
            return None;
        }
        Some(Accepted { attempt, response: message.bytes().clone(), dialog })
    }

    /// Handles a failure response: proposes a redirect, a retry, failover, or the end of dialing.
    pub(crate) fn on_failure(&mut self, cx: &mut Scope<'_>, attempt: u16, message: Message) {
        let record = cx.record;
        let leg = LegId::Outbound(attempt);
        if !record.is_pending(attempt) {
            // The consequences are already committed, so the ACK may be sent.
            cx.leg(leg).ack_failure(RequestKind::Invite, &message, None);
            return self.finish_loser(cx, leg);
        }
        let status = status_of(&message);
        let response = message.bytes().clone();
        let is_open = record.round().len() == 1 && !record.is_given_up();
        let is_shared = record.script().is_some_and(Script::is_simultaneous);
        if (is_shared || BAD_OFFER.contains(&status))
            && !is_open
            && !record.is_given_up()
            && let retry @ Some(_) = retry(cx, attempt, &message)
        {
            let change = BranchFailed { attempt, best: None, retry, cancels: false };
            let trigger = CallEvent::Response(leg, RequestKind::Invite, message);
            return end_branch(cx, change, Some(trigger));
        }
        let redirected = self.redirected.take_if(|(by, _)| *by == leg).map(|(_, to)| *to);
        let follow_up = match redirected {
            // One device forwards the call for all that are ringing.
            Some(to @ Redirected::Forward(_))
                if is_redirection(&message) && !record.is_given_up() =>
            {
                Some(to)
            }
            _ if !is_open => None,
            Some(to) if is_redirection(&message) => Some(to),
            Some(_) | None => {
                retry(cx, attempt, &message).map(|target| Redirected::Targets(vec![target]))
            }
        };
        let trigger = CallEvent::Response(leg, RequestKind::Invite, message);
        match follow_up {
            // A successor call takes over the caller's INVITE.
            Some(Redirected::Number { contact, .. }) => {
                let cause = EndReason::Redirected.cause_with(status, Routing::number(&contact));
                fail(
                    cx,
                    Fail { response, ..Fail::new(attempt, HangupBy::Switch, cause) },
                    Some(trigger),
                );
            }
            Some(Redirected::Rejected(cause)) => {
                fail(cx, Fail::new(attempt, HangupBy::Switch, cause), Some(trigger));
            }
            Some(Redirected::Targets(targets)) if !targets.is_empty() => {
                let change = Attempt { targets, ..Attempt::new(record.round().end) };
                try_next(cx, change, Some(trigger));
            }
            Some(Redirected::Forward(Ok(party))) => dial(cx, party, DialReason::Forward(trigger)),
            Some(Redirected::Forward(Err(cause))) => not_forwarded(cx, cause, trigger),
            Some(Redirected::Targets(_)) | None => {
                let status = match status {
                    // A challenge concerns our credentials. The caller cannot satisfy it.
                    401 | 407 => 500,
                    300..=399 | 485 if !cx.may_direct(leg, LegId::Inbound) => 480,
                    status => status,
                };
                branch_failed(cx, BranchFailure { attempt, status, response }, trigger);
            }
        }
    }

    /// Handles the timeout of an INVITE transaction.
    pub(crate) fn on_timeout(&mut self, cx: &mut Scope<'_>, leg: LegId, is_canceled: bool) {
        let LegId::Outbound(attempt) = leg else { return };
        let has_lost = !cx.record.is_pending(attempt);
        if let Some(branch) = self.branch(attempt).filter(|_| has_lost && !is_canceled) {
            branch.report.on_silence(cx, attempt);
        }
        cx.push(CallEvent::Silent(attempt));
    }

    /// Handles an ICMP error like a failed connection (RFC 3261 section 18.4), unless the target has
    /// responded. Only the recipient of the INVITE knows the branch that the error must quote.
    pub(crate) fn on_unreachable(cx: &mut Scope<'_>, attempt: u16) {
        let leg = cx.state(LegId::Outbound(attempt));
        let is_silent =
            leg.is_some_and(|leg| leg.is_proceeding(RequestKind::Invite) == Some(false));
        if is_silent && cx.record.is_pending(attempt) {
            trunk_outcome::note_unreachable(cx, LegId::Outbound(attempt));
            cx.push(CallEvent::Silent(attempt));
        }
    }

    pub(crate) fn on_silent(&mut self, cx: &mut Scope<'_>, attempt: u16) {
        if !cx.record.is_pending(attempt) {
            return self.finish_loser(cx, LegId::Outbound(attempt));
        }
        let is_proceeding = cx.leg(LegId::Outbound(attempt)).leg.is_proceeding(RequestKind::Invite);
        let is_slow = is_proceeding == Some(true) && !cx.record.is_given_up();
        if is_slow && may_be_too_slow(cx, attempt) {
            if let Some(branch) = self.branch(attempt) {
                branch.report.on_slow(cx, attempt);
            }
            let Some(index) = round_after_slow(cx, attempt) else {
                fallback::start(cx, &CallEvent::Silent(attempt), true);
                return;
            };
            let change = Attempt { cancels: true, ..Attempt::new(index) };
            return try_next(cx, change, Some(CallEvent::Silent(attempt)));
        }
        // Report the timeout even if the caller has canceled, since that is how callers react to a
        // dead trunk.
        if let Some(branch) = self.branch(attempt) {
            branch.report.on_silence(cx, attempt);
        }
        let is_asleep = cx.record.asleep(attempt).is_some();
        let status = if is_asleep { TEMPORARILY_UNAVAILABLE } else { REQUEST_TIMEOUT };
        let failure = BranchFailure { attempt, status, response: Bytes::new() };
        branch_failed(cx, failure, CallEvent::Silent(attempt));
    }

    /// Finishes with a target whose failure is now committed: acknowledges it, or cancels the target
    /// if a provisional response arrived while its timeout was being committed.
    pub(crate) fn settle(&mut self, cx: &mut Scope<'_>, trigger: Option<&CallEvent>) {
        match trigger {
            Some(CallEvent::Response(leg, RequestKind::Invite, message)) => {
                cx.leg(*leg).ack_failure(RequestKind::Invite, message, None);
            }
            Some(CallEvent::Silent(attempt)) if cx.record.cancel.is_none() => {
                let leg = LegId::Outbound(*attempt);
                let is_ringing = cx.leg(leg).leg.is_proceeding(RequestKind::Invite) == Some(true);
                if is_ringing && cx.record.leg(leg).is_none() {
                    self.cancel_late(cx, *attempt);
                }
            }
            Some(_) | None => {}
        }
    }

    /// Acts on a committed cancellation. `request` is the caller's CANCEL or BYE.
    pub(crate) fn on_canceled(&mut self, cx: &mut Scope<'_>, request: Option<&Message>) {
        self.reason = request.map(CancelReason::of).unwrap_or_default();
        self.cancel_unwanted(cx, None);
    }

    /// Acts on the committed outcome of dialing.
    pub(crate) fn stop(&mut self, cx: &mut Scope<'_>) {
        self.cancel_unwanted(cx, None);
        self.invite = None;
        self.redirected = None;
        self.release_at = None;
        self.over_at = None;
        self.ringing = Vec::new();
        self.waker = Waker::default();
    }

    /// Releases the targets that were given up before their address was declared dead. Their CANCEL has
    /// gone through the silent node, or awaits a provisional response that cannot arrive.
    pub(crate) fn release_cut(&mut self, cx: &mut Scope<'_>) {
        let mut unreleased = self.branches.iter().filter(|branch| !branch.is_released);
        if unreleased.any(|branch| cx.view(LegId::Outbound(branch.attempt)).is_cut()) {
            self.cancel_unwanted(cx, None);
        }
    }

    /// Cancels the legs that are no longer wanted, and drops the INVITE transactions that are over.
    pub(crate) fn cancel_unwanted(&mut self, cx: &mut Scope<'_>, resend_at: Option<Millis>) {
        let record = cx.record;
        let mut is_any_ringing = false;
        for attempt in self.branches.iter().map(|branch| branch.attempt).collect::<Vec<_>>() {
            let id = LegId::Outbound(attempt);
            let is_unwanted = |leg: &LegRecord| match leg.state {
                LegState::Inviting => record.is_given_up(),
                LegState::Canceling => true,
                LegState::Joining
                | LegState::Connected
                | LegState::Releasing
                | LegState::Closed => false,
            };
            if cx.view(id).is_cut() && record.leg(id).is_some_and(is_unwanted) {
                let reason = self.reason_for(record, id);
                if let Some(branch) = self.branch(attempt) {
                    branch.release_blindly(cx, reason, resend_at);
                }
                continue;
            }
            let is_proceeding = cx.leg(id).leg.is_proceeding(RequestKind::Invite);
            match record.leg(id).map(|leg| leg.state) {
                Some(LegState::Inviting) if !record.is_given_up() => {}
                Some(LegState::Inviting) if is_proceeding.is_none() => {}
                Some(LegState::Inviting | LegState::Canceling) if is_proceeding.is_some() => {
                    is_any_ringing |= is_proceeding == Some(true);
                    let reason = self.reason_for(record, id);
                    cx.leg(id).cancel(RequestKind::Invite, reason, resend_at);
                }
                Some(_) | None => self.finish_loser(cx, id),
            }
        }
        if record.is_dialing() && record.is_given_up() {
            // Wait briefly for targets that ring, one of which may have just answered, but not for
            // those that never responded (section 9.2).
            let grace_ms = if is_any_ringing { CANCEL_GRACE_MS } else { 0 };
            self.over_at.get_or_insert(cx.now.plus_ms(grace_ms));
        }
    }

    /// Drops the INVITE transaction of a leg that can no longer win.
    pub(crate) fn finish_loser(&mut self, cx: &mut Scope<'_>, leg: LegId) {
        if cx.record.leg(leg).is_some_and(|leg| leg.state == LegState::Inviting) {
            return;
        }
        cx.leg(leg).leg.finish(RequestKind::Invite);
        self.branches.retain(|branch| LegId::Outbound(branch.attempt) != leg);
        if self.branches.is_empty() {
            self.branches = Vec::new();
        }
    }

    fn reason_for(&self, record: &CallRecord, leg: LegId) -> CancelReason {
        let party = |id| record.target(id).map(|target| target.party);
        let mut answered = record.legs.iter().filter(|leg| leg.dialog.is_some());
        // The parties that a script rings at once share a round.
        let is_winner = |id| party(id) == party(leg) || share_round(record, id, leg);
        let has_winner = record.cancel.is_none() && answered.any(|leg| is_winner(leg.id));
        // A trunk is given up before the next one is tried, and its CANCEL must not change afterward.
        let is_device = record.trunk_of(leg).is_some_and(|trunk| trunk.as_str() == Target::USERS);
        let is_rival =
            is_device || matches!(leg, LegId::Outbound(attempt) if record.is_branch(attempt));
        if has_winner && is_rival {
            CancelReason::completed_elsewhere()
        } else {
            self.reason.clone()
        }
    }

    fn branch(&mut self, attempt: u16) -> Option<&mut Branch> {
        self.branches.iter_mut().find(|branch| branch.attempt == attempt)
    }

    /// Sends the first INVITE once a limit no longer delays it.
    pub(crate) fn tick(&mut self, cx: &mut Scope<'_>) {
        if self.next_timer(cx.record).is_some_and(|at| at <= cx.now) {
            self.release_at = None;
            self.start_round(cx, None);
        }
    }

    pub(crate) fn next_timer(&self, record: &CallRecord) -> Option<Millis> {
        self.release_at.filter(|_| record.cancel.is_none())
    }

    pub(crate) fn next_deadline(&self, record: &CallRecord) -> Option<Millis> {
        if !record.is_dialing() {
            return None;
        }
        let silences = self.branches.iter().filter_map(Branch::deadline);
        let own = silences.chain([record.answer_by]).filter(|_| record.cancel.is_none());
        own.chain(self.over_at).chain(self.waker.next_deadline(record)).min()
    }

    /// Acts on the next deadline that is due. Returns `false` if there is none.
    pub(crate) fn act_on_deadline(&mut self, cx: &mut Scope<'_>) -> bool {
        let record = cx.record;
        let now = cx.now;
        if !record.is_dialing() {
            return false;
        }
        if self.act_on_unsent(cx) {
            return true;
        }
        let is_over = self.over_at.is_some_and(|at| at <= now);
        let silent =
            self.branches.iter_mut().find(|branch| branch.deadline().is_some_and(|at| at <= now));
        match (record.cancel, record.best.as_deref(), silent) {
            _ if record.announcement().is_some() => return false,
            _ if record.is_unroutable() => reject(cx),
            (Some(cause), ..) if is_over || self.release_at.is_some() => {
                fail(cx, canceled(cause, record.attempt), None)
            }
            (Some(_), ..) => return false,
            (None, Some(best), _) if is_over => {
                let outcome = failed_with(cx, best.clone());
                fail(cx, outcome, None);
            }
            _ if record.answer_by <= now => cancel(cx, CancelCause::NoAnswer, None),
            (None, _, Some(branch)) => {
                branch.silent_at = None;
                branch.slow_at = None;
                cx.push(CallEvent::Silent(branch.attempt));
            }
            (None, _, None) => return self.waker.act(cx),
        }
        true
    }
}

/// Returns whether a target can be sent its INVITE. Even a silent emergency call tells the operator where
/// the caller is.
fn is_ready(cx: &Scope<'_>, attempt: u16) -> bool {
    let record = cx.record;
    record.media.as_deref().filter(|_| cx.env.media.is_some()).is_none_or(|media| {
        !negotiate::lacks_invite(record, media, attempt)
            && (record.admission.demand.is_emergency
                || !negotiate::is_disabled(media, LegId::Outbound(attempt)))
    })
}

/// Returns why the offer for a target has no stream.
fn cause_of_skipping(cx: &Scope<'_>, media: &CallMedia, attempt: u16) -> Cause {
    let planner = cx.planner(cx.record);
    if planner.as_ref().is_some_and(|planner| planner.is_shed(media)) {
        return RejectReason::MediaOverload.cause(UNAVAILABLE);
    }
    if media.leg(LegId::Outbound(attempt)).is_some_and(|leg| leg.ports.is_empty()) {
        return RejectReason::NoMediaPorts.cause(UNAVAILABLE);
    }
    let planner = planner.filter(|_| is_bridging(cx.record));
    match planner.and_then(|planner| planner.check_initial_offer().err()) {
        None | Some(SdpError::NoCodec) => unusable_cause(SdpError::NoCodec),
        Some(error) => EndReason::UnusableMedia
            .cause_with(NOT_ACCEPTABLE, format!("{} (caller)", reason_phrase(error))),
    }
}

/// Returns whether two legs were dialed in parallel.
fn share_round(record: &CallRecord, one: LegId, other: LegId) -> bool {
    let (LegId::Outbound(one), LegId::Outbound(other)) = (one, other) else { return false };
    record.round_from(one.min(other)).contains(&one.max(other))
}

/// Returns whether a target's provisional response is still worth committing.
fn is_uncommitted(record: &CallRecord, Early { attempt, .. }: &Early) -> bool {
    record.is_pending(*attempt) && record.early_of(*attempt).is_none() && record.cancel.is_none()
}
