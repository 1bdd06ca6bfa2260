//! Stops and restarts each node gracefully, as in a rolling upgrade.

use std::time::Duration;

use async_trait::async_trait;

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::{NODES, World};

pub(super) const SPEC: FaultSpec = FaultSpec::new(
    "rolling-restart",
    "restart the nodes one at a time (SIGTERM)",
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
        for id in world.ids_from(target.node % NODES + 1) {
            let node = world.cluster.node(id)?;
            let before = node.pid().unwrap_or_default();
            node.terminate(STOP_LIMIT).await?;
            world.recover(id, BACK_LIMIT).await?;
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
        Ok(Evidence::new(new == NODES, format!("{new} nodes restarted")))
    }
}
