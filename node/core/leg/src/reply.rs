//! Responses that the switch generates. Each is a function of its request, so a retransmission gets an identical
//! response.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use holdline_model::{CallIdentifier, Flow};
use holdline_sip::message::{
    Builder, HeaderName, Message, Method, ParseError, ReceivedRequest, Rport, Start, Via,
    reason_phrase,
};

use crate::header_policy;

/// An error response that the switch generates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorResponse {
    /// 400 with this reason phrase.
    BadRequest(&'static str),
    /// 403.
    Forbidden,
    /// 404.
    NotFound,
    /// 405.
    NotAllowed,
    /// 420 with the unsupported option tags from Require.
    BadExtension,
    /// 422 with Min-SE, in seconds.
    TooSmall(u32),
    /// 423 with Min-Expires, in seconds.
    TooBrief(u32),
    /// 555 (RFC 8599).
    PushUnsupported,
    /// 480.
    Absent,
    /// 480 with a Warning: a `sips:` URI has no TLS target (RFC 5630 section 5.3).
    NotSecure,
    /// 481.
    NoDialog,
    /// 482: a merged request or a loop.
    Merged,
    /// 483.
    TooManyHops,
    /// 488 with this reason phrase.
    NotAcceptable(&'static str),
    /// 489 with Allow-Events.
    BadEvent,
    /// 491: the request crossed one from the other side.
    Pending,
    /// 500: the CSeq is out of order, or the admission failed.
    InternalError,
    /// 500 with Retry-After: an earlier request is still pending.
    Overlapping,
    /// 501.
    NotImplemented,
    /// This status, without further headers.
    Status(u16),
    /// 513.
    TooLong,
    /// 503 with Retry-After.
    Unavailable(Duration),
    /// 429 or 503 with Retry-After: a limit is reached.
    Limited {
        status: u16,
        /// Milliseconds until the limit allows another request.
        retry_after_ms: u64,
    },
}

impl ErrorResponse {
    pub const fn status(self) -> u16 {
        match self {
            Self::BadRequest(_) => 400,
            Self::Forbidden => 403,
            Self::NotFound => 404,
            Self::NotAllowed => 405,
            Self::BadExtension => 420,
            Self::TooSmall(_) => 422,
            Self::TooBrief(_) => 423,
            Self::PushUnsupported => 555,
            Self::Absent | Self::NotSecure => 480,
            Self::NoDialog => 481,
            Self::Merged => 482,
            Self::TooManyHops => 483,
            Self::NotAcceptable(_) => 488,
            Self::BadEvent => 489,
            Self::Pending => 491,
            Self::InternalError | Self::Overlapping => 500,
            Self::NotImplemented => 501,
            Self::Unavailable(_) => 503,
            Self::TooLong => 513,
            Self::Limited { status, .. } | Self::Status(status) => status,
        }
    }
}

/// Builds an error response. It gets the stateless To tag unless the request already has a tag.
pub fn reject(request: &Message, flow: Flow, why: ErrorResponse) -> Bytes {
    let reason =
        if let ErrorResponse::BadRequest(reason) | ErrorResponse::NotAcceptable(reason) = why {
            reason
        } else {
            ""
        };
    let builder = Builder::response_to(request, why.status(), reason)
        .with_source(flow.peer)
        .to_tag(&CallIdentifier::stateless_tag());
    match why {
        ErrorResponse::NotAllowed | ErrorResponse::NotImplemented => {
            builder.header(HeaderName::Allow, header_policy::ALLOW)
        }
        ErrorResponse::BadEvent => {
            builder.header(HeaderName::AllowEvents, header_policy::ALLOW_EVENTS)
        }
        ErrorResponse::BadExtension => {
            let kind = kind_of(request);
            let options = request.require();
            let unsupported: Vec<&str> = options
                .into_iter()
                .filter(|option| !header_policy::is_transparent(option, request, kind))
                .collect();
            builder.header(HeaderName::Unsupported, unsupported.join(", "))
        }
        ErrorResponse::Unavailable(after) => {
            builder.header(HeaderName::RetryAfter, after.as_secs().max(1).to_string())
        }
        ErrorResponse::TooSmall(min) => builder.header_display(HeaderName::MinSe, min),
        ErrorResponse::TooBrief(min) => builder.header_display(HeaderName::MinExpires, min),
        ErrorResponse::NotSecure => {
            let warning = format!("380 {} \"SIPS Not Allowed\"", header_policy::AGENT);
            builder.header(HeaderName::Warning, warning)
        }
        // RFC 3261 section 14.2 requires a value between 0 and 10 seconds.
        ErrorResponse::Overlapping => builder.header(HeaderName::RetryAfter, "1"),
        ErrorResponse::Limited { retry_after_ms: 0, status } if !matches!(status, 429 | 503) => {
            builder
        }
        ErrorResponse::Limited { retry_after_ms, .. } => {
            let seconds = retry_after_ms.div_ceil(1_000).max(1);
            builder.header(HeaderName::RetryAfter, seconds.to_string())
        }
        ErrorResponse::BadRequest(_)
        | ErrorResponse::Forbidden
        | ErrorResponse::NotFound
        | ErrorResponse::Absent
        | ErrorResponse::TooLong
        | ErrorResponse::NotAcceptable(_)
        | ErrorResponse::Pending
        | ErrorResponse::Status(_)
        | ErrorResponse::NoDialog
        | ErrorResponse::Merged
        | ErrorResponse::TooManyHops
        | ErrorResponse::PushUnsupported
        | ErrorResponse::InternalError => builder,
    }
    .finish()
}

/// Returns whether a request requires an extension that is not supported across the switch.
pub fn has_bad_extension(request: &Message) -> bool {
    let kind = kind_of(request);
    request.require().iter().any(|option| !header_policy::is_transparent(option, request, kind))
}

fn kind_of(request: &Message) -> header_policy::MessageKind {
    match request.to().tag {
        Some(_) => header_policy::MessageKind::Within,
        None => header_policy::MessageKind::Initial,
    }
}

/// Builds the 200 to a BYE or CANCEL.
pub fn ok(request: &Message, flow: Flow, tag: &str) -> Bytes {
    Builder::response_to(request, 200, "").with_source(flow.peer).to_tag(tag).finish()
}

/// Builds the 200 to an OPTIONS, with our capabilities.
pub fn options(request: &Message, flow: Flow) -> Bytes {
    Builder::response_to(request, 200, "")
        .with_source(flow.peer)
        .to_tag(&CallIdentifier::stateless_tag())
        .header(HeaderName::Allow, header_policy::ALLOW)
        .header(HeaderName::AllowEvents, header_policy::ALLOW_EVENTS)
        .header(HeaderName::Accept, "application/sdp")
        .header(HeaderName::Supported, header_policy::TRANSFER_OPTIONS.join(", "))
        .finish()
}

/// Builds the response to a malformed request, if enough of it could be parsed.
pub fn malformed(error: &ParseError, flow: Flow) -> Option<Bytes> {
    let answer = Builder::error_response(error)?;
    Some(answer.with_source(flow.peer).to_tag(&CallIdentifier::stateless_tag()).finish())
}

/// Builds a response without content. A 100 echoes the request's Timestamp (RFC 3261 section
/// 8.2.6.1).
pub fn plain(request: &ReceivedRequest, status: u16) -> Bytes {
    let builder = Builder::response_to(&request.message, status, "").with_source(request.flow.peer);
    match request.message.header(HeaderName::Timestamp).filter(|_| status == 100) {
        Some(sent) => builder.header(HeaderName::Timestamp, sent).finish(),
        None => builder.finish(),
    }
}

/// Reads the status code of a response that we built.
pub(crate) fn status_in(bytes: &[u8]) -> u16 {
    let digits = bytes.get(8..11).and_then(|digits| std::str::from_utf8(digits).ok());
    digits.and_then(|digits| digits.parse().ok()).unwrap_or(0)
}

/// Returns the flow for responses (RFC 3261 section 18.2.2, RFC 3581 section 4): the request's
/// connection or, over UDP, its source address. The port is the source port with `rport`, and
/// otherwise the Via port.
pub fn reply_flow(request: &Message, flow: Flow) -> Flow {
    via_flow(&request.top_via(), flow)
}

/// Like [`reply_flow`], given the top Via.
pub fn via_flow(via: &Via<'_>, flow: Flow) -> Flow {
    match via.rport {
        _ if flow.transport.is_reliable() => flow,
        Rport::Requested | Rport::Port(_) => flow,
        Rport::Absent => {
            let port = via.port.unwrap_or(flow.transport.default_port());
            flow.to(SocketAddr::new(flow.peer.ip(), port))
        }
    }
}

/// Returns the status code of a response, or 0 for a request.
pub fn status_of(message: &Message) -> u16 {
    message.status().unwrap_or(0)
}

/// Returns the Q.850 cause in the Reason header of a request or response (RFC 3326).
pub fn q850_of(message: &Message) -> Option<u8> {
    message.list(HeaderName::Reason).into_iter().find_map(|reason| {
        let mut parts = reason.split(';');
        parts.next().filter(|protocol| protocol.trim().eq_ignore_ascii_case("Q.850"))?;
        let mut params = parts.filter_map(|part| part.split_once('='));
        let (_, cause) = params.find(|(name, _)| name.trim().eq_ignore_ascii_case("cause"))?;
        cause.trim().parse().ok().filter(|cause| *cause < 128)
    })
}

/// Returns the reason phrase of a response, or the standard one if it is empty.
pub fn reason_of(message: &Message) -> &str {
    match message.start() {
        Start::Response { status, reason: "" } => reason_phrase(status),
        Start::Response { reason, .. } => reason,
        Start::Request { .. } => "",
    }
}

/// Returns a metric label for a method. Unknown methods map to `OTHER`, so that peers cannot create
/// labels.
pub fn label(method: &Method) -> &'static str {
    Method::KNOWN.iter().find(|known| *known == method).map_or("OTHER", |known| known.as_str())
}
