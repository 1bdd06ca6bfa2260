//! Makes a node's wall and monotonic clocks run 10 % fast, which is within the lease's safety
//! margin.

use std::time::Duration;

use async_trait::async_trait;

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::{Needs, World};

pub(super) const SPEC: FaultSpec = FaultSpec::new(
    "clock-rate",
    "restart the call owner with clocks that run 10 % fast",
    TargetRole::Follower,
    &[Needs::FakeTime],
    6000,
    || Box::new(ClockRate { env: Vec::new() }),
);

#[derive(Debug)]
struct ClockRate {
    env: Vec<(String, String)>,
}

#[async_trait]
impl Fault for ClockRate {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        let node = world.cluster.node(target.node)?;
        node.kill()?;
        self.env.clone_from(&node.env);
        node.env.retain(|(key, _)| !key.starts_with("FAKETIME"));
        node.env.push(("FAKETIME".into(), "+0 x1.1".into()));
        world.cluster.restart(target.node)?;
        Ok(())
    }

    /// The library is loaded only when the wrapper command executes the node.
    fn takes_effect_within(&self) -> Duration {
        Duration::from_secs(3)
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        let preloaded = super::is_loaded(world, target.node, "libfaketime")?;
        let pid = world.cluster.node(target.node)?.pid().unwrap_or_default();
        let environ = std::fs::read(format!("/proc/{pid}/environ"))?;
        let rate_set = String::from_utf8_lossy(&environ).contains("FAKETIME=+0 x1.1");
        let detail = format!("libfaketime loaded: {preloaded}; rate set to 1.1: {rate_set}");
        Ok(Evidence::new(preloaded && rate_set, detail))
    }

    async fn heal(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        let node = world.cluster.node(target.node)?;
        node.kill()?;
        node.env.clone_from(&self.env);
        Ok(())
    }
}
