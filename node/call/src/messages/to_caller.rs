//! Answers to the caller's INVITE. Each is a function of the call's id, the caller's INVITE and what
//! the callee said, so that the next owner's resend is the very same bytes.

use bytes::Bytes;
use holdline_model::{CallRecord, Flow};
use holdline_sip::message::{Builder, HeaderName, Message};

use super::{header_policy, reason_of, status_of};
use crate::dialogs;
use crate::session_timer::to_caller;
use holdline_routing::{OurContact, is_sips};

/// 100 Trying (RFC 3261 section 8.2.6.1). It has no tag, and says when the INVITE was sent.
pub(crate) fn trying(invite: &Message, flow: Flow) -> Bytes {
    let builder = Builder::response_to(invite, 100, "").with_source(flow.peer);
    match invite.header(HeaderName::Timestamp) {
        Some(sent) => builder.header(HeaderName::Timestamp, sent).finish(),
        None => builder.finish(),
    }
}

/// The callee's provisional answer, relayed.
pub(crate) fn provisional(
    record: &CallRecord,
    invite: &Message,
    attempt: u16,
    early: &Message,
) -> Bytes {
    in_dialog(record, invite, attempt, early)
}

/// The callee's 2xx, relayed.
pub(crate) fn answer(record: &CallRecord, invite: &Message, success: &Message) -> Bytes {
    in_dialog(record, invite, record.attempt, success)
}

/// The final failure (a 486, say): the callee's, relayed, if the record has it, else ours.
pub(crate) fn failure(
    record: &CallRecord,
    invite: &Message,
    status: u16,
    response: Option<&Message>,
) -> Bytes {
    let is_as_received = |response: &&Message| response.status() == Some(status);
    let reason = response.filter(is_as_received).map_or("", reason_of);
    // Section 8.2.6.2: the tag that this callee's provisional answers had.
    let tag = match response {
        Some(response) => dialogs::caller_tag(record, record.attempt, response),
        None => record.identifiers().caller_tag(),
    };
    let builder = Builder::response_to(invite, status, reason)
        .with_source(record.admission.flow.peer)
        .to_tag(&tag);
    let Some(response) = response else { return builder.finish() };
    let builder =
        if status == header_policy::NOT_ALLOWED { header_policy::with_allow(builder, response) } else { builder };
    // In a redirection, and in a 485, the Contacts are what the answer is about.
    let with_contact = (300..400).contains(&status) || status == 485;
    let kind =
        if with_contact { header_policy::MessageKind::Redirection } else { header_policy::MessageKind::Initial };
    header_policy::copy_headers(builder, response, kind, to_caller(record, invite, response))
        .body(response.body())
}

/// An answer that makes a dialog, or an early one (RFC 3261 section 12.1.1).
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
            header_policy::copy_headers(builder, answer, header_policy::MessageKind::Initial, timer).body(answer.body())
        }
        // One that is not relayed reliably does not say that it is.
        None => {
            header_policy::copy_headers(builder, answer, header_policy::MessageKind::Within, timer).body(answer.body())
        }
    }
}
