//! The registrar's options.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::num::NonZeroUsize;
use std::time::Duration;

use holdline_model::persistent::PersistentMap;
use holdline_model::{Cidr, Flow, Name, RegisterBounds, SubscriptionBounds, limits};
use holdline_sip::digest::Algorithms;
use holdline_sip::message::{Address, Uri};

use crate::keepalive::KeepaliveOptions;
use crate::push::PushOptions;

/// The interval for a request that names none (RFC 3261 section 10.2.1.1).
const DEFAULT_EXPIRES: Duration = Duration::from_secs(3_600);

/// Domains in lower case, each with its digest algorithms if it has a list of its own.
pub type Domains = PersistentMap<Name, Option<Algorithms>>;

/// The domains, timeouts and limits of the registrar.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegistrarOptions {
    /// The domains of the document, in lower case. The registrar also serves those of the rows.
    pub domains: Vec<String>,
    /// The digest algorithms of the domains that have no list of their own.
    pub algorithms: Algorithms,
    /// The digest algorithms by domain, in lower case.
    pub domain_algorithms: BTreeMap<String, Algorithms>,
    /// Trusted proxies between devices and the switch, which may list each other in Path.
    pub edge_proxies: Vec<Cidr>,
    /// Shorter intervals, except 0, are rejected with 423.
    pub min_expires: Duration,
    /// Longer intervals are reduced to this value.
    pub max_expires: Duration,
    /// The limits on the number of bindings.
    pub bounds: RegisterBounds,
    /// The limits on the number of subscriptions.
    pub subscriptions: SubscriptionBounds,
    /// How long a nonce is valid.
    pub nonce_life: Duration,
    /// The maximum number of a user's bindings that ring in parallel. The rest are tried
    /// afterwards.
    pub max_branches: NonZeroUsize,
    /// The maximum number of REGISTERs that await a commit. Further ones are dropped and counted,
    /// and the device retransmits.
    pub max_pending: NonZeroUsize,
    pub keepalive: KeepaliveOptions,
    pub push: PushOptions,
}

impl Default for RegistrarOptions {
    fn default() -> Self {
        Self {
            domains: Vec::new(),
            algorithms: Algorithms::default(),
            domain_algorithms: BTreeMap::new(),
            edge_proxies: Vec::new(),
            min_expires: Duration::from_secs(60),
            max_expires: Duration::from_secs(3600),
            bounds: RegisterBounds {
                per_aor: 8,
                replace_oldest: true,
                total: limits::MAX_BINDINGS,
            },
            subscriptions: SubscriptionBounds { per_user: 500, per_tenant: 50_000 },
            nonce_life: Duration::from_secs(300),
            max_branches: NonZeroUsize::new(8).unwrap_or(NonZeroUsize::MIN),
            max_pending: NonZeroUsize::new(8_192).unwrap_or(NonZeroUsize::MIN),
            keepalive: KeepaliveOptions::default(),
            push: PushOptions::default(),
        }
    }
}

impl RegistrarOptions {
    /// Returns the interval granted to a request that names none.
    pub(crate) fn default_expires(&self) -> Duration {
        DEFAULT_EXPIRES.min(self.max_expires).max(self.min_expires)
    }

    /// Returns the trusted prefix of a Path: entries that name the sender's own address or, if the
    /// sender is an edge proxy, the address of another edge proxy. Trusting more would let a phone
    /// direct calls to any host.
    pub(crate) fn trusted_path<'a, T: AsRef<str>>(
        &self,
        path: &'a [T],
        flow: Flow,
    ) -> Vec<&'a str> {
        let sender = flow.peer.ip().to_canonical();
        let is_edge = |ip: IpAddr| self.edge_proxies.iter().any(|prefix| prefix.contains(ip));
        let may_name = |ip: IpAddr| ip.to_canonical() == sender || is_edge(ip) && is_edge(sender);
        let is_trusted = |route: &&str| {
            let address = Address::parse(route.as_bytes()).ok();
            let host = address.and_then(|address| Uri::parse(address.uri).ok()?.host_ip());
            host.is_some_and(may_name)
        };
        path.iter().map(AsRef::as_ref).take_while(is_trusted).collect()
    }

    /// Returns the domains with their own digest algorithms.
    pub(crate) fn indexed_domains(&self) -> Domains {
        let with_algorithms = |domain: &String| {
            let name = domain.to_ascii_lowercase();
            let algorithms = self.domain_algorithms.get(&name).cloned();
            (Name::from(name), algorithms)
        };
        self.domains.iter().map(with_algorithms).collect()
    }
}
