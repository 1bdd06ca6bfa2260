//! Scans a message's header fields (RFC 3261 section 7.3) in one pass, to find its trace and to
//! redact it.
//!
//! It validates nothing. The switch has already parsed or built the message, and a full parse would
//! cost more than the rest of tracing.

use bytes::Bytes;
use holdline_model::CallIdentifier;
use holdline_sip::message::reason_phrase;

use crate::{TraceOptions, body};

/// The parts of a message that tracing needs. A missing part is empty.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MessageHead<'a> {
    pub(crate) start: &'a [u8],
    /// The method in the CSeq header.
    pub(crate) method: &'a [u8],
    pub(crate) call_id: &'a [u8],
    pub(crate) from_tag: &'a [u8],
    pub(crate) to_tag: &'a [u8],
    pub(crate) body: &'a [u8],
    content_type: &'a [u8],
    has_credentials: bool,
}

impl<'a> MessageHead<'a> {
    pub(crate) fn read(message: &'a [u8]) -> Self {
        let mut lines = HeadLines(message);
        let mut head =
            Self { start: lines.next().unwrap_or_default().trim_ascii(), ..Self::default() };
        for line in lines.by_ref() {
            let (name, value) = split(line, b':');
            if is(name, &["from", "f"]) {
                head.from_tag = tag(value);
            } else if is(name, &["to", "t"]) {
                head.to_tag = tag(value);
            } else if is(name, &["call-id", "i"]) {
                head.call_id = value;
            } else if is(name, &["content-type", "c"]) {
                head.content_type = value;
            } else if is(name, &["cseq"]) {
                head.method = value.rsplit(u8::is_ascii_whitespace).next().unwrap_or_default();
            } else {
                head.has_credentials |= is(name, CREDENTIALS);
            }
        }
        Self { body: lines.0, ..head }
    }

    /// Returns the status code and reason phrase, or `None` for a request.
    pub(crate) fn status_line(&self) -> Option<&'a [u8]> {
        let (version, rest) = split(self.start, b' ');
        is(version, &["SIP/2.0"]).then_some(rest)
    }

    pub(crate) fn status(&self) -> Option<u16> {
        std::str::from_utf8(self.status_line()?.get(..3)?).ok()?.parse().ok()
    }

    /// Returns our tag in a message that we sent or received.
    pub(crate) fn our_tag(&self, is_sent: bool) -> Option<CallIdentifier<'a>> {
        let is_our_request = is_sent == self.status_line().is_none();
        CallIdentifier::from_tag(if is_our_request { self.from_tag } else { self.to_tag })
    }

    /// Returns whether the message is an INVITE outside a dialog.
    pub(crate) fn is_initial_invite(&self) -> bool {
        self.to_tag.is_empty() && self.start.starts_with(b"INVITE ")
    }

    /// Returns a well-formed copy without the body and credentials that `options` excludes, or
    /// `None` if the message needs no redaction.
    pub(crate) fn redacted(&self, message: &[u8], options: &TraceOptions) -> Option<Bytes> {
        let cuts_body = !self.body.is_empty() && !body::is_kept(self.content_type, options);
        if self.body.is_empty() && (options.credentials || !self.has_credentials) {
            return None;
        }
        let mut kept = Vec::with_capacity(message.len());
        copy(message, &mut kept, cuts_body, |name| !options.credentials && is(name, CREDENTIALS));
        if !cuts_body {
            body::mask(self.body, self.content_type, options, &mut kept);
        }
        Some(kept.into())
    }

    /// Returns a copy of a message that we sent, without anything that may have been relayed from the
    /// other leg: its reason phrase, its body, and all but the header fields that we write ourselves.
    pub(crate) fn without_relayed(&self, message: &[u8]) -> Bytes {
        let start = match self.status() {
            Some(status) => format!("SIP/2.0 {status} {}", reason_phrase(status)).into_bytes(),
            None => self.start.to_vec(),
        };
        let mut kept = [start.as_slice(), b"\r\n"].concat();
        let mut fields = HeadLines(message);
        fields.next();
        // The Contact of a failure response names another destination.
        let is_ours = self.status().is_none_or(|status| status < 300);
        let fields = fields.filter(|line| {
            let (name, _) = split(line, b':');
            is(name, NOT_RELAYED) || (is_ours && is(name, &["contact", "m"]))
        });
        kept.extend(fields.flatten());
        end_without_body(self.body.len(), &mut kept);
        kept.into()
    }

    /// Returns a copy without the header fields and bodies in which phone numbers are encoded.
    pub(crate) fn without_encoded(&self, message: &[u8]) -> Vec<u8> {
        let is_sdp = is(split(self.content_type, b';').0, &["application/sdp"]);
        let cuts_body = !self.body.is_empty() && !is_sdp;
        let mut kept = Vec::with_capacity(message.len());
        copy(message, &mut kept, cuts_body, |name| is(name, ENCODED) || is(name, CREDENTIALS));
        if !cuts_body {
            kept.extend_from_slice(self.body);
        }
        kept
    }
}

/// Copies a message up to its body, without the values of the header fields that `is_secret` selects.
fn copy(message: &[u8], kept: &mut Vec<u8>, cuts_body: bool, is_secret: impl Fn(&[u8]) -> bool) {
    let mut lines = HeadLines(message);
    for line in lines.by_ref() {
        let (name, _) = split(line, b':');
        if is_secret(name) {
            kept.extend_from_slice(name);
            kept.extend_from_slice(b": Redacted\r\n");
        } else if !(cuts_body && is(name, &["content-length", "l"])) {
            kept.extend_from_slice(line);
        }
    }
    if cuts_body {
        end_without_body(lines.0.len(), kept);
    } else {
        kept.extend_from_slice(b"\r\n");
    }
}

/// Ends the header of a message whose body of `length` bytes is left out.
fn end_without_body(length: usize, kept: &mut Vec<u8>) {
    if length > 0 {
        kept.extend_from_slice(format!("X-Redacted-Body-Length: {length}\r\n").as_bytes());
    }
    kept.extend_from_slice(b"Content-Length: 0\r\n\r\n");
}

/// Iterates over the start line and the header fields, including continuation lines and line
/// endings. Afterward, the remaining bytes are the body.
struct HeadLines<'a>(&'a [u8]);

impl<'a> Iterator for HeadLines<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        if let [b'\r', b'\n', body @ ..] | [b'\n', body @ ..] | body @ [] = self.0 {
            self.0 = body;
            return None;
        }
        let mut ends = memchr::memchr_iter(b'\n', self.0).map(|at| at + 1);
        let end = ends.find(|end| !matches!(self.0.get(*end), Some(b' ' | b'\t')));
        self.0.split_off(..end.unwrap_or(self.0.len()))
    }
}

fn split(text: &[u8], mark: u8) -> (&[u8], &[u8]) {
    let mut parts = text.splitn(2, |byte| *byte == mark).map(<[u8]>::trim_ascii);
    (parts.next().unwrap_or_default(), parts.next().unwrap_or_default())
}

fn tag(value: &[u8]) -> &[u8] {
    let (_, behind_uri) = value.split_at(memchr::memrchr(b'>', value).unwrap_or(0));
    let mut parameters =
        behind_uri.split(|byte| *byte == b';').skip(1).map(|parameter| split(parameter, b'='));
    parameters.find(|(name, _)| is(name, &["tag"])).unwrap_or_default().1
}

fn is(name: &[u8], names: &[&str]) -> bool {
    names.iter().any(|known| name.eq_ignore_ascii_case(known.as_bytes()))
}

const CREDENTIALS: &[&str] =
    &["authorization", "proxy-authorization", "authentication-info", "proxy-authentication-info"];

/// The header fields whose values come from the recipient or from us, or are only tokens and timers.
#[rustfmt::skip]
const NOT_RELAYED: &[&str] = &[
    "via", "v", "from", "f", "to", "t", "call-id", "i", "cseq", "route", "record-route",
    "max-forwards", "require", "rseq", "rack", "session-expires", "x", "min-se", "expires",
    "www-authenticate", "proxy-authenticate", "x-redacted-body-length",
];

/// The header fields that contain phone numbers in Base64 or hexadecimal.
const ENCODED: &[&str] = &["identity", "y", "user-to-user"];

#[cfg(test)]
mod tests {
    use holdline_sip::message::Message;

    use super::*;

    const INVITE: &str = "INVITE sip:1@h SIP/2.0\r\nv: SIP/2.0/UDP h;branch=z9hG4bK1\r\n\
        f: \"x;tag=no\" <sip:a@h;tag=no>\r\n ; TAG = yes;x\r\nt: sip:1@h\r\ni : c\r\nCSeq: 1 INVITE\r\n\
        PROXY-authorization : Digest\r\n\tresponse=\"secret\"\r\nl: 35\r\n\r\nv=0\r\na=crypto:1 AES inline:secret\r\n";

    fn kept(message: &[u8], bodies: bool, credentials: bool) -> Bytes {
        let bodies = if bodies { crate::TraceBodies::All } else { crate::TraceBodies::None };
        let options = TraceOptions { bodies, credentials, ..TraceOptions::default() };
        let redacted = MessageHead::read(message).redacted(message, &options);
        redacted.unwrap_or_else(|| Bytes::copy_from_slice(message))
    }

    #[test]
    fn parses_compact_and_folded_header_fields() {
        let head = MessageHead::read(INVITE.as_bytes());
        assert_eq!([head.from_tag, head.call_id, head.method], [&b"yes"[..], b"c", b"INVITE"]);
        assert!(head.is_initial_invite());
    }

    #[test]
    fn redacts_according_to_the_options_and_stays_well_formed() {
        for (bodies, credentials, secrets, body) in
            [(false, false, 0, 0), (true, false, 0, 35), (false, true, 1, 0), (true, true, 2, 35)]
        {
            let kept = kept(INVITE.as_bytes(), bodies, credentials);
            assert_eq!(String::from_utf8_lossy(&kept).matches("secret").count(), secrets);
            assert_eq!(Message::parse(kept).unwrap().body().len(), body);
        }
    }

    #[test]
    fn a_message_truncated_at_any_byte_reveals_no_secret() {
        for end in 0..INVITE.len() {
            let kept = kept(&INVITE.as_bytes()[..end], true, false);
            assert!(!String::from_utf8_lossy(&kept).contains("sec"), "{end}");
        }
    }

    #[test]
    fn fuzzed_messages_cause_no_panic() {
        let multipart = "SIP/2.0 200 OK\r\ni: c\r\nc: multipart/mixed;boundary=b\r\n\r\n\
                         --b\r\nContent-Type: application/sdp\r\n\r\nv=0\r\nk=clear:a\r\n--b--\r\n";
        holdline_fuzz::bytes(&[INVITE, multipart], 2_000, |message| {
            let head = MessageHead::read(message);
            _ = (head.status(), head.our_tag(true), kept(message, true, false));
            head.redacted(message, &TraceOptions::default()).is_some() || !head.call_id.is_empty()
        });
    }
}
