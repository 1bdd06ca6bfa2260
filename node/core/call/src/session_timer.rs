//! Session timers (RFC 4028) in which the switch takes part: it requests a timer, and stands in for
//! a peer that does not support them.
//!
//! A peer that supports timers is made the refresher. Its refreshes are relayed like any other
//! session change, and the switch adds the timer headers to the other peer's 2xx if they are
//! missing. A new owner needs only the committed expiry time.
//!
//! If neither peer supports timers, no expiry is committed. The switch refreshes both sides itself
//! and ends the call when one stops responding (`controller::dialog::liveness`).
//!
//! Everything here is a function of the messages and the committed record, so every owner sends the
//! same headers.

use holdline_leg::header_policy::TimerRewrite;
use holdline_model::{AddedFields, CallRecord, Millis, SessionTimer, Target};
use holdline_sip::header::session_timer::{expires, seconds, supports_timers};
use holdline_sip::message::{HeaderName, Message};

use crate::CallOptions;

/// Returns the headers that request a timer from a target. Empty unless the mode is `Insert` and
/// the caller requested no timer.
pub(crate) fn fields(options: &CallOptions, invite: &Message) -> Vec<String> {
    let is_call = *invite.method() == holdline_sip::message::Method::Invite;
    if !is_call || options.session_timer != SessionTimer::Insert || expires(invite).is_some() {
        return Vec::new();
    }
    let expires = options.session_expires.as_secs();
    let min_se = options.min_se.as_secs();
    let min_se = format!("{MIN_SE}: {min_se}");
    if supports_timers(invite) {
        return vec![format!("{SESSION_EXPIRES}: {expires}"), min_se];
    }
    vec![
        format!("{SESSION_EXPIRES}: {expires};refresher=uas"),
        min_se,
        "Supported: timer".to_owned(),
    ]
}

/// Returns our Min-SE in seconds if the caller's interval is below it and must be rejected with
/// 422.
pub(crate) fn too_small(options: &CallOptions, invite: &Message) -> Option<u32> {
    if options.session_timer != SessionTimer::Insert {
        return None;
    }
    let min_se = u32::try_from(options.min_se.as_secs()).unwrap_or(u32::MAX);
    (supports_timers(invite) && expires(invite)? < min_se).then_some(min_se)
}

/// Returns a target's headers with the interval raised to the Min-SE of its 422. Returns `None` if
/// the timer was not ours, or the new interval is no longer or exceeds [`MAX_EXPIRES_S`].
pub(crate) fn longer(target: &Target, rejection: &Message) -> Option<AddedFields> {
    let ours = field(target, SESSION_EXPIRES)?;
    let (before, rest) = ours.split_once(';').unwrap_or((ours, ""));
    let min_se = seconds(rejection.header(HeaderName::MinSe)?)?;
    if min_se <= before.trim().parse::<u32>().ok()? || min_se > MAX_EXPIRES_S {
        return None;
    }
    let rest = if rest.is_empty() { String::new() } else { format!(";{rest}") };
    let mut fields = target.fields.clone();
    for field in fields.iter_mut() {
        if field.starts_with(SESSION_EXPIRES) {
            *field = format!("{SESSION_EXPIRES}: {min_se}{rest}");
        } else if field.starts_with(MIN_SE) {
            *field = format!("{MIN_SE}: {min_se}");
        }
    }
    Some(fields)
}

/// Returns the timer treatment for a response to the caller's INVITE.
pub(crate) fn to_caller(record: &CallRecord, invite: &Message, response: &Message) -> TimerRewrite {
    let target = record.targets.get(usize::from(record.attempt));
    let ours = || seconds(target.and_then(|target| field(target, SESSION_EXPIRES))?.as_bytes());
    answered(record, invite, response, expires(invite).or_else(ours))
}

/// Returns the timer treatment for a response to an in-dialog request.
pub(crate) fn within(record: &CallRecord, request: &Message, response: &Message) -> TimerRewrite {
    answered(record, request, response, expires(request))
}

fn answered(
    record: &CallRecord,
    request: &Message,
    response: &Message,
    requested: Option<u32>,
) -> TimerRewrite {
    let is_success = response.status().is_some_and(|status| (200..300).contains(&status));
    match record.admission.timer {
        SessionTimer::Pass => TimerRewrite::Keep,
        SessionTimer::Off => TimerRewrite::Strip,
        SessionTimer::Insert if !supports_timers(request) => TimerRewrite::Strip,
        SessionTimer::Insert => match requested {
            Some(requested) if is_success && expires(response).is_none() => {
                TimerRewrite::Add(requested)
            }
            Some(_) | None => TimerRewrite::Keep,
        },
    }
}

/// Returns when the session expires, given a 2xx received at `at` (section 4). An interval that we
/// add counts too.
pub(crate) fn expiry(
    record: &CallRecord,
    at: Millis,
    timer: TimerRewrite,
    response: &Message,
) -> Option<Millis> {
    let seconds = match timer {
        _ if record.admission.timer == SessionTimer::Off => return None,
        TimerRewrite::Add(seconds) => seconds,
        TimerRewrite::Keep | TimerRewrite::Strip => expires(response)?,
    };
    Some(at.plus_ms(u64::from(seconds.max(1)) * 1_000))
}

/// Returns whether the switch must refresh the session: the mode is `Insert` and no peer is the
/// refresher.
pub(crate) fn is_ours(record: &CallRecord) -> bool {
    let is_timed = record.answer.as_ref().is_some_and(|response| response.session_by.is_some());
    record.admission.timer == SessionTimer::Insert && !is_timed
}

fn field<'a>(target: &'a Target, name: &str) -> Option<&'a str> {
    let mut fields = target.fields.iter().filter_map(|field| field.split_once(": "));
    fields.find(|(key, _)| *key == name).map(|(_, value)| value)
}

const SESSION_EXPIRES: &str = "Session-Expires";
const MIN_SE: &str = "Min-SE";
/// The largest Min-SE that we accept from a target: one day.
const MAX_EXPIRES_S: u32 = 86_400;
