//! Queries the kernel's routing table for the interface that leads to a peer.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::time::Duration;

use holdline_types::Cidr;
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::SockaddrStorage;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The routes of this host. Results are cached for [`LIFETIME`].
#[derive(Debug, Default)]
pub(crate) struct HostRoutes(Mutex<Option<Snapshot>>);

#[derive(Debug)]
struct Snapshot {
    taken_at: Instant,
    /// The addresses of all interfaces but loopback.
    addresses: Vec<InterfaceAddress>,
    /// The kernel's source address for each peer. At most [`MAX_PEERS`].
    sources: HashMap<IpAddr, Option<IpAddr>>,
}

#[derive(Debug)]
struct InterfaceAddress {
    interface: String,
    ip: IpAddr,
    subnet: Cidr,
}

impl HostRoutes {
    /// Returns whether `local` is in a subnet of the interface that leads to `peer`. Subnets count,
    /// because a virtual IP is not the kernel's source address and may be on another host. Returns
    /// `None` if there is no route, or `local` is in no interface's subnet. Does not block.
    pub(crate) fn leads_to(&self, local: IpAddr, peer: IpAddr) -> Option<bool> {
        let mut cached = self.0.lock();
        cached.take_if(|snapshot| {
            snapshot.taken_at.elapsed() > LIFETIME || snapshot.sources.len() >= MAX_PEERS
        });
        let snapshot = cached.get_or_insert_with(Snapshot::take);
        let mut around =
            snapshot.addresses.iter().filter(|address| address.subnet.contains(local)).peekable();
        around.peek()?;
        let source = (*snapshot.sources.entry(peer).or_insert_with(|| source_for(peer)))?;
        let outgoing = snapshot.addresses.iter().find(|address| address.ip == source)?;
        Some(around.any(|address| address.interface == outgoing.interface))
    }
}

impl Snapshot {
    fn take() -> Self {
        let ip = |address: SockaddrStorage| {
            let v4 = address.as_sockaddr_in().map(|v4| IpAddr::V4(v4.ip()));
            v4.or_else(|| address.as_sockaddr_in6().map(|v6| IpAddr::V6(v6.ip())))
        };
        let all = nix::ifaddrs::getifaddrs().into_iter().flatten();
        let all = all.filter(|interface| !interface.flags.contains(InterfaceFlags::IFF_LOOPBACK));
        let addresses = all.filter_map(|address| {
            let prefix = match ip(address.netmask?)? {
                IpAddr::V4(mask) => mask.to_bits().count_ones(),
                IpAddr::V6(mask) => mask.to_bits().count_ones(),
            };
            // `eth0:1` is a label for an address of `eth0`.
            let ip = ip(address.address?)?;
            let interface = address.interface_name.split(':').next()?.into();
            Some(InterfaceAddress {
                interface,
                ip,
                subnet: Cidr::around(ip, prefix.try_into().ok()?),
            })
        });
        Self { taken_at: Instant::now(), addresses: addresses.collect(), sources: HashMap::new() }
    }
}

/// Returns the interface that has a subnet around `addr`, if `configured` has subnets but none around it.
pub(crate) fn other_interface(configured: &str, addr: IpAddr) -> Option<String> {
    let mut all = Snapshot::take().addresses;
    all.retain(|address| address.ip != addr && address.subnet != Cidr::host(address.ip));
    let mut own = all.iter().filter(|address| address.interface == configured).peekable();
    if own.peek().is_none() || own.any(|address| address.subnet.contains(addr)) {
        return None;
    }
    let around = all.into_iter().filter(|address| address.subnet.contains(addr));
    around.max_by_key(|address| address.subnet.prefix()).map(|address| address.interface)
}

/// Connecting a UDP socket selects a route and sends nothing.
fn source_for(peer: IpAddr) -> Option<IpAddr> {
    let any: IpAddr =
        if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((peer, 5060)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// How long a change of the routes may go unnoticed.
const LIFETIME: Duration = Duration::from_secs(5);

const MAX_PEERS: usize = 4_096;
