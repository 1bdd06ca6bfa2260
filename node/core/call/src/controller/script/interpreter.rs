//! Runs the script of a programmed call (ADR 19).
//!
//! The record says what the script waits for ([`ScriptStep`]). This handler does whatever ends that
//! wait: it asks the application, has the engine route a party, hangs up a party, or ends the call.
//! `dialer`, `bridge` and `join` connect the parties, as they do in any call.
//!
//! Invariant: a request is sent only after the commit that numbers it, and its response has no effect
//! before it is committed. A successor therefore repeats the request, but never a verb.

use std::time::Duration;

use holdline_leg::RequestKind;
use holdline_model::audio::{AudioEvent, PlaybackId};
use holdline_model::program::{CallError, Document};
use holdline_model::{
    CallChange, CallRecord, CancelCause, Cause, Dial, Disposition, EndReason, Fail, HangupBy,
    LegId, Millis, Phase, Script, ScriptChange, ScriptEnd, ScriptStep, Side, Step,
};
use holdline_sip::message::{Message, Method, ReceivedRequest};
use serde::{Deserialize, Serialize};

use super::audio::AudioWatch;
use crate::controller::dialog::liveness::Liveness;
use crate::controller::dialog::{hangup, relay};
use crate::controller::scope::{CallEvent, DialReason, Scope, Then};
use crate::controller::setup::bridge::Bridge;
use crate::controller::setup::{outcome, party};
use crate::{DropReason, Event, Output};

/// The time that a request gets beyond the deadlines of its endpoint and its fallback. After that,
/// its result counts as lost.
const FETCH_MARGIN: Duration = Duration::from_secs(2);

const TEMPORARILY_UNAVAILABLE: u16 = 480;
const DECLINE: u16 = 603;

/// The unreplicated state of a script.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Interpreter {
    /// The number of the request that this owner has sent, and when it is given up.
    fetching: Option<(u16, Millis)>,
    /// The engine is routing the next party.
    is_routing: bool,
    /// The next step waits until this time, because its tenant is over its quota.
    paced_until: Option<Millis>,
    /// Set once a verb needs audio.
    audio: Option<Box<AudioWatch>>,
}

impl Interpreter {
    /// Notes that the call was not served until `until`, so that no verb times out because of that.
    pub(crate) fn note_outage(&mut self, until: Millis) {
        self.audio.iter_mut().for_each(|audio| audio.note_outage(until));
    }

    /// Continues the script of a previous owner.
    pub(crate) fn recover(&mut self, record: &CallRecord, now: Millis) {
        if record.script().is_some_and(uses_audio) {
            self.audio.get_or_insert_default().note_outage(now);
        }
    }

    pub(crate) fn next_deadline(&self, record: &CallRecord) -> Option<Millis> {
        let script = record.script().filter(|_| record.cancel.is_none())?;
        let audio = self.audio.as_ref().and_then(|audio| audio.next_deadline());
        audio.into_iter().chain(self.step_deadline(record, script)).min()
    }

    fn step_deadline(&self, record: &CallRecord, script: &Script) -> Option<Millis> {
        match script.step {
            ScriptStep::Fetching { .. } => {
                self.fetching.filter(|(number, _)| *number == script.fetches).map(|(_, by)| by)
            }
            ScriptStep::Paused(until) => self.paced_until.max(Some(until)),
            ScriptStep::Routing(_) => self.paced_until,
            ScriptStep::Connected { .. } => record.droppable_party().and(script.time_limit_at()),
            ScriptStep::Pending
            | ScriptStep::Dialing(_)
            | ScriptStep::Ending(_)
            | ScriptStep::AwaitingAudio(_)
            | ScriptStep::Playing { .. }
            | ScriptStep::Collecting(_)
            | ScriptStep::Streaming { .. }
            | ScriptStep::Recording { .. }
            | ScriptStep::Conferring { .. }
            | ScriptStep::Sending(_) => None,
        }
    }

    /// Proposes the next step of the script. Returns `false` if it has to wait.
    pub(crate) fn act(&mut self, cx: &mut Scope<'_>, liveness: &mut Liveness) -> bool {
        let record = cx.record;
        let Some(script) = record.script().filter(|_| record.cancel.is_none()) else {
            return false;
        };
        if !uses_audio(script) {
            self.audio = None;
        } else if self.audio.get_or_insert_default().act(cx, script) {
            return true;
        }
        self.paced_until.take_if(|at| *at <= cx.now);
        let is_due = self.step_deadline(record, script).is_some_and(|at| at <= cx.now);
        let is_next = match script.step {
            ScriptStep::Routing(_) => record.is_routing() && !self.is_routing,
            ScriptStep::Paused(_) => is_due,
            ScriptStep::Pending
            | ScriptStep::Fetching { .. }
            | ScriptStep::Dialing(_)
            | ScriptStep::Connected { .. }
            | ScriptStep::Ending(_)
            | ScriptStep::AwaitingAudio(_)
            | ScriptStep::Playing { .. }
            | ScriptStep::Collecting(_)
            | ScriptStep::Streaming { .. }
            | ScriptStep::Recording { .. }
            | ScriptStep::Conferring { .. }
            | ScriptStep::Sending(_) => false,
        };
        if is_next {
            self.paced_until = self.paced_until.or_else(|| cx.over_quota_until(None));
            if self.paced_until.is_some() {
                return false;
            }
        }
        match &script.step {
            ScriptStep::Pending => return displace(cx),
            ScriptStep::Fetching { .. } if is_due => {
                on_fetched(cx, script.fetches, Err("no response in time".to_owned()));
            }
            ScriptStep::Fetching { .. } => {
                self.fetch(cx);
                return false;
            }
            ScriptStep::Routing(_) => {
                if record.is_routing() && !std::mem::replace(&mut self.is_routing, true) {
                    cx.out.scripted = Some(record.call);
                }
                return false;
            }
            ScriptStep::Paused(_) if is_due => propose(cx, ScriptChange::Resumed, Then::Nothing),
            ScriptStep::Connected { .. } if is_due => {
                let by = HangupBy::Timer;
                let cause = EndReason::TimeLimit.cause(200);
                match script.outlasts_party() {
                    true => propose(
                        cx,
                        ScriptChange::Dropped { by, cause },
                        Then::DropParty { bye: None },
                    ),
                    false => hangup::end(cx, liveness, by, cause, None),
                }
            }
            ScriptStep::Ending(end) if script.screening.is_some() => drop_screened(cx, end),
            ScriptStep::Ending(end) => finish(cx, liveness, script, end),
            ScriptStep::Dialing(_)
            | ScriptStep::Paused(_)
            | ScriptStep::Connected { .. }
            | ScriptStep::AwaitingAudio(_)
            | ScriptStep::Playing { .. }
            | ScriptStep::Collecting(_)
            | ScriptStep::Streaming { .. }
            | ScriptStep::Recording { .. }
            | ScriptStep::Conferring { .. }
            | ScriptStep::Sending(_) => return false,
        }
        true
    }

    /// Sends the request that the script waits for, unless this owner has done so.
    pub(crate) fn fetch(&mut self, cx: &mut Scope<'_>) {
        let record = cx.record;
        let Some(program) = record.program.as_deref() else { return };
        let number = program.script.fetches;
        if self.fetching.is_some_and(|(sent, _)| sent == number) {
            return;
        }
        let Some(fetch) = program.fetch(record.call, record.answer.is_some()) else { return };
        let fetch = record.with_child(fetch, record.screened());
        let timeout = fetch.application.timeout;
        self.fetching = Some((number, cx.now + timeout + timeout + FETCH_MARGIN));
        cx.out.outputs.push_back(Output::Fetch(Box::new(fetch)));
    }

    /// Proposes dialing or skipping the party that the engine has routed when the call was at `step`.
    /// If the call has changed since, the party is routed again.
    pub(crate) fn on_routed(
        &mut self,
        cx: &mut Scope<'_>,
        step: Step,
        party: Result<Dial, CallError>,
    ) {
        let record = cx.record;
        self.is_routing = false;
        let Some(script) = record.script().filter(|_| record.step == step) else { return };
        let mut party = match party {
            Ok(party) => party,
            Err(CallError::Unroutable(cause) | CallError::Limited { cause, .. }) => {
                return skip(cx, &cause);
            }
            Err(CallError::CallerId(text)) => {
                return skip(cx, &EndReason::CallerIdNotAllowed.cause_with(403, text));
            }
            Err(error) => return skip(cx, &EndReason::NotAdmitted.cause_with(503, error)),
        };
        if record.phase == Phase::Inviting {
            party.answer_by = party.answer_by.min(script.answer_by);
        }
        // A shared round cannot wait for a lookup, so the party is dialed as if that had failed.
        party.targets.retain(|target| !(target.is_lookup && script.is_simultaneous()));
        if party.targets.is_empty() {
            skip(cx, &EndReason::LookupFailed.cause(503));
        } else if record.spare_targets() == 0 {
            skip(cx, &outcome::too_many_targets());
        } else {
            party::dial(cx, party, DialReason::Script);
        }
    }
}

/// Returns whether a script has used audio, or is about to.
pub(crate) const fn uses_audio(script: &Script) -> bool {
    script.audio.is_some() || script.step.audio_since().is_some()
}

fn propose(cx: &mut Scope<'_>, change: ScriptChange, then: Then) {
    cx.propose(CallChange::Script(Box::new(change)), then);
}

/// Proposes the result of a request, unless the script no longer waits for it.
pub(crate) fn on_fetched(cx: &mut Scope<'_>, number: u16, result: Result<Document, String>) {
    let is_awaited = |script: &Script| {
        matches!(script.step, ScriptStep::Fetching { .. }) && script.fetches == number
    };
    if !cx.record.script().is_some_and(is_awaited) || cx.has_expired() {
        return;
    }
    if cx.is_finished() {
        // No verb can run any more. The commit keeps a successor from repeating the request.
        let change = CallChange::Script(Box::new(ScriptChange::Fetched(Ok(Document::default()))));
        return cx.propose_with(change, None, Then::Nothing);
    }
    if cx.record.cancel.is_some() {
        return;
    }
    let checked = result.and_then(|document| match document.exceeded_limit() {
        Some(rejection) => Err(rejection.to_string()),
        None => Ok(document),
    });
    let change = ScriptChange::Fetched(checked.map_err(|why| Script::failure_of(&why)));
    propose(cx, change, Then::Nothing);
}

/// Proposes that the party that was to be dialed next is skipped.
pub(crate) fn skip(cx: &mut Scope<'_>, why: &Cause) {
    let Some((party, _)) = cx.record.script().and_then(Script::next_party) else { return };
    let cause = EndReason::NotDialed.cause_with(why.status, format!("{}: {}", party.to, why.text));
    propose(cx, ScriptChange::Skipped(Script::bounded(&cause)), Then::DialGathered);
}

/// Proposes that the current verb fails, because the audio that it needs cannot be set up.
pub(crate) fn fail_audio(cx: &mut Scope<'_>, cause: &Cause) {
    propose(cx, ScriptChange::AudioFailed(Script::bounded(cause)), Then::Nothing);
}

/// Reports the failure in a committed change, if it has one.
pub(crate) fn report(cx: &mut Scope<'_>, change: &ScriptChange) {
    let (reason, cause) = match change {
        ScriptChange::Fetched(Err(cause)) => ("application_failed", cause.clone()),
        ScriptChange::Skipped(cause) => ("not_dialed", cause.clone()),
        ScriptChange::AudioFailed(cause) => ("audio_failed", cause.clone()),
        ScriptChange::Heard { events, .. } => return report_events(cx, events),
        ScriptChange::Pressed { .. } => return,
        ScriptChange::Fetched(Ok(_)) | ScriptChange::Resumed | ScriptChange::Dropped { .. } => {
            return;
        }
    };
    cx.out.event(Event::ScriptFailed { call: cx.record.call, reason, cause });
}

fn report_events(cx: &mut Scope<'_>, events: &[AudioEvent]) {
    for event in events {
        let reason = match event {
            AudioEvent::PlaybackEnded { id: PlaybackId::Script(_), cause: Some(cause) } => {
                format!("a sound was not played: {cause}")
            }
            AudioEvent::StreamEnded { cause: Some(cause), .. } => {
                format!("a stream failed: {cause}")
            }
            AudioEvent::Heard { words: Err(cause), .. } => {
                format!("speech was not recognized: {cause}")
            }
            AudioEvent::ConferenceLeft { cause: Some(cause), .. } => {
                format!("the conference was not joined: {cause}")
            }
            AudioEvent::Pressed(_)
            | AudioEvent::PlaybackEnded { .. }
            | AudioEvent::SpeechBegan { .. }
            | AudioEvent::Heard { .. }
            | AudioEvent::RecordingFailed { .. }
            | AudioEvent::ConferenceLeft { .. }
            | AudioEvent::StreamEnded { .. } => continue,
        };
        let cause = Script::failure_of(&reason);
        cx.out.event(Event::ScriptFailed { call: cx.record.call, reason: "audio_failed", cause });
    }
}

/// Reports a call that has ended because its script needed too many requests or steps.
pub(crate) fn report_end(cx: &mut Scope<'_>) {
    if let Some(Script { step: ScriptStep::Ending(ScriptEnd::Failed(cause)), .. }) =
        cx.record.script()
        && [Script::too_many_requests(), Script::too_many_steps()].contains(cause)
    {
        let call = cx.record.call;
        let cause = cause.clone();
        cx.out.event(Event::ScriptFailed { call, reason: "too_many_requests", cause });
    }
}

/// Returns the end of a leg if it is the script's party, and the script continues without it.
fn outlasted_side(record: &CallRecord, leg: LegId) -> Option<Side> {
    let continues = |script: &Script| script.outlasts_party() || script.step == ScriptStep::Pending;
    let side = record.scripted_side().filter(|side| record.end_leg(*side) == Some(leg));
    side.filter(|_| record.script().is_some_and(continues))
}

/// Handles a 481 or 408 to a relayed re-INVITE or UPDATE from a party that the script outlasts. The
/// anchor would end its own dialog on that response, so it is told to retry. Returns `false` for any
/// other response.
pub(crate) fn intercept_loss(
    cx: &mut Scope<'_>,
    leg: LegId,
    kind: RequestKind,
    response: &Message,
) -> bool {
    let (RequestKind::Relayed(cseq), Some(status @ (481 | 408))) = (kind, response.status()) else {
        return false;
    };
    let is_lost = matches!(response.method(), Method::Invite | Method::Update)
        && outlasted_side(cx.record, leg).is_some()
        && relay::fail(cx, leg, cseq);
    if is_lost {
        cx.push(CallEvent::Gone(leg, status));
    }
    is_lost
}

/// Drops a party that has lost its dialog or has stopped responding, if the script outlasts it.
/// Returns `false` if the whole call is to end.
pub(crate) fn on_gone(
    cx: &mut Scope<'_>,
    liveness: &mut Liveness,
    leg: LegId,
    status: u16,
) -> bool {
    let side = outlasted_side(cx.record, leg).filter(|_| cx.record.droppable_party().is_some());
    // Silence may be that of both ends.
    let Some(side) = side.filter(|side| status == 481 || liveness.is_up(side.other())) else {
        return false;
    };
    // As at the end of a call, only a 481 after an outage dates the party's CDR back.
    if (status != 481 || liveness.is_up(side)) && liveness.confirm_survival(cx) {
        cx.push(CallEvent::Gone(leg, status));
        return true;
    }
    liveness.stop_verifying(side);
    let reason = if side == Side::Caller { EndReason::CallerGone } else { EndReason::CalleeGone };
    let change = ScriptChange::Dropped { by: HangupBy::Switch, cause: reason.cause(status) };
    propose(cx, change, Then::DropParty { bye: None });
    true
}

/// Handles the BYE of a party that the script outlasts. Returns any other BYE.
pub(crate) fn on_bye(
    cx: &mut Scope<'_>,
    bridge: &Bridge,
    leg: LegId,
    bye: ReceivedRequest,
) -> Option<ReceivedRequest> {
    let record = cx.record;
    let Some(side) = outlasted_side(record, leg) else { return Some(bye) };
    if record.droppable_party().is_some() {
        let (by, reason) = match side {
            Side::Caller => (HangupBy::Caller, EndReason::CallerHangup),
            Side::Callee => (HangupBy::Callee, EndReason::CalleeHangup),
        };
        let change = ScriptChange::Dropped { by, cause: reason.cause(200) };
        propose(cx, change, Then::DropParty { bye: Some((leg, bye)) });
    } else if let Some(ack) = bridge.lazy_change(record) {
        cx.propose(ack, Then::Confirm { ack: None });
        cx.push(CallEvent::Request(leg, bye));
    } else if record.phase == Phase::Answered && !bye.flow.transport.is_reliable() {
        // The caller's ACK is about to arrive, and the BYE is retransmitted.
        cx.out.dropped(DropReason::Waiting);
    } else {
        return Some(bye);
    }
    None
}

/// Removes the party that keeps a new script from starting. Returns `false` if that has to wait.
fn displace(cx: &mut Scope<'_>) -> bool {
    let record = cx.record;
    if record.droppable_party().is_some() {
        let cause = EndReason::Displaced.cause(200);
        let change = ScriptChange::Dropped { by: HangupBy::Switch, cause };
        propose(cx, change, Then::DropParty { bye: None });
        return true;
    }
    // An API call that is being dialed has no anchor yet.
    let is_dialing = record.is_dialing() && (record.answer.is_some() || !record.is_placed());
    if is_dialing {
        outcome::cancel(cx, CancelCause::Redirected, None);
    }
    is_dialing
}

/// Proposes that the party whose own script has hung up or failed is not connected.
fn drop_screened(cx: &mut Scope<'_>, end: &ScriptEnd) {
    let (cause, disposition) = match end {
        ScriptEnd::Finished => (EndReason::ScriptRejected.cause(DECLINE), Disposition::NoAnswer),
        ScriptEnd::Rejected(status) => {
            (EndReason::ScriptRejected.cause(*status), Disposition::Busy)
        }
        ScriptEnd::Failed(cause) => (cause.clone(), Disposition::Failed),
    };
    let fail = Fail::new(cx.record.attempt, HangupBy::Switch, cause);
    outcome::fail(cx, Fail { disposition, ..fail }, None);
}

/// Proposes the end of a call whose script has ended.
fn finish(cx: &mut Scope<'_>, liveness: &mut Liveness, script: &Script, end: &ScriptEnd) {
    let record = cx.record;
    // The call's own CDR may be that of a caller who must not see what another tenant's script did.
    let is_own =
        record.program.as_ref().is_some_and(|program| program.tenant == record.admission.tenant);
    let shown =
        |cause: Cause| if is_own { cause } else { EndReason::ScriptEnded.cause(cause.status) };
    if record.phase != Phase::Inviting {
        let cause = match (end, &script.failure) {
            (ScriptEnd::Failed(cause), _) => cause.clone(),
            (_, Some(failure)) => EndReason::NotConnected.cause_with(200, &failure.cause.text),
            (_, None) => EndReason::ScriptEnded.cause(200),
        };
        return hangup::end(cx, liveness, HangupBy::Switch, shown(cause), None);
    }
    let (by, mut cause, disposition) = match (end, &script.failure) {
        (ScriptEnd::Failed(cause), _) => (HangupBy::Switch, cause.clone(), Disposition::Failed),
        (ScriptEnd::Rejected(status), _) => {
            (HangupBy::Switch, EndReason::ScriptRejected.cause(*status), Disposition::Busy)
        }
        (ScriptEnd::Finished, Some(failure)) => {
            (failure.by, failure.cause.clone(), failure.disposition)
        }
        (ScriptEnd::Finished, None) => {
            let cause = EndReason::ScriptEnded.cause(TEMPORARILY_UNAVAILABLE);
            (HangupBy::Switch, cause, Disposition::NoAnswer)
        }
    };
    // The contacts of a party's redirect are not kept, so the caller could not follow it.
    if cause.status < 400 {
        cause.status = TEMPORARILY_UNAVAILABLE;
    }
    outcome::fail(cx, Fail { disposition, ..Fail::new(record.attempt, by, shown(cause)) }, None);
}
