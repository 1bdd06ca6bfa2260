//! Corrupts one byte in the middle of each log and table file of a stopped node. The node must
//! either fail to start or behave correctly; it must not lose data silently.

use std::fs;
use std::path::{Path, PathBuf};

use async_trait::async_trait;

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::World;

pub(super) const SPEC: FaultSpec = FaultSpec::new(
    "bit-rot",
    "corrupt one byte in each log and table file of a stopped node",
    TargetRole::Any,
    &[],
    3000,
    || Box::new(BitRot { corrupted: Vec::new(), exited: false }),
);

#[derive(Debug)]
struct BitRot {
    corrupted: Vec<PathBuf>,
    exited: bool,
}

#[async_trait]
impl Fault for BitRot {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        world.cluster.kill(target.node)?;
        let data_dir = world.cluster.node(target.node)?.data_dir.clone();
        for path in files(&data_dir)? {
            if flip(&path)? {
                self.corrupted.push(path);
            }
        }
        world.cluster.restart(target.node)?;
        Ok(())
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        tokio::time::sleep(std::time::Duration::from_secs(2)).await;
        self.exited = world.reap(target.node).await?;
        let detail =
            format!("{} files corrupted; the node exited: {}", self.corrupted.len(), self.exited);
        Ok(Evidence::new(!self.corrupted.is_empty(), detail))
    }

    async fn heal(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        // A node that kept running has since rewritten its files, so flipping the bytes again would
        // corrupt them.
        if self.exited || world.reap(target.node).await? {
            for path in &self.corrupted {
                flip(path)?;
            }
        }
        Ok(())
    }
}

/// Flips bits of the file's middle byte; a second call undoes it. Returns false for an empty file.
fn flip(path: &Path) -> anyhow::Result<bool> {
    let mut bytes = fs::read(path)?;
    let middle = bytes.len() / 2;
    let Some(byte) = bytes.get_mut(middle) else { return Ok(false) };
    *byte ^= 0x55;
    fs::write(path, bytes)?;
    Ok(true)
}

fn files(dir: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(files(&path)?);
        } else if path.extension().is_some_and(|extension| extension == "log" || extension == "sst")
        {
            found.push(path);
        }
    }
    Ok(found)
}
