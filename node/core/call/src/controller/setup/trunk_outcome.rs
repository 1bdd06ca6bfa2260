//! Reports the outcome of each attempt for trunk health, and records its timing for post-dial delay
//! (RFC 6076 section 4.3) and statistics.
//!
//! The timings travel with the next proposal, and a new owner continues from the committed ones. It
//! reports no latency, because it does not know when the INVITE was first sent.

use holdline_leg::reply::status_of;
use holdline_model::hash::fnv1a;
use holdline_model::{CallRecord, Cause, EndReason, LegId, Millis, Name, Target, TrunkAttempt};
use holdline_routing::{CallOutcome, InviteOutcome, Trunk};
use holdline_sip::header::retry_after;
use holdline_sip::message::Message;

use crate::Event;
use crate::controller::scope::Scope;
use crate::identity::caller_id::without_parameters;
use crate::transfer::link;

/// A target that takes longer to ring is slow. This is the mean post-selection delay that ITU-T E.721
/// allows for international calls.
const RINGS_WITHIN_MS: u32 = 8_000;

/// Tracks which reports have been made for one attempt.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TrunkReport {
    /// When this owner sent the INVITE.
    since: Option<Millis>,
    /// The latency of the first response has been reported.
    is_latency_reported: bool,
    /// Success or failure has been reported.
    is_outcome_reported: bool,
}

/// Records that a target was sent its INVITE. `since` is `None` if a previous owner sent it; the
/// earliest possible time is then assumed.
pub(crate) fn attempt_sent(cx: &mut Scope<'_>, target: u16, since: Option<Millis>) -> TrunkReport {
    let record = cx.record;
    let known = &mut cx.agenda.attempts;
    let trunk = record.trunk_of(LegId::Outbound(target)).cloned().unwrap_or_default();
    if since.is_some() {
        cx.env.trunks.attempted(&trunk);
    }
    // A link always answers at once, which would distort the statistics.
    let is_link = record.target(LegId::Outbound(target)).is_some_and(link::is_link);
    if !is_link && known.iter().all(|attempt| attempt.target != target) {
        let released = record.admission.at.plus_ms(record.admission.permit.hold_ms);
        let last_over =
            known.iter().filter_map(|attempt| attempt.over_ms).max().filter(|_| since.is_none());
        let sent_ms = last_over.unwrap_or_else(|| age_ms(record, since.unwrap_or(released)));
        known.push(TrunkAttempt { target, trunk, sent_ms, ..TrunkAttempt::default() });
    }
    TrunkReport { since, ..TrunkReport::default() }
}

/// Records that the INVITE to a target caused an ICMP error, or that its connection failed.
pub(crate) fn note_unreachable(cx: &mut Scope<'_>, leg: LegId) {
    let mut silent = cx.agenda.attempts.iter_mut().filter(|attempt| is_silent(attempt));
    if let Some(attempt) = silent.find(|attempt| LegId::Outbound(attempt.target) == leg) {
        attempt.end_reason = Some(EndReason::Unreachable);
    }
}

/// Returns the cause of a target's failure for which it has sent no response.
pub(crate) fn cause_of_silence(cx: &Scope<'_>, target: u16, status: u16) -> Cause {
    let attempt = cx.agenda.attempts.iter().find(|attempt| attempt.target == target);
    let reason = match attempt.and_then(|attempt| attempt.end_reason) {
        Some(EndReason::Unreachable) => EndReason::Unreachable,
        None if cx.record.asleep(target).is_some() => EndReason::NotWoken,
        Some(_) | None => EndReason::NoResponse,
    };
    reason.cause(status)
}

/// Attributes the cancellation of a call to its current targets if none of them has rung.
pub(crate) fn blame_if_not_ringing(cx: &Scope<'_>, cause: Cause) -> Cause {
    let record = cx.record;
    let round = record.round();
    let current = || cx.agenda.attempts.iter().filter(|attempt| round.contains(&attempt.target));
    // A script repeats the outcome of its last `Dial` when no target is pending any more.
    if record.pending().next().is_none() || current().any(|attempt| attempt.rang_ms.is_some()) {
        return cause;
    }
    // Ringing may have been lost with a previous owner, and the caller has not waited for its repeat.
    let is_first_owner = cx.agenda.epoch == record.admit_epoch;
    let now_ms = age_ms(record, cx.now);
    let is_slow =
        current().any(|attempt| now_ms.saturating_sub(attempt.sent_ms) >= RINGS_WITHIN_MS);
    if cause.reason == EndReason::NoAnswer {
        EndReason::NoRinging.cause(cause.status)
    } else if cause.reason == EndReason::Canceled && is_slow && is_first_owner {
        EndReason::CanceledBeforeRinging.cause(cause.status)
    } else {
        cause
    }
}

const fn is_silent(attempt: &TrunkAttempt) -> bool {
    attempt.rang_ms.is_none() && attempt.over_ms.is_none()
}

impl TrunkReport {
    /// Reports a trunk's response to our INVITE.
    pub(crate) fn on_response(&mut self, cx: &mut Scope<'_>, attempt: u16, message: &Message) {
        let status = status_of(message);
        // The cost of a call counts from the arrival of its 2xx.
        let arrived = message.arrived().filter(|_| (200..300).contains(&status));
        record_result(cx, attempt, Some(status), arrived.map_or(cx.now, |at| at.min(cx.now)));
        if let Some(since) = self.since.filter(|_| !self.is_latency_reported) {
            self.is_latency_reported = true;
            self.report(cx, attempt, InviteOutcome::First { after_ms: cx.now.since(since) });
        }
        let result = match status {
            // A 100 comes from the next hop and does not show that the trunk can complete calls.
            100 => return,
            101..=299 => InviteOutcome::Progress,
            503 if has_other_address(cx.record, attempt) => InviteOutcome::AddressFailed,
            status => {
                InviteOutcome::Failed { status, retry_after_s: retry_after::seconds(message) }
            }
        };
        if !std::mem::replace(&mut self.is_outcome_reported, true) || status == 503 {
            self.report(cx, attempt, result);
        }
    }

    /// Reports that a trunk did not respond in time.
    pub(crate) fn on_silence(&mut self, cx: &mut Scope<'_>, attempt: u16) {
        record_result(cx, attempt, None, cx.now);
        if !self.is_latency_reported && !std::mem::replace(&mut self.is_outcome_reported, true) {
            let is_one_of_many = has_other_address(cx.record, attempt);
            let result =
                if is_one_of_many { InviteOutcome::AddressFailed } else { InviteOutcome::TimedOut };
            self.report(cx, attempt, result);
        }
    }

    /// Reports that a trunk sent 100 Trying but did not ring in time.
    pub(crate) fn on_slow(&mut self, cx: &mut Scope<'_>, attempt: u16) {
        record_result(cx, attempt, None, cx.now);
        for known in cx.agenda.attempts.iter_mut().filter(|known| known.target == attempt) {
            known.end_reason = Some(EndReason::NoRinging);
        }
        if !std::mem::replace(&mut self.is_outcome_reported, true) {
            let is_one_of_many = has_other_address(cx.record, attempt);
            let result =
                if is_one_of_many { InviteOutcome::AddressFailed } else { InviteOutcome::Slow };
            self.report(cx, attempt, result);
        }
    }

    fn report(&self, cx: &mut Scope<'_>, attempt: u16, result: InviteOutcome) {
        let Some(target) = cx.record.target(LegId::Outbound(attempt)) else { return };
        let tried_at = self.since.unwrap_or(cx.now);
        let trunk = target.trunk.clone();
        let peer = target.flow.peer;
        let is_verdict = matches!(
            result,
            InviteOutcome::Progress | InviteOutcome::Failed { .. } | InviteOutcome::Slow
        );
        let customer = is_verdict.then(|| customer(cx, &trunk)).flatten();
        cx.out.event(Event::Trunk(CallOutcome { trunk, tried_at, peer, customer, result }));
    }
}

/// Identifies the customer who placed a call to `trunk`: another tenant than the trunk's, or a user.
fn customer(cx: &Scope<'_>, trunk: &Name) -> Option<u64> {
    let admission = &cx.record.admission;
    let routing = &cx.env.routing;
    let is_foreign = |trunk: &Trunk| {
        trunk.tenant != admission.tenant
            || (routing.has_tenants() && !trunk.belongs_to(&admission.tenant))
    };
    if routing.trunk(trunk).is_some_and(is_foreign) {
        return Some(fnv1a(admission.tenant.as_bytes()));
    }
    let is_user = admission.trunk.as_str() == Target::USERS;
    is_user.then(|| fnv1a(without_parameters(&cx.record.caller_uri()).as_bytes()))
}

/// Records a target's response status, or `None` for a timeout.
fn record_result(cx: &mut Scope<'_>, target: u16, status: Option<u16>, at: Millis) {
    let age_ms = age_ms(cx.record, at);
    let is_canceled = cx.record.is_given_up();
    let mut open = cx.agenda.attempts.iter_mut().filter(|attempt| attempt.over_ms.is_none());
    let Some(attempt) = open.find(|attempt| attempt.target == target) else { return };
    let age_ms = Some(age_ms.max(attempt.rang_ms.unwrap_or(attempt.sent_ms)));
    attempt.end_reason = match status {
        None => attempt.end_reason.or(Some(EndReason::NoResponse)),
        Some(..=299) => None,
        Some(487) if is_canceled => Some(EndReason::Canceled),
        Some(status) => Some(EndReason::of_response(status)),
    };
    match status {
        Some(..=100) => {}
        Some(101..=199) => attempt.rang_ms = attempt.rang_ms.or(age_ms),
        Some(200..) | None => (attempt.over_ms, attempt.status) = (age_ms, status),
    }
}

fn age_ms(record: &CallRecord, now: Millis) -> u32 {
    u32::try_from(now.since(record.admission.at)).unwrap_or(u32::MAX)
}

/// Returns whether the next target is another address of the same trunk.
fn has_other_address(record: &CallRecord, attempt: u16) -> bool {
    let Some([this, next, ..]) = record.targets.get(usize::from(attempt)..) else { return false };
    this.trunk == next.trunk && this.uri == next.uri && this.trunk.as_str() != Target::USERS
}
