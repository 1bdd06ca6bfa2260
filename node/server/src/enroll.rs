//! Determines the identity of a joining node: from its data directory if it has joined before,
//! otherwise from the cluster, which admits it and assigns its node ID.

use holdline_config::Config;
use holdline_model::{ClusterId, NodeAddress, NodeId};
use holdline_raft::{JoinClient, Joining};
use holdline_rpc::ClusterIdCell;
use holdline_runtime::clock::Clock;
use holdline_storage::DataDir;
use holdline_trust::name;

use crate::links::PeerLinks;
use crate::machine::Machine;
use crate::{NodeError, keys};

/// This node's relation to the cluster at startup.
#[derive(Debug, Default)]
pub(crate) struct JoinState {
    /// Nodes to contact in addition to the members.
    pub(crate) seeds: Vec<NodeAddress>,
    /// The ID of the cluster, if it has just admitted this node.
    pub(crate) admitted_to: Option<ClusterId>,
}

/// Completes `config` with this node's identity. If necessary, requests to join until the cluster
/// admits or rejects the node.
pub(crate) async fn enroll<M: Machine>(
    machine: &M,
    config: &mut Config,
    clock: &Clock,
) -> Result<JoinState, NodeError> {
    if config.cluster.join.is_empty() {
        return Ok(JoinState::default());
    }
    let seeds = config.cluster.join.clone();
    if let Some(identity) = DataDir::identity(&config.node.data_dir)? {
        if config.node.id == NodeId(0) {
            config.node.id = identity.node;
        }
        if config.cluster.name.is_empty() {
            config.cluster.name = identity.cluster;
        }
        return Ok(JoinState { seeds, admitted_to: None });
    }
    if let Some(files) = &config.cluster.tls {
        // The certificate supplies the node ID. The cluster name must be configured, because it is
        // needed to verify the peer's certificate.
        if config.node.id == NodeId(0) {
            config.node.id =
                name::of_file(&files.certificate).map(|name| name.node).unwrap_or_default();
        }
        if config.cluster.name.is_empty() {
            return Err(NodeError::ClusterNameRequired);
        }
    }
    let links = PeerLinks::new(machine, config)?;
    let secret = keys::cluster_secret(&config.cluster.key);
    let connect = links.connect.clone();
    let tuning = config.cluster.raft.clone();
    let client = JoinClient::new(&secret, ClusterIdCell::default(), connect, tuning);
    let named = !config.cluster.name.is_empty();
    let joining = Joining {
        cluster: named.then(|| config.cluster.name.clone()),
        node: (config.node.id != NodeId(0)).then_some(config.node.id),
        is_rejoin: false,
        had_store: false,
        rpc: config.cluster.advertise.clone(),
        pop: config.node.pop.clone(),
        role: config.node.role,
    };
    let revocations = links.revocations();
    let joined = tokio::select! {
        joined = holdline_raft::join(&client, &seeds, &joining, || clock.utc()) => joined?,
        by = revocations.revoked() => return Err(NodeError::Revoked { node: config.node.id, by }),
    };
    config.node.id = joined.node;
    config.cluster.name = joined.cluster;
    config.cluster.seeds.extend(joined.gossip.into_iter().map(NodeAddress::from));
    Ok(JoinState { seeds, admitted_to: Some(joined.id) })
}
