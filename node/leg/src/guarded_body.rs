//! Removes from the body of a relayed call's message what would let a peer address media past the
//! relay. Such peers could talk without being billed.

use holdline_sip::message::{HeaderName, Message};

/// Our SDP, and the part of a body that it replaces.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Replacement<'a> {
    pub(crate) start: usize,
    pub(crate) len: usize,
    pub(crate) sdp: &'a [u8],
}

/// Returns the body of a message with no SDP other than ours.
pub(crate) fn guarded(message: &Message, ours: Option<Replacement<'_>>) -> Vec<u8> {
    let body = message.body();
    let Some(delimiter) = delimiter(message) else {
        let Replacement { start, len, sdp } =
            ours.unwrap_or(Replacement { start: 0, len: 0, sdp: &[] });
        let [before, after] = [body.get(..start), body.get(start + len..)];
        let [before, after] =
            [before, after].map(|text| without_addresses(text.unwrap_or_default()));
        return [&before, sdp, &after].concat();
    };
    // A compressed body has no delimiter, and so is dropped like a preamble.
    let is_start = |at: &usize| body[*at - 1] == b'\n' && body[*at..].starts_with(&delimiter);
    let starts = [0].into_iter().chain((1..body.len()).filter(is_start));
    let starts: Vec<_> = starts.chain([body.len()]).collect();
    let mut kept = Vec::new();
    for range in starts.iter().zip(starts.iter().skip(1)).map(|(from, to)| *from..*to) {
        let part = &body[range.clone()];
        let is_part = part.strip_prefix(&*delimiter).is_some_and(|rest| !rest.starts_with(b"--"));
        if let Some(ours) = ours.filter(|ours| range.contains(&ours.start)) {
            // The peer's own headers could declare an encoding, under which our SDP reads differently.
            let head = b"\r\nContent-Type: application/sdp\r\n\r\n";
            kept.extend([&*delimiter, head, ours.sdp, b"\r\n"].concat());
        } else if is_part && !declares_sdp(part) {
            kept.extend(without_addresses(part));
        }
    }
    if !kept.is_empty() {
        kept.extend([&*delimiter, b"--\r\n"].concat());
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
