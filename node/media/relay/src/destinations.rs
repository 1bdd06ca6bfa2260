//! Decides which addresses the relay exchanges packets with.
//!
//! A peer chooses both the address in its SDP and the bytes of its packets, and those leave from our
//! address, which carriers trust.
//!
//! **Invariant:** no packet goes to a known SIP port, and none that contains SIP goes anywhere.

use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;

use holdline_types::media::{Endpoint, StreamKind};

use crate::protocol::Reserved;
use crate::table::Table;

/// The default ports of SIP (RFC 3261 section 19.1.2).
const SIP_PORTS: [u16; 2] = [5060, 5061];

/// Every request line and status line has it, in any case (RFC 3261 section 7.1).
const SIP_VERSION: &[u8] = b"SIP/2.0";

/// When an endpoint may send to an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// Its packets are not accepted either.
    Never,
    /// Only once it has sent a packet itself.
    OnceLatched,
    /// The same, unless its host has already sent other media of this leg.
    OnceHeard,
    Always,
}

#[derive(Debug, Default)]
pub(crate) struct Destinations {
    /// The hosts at which each port is reserved.
    reserved: Table<u16, Vec<IpAddr>>,
    /// The addresses of the cluster's nodes, each with its relay's ports if it has any.
    cluster: Table<IpAddr, Option<RangeInclusive<u16>>>,
    /// The addresses at which sessions have been bound. They all come from the configuration.
    own_hosts: Vec<IpAddr>,
}

impl Destinations {
    pub(crate) fn reserve(&mut self, reserved: Reserved) {
        self.reserved.clear();
        for address in reserved.sockets {
            self.reserved.entry(address.port()).or_default().push(address.ip().to_canonical());
        }
        let hosts = reserved.hosts.into_iter().map(|host| (host.to_canonical(), None));
        let relays = reserved.relays.into_iter();
        let relays = relays.map(|(host, ports)| (host.to_canonical(), Some(ports)));
        self.cluster = hosts.chain(relays).collect();
    }

    pub(crate) fn add_own_host(&mut self, host: IpAddr) {
        if !self.own_hosts.contains(&host) {
            self.own_hosts.push(host);
        }
    }

    pub(crate) fn access(&self, endpoint: &Endpoint, address: SocketAddr) -> Access {
        let host = address.ip().to_canonical();
        let port = address.port();
        let node = self.cluster.get(&host);
        let is_node = node.is_some() || self.own_hosts.contains(&host);
        let is_own = is_node || host.is_loopback();
        let is_peer = host == endpoint.flow.peer.ip().to_canonical();
        let is_broadcast = matches!(host, IpAddr::V4(ip) if ip.is_broadcast());
        let is_host = |ip: &IpAddr| *ip == host || (ip.is_unspecified() && is_own);
        let is_reserved = self.reserved.get(&port).is_some_and(|hosts| hosts.iter().any(is_host));
        // A peer's own NAT may map its audio to any port.
        let is_sip = SIP_PORTS.contains(&port) && !is_peer;
        let is_invalid = port == 0 || host.is_unspecified() || host.is_multicast() || is_broadcast;
        if is_invalid || is_reserved || is_sip {
            return Access::Never;
        }
        // Two calls are joined. Neither side would send first, and the other call has these rules too.
        if node.and_then(Option::as_ref).is_some_and(|ports| ports.contains(&port)) {
            return Access::Always;
        }
        // A relay on loopback has no peers but those on its own host.
        let is_listed = || {
            endpoint.local.ip().is_loopback()
                || endpoint.networks.iter().any(|network| network.contains(host))
        };
        if is_own && !is_listed() {
            // The source of the SIP messages may be a proxy on our host, and not the peer itself.
            return if is_peer { Access::OnceLatched } else { Access::Never };
        }
        match endpoint.kind {
            StreamKind::Audio | StreamKind::OtherRtp => Access::Always,
            // The sender chooses every byte of such a packet, so it could speak any protocol. A node's
            // address is heard whenever two calls are joined.
            StreamKind::Opaque if is_node => Access::OnceLatched,
            StreamKind::Opaque => Access::OnceHeard,
        }
    }
}

/// Returns whether a parser that skips leading bytes could find a SIP message in a datagram. This
/// protects the SIP ports that we do not know. About one in 10¹⁴ audio packets matches by chance.
pub(crate) fn contains_sip(datagram: &[u8]) -> bool {
    // The search for "/2" has no early exit, so that it is vectorized.
    let differences = datagram.windows(2).map(|pair| (pair[0] ^ b'/') | (pair[1] ^ b'2'));
    let mut windows = datagram.windows(SIP_VERSION.len());
    differences.fold(u8::MAX, u8::min) == 0
        && windows.any(|window| window[3] == b'/' && window.eq_ignore_ascii_case(SIP_VERSION))
}
