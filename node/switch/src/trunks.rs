//! The trunk monitor: one task that connects the sans-IO [`Trunks`] to the shards, the OPTIONS
//! probes, gossip and the replicated state.
//!
//! Shards report call outcomes and receive a view of all trunks. Neither side waits for the other.
//! The monitor knows only the trunks of [`ActiveConfig::watched`] and those whose calls fail.
//!
//! Invariant: no probe is sent without a valid lease.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use holdline_cluster::gossip::{ClusterView, Gossip};
use holdline_model::{Name, NodeId};
use holdline_raft::Lease;
use holdline_routing::{
    CallOutcome, ClusterReports, Tracking, TrunkAddress, TrunkInput, TrunkOutput, TrunkReport,
    TrunkRole, Trunks, TrunksView,
};
use holdline_runtime::active_config::{ActiveConfig, MAX_PROBED_ROW_TRUNKS, while_failing};
use holdline_runtime::clock::Clock;
use holdline_sip::locate::LocateRequest;
use holdline_storage::StateReader;
use holdline_transport::dns::Locator;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::egress::Egress;
use crate::report;

/// A message to the trunk monitor.
#[derive(Debug)]
pub(crate) enum ToTrunks {
    /// The outcome of a call attempt.
    Outcome(CallOutcome),
    ProbeResponse {
        /// The probe's sequence number.
        number: u64,
        status: u16,
        from: IpAddr,
    },
}

/// Sends to the trunk monitor without blocking. If the queue is full, the message is dropped and
/// counted; later calls provide the same information.
#[derive(Clone, Debug)]
pub(crate) struct TrunkSender(mpsc::Sender<ToTrunks>);

/// The channels between the trunk monitor and the shards.
#[derive(Debug)]
pub(crate) struct TrunkChannels {
    pub(crate) sender: TrunkSender,
    pub(crate) inbox: mpsc::Receiver<ToTrunks>,
    pub(crate) view: watch::Receiver<Arc<TrunksView>>,
    pub(crate) publish: watch::Sender<Arc<TrunksView>>,
}

/// The trunk monitor task.
#[derive(Debug)]
pub(crate) struct TrunkMonitor {
    pub(crate) me: NodeId,
    pub(crate) pop: Name,
    pub(crate) trunks: Trunks,
    pub(crate) inbox: mpsc::Receiver<ToTrunks>,
    /// Each shard's number of calls per trunk.
    pub(crate) calls: Vec<watch::Receiver<BTreeMap<Name, u64>>>,
    pub(crate) publish: watch::Sender<Arc<TrunksView>>,
    pub(crate) gossip: Arc<Gossip>,
    pub(crate) cluster: watch::Receiver<ClusterView>,
    pub(crate) state: StateReader,
    pub(crate) lease: Lease,
    pub(crate) egress: Egress,
    pub(crate) clock: Clock,
    pub(crate) locator: Locator,
    /// The watched trunks that have a host name.
    pub(crate) named: BTreeMap<Name, LocateRequest>,
    /// Those whose last DNS lookup failed.
    pub(crate) unresolved: BTreeSet<Name>,
    /// The health of the carriers, as the gauges show it.
    pub(crate) carriers: TrunksView,
    /// The last value of [`ActiveConfig::excess_probes`].
    pub(crate) excess_probes: usize,
    pub(crate) config: watch::Receiver<Arc<ActiveConfig>>,
}

impl TrunkChannels {
    pub(crate) fn new() -> Self {
        let (sender, inbox) = mpsc::channel(QUEUE);
        let (publish, view) = watch::channel(Arc::default());
        Self { sender: TrunkSender(sender), inbox, view, publish }
    }
}

impl TrunkSender {
    pub(crate) fn send(&self, message: ToTrunks) {
        if self.0.try_send(message).is_err() {
            holdline_metrics::queue_overflows_total("trunk_events").increment(1);
        }
    }
}

/// Runs until `stop` is cancelled.
pub(crate) async fn run(mut monitor: TrunkMonitor, stop: CancellationToken) {
    // Wait for the cluster's time. Setting the clock could move it backward and postpone every
    // deadline.
    tokio::select! {
        () = monitor.clock.wait_until_set() => {}
        () = stop.cancelled() => return,
    }
    monitor.config.mark_changed();
    let mut batch = Vec::with_capacity(BATCH);
    let mut poll_at = monitor.clock.monotonic();
    loop {
        let pause = monitor.pause();
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            count = monitor.inbox.recv_many(&mut batch, BATCH) => if count == 0 { return },
            () = tokio::time::sleep(pause) => {}
        }
        for message in batch.drain(..) {
            let input = match message {
                ToTrunks::Outcome(outcome) => monitor.outcome(outcome),
                ToTrunks::ProbeResponse { number, status, from } => {
                    TrunkInput::ProbeResponse { number, status, from }
                }
            };
            monitor.feed(input);
        }
        let now = monitor.clock.monotonic();
        if now >= poll_at {
            poll_at = now + POLL_INTERVAL;
            monitor.poll_sources();
        }
        monitor.feed(TrunkInput::Tick);
    }
}

impl TrunkMonitor {
    fn pause(&self) -> Duration {
        let now = self.clock.now();
        let due = self.trunks.next_timer().map(|at| Duration::from_millis(at.since(now)));
        due.unwrap_or(POLL_INTERVAL).clamp(Duration::from_millis(1), POLL_INTERVAL)
    }

    fn outcome(&self, outcome: CallOutcome) -> TrunkInput {
        let trunk = || self.config.borrow().tenants.trunk(&outcome.trunk).map(while_failing);
        match self.trunks.is_first_failure(&outcome).then(trunk).flatten() {
            Some(trunk) => TrunkInput::FirstFailure(Box::new(trunk), outcome),
            None => TrunkInput::Outcome(outcome),
        }
    }

    fn follow_config(&mut self) {
        let config = Arc::clone(&self.config.borrow_and_update());
        let mut watched = config.watched();
        let tracking =
            BTreeMap::from_iter(watched.iter().map(|trunk| (&trunk.name, trunk.tracking)));
        self.gossip.retain_trunks(|trunk| tracking.get(trunk) == Some(&Tracking::Gossiped));
        let failing = self.trunks.failing().filter(|trunk| !tracking.contains_key(*trunk));
        let failing = failing.filter_map(|trunk| config.tenants.trunk(trunk)).map(while_failing);
        let failing = Vec::from_iter(failing);
        let named = watched.iter().filter_map(|trunk| match &trunk.address {
            TrunkAddress::Name(query) => Some((trunk.name.clone(), query.clone())),
            TrunkAddress::Socket(_) => None,
        });
        self.named = named.collect();
        watched.extend(failing);
        self.feed(TrunkInput::Watch(config.shared.trunk_health.clone(), watched));
        self.report_carriers(false);
        let excess = config.excess_probes();
        if std::mem::replace(&mut self.excess_probes, excess) < excess {
            warn!(
                event = "trunk.too_many_probed",
                excess,
                "the limit of {MAX_PROBED_ROW_TRUNKS} probed trunks of tenants outside the document \
                 is exceeded, so those whose names sort last are not probed; set probe = false for some"
            );
        }
    }

    /// Sets the gauges of the carriers if their health has changed, or if `is_forced`.
    fn report_carriers(&mut self, is_forced: bool) {
        let document = Arc::clone(&self.config.borrow().shared);
        let view = self.trunks.view();
        let carriers = document.trunks.iter().filter(|trunk| trunk.role == TrunkRole::Carrier);
        let health = carriers.filter_map(|trunk| view.trunks.get_key_value(&trunk.name));
        let trunks = health.map(|(name, health)| (name.clone(), health.clone())).collect();
        let carriers = TrunksView { trunks, ..TrunksView::default() };
        if is_forced || carriers != self.carriers {
            report::trunks(&carriers, &self.unresolved);
            report::removed_trunks(&self.carriers, &carriers);
            self.carriers = carriers;
        }
    }

    /// Polls the inputs that have no change notification.
    fn poll_sources(&mut self) {
        if self.config.has_changed().unwrap_or(false) {
            self.follow_config();
        }
        let addresses = self.addresses();
        self.feed(TrunkInput::Addresses(addresses));
        self.feed(TrunkInput::Listeners(self.egress.listeners()));
        let reports = self.cluster_reports();
        self.feed(TrunkInput::Cluster(reports));
        let disabled = self.state.disabled_trunks();
        self.feed(TrunkInput::Disabled(
            disabled.outbound().map(|disabled| disabled.trunk.clone()).collect(),
        ));
        let unresolved: BTreeSet<Name> = self
            .named
            .iter()
            .filter(|(_, query)| matches!(self.locator.last(query), Some(Err(_))))
            .map(|(trunk, _)| trunk.clone())
            .collect();
        if unresolved != self.unresolved {
            self.unresolved = unresolved;
            self.report_carriers(true);
        }
        let places = self.named.iter().filter_map(|(trunk, query)| {
            let location = self.locator.last(query)?.ok()?;
            Some((trunk.clone(), location.addresses().collect()))
        });
        let places = places.collect();
        self.feed(TrunkInput::Resolved(places));
        let mut calls: BTreeMap<Name, u64> = BTreeMap::new();
        let config = Arc::clone(&self.config.borrow());
        for shard in &self.calls {
            for (trunk, count) in &*shard.borrow() {
                let trunk = config.trunk_names.resolve(trunk);
                if self.trunks.tracks(trunk) {
                    *calls.entry(trunk.into()).or_default() += count;
                }
            }
        }
        self.feed(TrunkInput::Calls(calls));
    }

    /// Returns the addresses that probes may be sent from: those that this node owns and has bound.
    fn addresses(&self) -> Vec<SocketAddr> {
        if !self.lease.is_valid(self.clock.monotonic()) {
            return Vec::new();
        }
        let addresses = self.egress.table.load().addresses_of(self.me).into_iter();
        addresses.filter(|address| self.egress.ports.is_bound(*address)).collect()
    }

    fn cluster_reports(&self) -> ClusterReports {
        let table = self.egress.table.load();
        let owners: BTreeSet<NodeId> = table.iter().map(|(_, ownership)| ownership.owner).collect();
        let here = self.state.nodes().into_iter().filter(|record| record.pop == self.pop);
        let pop_nodes: BTreeSet<NodeId> = here.map(|record| record.node).collect();
        let others = self.cluster.borrow();
        let others = others.live.iter().filter(|(node, _)| **node != self.me);
        let reports = others.map(|(node, member)| {
            let gossiped = member.status.trunks.iter();
            let reports =
                gossiped.filter_map(|(trunk, text)| Some((trunk.clone(), text.parse().ok()?)));
            (*node, reports.collect::<BTreeMap<Name, TrunkReport>>())
        });
        let reports = reports.collect();
        ClusterReports { probers: &owners & &pop_nodes, reports, pop_nodes }
    }

    fn feed(&mut self, input: TrunkInput) {
        self.trunks.handle(self.clock.now(), input);
        while let Some(output) = self.trunks.poll() {
            match output {
                TrunkOutput::Send { flow, bytes } => {
                    self.egress.send(flow, bytes, 0);
                }
                TrunkOutput::View(view) => {
                    self.publish.send_replace(view);
                    self.report_carriers(false);
                }
                TrunkOutput::Report(trunk, report) => {
                    self.gossip.set_trunk(&trunk, report.to_string());
                }
                TrunkOutput::Event(event) => {
                    report::trunk_event(&event, &self.config.borrow().routing)
                }
            }
        }
    }
}

/// The capacity of the monitor's queue.
const QUEUE: usize = 8_192;

/// The maximum number of messages handled per wake-up.
const BATCH: usize = 256;

/// How often the monitor polls gossip, the replicated state, the lease and the shards' counts.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
