//! Decides which target is tried after one has failed, is slow or is full (RFC 3261 section 16.7).
//!
//! A 6xx stops the search, unless its trunk is configured to fail over on it.

use std::net::SocketAddr;

use holdline_leg::reply::status_of;
use holdline_model::{
    Attempt, BranchFailed, BranchFailure, CallChange, CallRecord, Cause, Disposition, EndReason,
    Fail, HangupBy, LegId, Millis, Target, TransferKind, Transport,
};
use holdline_sip::message::Message;

use super::fallback;
use super::outcome::{
    REQUEST_TIMEOUT, UNAVAILABLE, canceled, end_branch, fail, failed_with, rank, try_next,
};
use crate::controller::scope::{CallEvent, Scope, is_bridging};
use crate::{Event, TransferOutcome};

/// An edge proxy has lost its flow to the device (RFC 5626 section 11.5).
pub(crate) const FLOW_FAILED: u16 = 430;

/// How long a successor waits after resending an INVITE before it enforces the limit on post-dial
/// delay. Ringing is committed lazily, so the target must get the chance to repeat it.
const PROGRESS_GRACE_MS: u64 = 2_000;

/// Identifies a registered device among a call's targets. Each redirect numbers its devices anew.
type Device = (u8, u8);

/// Handles the failure or timeout of a target: proposes the end of its leg, the next round, or the
/// end of dialing.
pub(super) fn branch_failed(cx: &mut Scope<'_>, failure: BranchFailure, trigger: CallEvent) {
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

/// Returns when a trunk exceeds its limit on post-dial delay, if another target could take the call.
/// A successor continues from the committed timings.
pub(super) fn progress_deadline(
    cx: &Scope<'_>,
    attempt: u16,
    resend_at: Option<Millis>,
) -> Option<Millis> {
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
pub(super) fn may_be_too_slow(cx: &Scope<'_>, attempt: u16) -> bool {
    let record = cx.record;
    record.trunk_of(LegId::Outbound(attempt)).is_some_and(|trunk| trunk.as_str() != Target::USERS)
        && record.round().len() <= 1
        && (round_after_slow(cx, attempt).is_some() || fallback::is_left(record))
}

/// Returns the round to try after a trunk that does not ring in time.
pub(super) fn round_after_slow(cx: &Scope<'_>, attempt: u16) -> Option<u16> {
    let record = cx.record;
    let end = cx.record.round().end;
    let slow = record.target(LegId::Outbound(attempt))?;
    let mut later = record.targets.iter().zip(0_u16..).skip(end.into());
    later.find(|(target, _)| !is_udp_fallback(slow, target)).map(|(_, index)| index)
}

/// Returns the targets to which the party of a simultaneous `Dial` can fail over from the target at
/// `attempt`, or those that follow `skipped`.
pub(super) fn spare_targets(cx: &Scope<'_>, attempt: u16, skipped: Option<&Target>) -> Vec<Target> {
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
