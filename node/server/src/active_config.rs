//! The version of the cluster configuration that is active on this node.
//!
//! Each version is a Raft log entry. It is parsed outside the apply path and activated atomically,
//! so a call is routed entirely by one version. A version that this binary cannot parse, because a
//! newer one wrote it, is logged and not activated.
//!
//! Invariant: nodes that have applied the same entries use the same configuration, because shards
//! wait for a new version to be activated ([`wait_for_version`]).

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use holdline_config::{Config, PlanError, SecretCipher, SharedConfig};
use holdline_deck::RateTable;
use holdline_model::{ConfigVersion, Name};
use holdline_routing::{Routing, TrunkAddress, WatchedTrunk};
use holdline_sip::locate::LocateRequest;
use holdline_storage::StateReader;
use holdline_transport::Ports;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{error, info};

use crate::bootstrap::NodeError;
use crate::bootstrap::tls::trunk_certificates;
use crate::protect::Protection;
use crate::rate_cache::{DeckTables, RateCache, by_trunk};
use crate::switch::tls_peers::TlsPeers;

/// A parsed configuration version.
#[derive(Clone, Debug)]
pub(crate) struct ActiveConfig {
    /// 0 until the cluster is configured. All settings then have their defaults, and no calls are accepted.
    pub(crate) version: u64,
    pub(crate) shared: SharedConfig,
    pub(crate) routing: Arc<Routing>,
    /// The rate tables of its decks.
    pub(crate) tables: DeckTables,
    /// The source of the rate tables, shared by all versions.
    pub(crate) rates: Arc<RateCache>,
}

/// The task that activates each new configuration version.
#[derive(Debug)]
pub(crate) struct ConfigFollower {
    pub(crate) config: Arc<Config>,
    pub(crate) tasks: TaskTracker,
    pub(crate) state: StateReader,
    /// Notified when there may be a new version.
    pub(crate) changed: Arc<Notify>,
    pub(crate) active: watch::Sender<Arc<ActiveConfig>>,
    pub(crate) protection: Arc<Protection>,
    pub(crate) ports: Ports,
    pub(crate) tls_peers: Arc<TlsPeers>,
}

impl ActiveConfig {
    /// Loads the stored configuration at startup and returns the channel that publishes it.
    pub(crate) fn at_start(
        config: &Config,
        state: &StateReader,
    ) -> Result<watch::Sender<Arc<Self>>, NodeError> {
        let (newest, rates) = (state.config(), RateCache::new(state.clone()));
        Ok(watch::Sender::new(Arc::new(Self::new(config, newest.as_deref(), rates)?)))
    }

    /// Parses `newest`, or returns the defaults if the cluster has no configuration.
    pub(crate) fn new(
        config: &Config,
        newest: Option<&ConfigVersion>,
        rates: Arc<RateCache>,
    ) -> Result<Self, NodeError> {
        let version = newest.map_or(0, |newest| newest.version);
        let text = newest.map_or("", |newest| &newest.text);
        let shared = read(config, text).map_err(|cause| NodeError::Config { version, cause })?;
        let tables = rates.of_decks(&shared.decks)?;
        let decks = by_trunk(&shared.decks, &tables);
        let routing = Arc::new(shared.routing()?.with_decks(decks).with_version(version));
        Ok(Self { version, shared, routing, tables, rates })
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
    pub(crate) fn watched(&self) -> Vec<WatchedTrunk> {
        let trunks = self.shared.trunks.iter().map(|trunk| WatchedTrunk {
            name: trunk.name.clone(),
            address: trunk.next().0.clone(),
            transport: trunk.next().1,
            sources: trunk.sources.clone().unwrap_or_default(),
            is_probed: trunk.probe,
        });
        trunks.collect()
    }

    /// Applies this version's protection settings, and marks its trunks and domains as known
    /// sources.
    pub(crate) fn protect(&self, protection: &Protection, ports: &Ports) {
        let sources = self.shared.sources();
        protection.configure(&self.shared.protection, &sources);
        if let Some(streams) = ports.streams() {
            streams.set_known(sources);
            streams.set_domains(self.shared.registrar.domains.clone());
        }
    }

    /// Returns whether any trunk is authenticated by its TLS certificate.
    pub(crate) fn knows_certificates(&self) -> bool {
        let mut trunks = self.shared.trunks.iter();
        trunks.any(|trunk| trunk.policy.proof.by_certificate.is_some())
    }
}

/// Waits until `version` or a later one is active on this node. Returns false on timeout.
pub(crate) async fn wait_for_version(
    active: &watch::Receiver<Arc<ActiveConfig>>,
    version: u64,
    within: Duration,
) -> bool {
    let mut active = active.clone();
    let reached = active.wait_for(|active| active.version >= version);
    matches!(tokio::time::timeout(within, reached).await, Ok(Ok(_)))
}

/// Decrypts the secrets in a stored configuration and parses it.
fn read(config: &Config, text: &str) -> Result<SharedConfig, PlanError> {
    let text = SecretCipher::new(&config.cluster.key).decrypt(text)?;
    Ok(SharedConfig::from_toml(&text, Path::new("configuration"))?.0)
}

/// Runs until `stop` is cancelled.
pub(crate) async fn run(follower: ConfigFollower, stop: CancellationToken) {
    // The newest version seen so far, whether or not it could be parsed.
    let mut seen = follower.active.borrow().version;
    follower.export_metrics(&follower.active.borrow());
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = follower.changed.notified() => {}
        }
        let rates = Arc::clone(&follower.active.borrow().rates);
        let Some(newest) = follower.state.config().filter(|newest| newest.version != seen) else {
            let tasks = follower.tasks.clone();
            // A preload error is ignored here. It is logged when a version uses the table.
            follower.tasks.spawn(async move {
                holdline_raft::low_priority(&tasks, move || rates.preload(seen)).await
            });
            continue;
        };
        seen = newest.version;
        let config = Arc::clone(&follower.config);
        let read = move || ActiveConfig::new(&config, Some(&newest), rates);
        match holdline_raft::offload(&follower.tasks, read).await {
            Ok(Ok(config)) => follower.activate(config, &stop),
            Ok(Err(cause)) => {
                let kept = follower.active.borrow().version;
                error!(
                    event = "config.unreadable", %cause, version = seen, kept,
                    "cannot load the new configuration version, so the previous one stays active: upgrade this node"
                );
            }
            // The node is stopping.
            Err(_) => return,
        }
    }
}

impl ConfigFollower {
    /// Activates a version. Protection is updated first, so that a new trunk is never treated as an
    /// unknown source.
    fn activate(&self, config: ActiveConfig, stop: &CancellationToken) {
        config.protect(&self.protection, &self.ports);
        let trunks = &config.shared.trunks;
        let tls = self.config.sip.tls.as_ref();
        let (peers, errors) = trunk_certificates(trunks, tls, &self.tasks, stop);
        for cause in errors {
            error!(
                event = "trunk.certificate_missing", %cause,
                "cannot load the client certificate configured for a trunk"
            );
        }
        self.tls_peers.replace(peers);
        info!(
            event = "config.activated",
            version = config.version,
            "configuration version activated"
        );
        self.export_metrics(&config);
        config.rates.release(config.version, &config.shared.decks);
        self.active.send_replace(Arc::new(config));
    }

    fn export_metrics(&self, active: &ActiveConfig) {
        let version = u32::try_from(active.version).unwrap_or(u32::MAX);
        holdline_metrics::config_version().set(f64::from(version));
        let sum = |of: fn(&RateTable) -> usize| {
            active.tables.values().map(|it| of(it)).sum::<usize>() as f64
        };
        holdline_metrics::deck_prefixes().set(sum(RateTable::prefixes));
        holdline_metrics::deck_memory_bytes().set(sum(RateTable::memory_bytes));
    }
}
