//! Creates the components of a node in order, and starts their tasks.

mod api;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use holdline_call::{CallCapacity, CallEngine, Directory};
use holdline_cluster::forward::{self, Forwarder};
use holdline_cluster::gossip::{ClusterView, Gossip, GossipBroadcast};
use holdline_cluster::ownership::PlanOptions;
use holdline_config::Config;
use holdline_control::active_config::{self, ConfigFollower, ConfigLoader};
use holdline_control::admin_backend::peer_service::PeerService;
use holdline_control::controller::cdrs::{self, CdrMaintenance};
use holdline_control::controller::formats;
use holdline_control::controller::leader::{self, LeaderLoop};
use holdline_control::controller::rejected_moves::RejectedMoves;
use holdline_control::diagnostics::Diagnostics;
use holdline_control::key_rotation::KeyRotation;
use holdline_control::raft_timing::RaftTiming;
use holdline_control::round_trips;
use holdline_control::round_trips::RttReporter;
use holdline_model::{ClusterId, Incarnation, Name, NodeId, NodeUp};
use holdline_raft::{RaftHandle, RaftNode};
use holdline_routing::{Trunks, TrunksView};
use holdline_storage::{DataDir, Space};
use holdline_switch::SharedTable;
use holdline_switch::active_config::ActiveConfig;
use holdline_switch::backpressure::BackpressureQueue;
use holdline_switch::clock::Clock;
use holdline_switch::context::NodeContext;
use holdline_switch::deferred_sends::{self, DeferredReceiver, DeferredSends};
use holdline_switch::directory::StateDirectory;
use holdline_switch::dispatcher::{self, Dispatcher, Sources};
use holdline_switch::egress::Egress;
use holdline_switch::flows::FlowLookup;
use holdline_switch::lookups::PendingLookups;
use holdline_switch::names::{self, KnownNames};
use holdline_switch::ownership::{self, OwnershipProgress, SlotReconciler};
use holdline_switch::parked_sends::ParkedSends;
use holdline_switch::protect::disk::{self, DiskFill};
use holdline_switch::protect::pressure::Pressure;
use holdline_switch::protect::{Protection, ban_sync, overload, token_leases};
use holdline_switch::shard::{self, ToShard};
use holdline_switch::stats::StatsService;
use holdline_switch::tls_peers::{PeerCertificates, TlsPeers};
use holdline_switch::traces::{Traces, tap::TraceTap};
use holdline_switch::trunks::{self, TrunkChannels, TrunkSender};
use holdline_switch::unanswered::UnansweredRequests;
use holdline_transport::dns::Locator;
use holdline_transport::virtual_ip::{VirtualIpOptions, VirtualIps};
use holdline_transport::{Ports, Tls};
use holdline_trust::Revocations;
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::links::{self, PeerLinks};
use crate::locator::locator;
use crate::machine::Machine;
use crate::options::{GROUP, announcement, forward_options, mover, owners, raft_options};
use crate::tls::{ports, tls};
use crate::{NodeError, gossip, keys, peers};

/// A running node.
#[derive(Debug)]
pub(crate) struct RunningNode {
    pub(crate) me: NodeId,
    pub(crate) raft: RaftHandle,
    pub(crate) revocations: Revocations,
    pub(crate) clock: Clock,
    pub(crate) progress: watch::Receiver<OwnershipProgress>,
    pub(crate) stopping: watch::Sender<bool>,
    pub(crate) failed: mpsc::Receiver<String>,
    pub(crate) egress: Egress,
}

/// This node's relation to the cluster at startup.
#[derive(Debug)]
pub(crate) struct JoinState {
    /// Nodes to contact in addition to the members.
    pub(crate) seeds: Vec<SocketAddr>,
    /// The ID of the cluster, if it has just admitted this node.
    pub(crate) admitted_to: Option<ClusterId>,
    pub(crate) timing: RaftTiming,
}

/// The handles that the node's tasks share.
struct NodeShared<'a> {
    context: &'a NodeContext,
    halt: &'a CancellationToken,
    raft: RaftHandle,
    table: SharedTable,
    forwarder: Forwarder,
    ports: Ports,
    deferred: DeferredSends,
    unanswered: UnansweredRequests,
    parked: ParkedSends,
    shards: Vec<mpsc::Sender<ToShard>>,
    protection: Arc<Protection>,
    locator: Locator,
    names_looked_up: Arc<AtomicBool>,
    traces: Arc<Traces>,
    stats: Arc<StatsService>,
    tls_peers: Arc<TlsPeers>,
    /// This node's SIP certificates.
    tls: Tls,
    peer_certificate: Option<(std::path::PathBuf, Tls)>,
    active: watch::Sender<Arc<ActiveConfig>>,
    config_changed: Arc<Notify>,
    /// The disk fill level, if it is monitored.
    fill: Option<watch::Receiver<DiskFill>>,
    timing: RaftTiming,
    keys: KeyRotation,
}

/// The active call counts of each shard.
#[derive(Default)]
struct ShardCounts {
    calls: Vec<Arc<AtomicUsize>>,
    trunk_calls: Vec<watch::Receiver<BTreeMap<Name, u64>>>,
}

/// The changing status that the admin API reports.
struct ApiViews {
    progress: watch::Receiver<OwnershipProgress>,
    stopping: watch::Receiver<bool>,
    rejected_moves: watch::Receiver<Option<String>>,
    view: watch::Receiver<ClusterView>,
    trunk_view: watch::Receiver<Arc<TrunksView>>,
    broadcast: GossipBroadcast,
}

impl RunningNode {
    /// Creates and starts all components. Their tasks end when `halt` is cancelled.
    #[allow(clippy::too_many_lines, reason = "wiring without logic, in the order of startup")]
    pub(crate) async fn start<M: Machine>(
        machine: &M,
        context: &NodeContext,
        join_state: JoinState,
        halt: &CancellationToken,
    ) -> Result<Self, NodeError> {
        let config = &context.config;
        let incoming = machine.listen(config.cluster.rpc).await?;
        machine.check_sip(config)?;
        let (data_dir, storage) = machine.open_storage(config, GROUP, &context.tasks)?;
        let links = PeerLinks::new(machine, config)?;
        let raft = raft_options(context, &join_state, &data_dir, links.connect.clone())?;
        let node = RaftNode::start(raft, storage, context.tasks.clone(), halt.clone()).await?;
        let options = forward_options(config, links.connect.clone(), &node.handle)?;
        let forwarder = Forwarder::new(options.clone(), context.tasks.clone(), halt.clone());
        let keys = KeyRotation::start(
            context,
            links.keyring.clone(),
            links.revocations(),
            &node.handle,
            &forwarder,
            halt,
        );
        let (sockets, datagrams) = machine.sockets(context.tasks.clone(), halt.clone());
        let tls = tls(config, &context.tasks, halt)?;
        let (ports, streams) = ports(machine, context, sockets, tls.clone(), halt);
        let locator = locator(machine, context, halt);
        let mut loader = ConfigLoader::new(config, locator.has_dns(), node.handle.state());
        let active = watch::Sender::new(loader.load(None));
        let (shards, inputs) = shard_queues(config.sip.shards.get());
        let (deferred, deferred_rx) = DeferredSends::new();
        let (protection, ban_events) = protection(context, &active.borrow())?;
        let ((fail, failed), (stop, stopping)) = (mpsc::channel(1), watch::channel(false));
        let fill = guard_disk(machine.space(&data_dir), context, &protection, fail.clone(), halt);
        let shared = NodeShared {
            context,
            halt,
            raft: node.handle.clone(),
            table: SharedTable::default(),
            traces: Traces::start(context, node.handle.state(), &active, fill.clone(), halt),
            stats: StatsService::start(context, node.handle.state(), halt),
            forwarder,
            ports,
            deferred,
            unanswered: UnansweredRequests::default(),
            parked: ParkedSends::default(),
            shards,
            protection,
            locator,
            names_looked_up: Arc::default(),
            tls_peers: Arc::default(),
            tls,
            peer_certificate: links.certificate(),
            active,
            config_changed: Arc::default(),
            fill,
            timing: join_state.timing,
            keys,
        };
        shared.follow_config(loader);
        let (tasks, peer_service) = (context.tasks.clone(), shared.peer_service());
        let (service, from_nodes) =
            forward::service(&options, Arc::new(peer_service.clone()), tasks, halt.clone());
        let (routes, state) = (node.routes.add_service(service), shared.raft.state());
        links::serve::<M>(links.trust, incoming, routes, state, context, halt);
        let (channels, announcement) = (TrunkChannels::new(), announcement(config)?);
        let ShardCounts { calls, trunk_calls } = shared.start_shards(inputs, &channels)?;
        let undelivered = shared.ports.sockets().undelivered();
        let sources = Sources { sockets: datagrams, undelivered, streams, nodes: from_nodes };
        shared.start_dispatcher(sources, channels.sender.clone(), deferred_rx);
        let gossip = shared.start_gossip(machine, &announcement, calls).await?;
        let (view, broadcast) = (gossip.view(), gossip.broadcast());
        shared.start_protection(ban_events, broadcast.clone(), announcement.incarnation);
        let trunk_view = shared.start_trunks(channels, trunk_calls, gossip)?;
        let data_dir = shared.start_formats(data_dir, fail.clone());
        let progress = shared.start_ownership(announcement, node.applied, fail.clone());
        let rejected_moves = shared.start_controllers(&view);
        let seen = ApiViews { progress, stopping, rejected_moves, view, trunk_view, broadcast };
        let (progress, egress) = (seen.progress.clone(), shared.egress());
        shared.start_api(machine, shared.api(peer_service, data_dir, seen)?, fail).await?;
        let KeyRotation { me, raft, revocations, clock, .. } = shared.keys;
        Ok(Self { me, raft, revocations, clock, progress, stopping: stop, failed, egress })
    }
}

impl NodeShared<'_> {
    fn config(&self) -> &Config {
        &self.context.config
    }

    fn peer_service(&self) -> PeerService {
        PeerService {
            keys: self.keys.clone(),
            config: self.active.subscribe(),
            me: self.config().node.id,
            state: self.raft.state(),
            diagnostics: Diagnostics::default(),
            shards: self.shards.clone(),
            traces: Arc::clone(&self.traces),
            lease: self.raft.lease(),
            alarm_report: watch::Sender::default(),
            clock: self.context.clock.clone(),
            tasks: self.context.tasks.clone(),
        }
    }

    async fn start_gossip(
        &self,
        machine: &impl Machine,
        announcement: &NodeUp,
        calls: Vec<Arc<AtomicUsize>>,
    ) -> Result<Arc<Gossip>, NodeError> {
        let (fill, stats) = (self.fill.clone(), Arc::clone(&self.stats));
        let (network, load) = (machine.gossip(), gossip::LoadSources { calls, fill, stats });
        gossip::start(network, self.context, announcement, &self.keys, load, self.halt).await
    }

    fn egress(&self) -> Egress {
        Egress {
            me: self.config().node.id,
            ports: self.ports.clone(),
            forwarder: self.forwarder.clone(),
            table: self.table.clone(),
            tls_peers: Arc::clone(&self.tls_peers),
            flows: FlowLookup { state: self.raft.state(), clock: self.context.clock.clone() },
            deferred: self.deferred.clone(),
            unanswered: self.unanswered.clone(),
            parked: self.parked.clone(),
        }
    }

    /// Starts the shards and returns their call counters.
    fn start_shards(
        &self,
        inputs: Vec<mpsc::Receiver<ToShard>>,
        channels: &TrunkChannels,
    ) -> Result<ShardCounts, NodeError> {
        let mut counts = ShardCounts::default();
        let capacity = Arc::new(CallCapacity::new(self.config().sip.capacity));
        // Subscribe first, so that no shard misses a version that is activated meanwhile.
        let config = self.active.subscribe();
        let active = Arc::clone(&config.borrow());
        let directory: Arc<dyn Directory> =
            Arc::new(StateDirectory { state: self.raft.state(), raft: self.raft.clone() });
        for (index, inputs) in inputs.into_iter().enumerate() {
            let seed = seed()?;
            let options = self.config().call_options(&active.shared);
            let engine = CallEngine::new(options, Arc::clone(&active.routing), seed)
                .with_registrar(
                    active.shared.registrar.clone(),
                    keys::nonce_key(&self.config().cluster.key),
                    Arc::clone(&directory),
                );
            let emergency = Arc::clone(&self.protection);
            let allowance = Arc::clone(&self.protection);
            let parts = shard::ShardParts {
                engine: engine
                    .with_emergency_rate(emergency)
                    .with_shared_capacity(Arc::clone(&capacity))
                    .with_allowance(allowance)
                    .with_certificates(Arc::new(PeerCertificates(self.ports.clone())))
                    .with_names(Arc::new(KnownNames(self.locator.clone()))),
                inputs,
                raft: self.raft.clone(),
                lease: self.raft.lease(),
                egress: self.egress(),
                clock: self.context.clock.clone(),
                protection: Arc::clone(&self.protection),
                watch: Pressure::shard(index),
                calls: Arc::new(AtomicUsize::new(0)),
                config: config.clone(),
                trunks: channels.view.clone(),
                trunk_calls: watch::Sender::default(),
                to_trunks: channels.sender.clone(),
                tap: TraceTap::new(&self.traces),
                lookups: PendingLookups::new(self.locator.clone()),
            };
            counts.calls.push(Arc::clone(&parts.calls));
            counts.trunk_calls.push(parts.trunk_calls.subscribe());
            self.context.tasks.spawn(shard::run(parts, self.halt.clone()));
        }
        Ok(counts)
    }

    /// Keeps the forwarder's peer list current.
    fn start_peers(&self, view: watch::Receiver<ClusterView>) {
        let (forwarder, leadership) = (self.forwarder.clone(), self.raft.leadership());
        let follow = peers::follow(forwarder, leadership, view, self.halt.clone());
        self.context.tasks.spawn(follow);
    }

    fn start_names(&self) {
        let (locator, looked_up) = (self.locator.clone(), Arc::clone(&self.names_looked_up));
        let follow = names::follow(locator, self.active.subscribe(), looked_up, self.halt.clone());
        self.context.tasks.spawn(follow);
    }

    /// Starts the trunk monitor.
    fn start_trunks(
        &self,
        channels: TrunkChannels,
        calls: Vec<watch::Receiver<BTreeMap<Name, u64>>>,
        gossip: Arc<Gossip>,
    ) -> Result<watch::Receiver<Arc<TrunksView>>, NodeError> {
        let config = self.config();
        let versions = self.active.subscribe();
        let active = Arc::clone(&versions.borrow());
        let options = active.shared.trunk_health.clone();
        let task = trunks::TrunkMonitor {
            me: config.node.id,
            pop: config.node.pop.clone(),
            trunks: Trunks::new(config.node.id, options, active.watched(), seed()?),
            inbox: channels.inbox,
            calls,
            publish: channels.publish,
            cluster: gossip.view(),
            gossip,
            state: self.raft.state(),
            lease: self.raft.lease(),
            egress: self.egress(),
            clock: self.context.clock.clone(),
            locator: self.locator.clone(),
            unresolved: BTreeSet::new(),
            config: versions,
        };
        self.context.tasks.spawn(trunks::run(task, self.halt.clone()));
        Ok(channels.view)
    }

    fn start_dispatcher(
        &self,
        sources: Sources,
        to_trunks: TrunkSender,
        deferred_rx: DeferredReceiver,
    ) {
        let sender_task =
            deferred_sends::run(deferred_rx, self.egress(), self.raft.clone(), self.halt.clone());
        self.context.tasks.spawn(sender_task);
        let dispatcher = Dispatcher {
            me: self.config().node.id,
            table: self.table.clone(),
            shards: self.shards.clone(),
            forwarder: self.forwarder.clone(),
            egress: self.egress(),
            protection: Arc::clone(&self.protection),
            to_trunks,
            config: self.active.subscribe(),
            backlog: BackpressureQueue::default(),
        };
        self.context.tasks.spawn(dispatcher::run(dispatcher, sources, self.halt.clone()));
    }

    fn start_protection(
        &self,
        ban_events: mpsc::Receiver<ban_sync::BanEvent>,
        broadcast: GossipBroadcast,
        incarnation: Incarnation,
    ) {
        let (tasks, halt) = (&self.context.tasks, self.halt);
        let protection = || Arc::clone(&self.protection);
        let reporter = RttReporter {
            me: self.config().node.id,
            raft: self.raft.clone(),
            broadcast: broadcast.clone(),
            timing: self.timing.clone(),
            tasks: tasks.clone(),
        };
        tasks.spawn(round_trips::run(reporter, halt.clone()));
        tasks.spawn(ban_sync::run(protection(), ban_events, broadcast, halt.clone()));
        tasks.spawn(overload::run(protection(), self.ports.clone(), halt.clone()));
        let (me, raft) = (self.config().node.id, self.raft.clone());
        let task = token_leases::LeaseRenewer { me, incarnation, protection: protection(), raft };
        tasks.spawn(token_leases::run(task, halt.clone()));
    }

    /// Installs the configuration, and starts the task that activates new versions.
    fn follow_config(&self, loader: ConfigLoader) {
        self.active.borrow().install(&self.protection, &self.ports, &self.tls_peers);
        let follower = ConfigFollower {
            tasks: self.context.tasks.clone(),
            state: self.raft.state(),
            changed: Arc::clone(&self.config_changed),
            active: self.active.clone(),
            protection: Arc::clone(&self.protection),
            ports: self.ports.clone(),
            tls_peers: Arc::clone(&self.tls_peers),
        };
        self.context.tasks.spawn(active_config::run(follower, loader, self.halt.clone()));
    }

    fn start_ownership(
        &self,
        announcement: NodeUp,
        applied: mpsc::Receiver<holdline_raft::AppliedEffect>,
        failed: mpsc::Sender<String>,
    ) -> watch::Receiver<OwnershipProgress> {
        let (publish, progress) = watch::channel(OwnershipProgress::default());
        let virtual_ips = VirtualIps::start(
            VirtualIpOptions { leftovers: self.all_addresses(), ..VirtualIpOptions::default() },
            mover(&self.config().sip.virtual_ip),
            self.ports.clone(),
            &self.context.tasks,
            self.halt.clone(),
        );
        let task = SlotReconciler {
            me: self.config().node.id,
            announcement,
            raft: self.raft.clone(),
            state: self.raft.state(),
            lease: self.raft.lease(),
            applied,
            table: self.table.clone(),
            shards: self.shards.clone(),
            virtual_ips,
            ports: self.ports.clone(),
            protection: Arc::clone(&self.protection),
            config: self.active.subscribe(),
            config_changed: Arc::clone(&self.config_changed),
            clock: self.context.clock.clone(),
            tasks: self.context.tasks.clone(),
            progress: publish,
            failed,
        };
        self.context.tasks.spawn(ownership::run(task, self.halt.clone()));
        progress
    }

    /// Returns the SIP addresses of all nodes, any of which this node may hold now or may have held
    /// before.
    fn all_addresses(&self) -> BTreeSet<IpAddr> {
        let sip = &self.config().sip;
        let ours = sip.listeners.iter().map(|it| it.addr).chain(sip.addresses.iter().copied());
        let nodes = self.raft.state().nodes().into_iter();
        let theirs = nodes.flat_map(|it| {
            let listeners = it.listeners.into_iter().map(|listener| listener.addr);
            listeners.chain(it.sip).collect::<Vec<_>>()
        });
        ours.chain(theirs).map(|addr| addr.ip()).collect()
    }

    fn start_formats(&self, data_dir: DataDir, failed: mpsc::Sender<String>) -> Arc<DataDir> {
        let data_dir = Arc::new(data_dir);
        let (state, shared_dir) = (self.raft.state(), Arc::clone(&data_dir));
        self.context.tasks.spawn(formats::follow(
            state,
            shared_dir,
            Arc::clone(&self.protection),
            failed,
            self.halt.clone(),
        ));
        data_dir
    }

    /// Starts the background controllers. Returns a channel that carries the reason why slot moves
    /// are rejected while this node leads.
    fn start_controllers(
        &self,
        view: &watch::Receiver<ClusterView>,
    ) -> watch::Receiver<Option<String>> {
        let (publish, rejected_moves) = watch::channel(None);
        self.start_names();
        self.start_leader(view.clone(), RejectedMoves::new(publish));
        self.start_cdr_maintenance();
        self.start_peers(view.clone());
        rejected_moves
    }

    fn start_leader(&self, view: watch::Receiver<ClusterView>, rejected_moves: RejectedMoves) {
        let cluster = &self.config().cluster;
        let leader_loop = LeaderLoop {
            me: self.config().node.id,
            slots: cluster.slots,
            owners: owners(cluster),
            auto_promote: cluster.auto_promote,
            leader_pops: cluster.leader_pops.clone(),
            config: Arc::new(self.config().clone()),
            plan: PlanOptions { failback_delay: cluster.failback_delay },
            raft: self.raft.clone(),
            state: self.raft.state(),
            view,
            clock: self.context.clock.clone(),
            tasks: self.context.tasks.clone(),
        };
        self.context.tasks.spawn(leader::run(leader_loop, rejected_moves, self.halt.clone()));
    }

    fn start_cdr_maintenance(&self) {
        let (clock, tasks) = (self.context.clock.clone(), self.context.tasks.clone());
        let (directory, halt) = (self.config().node.data_dir.clone(), self.halt.clone());
        self.context.tasks.spawn(async move { clock.persist(&directory, tasks, halt).await });
        let task = CdrMaintenance {
            raft: self.raft.clone(),
            state: self.raft.state(),
            clock: self.context.clock.clone(),
            tasks: self.context.tasks.clone(),
        };
        self.context.tasks.spawn(cdrs::run(task, self.halt.clone()));
    }
}

/// Starts the disk guard, if the machine has a disk.
fn guard_disk(
    space: Option<Space>,
    context: &NodeContext,
    protection: &Arc<Protection>,
    failed: mpsc::Sender<String>,
    halt: &CancellationToken,
) -> Option<watch::Receiver<DiskFill>> {
    let guard = disk::DiskGuard { space: space?, marks: context.config.storage.watermarks };
    Some(guard.start(Arc::clone(protection), failed, &context.tasks, halt.clone()))
}

/// Returns a CSPRNG seed from the operating system.
fn seed() -> Result<[u8; 32], NodeError> {
    let mut seed = [0; 32];
    getrandom::fill(&mut seed)?;
    Ok(seed)
}

fn protection(
    context: &NodeContext,
    active: &ActiveConfig,
) -> Result<(Arc<Protection>, mpsc::Receiver<ban_sync::BanEvent>), NodeError> {
    let config = &context.config;
    let (me, shards) = (config.node.id, config.sip.shards.get());
    let secrets = (keys::nonce_key(&config.cluster.key), getrandom::u64()?);
    let (clock, options) = (context.clock.clone(), active.shared.protection.clone());
    Ok(Protection::new(me, clock, options, shards, secrets))
}

fn shard_queues(count: usize) -> (Vec<mpsc::Sender<ToShard>>, Vec<mpsc::Receiver<ToShard>>) {
    (0..count).map(|_| mpsc::channel(SHARD_QUEUE)).unzip()
}

/// The capacity of a shard's input queue. Excess datagrams are dropped and counted, and the peer
/// retransmits them.
const SHARD_QUEUE: usize = 8_192;
