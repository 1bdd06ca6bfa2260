//! Finds the trunks that are at an address. These lookups decide where a peer may direct our messages.
//!
//! The iterators are lazy, because thousands of trunks may be at one address. They may repeat a trunk.

use std::net::{IpAddr, SocketAddr};

use holdline_model::Transport;
use holdline_sip::locate::LocateRequest;

use super::index::Listed;
use super::keys::{Detail, Hosts, Key, Place, ServerPort};
use super::{Routing, Trunk, TrunkRole};
use crate::{Names, TrunkAddress};

impl Routing {
    /// Returns the first trunk whose destination is this transport and address.
    pub fn at(&self, transport: Transport, address: SocketAddr) -> Option<&Trunk> {
        let place = Place::Hosts(Hosts::at(address.ip())).key();
        self.with_detail(place, Detail::Destination(transport, address)).find(|trunk| {
            trunk.transport == transport && trunk.address == TrunkAddress::Socket(address)
        })
    }

    /// Returns whether `ip` is in the sources of a trunk, or is the fixed address of its next hop.
    #[must_use]
    pub fn is_known_source(&self, ip: IpAddr) -> bool {
        let is_known = |trunk: &Trunk| {
            let is_next = match trunk.next().0 {
                TrunkAddress::Socket(next) => next.ip().to_canonical() == ip.to_canonical(),
                TrunkAddress::Name(_) => false,
            };
            is_next || trunk.sources.iter().any(|block| block.contains(ip))
        };
        self.indexes().any(|index| {
            index.blocks_around(ip).any(|block| {
                let place = Place::Hosts(Hosts::Block(block)).key();
                index.find(place, Detail::Known).map(Listed::trunk).any(is_known)
            })
        })
    }

    /// Returns the trunks of a role that [are at](Trunk::is_at) `ip`.
    pub fn trunks_at<'a>(
        &'a self,
        role: TrunkRole,
        ip: IpAddr,
        names: &'a dyn Names,
    ) -> impl Iterator<Item = &'a Trunk> {
        let named = names.hosts_at(ip.to_canonical()).into_iter();
        let named = named.map(|host| Place::Hosts(Hosts::Named(&host)).key());
        let places = [Place::Hosts(Hosts::at(ip)).key()].into_iter().chain(named);
        let trunks = places.flat_map(move |place| self.with_detail(place, Detail::Server(role)));
        trunks.filter(move |trunk| trunk.role == role && trunk.is_at(ip, names))
    }

    /// Returns the trunks of a role that [listen at](Trunk::listens_at) `address`.
    pub fn trunks_listening_at<'a>(
        &'a self,
        role: TrunkRole,
        address: SocketAddr,
        names: &'a dyn Names,
    ) -> impl Iterator<Item = &'a Trunk> {
        let named = names.hosts_at(address.ip().to_canonical());
        let keys: Vec<(Key, ServerPort)> = listeners_at(address, &named, names)
            .into_iter()
            .map(|(hosts, port)| (Place::Hosts(hosts).key(), port))
            .collect();
        keys.into_iter()
            .flat_map(move |(place, port)| self.with_detail(place, Detail::Listener(role, port)))
            .filter(move |trunk| trunk.role == role && trunk.listens_at(address, names))
    }

    /// Returns the length of the longest prefix around `ip` among the [`Trunk::networks`] of the selected
    /// trunks of a role. The time grows with the number of trunks there that are not selected.
    pub fn longest_network(
        &self,
        role: TrunkRole,
        ip: IpAddr,
        is_selected: &dyn Fn(&Trunk) -> bool,
    ) -> Option<u8> {
        let longest = self.indexes().filter_map(|index| {
            index.blocks_around(ip).find(|block| {
                let place = Place::Hosts(Hosts::Block(*block)).key();
                index.find(place, Detail::Network(role)).map(Listed::trunk).any(|trunk| {
                    trunk.role == role
                        && is_selected(trunk)
                        && trunk.networks().any(|network| network == block)
                })
            })
        });
        longest.map(|block| block.prefix()).max()
    }

    /// Returns the voicemail servers for the users of a tenant, in the order of the configuration.
    pub(super) fn voicemail_servers(&self, tenant: &str) -> Vec<&Trunk> {
        let places = [Some(tenant), None].map(|owner| Place::Voicemail(owner).key());
        let mut found: Vec<&Listed> = Vec::new();
        for index in self.indexes() {
            found.extend(places.into_iter().flat_map(|place| index.all(place)));
        }
        found.sort_unstable();
        let trunks = found.into_iter().map(Listed::trunk);
        trunks.filter(|trunk| trunk.policy.is_voicemail && trunk.serves(tenant)).collect()
    }

    fn with_detail(&self, place: Key, detail: Detail<'static>) -> impl Iterator<Item = &Trunk> {
        self.indexes().flat_map(move |index| index.find(place, detail)).map(Listed::trunk)
    }
}

/// Returns the hosts and ports under which the trunks that listen at `address` are listed. `named` are
/// the host names at its IP address.
pub(super) fn listeners_at<'a>(
    address: SocketAddr,
    named: &'a [LocateRequest],
    names: &dyn Names,
) -> Vec<(Hosts<'a>, ServerPort)> {
    let port = address.port();
    let mut listeners = Vec::new();
    for hosts in [Hosts::at(address.ip())].into_iter().chain(named.iter().map(Hosts::Named)) {
        listeners.extend([(hosts, ServerPort::Fixed(port)), (hosts, ServerPort::OfProxy)]);
    }
    for host in named {
        let Some(location) = names.location(host) else { continue };
        if location.addresses().any(|server| server.address.port() == port) {
            listeners.push((Hosts::Named(host), ServerPort::OfHost));
        }
    }
    listeners
}
