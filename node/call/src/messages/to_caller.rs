//! Responses to the caller's INVITE. Each is a function of the call record, the INVITE and the
//! callee's response, so a new owner retransmits identical bytes.

use bytes::Bytes;
use holdline_model::{CallRecord, Flow};
use holdline_sip::message::{Builder, HeaderName, Message};

use super::{header_policy, reason_of, status_of};
use crate::dialogs;
use crate::session_timer::to_caller;
use holdline_routing::{OurContact, is_sips};

/// Builds a 100 Trying, without a To tag and with the request's Timestamp (RFC 3261 section
/// 8.2.6.1).
pub(crate) fn trying(invite: &Message, flow: Flow) -> Bytes {
    let builder = Builder::response_to(invite, 100, "").with_source(flow.peer);
    match invite.header(HeaderName::Timestamp) {
        Some(sent) => builder.header(HeaderName::Timestamp, sent).finish(),
        None => builder.finish(),
    }
}

/// Builds the relayed copy of a provisional response.
pub(crate) fn provisional(
    record: &CallRecord,
    invite: &Message,
    attempt: u16,
    early: &Message,
) -> Bytes {
    in_dialog(record, invite, attempt, early)
}

/// Builds the relayed copy of the callee's 2xx.
pub(crate) fn answer(record: &CallRecord, invite: &Message, success: &Message) -> Bytes {
    in_dialog(record, invite, record.attempt, success)
}

/// Builds the final failure: a copy of the callee's response if there is one, otherwise our own.
pub(crate) fn failure(
    record: &CallRecord,
    invite: &Message,
    status: u16,
    response: Option<&Message>,
) -> Bytes {
    let is_as_received = |response: &&Message| response.status() == Some(status);
    let reason = response.filter(is_as_received).map_or("", reason_of);
    // Use the same tag as in this callee's provisional responses (section 8.2.6.2).
    let tag = match response {
        Some(response) => dialogs::caller_tag(record, record.attempt, response),
        None => record.identifiers().caller_tag(),
    };
    let builder = Builder::response_to(invite, status, reason)
        .with_source(record.admission.flow.peer)
        .to_tag(&tag);
    let Some(response) = response else { return builder.finish() };
    let builder = if status == header_policy::NOT_ALLOWED {
        header_policy::with_allow(builder, response)
    } else {
        builder
    };
    // The Contacts of a 3xx or 485 are alternative destinations, so they are relayed.
    let with_contact = (300..400).contains(&status) || status == 485;
    let kind = if with_contact {
        header_policy::MessageKind::Redirection
    } else {
        header_policy::MessageKind::Initial
    };
    header_policy::copy_headers(builder, response, kind, to_caller(record, invite, response))
        .body(response.body())
}

/// Builds a response that creates an early or confirmed dialog (RFC 3261 section 12.1.1).
fn in_dialog(record: &CallRecord, invite: &Message, attempt: u16, answer: &Message) -> Bytes {
    let flow = record.as_advertised(record.admission.flow);
    let contact = OurContact { flow, secure: is_sips(&record.admission.to) };
    let builder = Builder::response_to(invite, status_of(answer), reason_of(answer))
        .with_source(record.admission.flow.peer)
        .to_tag(&dialogs::caller_tag(record, attempt, answer))
        .record_routes_of(invite)
        .header_display(HeaderName::Contact, contact);
    let builder = header_policy::with_allow(builder, answer);
    let timer = to_caller(record, invite, answer);
    match record.reliable(answer.bytes()) {
        Some((rseq, _)) => {
            let builder = builder.header_display(HeaderName::RSeq, rseq);
            header_policy::copy_headers(builder, answer, header_policy::MessageKind::Initial, timer)
                .body(answer.body())
        }
        // A response that is not relayed reliably must not carry `100rel`.
        None => {
            header_policy::copy_headers(builder, answer, header_policy::MessageKind::Within, timer)
                .body(answer.body())
        }
    }
}
