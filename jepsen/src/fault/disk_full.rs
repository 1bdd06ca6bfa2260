//! Fills a node's disk. The node must not acknowledge entries that it cannot store.

use std::io::Write as _;

use async_trait::async_trait;

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::{Needs, World};

pub(super) const SPEC: FaultSpec = FaultSpec::new(
    "disk-full",
    "fill the call owner's disk completely",
    TargetRole::Any,
    &[Needs::Disk],
    4000,
    || Box::new(Full),
);

/// The name of the file that fills the disk.
const BALLAST: &str = "ballast";
const BLOCK: usize = 1 << 20;

#[derive(Debug)]
struct Full;

#[async_trait]
impl Fault for Full {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        let disk = world.disk(target.node)?;
        let mut file = std::fs::File::create(disk.path().join(BALLAST))?;
        let mut block = BLOCK;
        while block > 0 {
            // Fill the remaining space with ever smaller blocks.
            if file.write_all(&vec![1; block]).is_err() {
                block /= 16;
            }
        }
        Ok(())
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        let disk = world.disk(target.node)?;
        let write = std::fs::write(disk.path().join("more"), vec![1; 1 << 16]);
        let full = write.is_err_and(|error| error.kind() == std::io::ErrorKind::StorageFull);
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        let dead = world.reap(target.node).await?;
        let detail = format!("ENOSPC: {full}; the process exited: {dead}");
        Ok(Evidence::new(full, detail))
    }

    async fn heal(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        let disk = world.disk(target.node)?;
        for name in [BALLAST, "more"] {
            // The second file may never have been created.
            let _gone = std::fs::remove_file(disk.path().join(name));
        }
        Ok(())
    }
}
