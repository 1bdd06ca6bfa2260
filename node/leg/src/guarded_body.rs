//! The body of a relayed call's message: with our SDP, and without anything that would let a peer address
//! media past the relay. Such peers could talk without being billed.

use std::borrow::Cow;

use bytes::Bytes;
use holdline_model::Sdp;
use holdline_sip::message::{Builder, HeaderName, Message};

pub(crate) const SDP: &str = "application/sdp";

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
            if let Some(disposition) = message.header(HeaderName::ContentDisposition) {
                part.extend([b"\r\nContent-Disposition: ".as_slice(), disposition].concat());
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
    let is_start = |at: &usize| body[*at - 1] == b'\n' && body[*at..].starts_with(delimiter);
    let starts = [0].into_iter().chain((1..body.len()).filter(is_start));
    let starts: Vec<_> = starts.chain([body.len()]).collect();
    for range in starts.iter().zip(starts.iter().skip(1)).map(|(from, to)| *from..*to) {
        let part = &body[range.clone()];
        let is_part = part.strip_prefix(delimiter).is_some_and(|rest| !rest.starts_with(b"--"));
        if start.is_some_and(|start| range.contains(&start)) {
            kept.extend(ours.iter().flatten());
        } else if is_part && !declares_sdp(part) {
            kept.extend(without_addresses(part));
        }
    }
    if !kept.is_empty() {
        kept.extend([delimiter, b"--\r\n"].concat());
    }
    kept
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
