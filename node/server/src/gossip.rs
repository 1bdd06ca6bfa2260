//! Starts gossip.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdline_cluster::gossip::{
    Gossip, GossipKey, GossipKeyring, GossipOptions, GossipStatus, NodeLoad,
};
use holdline_config::Config;
use holdline_model::{NodeAddress, NodeRecord, NodeUp};
use holdline_raft::RaftHandle;
use holdline_switch::runtime::NodeRuntime;
use holdline_trust::{ClusterKeyring, ClusterKeys};

use crate::NodeError;
use crate::keys::gossip_key;
use crate::machine::Machine;

/// Starts gossip for this incarnation of the node. Its keys follow those in `cluster_keys`.
pub(crate) async fn start(
    machine: &impl Machine,
    runtime: &NodeRuntime,
    raft: &RaftHandle,
    announcement: &NodeUp,
    cluster_keys: &ClusterKeyring,
) -> Result<Arc<Gossip>, NodeError> {
    let config = &runtime.config;
    let node = config.node.id;
    let keyring = GossipKeyring::new(raft.cluster_id(), &[]);
    let subscriber = keyring.clone();
    cluster_keys.subscribe(move |ring| subscriber.set(&secrets(ring)));
    // A restart normally has a higher generation. If the clock has stepped backward, no harm
    // results, because other nodes treat the incarnation in the replicated state as authoritative.
    let generation = runtime.clock.utc().0;
    let mut options = GossipOptions::new(node, generation, keyring, config.cluster.gossip);
    options.network = machine.gossip();
    let seeds = seeds(config, raft).into_iter().filter_map(|seed| seed.socket());
    options.seeds = seeds.map(|seed| seed.to_string()).collect();
    let status = GossipStatus {
        incarnation: announcement.incarnation,
        pop: announcement.pop.clone(),
        sip: announcement.sip.clone(),
        rpc: announcement.rpc.clone(),
        admin: announcement.admin,
        version: announcement.version.clone(),
        reads: config.cluster.max_format,
        load: NodeLoad::default(),
        trunks: BTreeMap::new(),
    };
    let gossip = Gossip::start(options, status, &runtime.tasks, runtime.halt.clone()).await;
    let gossip = Arc::new(gossip.map_err(|error| NodeError::Gossip(error.to_string()))?);
    runtime.spawn(follow_names(Arc::clone(config), raft.clone(), Arc::clone(&gossip)));
    Ok(gossip)
}

/// Returns the configured seeds, which may be out of date, and the nodes in the replicated state.
fn seeds(config: &Config, raft: &RaftHandle) -> BTreeSet<NodeAddress> {
    let mut seeds: BTreeSet<_> = config.cluster.seeds.iter().cloned().collect();
    let is_peer = |it: &NodeRecord| it.node != config.node.id && it.removed.is_none();
    for node in raft.state().nodes().into_iter().filter(is_peer) {
        seeds.insert(match &node.rpc {
            NodeAddress::Name { .. } => node.rpc.with_port(node.gossip.port()),
            NodeAddress::Ip(_) => node.gossip.into(),
        });
    }
    seeds
}

/// Gives gossip the current addresses of the nodes that are known by host name.
async fn follow_names(config: Arc<Config>, raft: RaftHandle, gossip: Arc<Gossip>) {
    let own = config.cluster.advertise.with_port(config.cluster.gossip.port());
    loop {
        let seeds = seeds(&config, &raft).into_iter();
        let named: Vec<_> = seeds.filter(|it| it.socket().is_none() && *it != own).collect();
        gossip.set_contacts(raft.names().resolve_all(&named).await);
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Returns the gossip keys, starting with the one derived from the active cluster key.
fn secrets(ring: &ClusterKeys) -> Vec<GossipKey> {
    let others = ring.accepted().filter(|key| *key != ring.active());
    let all = std::iter::once(ring.active()).chain(others).map(gossip_key);
    all.filter_map(|key| key.parse().ok()).collect()
}
