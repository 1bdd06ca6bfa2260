//! Gives every node a CPU quota, as a container runtime does, derived from its measured need.
//!
//! A quota also makes the capacity small enough for the harness to offer a multiple of it. The capacity
//! cannot be derived from the quota, because a call costs less in a larger batch. It is measured instead:
//! the load rises until the nodes fall behind, and the capacity is the highest rate that they admitted.
//! After a pause, the load steps to three times that rate and stays there.

use std::sync::atomic::Ordering;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::{Instant, sleep};

use super::{Evidence, Fault, FaultSpec, FaultTarget, Severity, TargetRole};
use crate::world::{CpuQuota, Needs, World};

pub(super) const SPECS: [FaultSpec; 2] = [
    FaultSpec {
        is_background: true,
        ..spec("cpu-quota", "limit each node to 1.5 times its average CPU need", 30_000, || {
            Box::new(Quota { share: 1.5, ..Quota::default() })
        })
    },
    spec("overload", "offer three times the calls that a CPU quota allows", 30_000, || {
        Box::new(Quota { share: 1.0, base_cps: BASE_CPS, ..Quota::default() })
    }),
];

/// Under overload, the nodes get the CPU time that this rate needs. With less, the capacity would be
/// below the rate that overload control always admits.
const BASE_CPS: u64 = 30;
/// The offered load as a multiple of the capacity: the least, and what the harness aims for, because
/// its calls are random.
const TIMES: f64 = 3.0;
const AIM: f64 = 3.2;
/// While the capacity is measured, the load grows by this factor after each round.
const GROWTH: f64 = 1.4;
const ROUND: Duration = Duration::from_secs(2);
const MAX_ROUNDS: usize = 12;
/// The nodes have fallen behind when they admit less than this share of a round's calls.
const BEHIND: f64 = 0.75;
/// How long the overload lasts before it is verified.
const STEADY: Duration = Duration::from_secs(10);
/// If the overload reveals a higher capacity, it is raised, up to this many steps in total.
const MAX_STEPS: usize = 3;
/// How long the need is measured, after the load has had a second to settle.
const MEASURE_FOR: Duration = Duration::from_secs(8);

/// The need is measured at the usual load, which other faults would disturb, so `mix` omits these.
const fn spec(
    name: &'static str,
    about: &'static str,
    lasts_ms: u64,
    make: fn() -> Box<dyn Fault>,
) -> FaultSpec {
    let spec = FaultSpec::new(name, about, TargetRole::Any, &[Needs::CpuQuota], lasts_ms, make);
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
    /// The highest sustained rate of admitted calls, in CPS.
    capacity: f64,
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
}

/// Sets the rate of the background calls, and returns the rates that the caller sees during `time`.
async fn offer(world: &mut World, cps: f64, time: Duration) -> Load {
    world.agents.surge_cps.store(cps as u64, Ordering::Relaxed);
    let before = Load::totals(world);
    let began = Instant::now();
    sleep(time).await;
    let seconds = began.elapsed().as_secs_f64();
    let after = Load::totals(world);
    Load {
        offered: (after.offered - before.offered) / seconds,
        admitted: (after.admitted - before.admitted) / seconds,
    }
}

/// Raises the load from `cps` until the nodes fall behind. Returns the highest rate that they admitted
/// over two rounds, because a single one may only have filled their queues.
async fn measure_capacity(world: &mut World, mut cps: f64) -> f64 {
    let mut capacity = 0.0_f64;
    let mut previous = 0.0_f64;
    for _ in 0..MAX_ROUNDS {
        let Load { offered, admitted } = offer(world, cps, ROUND).await;
        capacity = capacity.max(previous.midpoint(admitted));
        if previous > 0.0 && admitted < offered * BEHIND {
            break;
        }
        previous = admitted;
        cps *= GROWTH;
    }
    capacity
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
        self.capacity = measure_capacity(world, 2.0 * self.base_cps as f64).await;
        // A step from the usual load is harder than one from a limit that has already settled.
        world.agents.surge_cps.store(0, Ordering::Relaxed);
        world.wait_until_admitting().await;
        for _ in 0..MAX_STEPS {
            self.load = offer(world, self.capacity * AIM, STEADY).await;
            self.capacity = self.capacity.max(self.load.admitted);
            if self.load.offered >= self.capacity * TIMES {
                break;
            }
        }
        Ok(())
    }

    fn takes_effect_within(&self) -> Duration {
        // A sufficient quota throttles only an occasional burst.
        Duration::from_secs(25)
    }

    async fn evidence(&mut self, _: &mut World, _: FaultTarget) -> anyhow::Result<Evidence> {
        let throttled: Vec<u64> =
            self.groups.iter().map(CpuQuota::throttled).collect::<Result<_, _>>()?;
        let Load { offered, admitted } = self.load;
        // Nodes that admit next to nothing would otherwise be overloaded by the usual load.
        let is_measured = self.capacity >= self.base_cps as f64;
        let is_overloaded = is_measured && offered >= self.capacity * TIMES;
        let mut detail =
            format!("quotas of {:.2?} cores; throttled in {throttled:?} periods", self.cores);
        if self.base_cps > 0 {
            let capacity = self.capacity;
            detail += &format!("; a capacity of {capacity:.0} CPS");
            detail += &format!("; {offered:.0} CPS offered and {admitted:.0} admitted");
        }
        Ok(Evidence::new(throttled.iter().any(|count| *count > 0) && is_overloaded, detail))
    }

    async fn heal(&mut self, world: &mut World, _target: FaultTarget) -> anyhow::Result<()> {
        // The targeted calls may only just have proceeded.
        sleep(ROUND).await;
        world.agents.surge_cps.store(0, Ordering::Relaxed);
        self.groups.clear();
        world.wait_until_admitting().await;
        Ok(())
    }
}
