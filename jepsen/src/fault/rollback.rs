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
    FaultSpec::new((name, about), role, &[], 8_000, || Box::new(Rollback::default()))
}

#[derive(Debug, Default)]
struct Rollback {
    /// How often the node had logged [`NOTICED`] in earlier faults.
    noticed_before: usize,
}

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

/// Returns how often the node has logged [`NOTICED`].
fn noticed(world: &mut World, node: u64) -> anyhow::Result<usize> {
    let log = std::fs::read(&world.cluster.node(node)?.log)?;
    Ok(String::from_utf8_lossy(&log).matches(NOTICED).count())
}

#[async_trait]
impl Fault for Rollback {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        let (data, copy) = dirs(world, target.node)?;
        self.noticed_before = noticed(world, target.node)?;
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
        // The data directory is a mount point if any fault of the run needs a disk, so only its
        // contents can be replaced.
        run(&format!("find {} -mindepth 1 -delete", data.display()))?;
        run(&format!("cp -a {}/. {}", copy.display(), data.display()))?;
        std::fs::remove_dir_all(&copy)?;
        Ok(world.cluster.restart(target.node)?)
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        let begun = Instant::now();
        while begun.elapsed() < NOTICED_WITHIN {
            if noticed(world, target.node)? > self.noticed_before {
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
