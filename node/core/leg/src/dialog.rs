//! Addresses in-dialog requests (RFC 3261 section 12.2.1.1).
//!
//! The next hop is the first entry of the route set, or else the remote target. A host name is
//! resolved from the DNS results available when the dialog is committed. If the peer may not use
//! that next hop ([`PeerReach`]), requests go to the source of its messages.

use std::net::SocketAddr;

use holdline_model::{Dialog, Flow, NewTarget, Transport, is_private};
use holdline_routing::Names;
use holdline_sip::header::in_uri::as_request_uri;
use holdline_sip::locate::LocateRequest;
use holdline_sip::message::{Address, Identity, Message, Method, Uri};

use crate::reach::PeerReach;

/// Returns the remote target set by the Contact of a message received on `flow`, or `None` if it is
/// unchanged.
pub fn new_target(
    dialog: &Dialog,
    message: &Message,
    flow: Flow,
    reach: PeerReach<'_>,
) -> Option<NewTarget> {
    let uri = message.contact_uri()?;
    let flow = if reach.is_stolen(dialog.flow, flow) { dialog.flow } else { flow };
    let flow = request_flow(&dialog.route_set, uri, flow, reach);
    let changes = uri != dialog.remote_target || flow != dialog.flow;
    changes.then(|| NewTarget { uri: uri.to_owned(), flow })
}

/// Formats an identity with our tag in place of its parameters.
pub(crate) fn with_tag(identity: &Identity<'_>, tag: &str) -> String {
    name_addr(identity) + ";tag=" + tag
}

/// Formats an identity as a name-addr without parameters, reserving space for a tag.
pub fn name_addr(identity: &Identity<'_>) -> String {
    // The identity was validated when the message was parsed.
    let display = Address::parse(identity.raw).map(|address| address.display).unwrap_or_default();
    let mut text = String::with_capacity(display.len() + identity.uri.len() + TAG_BYTES);
    match std::str::from_utf8(display) {
        Ok(name) => text.push_str(name),
        Err(_) => text.extend(display.iter().map(|byte| char::from(*byte))),
    }
    text.extend([if display.is_empty() { "<" } else { " <" }, identity.uri, ">"]);
    text
}

/// The approximate length of the brackets and our tag.
const TAG_BYTES: usize = 64;

/// The To tag of our requests to a peer that has sent no tag (RFC 2543). RFC 3261 section 12.2.1.1 would
/// omit it, but a re-INVITE is then a new call to whatever the peer has put in its Contact.
pub(crate) const STAND_IN_TAG: &str = "none";

/// Returns the tag of a stored From or To value.
pub fn tag_of(identity: &str) -> Option<&str> {
    Identity::parse(identity.as_bytes()).ok()?.tag
}

/// The Request-URI and Route headers of an in-dialog request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addressing<'a> {
    pub uri: &'a str,
    /// Each value is a name-addr.
    pub routes: Vec<String>,
}

/// Addresses a request by the route set. With loose routing the Request-URI is the remote target.
/// If the first route is a strict router, its URI becomes the Request-URI and the remote target is
/// appended to the routes.
pub fn address(dialog: &Dialog) -> Addressing<'_> {
    let target = as_request_uri(&dialog.remote_target);
    let Some((first, rest)) = dialog.route_set.split_first() else {
        return Addressing { uri: target, routes: Vec::new() };
    };
    match route_uri(first) {
        Some(uri) if !uri.is_loose_router() => {
            let mut routes = rest.to_vec();
            routes.push(format!("<{target}>"));
            Addressing { uri: as_request_uri(uri.raw), routes }
        }
        Some(_) | None => Addressing { uri: target, routes: dialog.route_set.clone() },
    }
}

/// Returns the flow for in-dialog requests to a peer whose messages arrive on `flow`.
///
/// The next hop is the first route, or else the remote target. A host name resolves to its first
/// known address for the leg's transport (RFC 3263), so that every owner uses the same one.
///
/// `flow` itself is returned if the next hop is unresolved, is not allowed ([`PeerReach`]), is
/// behind a NAT, or is the host to which `flow` is already connected (compare RFC 5923).
pub fn request_flow(
    route_set: &[String],
    remote_target: &str,
    flow: Flow,
    reach: PeerReach<'_>,
) -> Flow {
    let next = next_hop(route_set, remote_target, flow);
    let next = next.or_else(|| located(route_set, remote_target, flow, reach.hosts.names));
    let Some(next) = next else { return flow };
    let same_host = next.ip().to_canonical() == flow.peer.ip().to_canonical();
    let is_translated = is_private(next.ip()) && !is_private(flow.peer.ip()) && !same_host;
    let is_connected = same_host && flow.transport.is_reliable();
    if is_translated || is_connected || !reach.allows(next, flow) { flow } else { flow.to(next) }
}

/// Returns the flow for a new connection to a peer that opened the dialog's connection itself: to the
/// same host, at the port of the next hop if the peer may name that.
pub fn listening_flow(dialog: &Dialog, reach: PeerReach<'_>) -> Flow {
    let Dialog { route_set, remote_target, flow, .. } = dialog;
    let resolved =
        located(route_set, remote_target, *flow, reach.hosts.names).map(|next| next.port());
    let port = resolved.or_else(|| next_hop_uri(route_set, remote_target)?.port);
    let next = SocketAddr::new(flow.peer.ip(), port.unwrap_or(flow.transport.default_port()));
    if reach.allows(next, *flow) { flow.to(next) } else { *flow }
}

fn next_hop_uri<'a>(route_set: &'a [String], remote_target: &'a str) -> Option<Uri<'a>> {
    match route_set.first() {
        Some(route) => route_uri(route),
        None => Uri::parse(remote_target).ok(),
    }
}

/// Returns the next hop if it is an IP address.
fn next_hop(route_set: &[String], remote_target: &str, flow: Flow) -> Option<SocketAddr> {
    let uri = next_hop_uri(route_set, remote_target)?;
    Some(SocketAddr::new(uri.host_ip()?, uri.port.unwrap_or(flow.transport.default_port())))
}

/// Returns the next hop if it is a host name that has been resolved.
fn located(
    route_set: &[String],
    remote_target: &str,
    flow: Flow,
    names: &dyn Names,
) -> Option<SocketAddr> {
    let location = names.location(&lookup(route_set, remote_target, flow.transport)?)?;
    let mut hosts = location.addresses();
    let place = hosts.find(|place| {
        let same_family = place.address.is_ipv4() == flow.local.is_ipv4();
        place.transport == flow.transport && same_family
    });
    place.map(|place| place.address)
}

/// Returns the DNS lookup for the next hop if a message creates or refreshes a dialog and that hop
/// is a host name. It must be resolved before the 2xx is handled, because the dialog is committed
/// then.
pub fn next_hop_name(message: &Message, transport: Transport) -> Option<LocateRequest> {
    let is_failure = message.status().is_some_and(|status| status >= 300);
    if is_failure || !matches!(message.method(), Method::Invite | Method::Update) {
        return None;
    }
    let routes = message.record_routes();
    let first = if message.is_request() { routes.first() } else { routes.last() };
    lookup(first.map(|route| (*route).to_owned()).as_slice(), message.contact_uri()?, transport)
}

/// Returns the DNS lookup needed for the next hop, if it is a host name. WebSocket clients are
/// reachable only over their own connection and need none.
fn lookup(
    route_set: &[String],
    remote_target: &str,
    transport: Transport,
) -> Option<LocateRequest> {
    if matches!(transport, Transport::Ws | Transport::Wss) {
        return None;
    }
    let uri = next_hop_uri(route_set, remote_target)?;
    let lookup = LocateRequest::of(&uri)?;
    let is_name = lookup.ip().is_none() && lookup.is_resolvable();
    // The leg keeps its transport, so that an open connection is reused.
    is_name.then_some(LocateRequest { transport: Some(transport), secure: false, ..lookup })
}

fn route_uri(route: &str) -> Option<Uri<'_>> {
    Uri::parse(Address::parse(route.as_bytes()).ok()?.uri).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reach::TrunkHosts;
    use holdline_model::CseqShift;
    use holdline_routing::{Listeners, NoNames, Routing};

    /// Returns the flow for requests to a carrier.
    fn carrier_flow(routes: &[String], target: &str, flow: Flow, names: &dyn Names) -> Flow {
        let carrier = crate::reach::tests::trunk("carrier", "", "198.51.100.1:5060", &[]);
        let routing = Routing::new(vec![carrier], Vec::new()).unwrap();
        let listeners = Listeners::default();
        let hosts = TrunkHosts { routing: &routing, names, listeners: &listeners };
        request_flow(routes, target, flow, PeerReach { party: "carrier", hosts })
    }

    fn dialog(remote_target: &str, route_set: &[&str]) -> Dialog {
        Dialog {
            call_id: "c".to_owned(),
            local: "<sip:us@h>;tag=1".to_owned(),
            remote: "<sip:them@h>;tag=2".to_owned(),
            local_cseq: 0,
            own_cseq: 0,
            lacks_refer: false,
            shift: CseqShift::of(0),
            remote_cseq: 1,
            remote_target: remote_target.to_owned(),
            route_set: route_set.iter().map(|route| (*route).to_owned()).collect(),
            flow: over(Transport::Udp, "192.0.2.1:5060"),
        }
    }

    fn over(transport: Transport, peer: &str) -> Flow {
        let local = "192.0.2.2:5060".parse().unwrap();
        Flow::new(transport, local, peer.parse().unwrap())
    }

    #[test]
    fn uri_headers_are_stripped_from_the_request_uri() {
        let plain = dialog("sip:a;x=y@h?Subject=x&a=b", &[]);
        assert_eq!(address(&plain).uri, "sip:a;x=y@h");
        let strict = dialog("sip:a?b@h?c=d", &["<sip:p?Subject=x>"]);
        let addressing = address(&strict);
        assert_eq!(
            (addressing.uri, &*addressing.routes),
            ("sip:p", &["<sip:a?b@h>".to_owned()][..])
        );
    }

    #[test]
    fn without_routes_the_remote_target_is_the_request_uri() {
        let dialog = dialog("sip:a@192.0.2.9", &[]);
        assert_eq!(address(&dialog), Addressing { uri: "sip:a@192.0.2.9", routes: vec![] });
    }

    #[test]
    fn a_loose_router_keeps_the_remote_target_in_the_request_uri() {
        let dialog = dialog("sip:a@192.0.2.9", &["<sip:p1;lr>", "<sip:p2>"]);
        let routes = vec!["<sip:p1;lr>".to_owned(), "<sip:p2>".to_owned()];
        assert_eq!(address(&dialog), Addressing { uri: "sip:a@192.0.2.9", routes });
    }

    #[test]
    fn a_strict_router_is_the_request_uri_and_the_target_goes_last() {
        let dialog = dialog("sip:a@192.0.2.9", &["<sip:p1>", "<sip:p2;lr>"]);
        let routes = vec!["<sip:p2;lr>".to_owned(), "<sip:a@192.0.2.9>".to_owned()];
        assert_eq!(address(&dialog), Addressing { uri: "sip:p1", routes });
    }

    #[test]
    fn the_next_hop_is_the_first_route_else_the_remote_target_else_the_source() {
        let next = |routes: &[&str], target: &str| {
            let routes: Vec<String> = routes.iter().map(|route| (*route).to_owned()).collect();
            let flow = over(Transport::Udp, "192.0.2.1:999");
            carrier_flow(&routes, target, flow, &NoNames).peer.to_string()
        };
        assert_eq!(next(&["<sip:192.0.2.5:5070;lr>"], "sip:a@192.0.2.9"), "192.0.2.5:5070");
        assert_eq!(next(&[], "sip:a@192.0.2.9"), "192.0.2.9:5060");
        assert_eq!(next(&[], "sip:a@[2001:db8::1]:5080"), "[2001:db8::1]:5080");
        assert_eq!(next(&[], "sip:a@192.0.2.1:5062"), "192.0.2.1:5062");
        assert_eq!(next(&[], "sip:a@example.com"), "192.0.2.1:999");
        assert_eq!(next(&["<sip:proxy.example.com;lr>"], "sip:a@192.0.2.9"), "192.0.2.1:999");
    }

    #[test]
    fn a_contact_behind_nat_is_reached_at_its_source_address() {
        for (transport, source, target, peer) in [
            (Transport::Udp, "192.0.2.1:999", "sip:a@10.0.0.7:5060", "192.0.2.1:999"),
            (Transport::Udp, "10.0.0.1:999", "sip:a@10.0.0.1", "10.0.0.1:5060"),
            (Transport::Tls, "192.0.2.1:999", "sip:a@100.64.1.2", "192.0.2.1:999"),
            (Transport::Wss, "192.0.2.1:999", "sip:a@df7jal23ls0d.invalid", "192.0.2.1:999"),
        ] {
            let flow = carrier_flow(&[], target, over(transport, source), &NoNames);
            assert_eq!(flow.peer.to_string(), peer);
        }
    }

    #[test]
    fn a_connection_is_reused_only_for_the_same_host() {
        let next = |target: &str| {
            let flow = over(Transport::Tcp, "192.0.2.1:999");
            carrier_flow(&[], target, flow, &NoNames).peer.to_string()
        };
        assert_eq!(next("sip:a@192.0.2.1:5060;transport=tcp"), "192.0.2.1:999");
        assert_eq!(next("sip:a@192.0.2.9;transport=tcp"), "192.0.2.9:5060");
        let tls = over(Transport::Tls, "192.0.2.1:999");
        assert_eq!(carrier_flow(&[], "sips:a@192.0.2.9", tls, &NoNames).peer.port(), 5061);
    }

    #[derive(Debug)]
    struct Leads(&'static str);

    impl Names for Leads {
        fn location(
            &self,
            lookup: &LocateRequest,
        ) -> Option<std::sync::Arc<holdline_sip::locate::Location>> {
            assert_eq!(
                lookup.transport,
                Some(Transport::Udp),
                "the lookup uses the leg's transport"
            );
            let at = holdline_sip::locate::Location::at(Transport::Udp, self.0.parse().ok()?);
            (lookup.host == "a.test").then(|| at.into())
        }

        fn hosts_at(&self, _ip: std::net::IpAddr) -> Vec<LocateRequest> {
            Vec::new()
        }
    }

    #[test]
    fn a_resolved_host_name_is_used_and_otherwise_the_source() {
        let flow = over(Transport::Udp, "192.0.2.1:999");
        let next = |routes: &[&str], target: &str, leads| {
            let routes: Vec<String> = routes.iter().map(|route| (*route).to_owned()).collect();
            carrier_flow(&routes, target, flow, &Leads(leads)).peer.to_string()
        };
        assert_eq!(next(&[], "sip:b@A.test", "192.0.2.9:5060"), "192.0.2.9:5060");
        assert_eq!(next(&["<sip:a.test;lr>"], "sip:b@h", "192.0.2.9:5062"), "192.0.2.9:5062");
        assert_eq!(next(&[], "sip:b@b.test", "192.0.2.9:5060"), "192.0.2.1:999");
        assert_eq!(next(&[], "sip:b@a.test", "[2001:db8::1]:5060"), "192.0.2.1:999");
        // A private address behind a NAT.
        assert_eq!(next(&[], "sip:b@a.test", "10.0.0.1:5060"), "192.0.2.1:999");
    }

    #[test]
    fn only_host_names_need_a_lookup() {
        let needs_lookup = |target: &str, transport| lookup(&[], target, transport).is_some();
        assert!(
            needs_lookup("sip:b@a.test", Transport::Udp)
                && needs_lookup("sip:b@a.test", Transport::Tls)
        );
        assert!(
            !needs_lookup("sip:b@192.0.2.1", Transport::Udp)
                && !needs_lookup("tel:+49", Transport::Udp)
        );
        assert!(
            !needs_lookup("sip:b@df7.invalid", Transport::Tcp)
                && !needs_lookup("sip:b@a.test", Transport::Ws)
        );
        assert_eq!(
            lookup(&["<sip:192.0.2.1;lr>".to_owned()], "sip:b@a.test", Transport::Udp),
            None
        );
    }

    #[test]
    fn a_dialog_forming_message_yields_the_next_hop_name() {
        let name = |start: &str, cseq: &str, more: &str| {
            let text = format!(
                "{start}\r\nVia: SIP/2.0/UDP 192.0.2.7;branch=z9hG4bK1\r\nFrom: <sip:a@h>;tag=1\r\n\
                 To: <sip:b@h>\r\nCall-ID: c\r\nCSeq: 1 {cseq}\r\nMax-Forwards: 70\r\n{more}\
                 Content-Length: 0\r\n\r\n"
            );
            let message = Message::parse(text.into_bytes().into()).unwrap();
            next_hop_name(&message, Transport::Udp).map(|lookup| lookup.host)
        };
        let contact = "Contact: <sip:b@peer.test>\r\n";
        let routed = format!("{contact}Record-Route: <sip:one.test;lr>, <sip:two.test;lr>\r\n");
        let ok = "SIP/2.0 200 OK";
        assert_eq!(name(ok, "INVITE", contact).as_deref(), Some("peer.test"));
        assert_eq!(name(ok, "INVITE", &routed).as_deref(), Some("two.test"));
        let invite = "INVITE sip:b@h SIP/2.0";
        assert_eq!(name(invite, "INVITE", &routed).as_deref(), Some("one.test"));
        assert_eq!(name(ok, "BYE", contact), None);
        assert_eq!(name("SIP/2.0 302 Moved", "INVITE", contact), None);
        assert_eq!(name(ok, "INVITE", "Contact: <sip:b@192.0.2.9>\r\n"), None);
    }

    #[test]
    fn our_tag_replaces_the_identitys_parameters() {
        let of = |raw: &str| with_tag(&Identity::parse(raw.as_bytes()).unwrap(), "t");
        assert_eq!(of("\"A, B\" <sip:a@h>;tag=1;x=y"), "\"A, B\" <sip:a@h>;tag=t");
        assert_eq!(of("sip:a@h;tag=1"), "<sip:a@h>;tag=t");
        assert_eq!(of("Alice <sip:a@h;lr>"), "Alice <sip:a@h;lr>;tag=t");
    }
}
