//! Creates the components of the switch, connects them and starts their tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use holdline_call::{CallCapacity, CallEngine, Directory, Input, MediaRelay};
use holdline_cluster::forward::Forwarder;
use holdline_cluster::gossip::Gossip;
use holdline_history::stats::StatsService;
use holdline_history::stats::rejected::RejectedCalls;
use holdline_history::traces::Traces;
use holdline_model::{Millis, Name, NodeUp};
use holdline_protect::disk::{DiskFill, DiskGuard};
use holdline_protect::pressure::Pressure;
use holdline_protect::token_leases::{self, LeaseRenewer};
use holdline_protect::{Protection, ban_sync, overload};
use holdline_recording::{Recordings, RecordingsParts};
use holdline_routing::{Trunks, TrunksView};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::applications::{Applications, SimulatedApplication};
use holdline_runtime::auth_tokens::AuthTokens;
use holdline_runtime::names::{self, KnownNames};
use holdline_runtime::pulse::Pulses;
use holdline_runtime::table::SharedTable;
use holdline_runtime::{NodeRuntime, Replica};
use holdline_sip::digest::NonceKey;
use holdline_storage::Space;
use holdline_supervisor::{MediaHealth, MediaParts, Recorder, TrunkAddresses};
use holdline_transport::dns::Locator;
use holdline_transport::virtual_ip::{AddressMover, VirtualIpOptions, VirtualIps};
use holdline_transport::{Ports, Streams};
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
use crate::ownership::{self, ExclusiveAddresses, OwnershipProgress, SlotReconciler};
use crate::parked_sends::ParkedSends;
use crate::push::PushSender;
use crate::registrations::{self, Registrant, ToRegistrations};
use crate::shard::tap::TraceTap;
use crate::shard::{self, ShardParts, ToShard};
use crate::trunks::{self, TrunkChannels, TrunkMonitor, TrunkSender};
use crate::unanswered::{self, UnansweredRequests};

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
    /// The data disk, or `None` if it cannot fill up.
    pub disk: Option<Space>,
    /// The media relay. Without one, no call is relayed.
    pub media: Option<MediaParts>,
    /// Where this node stores recordings unless a bucket is configured.
    pub recordings: Arc<dyn holdline_recording::Directory>,
    /// Set only in the simulation.
    pub application: Option<Arc<dyn SimulatedApplication>>,
}

/// A running switch. Clones are handles to the same one.
#[derive(Clone, Debug)]
pub struct Switch {
    pub config: watch::Receiver<Arc<ActiveConfig>>,
    pub shards: Vec<mpsc::Sender<ToShard>>,
    pub protection: Arc<Protection>,
    pub traces: Arc<Traces>,
    pub stats: Arc<StatsService>,
    pub locator: Locator,
    /// Set once the host names of the trunks have been looked up.
    pub names_looked_up: Arc<AtomicBool>,
    /// The disk fill level, if it is monitored.
    pub fill: Option<watch::Receiver<DiskFill>>,
    pub progress: watch::Receiver<OwnershipProgress>,
    pub trunks: watch::Receiver<Arc<TrunksView>>,
    pub pulses: Pulses,
    pub push: Arc<PushSender>,
    pub applications: Arc<Applications>,
    pub media: Arc<MediaHealth>,
    /// `None` on a node without a relay.
    pub relay: Option<Arc<dyn holdline_supervisor::Relay>>,
    pub auth_tokens: AuthTokens,
    pub recordings: Recordings,
    recorder: Arc<Recorder>,
    rejected: Arc<RejectedCalls>,
    to_registrations: mpsc::Sender<ToRegistrations>,
    to_isolated: mpsc::Sender<Input>,
    isolated_exit: isolated::Exit,
    replica: Replica,
    node: holdline_model::NodeId,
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
    /// Returns the virtual IPs that count as lost because this node fails to acquire them.
    #[must_use]
    pub fn unacquired(&self) -> Vec<std::net::SocketAddr> {
        let table = self.table().load();
        table.unacquired().intersection(&table.addresses_of(self.node)).copied().collect()
    }

    /// Starts all tasks except the dispatcher, which [`Switch::receive`] starts.
    ///
    /// # Errors
    /// Fails if the operating system provides no random numbers.
    pub fn start(runtime: &NodeRuntime, parts: &SwitchParts) -> Result<Self, getrandom::Error> {
        let NodeRuntime { tasks, halt, .. } = runtime;
        let active = Arc::clone(&parts.config.borrow());
        let protection = start_protection(runtime, parts, &active)?;
        let fill = parts.disk.clone().map(|space| {
            let guard = DiskGuard { space, marks: runtime.config.storage.watermarks };
            guard.start(Arc::clone(&protection), runtime.failed.clone(), tasks, halt.clone())
        });
        let (shards, inputs): (Vec<_>, Vec<_>) =
            (0..runtime.config.sip.shards.get()).map(|_| mpsc::channel(SHARD_QUEUE)).unzip();
        let (publish_progress, progress) = watch::channel(OwnershipProgress::default());
        let channels = TrunkChannels::new();
        let (push, refreshes) = PushSender::new(parts.config.clone(), runtime.clock.clone());
        runtime.spawn(refreshes);
        let (to_registrations, responses) = mpsc::channel(registrations::QUEUE);
        let (to_isolated, isolated_inputs) = mpsc::channel(isolated::QUEUE);
        let auth_tokens = AuthTokens::new(runtime, parts.replica.clone());
        let applications = Applications::new(
            parts.config.clone(),
            runtime.clock.clone(),
            auth_tokens.clone(),
            parts.application.clone(),
            runtime.config.speech.transcription.is_some(),
        );
        let (recordings, recorder) = start_recordings(runtime, parts);
        let switch = Self {
            config: parts.config.clone(),
            replica: parts.replica.clone(),
            node: runtime.config.node.id,
            is_restart: parts.replica.state.node(runtime.config.node.id).is_some(),
            egress: start_egress(runtime, parts),
            calls: shards.iter().map(|_| Arc::default()).collect(),
            oldest_proposals: shards.iter().map(|_| Arc::new(AtomicU64::new(u64::MAX))).collect(),
            shards,
            protection,
            traces: Traces::start(
                runtime,
                parts.replica.state.clone(),
                parts.config.clone(),
                fill.clone(),
            ),
            stats: StatsService::start(runtime, parts.replica.state.clone(), parts.config.clone()),
            rejected: RejectedCalls::start(
                runtime,
                parts.replica.clone(),
                &parts.announcement,
                parts.config.clone(),
            ),
            locator: parts.locator.clone(),
            names_looked_up: Arc::default(),
            pulses: Pulses::default(),
            push,
            media: Arc::default(),
            relay: parts.media.as_ref().map(|media| Arc::clone(&media.relay)),
            auth_tokens,
            recordings,
            recorder,
            applications: Arc::new(applications),
            to_registrations,
            to_isolated,
            isolated_exit: isolated::Exit::default(),
            fill,
            progress,
            trunks: channels.view.clone(),
            to_trunks: channels.sender.clone(),
        };
        switch.install(&active);
        let trunk_calls = switch.start_shards(runtime, parts, &active, inputs, isolated_inputs)?;
        switch.start_trunk_monitor(runtime, parts, &active, channels, trunk_calls)?;
        switch.start_registrations(runtime, responses)?;
        switch.start_reconciler(runtime, parts, publish_progress);
        let locator = parts.locator.clone();
        let looked_up = Arc::clone(&switch.names_looked_up);
        tasks.spawn(names::follow(locator, parts.config.clone(), looked_up, halt.clone()));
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

    /// Applies a configuration version to the components that do not watch it. See
    /// [`ActiveConfig::install`].
    pub fn install(&self, active: &Arc<ActiveConfig>) {
        self.protection.install(active);
        active.install(&self.egress.ports);
    }

    /// Like [`Self::install`], if only rows have changed.
    pub fn install_rows(&self, active: &Arc<ActiveConfig>) {
        self.protection.install_rows(active);
        active.install_rows(&self.egress.ports);
    }

    pub const fn ports(&self) -> &Ports {
        &self.egress.ports
    }

    pub const fn table(&self) -> &SharedTable {
        &self.egress.table
    }

    /// Returns the time of the oldest change to a call that is not committed yet, if that takes unusually
    /// long. It may be a BYE, of which no other node knows.
    #[must_use]
    pub fn uncommitted_since(&self, now: Millis) -> Option<Millis> {
        let oldest = self.oldest_proposals.iter().map(|at| at.load(Ordering::Relaxed)).min()?;
        let oldest = Millis(oldest);
        (now.since(oldest) > crate::gaps::SILENCE_MS).then_some(oldest)
    }

    /// Returns the number of calls that this node owns.
    pub fn active_calls(&self) -> usize {
        self.calls.iter().map(|calls| calls.load(Ordering::Relaxed)).sum()
    }

    /// Waits until peers have closed their connections and every request from one has a response.
    pub async fn connections_drained(&self) {
        let Egress { ports, unanswered, .. } = &self.egress;
        while !ports.streams().is_none_or(Streams::is_drained) || !unanswered.is_empty() {
            tokio::time::sleep(unanswered::POLL_INTERVAL).await;
        }
    }

    /// Stops this node's recordings, and waits briefly until their audio is stored.
    pub async fn flush_recordings(&self) {
        self.recorder.flush().await;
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
            if let Some(media) = &parts.media {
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
                applications: Arc::clone(&self.applications),
                rejected: Arc::clone(&self.rejected),
                media: Arc::clone(&self.media),
                tap: TraceTap::new(&self.traces, raft.state(), Arc::clone(&self.config.borrow())),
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

    /// Gives up the emergency calls that were connected without a quorum, and waits until their CDRs are on disk.
    pub async fn end_isolated_calls(&self) {
        self.isolated_exit.requested.cancel();
        self.isolated_exit.done.cancelled().await;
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
        responses: mpsc::Receiver<ToRegistrations>,
    ) -> Result<(), getrandom::Error> {
        let parts = || (self.replica.clone(), self.egress.clone(), self.config.clone());
        let (replica, egress, config) = parts();
        let names = KnownNames(self.locator.clone());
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
        let (in_use, media_addresses) = watch::channel(BTreeSet::new());
        if let Some(relay) = &parts.media {
            let health = Arc::clone(&self.media);
            let names = KnownNames(parts.locator.clone());
            let trunks = TrunkAddresses { config: self.config.clone(), names };
            let cluster = holdline_supervisor::ClusterHandles {
                replica: parts.replica.clone(),
                forwarder: parts.forwarder.clone(),
                recorder: Arc::clone(&self.recorder),
            };
            holdline_supervisor::start(
                runtime,
                &cluster,
                &parts.announcement,
                relay,
                trunks,
                health,
                in_use,
            );
        }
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
            media_addresses,
            recordings: self.recordings.clone(),
            media: Arc::clone(&self.media),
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

fn start_protection(
    runtime: &NodeRuntime,
    parts: &SwitchParts,
    active: &ActiveConfig,
) -> Result<Arc<Protection>, getrandom::Error> {
    let NodeRuntime { config, clock, tasks, halt, .. } = runtime;
    let (protection, ban_events) = Protection::new(
        config.node.id,
        clock.clone(),
        active.shared.protection.clone(),
        config.sip.shards.get(),
        parts.nonce_key.clone(),
        getrandom::u64()?,
    );
    protection.follow_limits(&parts.replica.state.clone());
    let renewer = LeaseRenewer {
        me: config.node.id,
        incarnation: parts.announcement.incarnation,
        protection: Arc::clone(&protection),
        raft: parts.replica.raft.clone(),
    };
    let broadcast = parts.gossip.broadcast();
    let state = parts.replica.state.clone();
    // A failed read is repeated at the next tick.
    let committed = move || state.keyed(&[]).ok().flatten().unwrap_or_default();
    tasks.spawn(ban_sync::run(
        Arc::clone(&protection),
        ban_events,
        broadcast,
        committed,
        halt.clone(),
    ));
    let ports = parts.ports.clone();
    let raft = parts.replica.raft.clone();
    tasks.spawn(overload::run(Arc::clone(&protection), ports, raft, halt.clone()));
    tasks.spawn(token_leases::run(renewer, halt.clone()));
    Ok(protection)
}

fn start_recordings(runtime: &NodeRuntime, parts: &SwitchParts) -> (Recordings, Arc<Recorder>) {
    let active = parts.config.clone();
    let (view, state) = (parts.gossip.view(), parts.replica.state.clone());
    let live = move || {
        if state.format() < holdline_model::Format::V2 {
            return Vec::new();
        }
        let view = view.borrow();
        let may_store = |node| {
            state.node(node).is_some_and(|record| {
                record.removed.is_none() && record.role != holdline_model::NodeRole::Witness
            })
        };
        let members = view.live.iter().filter(|(node, _)| may_store(**node));
        let live = members.map(|(node, member)| holdline_recording::LiveNode {
            node: *node,
            has_space: !member.status.load.full && !member.status.load.store_failing,
            pop: member.status.pop.clone(),
        });
        live.collect()
    };
    let recordings = Recordings::new(RecordingsParts {
        live: Box::new(live),
        config: Arc::clone(&runtime.config),
        shared: Box::new(move || Arc::clone(&active.borrow().shared)),
        directory: Arc::clone(&parts.recordings),
        forwarder: parts.forwarder.clone(),
        tasks: runtime.tasks.clone(),
    });
    let config = parts.media.as_ref().map(|_| parts.config.clone());
    (recordings.clone(), Recorder::start(runtime, parts.replica.clone(), recordings, config))
}

fn start_egress(runtime: &NodeRuntime, parts: &SwitchParts) -> Egress {
    let egress = Egress {
        me: runtime.config.node.id,
        ports: parts.ports.clone(),
        forwarder: parts.forwarder.clone(),
        table: SharedTable::default(),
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
