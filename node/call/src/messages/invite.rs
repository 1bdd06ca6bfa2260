//! Our INVITE to a target, its CANCEL, and the ACK of its failure. All three share one branch (RFC
//! 3261 sections 9.1 and 17.1.1.3).

use bytes::Bytes;
use holdline_model::{CallRecord, SessionTimer, Target};
use holdline_sip::message::{Builder, HeaderName, Message, Method};

use super::{header_policy, suffix};
use crate::dialogs;
use crate::rewrite;
use crate::session_timer::TimerRewrite;
use holdline_routing::{OurContact, OurVia, is_sips};

/// The Max-Forwards of our own requests, also assumed for a request without the header.
pub(super) const DEFAULT_MAX_FORWARDS: u32 = 70;

/// Builds the INVITE to a target. Returns `None` if the target does not exist.
pub(crate) fn invite(record: &CallRecord, invite: &Message, attempt: u16) -> Option<Bytes> {
    let hops = invite.max_forwards().unwrap_or(DEFAULT_MAX_FORWARDS).saturating_sub(1);
    let target = record.targets.get(usize::from(attempt))?;
    let contact =
        OurContact { flow: record.as_advertised(target.flow), secure: is_sips(&target.uri) };
    let mut builder = head(record, Some(invite), attempt, &Method::Invite, None, hops)?
        .header_display(HeaderName::Contact, contact);
    for mark in &record.admission.permit.marks {
        if let Some((name, value)) = mark.split_once(": ") {
            builder = builder.header_named(name, value);
        }
    }
    builder = header_policy::with_allow(builder, invite);
    for field in &target.fields {
        if let Some((name, value)) = field.split_once(": ") {
            builder = builder.header_named(name, value);
        }
    }
    // Parallel targets are not offered `100rel`, because their RSeq sequences would interleave.
    let is_branch = record.is_branch(attempt);
    let kind = if is_branch {
        header_policy::MessageKind::Within
    } else {
        header_policy::MessageKind::Initial
    };
    let timer = match record.admission.timer {
        SessionTimer::Off => TimerRewrite::Strip,
        SessionTimer::Pass | SessionTimer::Insert => TimerRewrite::Keep,
    };
    let is_removed = |name: &str| rewrite::is_removed(target, name);
    Some(
        header_policy::copy_headers_except(builder, invite, kind, timer, is_removed)
            .body(invite.body()),
    )
}

/// Returns the CSeq number of the INVITE to a target.
pub(crate) fn invite_cseq(attempt: u16) -> u32 {
    u32::from(attempt).saturating_add(1)
}

/// Builds the CANCEL to a target. `invite` may be `None` once the call is answered.
///
/// The Reason header (RFC 3326) is "Call completed elsewhere" if another target answered, so that
/// the phone shows no missed call. Otherwise it is copied from the caller's `terminating_request`.
pub(crate) fn cancel(
    record: &CallRecord,
    invite: Option<&Message>,
    attempt: u16,
    terminating_request: Option<&Message>,
) -> Option<Bytes> {
    let head = head(record, invite, attempt, &Method::Cancel, None, DEFAULT_MAX_FORWARDS)?;
    let head = if record.answer.is_some() {
        head.header(HeaderName::Reason, "SIP;cause=200;text=\"Call completed elsewhere\"")
    } else {
        let reasons =
            terminating_request.into_iter().flat_map(|it| it.header_values(HeaderName::Reason));
        reasons.fold(head, |head, reason| head.header(HeaderName::Reason, reason))
    };
    Some(head.finish())
}

/// Builds the ACK of a target's failure, with the To of that response. `invite` may be `None` once
/// the call is answered, since an abandoned target may retransmit its failure much later.
pub(crate) fn failure_ack(
    record: &CallRecord,
    invite: Option<&Message>,
    attempt: u16,
    failure: &Message,
) -> Option<Bytes> {
    let to = Some(failure.to().raw);
    Some(head(record, invite, attempt, &Method::Ack, to, DEFAULT_MAX_FORWARDS)?.finish())
}

/// Starts a request with the headers that the INVITE, CANCEL and ACK share.
fn head(
    record: &CallRecord,
    invite: Option<&Message>,
    attempt: u16,
    method: &Method,
    to: Option<&[u8]>,
    max_forwards: u32,
) -> Option<Builder> {
    let target @ Target { uri, flow, routes, .. } = record.targets.get(usize::from(attempt))?;
    let branch = record.identifiers().branch(&suffix::invite(attempt));
    let cseq = invite_cseq(attempt);
    let dialled = target.to.clone().unwrap_or_else(|| format!("<{}>", record.admission.to));
    let mut builder = Builder::request(method, uri)
        .header_display(HeaderName::Via, OurVia(record.as_advertised(*flow), &branch))
        .header_display(HeaderName::MaxForwards, max_forwards);
    for route in routes {
        builder = builder.header(HeaderName::Route, route);
    }
    Some(
        builder
            .header(HeaderName::From, dialogs::callee_from(record, invite, target)?)
            .header(HeaderName::To, to.unwrap_or(dialled.as_bytes()))
            .header(HeaderName::CallId, record.identifiers().callee_call_id())
            .header_display(HeaderName::CSeq, format_args!("{cseq} {method}")),
    )
}
