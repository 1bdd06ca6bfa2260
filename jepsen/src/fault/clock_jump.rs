//! Steps a node's wall clock one hour ahead. Its monotonic clock is unaffected.

use async_trait::async_trait;

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::{Needs, World};

pub(super) const SPEC: FaultSpec = FaultSpec::new(
    "clock-jump",
    "step the call owner's wall clock one hour ahead, then back",
    TargetRole::Any,
    &[Needs::FakeTime],
    4000,
    || Box::new(Jump),
);

#[derive(Debug)]
struct Jump;

#[async_trait]
impl Fault for Jump {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        set(world, target.node, "+3600")
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        // Run `date` with the node's libfaketime settings to read the node's wall clock.
        let clock = world.cluster.dir().join(format!("clock-{}", target.node));
        let env = [
            ("LD_PRELOAD", crate::world::FAKETIME.to_owned()),
            ("FAKETIME_TIMESTAMP_FILE", clock.display().to_string()),
            ("FAKETIME_NO_CACHE", "1".to_owned()),
        ];
        let output = std::process::Command::new("date").arg("+%s").envs(env).output()?;
        let faked: u64 = String::from_utf8_lossy(&output.stdout).trim().parse().unwrap_or(0);
        let real = std::time::UNIX_EPOCH.elapsed()?.as_secs();
        let preloaded = super::is_loaded(world, target.node, "libfaketime")?;
        let ahead = faked.saturating_sub(real);
        let detail = format!("libfaketime loaded: {preloaded}; the clock is {ahead} s ahead");
        Ok(Evidence::new(preloaded && ahead > 3000, detail))
    }

    async fn heal(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        set(world, target.node, "+0")
    }
}

fn set(world: &World, node: u64, offset: &str) -> anyhow::Result<()> {
    let clock = world.cluster.dir().join(format!("clock-{node}"));
    Ok(std::fs::write(clock, format!("{offset}\n"))?)
}
