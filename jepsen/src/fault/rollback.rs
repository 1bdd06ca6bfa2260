//! Rolls a node's data directory back by a few seconds, as when a VM snapshot is restored. The node
//! loses log entries that it acknowledged and that counted towards a quorum.

use std::time::Duration;

use async_trait::async_trait;
use tokio::time::sleep;

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::World;

pub(super) const SPECS: [FaultSpec; 2] = [
    spec(
        "rollback-to-snapshot",
        "kill a follower that owns the calls and roll its data directory back by 3 s",
        TargetRole::Follower,
    ),
    spec(
        "rollback-to-snapshot-leader",
        "kill the leader, which owns the calls, and roll its data directory back by 3 s",
        TargetRole::Leader,
    ),
];

const fn spec(name: &'static str, about: &'static str, role: TargetRole) -> FaultSpec {
    FaultSpec::new(name, about, role, &[], 8_000, || Box::new(Rollback::default()))
}

#[derive(Debug, Default)]
struct Rollback {
    /// How often the node had logged [`NOTICED`] in earlier faults.
    noticed_before: usize,
}

/// The age of the snapshot when it is restored.
const LATER: Duration = Duration::from_secs(3);
/// The text that the node logs when it detects the rollback.
const NOTICED: &str = "this node has lost acknowledged log entries";

/// Returns how often the node has logged [`NOTICED`].
fn noticed(world: &mut World, node: u64) -> anyhow::Result<usize> {
    let log = std::fs::read(&world.cluster.node(node)?.log)?;
    Ok(String::from_utf8_lossy(&log).matches(NOTICED).count())
}

#[async_trait]
impl Fault for Rollback {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        self.noticed_before = noticed(world, target.node)?;
        // Pause the node so that the copy is atomic, like a hypervisor's snapshot.
        world.cluster.node(target.node)?.pause().await?;
        let copied = world.save_data(target.node);
        world.cluster.node(target.node)?.resume()?;
        copied
    }

    async fn proceed(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        sleep(LATER).await;
        world.restore_data(target.node)?;
        Ok(world.cluster.restart(target.node)?)
    }

    fn takes_effect_within(&self) -> Duration {
        Duration::from_secs(15)
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        let detected = noticed(world, target.node)? > self.noticed_before;
        Ok(Evidence::new(detected, format!("the node detected the rollback: {detected}")))
    }
}
