//! Dials a party (RFC 3261 sections 16.6 and 16.7): one outbound leg per target, failover, and
//! cancellation of the losing legs.
//!
//! All targets of a round are sent the INVITE at once. A failure is committed before it is
//! acknowledged, so that no later owner rings that target again. The first 2xx wins, and each other
//! leg is canceled as soon as it has a provisional response. If every target fails, the outcome is
//! the best failure. A 6xx stops the search, unless its trunk is configured to fail over on it.
//!
//! Invariant: a carrier's 2xx that does not win is committed before its BYE and its ACK are sent.

use std::net::SocketAddr;

use bytes::Bytes;
use holdline_leg::dialog::tag_of;
use holdline_leg::header_policy::relayed_status;
use holdline_leg::reply::{q850_of, reason_of, status_of};
use holdline_leg::{CancelReason, RequestKind, digest};
use holdline_model::media::CallMedia;
use holdline_model::rejected::RejectedCall;
use holdline_model::{
    Accepted, AnswerId, Attempt, BranchFailed, BranchFailure, CallChange, CallRecord, Cancel,
    CancelCause, Cause, Dial, Disposition, Early, EndReason, Fail, Fallback, HangupBy, LegId,
    LegRecord, LegState, Millis, Name, Phase, Script, Surplus, Target, TransferKind, Transport,
    limits, mutant,
};
use holdline_routing::{Routing, TrunkRole};
use holdline_sdp::SdpError;
use holdline_sip::message::{Message, Method};
use serde::{Deserialize, Serialize};

use super::fallback;
use super::trunk_outcome::{self, TrunkReport};
use super::waker::Waker;
use crate::controller::scope::{
    CallEvent, DialReason, Scope, Then, Trigger, Unreached, callee_dialog, is_bridging,
};
use crate::event::rejected_record;
use crate::media::{negotiate, reason_phrase};
use crate::{DropReason, Event, RejectReason, TransferOutcome, session_timer};

const REQUEST_TIMEOUT: u16 = 408;
const TEMPORARILY_UNAVAILABLE: u16 = 480;
const NOT_ACCEPTABLE: u16 = 488;
const UNAVAILABLE: u16 = 503;

/// The responses with which a peer rejects the SDP of an INVITE, or the lack of it.
const BAD_OFFER: [u16; 3] = [415, NOT_ACCEPTABLE, 606];

/// How long a canceled or declined party's targets get for their final responses.
const CANCEL_GRACE_MS: u64 = 1_000;

/// How long a successor waits after resending an INVITE before it enforces the limit on post-dial
/// delay. Ringing is committed lazily, so the target must get the chance to repeat it.
const PROGRESS_GRACE_MS: u64 = 2_000;

/// A node that has fallen silent has returned after this time, or its address is dead.
const SILENT_NODE_MS: u64 = 8_000;

/// The maximum number of challenges accepted from one target of one party.
const MAX_CHALLENGES: usize = 3;

/// The resolved destination of a redirect.
#[derive(Debug)]
pub(crate) enum Redirected {
    /// Further targets for the dialed number, in order of preference.
    Targets(Vec<Target>),
    /// A lookup has found a routing number that the call may not reach.
    Rejected(Cause),
    /// A contact that requires a successor call.
    Number {
        contact: String,
        /// The URI that counts as dialed.
        uri: String,
        targets: Vec<Target>,
    },
    /// The party to which the target forwards the call, or why it may not.
    Forward(Result<Dial, Cause>),
}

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

fn unusable_cause(error: SdpError) -> Cause {
    EndReason::UnusableMedia
        .cause_with(NOT_ACCEPTABLE, format!("{} (callee)", reason_phrase(error)))
}

/// Returns why the relay could carry no stream with a target that has answered. `planned` is the media
/// with its 2xx, if that differs from the record's.
pub(crate) fn unusable(
    record: &CallRecord,
    planned: Option<&CallMedia>,
    accepted: &Accepted,
) -> Option<Cause> {
    let media =
        planned.or(record.media.as_deref()).filter(|_| !record.admission.demand.is_emergency)?;
    negotiate::fault_of(record, media, accepted).map(unusable_cause)
}

/// Proposes that a 2xx without a usable stream does not connect its target. The other devices of a user
/// go on ringing. No further trunk is tried, because each answer may be charged.
pub(crate) fn decline(cx: &mut Scope<'_>, accepted: Accepted, cause: Cause, answer: CallEvent) {
    let record = cx.record;
    let Accepted { attempt, dialog, .. } = accepted;
    let leg = LegId::Outbound(attempt);
    let is_device = record.trunk_of(leg).is_some_and(|trunk| trunk.as_str() == Target::USERS);
    if is_device && record.pending().any(|other| other != attempt) {
        let change = BranchFailed { attempt, best: None, retry: None, cancels: false };
        end_branch(cx, change, None);
        return cx.push(answer);
    }
    // An offer in the 2xx gets no answer, so its dialog is ended as a surplus one: BYE first.
    let state = record.media.as_deref().and_then(|media| media.negotiation(leg));
    let is_offer = state.is_none_or(|state| state.sent.is_empty());
    let late_fork = Some(AnswerId::new(attempt, &dialog).fork);
    let late_answer = (!is_offer).then(|| Box::new(dialog));
    fail(cx, Fail { late_answer, late_fork, ..Fail::new(attempt, HangupBy::Switch, cause) }, None);
    if is_offer {
        cx.push(answer);
    }
}

/// Returns whether a 2xx that cannot win may cost money, and is in no CDR yet.
fn needs_cdr(cx: &Scope<'_>, answer: AnswerId) -> bool {
    let record = cx.record;
    let is_charged = |target: &Target| {
        // A trunk that has been removed since may have been a carrier.
        let trunk = cx.env.routing.trunk(&target.trunk);
        let is_carrier = trunk.is_none_or(|trunk| trunk.role == TrunkRole::Carrier);
        target.trunk.as_str() != Target::USERS
            && (is_carrier || target.cost.is_some() || record.unsettled().contains(&answer.attempt))
    };
    record.is_unbilled(answer)
        && !cx.has_expired()
        && !mutant::is("surplus-unbilled")
        && record.target(LegId::Outbound(answer.attempt)).is_some_and(is_charged)
}

/// Returns whether two legs were dialed in parallel.
fn share_round(record: &CallRecord, one: LegId, other: LegId) -> bool {
    let (LegId::Outbound(one), LegId::Outbound(other)) = (one, other) else { return false };
    record.round_from(one.min(other)).contains(&one.max(other))
}

/// Returns when a trunk exceeds its limit on post-dial delay, if another target could take the call.
/// A successor continues from the committed timings.
fn progress_deadline(cx: &Scope<'_>, attempt: u16, resend_at: Option<Millis>) -> Option<Millis> {
    may_be_too_slow(cx, attempt).then_some(())?;
    let trunk = cx.env.routing.trunk(cx.record.trunk_of(LegId::Outbound(attempt))?);
    let own = trunk.and_then(|trunk| trunk.policy.progress_timeout);
    let limit =
        Some(own.unwrap_or(cx.env.options.progress_timeout)).filter(|limit| !limit.is_zero())?;
    let sent = cx.agenda.attempts.iter().find(|sent| sent.target == attempt);
    Some(match (resend_at, sent.filter(|_| is_bridging(cx.record))) {
        (Some(resend_at), Some(sent)) => {
            let deadline = cx.record.admission.at.plus_ms(sent.sent_ms.into()) + limit;
            deadline.max(resend_at.plus_ms(PROGRESS_GRACE_MS))
        }
        // The timings do not show when the switch began to dial a further party.
        (resend_at, _) => resend_at.unwrap_or(cx.now) + limit,
    })
}

/// Returns whether a target is given up if it does not ring in time. A user's device has no such limit.
fn may_be_too_slow(cx: &Scope<'_>, attempt: u16) -> bool {
    let record = cx.record;
    record.trunk_of(LegId::Outbound(attempt)).is_some_and(|trunk| trunk.as_str() != Target::USERS)
        && record.round().len() <= 1
        && (round_after_slow(cx, attempt).is_some() || fallback::is_left(record))
}

/// Returns the round to try after a trunk that does not ring in time.
fn round_after_slow(cx: &Scope<'_>, attempt: u16) -> Option<u16> {
    let record = cx.record;
    let end = cx.record.round().end;
    let slow = record.target(LegId::Outbound(attempt))?;
    let mut later = record.targets.iter().zip(0_u16..).skip(end.into());
    later.find(|(target, _)| !is_udp_fallback(slow, target)).map(|(_, index)| index)
}

/// Returns whether a target's provisional response is still worth committing.
fn is_uncommitted(record: &CallRecord, Early { attempt, .. }: &Early) -> bool {
    record.is_pending(*attempt) && record.early_of(*attempt).is_none() && record.cancel.is_none()
}

/// Proposes dialing a party, under the next party number and within the limit of targets.
pub(crate) fn dial(cx: &mut Scope<'_>, mut party: Dial, reason: DialReason) {
    let record = cx.record;
    let number = record.next_party();
    party.targets.truncate(record.spare_targets());
    let env = cx.env;
    for target in &mut party.targets {
        target.party = number;
        // The party may have been routed before its address was lost.
        if target.asleep.is_none() && env.addresses.is_dead(target.flow.local) {
            let allowed = env.routing.local_addresses(&target.trunk);
            let moved = env.addresses.moved_within(&env.listeners, target.flow, allowed);
            target.flow = moved.unwrap_or(target.flow);
        }
    }
    party.recordings =
        crate::media::recording::of_party(&env.routing, &*cx.users.directory, record, &party);
    let then = Then::Dial(reason);
    if !party.targets.is_empty() {
        return cx.propose(CallChange::Dial(Box::new(party)), then);
    }
    let cause = too_many_targets();
    if record.is_dialing() {
        let trigger = then.trigger().map(Trigger::to_event);
        fail(cx, Fail::new(record.attempt, HangupBy::Switch, cause), trigger);
    } else {
        cx.out.event(Event::NotReplaced { call: record.call, cause });
    }
}

pub(crate) fn too_many_targets() -> Cause {
    EndReason::TooManyTargets.cause(503)
}

/// Proposes the next round of targets.
fn try_next(cx: &mut Scope<'_>, change: Attempt, trigger: Option<CallEvent>) {
    cx.propose(CallChange::Attempt(Box::new(change)), Then::StartRound { trigger });
}

/// Proposes the end of one target of a round.
pub(crate) fn end_branch(cx: &mut Scope<'_>, change: BranchFailed, trigger: Option<CallEvent>) {
    let retry = change.retry.as_ref().map(|target| target.trunk.clone());
    cx.propose(CallChange::BranchFailed(Box::new(change)), Then::EndBranch { trigger, retry });
}

/// Proposes that dialing is canceled, unless that would change nothing.
pub(crate) fn cancel(cx: &mut Scope<'_>, cause: CancelCause, trigger: Option<CallEvent>) {
    if cx.record.may_cancel(cause) {
        cx.propose(CallChange::Cancel(Cancel { cause }), Then::CancelTargets { trigger });
    }
}

/// Proposes that dialing has failed. That ends a call that is not yet answered, unless its script
/// continues.
pub(crate) fn fail(cx: &mut Scope<'_>, mut fail: Fail, trigger: Option<CallEvent>) {
    let response = Message::parse(fail.response.clone()).ok();
    fail.q850 = response.and_then(|response| q850_of(&response)).or(fail.q850).or(cx.agenda.q850);
    if fail.late_fork.is_some() && fail.by == HangupBy::Caller {
        fail.cause = cx.cause_if_unwanted(fail.cause);
    }
    if fail.late_fork.is_none() {
        fail.cause = trunk_outcome::blame_if_not_ringing(cx, fail.cause);
    }
    let ends_call = cx.record.phase == Phase::Inviting && !cx.record.outlasts_dialing();
    // The API client that placed the call has the role of its caller.
    if fail.by == HangupBy::Admin && ends_call && cx.record.is_placed() {
        fail.disposition = Disposition::Canceled;
    }
    if ends_call {
        cx.propose(CallChange::Fail(Box::new(fail)), Then::FailCall { trigger });
    } else {
        cx.propose(CallChange::DialFailed(Box::new(fail)), Then::EndDialing { trigger });
    }
}

/// Acknowledges the recorded 2xx of an outbound leg.
pub(crate) fn ack(cx: &mut Scope<'_>, leg: LegId, resend_at: Option<Millis>) {
    if cx.record.is_accepted_link(leg) {
        return;
    }
    let body = cx.record.leg(leg).and_then(|leg| leg.ack.as_deref());
    cx.leg(leg).ack(RequestKind::Invite, body, resend_at);
}

/// Returns whether a 2xx belongs to the recorded dialog of a leg.
pub(crate) fn is_recorded(record: &CallRecord, leg: LegId, success: &Message) -> bool {
    record.dialog(leg).is_some_and(|dialog| tag_of(&dialog.remote) == success.to().tag)
}

/// Treats a redirect that may not be followed as a failure of the target that sent it.
pub(crate) fn not_forwarded(cx: &mut Scope<'_>, cause: Cause, trigger: CallEvent) {
    let CallEvent::Response(LegId::Outbound(attempt), _, redirect) = &trigger else { return };
    let call = cx.record.call;
    let outcome = TransferOutcome::Rejected(cause);
    cx.out.event(Event::Transfer { call, kind: TransferKind::Forward, outcome });
    let failure =
        BranchFailure { attempt: *attempt, status: 480, response: redirect.bytes().clone() };
    branch_failed(cx, failure, trigger);
}

/// Proposes dialing the forward that the engine has routed. If the call has changed since it asked,
/// the failure is handled again.
pub(crate) fn on_forward_routed(
    cx: &mut Scope<'_>,
    unreached: Unreached,
    party: Result<Dial, Cause>,
) {
    let Unreached { step, fallback, trigger, .. } = unreached;
    match party {
        _ if cx.record.step != step => cx.push(trigger),
        Ok(party) => dial(cx, party, DialReason::Forward(trigger)),
        Err(cause) => skip_forward(cx, fallback, cause, trigger),
    }
}

/// Goes on to the forward after one that routing or a limit has rejected. The caller does not learn
/// why, because the cause concerns the number's owner.
pub(crate) fn skip_forward(
    cx: &mut Scope<'_>,
    fallback: Fallback,
    cause: Cause,
    trigger: CallEvent,
) {
    let outcome = TransferOutcome::Rejected(cause);
    cx.out.event(Event::Transfer { call: cx.record.call, kind: TransferKind::Forward, outcome });
    let next = Fallback { index: fallback.index.saturating_add(1), ..fallback };
    // A target that is only slow keeps its chance.
    if fallback::request(cx, &trigger, next) || fallback.cancels {
        return;
    }
    let attempt = fallback::failed_target(&trigger).unwrap_or(cx.record.attempt);
    let failure = Fail::new(attempt, HangupBy::Switch, EndReason::NotForwarded.cause(480));
    fail(cx, failure, Some(trigger));
}

/// Returns what to propose after a limit has rejected a change for its first target: the same for the
/// targets after it, if there are any.
pub(crate) fn skip_full_target(cx: &Scope<'_>, rejected: CallChange) -> Option<CallChange> {
    let record = cx.record;
    if let CallChange::Attempt(full) = rejected {
        // The rejected change did not add its new targets, so the index stays the same.
        let index =
            if full.targets.is_empty() { record.round_from(full.index).end } else { full.index };
        let next = Attempt { index, targets: Vec::new(), renewed: None, ..*full };
        (usize::from(index) < record.targets.len()).then(|| CallChange::Attempt(Box::new(next)))
    } else if let CallChange::Dial(mut party) = rejected {
        party.targets =
            party.targets.into_iter().skip(1).skip_while(|target| target.parallel).collect();
        (!party.targets.is_empty()).then_some(CallChange::Dial(party))
    } else if let CallChange::BranchFailed(mut failed) = rejected {
        let full = failed.retry.take()?;
        failed.retry = spare_targets(cx, failed.attempt, Some(&full)).into_iter().next();
        let has_others = record.pending().any(|other| other != failed.attempt);
        (has_others || failed.retry.is_some()).then_some(CallChange::BranchFailed(failed))
    } else {
        None
    }
}

/// Gives up a party whose last target is at its concurrent call limit.
pub(crate) fn on_all_full(cx: &mut Scope<'_>, trigger: Option<CallEvent>) {
    let record = cx.record;
    let cause = EndReason::TrunkFull.cause(UNAVAILABLE);
    if record.is_dialing() {
        fail(cx, Fail::new(record.attempt, HangupBy::Switch, cause), trigger);
    } else {
        cx.out.event(Event::NotReplaced { call: record.call, cause });
    }
}

/// Returns a copy of a target with credentials (401, 407), a longer session interval (422) or another
/// SDP offer, if the failure asks for that and we can comply.
fn retry(cx: &Scope<'_>, attempt: u16, failure: &Message) -> Option<Target> {
    let view = cx.view(LegId::Outbound(attempt));
    let targets = &cx.record.targets;
    let target = view.target.filter(|_| targets.len() < limits::MAX_TARGETS)?;
    if BAD_OFFER.contains(&status_of(failure)) {
        let again = || Target { is_reoffered: true, parallel: false, ..target.clone() };
        return cx.planner(cx.record)?.may_reoffer(attempt).then(again);
    }
    let fields = if failure.status() == Some(422) {
        session_timer::longer(target, failure)?
    } else {
        let is_same = |other: &&Target| {
            (other.party, &other.trunk, other.flow, &other.uri)
                == (target.party, &target.trunk, target.flow, &target.uri)
        };
        let before = digest::credentials_in(target);
        let field = view.authorize(&cx.env.routing, failure, &target.uri, before);
        let field = field.filter(|_| targets.iter().filter(is_same).count() <= MAX_CHALLENGES)?;
        target
            .fields
            .iter()
            .filter(|field| !digest::is_credentials(field))
            .cloned()
            .chain([field])
            .collect()
    };
    Some(Target { fields, parallel: false, ..target.clone() })
}

/// Handles the failure or timeout of a target: proposes the end of its leg, the next round, or the
/// end of dialing.
fn branch_failed(cx: &mut Scope<'_>, failure: BranchFailure, trigger: CallEvent) {
    let record = cx.record;
    let received =
        if let CallEvent::Response(.., response) = &trigger { response.status() } else { None };
    let trigger = Some(trigger);
    let BranchFailure { attempt, status, .. } = failure;
    let earlier = record.best.as_deref().filter(|best| rank(best) <= rank(&failure));
    if let Some(spare) = next_spare(cx, &failure, received) {
        // As in serial failover, only a device's failure can be the outcome.
        let best = (spare.user.is_some() && earlier.is_none() && status < 600).then_some(failure);
        let change = BranchFailed { attempt, best, retry: Some(spare), cancels: false };
        return end_branch(cx, change, trigger);
    }
    if record.pending().any(|other| other != attempt) {
        // A 6xx speaks for all devices of one party, but not for the other parties of a `Dial`.
        let is_partial = status >= 600 && record.has_rival_party(attempt);
        let best = (earlier.is_none() && record.cancel.is_none() && !is_partial).then_some(failure);
        let change = BranchFailed { attempt, best, retry: None, cancels: false };
        return end_branch(cx, change, trigger);
    }
    if let Some(cause) = record.cancel {
        return fail(cx, canceled(cause, record.attempt), trigger);
    }
    if record.targets.get(usize::from(attempt)).is_some_and(|target| target.is_lookup) {
        return lookup_failed(cx, attempt, received.is_some(), trigger);
    }
    let reached =
        [Some(&failure), record.best.as_deref()].map(|failure| device_reached(record, failure?));
    // One device that is busy speaks for its user, although the others are out of service.
    let is_out_of_service = is_unavailable(cx, &failure)
        && record.best.as_deref().is_none_or(|best| is_unavailable(cx, best));
    let best = earlier.cloned().unwrap_or(failure);
    let is_to_user = record
        .trunk_of(LegId::Outbound(attempt))
        .is_some_and(|trunk| trunk.as_str() == Target::USERS);
    let is_open = |index: &u16| {
        !record.is_given_up() && (is_out_of_service || !leaves_user(record, attempt, *index))
    };
    if let Some(index) = next_round(cx, received, is_to_user, &reached).filter(is_open) {
        let change = Attempt { best: is_to_user.then(|| Box::new(best)), ..Attempt::new(index) };
        return try_next(cx, change, trigger);
    }
    if is_out_of_service
        && trigger.as_ref().is_some_and(|failed| fallback::start(cx, failed, false))
    {
        return;
    }
    // The 3xx that created this call, reduced to its untried contacts.
    let contacts = record
        .admission
        .redirect
        .clone()
        .filter(|_| best.status < 600 && is_bridging(record) && record.transfers.is_none());
    let outcome = match contacts.and_then(|left| Message::parse(left).ok()) {
        Some(left) => {
            let cause = EndReason::NextContact.cause_with(status_of(&left), best.status);
            let disposition = Disposition::of_failure(best.status);
            let response = left.bytes().clone();
            Fail { disposition, response, ..Fail::new(best.attempt, HangupBy::Switch, cause) }
        }
        None => failed_with(cx, best),
    };
    fail(cx, outcome, trigger);
}

/// Returns the targets to which the party of a simultaneous `Dial` can fail over from the target at
/// `attempt`, or those that follow `skipped`.
fn spare_targets(cx: &Scope<'_>, attempt: u16, skipped: Option<&Target>) -> Vec<Target> {
    let record = cx.record;
    let party = record.charged_party(LegId::Outbound(attempt));
    let Some(party) = party.filter(|_| record.spare_targets() > 0) else { return Vec::new() };
    // The targets that already ring have the caller's own SDP, so the relay cannot start now.
    let is_usable = |target: &&Target| {
        record.media.is_some() || cx.env.media.is_none() || {
            let mut next = record.clone();
            let leg = LegId::Outbound(u16::try_from(next.targets.len()).unwrap_or(u16::MAX));
            next.targets.push((*target).clone());
            cx.planner(&next).is_none_or(|planner| !planner.is_needed_by_any([leg].into_iter()))
        }
    };
    let spare = skipped.map_or(party.spare.as_slice(), |target| party.spare_after(target));
    spare.iter().filter(is_usable).cloned().collect()
}

/// Returns the spare target that takes the place of the last pending target of its party.
fn next_spare(cx: &Scope<'_>, failure: &BranchFailure, received: Option<u16>) -> Option<Target> {
    let record = cx.record;
    let failed = record.target(LegId::Outbound(failure.attempt))?;
    let is_sibling = |other: u16| {
        other != failure.attempt
            && record.target(LegId::Outbound(other)).is_some_and(|to| to.party == failed.party)
    };
    if record.is_given_up() || record.pending().any(is_sibling) {
        return None;
    }
    let spare = spare_targets(cx, failure.attempt, None);
    let is_to_user = failed.trunk.as_str() == Target::USERS;
    let reached = [device_reached(record, failure)];
    let next = spare.get(next_target(cx, failed, &spare, received, is_to_user, &reached)?)?;
    let leaves_user = failed.user.is_some() && next.user != failed.user;
    (!leaves_user || is_unavailable(cx, failure)).then(|| next.clone())
}

/// Returns whether a failure shows that its target is out of service, and not that the callee is busy
/// or declines.
fn is_unavailable(cx: &Scope<'_>, failure: &BranchFailure) -> bool {
    let response = Message::parse(failure.response.clone()).ok();
    let trunk = cx.record.trunk_of(LegId::Outbound(failure.attempt));
    match response.and_then(|response| response.status()) {
        None | Some(401 | 407 | FLOW_FAILED) => true,
        Some(status) => {
            trunk.is_some_and(|trunk| cx.env.failover_statuses(trunk).contains(&status))
        }
    }
}

/// Returns whether going on to `next` leaves a user's devices for another target of the dialed number.
fn leaves_user(record: &CallRecord, failed: u16, next: u16) -> bool {
    let [failed, next] = [failed, next].map(|index| record.target(LegId::Outbound(index)));
    failed.zip(next).is_some_and(|(failed, next)| {
        failed.user.is_some()
            && next.user != failed.user
            && record.targets.first().is_some_and(|first| next.redirects <= first.redirects)
    })
}

/// Continues without the result of a portability lookup. Whatever the redirect server has sent, it
/// does not speak for the callee.
fn lookup_failed(
    cx: &mut Scope<'_>,
    attempt: u16,
    has_responded: bool,
    trigger: Option<CallEvent>,
) {
    let mut later = (0_u16..).zip(&cx.record.targets).skip(usize::from(attempt) + 1);
    match later.find(|(_, target)| !(has_responded && target.is_lookup)) {
        Some((index, _)) => {
            try_next(cx, Attempt::new(index), trigger);
        }
        None => {
            let cause = EndReason::LookupFailed.cause(UNAVAILABLE);
            fail(cx, Fail::new(attempt, HangupBy::Switch, cause), trigger);
        }
    }
}

/// An edge proxy has lost its flow to the device (RFC 5626 section 11.5).
pub(crate) const FLOW_FAILED: u16 = 430;

/// Identifies a registered device among a call's targets. Each redirect numbers its devices anew.
type Device = (u8, u8);

fn device_of(target: &Target) -> Option<Device> {
    Some((target.redirects, target.device?))
}

/// Returns the device that sent a failure, or `None` if only the flow to it failed.
fn device_reached(record: &CallRecord, failure: &BranchFailure) -> Option<Device> {
    let is_flow_failure = failure.response.is_empty()
        || matches!(failure.status, REQUEST_TIMEOUT | FLOW_FAILED | UNAVAILABLE);
    device_of(record.targets.get(usize::from(failure.attempt))?).filter(|_| !is_flow_failure)
}

/// Returns the index of the round to try after a failure, if any. See [`next_target`].
fn next_round(
    cx: &Scope<'_>,
    received: Option<u16>,
    is_to_user: bool,
    reached: &[Option<Device>],
) -> Option<u16> {
    let record = cx.record;
    let index = usize::from(record.round().end);
    let failed = record.targets.get(usize::from(record.attempt))?;
    let later = record.targets.get(index..)?;
    u16::try_from(index + next_target(cx, failed, later, received, is_to_user, reached)?).ok()
}

/// Returns the position among the `later` targets of the one to try after a failure, if any.
///
/// Trunks fail over only on `failover_statuses`, but a user's bindings are all tried (section 16.7).
/// `received` is the target's own status, or `None` if it timed out. The other flows of the `reached`
/// devices are skipped (RFC 5626 section 7).
fn next_target(
    cx: &Scope<'_>,
    failed: &Target,
    later: &[Target],
    received: Option<u16>,
    is_to_user: bool,
    reached: &[Option<Device>],
) -> Option<usize> {
    let targets = &cx.record.targets;
    let next = later.first()?;
    // The contacts of a 3xx are also tried in turn (section 8.1.3.4). A redirect that preceded the
    // admission of this call does not count.
    let is_contact = next.redirects > targets.first()?.redirects;
    let fails_over = match received {
        // Neither silence nor a problem with our credentials says anything about the callee.
        None | Some(401 | 407) => true,
        Some(..600) if is_to_user || is_contact => true,
        Some(status) => cx.env.failover_statuses(&failed.trunk).contains(&status),
    };
    if !fails_over {
        return None;
    }
    // Try another address of the same host name only after a timeout or 503 (RFC 3263 section 4.3).
    let allows_same_uri =
        is_to_user || matches!(received, None | Some(REQUEST_TIMEOUT | UNAVAILABLE));
    let is_worth_trying = |target: &Target| {
        (allows_same_uri || target.trunk != failed.trunk || target.uri != failed.uri)
            && !(received.is_some() && is_udp_fallback(failed, target))
            && (target.user != failed.user
                || device_of(target).is_none_or(|device| !reached.contains(&Some(device))))
    };
    later.iter().position(is_worth_trying)
}

/// Returns whether `udp` is the fallback for an INVITE that was tried over TCP because of its size.
fn is_udp_fallback(tcp: &Target, udp: &Target) -> bool {
    (tcp.flow.transport, udp.flow.transport) == (Transport::Tcp, Transport::Udp)
        && (&tcp.trunk, &tcp.uri, tcp.flow.peer) == (&udp.trunk, &udp.uri, udp.flow.peer)
}

/// Returns the peer's address if the target after this leg's is its UDP fallback.
pub(crate) fn udp_fallback(record: &CallRecord, leg: LegId) -> Option<SocketAddr> {
    let LegId::Outbound(attempt) = leg else { return None };
    let tried = record.target(leg)?;
    let next = record.targets.get(usize::from(attempt) + 1)?;
    is_udp_fallback(tried, next).then_some(tried.flow.peer)
}

/// Returns whether a response is a 300, 301 or 302 to an INVITE.
pub(crate) fn is_redirection(message: &Message) -> bool {
    matches!(message.status(), Some(300..=302)) && *message.method() == Method::Invite
}

/// Returns whether a call ended because a successor call follows its redirect.
pub(crate) fn is_superseded(record: &CallRecord) -> bool {
    let end = record.end.as_ref();
    end.is_some_and(|end| end.by == HangupBy::Switch && (300..=302).contains(&end.cause.status))
}

/// Proposes the end of a call that was admitted without targets.
pub(crate) fn reject(cx: &mut Scope<'_>) {
    let record = cx.record;
    let (cause, reason) = rejection_of(record);
    let call = rejected_record(record, reason, cause.status);
    cx.out.event(Event::CallRejected(Box::new(RejectedCall { has_cdr: true, ..call })));
    let flow = record.admission.flow;
    cx.out.event(Event::RequestRejected { reason, method: "INVITE", flow });
    fail(cx, Fail::new(0, HangupBy::Switch, cause), None);
}

/// Returns why a call was admitted without targets.
pub(crate) fn rejection_of(record: &CallRecord) -> (Cause, RejectReason) {
    let no_route = [EndReason::NoRate, EndReason::NumberUnassigned, EndReason::NumberLoop];
    match record.terms().and_then(|terms| terms.rejection.clone()) {
        Some(cause) if cause.reason == EndReason::HeadersTooLarge => (cause, RejectReason::TooLong),
        Some(cause) if no_route.contains(&cause.reason) => (cause, RejectReason::NoRoute),
        Some(cause) if cause.reason == EndReason::Unpriced => (cause, RejectReason::Unpriced),
        Some(cause) if cause.reason == EndReason::BalanceExhausted => {
            (cause, RejectReason::NoBalance)
        }
        Some(cause) if cause.reason == EndReason::DailyLimitReached => {
            (cause, RejectReason::DailyLimit)
        }
        Some(cause) if cause.reason == EndReason::Unprofitable => {
            (cause, RejectReason::Unprofitable)
        }
        Some(cause) if cause.reason == EndReason::NotVerified => (cause, RejectReason::NotVerified),
        Some(cause) if cause.reason == EndReason::CallerIdNotAllowed => {
            (cause, RejectReason::CallerId)
        }
        Some(cause) => (cause, RejectReason::Barred),
        None => (EndReason::NoRoute.cause(404), RejectReason::NoRoute),
    }
}

/// Builds the outcome of canceled dialing.
pub(crate) fn canceled(cause: CancelCause, attempt: u16) -> Fail {
    let (by, status, reason, disposition) = match cause {
        CancelCause::Caller => (HangupBy::Caller, 487, EndReason::Canceled, Disposition::Canceled),
        CancelCause::NoAnswer => {
            (HangupBy::Timer, REQUEST_TIMEOUT, EndReason::NoAnswer, Disposition::NoAnswer)
        }
        CancelCause::Admin => (HangupBy::Admin, 480, EndReason::AdminHangup, Disposition::Failed),
        CancelCause::AddressLost => {
            (HangupBy::Switch, UNAVAILABLE, EndReason::AddressLost, Disposition::Failed)
        }
        CancelCause::Redirected => {
            (HangupBy::Switch, 487, EndReason::Displaced, Disposition::Canceled)
        }
        CancelCause::Replaced => {
            (HangupBy::Switch, 487, EndReason::Replaced, Disposition::Canceled)
        }
    };
    Fail { disposition, ..Fail::new(attempt, by, reason.cause(status)) }
}

/// Builds the outcome of dialing from its best failure.
fn failed_with(cx: &Scope<'_>, failure: BranchFailure) -> Fail {
    let BranchFailure { attempt, status, response } = failure;
    let message = Message::parse(response.clone()).ok();
    let (by, mut cause) = match &message {
        Some(message) if message.status() == Some(status) => {
            let reason = EndReason::of_response(status);
            let text = reason_of(message).into();
            (HangupBy::Callee, Cause { reason, status: relayed_status(status), text })
        }
        Some(message) if matches!(message.status(), Some(300..=399 | 485)) => {
            (HangupBy::Callee, EndReason::NotForwarded.cause(status))
        }
        Some(_) => (HangupBy::Callee, EndReason::CredentialsRejected.cause(status)),
        // The target has sent nothing, so no response is stored.
        None => (HangupBy::Timer, trunk_outcome::cause_of_silence(cx, attempt, status)),
    };
    let received = message.as_ref().map_or(status, status_of);
    let trunk = cx.record.trunk_of(LegId::Outbound(attempt));
    let trunk = trunk.and_then(|name| cx.env.routing.trunk(name));
    let Some(&mapped) = trunk.and_then(|trunk| trunk.policy.status_map.get(&received)) else {
        let disposition = Disposition::of_failure(status);
        return Fail { disposition, response, ..Fail::new(attempt, by, cause) };
    };
    cause.status = mapped;
    if cause.reason.is_response() {
        cause.text = format!("{}, mapped from {received}", cause.text).into();
    }
    // The response is not relayed, because many callers would prefer its Q.850 cause to our status.
    let q850 = message.as_ref().and_then(q850_of);
    Fail { disposition: Disposition::of_failure(mapped), q850, ..Fail::new(attempt, by, cause) }
}

/// Ranks a failure, lowest first (RFC 3261 section 16.7, step 6): 6xx, then the lowest class.
/// Within a class, responses that let the caller retry come first, then the most specific. The
/// result does not depend on the order of arrival.
pub(crate) fn rank(failure: &BranchFailure) -> (u8, u8, u16) {
    let status = failure.status;
    let class = if status >= 600 { 0 } else { u8::try_from(status / 100).unwrap_or(u8::MAX) };
    let within = match status {
        401 | 407 | 415 | 420 | 484 => 0,
        486 => 1,
        408 | 480 | 481 | 487 | 503 => 3,
        _ => 2,
    };
    (class, within, failure.attempt)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn best_failure_is_6xx_then_lowest_class_then_most_specific() {
        let best_of =
            |statuses: &[u16]| {
                let failures = statuses.iter().zip(0_u16..).map(|(status, attempt)| {
                    BranchFailure { attempt, status: *status, response: Bytes::new() }
                });
                failures.min_by_key(rank).map(|best| best.status)
            };
        for (statuses, best) in [
            (&[486, 603, 302][..], 603),
            (&[503, 404], 404),
            (&[408, 486, 404], 486),
            (&[404, 480], 404),
            (&[404, 407], 407),
            (&[486, 302], 302),
            (&[503, 500], 500),
            (&[408, 480], 408),
        ] {
            assert_eq!(best_of(statuses), Some(best), "{statuses:?}");
        }
    }
}
