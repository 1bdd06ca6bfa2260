//! The nemesis: sets up calls in every phase, injects a fault, verifies its effect, heals it, and
//! waits for the cluster to converge. A background fault is injected before that, and healed after it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::Run;
use super::plan::{APART, Step};
use super::target_calls::{Half, TargetCalls};
use crate::fact::{Effect, Heal, Inject, Outage, Overrun};
use crate::fault::{self, Evidence, Fault, FaultSpec, FaultTarget, Severity, TargetRole};
use crate::runner::Workload;
use crate::workload::{Calls, Ingress, Kind, Registers, Stores, Tally, sample_media};
use crate::world::World;

/// Maximum delay between the first half of the racing requests and the fault.
const FLIGHT_US: u64 = 6000;
/// The number of calls that reach their maximum duration during the fault.
const EXPIRING: u32 = 10;
/// The interval between those calls.
const EXPIRE_APART: Duration = Duration::from_millis(25);
/// How long the targeted calls may ring during a fault's second step. They must not reach the ring timeout.
const LONGEST_RINGING: Duration = Duration::from_secs(60);
/// Polling interval for the effect of a fault.
const POLL: Duration = Duration::from_millis(20);
/// How late the harness may end a stall or cut of the longest kind.
const LATE: Duration = Duration::from_millis(100);
/// The number of admin API clients during a fault.
const CLIENTS: u64 = 4;
/// How long the admin API clients run before the fault is injected.
const CLIENTS_FIRST: Duration = Duration::from_millis(400);

/// A fault between its injection and the recovery.
struct Active<'a> {
    id: u64,
    spec: FaultSpec,
    fault: Box<dyn Fault>,
    target: FaultTarget,
    target_calls: TargetCalls<'a>,
    /// The admin API clients.
    clients: JoinSet<()>,
    /// When the injection began, and when its second step was done.
    began: Instant,
    since: Instant,
}

impl Active<'_> {
    /// Reports a stall or cut that lasted longer than any that must be harmless.
    fn overrun(&self, healed: Instant) -> Option<Overrun> {
        let longest =
            fault::by_name(self.spec.name).filter(|spec| spec.shortest < spec.lasts)?.lasts;
        let lasted = healed - self.since;
        let ms = u64::try_from(lasted.as_millis()).ok()?;
        (lasted > longest + LATE).then_some(Overrun { id: self.id, ms })
    }
}

impl Run<'_> {
    /// Injects and heals the faults of a step, whose ids start at `first`.
    pub(super) async fn run_step(&mut self, first: u64, step: Step) -> anyhow::Result<()> {
        let before = match step.severity() {
            Severity::Harmless => {
                self.calls.reconnect(&self.addresses()).await?;
                Some(Tally::read(&self.world).await?)
            }
            Severity::Mild | Severity::Harsh => None,
        };
        let calls = Arc::clone(&self.calls);
        let mut faults = Vec::new();
        for (id, spec) in (first..).zip(step.faults()) {
            // The admin API clients move slots, and must know which node may restart.
            let has_clients = spec.name == step.fault.name && spec.severity != Severity::Harmless;
            faults.push(self.inject(&calls, id, spec, has_clients).await?);
        }
        for active in faults.iter_mut().rev() {
            tokio::time::sleep_until(active.began + active.spec.lasts).await;
            let fault = active.fault.as_mut();
            heal(&mut self.world, active.id, active.spec, fault, active.target, active.since)
                .await?;
            active.clients.shutdown().await;
        }
        let healed = Instant::now();
        let overrun = faults.first().and_then(|active| active.overrun(healed));
        if self.plan.workload == Workload::Admin {
            self.world.start_dead().await?;
            self.registers.clear(super::CLEAR_LIMIT).await.map_err(anyhow::Error::msg)?;
        }
        for id in (first..).take(faults.len()) {
            self.converged(Some(id)).await;
        }
        // In a long run they would reach the ring timeout.
        self.calls.cancel_unrung().await?;
        if self.plan.workload.is_relayed() && self.world.converge(Duration::ZERO).await.ok {
            sample_media(&self.world, false).await.context("cannot read the media sockets")?;
        }
        for Active { target_calls, .. } in faults {
            target_calls.finish().await?;
        }
        if step.severity() < Severity::Harsh {
            tokio::time::sleep_until(healed + APART).await;
        }
        if let Some(overrun) = overrun {
            (self.progress)(&format!("  the harness let it last {} ms", overrun.ms));
            self.world.recorder.fact("nemesis", "overrun", &overrun);
        } else if let Some(before) = before {
            let disturbance = Tally::read(&self.world).await?.since(before, first);
            self.world.recorder.fact("probe", "disturbance", &disturbance);
        }
        Ok(())
    }

    /// Injects a fault, verifies its effect, and lets the targeted calls proceed.
    async fn inject<'a>(
        &mut self,
        calls: &'a Calls,
        id: u64,
        spec: FaultSpec,
        has_clients: bool,
    ) -> anyhow::Result<Active<'a>> {
        let mut fault = spec.make();
        fault.prepare(&mut self.world).await.context("cannot prepare the fault")?;
        let target = self.target(spec).await?;
        let targets: Vec<u64> = target.nodes(&self.world).collect();
        let owner = if spec.role == TargetRole::Bystander { target.leader } else { target.node };
        let FaultSpec { name, lasts, .. } = spec;
        let planned = self.plan.faults().count();
        (self.progress)(&format!("fault {id} of {planned}: {name} (nodes {targets:?}, {lasts:?})"));
        let via = Ingress::of(&self.world, owner);
        let mut target_calls = TargetCalls::set_up(calls, id, via).await?;
        let clients =
            if has_clients { self.admin_clients(spec, target).await } else { JoinSet::new() };
        if let Some(stores) = &self.stores {
            stores.hold(&self.world, target.leader, id).await?;
        }

        if spec.name == crate::checker::TIMER_FAULT {
            // Stagger the calls, so that some expire before the node detects the loss of quorum.
            for _ in 0..EXPIRING {
                calls.place(Kind::EXPIRING, via, 1, Some(id)).await?;
                tokio::time::sleep(EXPIRE_APART).await;
            }
            let last = Duration::from_millis(crate::world::SHORT_CALLS_MS);
            tokio::time::sleep(last - EXPIRE_APART * EXPIRING).await;
        }
        let recorder = self.world.recorder.clone();
        let began = Instant::now();
        target_calls.send_racing(Half::Before).await?;
        tokio::time::sleep(Duration::from_micros(self.rng.random_range(0..=FLIGHT_US))).await;
        let inject = Inject { id, fault: name.into(), targets, leader: Some(target.leader) };
        recorder.fact("nemesis", "inject", &inject);
        let injected = fault.inject(&mut self.world, target).await;
        self.stores.iter().for_each(Stores::release);
        target_calls.send_racing(Half::After).await?;
        let injected = match injected.context("cannot inject the fault") {
            Ok(()) => {
                let mut second = fault.proceed(&mut self.world, target);
                let result = match tokio::time::timeout(LONGEST_RINGING, &mut second).await {
                    Ok(result) => result,
                    Err(_) => {
                        target_calls.answer().await?;
                        second.await
                    }
                };
                result.context("the fault's second step failed")
            }
            failed => failed,
        };
        if let Err(error) = injected {
            // These calls wait for the harness. Abandoned, they would count as lost by the switch.
            target_calls.proceed().await?;
            target_calls.finish().await?;
            return Err(error);
        }
        let since = Instant::now();
        let seen = evidence(&mut self.world, fault.as_mut(), target).await;
        let seen = seen.context("cannot verify the fault's effect")?;
        (self.progress)(&format!("  {}", seen.detail));
        let took_effect = seen.took_effect;
        let evidence = seen.detail;
        recorder.fact("nemesis", "effect", &Effect { id, took_effect, evidence });

        target_calls.proceed().await?;
        Ok(Active { id, spec, fault, target, target_calls, clients, began, since })
    }

    /// Starts clients that write and read one register during the fault. The register never belongs
    /// to a node that the fault may restart, because a restart clears the drain flag without a
    /// write in the history.
    async fn admin_clients(&mut self, spec: FaultSpec, target: FaultTarget) -> JoinSet<()> {
        let mut clients = JoinSet::new();
        if self.plan.workload == Workload::Admin
            && !["rolling-restart", "wipe-in-turn"].contains(&spec.name)
        {
            let keys: Vec<u64> = self.world.ids().filter(|id| *id != target.node).collect();
            let key = keys.choose(&mut self.rng).copied().unwrap_or(1);
            for _ in 0..CLIENTS {
                let registers = Arc::clone(&self.registers);
                clients.spawn(Registers::client(registers, key, self.rng.fork()));
            }
            tokio::time::sleep(CLIENTS_FIRST).await;
        }
        clients
    }

    /// Selects the target of a fault.
    async fn target(&mut self, spec: FaultSpec) -> anyhow::Result<FaultTarget> {
        // Each round of a soak must hit the leader for the checker `sinks`, even if it is spared.
        let is_soak_drain = self.spared.is_some() && spec.name == "drain";
        let role = if is_soak_drain { TargetRole::Leader } else { spec.role };
        let spared = self.spared.filter(|_| spec.name.starts_with("kill-"));
        let leader = self.world.leader().await?;
        let others: Vec<u64> = self.world.ids().filter(|id| *id != leader).collect();
        let all: Vec<u64> = self.world.ids().filter(|id| Some(*id) != spared).collect();
        let node = match role {
            TargetRole::Leader => leader,
            TargetRole::Follower | TargetRole::Bystander => {
                *others.choose(&mut self.rng).unwrap_or(&leader)
            }
            TargetRole::Any | TargetRole::Several => *all.choose(&mut self.rng).unwrap_or(&leader),
        };
        let count =
            if role == TargetRole::Several { self.rng.random_range(1..=all.len()) } else { 1 };
        Ok(FaultTarget { node, leader, count })
    }
}

/// Waits until the fault shows its effect, or its time limit has passed.
pub(super) async fn evidence(
    world: &mut World,
    fault: &mut dyn Fault,
    target: FaultTarget,
) -> anyhow::Result<Evidence> {
    let deadline = Instant::now() + fault.takes_effect_within();
    loop {
        let seen = fault.evidence(world, target).await?;
        if seen.took_effect || Instant::now() >= deadline {
            return Ok(seen);
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Records which nodes a fault has taken out `since` its second step, and heals it.
pub(super) async fn heal(
    world: &mut World,
    id: u64,
    spec: FaultSpec,
    fault: &mut dyn Fault,
    target: FaultTarget,
    since: Instant,
) -> anyhow::Result<()> {
    let recorder = world.recorder.clone();
    let from = recorder.nanos(since);
    let until = recorder.nanos(Instant::now());
    let detection_ms = u64::try_from(fault.detected_within().as_millis())?;
    for node in fault.takes_out(target) {
        let why = format!("is hit by {}", spec.name);
        recorder.fact("nemesis", "out", &Outage { node, why, from, until, detection_ms });
    }
    recorder.fact("nemesis", "heal", &Heal { id });
    fault.heal(world, target).await.context("cannot heal the fault")?;
    recorder.fact("nemesis", "healed", &Heal { id });
    Ok(())
}
