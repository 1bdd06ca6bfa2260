//! Runs the seven phases, with one kill each, then those with audio, a menu and a server farm, and verifies the results.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use holdline_check::Condition;
use holdline_cluster_tests::audio::VoiceApplication;
use holdline_cluster_tests::cluster::{ADMIN_PORT, ClusterOptions, Site};
use holdline_cluster_tests::reconcile::Batch;
use holdline_cluster_tests::stage::{Scene, Stage, StagePhase, Victim};
use holdline_cluster_tests::ua::Stray;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

use super::screen::Screen;
use super::summary::{Row, Summary};
use super::{audio, menu, rescue};

/// Places SIP calls through three Holdline nodes on loopback, kills the node that owns them in each
/// call phase, and counts harmed calls.
#[derive(Clone, Debug, Parser)]
#[command(name = "demo")]
pub(crate) struct Args {
    /// Number of calls per phase.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=5000))]
    pub(crate) calls: u32,
    /// Seed for Call-IDs and for the choice of nodes to kill. Default: random.
    #[arg(long)]
    pub(crate) seed: Option<u32>,
    /// Keep the cluster running until Ctrl-C, and print its addresses and some commands to try.
    #[arg(long)]
    keep: bool,
    /// Print all harms, not only the first ten.
    #[arg(long)]
    verbose: bool,
}

/// The demo's /24. The nodes are .11 to .13, the caller is .101 and the callee is .102.
const NETWORK: [u8; 3] = [127, 0, 0];
const NODES: u8 = 3;
/// Timeout for the last CDRs to appear.
const CDR_LIMIT: Duration = Duration::from_secs(5);

const INTRODUCTION: &str = "\
This demo starts a three-node cluster on 127.0.0.11 to 127.0.0.13 and places SIP calls through it over UDP.
The caller and the callee are independent user agents that share no code with Holdline.
In each of seven call phases, the node that owns the calls is killed with SIGKILL. Another node takes over
its IP address and its calls, the calls run to completion, and the killed node is restarted.
The demo compares the messages seen by both parties with the call detail records (CDRs).
Finally, it kills the node that relays the audio of a call, and measures how much each side missed.
It kills the node that plays a voice menu, which then continues, and the server that has answered a call,
which another server then takes.";

/// Runs the demo. Returns true if no call was harmed and all checks passed.
pub(crate) async fn play(args: &Args, seed: u32, screen: &Screen) -> Result<bool> {
    let calls = usize::try_from(args.calls)?;
    screen
        .line(&format!("Holdline demo: {calls} calls per phase, seed {seed}\n\n{INTRODUCTION}\n"));
    let site = Site::exactly(NETWORK, NODES)
        .context("another demo or `holdline dev` may be running on these addresses")?;
    let application = VoiceApplication::start(menu::DOCUMENTS).await?;
    let more = audio::config(&site) + &menu::config(&site, &application) + &rescue::config(&site);
    let options = ClusterOptions { name: "demo".into(), more, ..ClusterOptions::default() };
    let mut stage = Stage::open_at(site, &options, u64::from(seed))?;
    screen.step("Starting three nodes");
    let start = Instant::now();
    stage.cluster.start_all().await.context("the cluster did not start")?;
    stage.cluster.set_quiet(true);
    let ms = start.elapsed().as_millis();
    screen.line(&format!("The cluster is ready after {ms} ms.\n"));
    let result = phases(args, seed, screen, &mut stage, &application, calls).await;
    // After any failure, keep the data directory and print the end of each log.
    stage.cluster.set_quiet(matches!(result, Ok(true)));
    if result.is_ok() && args.keep {
        keep(screen, &stage).await;
    }
    result
}

async fn phases(
    args: &Args,
    seed: u32,
    screen: &Screen,
    stage: &mut Stage,
    application: &VoiceApplication,
    calls: usize,
) -> Result<bool> {
    let mut played: Vec<(StagePhase, String, Batch)> = Vec::new();
    let mut summary = Summary::default();
    let total = StagePhase::ALL.len();
    for (place, phase) in StagePhase::ALL.into_iter().enumerate() {
        let leader_dies = (place + usize::try_from(seed % 2)?) % 2 == 0;
        let victim = if leader_dies { Victim::Leader } else { Victim::Follower };
        let title = format!("[{}/{total}] {}", place + 1, phase.title());
        let mut progress = |line: &str| screen.step(&format!("{title}: {line}"));
        let scene = Scene { phase, victim, calls };
        let (node, mut batch) = scene.play(stage, &mut progress).await.context(title.clone())?;
        // A node that is cut off may stand for election, so any kill can be that of a leader.
        if let Some(kill) = &mut batch.kill {
            kill.condition = Condition::LeaderCrashed;
        }
        screen.step(&format!("{title}: restarting node {node}"));
        Scene::bring_back(stage, node)
            .await
            .context(format!("{title}: cannot restart node {node}"))?;
        let row = verify(stage, phase, who(victim, node), &batch).await?;
        screen.line(&format!("{title}: {}", row.sentence()));
        screen.line(&format!("       ({})", phase.moment()));
        played.push((phase, who(victim, node), batch));
    }
    // Verify all phases again, to catch a late duplicate CDR or a late BYE.
    screen.step("Reading the CDRs");
    let expected = played.iter().map(|(_, _, batch)| batch.numbers.len()).sum();
    let billed = stage.cluster.wait_cdrs(expected, CDR_LIMIT).await;
    for (phase, who, batch) in &played {
        summary.rows.push(verify(stage, *phase, who.clone(), batch).await?);
    }
    summary.cdrs = billed.map_or(0, |cdrs| cdrs.len());
    summary.strays = stage.strays().iter().map(describe).collect();
    // These come after the CDRs are counted, because their calls add to them.
    let (sentence, gap) = audio::play(stage, screen).await.context("the phase with audio")?;
    screen.line(&sentence);
    summary.audio_gap = gap;
    screen.line(&menu::play(stage, application, screen).await.context("the phase with a menu")?);
    screen.line(&rescue::play(stage, screen).await.context("the phase with a server farm")?);
    screen.clear();
    for line in summary.lines(args.verbose) {
        screen.line(&line);
    }
    if !summary.clean() {
        screen.line(&format!("To repeat this run: make demo ARGS='--seed {seed} --calls {calls}'"));
    }
    let ringing = played.iter().find(|(phase, ..)| *phase == StagePhase::Ringing);
    if let Some(number) = ringing.and_then(|(_, _, batch)| batch.numbers.first()) {
        save_trace(screen, stage, number)?;
    }
    Ok(summary.clean())
}

/// Saves the ladder diagram and packet capture of a call next to the binary, before the cluster
/// stops.
fn save_trace(screen: &Screen, stage: &Stage, number: &str) -> Result<()> {
    let file = stage.cluster.program().with_file_name("demo-trace.txt");
    let mut command = stage.cluster.operator(&["call", "trace", number]);
    let capture = file.with_extension("pcapng");
    // The command would not replace the capture of an earlier run.
    let _may_be_absent = std::fs::remove_file(&capture);
    let drawn = command.arg("--pcap").arg(capture).output()?;
    ensure!(drawn.status.success(), "{}", String::from_utf8_lossy(&drawn.stderr));
    std::fs::write(&file, drawn.stdout).with_context(|| file.display().to_string())?;
    screen.line(&format!(
        "\nSaved the trace of a call that failed over while ringing (`holdline call trace \
         {number}`).\nIts ladder diagram is in {}; a .pcapng file for Wireshark is next to \
         it.",
        file.display()
    ));
    Ok(())
}

async fn verify(stage: &Stage, phase: StagePhase, killed: String, batch: &Batch) -> Result<Row> {
    Ok(Row { phase, killed, verdict: stage.verify(batch).await? })
}

fn who(victim: Victim, node: u64) -> String {
    match victim {
        Victim::Leader => format!("node {node} (leader)"),
        Victim::Follower => format!("node {node}"),
    }
}

fn describe(stray: &Stray) -> String {
    match stray.what {
        Ok(kind) => format!("{kind:?} from {}, Call-ID {}", stray.from, stray.call_id),
        Err(fault) => format!("malformed datagram from {}: {fault}", stray.from),
    }
}

/// Keeps the cluster running until Ctrl-C.
async fn keep(screen: &Screen, stage: &Stage) {
    let holdline = stage.cluster.program().display();
    screen.line("\nThe cluster is still running (--keep). Press Ctrl-C to stop it.");
    for node in stage.cluster.nodes() {
        let sip = stage.cluster.sip(node.id);
        let admin = stage.cluster.admin(node.id);
        let pid = node.pid().unwrap_or_default();
        screen.line(&format!(
            "  node {}: SIP {sip}, admin API {}, PID {pid}",
            node.id,
            admin.url()
        ));
    }
    let admin = stage.cluster.site().node(1, ADMIN_PORT);
    screen.line("\nTry:");
    let token = stage.cluster.admin(1).token().unwrap_or_default();
    for command in [
        format!("export HOLDLINE_TOKEN={token}"),
        format!("{holdline} status --url http://{admin}"),
        format!("{holdline} cdr list --url http://{admin}"),
        format!(
            "curl -s -H \"Authorization: Bearer $HOLDLINE_TOKEN\" http://{admin}/v1/cluster/health"
        ),
        "kill -9 PID    # kill any node, then run `status` against another".into(),
    ] {
        screen.line(&format!("  {command}"));
    }
    interrupted().await;
}

/// Returns on Ctrl-C or SIGTERM.
pub(crate) async fn interrupted() {
    match (signal(SignalKind::interrupt()), signal(SignalKind::terminate())) {
        (Ok(mut interrupt), Ok(mut terminate)) => {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
        }
        // Without handlers, the default signal action terminates the process.
        _ => std::future::pending().await,
    }
}
