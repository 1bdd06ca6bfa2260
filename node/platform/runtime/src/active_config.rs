//! The version of the cluster configuration that is active on this node.
//!
//! Each version is a Raft log entry. It is parsed outside the apply path and activated atomically,
//! so a call is routed entirely by one version. A version that this binary cannot parse, because a
//! newer one wrote it, is logged and not activated. A resource that needs something which this node
//! lacks is unusable here until that appears, and the rest of the version is active.
//!
//! A change of a tenant's row publishes a new [`ActiveConfig`] with the same version. A watcher must
//! therefore keep its state, and do no work that grows with the number of rows.
//!
//! Invariant: nodes that have applied the same entries use the same configuration, because shards
//! wait for a new version to be activated ([`wait_for_version`]).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use holdline_cluster::gossip;
use holdline_config::{SharedConfig, TenantTable, TrunkConfig};
use holdline_limit::TrunkNames;
use holdline_model::{Cidr, Name, PeerCertificate, TrunkKey};
use holdline_routing::{Routing, Tracking, WatchedTrunk};
use holdline_sip::locate::LocateRequest;
use holdline_stir::Stir;
use holdline_transport::{KnownPeers, Ports, Tls, TlsPeer, TrustedSources};
use tokio::sync::watch;
use tracing::error;

use crate::peer_index::{self, PeerIndex};
use crate::rate_cache::{DeckTables, RateCache};

/// The maximum number of trunks of rows that are probed. Those whose names sort last are left out.
pub const MAX_PROBED_ROW_TRUNKS: usize = 256;

/// A parsed configuration version with the rows of tenants. A clone shares both.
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
    /// The other lookups of the switch.
    pub index: PeerIndex,
    /// The rate tables of its decks.
    pub tables: DeckTables,
    /// The source of the rate tables, shared by all versions.
    pub rates: Arc<RateCache>,
    /// Maps the names in call records to those of renamed trunks.
    pub trunk_names: Arc<TrunkNames>,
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
    /// The URL at which applications reach the API. It is empty if `call_api.url` is not set.
    pub url: String,
    /// The loopback, link-local and private networks that may be reached.
    pub allow_networks: Vec<Cidr>,
    /// Whether public hosts may be reached without TLS.
    pub allow_http: bool,
    /// The certificates of `call_api.tls_ca` in DER, as last read. None stand for the public CAs.
    pub roots: Vec<Vec<u8>>,
}

impl CallApiOptions {
    /// Returns the address policy for a URL that a tenant may have chosen.
    #[must_use]
    pub fn addresses(&self) -> holdline_http::AddressPolicy {
        let networks = self.allow_networks.clone();
        holdline_http::AddressPolicy::Tenant { networks, allows_http: self.allow_http }
    }

    /// Returns the client for a URL that a tenant may have chosen. It reads no body.
    #[must_use]
    pub fn client(&self, timeout: Duration) -> holdline_http::Client {
        let addresses = self.addresses();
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
    /// The `[recording.s3]` table.
    Recording,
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
            Resource::Recording => return write!(f, "[recording.s3]: {}", self.cause),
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
            | Resource::Recording
            | Resource::Stir => None,
        });
        trunks.collect()
    }

    /// Returns whether the cluster is configured, but this binary can parse no stored version.
    pub const fn is_unreadable(&self) -> bool {
        self.version == 0 && self.newest > 0
    }

    /// Returns the DNS query of each trunk of the document whose address is a host name.
    pub(crate) fn host_names(&self) -> BTreeMap<Name, LocateRequest> {
        let named =
            |trunk: &TrunkConfig| Some((trunk.name.clone(), peer_index::host_name(trunk)?.clone()));
        self.shared.trunks.iter().filter_map(named).collect()
    }

    /// Returns the trunks of rows that are probed.
    pub fn probed_rows(&self) -> BTreeSet<&Name> {
        self.index.probed.iter().take(MAX_PROBED_ROW_TRUNKS).collect()
    }

    /// Returns the number of trunks of rows that ask for probes beyond [`MAX_PROBED_ROW_TRUNKS`].
    pub fn excess_probes(&self) -> usize {
        self.index.probed.size().saturating_sub(MAX_PROBED_ROW_TRUNKS)
    }

    /// Returns the trunks whose health is always tracked: those of the document, and those of rows that
    /// are probed or in a trunk group. The document's come first, so they always have a place in gossip.
    pub fn watched(&self) -> Vec<WatchedTrunk> {
        let mut unusable = self.unusable_trunks();
        let probed = self.probed_rows();
        let members = self.shared.groups.iter().flat_map(|group| &group.members);
        let mut of_rows = BTreeSet::from_iter(members.map(|member| &member.trunk));
        of_rows.extend(probed.iter().copied());
        for trunk in &self.shared.trunks {
            of_rows.remove(&trunk.name);
        }
        let of_rows = of_rows.into_iter().filter_map(|name| self.tenants.trunk(name));
        let of_rows = of_rows.map(|trunk| (trunk, probed.contains(&trunk.name)));
        let trunks = self.shared.trunks.iter().map(|trunk| (trunk, trunk.probe)).chain(of_rows);
        let trunks = trunks.enumerate().map(|(position, (trunk, is_probed))| WatchedTrunk {
            is_probed,
            unusable: unusable.remove(&trunk.name),
            tracking: match position < gossip::MAX_TRUNKS {
                true => Tracking::Gossiped,
                false => Tracking::Local,
            },
            ..while_failing(trunk)
        });
        trunks.collect()
    }

    /// Like [`Self::install`], if only rows have changed.
    pub fn install_rows(self: &Arc<Self>, ports: &Ports) {
        if let Some(streams) = ports.streams() {
            streams.set_peers(Arc::<Self>::clone(self));
        }
    }

    /// Applies this version to the connections, the rate tables and the metrics. Call this before
    /// publishing it, so that a new trunk is never treated as an unknown source.
    pub fn install(self: &Arc<Self>, ports: &Ports) {
        self.install_rows(ports);
        if let Some(streams) = ports.streams() {
            streams.set_trunks(self.tls_peers());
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

    /// Returns the TLS identity of each trunk of the document, also under a former name that calls may
    /// still use.
    fn tls_peers(&self) -> BTreeMap<TrunkKey, TlsPeer> {
        let mut peers = BTreeMap::new();
        for trunk in &self.shared.trunks {
            let tls = self.certificates.get(&trunk.name).cloned();
            let peer = TlsPeer { tls, ..peer_index::tls_peer(trunk) };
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
    pub fn knows(&self, certificate: &PeerCertificate) -> bool {
        let mut policies =
            self.shared.trunks.iter().flat_map(|trunk| &trunk.policy.proof.by_certificate);
        self.index.knows(certificate) || policies.any(|policy| policy.accepts(certificate))
    }
}

impl TrustedSources for ActiveConfig {
    fn is_trusted(&self, address: IpAddr) -> bool {
        self.index.sources.contains(address)
    }
}

impl KnownPeers for ActiveConfig {
    fn has_domain(&self, domain: &str) -> bool {
        self.tenants.domain(domain).is_some()
    }

    fn tls_peer(&self, trunk: TrunkKey) -> Option<TlsPeer> {
        self.tenants.trunk(self.index.trunk(trunk)?).map(peer_index::tls_peer)
    }

    fn is_pinned(&self, fingerprint: &[u8; 32]) -> bool {
        self.index.is_pinned(fingerprint)
    }

    fn tls_changes(&self) -> u64 {
        self.index.tls_changes
    }
}

/// Describes a trunk whose health is tracked only while its calls fail.
pub fn while_failing(trunk: &TrunkConfig) -> WatchedTrunk {
    WatchedTrunk {
        name: trunk.name.clone(),
        address: trunk.next().0.clone(),
        transport: trunk.next().1,
        sources: trunk.sources.clone().unwrap_or_default(),
        local: trunk.policy.local.clone(),
        is_probed: false,
        unusable: None,
        tracking: Tracking::WhileFailing,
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

/// Waits until this node's configuration meets a condition. Returns false on timeout.
pub async fn wait_until(
    active: &watch::Receiver<Arc<ActiveConfig>>,
    within: Duration,
    is_reached: impl FnMut(&Arc<ActiveConfig>) -> bool,
) -> bool {
    let mut active = active.clone();
    matches!(tokio::time::timeout(within, active.wait_for(is_reached)).await, Ok(Ok(_)))
}
