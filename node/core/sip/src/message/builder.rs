//! Builds SIP messages. Header names are written in their long form, and Content-Length is computed
//! and written last.
//!
//! Control characters in a value are replaced with spaces, which prevents header injection and
//! truncation. Values are not otherwise validated, because they come from a parsed message or from
//! our own code.

use std::fmt::{self, Display, Write};
use std::net::SocketAddr;
use std::ops::Range;

use bytes::Bytes;

use super::Message;
use super::header_name::HeaderName;
use super::lexer::is_control;
use super::method::Method;
use super::reason::reason_phrase;
use super::response_fields::ResponseFields;
use super::text::{HeaderParams, is_token, split_when};
use super::via::{Rport, Via};

/// The initial buffer capacity, which fits most messages.
const USUAL_BYTES: usize = 1024;

/// A message under construction. Headers are written in the order in which they are added.
#[derive(Clone, Debug)]
pub struct Builder {
    /// The message so far.
    out: Vec<u8>,
    /// The position of a response's top Via value in `out`, for [`Builder::with_source`].
    top_via: Option<Range<usize>>,
    /// The position of a response's To value in `out`, for [`Builder::to_tag`].
    to: Option<Range<usize>>,
}

impl Builder {
    /// Starts a request with no headers.
    #[must_use]
    pub fn request(method: &Method, uri: &str) -> Self {
        let mut out = Vec::with_capacity(USUAL_BYTES);
        out.extend_from_slice(method.as_str().as_bytes());
        out.push(b' ');
        push_one_line(&mut out, uri.as_bytes());
        out.extend_from_slice(b" SIP/2.0\r\n");
        Self { out, top_via: None, to: None }
    }

    /// Starts a response with no headers. An empty `reason` selects the default reason phrase.
    #[must_use]
    pub fn response(status: u16, reason: &str) -> Self {
        let reason = if reason.is_empty() { reason_phrase(status) } else { reason };
        let mut out = Vec::with_capacity(USUAL_BYTES);
        out.extend_from_slice(b"SIP/2.0 ");
        push_display(&mut out, status);
        out.push(b' ');
        push_one_line(&mut out, reason.as_bytes());
        out.extend_from_slice(b"\r\n");
        Self { out, top_via: None, to: None }
    }

    /// Starts a response to `request`, copying its Via, From, To, Call-ID and CSeq (RFC 3261
    /// section 8.2.6.2). An empty `reason` selects the default reason phrase.
    ///
    /// Then call [`Builder::with_source`] unless the request arrived over a reliable transport, and
    /// [`Builder::to_tag`] unless the status is 100.
    #[must_use]
    pub fn response_to(request: &Message, status: u16, reason: &str) -> Self {
        let cseq = request.header(HeaderName::CSeq).unwrap_or_default();
        let vias = request.vias();
        Self::response(status, reason).copying(
            vias.iter().map(|via| via.as_bytes()),
            Some(request.from().raw),
            Some(request.to().raw),
            Some(request.call_id().as_bytes()),
            Some(cseq),
        )
    }

    /// Starts the response to a malformed request, with the error as its reason phrase (RFC 3261
    /// section 21.4.1). Returns `None` if no response may or can be sent.
    #[must_use]
    pub fn error_response(error: &super::ParseError) -> Option<Self> {
        let ResponseFields { status, vias, from, to, call_id, cseq, method: _ } =
            error.response_fields.as_deref()?;
        Some(Self::response(*status, &error.explanation).copying(
            vias.iter().map(Vec::as_slice),
            from.as_deref(),
            to.as_deref(),
            call_id.as_deref(),
            cseq.as_deref(),
        ))
    }

    fn copying<'a>(
        mut self,
        mut vias: impl Iterator<Item = &'a [u8]>,
        from: Option<&[u8]>,
        to: Option<&[u8]>,
        call_id: Option<&[u8]>,
        cseq: Option<&[u8]>,
    ) -> Self {
        self.top_via = vias.next().map(|via| self.push(HeaderName::Via, via));
        for via in vias {
            self.push(HeaderName::Via, via);
        }
        for (name, value) in
            [(HeaderName::From, from), (HeaderName::CallId, call_id), (HeaderName::CSeq, cseq)]
        {
            if let Some(value) = value {
                self.push(name, value);
            }
        }
        self.to = to.map(|to| self.push(HeaderName::To, to));
        self
    }

    /// Appends a header field and returns the position of its value.
    fn push(&mut self, name: HeaderName, value: &[u8]) -> Range<usize> {
        push_field(&mut self.out, name.as_str(), value);
        let end = self.out.len() - LINE_END.len();
        end - value.len()..end
    }

    /// Records the request's source in the response's top Via. Adds `received` if sent-by differs
    /// from the source or the sender requested `rport` (RFC 3261 section 18.2.1), and fills in
    /// `rport` if requested (RFC 3581 section 4). Any values that the sender supplied are replaced.
    #[must_use]
    pub fn with_source(mut self, source: SocketAddr) -> Self {
        let raw = self.top_via.clone().and_then(|at| Some((self.out.get(at.clone())?, at)));
        let new = raw.and_then(|(raw, at)| Some((via_with_source(raw, source)?, at)));
        if let Some((via, at)) = new {
            let end = at.start + via.len();
            // To follows Via in the buffer, so its position shifts with the length of the Via.
            self.to = self.to.map(|to| to.start - at.end + end..to.end - at.end + end);
            self.top_via = Some(at.start..end);
            self.out.splice(at, via);
        }
        self
    }

    /// Adds a tag to the response's To header, unless it already has one.
    #[must_use]
    pub fn to_tag(mut self, tag: &str) -> Self {
        let Some(at) = self.to.clone() else { return self };
        let to = self.out.get(at.clone()).unwrap_or_default();
        // A malformed To is copied verbatim, without a tag.
        if super::Identity::parse(to).is_ok_and(|to| to.tag.is_none()) {
            let rest = self.out.split_off(at.end);
            self.out.extend_from_slice(b";tag=");
            push_one_line(&mut self.out, tag.as_bytes());
            self.to = Some(at.start..self.out.len());
            self.out.extend_from_slice(&rest);
        }
        self
    }

    /// Copies the request's Record-Route values, as required in a response that creates a dialog
    /// (RFC 3261 section 12.1.1).
    #[must_use]
    pub fn record_routes_of(mut self, request: &Message) -> Self {
        for value in request.header_values(HeaderName::RecordRoute) {
            self.push(HeaderName::RecordRoute, value);
        }
        self
    }

    /// Adds a header field. Ignores Content-Length, which [`Builder::body`] writes, and
    /// [`HeaderName::Other`], for which there is [`Builder::header_named`].
    #[must_use]
    pub fn header(mut self, name: HeaderName, value: impl AsRef<[u8]>) -> Self {
        if !matches!(name, HeaderName::ContentLength | HeaderName::Other) {
            self.push(name, value.as_ref());
        }
        self
    }

    /// Adds a header field, formatting its value directly into the buffer:
    /// `builder.header_display(HeaderName::CSeq, format_args!("{number} {method}"))`.
    #[must_use]
    pub fn header_display(mut self, name: HeaderName, value: impl Display) -> Self {
        if !matches!(name, HeaderName::ContentLength | HeaderName::Other) {
            self.out.extend_from_slice(name.as_str().as_bytes());
            self.out.extend_from_slice(b": ");
            push_display(&mut self.out, value);
            self.out.extend_from_slice(LINE_END);
        }
        self
    }

    /// Adds a header field by name. A known name is written in its long form and any other
    /// verbatim. A name that is not a token is ignored.
    #[must_use]
    pub fn header_named(mut self, name: &str, value: impl AsRef<[u8]>) -> Self {
        let known = HeaderName::from_bytes(name.as_bytes());
        if known != HeaderName::Other {
            return self.header(known, value);
        }
        if is_token(name.as_bytes()) {
            push_field(&mut self.out, name, value.as_ref());
        }
        self
    }

    /// Completes the message without a body.
    #[must_use]
    pub fn finish(self) -> Bytes {
        self.body(b"")
    }

    /// Completes the message with a body. The caller must have added Content-Type.
    #[must_use]
    pub fn body(self, body: &[u8]) -> Bytes {
        let mut this = self;
        let length = HeaderName::ContentLength.as_str().as_bytes();
        this.out.extend_from_slice(length);
        this.out.extend_from_slice(b": ");
        push_display(&mut this.out, body.len());
        this.out.extend_from_slice(b"\r\n\r\n");
        this.out.extend_from_slice(body);
        // Transactions keep the message, so copy it into an allocation of the exact size. Unlike
        // shrinking, this frees the whole buffer, which the allocator can reuse for the next
        // message.
        Bytes::copy_from_slice(&this.out)
    }
}

const LINE_END: &[u8] = b"\r\n";

fn push_field(out: &mut Vec<u8>, name: &str, value: &[u8]) {
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(b": ");
    push_one_line(out, value);
    out.extend_from_slice(LINE_END);
}

/// Appends `text`, replacing control characters with spaces, because some SIP elements treat NUL as
/// the end of the input. A quoted pair is preserved unless it escapes CR or LF.
fn push_one_line(out: &mut Vec<u8>, text: &[u8]) {
    let start = out.len();
    out.extend_from_slice(text);
    if !text.iter().fold(false, |found, byte| found | is_control(*byte)) {
        return;
    }
    let mut before = b' ';
    for byte in out.iter_mut().skip(start) {
        if matches!(byte, b'\r' | b'\n') || (is_control(*byte) && before != b'\\') {
            *byte = b' ';
        }
        before = *byte;
    }
}

fn push_display(out: &mut Vec<u8>, value: impl Display) {
    // The writer cannot fail. A value whose `Display` implementation fails is truncated.
    let _ = write!(OneLine(out), "{value}");
}

/// A writer that replaces line endings and other control characters with spaces.
struct OneLine<'a>(&'a mut Vec<u8>);

impl Write for OneLine<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        push_one_line(self.0, text.as_bytes());
        Ok(())
    }
}

/// Returns the Via with `received` and `rport` set (RFC 3261 section 18.2.1, RFC 3581 section 4).
/// Returns `None` if it needs no change or is malformed, which the callers rule out.
fn via_with_source(raw: &[u8], source: SocketAddr) -> Option<Vec<u8>> {
    let (via, _) = Via::parse_any_version(raw).ok()?;
    let wants_rport = via.rport != Rport::Absent;
    // A dual-stack socket reports IPv4 sources as mapped addresses, which never appear in a Via.
    let address = source.ip().to_canonical();
    let wants_received = wants_rport || via.host_ip() != Some(address);
    if !wants_received && via.received.is_none() {
        return None;
    }
    let (sent_by, params) = split_when(raw, |byte| byte == b';');
    let mut out = sent_by.to_vec();
    for param in HeaderParams::new(params) {
        let param = param.ok()?;
        if param.is("received") || param.is("rport") {
            continue;
        }
        out.push(b';');
        out.extend_from_slice(param.name);
        if let Some(value) = param.value {
            out.push(b'=');
            out.extend_from_slice(value);
        }
    }
    if wants_received {
        push_display(&mut out, format_args!(";received={address}"));
    }
    if wants_rport {
        push_display(&mut out, format_args!(";rport={}", source.port()));
    }
    Some(out)
}
