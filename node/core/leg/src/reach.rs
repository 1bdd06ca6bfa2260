//! Restricts the addresses to which a peer can direct our messages.
//!
//! A peer chooses the next hop with Contact, Record-Route and Via, and our messages come from an
//! address that carriers and internal services trust, so the choice must be validated.
//!
//! Invariant: a customer, which is a user or a trunk with that role, can name only its own hosts. If
//! it shares a host with another trunk, it can name only its configured port there.
//!
//! A carrier may also name public hosts, the trunks of its own tenant, and our own address (a proxy
//! may spiral the call back to us). For any other next hop, requests go to the source of the peer's
//! messages.

use std::net::{IpAddr, SocketAddr};

use holdline_model::{Aor, CallRecord, Flow, LegId, is_private};
use holdline_routing::{
    Cidr, Listeners, Names, NoNames, Routing, Sender, Trunk, TrunkAddress, TrunkRole,
};

/// Maps addresses to trunks and to the cluster, using the configuration and DNS results.
#[derive(Clone, Copy, Debug)]
pub struct TrunkHosts<'a> {
    pub routing: &'a Routing,
    pub names: &'a dyn Names,
    pub listeners: &'a Listeners,
}

/// The next-hop policy for one peer.
#[derive(Clone, Copy, Debug)]
pub struct PeerReach<'a> {
    /// The peer's trunk, or [`holdline_model::Target::USERS`].
    pub(crate) party: &'a str,
    pub(crate) hosts: TrunkHosts<'a>,
}

impl TrunkHosts<'_> {
    /// Returns whether `ip` is a destination address of any trunk.
    pub fn is_a_trunk(&self, ip: IpAddr) -> bool {
        TrunkRole::ALL.into_iter().any(|role| self.has_trunk_at(role, ip))
    }

    /// Returns whether both a carrier and a customer's trunk are at `ip`.
    pub fn is_shared(&self, ip: IpAddr) -> bool {
        TrunkRole::ALL.into_iter().all(|role| self.has_trunk_at(role, ip))
    }

    /// Returns whether calls for a trunk may go to one of its servers. A customer controls its host
    /// name, which must not resolve to a carrier or to us.
    pub fn may_call(&self, trunk: &Trunk, server: SocketAddr) -> bool {
        if is_carrier(trunk) || trunk.host_name().is_none() {
            return true;
        }
        let of_carriers = self.foreign_claim(TrunkRole::Carrier, server.ip(), &|_| true);
        !self.listeners.has(server)
            && self.listening(TrunkRole::Carrier, server).next().is_none()
            && self.own_claim(trunk, server.ip()) >= of_carriers
    }

    /// Returns whether a message for `peer` may go to `named`, a port of the same host that the peer
    /// has named. This is for callers that do not know the leg, so only the source identifies the peer.
    pub fn may_switch_port(&self, peer: SocketAddr, named: SocketAddr) -> bool {
        if named == peer || self.listeners.has(peer) {
            return true;
        }
        if self.listeners.has(named) {
            return false;
        }
        let mut listening =
            TrunkRole::ALL.into_iter().flat_map(|role| self.listening(role, named)).peekable();
        if listening.peek().is_none() {
            return true;
        }
        let sender = Sender { port: Some(peer.port()), ..Sender::from(peer.ip()) };
        let sources = self.routing.sources(&sender, self.names);
        if sources.is_empty() {
            // A trunk that sends no calls, or is known by its certificate, has no matching source.
            return listening.any(|trunk| {
                let mut ports = trunk.policy.source_ports.iter();
                !(is_carrier(trunk) && ports.any(|source| is_same_host(*source, peer)))
            });
        }
        // The calls to a carrier may use another trunk than the calls from it.
        !sources.has_customer() || sources.has_customer_at(named)
    }

    fn has_trunk_at(&self, role: TrunkRole, ip: IpAddr) -> bool {
        self.routing.trunks_at(role, ip, self.names).next().is_some()
    }

    fn listening(&self, role: TrunkRole, address: SocketAddr) -> impl Iterator<Item = &Trunk> {
        self.routing.trunks_listening_at(role, address, self.names)
    }

    /// Returns how specifically `ip` is a customer's own host, as a prefix length. DNS is the weakest
    /// evidence, because the customer controls it.
    fn own_claim(&self, trunk: &Trunk, ip: IpAddr) -> Option<u8> {
        configured_claim(trunk, ip).or_else(|| trunk.is_at(ip, self.names).then_some(0))
    }

    /// Returns how specifically `ip` is a host of any of the selected trunks of a role, as a prefix
    /// length.
    fn foreign_claim(
        &self,
        role: TrunkRole,
        ip: IpAddr,
        is_selected: &dyn Fn(&Trunk) -> bool,
    ) -> Option<u8> {
        match self.routing.trunks_at(role, ip, self.names).any(is_selected) {
            true => Some(host_prefix(ip)),
            false => self.routing.longest_network(role, ip, is_selected),
        }
    }

    /// Returns whether `ip` belongs to another trunk and not to `party`.
    fn is_other_trunk(&self, party: &str, ip: IpAddr) -> bool {
        !self.routing.named(party).is_some_and(|own| own.is_at(ip, self.names))
            && self.is_a_trunk(ip)
    }
}

impl PeerReach<'_> {
    /// Returns whether in-dialog requests may go to `next`, for a peer whose messages arrive on
    /// `flow`.
    pub(crate) fn allows(&self, next: SocketAddr, flow: Flow) -> bool {
        if next == flow.peer {
            return true;
        }
        match self.hosts.routing.named(self.party) {
            Some(carrier) if is_carrier(carrier) => self.allows_carrier(carrier, next, flow),
            customer => self.allows_customer(customer, next, flow),
        }
    }

    fn allows_carrier(&self, carrier: &Trunk, next: SocketAddr, flow: Flow) -> bool {
        let ip = next.ip();
        let is_there = |trunk: &Trunk| {
            trunk.is_at(ip, self.hosts.names)
                || trunk.sources.iter().any(|block| block.contains(ip))
        };
        is_same_host(next, flow.peer)
            || next == flow.local
            || self.hosts.routing.trunks_of(&carrier.tenant).any(is_there)
            || (is_public(ip) && !self.hosts.is_other_trunk(self.party, ip))
    }

    /// `customer` is `None` for a user, and for a trunk that is no longer configured.
    fn allows_customer(&self, customer: Option<&Trunk>, next: SocketAddr, flow: Flow) -> bool {
        let hosts = self.hosts;
        if next == flow.local || hosts.listeners.has(next) {
            return false;
        }
        // Trunks of several tenants may have the same servers, as with a hosted PBX.
        let is_server = |trunk: &Trunk| {
            trunk.address == TrunkAddress::Socket(next)
                || (trunk.servers(hosts.names).iter().any(|server| server.address == next)
                    && hosts.may_call(trunk, next))
        };
        if customer.is_some_and(is_server) {
            return true;
        }
        let ip = next.ip();
        let is_own = |trunk: &Trunk| {
            !is_carrier(trunk) && customer.is_some_and(|customer| customer.tenant == trunk.tenant)
        };
        let own_claim = if is_same_host(next, flow.peer) {
            Some(host_prefix(ip))
        } else if is_same_host(next, flow.local) || hosts.listeners.is_at(ip) {
            None
        } else {
            let trunks = customer.into_iter().flat_map(|own| hosts.routing.trunks_of(&own.tenant));
            trunks
                .filter(|trunk| is_own(trunk))
                .filter_map(|trunk| hosts.own_claim(trunk, ip))
                .max()
        };
        let is_foreign = |trunk: &Trunk| !is_own(trunk);
        TrunkRole::ALL
            .into_iter()
            .all(|role| own_claim > hosts.foreign_claim(role, ip, &is_foreign))
    }

    /// Returns whether a target refresh would move the dialog from `before` to another trunk's
    /// host. Over UDP such a source can be spoofed.
    pub(crate) fn is_stolen(&self, before: Flow, now: Flow) -> bool {
        let ip = now.peer.ip();
        ip != before.peer.ip() && self.hosts.is_other_trunk(self.party, ip)
    }
}

/// Returns whether our requests with this Call-ID are for a device of `user`. Their To header is no
/// proof, because a peer has written it.
#[must_use]
pub fn is_leg_of_user(record: &CallRecord, call_id: &str, user: &Aor) -> bool {
    if call_id == record.admission.call_id {
        return record.user_of(LegId::Inbound).as_ref() == Some(user);
    }
    record.targets.iter().any(|target| target.user.as_ref() == Some(user))
}

fn is_carrier(trunk: &Trunk) -> bool {
    trunk.role == TrunkRole::Carrier
}

fn is_same_host(one: SocketAddr, other: SocketAddr) -> bool {
    one.ip().to_canonical() == other.ip().to_canonical()
}

fn host_prefix(ip: IpAddr) -> u8 {
    Cidr::host(ip.to_canonical()).prefix()
}

/// Returns the length of the longest prefix by which the configuration makes `ip` a host of a trunk.
fn configured_claim(trunk: &Trunk, ip: IpAddr) -> Option<u8> {
    let as_source = trunk.networks().filter(|block| block.contains(ip)).map(Cidr::prefix).max();
    trunk.is_at(ip, &NoNames).then(|| host_prefix(ip)).or(as_source)
}

/// Returns whether an address is globally routable: not private, loopback, unspecified or
/// multicast.
fn is_public(ip: IpAddr) -> bool {
    match ip.to_canonical() {
        IpAddr::V4(ip) => {
            let [first, ..] = ip.octets();
            !(is_private(ip.into()) || ip.is_loopback() || first == 0 || first >= 224)
        }
        IpAddr::V6(ip) => {
            !(is_private(ip.into()) || ip.is_loopback() || ip.is_unspecified() || ip.is_multicast())
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use holdline_model::{Listener, Target, Transport};
    use holdline_routing::{TrunkPolicy, TrunkProxy};

    use super::*;

    const USERS: &str = Target::USERS;

    /// Returns a carrier if there is no tenant, and otherwise a customer.
    pub(crate) fn trunk(name: &str, tenant: &str, address: &str, sources: &[&str]) -> Trunk {
        Trunk {
            name: name.into(),
            tenant: if tenant.is_empty() { "default" } else { tenant }.into(),
            role: if tenant.is_empty() { TrunkRole::Carrier } else { TrunkRole::Customer },
            address: address.parse().unwrap(),
            transport: Transport::Udp,
            proxy: None,
            sources: sources.iter().map(|block| block.parse().unwrap()).collect(),
            policy: Default::default(),
        }
    }

    fn routing() -> Routing {
        let mut local = trunk("local", "", "192.0.2.50:5070", &["192.0.2.50"]);
        local.policy.source_ports = vec!["192.0.2.50:5070".parse().unwrap()];
        let hosted = |name: &str, address: &str, tech_prefix: &str| Trunk {
            policy: TrunkPolicy { tech_prefix: tech_prefix.into(), ..TrunkPolicy::default() },
            proxy: Some(TrunkProxy {
                address: "203.0.113.40:5060".parse().unwrap(),
                transport: Transport::Udp,
            }),
            ..trunk(name, name, address, &[])
        };
        let trunks = vec![
            hosted("hosted-a", "203.0.113.41:5060", "41#"),
            hosted("hosted-b", "203.0.113.42:5060", "42#"),
            trunk("inbound", "", "192.0.2.60:5060", &["192.0.2.60"]),
            trunk("outbound", "", "192.0.2.60:5080", &["0.0.0.1"]),
            trunk("carrier", "", "198.51.100.1:5060", &["198.51.100.0/28", "10.7.0.0/24"]),
            trunk("other", "", "10.9.0.9:5060", &[]),
            trunk("pbx", "acme", "203.0.113.9:5060", &["203.0.113.8/29", "10.0.0.0/8"]),
            trunk("standby", "acme", "203.0.113.20:5060", &[]),
            trunk("open", "globex", "203.0.113.30:5060", &["0.0.0.0/0"]),
            local,
            trunk("neighbor", "initech", "192.0.2.50:5062", &[]),
        ];
        Routing::new(trunks, Vec::new()).unwrap()
    }

    fn listeners() -> Listeners {
        let listener = |address: &str| Listener::new(Transport::Udp, address.parse().unwrap());
        Listeners::new(vec![vec![listener("192.0.2.1:5060")], vec![listener("10.1.0.2:5060")]])
    }

    #[test]
    fn a_contact_cannot_direct_requests_to_a_third_party() {
        let routing = routing();
        let listeners = listeners();
        let hosts = TrunkHosts { routing: &routing, names: &NoNames, listeners: &listeners };
        for (party, from, next, is_allowed) in [
            (USERS, "192.0.2.7:999", "192.0.2.7:5060", true),
            (USERS, "192.0.2.7:999", "192.0.2.8:5060", false),
            (USERS, "192.0.2.7:999", "10.0.0.1:6379", false),
            (USERS, "198.51.100.1:999", "198.51.100.1:5060", false),
            (USERS, "192.0.2.1:999", "192.0.2.1:5060", false),
            (USERS, "10.1.0.2:999", "10.1.0.2:5060", false),
            ("pbx", "203.0.113.9:999", "203.0.113.9:5080", true),
            ("pbx", "203.0.113.9:999", "203.0.113.10:5060", true),
            ("pbx", "203.0.113.9:999", "203.0.113.20:5060", true),
            ("pbx", "203.0.113.9:999", "10.3.0.3:5060", true),
            ("pbx", "203.0.113.9:999", "10.7.0.3:5060", false),
            ("pbx", "203.0.113.9:999", "10.9.0.9:5080", false),
            ("pbx", "203.0.113.9:999", "10.1.0.2:8060", false),
            ("pbx", "203.0.113.9:999", "198.51.100.1:5060", false),
            ("pbx", "203.0.113.9:999", "[::ffff:198.51.100.1]:5060", false),
            ("pbx", "203.0.113.9:999", "198.51.100.77:5060", false),
            ("pbx", "203.0.113.9:999", "203.0.113.30:5060", false),
            ("pbx", "203.0.113.9:999", "192.0.2.1:5060", false),
            ("open", "203.0.113.30:999", "198.51.100.77:5060", false),
            ("neighbor", "192.0.2.50:999", "192.0.2.50:5062", true),
            ("neighbor", "192.0.2.50:999", "192.0.2.50:5070", false),
            ("neighbor", "192.0.2.50:999", "192.0.2.50:5071", false),
            ("hosted-a", "203.0.113.40:999", "203.0.113.40:5060", true),
            ("hosted-a", "203.0.113.40:999", "203.0.113.40:5070", false),
            ("removed", "192.0.2.7:999", "192.0.2.8:5060", false),
            ("carrier", "198.51.100.1:5060", "198.51.100.77:5070", true),
            ("carrier", "198.51.100.1:5060", "10.7.0.3:5060", true),
            ("carrier", "198.51.100.1:5060", "10.0.0.3:6379", false),
            ("carrier", "198.51.100.1:5060", "127.0.0.1:8060", false),
            ("carrier", "198.51.100.1:5060", "10.9.0.9:5070", true),
            ("carrier", "198.51.100.1:5060", "203.0.113.9:5060", false),
            ("carrier", "198.51.100.1:5060", "192.0.2.1:5060", true),
            ("carrier", "198.51.100.1:5060", "[::1]:5060", false),
        ] {
            let flow = Flow::udp("192.0.2.1:5060".parse().unwrap(), from.parse().unwrap());
            let allows = PeerReach { party, hosts }.allows(next.parse().unwrap(), flow);
            assert_eq!(allows, is_allowed, "{party} {from} {next}");
        }
    }

    #[test]
    fn a_peer_cannot_name_the_port_of_another_party_on_its_host() {
        let routing = routing();
        let listeners = listeners();
        let hosts = TrunkHosts { routing: &routing, names: &NoNames, listeners: &listeners };
        for (peer, named, is_allowed) in [
            ("198.51.100.1:999", "198.51.100.1:5060", true),
            ("192.0.2.7:999", "192.0.2.7:5060", true),
            ("192.0.2.60:999", "192.0.2.60:5080", true),
            ("192.0.2.50:999", "192.0.2.50:5062", true),
            ("192.0.2.50:999", "192.0.2.50:5070", false),
            ("192.0.2.1:999", "192.0.2.1:5060", false),
        ] {
            let allows = hosts.may_switch_port(peer.parse().unwrap(), named.parse().unwrap());
            assert_eq!(allows, is_allowed, "{peer} {named}");
        }
        assert!(hosts.is_shared("192.0.2.50".parse().unwrap()));
        assert!(!hosts.is_shared("198.51.100.1".parse().unwrap()));
    }
}
