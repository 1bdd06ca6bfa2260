//! What tracing costs: clusters without it, with it, and with a collector that hangs.
//!
//! They take turns: side by side they saturate a small machine, which makes calls cheaper. Each run has new clusters.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdline_cluster_tests::cluster::ClusterOptions;
use serde::Serialize;
use tokio::net::TcpListener;

use super::figures::round;
use super::run::{Plan, Run, Stand};
use super::say;
use super::system::Kind;

/// One cluster in one run.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct TracedRun {
    tracing: &'static str,
    run: Run,
    /// The most that a node's ring had on the disk.
    ring_bytes: u64,
    rows_dropped: f64,
    hep_dropped: f64,
}

pub(crate) async fn measure(
    runs: u32,
    options: &ClusterOptions,
    plan: &Plan,
) -> Result<Vec<TracedRun>> {
    // The kernel takes connections, and nobody reads them.
    let hanging = TcpListener::bind("127.0.0.1:0").await?;
    let address = hanging.local_addr()?;
    let collector =
        format!("[[trace.hep]]\nname = \"hangs\"\naddress = \"{address}\"\ntransport = \"tcp\"");
    let variants = [
        ("off", "[trace]\nenabled = false"),
        ("on", ""),
        ("on, collector hangs", collector.as_str()),
    ];
    let storage = [("trace_bytes", RING_BYTES), ("warn_percent", 100), ("reject_percent", 100)];
    let storage = storage.map(|(key, value)| (key.to_owned(), value)).to_vec();
    let options = ClusterOptions { storage, overload: false, ..options.clone() };
    let mut all = Vec::new();
    for _ in 0..runs {
        for (name, more) in variants {
            let options = ClusterOptions { more: more.to_owned(), ..options.clone() };
            let stand = Stand::open(Kind::Holdline3, &options).await?;
            all.push(Box::pin(load(name, stand, plan)).await?);
        }
    }
    for (place, (name, _)) in variants.iter().enumerate().skip(1) {
        let more = |cost: fn(&Run) -> f64| {
            let ratios =
                all.chunks(variants.len()).map(|it| cost(&it[place].run) / cost(&it[0].run));
            let mut more: Vec<f64> = ratios.map(|ratio| round((ratio - 1.0) * 100.0)).collect();
            more.sort_by(f64::total_cmp);
            format!("{:+.1} %, the median of {more:?}", more[more.len() / 2])
        };
        say(&format!("Tracing {name}: CPU per call {}", more(|run| run.cpu_s)));
        say(&format!(
            "Tracing {name}: CPU for each second of SIPp's {}",
            more(|run| run.cpu_s / run.sipp_cpu_s)
        ));
    }
    Ok(all)
}

async fn load(tracing: &'static str, mut stand: Stand, plan: &Plan) -> Result<TracedRun> {
    let nodes = stand.system.cluster().context("it is Holdline")?.nodes();
    let rings: Vec<PathBuf> = nodes.map(|node| node.data_dir.join("traces")).collect();
    stand.warm_up(plan).await?;
    let (mut ring_bytes, mut loading) = (0, Box::pin(stand.load(plan)));
    let run = loop {
        tokio::select! {
            run = &mut loading => break run?,
            () = tokio::time::sleep(LOOK_EVERY) => {}
        }
        // A look fails when a segment is removed under it.
        ring_bytes =
            rings.iter().flat_map(|ring| super::join::bytes_in(ring)).fold(ring_bytes, u64::max);
    };
    drop(loading);
    let metrics = stand.system.metrics().await?;
    let [rows_dropped, hep_dropped] =
        ["holdline_trace_dropped_total", "holdline_hep_dropped_total"]
            .map(|name| metrics.iter().map(|node| node.sum(name, &[])).sum::<f64>().abs());
    stand.end_now()?;
    say(&format!(
        "Tracing {tracing}: {} ms CPU per call, {} calls, {} failed, {} retransmissions; ring {ring_bytes} of \
         {RING_BYTES} bytes; dropped: {rows_dropped} rows, {hep_dropped} HEP messages",
        run.cpu_s, run.calls, run.failed, run.retransmissions
    ));
    ensure!(ring_bytes <= RING_BYTES, "a ring has outgrown its bytes");
    ensure!((ring_bytes == 0) == (tracing == "off"), "tracing is not {tracing}");
    Ok(TracedRun { tracing, run, ring_bytes, rows_dropped, hep_dropped })
}

/// Small, so that it goes round within a run.
const RING_BYTES: u64 = 4 << 20;
const LOOK_EVERY: Duration = Duration::from_millis(250);
