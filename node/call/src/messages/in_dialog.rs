//! In-dialog requests that we originate: the ACK of a 2xx (RFC 3261 section 13.2.2.4), BYE (section
//! 15) and probes.

use bytes::Bytes;
use holdline_model::{CallRecord, Dialog, Flow, Side};
use holdline_sip::message::{Builder, HeaderName, Message, Method};

use super::invite::{DEFAULT_MAX_FORWARDS, invite_cseq};
use super::{header_policy, suffix};
use crate::dialogs;
use crate::session_timer::TimerRewrite;
use holdline_routing::{OurContact, OurVia, is_sips};

/// Builds the ACK of the callee's 2xx. With a late offer it carries the SDP of the caller's ACK.
/// `credentials` is the header that the INVITE carried.
pub(crate) fn ack(
    record: &CallRecord,
    attempt: u16,
    dialog: &Dialog,
    offer: Option<&Message>,
    credentials: Option<&str>,
) -> Bytes {
    let branch = record.identifiers().branch(&suffix::ack(attempt));
    let cseq = invite_cseq(attempt);
    let builder = head(record, dialog, &Method::Ack, cseq, &branch, DEFAULT_MAX_FORWARDS);
    let builder = with_field(builder, credentials);
    match offer {
        None => builder.finish(),
        Some(ack) => carry_body(builder, ack),
    }
}

/// Finishes a message with the body of another.
pub(super) fn carry_body(builder: Builder, from: &Message) -> Bytes {
    let names = [HeaderName::ContentType, HeaderName::ContentDisposition];
    let builder = names.into_iter().fold(builder, |builder, name| match from.header(name) {
        Some(value) => builder.header(name, value),
        None => builder,
    });
    builder.body(from.body())
}

/// The kind of liveness probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Probe {
    /// An OPTIONS request.
    Alive,
    /// An UPDATE without an offer, which refreshes the session (RFC 4028 section 7.4).
    Refresh {
        /// The session interval in seconds.
        expires_s: u64,
    },
}

impl Probe {
    pub(crate) const fn method(self) -> Method {
        match self {
            Self::Alive => Method::Options,
            Self::Refresh { .. } => Method::Update,
        }
    }
}

/// Builds a liveness probe.
pub(crate) fn probe(
    record: &CallRecord,
    to: Side,
    dialog: &Dialog,
    cseq: u32,
    probe: Probe,
    credentials: Option<&str>,
) -> Bytes {
    let branch = record.identifiers().branch(&suffix::own(to, cseq));
    let method = probe.method();
    let builder = head(record, dialog, &method, cseq, &branch, DEFAULT_MAX_FORWARDS);
    let builder = match probe {
        Probe::Alive => builder.header(HeaderName::Accept, "application/sdp"),
        Probe::Refresh { expires_s } => {
            let secure = is_sips(&record.admission.to);
            let contact = OurContact { flow: record.as_advertised(dialog.flow), secure };
            builder
                .header_display(HeaderName::Contact, contact)
                .header(HeaderName::Supported, "timer")
                .header_display(
                    HeaderName::SessionExpires,
                    format_args!("{expires_s};refresher=uac"),
                )
        }
    };
    with_field(builder, credentials).finish()
}

/// Builds our BYE to one side. `terminating_request` is the other side's BYE, whose Reason and body
/// are relayed.
pub(crate) fn bye(
    record: &CallRecord,
    side: Side,
    dialog: &Dialog,
    credentials: Option<&str>,
    terminating_request: Option<&Message>,
) -> Bytes {
    let branch = record.identifiers().branch(suffix::bye(side));
    let cseq = bye_cseq(dialog);
    let builder = head(record, dialog, &Method::Bye, cseq, &branch, DEFAULT_MAX_FORWARDS);
    finish_bye(with_field(builder, credentials), terminating_request)
}

/// Finishes a BYE with the relayable headers and the body of the other side's BYE.
fn finish_bye(builder: Builder, terminating_request: Option<&Message>) -> Bytes {
    match terminating_request {
        Some(bye) => header_policy::copy_headers(
            builder,
            bye,
            header_policy::MessageKind::Within,
            TimerRewrite::Strip,
        )
        .body(bye.body()),
        None => builder.finish(),
    }
}

/// Builds the retry of a challenged BYE.
pub(crate) fn bye_again(
    record: &CallRecord,
    side: Side,
    dialog: &Dialog,
    credentials: &str,
    terminating_request: Option<&Message>,
) -> Bytes {
    let branch = record.identifiers().branch(&suffix::bye_again(side));
    let cseq = bye_cseq(dialog).saturating_add(1);
    let builder = head(record, dialog, &Method::Bye, cseq, &branch, DEFAULT_MAX_FORWARDS);
    finish_bye(with_field(builder, Some(credentials)), terminating_request)
}

/// Returns the CSeq number of our BYE.
pub(crate) const fn bye_cseq(dialog: &Dialog) -> u32 {
    dialog.local_cseq.saturating_add(1)
}

/// Adds a header field, given as `Name: value`.
pub(super) fn with_field(builder: Builder, field: Option<&str>) -> Builder {
    match field.and_then(|field| field.split_once(": ")) {
        Some((name, value)) => builder.header_named(name, value),
        None => builder,
    }
}

/// Builds the ACK for a surplus dialog. `credentials` is the header that the INVITE carried.
pub(crate) fn fork_ack(
    record: &CallRecord,
    attempt: u16,
    dialog: &Dialog,
    credentials: Option<&str>,
) -> Bytes {
    let branch = fork_branch(record, 'a', attempt, dialog);
    let cseq = invite_cseq(attempt);
    let ack = head(record, dialog, &Method::Ack, cseq, &branch, DEFAULT_MAX_FORWARDS);
    with_field(ack, credentials).finish()
}

/// Builds the BYE for a surplus dialog.
pub(crate) fn fork_bye(
    record: &CallRecord,
    attempt: u16,
    dialog: &Dialog,
    credentials: Option<&str>,
) -> Bytes {
    let branch = fork_branch(record, 'y', attempt, dialog);
    let cseq = bye_cseq(dialog);
    let bye = head(record, dialog, &Method::Bye, cseq, &branch, DEFAULT_MAX_FORWARDS);
    with_field(bye, credentials).finish()
}

/// Returns the branch of a request in a surplus dialog.
pub(crate) fn fork_branch(
    record: &CallRecord,
    kind: char,
    attempt: u16,
    dialog: &Dialog,
) -> String {
    let tag = dialogs::tag_of(&dialog.remote).unwrap_or_default();
    record.identifiers().branch(&suffix::fork(kind, attempt, tag))
}

/// Starts an in-dialog request with its mandatory headers.
pub(super) fn head(
    record: &CallRecord,
    dialog: &Dialog,
    method: &Method,
    cseq: u32,
    branch: &str,
    max_forwards: u32,
) -> Builder {
    head_over(record, dialog, dialog.flow, method, cseq, branch, max_forwards)
}

/// Like [`head`], for a request sent on the flow `via`.
pub(super) fn head_over(
    record: &CallRecord,
    dialog: &Dialog,
    via: Flow,
    method: &Method,
    cseq: u32,
    branch: &str,
    max_forwards: u32,
) -> Builder {
    let addressing = dialogs::address(dialog);
    let builder = Builder::request(method, addressing.uri)
        .header_display(HeaderName::Via, OurVia(record.as_advertised(via), branch));
    let builder = addressing
        .routes
        .iter()
        .fold(builder, |builder, route| builder.header(HeaderName::Route, route));
    builder
        .header_display(HeaderName::MaxForwards, max_forwards)
        .header(HeaderName::From, &dialog.local)
        .header(HeaderName::To, &dialog.remote)
        .header(HeaderName::CallId, &dialog.call_id)
        .header_display(HeaderName::CSeq, format_args!("{cseq} {method}"))
}
