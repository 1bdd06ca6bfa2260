//! Makes the parts of a node, in order, and starts their tasks.

mod api;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use holdline_call::{CallEngine, CallRoom, Directory};
use holdline_cluster::forward::{self, Forwarder};
use holdline_cluster::gossip::{ClusterView, Gossip, GossipBroadcast};
use holdline_cluster::ownership::PlanOptions;
use holdline_config::Config;
use holdline_model::{Incarnation, Name, NodeId, NodeUp};
use holdline_raft::{RaftHandle, RaftNode};
use holdline_routing::{Trunks, TrunksView};
use holdline_storage::{DataDir, Space};
use holdline_transport::dns::Locator;
use holdline_transport::virtual_ip::{VirtualIps, VirtualIpOptions};
use holdline_transport::{Ports, Tls};
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::key_exchange::KeyExchange;
use super::links::{self, PeerLinks};
use super::locator::locator;
use super::machine::Machine;
use super::options::{GROUP, announcement, forward_options, mover, owners, raft_options};
use super::raft_timing::RaftTiming;
use super::round_trips::RttReporter;
use super::tls::{ports, tls, tls_peers};
use super::{NodeError, gossip, keys, peers, round_trips};
use crate::active_config::{self, ActiveConfig, ConfigFollower};
use crate::admin_backend::peer_service::PeerService;
use crate::clock::Clock;
use crate::controller::cdrs::{self, CdrKeeper};
use crate::controller::formats;
use crate::controller::leader::{self, LeaderLoop};
use crate::controller::refused_moves::RefusedMoves;
use crate::diagnostics::Diagnostics;
use crate::stats::StatsService;
use crate::node_runner::NodeContext;
use crate::protect::disk::{self, DiskFill};
use crate::protect::pressure::Pressure;
use crate::protect::{Protection, ban_sync, pace, token_leases};
use crate::switch::SharedTable;
use crate::switch::backpressure::BackpressureQueue;
use crate::switch::deferred_sends::{self, DeferredSends, PutBy};
use crate::switch::directory::StateDirectory;
use crate::switch::dispatcher::{self, Dispatcher, Sources};
use crate::switch::egress::Egress;
use crate::switch::flows::FlowLookup;
use crate::switch::lookups::PendingLookups;
use crate::switch::names::{self, KnownNames};
use crate::switch::ownership::{self, OwnershipProgress, SlotReconciler};
use crate::switch::resting_sends::RestingSends;
use crate::switch::shard::{self, ToShard};
use crate::switch::tls_peers::{ShownCertificates, TlsPeers};
use crate::switch::trunks::{self, TellTrunks, TrunkChannels};
use crate::switch::unanswered::UnansweredRequests;
use crate::traces::{Traces, tap::TraceTap};
use crate::trust::Revocations;

/// A running node.
#[derive(Debug)]
pub(super) struct RunningNode {
    pub(super) me: NodeId,
    pub(super) raft: RaftHandle,
    pub(super) book: Revocations,
    pub(super) clock: Clock,
    pub(super) progress: watch::Receiver<OwnershipProgress>,
    pub(super) stopping: watch::Sender<bool>,
    pub(super) failed: mpsc::Receiver<String>,
    pub(super) egress: Egress,
}

/// How this node stands in the cluster when it starts.
#[derive(Debug)]
pub(super) struct JoinState {
    /// Other nodes that may be asked, besides the members.
    pub(super) seeds: Vec<SocketAddr>,
    /// The cluster has let it in a moment ago.
    pub(super) is_new: bool,
    /// How far voters are to be apart for its times.
    pub(super) fit: RaftTiming,
}

/// What the tasks share.
struct NodeShared<'a> {
    context: &'a NodeContext,
    halt: &'a CancellationToken,
    raft: RaftHandle,
    table: SharedTable,
    forwarder: Forwarder,
    ports: Ports,
    again: DeferredSends,
    unanswered: UnansweredRequests,
    resting: RestingSends,
    shards: Vec<mpsc::Sender<ToShard>>,
    protection: Arc<Protection>,
    locator: Locator,
    traces: Arc<Traces>,
    stats: Arc<StatsService>,
    tls_peers: Arc<TlsPeers>,
    /// Ours.
    tls: Tls,
    peer_certificate: Option<(std::path::PathBuf, Tls)>,
    active: watch::Sender<Arc<ActiveConfig>>,
    config_changed: Arc<Notify>,
    /// How full the disk is, if that is watched.
    fill: Option<watch::Receiver<DiskFill>>,
    fit: RaftTiming,
    keys: KeyExchange,
}

/// Where the shards count their calls.
#[derive(Default)]
struct ShardCounts {
    calls: Vec<Arc<AtomicUsize>>,
    trunk_calls: Vec<watch::Receiver<BTreeMap<Name, u64>>>,
}

/// What the API shows of what changes.
struct ApiViews {
    progress: watch::Receiver<OwnershipProgress>,
    stopping: watch::Receiver<bool>,
    refused: watch::Receiver<Option<String>>,
    view: watch::Receiver<ClusterView>,
    trunk_view: watch::Receiver<Arc<TrunksView>>,
    broadcast: GossipBroadcast,
}

impl RunningNode {
    /// Makes and starts everything. What was started ends when `halt` is cancelled.
    pub(super) async fn start<M: Machine>(
        machine: &M,
        context: &NodeContext,
        place: JoinState,
        halt: &CancellationToken,
    ) -> Result<Self, NodeError> {
        let config = &context.config;
        let incoming = machine.listen(config.cluster.rpc).await?;
        machine.check_sip(config)?;
        let (data_dir, storage) = machine.open_storage(config, GROUP, &context.tasks)?;
        let links = PeerLinks::new(machine, config)?;
        let raft = raft_options(context, &place, &data_dir, links.connect.clone())?;
        let node = RaftNode::start(raft, storage, context.tasks.clone(), halt.clone()).await?;
        let options = forward_options(config, links.connect.clone(), node.handle.state())?;
        let forwarder = Forwarder::new(options.clone(), context.tasks.clone(), halt.clone());
        let keys = KeyExchange::start(context, &links, &node.handle, &forwarder, halt);
        let (sockets, datagrams) = machine.sockets(context.tasks.clone(), halt.clone());
        let active = ActiveConfig::at_start(config, &node.handle.state())?;
        let tls = tls(config, &context.tasks, halt)?;
        let tls_peers = tls_peers(config, &active.borrow(), &context.tasks, halt)?;
        let (ports, streams) = ports(machine, context, sockets, tls.clone(), halt);
        let locator = locator(machine, context, halt, &active.borrow())?;
        let (shards, inputs) = shard_queues(config.sip.shards.get());
        let (again, put_by) = DeferredSends::new();
        let (protection, news) = protection(context, &active.borrow(), &ports)?;
        let fill = guard_disk(machine.space(&data_dir), context, &protection, halt);
        let shared = NodeShared {
            context,
            halt,
            raft: node.handle.clone(),
            table: SharedTable::default(),
            traces: Traces::start(context, node.handle.state(), &active, fill.clone(), halt),
            stats: StatsService::start(context, node.handle.state(), halt),
            forwarder,
            ports,
            again,
            unanswered: UnansweredRequests::default(),
            resting: RestingSends::default(),
            shards,
            protection,
            locator,
            tls_peers,
            tls,
            peer_certificate: links.certificate(),
            active,
            config_changed: Arc::default(),
            fill,
            fit: place.fit,
            keys,
        };
        let (tasks, peer_service) = (context.tasks.clone(), shared.peer_service());
        let (service, from_nodes) =
            forward::service(&options, Arc::new(peer_service.clone()), tasks, halt.clone());
        let (routes, state) = (node.routes.add_service(service), shared.raft.state());
        links::serve::<M>(links.trust, incoming, routes, state, context, halt);
        let (wires, announcement) = (TrunkChannels::new(), announcement(config)?);
        let ShardCounts { calls, trunk_calls } = shared.start_shards(inputs, &wires)?;
        let refused = shared.ports.sockets().undelivered();
        let sources = Sources { sockets: datagrams, refused, streams, nodes: from_nodes };
        shared.start_dispatcher(sources, wires.tell.clone(), put_by);
        let gossip = shared.start_gossip(machine, &announcement, calls).await?;
        let (view, broadcast) = (gossip.view(), gossip.broadcast());
        shared.start_protection(news, broadcast.clone(), announcement.incarnation);
        let trunk_view = shared.start_trunks(wires, trunk_calls, gossip)?;
        let ((fail, failed), (stop, stopping)) = (mpsc::channel(1), watch::channel(false));
        let data_dir = shared.start_formats(data_dir, fail.clone());
        let progress = shared.start_ownership(announcement, node.applied, fail.clone());
        let refused = shared.start_duties(&view);
        let seen = ApiViews { progress, stopping, refused, view, trunk_view, broadcast };
        let (progress, egress) = (seen.progress.clone(), shared.egress());
        shared.start_api(machine, shared.api(peer_service, data_dir, seen)?, fail).await?;
        let KeyExchange { me, raft, book, clock, .. } = shared.keys;
        Ok(Self { me, raft, book, clock, progress, stopping: stop, failed, egress })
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
            again: self.again.clone(),
            unanswered: self.unanswered.clone(),
            resting: self.resting.clone(),
        }
    }

    /// Starts the shards; for each, where it counts its calls.
    fn start_shards(
        &self,
        inputs: Vec<mpsc::Receiver<ToShard>>,
        wires: &TrunkChannels,
    ) -> Result<ShardCounts, NodeError> {
        let mut counts = ShardCounts::default();
        let room = Arc::new(CallRoom::new(self.config().sip.capacity));
        let active = Arc::clone(&self.active.borrow());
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
                    .with_emergency(emergency)
                    .with_room(Arc::clone(&room))
                    .with_allowance(allowance)
                    .with_certificates(Arc::new(ShownCertificates(self.ports.clone())))
                    .with_names(Arc::new(KnownNames(self.locator.clone()))),
                inputs,
                raft: self.raft.clone(),
                lease: self.raft.lease(),
                egress: self.egress(),
                clock: self.context.clock.clone(),
                protection: Arc::clone(&self.protection),
                watch: Pressure::shard(index),
                calls: Arc::new(AtomicUsize::new(0)),
                config: self.active.subscribe(),
                trunks: wires.view.clone(),
                trunk_calls: watch::Sender::default(),
                tell_trunks: wires.tell.clone(),
                tap: TraceTap::new(&self.traces),
                lookups: PendingLookups::new(self.locator.clone()),
            };
            counts.calls.push(Arc::clone(&parts.calls));
            counts.trunk_calls.push(parts.trunk_calls.subscribe());
            self.context.tasks.spawn(shard::run(parts, self.halt.clone()));
        }
        Ok(counts)
    }

    /// Tells the forwarder who the others are.
    fn start_peers(&self, view: watch::Receiver<ClusterView>) {
        let (forwarder, leadership) = (self.forwarder.clone(), self.raft.leadership());
        let follow = peers::follow(forwarder, leadership, view, self.halt.clone());
        self.context.tasks.spawn(follow);
    }

    fn start_names(&self) {
        let follow =
            names::follow(self.locator.clone(), self.active.subscribe(), self.halt.clone());
        self.context.tasks.spawn(follow);
    }

    /// Starts the keeper of the trunks.
    fn start_trunks(
        &self,
        wires: TrunkChannels,
        calls: Vec<watch::Receiver<BTreeMap<Name, u64>>>,
        gossip: Arc<Gossip>,
    ) -> Result<watch::Receiver<Arc<TrunksView>>, NodeError> {
        let config = self.config();
        let active = Arc::clone(&self.active.borrow());
        let options = active.shared.trunk_health.clone();
        let keeper = trunks::TrunkKeeper {
            me: config.node.id,
            pop: config.node.pop.clone(),
            trunks: Trunks::new(config.node.id, options, active.watched(), seed()?),
            told: wires.told,
            calls,
            publish: wires.publish,
            cluster: gossip.view(),
            gossip,
            state: self.raft.state(),
            lease: self.raft.lease(),
            egress: self.egress(),
            clock: self.context.clock.clone(),
            locator: self.locator.clone(),
            config: self.active.subscribe(),
        };
        self.context.tasks.spawn(trunks::run(keeper, self.halt.clone()));
        Ok(wires.view)
    }

    fn start_dispatcher(&self, sources: Sources, tell_trunks: TellTrunks, put_by: PutBy) {
        let looks =
            deferred_sends::run(put_by, self.egress(), self.raft.clone(), self.halt.clone());
        self.context.tasks.spawn(looks);
        let dispatcher = Dispatcher {
            me: self.config().node.id,
            table: self.table.clone(),
            shards: self.shards.clone(),
            forwarder: self.forwarder.clone(),
            egress: self.egress(),
            protection: Arc::clone(&self.protection),
            tell_trunks,
            config: self.active.subscribe(),
            held: BackpressureQueue::default(),
        };
        self.context.tasks.spawn(dispatcher::run(dispatcher, sources, self.halt.clone()));
    }

    fn start_protection(
        &self,
        news: mpsc::Receiver<ban_sync::BanNews>,
        broadcast: GossipBroadcast,
        incarnation: Incarnation,
    ) {
        let (tasks, halt) = (&self.context.tasks, self.halt);
        let protection = || Arc::clone(&self.protection);
        let teller = RttReporter {
            me: self.config().node.id,
            raft: self.raft.clone(),
            broadcast: broadcast.clone(),
            fit: self.fit.clone(),
            tasks: tasks.clone(),
        };
        tasks.spawn(round_trips::tell(teller, halt.clone()));
        tasks.spawn(ban_sync::run(protection(), news, broadcast, halt.clone()));
        tasks.spawn(pace::run(protection(), self.ports.clone(), halt.clone()));
        let (me, raft) = (self.config().node.id, self.raft.clone());
        let keeper = token_leases::LeaseKeeper { me, incarnation, protection: protection(), raft };
        tasks.spawn(token_leases::run(keeper, halt.clone()));
    }

    /// Puts new versions of the configuration in force.
    fn follow_config(&self) {
        let follower = ConfigFollower {
            config: Arc::new(self.config().clone()),
            tasks: self.context.tasks.clone(),
            state: self.raft.state(),
            changed: Arc::clone(&self.config_changed),
            active: self.active.clone(),
            protection: Arc::clone(&self.protection),
            ports: self.ports.clone(),
            tls_peers: Arc::clone(&self.tls_peers),
        };
        self.context.tasks.spawn(active_config::run(follower, self.halt.clone()));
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
        let keeper = SlotReconciler {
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
            config_changed: Arc::clone(&self.config_changed),
            clock: self.context.clock.clone(),
            tasks: self.context.tasks.clone(),
            progress: publish,
            failed,
        };
        self.context.tasks.spawn(ownership::run(keeper, self.halt.clone()));
        progress
    }

    /// Every address that this node may ever hold, or may have held: those of all nodes.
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
        let (state, noting) = (self.raft.state(), Arc::clone(&data_dir));
        self.context.tasks.spawn(formats::follow(
            state,
            noting,
            Arc::clone(&self.protection),
            failed,
            self.halt.clone(),
        ));
        data_dir
    }

    /// Starts what the node does by itself. Why moves of slots are refused while it leads.
    fn start_duties(
        &self,
        view: &watch::Receiver<ClusterView>,
    ) -> watch::Receiver<Option<String>> {
        let (tell, refused) = watch::channel(None);
        self.follow_config();
        self.start_names();
        self.start_leader(view.clone(), RefusedMoves::new(tell));
        self.start_cdr_keeper();
        self.start_peers(view.clone());
        refused
    }

    fn start_leader(&self, view: watch::Receiver<ClusterView>, refused: RefusedMoves) {
        let cluster = &self.config().cluster;
        let duties = LeaderLoop {
            me: self.config().node.id,
            cluster: cluster.id(),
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
        self.context.tasks.spawn(leader::run(duties, refused, self.halt.clone()));
    }

    fn start_cdr_keeper(&self) {
        let (clock, tasks) = (self.context.clock.clone(), self.context.tasks.clone());
        let (folder, halt) = (self.config().node.data_dir.clone(), self.halt.clone());
        self.context.tasks.spawn(async move { clock.keep(&folder, tasks, halt).await });
        let keeper = CdrKeeper {
            raft: self.raft.clone(),
            state: self.raft.state(),
            clock: self.context.clock.clone(),
            tasks: self.context.tasks.clone(),
        };
        self.context.tasks.spawn(cdrs::run(keeper, self.halt.clone()));
    }
}

/// Guards against a full disk, if there is one.
fn guard_disk(
    space: Option<Space>,
    context: &NodeContext,
    protection: &Arc<Protection>,
    halt: &CancellationToken,
) -> Option<watch::Receiver<DiskFill>> {
    let guard = disk::DiskGuard { space: space?, marks: context.config.storage.watermarks };
    Some(guard.start(Arc::clone(protection), &context.tasks, halt.clone()))
}

/// What nobody may guess is made of.
fn seed() -> Result<[u8; 32], NodeError> {
    let mut seed = [0; 32];
    getrandom::fill(&mut seed)?;
    Ok(seed)
}

fn protection(
    context: &NodeContext,
    active: &ActiveConfig,
    ports: &Ports,
) -> Result<(Arc<Protection>, mpsc::Receiver<ban_sync::BanNews>), NodeError> {
    let config = &context.config;
    let (me, shards) = (config.node.id, config.sip.shards.get());
    let secrets = (keys::nonce_key(&config.cluster.key), getrandom::u64()?);
    let (clock, options) = (context.clock.clone(), active.shared.protection.clone());
    let (protection, news) = Protection::new(me, clock, options, shards, secrets);
    active.protect(&protection, ports);
    Ok((protection, news))
}

fn shard_queues(count: usize) -> (Vec<mpsc::Sender<ToShard>>, Vec<mpsc::Receiver<ToShard>>) {
    (0..count).map(|_| mpsc::channel(SHARD_QUEUE)).unzip()
}

/// Inputs that may wait for a shard; more are dropped and counted, and the peer sends them again.
const SHARD_QUEUE: usize = 8_192;
