//! Restarts all nodes, a majority of them with empty data directories, as when their volumes are
//! not mounted. The empty nodes must not start a second history. Healing puts the data back.

use std::time::Duration;

use async_trait::async_trait;
use tokio::time::sleep;

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::World;

pub(super) const SPEC: FaultSpec = FaultSpec::new(
    "empty-majority",
    "restart all nodes, all but the call owner with empty data directories",
    TargetRole::Any,
    &[],
    3_000,
    || Box::new(EmptyMajority),
);

#[derive(Debug)]
struct EmptyMajority;

/// How long the empty nodes run alone: long enough for several elections.
const ALONE: Duration = Duration::from_millis(3_000);

#[async_trait]
impl Fault for EmptyMajority {
    async fn inject(&mut self, world: &mut World, _target: FaultTarget) -> anyhow::Result<()> {
        for id in world.ids() {
            world.ensure_dead(id).await?;
        }
        Ok(())
    }

    async fn proceed(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        for id in world.ids().filter(|id| *id != target.node) {
            world.save_data(id)?;
            world.cluster.wipe(id)?;
            world.cluster.restart(id)?;
        }
        sleep(ALONE).await;
        Ok(world.cluster.restart(target.node)?)
    }

    fn takes_effect_within(&self) -> Duration {
        Duration::from_secs(10)
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        let health = world.cluster.admin(target.node).health().await;
        let reported = health
            .is_ok_and(|health| health.reasons.iter().any(|reason| reason.code == "members_empty"));
        let detail = format!("node {} reports the others as empty: {reported}", target.node);
        Ok(Evidence::new(reported, detail))
    }

    async fn heal(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        let emptied: Vec<u64> = world.ids().filter(|id| *id != target.node).collect();
        for id in &emptied {
            world.ensure_dead(*id).await?;
        }
        emptied.into_iter().try_for_each(|id| world.restore_data(id))
    }
}
