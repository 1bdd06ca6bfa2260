//! Restricts the next hops to which a peer can direct our in-dialog requests.
//!
//! A peer chooses the next hop with Contact and Record-Route, and our requests come from an address
//! that trunks and internal services trust, so the choice must be validated. A user's device is
//! reached only at its source host. A trunk may name its own hosts, public hosts, the hosts of
//! trunks that its calls may reach anyway, and our own address (a proxy may spiral the call back to
//! us). For any other next hop, requests go to the source of the peer's messages.

use std::net::{IpAddr, SocketAddr};

use holdline_model::{Flow, Target, is_private};
use holdline_routing::{Names, Routing, Trunk};

const USERS: &str = Target::USERS;

/// Maps IP addresses to trunks, using the configuration and DNS results.
#[derive(Clone, Copy, Debug)]
pub struct TrunkHosts<'a> {
    pub routing: &'a Routing,
    pub names: &'a dyn Names,
}

/// The next-hop policy for one peer.
#[derive(Clone, Copy, Debug)]
pub struct PeerReach<'a> {
    /// The peer's trunk, or [`Target::USERS`].
    pub(crate) party: &'a str,
    /// `None` when a dialog is rebuilt from the record alone. Only the checks that need no
    /// configuration apply then.
    pub(crate) hosts: Option<TrunkHosts<'a>>,
}

impl TrunkHosts<'_> {
    /// Returns whether `ip` is a destination address of any trunk.
    pub fn is_a_trunk(&self, ip: IpAddr) -> bool {
        self.routing.trunks().iter().any(|trunk| trunk.is_at(ip, self.names))
    }

    /// Returns whether `ip` belongs to another trunk and not to `party`.
    fn is_other_trunk(&self, party: &str, ip: IpAddr) -> bool {
        let mut is_other_trunk = false;
        for trunk in self.routing.trunks() {
            let is_there = trunk.is_at(ip, self.names);
            if is_there && trunk.name.as_str() == party {
                return false;
            }
            is_other_trunk |= is_there;
        }
        is_other_trunk
    }

    /// Returns whether `ip` belongs to `party` or to a trunk that its calls may reach.
    fn is_reached(&self, party: &str, ip: IpAddr) -> bool {
        let mut trunks = self.routing.trunks().iter();
        let Some(from) = trunks.find(|trunk| trunk.name.as_str() == party) else { return false };
        let is_there = |trunk: &Trunk| {
            trunk.is_at(ip, self.names) || trunk.sources.iter().any(|block| block.contains(ip))
        };
        let mut trunks = self.routing.trunks().iter();
        is_there(from) || trunks.any(|trunk| from.reaches(&trunk.tenant) && is_there(trunk))
    }
}

impl PeerReach<'_> {
    /// Returns whether in-dialog requests may go to `next`, for a peer whose messages arrive on
    /// `flow`.
    pub(crate) fn allows(&self, next: SocketAddr, flow: Flow) -> bool {
        let is_same_host = next.ip().to_canonical() == flow.peer.ip().to_canonical();
        if self.party == USERS {
            let is_a_trunk = self.hosts.is_some_and(|hosts| hosts.is_a_trunk(next.ip()));
            return is_same_host && next != flow.local && (next == flow.peer || !is_a_trunk);
        }
        let is_reached = |hosts: TrunkHosts<'_>| hosts.is_reached(self.party, next.ip());
        if is_same_host || next == flow.local || self.hosts.is_some_and(is_reached) {
            return true;
        }
        let is_other_trunk = |hosts: TrunkHosts<'_>| hosts.is_other_trunk(self.party, next.ip());
        is_public(next.ip()) && !self.hosts.is_some_and(is_other_trunk)
    }

    /// Returns whether a target refresh would move the dialog from `before` to another trunk's
    /// host. Over UDP such a source can be spoofed.
    pub(crate) fn is_stolen(&self, before: Flow, now: Flow) -> bool {
        let ip = now.peer.ip();
        let is_other_trunk = |hosts: TrunkHosts<'_>| hosts.is_other_trunk(self.party, ip);
        ip != before.peer.ip() && self.hosts.is_some_and(is_other_trunk)
    }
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
mod tests {
    use super::*;
    use holdline_routing::NoNames;

    fn routing() -> Routing {
        let trunk = |name: &str, address: &str, sources: &[&str]| Trunk {
            name: name.into(),
            tenant: if name == "foreign" { "another" } else { "t" }.into(),
            role: holdline_routing::TrunkRole::Carrier,
            address: address.parse().unwrap(),
            transport: holdline_model::Transport::Udp,
            proxy: None,
            sources: sources.iter().map(|block| block.parse().unwrap()).collect(),
            policy: Default::default(),
        };
        let trunks = vec![
            trunk("carrier", "198.51.100.1:5060", &["198.51.100.1", "10.7.0.0/24"]),
            trunk("other", "10.9.0.9:5060", &[]),
            trunk("foreign", "203.0.113.9:5060", &[]),
        ];
        Routing::new(trunks, Vec::new()).unwrap()
    }

    #[test]
    fn a_contact_cannot_direct_requests_to_a_third_party() {
        let routing = routing();
        let hosts = Some(TrunkHosts { routing: &routing, names: &NoNames });
        let allows = |party: &str, from: &str, next: &str, hosts| {
            let flow = Flow::udp("192.0.2.1:5060".parse().unwrap(), from.parse().unwrap());
            PeerReach { party, hosts }.allows(next.parse().unwrap(), flow)
        };
        for (party, from, next, is_allowed) in [
            (USERS, "192.0.2.7:999", "192.0.2.7:5060", true),
            (USERS, "192.0.2.7:999", "192.0.2.8:5060", false),
            (USERS, "192.0.2.7:999", "10.0.0.1:6379", false),
            (USERS, "198.51.100.1:999", "198.51.100.1:5060", false),
            ("carrier", "198.51.100.1:5060", "198.51.100.77:5070", true),
            ("carrier", "198.51.100.1:5060", "10.7.0.3:5060", true),
            ("carrier", "198.51.100.1:5060", "10.0.0.3:6379", false),
            ("carrier", "198.51.100.1:5060", "127.0.0.1:8060", false),
            ("carrier", "198.51.100.1:5060", "10.9.0.9:5070", true),
            ("carrier", "198.51.100.1:5060", "203.0.113.9:5060", false),
            ("carrier", "198.51.100.1:5060", "192.0.2.1:5060", true),
            (USERS, "192.0.2.1:999", "192.0.2.1:5060", false),
            ("carrier", "198.51.100.1:5060", "[::1]:5060", false),
        ] {
            assert_eq!(allows(party, from, next, hosts), is_allowed, "{party} {from} {next}");
        }
        // Without the configuration, as when a dialog is rebuilt from the record.
        assert!(allows("carrier", "198.51.100.1:5060", "198.51.100.77:5070", None));
        assert!(!allows("carrier", "198.51.100.1:5060", "10.7.0.3:5060", None));
        assert!(!allows(USERS, "192.0.2.7:999", "192.0.2.8:5060", None));
    }
}
