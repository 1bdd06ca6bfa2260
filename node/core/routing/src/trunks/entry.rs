//! The state of one trunk on this node.

use std::collections::VecDeque;
use std::net::IpAddr;

use holdline_model::hash::{fnv1a, mix};
use holdline_model::{Millis, Name, NodeId};
use holdline_sip::locate::ServerAddress;
use rand_xoshiro::SplitMix64;

use super::breaker::Breaker;
use super::latency::Latency;
use super::probe::{ProbeResult, TrunkProbe};
use super::quality::Quality;
use super::{
    BreakerOptions, ClusterReports, Reachability, Tracking, TrunkEvent, TrunkHealth, TrunkOptions,
    TrunkOutput, TrunkReport, TrunkState, WatchedTrunk,
};
use crate::TrunkAddress;

#[derive(Debug)]
pub(super) struct TrunkEntry {
    /// The trunk's address as it is written in a URI.
    pub(super) host: String,
    /// The flow of the latest probe.
    pub(super) probe_flow: Option<holdline_model::Flow>,
    pub(super) watched: WatchedTrunk,
    /// The addresses that the trunk's host name resolves to, or its fixed address.
    servers: Vec<ServerAddress>,
    turn: usize,
    /// The address that is being probed.
    server: Option<ServerAddress>,
    pub(super) calls_here: u64,
    pub(super) breaker: Breaker,
    pub(super) probe: TrunkProbe,
    pub(super) latency: Latency,
    pub(super) quality: Quality,
    prober: Option<NodeId>,
    /// Latency in milliseconds reported by the prober, if that is another node.
    latency_there: Option<u32>,
    reported: Option<TrunkReport>,
    /// Earliest time for the next report that changes only latency or call count.
    report_at: Millis,
    /// The time under which the entry is listed in the tracker's timers.
    pub(super) timer_at: Option<Millis>,
    /// When the entry is removed, unless it is permanent.
    pub(super) forget_at: Millis,
}

impl TrunkEntry {
    pub(super) fn new(trunk: WatchedTrunk) -> Self {
        Self {
            host: trunk.address.with_transport(trunk.transport),
            probe_flow: None,
            servers: match trunk.address {
                TrunkAddress::Socket(address) => {
                    vec![ServerAddress { transport: trunk.transport, address }]
                }
                TrunkAddress::Name(_) => Vec::new(),
            },
            turn: 0,
            server: None,
            watched: trunk,
            calls_here: 0,
            breaker: Breaker::default(),
            probe: TrunkProbe::default(),
            latency: Latency::default(),
            quality: Quality::default(),
            prober: None,
            latency_there: None,
            reported: None,
            report_at: Millis::default(),
            timer_at: None,
            forget_at: Millis::default(),
        }
    }

    pub(super) fn is_permanent(&self) -> bool {
        self.watched.tracking != Tracking::WhileFailing
    }

    pub(super) fn next_timers(
        &self,
        options: &BreakerOptions,
    ) -> impl Iterator<Item = Millis> + use<> {
        [self.breaker.next_timer(options), self.probe.next_timer()].into_iter().flatten()
    }

    /// Updates the addresses that the trunk's host name resolves to.
    pub(super) fn set_servers(&mut self, servers: Vec<ServerAddress>) {
        if matches!(self.watched.address, TrunkAddress::Name(_)) && self.servers != servers {
            self.server = self.server.filter(|server| servers.contains(server));
            self.servers = servers;
        }
    }

    /// Selects the next address to probe, round robin.
    pub(super) fn next_server(&mut self) {
        self.turn = self.turn.wrapping_add(1);
        let turn = self.turn.checked_rem(self.servers.len());
        self.server = turn.and_then(|turn| self.servers.get(turn)).copied();
    }

    /// Returns the address of the probe in flight, or of the next probe.
    pub(super) fn server(&self) -> Option<ServerAddress> {
        self.server.or_else(|| self.servers.first().copied())
    }

    /// Returns true if `address` is one of the trunk's destinations or sources.
    pub(super) fn is_at(&self, address: IpAddr) -> bool {
        let is_it =
            |server: &ServerAddress| server.address.ip().to_canonical() == address.to_canonical();
        self.servers.iter().chain(&self.server).any(is_it)
            || self.watched.sources.iter().any(|block| block.contains(address))
    }

    /// Records the result of a probe sent by this node.
    pub(super) fn probed(
        &mut self,
        now: Millis,
        name: &Name,
        outcome: ProbeResult,
        out: &mut VecDeque<TrunkOutput>,
    ) {
        let is_alive = match outcome {
            ProbeResult::Responded { after_ms } => {
                self.latency.measured(after_ms);
                self.breaker.probe_succeeded(now);
                true
            }
            ProbeResult::Missed => false,
        };
        let trunk = name.clone();
        out.push_back(TrunkOutput::Event(TrunkEvent::Probed { trunk, is_alive }));
    }

    /// Starts probing if this node is the elected prober; otherwise adopts the prober's result.
    pub(super) fn follow(
        &mut self,
        now: Millis,
        name: &Name,
        me: NodeId,
        cluster: &ClusterReports,
        options: &TrunkOptions,
        rng: &mut SplitMix64,
    ) {
        // The failed probes of a node that cannot use the trunk would take it down for the whole PoP.
        let can_probe = |node: &NodeId| match cluster.reports.get(node) {
            _ if *node == me => self.watched.unusable.is_none(),
            reports => !reports
                .and_then(|reports| reports.get(name))
                .is_some_and(|report| report.is_unusable),
        };
        let probers = cluster.probers.iter().copied().filter(can_probe);
        self.prober = elected(name, probers.filter(|_| self.watched.is_probed));
        match self.prober {
            Some(prober) if prober == me => {
                self.latency_there = None;
                self.probe.begin(now, &options.probe, rng);
            }
            Some(prober) => {
                self.probe.stop();
                let report = cluster.reports.get(&prober).and_then(|reports| reports.get(name));
                if let Some(report) = report {
                    self.latency_there = report.latency_ms;
                    if self.probe.reachability() != report.reachability {
                        self.probe.adopt(report.reachability);
                    }
                }
            }
            // No node can probe at the moment, so the last result is kept.
            None => self.probe.stop(),
        }
        let open = cluster.pop_nodes.iter().filter(|node| **node != me);
        let open = open.filter_map(|node| cluster.reports.get(node)?.get(name)?.open_until);
        if let Some(until) = open.max() {
            self.breaker.adopt(now, &options.breaker, until);
        }
    }

    pub(super) fn health(
        &self,
        name: &Name,
        cluster: &ClusterReports,
        is_disabled: bool,
    ) -> TrunkHealth {
        let elsewhere = cluster.reports.values().filter_map(|reports| reports.get(name));
        let elsewhere: u64 = elsewhere.map(|report| report.calls).fold(0, u64::saturating_add);
        TrunkHealth {
            state: if is_disabled { TrunkState::Disabled } else { self.state() },
            reachability: self.probe.reachability(),
            prober: self.prober,
            latency_ms: self.latency.ms().or(self.latency_there),
            quality: self.quality.percent(),
            calls: self.calls_here.saturating_add(elsewhere),
        }
    }

    fn state(&self) -> TrunkState {
        match (&self.watched.unusable, self.probe.reachability()) {
            (Some(cause), _) => TrunkState::Unusable(cause.clone()),
            (None, Reachability::Unreachable) => {
                TrunkState::Down { until: self.breaker.open_until() }
            }
            (None, Reachability::Reachable | Reachability::Suspect) => self.breaker.state(),
        }
    }

    /// Emits an event for each difference from the previously published health.
    pub(super) fn emit_changes(
        &self,
        name: &Name,
        published: Option<&TrunkHealth>,
        is: &TrunkHealth,
        out: &mut VecDeque<TrunkOutput>,
    ) {
        let Some(published) = published else { return };
        if published.reachability != is.reachability {
            let trunk = name.clone();
            let reachability = is.reachability;
            out.push_back(TrunkOutput::Event(TrunkEvent::ReachabilityChanged {
                trunk,
                reachability,
            }));
        }
        if published.state != is.state {
            let trunk = name.clone();
            let state = is.state.clone();
            out.push_back(TrunkOutput::Event(TrunkEvent::StateChanged { trunk, state }));
        }
    }

    /// Reports the trunk's state to the other nodes if it has changed.
    pub(super) fn report(
        &mut self,
        now: Millis,
        name: &Name,
        is_urgent: bool,
        out: &mut VecDeque<TrunkOutput>,
    ) {
        let report = TrunkReport {
            reachability: self.probe.reachability(),
            latency_ms: self.latency.ms(),
            open_until: self.breaker.open_until(),
            calls: self.calls_here,
            is_unusable: self.watched.unusable.is_some(),
        };
        if self.reported == Some(report) || (!is_urgent && now < self.report_at) {
            return;
        }
        self.reported = Some(report);
        self.report_at = now.plus_ms(REPORT_INTERVAL_MS);
        out.push_back(TrunkOutput::Report(name.clone(), report));
    }
}

/// Elects the node that probes a trunk. Rendezvous hashing ensures that, when a node leaves, only
/// its own trunks get a new prober.
fn elected(name: &Name, probers: impl Iterator<Item = NodeId>) -> Option<NodeId> {
    let trunk = fnv1a(name.as_bytes());
    probers.max_by_key(|node| mix(trunk ^ mix(node.0)))
}

/// Minimum interval between reports that change only latency or call count, in milliseconds.
const REPORT_INTERVAL_MS: u64 = 1_000;
