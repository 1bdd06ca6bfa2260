//! The version of the cluster configuration that is active on this node.
//!
//! Each version is a Raft log entry. It is parsed outside the apply path and activated atomically,
//! so a call is routed entirely by one version. A version that this binary cannot parse, because a
//! newer one wrote it, is logged and not activated. A resource that needs something which this node
//! lacks is unusable here until that appears, and the rest of the version is active.
//!
//! Invariant: nodes that have applied the same entries use the same configuration, because shards
//! wait for a new version to be activated ([`wait_for_version`]).

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use holdline_config::{SharedConfig, TenantTable};
use holdline_limit::TrunkNames;
use holdline_model::{Cidr, Name, PeerCertificate, TrunkKey};
use holdline_routing::{Routing, TrunkAddress, WatchedTrunk};
use holdline_sip::locate::LocateRequest;
use holdline_stir::Stir;
use holdline_transport::{Ports, Tls, TlsPeer};
use tokio::sync::watch;
use tracing::error;

use crate::protect::Protection;
use crate::rate_cache::{DeckTables, RateCache};

/// A parsed configuration version.
#[derive(Clone, Debug)]
pub struct ActiveConfig {
    /// 0 until the cluster is configured. All settings then have their defaults, and no calls are accepted.
    pub version: u64,
    /// The newest stored version. It is higher than `version` if this binary cannot parse it.
    pub newest: u64,
    /// The document. Use `tenants` to find a tenant or one of its resources.
    pub shared: Arc<SharedConfig>,
    /// The tenants of the document and of the rows.
    pub tenants: TenantTable,
    /// The revision of the rows. Every change up to it is included.
    pub revision: u64,
    /// False while some rows are still merged with the profiles of an earlier version.
    pub is_settled: bool,
    /// The routing table of the document and of the effective rows.
    pub routing: Arc<Routing>,
    /// The rate tables of its decks.
    pub tables: DeckTables,
    /// The source of the rate tables, shared by all versions.
    pub rates: Arc<RateCache>,
    /// Maps the names in call records to those of renamed trunks.
    pub trunk_names: TrunkNames,
    /// The client certificate and the CAs of each trunk that has its own.
    pub certificates: BTreeMap<Name, Tls>,
    /// The STIR/SHAKEN key and roots, and the cache of certificates.
    pub stir: Arc<Stir>,
    pub call_api: CallApiOptions,
    /// The resources that are unusable on this node.
    pub problems: Vec<NodeProblem>,
    /// The trunks whose certificate is in memory, but would not load after a restart.
    pub unreadable_certificates: Vec<NodeProblem>,
}

/// Which applications and status callbacks this node may send requests to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CallApiOptions {
    /// The loopback, link-local and private networks that may be reached.
    pub allow_networks: Vec<Cidr>,
    /// The certificates of `call_api.tls_ca` in DER, as last read. None stand for the public CAs.
    pub roots: Vec<Vec<u8>>,
}

impl CallApiOptions {
    /// Returns the client for a URL that a tenant may have chosen. It reads no body.
    #[must_use]
    pub fn client(&self, timeout: Duration) -> holdline_http::Client {
        let addresses = holdline_http::AddressPolicy::Tenant(self.allow_networks.clone());
        holdline_http::Client { timeout, max_body_bytes: 0, addresses, roots: self.roots.clone() }
    }
}

/// A resource of the cluster configuration that this node cannot use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeProblem {
    pub resource: Resource,
    pub cause: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resource {
    Trunk(Name),
    /// A sell deck.
    Deck(Name),
    Receiver(Name),
    Sink(Name),
    Webhook(Name),
    Collector(Name),
    /// The `[stir]` table.
    Stir,
    /// The `[call_api]` table.
    CallApi,
    /// The `[push]` table.
    Push,
}

impl fmt::Display for NodeProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, name) = match &self.resource {
            Resource::Trunk(name) => ("trunk", name),
            Resource::Deck(name) => ("deck", name),
            Resource::Receiver(name) => ("alarm receiver", name),
            Resource::Sink(name) => ("sink", name),
            Resource::Webhook(name) => ("webhook", name),
            Resource::Collector(name) => ("HEP collector", name),
            Resource::Stir => return write!(f, "[stir]: {}", self.cause),
            Resource::CallApi => return write!(f, "[call_api]: {}", self.cause),
            Resource::Push => return write!(f, "[push]: {}", self.cause),
        };
        write!(f, "{kind} \"{name}\": {}", self.cause)
    }
}

impl ActiveConfig {
    /// Returns the trunks that are unusable on this node, with the first cause.
    pub fn unusable_trunks(&self) -> BTreeMap<Name, Name> {
        let trunks = self.problems.iter().rev().filter_map(|problem| match &problem.resource {
            Resource::Trunk(name) => Some((name.clone(), problem.cause.as_str().into())),
            Resource::Deck(_)
            | Resource::Receiver(_)
            | Resource::Sink(_)
            | Resource::Webhook(_)
            | Resource::Collector(_)
            | Resource::CallApi
            | Resource::Push
            | Resource::Stir => None,
        });
        trunks.collect()
    }

    /// Returns whether the cluster is configured, but this binary can parse no stored version.
    pub const fn is_unreadable(&self) -> bool {
        self.version == 0 && self.newest > 0
    }

    /// Returns the DNS query of each trunk whose address is a host name.
    pub(crate) fn host_names(&self) -> BTreeMap<Name, LocateRequest> {
        let trunks = self.shared.trunks.iter();
        let named = trunks.filter_map(|trunk| match trunk.next().0 {
            TrunkAddress::Name(query) => Some((trunk.name.clone(), query.clone())),
            TrunkAddress::Socket(_) => None,
        });
        named.collect()
    }

    /// Returns the trunks in the form that the trunk monitor needs.
    pub fn watched(&self) -> Vec<WatchedTrunk> {
        let mut unusable = self.unusable_trunks();
        let trunks = self.shared.trunks.iter().map(|trunk| WatchedTrunk {
            name: trunk.name.clone(),
            address: trunk.next().0.clone(),
            transport: trunk.next().1,
            sources: trunk.sources.clone().unwrap_or_default(),
            local: trunk.policy.local.clone(),
            is_probed: trunk.probe,
            unusable: unusable.remove(&trunk.name),
        });
        trunks.collect()
    }

    /// Applies this version to the parts of the node that do not watch it. Call this before
    /// publishing it, so that a new trunk is never treated as an unknown source.
    pub fn install(&self, protection: &Protection, ports: &Ports) {
        let sources = self.shared.sources();
        protection.configure(&self.shared.protection, &sources);
        let tenants = self.shared.tenants.iter();
        let rates =
            tenants.filter_map(|tenant| Some((tenant.name.clone(), tenant.commits_per_second?)));
        protection.quotas.set_rates(rates.collect());
        protection.routing.store(Arc::clone(&self.routing));
        if let Some(streams) = ports.streams() {
            streams.set_known(sources);
            streams.set_trunks(self.tls_peers());
            streams.set_domains(self.shared.registrar.domains.clone());
        }
        self.rates.release(self.version, &self.shared.decks);
        for problem in &self.problems {
            error!(
                event = "config.resource_unusable", %problem,
                "this node cannot use a resource of the cluster configuration"
            );
        }
        let version = u32::try_from(self.version).unwrap_or(u32::MAX);
        holdline_metrics::config_version().set(f64::from(version));
        let prefixes: usize = self.tables.values().map(|table| table.prefixes()).sum();
        holdline_metrics::deck_prefixes().set(prefixes as f64);
    }

    /// Returns the TLS identity of each trunk, also under a former name that calls may still use.
    fn tls_peers(&self) -> BTreeMap<TrunkKey, TlsPeer> {
        let mut peers = BTreeMap::new();
        for trunk in &self.shared.trunks {
            let peer = TlsPeer {
                server: trunk.tls.server.clone(),
                client: trunk.policy.proof.by_certificate.clone(),
                tls: self.certificates.get(&trunk.name).cloned(),
            };
            peers.insert(TrunkKey::of(&trunk.name), peer);
        }
        for (former, current) in self.trunk_names.renamed() {
            if let Some(peer) = peers.get(&TrunkKey::of(current)).cloned() {
                peers.entry(TrunkKey::of(former)).or_insert(peer);
            }
        }
        peers
    }

    /// Returns whether any trunk is authenticated by this TLS certificate.
    pub(crate) fn knows(&self, certificate: &PeerCertificate) -> bool {
        let mut policies =
            self.shared.trunks.iter().flat_map(|trunk| &trunk.policy.proof.by_certificate);
        policies.any(|policy| policy.accepts(certificate))
    }
}

/// Waits until `version` or a later one is active on this node. Returns false on timeout.
pub async fn wait_for_version(
    active: &watch::Receiver<Arc<ActiveConfig>>,
    version: u64,
    within: Duration,
) -> bool {
    wait_until(active, within, |active| active.version >= version).await
}

/// Waits until the rows of `revision` or a later one are active on this node. Returns false on
/// timeout.
pub async fn wait_for_revision(
    active: &watch::Receiver<Arc<ActiveConfig>>,
    revision: u64,
    within: Duration,
) -> bool {
    wait_until(active, within, |active| active.revision >= revision).await
}

async fn wait_until(
    active: &watch::Receiver<Arc<ActiveConfig>>,
    within: Duration,
    is_reached: impl FnMut(&Arc<ActiveConfig>) -> bool,
) -> bool {
    let mut active = active.clone();
    matches!(tokio::time::timeout(within, active.wait_for(is_reached)).await, Ok(Ok(_)))
}
