//! A cluster, its user agents and their network, advanced in steps of one millisecond.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdline_check::cluster::Owners;
use holdline_cluster_tests::ua::Order;
use metrics_exporter_prometheus::PrometheusHandle;
use tempfile::TempDir;
use tokio::time::Instant;

use crate::config::{self, BACKUP, CALLEE, CALLER, Cluster};
use crate::disk::Disk;
use crate::faults::{Fault, Mutant};
use crate::host::{Clocks, Host};
use crate::invariants::alarms::Pager;
use crate::invariants::checker::{Checker, WireTap};
use crate::invariants::leader::Leaders;
use crate::invariants::media::{self, Relays};
use crate::invariants::owner::{self, Acting};
use crate::invariants::reads::Reads;
use crate::invariants::tolerance::Tolerance;
use crate::menus::Menus;
use crate::net::{HostId, Link, Net};
use crate::rng::SimRng;
use crate::sites::Layout;
use crate::trace::Trace;
use crate::user_agent::UserAgent;
use crate::workload::IGNORES_MOVES;

/// The complete state of a simulation.
#[derive(Debug)]
pub struct World {
    pub layout: Layout,
    pub net: Net,
    pub checker: Checker,
    /// The receiver of alarms.
    pub pager: Arc<Pager>,
    pub menus: Arc<Menus>,
    pub hosts: Vec<Host>,
    pub caller: UserAgent,
    /// The callee and the failover trunk.
    pub callees: [UserAgent; 2],
    pub leaders: Leaders,
    pub tolerance: Tolerance,
    pub reads: Reads,
    /// `None` unless calls are relayed.
    pub relays: Option<Relays>,
    owners: Owners,
    /// The times at which [`World::probe`] found a node not ready, each with that node.
    pub unready: Vec<(u64, usize)>,
    now_ms: u64,
    /// The restart time of each node that has exited.
    restart_at: BTreeMap<usize, u64>,
    _dir: TempDir,
}

/// The node with the slow clock. It is rarely the leader, because openraft favors higher ids.
pub const SLOW: usize = 0;

/// The number of hosts that follow the nodes: the caller, the callee and the failover trunk.
pub const USER_AGENTS: usize = 3;

/// The simulation's start time, 2026-01-01, in Unix seconds.
const TRUE_START_S: u64 = 1_767_225_600;

/// The restart delay of a node that has exited.
const RESTART_DELAY_MS: u64 = 1_000;

impl World {
    /// Creates a cluster whose hosts are all powered off.
    ///
    /// # Errors
    /// Fails if the temporary directory or a node's configuration cannot be created.
    pub fn new(
        cluster: Cluster,
        skew: u64,
        rng: &mut SimRng,
        trace: Trace,
        metrics: &PrometheusHandle,
    ) -> anyhow::Result<Self> {
        let dir = crate::os::unseeded(|| TempDir::with_prefix_in("holdline-sim-", scratch()))?;
        let net = Net::new(rng.fork(), trace);
        let layout = cluster.layout;
        let checker = Checker::new(layout.nodes)?;
        let relays_media = cluster.relays_media;
        net.tap(Box::new(WireTap { checker: checker.clone(), layout }));
        let all_hosts = || 0..layout.nodes + USER_AGENTS;
        for (from, to) in all_hosts().flat_map(|from| all_hosts().map(move |to| (from, to))) {
            if let Some(ms) = layout.delay_ms(from, to) {
                net.set_link(HostId(from), HostId(to), |link| link.delay_us = ms * 1_000);
            }
        }
        let nodes = 0..layout.nodes;
        let hosts_by_rpc: Arc<BTreeMap<SocketAddr, HostId>> =
            Arc::new(nodes.clone().map(|node| (config::rpc(node), HostId(node))).collect());
        let mut hosts = Vec::new();
        for node in nodes {
            let id = HostId(node);
            let config = cluster.config(node, &dir.path().join(node.to_string()))?;
            let disk = Disk::new(id, Arc::new(checker.clone()));
            disk.set_sync(rng.between(0, 2));
            let clocks = clocks(rng, skew);
            let net = net.clone();
            let by_rpc = Arc::clone(&hosts_by_rpc);
            let mut host = Host::new(id, config, net, by_rpc, disk, clocks, metrics.clone());
            host.has_relay = relays_media;
            hosts.push(host);
        }
        let base = Instant::now();
        let mut user_agent = |at: SocketAddr, number: usize| {
            let interface = net.boot(HostId(layout.nodes + number));
            UserAgent::new(at, interface, rng.number(), base)
        };
        let caller = user_agent(CALLER, 0);
        let mut callees = [user_agent(CALLEE, 1), user_agent(BACKUP, 2)];
        callees[0].ignores_moves = Some(format!("sip:{IGNORES_MOVES}"));
        Ok(Self {
            layout,
            net,
            pager: Arc::new(Pager::new(checker.clone())),
            menus: Arc::default(),
            checker,
            hosts,
            caller,
            callees,
            leaders: Leaders::default(),
            tolerance: Tolerance::default(),
            reads: Reads::default(),
            relays: relays_media.then(Relays::default),
            owners: Owners::default(),
            unready: Vec::new(),
            now_ms: 0,
            restart_at: BTreeMap::new(),
            _dir: dir,
        })
    }

    /// Injects a known bug.
    pub fn inject_bug(&mut self, mutant: Option<Mutant>) {
        let activate = |name: &str| holdline_model::mutant::activate(name.to_owned(), None);
        match mutant {
            Some(Mutant::CommitWithoutLeaderSync) => activate("commit-without-leader-sync"),
            Some(Mutant::CheckpointWithoutCalls) => activate("checkpoint-without-calls"),
            Some(Mutant::SnapshotBeforeFlush) => activate("snapshot-before-flush"),
            Some(Mutant::LyingDisks) => self.hosts.iter().for_each(|host| host.disk.lie()),
            Some(Mutant::SlowClock) => self.with(SLOW, |host| host.clocks.rate /= 2),
            Some(Mutant::SendBeforeCommit) => self.checker.hide_commits(),
            Some(Mutant::NoMove) => {
                for user_agent in self.callees.iter_mut().chain([&mut self.caller]) {
                    user_agent.ignores_moves = Some(String::new());
                }
            }
            Some(
                Mutant::RelayIgnoresSessions
                | Mutant::RelayIgnoresUpdates
                | Mutant::RelayIgnoresRemovals,
            ) => self.hosts.iter_mut().for_each(|host| host.relay_mutant = mutant),
            Some(Mutant::ForeignAddress) | None => {}
        }
    }

    /// Returns a node that considers itself the leader.
    #[must_use]
    pub fn leader(&self) -> Option<usize> {
        let leads =
            |host: &Host| host.started().is_some_and(|node| node.raft.leadership().borrow().is_me);
        self.hosts.iter().position(leads)
    }

    /// Checks each node as a carrier and a load balancer do, by OPTIONS and by its readiness.
    pub fn probe(&mut self) {
        for (node, host) in self.hosts.iter().enumerate() {
            self.caller.ping(self.now_ms, config::sip_address(node));
            if host.within(|started, _| started.control.node.status().is_ready) != Some(true) {
                self.unready.push((self.now_ms, node));
            }
        }
    }

    /// Returns the simulation time.
    #[must_use]
    pub const fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Advances the simulation by one millisecond.
    ///
    /// # Errors
    /// Fails if a node cannot be started, or the state cannot be read.
    pub fn step(&mut self) -> anyhow::Result<()> {
        self.now_ms += 1;
        let now = self.now_ms;
        self.menus.set_time(now);
        let clock_of =
            |id| Some(self.hosts.iter().find(|host| host.id == id)?.monotonic(now)?.into_std());
        for arrived in self.net.advance(now * 1_000, clock_of) {
            let user_agents = std::iter::once(&mut self.caller).chain(&mut self.callees);
            for user_agent in user_agents.filter(|agent| agent.local == arrived.to) {
                user_agent.receive(now, arrived.from, &arrived.bytes);
            }
        }
        self.caller.tick(now);
        self.callees.iter_mut().for_each(|callee| callee.tick(now));
        let due: Vec<usize> =
            self.restart_at.iter().filter(|(_, at)| **at <= now).map(|(node, _)| *node).collect();
        for node in due {
            self.boot(node)?;
        }
        let mut first_to_apply = None;
        for (node, host) in self.hosts.iter_mut().enumerate() {
            let applied = self.checker.applied();
            if let Some(ended) = host.step(now) {
                let how = ended.map_or_else(|error| error, |()| "graceful stop".to_owned());
                self.net.note(format_args!("{} exited: {how}", host.id));
                self.restart_at.entry(node).or_insert(now + RESTART_DELAY_MS);
            }
            host.disk.observe();
            if self.checker.applied() > applied {
                first_to_apply = Some(node);
            }
        }
        if let Some(first) = first_to_apply.and_then(|node| self.hosts.get(node)) {
            self.reads.applied_by(first, now, &self.hosts, &self.checker);
        }
        self.checker.compare_calls(now);
        self.check_invariants();
        if let Some(relays) = self.relays.as_mut().filter(|_| now.is_multiple_of(media::EVERY_MS)) {
            let [callee, backup] = &self.callees;
            let peers = [&self.caller, callee, backup];
            for violation in relays.check(&self.checker, &self.hosts, peers)? {
                self.checker.report(format!("{now} ms: media: {violation}"));
            }
        }
        Ok(())
    }

    /// Starts a node unless it is running.
    ///
    /// # Errors
    /// Fails if the node cannot be started.
    pub fn boot(&mut self, node: usize) -> anyhow::Result<()> {
        self.restart_at.remove(&node);
        let Some(host) = self.hosts.get_mut(node).filter(|host| !host.is_up()) else {
            return Ok(());
        };
        self.net.note(format_args!("{} started", host.id));
        host.boot(self.now_ms, self.pager.clone(), Arc::clone(&self.menus))
    }

    /// Initializes the cluster through the last two nodes at once, as two operators might.
    pub fn init(&self) {
        for host in self.hosts.iter().rev().take(2) {
            let Some(started) = host.started() else { continue };
            host.spawn(async move {
                // If no request succeeds, the cluster does not converge.
                let _result = started.control.membership.init(false).await;
            });
        }
    }

    /// Restarts the nodes whose volumes are not mounted, with their volumes.
    fn mount_volumes(&mut self) -> anyhow::Result<()> {
        for node in 0..self.hosts.len() {
            if self.hosts.get_mut(node).is_some_and(Host::mount_volume) {
                self.boot(node)?;
            }
        }
        Ok(())
    }

    /// Checks the invariants that apply at every step.
    fn check_invariants(&mut self) {
        if let Some(violation) = self.tolerance.step(self.now_ms, &self.hosts) {
            self.checker.report(violation);
        }
        let mut acting = Vec::new();
        // A paused process serves no slots, and its clock is stale.
        for host in self.hosts.iter().filter(|host| !host.is_paused()) {
            let Some(started) = host.started() else { continue };
            let (leads, term) = {
                let leadership = started.raft.leadership();
                let leadership = leadership.borrow();
                (leadership.is_me, leadership.term)
            };
            if leads && let Some(violation) = self.leaders.leads(host.id, term) {
                self.checker.report(violation);
            }
            acting.extend(host.within(|started, now| {
                let me = config::node_id(host.id.0);
                let may = started.raft.lease().is_valid(now)
                    && started.control.node.status().slots_owned > 0;
                let slots = if may { started.raft.state().slots() } else { Vec::new() };
                let mine = slots.into_iter().filter(|slot| slot.owner == me);
                let acting = mine.filter_map(|slot| {
                    let reason = slot.history.last()?.reason;
                    Some(Acting { node: me, slot: slot.slot, epoch: slot.epoch, reason })
                });
                acting.collect::<Vec<_>>()
            }));
        }
        for violation in owner::violations(&mut self.owners, acting.into_iter().flatten().collect())
        {
            self.checker.report(format!("{} ms: owner: {violation}", self.now_ms));
        }
    }

    /// Sends a command to the caller.
    pub fn order(&mut self, order: Order) {
        self.caller.order(self.now_ms, order);
    }

    /// Injects a fault.
    pub fn begin(&mut self, fault: Fault) {
        self.net.note(format_args!("fault: {fault:?}"));
        match fault {
            Fault::CutOneWay(one, other) => self.cut(one, other, true),
            Fault::Cut(one, other) => {
                self.cut(one, other, true);
                self.cut(other, one, true);
            }
            Fault::CutInbound(node)
            | Fault::CutOutbound(node)
            | Fault::Isolate(node)
            | Fault::Unplug(node) => self.cut_all(node, fault),
            Fault::BlackHole(_) | Fault::BlackHoleInbound(_) | Fault::BlackHoleOneWay(..) => {
                self.set_links_of(fault, |link| link.black_hole = true);
            }
            Fault::LateDelivery(_, ms) => {
                self.set_links_of(fault, |link| link.late_us = ms * 1_000)
            }
            Fault::Loss(rate) => self.net.set_links(|link| link.loss = rate),
            Fault::Delay(ms) => self.net.set_links(|link| link.jitter_us = ms * 1_000),
            Fault::Disorder(rate) => self.net.set_links(|link| {
                link.duplicate = rate;
                link.reorder = rate;
            }),
            Fault::Kill(node) => self.crash(node, true),
            Fault::PowerCut(node) => self.crash(node, false),
            Fault::Blackout => (0..self.hosts.len()).for_each(|node| self.crash(node, false)),
            Fault::EmptyMajority(survivor) => {
                for node in 0..self.hosts.len() {
                    self.crash(node, false);
                    let empty = Disk::new(HostId(node), Arc::new(self.checker.clone()));
                    if node != survivor {
                        self.with(node, |host| host.unmount_volume(empty));
                    }
                    // The empty nodes get a head start.
                    let delay = if node == survivor { RESTART_DELAY_MS } else { 1 };
                    self.restart_at.insert(node, self.now_ms + delay);
                }
            }
            Fault::Pause(node) => self.with(node, |host| host.pause(true)),
            Fault::Stop(node) => self.with(node, |host| host.request_stop()),
            Fault::SlowDisk(node, ms) => self.with(node, |host| host.disk.set_sync(ms)),
            Fault::DiskFails(node) => {
                self.with(node, |host| host.disk.fail(holdline_storage::engine::DiskFault::Io));
            }
            Fault::WallJump(node, ms) => self.with(node, |host| host.jump_wall(ms)),
            Fault::Drain(node) => self.drain(node, true),
            Fault::HangUp(node) => self.hang_up(node),
        }
    }

    /// Heals a fault.
    ///
    /// # Errors
    /// Fails if a node cannot be started.
    pub fn end(&mut self, fault: Fault) -> anyhow::Result<()> {
        self.net.note(format_args!("healed: {fault:?}"));
        let default_link = Link::default();
        match fault {
            Fault::CutOneWay(one, other) => self.cut(one, other, false),
            Fault::Cut(one, other) => {
                self.cut(one, other, false);
                self.cut(other, one, false);
            }
            Fault::CutInbound(node)
            | Fault::CutOutbound(node)
            | Fault::Isolate(node)
            | Fault::Unplug(node) => {
                self.reconnect(node);
            }
            Fault::BlackHole(_) | Fault::BlackHoleInbound(_) | Fault::BlackHoleOneWay(..) => {
                self.set_links_of(fault, |link| link.black_hole = false);
            }
            Fault::LateDelivery(..) => self.set_links_of(fault, |link| link.late_us = 0),
            Fault::Loss(_) => self.net.set_links(|link| link.loss = default_link.loss),
            Fault::Delay(_) => self.net.set_links(|link| link.jitter_us = default_link.jitter_us),
            Fault::Disorder(_) => self.net.set_links(|link| {
                link.duplicate = default_link.duplicate;
                link.reorder = default_link.reorder;
            }),
            Fault::Kill(node) | Fault::PowerCut(node) => self.boot(node)?,
            Fault::Blackout => {
                for node in 0..self.hosts.len() {
                    self.boot(node)?;
                }
            }
            Fault::EmptyMajority(_) => self.mount_volumes()?,
            Fault::SlowDisk(node, _) => self.with(node, |host| host.disk.set_sync(1)),
            Fault::Pause(node) => self.with(node, |host| host.pause(false)),
            Fault::Drain(node) => self.drain(node, false),
            // These need no healing: a node that exits is restarted by `step`.
            Fault::Stop(_) | Fault::DiskFails(_) | Fault::WallJump(..) | Fault::HangUp(_) => {}
        }
        Ok(())
    }

    /// Heals all faults.
    ///
    /// # Errors
    /// Fails if a node cannot be started.
    pub fn heal(&mut self) -> anyhow::Result<()> {
        self.net.note(format_args!("all faults healed"));
        self.net.set_links(|link| *link = Link { delay_us: link.delay_us, ..Link::default() });
        self.mount_volumes()?;
        for node in 0..self.hosts.len() {
            self.with(node, |host| {
                host.disk.set_sync(1);
                host.pause(false);
            });
            self.boot(node)?;
            self.drain(node, false);
        }
        Ok(())
    }

    fn with(&mut self, node: usize, change: impl FnOnce(&mut Host)) {
        if let Some(host) = self.hosts.get_mut(node) {
            change(host);
        }
    }

    fn crash(&mut self, node: usize, resets: bool) {
        self.restart_at.remove(&node);
        self.with(node, |host| host.crash(resets));
    }

    fn cut(&self, from: usize, to: usize, cut: bool) {
        self.net.set_link(HostId(from), HostId(to), |link| link.cut = cut);
    }

    /// Cuts a node's outbound links, inbound links or both. Only unplugging includes those to the
    /// user agents.
    fn cut_all(&self, node: usize, fault: Fault) {
        let outbound = !matches!(fault, Fault::CutInbound(_));
        let inbound = !matches!(fault, Fault::CutOutbound(_));
        let user_agents = matches!(fault, Fault::Unplug(_));
        let others = if user_agents { self.hosts.len() + USER_AGENTS } else { self.hosts.len() };
        for other in (0..others).filter(|other| *other != node) {
            if outbound {
                self.cut(node, other, true);
            }
            if inbound {
                self.cut(other, node, true);
            }
        }
    }

    /// Changes the links between nodes on which `fault` affects large packets.
    fn set_links_of(&self, fault: Fault, change: impl Fn(&mut Link)) {
        let nodes = || 0..self.hosts.len();
        for (from, to) in nodes().flat_map(|from| nodes().map(move |to| (from, to))) {
            let is_affected = match fault {
                Fault::BlackHole(node) | Fault::LateDelivery(node, _) => from == node,
                Fault::BlackHoleInbound(node) => to == node,
                _ => fault == Fault::BlackHoleOneWay(from, to),
            };
            if is_affected && from != to {
                self.net.set_link(HostId(from), HostId(to), &change);
            }
        }
    }

    fn reconnect(&self, node: usize) {
        for other in (0..self.hosts.len() + USER_AGENTS).filter(|other| *other != node) {
            self.cut(node, other, false);
            self.cut(other, node, false);
        }
    }

    /// Drains or undrains a node through any running node.
    fn drain(&self, node: usize, draining: bool) {
        let running = self.hosts.iter().find_map(|host| Some((host, host.started()?)));
        let Some((host, started)) = running else { return };
        let id = config::node_id(node);
        host.spawn(async move {
            // Both requests may fail without quorum, which the run tolerates.
            let _result = started.control.membership.set_draining(id, draining).await;
            let _result = crate::access::audit_drain(&started.control, id, draining).await;
        });
    }

    fn hang_up(&self, node: usize) {
        let Some(host) = self.hosts.get(node) else { return };
        let Some(started) = host.started() else { return };
        host.spawn(async move {
            let calls = started.raft.state().calls(None, 1);
            if let Some(call) = calls.ok().and_then(|page| page.calls.into_iter().next()) {
                // The call may already have ended.
                let _over = started.control.calls.hang_up(call.call).await;
            }
        });
    }
}

impl Drop for World {
    fn drop(&mut self) {
        self.checker.forget_nodes();
    }
}

/// Returns the directory for temporary files, in memory if possible because they need not be
/// durable.
fn scratch() -> std::path::PathBuf {
    let memory = std::path::Path::new("/dev/shm");
    if memory.is_dir() { memory.to_owned() } else { std::env::temp_dir() }
}

fn clocks(rng: &mut SimRng, skew: u64) -> Clocks {
    Clocks {
        origin: Duration::from_millis(rng.between(10_000, 10_000_000)),
        wall: Duration::from_secs(TRUE_START_S) + Duration::from_millis(rng.between(0, 200)),
        rate: 1_000_000 - skew + rng.between(0, skew * 2),
    }
}
