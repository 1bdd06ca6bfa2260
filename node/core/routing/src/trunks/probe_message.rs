//! The OPTIONS request used to probe a peer (RFC 3261 section 11).

use bytes::Bytes;
use holdline_sip::message::{Builder, HeaderName, Method};

use crate::{OurContact, OurVia};

/// Builds a probe for the peer at `uri`. `number` makes its From tag unique.
#[must_use]
pub fn probe_request(
    uri: &str,
    contact: &OurContact,
    branch: &str,
    call_id: &str,
    number: u64,
) -> Bytes {
    let local = contact.host_port();
    // The transport parameter belongs in the Request-URI only (RFC 3261 section 19.1.1).
    let to = uri.split(';').next().unwrap_or(uri);
    Builder::request(&Method::Options, uri)
        .header_display(HeaderName::Via, OurVia(contact, branch))
        .header_display(HeaderName::MaxForwards, 70)
        .header_display(HeaderName::From, format_args!("<sip:{local}>;tag=p{number:016x}"))
        .header_display(HeaderName::To, format_args!("<{to}>"))
        .header(HeaderName::CallId, call_id)
        .header(HeaderName::CSeq, "1 OPTIONS")
        .header_display(HeaderName::Contact, contact)
        .header(HeaderName::Accept, "application/sdp")
        .finish()
}
