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
        let targeted: Vec<u64> = world.ids().filter(|id| self.all || *id == target.node).collect();
        let tools =
            world.tools.clone().ok_or_else(|| anyhow::anyhow!("the C helpers were not built"))?;
        // Shut down the file systems first. Otherwise the kernel could still flush a killed
        // process's writes.
        for id in &targeted {
            if let Some(disk) = world.disks.get(id) {
                disk.cut_power(&tools)?;
                self.cut.push(*id);
            }
        }
        for id in targeted {
            // The node may already have exited on an I/O error.
            if !world.reap(id).await? {
                world.cluster.kill(id)?;
            }
        }
        Ok(())
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        let targeted: Vec<u64> = world.ids().filter(|id| self.all || *id == target.node).collect();
        let mut dead = Vec::new();
        for id in &self.cut {
            // A file system that was shut down fails every write with EIO.
            let write = world.disks.get(id).map(|disk| std::fs::write(disk.path().join("x"), "x"));
            if write.is_some_and(|result| result.is_err()) {
                dead.push(*id);
            }
        }
        Ok(Evidence::new(dead == targeted, format!("the disks of nodes {dead:?} reject writes")))
    }

    async fn heal(&mut self, world: &mut World, _target: FaultTarget) -> anyhow::Result<()> {
        for id in &self.cut {
            if let Some(disk) = world.disks.get(id) {
                disk.power_on()?;
            }
        }
        Ok(())
    }
}
