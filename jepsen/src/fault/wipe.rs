//! Empties each node's data directory in turn, as an operator who replaces all disks would: the
//! next node follows as soon as all nodes are ready and green. CDRs are fetched slowly, so they are
//! lost unless those signals wait for them.

use std::time::Duration;

use async_trait::async_trait;
use tokio::time::{Instant, sleep};

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::{NODES, Needs, World};

// The slow backfill would delay the recovery from other faults, so this one cannot be mixed.
pub(super) const SPEC: FaultSpec = FaultSpec {
    standalone: true,
    ..FaultSpec::new(
        "wipe-in-turn",
        "empty each node's data directory in turn, waiting for ready and green",
        TargetRole::Any,
        &[Needs::SlowBackfill],
        500,
        || Box::new(WipeInTurn::default()),
    )
};

/// Fetching this many CDRs takes longer than everything else that a rebuilt node has to do.
const ENOUGH: f64 = 50.0;
/// The first node stays down until this many CDRs exist. It gets the newest ones from the log, and
/// has to fetch only the others.
const LEAD_IN_CDRS: usize = 100;
/// Polling interval for the number of CDRs.
const POLL: Duration = Duration::from_millis(500);
/// Time limit for the calls to produce those CDRs, and for a node to get its data back.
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
        let survivor = world.cluster.admin(target.node % NODES + 1);
        // If there are still too few CDRs at the deadline, the evidence shows it.
        let deadline = Instant::now() + BACK_LIMIT;
        while survivor.cdrs().await.map_or(0, |all| all.len()) < LEAD_IN_CDRS
            && Instant::now() < deadline
        {
            sleep(POLL).await;
        }
        for id in world.ids_from(target.node) {
            world.cluster.wipe(id)?;
            world.recover(id, BACK_LIMIT).await?;
            let metrics = world.cluster.admin(id).metrics().await?;
            self.fetched.push(metrics.sum("holdline_cdrs_processed_total", &["task=\"backfill\""]));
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
}
