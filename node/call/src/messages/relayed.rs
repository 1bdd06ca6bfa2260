//! Relayed in-dialog requests and their responses (RFC 3261 section 12.2). Each is a function of
//! the dialogs and the received message, so every owner builds the same one.

use std::net::SocketAddr;

use bytes::Bytes;
use holdline_model::{CallRecord, CseqShift, Dialog, Flow, Millis, Reinvite, SessionTimer, Side};
use holdline_sip::message::{Builder, HeaderName, Message, Method};

use super::in_dialog::{carry_body, head, head_over, with_field};
use super::invite::{DEFAULT_MAX_FORWARDS, invite_cseq};
use super::{header_policy, reason_of, status_of, suffix};
use crate::replaces::{dialog_in, refer_to};
use crate::session_timer::{self, TimerRewrite};
use holdline_routing::{OurContact, is_sips};

/// Additional inputs for building a relayed request.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RelayExtras<'a> {
    /// For a PRACK, the callee's RSeq and the target index.
    pub(crate) rack: Option<(u32, u16)>,
    /// Our credentials header.
    pub(crate) credentials: Option<&'a str>,
    /// Our address as known to the sender.
    pub(crate) there: Option<SocketAddr>,
    /// The outgoing flow, if it differs from the dialog's.
    pub(crate) over: Option<Flow>,
    /// The sender may refer only to our dialogs, not to a number
    /// ([`holdline_routing::Routing::may_direct`]).
    pub(crate) names_dialogs_only: bool,
}

/// Returns the branch of a request relayed to `to`. Directly after a CSeq shift it also includes
/// the outgoing number, so that the retry of a challenged request is a new transaction.
pub(crate) fn branch(record: &CallRecord, to: Side, dialog: &Dialog, number: u32) -> String {
    let CseqShift { before, pivot, after } = dialog.shift;
    let is_next = before != after && pivot.checked_add(1) == Some(number);
    record.identifiers().branch(&if is_next {
        suffix::relayed_retry(to, number, dialog.passed_cseq(number))
    } else {
        suffix::relayed(to, number)
    })
}

/// Builds the request to relay to `to` in its dialog.
pub(crate) fn request(
    record: &CallRecord,
    to: Side,
    dialog: &Dialog,
    request: &Message,
    with: RelayExtras<'_>,
) -> Bytes {
    let number = request.cseq().number;
    let branch = branch(record, to, dialog, number);
    let hops = request.max_forwards().unwrap_or(DEFAULT_MAX_FORWARDS).saturating_sub(1);
    let cseq = dialog.passed_cseq(number);
    let via = with.over.unwrap_or(dialog.flow);
    let builder = head_over(record, dialog, via, request.method(), cseq, &branch, hops);
    let builder = with_contact(builder, record, dialog, request);
    let builder = match with.rack {
        Some((rseq, attempt)) => {
            let cseq = invite_cseq(attempt);
            builder.header_display(HeaderName::RAck, format_args!("{rseq} {cseq} INVITE"))
        }
        None => builder,
    };
    let builder = with_field(builder, with.credentials);
    let builder = match (request.header(HeaderName::ReferTo), with.there) {
        (Some(value), _) if with.names_dialogs_only => {
            let contact = our_contact(record, dialog).to_string();
            let at_ours = contact.trim_end_matches('>');
            let dialog = dialog_in(value).unwrap_or_default();
            builder.header(HeaderName::ReferTo, format!("{at_ours}?{dialog}>"))
        }
        (Some(value), Some(there)) => builder.header(
            HeaderName::ReferTo,
            refer_to(value, there, record.as_advertised(dialog.flow).local),
        ),
        (Some(_) | None, _) => builder,
    };
    let timer = match record.admission.timer {
        SessionTimer::Off => TimerRewrite::Strip,
        SessionTimer::Pass | SessionTimer::Insert => TimerRewrite::Keep,
    };
    header_policy::copy_headers(builder, request, header_policy::MessageKind::Within, timer)
        .body(request.body())
}

/// Builds the CANCEL of a re-INVITE that was relayed on `via`.
pub(crate) fn cancel(
    record: &CallRecord,
    to: Side,
    dialog: &Dialog,
    via: Flow,
    number: u32,
) -> Bytes {
    let branch = branch(record, to, dialog, number);
    let cseq = dialog.passed_cseq(number);
    head_over(record, dialog, via, &Method::Cancel, cseq, &branch, DEFAULT_MAX_FORWARDS).finish()
}

/// Builds the ACK of a re-INVITE's failure, with the branch and CSeq number of that response.
pub(crate) fn failure_ack(record: &CallRecord, dialog: &Dialog, via: Flow, of: &Message) -> Bytes {
    let branch = of.top_via().branch.unwrap_or_default();
    let cseq = of.cseq().number;
    head_over(record, dialog, via, &Method::Ack, cseq, branch, DEFAULT_MAX_FORWARDS).finish()
}

/// Builds the ACK of the 2xx to a relayed re-INVITE. With a late offer it carries the SDP of the
/// sender's ACK.
pub(crate) fn success_ack(record: &CallRecord, dialog: &Dialog, invite: &Reinvite) -> Bytes {
    let to = invite.from.other();
    let branch = record.identifiers().branch(&suffix::relayed_ack(to, invite.cseq));
    let cseq = dialog.passed_cseq(invite.cseq);
    let builder = head(record, dialog, &Method::Ack, cseq, &branch, DEFAULT_MAX_FORWARDS);
    match Message::parse(invite.ack.clone()) {
        Ok(ack) => carry_body(builder, &ack),
        Err(_) => builder.finish(),
    }
}

/// Builds the response to relay to a request's sender. `dialog` is the sender's dialog.
pub(crate) fn answer(
    record: &CallRecord,
    dialog: &Dialog,
    request: &Message,
    flow: Flow,
    response: &Message,
) -> Bytes {
    // A challenge concerns our credentials with that peer. The sender cannot satisfy it.
    let (status, reason) = match status_of(response) {
        401 | 407 => (500, ""),
        status => (status, reason_of(response)),
    };
    let builder = Builder::response_to(request, status, reason).with_source(flow.peer);
    let builder = with_contact(builder, record, dialog, response);
    let timer = session_timer::within(record, request, response);
    header_policy::copy_headers(builder, response, header_policy::MessageKind::Within, timer)
        .body(response.body())
}

/// Builds a locally generated response to an in-dialog request.
pub(crate) fn own_response(request: &Message, flow: Flow, status: u16) -> Bytes {
    Builder::response_to(request, status, "").with_source(flow.peer).finish()
}

/// Returns when the session expires, given a 2xx received at `at` (RFC 4028 section 4).
pub(crate) fn session_by(
    record: &CallRecord,
    at: Millis,
    timer: TimerRewrite,
    response: &Message,
) -> Option<Millis> {
    let seconds = session_timer::agreed(record, timer, response)?;
    Some(at.plus_ms(u64::from(seconds.max(1)).saturating_mul(1_000)))
}

/// Adds our Contact if the relayed message has one, and Allow where it applies.
fn with_contact(
    builder: Builder,
    record: &CallRecord,
    dialog: &Dialog,
    message: &Message,
) -> Builder {
    let builder = match message.contact_uri() {
        Some(_) => builder.header_display(HeaderName::Contact, our_contact(record, dialog)),
        None => builder,
    };
    let is_not_allowed = message.status() == Some(header_policy::NOT_ALLOWED);
    if is_not_allowed || matches!(message.method(), Method::Invite | Method::Update) {
        header_policy::with_allow(builder, message)
    } else {
        builder
    }
}

fn our_contact(record: &CallRecord, dialog: &Dialog) -> OurContact {
    OurContact { flow: record.as_advertised(dialog.flow), secure: is_sips(&record.admission.to) }
}
