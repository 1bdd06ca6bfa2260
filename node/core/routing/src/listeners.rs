//! Selects the local address for a request, and the form in which the peer sees it.
//!
//! Both legs of a call use addresses that have the same preferred owner, because those addresses
//! fail over together.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use holdline_model::{Cidr, Flow, Listener, Name, Transport, limits};

use crate::OurContact;

/// The SIP listeners of all nodes, grouped by preferred owner.
#[derive(Clone, Debug, Default)]
pub struct Listeners {
    groups: Vec<Vec<Listener>>,
    routes: Option<Arc<dyn HostRoutes>>,
}

/// The routing table of this node's host.
pub trait HostRoutes: fmt::Debug + Send + Sync {
    /// Returns whether the route to `peer` leaves through the interface of `local`, or `None` if that
    /// is unknown.
    fn leads_to(&self, local: IpAddr, peer: IpAddr) -> Option<bool>;
}

/// Our side of a trunk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrunkLocal {
    /// The listeners, of all nodes, that may send to the trunk. Empty allows all.
    pub addresses: Vec<LocalAddress>,
    /// The host, with an optional port, that the trunk sees in our Via and Contact.
    pub advertise: Option<Name>,
}

/// Selects listeners by their bound address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalAddress {
    pub network: Cidr,
    /// `None` matches every port.
    pub port: Option<u16>,
}

impl LocalAddress {
    /// Returns whether a list allows a listener. An empty list allows all.
    #[must_use]
    pub fn allows(list: &[Self], addr: SocketAddr) -> bool {
        let matches = |allowed: &Self| {
            allowed.network.contains(addr.ip())
                && allowed.port.is_none_or(|port| port == addr.port())
        };
        list.is_empty() || list.iter().any(matches)
    }
}

/// The host's routes are the same for all values on a node.
impl PartialEq for Listeners {
    fn eq(&self, other: &Self) -> bool {
        self.groups == other.groups
    }
}

impl Eq for Listeners {}

impl Listeners {
    /// Takes one list of listeners per preferred owner.
    #[must_use]
    pub const fn new(groups: Vec<Vec<Listener>>) -> Self {
        Self { groups, routes: None }
    }

    /// Lets the host's routes choose between the addresses of a multi-homed node.
    #[must_use]
    pub fn with_routes(self, routes: Arc<dyn HostRoutes>) -> Self {
        Self { routes: Some(routes), ..self }
    }

    /// Returns the local address for a request to `peer` among the `allowed` listeners in the group
    /// of `near`. It stays as close to `near` as it can, unless that is on an interface that does not
    /// lead to the peer.
    ///
    /// Returns `None` if the group has no such listener for this transport and address family, and
    /// `near` itself if it is not a known listener.
    #[must_use]
    pub fn address_for(
        &self,
        near: SocketAddr,
        transport: Transport,
        peer: SocketAddr,
        allowed: &[LocalAddress],
    ) -> Option<SocketAddr> {
        let Some(group) = self.group(near) else { return Some(near) };
        let fitting = of_kind(group, transport, peer);
        let fitting = fitting.filter(|addr| LocalAddress::allows(allowed, *addr));
        let first = fitting.clone().next()?;
        let has_choice = fitting.clone().any(|addr| addr.ip() != first.ip());
        let routes = self.routes.as_ref().filter(|_| has_choice);
        fitting.min_by_key(|addr| {
            let leads = routes.and_then(|routes| routes.leads_to(addr.ip(), peer.ip()));
            (leads == Some(false), *addr != near, addr.ip() != near.ip(), leads.is_none())
        })
    }

    /// Returns the TCP listener that can stand in for the local address of a UDP flow. On a
    /// multi-homed node it must have the same IP address, because the peer may accept no other.
    #[must_use]
    pub fn over_tcp(&self, flow: Flow) -> Option<SocketAddr> {
        let group = self.group(flow.local)?;
        let ip = flow.local.ip();
        let has_one_ip = of_kind(group, Transport::Udp, flow.peer).all(|addr| addr.ip() == ip);
        let fitting = of_kind(group, Transport::Tcp, flow.peer);
        let fitting = fitting.filter(|addr| has_one_ip || addr.ip() == ip);
        fitting.min_by_key(|addr| (*addr != flow.local, addr.ip() != ip))
    }

    /// Returns true if `ip` is the bound or advertised address of any listener.
    pub fn is_at(&self, ip: IpAddr) -> bool {
        self.ips().any(|ours| ours == ip.to_canonical())
    }

    /// Returns true if any listener is bound to, or advertised at, this address and port.
    pub fn has(&self, address: SocketAddr) -> bool {
        self.addresses().any(|ours| {
            ours.ip().to_canonical() == address.ip().to_canonical() && ours.port() == address.port()
        })
    }

    /// Returns the bound and advertised addresses of all listeners, with repetitions.
    pub fn ips(&self) -> impl Iterator<Item = IpAddr> {
        self.addresses().map(|address| address.ip().to_canonical())
    }

    fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        let ours = self
            .groups
            .iter()
            .flatten()
            .flat_map(|listener| [Some(listener.addr), listener.advertised]);
        ours.flatten()
    }

    /// Returns the listeners in the group of `local` that peers know by another address or a name.
    pub fn advertised(&self, local: SocketAddr) -> Vec<Listener> {
        let group = self.group(local).into_iter().flatten();
        let elsewhere = group.filter(|listener| listener.has_alias()).cloned();
        elsewhere.take(limits::MAX_ADVERTISED).collect()
    }

    /// Returns how the peer of a flow sees us. `advertise` is its trunk's setting.
    #[must_use]
    pub fn contact(&self, flow: Flow, advertise: Option<&Name>) -> OurContact {
        let group = self.group(flow.local).map_or(&[][..], Vec::as_slice);
        OurContact::new(group, flow, false).advertised_as(advertise)
    }

    fn group(&self, local: SocketAddr) -> Option<&Vec<Listener>> {
        let is_local = |listener: &Listener| listener.addr == local;
        self.groups.iter().find(|group| group.iter().any(is_local))
    }
}

/// Returns the addresses of the listeners with this transport and the address family of `peer`.
fn of_kind(
    group: &[Listener],
    transport: Transport,
    peer: SocketAddr,
) -> impl Iterator<Item = SocketAddr> + Clone {
    let fits = move |listener: &&Listener| {
        listener.transport == transport && listener.addr.is_ipv4() == peer.is_ipv4()
    };
    group.iter().filter(fits).map(|listener| listener.addr)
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
        let here = addr("192.0.2.1:5060");
        let peer = addr("203.0.113.1:5060");
        let of = |transport, peer| listeners.address_for(here, transport, peer, &[]);
        assert_eq!(of(Transport::Udp, peer), Some(here));
        assert_eq!(of(Transport::Tls, peer), Some(addr("192.0.2.1:5061")));
        assert_eq!(of(Transport::Tcp, peer), Some(addr("192.0.2.2:5060")));
        assert_eq!(
            of(Transport::Udp, addr("[2001:db8::7]:5060")),
            Some(addr("[2001:db8::1]:5060"))
        );
        assert_eq!(of(Transport::Wss, peer), None);
        let unknown = addr("192.0.2.77:5060");
        assert_eq!(listeners.address_for(unknown, Transport::Tcp, peer, &[]), Some(unknown));
    }
}
