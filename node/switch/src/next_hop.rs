//! Chooses where to send a message whose connection is gone. Performs no I/O.
//!
//! The message goes to the same host, at the port that it names: a response by its top Via (RFC
//! 3261 section 18.2.2), and an in-dialog request by its first Route or its Request-URI (section
//! 12.2.1.1). Other requests go to their original address.
//!
//! Invariant: a peer cannot make us connect to any host but its own, or the one that
//! `holdline_call` chose for it. Otherwise it could inject data into a service that trusts our
//! address. The caller also checks the port, because a host may be shared.

use std::net::{IpAddr, SocketAddr};

use holdline_model::{Flow, Transport};
use holdline_sip::message::{Address, Message, Method, Uri};

/// Returns the address to connect to in place of the lost connection.
pub(crate) fn find(message: &Message, flow: Flow) -> SocketAddr {
    let ip = flow.peer.ip();
    let default = flow.transport.default_port();
    if !message.is_request() {
        return SocketAddr::new(ip, message.top_via().port.unwrap_or(default));
    }
    if message.to().tag.is_none() || *message.method() == Method::Cancel {
        return flow.peer;
    }
    let is_there = |host: &str| host.parse().is_ok_and(|named| is_same(named, ip));
    match target(message).filter(|(host, _)| is_there(host)) {
        Some((_, port)) => SocketAddr::new(ip, port.unwrap_or(default)),
        None => flow.peer,
    }
}

/// Returns the host, without brackets, and the port in a request's first Route or its Request-URI.
/// Returns `None` for a response.
pub(crate) fn target(message: &Message) -> Option<(String, Option<u16>)> {
    if !message.is_request() {
        return None;
    }
    let route = message.routes().into_iter().next();
    let uri = match &route {
        Some(route) => Address::parse(route.as_bytes()).ok()?.uri,
        None => message.request_uri()?,
    };
    let uri = Uri::parse(uri).ok().filter(Uri::is_sip)?;
    Some((uri.host.trim_matches(['[', ']']).to_owned(), uri.port))
}

/// Returns the target's port, if this is an in-dialog request for the connection's remote host
/// itself. Otherwise the peer may be one of many behind a NAT, and another connection from that
/// address may belong to a different device. A WebSocket client's host name is a placeholder, so it
/// never matches.
pub(crate) fn port_on_host(message: &Message, flow: Flow) -> Option<u16> {
    let (host, port) = target(message).filter(|_| message.to().tag.is_some())?;
    let is_host = match host.parse() {
        Ok(named) => is_same(named, flow.peer.ip()),
        Err(_) => !matches!(flow.transport, Transport::Ws | Transport::Wss),
    };
    is_host.then(|| port.unwrap_or(flow.transport.default_port()))
}

fn is_same(one: IpAddr, other: IpAddr) -> bool {
    one.to_canonical() == other.to_canonical()
}

#[cfg(test)]
mod tests {
    use holdline_model::Transport;

    use super::*;

    fn found(text: &str) -> String {
        let flow = Flow::new(
            Transport::Tcp,
            "192.0.2.1:5060".parse().unwrap(),
            "192.0.2.7:49152".parse().unwrap(),
        );
        let head = "From: <sip:a@h>;tag=1\r\nCall-ID: c\r\nMax-Forwards: 70\r\nl: 0\r\n\r\n";
        let text = format!("{text}\r\n{head}");
        find(&Message::parse(text.into_bytes().into()).unwrap(), flow).to_string()
    }

    #[test]
    fn reuses_another_connection_only_if_the_peer_is_the_remote_host() {
        let port = |transport, uri: &str| {
            let flow = Flow::new(
                transport,
                "192.0.2.1:5060".parse().unwrap(),
                "192.0.2.7:49152".parse().unwrap(),
            );
            let text = format!(
                "BYE {uri} SIP/2.0\r\nVia: SIP/2.0/TCP h;branch=z9hG4bK1\r\nFrom: <sip:a@h>;tag=1\r\n\
                 To: <sip:b@h>;tag=2\r\nCall-ID: c\r\nCSeq: 1 BYE\r\nl: 0\r\n\r\n"
            );
            port_on_host(&Message::parse(text.into_bytes().into()).unwrap(), flow)
        };
        assert_eq!(port(Transport::Tcp, "sip:b@192.0.2.7:5070"), Some(5070));
        assert_eq!(port(Transport::Tls, "sips:pbx.example.com"), Some(5061));
        assert_eq!(port(Transport::Tls, "sip:b@10.0.0.7:5070"), None, "behind a NAT");
        assert_eq!(port(Transport::Wss, "sip:b@df7jal23ls0d.invalid"), None);
    }

    #[test]
    fn a_response_goes_to_the_via_port_on_the_same_host() {
        let response = |via: &str| {
            found(&format!(
                "SIP/2.0 200 OK\r\nVia: SIP/2.0/TCP {via}\r\nTo: <sip:b@h>;tag=2\r\nCSeq: 1 BYE"
            ))
        };
        assert_eq!(response("10.0.0.1:5070;branch=z9hG4bK1;received=192.0.2.7"), "192.0.2.7:5070");
        assert_eq!(response("192.0.2.9:6379;branch=z9hG4bK1"), "192.0.2.7:6379", "no other host");
        assert_eq!(response("a.example;branch=z9hG4bK1"), "192.0.2.7:5060");
    }

    #[test]
    fn an_in_dialog_request_follows_its_route_or_target_and_others_keep_their_address() {
        let via = "Via: SIP/2.0/TCP 192.0.2.1;branch=z9hG4bK2";
        let bye = |uri: &str, route: &str| {
            found(&format!(
                "BYE {uri} SIP/2.0\r\n{via}\r\nTo: <sip:b@h>;tag=2\r\nCSeq: 2 BYE{route}"
            ))
        };
        assert_eq!(bye("sip:a@192.0.2.7:5072;transport=tcp", ""), "192.0.2.7:5072");
        assert_eq!(bye("sip:a@192.0.2.9", "\r\nRoute: <sip:192.0.2.7;lr>"), "192.0.2.7:5060");
        for elsewhere in ["sip:a@192.0.2.9:6379;transport=tcp", "sip:a@127.0.0.1:8060"] {
            assert_eq!(bye(elsewhere, ""), "192.0.2.7:49152");
        }
        assert_eq!(bye("sip:a@192.0.2.7", "\r\nRoute: <sip:10.0.0.5;lr>"), "192.0.2.7:49152");
        assert_eq!(bye("sip:a@a.invalid", ""), "192.0.2.7:49152");
        let invite =
            format!("INVITE sip:b@192.0.2.9 SIP/2.0\r\n{via}\r\nTo: <sip:b@h>\r\nCSeq: 1 INVITE");
        assert_eq!(found(&invite), "192.0.2.7:49152");
    }
}
