//! Restarts all nodes, a majority of them with empty data directories, as when their volumes are
//! not mounted. The empty nodes must not start a second history. Healing puts the data back.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::{Instant, sleep};

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::{World, run};

pub(super) const SPEC: FaultSpec = FaultSpec::new(
    ("empty-majority", "restart all nodes, all but the call owner with empty data directories"),
    TargetRole::Any,
    &[],
    3_000,
    || Box::new(EmptyMajority),
);

#[derive(Debug)]
struct EmptyMajority;

/// How long the empty nodes run alone: many election timeouts.
const ALONE: Duration = Duration::from_millis(1_500);
/// Time limit for the survivor to report the empty nodes.
const REPORTED_WITHIN: Duration = Duration::from_secs(10);

/// Returns the node's data directory, and the place where its content is kept meanwhile.
fn dirs(world: &mut World, node: u64) -> anyhow::Result<(PathBuf, PathBuf)> {
    let volume = world.cluster.dir().join(format!("volume-{node}"));
    Ok((world.cluster.node(node)?.data_dir.clone(), volume))
}

/// Empties a directory, which may be a mount point.
fn clear(dir: &Path) -> anyhow::Result<()> {
    run(&format!("find {} -mindepth 1 -delete", dir.display()))?;
    Ok(())
}

async fn kill(world: &mut World, node: u64) -> anyhow::Result<()> {
    if !world.reap(node).await? {
        world.cluster.kill(node)?;
    }
    Ok(())
}

#[async_trait]
impl Fault for EmptyMajority {
    async fn inject(&mut self, world: &mut World, _target: FaultTarget) -> anyhow::Result<()> {
        for id in world.ids() {
            kill(world, id).await?;
        }
        Ok(())
    }

    async fn proceed(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        for id in world.ids().filter(|id| *id != target.node) {
            let (data, volume) = dirs(world, id)?;
            run(&format!("cp -a {} {}", data.display(), volume.display()))?;
            clear(&data)?;
            world.cluster.restart(id)?;
        }
        sleep(ALONE).await;
        Ok(world.cluster.restart(target.node)?)
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        let begun = Instant::now();
        while begun.elapsed() < REPORTED_WITHIN {
            let health = world.cluster.admin(target.node).document("/v1/cluster/health").await;
            if health.is_ok_and(|health| health.to_string().contains("\"members_empty\"")) {
                let detail = format!("node {} reports the others as empty", target.node);
                return Ok(Evidence::new(true, detail));
            }
            sleep(Duration::from_millis(50)).await;
        }
        Ok(Evidence::new(false, format!("node {} does not report the empty nodes", target.node)))
    }

    async fn heal(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        let emptied: Vec<u64> = world.ids().filter(|id| *id != target.node).collect();
        for id in &emptied {
            kill(world, *id).await?;
        }
        for id in emptied {
            let (data, volume) = dirs(world, id)?;
            clear(&data)?;
            run(&format!("cp -a {}/. {}", volume.display(), data.display()))?;
            // The copy replaces synced files, and a later fault may cut the power.
            run(&format!("sync -f {}", data.display()))?;
            fs::remove_dir_all(&volume)?;
        }
        Ok(())
    }
}
