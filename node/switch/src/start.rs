//! Creates the components of the switch, connects them and starts their tasks.

mod handle;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use holdline_call::{CallCapacity, CallEngine, Directory, Input, MediaRelay};
use holdline_cluster::forward::Forwarder;
use holdline_cluster::gossip::Gossip;
use holdline_history::stats::rejected::RejectedCalls;
use holdline_history::traces::Traces;
use holdline_model::{Name, NodeUp};
use holdline_protect::Protection;
use holdline_protect::pressure::Pressure;
use holdline_recording::Recordings;
use holdline_routing::{Trunks, TrunksView};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::applications::Applications;
use holdline_runtime::names::KnownNames;
use holdline_runtime::pulse::Pulses;
use holdline_runtime::switch_handle::OwnershipProgress;
use holdline_runtime::table::SharedTable;
use holdline_runtime::{NodeRuntime, Replica};
use holdline_sip::digest::NonceKey;
use holdline_supervisor::{MediaHealth, MediaParts};
use holdline_transport::Ports;
use holdline_transport::dns::Locator;
use holdline_transport::virtual_ip::{AddressMover, VirtualIpOptions, VirtualIps};
use tokio::sync::{mpsc, watch};

use crate::backpressure::BackpressureQueue;
use crate::cut_off::RecentInvites;
use crate::deferred_sends::DeferredSends;
use crate::directory::StateDirectory;
use crate::dispatcher::{self, Dispatcher, Sources};
use crate::egress::Egress;
use crate::flows::FlowLookup;
use crate::isolated::{self, IsolatedCalls};
use crate::keepalives::KeepaliveSender;
use crate::logins::LoginCounter;
use crate::lookups::PendingLookups;
use crate::network::Network;
use crate::ownership::{self, ExclusiveAddresses, SlotReconciler};
use crate::parked_sends::ParkedSends;
use crate::push::PushSender;
use crate::registrations::{self, Registrant, ToRegistrations};
use crate::route_test::RouteTests;
use crate::shard::tap::TraceTap;
use crate::shard::{self, ShardParts, ToShard};
use crate::suspended_calls;
use crate::trunks::{self, TrunkChannels, TrunkMonitor, TrunkSender};
use crate::unanswered::UnansweredRequests;

/// The components that the switch is built on.
#[derive(Debug)]
pub struct SwitchParts {
    pub replica: Replica,
    pub forwarder: Forwarder,
    pub gossip: Arc<Gossip>,
    pub ports: Ports,
    pub locator: Locator,
    pub mover: Arc<dyn AddressMover>,
    pub config: watch::Receiver<Arc<ActiveConfig>>,
    /// The entry that announces this incarnation of the node.
    pub announcement: NodeUp,
    pub nonce_key: NonceKey,
    /// The switch publishes the slots here.
    pub table: SharedTable,
    pub pulses: Pulses,
    pub protection: Arc<Protection>,
    pub traces: Arc<Traces>,
    pub rejected: Arc<RejectedCalls>,
    pub applications: Arc<Applications>,
    /// The media relay. Without one, no call is relayed.
    pub relay: Option<MediaParts>,
    pub media: Arc<MediaHealth>,
    /// The addresses that carry media sessions.
    pub media_addresses: watch::Receiver<BTreeSet<IpAddr>>,
    /// A call that must be recorded is admitted only while this store works.
    pub recordings: Recordings,
}

/// A running switch.
#[derive(Debug)]
pub struct Switch {
    config: watch::Receiver<Arc<ActiveConfig>>,
    shards: Vec<mpsc::Sender<ToShard>>,
    protection: Arc<Protection>,
    progress: watch::Receiver<OwnershipProgress>,
    trunks: watch::Receiver<Arc<TrunksView>>,
    pulses: Pulses,
    push: Arc<PushSender>,
    rejected: Arc<RejectedCalls>,
    route_tests: RouteTests,
    to_registrations: mpsc::Sender<ToRegistrations>,
    to_isolated: mpsc::Sender<Input>,
    isolated_exit: isolated::Exit,
    replica: Replica,
    /// Whether this node has run in the cluster before.
    is_restart: bool,
    egress: Egress,
    to_trunks: TrunkSender,
    /// Each shard's number of active calls.
    calls: Vec<Arc<AtomicUsize>>,
    oldest_proposals: Vec<Arc<AtomicU64>>,
}

/// Each shard's number of calls per trunk.
type TrunkCalls = Vec<watch::Receiver<BTreeMap<Name, u64>>>;

impl Switch {
    /// Starts all tasks except the dispatcher, which [`Switch::receive`] starts.
    ///
    /// # Errors
    /// Fails if the operating system provides no random numbers.
    pub fn start(runtime: &NodeRuntime, parts: &SwitchParts) -> Result<Self, getrandom::Error> {
        let Replica { node, state, .. } = &parts.replica;
        let active = Arc::clone(&parts.config.borrow());
        let (shards, inputs): (Vec<_>, Vec<_>) =
            (0..runtime.config.sip.shards.get()).map(|_| mpsc::channel(SHARD_QUEUE)).unzip();
        let (publish_progress, progress) = watch::channel(OwnershipProgress::default());
        let channels = TrunkChannels::new();
        let (push, refreshes) = PushSender::new(parts.config.clone(), runtime.clock.clone());
        runtime.spawn(refreshes);
        let (to_registrations, responses) = mpsc::channel(registrations::QUEUE);
        let (to_isolated, isolated_inputs) = mpsc::channel(isolated::QUEUE);
        let switch = Self {
            config: parts.config.clone(),
            replica: parts.replica.clone(),
            is_restart: state.node(*node).is_some(),
            egress: start_egress(runtime, parts),
            calls: shards.iter().map(|_| Arc::default()).collect(),
            oldest_proposals: shards.iter().map(|_| Arc::new(AtomicU64::new(u64::MAX))).collect(),
            shards,
            protection: Arc::clone(&parts.protection),
            rejected: Arc::clone(&parts.rejected),
            route_tests: RouteTests {
                replica: parts.replica.clone(),
                trunks: channels.view.clone(),
                locator: parts.locator.clone(),
                slots: parts.table.clone(),
                ports: parts.ports.clone(),
                pop: runtime.config.node.pop.clone(),
            },
            pulses: parts.pulses.clone(),
            push,
            to_registrations,
            to_isolated,
            isolated_exit: isolated::Exit::default(),
            progress,
            trunks: channels.view.clone(),
            to_trunks: channels.sender.clone(),
        };
        let trunk_calls = switch.start_shards(runtime, parts, &active, inputs, isolated_inputs)?;
        switch.start_trunk_monitor(runtime, parts, &active, channels, trunk_calls)?;
        switch.start_registrations(runtime, &parts.locator, responses)?;
        switch.start_reconciler(runtime, parts, publish_progress);
        runtime.spawn(suspended_calls::run(*node, state.clone(), switch.shards.clone()));
        Ok(switch)
    }

    /// Starts the dispatcher, which reads messages from `sources`.
    pub fn receive(&self, runtime: &NodeRuntime, sources: Sources) {
        let dispatcher = Dispatcher {
            me: runtime.config.node.id,
            table: self.egress.table.clone(),
            shards: self.shards.clone(),
            forwarder: self.egress.forwarder.clone(),
            egress: self.egress.clone(),
            protection: Arc::clone(&self.protection),
            to_trunks: self.to_trunks.clone(),
            to_registrations: self.to_registrations.clone(),
            config: self.config.clone(),
            backlog: BackpressureQueue::default(),
            pulse: self.pulses.add("the dispatcher"),
            raft: self.replica.raft.clone(),
            lease: self.replica.raft.lease(),
            rejected: Arc::clone(&self.rejected),
            invites: RecentInvites::new(self.egress.uptime(), self.is_restart).into(),
            isolated: isolated::Entrance::new(self.to_isolated.clone()),
        };
        let dispatching = dispatcher::run(dispatcher, sources, runtime.halt.clone());
        runtime.tasks.spawn(holdline_metrics::DISPATCHER_CPU.measure(dispatching));
    }

    fn start_shards(
        &self,
        runtime: &NodeRuntime,
        parts: &SwitchParts,
        active: &ActiveConfig,
        inputs: Vec<mpsc::Receiver<ToShard>>,
        isolated_inputs: mpsc::Receiver<Input>,
    ) -> Result<TrunkCalls, getrandom::Error> {
        let raft = &parts.replica.raft;
        let capacity = Arc::new(CallCapacity::new(runtime.config.sip.capacity));
        let logins = Arc::new(LoginCounter::new(raft.state()));
        runtime.spawn(Arc::clone(&logins).run(parts.replica.clone()));
        let directory: Arc<dyn Directory> = Arc::new(StateDirectory {
            state: raft.state(),
            raft: raft.clone(),
            logins: Some(logins),
        });
        let new_engine = || -> Result<CallEngine, getrandom::Error> {
            let options = runtime.config.call_options(&active.shared);
            let registrar = active.shared.registrar.clone();
            Ok(CallEngine::new(options, Arc::clone(&active.routing), seed()?)
                .with_registrar(registrar, parts.nonce_key.clone(), Arc::clone(&directory))
                .with_emergency_rate(self.protection.clone())
                .with_allowance(self.protection.clone())
                .with_certificates(Arc::new(Network(parts.ports.clone())))
                .with_names(Arc::new(KnownNames(parts.locator.clone()))))
        };
        self.start_isolated(runtime, new_engine()?, isolated_inputs);
        let mut trunk_calls = TrunkCalls::new();
        let gauges = self.calls.iter().zip(&self.oldest_proposals);
        for (index, (inputs, (calls, oldest_proposal))) in
            inputs.into_iter().zip(gauges).enumerate()
        {
            let mut engine = new_engine()?
                .with_shared_capacity(Arc::clone(&capacity))
                .with_quotas(Arc::clone(&self.protection.quotas));
            engine.set_stir(active.stir.clone());
            if let Some(media) = &parts.relay {
                engine.set_media(MediaRelay {
                    keys: Arc::clone(&media.keys),
                    ports: media.ports.clone(),
                });
            }
            let shard = ShardParts {
                engine,
                inputs,
                replica: parts.replica.clone(),
                lease: raft.lease(),
                egress: self.egress.clone(),
                clock: runtime.clock.clone(),
                protection: Arc::clone(&self.protection),
                watch: Pressure::shard(index),
                pulse: self.pulses.add("a shard"),
                calls: Arc::clone(calls),
                oldest_proposal: Arc::clone(oldest_proposal),
                config: self.config.clone(),
                trunks: self.trunks.clone(),
                trunk_calls: watch::Sender::default(),
                to_trunks: self.to_trunks.clone(),
                push: Arc::clone(&self.push),
                applications: Arc::clone(&parts.applications),
                rejected: Arc::clone(&self.rejected),
                media: Arc::clone(&parts.media),
                tap: TraceTap::new(&parts.traces, raft.state(), Arc::clone(&self.config.borrow())),
                lookups: PendingLookups::new(
                    parts.locator.clone(),
                    self.config.clone(),
                    runtime.clock.clone(),
                ),
            };
            trunk_calls.push(shard.trunk_calls.subscribe());
            runtime.tasks.spawn(shard::run(shard, runtime.halt.clone()));
        }
        Ok(trunk_calls)
    }

    fn start_isolated(
        &self,
        runtime: &NodeRuntime,
        engine: CallEngine,
        inputs: mpsc::Receiver<Input>,
    ) {
        let (cdrs, ended) = mpsc::channel(isolated::QUEUE);
        let clock = runtime.clock.clone();
        let calls =
            IsolatedCalls::new(engine, self.egress.clone(), self.replica.raft.clone(), clock, cdrs);
        let isolated::Exit { requested, done } = self.isolated_exit.clone();
        runtime.spawn(calls.run(inputs, requested));
        let committing = isolated::commit_cdrs(self.replica.clone(), ended);
        runtime.spawn(async move {
            committing.await;
            done.cancel();
        });
    }

    fn start_trunk_monitor(
        &self,
        runtime: &NodeRuntime,
        parts: &SwitchParts,
        active: &ActiveConfig,
        channels: TrunkChannels,
        calls: TrunkCalls,
    ) -> Result<(), getrandom::Error> {
        let me = runtime.config.node.id;
        let monitor = TrunkMonitor {
            me,
            pop: runtime.config.node.pop.clone(),
            trunks: Trunks::new(me, active.shared.trunk_health.clone(), active.watched(), seed()?),
            inbox: channels.inbox,
            calls,
            publish: channels.publish,
            cluster: parts.gossip.view(),
            gossip: Arc::clone(&parts.gossip),
            state: parts.replica.state.clone(),
            lease: parts.replica.raft.lease(),
            egress: self.egress.clone(),
            clock: runtime.clock.clone(),
            locator: parts.locator.clone(),
            named: BTreeMap::new(),
            unresolved: BTreeSet::new(),
            carriers: TrunksView::default(),
            excess_probes: 0,
            config: self.config.clone(),
        };
        runtime.tasks.spawn(trunks::run(monitor, runtime.halt.clone()));
        Ok(())
    }

    /// Starts the tasks that keep registrations alive: ours with carriers, and those of devices.
    fn start_registrations(
        &self,
        runtime: &NodeRuntime,
        locator: &Locator,
        responses: mpsc::Receiver<ToRegistrations>,
    ) -> Result<(), getrandom::Error> {
        let parts = || (self.replica.clone(), self.egress.clone(), self.config.clone());
        let (replica, egress, config) = parts();
        let names = KnownNames(locator.clone());
        runtime.spawn(Registrant { replica, egress, names, config }.run(responses, seed()?));
        let (replica, egress, config) = parts();
        let push = Arc::clone(&self.push);
        runtime.spawn(KeepaliveSender { replica, egress, config, push }.run());
        Ok(())
    }

    fn start_reconciler(
        &self,
        runtime: &NodeRuntime,
        parts: &SwitchParts,
        progress: watch::Sender<OwnershipProgress>,
    ) {
        let me = runtime.config.node.id;
        let exclusive = ExclusiveAddresses {
            me,
            configured: parts.announcement.sip.clone(),
            lease: parts.replica.raft.lease(),
            table: self.egress.table.clone(),
            progress: progress.subscribe(),
        };
        let is_exclusive = {
            let (exclusive, clock) = (exclusive.clone(), runtime.clock.clone());
            move |ip| exclusive.contains(ip, clock.monotonic())
        };
        let virtual_ips = VirtualIps::start(
            VirtualIpOptions { leftovers: all_addresses(parts), ..VirtualIpOptions::default() },
            Arc::clone(&parts.mover),
            Box::new(is_exclusive),
            parts.ports.clone(),
            &runtime.tasks,
            runtime.halt.clone(),
        );
        let reconciler = SlotReconciler {
            me,
            announcement: parts.announcement.clone(),
            replica: parts.replica.clone(),
            lease: parts.replica.raft.lease(),
            table: self.egress.table.clone(),
            forwarder: parts.forwarder.clone(),
            shards: self.shards.clone(),
            virtual_ips,
            exclusive,
            media_addresses: parts.media_addresses.clone(),
            recordings: parts.recordings.clone(),
            media: Arc::clone(&parts.media),
            cluster: parts.gossip.view(),
            overlap: runtime.config.sip.virtual_ip.overlap(),
            ports: parts.ports.clone(),
            config: self.config.clone(),
            progress,
            failed: runtime.failed.clone(),
            pulse: self.pulses.add("the slot reconciler"),
        };
        runtime.tasks.spawn(ownership::run(reconciler, runtime.halt.clone()));
    }
}

fn start_egress(runtime: &NodeRuntime, parts: &SwitchParts) -> Egress {
    let egress = Egress {
        me: runtime.config.node.id,
        ports: parts.ports.clone(),
        forwarder: parts.forwarder.clone(),
        table: parts.table.clone(),
        flows: FlowLookup { state: parts.replica.state.clone(), clock: runtime.clock.clone() },
        config: parts.config.clone(),
        names: KnownNames(parts.locator.clone()),
        deferred: DeferredSends::default(),
        unanswered: UnansweredRequests::default(),
        parked: ParkedSends::default(),
    };
    runtime.spawn(egress.clone().run_deferred(parts.replica.clone()));
    egress
}

/// Returns the SIP addresses whose scope includes this node, any of which it may hold now or may have
/// held before.
fn all_addresses(parts: &SwitchParts) -> BTreeSet<IpAddr> {
    let me = &parts.announcement;
    let ours = (me.listeners.clone(), me.sip.clone());
    let mut nodes = parts.replica.state.nodes();
    nodes.retain(|node| node.address_scope.includes(node.node, &node.pop, me.node, &me.pop));
    let theirs = nodes.into_iter().map(|node| (node.listeners, node.sip));
    let addresses = theirs.chain([ours]).flat_map(|(listeners, sip)| {
        listeners.into_iter().map(|listener| listener.addr).chain(sip)
    });
    addresses.map(|address| address.ip()).collect()
}

/// Returns a CSPRNG seed from the operating system.
fn seed() -> Result<[u8; 32], getrandom::Error> {
    let mut seed = [0; 32];
    getrandom::fill(&mut seed)?;
    Ok(seed)
}

/// The capacity of a shard's input queue. Excess datagrams are dropped and counted, and the peer
/// retransmits them.
const SHARD_QUEUE: usize = 8_192;
