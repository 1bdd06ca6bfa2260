//! A soak: one cluster runs the workload `all` for hours, under faults that must harm no call.
//!
//! It runs in rounds of about five minutes. At the end of a round all calls end, its history is checked
//! and dropped, and the nodes' resources are sampled. The harness's memory thus does not depend on the
//! duration. One node is never killed, so that a leak can build up.

use std::time::Duration;

use anyhow::Context as _;
use holdline_api as api;
use holdline_cluster_tests::cluster::SipTransport;
use holdline_cluster_tests::cpu_time::CpuTime;
use holdline_cluster_tests::ua::Order;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::SplitMix64;

use super::{Plan, PlanError, Progress, Request, Run, SAME_LIMIT, Workload};
use crate::checker::{self, CheckResult, Outcome};
use crate::fact::Final;
use crate::history::{History, Recorder};
use crate::workload::{PREPAID, usage, wait_for_tombstones_to_expire};
use crate::world::Network;

/// A quarter of the rate at which this workload saturates two 2 GHz cores.
pub const SOAK_RATE: u64 = 42;

/// Every round has each of these at least once, in random order.
const FAULTS: [&str; 6] = ["stall", "short-cut", "long-cut", "slow-disk", "kill-random", "drain"];
/// The time for a round's faults. The pauses between them come on top.
const ROUND_MINUTES: f64 = 2.5;
/// The node that is never killed.
const SPARED: u64 = 1;
/// The soak ends early after this many rounds have failed.
const MAX_FAILED: usize = 5;

/// The parameters of a soak.
#[derive(Clone, Copy, Debug)]
pub struct SoakRequest {
    /// The time under load. The pauses between rounds come on top.
    pub minutes: f64,
    /// The background call rate, in CPS.
    pub rate: u64,
    pub seed: u64,
}

impl SoakRequest {
    fn command(self) -> String {
        let Self { minutes, rate, seed } = self;
        format!("make soak MINUTES={minutes} RATE={rate} SEED={seed}")
    }

    fn plan(self, network: &str, rng: &mut SplitMix64) -> Result<Plan, PlanError> {
        let mut faults: Vec<String> = FAULTS.map(str::to_owned).into();
        faults.shuffle(rng);
        let request = Request {
            workload: Workload::All,
            faults,
            minutes: ROUND_MINUTES,
            seed: rng.random::<u32>().into(),
            rate: self.rate,
            transport: SipTransport::Udp,
            fixed_addresses: false,
            move_by_script: false,
        };
        Plan::make(&request, network)
    }
}

/// The result of a soak.
#[derive(Debug)]
pub struct Soak {
    /// The samples of the nodes' resources, for [`checker::FLAT`].
    pub usage: History,
    /// The numbers of the rounds that did not pass, starting at 1.
    pub failed: Vec<u64>,
    /// The calls of all rounds, and those that were harmed.
    pub calls: usize,
    pub harmed: usize,
    /// The time under load.
    pub loaded: Duration,
}

/// Runs a soak, and passes each round's number, history and results to `report`. The calling thread
/// must be in the client's network namespace.
///
/// # Errors
/// Fails if the cluster cannot be started, or cannot be prepared for the next round.
pub async fn run_soak(
    network: Network,
    request: SoakRequest,
    progress: Progress<'_>,
    mut report: impl FnMut(u64, &History, &[CheckResult]) -> anyhow::Result<()>,
) -> anyhow::Result<Soak> {
    let mut rng = SplitMix64::seed_from_u64(request.seed);
    let word = network.word();
    let plan = request.plan(word, &mut rng)?;
    let samples = Recorder::default();
    let whole =
        crate::fact::Run { command: request.command(), seed: request.seed, ..plan.fact(word) };
    samples.fact("run", "run", &whole);
    let mut run = Run::start(network, plan, progress).await?;
    run.spared = Some(SPARED);
    let mut failed = Vec::new();
    let mut calls = 0;
    let mut harmed = 0;
    loop {
        let round = run.world.round + 1;
        let began = CpuTime::read()?;
        let history = run.record().await;
        (run.progress)(&format!("in round {round}: {}", CpuTime::read()?.describe_since(began)));
        let results = checker::check_all(&history);
        report(round, &history, &results)?;
        let outcome = Outcome::of(&results);
        failed.extend((outcome != Outcome::Passed).then_some(round));
        if crate::fact::Aborted::of(&history).is_some() {
            break;
        }
        let harms = checker::report(&history);
        calls += harms.calls;
        harmed +=
            harms.harms().map(|harm| &harm.number).collect::<std::collections::BTreeSet<_>>().len();
        for sample in usage(&run.world) {
            (run.progress)(&format!("after round {round}: {sample:?}"));
            samples.fact("probe", "usage", &sample);
        }
        if run.loaded.as_secs_f64() >= request.minutes * 60.0 || failed.len() == MAX_FAILED {
            break;
        }
        run.plan = request.plan(word, &mut rng)?;
        run.forget(&history, outcome).await.context("cannot prepare the next round")?;
    }
    let usage = samples.take();
    let is_flat = checker::passed(&[checker::FLAT.check(&usage)]);
    run.world.cluster.set_quiet(failed.is_empty() && is_flat);
    Ok(Soak { usage, failed, calls, harmed, loaded: run.loaded })
}

impl Run<'_> {
    /// Drops what the harness has kept of a round, and begins the history of the next.
    async fn forget(&mut self, history: &History, outcome: Outcome) -> anyhow::Result<()> {
        let world = &mut self.world;
        world.round += 1;
        let last_cdr = history.facts::<Final>("final").find_map(|(_, mut last)| last.cdrs.pop());
        world.last_cdr = last_cdr.or(world.last_cdr.take());
        // A successor retransmits the last message of each tombstone. Like a real peer (RFC 3261
        // Timer J), the user agents must still know those transactions.
        let tombstones = wait_for_tombstones_to_expire(world, SAME_LIMIT).await?;
        (self.progress)(&format!("waited for {tombstones} tombstones to expire"));
        for agent in world.agents.callers().chain(world.agents.callees()) {
            agent.order(vec![Order::Forget]).await?;
        }
        // Each fault searches the logs, so they must stay short.
        for node in world.cluster.nodes() {
            if outcome != Outcome::Passed {
                std::fs::copy(
                    &node.log,
                    node.log.with_extension(format!("round-{}.log", world.round)),
                )?;
            }
            std::fs::write(&node.log, "")?;
        }
        if let Some(stores) = &self.stores {
            stores.forget()?;
        }
        if let Some(recordings) = &self.recordings {
            recordings.forget(&world.cluster.admin(SPARED)).await?;
        }
        let balance = world.cluster.admin(SPARED).fetch(api::get_balance(PREPAID)).await?;
        world.recorder.fact("run", "run", &self.plan.fact(world.network()));
        world.recorder.fact("probe", "opening-balance", &balance);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_differ_and_require_the_checkers_of_all_workloads() {
        let request = SoakRequest { minutes: 120.0, rate: SOAK_RATE, seed: 7 };
        let mut rng = SplitMix64::seed_from_u64(request.seed);
        let rounds = [(); 4].map(|()| request.plan("loopback", &mut rng).unwrap().fact("loopback"));
        assert!(rounds.iter().any(|round| round.planned != rounds[0].planned));
        for round in rounds {
            assert!(round.planned.iter().any(|fault| fault == "kill-random"));
            for name in
                ["harm", "limits", "balance", "sinks", "events", "api-calls", "menus", "recordings"]
            {
                assert!(round.checkers.iter().any(|checker| checker == name), "{name}");
            }
        }
    }
}
