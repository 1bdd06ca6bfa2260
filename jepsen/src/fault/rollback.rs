//! Rolls a node's data directory back by a few seconds, as when a VM snapshot is restored. The node
//! loses log entries that it acknowledged and that counted towards a quorum.

use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::{Instant, sleep};

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::{World, run};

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
    FaultSpec::new((name, about), role, &[], 8_000, || Box::new(Rollback))
}

#[derive(Debug)]
struct Rollback;

/// The age of the snapshot when it is restored.
const LATER: Duration = Duration::from_secs(3);
/// Time limit for the node to detect the rollback.
const NOTICED_WITHIN: Duration = Duration::from_secs(15);
/// The text that the node logs when it detects the rollback.
const NOTICED: &str = "this node has lost acknowledged log entries";

/// Returns the paths of the node's data directory and of its snapshot.
fn dirs(world: &mut World, node: u64) -> anyhow::Result<(PathBuf, PathBuf)> {
    let copy = world.cluster.dir().join(format!("snapshot-{node}"));
    Ok((world.cluster.node(node)?.data_dir.clone(), copy))
}

#[async_trait]
impl Fault for Rollback {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        let (data, copy) = dirs(world, target.node)?;
        // Pause the node so that the copy is atomic, like a hypervisor's snapshot.
        world.cluster.node(target.node)?.pause().await?;
        let copied = run(&format!("cp -a {} {}", data.display(), copy.display()));
        world.cluster.node(target.node)?.resume()?;
        Ok(copied.map(drop)?)
    }

    async fn proceed(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        sleep(LATER).await;
        world.cluster.kill(target.node)?;
        let (data, copy) = dirs(world, target.node)?;
        std::fs::remove_dir_all(&data)?;
        std::fs::rename(&copy, &data)?;
        Ok(world.cluster.restart(target.node)?)
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        let begun = Instant::now();
        while begun.elapsed() < NOTICED_WITHIN {
            if world.cluster.node(target.node)?.log_tail(400).contains(NOTICED) {
                let detail = format!("the node detected the rollback after {:?}", begun.elapsed());
                return Ok(Evidence::new(true, detail));
            }
            sleep(Duration::from_millis(20)).await;
        }
        Ok(Evidence::new(false, "the node did not detect the rollback"))
    }

    async fn heal(&mut self, _world: &mut World, _target: FaultTarget) -> anyhow::Result<()> {
        Ok(())
    }
}
