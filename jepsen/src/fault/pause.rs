//! Pauses a node with SIGSTOP. It resumes with stale state.

use async_trait::async_trait;

use super::kill::MOVE_LIMIT;
use super::{Aim, Choice, Evidence, Fault, FaultTarget};
use crate::world::World;

/// The duration of the pause, which exceeds the lease.
const ASLEEP_MS: u64 = 3000;

pub(super) const CHOICE_LEADER: Choice = Choice::new(
    ("pause-leader", "pause the leader, which owns the calls (SIGSTOP, then SIGCONT)"),
    Aim::Leader,
    &[],
    ASLEEP_MS,
    || Box::new(Pause),
);
pub(super) const CHOICE_FOLLOWER: Choice = Choice::new(
    ("pause-follower", "pause a follower that owns the calls (SIGSTOP, then SIGCONT)"),
    Aim::Follower,
    &[],
    ASLEEP_MS,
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
        let asleep = world.cluster.node(target.node)?.is_paused()?;
        let moved = super::slots_moved(world, target.node, MOVE_LIMIT).await;
        let what = format!("process stopped: {asleep}; {}", moved.what);
        Ok(Evidence::new(asleep && moved.took_effect, what))
    }

    async fn heal(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        Ok(world.cluster.node(target.node)?.resume()?)
    }
}
