//! The `traces` scenario: call tracing is off, on, or on with a HEP collector that never reads.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use holdline_cluster_tests::cluster::ClusterOptions;
use serde_json::json;
use tokio::net::TcpListener;

use super::Recorder;
use crate::args::Args;
use crate::rig::Rig;
use crate::stats::total;
use crate::system::SystemKind;

/// The size limit of the trace ring, small enough to wrap around during a run.
const RING_BYTES: u64 = 4 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(super) async fn run(args: &Args, recorder: &mut Recorder<'_>) -> Result<()> {
    // The kernel completes the TCP handshake, but the connection is never accepted or read.
    let collector = TcpListener::bind("127.0.0.1:0").await?;
    let stalled = format!(
        "[[trace.hep]]\nname = \"stalled\"\naddress = \"{}\"\ntransport = \"tcp\"",
        collector.local_addr()?
    );
    let variants = [("off", "[trace]\nenabled = false"), ("on", ""), ("stalled-hep", &stalled)];
    let storage = [("trace_bytes", RING_BYTES), ("warn_percent", 100), ("reject_percent", 100)];
    let storage = storage.map(|(key, value)| (key.to_owned(), value)).to_vec();
    let options = ClusterOptions { storage, overload: false, ..args.cluster() };
    let load = args.load(15, 5);
    for _ in 0..args.value(args.runs, 3, 1) {
        for (tracing, config) in variants {
            let options = ClusterOptions { more: config.to_owned(), ..options.clone() };
            let mut rig = Rig::start(SystemKind::Holdline3, &options, load).await?;
            let nodes = rig.system.cluster()?.nodes();
            let rings: Vec<PathBuf> = nodes.map(|node| node.data_dir.join("traces")).collect();
            let mut ring_bytes = 0;
            let mut running = Box::pin(rig.run(load));
            let mut run = loop {
                tokio::select! {
                    run = &mut running => break run?,
                    () = tokio::time::sleep(POLL_INTERVAL) => {}
                }
                ring_bytes = rings.iter().map(|ring| size(ring)).fold(ring_bytes, u64::max);
            };
            drop(running);
            let metrics = rig.system.metrics().await?;
            rig.system.stop()?;

            let sample = &mut run.summary;
            sample.add("ring_size", "B", ring_bytes as f64);
            sample.add("trace_dropped", "rows", total(&metrics, "holdline_trace_dropped_total"));
            sample.add("hep_dropped", "messages", total(&metrics, "holdline_hep_dropped_total"));
            recorder.record(&load.parameters(json!({ "tracing": tracing })), sample);
            ensure!(ring_bytes <= RING_BYTES, "the trace ring exceeded its size limit");
            ensure!((ring_bytes == 0) == (tracing == "off"), "tracing is not {tracing}");
        }
    }
    Ok(())
}

/// Returns the total size of the files in a directory. Files that vanish meanwhile are ignored.
pub(super) fn size(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.metadata().ok()).map(|metadata| metadata.len()).sum()
}
