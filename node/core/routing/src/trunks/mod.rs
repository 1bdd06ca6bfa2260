//! Trunk health on one node. Combines OPTIONS probes, call outcomes, reports from other nodes and
//! the administrator's settings to decide whether each trunk may receive calls.
//!
//! Sans-IO: call `handle(now, input)`, drain `poll()`, then wait for the next input or for
//! `next_timer()`. Trunk selection is in [`crate::routing`], which reads the [`TrunksView`]
//! published here. Reports to and from other nodes are plain values; the caller gossips them.
//!
//! **Probing.** One node per PoP probes each trunk, elected by rendezvous hashing among the nodes
//! that own slots and can therefore send. One prober per cluster would miss a broken path between a
//! single PoP and the carrier, and latency differs by PoP. Probing from every node would load the
//! carrier needlessly. The other nodes of the PoP adopt the prober's result. While nodes disagree
//! about the election, two of them probe or, briefly, none does; both cases are harmless.
//!
//! **Circuit breakers** are per node and are fed by that node's calls. A node also opens its
//! breaker when another node of the same PoP does.
//!
//! **Customers.** A trunk that is not watched counts as up, and has no state here until a call to it
//! fails ([`Tracking::WhileFailing`]). The outcome of a call touches only its own trunk.

mod avoided;
mod breaker;
mod entry;
mod latency;
mod options;
mod outcome;
mod probe;
mod probe_id;
mod probe_message;
mod quality;
mod reachability;
mod report;
mod view;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU32;
use std::sync::Arc;

use avoided::AvoidedAddresses;
use bytes::Bytes;
use entry::TrunkEntry;
use holdline_model::{Cidr, Flow, Millis, Name, NodeId, Transport};
use holdline_sip::locate::ServerAddress;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha20Rng;
use rand_xoshiro::SplitMix64;

use crate::{Listeners, TrunkAddress, TrunkLocal};

pub use options::{BreakerOptions, ProbeOptions, TrunkOptions};
pub use outcome::{CallOutcome, InviteOutcome};
pub use probe_id::ProbeId;
pub use probe_message::probe_request;
pub use reachability::Reachability;
pub use report::{InvalidReport, TrunkReport};
pub use view::{TrunkHealth, TrunkState, TrunkTrials, TrunksView};

/// A trunk whose health is tracked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchedTrunk {
    pub name: Name,
    /// Where probes are sent. The addresses of a host name are probed in turn.
    pub address: TrunkAddress,
    /// Transport for probes, unless the address is a host name.
    pub transport: Transport,
    /// Further source addresses from which the trunk may respond.
    pub sources: Vec<Cidr>,
    /// Where probes are sent from.
    pub local: TrunkLocal,
    /// Whether OPTIONS probes are sent.
    pub is_probed: bool,
    /// Why this node cannot use the trunk, if it cannot.
    pub unusable: Option<Name>,
    pub tracking: Tracking,
}

/// For how long, and by whom, the health of a trunk is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tracking {
    /// Permanently, and it is reported to the other nodes.
    Gossiped,
    /// Permanently, but only by this node, because gossip has no capacity left.
    Local,
    /// By this node, from a failed call until one succeeds. The trunk is not probed.
    WhileFailing,
}

/// An input to [`Trunks`].
#[derive(Clone, Debug)]
pub enum TrunkInput {
    /// The outcome of an INVITE sent to a trunk.
    Outcome(CallOutcome),
    /// An outcome for which [`Trunks::is_first_failure`] holds, with its trunk.
    FirstFailure(Box<WatchedTrunk>, CallOutcome),
    /// A response to one of this node's probes.
    ProbeResponse {
        /// The probe's [`ProbeId::number`].
        number: u64,
        /// SIP status code.
        status: u16,
        /// Source address of the response.
        from: IpAddr,
    },
    /// The other nodes' reports, and the nodes that are able to probe.
    Cluster(ClusterReports),
    /// This node's active calls, by trunk.
    Calls(BTreeMap<Name, u64>),
    /// The trunks that an administrator has disabled.
    Disabled(BTreeSet<Name>),
    /// The addresses that this node can send from. Empty without a lease.
    Addresses(Vec<SocketAddr>),
    /// The SIP listeners of the cluster.
    Listeners(Listeners),
    /// The addresses that the trunks' host names resolve to.
    Resolved(BTreeMap<Name, Vec<ServerAddress>>),
    /// A new configuration, with those of [`Trunks::failing`] that still exist. Unchanged trunks keep
    /// their state.
    Watch(TrunkOptions, Vec<WatchedTrunk>),
    /// A timer expired.
    Tick,
}

/// The cluster state that trunk health depends on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterReports {
    /// The nodes of this PoP that can send probes, possibly including this one.
    pub probers: BTreeSet<NodeId>,
    /// The reports of the other live nodes, by node and trunk.
    pub reports: BTreeMap<NodeId, BTreeMap<Name, TrunkReport>>,
    /// The nodes of this PoP.
    pub pop_nodes: BTreeSet<NodeId>,
}

/// An output of [`Trunks`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrunkOutput {
    /// Send an OPTIONS probe.
    Send {
        /// Transport, local address and destination.
        flow: Flow,
        /// The serialized request.
        bytes: Bytes,
    },
    /// Publish this view to the call engines.
    View(Arc<TrunksView>),
    /// Gossip this report to the other nodes.
    Report(Name, TrunkReport),
    /// Log or count this event.
    Event(TrunkEvent),
}

/// An event for logs and metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrunkEvent {
    /// A probe succeeded or failed.
    Probed {
        trunk: Name,
        /// Whether the probe succeeded.
        is_alive: bool,
    },
    /// The trunk's reachability changed, as determined by this node or by the PoP's prober.
    ReachabilityChanged {
        trunk: Name,
        reachability: Reachability,
    },
    StateChanged {
        trunk: Name,
        state: TrunkState,
    },
    /// A call failed in a way that counts against the trunk.
    Failed {
        trunk: Name,
        result: InviteOutcome,
    },
}

/// Tracks the health of all trunks. See the module documentation.
#[derive(Debug)]
pub struct Trunks {
    me: NodeId,
    options: TrunkOptions,
    entries: BTreeMap<Name, TrunkEntry>,
    /// The next timer of each entry that has one.
    timers: BTreeSet<(Millis, Name)>,
    /// The entries that are tracked only while they fail, by the time at which they are forgotten.
    failing: BTreeSet<(Millis, Name)>,
    addresses: Vec<SocketAddr>,
    listeners: Listeners,
    cluster: ClusterReports,
    avoided: AvoidedAddresses,
    /// Adds jitter to timers.
    rng: SplitMix64,
    /// Generates probe identifiers, which a peer must not be able to guess.
    id_rng: ChaCha20Rng,
    view: Arc<TrunksView>,
    is_view_changed: bool,
    /// Earliest time to publish new latencies and call counts. State changes are published at once.
    publish_at: Millis,
    out: VecDeque<TrunkOutput>,
}

impl Trunks {
    /// The maximum number of trunks that are tracked because their calls fail. The one whose last call
    /// is the oldest is forgotten first, and counts as up again.
    pub const MAX_FAILING: usize = 4_096;

    /// Creates the tracker with all trunks up. `seed` drives jitter and probe numbers. It must be
    /// unpredictable and differ between runs, so that probe responses cannot be forged.
    #[must_use]
    pub fn new(
        me: NodeId,
        options: TrunkOptions,
        trunks: Vec<WatchedTrunk>,
        seed: [u8; 32],
    ) -> Self {
        let mut id_rng = ChaCha20Rng::from_seed(seed);
        let entries = trunks.into_iter().map(|trunk| (trunk.name.clone(), TrunkEntry::new(trunk)));
        Self {
            me,
            options,
            entries: entries.collect(),
            timers: BTreeSet::new(),
            failing: BTreeSet::new(),
            addresses: Vec::new(),
            listeners: Listeners::default(),
            cluster: ClusterReports::default(),
            avoided: AvoidedAddresses::default(),
            rng: SplitMix64::from_rng(&mut id_rng),
            id_rng,
            view: Arc::default(),
            is_view_changed: false,
            publish_at: Millis::default(),
            out: VecDeque::new(),
        }
    }

    /// Handles one input. Drain [`Trunks::poll`] afterwards.
    pub fn handle(&mut self, now: Millis, input: TrunkInput) {
        let is_time = self.publish_at <= now;
        if is_time {
            self.publish_at = now.plus_ms(PUBLISH_INTERVAL_MS);
        }
        let mut affected = self.accept(now, input);
        if is_time {
            affected.extend(self.permanent());
        }
        let due = self.timers.iter().take_while(|(at, _)| *at <= now);
        affected.extend(due.map(|(_, name)| name.clone()));
        for name in &affected {
            self.tick(now, name);
            self.publish(now, name, is_time);
            self.schedule(name);
        }
        while let Some((at, name)) = self.failing.first().cloned()
            && (at <= now || self.failing.len() > Self::MAX_FAILING)
        {
            self.failing.pop_first();
            self.forget(&name);
        }
        if let Some(avoid) = self.avoided.at(now) {
            self.edit_view().avoid = avoid;
        }
        if std::mem::take(&mut self.is_view_changed) {
            self.out.push_back(TrunkOutput::View(Arc::clone(&self.view)));
        }
    }

    /// Returns the next output.
    pub fn poll(&mut self) -> Option<TrunkOutput> {
        self.out.pop_front()
    }

    /// Returns the time at which [`TrunkInput::Tick`] is due.
    #[must_use]
    pub fn next_timer(&self) -> Option<Millis> {
        let first = [&self.timers, &self.failing].map(|timers| timers.first().map(|(at, _)| *at));
        first.into_iter().flatten().chain(self.avoided.next_timer()).min()
    }

    /// Returns the most recently published view.
    #[must_use]
    pub fn view(&self) -> Arc<TrunksView> {
        Arc::clone(&self.view)
    }

    /// Returns whether the health of a trunk is being tracked.
    #[must_use]
    pub fn tracks(&self, trunk: &str) -> bool {
        self.entries.contains_key(trunk)
    }

    /// Returns whether an outcome counts against a trunk that is not being tracked.
    #[must_use]
    pub fn is_first_failure(&self, outcome: &CallOutcome) -> bool {
        self.options.breaker.counts(outcome.result) && !self.tracks(&outcome.trunk)
    }

    /// Returns the trunks that are tracked only because their calls fail.
    pub fn failing(&self) -> impl Iterator<Item = &Name> {
        self.failing.iter().map(|(_, name)| name)
    }

    fn permanent(&self) -> Vec<Name> {
        let permanent = self.entries.iter().filter(|(_, entry)| entry.is_permanent());
        permanent.map(|(name, _)| name.clone()).collect()
    }

    /// Records an input. Returns the trunks whose health it may have changed.
    fn accept(&mut self, now: Millis, input: TrunkInput) -> Vec<Name> {
        match input {
            TrunkInput::Outcome(outcome) => return self.outcome(now, outcome),
            TrunkInput::FirstFailure(trunk, outcome) => {
                let entry = self.entries.entry(trunk.name.clone());
                entry.or_insert_with(|| TrunkEntry::new(*trunk));
                // A change of state is an event only if there was a state before.
                self.publish(now, &outcome.trunk, false);
                return self.outcome(now, outcome);
            }
            TrunkInput::ProbeResponse { number, status, from } => {
                return self.response(now, number, status, from).into_iter().collect();
            }
            TrunkInput::Cluster(cluster) => {
                self.cluster = cluster;
                self.follow_cluster(now);
            }
            TrunkInput::Calls(calls) => {
                for (name, entry) in
                    self.entries.iter_mut().filter(|(_, entry)| entry.is_permanent())
                {
                    entry.calls_here = calls.get(name).copied().unwrap_or(0);
                }
                return Vec::new();
            }
            TrunkInput::Disabled(names) => {
                let changed =
                    Vec::from_iter(names.symmetric_difference(&self.view.disabled).cloned());
                if !changed.is_empty() {
                    self.edit_view().disabled = names;
                }
                return changed;
            }
            TrunkInput::Addresses(addresses) => {
                self.addresses = addresses;
                self.follow_cluster(now);
            }
            TrunkInput::Listeners(listeners) => {
                self.listeners = listeners;
                return Vec::new();
            }
            TrunkInput::Resolved(mut servers) => {
                for (name, entry) in
                    self.entries.iter_mut().filter(|(_, entry)| entry.is_permanent())
                {
                    entry.set_servers(servers.remove(name).unwrap_or_default());
                }
            }
            TrunkInput::Watch(options, trunks) => {
                self.watch(now, options, trunks);
                return self.entries.keys().cloned().collect();
            }
            TrunkInput::Tick => return Vec::new(),
        }
        self.permanent()
    }

    fn watch(&mut self, now: Millis, options: TrunkOptions, trunks: Vec<WatchedTrunk>) {
        self.options = options;
        let mut before = std::mem::take(&mut self.entries);
        for trunk in trunks {
            let name = trunk.name.clone();
            let known = before.remove(&name).filter(|known| known.watched == trunk);
            // Failures under other settings say nothing about the new ones.
            let new = || (trunk.tracking != Tracking::WhileFailing).then(|| TrunkEntry::new(trunk));
            if let Some(entry) = known.or_else(new) {
                self.entries.insert(name, entry);
            }
        }
        let entries = &self.entries;
        self.timers.retain(|(at, name)| {
            entries.get(name).is_some_and(|entry| entry.timer_at == Some(*at))
        });
        self.failing
            .retain(|(_, name)| entries.get(name).is_some_and(|entry| !entry.is_permanent()));
        let removed = self.view.trunks.keys().filter(|name| !entries.contains_key(*name));
        for name in Vec::from_iter(removed.cloned()) {
            self.forget(&name);
        }
        self.follow_cluster(now);
    }

    fn forget(&mut self, name: &Name) {
        if let Some(at) = self.entries.remove(name).and_then(|entry| entry.timer_at) {
            self.timers.remove(&(at, name.clone()));
        }
        self.edit_view().trunks.remove(name);
    }

    fn outcome(&mut self, now: Millis, outcome: CallOutcome) -> Vec<Name> {
        let entry = self.entries.get_mut(&outcome.trunk);
        if entry.is_some() || outcome.result == InviteOutcome::Progress {
            self.avoided.record(now, &outcome);
        }
        let Some(entry) = entry else { return Vec::new() };
        entry.quality.record(outcome.result);
        if let InviteOutcome::First { after_ms } = outcome.result {
            entry.latency.measured(after_ms);
        }
        let options = &self.options.breaker;
        if entry.is_permanent() {
            entry.breaker.record(now, options, &outcome, &mut self.rng);
        } else {
            let failures = options.failures.min(FAILURES_OF_UNWATCHED);
            let options = BreakerOptions { failures, ..options.clone() };
            entry.breaker.record(now, &options, &outcome, &mut self.rng);
            self.failing.remove(&(entry.forget_at, outcome.trunk.clone()));
            entry.forget_at = if entry.breaker.is_clear() { now } else { now.plus_ms(MEMORY_MS) };
            self.failing.insert((entry.forget_at, outcome.trunk.clone()));
        }
        if options.counts(outcome.result) {
            let trunk = outcome.trunk.clone();
            let result = outcome.result;
            self.out.push_back(TrunkOutput::Event(TrunkEvent::Failed { trunk, result }));
        }
        vec![outcome.trunk]
    }

    /// Returns the trunk whose probe the response ends.
    fn response(&mut self, now: Millis, number: u64, status: u16, from: IpAddr) -> Option<Name> {
        let options = &self.options.probe;
        let probed = self.entries.iter_mut().filter(|(_, entry)| entry.watched.is_probed);
        for (name, entry) in probed.filter(|(_, entry)| entry.is_at(from)) {
            let outcome = entry.probe.response(now, options, number, status, &mut self.rng);
            if let Some(outcome) = outcome {
                entry.probed(now, name, outcome, &mut self.out);
                return Some(name.clone());
            }
        }
        None
    }

    /// Elects each trunk's prober and adopts the other nodes' reports.
    fn follow_cluster(&mut self, now: Millis) {
        for (name, entry) in self.entries.iter_mut().filter(|(_, entry)| entry.is_permanent()) {
            entry.follow(now, name, self.me, &self.cluster, &self.options, &mut self.rng);
        }
    }

    fn tick(&mut self, now: Millis, name: &Name) {
        let TrunkOptions { probe, breaker, timers } = &self.options;
        let Some(entry) = self.entries.get_mut(name) else { return };
        entry.breaker.tick(now, breaker);
        if let Some(outcome) = entry.probe.tick(now, probe, &mut self.rng) {
            entry.probed(now, name, outcome, &mut self.out);
        }
        if entry.probe.is_due(now) {
            entry.next_server();
        }
        let server = entry.server().filter(|_| !self.addresses.is_empty());
        let Some(ServerAddress { transport, address: peer }) = server else {
            return entry.probe.stop();
        };
        if entry.probe.is_due(now) {
            let ours = &entry.watched.local;
            let local = self.addresses.iter().find_map(|near| {
                let local = self.listeners.address_for(*near, transport, peer, &ours.addresses);
                local.filter(|address| {
                    address.is_ipv4() == peer.is_ipv4() && self.addresses.contains(address)
                })
            });
            let Some(local) = local else { return entry.probe.stop() };
            let id = ProbeId { node: self.me, number: self.id_rng.next_u64() };
            let flow = Flow::new(transport, local, peer).of_trunk(name);
            let contact = self.listeners.contact(flow, ours.advertise.as_ref());
            let uri = format!("sip:{}", entry.host);
            let message = probe_request(&uri, &contact, &id.to_string(), &id.call_id(), id.number);
            entry.probe.send(now, probe, *timers, transport.is_reliable(), id.number, message);
            entry.probe_flow = Some(flow);
        }
        while let Some((bytes, flow)) = entry.probe.poll().zip(entry.probe_flow) {
            self.out.push_back(TrunkOutput::Send { flow, bytes });
        }
    }

    fn schedule(&mut self, name: &Name) {
        let Some(entry) = self.entries.get_mut(name) else { return };
        let next = entry.next_timers(&self.options.breaker).min();
        let previous = std::mem::replace(&mut entry.timer_at, next);
        if previous != next {
            if let Some(at) = previous {
                self.timers.remove(&(at, name.clone()));
            }
            self.timers.extend(next.map(|at| (at, name.clone())));
        }
    }

    /// Publishes a trunk's changes to the call engines and the other nodes: state and reachability at
    /// once, latency and call count only if it `is_time`.
    fn publish(&mut self, now: Millis, name: &Name, is_time: bool) {
        let Some(entry) = self.entries.get_mut(name) else { return };
        let health = entry.health(name, &self.cluster, self.view.disabled.contains(name));
        let published = self.view.trunks.get(name);
        let is_urgent = published.is_none_or(|published| {
            published.state != health.state
                || published.reachability != health.reachability
                || published.prober != health.prober
        });
        let is_changed = is_urgent || (is_time && published != Some(&health));
        if is_changed {
            entry.emit_changes(name, published, &health, &mut self.out);
        }
        if entry.watched.tracking == Tracking::Gossiped {
            entry.report(now, name, is_urgent, &mut self.out);
        }
        if is_changed {
            self.edit_view().trunks.insert(name.clone(), health);
        }
    }

    fn edit_view(&mut self) -> &mut TrunksView {
        self.is_view_changed = true;
        Arc::make_mut(&mut self.view)
    }
}

/// The consecutive failures that open the breaker of a trunk that is tracked only while it fails. Such
/// a trunk has few calls, and each node must find out for itself.
const FAILURES_OF_UNWATCHED: NonZeroU32 = NonZeroU32::MIN.saturating_add(1);

/// How long after its last call such a trunk is forgotten, in milliseconds.
const MEMORY_MS: u64 = 3_600_000;

/// Interval at which latencies and call counts are published to the call engines, in milliseconds.
const PUBLISH_INTERVAL_MS: u64 = 250;

#[cfg(test)]
mod recovery;
#[cfg(test)]
mod tests;
