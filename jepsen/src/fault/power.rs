//! Simulates a power failure on one node or on all nodes: unsynced writes are lost.

use async_trait::async_trait;

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::{Needs, World};

pub(super) const SPECS: [FaultSpec; 2] = [
    FaultSpec::new(
        ("power-cut", "cut the call owner's power, discarding unsynced writes"),
        TargetRole::Any,
        &[Needs::Disk],
        4000,
        || Box::new(Power { all: false, cut: Vec::new() }),
    ),
    FaultSpec::new(
        ("power-cut-all", "cut the power of all nodes at once, discarding unsynced writes"),
        TargetRole::Any,
        &[Needs::Disk],
        1000,
        || Box::new(Power { all: true, cut: Vec::new() }),
    ),
];

#[derive(Debug)]
struct Power {
    all: bool,
    cut: Vec<u64>,
}

#[async_trait]
impl Fault for Power {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        self.cut = world.ids().filter(|id| self.all || *id == target.node).collect();
        let tools =
            world.tools.clone().ok_or_else(|| anyhow::anyhow!("the C helpers were not built"))?;
        // Shut down the file systems first. Otherwise the kernel could still flush a killed
        // process's writes.
        for id in &self.cut {
            world.disk(*id)?.cut_power(&tools)?;
        }
        for id in &self.cut {
            world.ensure_dead(*id).await?;
        }
        Ok(())
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        _target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        let mut dead = Vec::new();
        for id in &self.cut {
            // A file system that was shut down fails every write with EIO.
            if std::fs::write(world.disk(*id)?.path().join("x"), "x").is_err() {
                dead.push(*id);
            }
        }
        Ok(Evidence::new(dead == self.cut, format!("the disks of nodes {dead:?} reject writes")))
    }

    async fn heal(&mut self, world: &mut World, _target: FaultTarget) -> anyhow::Result<()> {
        self.cut.iter().try_for_each(|id| Ok(world.disk(*id)?.power_on()?))
    }
}
