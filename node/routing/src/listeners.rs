//! Selects the local address for an outbound leg.
//!
//! Both legs of a call use addresses that have the same preferred owner, because those addresses
//! fail over together.

use std::net::{IpAddr, SocketAddr};

use holdline_model::{Listener, Transport, limits};

/// The SIP listeners of all nodes, grouped by preferred owner.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listeners {
    groups: Vec<Vec<Listener>>,
}

impl Listeners {
    /// Takes one list of listeners per preferred owner.
    #[must_use]
    pub const fn new(groups: Vec<Vec<Listener>>) -> Self {
        Self { groups }
    }

    /// Returns the local address for a leg to `peer`, in a call that arrived at `local`. Returns
    /// `None` if the group of `local` has no listener for this transport and address family, and
    /// `local` itself if it is not a known listener.
    #[must_use]
    pub fn address_for(
        &self,
        local: SocketAddr,
        transport: Transport,
        peer: SocketAddr,
    ) -> Option<SocketAddr> {
        match self.group(local) {
            Some(_) => self.known_address_for(local, transport, peer),
            None => Some(local),
        }
    }

    /// Like [`Self::address_for`], but returns `None` if `local` is not a known listener.
    pub fn known_address_for(
        &self,
        local: SocketAddr,
        transport: Transport,
        peer: SocketAddr,
    ) -> Option<SocketAddr> {
        let group = self.group(local)?;
        let fits = |listener: &&Listener| {
            listener.transport == transport && listener.addr.is_ipv4() == peer.is_ipv4()
        };
        let fitting = || group.iter().filter(fits).map(|listener| listener.addr);
        let same = fitting().find(|addr| *addr == local);
        same.or_else(|| fitting().find(|addr| addr.ip() == local.ip())).or_else(|| fitting().next())
    }

    /// Returns true if `ip` is the bound or advertised address of any listener.
    pub fn is_at(&self, ip: IpAddr) -> bool {
        let ours =
            self.groups.iter().flatten().flat_map(|listener| {
                [Some(listener.addr), listener.advertised].into_iter().flatten()
            });
        ours.map(|address| address.ip()).any(|ours| ours.to_canonical() == ip.to_canonical())
    }

    /// Returns the listeners in the group of `local` that peers know by another address or a name.
    pub fn advertised(&self, local: SocketAddr) -> Vec<Listener> {
        let group = self.group(local).into_iter().flatten();
        let elsewhere = group.filter(|listener| listener.has_alias()).cloned();
        elsewhere.take(limits::MAX_ADVERTISED).collect()
    }

    /// Returns the advertised address of `addr`, or `addr` if it has none.
    pub fn seen(&self, transport: Transport, addr: SocketAddr) -> SocketAddr {
        let is_it = |listener: &&Listener| listener.transport == transport && listener.addr == addr;
        let listener = self.groups.iter().flatten().find(is_it);
        listener.and_then(|listener| listener.advertised).unwrap_or(addr)
    }

    fn group(&self, local: SocketAddr) -> Option<&Vec<Listener>> {
        let is_local = |listener: &Listener| listener.addr == local;
        self.groups.iter().find(|group| group.iter().any(is_local))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leg_prefers_the_same_address_then_the_same_ip_then_the_same_group() {
        let addr = |text: &str| text.parse::<SocketAddr>().unwrap();
        let listener = |transport, text| Listener::new(transport, addr(text));
        let listeners = Listeners::new(vec![
            vec![listener(Transport::Tcp, "192.0.2.9:5060")],
            vec![
                listener(Transport::Udp, "192.0.2.1:5060"),
                listener(Transport::Tls, "192.0.2.1:5061"),
                listener(Transport::Tcp, "192.0.2.2:5060"),
                listener(Transport::Udp, "[2001:db8::1]:5060"),
            ],
        ]);
        let (here, peer) = (addr("192.0.2.1:5060"), addr("203.0.113.1:5060"));
        let of = |transport, peer| listeners.address_for(here, transport, peer);
        assert_eq!(of(Transport::Udp, peer), Some(here));
        assert_eq!(of(Transport::Tls, peer), Some(addr("192.0.2.1:5061")));
        assert_eq!(of(Transport::Tcp, peer), Some(addr("192.0.2.2:5060")));
        assert_eq!(
            of(Transport::Udp, addr("[2001:db8::7]:5060")),
            Some(addr("[2001:db8::1]:5060"))
        );
        assert_eq!(of(Transport::Wss, peer), None);
        let unknown = addr("192.0.2.77:5060");
        assert_eq!(listeners.address_for(unknown, Transport::Tcp, peer), Some(unknown));
    }
}
