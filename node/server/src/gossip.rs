//! Starts gossip.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_cluster::gossip::{
    Gossip, GossipKey, GossipKeyring, GossipOptions, GossipStatus, NodeLoad,
};
use holdline_model::NodeUp;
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
    // The configured seeds may be out of date, so add the nodes in the replicated state.
    let known = raft.state().nodes().into_iter();
    let known = known.filter(|it| it.node != node && it.removed.is_none()).map(|it| it.gossip);
    let mut seeds: Vec<_> = config.cluster.seeds.iter().copied().chain(known).collect();
    seeds.sort_unstable();
    seeds.dedup();
    options.seeds = seeds.iter().map(ToString::to_string).collect();
    let status = GossipStatus {
        incarnation: announcement.incarnation,
        pop: announcement.pop.clone(),
        sip: announcement.sip.clone(),
        rpc: announcement.rpc,
        admin: announcement.admin,
        version: announcement.version.clone(),
        reads: config.cluster.max_format,
        load: NodeLoad::default(),
        trunks: BTreeMap::new(),
    };
    let gossip = Gossip::start(options, status, &runtime.tasks, runtime.halt.clone()).await;
    gossip.map(Arc::new).map_err(|error| NodeError::Gossip(error.to_string()))
}

/// Returns the gossip keys, starting with the one derived from the active cluster key.
fn secrets(ring: &ClusterKeys) -> Vec<GossipKey> {
    let others = ring.accepted().filter(|key| *key != ring.active());
    let all = std::iter::once(ring.active()).chain(others).map(gossip_key);
    all.filter_map(|key| key.parse().ok()).collect()
}
