//! Restarts a node with its wall clock two hours ahead, as on a host that has not synchronized its
//! clock yet.

use async_trait::async_trait;

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole, clocks};
use crate::world::{Needs, World};

pub(super) const SPECS: [FaultSpec; 2] = [
    spec(
        "clock-at-restart",
        "restart a follower that owns the calls with its clock 2 hours ahead",
        TargetRole::Follower,
    ),
    spec(
        "clock-at-restart-leader",
        "restart the leader, which owns the calls, with its clock 2 hours ahead",
        TargetRole::Leader,
    ),
];

const fn spec(name: &'static str, about: &'static str, role: TargetRole) -> FaultSpec {
    FaultSpec::new(name, about, role, &[Needs::Clocks], 8_000, || Box::new(WrongStart))
}

const AHEAD_MS: i64 = 7_200_000;

#[derive(Debug)]
struct WrongStart;

#[async_trait]
impl Fault for WrongStart {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        world.cluster.kill(target.node)?;
        clocks(world, target.node)?.set_ahead(AHEAD_MS)?;
        Ok(world.cluster.restart(target.node)?)
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        // A process with the node's environment sees the same clock as the node.
        let env = clocks(world, target.node)?.env();
        let output = std::process::Command::new("date").arg("+%s").envs(env).output()?;
        let seen: u64 = String::from_utf8_lossy(&output.stdout).trim().parse().unwrap_or(0);
        let ahead = seen.saturating_sub(std::time::UNIX_EPOCH.elapsed()?.as_secs());
        let runs = world.cluster.node(target.node)?.started();
        let detail = format!("restarted: {runs}; its clock is {ahead} s ahead");
        Ok(Evidence::new(runs && ahead > 7_000, detail))
    }

    async fn heal(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        Ok(clocks(world, target.node)?.set_ahead(0)?)
    }
}
