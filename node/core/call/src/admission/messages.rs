//! Composes the requests that routing works on, and reads the contacts of a redirect.
//!
//! Routing takes an INVITE. A party that the switch dials by itself therefore gets the one that a
//! caller would have sent, so that the same rules apply to both.

use holdline_leg::dialog::name_addr;
use holdline_leg::header_policy::is_named;
use holdline_model::{Cause, EndReason, Flow, limits};
use holdline_registrar::thousandths;
use holdline_sip::header::in_uri::as_request_uri;
use holdline_sip::message::{
    Address, Builder, HeaderName, Identity, Message, Method, ReceivedRequest,
};

/// Composes an INVITE as if it had arrived on `flow`.
pub(crate) fn synthetic_invite(
    flow: Flow,
    from: &str,
    to: &str,
    headers: &[(String, String)],
    offer: Option<&str>,
) -> Result<ReceivedRequest, Cause> {
    let builder = Builder::request(&Method::Invite, to)
        .header(HeaderName::Via, format!("SIP/2.0/UDP {};branch=z9hG4bKsynthetic", flow.peer))
        .header(HeaderName::From, format!("<{from}>;tag=synthetic"))
        .header(HeaderName::To, format!("<{to}>"))
        .header(HeaderName::CallId, "synthetic")
        .header(HeaderName::CSeq, "1 INVITE")
        .header(HeaderName::Contact, format!("<sip:{}>", flow.peer));
    let builder = headers.iter().fold(builder, |all, (name, value)| all.header_named(name, value));
    let bytes = match offer {
        Some(sdp) => {
            builder.header(HeaderName::ContentType, "application/sdp").body(sdp.as_bytes())
        }
        None => builder.finish(),
    };
    // A control character or bracket in a URI could add a header.
    let is_plain = |uri: &str| {
        !uri.contains(|symbol: char| symbol.is_control() || matches!(symbol, '<' | '>' | ' '))
    };
    let message = Message::parse(bytes).ok().filter(|_| is_plain(from) && is_plain(to));
    let message = message.ok_or_else(|| {
        EndReason::InvalidApiRequest.cause_with(400, "the INVITE cannot be parsed")
    })?;
    Ok(ReceivedRequest { flow, message })
}

/// Returns a copy of a request with a different Request-URI.
pub(crate) fn with_request_uri(uri: &str, invite: &Message) -> Option<Message> {
    let builder = Builder::request(invite.method(), as_request_uri(uri));
    let fields = invite.headers();
    let builder =
        fields.fold(builder, |builder, field| builder.header_named(field.raw_name, field.value));
    Message::parse(builder.body(invite.body())).ok()
}

/// Returns a copy of an INVITE with another From.
pub(super) fn with_from(invite: &Message, from: &str) -> Option<Message> {
    let from = name_addr(&Identity::parse(from.as_bytes()).ok()?);
    let builder = Builder::request(&Method::Invite, invite.request_uri()?)
        .header(HeaderName::From, format!("{from};tag=forwarded"));
    let fields = invite.headers().filter(|field| field.name != HeaderName::From);
    let builder = fields.fold(builder, |all, field| all.header_named(field.raw_name, field.value));
    Message::parse(builder.body(invite.body())).ok()
}

/// Returns a copy of an INVITE with further header fields, each before the others of its name.
pub(super) fn with_fields(invite: &Message, added: &[(&str, String)]) -> Option<Message> {
    let mut builder = Builder::request(&Method::Invite, invite.request_uri()?);
    let is_added = |name: &str| added.iter().any(|(other, _)| is_named(name, other));
    for field in invite.headers().filter(|field| !is_added(field.raw_name)) {
        builder = builder.header_named(field.raw_name, field.value);
    }
    for (name, value) in added {
        builder = builder.header_named(name, value);
    }
    for field in invite.headers().filter(|field| is_added(field.raw_name)) {
        builder = builder.header_named(field.raw_name, field.value);
    }
    Message::parse(builder.body(invite.body())).ok()
}

/// Returns the contacts of a 3xx by descending q-value, and in message order within one q-value.
pub(super) fn contacts(message: &Message) -> Vec<String> {
    let values = message.list(HeaderName::Contact);
    let addresses = values.iter().filter_map(|value| Address::parse(value.as_bytes()).ok());
    let mut contacts: Vec<(u16, String)> =
        addresses.map(|address| (preference(&address), address.uri.to_owned())).collect();
    contacts.sort_by_key(|(q, _)| std::cmp::Reverse(*q));
    // Each contact costs a route lookup, and a message can hold thousands.
    contacts.truncate(limits::MAX_TARGETS);
    contacts.into_iter().map(|(_, uri)| uri).collect()
}

/// Returns a contact's q-value in thousandths (section 20.10). An invalid value sorts last.
fn preference(address: &Address<'_>) -> u16 {
    let Some(q) = address.param("q") else { return 1_000 };
    let q = std::str::from_utf8(q).ok().and_then(|q| thousandths(q.trim()));
    q.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contacts_are_ordered_by_their_preference() {
        let text = "SIP/2.0 302 Moved\r\nVia: SIP/2.0/UDP h;branch=z9hG4bK1\r\nFrom: <sip:a@h>;tag=1\r\n\
             To: <sip:b@h>;tag=2\r\nCall-ID: c\r\nCSeq: 1 INVITE\r\n\
             Contact: <sip:c1@h>;q=0.2, <sip:c2@h?A=b,c>;q=0.75\r\nContact: <sip:c3@h>, \
             <sip:c4@h>;q=0.75, <sip:c5@h>;q=7\r\nContent-Length: 0\r\n\r\n";
        let message = Message::parse(text.into()).unwrap();
        let found = contacts(&message);
        assert_eq!(found, ["sip:c3@h", "sip:c2@h?A=b,c", "sip:c4@h", "sip:c1@h", "sip:c5@h"]);
    }
}
