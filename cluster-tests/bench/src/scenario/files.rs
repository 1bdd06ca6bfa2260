//! The `files` scenario: the time of large imports and exports, through the CLI.

use std::fs;

use anyhow::{Result, ensure};
use holdline_cluster_tests::cluster::ClusterOptions;
use serde_json::json;
use tokio::time::Instant;

use super::Recorder;
use super::billing::cli;
use crate::args::Args;
use crate::report::Sample;
use crate::rig::Rig;
use crate::system::SystemKind;

pub(super) async fn run(args: &Args, recorder: &mut Recorder<'_>) -> Result<()> {
    let options = ClusterOptions { overload: false, ..args.cluster() };
    let load = args.load(60, 5);
    let shrink = u64::from(args.value(None, 1, 20));
    // The modulus is prime, so no number repeats.
    let scattered =
        |count: u64| (0..count / shrink).map(|row| 490_000_000 + row * 7_919 % 9_999_991);
    let files: [(&str, String); 4] = [
        (
            "numbers.csv",
            scattered(500_000).map(|digits| format!("+{digits}123,,trunk:sipp-callee\n")).collect(),
        ),
        (
            "users.csv",
            scattered(5_000)
                .map(|digits| format!("{digits}@bench.test,password-{digits}\n"))
                .collect(),
        ),
        (
            "deck.csv",
            scattered(1_000_000)
                .map(|digits| format!("{digits},0.0{},6/6\n", 100 + digits % 900))
                .collect(),
        ),
        ("change.csv", "prefix,rate\n490000000,0.0123\n".to_owned()),
    ];
    for _ in 0..args.value(args.runs, 3, 1) {
        let mut rig = Rig::start(SystemKind::Holdline3, &options, load).await?;
        rig.run(load).await?;
        let cluster = rig.system.cluster()?;
        for (name, text) in &files {
            fs::write(cluster.dir().join(name), text)?;
        }
        cli(cluster, "trunk set sipp-callee role=customer --yes")?;
        cli(cluster, "domain add bench.test")?;
        let mut sample = Sample::default();
        for (name, command) in [
            ("import_numbers", "number import numbers.csv"),
            ("import_users", "user import users.csv"),
            ("import_deck", "deck apply retail deck.csv --currency=EUR"),
            ("change_one_row", "deck apply retail change.csv --merge"),
        ] {
            let start = Instant::now();
            cli(cluster, command)?;
            sample.add(name, "s", start.elapsed().as_secs_f64());
        }
        let start = Instant::now();
        let export = cluster.operator(&["cdr", "export", "--format", "csv"]).output()?;
        let seconds = start.elapsed().as_secs_f64();
        let cdrs = export.stdout.split(|byte| *byte == b'\n').count().saturating_sub(2);
        ensure!(export.status.success() && cdrs > 0, "the export has failed");
        sample.add("export_csv", "CDRs/s", cdrs as f64 / seconds);
        rig.system.stop()?;
        recorder.record(&json!({ "numbers": 500_000 / shrink, "users": 5_000 / shrink, "prefixes": 1_000_000 / shrink }), &sample);
    }
    Ok(())
}
