//! Parses and builds SIP messages (RFC 3261 section 7).
//!
//! The parser is strict. The switch must send canonical SIP, so any message that it
//! rejects counts as a defect of the switch.

use std::fmt;
use std::net::SocketAddr;
use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::syntax;

/// The methods that the agent distinguishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum UaMethod {
    Invite,
    Ack,
    Bye,
    Cancel,
    Options,
    Register,
    Prack,
    Update,
    Info,
    Refer,
    Notify,
    Other,
}

impl UaMethod {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Invite => "INVITE",
            Self::Ack => "ACK",
            Self::Bye => "BYE",
            Self::Cancel => "CANCEL",
            Self::Options => "OPTIONS",
            Self::Register => "REGISTER",
            Self::Prack => "PRACK",
            Self::Update => "UPDATE",
            Self::Info => "INFO",
            Self::Refer => "REFER",
            Self::Notify => "NOTIFY",
            Self::Other => "(other)",
        }
    }

    /// The inverse of [`UaMethod::as_str`].
    #[must_use]
    pub fn read(text: &str) -> Self {
        let basic =
            [Self::Invite, Self::Ack, Self::Bye, Self::Cancel, Self::Options, Self::Register];
        let extensions = [Self::Prack, Self::Update, Self::Info, Self::Refer, Self::Notify];
        basic
            .into_iter()
            .chain(extensions)
            .find(|method| method.as_str() == text)
            .unwrap_or(Self::Other)
    }
}

impl fmt::Display for UaMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The first line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UaStartLine {
    Request { method: UaMethod, uri: String },
    Response { status: u16 },
}

/// A parsed message.
#[derive(Clone, Debug)]
pub struct UaMessage {
    pub start: UaStartLine,
    pub body: Bytes,
    /// The whole message as it was parsed.
    pub raw: Bytes,
    /// The start line and the headers, with folded lines joined.
    head: String,
    /// The name and value of each header, as ranges of `head`.
    fields: Vec<(Range<usize>, Range<usize>)>,
    cseq: (u32, UaMethod),
    branch: String,
}

/// Why a datagram is not a SIP message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    #[error("no empty line after the headers")]
    NoEnd,
    #[error("head is not UTF-8")]
    NotText,
    #[error("first line is neither request nor status line")]
    BadStart,
    #[error("header line without a colon")]
    BadHeader,
    #[error("mandatory header missing or unreadable: {0}")]
    Missing(&'static str),
    #[error("Content-Length differs from the body's length")]
    BadLength,
}

impl UaMessage {
    /// Parses one datagram.
    pub fn parse(datagram: &Bytes) -> Result<Self, Malformed> {
        let end = datagram.windows(4).position(|w| w == b"\r\n\r\n").ok_or(Malformed::NoEnd)?;
        let head = std::str::from_utf8(&datagram[..end]).map_err(|_| Malformed::NotText)?;
        let mut lines = head.split("\r\n");
        let mut fields = Vec::<(Range<_>, Range<_>)>::with_capacity(16);
        let first = lines.next().unwrap_or_default();
        let start = read_start(first).ok_or(Malformed::BadStart)?;
        let mut head = String::with_capacity(end);
        let mut append = |text: &str| {
            head.push_str(text);
            head.len() - text.len()..head.len()
        };
        append(first);
        append("\n");
        for line in lines {
            if line.starts_with([' ', '\t']) {
                append(" ");
                fields.last_mut().ok_or(Malformed::BadHeader)?.1.end = append(line.trim()).end;
            } else {
                let (name, value) = line.split_once(':').ok_or(Malformed::BadHeader)?;
                fields.push((append(long_name(name.trim())), append(value.trim())));
            }
        }
        let body = datagram.slice(end + 4..);
        let raw = datagram.clone();
        let cseq = (0, UaMethod::Other);
        let mut message = Self { start, body, raw, head, fields, cseq, branch: String::new() };
        message.cseq = message.check()?;
        message.branch = syntax::param(message.top_via(), "branch").unwrap_or_default().to_owned();
        Ok(message)
    }

    /// Returns the first header with this name, which must be in long form.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.all(name).next()
    }

    /// Like [`UaMessage::header`], with an empty string for a missing header.
    #[must_use]
    pub fn get(&self, name: &str) -> &str {
        self.header(name).unwrap_or_default()
    }

    /// Returns the status of a response.
    #[must_use]
    pub const fn status(&self) -> Option<u16> {
        if let UaStartLine::Response { status } = self.start { Some(status) } else { None }
    }

    /// Returns the Request-URI, or an empty string for a response.
    #[must_use]
    pub fn uri(&self) -> &str {
        if let UaStartLine::Request { uri, .. } = &self.start { uri } else { "" }
    }

    /// All values of a header whose values are separated by commas, in order.
    #[must_use]
    pub fn list(&self, name: &str) -> Vec<&str> {
        self.all(name).flat_map(syntax::split_list).collect()
    }

    /// Number and method of the CSeq.
    #[must_use]
    pub const fn cseq(&self) -> (u32, UaMethod) {
        self.cseq
    }

    /// The branch of the top Via; empty if it has none.
    #[must_use]
    pub fn branch(&self) -> &str {
        &self.branch
    }

    #[must_use]
    pub fn call_id(&self) -> &str {
        self.get("call-id")
    }

    /// The tag of From or To.
    #[must_use]
    pub fn tag(&self, header: &str) -> Option<&str> {
        self.header(header).and_then(|value| syntax::param(value, "tag"))
    }

    /// Whether it carries a session description.
    #[must_use]
    pub fn has_sdp(&self) -> bool {
        !self.body.is_empty()
            && self.header("content-type").is_some_and(|kind| kind.starts_with("application/sdp"))
    }

    /// Returns whether this is a keepalive or a session refresh without an offer.
    #[must_use]
    pub fn is_keepalive(&self) -> bool {
        self.cseq.1 == UaMethod::Options || (self.cseq.1 == UaMethod::Update && !self.has_sdp())
    }

    /// Returns all headers with this name, which must be in long form.
    pub fn all<'a, 'n>(&'a self, name: &'n str) -> impl Iterator<Item = &'a str> + use<'a, 'n> {
        let is_it = move |key: &Range<usize>| {
            key.len() == name.len() && self.head[key.clone()].eq_ignore_ascii_case(name)
        };
        let fields = self.fields.iter().filter(move |(key, _)| is_it(key));
        fields.map(|(_, value)| &self.head[value.clone()])
    }

    /// Returns a one-line summary: start line, CSeq, branch and Call-ID.
    #[must_use]
    pub fn brief(&self) -> String {
        let start = self.head.lines().next().unwrap_or_default();
        format!("{start} | {} | {} | {}", self.get("cseq"), self.branch, self.call_id())
    }

    /// Returns the destination of the response to this request (RFC 3261 section 18.2.2, RFC 3581).
    pub(super) fn reply_address(&self, from: SocketAddr) -> SocketAddr {
        let top = self.top_via();
        let sent_by = syntax::sent_by(top).filter(|_| syntax::param(top, "rport").is_none());
        sent_by.map_or(from, |address| SocketAddr::new(from.ip(), address.port()))
    }

    fn top_via(&self) -> &str {
        self.get("via").split(',').next().unwrap_or_default()
    }

    /// Checks the mandatory headers and returns the CSeq.
    fn check(&self) -> Result<(u32, UaMethod), Malformed> {
        for name in ["via", "from", "to", "call-id", "cseq"] {
            self.header(name).ok_or(Malformed::Missing(name))?;
        }
        let cseq = self.header("cseq").and_then(read_cseq).ok_or(Malformed::Missing("cseq"))?;
        if let UaStartLine::Request { method, .. } = self.start
            && cseq.1 != method
        {
            return Err(Malformed::Missing("cseq"));
        }
        let length = self.header("content-length").map(str::parse::<usize>);
        match length {
            None => Ok(cseq),
            Some(Ok(length)) if length == self.body.len() => Ok(cseq),
            Some(_) => Err(Malformed::BadLength),
        }
    }
}

/// A message builder.
#[derive(Clone, Debug)]
pub struct Draft(String);

impl Draft {
    #[must_use]
    pub fn request(method: UaMethod, uri: &str) -> Self {
        Self(format!("{method} {uri} SIP/2.0\r\n"))
    }

    /// Starts a response with the headers that RFC 3261 section 8.2.6.2 requires to be copied. Adds
    /// `tag` to the To header if it has none.
    #[must_use]
    pub fn response(request: &UaMessage, status: u16, tag: Option<&str>) -> Self {
        let mut draft = Self(format!("SIP/2.0 {status} {}\r\n", reason(status)));
        for via in request.all("via") {
            draft = draft.line("Via", via);
        }
        let to = request.get("to");
        let to = match tag {
            Some(tag) if request.tag("to").is_none() => format!("{to};tag={tag}"),
            _ => to.to_owned(),
        };
        draft
            .line("From", request.get("from"))
            .line("To", &to)
            .line("Call-ID", request.call_id())
            .line("CSeq", request.get("cseq"))
    }

    /// Adds the mandatory headers of a request, apart from Via.
    #[must_use]
    pub fn identify(
        self,
        from: &str,
        to: &str,
        call_id: &str,
        cseq: u32,
        method: UaMethod,
    ) -> Self {
        self.line("Max-Forwards", "70")
            .line("From", from)
            .line("To", to)
            .line("Call-ID", call_id)
            .line("CSeq", &format!("{cseq} {method}"))
    }

    /// Adds a header.
    #[must_use]
    pub fn line(mut self, name: &str, value: &str) -> Self {
        for part in [name, ": ", value, "\r\n"] {
            self.0.push_str(part);
        }
        self
    }

    /// Finishes the message, with an optional SDP body.
    #[must_use]
    pub fn end(self, sdp: Option<&str>) -> Bytes {
        let body = sdp.unwrap_or_default();
        let mut draft = self;
        if sdp.is_some() {
            let is_digit = body.starts_with("Signal=");
            let kind = if is_digit { "application/dtmf-relay" } else { "application/sdp" };
            draft = draft.line("Content-Type", kind);
        }
        draft = draft.line("Content-Length", &body.len().to_string());
        Bytes::from(format!("{}\r\n{body}", draft.0))
    }
}

fn read_start(line: &str) -> Option<UaStartLine> {
    if let Some(rest) = line.strip_prefix("SIP/2.0 ") {
        let status = rest.get(..3)?.parse().ok()?;
        return (100..700).contains(&status).then_some(UaStartLine::Response { status });
    }
    let mut parts = line.split(' ');
    let method = parts.next()?;
    let uri = parts.next()?;
    let version = parts.next()?;
    let whole = version == "SIP/2.0" && parts.next().is_none() && !method.is_empty();
    whole.then(|| UaStartLine::Request { method: UaMethod::read(method), uri: uri.to_owned() })
}

fn read_cseq(value: &str) -> Option<(u32, UaMethod)> {
    let (number, method) = value.split_once(' ')?;
    Some((number.parse().ok()?, UaMethod::read(method.trim())))
}

fn long_name(name: &str) -> &str {
    let [letter] = name.as_bytes() else { return name };
    match letter.to_ascii_lowercase() {
        b'v' => "via",
        b'f' => "from",
        b't' => "to",
        b'i' => "call-id",
        b'm' => "contact",
        b'l' => "content-length",
        b'c' => "content-type",
        _ => name,
    }
}

const fn reason(status: u16) -> &'static str {
    match status {
        100 => "Trying",
        180 => "Ringing",
        183 => "Session Progress",
        200 => "OK",
        481 => "Call/Transaction Does Not Exist",
        482 => "Loop Detected",
        486 => "Busy Here",
        487 => "Request Terminated",
        488 => "Not Acceptable Here",
        500 => "Server Internal Error",
        503 => "Service Unavailable",
        _ => "Because",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<UaMessage, Malformed> {
        UaMessage::parse(&Bytes::from(text.to_owned()))
    }

    const HEAD: &str = "BYE sip:a@127.0.0.1 SIP/2.0\r\nv: SIP/2.0/UDP 127.0.0.1;branch=z9\r\n\
         f: <sip:a@h>;tag=1\r\nTo: <sip:b@h>;tag=2\r\nCall-ID: x\r\nCSeq: 2\r\n BYE\r\n";

    #[test]
    fn reads_compact_names_and_folded_lines() {
        let message = parse(&format!("{HEAD}l: 0\r\n\r\n")).unwrap();
        assert_eq!(message.cseq(), (2, UaMethod::Bye));
        assert_eq!((message.branch(), message.tag("from")), ("z9", Some("1")));
    }

    #[test]
    fn rejects_malformed_messages() {
        assert_eq!(parse(&format!("{HEAD}l: 5\r\n\r\n")).unwrap_err(), Malformed::BadLength);
        assert_eq!(parse("hello\r\n\r\n").unwrap_err(), Malformed::BadStart);
        assert_eq!(parse("BYE sip:a SIP/2.0\r\nx\r\n\r\n").unwrap_err(), Malformed::BadHeader);
        assert_eq!(
            parse("BYE sip:a SIP/2.0\r\nx: y\r\n\r\n").unwrap_err(),
            Malformed::Missing("via")
        );
    }

    #[test]
    fn response_copies_mandatory_headers() {
        let request = parse(&format!("{HEAD}\r\n")).unwrap();
        let response =
            UaMessage::parse(&Draft::response(&request, 200, Some("t")).end(None)).unwrap();
        assert_eq!(response.start, UaStartLine::Response { status: 200 });
        assert_eq!((response.branch(), response.tag("to")), ("z9", Some("2")));
    }
}
