//! Takes quorum away by pausing all nodes but one. The remaining node must send nothing that
//! requires a commit.

use std::time::Duration;

use async_trait::async_trait;

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::{Needs, World};

/// The duration of the fault, in which the remaining node first has a lease, and then has none.
const LOSS_MS: u64 = 3000;

pub(super) const SPECS: [FaultSpec; 2] = [
    FaultSpec::new(
        crate::checker::QUORUM_LOSS,
        "pause all nodes except the leader, which owns the calls (SIGSTOP)",
        TargetRole::Leader,
        &[],
        LOSS_MS,
        || Box::new(QuorumLoss),
    ),
    FaultSpec {
        standalone: true,
        ..FaultSpec::new(
            crate::checker::TIMER_FAULT,
            "pause all nodes except the leader while calls reach their maximum duration (3 s)",
            TargetRole::Leader,
            &[Needs::ShortCalls],
            LOSS_MS,
            || Box::new(QuorumLoss),
        )
    },
];

#[derive(Debug)]
struct QuorumLoss;

#[async_trait]
impl Fault for QuorumLoss {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        for id in world.ids().filter(|id| *id != target.node) {
            world.cluster.node(id)?.pause().await?;
        }
        Ok(())
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        let mut stopped = Vec::new();
        for id in world.ids().filter(|id| *id != target.node) {
            if world.cluster.node(id)?.is_paused()? {
                stopped.push(id);
            }
        }
        // Wait for messages that were in flight when the nodes were paused.
        tokio::time::sleep(Duration::from_millis(50)).await;
        Ok(Evidence::new(stopped.len() == 2, format!("nodes {stopped:?} are stopped")))
    }

    async fn heal(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        for id in world.ids().filter(|id| *id != target.node) {
            world.cluster.node(id)?.resume()?;
        }
        Ok(())
    }
}
