//! The node file: the settings of one node.

pub(crate) mod admin;
pub(crate) mod cluster;
pub(crate) mod dns;
pub(crate) mod log;
pub(crate) mod media;
pub(crate) mod oidc;
mod raft;
pub(crate) mod sip;
pub(crate) mod speech;
pub(crate) mod storage;
pub(crate) mod virtual_ip;

use std::net::IpAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;

use holdline_leg::CallOptions;
use holdline_model::{Name, NodeId, NodeRole};
use holdline_storage::DataDirIdentity;

use self::cluster::{ClusterConfig, ConfiguredMember, DEFAULT_POP};
use crate::error::invalid;
use crate::reader::{Table, keys, missing, ty};
use crate::shared::SharedConfig;

/// A validated node file.
#[derive(Clone, Debug)]
pub struct Config {
    pub node: NodeConfig,
    pub cluster: ClusterConfig,
    pub sip: sip::SipConfig,
    pub media: media::MediaConfig,
    pub speech: speech::SpeechConfig,
    pub dns: dns::DnsConfig,
    pub admin: admin::AdminConfig,
    pub customer_api: Option<admin::CustomerApiConfig>,
    pub log: holdline_telemetry::LogConfig,
    pub storage: storage::StorageConfig,
    /// Settings that are valid but probably mistakes. The node logs them at startup.
    pub warnings: Vec<String>,
    /// Where to read the settings again. Only [`ConfigSource::load`] sets it.
    pub source: Option<ConfigSource>,
}

/// The options that say where a node's settings come from, besides the environment.
#[derive(Clone, Debug)]
pub struct ConfigSource {
    pub file: Option<PathBuf>,
    /// Overrides `cluster.join` and `cluster.members`.
    pub join: Option<String>,
}

/// The `[node]` section.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeConfig {
    /// 0 if the node joins a cluster and lets the cluster assign its ID.
    pub id: NodeId,
    pub pop: Name,
    pub role: NodeRole,
    pub data_dir: PathBuf,
    /// The number of worker threads for calls and the API. Raft has one or two more.
    pub threads: NonZeroUsize,
}

impl Config {
    /// Returns the cluster's call options combined with this node's PoP and capacity.
    #[must_use]
    pub fn call_options(&self, shared: &SharedConfig) -> CallOptions {
        let pop = self.node.pop.clone();
        let max_calls = self.sip.max_calls;
        let max_tombstones = shared.calls.max_tombstones.max(max_calls);
        CallOptions { pop, max_calls, max_tombstones, ..shared.calls.clone() }
    }

    /// Returns the cluster and node that the data directory must belong to.
    #[must_use]
    pub fn identity(&self) -> DataDirIdentity {
        DataDirIdentity { cluster: self.cluster.name.clone(), node: self.node.id }
    }

    /// Returns this node's member entry.
    #[must_use]
    pub fn this_member(&self) -> ConfiguredMember {
        let NodeConfig { id, ref pop, role, .. } = self.node;
        ConfiguredMember { id, rpc: self.cluster.advertise.clone(), pop: pop.clone(), role }
    }
}

/// Reads the whole file. `join` overrides `cluster.join` and `cluster.members`.
pub(crate) fn read(root: &Table<'_>, join: Option<&str>) -> Option<Config> {
    keys! { root:
        /// The identity of this node.
        node: ty::table(read_node), or_empty();
        /// The cluster that this node belongs to. Set either `members` for a new cluster or
        /// `join` to join a running one.
        cluster: ty::table(|table| cluster::read(table, node.as_ref().map(|node| node.id), join)), or_empty();
    }
    let mut node = node;
    if let (Some(node), Some(cluster)) = (&mut node, &cluster) {
        apply_member_entry(root, node, cluster);
    }
    keys! { root:
        /// The SIP addresses and call capacity of this node. SIP timers are part of the cluster
        /// configuration.
        sip: ty::table(|table| sip::read(table, node.as_ref())), or_empty();
        /// The media relay of this node. Which calls are relayed is part of the cluster configuration.
        media: ty::table(media::read), or_empty();
        /// How this node converts the text of `Say` to speech. Use the same settings on every node.
        speech: ty::table(speech::read), or_empty();
        /// The DNS resolver and its cache.
        dns: ty::table(dns::read), or_empty();
        /// The management API and the web console.
        admin: ty::table(admin::read), or_empty();
        /// A second listener that serves only the call API, and only to the credentials of a tenant.
        customer_api: ty::table(admin::read_customer_api);
        /// Logging. Logs are written to standard error.
        log: ty::table(log::read), or_empty();
        /// Disk usage, integrity checks and encryption of the data directory.
        storage: ty::table(storage::read), or_empty();
    }
    let cluster = cluster?;
    let admin = admin?;
    if admin.listen == cluster.rpc {
        let problem = format!("{} is already used by cluster.rpc", admin.listen);
        root.error("admin.listen", invalid(problem, "choose another port"));
    }
    for (key, used) in [("admin.listen", admin.listen), ("cluster.rpc", cluster.rpc)] {
        let overlaps = |api: &admin::CustomerApiConfig| {
            let ips = [api.listen.ip(), used.ip()];
            api.listen.port() == used.port()
                && (api.listen == used || ips.iter().any(IpAddr::is_unspecified))
        };
        if customer_api.as_ref().is_some_and(overlaps) {
            let problem = format!("port {} is already used by {key}", used.port());
            root.error("customer_api.listen", invalid(problem, "choose another port"));
        }
    }
    let sip = sip?;
    let media = media?;
    media::check(root, &media, &sip, &cluster);
    let warnings = Vec::new();
    Some(Config {
        node: node?,
        cluster,
        sip,
        media,
        speech: speech?,
        dns: dns?,
        admin,
        customer_api,
        log: log?,
        storage: storage?,
        warnings,
        source: None,
    })
}

fn read_node(table: &Table<'_>) -> Option<NodeConfig> {
    keys! { table:
        /// The node's ID. It must match an entry of `cluster.members` and must never be reused for
        /// another node.
        id: ty::int(1..=ty::MAX), defaults_to("from `cluster.advertise` and `cluster.members`, or assigned on joining");
        /// The point of presence (site) of the node.
        pop: ty::name(), defaults_to("from `cluster.members`, or `\"default\"`");
        /// A `full` node votes and handles calls. A `witness` votes and stores the Raft log, but
        /// has no SIP address and owns no calls.
        role: cluster::role(), defaults_to("from `cluster.members`, or `\"full\"`");
        /// The directory for the Raft log, state, CDRs and traces. Only this node may use it.
        data_dir: ty::path(), required();
        /// The number of worker threads for calls and the API. Raft has one or two more.
        threads: ty::int(1..=256), defaults_to("half the CPUs");
    }
    Some(NodeConfig {
        id: NodeId(id.unwrap_or(0)),
        pop: pop.unwrap_or_else(|| DEFAULT_POP.into()),
        role: role.unwrap_or_default(),
        data_dir: data_dir.unwrap_or_default(),
        threads: threads.unwrap_or_else(default_threads),
    })
}

/// Uses half the CPUs: more threads mainly add hand-offs between threads, and the disk thread and
/// the kernel need CPU time too.
fn default_threads() -> NonZeroUsize {
    let cpus = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
    NonZeroUsize::new(cpus / 2).unwrap_or(NonZeroUsize::MIN)
}

/// Takes the node's ID, PoP and role from its member entry, which is the same in all node files.
fn apply_member_entry(root: &Table<'_>, node: &mut NodeConfig, cluster: &ClusterConfig) {
    let members = &cluster.members;
    if members.is_empty() {
        return;
    }
    if !root.has("node.id") {
        let listed = members.iter().find(|member| member.rpc == cluster.advertise);
        node.id = listed.map_or(node.id, |member| member.id);
    }
    let Some(member) = members.iter().find(|member| member.id == node.id) else {
        if !root.has("node.id") {
            root.error("node", missing("id"));
        } else if node.id != NodeId(0) {
            let ids: Vec<_> = members.iter().map(|member| member.id.to_string()).collect();
            let problem =
                format!("node {} is not in cluster.members ({})", node.id, ids.join(", "));
            root.error("node.id", invalid(problem, "add it to the list, or correct node.id"));
        }
        return;
    };
    for (key, own, listed) in [
        ("node.pop", node.pop.as_str(), member.pop.as_str()),
        ("node.role", node.role.as_str(), member.role.as_str()),
    ] {
        if root.has(key) && own != listed {
            let problem = format!("{own:?} differs from {listed:?} in cluster.members");
            root.error(key, invalid(problem, format!("make them equal, or remove {key}")));
        }
    }
    node.pop = member.pop.clone();
    node.role = member.role;
}
