//! Drops the large packets from one node to the others, as a path MTU black hole does. Heartbeats
//! and lease requests still arrive, but entries and proposals do not.

use std::time::Duration;

use async_trait::async_trait;

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::{Lan, Needs, Rule, World};

pub(super) const SPECS: [FaultSpec; 2] = [
    spec("mtu-black-hole", "drop a follower's packets above 600 bytes", TargetRole::Follower),
    spec("mtu-black-hole-leader", "drop the leader's packets above 600 bytes", TargetRole::Leader),
];

const fn spec(name: &'static str, about: &'static str, role: TargetRole) -> FaultSpec {
    FaultSpec::new((name, about), role, &[Needs::Lan], 15_000, || Box::new(BlackHole { before: 0 }))
}

/// Time limit for detecting the black hole and moving the slots.
const MOVE_LIMIT: Duration = Duration::from_secs(8);

#[derive(Debug)]
struct BlackHole {
    before: u64,
}

#[async_trait]
impl Fault for BlackHole {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        let lan = world.hosts()?;
        self.before = lan.dropped(Rule::Large)?;
        for to in world.ids().filter(|to| *to != target.node) {
            lan.set(Rule::Large, &Lan::host_name(target.node), &Lan::host_name(to))?;
        }
        Ok(())
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        let moved = super::slots_moved(world, target.node, MOVE_LIMIT).await;
        let dropped = world.hosts()?.dropped(Rule::Large)?.saturating_sub(self.before);
        let detail = format!("{dropped} large packets dropped; {}", moved.detail);
        Ok(Evidence::new(dropped > 0 && moved.took_effect, detail))
    }

    fn takes_out(&self, target: FaultTarget) -> Vec<u64> {
        vec![target.node]
    }

    fn detected_within(&self) -> Duration {
        MOVE_LIMIT
    }

    async fn heal(&mut self, world: &mut World, _target: FaultTarget) -> anyhow::Result<()> {
        Ok(world.hosts()?.clear(Rule::Large)?)
    }
}
