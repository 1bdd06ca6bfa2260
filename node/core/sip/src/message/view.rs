//! Accessors for the start line, headers and body of a message.

use std::fmt;

use bytes::Bytes;

use super::Message;
use super::cseq::{CSeq, RAck, parse_rack};
use super::header_name::HeaderName;
use super::identity::Identity;
use super::method::Method;
use super::start::{Start, StartLine};
use super::text::{ListItems, number, split_when, trim};
use super::via::Via;

/// A header field as received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header<'a> {
    pub name: HeaderName,
    /// The name as received.
    pub raw_name: &'a str,
    /// The trimmed value, with folds replaced by spaces.
    pub value: &'a [u8],
}

impl Message {
    /// Returns the message as received, from the start line to the end of the body.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Returns the start line.
    #[must_use]
    pub fn start(&self) -> Start<'_> {
        self.start.view(self.head())
    }

    #[must_use]
    pub fn is_request(&self) -> bool {
        matches!(self.start, StartLine::Request { .. })
    }

    /// Returns the method of a request, or the CSeq method of a response.
    #[must_use]
    pub fn method(&self) -> &Method {
        &self.method
    }

    /// Returns the status code of a response, or `None` for a request.
    #[must_use]
    pub fn status(&self) -> Option<u16> {
        match self.start {
            StartLine::Response { status, .. } => Some(status),
            StartLine::Request { .. } => None,
        }
    }

    /// Returns the Request-URI of a request, or `None` for a response.
    #[must_use]
    pub fn request_uri(&self) -> Option<&str> {
        match self.start() {
            Start::Request { uri, .. } => Some(uri),
            Start::Response { .. } => None,
        }
    }

    /// Returns all header fields in order. A list on one line counts as one field.
    pub fn headers(&self) -> impl Iterator<Item = Header<'_>> {
        self.fields.iter().map(|field| Header {
            name: field.name,
            raw_name: field.raw_name.text(self.head()),
            value: field.value.bytes(self.head()),
        })
    }

    /// Returns the values of all fields with this name, in order.
    pub fn header_values(&self, name: HeaderName) -> impl Iterator<Item = &[u8]> {
        let fields = self.fields.iter().filter(move |field| field.name == name);
        fields.map(|field| field.value.bytes(self.head()))
    }

    /// Returns the value of the first field with this name.
    #[must_use]
    pub fn header(&self, name: HeaderName) -> Option<&[u8]> {
        self.header_values(name).next()
    }

    /// Returns the value of the first field with this name, compared case-insensitively. Use it for
    /// names that [`HeaderName`] lacks: compact forms are not recognized.
    #[must_use]
    pub fn header_named(&self, name: &str) -> Option<&[u8]> {
        self.headers()
            .find(|header| header.raw_name.eq_ignore_ascii_case(name))
            .map(|header| header.value)
    }

    /// Returns the Call-ID, which consists of visible ASCII characters.
    #[must_use]
    pub fn call_id(&self) -> &str {
        self.call_id.text(self.head())
    }

    /// Returns the CSeq. In a request, its method equals the request method.
    #[must_use]
    pub fn cseq(&self) -> CSeq<'_> {
        CSeq { number: self.cseq, method: &self.method }
    }

    /// Returns the From value.
    #[must_use]
    pub fn from(&self) -> Identity<'_> {
        self.from.view(self.head())
    }

    /// Returns the To value.
    #[must_use]
    pub fn to(&self) -> Identity<'_> {
        self.to.view(self.head())
    }

    /// Returns the topmost Via.
    #[must_use]
    pub fn top_via(&self) -> Via<'_> {
        self.via.view(self.head())
    }

    /// Returns all Via values as received, topmost first.
    #[must_use]
    pub fn vias(&self) -> Vec<&str> {
        self.list(HeaderName::Via)
    }

    /// Returns the URI of the first Contact, or `None` if there is none or it is `*`.
    #[must_use]
    pub fn contact_uri(&self) -> Option<&str> {
        self.contact.map(|uri| uri.text(self.head()))
    }

    /// Returns all Route values in order.
    #[must_use]
    pub fn routes(&self) -> Vec<&str> {
        self.list(HeaderName::Route)
    }

    /// Returns all Record-Route values in order.
    #[must_use]
    pub fn record_routes(&self) -> Vec<&str> {
        self.list(HeaderName::RecordRoute)
    }

    /// Returns the elements of a list header across all of its fields, in order, skipping those
    /// that are not UTF-8.
    #[must_use]
    pub fn list(&self, name: HeaderName) -> Vec<&str> {
        self.header_values(name)
            .flat_map(ListItems::new)
            .flatten()
            .filter_map(|value| std::str::from_utf8(value).ok())
            .collect()
    }

    /// Returns the option tags in Require.
    #[must_use]
    pub fn require(&self) -> Vec<&str> {
        self.list(HeaderName::Require)
    }

    /// Returns the option tags in Supported.
    #[must_use]
    pub fn supported(&self) -> Vec<&str> {
        self.list(HeaderName::Supported)
    }

    /// Returns Max-Forwards, from 0 to 255.
    #[must_use]
    pub fn max_forwards(&self) -> Option<u32> {
        self.max_forwards
    }

    /// Returns Expires in seconds, or `None` if it is absent or invalid. The method's default then
    /// applies (RFC 3261 section 20.19).
    #[must_use]
    pub fn expires(&self) -> Option<u32> {
        number(self.header(HeaderName::Expires)?)
    }

    /// Returns RSeq, which marks a reliable provisional response (RFC 3262).
    #[must_use]
    pub fn rseq(&self) -> Option<u32> {
        number(self.header(HeaderName::RSeq)?)
    }

    /// Returns the RAck of a PRACK (RFC 3262).
    #[must_use]
    pub fn rack(&self) -> Option<RAck> {
        parse_rack(self.header(HeaderName::RAck)?)
    }

    /// Returns Content-Length. If present, it equals the length of the body.
    #[must_use]
    pub fn content_length(&self) -> Option<u32> {
        number(self.header(HeaderName::ContentLength)?)
    }

    /// Returns the media type of the body without parameters, such as `application/sdp`. Compare it
    /// case-insensitively.
    #[must_use]
    pub fn content_type(&self) -> Option<&str> {
        let value = self.header(HeaderName::ContentType)?;
        let (media_type, _) = split_when(value, |byte| byte == b';');
        std::str::from_utf8(trim(media_type)).ok()
    }

    #[must_use]
    pub fn body(&self) -> &[u8] {
        self.bytes.get(self.body_start..).unwrap_or_default()
    }

    /// Returns whether the body is SDP, or a multipart body that contains SDP.
    #[must_use]
    pub fn has_sdp(&self) -> bool {
        const SDP: &[u8] = b"application/sdp";
        let Some(content_type) = self.content_type() else { return false };
        if self.body().is_empty() {
            return false;
        }
        if content_type.as_bytes().eq_ignore_ascii_case(SDP) {
            return true;
        }
        let is_multipart = content_type
            .split_once('/')
            .is_some_and(|(kind, _)| kind.eq_ignore_ascii_case("multipart"));
        is_multipart && self.body().windows(SDP.len()).any(|part| part.eq_ignore_ascii_case(SDP))
    }
}

impl PartialEq for Message {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl Eq for Message {}

/// Shows the fields that identify the message, and no personal data.
impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Message")
            .field("status", &self.status())
            .field("cseq", &self.cseq())
            .field("call_id", &self.call_id())
            .field("branch", &self.top_via().branch)
            .field("len", &self.bytes.len())
            .finish_non_exhaustive()
    }
}
