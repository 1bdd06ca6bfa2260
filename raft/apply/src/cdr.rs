//! Builds the CDRs of a call: its own, one for each party that another party pays for, one for each
//! side charge, and one for each surplus answer.
//!
//! Invariant: the cost covers the carrier's leg from its 2xx to its BYE, whatever the tenant pays.

use std::ops::Range;

use holdline_limit::LimitState;
use holdline_model::balance::Reservation;
use holdline_model::media::{CdrMedia, MediaState};
use holdline_model::{
    Aor, CallChange, CallCommand, CallRecord, Cause, Cdr, CdrDetails, CdrId, CdrProgram,
    ChargedParty, Dismissal, Disposition, EndReason, Epoch, HangupBy, LegId, Millis, Money,
    OwnerSpan, Rating, RouteDecision, ScriptChange, Side, SideCharge, SlotRecord, Surplus, Target,
    TransferKind, TrunkAttempt, TrunkAttempts, limits,
};

use crate::LogPosition;
use crate::events::Outcome;

/// The details of an end that go into a CDR.
pub(crate) struct CallEnding {
    /// The time until which the tenant pays.
    pub(crate) at: Millis,
    /// The time until which a carrier charges, unless its leg is `hung_up`.
    pub(crate) released_at: Millis,
    /// The leg whose BYE has ended the call, and when that arrived.
    hung_up: Option<(LegId, Millis)>,
    /// See [`CdrDetails::silent_ms`].
    pub(crate) silent_ms: Option<u64>,
    pub(crate) cause: Cause,
    /// Whether `at` was dated back to an outage, or to a gap in the service.
    pub(crate) is_estimated: bool,
    by: HangupBy,
    disposition: Disposition,
    q850: Option<u8>,
    is_ack_missing: bool,
    /// The leg that answered after dialing had been canceled.
    late: Option<LegId>,
    /// The leg whose failure this is, if it is one. Other parties may have rung together with it.
    failed: Option<LegId>,
    /// What the media relay has learned about the call.
    pub(crate) learned: Option<MediaState>,
    /// The audio codec of each relayed leg. The record loses them when the call ends.
    codecs: Vec<(LegId, String)>,
}

impl CallEnding {
    /// Returns how a command ends the call, or a party that leaves it.
    #[expect(clippy::wildcard_enum_match_arm, reason = "other changes end only a transferor's leg")]
    pub(crate) fn of(
        command: &CallCommand,
        record: &CallRecord,
        learned: Option<MediaState>,
    ) -> Self {
        let transferred =
            || (HangupBy::Switch, EndReason::Transferred.cause(200), Disposition::Answered, None);
        let (by, cause, disposition, q850) = match &command.change {
            CallChange::End(end) => (end.by, end.cause.clone(), Disposition::Answered, end.q850),
            CallChange::Fail(fail) | CallChange::DialFailed(fail) => {
                (fail.by, fail.cause.clone(), fail.disposition, fail.q850)
            }
            CallChange::Dial(dial) if dial.fallback().is_some() => {
                (HangupBy::Switch, EndReason::Unreachable.cause(408), Disposition::Failed, None)
            }
            CallChange::Dial(dial) => {
                let charge = dial.transfer.as_ref().and_then(|transfer| transfer.charge.as_ref());
                let cause = EndReason::Redirected
                    .cause_with(302, charge.map_or("", |charge| &charge.demand.called));
                (HangupBy::Switch, cause, Disposition::Failed, None)
            }
            CallChange::BranchFailed(_) => {
                (HangupBy::Timer, EndReason::NoResponse.cause(408), Disposition::NoAnswer, None)
            }
            CallChange::Script(script) => match &**script {
                ScriptChange::Dropped { by, cause } => {
                    (*by, cause.clone(), Disposition::Answered, None)
                }
                _ => transferred(),
            },
            CallChange::OfferAnswered(_)
                if record.last_rescue().is_some_and(|party| party.is_active) =>
            {
                (HangupBy::Switch, EndReason::CalleeGone.cause(408), Disposition::Answered, None)
            }
            CallChange::Interim => {
                (HangupBy::Switch, EndReason::StillActive.cause(200), Disposition::Answered, None)
            }
            _ => transferred(),
        };
        let is_ack_missing = matches!(&command.change, CallChange::End(end) if end.is_ack_missing);
        let late = command.change.late_answer().map(|answer| LegId::Outbound(answer.attempt));
        let failed = match &command.change {
            CallChange::Fail(fail) | CallChange::DialFailed(fail)
                if fail.by == HangupBy::Callee =>
            {
                Some(LegId::Outbound(fail.attempt))
            }
            _ => None,
        };
        // A BYE can arrive before a queued 2xx is handled, but a call does not end before its answer.
        let parties = record.charged().iter().filter_map(|party| party.answer.map(|(_, at)| at));
        let answered = parties.chain(record.answer.as_ref().map(|answer| answer.at)).max();
        let earliest = answered.map_or(command.at, |at| at.plus_ms(1));
        let at = command.arrived().max(earliest).min(command.at);
        // Any other change that a BYE causes ends only the leg on which it arrived.
        let (released_at, hung_up) = match &command.change {
            CallChange::End(end) => (command.at, end.hung_up.map(|(leg, _)| (leg, at))),
            _ => (at, None),
        };
        let priced_until = command.closing.priced_until.map_or(at, |until| until.max(earliest));
        Self {
            at: at.min(priced_until),
            released_at,
            hung_up,
            silent_ms: None,
            cause,
            is_estimated: priced_until < at,
            by,
            disposition,
            q850,
            is_ack_missing,
            late,
            failed,
            learned,
            codecs: audio_codecs(record),
        }
    }

    /// Returns when the first BYE on a leg arrived, or was due to be sent.
    fn end_of(&self, leg: LegId) -> Millis {
        self.hung_up.filter(|(by, _)| *by == leg).map_or(self.released_at, |(_, at)| at)
    }

    /// Returns the codec and the quality of the audio from two legs, if the call is relayed.
    fn media(&self, record: &CallRecord, legs: [Option<LegId>; 2]) -> Option<Box<CdrMedia>> {
        record.media.as_ref()?;
        let quality = |leg: Option<LegId>| self.learned.as_ref()?.quality_of(leg?);
        let [caller, callee] = legs.map(|leg| quality(leg).unwrap_or_default());
        let [caller_codec, callee_codec] = legs.map(|leg| {
            self.codecs.iter().find(|(id, _)| Some(*id) == leg).map(|(_, name)| name.clone())
        });
        Some(Box::new(CdrMedia { caller, callee, caller_codec, callee_codec }))
    }
}

fn audio_codecs(record: &CallRecord) -> Vec<(LegId, String)> {
    let dialogs = record.media.iter().flat_map(|media| &media.negotiations);
    let confirmed = dialogs.filter(|state| state.dialog.fork.is_none());
    let named = confirmed.filter_map(|state| Some((state.dialog.leg, state.audio_codec()?.name())));
    named.filter(|(_, name)| !name.is_empty()).collect()
}

/// Builds the CDR of the call itself. It describes the callee that the caller reached, even if that
/// has passed the call on.
pub(crate) fn compose(
    position: LogPosition,
    record: &CallRecord,
    slot: &SlotRecord,
    ending: &CallEnding,
) -> Cdr {
    let admission = &record.admission;
    // Of several branches, the one that answered too late is the one that a carrier bills.
    let late = ending.late.filter(|_| record.answer.is_none() && record.charged().is_empty());
    let late = match record.dismissal() {
        Some(Dismissal::AnsweredLate(leg, at)) => Some((leg, at)),
        Some(Dismissal::After(_)) => None,
        None => late.map(|leg| (leg, ending.released_at)),
    };
    let callee = late.map(|(leg, _)| leg).or(record.billed_callee());
    // The caller may have transferred the call since. A call that the switch originated has no
    // inbound leg.
    let has_inbound =
        ending.learned.as_ref().and_then(|learned| learned.quality_of(LegId::Inbound)).is_some();
    let caller = if has_inbound { Some(LegId::Inbound) } else { record.end_leg(Side::Caller) };
    let answered_at = record.answer.as_ref().map(|answer| answer.at);
    let utc_offset = admission.utc_offset;
    let started_at = utc_offset.to_utc(admission.at);
    let duration_ms = answered_at.map_or(0, |answered| ending.at.since(answered));
    let decision = record.terms().map(|terms| &terms.decision);
    let is_own =
        |attempt: &&TrunkAttempt| record.charged_party(LegId::Outbound(attempt.target)).is_none();
    let rating = match late {
        Some((leg, at)) => {
            let period = arrival(record, leg, at)..at;
            late_rating(
                record,
                leg,
                decision,
                period,
                record.pays_for_late_answer(ending.by, Some(ending.cause.reason)),
            )
        }
        None => own_rating(record, decision, duration_ms, ending),
    };
    Cdr {
        id: CdrId { index: position.index, position: position.position },
        call: record.call,
        tenant: record.tenant().clone(),
        trunk_in: admission.trunk.clone(),
        trunk_out: callee.and_then(|leg| record.trunk_of(leg)).cloned(),
        from: admission.from.clone(),
        to: admission.to.clone(),
        caller_call_id: admission.call_id.clone(),
        callee_call_id: call_id(record, callee),
        started_at,
        admitted_at: started_at.plus_ms(admission.permit.late_ms),
        answered_at: answered_at.map(|at| utc_offset.to_utc(at)),
        ended_at: utc_offset.to_utc(ending.at),
        utc_offset,
        duration_ms,
        disposition: ending.disposition,
        cause: ending.cause.clone(),
        hangup_by: ending.by,
        takeovers: takeovers(slot, record.admit_epoch),
        relocation: record.relocation(),
        owners: owners_since(record, slot, record.admit_epoch),
        decision: record.terms().map(holdline_model::CallTerms::decision_for_owner),
        pop: admission.demand.pop.clone(),
        attempts: record.attempts.iter().filter(is_own).cloned().collect(),
        details: CdrDetails {
            user: record.user_of(LegId::Inbound),
            caller_address: Some(admission.flow.peer),
            diverted_by: admission.presentation.diverted_by.as_deref().map(str::to_owned),
            q850: ending.q850,
            is_end_estimated: ending.is_estimated,
            silent_ms: ending.silent_ms,
            media: ending.media(record, [caller, callee]),
            program: record.program.as_deref().map(|program| Box::new(program.into())),
            ..CdrDetails::of_callee(record, callee)
        },
        rating: Rating { is_ack_missing: ending.is_ack_missing, ..rating },
    }
}

/// Builds the CDR of a surplus answer, from that of the call or party for which its target was dialed.
pub(crate) fn of_surplus(
    position: LogPosition,
    record: &CallRecord,
    slot: &SlotRecord,
    command: &CallCommand,
    surplus: Surplus,
    is_paid: bool,
) -> Cdr {
    let leg = LegId::Outbound(surplus.answer.attempt);
    let ending = CallEnding::of(command, record, None);
    let call = compose(position, record, slot, &ending);
    let cdr = match record.charged_party(leg) {
        Some(party) => of_party(call, record, slot, party, &ending),
        None => call,
    };
    let period = command.arrived()..command.at;
    let rating = late_rating(record, leg, cdr.decision.as_ref(), period, is_paid);
    let cause = match surplus.is_abandoned {
        true => EndReason::Abandoned.cause(487),
        false => EndReason::SurplusAnswer.cause(200),
    };
    let CdrDetails { user, caller_address, diverted_by, program, .. } = cdr.details;
    Cdr {
        trunk_out: record.trunk_of(leg).cloned(),
        callee_call_id: call_id(record, Some(leg)),
        answered_at: None,
        ended_at: cdr.utc_offset.to_utc(command.at),
        duration_ms: 0,
        disposition: Disposition::Canceled,
        cause,
        hangup_by: HangupBy::Switch,
        attempts: TrunkAttempts::default(),
        details: CdrDetails {
            kind: Some(TransferKind::Surplus),
            user,
            caller_address,
            diverted_by,
            program,
            ..CdrDetails::of_callee(record, Some(leg))
        },
        rating,
        ..cdr
    }
}

/// Bills nothing for an attempt that its caller had left because of our failure, unless the tenant has
/// used up its waivers. The caller pays for its next attempt. The cost stays, because the carrier bills
/// this one too.
pub(crate) fn waive_if_abandoned<S: LimitState>(
    state: &mut S,
    mut cdr: Cdr,
) -> Result<Cdr, S::Error> {
    if cdr.cause.reason == EndReason::Abandoned
        && state.limits(|table| table.accounts_mut().waive(&cdr))?
    {
        cdr.duration_ms = 0;
        cdr.rating.billed_seconds = cdr.rating.billed_seconds.and(Some(0));
        cdr.rating.price = cdr.rating.price.and(Some(Money::ZERO));
    }
    Ok(cdr)
}

/// Returns the reservation that the CDR of a payer releases. One that is held for an unsettled target
/// stays.
pub(crate) fn spent_reservation(record: &CallRecord, payer: Option<u16>) -> Option<&Reservation> {
    record.reservation(payer).filter(|_| !record.is_unsettled(payer))
}

/// Writes a CDR. Every CDR passes through here, exactly once. Its price is charged to the tenant, for
/// which the call may have `reserved` money.
pub(crate) fn put<S: LimitState>(
    state: &mut S,
    mut cdr: Cdr,
    reserved: Option<&Reservation>,
) -> Result<(), S::Error> {
    state.limits(|table| table.accounts_mut().charge(&mut cdr, reserved))?;
    cdr.normalize();
    cdr.bound();
    state.put_cdr(&cdr)
}

/// Returns the positions in [`CallRecord::charged`] of the parties that have no CDR yet.
pub(crate) fn active_parties(record: &CallRecord) -> Vec<usize> {
    let parties = record.charged().iter().enumerate();
    parties.filter_map(|(at, party)| party.is_active.then_some(at)).collect()
}

/// Writes the CDRs of the parties that were `active` before a change and no longer are. Returns the
/// outcomes of the child calls among them.
pub(crate) fn put_charged<S: LimitState>(
    state: &mut S,
    position: LogPosition,
    record: &CallRecord,
    slot: &SlotRecord,
    active: &[usize],
    ending: &CallEnding,
) -> Result<Vec<(u8, Outcome)>, S::Error> {
    let mut outcomes = Vec::new();
    let parties = active.iter().filter_map(|at| record.charged().get(*at));
    let ended = parties.filter(|party| !party.is_active);
    for (party, cdr) in ended.clone().zip(of_parties(position, record, slot, ended, ending)) {
        let cdr = waive_if_abandoned(state, cdr)?;
        crate::events::add_price(state, &cdr)?;
        outcomes.extend(party.child.as_ref().map(|child| (child.number, Outcome::of(&cdr))));
        put(state, cdr, spent_reservation(record, Some(party.tried.start)))?;
    }
    Ok(outcomes)
}

/// Builds the CDRs of charged parties. Their IDs continue above the positions that the commands of
/// the entry can have.
pub(crate) fn of_parties<'a>(
    position: LogPosition,
    record: &'a CallRecord,
    slot: &'a SlotRecord,
    parties: impl Iterator<Item = &'a ChargedParty>,
    ending: &'a CallEnding,
) -> impl Iterator<Item = Cdr> {
    let offsets = (0_u32..).step_by(limits::MAX_BATCH_COMMANDS).skip(1);
    parties.zip(offsets).map(move |(party, offset)| {
        let position = LogPosition { position: position.position + offset, ..position };
        let mut cdr =
            of_party(compose(position, record, slot, ending), record, slot, party, ending);
        if party.answer.is_none() && ending.failed.is_none_or(|leg| !party.has(leg)) {
            own_failure(&mut cdr, record, party, ending);
        }
        let anchor = record.scripted_side().map_or(Side::Caller, Side::other);
        let other = record.opposite(party.leg()).or(record.end_leg(anchor));
        cdr.details.media = ending.media(record, [other, Some(party.leg())]);
        cdr
    })
}

/// Writes the CDRs of the side charges of a call that ends. `own` is the call's, before any waiver.
pub(crate) fn put_side_charges<S: LimitState>(
    state: &mut S,
    record: &CallRecord,
    own: &Cdr,
    ending: &CallEnding,
) -> Result<(), S::Error> {
    for (charge, cdr) in record.side_charges().iter().zip(of_side_charges(record, own, ending)) {
        let cdr = waive_if_abandoned(state, cdr)?;
        crate::events::add_price(state, &cdr)?;
        put(state, cdr, record.reservation(charge.party()))?;
    }
    Ok(())
}

/// Builds the CDRs of the side charges from the call's `own`. Their IDs continue above those that
/// [`of_parties`] can give.
pub(crate) fn of_side_charges<'a>(
    record: &'a CallRecord,
    own: &'a Cdr,
    ending: &'a CallEnding,
) -> impl Iterator<Item = Cdr> {
    let offsets = (0_u32..).step_by(limits::MAX_BATCH_COMMANDS).skip(1 + limits::MAX_TARGETS);
    record.side_charges().iter().zip(offsets).map(move |(charge, offset)| {
        let id = CdrId { position: own.id.position + offset, ..own.id };
        Cdr { id, ..of_side_charge(record, own, charge, ending) }
    })
}

/// Describes only the inbound leg. A caller must not learn where its call was forwarded to.
fn of_side_charge(record: &CallRecord, own: &Cdr, charge: &SideCharge, ending: &CallEnding) -> Cdr {
    let is_inbound = charge.kind == TransferKind::Inbound;
    let decision = RouteDecision {
        version: own.decision.as_ref().map_or(0, |decision| decision.version),
        has_foreign_caller: is_inbound,
        hides_caller: is_inbound && record.admission.presentation.is_withheld,
        pricing: charge.pricing.clone(),
        currency: charge.currency,
        ..RouteDecision::default()
    };
    let until = own.utc_offset.to_utc(ending.end_of(LegId::Inbound));
    let period = own.answered_at.filter(|_| charge.cost.is_some()).map(|at| at..until.max(at));
    let paid_ms = own.answered_at.map_or(0, |_| own.duration_ms.max(1));
    Cdr {
        tenant: charge.tenant.clone(),
        trunk_out: None,
        to: format!("tel:{}", charge.number),
        callee_call_id: String::new(),
        attempts: TrunkAttempts::default(),
        details: CdrDetails {
            kind: Some(charge.kind),
            user: own.details.user.clone(),
            caller_address: own.details.caller_address,
            q850: own.details.q850,
            is_end_estimated: own.details.is_end_estimated,
            silent_ms: own.details.silent_ms,
            ..CdrDetails::default()
        },
        rating: Rating::new(Some(&decision), paid_ms, charge.cost.clone(), period),
        decision: Some(decision),
        ..own.clone()
    }
}

/// Gives a party that rang together with others its own outcome, instead of that of the `Dial`.
fn own_failure(cdr: &mut Cdr, record: &CallRecord, party: &ChargedParty, ending: &CallEnding) {
    let is_shared = record
        .targets
        .get(usize::from(party.tried.end))
        .is_some_and(|target| target.parallel)
        || record.targets.get(usize::from(party.tried.start)).is_some_and(|target| target.parallel);
    // A 487 only confirms our CANCEL.
    let is_last =
        |attempt: &&TrunkAttempt| party.retries.last().is_none_or(|last| attempt.target == *last);
    let statuses = cdr.attempts.iter().filter(is_last).filter_map(|attempt| attempt.status);
    let status = statuses.filter(|status| *status >= 400 && *status != 487).max();
    let is_unreachable =
        cdr.attempts.last().is_some_and(|last| last.end_reason == Some(EndReason::Unreachable));
    (cdr.hangup_by, cdr.disposition, cdr.cause) = match status {
        _ if !is_shared => return,
        Some(status) => {
            let text = format!("rejected with {status}").into();
            let cause = Cause { reason: EndReason::of_response(status), status, text };
            (HangupBy::Callee, Disposition::of_failure(status), cause)
        }
        None if is_unreachable => {
            (HangupBy::Timer, Disposition::NoAnswer, EndReason::Unreachable.cause(408))
        }
        None if ending.failed.is_none() && cdr.cause.reason != EndReason::Unreachable => return,
        None => (HangupBy::Timer, Disposition::NoAnswer, EndReason::NoResponse.cause(408)),
    };
}

/// Turns the CDR of a call into that of a charged party.
fn of_party(
    call: Cdr,
    record: &CallRecord,
    slot: &SlotRecord,
    party: &ChargedParty,
    ending: &CallEnding,
) -> Cdr {
    let charge = party.charge.clone();
    let late = ending.late.filter(|leg| party.answer.is_none() && party.has(*leg));
    let leg = late.unwrap_or(party.leg());
    let started_at = call.utc_offset.to_utc(party.started_at);
    let answered_at = party.answer.map(|(_, at)| call.utc_offset.to_utc(at));
    let ended_at = call.ended_at.max(answered_at.unwrap_or(started_at));
    let duration_ms = answered_at.map_or(0, |answered| ended_at.since(answered));
    let (disposition, cause) = match (answered_at, call.disposition) {
        (Some(_), _) => (Disposition::Answered, call.cause.clone()),
        // The call has ended while the party was ringing.
        (None, Disposition::Answered) => (Disposition::Canceled, EndReason::Canceled.cause(487)),
        (None, disposition) => (disposition, call.cause.clone()),
    };
    // The party is the callee of this CDR, whichever end of the call it has taken.
    let hangup_by = match (call.hangup_by, record.side_of(leg)) {
        (HangupBy::Caller, Some(Side::Caller)) => HangupBy::Callee,
        (HangupBy::Callee, Some(Side::Caller)) => HangupBy::Caller,
        (HangupBy::Callee, None) if record.end.is_some() && record.answer.is_some() => {
            HangupBy::Caller
        }
        (by, _) => by,
    };
    let decision = charge.decision.as_ref();
    let until = ending.end_of(leg);
    let period = |at: Millis| arrival(record, leg, at)..until.max(at);
    let rating = match (late, party.answer) {
        (Some(_), _) => {
            let is_paid = record.pays_for_late_answer(ending.by, Some(ending.cause.reason));
            late_rating(record, leg, decision, period(until), is_paid)
        }
        (None, Some((_, at))) => {
            rate(record, Some(leg), decision, duration_ms.max(1), Some(period(at)))
        }
        (None, None) => rate(record, Some(leg), decision, 0, None),
    };
    let late_ms = u32::try_from(party.started_at.since(record.admission.at)).unwrap_or(u32::MAX);
    // A script or an API request may present a user, who has not placed the call.
    let is_programmed = charge.kind == TransferKind::Dial || charge.order.is_some();
    let is_by_user =
        charge.trunk.as_str() == Target::USERS && !is_programmed && charge.fallback.is_none();
    let attempts =
        record.attempts.iter().filter(|attempt| party.has(LegId::Outbound(attempt.target)));
    let attempts = attempts.map(|attempt| TrunkAttempt {
        sent_ms: attempt.sent_ms.saturating_sub(late_ms),
        rang_ms: attempt.rang_ms.map(|ms| ms.saturating_sub(late_ms)),
        over_ms: attempt.over_ms.map(|ms| ms.saturating_sub(late_ms)),
        ..attempt.clone()
    });
    Cdr {
        details: CdrDetails {
            kind: Some(charge.kind),
            user: Aor::in_uri(&charge.from).filter(|_| is_by_user),
            caller_address: Some(charge.source),
            diverted_by: (!party.is_rescue()).then(|| charge.from.clone()),
            q850: call.details.q850,
            is_end_estimated: call.details.is_end_estimated && answered_at.is_some(),
            silent_ms: call.details.silent_ms.filter(|_| answered_at.is_some()),
            program: (call.details.program).filter(|program| program.tenant == charge.tenant).map(
                |program| {
                    let child = party.child.as_deref();
                    Box::new(CdrProgram {
                        child: child.map(|child| child.number),
                        from: child.map(|child| child.from.clone()).unwrap_or_default(),
                        to: child.map(|child| child.to.clone()).unwrap_or_default(),
                        ..*program
                    })
                },
            ),
            ..CdrDetails::of_callee(record, Some(leg))
        },
        tenant: charge.tenant,
        trunk_in: charge.trunk,
        trunk_out: record.trunk_of(leg).cloned(),
        from: charge.from,
        to: charge.to,
        caller_call_id: charge.call_id,
        callee_call_id: call_id(record, Some(leg)),
        started_at,
        admitted_at: started_at,
        answered_at,
        ended_at,
        duration_ms,
        rating,
        disposition,
        cause,
        hangup_by,
        takeovers: takeovers(slot, party.epoch),
        owners: owners_since(record, slot, party.epoch),
        decision: charge.decision,
        attempts: attempts.collect(),
        ..call
    }
}

/// Rates the call's own CDR, which shows `duration_ms`. An answered call pays at least its minimum.
fn own_rating(
    record: &CallRecord,
    decision: Option<&RouteDecision>,
    duration_ms: u64,
    ending: &CallEnding,
) -> Rating {
    // A callee that has forwarded the call never answered it.
    let has_forwarded =
        record.charged().first().is_some_and(|party| party.charge.kind == TransferKind::Forward);
    let callee = record.billed_callee().filter(|_| !has_forwarded);
    let Some(answer) = &record.answer else { return rate(record, callee, decision, 0, None) };
    let most_ms = record.dismissal().map_or(u64::MAX, Dismissal::rated_ms);
    let left_at = record.transfers.as_ref().and_then(|transfers| transfers.callee_left_at);
    let period =
        callee.map(|leg| arrival(record, leg, answer.at)..left_at.unwrap_or(ending.end_of(leg)));
    rate(record, callee, decision, duration_ms.max(1).min(most_ms), period)
}

/// Rates an answer that was hung up at once. The tenant pays the minimum or nothing.
fn late_rating(
    record: &CallRecord,
    leg: LegId,
    decision: Option<&RouteDecision>,
    period: Range<Millis>,
    is_paid: bool,
) -> Rating {
    let rating = rate(record, Some(leg), decision, u64::from(is_paid), Some(period));
    Rating { is_answered_late: true, ..rating }
}

/// Rates a CDR for which the tenant pays `paid_ms`. `period` is the time from the callee's 2xx to
/// the BYE on its leg, on the cluster clock.
fn rate(
    record: &CallRecord,
    callee: Option<LegId>,
    decision: Option<&RouteDecision>,
    paid_ms: u64,
    period: Option<Range<Millis>>,
) -> Rating {
    let cost_rate = callee.and_then(|leg| record.target(leg)?.cost.clone());
    let utc_offset = record.admission.utc_offset;
    let period =
        period.map(|period| utc_offset.to_utc(period.start)..utc_offset.to_utc(period.end));
    Rating::new(decision, paid_ms, cost_rate, period)
}

/// Returns when the first 2xx of a leg arrived, which was proposed `at`. The carrier already charges
/// while it waits in a queue or for a DNS query.
fn arrival(record: &CallRecord, leg: LegId, at: Millis) -> Millis {
    let is_answer = |attempt: &&TrunkAttempt| {
        LegId::Outbound(attempt.target) == leg && matches!(attempt.status, Some(200..=299))
    };
    let over_ms = record.attempts.iter().find(is_answer).and_then(|attempt| attempt.over_ms);
    over_ms.map_or(at, |ms| record.admission.at.plus_ms(ms.into()).min(at))
}

fn call_id(record: &CallRecord, callee: Option<LegId>) -> String {
    let target = callee.and_then(|leg| record.target(leg));
    record.identifiers().call_id(target.map_or(Target::CALLEE, |target| target.party))
}

/// Returns the slot's owners since the admission. If the slot's history is too short, the oldest
/// are missing, but [`takeovers`] still counts them.
fn owners_since(record: &CallRecord, slot: &SlotRecord, admitted: Epoch) -> Vec<OwnerSpan> {
    let spans = slot.history.iter().filter(|span| span.epoch >= admitted);
    let utc_offset = record.admission.utc_offset;
    spans.map(|span| OwnerSpan { since: utc_offset.to_utc(span.since), ..*span }).collect()
}

/// Counts the epoch changes since the admission. Failures, drains, failbacks and restarts all
/// count.
fn takeovers(slot: &SlotRecord, admitted: Epoch) -> u32 {
    u32::try_from(slot.epoch.0.saturating_sub(admitted.0)).unwrap_or(u32::MAX)
}
