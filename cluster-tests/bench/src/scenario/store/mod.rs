//! The `store` scenario: three processes run Raft and storage, without SIP.
//!
//! The writers are tasks in the leader's process, like the shards of a real node. Comparing the two
//! engines separates the cost of the disk from that of consensus, networking and apply.

pub(crate) mod node;
mod writers;

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::select_all;
use holdline_cluster_tests::cluster::{RPC_PORT, Site};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::Recorder;
use crate::args::Args;
use crate::procfs::Usage;
use crate::report::Sample;

/// Time allowed for the election and the warm-up, and for the last proposals to finish.
const GRACE: Duration = Duration::from_secs(30);

pub(super) async fn run(args: &Args, recorder: &mut Recorder<'_>) -> Result<()> {
    let seconds = args.value(args.seconds, 8, 3);
    let bytes = args.proposal_bytes;
    for _ in 0..args.value(args.runs, 3, 1) {
        for engine in ["disk", "memory"] {
            for writers in args.list(&args.writers, &[1, 16, 64, 256], &[1, 64]) {
                let limit = Duration::from_secs(seconds.into()) + 2 * GRACE;
                let sample = timeout(limit, measure(engine, writers, seconds, bytes)).await;
                let parameters = json!({
                    "engine": engine, "writers": writers, "seconds": seconds, "proposal_bytes": bytes
                });
                recorder.record(&parameters, &sample.context("the nodes reported no result")??);
            }
        }
    }
    Ok(())
}

/// Starts three nodes and collects the result from the one that becomes the leader.
async fn measure(engine: &str, writers: u32, seconds: u32, bytes: u32) -> Result<Sample> {
    let site = Site::claim(3)?;
    let directory = tempfile::Builder::new().prefix("holdline-store-").tempdir()?;
    let mut nodes = Vec::new();
    let mut outputs = Vec::new();
    for id in 1..=3 {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["store-node", &format!("--id={id}"), &format!("--engine={engine}")]);
        command.args([format!("--writers={writers}"), format!("--seconds={seconds}")]);
        command.arg(format!("--bytes={bytes}"));
        command.args((1..=3).map(|id| format!("--members={}", site.node(id, RPC_PORT))));
        command.arg("--data-dir").arg(directory.path().join(format!("node-{id}")));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut node = command.spawn().context("cannot start a node")?;
        outputs.push(BufReader::new(node.stdout.take().context("stdout is not piped")?).lines());
        nodes.push(node);
    }
    let pids: Vec<u32> = nodes.iter().filter_map(Child::id).collect();
    let mut next_line = async || {
        let (line, ..) = select_all(outputs.iter_mut().map(|out| Box::pin(out.next_line()))).await;
        line?.context("a node exited unexpectedly")
    };
    ensure!(next_line().await? == writers::STARTED, "unexpected output from a node");
    let before = Usage::of(&pids);
    let (proposals, mut sample): (f64, Sample) = serde_json::from_str(&next_line().await?)?;
    sample.add("cpu", "µs/proposal", (Usage::of(&pids) - before).cpu_s() * 1e6 / proposals);
    for node in &mut nodes {
        node.kill().await?;
    }
    Ok(sample)
}
