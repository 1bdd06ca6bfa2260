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
}

/// An input to [`Trunks`].
#[derive(Clone, Debug)]
pub enum TrunkInput {
    /// The outcome of an INVITE sent to a trunk.
    Outcome(CallOutcome),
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
    /// A new configuration. Unchanged trunks keep their state.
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
    addresses: Vec<SocketAddr>,
    listeners: Listeners,
    cluster: ClusterReports,
    disabled: BTreeSet<Name>,
    avoided: AvoidedAddresses,
    /// Adds jitter to timers.
    rng: SplitMix64,
    /// Generates probe identifiers, which a peer must not be able to guess.
    id_rng: ChaCha20Rng,
    view: Arc<TrunksView>,
    /// Earliest time to publish new latencies and call counts. State changes are published at once.
    publish_at: Millis,
    out: VecDeque<TrunkOutput>,
}

impl Trunks {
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
            addresses: Vec::new(),
            listeners: Listeners::default(),
            cluster: ClusterReports::default(),
            disabled: BTreeSet::new(),
            avoided: AvoidedAddresses::default(),
            rng: SplitMix64::from_rng(&mut id_rng),
            id_rng,
            view: Arc::default(),
            publish_at: Millis::default(),
            out: VecDeque::new(),
        }
    }

    /// Handles one input. Drain [`Trunks::poll`] afterwards.
    pub fn handle(&mut self, now: Millis, input: TrunkInput) {
        match input {
            TrunkInput::Outcome(outcome) => self.outcome(now, &outcome),
            TrunkInput::ProbeResponse { number, status, from } => {
                self.response(now, number, status, from);
            }
            TrunkInput::Cluster(cluster) => {
                self.cluster = cluster;
                self.follow_cluster(now);
            }
            TrunkInput::Calls(calls) => {
                for (name, entry) in &mut self.entries {
                    entry.calls_here = calls.get(name).copied().unwrap_or(0);
                }
            }
            TrunkInput::Disabled(names) => self.disabled = names,
            TrunkInput::Addresses(addresses) => {
                self.addresses = addresses;
                self.follow_cluster(now);
            }
            TrunkInput::Listeners(listeners) => self.listeners = listeners,
            TrunkInput::Resolved(mut servers) => {
                for (name, entry) in &mut self.entries {
                    entry.set_servers(servers.remove(name).unwrap_or_default());
                }
            }
            TrunkInput::Watch(options, trunks) => self.watch(now, options, trunks),
            TrunkInput::Tick => {}
        }
        self.tick(now);
        self.publish(now);
    }

    /// Returns the next output.
    pub fn poll(&mut self) -> Option<TrunkOutput> {
        self.out.pop_front()
    }

    /// Returns the time at which [`TrunkInput::Tick`] is due.
    #[must_use]
    pub fn next_timer(&self) -> Option<Millis> {
        let breaker = &self.options.breaker;
        let timers = self.entries.values().flat_map(|entry| entry.next_timers(breaker));
        timers.chain(self.avoided.next_timer()).min()
    }

    /// Returns the most recently published view.
    #[must_use]
    pub fn view(&self) -> Arc<TrunksView> {
        Arc::clone(&self.view)
    }

    fn watch(&mut self, now: Millis, options: TrunkOptions, trunks: Vec<WatchedTrunk>) {
        self.options = options;
        let mut before = std::mem::take(&mut self.entries);
        for trunk in trunks {
            let name = trunk.name.clone();
            let known = before.remove(&name).filter(|known| known.watched == trunk);
            self.entries.insert(name, known.unwrap_or_else(|| TrunkEntry::new(trunk)));
        }
        if self.view.trunks.keys().any(|name| !self.entries.contains_key(name)) {
            let view = Arc::make_mut(&mut self.view);
            view.trunks.retain(|name, _| self.entries.contains_key(name));
            self.out.push_back(TrunkOutput::View(Arc::clone(&self.view)));
        }
        self.follow_cluster(now);
    }

    fn outcome(&mut self, now: Millis, outcome: &CallOutcome) {
        let Some(entry) = self.entries.get_mut(&outcome.trunk) else { return };
        self.avoided.record(now, outcome);
        entry.quality.record(outcome.result);
        if let InviteOutcome::First { after_ms } = outcome.result {
            entry.latency.measured(after_ms);
        }
        let options = &self.options.breaker;
        entry.breaker.record(now, options, outcome, &mut self.rng);
        let counts = match outcome.result {
            InviteOutcome::Failed { status, .. } => options.statuses.contains(&status),
            InviteOutcome::TimedOut
            | InviteOutcome::Slow
            | InviteOutcome::Unreachable
            | InviteOutcome::AddressFailed => true,
            InviteOutcome::First { .. } | InviteOutcome::Progress => false,
        };
        if counts {
            let trunk = outcome.trunk.clone();
            let result = outcome.result;
            self.out.push_back(TrunkOutput::Event(TrunkEvent::Failed { trunk, result }));
        }
    }

    fn response(&mut self, now: Millis, number: u64, status: u16, from: IpAddr) {
        let options = &self.options.probe;
        for (name, entry) in self.entries.iter_mut().filter(|(_, entry)| entry.is_at(from)) {
            let outcome = entry.probe.response(now, options, number, status, &mut self.rng);
            if let Some(outcome) = outcome {
                entry.probed(now, name, outcome, &mut self.out);
                return;
            }
        }
    }

    /// Elects each trunk's prober and adopts the other nodes' reports.
    fn follow_cluster(&mut self, now: Millis) {
        for (name, entry) in &mut self.entries {
            entry.follow(now, name, self.me, &self.cluster, &self.options, &mut self.rng);
        }
    }

    fn tick(&mut self, now: Millis) {
        let TrunkOptions { probe, breaker, timers } = &self.options;
        for (name, entry) in &mut self.entries {
            entry.breaker.tick(now, breaker);
            if let Some(outcome) = entry.probe.tick(now, probe, &mut self.rng) {
                entry.probed(now, name, outcome, &mut self.out);
            }
            if entry.probe.is_due(now) {
                entry.next_server();
            }
            let Some(ServerAddress { transport, address: peer }) = entry.server() else {
                entry.probe.stop();
                continue;
            };
            if self.addresses.is_empty() {
                entry.probe.stop();
            }
            if entry.probe.is_due(now) {
                let ours = &entry.watched.local;
                let local = self.addresses.iter().find_map(|near| {
                    let local = self.listeners.address_for(*near, transport, peer, &ours.addresses);
                    local.filter(|address| {
                        address.is_ipv4() == peer.is_ipv4() && self.addresses.contains(address)
                    })
                });
                let Some(local) = local else {
                    entry.probe.stop();
                    continue;
                };
                let id = ProbeId { node: self.me, number: self.id_rng.next_u64() };
                let flow = Flow::new(transport, local, peer).of_trunk(name);
                let contact = self.listeners.contact(flow, ours.advertise.as_ref());
                let message = probe_message::probe(id, &contact, &entry.host);
                entry.probe.send(now, probe, *timers, transport.is_reliable(), id.number, message);
                entry.probe_flow = Some(flow);
            }
            while let Some((bytes, flow)) = entry.probe.poll().zip(entry.probe_flow) {
                self.out.push_back(TrunkOutput::Send { flow, bytes });
            }
        }
    }

    /// Publishes changes to the call engines and the other nodes: state and reachability at once,
    /// latencies and call counts periodically.
    fn publish(&mut self, now: Millis) {
        let is_time = self.publish_at <= now;
        if is_time {
            self.publish_at = now.plus_ms(PUBLISH_INTERVAL_MS);
        }
        let mut changed = Vec::new();
        for (name, entry) in &mut self.entries {
            let health = entry.health(name, &self.cluster, self.disabled.contains(name));
            let published = self.view.trunks.get(name);
            let is_urgent = published.is_none_or(|published| {
                published.state != health.state
                    || published.reachability != health.reachability
                    || published.prober != health.prober
            });
            if is_urgent || (is_time && published != Some(&health)) {
                entry.emit_changes(name, published, &health, &mut self.out);
                changed.push((name.clone(), health));
            }
            entry.report(now, name, is_urgent, &mut self.out);
        }
        let avoid = self.avoided.at(now);
        if !changed.is_empty() || avoid.is_some() {
            let view = Arc::make_mut(&mut self.view);
            view.trunks.extend(changed);
            view.avoid = avoid.unwrap_or_else(|| view.avoid.clone());
            self.out.push_back(TrunkOutput::View(Arc::clone(&self.view)));
        }
    }
}

/// Interval at which latencies and call counts are published to the call engines, in milliseconds.
const PUBLISH_INTERVAL_MS: u64 = 250;

#[cfg(test)]
mod recovery;
#[cfg(test)]
mod tests;
