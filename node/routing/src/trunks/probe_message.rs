//! The OPTIONS request used to probe a trunk (RFC 3261 section 11).

use bytes::Bytes;
use holdline_sip::message::{Builder, HeaderName, Method};

use super::ProbeId;
use crate::{OurContact, OurVia};

/// Builds a probe for the trunk at host `trunk`.
pub(crate) fn probe(id: ProbeId, contact: &OurContact, trunk: &str) -> Bytes {
    let number = id.number;
    let local = contact.host_port();
    // The transport parameter belongs in the Request-URI only (RFC 3261 section 19.1.1).
    let to = trunk.split(';').next().unwrap_or(trunk);
    Builder::request(&Method::Options, &format!("sip:{trunk}"))
        .header_display(HeaderName::Via, OurVia(contact, &id.to_string()))
        .header_display(HeaderName::MaxForwards, 70)
        .header_display(HeaderName::From, format_args!("<sip:{local}>;tag=p{number:016x}"))
        .header_display(HeaderName::To, format_args!("<sip:{to}>"))
        .header(HeaderName::CallId, id.call_id())
        .header(HeaderName::CSeq, "1 OPTIONS")
        .header_display(HeaderName::Contact, contact)
        .header(HeaderName::Accept, "application/sdp")
        .finish()
}
