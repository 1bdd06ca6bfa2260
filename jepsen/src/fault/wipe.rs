//! Empties each node's data directory in turn, as an operator who replaces all disks would: the
//! next node follows as soon as all nodes are ready and green. CDRs are fetched slowly, so they are
//! lost unless those signals wait for them.

use std::time::Duration;

use async_trait::async_trait;

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::{NODES, Needs, World};

// The slow backfill would delay the recovery from other faults, so this one cannot be mixed.
pub(super) const SPEC: FaultSpec = FaultSpec {
    standalone: true,
    ..FaultSpec::new(
        ("wipe-in-turn", "empty each node's data directory in turn, waiting for ready and green"),
        TargetRole::Any,
        &[Needs::SlowBackfill],
        500,
        || Box::new(WipeInTurn::default()),
    )
};

/// How long the first node stays down, while the calls produce enough CDRs for a long backfill.
const LEAD_IN: Duration = Duration::from_secs(15);
/// Fetching this many CDRs takes longer than everything else that a rebuilt node has to do.
const ENOUGH: f64 = 50.0;
/// Time limit for a node to get its data back.
const BACK_LIMIT: Duration = Duration::from_secs(180);

#[derive(Debug, Default)]
struct WipeInTurn {
    /// How many CDRs each node had fetched when the cluster was green again.
    fetched: Vec<f64>,
}

#[async_trait]
impl Fault for WipeInTurn {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        Ok(world.cluster.wipe(target.node)?)
    }

    async fn proceed(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        tokio::time::sleep(LEAD_IN).await;
        for id in (0..NODES).map(|step| (target.node - 1 + step) % NODES + 1) {
            world.cluster.wipe(id)?;
            world.cluster.restart(id)?;
            let back = world.converge(BACK_LIMIT).await;
            anyhow::ensure!(back.ok, "node {id} did not recover: {}", back.missing);
            let metrics = world.cluster.admin(id).metrics().await?;
            self.fetched.push(metrics.sum("holdline_cdrs_fetched_total", &[]));
        }
        Ok(())
    }

    async fn evidence(
        &mut self,
        _world: &mut World,
        _target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        // A backfill that ends before the node votes again proves nothing.
        let detail = format!("the emptied nodes fetched {:?} CDRs", self.fetched);
        Ok(Evidence::new(self.fetched.iter().all(|count| *count >= ENOUGH), detail))
    }

    async fn heal(&mut self, _world: &mut World, _target: FaultTarget) -> anyhow::Result<()> {
        Ok(())
    }
}
