//! Turns the stored configuration into what this node can use of it.
//!
//! Invariant: loading never fails. Startup, a new version and the periodic check of the node's files all
//! call [`ConfigLoader::load`], so a restart arrives at the same result as a running node. Only startup reads
//! the rows here, so the others take time in proportion to the document.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;

use holdline_config::{CallApiConfig, Config, SecretCipher, SharedConfig, TenantTable};
use holdline_model::Name;
use holdline_runtime::active_config::{ActiveConfig, CallApiOptions, NodeProblem, Resource};
use holdline_runtime::peer_index::PeerIndex;
use holdline_runtime::rate_cache::{DeckTables, RateCache, rated_routing};
use holdline_stir::Stir;
use holdline_storage::StateReader;
use holdline_transport::{Tls, TlsFiles, read_authorities};
use tracing::{error, info, warn};

use super::requirements::NodeSetup;
use super::rows::{RowLoader, StaleRows};
use super::{log_unreadable_rows, parse};

/// Loads the configuration. All methods block.
#[derive(Debug)]
pub struct ConfigLoader {
    config: Config,
    has_dns: bool,
    state: StateReader,
    rates: Arc<RateCache>,
    pub(super) rows: RowLoader,
    /// The newest version so far, whether or not it could be parsed.
    pub(super) seen: u64,
    /// The newest version that could be parsed, or 0 and the defaults.
    parsed: (u64, Arc<SharedConfig>),
    certificates: BTreeMap<Name, TrunkCertificate>,
    stir: Stir,
}

/// The client certificate and the CAs of a trunk.
#[derive(Debug)]
struct TrunkCertificate {
    files: TlsFiles,
    /// The inode and change time of each file at the last attempt to load it.
    stamps: Vec<Option<(u64, i64, i64)>>,
    /// Empty until the files have loaded once. A handshake then fails, and never falls back to the
    /// node's own certificate.
    tls: Tls,
    error: Option<String>,
}

impl ConfigLoader {
    pub fn new(config: &Config, has_dns: bool, state: StateReader) -> Self {
        let defaults = parse(config, "").expect("the empty document is valid");
        Self {
            config: config.clone(),
            has_dns,
            rates: RateCache::new(state.clone()),
            rows: RowLoader {
                state: state.clone(),
                cipher: SecretCipher::new(&config.cluster.key),
            },
            state,
            seen: 0,
            parsed: (0, Arc::new(defaults)),
            certificates: BTreeMap::new(),
            stir: Stir::default(),
        }
    }

    /// Loads the newest version that this binary can parse, with the files as they are now. It has the
    /// rows of `previous`, or else all that are stored. Returns `previous` itself if nothing has changed.
    pub fn load(&mut self, previous: Option<Arc<ActiveConfig>>) -> Arc<ActiveConfig> {
        if let Some(previous) = previous {
            return self.load_document(Some(&previous)).map_or(previous, Arc::new);
        }
        let mut active = self.load_document(None).expect("it differs from no configuration");
        if let Err(error) = self.rows.refresh(&mut active, &StaleRows::Unknown) {
            log_unreadable_rows(&error);
        }
        Arc::new(active)
    }

    /// Returns `None` if the result would equal `previous`.
    fn load_document(&mut self, previous: Option<&ActiveConfig>) -> Option<ActiveConfig> {
        self.parse_newest();
        let version = self.parsed.0;
        let shared = &self.parsed.1;
        let mut known = std::mem::take(&mut self.certificates);
        let setup = NodeSetup { config: &self.config, has_dns: self.has_dns };
        let mut unreadable = Vec::new();
        let mut problems = setup.problems(shared, &mut |trunk, files| {
            let certificate = TrunkCertificate::load(trunk, files, known.remove(trunk));
            let error = certificate.error.clone();
            let is_loaded = certificate.tls.not_after().is_some();
            self.certificates.insert(trunk.clone(), certificate);
            match error {
                // The files may be in the middle of a renewal, which must not interrupt calls.
                Some(cause) if is_loaded => {
                    unreadable
                        .push(NodeProblem { resource: Resource::Trunk(trunk.clone()), cause });
                    Ok(())
                }
                error => error.map_or(Ok(()), Err),
            }
        });
        self.stir = setup.stir(shared, &self.stir, &mut problems);
        let tables = self.tables(&mut problems);
        let call_api = call_api(&shared.call_api, previous);
        let is_same = |active: &ActiveConfig| {
            (active.version, active.newest, &active.problems, &active.unreadable_certificates)
                == (version, self.seen, &problems, &unreadable)
                && active.stir.is_same(&self.stir)
                && active.call_api == call_api
        };
        if previous.is_some_and(is_same) {
            return None;
        }
        let mut routing = rated_routing(shared, &tables).with_version(version);
        let (tenants, index) = if let Some(previous) = previous {
            routing = routing.with_tenants_of(&previous.routing);
            (previous.tenants.clone(), previous.index.clone())
        } else {
            let mut index = PeerIndex::default();
            index.add_document(shared);
            (TenantTable::new(Arc::clone(shared)), index)
        };
        let certificates = self.certificates.iter();
        let certificates =
            certificates.map(|(trunk, certificate)| (trunk.clone(), certificate.tls.clone()));
        let trunk_names = self.state.limits(|table| table.trunks().clone()).unwrap_or_default();
        let mut active = ActiveConfig {
            version,
            newest: self.seen,
            shared: Arc::clone(tenants.document()),
            tenants,
            revision: previous.map_or(0, |previous| previous.revision),
            is_settled: previous.is_none_or(|previous| previous.is_settled),
            index,
            routing: Arc::new(routing),
            tables,
            rates: Arc::clone(&self.rates),
            trunk_names: Arc::new(trunk_names),
            certificates: certificates.collect(),
            stir: Arc::new(self.stir.clone()),
            call_api,
            problems,
            unreadable_certificates: unreadable,
        };
        if !Arc::ptr_eq(&active.shared, shared) {
            self.rows.set_document(&mut active, Arc::clone(shared));
            active.is_settled = active.tenants.row_count() == 0;
        }
        if let Some(previous) = previous.filter(|_| !active.is_settled) {
            Arc::make_mut(&mut active.routing).keep_decks_of(&previous.routing);
        }
        Some(active)
    }

    fn parse_newest(&mut self) {
        let stored = self.state.configs();
        for stored in stored.iter().rev().take_while(|stored| stored.version > self.seen) {
            match parse(&self.config, &stored.text) {
                Ok(shared) => {
                    self.parsed = (stored.version, Arc::new(shared));
                    break;
                }
                Err(cause) => error!(
                    event = "config.unreadable", %cause, version = stored.version,
                    "cannot parse a configuration version, so an older one is used: upgrade this node"
                ),
            }
        }
        self.seen = stored.last().map_or(self.seen, |newest| newest.version);
    }

    /// Loads the rate tables. A trunk whose table is missing is unusable, because it would otherwise
    /// get calls to the numbers that its deck blocks.
    fn tables(&self, problems: &mut Vec<NodeProblem>) -> DeckTables {
        let mut tables = DeckTables::new();
        for deck in &self.parsed.1.decks {
            match self.rates.of_decks(std::slice::from_ref(deck)) {
                Ok(table) => tables.extend(table),
                Err(error) if deck.trunks.is_empty() => problems.push(NodeProblem {
                    resource: Resource::Deck(deck.name.clone()),
                    cause: error.to_string(),
                }),
                Err(error) => problems.extend(deck.trunks.iter().map(|trunk| NodeProblem {
                    resource: Resource::Trunk(trunk.clone()),
                    cause: format!("deck \"{}\": {error}", deck.name),
                })),
            }
        }
        tables
    }
}

/// Loads the CAs of `[call_api]`. While their file is unreadable, which is reported as a problem, an
/// earlier copy stays in use.
fn call_api(config: &CallApiConfig, previous: Option<&ActiveConfig>) -> CallApiOptions {
    let roots = match config.tls_ca.as_deref().map(read_authorities) {
        None => Vec::new(),
        Some(Ok(roots)) => roots.iter().map(|der| der.to_vec()).collect(),
        Some(Err(_)) => {
            let known = previous.filter(|active| active.shared.call_api.tls_ca == config.tls_ca);
            known.map(|active| active.call_api.roots.clone()).unwrap_or_default()
        }
    };
    CallApiOptions {
        url: config.url.clone().unwrap_or_default(),
        allow_networks: config.allow_networks.clone(),
        allow_http: config.allow_http,
        roots,
    }
}

impl TrunkCertificate {
    /// Loads the files unless `known` has them already. A renewed certificate replaces the old one in
    /// place, for all holders of the [`Tls`].
    fn load(trunk: &Name, files: TlsFiles, known: Option<Self>) -> Self {
        let paths = [&files.certificate, &files.key].into_iter().chain(&files.ca);
        let stamp =
            |metadata: std::fs::Metadata| (metadata.ino(), metadata.ctime(), metadata.ctime_nsec());
        let stamps: Vec<_> = paths.map(|path| std::fs::metadata(path).ok().map(stamp)).collect();
        let known = match known.filter(|known| known.files == files) {
            Some(known) if known.stamps == stamps && known.error.is_none() => return known,
            known => known,
        };
        let tls = known.as_ref().map_or_else(|| Tls::for_trunk(trunk), |known| known.tls.clone());
        let error = tls.load(&files).err().map(|error| error.to_string());
        match (known, &error) {
            (Some(_), None) => {
                holdline_metrics::tls_reloads_total("ok").increment(1);
                info!(
                    event = "certificate.reloaded", certificate = %files.certificate.display(),
                    "certificate reloaded"
                );
            }
            (Some(Self { error: None, .. }), Some(error)) => {
                holdline_metrics::tls_reloads_total("failed").increment(1);
                warn!(event = "certificate.reload_failed", %error, "cannot reload the certificate; keeping the previous one");
            }
            (Some(_), Some(_)) | (None, _) => {}
        }
        Self { files, stamps, tls, error }
    }
}
