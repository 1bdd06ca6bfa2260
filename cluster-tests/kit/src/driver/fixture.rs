//! The addresses, routing and hand-written messages of the engine's tests.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use holdline_model::Transport;
use holdline_routing::{Route, Routing, Trunk, TrunkPolicy, TrunkRole};
use holdline_sip::message::{Builder, HeaderName, Message};

pub const SDP: &str = "v=0\r\no=- 1 1 IN IP4 192.0.2.10\r\ns=-\r\n";

pub fn caller() -> SocketAddr {
    "192.0.2.10:5060".parse().unwrap()
}

pub fn switch() -> SocketAddr {
    "192.0.2.1:5060".parse().unwrap()
}

/// Returns another address of the cluster.
pub fn second_address() -> SocketAddr {
    "192.0.2.2:5060".parse().unwrap()
}

pub fn target(index: u8) -> SocketAddr {
    format!("198.51.100.{}:5060", index + 1).parse().unwrap()
}

pub fn routing() -> Arc<Routing> {
    routing_over(Transport::Udp)
}

/// Returns routing that reaches the targets over `transport`.
pub fn routing_over(transport: Transport) -> Arc<Routing> {
    let peers = [("pbx", caller()), ("carrier-a", target(0)), ("carrier-b", target(1))];
    let trunks = peers.map(|(name, address)| Trunk { transport, ..trunk(name, address) });
    Arc::new(Routing::new(trunks.into(), routes()).unwrap())
}

/// Returns a UDP trunk of the tenant `acme` with the default policy. It is a carrier if its name
/// starts with `carrier`, and otherwise a customer.
pub fn trunk(name: &str, address: SocketAddr) -> Trunk {
    Trunk {
        name: name.into(),
        tenant: "acme".into(),
        role: if name.starts_with("carrier") { TrunkRole::Carrier } else { TrunkRole::Customer },
        address: address.into(),
        transport: Transport::Udp,
        proxy: None,
        sources: Vec::new(),
        policy: TrunkPolicy::default(),
    }
}

pub fn routes() -> Vec<Route> {
    let route = |prefix: &str, trunks: &[&str]| Route {
        prefix: prefix.to_owned(),
        trunks: trunks.iter().map(|name| (*name).into()).collect(),
        ..Route::default()
    };
    vec![route("+1", &["carrier-a"]), route("+49", &["carrier-a", "carrier-b"])]
}

/// Returns the caller's INVITE to +1555.
pub fn invite(id: &str) -> String {
    invite_to(id, "+1555", SDP)
}

pub fn invite_to(id: &str, number: &str, sdp: &str) -> String {
    let content = if sdp.is_empty() { "" } else { "Content-Type: application/sdp\r\n" };
    format!(
        "INVITE sip:{number}@192.0.2.1 SIP/2.0\r\n\
         Via: SIP/2.0/UDP 192.0.2.10:5060;branch=z9hG4bKcaller{id}\r\n\
         Record-Route: <sip:192.0.2.10;lr>\r\n\
         From: \"Alice\" <sip:alice@192.0.2.10>;tag=from{id}\r\n\
         To: <sip:{number}@192.0.2.1>\r\n\
         Call-ID: call{id}@192.0.2.10\r\n\
         CSeq: 1 INVITE\r\n\
         Contact: <sip:alice@192.0.2.10:5060>\r\n\
         Max-Forwards: 70\r\n\
         Supported: 100rel, timer, histinfo\r\n\
         X-Custom: kept, as \"it is\"\r\n\
         {content}Content-Length: {}\r\n\r\n{sdp}",
        sdp.len()
    )
}

/// Returns the CANCEL for `invite(id)`.
pub fn cancel(id: &str) -> String {
    format!(
        "CANCEL sip:+1555@192.0.2.1 SIP/2.0\r\n\
         Via: SIP/2.0/UDP 192.0.2.10:5060;branch=z9hG4bKcaller{id}\r\n\
         From: \"Alice\" <sip:alice@192.0.2.10>;tag=from{id}\r\n\
         To: <sip:+1555@192.0.2.1>\r\n\
         Call-ID: call{id}@192.0.2.10\r\nCSeq: 1 CANCEL\r\nContent-Length: 0\r\n\r\n"
    )
}

/// Returns a peer's response to `request`, with To tag `callee`.
pub fn response(request: &Message, status: u16, sdp: &str) -> Bytes {
    response_tagged(request, status, sdp, "callee")
}

pub fn response_tagged(request: &Message, status: u16, sdp: &str, tag: &str) -> Bytes {
    let mut builder = Builder::response_to(request, status, "");
    let is_second = request.request_uri().is_some_and(|uri| uri.contains("198.51.100.2"));
    let peer = target(u8::from(is_second));
    if status > 100 {
        builder = builder
            .to_tag(tag)
            .header(HeaderName::Contact, format!("<sip:bob@{peer}>"))
            .header_named("X-Callee", "kept");
    }
    if !sdp.is_empty() {
        builder = builder.header(HeaderName::ContentType, "application/sdp");
    }
    builder.body(sdp.as_bytes())
}

/// Returns a request from the caller in the dialog that our response created.
pub fn request_from_caller(method: &str, cseq: u32, answer: &Message, sdp: &str) -> String {
    let from = answer.from().text();
    let to = answer.to().text();
    let call_id = answer.call_id();
    in_dialog(method, cseq, "192.0.2.10", &from, &to, call_id, sdp)
}

/// Returns a request from the callee in the dialog that `invite` created.
pub fn request_from_callee(method: &str, cseq: u32, invite: &Message) -> String {
    let from = format!("{};tag=callee", invite.to().text());
    let to = invite.from().text();
    in_dialog(method, cseq, "198.51.100.1", &from, &to, invite.call_id(), "")
}

fn in_dialog(
    method: &str,
    cseq: u32,
    host: &str,
    from: &str,
    to: &str,
    call_id: &str,
    sdp: &str,
) -> String {
    let content = if sdp.is_empty() { "" } else { "Content-Type: application/sdp\r\n" };
    format!(
        "{method} sip:anyone@ignored.example SIP/2.0\r\n\
         Via: SIP/2.0/UDP {host}:5060;branch=z9hG4bK{method}{cseq}\r\n\
         From: {from}\r\nTo: {to}\r\nCall-ID: {call_id}\r\nCSeq: {cseq} {method}\r\n\
         Max-Forwards: 70\r\n{content}Content-Length: {}\r\n\r\n{sdp}",
        sdp.len()
    )
}

/// Returns the values of all header fields named `name`.
pub fn values(message: &Message, name: &str) -> Vec<String> {
    message
        .headers()
        .filter(|header| header.raw_name.eq_ignore_ascii_case(name))
        .map(|header| String::from_utf8_lossy(header.value).into_owned())
        .collect()
}
