//! The `gaps` scenario: whether the audio gap at a takeover grows with the number of relayed calls.
//!
//! A follower relays a few calls with audio, and is killed several times. It is then given many silent
//! calls, and is killed as often again. The gap of a kill is the longest in any direction of any call.

use std::time::Duration;

use anyhow::{Result, ensure};
use holdline_cluster_tests::audio::{AudioClock, AudioPhone, Conversation, Tick, trunk_config};
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, SIP_PORT};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::Recorder;
use crate::args::Args;
use crate::phones::{self, Phones};
use crate::report::{Sample, Target};
use crate::stats::{median, ms};
use crate::system::{Ingress, System};

const TALKING_CALLS: u32 = 20;
/// By how much the silent calls should at most lengthen the median gap.
const MAX_ADDED_MS: f64 = 300.0;
const SECOND: Tick = 50;
/// Longer than the relay takes to report a new call's quality, so that the calls are like old ones.
const AGE: Duration = Duration::from_secs(7);
const RECOVERY_LIMIT: Duration = Duration::from_secs(30);

pub(super) async fn run(args: &Args, recorder: &mut Recorder<'_>) -> Result<()> {
    let most = args.value(args.calls, 1_000, 100);
    ensure!(most > TALKING_CALLS, "--calls must be more than {TALKING_CALLS}");
    let options = ClusterOptions { relays_media: true, overload: false, ..args.cluster() };
    let cluster = Cluster::prepare(&options)?;
    let from = cluster.site().address(130, SIP_PORT);
    let to = cluster.site().address(131, SIP_PORT);
    cluster.seed(&(trunk_config("31", from, "media = \"relay\"") + &trunk_config("32", to, "")))?;
    let mut system = System::holdline(cluster, Ingress::Follower).await?;
    let victim = system.ingress_node()?;

    let clock = AudioClock::start()?;
    let caller = AudioPhone::bind(&clock, from)?;
    let callee = AudioPhone::bind(&clock, to)?;
    let mut talking = Vec::new();
    for _ in 0..TALKING_CALLS {
        talking.push(Conversation::start(&caller, &callee, "32001", system.ingress[0]).await?);
    }
    let agents = phones::start_agents(system.site())?;
    let mut silent = Phones::bind(system.site())?;
    let mut medians = Vec::new();
    for calls in [TALKING_CALLS, most] {
        silent.connect(&agents, &phones::numbers(calls - TALKING_CALLS), &system.ingress).await?;
        sleep(AGE).await;
        let mut gaps = Vec::new();
        for _ in 0..args.value(args.kills, 3, 1) {
            let cluster = system.cluster()?;
            wait_for_sessions(cluster, victim, calls).await?;
            ensure!(cluster.leader().await? != victim, "node {victim} has become the leader");
            wait_for_audio(&talking, &clock).await?;
            let since = clock.now();
            cluster.kill(victim)?;
            wait_for_audio(&talking, &clock).await?;
            let gap = talking.iter().flat_map(|call| call.gaps(since)).max().unwrap_or_default();
            let mut sample = Sample::default();
            sample.add("longest_gap", "ms", ms(gap));
            recorder.record(&json!({ "calls": calls, "with_audio": TALKING_CALLS }), &sample);
            gaps.push(ms(gap));
            cluster.restart(victim)?;
            cluster.wait_healthy(RECOVERY_LIMIT).await?;
        }
        medians.push(median(&gaps));
    }
    system.stop()?;
    let added = medians[1] - medians[0];
    let goal = format!("audio gap that {most} calls add to a takeover, ms");
    recorder.goal(&goal, Target::AtMost(MAX_ADDED_MS), Some(added));
    Ok(())
}

/// Waits until a node relays all calls. None may have been lost in an earlier takeover.
async fn wait_for_sessions(cluster: &Cluster, node: u64, calls: u32) -> Result<()> {
    let deadline = Instant::now() + RECOVERY_LIMIT;
    loop {
        let sessions = cluster.admin(node).metrics().await?.sum("holdline_media_sessions", &[]);
        if sessions >= f64::from(calls) {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "node {node} relays {sessions} of {calls} calls");
        sleep(Duration::from_millis(200)).await;
    }
}

/// Waits until all calls have received audio that is sent two seconds from now. A gap that begins late
/// in a takeover is thus included.
async fn wait_for_audio(calls: &[Conversation], clock: &AudioClock) -> Result<()> {
    let end = clock.now() + 2 * SECOND;
    for call in calls {
        call.audio_from(end).await?;
    }
    Ok(())
}
