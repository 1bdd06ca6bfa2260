//! Takes down the link of a node's SIP interface. The cluster uses a separate network, so the node
//! still reaches the other nodes but no user agent.

use async_trait::async_trait;

use super::kill::MOVE_LIMIT;
use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::{INTERFACE, Lan, Needs, World};

pub(super) const SPECS: [FaultSpec; 2] = [
    spec(
        "sip-interface-down",
        "take down the SIP link of a follower that owns the calls",
        TargetRole::Follower,
    ),
    spec(
        "sip-interface-down-leader",
        "take down the SIP link of the leader, which owns the calls",
        TargetRole::Leader,
    ),
];

const fn spec(name: &'static str, about: &'static str, role: TargetRole) -> FaultSpec {
    let make = || -> Box<dyn Fault> { Box::new(Unplugged) };
    // Other faults need cluster traffic on the SIP network, so this one cannot be mixed with them.
    FaultSpec {
        standalone: true,
        ..FaultSpec::new(name, about, role, &[Needs::Lan, Needs::SeparateNetworks], 6_000, make)
    }
}

#[derive(Debug)]
struct Unplugged;

impl Unplugged {
    fn set(world: &World, node: u64, to: &str) -> anyhow::Result<()> {
        let port = Lan::host_name(node);
        world.hosts()?.ip("bridge", &format!("link set {port} {to}"))?;
        Ok(())
    }
}

#[async_trait]
impl Fault for Unplugged {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        Self::set(world, target.node, "down")
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        let links =
            world.hosts()?.ip(&Lan::host_name(target.node), &format!("link show {INTERFACE}"))?;
        let moved = super::slots_moved(world, target.node, MOVE_LIMIT).await;
        let is_down = links.contains("NO-CARRIER");
        let detail = format!("no carrier: {is_down}; {}", moved.detail);
        Ok(Evidence::new(is_down && moved.took_effect, detail))
    }

    async fn heal(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        Self::set(world, target.node, "up")
    }
}
