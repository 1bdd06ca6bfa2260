//! The two dialogs of a call (RFC 3261 section 12.1), and how a request within one is addressed
//! (section 12.2.1.1).
//!
//! Pure functions of messages and of the call's record. A dialog's peer is the first route if there
//! is one, else the remote target; if that is a name, where that leads, as far as that is known where a dialog
//! is about to be committed. If it is not the peer's to name ([`crate::reach`]), it is where the leg's
//! messages came from.

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};

use holdline_model::hash::{fnv1a, fnv1a_extend};
use holdline_model::{CallRecord, CseqShift, Dialog, Flow, NewTarget, Target, Transport, limits};
use holdline_sip::locate::LocateRequest;
use holdline_sip::message::{Address, Identity, Message, Uri};

use crate::reach::{PeerReach, TrunkHosts, is_private};
use crate::{USERS, messages};
use holdline_routing::Names;

/// Our tag in the dialog with the caller that a target's answer makes. Each callee that answers, also one of several
/// behind the same target, makes one of its own: within one dialog the caller would keep to the first SDP (RFC 3261
/// section 13.2.1).
pub(crate) fn caller_tag(record: &CallRecord, attempt: u16, answer: &Message) -> String {
    let theirs = answer.to().tag.unwrap_or_default();
    let hash = fnv1a_extend(fnv1a(&attempt.to_be_bytes()), theirs.as_bytes());
    // Half of it tells the few callees of a call apart.
    record.identifiers().dialog_tag(hash >> 32)
}

/// The dialog with the caller that a target's answer makes: we are its UAS (section 12.1.1).
pub(crate) fn caller(
    record: &CallRecord,
    invite: &Message,
    attempt: u16,
    answer: &Message,
    hosts: Option<TrunkHosts<'_>>,
) -> Dialog {
    let route_set: Vec<String> = invite.record_routes().into_iter().map(str::to_owned).collect();
    let mut remote_target = invite.contact_uri().unwrap_or(invite.from().uri).to_owned();
    let reach = PeerReach::of(&record.admission.trunk, hosts);
    let mut flow = request_flow(&route_set, &remote_target, record.admission.flow, reach);
    if let Some(target) = record.session.as_ref().and_then(|state| state.caller_target.as_ref()) {
        (remote_target, flow) = (target.uri.clone(), target.flow);
    }
    Dialog {
        call_id: record.admission.call_id.clone(),
        local: with_tag(&invite.to(), &caller_tag(record, attempt, answer)),
        remote: invite.from().text().into_owned(),
        local_cseq: 0,
        shift: CseqShift::of(0),
        remote_cseq: invite.cseq().number,
        remote_target,
        route_set,
        flow,
    }
}

/// The dialog that a 2xx from a target makes: we are its UAC (section 12.1.2). `None` if the target
/// is not one of the call's, or if what the dialog needs is not known any more.
pub(crate) fn callee(
    record: &CallRecord,
    invite: Option<&Message>,
    attempt: u16,
    answer: &Message,
    hosts: Option<TrunkHosts<'_>>,
) -> Option<Dialog> {
    let target = record.targets.get(usize::from(attempt))?;
    let local = callee_from(record, invite, target)?;
    let mut route_set: Vec<String> =
        answer.record_routes().into_iter().map(str::to_owned).collect();
    route_set.reverse();
    let remote_target = answer.contact_uri().unwrap_or(&target.uri).to_owned();
    let reach = PeerReach::of(&target.trunk, hosts);
    let flow = request_flow(&route_set, &remote_target, target.flow, reach);
    let cseq = messages::invite_cseq(attempt);
    // Requests may have gone through in the early dialog; those of our own come after them.
    let had_dialog = record.early_of(attempt).is_some_and(|early| !early.response.is_empty());
    let ahead = if had_dialog || record.session.is_some() { limits::CSEQ_AHEAD } else { 0 };
    Some(Dialog {
        call_id: record.identifiers().callee_call_id(),
        local,
        remote: answer.to().text().into_owned(),
        local_cseq: cseq.saturating_add(ahead),
        shift: CseqShift::of(i64::from(cseq) - i64::from(record.admission.cseq)),
        remote_cseq: 0,
        remote_target,
        route_set,
        flow,
    })
}

/// Where a peer wants its requests from now on, as its Contact in a message that came over `flow` says;
/// `None` if nothing changes.
pub(crate) fn new_target(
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

/// Our From towards a target, with our tag: what rules have made for it, else the usual one. Once the call is confirmed
/// that is in the dialog only; `None` if it is not known at all.
pub(crate) fn callee_from(
    record: &CallRecord,
    invite: Option<&Message>,
    target: &Target,
) -> Option<String> {
    let from = match (target.from.as_deref(), invite) {
        (Some(own), _) => own.to_owned(),
        (None, Some(invite)) => usual_from(record, invite),
        (None, None) => return record.answer.as_ref().map(|state| state.callee.local.clone()),
    };
    Some(from + ";tag=" + &record.identifiers().callee_tag())
}

/// The caller's identity without a tag, unless the caller withholds it from a user of ours.
pub(crate) fn usual_from(record: &CallRecord, invite: &Message) -> String {
    let shown = shown(record, invite);
    let uri = at_ours(record, shown.uri);
    let shown = Identity { uri: &uri, ..shown };
    if record.admission.trunk.as_str() != USERS {
        return name_addr(&shown);
    }
    // What networks say of a caller in parameters (`cpc`, `isup-oli`) is nothing that a phone may say.
    let is_phone = Uri::parse(shown.uri).is_ok_and(|uri| uri.param("user") == Some("phone"));
    let user = if is_phone { ";user=phone" } else { "" };
    let uri = without_parameters(shown.uri) + user;
    // A name that is a number would be taken for the number that calls.
    let raw = if is_number_named(shown.raw) { &[][..] } else { shown.raw };
    name_addr(&Identity { raw, uri: &uri, ..shown })
}

/// A URI at the address of ours that the callee knows, if it names an address: the callee is to know who calls, not
/// from where. A domain says who it is, and stays.
fn at_ours<'a>(record: &CallRecord, uri: &'a str) -> Cow<'a, str> {
    let parsed = Uri::parse(uri).ok().filter(|uri| uri.host_ip().is_some());
    let Some(Uri { scheme, user, params, .. }) = parsed else { return Cow::Borrowed(uri) };
    // The first target's for all, so that nothing depends on how far the call has come.
    let flow = record.targets.first().map_or(record.admission.flow, |target| target.flow);
    let ours = match record.as_advertised(flow).local.ip().to_canonical() {
        IpAddr::V4(ip) => ip.to_string(),
        IpAddr::V6(ip) => format!("[{ip}]"),
    };
    let user = user.map(|user| format!("{user}@")).unwrap_or_default();
    Cow::Owned(format!("{scheme}:{user}{ours}{params}"))
}

/// A URI without parameters, of the user and of its own.
pub(crate) fn without_parameters(uri: &str) -> String {
    let plain = |part: &str| part.split(';').next().unwrap_or_default().to_owned();
    match uri.split_once('@') {
        Some((user, host)) => format!("{}@{}", plain(user), plain(host)),
        None => plain(uri),
    }
}

/// Who calls, as the callee sees it (RFC 3323 section 4.1.1.3). A trunk gets the identity along with the wish
/// that it goes no further.
fn shown<'a>(record: &CallRecord, invite: &'a Message) -> Identity<'a> {
    let is_to_user = record.targets.iter().any(|target| target.trunk.as_str() == USERS);
    let anonymous = Identity::parse(ANONYMOUS.as_bytes());
    let is_hidden = is_to_user && messages::is_withheld(invite);
    anonymous.ok().filter(|_| is_hidden).unwrap_or_else(|| invite.from())
}

/// Whether an identity is that of nobody.
pub(crate) fn is_anonymous(identity: &str) -> bool {
    identity.to_ascii_lowercase().contains("@anonymous.invalid")
}

const ANONYMOUS: &str = "\"Anonymous\" <sip:anonymous@anonymous.invalid>";

/// Whether the display name of an identity is a number, however it is written.
pub(crate) fn is_number_named(identity: &[u8]) -> bool {
    let display = Address::parse(identity).map(|address| address.display).unwrap_or_default();
    let name = String::from_utf8_lossy(display);
    name.chars().any(char::is_numeric) && !name.chars().any(char::is_alphabetic)
}

/// An identity without its parameters, but with our tag.
fn with_tag(identity: &Identity<'_>, tag: &str) -> String {
    name_addr(identity) + ";tag=" + tag
}

/// An identity without its parameters, with room for a tag.
fn name_addr(identity: &Identity<'_>) -> String {
    // Identities were checked when the message was parsed, so this reads back.
    let display = Address::parse(identity.raw).map(|address| address.display).unwrap_or_default();
    let mut text = String::with_capacity(display.len() + identity.uri.len() + TAG_BYTES);
    match std::str::from_utf8(display) {
        Ok(name) => text.push_str(name),
        Err(_) => text.extend(display.iter().map(|byte| char::from(*byte))),
    }
    text.extend([if display.is_empty() { "<" } else { " <" }, identity.uri, ">"]);
    text
}

/// What brackets and a tag of ours take, about.
const TAG_BYTES: usize = 64;

/// The tag in a stored identity.
pub(crate) fn tag_of(identity: &str) -> Option<&str> {
    Identity::parse(identity.as_bytes()).ok()?.tag
}

/// How a request within a dialog is addressed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Addressing<'a> {
    /// Its Request-URI.
    pub(crate) uri: &'a str,
    /// Its Route values, each a name-addr.
    pub(crate) routes: Vec<String>,
}

/// Addresses a request by the dialog's route set: loose routers get the remote target in the
/// Request-URI; if the first route is a strict router, it gets its own URI there, and the remote
/// target goes to the end of the routes.
pub(crate) fn address(dialog: &Dialog) -> Addressing<'_> {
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

/// A URI as it may stand in a start line: without the header fields that a Contact or a route may carry
/// (RFC 3261 section 19.1.1). With them the peer would refuse our ACK and our BYE.
pub(crate) fn as_request_uri(uri: &str) -> &str {
    let headers = Uri::parse(uri).ok().and_then(|uri| uri.headers);
    let without = headers.and_then(|headers| uri.strip_suffix(headers)?.strip_suffix('?'));
    without.unwrap_or(uri)
}

/// How requests within a dialog go, whose messages come over `flow`: to the first route, or to the
/// remote target if there are no routes. If that is a name, to where it leads over the leg's transport, as far
/// as that is known (RFC 3263); the first address is taken, so that whoever owns the call then goes by the same.
///
/// Where it came from is used instead if the next hop is not known, or not the peer's to name ([`PeerReach`]), if it
/// lies behind the address translator that the messages come through, and if messages come over a connection
/// from the same host: that connection is used again (RFC 5923 in spirit).
pub(crate) fn request_flow(
    route_set: &[String],
    remote_target: &str,
    flow: Flow,
    reach: PeerReach<'_>,
) -> Flow {
    let next = next_hop(route_set, remote_target, flow);
    let next = next.or_else(|| located(route_set, remote_target, flow, reach.hosts?.names));
    let Some(next) = next else { return flow };
    let same_host = next.ip().to_canonical() == flow.peer.ip().to_canonical();
    let is_translated = is_private(next.ip()) && !is_private(flow.peer.ip()) && !same_host;
    let is_connected = same_host && flow.transport.is_reliable();
    if is_translated || is_connected || !reach.allows(next, flow) { flow } else { flow.to(next) }
}

/// The address of the first route, or of the remote target if there are no routes.
fn next_hop(route_set: &[String], remote_target: &str, flow: Flow) -> Option<SocketAddr> {
    let uri = match route_set.first() {
        Some(route) => route_uri(route)?,
        None => Uri::parse(remote_target).ok()?,
    };
    Some(SocketAddr::new(uri.host_ip()?, uri.port.unwrap_or(flow.transport.default_port())))
}

/// Where it leads if it is a name.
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

/// The name that requests within a dialog go to, if they go to one: what has to be found out before.
/// Browsers behind WebSockets are reached over their own connection only.
pub(crate) fn lookup(
    route_set: &[String],
    remote_target: &str,
    transport: Transport,
) -> Option<LocateRequest> {
    if matches!(transport, Transport::Ws | Transport::Wss) {
        return None;
    }
    let uri = match route_set.first() {
        Some(route) => route_uri(route)?,
        None => Uri::parse(remote_target).ok()?,
    };
    let lookup = LocateRequest::of(&uri)?;
    let is_name = lookup.ip().is_none() && lookup.is_resolvable();
    // The leg keeps its transport: what is open is used on.
    is_name.then_some(LocateRequest { transport: Some(transport), secure: false, ..lookup })
}

fn route_uri(route: &str) -> Option<Uri<'_>> {
    Uri::parse(Address::parse(route.as_bytes()).ok()?.uri).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdline_routing::Routing;

    const TRUNK: PeerReach<'_> = PeerReach { party: "trunk", hosts: None };

    fn dialog(remote_target: &str, route_set: &[&str]) -> Dialog {
        Dialog {
            call_id: "c".to_owned(),
            local: "<sip:us@h>;tag=1".to_owned(),
            remote: "<sip:them@h>;tag=2".to_owned(),
            local_cseq: 0,
            shift: CseqShift::of(0),
            remote_cseq: 1,
            remote_target: remote_target.to_owned(),
            route_set: route_set.iter().map(|route| (*route).to_owned()).collect(),
            flow: over(Transport::Udp, "192.0.2.1:5060"),
        }
    }

    fn over(transport: Transport, peer: &str) -> Flow {
        let local = "192.0.2.2:5060".parse().unwrap();
        Flow { transport, local, peer: peer.parse().unwrap() }
    }

    #[test]
    fn no_header_fields_get_into_a_start_line() {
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
            request_flow(&routes, target, flow, TRUNK).peer.to_string()
        };
        assert_eq!(next(&["<sip:192.0.2.5:5070;lr>"], "sip:a@192.0.2.9"), "192.0.2.5:5070");
        assert_eq!(next(&[], "sip:a@192.0.2.9"), "192.0.2.9:5060");
        assert_eq!(next(&[], "sip:a@[2001:db8::1]:5080"), "[2001:db8::1]:5080");
        assert_eq!(next(&[], "sip:a@192.0.2.1:5062"), "192.0.2.1:5062");
        assert_eq!(next(&[], "sip:a@example.com"), "192.0.2.1:999");
        assert_eq!(next(&["<sip:proxy.example.com;lr>"], "sip:a@192.0.2.9"), "192.0.2.1:999");
    }

    #[test]
    fn a_contact_behind_an_address_translator_is_reached_where_its_messages_come_from() {
        for (transport, source, target, peer) in [
            (Transport::Udp, "192.0.2.1:999", "sip:a@10.0.0.7:5060", "192.0.2.1:999"),
            (Transport::Udp, "10.0.0.1:999", "sip:a@10.0.0.1", "10.0.0.1:5060"),
            (Transport::Tls, "192.0.2.1:999", "sip:a@100.64.1.2", "192.0.2.1:999"),
            (Transport::Wss, "192.0.2.1:999", "sip:a@df7jal23ls0d.invalid", "192.0.2.1:999"),
        ] {
            let flow = request_flow(&[], target, over(transport, source), TRUNK);
            assert_eq!(flow.peer.to_string(), peer);
        }
    }

    #[test]
    fn a_connection_is_used_again_for_the_host_that_it_comes_from_and_for_no_other() {
        let next = |target: &str| {
            let flow = over(Transport::Tcp, "192.0.2.1:999");
            request_flow(&[], target, flow, TRUNK).peer.to_string()
        };
        assert_eq!(next("sip:a@192.0.2.1:5060;transport=tcp"), "192.0.2.1:999");
        assert_eq!(next("sip:a@192.0.2.9;transport=tcp"), "192.0.2.9:5060");
        let tls = over(Transport::Tls, "192.0.2.1:999");
        assert_eq!(request_flow(&[], "sips:a@192.0.2.9", tls, TRUNK).peer.port(), 5061);
    }

    #[derive(Debug)]
    struct Leads(&'static str);

    impl Names for Leads {
        fn location(
            &self,
            lookup: &LocateRequest,
        ) -> Option<std::sync::Arc<holdline_sip::locate::Location>> {
            assert_eq!(lookup.transport, Some(Transport::Udp), "the leg's");
            let at = holdline_sip::locate::Location::at(Transport::Udp, self.0.parse().ok()?);
            (lookup.host == "a.test").then(|| at.into())
        }
    }

    #[test]
    fn a_name_leads_where_it_is_known_to_lead_else_back() {
        let flow = over(Transport::Udp, "192.0.2.1:999");
        let next = |routes: &[&str], target: &str, leads| {
            let routes: Vec<String> = routes.iter().map(|route| (*route).to_owned()).collect();
            let hosts = Some(TrunkHosts { routing: &Routing::default(), names: &Leads(leads) });
            request_flow(&routes, target, flow, PeerReach { hosts, ..TRUNK }).peer.to_string()
        };
        assert_eq!(next(&[], "sip:b@A.test", "192.0.2.9:5060"), "192.0.2.9:5060");
        assert_eq!(next(&["<sip:a.test;lr>"], "sip:b@h", "192.0.2.9:5062"), "192.0.2.9:5062");
        assert_eq!(next(&[], "sip:b@b.test", "192.0.2.9:5060"), "192.0.2.1:999");
        assert_eq!(next(&[], "sip:b@a.test", "[2001:db8::1]:5060"), "192.0.2.1:999");
        // Behind the translator that its messages come through.
        assert_eq!(next(&[], "sip:b@a.test", "10.0.0.1:5060"), "192.0.2.1:999");
    }

    #[test]
    fn only_names_are_asked_for() {
        let needs_lookup = |target: &str, transport| lookup(&[], target, transport).is_some();
        assert!(needs_lookup("sip:b@a.test", Transport::Udp) && needs_lookup("sip:b@a.test", Transport::Tls));
        assert!(!needs_lookup("sip:b@192.0.2.1", Transport::Udp) && !needs_lookup("tel:+49", Transport::Udp));
        assert!(!needs_lookup("sip:b@df7.invalid", Transport::Tcp) && !needs_lookup("sip:b@a.test", Transport::Ws));
        assert_eq!(lookup(&["<sip:192.0.2.1;lr>".to_owned()], "sip:b@a.test", Transport::Udp), None);
    }

    #[test]
    fn a_name_that_is_a_number_is_told_from_others() {
        for (identity, is_number) in [
            ("\"+49 (110)\" <sip:a@h>", true),
            ("110 <sip:a@h>", true),
            ("\"\u{ff11}\u{ff11}\u{ff10}\" <sip:a@h>", true),
            ("\"Room 110\" <sip:a@h>", false),
            ("<sip:110@h>", false),
            ("\"-\" <sip:a@h>", false),
        ] {
            assert_eq!(is_number_named(identity.as_bytes()), is_number, "{identity}");
        }
    }

    #[test]
    fn our_tag_replaces_the_identitys_parameters() {
        let of = |raw: &str| with_tag(&Identity::parse(raw.as_bytes()).unwrap(), "t");
        assert_eq!(of("\"A, B\" <sip:a@h>;tag=1;x=y"), "\"A, B\" <sip:a@h>;tag=t");
        assert_eq!(of("sip:a@h;tag=1"), "<sip:a@h>;tag=t");
        assert_eq!(of("Alice <sip:a@h;lr>"), "Alice <sip:a@h;lr>;tag=t");
    }
}
