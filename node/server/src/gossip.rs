//! Starts gossip and publishes this node's load once a second.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use holdline_cluster::gossip::{
    Gossip, GossipKey, GossipKeyring, GossipNetwork, GossipOptions, GossipStatus, NodeLoad,
};
use holdline_control::key_rotation::KeyRotation;
use holdline_model::NodeUp;
use holdline_raft::RaftHandle;
use holdline_switch::context::NodeContext;
use holdline_switch::protect::disk::DiskFill;
use holdline_switch::stats::StatsService;
use holdline_trust::ClusterKeys;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::NodeError;
use crate::keys::gossip_key;

/// The sources of this node's load report.
pub(crate) struct LoadSources {
    pub(crate) calls: Vec<Arc<AtomicUsize>>,
    pub(crate) fill: Option<watch::Receiver<DiskFill>>,
    pub(crate) stats: Arc<StatsService>,
}

/// Starts gossip for this incarnation of the node.
pub(crate) async fn start(
    network: GossipNetwork,
    context: &NodeContext,
    announcement: &NodeUp,
    keys: &KeyRotation,
    load: LoadSources,
    halt: &CancellationToken,
) -> Result<Arc<Gossip>, NodeError> {
    let config = &context.config;
    let node = config.node.id;
    let keyring = GossipKeyring::new(keys.raft.cluster_id(), &[]);
    let subscriber = keyring.clone();
    keys.keyring.subscribe(move |ring| subscriber.set(&secrets(ring)));
    // A restart normally has a higher generation. If the clock has stepped backward, no harm
    // results, because other nodes treat the incarnation in the replicated state as authoritative.
    let generation = context.clock.utc().0;
    let mut options = GossipOptions::new(node, generation, keyring, config.cluster.gossip);
    options.network = network;
    // The configured seeds may be out of date, so add the nodes in the replicated state.
    let known = keys.raft.state().nodes().into_iter();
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
    let gossip = Gossip::start(options, status, &context.tasks, halt.clone()).await;
    let gossip = Arc::new(gossip.map_err(failed)?);
    let publisher = publish_load(Arc::clone(&gossip), keys.raft.clone(), load, halt.clone());
    context.tasks.spawn(publisher);
    Ok(gossip)
}

/// Returns the gossip keys, starting with the one derived from the active cluster key.
fn secrets(ring: &ClusterKeys) -> Vec<GossipKey> {
    let others = ring.accepted().filter(|key| *key != ring.active());
    let all = std::iter::once(ring.active()).chain(others).map(gossip_key);
    all.filter_map(|key| key.parse().ok()).collect()
}

async fn publish_load(
    gossip: Arc<Gossip>,
    raft: RaftHandle,
    LoadSources { calls, fill, stats }: LoadSources,
    halt: CancellationToken,
) {
    loop {
        let up: usize = calls.iter().map(|calls| calls.load(Ordering::Relaxed)).sum();
        holdline_metrics::calls_active().set(f64::from(u32::try_from(up).unwrap_or(u32::MAX)));
        let calls = u64::try_from(up).unwrap_or(u64::MAX);
        let full = fill.as_ref().is_some_and(|fill| *fill.borrow() >= DiskFill::Protect);
        let safe = raft.lease().is_safe();
        let settled = raft.state().is_settled() && !stats.is_behind();
        gossip.set_load(NodeLoad { calls, cpu_percent: None, safe, full, settled });
        tokio::select! {
            () = halt.cancelled() => return,
            () = tokio::time::sleep(LOAD_INTERVAL) => {}
        }
    }
}

fn failed(error: impl std::fmt::Display) -> NodeError {
    NodeError::Gossip(error.to_string())
}

/// How often the load is published.
const LOAD_INTERVAL: Duration = Duration::from_secs(1);
