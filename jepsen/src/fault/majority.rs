//! Takes quorum away by pausing all nodes but one. The remaining node must send nothing that
//! requires a commit.

use std::time::Duration;

use async_trait::async_trait;

use super::{Aim, Choice, Evidence, Fault, FaultTarget};
use crate::world::{Needs, World};

pub(super) const CHOICES: [Choice; 2] = [
    Choice::new(
        (
            crate::checker::MAJORITY_GONE,
            "pause all nodes except the leader, which owns the calls (SIGSTOP)",
        ),
        Aim::Leader,
        &[],
        1500,
        || Box::new(Majority),
    ),
    Choice {
        alone: true,
        ..Choice::new(
            (
                crate::checker::TIMER_FAULT,
                "pause all nodes except the leader while calls reach their maximum duration (3 s)",
            ),
            Aim::Leader,
            &[Needs::ShortCalls],
            1500,
            || Box::new(Majority),
        )
    },
];

#[derive(Debug)]
struct Majority;

#[async_trait]
impl Fault for Majority {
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
        let mut asleep = Vec::new();
        for id in world.ids().filter(|id| *id != target.node) {
            if world.cluster.node(id)?.is_paused()? {
                asleep.push(id);
            }
        }
        // Wait for messages that were in flight when the nodes were paused.
        tokio::time::sleep(Duration::from_millis(50)).await;
        Ok(Evidence::new(asleep.len() == 2, format!("nodes {asleep:?} are stopped")))
    }

    async fn heal(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        for id in world.ids().filter(|id| *id != target.node) {
            world.cluster.node(id)?.resume()?;
        }
        Ok(())
    }
}
