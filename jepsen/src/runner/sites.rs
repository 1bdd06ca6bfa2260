//! Runs one fault against a cluster of distant sites with fixed addresses.
//!
//! Every site has established calls and receives new ones throughout. The targeted site also has
//! calls that ring, and calls that are hung up before any other site can have taken over.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use holdline_cluster_tests::cluster::{RPC_PORT, SipTransport};
use holdline_cluster_tests::ua::{AgentError, Trigger};
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::plan::{commit, now};
use super::{CONVERGE_LIMIT, Progress};
use crate::checker;
use crate::fact::{Aborted, Converged, Effect, Foreign, Inject, Run, SITES, SiteState};
use crate::fault::{FaultSpec, FaultTarget, site};
use crate::history::{History, Recorder};
use crate::workload::{
    Calls, Dialer, Ingress, Kind, final_states, ping, watch_cdrs, watch_health, watch_readiness,
};
use crate::world::{Lan, Network, Rule, World};

/// The number of established calls at each site that is not targeted.
const BYSTANDERS: usize = 12;
/// The number of calls that are hung up in the gap, and of those that ring.
const CAUGHT: usize = 6;
/// The intervals between the calls that are set up before the fault, and between hang-ups.
const SETUP_APART: Duration = Duration::from_millis(20);
const HANG_UP_APART: Duration = Duration::from_millis(8);
/// Time limit for the calls to be established after the last one was placed.
const SETUP_LIMIT: Duration = Duration::from_secs(30);
/// How long new calls are placed before the fault, and after the recovery.
const QUIET: Duration = Duration::from_secs(2);
/// When the parties act again after the start of the fault. All calls must have moved by then.
const LATER: Duration = Duration::from_secs(10);
/// A long fault gives the calls more time, up to this long before its end.
const BEFORE_END: Duration = Duration::from_secs(6);
/// Time limit for the last calls to end.
const END_LIMIT: Duration = Duration::from_secs(12);

/// The parameters of a run between sites.
#[derive(Clone, Copy, Debug)]
pub struct SitesRequest {
    pub fault: FaultSpec,
    /// The number of established calls at the targeted site.
    pub calls: usize,
    /// Targets a follower's site instead of the leader's.
    pub follower: bool,
    /// The transport of both legs.
    pub transport: SipTransport,
    pub seed: u64,
}

impl SitesRequest {
    /// Returns the number of sites that the fault needs.
    #[must_use]
    pub fn sites(&self) -> u64 {
        if self.fault.name == site::TWO_SITES { 5 } else { 3 }
    }

    fn fact(&self) -> Run {
        let Self { fault: FaultSpec { name, .. }, calls, seed, .. } = *self;
        let transport = self.transport.param();
        let follower = if self.follower { " --follower" } else { "" };
        let phases = [Kind::SITE_ESTABLISHED, Kind::SITE_GAP, Kind::SITE_RINGING, Kind::SITE_NEW];
        let required = ["harm", "on-air", "sources", "call-leak", "tolerance"];
        Run {
            system: "holdline".into(),
            workloads: vec!["calls".into()],
            planned: vec![name.into()],
            phases: phases.map(|kind| kind.phase.into()).into(),
            seed,
            command: format!(
                "cargo run --bin jepsen -- sites --fault {name} --calls {calls} --transport \
                 {transport} --seed {seed}{follower}"
            ),
            commit: commit(),
            started: now(),
            world: SITES.into(),
            transport: transport.into(),
            nodes: self.sites(),
            checkers: required.map(Into::into).into(),
            ..Run::default()
        }
    }
}

/// Executes a run. The calling thread must be in the client's network namespace.
///
/// # Errors
/// Fails if the cluster or the user agents cannot be started. Later errors are recorded in the
/// history.
pub async fn run_sites(
    lan: Lan,
    request: SitesRequest,
    progress: Progress<'_>,
) -> anyhow::Result<History> {
    let recorder = Recorder::default();
    recorder.fact("run", "run", &request.fact());
    progress(&format!("Starting {} sites of one node, each in its own subnet", request.sites()));
    let SitesRequest { fault, transport, seed, .. } = request;
    let world =
        World::open(Network::Lan(lan), fault.needs, transport, seed, recorder.clone()).await?;
    let calls = Arc::new(Calls::new(Arc::clone(&world.agents), recorder.clone()).await?);
    let mut run = SitesRun { request, world, calls, progress };
    let outcome = run.execute().await;
    if let Err(error) = &outcome {
        recorder.fact("run", "aborted", &Aborted { error: format!("{error:#}") });
    }
    run.calls.give_up();
    run.calls.record_ledgers();
    let history = recorder.history();
    run.world.cluster.set_quiet(checker::passed(&checker::check_all(&history)));
    Ok(history)
}

struct SitesRun<'a> {
    request: SitesRequest,
    world: World,
    calls: Arc<Calls>,
    progress: Progress<'a>,
}

impl SitesRun<'_> {
    async fn execute(&mut self) -> anyhow::Result<()> {
        self.measure_round_trips()?;
        let parties = self.set_up(self.target().await?.node).await?;
        let mut observers = self.observers().await?;
        let recorder = self.world.recorder.clone();
        let calls = Arc::clone(&self.calls);
        let agents = Arc::clone(&self.world.agents);
        let (no_more, last) = watch::channel(false);
        let mut dialer = JoinSet::new();
        dialer.spawn(Dialer { calls, agents, sites: self.sites(), recorder }.run(last));
        sleep(QUIET).await;

        self.run_fault(&parties).await?;
        (self.progress)("Hanging up the remaining calls");
        parties.finish().await?;
        sleep(QUIET).await;
        no_more.send_replace(true);
        dialer.join_all().await;
        sleep(QUIET).await;
        final_states(&self.world, END_LIMIT).await.context("cannot read the final state")?;
        observers.shutdown().await;
        let packets = self.world.hosts()?.dropped(Rule::Foreign)?;
        self.world.recorder.fact("probe", "foreign", &Foreign { packets });
        Ok(())
    }

    fn sites(&self) -> Vec<Ingress> {
        self.world.ids().map(|id| Ingress::of(&self.world, id)).collect()
    }

    /// Shows the round-trip times, and fails if the router does not delay packets.
    fn measure_round_trips(&mut self) -> anyhow::Result<()> {
        let mut measured = Vec::new();
        for (from, to) in [(1, 2), (1, 3), (2, 3)] {
            let address = self.world.cluster.site().node(to, RPC_PORT);
            let ms = self.world.hosts()?.round_trip(from, address)?.as_millis();
            anyhow::ensure!(ms >= 70, "the round trip from site {from} to {to} takes only {ms} ms");
            measured.push(format!("{ms} ms between sites {from} and {to}"));
        }
        (self.progress)(&format!("Round trips: {}", measured.join(", ")));
        Ok(())
    }

    async fn target(&self) -> anyhow::Result<FaultTarget> {
        let leader = self.world.leader().await?;
        let follower = self.world.ids().filter(|id| *id != leader).last();
        Ok(FaultTarget {
            node: follower.filter(|_| self.request.follower).unwrap_or(leader),
            leader,
            count: 1,
        })
    }

    async fn set_up(&mut self, site: u64) -> anyhow::Result<Parties> {
        let count = self.request.calls;
        (self.progress)(&format!(
            "Placing {count} calls at site {site}, and {BYSTANDERS} at each other site"
        ));
        let mut established = Vec::new();
        for via in self.sites() {
            for _ in 0..if via.node == site { count } else { BYSTANDERS } {
                established
                    .extend(self.calls.place(Kind::SITE_ESTABLISHED, via, 1, Some(1)).await?);
                sleep(SETUP_APART).await;
            }
        }
        let via = Ingress::of(&self.world, site);
        let gap = self.calls.place(Kind::SITE_GAP, via, CAUGHT, Some(1)).await?;
        let ringing = self.calls.place(Kind::SITE_RINGING, via, CAUGHT, Some(1)).await?;
        let deadline = Instant::now() + SETUP_LIMIT;
        while !(self.calls.ready(&ringing, &gap) && self.calls.ready(&[], &established)) {
            anyhow::ensure!(
                Instant::now() < deadline,
                "the calls were not set up in {SETUP_LIMIT:?}"
            );
            sleep(SETUP_APART * 5).await;
        }
        Ok(Parties { calls: Arc::clone(&self.calls), site, established, gap, ringing })
    }

    async fn observers(&self) -> anyhow::Result<JoinSet<()>> {
        let mut tasks = watch_health(&self.world);
        let recorder = &self.world.recorder;
        let calls = Arc::clone(&self.calls);
        tasks.spawn(async move { calls.watch().await });
        for site in self.sites() {
            // Nodes respond only to the addresses of trunks.
            let socket = UdpSocket::bind((self.world.cluster.site().sipp_caller().ip(), 0)).await?;
            tasks.spawn(ping(socket, site, recorder.clone()));
            let admin = self.world.cluster.admin(site.node);
            tasks.spawn(watch_cdrs(admin.clone(), recorder.clone()));
            tasks.spawn(watch_readiness(site.node, admin, recorder.clone()));
        }
        Ok(tasks)
    }

    /// Injects and heals the fault while the parties act, and waits for the cluster to converge.
    async fn run_fault(&mut self, parties: &Parties) -> anyhow::Result<()> {
        let spec = self.request.fault;
        let recorder = self.world.recorder.clone();
        let node = parties.site;
        let leader = self.world.leader().await?;
        let target = FaultTarget { node, leader, count: 1 };
        let mut fault = spec.make();
        (self.progress)(&format!(
            "Fault at site {node} (the leader is at site {leader}): {}",
            spec.about
        ));
        let inject =
            Inject { id: 1, fault: spec.name.into(), targets: vec![node], leader: Some(leader) };
        recorder.fact("nemesis", "inject", &inject);
        fault.inject(&mut self.world, target).await.context("cannot inject the fault")?;
        let began = Instant::now();
        let nemesis = async {
            fault.proceed(&mut self.world, target).await?;
            let since = Instant::now();
            let seen = super::nemesis::evidence(&mut self.world, fault.as_mut(), target).await?;
            let effect = Effect { id: 1, took_effect: seen.took_effect, evidence: seen.detail };
            recorder.fact("nemesis", "effect", &effect);
            sleep_until(began + spec.lasts).await;
            super::nemesis::heal(&mut self.world, 1, spec, fault.as_mut(), target, since).await?;
            (self.progress)(&format!("The fault ends after {:.0?}", began.elapsed()));
            anyhow::Ok(self.world.converge(CONVERGE_LIMIT).await)
        };
        let later = began + LATER.max(spec.lasts.saturating_sub(BEFORE_END));
        let (back, acted) = tokio::join!(nemesis, parties.act(later));
        let back = back?;
        let () = acted?;
        let ms = u64::try_from(back.took.as_millis())?;
        let converged = Converged { after: Some(1), ok: back.ok, ms, missing: back.missing };
        recorder.fact("nemesis", "converged", &converged);
        self.world.ids().for_each(|id| site::enter(&self.world, id, SiteState::Healthy));
        Ok(())
    }
}

/// The calls that were set up before the fault, by number.
struct Parties {
    calls: Arc<Calls>,
    /// The targeted site.
    site: u64,
    established: Vec<String>,
    gap: Vec<String>,
    ringing: Vec<String>,
}

impl Parties {
    /// Hangs up and answers calls during the fault: some at once, and some `later`.
    async fn act(&self, later: Instant) -> Result<(), AgentError> {
        // A third of these calls is hung up by the caller, a third by the callee, and a third by both.
        self.calls.trigger_caller(&self.gap[..CAUGHT * 2 / 3], Trigger::HangUp).await?;
        self.calls.trigger_callee(&self.gap[CAUGHT / 3..], Trigger::HangUp).await?;
        self.calls.trigger_callee(&self.ringing[..CAUGHT / 2], Trigger::Answer).await?;
        sleep_until(later).await;
        // This includes the callees that were released and dialed again.
        self.calls.trigger_callee(&self.ringing, Trigger::Answer).await?;
        self.hang_up(0).await
    }

    /// Ends the remaining calls after the cluster has recovered.
    async fn finish(&self) -> Result<(), AgentError> {
        self.calls.trigger_caller(&self.ringing, Trigger::Cancel).await?;
        self.hang_up(1).await
    }

    /// Hangs up one half of each site's established calls, by caller and by callee in turn.
    async fn hang_up(&self, half: usize) -> Result<(), AgentError> {
        for pair in self.established.chunks(2).skip(half).step_by(2) {
            let (by_caller, by_callee) = pair.split_at(1);
            self.calls.trigger_caller(by_caller, Trigger::HangUp).await?;
            self.calls.trigger_callee(by_callee, Trigger::HangUp).await?;
            sleep(HANG_UP_APART * 2).await;
        }
        Ok(())
    }
}
