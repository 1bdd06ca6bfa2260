//! The `takeover` scenario: the time from killing the owner of some calls to the first correct
//! response from its successor.
//!
//! After the kill, the calls are ended one by one over one second, and each BYE is retransmitted as
//! RFC 3261 requires. The resolution is therefore one second divided by the number of calls.

use anyhow::{Context as _, Result};
use holdline_cluster_tests::cluster::ClusterOptions;
use holdline_cluster_tests::stage::{Scene, Stage, StagePhase, Victim};
use serde_json::json;

use super::Recorder;
use crate::args::Args;
use crate::report::Sample;
use crate::stats::{ms, percentile_ms};

pub(super) async fn run(args: &Args, recorder: &mut Recorder<'_>) -> Result<()> {
    let calls = usize::try_from(args.value(args.calls, 100, 40))?;
    let kills = args.value(args.kills, 5, 2);
    for (victim, owner) in [(Victim::Follower, "follower"), (Victim::Leader, "leader")] {
        let parameters = json!({ "owner": owner, "calls": calls, "kills": kills });
        let mut stage = Stage::open(&ClusterOptions::default(), 1).await?;
        let mut times = Vec::new();
        for kill in 1..=kills {
            let scene = Scene { phase: StagePhase::Talking, victim, calls };
            let (node, batch) = scene.play(&mut stage, &mut |_: &str| {}).await?;
            Scene::bring_back(&mut stage, node).await.with_context(|| format!("kill {kill}"))?;
            let verdict = stage.verify(&batch).await?;
            let lost = if verdict.clean() { 0 } else { verdict.lost.len().max(1) };
            let first = verdict.takeover.first().copied();
            let first = first.with_context(|| format!("kill {kill}: no BYE got a response"))?;
            times.push(first);
            let mut sample = Sample::default();
            sample.add("lost", "calls", lost as f64);
            sample.add("kill_to_first_response", "ms", ms(first));
            recorder.record(&parameters, &sample);
            recorder.expect_none(&parameters, lost as u64, "calls were lost or billed incorrectly");
        }
        stage.cluster.pass()?;
        let mut sample = Sample::default();
        sample.add("kill_to_first_response_p99", "ms", percentile_ms(&times, 99));
        recorder.record(&parameters, &sample);
    }
    Ok(())
}
