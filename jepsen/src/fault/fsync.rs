//! Makes `fsync` fail, slow down or hang.

use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;

use super::{Evidence, Fault, FaultSpec, FaultTarget, Severity, TargetRole};
use crate::world::{Needs, World};

pub(super) const SPECS: [FaultSpec; 6] = [
    FaultSpec::new(
        "fsync-error",
        "fail every fsync of the call owner with EIO; the node must stop",
        TargetRole::Any,
        &[Needs::Shim],
        4000,
        || Box::new(Fsync { order: "error", dies: true }),
    ),
    FaultSpec::new(
        "fsync-delay-leader",
        "delay every fsync of the leader by 80 ms",
        TargetRole::Leader,
        &[Needs::Shim],
        5000,
        || Box::new(Fsync { order: "delay 80", dies: false }),
    ),
    FaultSpec::new(
        "fsync-delay-follower",
        "delay every fsync of a follower by 200 ms",
        TargetRole::Follower,
        &[Needs::Shim],
        5000,
        || Box::new(Fsync { order: "delay 200", dies: false }),
    ),
    FaultSpec {
        severity: Severity::Mild,
        is_background: true,
        ..FaultSpec::new(
            "slow-disk",
            "delay every fsync of one, two or all nodes by 100 ms",
            TargetRole::Several,
            &[Needs::Shim],
            10_000,
            || Box::new(Fsync { order: "delay 100", dies: false }),
        )
    },
    hangs(
        "fsync-hang",
        "block every fsync of a follower that owns the calls",
        TargetRole::Follower,
    ),
    hangs(
        "fsync-hang-leader",
        "block every fsync of the leader, which owns the calls",
        TargetRole::Leader,
    ),
];

const fn hangs(name: &'static str, about: &'static str, role: TargetRole) -> FaultSpec {
    let make = || -> Box<dyn Fault> { Box::new(Fsync { order: "hang", dies: false }) };
    FaultSpec::new(name, about, role, &[Needs::Shim], 9_000, make)
}

#[derive(Debug)]
struct Fsync {
    order: &'static str,
    dies: bool,
}

fn control(world: &World, node: u64) -> PathBuf {
    world.cluster.dir().join(format!("fsync-{node}"))
}

#[async_trait]
impl Fault for Fsync {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        for node in target.nodes(world) {
            let control = control(world, node);
            // Reset the count left by an earlier fault.
            let _absent = std::fs::remove_file(control.with_extension("count"));
            std::fs::write(control, self.order)?;
        }
        Ok(())
    }

    fn takes_effect_within(&self) -> Duration {
        Duration::from_secs(3)
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        if !self.dies {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        let count = |node| std::fs::metadata(control(world, node).with_extension("count"));
        let done: Vec<u64> =
            target.nodes(world).map(|node| count(node).map_or(0, |meta| meta.len())).collect();
        let dead = world.reap(target.node).await?;
        let detail = format!("{done:?} fsync calls intercepted; the process exited: {dead}");
        Ok(Evidence::new(!done.contains(&0) && (dead || !self.dies), detail))
    }

    fn takes_out(&self, target: FaultTarget) -> Vec<u64> {
        Vec::from_iter((self.order == "hang").then_some(target.node))
    }

    async fn heal(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        target.nodes(world).try_for_each(|node| Ok(std::fs::write(control(world, node), "")?))
    }
}
