//! Parse errors and the responses they produce.

use std::borrow::Cow;
use std::fmt;

use super::response_fields::ResponseFields;

macro_rules! kinds {
    ($($(#[$doc:meta])* $name:ident = $text:literal, $status:literal;)*) => {
        /// The category of a parse error, used as a metric label.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum ParseErrorKind {
            $($(#[$doc])* $name,)*
        }

        impl ParseErrorKind {
            /// All kinds, in declaration order.
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// Returns the metric label, in snake case.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }

            /// Returns the status code of the response to a request with this error.
            #[must_use]
            pub const fn status(self) -> u16 {
                match self {
                    $(Self::$name => $status,)*
                }
            }
        }
    };
}

kinds! {
    /// The datagram is empty.
    Empty = "empty", 400;
    /// The datagram contains only line endings. This is a keepalive (RFC 5626 section 3.5.1), not
    /// an error.
    KeepAlive = "keep_alive", 400;
    /// The datagram is longer than [`super::limits::MAX_MESSAGE_BYTES`].
    TooLarge = "too_large", 513;
    /// The first line is neither a request line nor a status line.
    NotSip = "not_sip", 400;
    /// The version is not SIP/2.0.
    BadVersion = "bad_version", 505;
    /// The request line does not have exactly two spaces, or the method is not a token.
    BadStartLine = "bad_start_line", 400;
    /// The status is not a number from 100 to 699.
    BadStatus = "bad_status", 400;
    /// The Request-URI is malformed or contains header fields.
    BadRequestUri = "bad_request_uri", 400;
    /// The start line is longer than [`super::limits::MAX_START_LINE_BYTES`].
    StartLineTooLong = "start_line_too_long", 414;
    /// A header field is longer than [`super::limits::MAX_HEADER_BYTES`].
    HeaderTooLong = "header_too_long", 513;
    /// There are more header fields than [`super::limits::MAX_HEADERS`].
    TooManyHeaders = "too_many_headers", 513;
    /// A list has more values than [`super::limits::MAX_LIST_VALUES`].
    TooManyValues = "too_many_values", 513;
    /// A CR without a following LF occurs before the body.
    BareCr = "bare_cr", 400;
    /// Some lines before the body end with CR LF and some with LF alone.
    MixedLineEnds = "mixed_line_ends", 400;
    /// The start line or a header field contains a control character outside a quoted pair.
    ControlCharacter = "control_character", 400;
    /// A continuation line is blank or precedes the first header field.
    BadFold = "bad_fold", 400;
    /// A header line has no colon, or its name is not a token.
    BadHeaderName = "bad_header_name", 400;
    /// There is no empty line after the header fields.
    NoEndOfHead = "no_end_of_head", 400;
    /// A mandatory header is missing.
    MissingHeader = "missing_header", 400;
    /// A single-valued header appears more than once.
    RepeatedHeader = "repeated_header", 400;
    /// A Via is malformed.
    BadVia = "bad_via", 400;
    /// From is malformed.
    BadFrom = "bad_from", 400;
    /// To is malformed.
    BadTo = "bad_to", 400;
    /// A Contact is malformed.
    BadContact = "bad_contact", 400;
    /// A Route or Record-Route is malformed.
    BadRoute = "bad_route", 400;
    /// The Call-ID is empty or contains a forbidden character.
    BadCallId = "bad_call_id", 400;
    /// CSeq is not a 32-bit number followed by a method.
    BadCSeq = "bad_cseq", 400;
    /// The method in CSeq is not the method of the request.
    MethodMismatch = "method_mismatch", 400;
    /// Max-Forwards is not a number from 0 to 255.
    BadMaxForwards = "bad_max_forwards", 400;
    /// Content-Length is not a 32-bit number.
    BadContentLength = "bad_content_length", 400;
    /// Content-Length exceeds the bytes remaining in the datagram.
    BodyTruncated = "body_truncated", 400;
}

impl fmt::Display for ParseErrorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The datagram is not an acceptable SIP message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{explanation}")]
pub struct ParseError {
    pub kind: ParseErrorKind,
    /// A description of the error that names the header. It quotes nothing from the datagram, so it
    /// is safe to log and to send as a reason phrase.
    pub explanation: Cow<'static, str>,
    /// The fields needed for an error response. `None` for responses, ACKs, non-SIP data and
    /// requests without a valid top Via.
    pub response_fields: Option<Box<ResponseFields>>,
}

/// A parse error to which the fields for a response have not been added yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ParseFailure {
    pub(super) kind: ParseErrorKind,
    pub(super) explanation: Cow<'static, str>,
}

impl ParseFailure {
    pub(super) fn new(kind: ParseErrorKind, explanation: impl Into<Cow<'static, str>>) -> Self {
        Self { kind, explanation: explanation.into() }
    }

    pub(super) fn into_error(self, datagram: &[u8]) -> ParseError {
        let never = matches!(
            self.kind,
            ParseErrorKind::Empty | ParseErrorKind::KeepAlive | ParseErrorKind::NotSip
        );
        let response_fields = (!never)
            .then(|| ResponseFields::extract(datagram, self.kind.status()))
            .flatten()
            .map(Box::new);
        ParseError { kind: self.kind, explanation: self.explanation, response_fields }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_unique_and_in_snake_case() {
        let mut labels: Vec<_> = ParseErrorKind::ALL.iter().map(|kind| kind.as_str()).collect();
        assert!(
            labels.iter().all(|label| label.bytes().all(|b| b.is_ascii_lowercase() || b == b'_'))
        );
        labels.sort_unstable();
        labels.dedup();
        assert_eq!(labels.len(), ParseErrorKind::ALL.len());
    }
}
