//! Pauses a virtual machine, as during live migration: the process and its monotonic clocks stop.
//! The wall clock is correct again when it resumes.

use async_trait::async_trait;
use tokio::time::Instant;

use super::kill::MOVE_LIMIT;
use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole, clocks};
use crate::world::{Needs, World};

pub(super) const SPECS: [FaultSpec; 2] = [
    spec(
        "vm-pause",
        "freeze the process and monotonic clock of a follower that owns the calls",
        TargetRole::Follower,
    ),
    spec(
        "vm-pause-leader",
        "freeze the process and monotonic clock of the leader, which owns the calls",
        TargetRole::Leader,
    ),
];

const fn spec(name: &'static str, about: &'static str, role: TargetRole) -> FaultSpec {
    let make = || -> Box<dyn Fault> { Box::new(VmPause { since: None }) };
    FaultSpec::new(name, about, role, &[Needs::Clocks], 5_000, make)
}

#[derive(Debug)]
struct VmPause {
    since: Option<Instant>,
}

#[async_trait]
impl Fault for VmPause {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        world.cluster.node(target.node)?.pause().await?;
        self.since = Some(Instant::now());
        Ok(())
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        let preloaded = super::is_loaded(world, target.node, "clocks.so")?;
        let moved = super::slots_moved(world, target.node, MOVE_LIMIT).await;
        let detail = format!("clock shim loaded: {preloaded}; {}", moved.detail);
        Ok(Evidence::new(preloaded && moved.took_effect, detail))
    }

    async fn heal(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        let still = self.since.map(|since| since.elapsed()).unwrap_or_default();
        clocks(world, target.node)?.stand_still(u64::try_from(still.as_millis())?)?;
        Ok(world.cluster.node(target.node)?.resume()?)
    }
}
