//! Starts gossip.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdline_cluster::gossip::{
    ExitNotice, ExitedRun, Gossip, GossipKey, GossipKeyring, GossipOptions, GossipStatus, NodeLoad,
};
use holdline_config::Config;
use holdline_model::{Format, NodeAddress, NodeRecord, NodeUp};
use holdline_raft::{Action, RaftHandle};
use holdline_runtime::NodeRuntime;
use holdline_trust::{ClusterKeyring, ClusterKeys};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use crate::NodeError;
use crate::keys::gossip_key;
use crate::machine::Machine;

/// Starts gossip for this incarnation of the node. Its keys follow those in `cluster_keys`. Also
/// returns the notice to send when this process has exited.
pub(crate) async fn start(
    machine: &impl Machine,
    runtime: &NodeRuntime,
    raft: &RaftHandle,
    announcement: &NodeUp,
    cluster_keys: &ClusterKeyring,
) -> Result<(Arc<Gossip>, watch::Receiver<Option<ExitNotice>>), NodeError> {
    let config = &runtime.config;
    let node = config.node.id;
    let keyring = GossipKeyring::new(raft.cluster_id(), &[]);
    let subscriber = keyring.clone();
    cluster_keys.subscribe(move |ring| subscriber.set(&secrets(ring)));
    // A restart normally has a higher generation. If the clock has stepped backward, no harm
    // results, because other nodes treat the incarnation in the replicated state as authoritative.
    let generation = runtime.clock.utc().0;
    let mut options = GossipOptions::new(node, generation, keyring.clone(), config.cluster.gossip);
    let (exits, received) = mpsc::channel(EXIT_QUEUE);
    options.exits = Some(exits);
    runtime.spawn(record_exits(received, raft.clone()));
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
        reads: Format::newest(),
        load: NodeLoad::default(),
        trunks: BTreeMap::new(),
    };
    let gossip = Gossip::start(options, status, &runtime.tasks, runtime.halt.clone()).await;
    let gossip = Arc::new(gossip.map_err(|error| NodeError::Gossip(error.to_string()))?);
    let (notice, notices) = watch::channel(None);
    let members = MemberAddresses {
        config: Arc::clone(config),
        raft: raft.clone(),
        gossip: Arc::clone(&gossip),
        keyring,
        notice,
    };
    runtime.spawn(members.follow(ExitedRun { node, incarnation: announcement.incarnation }));
    Ok((gossip, notices))
}

async fn record_exits(mut received: mpsc::Receiver<ExitedRun>, raft: RaftHandle) {
    while let Some(exit) = received.recv().await {
        raft.record_exit(exit.node, exit.incarnation);
    }
}

/// Returns the configured seeds, which may be out of date, and the nodes in the replicated state.
fn seeds(config: &Config, raft: &RaftHandle) -> BTreeSet<NodeAddress> {
    let mut seeds: BTreeSet<_> = config.cluster.seeds.iter().cloned().collect();
    let is_peer = |record: &NodeRecord| record.node != config.node.id && record.removed.is_none();
    for node in raft.state().nodes().into_iter().filter(is_peer) {
        seeds.insert(match &node.rpc {
            NodeAddress::Name { .. } => node.rpc.with_port(node.gossip.port()),
            NodeAddress::Ip(_) => node.gossip.into(),
        });
    }
    seeds
}

/// The task that follows the gossip addresses of the other members.
struct MemberAddresses {
    config: Arc<Config>,
    raft: RaftHandle,
    gossip: Arc<Gossip>,
    keyring: GossipKeyring,
    notice: watch::Sender<Option<ExitNotice>>,
}

impl MemberAddresses {
    /// Gives gossip the current addresses of the nodes that are known by host name, and keeps the
    /// addresses and the key of this run's exit notice up to date.
    async fn follow(self, run: ExitedRun) {
        let listen = self.config.cluster.gossip;
        let own = self.config.cluster.advertise.with_port(listen.port());
        let mut applied = self.raft.subscribe();
        let mut datagram: Option<Vec<u8>> = None;
        loop {
            let mut others = seeds(&self.config, &self.raft);
            others.retain(|seed| *seed != own && seed.socket() != Some(listen));
            let named: Vec<_> =
                others.iter().filter(|seed| seed.socket().is_none()).cloned().collect();
            let mut to = self.raft.names().resolve_all(&named).await;
            self.gossip.set_contacts(to.clone());
            to.extend(others.iter().filter_map(NodeAddress::socket));
            if !datagram.as_ref().is_some_and(|datagram| self.keyring.is_current(datagram)) {
                datagram = run.encrypt(&self.keyring);
            }
            let from = listen.ip();
            let notice = datagram.clone().map(|datagram| ExitNotice { datagram, from, to });
            if *self.notice.borrow() != notice {
                self.notice.send_replace(notice);
            }
            let changed = applied.changed(|action| matches!(action, Action::NodeChanged(_)));
            let _unchanged = timeout(REFRESH_INTERVAL, changed).await;
        }
    }
}

/// Returns the gossip keys, starting with the one derived from the active cluster key.
fn secrets(ring: &ClusterKeys) -> Vec<GossipKey> {
    let others = ring.accepted().filter(|key| *key != ring.active());
    let all = std::iter::once(ring.active()).chain(others).map(gossip_key);
    all.filter_map(|key| key.parse().ok()).collect()
}

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// Holds every copy of the notices of a whole site.
const EXIT_QUEUE: usize = 64;
