//! The body of a relayed call's message: with our SDP, and without anything that would let a peer address
//! media past the relay. Such peers could talk without being billed. Also the body of any message
//! without its sender's location, for privacy.

use std::borrow::Cow;
use std::ops::Range;

use bytes::Bytes;
use holdline_model::Sdp;
use holdline_sip::message::{Builder, HeaderName, Message, Method};

pub(crate) const SDP: &str = "application/sdp";
const PIDF: &str = "application/pidf+xml";

/// The delimiter and the type of a body in which our SDP joins a message's other content.
const DELIMITER: &[u8] = b"--holdline";
const MULTIPART: &str = "multipart/mixed;boundary=holdline";

/// A body that takes the place of a message's own.
#[derive(Debug)]
pub(crate) enum Body<'a> {
    /// The message's Content headers describe it.
    Kept(Cow<'a, [u8]>),
    /// It has this Content-Type instead.
    Typed(&'static str, Vec<u8>),
    Empty,
}

impl Body<'_> {
    /// Completes a message that has the right Content headers for [`Self::Kept`], and otherwise none.
    pub(crate) fn finish(&self, builder: Builder) -> Bytes {
        match self {
            Self::Kept(bytes) => builder.body(bytes),
            Self::Typed(kind, bytes) => builder.header(HeaderName::ContentType, kind).body(bytes),
            Self::Empty => builder.finish(),
        }
    }
}

/// Returns the body of a message with no SDP other than `ours`.
pub(crate) fn guarded(message: &Message, ours: Option<Vec<u8>>) -> Body<'static> {
    let body = message.body();
    let start = Sdp::in_body(body).map(|sdp| sdp.as_ptr().addr() - body.as_ptr().addr());
    if let Some(delimiter) = delimiter(message) {
        let parts = parts(body, &delimiter, start, ours.as_deref());
        return if parts.is_empty() { Body::Empty } else { Body::Kept(parts.into()) };
    }
    let is_sdp = message.has_sdp() || start.is_some();
    let is_plain =
        !is_sdp && !body.is_empty() && message.header(HeaderName::ContentEncoding).is_none();
    match (ours, message.header(HeaderName::ContentType).filter(|_| is_plain)) {
        (None, _) if message.has_sdp() => Body::Empty,
        (None, _) => Body::Kept(without_addresses(body).into()),
        (Some(ours), None) => Body::Typed(SDP, ours),
        (Some(ours), Some(kind)) => {
            let mut part = [DELIMITER, b"\r\nContent-Type: ", kind].concat();
            let described = [
                ("\r\nContent-Disposition: ", message.header(HeaderName::ContentDisposition)),
                // A `cid:` URI in Geolocation refers to it (RFC 6442 section 4.1).
                ("\r\nContent-ID: ", message.header_named("Content-ID")),
            ];
            for (name, value) in described {
                if let Some(value) = value {
                    part.extend([name.as_bytes(), value].concat());
                }
            }
            part.extend([b"\r\n\r\n".as_slice(), body, b"\r\n"].concat());
            Body::Typed(MULTIPART, parts(&part, DELIMITER, None, Some(ours.as_slice())))
        }
    }
}

/// Returns a multipart body in which `ours` replaces the part that has the peer's SDP at `start`, or else
/// comes first. It is empty if no part remains.
fn parts(body: &[u8], delimiter: &[u8], start: Option<usize>, ours: Option<&[u8]>) -> Vec<u8> {
    // The peer's own headers could declare an encoding, under which our SDP reads differently.
    let head = b"\r\nContent-Type: application/sdp\r\n\r\n";
    let ours = ours.map(|sdp| [delimiter, head, sdp, b"\r\n"].concat());
    let mut kept = ours.clone().filter(|_| start.is_none()).unwrap_or_default();
    // A compressed body has no delimiter, and so is dropped like a preamble.
    for range in sections(body, delimiter) {
        let part = &body[range.clone()];
        if start.is_some_and(|start| range.contains(&start)) {
            kept.extend(ours.iter().flatten());
        } else if is_part(part, delimiter) && !declares_sdp(part) {
            kept.extend(without_addresses(part));
        }
    }
    if !kept.is_empty() {
        kept.extend([delimiter, b"--\r\n"].concat());
    }
    kept
}

/// Returns the body of a message without its PIDF-LO documents (RFC 4119), or `None` if it has none. The
/// result is empty if nothing else remains.
pub(crate) fn without_location(message: &Message) -> Option<Vec<u8>> {
    // The PIDF document of a NOTIFY is the presence that was subscribed to (RFC 3856).
    if *message.method() == Method::Notify {
        return None;
    }
    let Some(delimiter) = delimiter(message) else {
        return message.content_type()?.eq_ignore_ascii_case(PIDF).then(Vec::new);
    };
    let header = [b"content-type:".as_slice(), PIDF.as_bytes()].concat();
    let has_location = |text: &[u8]| {
        let text: Vec<u8> = squeezed(text).collect();
        text.windows(header.len()).any(|window| window == header)
    };
    let body = message.body();
    if !has_location(body) {
        return None;
    }
    let mut kept = Vec::new();
    for part in sections(body, &delimiter).into_iter().map(|range| &body[range]) {
        if is_part(part, &delimiter) && !has_location(part) {
            kept.extend_from_slice(part);
        }
    }
    if !kept.is_empty() {
        kept.extend([delimiter.as_slice(), b"--\r\n"].concat());
    }
    Some(kept)
}

/// Splits a multipart body before each line that starts with the delimiter.
fn sections(body: &[u8], delimiter: &[u8]) -> Vec<Range<usize>> {
    let is_start = |at: &usize| body[*at - 1] == b'\n' && body[*at..].starts_with(delimiter);
    let starts = [0].into_iter().chain((1..body.len()).filter(is_start));
    let starts: Vec<_> = starts.chain([body.len()]).collect();
    starts.iter().zip(starts.iter().skip(1)).map(|(from, to)| *from..*to).collect()
}

/// Returns whether a section is neither the preamble nor the close delimiter.
fn is_part(section: &[u8], delimiter: &[u8]) -> bool {
    section.strip_prefix(delimiter).is_some_and(|rest| !rest.starts_with(b"--"))
}

/// Returns the start of the lines that separate the parts of a multipart body (RFC 2046 section 5.1.1).
fn delimiter(message: &Message) -> Option<Vec<u8>> {
    let value = String::from_utf8_lossy(message.header(HeaderName::ContentType)?);
    let (kind, parameters) = value.split_once(';')?;
    let mut parameters = parameters.split(';').filter_map(|parameter| parameter.split_once('='));
    let (_, boundary) =
        parameters.find(|(name, _)| name.trim().eq_ignore_ascii_case("boundary"))?;
    let is_multipart = kind.trim().to_ascii_lowercase().starts_with("multipart");
    is_multipart.then(|| format!("--{}", boundary.trim().trim_matches('"')).into_bytes())
}

/// Returns whether a part, or one that is nested in it, is declared as SDP in any encoding.
fn declares_sdp(part: &[u8]) -> bool {
    let text: Vec<u8> = squeezed(part).collect();
    let has = |word: &[u8]| text.windows(word.len()).any(|window| window == word);
    has(b"application/sdp") || has(b"-sdpfrag")
}

/// Removes the lines that a lenient peer might take for a media address, or that reveal one.
fn without_addresses(body: &[u8]) -> Vec<u8> {
    let is_address = |line: &[u8]| {
        let start: Vec<u8> = squeezed(line).take(11).collect();
        [&b"c=in"[..], b"a=candidate", b"a=rtcp:"].iter().any(|prefix| start.starts_with(prefix))
            || (start.starts_with(b"o=") && line.windows(6).any(|window| window == b" IN IP"))
    };
    let lines = body.split_inclusive(|byte| matches!(byte, b'\r' | b'\n'));
    lines.filter(|line| !is_address(line)).flatten().copied().collect()
}

/// Returns text in lower case and without white space.
fn squeezed(text: &[u8]) -> impl Iterator<Item = u8> {
    text.iter().filter(|byte| !byte.is_ascii_whitespace()).map(u8::to_ascii_lowercase)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "INVITE sip:1@h SIP/2.0\r\nv: SIP/2.0/UDP h;branch=z9hG4bK1\r\n\
                        f: <sip:a@h>;tag=1\r\nt: <sip:1@h>\r\ni: c\r\nCSeq: 1 INVITE\r\n";

    #[test]
    fn a_location_keeps_its_content_id_when_our_offer_joins_it() {
        let text = format!("{HEAD}c: {PIDF}\r\nContent-ID: <a@b>\r\nl: 7\r\n\r\n<here/>");
        let message = Message::parse(text.into_bytes().into()).unwrap();
        let Body::Typed(MULTIPART, body) = guarded(&message, Some(b"v=0\r\n".to_vec())) else {
            panic!("the body is not multipart");
        };
        let body = String::from_utf8(body).unwrap();
        let part = "pidf+xml\r\nContent-ID: <a@b>\r\n\r\n<here/>\r\n--holdline--\r\n";
        assert!(body.ends_with(part), "{body}");
    }

    #[test]
    fn fuzzed_multipart_bodies_cause_no_panic() {
        let rest = "c: multipart/mixed;boundary=\"b\"\r\n\r\n--b\r\nContent-Type: application/sdp\r\n\r\n\
                    v=0\r\nc=IN IP4 192.0.2.1\r\nm=audio 4000 RTP/AVP 0\r\n\r\n\
                    --b\r\nContent-Type: application/isup\r\n\r\n\x01\x02\r\n\
                    --b\r\nContent-Type: application/pidf+xml\r\n\r\n<here/>\r\n--b--\r\n";
        holdline_fuzz::bytes(&[rest], 2_000, |rest| {
            let Ok(message) = Message::parse([HEAD.as_bytes(), rest].concat().into()) else {
                return false;
            };
            _ = guarded(&message, None);
            _ = without_location(&message);
            matches!(guarded(&message, Some(b"v=0\r\n".to_vec())), Body::Kept(_))
        });
    }
}
