//! The counters of the kernel and of the nodes, and the costs per call between two readings.

use anyhow::Result;
use holdline_cluster_tests::cluster::Metrics;
use tokio::time::Instant;

use crate::procfs::{self, Usage};
use crate::report::Sample;
use crate::stats::{Histogram, total};
use crate::system::System;

/// The histogram of the time from submitting a proposal to receiving its reply.
pub(crate) const COMMIT_DURATION: &str = "holdline_commit_duration_seconds";

/// One reading.
#[derive(Debug)]
pub(crate) struct Counters {
    pub(crate) at: Instant,
    /// The usage of each node, in the order of the node IDs, and then of each database server.
    pub(crate) nodes: Vec<Usage>,
    /// The scrape of each running node. Kamailio has none.
    pub(crate) metrics: Vec<Metrics>,
    /// The usage of this process, which runs the harness's user agents.
    runner: Usage,
    machine_busy_s: f64,
    loopback_bytes: f64,
    rpc_bytes: Option<f64>,
}

impl Counters {
    pub(crate) async fn read(system: &System) -> Result<Self> {
        let metrics = system.metrics().await?;
        let rpc_bytes = if metrics.is_empty() { None } else { procfs::rpc_bytes(system.site()) };
        Ok(Self {
            at: Instant::now(),
            nodes: system.usage_by_node(),
            metrics,
            runner: Usage::of(&[std::process::id()]),
            machine_busy_s: procfs::machine_busy_s(),
            loopback_bytes: procfs::loopback_bytes(),
            rpc_bytes,
        })
    }

    /// Returns the usage of all server processes since an earlier reading.
    pub(crate) fn servers_since(&self, before: &Self) -> Usage {
        self.nodes.iter().copied().sum::<Usage>() - before.nodes.iter().copied().sum::<Usage>()
    }

    /// Adds Raft statistics and the I/O per call since an earlier reading. `sipp` is SIPp's usage in
    /// that time.
    pub(crate) fn add_details(&self, before: &Self, calls: f64, sipp: Usage, sample: &mut Sample) {
        let old = &before.metrics;
        let new = &self.metrics;
        let commits = Histogram::between(COMMIT_DURATION, old, new);
        let syncs = Histogram::between("holdline_log_sync_duration_seconds", old, new);
        for (name, histogram) in [("commit", &commits), ("fsync", &syncs)] {
            sample.add(&format!("{name}_p50"), "ms", histogram.quantile_ms(0.5));
            sample.add(&format!("{name}_p99"), "ms", histogram.quantile_ms(0.99));
        }
        let applied = |nodes: &[Metrics]| total(nodes, "holdline_applied_commands_total");
        sample.add("batching", "commands/fsync", (applied(new) - applied(old)) / syncs.count());

        let servers = self.servers_since(before);
        let rpc_bytes = self.rpc_bytes.zip(before.rpc_bytes).map(|(new, old)| new - old);
        sample.add("disk_writes", "B/call", servers.disk_bytes / calls);
        sample.add("loopback", "B/call", (self.loopback_bytes - before.loopback_bytes) / calls);
        sample.add("between_nodes", "B/call", rpc_bytes.map(|bytes| bytes / calls));
        let generator_s = sipp.cpu_s() + (self.runner - before.runner).cpu_s();
        sample.add("generator_cpu", "ms/call", generator_s * 1e3 / calls);
        // Well above 0.1 cores, the machine was too busy for the run to be trusted.
        let other_s = self.machine_busy_s - before.machine_busy_s - servers.cpu_s() - generator_s;
        sample.add("other_cpu", "cores", other_s / (self.at - before.at).as_secs_f64());
    }
}
