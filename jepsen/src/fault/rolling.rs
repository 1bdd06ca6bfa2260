//! Stops and restarts each node gracefully, as in a rolling upgrade.

use std::time::Duration;

use async_trait::async_trait;

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::World;

pub(super) const SPEC: FaultSpec = FaultSpec::new(
    ("rolling-restart", "restart the nodes one at a time (SIGTERM)"),
    TargetRole::Any,
    &[],
    500,
    || Box::new(Rolling { restarted: Vec::new() }),
);

/// Time limits for a graceful stop and for the recovery after it.
const STOP_LIMIT: Duration = Duration::from_secs(15);
const BACK_LIMIT: Duration = Duration::from_secs(30);

#[derive(Debug)]
struct Rolling {
    restarted: Vec<(u64, u32)>,
}

#[async_trait]
impl Fault for Rolling {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        let order = world.ids().map(|id| (id + target.node - 1) % crate::world::NODES + 1);
        for id in order.collect::<Vec<_>>() {
            let node = world.cluster.node(id)?;
            let before = node.pid().unwrap_or_default();
            node.terminate(STOP_LIMIT).await?;
            world.cluster.restart(id)?;
            let back = world.converge(BACK_LIMIT).await;
            anyhow::ensure!(back.ok, "node {id} did not recover: {}", back.missing);
            self.restarted.push((id, before));
        }
        Ok(())
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        _target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        let mut new = 0;
        for (id, before) in &self.restarted {
            new += u64::from(world.cluster.node(*id)?.pid() != Some(*before));
        }
        Ok(Evidence::new(new == crate::world::NODES, format!("{new} nodes restarted")))
    }

    async fn heal(&mut self, _world: &mut World, _target: FaultTarget) -> anyhow::Result<()> {
        Ok(())
    }
}
