//! SIP messages: a zero-copy parser, typed accessors and a builder (RFC 3261 sections 7, 8.2.6,
//! 18.2, 18.3, 20 and 25; RFC 3581; RFC 4475).
//!
//! ```
//! use bytes::Bytes;
//! use holdline_sip::message::{Builder, HeaderName, Message, Start};
//!
//! let datagram = Bytes::from_static(b"OPTIONS sip:switch SIP/2.0\r\nv: SIP/2.0/UDP a;branch=z9hG4bK1\r\n\
//!     f: <sip:a@a>;tag=1\r\nt: <sip:switch>\r\ni: x@a\r\nCSeq: 1 OPTIONS\r\nl: 0\r\n\r\n");
//! let message = Message::parse(datagram).unwrap();
//! assert!(matches!(message.start(), Start::Request { uri: "sip:switch", .. }));
//! assert_eq!(message.top_via().branch, Some("z9hG4bK1"));
//! let response = Builder::response_to(&message, 200, "")
//!     .with_source("192.0.2.1:5062".parse().unwrap())
//!     .to_tag("hl1")
//!     .header(HeaderName::Allow, "INVITE, ACK, BYE, CANCEL, OPTIONS")
//!     .finish();
//! assert!(response.starts_with(b"SIP/2.0 200 OK\r\nVia: SIP/2.0/UDP a;branch=z9hG4bK1;received=192.0.2.1\r\n"));
//! ```
//!
//! The module is stateless and applies no policy. The switch handles well-formed requests that
//! cannot be served, such as those with an unknown extension in Require, an unsupported scheme or a
//! Max-Forwards of 0.
//!
//! The parser is **lenient** where RFC 4475 requires it: leading line endings, LF line endings,
//! folded lines, compact and unknown header names, whitespace before the colon, several values per
//! line, quoted display names, IPv6, any scheme, method and transport, and non-UTF-8 bytes in
//! fields that the switch does not interpret.
//!
//! It is **strict** where two SIP elements could interpret a message differently: duplicate or
//! missing headers, bare carriage returns, mixed line endings, blank continuation lines, unbalanced
//! quotes, duplicate parameters, numeric overflow, a mismatched CSeq method and extra spaces in the
//! request line. Such a request is rejected with [`Builder::error_response`]. A response or an ACK
//! is dropped.
//!
//! Invariants:
//! - Uninterpreted data is preserved byte for byte. [`Message::bytes`] is the message as received.
//!   Header values are also unchanged, except that each CR and LF of a fold becomes a space, so no
//!   value contains a line ending.
//! - No accessor can fail, because [`Message::parse`] validates everything they return.
//!
//! Only this module uses `rsip`: for reason phrases, and as a reference parser in tests.
#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::string_slice)]
#![cfg_attr(test, allow(clippy::indexing_slicing, clippy::string_slice, reason = "tests"))]

mod address;
mod builder;
mod cseq;
mod error;
mod header_name;
mod identity;
mod lexer;
pub mod limits;
mod method;
mod parse;
mod quoted;
mod reason;
mod received;
mod response_fields;
mod span;
mod spans;
mod start;
#[cfg(test)]
mod tests;
mod text;
mod uri;
mod via;
mod view;

use bytes::Bytes;
use holdline_types::Millis;

pub use address::{Address, AddressError};
pub use builder::Builder;
pub use cseq::{CSeq, RAck};
pub use error::{ParseError, ParseErrorKind};
pub use header_name::HeaderName;
pub use identity::Identity;
pub use method::Method;
pub use quoted::quoted_branch;
pub use reason::reason_phrase;
pub use received::ReceivedRequest;
pub use response_fields::ResponseFields;
pub use start::{Start, is_rejection};
pub use text::{ListItems, SyntaxError};
pub use uri::{Uri, UriError};
pub use via::{BRANCH_COOKIE, Rport, Via, ViaError};
pub use view::Header;

use lexer::HeaderField;
use span::Span;
use spans::{IdentitySpans, ViaSpans};
use start::StartLine;

/// A parsed SIP message: the received bytes, and the offsets of the fields that the switch uses.
///
/// Cloning shares the bytes and copies the offsets. Two messages are equal if their bytes are
/// equal.
#[derive(Clone)]
pub struct Message {
    /// The message as received, from the start line to the end of the body.
    bytes: Bytes,
    /// The unfolded start line and header fields, at the same offsets as in `bytes`. `None` if
    /// there are no folds.
    unfolded: Option<Bytes>,
    start: StartLine,
    fields: Vec<HeaderField>,
    method: Method,
    cseq: u32,
    call_id: Span,
    from: IdentitySpans,
    to: IdentitySpans,
    via: ViaSpans,
    contact: Option<Span>,
    max_forwards: Option<u32>,
    body_start: usize,
    arrived: Option<Millis>,
}

impl Message {
    /// Parses a datagram as one message.
    ///
    /// Content-Length determines the length of the body, and any further bytes are ignored. Without
    /// Content-Length, the body is the rest of the datagram.
    ///
    /// # Errors
    /// Fails if the datagram is a keepalive, is not SIP, or is malformed or ambiguous.
    pub fn parse(datagram: Bytes) -> Result<Self, ParseError> {
        parse::parse(&datagram)
    }

    /// Returns when the message reached the first node, by the cluster clock. `None` if that is not
    /// known, as for a message that was stored or rewritten.
    #[must_use]
    pub const fn arrived(&self) -> Option<Millis> {
        self.arrived
    }

    /// Sets [`Message::arrived`].
    #[must_use]
    pub fn with_arrival(self, arrived: Option<Millis>) -> Self {
        Self { arrived, ..self }
    }

    /// Returns the buffer that header spans refer to.
    fn head(&self) -> &[u8] {
        self.unfolded.as_ref().unwrap_or(&self.bytes)
    }
}
