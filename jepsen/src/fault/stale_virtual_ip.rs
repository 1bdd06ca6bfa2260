//! Kills a node and restarts it a second later. Its virtual IP stays on its host while another node
//! acquires it.

use std::time::Duration;

use async_trait::async_trait;

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::{Lan, Needs, World};

pub(super) const SPEC: FaultSpec = FaultSpec::new(
    "stale-virtual-ip",
    "kill the call owner and restart it after another node has acquired its virtual IP",
    TargetRole::Any,
    &[Needs::Lan],
    6_000,
    || Box::new(StaleVirtualIp { had: false }),
);

#[derive(Debug)]
struct StaleVirtualIp {
    /// Whether the virtual IP was still on the host after the kill.
    had: bool,
}

impl StaleVirtualIp {
    fn is_there(world: &World, node: u64) -> anyhow::Result<bool> {
        let sip = world.cluster.sip(node).ip();
        let shown = world.hosts()?.ip(&Lan::host_name(node), "address show")?;
        Ok(shown.contains(&format!("inet {sip}/")))
    }
}

#[async_trait]
impl Fault for StaleVirtualIp {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        world.cluster.kill(target.node)?;
        self.had = Self::is_there(world, target.node)?;
        // After this pause, two hosts have the virtual IP.
        tokio::time::sleep(Duration::from_secs(1)).await;
        Ok(world.cluster.restart(target.node)?)
    }

    fn takes_effect_within(&self) -> Duration {
        Duration::from_secs(3)
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        // A restarted node must release any virtual IP that it finds but does not own.
        let left = Self::is_there(world, target.node)?;
        let detail = format!("virtual IP left after the kill: {}; still present: {left}", self.had);
        Ok(Evidence::new(self.had && !left, detail))
    }
}
