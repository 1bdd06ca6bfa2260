//! Builds a [`Message`] from a datagram, checking mandatory, single-valued and interdependent
//! headers.
//!
//! Everything that the message's accessors return is validated here, so that no accessor can fail.

use bytes::Bytes;

use super::address::{Address, AddressError};
use super::cseq::parse_cseq;
use super::error::{ParseError, ParseErrorKind as Kind, ParseFailure};
use super::header_name::HeaderName;
use super::identity::Identity;
use super::lexer::{HeaderField, LexedMessage, lex};
use super::limits::{MAX_LIST_VALUES, MAX_MAX_FORWARDS, MAX_MESSAGE_BYTES};
use super::method::Method;
use super::span::Span;
use super::start::StartLine;
use super::text::{ListItems, SyntaxError, number};
use super::via::Via;
use super::{IdentitySpans, Message, ViaSpans};

// Sets of headers are `u128` bit masks, indexed by the `HeaderName` discriminant.
const _: () = assert!(HeaderName::KNOWN.len() < 128);

pub(super) fn parse(datagram: &Bytes) -> Result<Message, ParseError> {
    parse_message(datagram).map_err(|failure| failure.into_error(datagram))
}

fn parse_message(datagram: &Bytes) -> Result<Message, ParseFailure> {
    let start_of_message = skip_line_ends(datagram)?;
    let text = datagram.get(start_of_message..).unwrap_or_default();
    let LexedMessage { start_line, mut fields, body_start, unfolded } = lex(text)?;
    let head = unfolded.as_deref().unwrap_or(text);
    let start = StartLine::parse(head, start_line)?;
    if matches!(start, StartLine::Response { .. }) {
        remove_inessential(head, &mut fields);
    }
    let found = SingleHeaders::collect(&fields)?;

    let via = read_vias(head, &fields)?;
    let contact = read_address_lists(head, &fields)?;
    let from = read_identity(head, found.from, Kind::BadFrom, "From")?;
    let to = read_identity(head, found.to, Kind::BadTo, "To")?;
    let call_id = read_call_id(head, found.call_id)?;
    let (cseq, method) = read_cseq(head, found.cseq, &start)?;
    let max_forwards = read_max_forwards(head, found.max_forwards)?;
    let body_len = read_body_len(head, found.content_length, text.len() - body_start)?;

    let end = start_of_message + body_start + body_len;
    Ok(Message {
        bytes: datagram.slice(start_of_message..end),
        unfolded: unfolded.map(Bytes::from),
        start,
        fields,
        method,
        cseq,
        call_id,
        from,
        to,
        via,
        contact,
        max_forwards,
        body_start,
        arrived: None,
    })
}

/// Removes the headers of a response that are not essential and could fail validation: a malformed
/// Contact (requests then go to the original Request-URI), a malformed Route, Max-Forwards, and
/// duplicates of Expires, RSeq and RAck. Headers that identify the transaction or determine the
/// length must still be valid.
fn remove_inessential(head: &[u8], fields: &mut Vec<HeaderField>) {
    let mut seen = 0u128;
    fields.retain(|field| {
        let value = field.value.bytes(head);
        let bit = 1u128 << (field.name as u32);
        let is_repeated = seen & bit != 0;
        seen |= bit;
        #[expect(clippy::wildcard_enum_match_arm, reason = "no other header is removed")]
        match field.name {
            HeaderName::Contact | HeaderName::Route => ListItems::new(value)
                .all(|value| value.is_ok_and(|value| Address::parse(value).is_ok())),
            HeaderName::MaxForwards => false,
            HeaderName::Expires | HeaderName::RSeq | HeaderName::RAck => !is_repeated,
            _ => true,
        }
    });
}

/// Returns the offset of the start line. Preceding line endings are ignored (RFC 3261 section 7.5).
fn skip_line_ends(datagram: &[u8]) -> Result<usize, ParseFailure> {
    if datagram.is_empty() {
        return Err(ParseFailure::new(Kind::Empty, "Empty datagram"));
    }
    let is_line_end = |byte: &u8| matches!(byte, b'\r' | b'\n');
    let Some(start) = datagram.iter().position(|byte| !is_line_end(byte)) else {
        return Err(ParseFailure::new(Kind::KeepAlive, "Keepalive"));
    };
    if datagram.len() - start > MAX_MESSAGE_BYTES {
        return Err(ParseFailure::new(Kind::TooLarge, "Message Too Large"));
    }
    Ok(start)
}

/// The single-valued headers that the parser reads.
#[derive(Default)]
struct SingleHeaders {
    from: Option<Span>,
    to: Option<Span>,
    call_id: Option<Span>,
    cseq: Option<Span>,
    max_forwards: Option<Span>,
    content_length: Option<Span>,
}

impl SingleHeaders {
    fn collect(fields: &[HeaderField]) -> Result<Self, ParseFailure> {
        let mut found = Self::default();
        let mut seen = 0u128;
        for field in fields {
            let bit = 1u128 << (field.name as u32);
            if seen & bit != 0 && field.name.is_single() {
                // Reject even identical duplicates, because other elements may handle them
                // differently.
                return Err(ParseFailure::new(
                    Kind::RepeatedHeader,
                    format!("Repeated {} header", field.name),
                ));
            }
            seen |= bit;
            #[expect(clippy::wildcard_enum_match_arm, reason = "no other header is read here")]
            let slot = match field.name {
                HeaderName::From => &mut found.from,
                HeaderName::To => &mut found.to,
                HeaderName::CallId => &mut found.call_id,
                HeaderName::CSeq => &mut found.cseq,
                HeaderName::MaxForwards => &mut found.max_forwards,
                HeaderName::ContentLength => &mut found.content_length,
                _ => continue,
            };
            *slot = Some(field.value);
        }
        Ok(found)
    }
}

fn missing(name: &str) -> ParseFailure {
    ParseFailure::new(Kind::MissingHeader, format!("Missing {name} header"))
}

/// Validates every Via and returns the spans of the topmost.
fn read_vias(head: &[u8], fields: &[HeaderField]) -> Result<ViaSpans, ParseFailure> {
    let bad =
        |cause: &dyn std::fmt::Display| ParseFailure::new(Kind::BadVia, format!("Via: {cause}"));
    let mut top = None;
    let mut count = 0;
    for field in fields.iter().filter(|field| field.name == HeaderName::Via) {
        for value in ListItems::new(field.value.bytes(head)) {
            let value = value.map_err(|error| bad(&error))?;
            let via = Via::parse(value).map_err(|error| bad(&error))?;
            top.get_or_insert_with(|| ViaSpans::of(head, &via));
            count_value(&mut count, "Via")?;
        }
    }
    top.ok_or_else(|| missing("Via"))
}

/// Validates every Contact, Route and Record-Route, and returns the URI of the first Contact.
fn read_address_lists(head: &[u8], fields: &[HeaderField]) -> Result<Option<Span>, ParseFailure> {
    let mut first_contact = None;
    let mut count = 0;
    for field in fields.iter().filter(|field| field.name.is_address_list()) {
        let is_contact = field.name == HeaderName::Contact;
        let value = field.value.bytes(head);
        if is_contact && value == b"*" {
            // In a REGISTER, `*` means all bindings (RFC 3261 section 10.2.2).
            continue;
        }
        let kind = if is_contact { Kind::BadContact } else { Kind::BadRoute };
        let bad = |error: AddressError| ParseFailure::new(kind, format!("{}: {error}", field.name));
        for value in ListItems::new(value) {
            let value = value.map_err(|error: SyntaxError| bad(error.into()))?;
            let address = Address::parse(value).map_err(bad)?;
            if is_contact {
                first_contact.get_or_insert_with(|| Span::of(head, address.uri.as_bytes()));
            } else if std::str::from_utf8(value).is_err() {
                return Err(bad(AddressError::NotUtf8));
            }
            count_value(&mut count, field.name.as_str())?;
        }
    }
    Ok(first_contact)
}

fn count_value(count: &mut usize, name: &str) -> Result<(), ParseFailure> {
    *count += 1;
    if *count > MAX_LIST_VALUES {
        return Err(ParseFailure::new(Kind::TooManyValues, format!("Too many {name} values")));
    }
    Ok(())
}

fn read_identity(
    head: &[u8],
    value: Option<Span>,
    kind: Kind,
    name: &str,
) -> Result<IdentitySpans, ParseFailure> {
    let value = value.ok_or_else(|| missing(name))?;
    let identity = Identity::parse(value.bytes(head))
        .map_err(|error| ParseFailure::new(kind, format!("{name}: {error}")))?;
    Ok(IdentitySpans::of(head, &identity))
}

fn read_call_id(head: &[u8], value: Option<Span>) -> Result<Span, ParseFailure> {
    let span = value.ok_or_else(|| missing("Call-ID"))?;
    let value = span.bytes(head);
    // Allow any visible character except the comma, which some elements treat as a list separator.
    if value.is_empty() || !value.iter().all(|byte| byte.is_ascii_graphic() && *byte != b',') {
        return Err(ParseFailure::new(
            Kind::BadCallId,
            "Call-ID: empty or contains an invalid character",
        ));
    }
    Ok(span)
}

fn read_cseq(
    head: &[u8],
    value: Option<Span>,
    start: &StartLine,
) -> Result<(u32, Method), ParseFailure> {
    let value = value.ok_or_else(|| missing("CSeq"))?;
    let (cseq, method) = parse_cseq(value.bytes(head)).ok_or_else(|| {
        ParseFailure::new(Kind::BadCSeq, "CSeq: expected a 32-bit number and a method")
    })?;
    match start {
        StartLine::Request { method: of_request, .. } if *of_request != method => {
            Err(ParseFailure::new(Kind::MethodMismatch, "CSeq: method does not match the request"))
        }
        StartLine::Request { .. } | StartLine::Response { .. } => Ok((cseq, method)),
    }
}

fn read_max_forwards(head: &[u8], value: Option<Span>) -> Result<Option<u32>, ParseFailure> {
    let Some(value) = value else { return Ok(None) };
    match number(value.bytes(head)) {
        Some(hops) if hops <= MAX_MAX_FORWARDS => Ok(Some(hops)),
        _ => {
            Err(ParseFailure::new(Kind::BadMaxForwards, "Max-Forwards: not a number from 0 to 255"))
        }
    }
}

/// Returns the length of the body. Over UDP, extra bytes are ignored and missing bytes are an error
/// (RFC 3261 section 18.3).
fn read_body_len(
    head: &[u8],
    value: Option<Span>,
    available: usize,
) -> Result<usize, ParseFailure> {
    let Some(value) = value else { return Ok(available) };
    let len = number(value.bytes(head))
        .ok_or_else(|| ParseFailure::new(Kind::BadContentLength, "Content-Length: not a number"))?;
    match usize::try_from(len) {
        Ok(len) if len <= available => Ok(len),
        _ => {
            Err(ParseFailure::new(Kind::BodyTruncated, "Content-Length: larger than the datagram"))
        }
    }
}
