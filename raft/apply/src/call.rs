//! Validates and dispatches the commands for a call. It checks the slot, epoch, call, step and
//! phase, in that order.

use holdline_codec::{MAX_COMMAND_BYTES, MAX_RECORD_BYTES, encoded_len};
use holdline_limit::LimitState;
use holdline_model::audio::AudioState;
use holdline_model::limit::LimitRejection;
use holdline_model::{
    CallChange, CallCommand, CallRecord, CdrId, Controller, Dial, End, EndReason, LegId, LegRecord,
    NodeId, Phase, Rejection, Reply, ScriptChange, ScriptStep, SlotRecord, Target, limits, mutant,
};

use crate::admit::{dial_out_of_bounds, targets_out_of_bounds};
use crate::cdr::{self, CallEnding};
use crate::events::{ChildProgress, Events, Progress};
use crate::late::Settlement;
use crate::{Action, ApplyOutcome, LogPosition, admit, end, interim, media, ports, standalone};

/// The maximum size of the record of an active call. It leaves room for the change that ends it.
const MAX_ACTIVE_BYTES: usize = MAX_RECORD_BYTES - 2 * MAX_COMMAND_BYTES;

pub(crate) fn apply<S: LimitState>(
    state: &mut S,
    position: LogPosition,
    command: &CallCommand,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    let Some(slot) = state.slot(command.call.slot)? else {
        return Ok(Err(Rejection::UnknownSlot { slot: command.call.slot }));
    };
    if let Some(rejection) = stale(&slot, command) {
        return Ok(Err(rejection));
    }
    let record = state.call(command.call)?;
    if let CallChange::Admit(admission) = &command.change {
        return admit::apply(
            state,
            slot.owner,
            position,
            command,
            admission,
            record.as_ref(),
            actions,
        );
    }
    let Some(mut record) = record else {
        return Ok(Err(Rejection::UnknownCall { call: command.call }));
    };
    if let Some(outcome) = repeated_or_gap(&record, command) {
        return Ok(outcome);
    }
    if !is_possible(&record, &command.change) {
        return Ok(Err(Rejection::WrongPhase { call: command.call, phase: record.phase }));
    }
    if let Some(what) = out_of_bounds(&record, command) {
        return Ok(Err(Rejection::OutOfBounds { what: what.to_owned() }));
    }
    let command = &*ports::complete(state, &record, command)?;
    let before = Progress::before(state, &record, command)?;
    let mut children = ChildProgress::of(&record);
    record.advance(command);
    if matches!(command.change, CallChange::Fail(_) | CallChange::End(_)) {
        return end::apply(state, position, record, &slot, command, children, actions);
    }
    let charged = cdr::active_parties(&record);
    let ran_out_at = match charged.is_empty() {
        true => None,
        false => state.limits(|table| table.accounts().ran_out_at(&record, command.at))?,
    };
    let settlement = Settlement::before(&record, &command.change);
    let recordings = record.active_recordings().to_vec();
    let conferring = crate::conference::step_of(&record);
    let was_relayed = record.media.is_some();
    record.change(&command.change, command.at, CdrId::default());
    record.assert_consistent();
    // A carrier is hung up only after this commit, so a large record must not prevent it.
    let is_surplus = matches!(command.change, CallChange::Surplus(_));
    if !is_surplus && encoded_len(&record).is_none_or(|bytes| bytes > MAX_ACTIVE_BYTES) {
        return Ok(Err(Rejection::OutOfBounds { what: "size of the record".to_owned() }));
    }
    // If the new trunk is at one of its limits, nothing changes, and the proposer tries the
    // following target.
    if let Some(rejection) = check_dial(state, slot.owner, command, &record)? {
        return Ok(Ok(Reply::Limited(rejection)));
    }
    if matches!(command.change, CallChange::Interim) {
        let ending = CallEnding::of(command, &record, media::learned(state, &record)?);
        interim::put(state, position, &record, &slot, ending)?;
    }
    if !charged.is_empty() {
        let mut ending = CallEnding::of(command, &record, media::learned(state, &record)?);
        if let Some(loss) = lost_party(&command.change) {
            end::estimate(state, &record, &loss, &mut ending)?;
        }
        // The call would have ended with its money, had a commit or a takeover not delayed that.
        ending.at = ran_out_at.map_or(ending.at, |at| at.min(ending.at));
        children.ended = cdr::put_charged(state, position, &record, &slot, &charged, &ending)?;
    }
    settlement.apply(state, position, &mut record, &slot, command)?;
    let renews = matches!(command.change, CallChange::Reserve);
    if record.phase != Phase::Finished {
        state.limits(|table| {
            table.settle(&record, command.at);
            table.update_call(&record);
            table.accounts_mut().follow(&mut record, command.at, position.index, renews);
        })?;
    }
    record.trim_funds();
    let mut events = Events::new(position, actions);
    events.of_children(state, children, &record, command.at)?;
    events.changed(state, before, &record, command.at)?;
    crate::recording::follow_call(state, &mut events, &recordings, &record, command.at)?;
    crate::conference::follow_call(state, &mut events, conferring, &mut record, command.at)?;
    let reply = first_reply(&record, command);
    if was_relayed && record.media.is_none() {
        media::release(state, &record, actions)?;
    }
    standalone::put_call(state, record, actions)?;
    Ok(Ok(reply))
}

/// Returns the end of a script's party if a change drops it because it is gone.
fn lost_party(change: &CallChange) -> Option<End> {
    let CallChange::Script(change) = change else { return None };
    let ScriptChange::Dropped { by, cause } = &**change else { return None };
    let is_gone = matches!(cause.reason, EndReason::CalleeGone | EndReason::CallerGone);
    is_gone.then(|| End::new(*by, cause.clone()))
}

/// Checks the limits if a change dials a new target. `record` includes the change.
fn check_dial<S: LimitState>(
    state: &mut S,
    proposer: NodeId,
    command: &CallCommand,
    record: &CallRecord,
) -> Result<Option<LimitRejection>, S::Error> {
    let charge = if let CallChange::Dial(dial) = &command.change {
        let charge = dial.transfer.as_ref().and_then(|transfer| transfer.charge.as_ref());
        // To the limits, a rescue is a failover of the same call.
        charge.filter(|_| !dial.is_rescue())
    } else if matches!(command.change, CallChange::Attempt(_) | CallChange::Redial(_)) {
        None
    } else if let CallChange::BranchFailed(failed) = &command.change
        && failed.retry.is_some()
        && record.children().any(|(_, party)| party.has(LegId::Outbound(failed.attempt)))
    {
        let retry = record.round().end.saturating_sub(1);
        return state
            .limits(|table| table.dial_target(proposer, command.at, record, retry, false).err());
    } else {
        return Ok(None);
    };
    if let Some(charge) = charge
        && let Some(rejection) =
            crate::customer::disabled_trunk(state, &charge.trunk, &charge.demand)?
    {
        return Ok(Some(rejection));
    }
    state.limits(|table| table.dial(proposer, command.at, record, charge.is_some()).err())
}

fn stale(slot: &SlotRecord, command: &CallCommand) -> Option<Rejection> {
    (slot.epoch != command.epoch && !mutant::is("no-epoch-check")).then_some(
        Rejection::StaleEpoch {
            slot: slot.slot,
            proposed: command.epoch,
            current: slot.epoch,
            owner: slot.owner,
        },
    )
}

fn repeated_or_gap(record: &CallRecord, command: &CallCommand) -> Option<ApplyOutcome> {
    if command.step == record.step {
        return Some(Ok(first_reply(record, command)));
    }
    (command.step != record.step.next()).then_some(Err(Rejection::StepGap {
        call: record.call,
        committed: record.step,
        proposed: command.step,
    }))
}

/// Returns the reply that the last committed step received.
fn first_reply(record: &CallRecord, command: &CallCommand) -> Reply {
    match &record.end {
        Some(end) => Reply::Ended(end.cdr),
        None => Reply::from(admit::grant(record, command)),
    }
}

/// Returns whether a change is allowed in the state of a call.
fn is_possible(record: &CallRecord, change: &CallChange) -> bool {
    let is_active = record.phase != Phase::Finished;
    let is_established = matches!(record.phase, Phase::Answered | Phase::Confirmed);
    let is_bridged = record.phase == Phase::Inviting && record.controller == Controller::Bridge;
    let has_targets_ringing = record.pending().next().is_some() && !record.is_gathering();
    // A cancellation that is earlier in the log wins. A `Fail` then hangs up the target.
    let may_answer = has_targets_ringing && record.cancel.is_none();
    let may_replace = record.may_replace();
    let may_respond_alone = || record.is_caller_waiting() && record.own_audio().is_some();
    match change {
        CallChange::Admit(_) => false,
        CallChange::Dial(dial) if dial.forwarder().is_some() => {
            let forwarder = dial.forwarder().and_then(|leg| record.leg(leg)?.pending_target());
            may_answer && forwarder.is_some() && (is_bridged || is_established)
        }
        CallChange::Link(_) => may_replace,
        CallChange::Ordered(ordered) => {
            let is_transfer =
                matches!(ordered.order, holdline_model::program::Order::Transfer { .. });
            is_active && !is_transfer && record.check_order(&ordered.order).is_ok()
        }
        CallChange::Recording(_) => is_established,
        CallChange::Siprec(session) => is_established && session.leg.id.is_recorder(),
        CallChange::DigitSent(_) => record.pending_digits().next().is_some(),
        CallChange::Notify(notify) => record.is_notifying(notify.request.to),
        CallChange::Notified(_) => {
            is_active && record.referral().is_some_and(|referral| referral.notice.is_some())
        }
        CallChange::Left(leg) => is_established && record.may_leave(*leg),
        CallChange::Dial(dial) if dial.is_scripted() => {
            record.is_routing() && record.scripted_side() == Some(dial.side)
        }
        CallChange::Dial(dial) => may_replace && is_permitted(record, dial),
        CallChange::Script(change) => is_awaited(record, change),
        CallChange::Early(early) if early.attempt == Target::SWITCH => may_respond_alone(),
        CallChange::Answer(answer) if answer.callee.attempt == Target::SWITCH => {
            may_respond_alone() && record.program.is_some()
        }
        CallChange::Attempt(_) | CallChange::Early(_) | CallChange::BranchFailed(_) => {
            has_targets_ringing
        }
        CallChange::Woken(woken) => may_answer && record.asleep(woken.attempt).is_some(),
        CallChange::Cancel(_) => record.is_dialing(),
        CallChange::Answer(_) => may_answer && is_bridged,
        CallChange::Redial(_) => may_answer && is_bridged && record.may_redial(),
        CallChange::Accepted(_) => may_answer && !is_bridged,
        CallChange::Merged(_) | CallChange::Fail(_) => record.phase == Phase::Inviting,
        CallChange::DialFailed(_) => {
            (is_established && record.is_dialing()) || record.outlasts_dialing()
        }
        CallChange::AckSeen(_) => record.phase == Phase::Answered,
        CallChange::Surplus(surplus) => record.is_unbilled(surplus.answer),
        CallChange::Released => is_established || !record.unsettled().is_empty(),
        CallChange::End(_)
        | CallChange::Reinviting(_)
        | CallChange::Reinvited(_)
        | CallChange::ReinviteAcked { .. }
        | CallChange::Relocated(_)
        | CallChange::LocalRequest(_)
        | CallChange::Interim
        | CallChange::Verified(_)
        | CallChange::CseqAdvanced(_) => is_established,
        CallChange::Retargeted { leg, .. } => is_established && record.dialog(*leg).is_some(),
        CallChange::Offer(offer) => is_active && record.dialog(offer.request.to).is_some(),
        CallChange::OfferAnswered(answered) => {
            record.leg(answered.leg).and_then(LegRecord::offer).is_some()
        }
        CallChange::Updated(_)
        | CallChange::Pracked(_)
        | CallChange::Reserve
        | CallChange::Media => is_active,
    }
}

/// Returns `false` if a tenant's order is to replace an end that it may not replace.
fn is_permitted(record: &CallRecord, dial: &Dial) -> bool {
    let charge = dial.transfer.as_ref().and_then(|transfer| transfer.charge.as_ref());
    charge.is_none_or(|charge| {
        charge.order.is_none() || record.admission.may_order_transfer(&charge.tenant, dial.side)
    })
}

/// Returns whether the call's script waits for a change.
fn is_awaited(record: &CallRecord, change: &ScriptChange) -> bool {
    let Some(script) = record.script() else { return false };
    let step = &script.step;
    match change {
        ScriptChange::Fetched(_) => matches!(step, ScriptStep::Fetching { .. }),
        ScriptChange::Resumed => matches!(
            step,
            ScriptStep::Paused(_)
                | ScriptStep::Collecting(_)
                | ScriptStep::Recording { .. }
                | ScriptStep::Conferring { .. }
        ),
        ScriptChange::Heard { through, .. } => {
            script.audio.as_ref().is_some_and(|audio| audio.consumed < *through)
        }
        ScriptChange::Pressed { leg, cseq, .. } => {
            record.digit_source() == Some(*leg) && !script.has_info_digit(*leg, *cseq)
        }
        ScriptChange::AudioFailed(_) => step.audio_since().is_some(),
        ScriptChange::Skipped(_) => record.is_routing(),
        ScriptChange::Dropped { .. } => record.droppable_party().is_some(),
    }
}

fn script_out_of_bounds(script: &ScriptChange) -> Option<&'static str> {
    match script {
        ScriptChange::Fetched(Ok(document)) => {
            document.exceeded_limit().map(|_| "size of the script")
        }
        ScriptChange::Heard { events, .. } => {
            (events.len() > AudioState::MAX_EVENTS).then_some("number of audio events")
        }
        ScriptChange::Pressed { event, .. } => (*event > media::MAX_EVENT).then_some("digit"),
        ScriptChange::Fetched(Err(cause))
        | ScriptChange::AudioFailed(cause)
        | ScriptChange::Skipped(cause)
        | ScriptChange::Dropped { cause, .. } => {
            (cause.text.len() > limits::MAX_CAUSE_BYTES).then_some("length of a cause")
        }
        ScriptChange::Resumed => None,
    }
}

fn may_respond(record: &CallRecord, attempt: u16) -> bool {
    attempt == Target::SWITCH || record.is_pending(attempt)
}

/// Returns the part of a command that exceeds a limit or refers to nothing.
fn out_of_bounds(record: &CallRecord, command: &CallCommand) -> Option<&'static str> {
    let size =
        |bytes: &[u8]| (bytes.len() > limits::MAX_MESSAGE_BYTES).then_some("size of a message");
    let index = |is_valid: bool| (!is_valid).then_some("index of the target");
    if command.attempts.as_ref().is_some_and(|attempts| attempts.len() > limits::MAX_TARGETS) {
        return Some("number of attempts");
    }
    if let Some(what) = command.media.as_deref().and_then(media::out_of_bounds) {
        return Some(what);
    }
    if ports::is_foreign(record.media.as_deref(), command) {
        return Some("media port");
    }
    match &command.change {
        CallChange::Dial(dial) => dial_out_of_bounds(usize::from(record.round().end), dial),
        CallChange::Script(script) => script_out_of_bounds(script),
        CallChange::Link(link) => {
            size(&link.offer).or(index(record.spare_targets() > 0 && !link.target.parallel))
        }
        CallChange::Attempt(attempt) => {
            let at = usize::from(attempt.index);
            let known = record.targets.len();
            index(
                attempt.index >= record.round().end
                    && at <= known
                    && at < known + attempt.targets.len(),
            )
            .or_else(|| targets_out_of_bounds(known, &attempt.targets))
            .or_else(|| targets_out_of_bounds(0, std::slice::from_ref(attempt.renewed.as_deref()?)))
            .or_else(|| size(&attempt.best.as_ref()?.response))
        }
        CallChange::Redial(targets) => {
            index(targets.first().is_some_and(|target| !target.parallel))
                .or_else(|| targets_out_of_bounds(usize::from(record.round().end), targets))
        }
        CallChange::Woken(woken) => index(record.is_pending(woken.attempt)),
        CallChange::Early(early) => {
            let sent = record.leg(LegId::Inbound).map_or(0, |leg| leg.reliable().count());
            let is_full = early.rseq.is_some() && sent >= limits::MAX_RELIABLE;
            size(&early.response)
                .or(size(&early.ringing))
                .or(index(may_respond(record, early.attempt)))
                .or(is_full.then_some("number of reliable provisional responses"))
        }
        CallChange::BranchFailed(failed) => {
            let has_others = record.pending().any(|other| other != failed.attempt);
            index(record.is_pending(failed.attempt) && (has_others || failed.retry.is_some()))
                .or_else(|| {
                    let retry = std::slice::from_ref(failed.retry.as_ref()?);
                    targets_out_of_bounds(record.targets.len(), retry)
                })
                .or_else(|| size(&failed.best.as_ref()?.response))
        }
        CallChange::Answer(answer) => {
            size(&answer.callee.response).or(index(may_respond(record, answer.callee.attempt)))
        }
        CallChange::Accepted(accepted) => {
            size(&accepted.response).or(index(record.is_pending(accepted.attempt)))
        }
        CallChange::Fail(fail) | CallChange::DialFailed(fail) => {
            let is_known = usize::from(fail.attempt) < record.targets.len().max(1);
            let may_have_answered = fail.late_answer.is_none() || record.is_pending(fail.attempt);
            size(&fail.response).or(index(is_known && may_have_answered))
        }
        CallChange::AckSeen(ack) | CallChange::ReinviteAcked { ack, .. } => size(ack),
        CallChange::Reinviting(reinvite) => size(&reinvite.request),
        CallChange::Reinvited(reinvited) => {
            size(&reinvited.reinvite.request).or(size(&reinvited.response))
        }
        CallChange::Updated(updated) => updated.sdp.iter().find_map(|sdp| size(sdp)),
        CallChange::Pracked(pracked) => pracked.sdp.iter().find_map(|sdp| size(sdp)),
        CallChange::Offer(offer) => size(&offer.sdp),
        CallChange::OfferAnswered(answered) => size(&answered.sdp),
        CallChange::Admit(_)
        | CallChange::Cancel(_)
        | CallChange::End(_)
        | CallChange::Retargeted { .. }
        | CallChange::CseqAdvanced(_)
        | CallChange::Released
        | CallChange::Surplus(_)
        | CallChange::LocalRequest(_)
        | CallChange::Merged(_)
        | CallChange::Notify(_)
        | CallChange::Notified(_)
        | CallChange::Left(_)
        | CallChange::Relocated(_)
        | CallChange::Reserve
        | CallChange::Media
        | CallChange::Ordered(_)
        | CallChange::DigitSent(_)
        | CallChange::Siprec(_)
        | CallChange::Recording(_)
        | CallChange::Interim
        | CallChange::Verified(_) => None,
    }
}
