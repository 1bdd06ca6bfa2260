//! The phases of a run: form the cluster, place calls under faults, heal, place more calls, and
//! check the result.

mod durability;
mod scenario;
mod sites;

use std::fmt;

use holdline_check::{Condition, Incident, Report};
use holdline_model::AddressScope;
use metrics_exporter_prometheus::PrometheusBuilder;

use crate::administrator::Administrator;
use crate::config::{self, Cluster};
use crate::faults::{self, Mutant, Planned};
use crate::invariants::api_calls::ApiClient;
use crate::invariants::recordings::{self, Census};
use crate::invariants::{self, calls, convergence, replicas};
use crate::net::Counts;
use crate::os::{self, Reading};
use crate::rng::SimRng;
use crate::rows::SignUps;
use crate::sites::{Layout, SiteFault, incident};
use crate::trace::Trace;
use crate::workload::{self, Workload};
use crate::world::{SLOW, World};

pub use scenario::Scenario;

/// The parameters of a run.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub seed: u64,
    /// The cluster size; if `None`, the seed chooses 3 or 5.
    pub nodes: Option<usize>,
    /// Whether to inject faults.
    pub faults: bool,
    /// How long calls are placed, in milliseconds.
    pub work_ms: u64,
    /// Whether to print the trace.
    pub trace: bool,
    /// Whether wall clocks step by up to a minute instead of up to a second; see [`faults::limit_clock_steps`].
    pub wild_clocks: bool,
    /// A known bug to inject.
    pub mutant: Option<Mutant>,
    /// A scripted fault that precedes the other work.
    pub scenario: Option<Scenario>,
    /// Spreads the nodes over sites, and replaces the other work with this fault.
    pub sites: Option<SiteFault>,
    /// With `None`, the seed or the mutant chooses.
    pub media: Option<MediaPath>,
}

/// The path of the media of the caller's calls. That of API calls is always direct.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum MediaPath {
    Direct,
    Relayed,
}

/// The result of a run.
#[derive(Debug)]
pub struct Outcome {
    /// Invariant violations, in the order detected.
    pub violations: Vec<String>,
    /// The fault schedule.
    pub planned: Vec<Planned>,
    pub layout: Layout,
    /// What a scenario did, or what happened to the sites.
    pub incidents: Vec<Incident>,
    /// The harmed calls and the allowances. It is empty if a violation cut the run short.
    pub report: Report,
    /// The number of calls placed.
    pub calls: u64,
    /// The number of calls answered.
    pub answered: usize,
    /// The number of elections.
    pub leaders: usize,
    /// The number of green verdicts checked.
    pub green: usize,
    /// How often a follower applied an entry before its leader knew that it was committed.
    pub early_commits: usize,
    /// The number of linearizable reads checked.
    pub reads: usize,
    /// The number of restarts that began at a checkpoint and had to replay entries.
    pub replays: usize,
    /// How often a relay's session agreed with its peers. `None` unless calls were relayed.
    pub sessions: Option<usize>,
    /// The number of menus whose digits all reached the application.
    pub menus: usize,
    /// The numbers of conferences that started, and of completed recordings with audio.
    pub conferences: usize,
    pub recordings: usize,
    /// The highest applied index.
    pub entries: u64,
    pub simulated_ms: u64,
    pub counts: Counts,
    /// The trace's hash and line count.
    pub trace: (u64, u64),
}

impl Plan {
    /// Returns whether the run ends by replacing every disk, as one in eight runs with faults does.
    fn wipes(&self) -> bool {
        self.faults && self.mutant.is_none() && self.seed.is_multiple_of(8)
    }

    /// Returns whether calls are relayed, as by default in two of five runs.
    fn relays_media(&self) -> bool {
        let by_default = self.mutant.map_or(self.seed % 5 >= 3, Mutant::is_in_relay);
        self.media.map_or(by_default, |path| path == MediaPath::Relayed)
    }
}

/// Performs a run. Call it on a dedicated thread, which stays seeded afterwards.
///
/// # Errors
/// Fails if the simulation itself breaks. Violations are returned in the [`Outcome`].
pub fn run(plan: &Plan) -> anyhow::Result<Outcome> {
    os::seed(plan.seed);
    // Build this before time is frozen, because it calibrates against the CPU's cycle counter.
    let metrics = PrometheusBuilder::new().build_recorder().handle();
    let _frozen = os::freeze(Reading::default());
    let mut rng = SimRng::new(plan.seed);
    let nodes = plan.nodes.unwrap_or(if rng.chance(300) { 5 } else { 3 });
    let sites = plan.sites.map(|fault| fault.plan(plan.seed, nodes, &mut rng));
    let layout = sites.map_or(Layout::lan(nodes), |(_, layout)| layout);
    let plan = &Plan { sites: sites.map(|(fault, _)| fault), ..*plan };
    let nodes = layout.nodes;
    let is_scope_wrong = plan.mutant == Some(Mutant::ForeignAddress);
    let mut cluster = Cluster {
        layout,
        scope: if is_scope_wrong { AddressScope::Cluster } else { layout.scope },
        slots: rng.pick(&[8, 16, 64]).unwrap_or(16),
        snapshot_threshold: rng.pick(&[120, 400, 200_000]).unwrap_or(400),
        cdr_fetch_bytes_per_s: if plan.wipes() { 8_000 } else { 6 << 20 },
        failback_delay_ms: rng.between(300, 2_000),
        relays_media: plan.relays_media(),
    };
    if plan.scenario == Some(Scenario::Blackouts) {
        // The interval of the checkpoints follows that of the snapshots.
        cluster.snapshot_threshold = 120;
    }
    // In a quarter of the runs, clocks drift by up to 3 %, which is within the lease's safety
    // margin.
    let skew = if plan.faults && rng.chance(250) { 30_000 } else { 200 };
    let mut world = World::new(cluster, skew, &mut rng, Trace::new(plan.trace), &metrics)?;
    let sip_addresses = (0..nodes).map(config::sip_address).collect();
    let workload = Workload::new(
        rng.fork(),
        sip_addresses,
        rng.between(40, 300),
        sites.is_some(),
        cluster.relays_media,
    );
    let end = FORMED_MS + plan.work_ms;
    let planned = match plan.mutant {
        Some(Mutant::SlowClock) => repeated_partitions(end),
        _ if plan.faults => {
            let planned = faults::plan(&mut rng, nodes, FORMED_MS, end);
            if plan.wild_clocks { planned } else { faults::limit_clock_steps(planned) }
        }
        _ => Vec::new(),
    };
    world.inject_bug(plan.mutant);
    let mut run = Run {
        world,
        workload,
        rng,
        planned,
        incidents: Vec::new(),
        fresh: Vec::new(),
        administrator: Administrator::default(),
        sign_ups: SignUps::default(),
        api_client: ApiClient::default(),
    };
    run.run_phases(plan)?;
    run.outcome(plan)
}

/// Partitions the node with the slow clock for three seconds in every five. Its lease lasts
/// that long, and the others take over after half of it.
fn repeated_partitions(end: u64) -> Vec<Planned> {
    let times = (FORMED_MS..end).step_by(5_000);
    let fault = faults::Fault::Isolate(SLOW);
    times.map(|from_ms| Planned { fault, from_ms, to_ms: from_ms + 3_000 }).collect()
}

struct Run {
    world: World,
    workload: Workload,
    rng: SimRng,
    planned: Vec<Planned>,
    incidents: Vec<Incident>,
    /// The numbers of the calls that were placed after healing.
    fresh: Vec<String>,
    administrator: Administrator,
    sign_ups: SignUps,
    api_client: ApiClient,
}

impl Run {
    fn run_phases(&mut self, plan: &Plan) -> anyhow::Result<()> {
        let scripts = workload::scripts(&mut self.rng, plan.sites.is_some(), plan.relays_media());
        for (callee, orders) in self.world.callees.iter_mut().zip(scripts) {
            orders.into_iter().for_each(|order| callee.order(0, order));
        }
        ApiClient::scripts().into_iter().for_each(|order| self.world.callees[0].order(0, order));
        for node in 0..self.world.hosts.len() {
            self.world.boot(node)?;
        }
        self.until(100)?;
        self.world.init();
        self.converge("form")?;
        // The fault schedule starts at this time.
        self.until(FORMED_MS)?;
        if let Some(scenario) = plan.scenario {
            let condition = match scenario {
                // The last two record each of their faults.
                Scenario::SlowEverywhere | Scenario::Stalls | Scenario::Blackouts => {
                    Condition::Slow
                }
                Scenario::EmptyMajority => Condition::NoQuorum,
                _ => Condition::Impaired,
            };
            self.incidents.push(incident(condition, None, self.world.now_ms(), u64::MAX));
            self.play(scenario)?;
            self.close();
        }
        match plan.sites {
            Some(fault) => self.play_between_sites(fault)?,
            None => self.work(plan.work_ms)?,
        }
        self.world.heal()?;
        self.converge("heal")?;
        self.fresh_calls()?;
        self.settle()?;
        self.settle_recordings()?;
        if plan.wipes() {
            self.wipe_in_turn()?;
        }
        self.compare_replicas()?;
        self.settle_alarms(plan.wipes())
    }

    /// Waits until a check that starts from now on has found all replicas equal.
    fn compare_replicas(&mut self) -> anyhow::Result<()> {
        let applied = self.world.checker.applied();
        let deadline = self.world.now_ms() + CONVERGE_MS;
        while !self.failed() {
            let now = self.world.now_ms();
            if replicas::check(now, &self.world.hosts, &self.world.checker)? > Some(applied) {
                break;
            }
            if now >= deadline {
                self.world.checker.report("replicas: no check compared all nodes".to_owned());
            }
            self.until(now + replicas::EVERY_MS)?;
        }
        Ok(())
    }

    /// Empties each node in turn. The next follows as soon as the previous one reports that it is
    /// ready, whatever it really holds. Afterwards every node must have all CDRs.
    fn wipe_in_turn(&mut self) -> anyhow::Result<()> {
        for node in 0..self.world.hosts.len() {
            self.world.hosts.get_mut(node).map_or(Ok(()), crate::host::Host::wipe)?;
            self.world.boot(node)?;
            let is_ready = |world: &World| {
                let local =
                    world.hosts.get(node)?.within(|started, _| started.control.node.status())?;
                let is_back = local.formed && local.votes && local.safe && local.lease_held;
                (is_back && local.cdrs_to_fetch.is_none()).then_some(())
            };
            let deadline = self.world.now_ms() + CONVERGE_MS;
            while is_ready(&self.world).is_none() && !self.failed() {
                if self.world.now_ms() >= deadline {
                    self.world.checker.report(format!("wipe: node {node} did not become ready"));
                }
                self.until(self.world.now_ms() + 10)?;
            }
        }
        self.converge("wipe")
    }

    /// Waits until the active alarms are correct and all events are delivered.
    fn settle_alarms(&mut self, is_wiped: bool) -> anyhow::Result<()> {
        let deadline = self.world.now_ms() + CONVERGE_MS;
        while let Some(missing) = self.world.pager.missing(is_wiped)?.filter(|_| !self.failed()) {
            if self.world.now_ms() >= deadline {
                self.world.checker.report(missing);
            }
            self.until(self.world.now_ms() + 50)?;
        }
        Ok(())
    }

    fn failed(&self) -> bool {
        !self.world.checker.violations().is_empty()
    }

    fn until(&mut self, ms: u64) -> anyhow::Result<()> {
        while self.world.now_ms() < ms && !self.failed() {
            self.world.step()?;
        }
        Ok(())
    }

    /// Waits until the cluster has converged.
    fn converge(&mut self, what: &str) -> anyhow::Result<()> {
        let deadline = self.world.now_ms() + CONVERGE_MS;
        loop {
            let applied = self.world.checker.applied();
            let Some(missing) = convergence::missing(&self.world.hosts, applied) else {
                return Ok(());
            };
            if self.failed() {
                return Ok(());
            }
            if self.world.now_ms() >= deadline {
                let violation =
                    format!("convergence: {what}: not reached within {CONVERGE_MS} ms: {missing}");
                self.world.checker.report(violation);
                return Ok(());
            }
            for _ in 0..10 {
                self.world.step()?;
            }
        }
    }

    /// Runs the workloads while injecting the scheduled faults.
    fn work(&mut self, ms: u64) -> anyhow::Result<()> {
        let until = self.world.now_ms() + ms;
        let planned = self.planned.clone();
        while self.world.now_ms() < until && !self.failed() {
            let now = self.world.now_ms();
            for Planned { fault, .. } in planned.iter().filter(|scheduled| scheduled.from_ms == now)
            {
                self.world.begin(*fault);
            }
            for Planned { fault, .. } in planned.iter().filter(|scheduled| scheduled.to_ms == now) {
                self.world.end(*fault)?;
            }
            if self.world.layout.sites == 1 {
                crate::decks::apply(&self.world.hosts, now);
                crate::user_imports::start(&self.world.hosts, now);
                self.administrator.work(now, &self.world.hosts);
                self.sign_ups.work(now, &self.world.hosts);
                self.api_client.work(now, &self.world.hosts);
                invariants::balance::pay(&self.world.hosts, now);
            } else if now.is_multiple_of(PROBE_MS) {
                self.world.probe();
            }
            if now.is_multiple_of(replicas::EVERY_MS) {
                replicas::check(now, &self.world.hosts, &self.world.checker)?;
            }
            if let Some(order) = self.workload.due(now) {
                self.world.order(order);
            }
            self.world.step()?;
        }
        Ok(())
    }

    /// Places calls after healing.
    fn fresh_calls(&mut self) -> anyhow::Result<()> {
        for _ in 0..FRESH_CALLS {
            let Some((number, order)) = self.workload.plain() else { continue };
            self.fresh.push(number);
            self.world.order(order);
            self.until(self.world.now_ms() + 50)?;
        }
        Ok(())
    }

    /// Waits until every call has ended for all parties, or [`SETTLE_MS`] has passed.
    fn settle(&mut self) -> anyhow::Result<()> {
        // A call that could not be moved is ended by probes, which take two more timeouts.
        let periods = if self.world.layout.sites == 1 { 1 } else { 3 };
        let deadline = self.world.now_ms() + periods * SETTLE_MS;
        while self.world.now_ms() < deadline && !self.failed() && !self.settled() {
            for _ in 0..50 {
                self.world.step()?;
            }
        }
        self.until(self.world.now_ms() + 1_000)
    }

    /// Waits until no conference or recording is left, and reports those that stay.
    fn settle_recordings(&mut self) -> anyhow::Result<()> {
        let deadline = self.world.now_ms() + recordings::SETTLE_MS;
        while !self.failed() {
            let Some(leak) = Census::of(&self.world.checker.state())?.leaks.pop() else { break };
            if self.world.now_ms() >= deadline {
                self.world.checker.report(leak);
                break;
            }
            self.until(self.world.now_ms() + 500)?;
        }
        Ok(())
    }

    fn settled(&self) -> bool {
        let World { caller, callees: [callee, backup], checker, .. } = &self.world;
        let user_agents = [caller, callee, backup];
        let over =
            user_agents.iter().flat_map(|agent| agent.ledger.entries()).all(|entry| entry.over);
        let up = checker
            .state()
            .count_calls()
            .map(|all| all.values().map(|counts| counts.active()).sum::<u64>());
        over && up.is_ok_and(|up| up == 0)
    }

    fn outcome(self, plan: &Plan) -> anyhow::Result<Outcome> {
        let Self {
            world,
            workload,
            planned,
            incidents,
            fresh,
            administrator,
            sign_ups,
            api_client,
            ..
        } = self;
        let mut violations = world.checker.violations();
        let state = world.checker.state();
        let mut report = Report::default();
        let sessions = world.relays.as_ref().map(|relays| relays.agreed);
        if violations.is_empty() {
            let cdrs = calls::cdrs(&state)?;
            let all = planned.iter().filter_map(calls::on_lan).chain(incidents.iter().copied());
            let World { caller, callees: [callee, backup], layout, unready, .. } = &world;
            let charges = world.checker.charges();
            let mut history =
                calls::history([caller, callee, backup], &cdrs, &charges, *layout, all.collect());
            for number in &fresh {
                history.call(number).plan.is_fresh = true;
            }
            report = holdline_check::check(&history);
            violations.extend(calls::violations(&history, &report, &state)?);
            if sessions == Some(0) {
                violations.push("media: no session was compared with its peers".to_owned());
            }
            violations.extend(invariants::balance::violations(&state, &cdrs, &charges)?);
            if plan.sites.is_some() {
                violations.extend(invariants::sites::violations(
                    caller,
                    unready,
                    &history.incidents,
                ));
            }
            let is_calm = !plan.faults && plan.scenario.is_none() && plan.sites.is_none();
            violations.extend(api_client.violations(&history, is_calm));
            if plan.relays_media() {
                violations.extend(world.menus.violations(&history, is_calm));
            }
            violations.extend(sign_ups.violations(&world.hosts, is_calm)?);
            for started in world.hosts.iter().filter_map(crate::host::Host::started) {
                violations.extend(administrator.violations(&started.raft.state(), is_calm)?);
            }
        }
        let Census { conferences, recordings, .. } = Census::of(&state)?;
        let answered = world.caller.ledger.entries().iter();
        Ok(Outcome {
            violations,
            planned,
            layout: world.layout,
            incidents,
            report,
            calls: workload.placed(),
            answered: answered.filter(|entry| entry.final_status() == Some(200)).count(),
            leaders: world.leaders.elections(),
            green: world.tolerance.checked,
            early_commits: world.reads.early_commits,
            reads: world.reads.checked(),
            replays: world.checker.replays(),
            sessions,
            menus: world.menus.completed(),
            conferences,
            recordings,
            entries: world.checker.applied(),
            simulated_ms: world.now_ms(),
            counts: world.net.counts(),
            trace: world.net.traced(),
        })
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { calls, answered, leaders, green, entries, simulated_ms, counts, .. } = self;
        let Layout { nodes, sites, scope } = self.layout;
        write!(f, "{nodes} nodes")?;
        if let Some(Incident { condition, site: Some(_), .. }) = self.incidents.first() {
            write!(f, " in {sites} sites with scope {}, {condition:?}", scope.as_str())?;
        }
        if let Some(sessions) = self.sessions {
            write!(f, ", relayed ({sessions} checks of a session, {} menus", self.menus)?;
            write!(f, ", {} conferences, {} recordings)", self.conferences, self.recordings)?;
        }
        let Self { early_commits, reads, replays, .. } = self;
        write!(f, ", {early_commits} early commits, {reads} reads, {replays} replays")?;
        let (hash, lines) = self.trace;
        write!(
            f,
            ", {simulated_ms} ms, {} faults, {calls} calls ({answered} \
             answered), {entries} entries, {leaders} leaders, {green} green verdicts, {} \
             datagrams ({} lost, {} duplicated), trace {hash:016x} of {lines} lines; checked {}",
            self.planned.len() + self.incidents.len(),
            counts.sent,
            counts.lost,
            counts.duplicated,
            self.report
        )
    }
}

/// The time at which the workloads and faults start.
const FORMED_MS: u64 = 3_000;

/// Time limit for forming the cluster and for recovering after healing.
const CONVERGE_MS: u64 = 30_000;

/// The interval between the health checks of the sites.
const PROBE_MS: u64 = 250;

/// The number of calls placed after healing.
const FRESH_CALLS: usize = 10;

/// Time limit for the last calls to end. It exceeds the SIP transaction timeout of 32 s.
const SETTLE_MS: u64 = 50_000;
