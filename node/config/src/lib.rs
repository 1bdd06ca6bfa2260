//! The configuration of one node: a TOML file, read once at start.
//!
//! What it is: each section has its own file here, with the shape it has in TOML (`Raw…`, every key
//! optional unless there can be no default) and the shape the node uses (real types: `Duration`,
//! `SocketAddr`, `NodeId`). Numbers carry their unit at the end of the key (`_ms`, `_bytes`).
//! What it is not: a source of anything from the environment (but for keys that it names a variable
//! for), or of anything that the cluster has agreed on (that is replicated state; a configuration that nodes
//! share is one of them, and read here: [`SharedConfig`]).
//!
//! Invariant: every default is written once, in the section's `DEFAULT…` constants; a value that
//! contradicts another is refused at start with both values named, never corrected in silence.

mod admin;
mod alarms;
mod barring;
mod calls;
mod changes;
mod cluster;
mod cluster_key;
mod conditions;
mod deck;
mod dns;
mod edit;
mod error;
mod example;
pub mod files;
mod floating;
mod history;
mod limits;
mod listener;
mod load;
mod locate;
mod log;
mod node;
mod oidc;
mod protection;
mod registrar;
mod route;
mod rules;
mod seal;
mod secret;
mod shared;
mod sip;
mod storage;
mod tenant;
mod trace;
mod trunk;
mod trunk_group;
mod trunk_health;
mod trunk_policy;
mod trunk_tls;

pub use admin::{AdminConfig, AdminPlace, AdminToken};
pub use alarms::{AlarmReceiver, AlarmsConfig, ReceiverFormat};
pub use cluster::{ClusterConfig, ConfiguredMember, cluster_id};
pub use cluster_key::ClusterKey;
pub use deck::{DeckConfig, DeckFault};
pub use dns::DnsConfig;
pub use edit::{ConfigEdit, ConfigSection, EditError, ThingChange};
pub use error::{ConfigError, ConfigFault, LocatedFault};
pub use example::{CLUSTER_EXAMPLE, EXAMPLE};
pub use floating::FloatingConfig;
pub use history::{ConfigHistory, ConfigPlan, NewConfig, PlanError};
pub use limits::Quotas;
pub use load::{is_node_file, read_cluster_file};
pub use log::{LogConfig, LogFormat};
pub use node::NodeConfig;
pub use oidc::{OidcConfig, OidcGrant, SecureUrl};
pub use protection::ProtectionConfig;
pub use seal::{ConfigSeal, ForeignSecret};
pub use secret::{UNCHANGED, hide_secrets, is_secret, read_secret, with_some_secrets};
pub use shared::SharedConfig;
pub use sip::SipConfig;
pub use storage::{StorageConfig, Watermarks};
pub use tenant::{DomainConfig, TenantConfig};
pub use trunk::TrunkConfig;
pub use trunk_tls::TrunkTls;

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use holdline_call::CallOptions;
use holdline_routing::{Cidr, Route, Routing, RoutingError, Trunk, TrunkGroup};
use holdline_storage::FolderIdentity;

/// Everything one node is told by its operator; already checked.
#[derive(Clone, Debug)]
pub struct Config {
    /// Who this node is.
    pub node: NodeConfig,
    /// Which cluster it belongs to.
    pub cluster: ClusterConfig,
    /// Its SIP side.
    pub sip: SipConfig,
    /// How names are asked for.
    pub dns: DnsConfig,
    /// The admin API.
    pub admin: AdminConfig,
    /// The log.
    pub log: LogConfig,
    /// The disk.
    pub storage: StorageConfig,
    /// What is allowed but probably not meant, one sentence each; to be logged at start.
    pub warnings: Vec<String>,
}

impl Config {
    /// Reads and checks a file. Relative paths in it are relative to the file's folder.
    ///
    /// # Errors
    /// The file (or a key or token file it names) cannot be read, is not TOML, has an unknown key,
    /// or contradicts itself; all contradictions are reported at once, with line and column.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        load::file(path, None)
    }

    /// As [`Config::load`], for a node that joins a cluster at `seed`: what the file says of members
    /// does not count.
    ///
    /// # Errors
    /// As [`Config::load`].
    pub fn load_joining(path: &Path, seed: &str) -> Result<Self, ConfigError> {
        load::file(path, Some(seed))
    }

    /// Checks a text; `path` is what error messages call it and what relative paths start from.
    ///
    /// # Errors
    /// As [`Config::load`], except that the text itself was read already.
    pub fn from_toml(text: &str, path: &Path) -> Result<Self, ConfigError> {
        load::text(text, path, None)
    }

    /// The options of calls at this node.
    #[must_use]
    pub fn call_options(&self, shared: &SharedConfig) -> CallOptions {
        let (pop, max_calls) = (self.node.pop.clone(), self.sip.max_calls);
        let max_tombstones = shared.calls.max_tombstones.max(max_calls);
        CallOptions { pop, max_calls, max_tombstones, ..shared.calls.clone() }
    }

    /// Whose data this node's folder holds.
    #[must_use]
    pub fn identity(&self) -> FolderIdentity {
        FolderIdentity { cluster: self.cluster.name.clone(), node: self.node.id }
    }

    /// This node as a member.
    #[must_use]
    pub fn this_member(&self) -> ConfiguredMember {
        let NodeConfig { id, ref pop, role, .. } = self.node;
        ConfiguredMember { id, rpc: self.cluster.advertise, pop: pop.clone(), role }
    }
}

fn routing(
    trunks: &[TrunkConfig],
    groups: &[TrunkGroup],
    routes: &[Route],
) -> Result<Routing, RoutingError> {
    let trunks = trunks.iter().zip(0_u32..).map(|(trunk, index)| {
        let mut sources = trunk.sources.clone().unwrap_or_default();
        if sources.is_empty() && trunk.sources.is_some() {
            sources.push(no_source(index));
        }
        let TrunkConfig { name, tenant, address, transport, proxy, policy, .. } = trunk.clone();
        Trunk { name, tenant, address, transport, proxy, sources, policy }
    });
    Routing::with_groups(trunks.collect(), groups.to_vec(), routes.to_vec())
}

/// The source of a trunk that sends no calls. An empty list would mean the trunk's own address, so
/// it gets one of its own from 0.0.0.0/8, which no datagram can come from (RFC 1122 3.2.1.3).
fn no_source(index: u32) -> Cidr {
    Cidr::host(IpAddr::V4(Ipv4Addr::from_bits(index & 0x00ff_ffff)))
}
