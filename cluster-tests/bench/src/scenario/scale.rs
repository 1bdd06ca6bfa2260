//! The `scale` scenario: the same load with more nodes, and with a large number table and rate deck.
//!
//! SIPp calls numbers from all over the tables. The latency probe's calls are rated by the same
//! deck, but take a route.

use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions};
use serde_json::json;

use super::Recorder;
use super::billing::{bill_callers, cli, is_rated};
use crate::args::Args;
use crate::rig::Rig;
use crate::stats::median;
use crate::system::{Ingress, System};

/// Tables of this size separate the cost of rating a call from the cost of large tables.
const FEW_ENTRIES: u32 = 100;

pub(super) async fn run(args: &Args, recorder: &mut Recorder<'_>) -> Result<()> {
    let many = args.value(args.entries, 1_000_000, 10_000);
    for _ in 0..args.value(args.runs, 3, 1) {
        for (nodes, entries) in [(3, 0), (5, 0), (7, 0), (3, FEW_ENTRIES), (3, many)] {
            let outcome = measure(args, nodes, entries, recorder).await;
            recorder.ok(outcome.with_context(|| format!("{nodes} nodes, {entries} entries")));
        }
    }
    Ok(())
}

async fn measure(args: &Args, nodes: u8, entries: u32, recorder: &mut Recorder<'_>) -> Result<()> {
    let load = args.load(15, 5);
    let options = ClusterOptions { nodes, overload: false, ..args.cluster() };
    let mut system = System::holdline(Cluster::prepare(&options)?, Ingress::Follower).await?;
    if entries > 0 {
        system.numbers = Some(import(system.cluster()?, entries)?);
        // The import may have caused an election.
        system.set_ingress(Ingress::Follower).await?;
    }
    let mut rig = Rig::around(system, load).await?;
    let idle_cores = rig.idle_cores().await;
    let mut run = rig.run(load).await?;
    run.details.add("memory_median_node", "MiB", median(&rig.system.memory_mib()));
    run.details.add("idle_cpu", "cores", idle_cores);
    let parameters = load.parameters(json!({ "nodes": nodes, "numbers_and_prefixes": entries }));
    recorder.record(&parameters, &run.details);
    recorder.expect_none(&parameters, run.failed, "calls failed");
    if entries > 0 {
        for node in rig.system.metrics().await? {
            for gauge in ["holdline_number_entries", "holdline_deck_prefixes"] {
                let loaded = node.sum(gauge, &[]);
                ensure!(loaded >= f64::from(entries), "a node's {gauge} is only {loaded}");
            }
        }
        let cdrs = rig.system.cluster()?.any_admin()?.cdrs().await?;
        let unrated = cdrs.iter().filter(|cdr| !is_rated(cdr)).count();
        recorder.expect_none(&parameters, unrated as u64, "CDRs are not rated");
    }
    rig.system.stop()
}

/// Imports scattered numbers with one prefix each, and returns a SIPp injection file with a tenth
/// of them. No route or shorter prefix covers them, so a call succeeds only by using both tables.
fn import(cluster: &Cluster, entries: u32) -> Result<PathBuf> {
    let mut numbers = "number,tenant,target\n".to_owned();
    let mut deck = "prefix,rate,increment\n1,0.01,6/6\n".to_owned();
    let mut called = "RANDOM\n".to_owned();
    for row in 0..u64::from(entries) {
        // The modulus is prime, so no prefix repeats.
        let prefix = 490_000_000 + row * 7_919 % 9_999_991;
        writeln!(numbers, "+{prefix}123,,trunk:sipp-callee")?;
        writeln!(deck, "{prefix},0.0{},6/6", 100 + row % 900)?;
        if row % 10 == 0 {
            writeln!(called, "+{prefix}123")?;
        }
    }
    for (name, text) in [("numbers.csv", numbers), ("deck.csv", deck), ("called.csv", called)] {
        fs::write(cluster.dir().join(name), text)?;
        // A later writeback would delay the log's syncs.
        fs::File::open(cluster.dir().join(name))?.sync_all()?;
    }
    cli(cluster, "trunk set sipp-callee role=customer --yes")?;
    cli(cluster, "number import numbers.csv")?;
    cli(cluster, "deck apply retail deck.csv --currency=EUR --trunk callee --trunk sipp-callee")?;
    bill_callers(cluster)?;
    Ok(cluster.dir().join("called.csv"))
}
