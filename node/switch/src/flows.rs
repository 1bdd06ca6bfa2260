//! Finds a registered device's current connection when the one that a call knows is gone. The
//! device may have reconnected and registered again at any node (RFC 5626).
//!
//! The request's To header names the user, and the call's record must confirm that. Among that user's
//! bindings, the device is the one that has, or had, the contact in the Request-URI. The registrar
//! keeps the former contacts of devices with an instance ID. A device without one is recognized only
//! if it is the user's only device on this transport, or the only one at that address.
//!
//! The lookup is repeated for every message, so it works after any number of takeovers. If it finds
//! nothing, it is retried after a read barrier ([`super::deferred_sends`]).

use std::collections::BTreeSet;
use std::net::SocketAddr;

use holdline_leg::is_leg_of_user;
use holdline_model::{
    Aor, Binding, CallIdentifier, Flow, LocationRecord, Millis, StandaloneRecord,
};
use holdline_runtime::clock::Clock;
use holdline_sip::message::{Message, Method, Uri};
use holdline_storage::StateReader;

/// Looks up flows in the replicated bindings.
#[derive(Clone, Debug)]
pub(crate) struct FlowLookup {
    pub(crate) state: StateReader,
    pub(crate) clock: Clock,
}

/// The result of looking up a request's target device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KnownFlow {
    /// The device is reachable over this flow.
    Flow(Flow),
    /// The target is a user with no other known connection.
    NotConnected,
    /// The request is not addressed to a registered device.
    NoDevice,
}

impl FlowLookup {
    /// Looks for another flow to the device that a request is addressed to. Flows at the `lost`
    /// addresses are skipped.
    pub(crate) fn find(
        &self,
        message: &Message,
        flow: Flow,
        lost: &BTreeSet<SocketAddr>,
    ) -> KnownFlow {
        if !is_to_a_device(message) || !flow.transport.is_reliable() {
            return KnownFlow::NoDevice;
        }
        let to = Uri::parse(message.to().uri).ok().filter(Uri::is_sip);
        let aor = to.and_then(|to| Aor::new(to.user?, to.host).ok());
        let (Some(aor), Some(contact)) = (aor, message.request_uri()) else {
            return KnownFlow::NoDevice;
        };
        // A read error is treated as if the target were not a registered device.
        match self.state.location(&aor) {
            Ok(Some(known)) => pick(&known, self.clock.now(), contact, flow, lost)
                .filter(|_| self.is_for(message, &aor))
                .map_or(KnownFlow::NotConnected, KnownFlow::Flow),
            Ok(None) if self.state.user(&aor).is_ok_and(|user| user.is_some()) => {
                KnownFlow::NotConnected
            }
            Ok(None) | Err(_) => KnownFlow::NoDevice,
        }
    }

    /// Returns whether one of our requests belongs to a leg of `user`. A peer could otherwise divert it
    /// to any phone, by naming that in its From or To and closing its connection.
    fn is_for(&self, request: &Message, user: &Aor) -> bool {
        let branch = request.top_via().branch.unwrap_or_default();
        let Some(identifier) = CallIdentifier::from_branch(branch.as_bytes()) else { return false };
        let record = self.state.call(identifier.call).ok().flatten().or_else(|| {
            let key = StandaloneRecord::key(identifier.call);
            let standalone = self.state.keyed::<StandaloneRecord>(&key).ok().flatten();
            standalone.map(|standalone| standalone.call)
        });
        record.is_some_and(|record| is_leg_of_user(&record, request.call_id(), user))
    }
}

/// Returns whether a request may be rerouted to a device's new flow: an in-dialog request, an
/// initial request or a CANCEL, without a Route header.
fn is_to_a_device(message: &Message) -> bool {
    let is_within = message.to().tag.is_some() && *message.method() != Method::Cancel;
    let begins = message.to().tag.is_none()
        && matches!(
            message.method(),
            Method::Invite | Method::Cancel | Method::Message | Method::Notify | Method::Subscribe
        );
    message.is_request() && message.routes().is_empty() && (is_within || begins)
}

fn pick(
    known: &LocationRecord,
    now: Millis,
    contact: &str,
    flow: Flow,
    lost: &BTreeSet<SocketAddr>,
) -> Option<Flow> {
    let is_other = |found: &Flow| *found != flow && !lost.contains(&found.local);
    let is_usable = |binding: &&Binding| {
        let is_alike = binding.flow.transport == flow.transport && binding.path.is_empty();
        binding.until > now && is_alike
    };
    let same_device = known.device_of(contact).filter(is_usable).map(|binding| binding.flow);
    let mut same_device = same_device.peekable();
    if same_device.peek().is_some() {
        // Use the device's newest flow, or none if it has not reconnected.
        return same_device.filter(is_other).last();
    }
    let live = known.bindings.iter().filter(is_usable);
    let only = |mut found: Box<dyn Iterator<Item = &Binding> + '_>| {
        found.next().filter(|_| found.next().is_none()).map(|binding| binding.flow)
    };
    let same_source = live.clone().filter(|binding| binding.flow.peer.ip() == flow.peer.ip());
    let found = only(Box::new(live)).or_else(|| only(Box::new(same_source)));
    found.filter(is_other)
}

#[cfg(test)]
mod tests {
    use holdline_model::Transport;

    use super::*;

    fn flow(peer: &str) -> Flow {
        let local = "192.0.2.1:5080".parse().unwrap();
        Flow::new(Transport::Ws, local, peer.parse().unwrap())
    }

    fn binding(contact: &str, peer: &str) -> Binding {
        Binding {
            key: contact.to_owned(),
            contact: contact.to_owned(),
            q: 1_000,
            path: Vec::new(),
            instance: None,
            reg_id: None,
            push: None,
            call_id: "c".to_owned(),
            cseq: 1,
            flow: flow(peer),
            at: Millis(0),
            granted_s: 600,
            until: Millis(600_000),
        }
    }

    fn record(bindings: &[Binding]) -> LocationRecord {
        LocationRecord {
            aor: Aor::new("u", "example.com").unwrap(),
            bindings: bindings.to_vec(),
            requests: Vec::new(),
            former: Vec::new(),
        }
    }

    #[test]
    fn in_dialog_requests_and_initial_invites_go_to_a_device() {
        let is = |method: &str, tag: &str, more: &str| {
            let text = format!(
                "{method} sip:u@a.invalid SIP/2.0\r\nVia: SIP/2.0/WS h;branch=z9hG4bK1\r\n\
                 From: <sip:c@h>;tag=1\r\nTo: <sip:u@example.com>{tag}\r\nCall-ID: c\r\n\
                 CSeq: 1 {method}\r\nMax-Forwards: 70\r\n{more}Content-Length: 0\r\n\r\n"
            );
            is_to_a_device(&Message::parse(text.into_bytes().into()).unwrap())
        };
        for (method, begins, within) in [
            ("INVITE", true, true),
            ("CANCEL", true, false),
            ("BYE", false, true),
            ("OPTIONS", false, true),
        ] {
            assert_eq!(is(method, "", ""), begins, "{method}");
            assert_eq!(is(method, ";tag=2", ""), within, "{method}");
            assert!(!is(method, ";tag=2", "Route: <sip:p.invalid;lr>\r\n"), "{method}");
        }
    }

    /// Two devices of one user behind one NAT have both reconnected with new contacts.
    #[test]
    fn finds_a_device_with_an_instance_id_by_its_former_contact() {
        let gone = flow("198.51.100.1:1000");
        let now_at = |key: &str, contact: &str, peer: &str| Binding {
            key: key.to_owned(),
            ..binding(contact, peer)
        };
        let one = now_at("one", "sip:u@new-1.invalid", "198.51.100.1:2000");
        let two = now_at("two", "sip:u@new-2.invalid", "198.51.100.1:3000");
        let was = |key: &str, contact: &str| holdline_model::FormerContact {
            key: key.to_owned(),
            contact: contact.to_owned(),
        };
        let mut known = record(&[one, two]);
        let find = |known: &LocationRecord, contact: &str| {
            pick(known, Millis(1), contact, gone, &BTreeSet::new())
                .map(|flow| flow.peer.to_string())
        };
        assert_eq!(find(&known, "sip:u@old-1.invalid"), None, "the device is ambiguous");
        known.former = vec![was("one", "sip:u@old-1.invalid"), was("two", "sip:u@old-2.invalid")];
        assert_eq!(find(&known, "sip:u@old-1.invalid").as_deref(), Some("198.51.100.1:2000"));
        assert_eq!(find(&known, "sip:u@old-2.invalid").as_deref(), Some("198.51.100.1:3000"));
        assert_eq!(find(&known, "sip:u@new-2.invalid").as_deref(), Some("198.51.100.1:3000"));
        let again = Binding {
            instance: Some("1".to_owned()),
            ..binding("sip:u@x.invalid", "198.51.100.1:1000")
        };
        let elsewhere = Binding {
            flow: flow("198.51.100.1:5000"),
            contact: "sip:u@y.invalid".to_owned(),
            ..again.clone()
        };
        let found = find(&record(&[again, elsewhere]), "sip:u@x.invalid");
        assert_eq!(found.as_deref(), Some("198.51.100.1:5000"), "a new binding of the same device");
        let flows = [
            binding("sip:u@a.invalid", "198.51.100.1:1000"),
            binding("sip:u@a.invalid", "198.51.100.1:4000"),
        ];
        let found = find(&record(&flows), "sip:u@a.invalid");
        assert_eq!(found.as_deref(), Some("198.51.100.1:4000"), "its other flow");
    }

    #[test]
    fn finds_a_device_by_contact_as_the_only_binding_or_by_source_address() {
        let gone = flow("198.51.100.1:1000");
        let a = "sip:u@a.invalid";
        let b = "sip:u@b.invalid";
        let find = |bindings: &[Binding], contact: &str| {
            pick(&record(bindings), Millis(1), contact, gone, &BTreeSet::new())
                .map(|flow| flow.peer.to_string())
        };
        let again = binding(a, "198.51.100.1:2000");
        let other = binding(b, "203.0.113.9:3000");
        let both = [again.clone(), other.clone()];
        assert_eq!(find(&both, a).as_deref(), Some("198.51.100.1:2000"));
        assert_eq!(find(&both, b).as_deref(), Some("203.0.113.9:3000"));
        assert_eq!(find(&[other], a).as_deref(), Some("203.0.113.9:3000"), "under another contact");
        assert_eq!(find(&both, "sip:u@c.invalid").as_deref(), Some("198.51.100.1:2000"));
        let twice = [again.clone(), binding(b, "198.51.100.1:4000")];
        assert_eq!(find(&twice, "sip:u@c.invalid"), None, "the device is ambiguous");
        assert_eq!(
            find(&[binding(a, "198.51.100.1:1000")], a),
            None,
            "the device has not reconnected"
        );
        let over = Binding { until: Millis(1), ..again.clone() };
        assert_eq!(find(&[over], a), None);
        let udp = Binding { flow: Flow::udp(gone.local, gone.peer), ..again };
        assert_eq!(find(&[udp], a), None);
    }

    #[test]
    fn skips_a_flow_at_a_lost_address_and_never_substitutes_another_device() {
        let contact = "sip:u@a.invalid";
        let gone = flow("198.51.100.1:1000");
        let older = binding(contact, "198.51.100.1:2000");
        let mut newer = binding(contact, "198.51.100.1:3000");
        newer.flow.local = "192.0.2.2:5080".parse().unwrap();
        let lost = BTreeSet::from([newer.flow.local]);
        let find = |bindings: &[Binding]| pick(&record(bindings), Millis(1), contact, gone, &lost);
        assert_eq!(find(&[older.clone(), newer.clone()]), Some(older.flow));
        assert_eq!(find(&[binding("sip:u@b.invalid", "203.0.113.9:1"), newer]), None);
    }
}
