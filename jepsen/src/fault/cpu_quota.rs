//! Gives every node a CPU quota, as a container runtime does, derived from its measured need.
//!
//! A quota also makes the capacity small enough for the harness to offer a multiple of it. That
//! capacity is the rate that the nodes admit. It cannot be derived from the quota, because a call costs
//! less in a larger batch.

use std::sync::atomic::Ordering;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::sleep;

use super::{Evidence, Fault, FaultSpec, FaultTarget, Severity, TargetRole};
use crate::world::{CpuQuota, Needs, World};

pub(super) const SPECS: [FaultSpec; 2] = [
    FaultSpec {
        is_background: true,
        ..spec("cpu-quota", "limit each node to 1.5 times its average CPU need", 30_000, || {
            Box::new(Quota { share: 1.5, ..Quota::default() })
        })
    },
    spec("overload", "offer three times the calls that a CPU quota allows", 25_000, || {
        Box::new(Quota { share: 1.0, base_cps: BASE_CPS, ..Quota::default() })
    }),
];

/// Under overload, the nodes get the CPU time that this rate needs. With less, the capacity would be
/// below the rate that overload control always admits.
const BASE_CPS: u64 = 30;
/// The offered load as a multiple of the admitted load: the least, and what the harness aims for.
const TIMES: f64 = 3.0;
const AIM: f64 = 3.5;
/// The most that the harness offers.
const MOST_CPS: u64 = 900;
/// The offered load is adjusted after each round. The evidence covers the second half of them.
const ROUND: Duration = Duration::from_secs(2);
const ROUNDS: usize = 10;
/// How long the need is measured, after the load has had a second to settle.
const MEASURE_FOR: Duration = Duration::from_secs(8);

/// The need is measured at the usual load, which other faults would disturb, so `mix` omits these.
const fn spec(
    name: &'static str,
    about: &'static str,
    lasts_ms: u64,
    make: fn() -> Box<dyn Fault>,
) -> FaultSpec {
    let spec = FaultSpec::new((name, about), TargetRole::Any, &[Needs::CpuQuota], lasts_ms, make);
    FaultSpec { severity: Severity::Harmless, standalone: true, ..spec }
}

#[derive(Debug, Default)]
struct Quota {
    /// The quota as a multiple of the need.
    share: f64,
    /// The call rate at which the need is measured, or 0 to leave the rate as it is.
    base_cps: u64,
    /// Each node's quota, in cores.
    cores: Vec<f64>,
    groups: Vec<CpuQuota>,
    /// The rates under overload.
    load: Load,
}

/// Offered and admitted calls, as totals or per second.
#[derive(Clone, Copy, Debug, Default)]
struct Load {
    offered: f64,
    admitted: f64,
}

impl Load {
    fn totals(world: &World) -> Self {
        let caller = world.agents.caller.ledger();
        let calls = caller.entries();
        let admitted = calls.iter().filter(|call| call.rang()).count();
        Self { offered: calls.len() as f64, admitted: admitted as f64 }
    }

    fn per_second_since(self, before: Self, time: Duration) -> Self {
        Self {
            offered: (self.offered - before.offered) / time.as_secs_f64(),
            admitted: (self.admitted - before.admitted) / time.as_secs_f64(),
        }
    }
}

#[async_trait]
impl Fault for Quota {
    async fn prepare(&mut self, world: &mut World) -> anyhow::Result<()> {
        world.agents.surge_cps.store(self.base_cps, Ordering::Relaxed);
        sleep(Duration::from_secs(1)).await;
        let before: Vec<Duration> = world.cluster.nodes().map(|node| node.total_cpu()).collect();
        sleep(MEASURE_FOR).await;
        for (node, before) in world.cluster.nodes().zip(before) {
            let need = node.total_cpu().saturating_sub(before).div_duration_f64(MEASURE_FOR);
            self.cores.push(need * self.share);
        }
        Ok(())
    }

    async fn inject(&mut self, world: &mut World, _target: FaultTarget) -> anyhow::Result<()> {
        for (node, cores) in world.cluster.nodes().zip(&self.cores) {
            let pids: Vec<u32> = node.pid().into_iter().chain(node.children()).collect();
            self.groups.push(CpuQuota::new(&node.id.to_string(), *cores, &pids)?);
        }
        Ok(())
    }

    async fn proceed(&mut self, world: &mut World, _target: FaultTarget) -> anyhow::Result<()> {
        if self.base_cps == 0 {
            return Ok(());
        }
        let mut totals = vec![Load::totals(world)];
        let mut capacity = self.base_cps as f64;
        for round in 0..ROUNDS {
            let cps = ((capacity * AIM) as u64).clamp(self.base_cps, MOST_CPS);
            world.agents.surge_cps.store(cps, Ordering::Relaxed);
            sleep(ROUND).await;
            totals.push(Load::totals(world));
            // Overload control oscillates, so a single round says little.
            let admitted = totals[round + 1].per_second_since(totals[round], ROUND).admitted;
            capacity = capacity.midpoint(admitted);
        }
        let half = ROUND * (ROUNDS / 2) as u32;
        self.load = totals[ROUNDS].per_second_since(totals[ROUNDS / 2], half);
        Ok(())
    }

    fn takes_effect_within(&self) -> Duration {
        Duration::from_secs(10)
    }

    async fn evidence(&mut self, _: &mut World, _: FaultTarget) -> anyhow::Result<Evidence> {
        let throttled: Vec<u64> =
            self.groups.iter().map(CpuQuota::throttled).collect::<Result<_, _>>()?;
        let Load { offered, admitted } = self.load;
        let is_overloaded = offered >= admitted * TIMES;
        let mut detail =
            format!("quotas of {:.2?} cores; throttled in {throttled:?} periods", self.cores);
        if self.base_cps > 0 {
            detail += &format!("; {offered:.0} CPS offered and {admitted:.0} admitted");
        }
        Ok(Evidence::new(throttled.iter().any(|count| *count > 0) && is_overloaded, detail))
    }

    async fn heal(&mut self, world: &mut World, _target: FaultTarget) -> anyhow::Result<()> {
        world.agents.surge_cps.store(0, Ordering::Relaxed);
        self.groups.clear();
        world.wait_until_admitting().await;
        Ok(())
    }
}
