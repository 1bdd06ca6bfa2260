//! Simulates a power failure on one node or on all nodes: the hosts go silent without an exit
//! notice, and unsynced writes are lost.

use async_trait::async_trait;

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::{Needs, World};

pub(super) const SPECS: [FaultSpec; 2] = [
    FaultSpec::new(
        "power-cut",
        "cut the call owner's power, discarding unsynced writes",
        TargetRole::Any,
        &[Needs::Disk],
        5000,
        || Box::new(Power { all: false, cut: Vec::new() }),
    ),
    FaultSpec::new(
        "power-cut-all",
        "cut the power of all nodes at once, discarding unsynced writes",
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
        world.power_off(&self.cut).await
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
        world.power_on(&self.cut)
    }
}
