//! Executes a plan: starts the cluster and the workloads, injects and heals the faults,
//! and records the final state.

mod nemesis;
mod peer;
mod plan;
mod restore;
mod sites;
mod soak;
mod target_calls;

pub use peer::{PeerMissing, run_peer};
pub use plan::{Plan, PlanError, RATE, Request, Step, Workload};
pub use restore::run_restore;
pub use sites::{SitesRequest, run_sites};
pub use soak::{SOAK_RATE, Soak, SoakRequest, run_soak};

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use holdline_cluster_tests::ua::{Agent, AgentError};
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::SplitMix64;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::checker;
use crate::fact::{Aborted, Converged};
use crate::fault::Severity;
use crate::history::{History, Recorder};
use crate::workload::{
    ADMINISTRATORS, ApiCalls, Calls, Farm, Hostile, Ingress, Kind, Menus, Operations, PREPAID,
    ProbeWorkload, Recordings, Registers, Stores, administer, consume, final_balances,
    final_states, limit, make_prepaid, pay, place_lasting_calls, record_media_legs, resources,
    run_alarms, sample_media, spend, storm, watch_balance, watch_health,
};
use crate::world::{Agents, DRAINED, Needs, Network, Stuck, World};

/// Time limit for the cluster to recover fully.
const CONVERGE_LIMIT: Duration = Duration::from_secs(60);
/// How long to wait for a drain flag to clear without intervention.
const DRAIN_LIMIT: Duration = Duration::from_secs(2);
/// Time limit for undraining all nodes.
const CLEAR_LIMIT: Duration = Duration::from_secs(30);
/// Time limit for calls to end after the last fault. It exceeds the SIP transaction timeout.
const END_LIMIT: Duration = Duration::from_secs(45);
/// Time limit for the audio of an ended call to be recorded.
const AUDIO_LIMIT: Duration = Duration::from_secs(2);
/// How long traffic runs before the first resource sample.
const WARM_UP: Duration = Duration::from_secs(3);
/// The number of calls placed after the last fault is healed.
const FRESH: usize = 12;
/// Time limit for all nodes to report the same final state. It exceeds the lifetime of tombstones,
/// because on a busy host one expires between any two reads until they are gone.
const SAME_LIMIT: Duration = Duration::from_secs(50);
/// The interval between two kills while the API places calls.
const KILLS_APART: Duration = Duration::from_secs(10);
/// In the workload `all`, one in this many background calls is on TCP and relayed.
const TCP_EVERY: u32 = 10;
/// The pause after a fault in the workload `all`, and while a customer is hostile. Its delays are
/// measured only between faults.
const CALM: Duration = Duration::from_secs(5);

/// A callback for progress messages.
pub type Progress<'a> = &'a mut (dyn FnMut(&str) + Send);

/// The state of a run in progress.
struct Run<'a> {
    plan: Plan,
    world: World,
    calls: Arc<Calls>,
    registers: Arc<Registers>,
    /// The destinations of the sinks workload.
    stores: Option<Stores>,
    api_calls: Option<ApiCalls>,
    menus: Option<Menus>,
    recordings: Option<Recordings>,
    hostile: Option<Hostile>,
    operations: Option<Operations>,
    /// The node that `kill-random` never hits.
    spared: Option<u64>,
    /// For how long the traffic has run.
    loaded: Duration,
    rng: SplitMix64,
    progress: Progress<'a>,
}

/// Executes a plan. The calling thread must be in the client's network namespace.
///
/// # Errors
/// Fails if the cluster or the user agents cannot be started. Later errors are recorded in the
/// history.
pub async fn run(network: Network, plan: &Plan, progress: Progress<'_>) -> anyhow::Result<History> {
    let mut run = Run::start(network, plan.clone(), progress).await?;
    let history = run.record().await;
    // Show the nodes' logs unless the run passed.
    run.world.cluster.set_quiet(checker::passed(&checker::check_all(&history)));
    Ok(history)
}

impl<'a> Run<'a> {
    /// Starts the cluster, and each part of the plan's workload.
    async fn start(network: Network, plan: Plan, progress: Progress<'a>) -> anyhow::Result<Self> {
        let recorder = Recorder::default();
        recorder.fact("run", "run", &plan.fact(network.word()));
        let Plan { seed, workload, .. } = plan;
        progress(&format!("starting {} nodes ({})", crate::world::NODES, network.word()));
        let needs = plan.needs();
        let world =
            World::open(network, &needs, plan.request.transport, seed, recorder.clone()).await?;
        let calls = Arc::new(Calls::new(Arc::clone(&world.agents), recorder.clone()).await?);
        let registers = Registers::new(world.admins(), recorder);
        let mut run = Self {
            plan,
            world,
            calls,
            registers,
            stores: None,
            api_calls: None,
            menus: None,
            recordings: None,
            hostile: None,
            operations: None,
            spared: None,
            loaded: Duration::ZERO,
            rng: SplitMix64::seed_from_u64(seed),
            progress,
        };
        let world = &run.world;
        if workload.has(Workload::Sinks) {
            run.stores = Some(Stores::start(world).await?);
        }
        if workload.has(Workload::ApiCalls) {
            run.api_calls =
                Some(ApiCalls::start(world, seed, workload.has(Workload::Events)).await?);
        }
        if workload.has(Workload::Menus) {
            run.menus = Some(Menus::start(world).await?);
        }
        if workload.has(Workload::Recordings) {
            run.recordings = Some(Recordings::start(world).await?);
        }
        if workload.has(Workload::Hostile) {
            run.hostile = Some(Hostile::start(world, seed).await?);
        }
        if workload == Workload::All {
            run.api_calls.iter_mut().for_each(ApiCalls::share_cluster);
            let key = restore::key_file(world.cluster.dir())?;
            run.operations = Some(Operations::start(world, key).await?);
        }
        Ok(run)
    }

    /// Executes the plan, and takes the history from the recorder.
    async fn record(&mut self) -> History {
        // Keep the history of an aborted run for diagnosis.
        if let Err(error) = self.execute().await {
            self.world.recorder.fact("run", "aborted", &Aborted { error: format!("{error:#}") });
            self.calls.give_up();
            self.calls.record_ledgers();
            (self.progress)(&format!("run aborted: {error:#}"));
        }
        self.world.recorder.take()
    }

    async fn execute(&mut self) -> anyhow::Result<()> {
        let recorder = self.world.recorder.clone();
        let mut observers = self.probes();
        let calls = Arc::clone(&self.calls);
        observers.spawn(async move { calls.watch().await });
        let (no_more, last) = watch::channel(false);
        let mut consumer = JoinSet::new();
        if self.plan.workload == Workload::Alarms {
            consumer.spawn(self.pager(last.clone()));
        }
        let cursor = self.world.last_cdr.clone();
        consumer.spawn(consume(self.world.admins(), recorder.clone(), cursor, last));
        let is_combined = self.plan.workload == Workload::All;
        let began = Instant::now();
        let mut traffic = JoinSet::new();
        traffic.spawn(background(
            Arc::clone(&self.calls),
            self.addresses(),
            self.plan.request.rate,
            is_combined,
            self.rng.fork(),
        ));
        self.own_traffic(&mut traffic)?;
        let (hang_up, is_ending) = watch::channel(false);
        if let Some(hostile) = &mut self.hostile {
            hostile.attack(&mut traffic, is_ending.clone(), self.rng.fork());
        }
        if let Some(recordings) = &mut self.recordings {
            recordings.confer(is_ending.clone());
        }
        let operations = self.operations.as_ref().map(|all| all.run(&self.world, &is_ending));
        let mut lasting = JoinSet::new();
        if self.plan.needs().contains(&Needs::MoreAgents) {
            lasting = place_lasting_calls(&self.world, &self.calls, &mut self.rng, &is_ending)?;
        }
        if self.plan.workload == Workload::Rescue {
            lasting.spawn(Farm::start(&self.world).await?.run(self.addresses(), is_ending.clone()));
        }
        for number in (1..=ADMINISTRATORS).filter(|_| self.plan.workload == Workload::Configuration)
        {
            let admins = self.world.admins();
            let rng = self.rng.fork();
            observers.spawn(administer(number, admins, recorder.clone(), rng));
        }
        tokio::time::sleep(WARM_UP).await;
        if !is_combined {
            resources(&mut self.world, "before").await;
        }

        self.run_faults().await?;

        (self.progress)("all faults healed; waiting for calls to end");
        traffic.abort_all();
        self.loaded += began.elapsed();
        hang_up.send_replace(true);
        let operated =
            tokio::time::timeout(2 * END_LIMIT, operations.unwrap_or_default().join_all());
        operated
            .await
            .context("a backup or purge has not ended")?
            .into_iter()
            .collect::<anyhow::Result<()>>()?;
        self.converged(None).await;
        self.calls.cancel_unrung().await?;
        self.world.wait_until_admitting().await;
        self.fresh().await?;
        self.wait_over().await;
        // A call that has not ended by now is reported by the checkers.
        while let Ok(Some(ended)) = tokio::time::timeout(AUDIO_LIMIT, lasting.join_next()).await {
            ended?.context("cannot place the lasting calls")?;
        }
        self.calls.give_up();
        if let Some(hostile) = &mut self.hostile {
            hostile.settle(END_LIMIT).await;
        }
        if let Some(recordings) = &mut self.recordings {
            recordings.settle().await?;
        }
        // Stop the observers, and let the consumers finish before the ledgers are recorded.
        observers.abort_all();
        no_more.send_replace(true);
        if tokio::time::timeout(END_LIMIT, consumer.join_all()).await.is_err() {
            (self.progress)("the CDR or alarm consumer did not finish in time");
        }
        if let Some(api_calls) = &self.api_calls {
            api_calls.settle(END_LIMIT).await;
        }
        if let Some(stores) = &self.stores {
            stores.record(&self.world).await.context("cannot read the sinks")?;
        }
        resources(&mut self.world, "after").await;
        final_states(&self.world, SAME_LIMIT).await.context("cannot read the final state")?;
        self.record_workload().await
    }

    /// Records the ledgers, and the final state that only some workloads have.
    async fn record_workload(&self) -> anyhow::Result<()> {
        if self.plan.workload.has(Workload::Balance) {
            final_balances(&self.world, PREPAID).await.context("cannot read the final balance")?;
        }
        if let Some(hostile) = &self.hostile {
            hostile.record(&self.world).await.context("cannot read the final balance")?;
        }
        if self.plan.workload.is_relayed() || self.plan.workload == Workload::All {
            sample_media(&self.world, true).await.context("cannot read the media sockets")?;
        }
        if self.plan.workload.is_relayed() {
            record_media_legs(&self.world);
        }
        self.calls.record_ledgers();
        Ok(())
    }

    async fn run_faults(&mut self) -> anyhow::Result<()> {
        let plan = self.plan.clone();
        let mut id = 1;
        for (done, &step) in (1..).zip(&plan.steps) {
            let began = Instant::now();
            if let Err(error) = self.run_step(id, step).await {
                // Only an unresponsive cluster is a verdict on the switch.
                let Some(Stuck(missing)) = error.downcast_ref().cloned() else {
                    return Err(error.context(format!("fault {id}, {}", step.fault.name)));
                };
                (self.progress)(&format!("no further faults are injected: {missing}"));
                let fact = Converged { after: Some(id - 1), ok: false, ms: 0, missing };
                self.world.recorder.fact("nemesis", "converged", &fact);
                break;
            }
            id += step.faults().count() as u64;
            // Skip the pause after the last fault, so that the final state is read before tombstones
            // expire.
            if done < plan.steps.len() {
                tokio::time::sleep(self.pause_after(step, began.elapsed())).await;
            }
        }
        Ok(())
    }

    /// Returns the pause after a step. It normally leaves a quarter of the time free of faults. A
    /// milder step includes its pause.
    fn pause_after(&self, step: Step, took: Duration) -> Duration {
        match self.api_calls {
            _ if self.plan.workload == Workload::All => CALM,
            _ if step.severity() < Severity::Harsh => Duration::ZERO,
            Some(_) if step.fault.name.starts_with("kill-") => KILLS_APART.saturating_sub(took),
            _ if self.hostile.is_some() => CALM,
            _ => took / 3,
        }
    }

    /// Starts the workload's own traffic, after setting the limit that it is to exceed, if any.
    fn own_traffic(&mut self, traffic: &mut JoinSet<()>) -> anyhow::Result<()> {
        let agents = Arc::clone(&self.world.agents);
        let to = self.addresses();
        let World { cluster, recorder, .. } = &self.world;
        if let Some(api_calls) = &self.api_calls {
            traffic.spawn(api_calls.traffic(to.clone(), self.rng.fork()));
        }
        if let Some(menus) = &self.menus {
            traffic.spawn(menus.traffic(to.clone()));
        }
        if self.plan.workload.has(Workload::Limits) {
            limit(cluster, recorder)?;
            let storm = storm(Arc::clone(&agents), to.clone(), self.rng.fork());
            traffic.spawn(async move {
                if let Err(error) = storm.await {
                    eprintln!("jepsen: the limits workload failed: {error}");
                }
            });
        }
        if self.plan.workload.has(Workload::Balance) {
            make_prepaid(cluster, recorder)?;
            traffic.spawn(spend(agents, to, self.rng.fork()));
            traffic.spawn(pay(
                self.world.admins(),
                recorder.clone(),
                self.world.round,
                self.rng.fork(),
            ));
            for (_, admin) in self.world.admins() {
                traffic.spawn(watch_balance(admin, PREPAID, recorder.clone()));
            }
        }
        Ok(())
    }

    /// Starts the tasks that sample each node.
    fn probes(&self) -> JoinSet<()> {
        let mut probes = watch_health(&self.world);
        // Frequent samples cost more CPU time than the calls, and would inflate a measured quota.
        let is_harmless = self.plan.steps.iter().all(|step| step.severity() == Severity::Harmless);
        let is_frequent = !is_harmless && self.plan.workload != Workload::All;
        for (node, admin) in self.world.admins() {
            let probe = ProbeWorkload::new(node, admin, self.world.recorder.clone());
            probes.spawn(probe.watch(is_frequent));
        }
        probes
    }

    /// Returns the alarms workload, whose webhook listens on the callee's address.
    fn pager(&mut self, last: watch::Receiver<bool>) -> impl Future<Output = ()> + use<> {
        let at = (self.world.cluster.site().callee().ip(), 8080).into();
        let paged =
            run_alarms(at, self.world.admins(), self.world.recorder.clone(), self.rng.fork(), last);
        async move {
            if let Err(error) = paged.await {
                eprintln!("jepsen: the alarms workload failed: {error:#}");
            }
        }
    }

    /// Returns each node's SIP address.
    fn addresses(&self) -> Vec<Ingress> {
        self.world.ids().map(|id| Ingress::of(&self.world, id)).collect()
    }

    async fn converged(&mut self, after: Option<u64>) {
        let start = Instant::now();
        let mut back = self.world.converge_unless_drained(CONVERGE_LIMIT, DRAIN_LIMIT).await;
        // A drain that timed out may have taken effect late.
        while back.missing.ends_with(DRAINED) && start.elapsed() < CONVERGE_LIMIT {
            if let Err(error) = self.registers.clear(CLEAR_LIMIT).await {
                (self.progress)(&error);
            }
            back = self.world.converge_unless_drained(CONVERGE_LIMIT, DRAIN_LIMIT).await;
        }
        let ms = u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX);
        if !back.ok {
            (self.progress)(&format!("not converged after {ms} ms: {}", back.missing));
        }
        let fact = Converged { after, ok: back.ok, ms, missing: back.missing };
        self.world.recorder.fact("nemesis", "converged", &fact);
    }

    async fn fresh(&mut self) -> Result<(), AgentError> {
        for via in self.addresses() {
            self.calls.place(Kind::FRESH, via, FRESH / 3, None).await?;
        }
        Ok(())
    }

    async fn wait_over(&mut self) {
        let deadline = Instant::now() + END_LIMIT;
        // Some workloads have calls of their own, which may last for seconds.
        let is_busy = |agent: &Agent| agent.ledger().entries().iter().any(|call| !call.over);
        let Agents { caller, callee, .. } = &*self.world.agents;
        let has_own_calls = || match self.plan.workload {
            Workload::Balance | Workload::Menus | Workload::Rescue => is_busy(caller),
            Workload::ApiCalls | Workload::Events | Workload::All => {
                is_busy(caller) || is_busy(callee)
            }
            _ => false,
        };
        while (self.calls.still_open() > 0 || has_own_calls()) && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Places background calls until dropped, at `rate` CPS unless a fault overrides it.
async fn background(
    calls: Arc<Calls>,
    to: Vec<Ingress>,
    rate: u64,
    has_tcp: bool,
    mut rng: SplitMix64,
) {
    let mut next = Instant::now();
    loop {
        let (Some(kind), Some(via)) = (Kind::BACKGROUND.choose(&mut rng), to.choose(&mut rng))
        else {
            return;
        };
        let kind = if has_tcp && rng.random_ratio(1, TCP_EVERY) { Kind::SHORT_TCP } else { *kind };
        let via = *via;
        if calls.place(kind, via, 1, None).await.is_err() {
            return;
        }
        let apart_us = 1_000_000 / calls.background_cps(rate).max(1);
        let pause = rng.random_range(apart_us * 2 / 5..=apart_us * 8 / 5);
        // After a late timer, the next calls keep up the rate.
        next += Duration::from_micros(pause);
        tokio::time::sleep_until(next).await;
    }
}
