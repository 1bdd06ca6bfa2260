//! A machine is set back to a snapshot: a node's data folder is what it was some seconds ago. What it had acknowledged
//! since counted towards majorities.

use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::{Instant, sleep};

use super::{Aim, Choice, Evidence, Fault, FaultTarget};
use crate::world::{World, run};

pub(super) const CHOICES: [Choice; 2] = [
    choice(
        "set-back-to-snapshot",
        "a follower, which owns the calls, is killed and gets the data folder of 3 s ago",
        Aim::Follower,
    ),
    choice(
        "set-back-to-snapshot-leader",
        "the leader, which owns the calls, is killed and gets the data folder of 3 s ago",
        Aim::Leader,
    ),
];

const fn choice(name: &'static str, about: &'static str, aim: Aim) -> Choice {
    Choice::new((name, about), aim, &[], 8_000, || Box::new(SetBack))
}

#[derive(Debug)]
struct SetBack;

/// How much is forgotten.
const LATER: Duration = Duration::from_secs(3);
/// How long the node may take to find out.
const NOTICED_WITHIN: Duration = Duration::from_secs(15);
/// What it says then.
const NOTICED: &str = "this node has lost acknowledged log entries";

/// The node's data folder, and where its copy lies.
fn folders(world: &mut World, node: u64) -> anyhow::Result<(PathBuf, PathBuf)> {
    let copy = world.cluster.dir().join(format!("snapshot-{node}"));
    Ok((world.cluster.node(node)?.data_dir.clone(), copy))
}

#[async_trait]
impl Fault for SetBack {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        let (data, copy) = folders(world, target.node)?;
        // As of one moment, like a hypervisor's.
        world.cluster.node(target.node)?.pause().await?;
        let copied = run(&format!("cp -a {} {}", data.display(), copy.display()));
        world.cluster.node(target.node)?.resume()?;
        Ok(copied.map(drop)?)
    }

    async fn go_on(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        sleep(LATER).await;
        world.cluster.kill(target.node)?;
        let (data, copy) = folders(world, target.node)?;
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
                let what = format!("it knew after {:?} that its data was older", begun.elapsed());
                return Ok(Evidence::new(true, what));
            }
            sleep(Duration::from_millis(20)).await;
        }
        Ok(Evidence::new(false, "it did not notice that its data was older"))
    }

    async fn heal(&mut self, _world: &mut World, _target: FaultTarget) -> anyhow::Result<()> {
        Ok(())
    }
}
