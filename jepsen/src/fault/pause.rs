//! Pauses a node with SIGSTOP. It resumes with stale state.

use async_trait::async_trait;

use super::kill::MOVE_LIMIT;
use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::World;

/// The duration of the pause, which exceeds the lease.
const PAUSE_MS: u64 = 3000;

pub(super) const SPEC_LEADER: FaultSpec = FaultSpec::new(
    ("pause-leader", "pause the leader, which owns the calls (SIGSTOP, then SIGCONT)"),
    TargetRole::Leader,
    &[],
    PAUSE_MS,
    || Box::new(Pause),
);
pub(super) const SPEC_FOLLOWER: FaultSpec = FaultSpec::new(
    ("pause-follower", "pause a follower that owns the calls (SIGSTOP, then SIGCONT)"),
    TargetRole::Follower,
    &[],
    PAUSE_MS,
    || Box::new(Pause),
);

#[derive(Debug)]
struct Pause;

#[async_trait]
impl Fault for Pause {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        Ok(world.cluster.node(target.node)?.pause().await?)
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        let stopped = world.cluster.node(target.node)?.is_paused()?;
        let moved = super::slots_moved(world, target.node, MOVE_LIMIT).await;
        let detail = format!("process stopped: {stopped}; {}", moved.detail);
        Ok(Evidence::new(stopped && moved.took_effect, detail))
    }

    async fn heal(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        Ok(world.cluster.node(target.node)?.resume()?)
    }
}
