//! `[cluster]`: the cluster's name, key and members.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use holdline_model::{Name, NodeAddress, NodeId, NodeRole, limits};
use holdline_raft::RaftTuning;
use holdline_transport::{ClientCertificates, TlsFiles};
use sha2::{Digest, Sha256};

use crate::cluster_key::ClusterKey;
use crate::error::invalid;
use crate::reader::{Table, Type, keys, missing, ty};
use crate::secret::read_secret_file;

/// The PoP of a node that names none.
pub const DEFAULT_POP: &str = "default";

/// The `[cluster]` section.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterConfig {
    /// Empty if the node joins a cluster and learns the name from it.
    pub name: String,
    pub key: ClusterKey,
    /// The founding members, sorted by ID and including this node. Empty if the node joins.
    pub members: Vec<ConfiguredMember>,
    /// The nodes through which to join.
    pub join: Vec<NodeAddress>,
    /// The file that becomes version 1 if the cluster has no configuration yet.
    pub initial_config: Option<PathBuf>,
    pub auto_promote: bool,
    /// The preferred PoPs for the leader, best first.
    pub leader_pops: Vec<Name>,
    /// The number of slots of a new cluster. An existing cluster keeps its own number.
    pub slots: u16,
    /// The gossip seeds. They may include this node's own address.
    pub seeds: Vec<NodeAddress>,
    /// The TCP address on which this node listens for other nodes.
    pub rpc: SocketAddr,
    /// The address at which other nodes reach `rpc`.
    pub advertise: NodeAddress,
    pub gossip: SocketAddr,
    /// Certificates that replace the ones derived from the cluster key.
    pub tls: Option<TlsFiles>,
    pub raft: RaftTuning,
    /// No round-trip time is configured, so the Raft timeouts follow the measured one.
    pub auto_tune: bool,
    pub failback_delay: Duration,
    /// How long a drain waits for calls with a stream.
    pub drain_timeout: Duration,
}

/// An entry of `cluster.members`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfiguredMember {
    pub id: NodeId,
    /// The address at which other nodes reach the member.
    pub rpc: NodeAddress,
    pub pop: Name,
    pub role: NodeRole,
}

/// A hash of a cluster's name, which the certificates of its nodes contain. Unlike the cluster ID,
/// it is known before the cluster is initialized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NameHash(pub u64);

/// Returns the first 8 bytes of a SHA-256 hash of a cluster's name.
#[must_use]
pub fn name_hash(name: &str) -> NameHash {
    let digest = Sha256::new().chain_update(b"holdline cluster ").chain_update(name).finalize();
    NameHash(u64::from_be_bytes(digest.first_chunk().copied().unwrap_or_default()))
}

/// `this` is this node's ID. `seed` comes from the command line and overrides `join` and `members`.
pub(super) fn read(
    table: &Table<'_>,
    this: Option<NodeId>,
    seed: Option<&str>,
) -> Option<ClusterConfig> {
    keys! { table:
        /// The cluster's name. Nodes and data directories with another name are rejected.
        name: ty::name(), defaults_to("required with `members`");
        /// A file with the cluster key: 32 bytes in hexadecimal or base64, the same on all nodes.
        /// Generate it with `openssl rand -hex 32`. The file must not be world-readable.
        key_file: ty::file(|path| ClusterKey::read(&read_secret_file(path)?)), defaults_to("required unless `key` is set");
        /// The cluster key itself, as an alternative to `key_file`.
        key: ty::text("string", ClusterKey::read);
        /// The founding members, including this node. They wait for `holdline cluster init` when
        /// they are empty. Use the same list on all of them, and an odd
        /// number of members.
        members: ty::tables(read_member).length(1..=limits::MAX_MEMBERS), or_default();
        /// The RPC addresses of one or more nodes of a running cluster to join.
        join: ty::list(ty::node_address()).length(1..=limits::MAX_MEMBERS).or_single(), or_default();
        /// A cluster configuration file that becomes version 1 if the cluster has no configuration
        /// yet. It is not read after that, or by a node that joins.
        initial_config: ty::path();
        /// The TCP address on which this node listens for other nodes.
        rpc: ty::listen_address(), defaults_to("the advertised address; for a host name, its port on `0.0.0.0`");
        /// The address at which other nodes reach this node. With `members` and without `node.id`, a
        /// node whose address is listed is that member, and any other node joins through the members.
        advertise: ty::node_address(), defaults_to("from `members`, or `rpc`");
        /// The UDP address for gossip.
        gossip: ty::address(), defaults_to("the advertised address; for a host name, `rpc`");
        /// The gossip addresses to contact at startup.
        seeds: ty::list(ty::node_address()), defaults_to("from `members`");
        /// Promote a node that has joined to voter as soon as it has caught up.
        auto_promote: ty::boolean(), or(true);
        /// The preferred PoPs for the Raft leader, best first. Setting this disables
        /// `raft.leader_affinity`.
        leader_pops: ty::list(ty::name()), or_default();
        /// The longest round-trip time between voters. Heartbeat, election and lease timeouts are
        /// scaled up to fit it.
        round_trip_ms: ty::millis(0..=1_000), defaults_to("measured");
        /// The number of slots, the units in which call ownership moves between nodes. It is fixed
        /// when the cluster is formed.
        slots: ty::int(1..=limits::MAX_SLOTS.into()), or(limits::DEFAULT_SLOTS);
        /// How long a restarted node must be up and caught up before its slots fail back to it.
        failback_delay_ms: ty::timeout(), or(Duration::from_secs(10));
        /// How long a drain or a shutdown waits for calls with a stream, such as those of voice agents,
        /// before it moves them too. Use the same value on all nodes.
        drain_timeout_s: ty::seconds(0..=86_400), or(Duration::from_mins(2));
        /// Certificates from your own CA for connections between nodes. Without this table, nodes
        /// use certificates derived from the cluster key. The files are reloaded when they change.
        tls: ty::table(read_tls);
        /// The lease, snapshots and replication. The defaults rarely need changing.
        raft: ty::table(super::raft::read), or_default();
    }
    let mut members = members;
    let mut join = join;
    let mut raft = raft;
    table.exactly_one("key_file", "key");
    if let Some(seed) = seed {
        members.clear();
        join = table.check("join", ty::parse_node_address(seed)).into_iter().collect();
    } else {
        table.exactly_one("members", "join");
    }
    check_required(table, seed.is_some() || table.has("join"));
    check_size(table, members.len(), slots);
    members.sort_by_key(|member| member.id);
    let is_listed = |own: &NodeAddress| members.iter().any(|member| member.rpc == *own);
    if this == Some(NodeId(0)) && advertise.as_ref().is_some_and(|own| !is_listed(own)) {
        join.extend(members.drain(..).map(|member| member.rpc));
    }
    if let Some(round_trip) = round_trip_ms {
        raft = raft.scaled_to(round_trip);
    }
    raft.leader_affinity &= leader_pops.is_empty();
    let listed =
        members.iter().find(|member| Some(member.id) == this).map(|member| member.rpc.clone());
    if let Some(rpc) = rpc.filter(|_| !join.is_empty() && !table.has("advertise")) {
        table.check("rpc", ty::unicast(rpc));
    }
    // The placeholders for a missing address or key let the checks of other sections run. A
    // configuration with errors is never returned.
    let any = |port| SocketAddr::from((Ipv4Addr::UNSPECIFIED, port));
    let advertise = listed.or(advertise).unwrap_or_else(|| rpc.unwrap_or(any(0)).into());
    let rpc = rpc.or(advertise.socket()).unwrap_or(any(advertise.port()));
    Some(ClusterConfig {
        name: name.unwrap_or_default().to_string(),
        key: key_file.or(key).unwrap_or(ClusterKey::first([0; 32])),
        seeds: seeds.unwrap_or_else(|| members.iter().map(|member| member.rpc.clone()).collect()),
        members,
        join,
        initial_config,
        auto_promote,
        leader_pops,
        slots,
        rpc,
        gossip: gossip.or(advertise.socket()).unwrap_or(rpc),
        advertise,
        tls,
        raft,
        auto_tune: round_trip_ms.is_none(),
        failback_delay: failback_delay_ms,
        drain_timeout: drain_timeout_s,
    })
}

/// A node that joins needs its own address, and a founding member the cluster's name.
fn check_required(table: &Table<'_>, joins: bool) {
    if joins && !table.has("rpc") && !table.has("advertise") {
        table.error("", missing("rpc"));
    } else if !joins && !table.has("name") {
        table.error("", missing("name"));
    }
}

fn check_size(table: &Table<'_>, members: usize, slots: u16) {
    if usize::from(slots) < members {
        let problem = format!("{slots} slots are too few for {members} members");
        table.error("slots", invalid(problem, format!("use at least {members}; 64 is typical")));
    }
    if members > 0 && members.is_multiple_of(2) {
        table.warn(format!(
            "cluster.members has {members} members, which tolerate no more failures than {}: use an odd number",
            members - 1
        ));
    }
}

fn read_member(table: &Table<'_>) -> Option<ConfiguredMember> {
    keys! { table:
        /// The member's `node.id`.
        id: ty::int(1..=ty::MAX), required();
        /// The address at which other nodes reach the member, over TCP for RPC and UDP for gossip.
        /// Use a host name if the member's IP address can change.
        rpc: ty::node_address(), required();
        /// The member's point of presence (site).
        pop: ty::name(), or(DEFAULT_POP.into());
        /// The member's role. See `node.role`.
        role: role(), or(NodeRole::Full);
    }
    table.unique("id", id.as_ref());
    table.unique("rpc", rpc.as_ref());
    Some(ConfiguredMember { id: NodeId(id?), rpc: rpc?, pop, role })
}

fn read_tls(table: &Table<'_>) -> Option<TlsFiles> {
    keys! { table:
        /// The CA certificate that signs the certificates of all nodes, in PEM.
        ca: ty::path(), required();
        /// This node's certificate, in PEM. `holdline ca issue` creates one.
        certificate: ty::path(), required();
        /// This node's private key, in PEM.
        key: ty::path(), required();
    }
    Some(TlsFiles {
        certificate: certificate?,
        key: key?,
        ca,
        clients: ClientCertificates::Required,
        others: Vec::new(),
    })
}

pub(super) fn role() -> impl Type<Output = NodeRole> {
    ty::choice([NodeRole::Full, NodeRole::Witness].map(|role| (role.as_str(), role)))
}
