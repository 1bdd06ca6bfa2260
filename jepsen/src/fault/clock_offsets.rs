//! Kills the leader in a cluster whose hosts have different monotonic clock offsets. If a monotonic
//! timestamp leaks into the replicated state, the takeover exposes it. The offsets apply for the
//! whole run.

use async_trait::async_trait;

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::{Needs, World};

pub(super) const SPEC: FaultSpec = FaultSpec::new(
    "clock-offsets",
    "kill the leader while the hosts' monotonic clocks are days apart",
    TargetRole::Leader,
    &[Needs::ClockOffsets],
    4000,
    || Box::new(ClockOffsets { apart: None }),
);

#[derive(Debug)]
struct ClockOffsets {
    apart: Option<String>,
}

#[async_trait]
impl Fault for ClockOffsets {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        let pid = world.cluster.node(target.node)?.pid().unwrap_or_default();
        let own = std::fs::read_link(format!("/proc/{pid}/ns/time"))?;
        let root = std::fs::read_link("/proc/self/ns/time")?;
        self.apart = (own != root).then(|| own.display().to_string());
        world.cluster.kill(target.node)?;
        Ok(())
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        let moved = super::slots_moved(world, target.node, super::kill::MOVE_LIMIT).await;
        let own = self.apart.as_deref().unwrap_or("shared with the harness");
        let detail = format!("time namespace: {own}; {}", moved.detail);
        Ok(Evidence::new(self.apart.is_some() && moved.took_effect, detail))
    }
}
