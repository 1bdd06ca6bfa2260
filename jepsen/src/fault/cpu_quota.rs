//! Gives every node a CPU quota, as a container runtime does, derived from its measured need.
//!
//! A quota also makes the capacity small and known: with exactly the CPU time that a call rate needs,
//! that rate is the capacity, and the harness can offer a multiple of it.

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
    spec("overload", "offer three times the calls that a CPU quota allows", 20_000, || {
        Box::new(Quota { share: 1.0, capacity_cps: CAPACITY_CPS, ..Quota::default() })
    }),
];

/// The cluster's capacity under overload. Each node admits 10 CPS whatever its load, so it must be
/// well above 30.
const CAPACITY_CPS: u64 = 60;
/// The offered load as a multiple of the capacity.
const TIMES: u64 = 3;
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
    capacity_cps: u64,
    /// Each node's quota, in cores.
    cores: Vec<f64>,
    groups: Vec<CpuQuota>,
    /// The number of calls that had been rejected before the fault.
    rejected_before: usize,
}

fn rejected(world: &World) -> usize {
    let caller = world.agents.caller.ledger();
    caller.entries().iter().filter(|entry| entry.final_status() == Some(503)).count()
}

#[async_trait]
impl Fault for Quota {
    async fn prepare(&mut self, world: &mut World) -> anyhow::Result<()> {
        world.agents.surge_cps.store(self.capacity_cps, Ordering::Relaxed);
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
        self.rejected_before = rejected(world);
        for (node, cores) in world.cluster.nodes().zip(&self.cores) {
            let pids: Vec<u32> = node.pid().into_iter().chain(node.children()).collect();
            self.groups.push(CpuQuota::new(&node.id.to_string(), *cores, &pids)?);
        }
        world.agents.surge_cps.store(self.capacity_cps * TIMES, Ordering::Relaxed);
        Ok(())
    }

    fn takes_effect_within(&self) -> Duration {
        Duration::from_secs(10)
    }

    async fn evidence(&mut self, world: &mut World, _: FaultTarget) -> anyhow::Result<Evidence> {
        let throttled: Vec<u64> =
            self.groups.iter().map(CpuQuota::throttled).collect::<Result<_, _>>()?;
        let rejected = rejected(world) - self.rejected_before;
        let is_overloaded = rejected > 0 || self.capacity_cps == 0;
        let detail = format!(
            "quotas of {:.2?} cores; throttled in {throttled:?} periods; {rejected} calls rejected",
            self.cores
        );
        Ok(Evidence::new(throttled.iter().any(|count| *count > 0) && is_overloaded, detail))
    }

    async fn heal(&mut self, world: &mut World, _target: FaultTarget) -> anyhow::Result<()> {
        world.agents.surge_cps.store(0, Ordering::Relaxed);
        self.groups.clear();
        world.wait_until_admitting().await;
        Ok(())
    }
}
