//! Trunks and their addresses.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use holdline_model::{Flow, Name, Target, Transport, TrunkTerms, limits};
use holdline_sip::locate::{LocateRequest, ServerAddress};
use holdline_sip::message::Uri;
use rand::RngExt as _;
use rand_xoshiro::SplitMix64;

use super::order::score;
use super::{Dialled, Drained, ReferPolicy, with_number};
use crate::routing::{Cidr, PeerSecret, RedirectPolicy, TrunkAuth, TrunkPolicy, Trust};
use crate::sender::Sender;
use crate::{Listeners, Names, TrunkAddress};

/// The shortest prefix in `sources` whose hosts count as a trunk's own.
const WIDEST_PREFIX: u8 = 8;

/// The same for a trunk with a password, whose wider prefixes are those of its Internet provider.
const WIDEST_V4_PREFIX_WITH_DIGEST: u8 = 24;
const WIDEST_V6_PREFIX_WITH_DIGEST: u8 = 48;

/// How specifically a trunk matches a sender: whether by certificate, the length of the longest matching
/// prefix, and whether by port.
pub(super) type Claim = (bool, (u8, bool));

/// A carrier, PBX or other peer that we exchange calls with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trunk {
    /// Unique among trunks. Appears in CDRs.
    pub name: Name,
    /// The tenant that calls from this trunk belong to.
    pub tenant: Name,
    pub role: TrunkRole,
    /// The destination of outbound calls, and the host of their Request-URI.
    pub address: TrunkAddress,
    /// Transport for outbound calls, unless the address is a host name.
    pub transport: Transport,
    /// Outbound proxy. Requests go there with a Route header, and keep their Request-URI.
    pub proxy: Option<TrunkProxy>,
    /// Source addresses that identify the trunk. If empty, its destination addresses are used.
    pub sources: Vec<Cidr>,
    pub policy: TrunkPolicy,
}

/// Which side of the business a trunk is on. It decides where the trunk's calls may go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TrunkRole {
    /// A network from which we buy calls, and which delivers the calls to our numbers.
    Carrier,
    /// The equipment of a tenant, such as a PBX.
    Customer,
}

impl TrunkRole {
    pub const ALL: [Self; 2] = [Self::Carrier, Self::Customer];

    /// Returns the tenant that a trunk with this role and tenant is part of. The calls of a carrier
    /// are recorded under `default` unless it names another tenant, but it is no part of `default`.
    #[must_use]
    pub fn owner(self, tenant: &Name) -> Option<&Name> {
        (self == Self::Customer || tenant.as_str() != "default").then_some(tenant)
    }

    /// Returns the role as it is written in the configuration.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Carrier => "carrier",
            Self::Customer => "customer",
        }
    }
}

/// An outbound proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrunkProxy {
    pub address: TrunkAddress,
    /// Transport to the proxy, unless the address is a host name.
    pub transport: Transport,
}

impl Trunk {
    /// Returns the settings that a call records at admission.
    #[must_use]
    pub fn terms(&self) -> TrunkTerms {
        let TrunkPolicy { trust, alive, redirect, refer, .. } = self.policy;
        let follows_redirects = redirect == RedirectPolicy::Follow && trust != Trust::Untrusted;
        let advertise = self.policy.local.advertise.clone();
        TrunkTerms {
            name: self.name.clone(),
            is_carrier: self.role == TrunkRole::Carrier,
            rejects_refer: refer == ReferPolicy::Reject,
            trust,
            alive,
            follows_redirects,
            advertise,
        }
    }

    /// Returns the flow for a request to one of the trunk's servers, with the trunk's local address
    /// and TLS identity. See [`Listeners::address_for`] for `near`.
    #[must_use]
    pub fn flow(
        &self,
        listeners: &Listeners,
        near: SocketAddr,
        transport: Transport,
        peer: SocketAddr,
    ) -> Option<Flow> {
        let local = listeners.address_for(near, transport, peer, &self.policy.local.addresses)?;
        Some(Flow::new(transport, local, peer).of_trunk(&self.name))
    }

    /// Returns how specifically the trunk matches a sender, or `None` if it does not match by source or
    /// certificate.
    pub(super) fn claims(&self, sender: &Sender, names: &dyn Names) -> Option<Claim> {
        let TrunkAuth { by_source, by_certificate, by_digest } = &self.policy.proof;
        let certified = by_certificate.as_ref().map(|policy| sender.is(policy));
        match (by_source, certified) {
            (_, Some(false)) | (false, None) => None,
            (true, None) if sender.is_browser && by_digest.is_none() => None,
            (false, Some(true)) => Some((true, (0, false))),
            (true, _) => Some((certified.is_some(), self.longest_prefix(sender, names)?)),
        }
    }

    /// Returns the digest user name that the trunk must present.
    pub(super) fn login(&self) -> Option<&str> {
        self.policy.proof.by_digest.as_ref().map(|secret| secret.username.as_str())
    }

    /// Returns the trunk's digest secret, if it is identified by that alone.
    pub(super) fn password_alone(&self) -> Option<&PeerSecret> {
        let TrunkAuth { by_source, by_certificate, by_digest } = &self.policy.proof;
        by_digest.as_ref().filter(|_| !by_source && by_certificate.is_none())
    }

    /// Returns the ports to which a source is restricted. There are none if it may use any.
    pub(crate) fn ports_of(&self, block: Cidr) -> impl Iterator<Item = u16> {
        let ports = self.policy.source_ports.iter();
        ports.filter(move |address| Cidr::host(address.ip()) == block).map(SocketAddr::port)
    }

    /// Returns `uri` without the trunk's technical prefix, or `None` if it does not start with one.
    #[must_use]
    pub fn without_tech_prefix(&self, uri: &str) -> Option<String> {
        let prefix = Some(&self.policy.tech_prefix).filter(|prefix| !prefix.is_empty())?;
        let number = prefixed_number(uri)?;
        let rest = number.strip_prefix(prefix.as_str()).filter(|rest| !rest.is_empty())?;
        Some(with_number(uri, &rest.replace('#', "%23")))
    }

    /// Returns the length of the longest source prefix that contains the sender, and whether that
    /// source is restricted to the sender's port.
    fn longest_prefix(&self, sender: &Sender, names: &dyn Names) -> Option<(u8, bool)> {
        let source = sender.address;
        if !self.sources.is_empty() {
            let claim = |block: &Cidr| {
                let has_port = self.ports_of(*block).next().is_some();
                let is_port = |port| self.ports_of(*block).any(|listed| listed == port);
                (!has_port || sender.port.is_none_or(is_port)).then(|| (block.prefix(), has_port))
            };
            return self
                .sources
                .iter()
                .filter(|block| block.contains(source))
                .filter_map(claim)
                .max();
        }
        let own = Cidr::host(source.to_canonical());
        let claimed = match self.next().0 {
            TrunkAddress::Socket(address) => address.ip().to_canonical() == source.to_canonical(),
            TrunkAddress::Name(host) => names.location(host)?.has(source),
        };
        claimed.then(|| (own.prefix(), false))
    }

    /// Returns false for a trunk that is configured to send no calls. Its only source is in
    /// 0.0.0.0/8.
    #[must_use]
    pub fn sends_calls(&self) -> bool {
        let is_nowhere = |block: &Cidr| {
            block.prefix() == 32 && matches!(block.network(), IpAddr::V4(ip) if ip.octets()[0] == 0)
        };
        !self.policy.proof.by_source
            || self.sources.is_empty()
            || !self.sources.iter().all(is_nowhere)
    }

    /// Returns whether the trunk is part of `tenant`. See [`TrunkRole::owner`].
    #[must_use]
    pub fn belongs_to(&self, tenant: &str) -> bool {
        self.role.owner(&self.tenant).is_some_and(|owner| owner.as_str() == tenant)
    }

    /// Returns whether the trunk is the equipment of `tenant`, so that a call to it stays there.
    #[must_use]
    pub fn is_customer_of(&self, tenant: &str) -> bool {
        self.role == TrunkRole::Customer && self.tenant.as_str() == tenant
    }

    /// Returns whether the trunk may exchange message waiting and other events with the users of
    /// `tenant`. A voicemail server or trusted trunk that belongs to no tenant serves all.
    #[must_use]
    pub fn serves(&self, tenant: &str) -> bool {
        match self.role.owner(&self.tenant) {
            Some(owner) => owner.as_str() == tenant,
            None => self.policy.is_voicemail || self.policy.trust == Trust::Internal,
        }
    }

    /// Returns whether a URI has the host of the trunk's address, and its port if both have one.
    #[must_use]
    pub fn is_host_of(&self, uri: &Uri<'_>) -> bool {
        match &self.address {
            TrunkAddress::Socket(address) => {
                uri.host_ip() == Some(address.ip())
                    && uri.port.is_none_or(|port| port == address.port())
            }
            TrunkAddress::Name(name) => {
                name.host.eq_ignore_ascii_case(uri.host)
                    && uri.port.zip(name.port).is_none_or(|(named, own)| named == own)
            }
        }
    }

    /// Returns true if `ip` is an address of the trunk or of its proxy.
    #[must_use]
    pub fn is_at(&self, ip: IpAddr, names: &dyn Names) -> bool {
        self.addresses().any(|server| match server {
            TrunkAddress::Socket(address) => address.ip().to_canonical() == ip.to_canonical(),
            TrunkAddress::Name(host) => names.location(host).is_some_and(|found| found.has(ip)),
        })
    }

    /// Returns the trunk's address, and then its proxy's.
    pub(super) fn addresses(&self) -> impl Iterator<Item = &TrunkAddress> {
        [&self.address].into_iter().chain(self.proxy.as_ref().map(|proxy| &proxy.address))
    }

    /// Returns whether the trunk is at the host of `address`, and is called at its port.
    #[must_use]
    pub fn listens_at(&self, address: SocketAddr, names: &dyn Names) -> bool {
        self.is_at(address.ip(), names)
            && self.servers(names).iter().any(|server| server.address.port() == address.port())
    }

    /// Returns the sources that are narrow enough for their hosts to count as the trunk's own.
    pub fn networks(&self) -> impl Iterator<Item = &Cidr> {
        let sends_calls = self.sends_calls();
        self.sources.iter().filter(move |block| {
            let widest = match (self.policy.proof.by_digest.is_some(), block.network()) {
                (false, _) => WIDEST_PREFIX,
                (true, IpAddr::V4(_)) => WIDEST_V4_PREFIX_WITH_DIGEST,
                (true, IpAddr::V6(_)) => WIDEST_V6_PREFIX_WITH_DIGEST,
            };
            sends_calls && block.prefix() >= widest
        })
    }

    /// Returns the known addresses of the next hop for calls to the trunk.
    #[must_use]
    pub fn servers(&self, names: &dyn Names) -> Vec<ServerAddress> {
        match self.next() {
            (TrunkAddress::Socket(address), transport) => {
                vec![ServerAddress { transport, address: *address }]
            }
            (TrunkAddress::Name(host), _) => {
                names.location(host).map(|found| found.addresses().collect()).unwrap_or_default()
            }
        }
    }

    /// Returns the next hop: the proxy if there is one, otherwise the trunk.
    pub(crate) fn next(&self) -> (&TrunkAddress, Transport) {
        match &self.proxy {
            Some(proxy) => (&proxy.address, proxy.transport),
            None => (&self.address, self.transport),
        }
    }

    /// Returns the host name that must be resolved to send calls, if the next hop is one.
    #[must_use]
    pub fn host_name(&self) -> Option<&LocateRequest> {
        match self.next().0 {
            TrunkAddress::Name(host) => Some(host),
            TrunkAddress::Socket(_) => None,
        }
    }

    /// Returns at most `limit` targets for a call to `user`, one per address, with recently failed
    /// addresses last. The result is empty if the host name is unresolved.
    pub(crate) fn targets(
        &self,
        user: &str,
        local: SocketAddr,
        draw: &mut ServerSelection<'_>,
        limit: usize,
    ) -> Vec<Target> {
        let mut servers = match self.next() {
            (TrunkAddress::Socket(address), transport) => {
                vec![ServerAddress { transport, address: *address }]
            }
            (TrunkAddress::Name(host), _) => draw.servers(host),
        };
        servers.truncate(limit);
        let uri = self.uri(user);
        let routes = self.routes();
        let target = |ServerAddress { transport, address }: ServerAddress| {
            let flow = Flow::new(transport, local, address);
            Target { routes: routes.clone(), ..Target::new(self.name.clone(), flow, uri.clone()) }
        };
        servers.into_iter().map(target).collect()
    }

    /// Returns the Request-URI for `user`, or for the trunk itself if `user` is empty.
    pub(crate) fn uri(&self, user: &str) -> String {
        let at = if user.is_empty() { "" } else { "@" };
        format!("sip:{user}{at}{}", self.address.with_transport(self.transport))
    }

    pub(crate) fn routes(&self) -> Vec<String> {
        let route = |proxy: &TrunkProxy| {
            format!("<sip:{};lr>", proxy.address.with_transport(proxy.transport))
        };
        self.proxy.iter().map(route).collect()
    }
}

/// Returns the number in a URI as technical prefixes are matched against it.
pub(super) fn prefixed_number(uri: &str) -> Option<String> {
    Some(Dialled::of(uri)?.number().replace("%23", "#"))
}

/// The inputs for ordering a host name's addresses for one call.
pub(crate) struct ServerSelection<'a> {
    pub(crate) names: &'a dyn Names,
    /// The addresses that failed recently.
    pub(crate) avoid: Option<&'a BTreeSet<SocketAddr>>,
    pub(crate) drained: &'a [Drained],
    /// The call's key, if addresses are chosen by its hash and not at random.
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) rng: &'a mut SplitMix64,
}

impl<'a> ServerSelection<'a> {
    pub(crate) fn new(names: &'a dyn Names, rng: &'a mut SplitMix64) -> Self {
        Self { names, avoid: None, drained: &[], key: None, rng }
    }

    fn servers(&mut self, host: &LocateRequest) -> Vec<ServerAddress> {
        let Some(location) = self.names.location(host) else { return Vec::new() };
        let mut servers = match self.key {
            Some(key) => location.ordered_by(|server| Reverse(address_score(key, server.address))),
            None => {
                let mut roll = |most: u32| self.rng.random_range(0..=most);
                location.draw(limits::MAX_TARGETS + self.drained.len(), &mut roll)
            }
        };
        servers.retain(|server| !self.drained.iter().any(|drained| drained.is_at(server.address)));
        servers.sort_by_key(|server| self.avoid.is_some_and(|all| all.contains(&server.address)));
        servers
    }
}

fn address_score(key: &[u8], address: SocketAddr) -> u64 {
    let host = match address.ip() {
        IpAddr::V4(ip) => ip.to_ipv6_mapped(),
        IpAddr::V6(ip) => ip,
    };
    score(key, (host.to_bits() ^ (u128::from(address.port()) << 48)).to_be_bytes(), 1)
}
