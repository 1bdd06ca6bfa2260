//! Runs gossip and publishes its state as a [`ClusterView`].

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use chitchat::{
    Chitchat, ChitchatConfig, ChitchatHandle, ChitchatId, FailureDetectorConfig, NodeState,
    spawn_chitchat,
};
use holdline_model::{Name, NodeId};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{error, info};

use super::broadcast::{self, GossipBroadcast, NodeTexts};
use super::status::trunk_key;
use super::transport::EncryptedTransport;
use super::{
    ClusterView, GossipMember, GossipOptions, GossipStatus, MAX_TRUNK_BYTES, MAX_TRUNKS, NodeLoad,
};

/// A handle to the running gossip task. The task ends when its `stop` token is cancelled, not when
/// this is dropped.
#[derive(Debug)]
pub struct Gossip {
    view: watch::Receiver<ClusterView>,
    load: watch::Sender<NodeLoad>,
    broadcast: GossipBroadcast,
    trunks: watch::Sender<BTreeMap<Name, String>>,
    contacts: watch::Sender<Vec<SocketAddr>>,
}

/// Gossip failed to start.
#[derive(Debug, thiserror::Error)]
pub enum GossipError {
    /// The socket cannot be bound.
    #[error("cannot listen for gossip on UDP {listen}: {reason}")]
    Listen { listen: SocketAddr, reason: String },
}

impl Gossip {
    /// Starts gossip and publishes this node's status. Runs until `stop` is cancelled.
    ///
    /// # Errors
    /// [`GossipError::Listen`] if the address is in use or does not belong to this host.
    pub async fn start(
        options: GossipOptions,
        status: GossipStatus,
        tasks: &TaskTracker,
        stop: CancellationToken,
    ) -> Result<Self, GossipError> {
        let transport = EncryptedTransport {
            network: options.network.clone(),
            keyring: options.keyring.clone(),
            log_interval: options.log_interval,
            exits: options.exits.clone(),
        };
        let listen = options.listen;
        let interval = options.interval;
        let chitchat = spawn_chitchat(config(&options), status.to_pairs(), &transport)
            .await
            .map_err(|error| GossipError::Listen { listen, reason: format!("{error:#}") })?;
        let (load, local_load) = watch::channel(status.load.clone());
        let (trunks, local_trunks) = watch::channel(BTreeMap::new());
        let (publish, view) = watch::channel(ClusterView::default());
        info!(event = "gossip.started", %listen, seeds = ?options.seeds, "gossip started");
        let (broadcast, inbox) = broadcast::channel();
        let contacts = watch::Sender::default();
        let local = LocalData {
            load: local_load,
            inbox,
            trunks: local_trunks,
            contacts: contacts.subscribe(),
        };
        tasks.spawn(run(chitchat, interval, publish, local, stop));
        Ok(Self { view, load, broadcast, trunks, contacts })
    }

    /// Sets the current addresses of the nodes that are known by host name. Each is contacted in
    /// every round, unless a live node advertises it.
    pub fn set_contacts(&self, contacts: Vec<SocketAddr>) {
        self.contacts.send_replace(contacts);
    }

    /// Returns a watch of this node's view of the cluster.
    #[must_use]
    pub fn view(&self) -> watch::Receiver<ClusterView> {
        self.view.clone()
    }

    /// Publishes a report on a trunk, which reaches the other nodes within about a second. Reports
    /// beyond [`MAX_TRUNKS`] or longer than [`MAX_TRUNK_BYTES`] are ignored.
    pub fn set_trunk(&self, trunk: &Name, local: String) {
        self.trunks.send_if_modified(|trunks| {
            let has_capacity = trunks.len() < MAX_TRUNKS || trunks.contains_key(trunk);
            let is_allowed = has_capacity && local.len() <= MAX_TRUNK_BYTES;
            is_allowed && trunks.insert(trunk.clone(), local.clone()).as_ref() != Some(&local)
        });
    }

    /// Withdraws the reports on the trunks that `is_kept` rejects.
    pub fn retain_trunks(&self, is_kept: impl Fn(&Name) -> bool) {
        self.trunks.send_if_modified(|trunks| {
            let before = trunks.len();
            trunks.retain(|trunk, _| is_kept(trunk));
            trunks.len() != before
        });
    }

    /// Returns the handle for publishing and receiving texts by topic.
    #[must_use]
    pub fn broadcast(&self) -> GossipBroadcast {
        self.broadcast.clone()
    }

    /// Publishes this node's load, which reaches the other nodes within about a second. Cheap
    /// enough to call often.
    pub fn set_load(&self, load: NodeLoad) {
        self.load.send_if_modified(|local| {
            let changed = *local != load;
            *local = load;
            changed
        });
    }
}

fn config(options: &GossipOptions) -> ChitchatConfig {
    ChitchatConfig {
        chitchat_id: ChitchatId::new(
            options.node.to_string(),
            options.generation,
            options.advertise,
        ),
        // The cipher checks the cluster ID, which may not be known yet.
        cluster_id: "holdline".to_owned(),
        gossip_interval: options.interval,
        listen_addr: options.listen,
        seed_nodes: options.seeds.clone(),
        failure_detector_config: FailureDetectorConfig {
            phi_threshold: options.phi_threshold,
            initial_interval: options.interval,
            dead_node_grace_period: options.forget_after,
            ..FailureDetectorConfig::default()
        },
        marked_for_deletion_grace_period: options.forget_after,
        catchup_callback: None,
        extra_liveness_predicate: None,
    }
}

/// The data that this node publishes.
struct LocalData {
    load: watch::Receiver<NodeLoad>,
    inbox: broadcast::BroadcastInbox,
    trunks: watch::Receiver<BTreeMap<Name, String>>,
    contacts: watch::Receiver<Vec<SocketAddr>>,
}

async fn run(
    chitchat: ChitchatHandle,
    interval: std::time::Duration,
    publish: watch::Sender<ClusterView>,
    LocalData { mut load, mut inbox, mut trunks, contacts }: LocalData,
    stop: CancellationToken,
) {
    let state = chitchat.chitchat();
    // Poll chitchat's state, which is small, because its own watch does not distinguish deaths from
    // heartbeats.
    let mut tick = tokio::time::interval(interval);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut load_open = true;
    let mut inbox_open = true;
    let mut trunks_open = true;
    let mut local_trunks: BTreeMap<Name, String> = BTreeMap::new();
    let ended = chitchat.termination_watcher();
    tokio::pin!(ended);
    loop {
        tokio::select! {
            () = stop.cancelled() => break,
            result = &mut ended => {
                // chitchat ends on its own only after a socket error, and our transport never
                // returns one.
                error!(
                    event = "gossip.failed", ?result,
                    "gossip stopped unexpectedly; this node no longer receives the status of other nodes"
                );
                return;
            }
            changed = load.changed(), if load_open => {
                load_open = changed.is_ok();
                let local = load.borrow_and_update().clone();
                let mut chitchat = state.lock().await;
                for (key, value) in local.to_pairs() {
                    chitchat.self_node_state().set(key, value);
                }
            }
            local = inbox.local.changed(), if inbox_open => {
                inbox_open = local.is_ok();
                let local = inbox.local.borrow_and_update().clone();
                let mut chitchat = state.lock().await;
                for (topic, text) in local {
                    chitchat.self_node_state().set(broadcast::key(topic), text);
                }
            }
            changed = trunks.changed(), if trunks_open => {
                trunks_open = changed.is_ok();
                let current = trunks.borrow_and_update().clone();
                let mut chitchat = state.lock().await;
                for trunk in local_trunks.keys().filter(|trunk| !current.contains_key(*trunk)) {
                    chitchat.self_node_state().delete(&trunk_key(trunk));
                }
                let changes = current.iter().filter(|(trunk, report)| local_trunks.get(*trunk) != Some(*report));
                for (trunk, report) in changes {
                    chitchat.self_node_state().set(trunk_key(trunk), report);
                }
                local_trunks = current;
            }
            _ = tick.tick() => {
                let (view, remote) = {
                    let state = state.lock().await;
                    (view(&state), remote(&state))
                };
                greet(&chitchat, &contacts.borrow(), &view);
                inbox.remote.send_if_modified(|known| replace(known, Arc::new(remote)));
                publish.send_if_modified(|published| replace(published, view));
            }
        }
    }
    if let Err(error) = chitchat.shutdown().await {
        error!(event = "gossip.stop_failed", %error, "gossip did not shut down cleanly");
    }
}

/// Stores `new`, and returns whether it differs from the previous value.
fn replace<T: PartialEq>(value: &mut T, new: T) -> bool {
    std::mem::replace(value, new) != *value
}

/// Starts an exchange with each contact that chitchat would not choose on its own.
fn greet(chitchat: &ChitchatHandle, contacts: &[SocketAddr], view: &ClusterView) {
    for contact in
        contacts.iter().filter(|contact| view.live.values().all(|live| live.gossip != **contact))
    {
        // This fails only if chitchat has ended, which `run` reports.
        let _ended = chitchat.gossip(*contact);
    }
}

/// Returns the texts of the other nodes. Dead nodes are included, because their texts remain valid.
fn remote(chitchat: &Chitchat) -> NodeTexts {
    let me = &chitchat.self_chitchat_id().node_id;
    let mut ids: Vec<_> = chitchat.node_states().keys().filter(|id| id.node_id != *me).collect();
    // A live run is the latest one, even if an earlier run has a higher generation because its
    // clock was ahead.
    ids.sort_by_cached_key(|id| (chitchat.live_nodes().any(|live| live == *id), id.generation_id));
    let mut remote = NodeTexts::new();
    for id in ids {
        let (Ok(node), Some(state)) = (id.node_id.parse(), chitchat.node_state(id)) else {
            continue;
        };
        let topics = broadcast::read(state.key_values());
        if !topics.is_empty() {
            // Later runs overwrite earlier ones.
            remote.insert(node, topics);
        }
    }
    remote
}

/// Builds the view from chitchat's state.
fn view(chitchat: &Chitchat) -> ClusterView {
    let live = newest(chitchat, chitchat.live_nodes());
    let mut dead = newest(chitchat, chitchat.dead_nodes());
    // The earlier run of a restarted node does not count as a dead node.
    dead.retain(|node, _| !live.contains_key(node));
    ClusterView { live, dead }
}

fn newest<'a>(
    chitchat: &Chitchat,
    ids: impl Iterator<Item = &'a ChitchatId>,
) -> BTreeMap<NodeId, GossipMember> {
    let mut ids: Vec<_> = ids.collect();
    ids.sort_unstable_by_key(|id| id.generation_id);
    // Later runs overwrite earlier ones.
    ids.into_iter().filter_map(|id| member(id, chitchat.node_state(id)?)).collect()
}

/// Returns `None` if the node's status is still incomplete, or invalid.
fn member(id: &ChitchatId, state: &NodeState) -> Option<(NodeId, GossipMember)> {
    let node = id.node_id.parse().ok()?;
    let status = GossipStatus::from_lookup(|key| state.get(key))?;
    let status = status.with_trunks(state.key_values());
    Some((node, GossipMember { gossip: id.gossip_advertise_addr, status }))
}
