//! The test destination of a node: a stateless UAS (RFC 3261 section 8.2.7) that accepts every
//! request that the node sends to its own address for the user `loopback`.

use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use holdline_model::{CallIdentifier, Flow, Target};
use holdline_sip::message::{Builder, HeaderName, Message, Method, ReceivedRequest};

const URI_PREFIX: &str = "sip:loopback@";

/// Returns the target that reaches the test destination at a local address.
pub(crate) fn target(local: SocketAddr) -> Target {
    Target::new(Target::USERS.into(), Flow::udp(local, local), format!("{URI_PREFIX}{local}"))
}

/// Returns SDP for G.711 and DTMF (RFC 4733) on the discard port.
pub(crate) fn sdp(ip: IpAddr) -> String {
    let host = format!("IN IP{} {ip}", if ip.is_ipv4() { 4 } else { 6 });
    let audio = "m=audio 9 RTP/AVP 8 0 101\r\na=rtpmap:101 telephone-event/8000\r\n";
    format!("v=0\r\no=- 1 1 {host}\r\ns=-\r\nc={host}\r\nt=0 0\r\n{audio}")
}

/// Returns whether a message is a request from this cluster to a node's test destination.
#[must_use]
pub fn is_loopback_request(flow: Flow, message: &Message) -> bool {
    flow.peer == flow.local && message.request_uri().is_some_and(|uri| uri.starts_with(URI_PREFIX))
}

/// Returns the 200 to such a request, or `None` for an ACK.
pub(crate) fn response(ReceivedRequest { flow, message }: &ReceivedRequest) -> Option<Bytes> {
    let ok = Builder::response_to(message, 200, "").to_tag(&CallIdentifier::stateless_tag());
    if *message.method() != Method::Invite {
        return (*message.method() != Method::Ack).then(|| ok.finish());
    }
    let ok = ok.header(HeaderName::Contact, format!("<{}>", target(flow.local).uri));
    Some(
        ok.header(HeaderName::ContentType, "application/sdp").body(sdp(flow.local.ip()).as_bytes()),
    )
}
