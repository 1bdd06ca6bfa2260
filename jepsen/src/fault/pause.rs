//! Pauses nodes with SIGSTOP: one for longer than its lease, so that it resumes with stale state, or
//! several for a moment, as on a busy hypervisor.

use std::time::Duration;

use async_trait::async_trait;

use super::kill::MOVE_LIMIT;
use super::{Evidence, Fault, FaultSpec, FaultTarget, Severity, TargetRole};
use crate::world::World;

/// The duration of a pause, which leaves the successor time to act on the calls.
const PAUSE_MS: u64 = 4000;

pub(super) const SPECS: [FaultSpec; 3] = [
    FaultSpec::new(
        "pause-leader",
        "pause the leader, which owns the calls (SIGSTOP, then SIGCONT)",
        TargetRole::Leader,
        &[],
        PAUSE_MS,
        || Box::new(Pause { is_stall: false }),
    ),
    FaultSpec::new(
        "pause-follower",
        "pause a follower that owns the calls (SIGSTOP, then SIGCONT)",
        TargetRole::Follower,
        &[],
        PAUSE_MS,
        || Box::new(Pause { is_stall: false }),
    ),
    FaultSpec {
        shortest: Duration::from_millis(100),
        severity: Severity::Harmless,
        ..FaultSpec::new(
            "stall",
            "stall one, two or all hosts for 100 to 1,000 ms",
            TargetRole::Several,
            &[],
            1000,
            || Box::new(Pause { is_stall: true }),
        )
    },
];

#[derive(Debug)]
struct Pause {
    /// A stall also stops the media relay, and is too short for a takeover.
    is_stall: bool,
}

#[async_trait]
impl Fault for Pause {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        for id in target.nodes(world) {
            let node = world.cluster.node(id)?;
            if self.is_stall { node.stall().await? } else { node.pause().await? }
        }
        Ok(())
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        let mut stopped = Vec::new();
        for id in target.nodes(world) {
            stopped.extend(world.cluster.node(id)?.is_paused()?.then_some(id));
        }
        let mut seen =
            Evidence::new(stopped.len() == target.count, format!("nodes {stopped:?} are stopped"));
        if !self.is_stall {
            let moved = super::slots_moved(world, target.node, MOVE_LIMIT).await;
            seen.took_effect &= moved.took_effect;
            seen.detail = format!("{}; {}", seen.detail, moved.detail);
        }
        Ok(seen)
    }

    async fn heal(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        for id in target.nodes(world) {
            world.cluster.node(id)?.resume()?;
        }
        Ok(())
    }
}
