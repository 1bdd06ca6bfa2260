//! The `billing` scenario: the same load without and with rate decks and spend limits.

use std::fmt::Write as _;
use std::fs;

use anyhow::{Context as _, Result, ensure};
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions};
use serde_json::json;

use super::Recorder;
use crate::args::Args;
use crate::report::Sample;
use crate::rig::Rig;
use crate::system::{System, SystemKind};

/// The size of an A-Z deck.
const PREFIXES: u32 = 50_000;

pub(super) async fn run(args: &Args, recorder: &mut Recorder<'_>) -> Result<()> {
    let options = ClusterOptions { overload: false, ..args.cluster() };
    let load = args.load(15, 5);
    for round in 0..args.value(args.runs, 5, 1) {
        let mut cpu = [0.0; 2];
        // The order alternates, so that a drift of the machine cancels out.
        for is_billed in [round % 2 == 1, round % 2 == 0] {
            let mut system = System::start(SystemKind::Holdline3, &options).await?;
            if is_billed {
                configure(system.cluster()?)?;
            }
            let mut rig = Rig::around(system, load).await?;
            let run = rig.run(load).await?;
            let cdrs = rig.system.cluster()?.any_admin()?.cdrs().await?;
            rig.system.stop()?;

            let parameters = load.parameters(json!({ "billing": is_billed }));
            let rated = cdrs.iter().filter(|cdr| is_rated(cdr)).count();
            let expected = if is_billed { cdrs.len() } else { 0 };
            ensure!(rated == expected, "{parameters}: {rated} of {} CDRs are rated", cdrs.len());
            recorder.expect_none(&parameters, run.failed, "calls failed");
            recorder.record(&parameters, &run.details);
            cpu[usize::from(is_billed)] = run.summary.get("cpu").context("no call was placed")?;
        }
        let mut sample = Sample::default();
        sample.add("added_cpu", "%", (cpu[1] / cpu[0] - 1.0) * 100.0);
        recorder.record(&load.parameters(json!({ "billing": "difference" })), &sample);
    }
    Ok(())
}

pub(super) fn is_rated(cdr: &holdline_api::CdrView) -> bool {
    cdr.price.is_some() && cdr.cost.is_some()
}

/// Gives the carriers a deck, and the callers a sell deck, a credit limit and a daily limit.
pub(super) fn configure(cluster: &Cluster) -> Result<()> {
    let mut deck = "prefix,rate,increment\n1,0.01,6/6\n900,0.01,6/6\n".to_owned();
    for n in 0..PREFIXES {
        writeln!(deck, "{},0.0{:03},6/6", 100_000 + n * 17, 100 + n % 900)?;
    }
    fs::write(cluster.dir().join("deck.csv"), deck)?;
    for deck in ["retail", "callee", "sipp-callee"] {
        cli(cluster, &format!("deck apply {deck} deck.csv --currency=EUR"))?;
    }
    bill_callers(cluster)
}

/// Gives the callers the sell deck `retail` and spend limits.
pub(super) fn bill_callers(cluster: &Cluster) -> Result<()> {
    let settings = "sell_deck=retail credit_limit=1000000 daily_limit=1000000";
    cli(cluster, &format!("tenant set caller {settings}"))?;
    cli(cluster, &format!("tenant set sipp-caller {settings}"))
}

/// Runs a `holdline` command in the cluster's directory.
pub(super) fn cli(cluster: &Cluster, command: &str) -> Result<()> {
    let args: Vec<&str> = command.split(' ').collect();
    let output = cluster.operator(&args).current_dir(cluster.dir()).output()?;
    ensure!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
