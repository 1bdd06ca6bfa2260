//! Command-line options.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::{Parser, Subcommand, ValueEnum, value_parser};
use holdline_cluster_tests::cluster::ClusterOptions;

use crate::rig::Load;
use crate::system::SystemKind;
use crate::traffic::Traffic;

/// Measure Holdline, and Kamailio for comparison. Data is stored under $TMPDIR.
#[derive(Debug, Parser)]
#[command(name = "bench")]
pub(crate) struct Args {
    #[command(subcommand)]
    pub(crate) internal: Option<Internal>,
    /// Scenarios to run [default: all but history and soak]
    #[arg(long, value_delimiter = ',')]
    pub(crate) only: Vec<Scenario>,
    /// Use smaller defaults, to check in a few minutes that every scenario works
    #[arg(long)]
    pub(crate) quick: bool,
    /// File for the JSON report [default: target/bench/TIME.json]
    #[arg(long)]
    pub(crate) output: Option<PathBuf>,
    /// Systems to compare in `load` and `latency`
    #[arg(long, value_delimiter = ',', default_values = ["holdline3", "kamailio1"])]
    pub(crate) systems: Vec<SystemKind>,
    /// Interleaved repetitions [default: billing 5; transports, traces, events, media, workers, scale, files, customers and store 3; sizing and audio 2; load, latency, pops, active, conferences and join 1]
    #[arg(long, value_parser = value_parser!(u32).range(1..=100))]
    pub(crate) runs: Option<u32>,
    /// Measured seconds of each run [default: 5 to 15, depending on the scenario; soak 3600]
    #[arg(long, value_parser = value_parser!(u32).range(3..=86_400))]
    pub(crate) seconds: Option<u32>,
    /// Seconds of load before the measurement [default: load 45; latency 6; pops 3]
    #[arg(long, value_parser = value_parser!(u32).range(1..=3_600))]
    pub(crate) warm_up: Option<u32>,
    /// Call rate in CPS [default: 300; latency 100; pops 50; history 10; join, customers and soak 200]. `overload` starts at this rate [default: 200]
    #[arg(long, value_parser = value_parser!(u32).range(3..=20_000))]
    pub(crate) rate: Option<u32>,
    /// Rates in CPS for `load` [default: 500]
    #[arg(long, value_delimiter = ',', value_parser = value_parser!(u32).range(3..=20_000))]
    pub(crate) rates: Vec<u32>,
    /// Duration of each call in milliseconds. Ignored by `load`, `latency` and `pops`
    #[arg(long, default_value_t = 1000)]
    pub(crate) hold_ms: u32,
    /// Rate in CPS of the additional calls that measure latency
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u32).range(1..=200))]
    pub(crate) probe_rate: u32,
    /// Set a key of `[cluster.raft]`, such as `lease_ms=300`. Ignored by `pops`, `takeover`
    /// and `store`
    #[arg(long, value_name = "KEY=NUMBER", value_parser = parse_setting)]
    pub(crate) raft: Vec<(String, u64)>,
    /// Active calls in `active` and `join` [default: 100000]
    #[arg(long, value_delimiter = ',')]
    pub(crate) active_calls: Vec<u32>,
    /// Export rates in MiB/s for `export` [default: 0,1,2,4,8]
    #[arg(long, value_delimiter = ',')]
    pub(crate) export_rates: Vec<u32>,
    /// Round-trip times in milliseconds for `pops` [default: 60]
    #[arg(long, value_delimiter = ',')]
    pub(crate) round_trips: Vec<u32>,
    /// Stored CDRs in `join` [default: 1000000] and `history` [default: 20000000]
    #[arg(long, value_parser = value_parser!(u32).range(1..=100_000_000))]
    pub(crate) cdrs: Option<u32>,
    /// Stored recordings in `history`
    #[arg(long, default_value_t = 0, value_parser = value_parser!(u32).range(0..=5_000_000))]
    pub(crate) recordings: u32,
    /// Numbers, and prefixes, in `scale` [default: 1000000]
    #[arg(long, value_parser = value_parser!(u32).range(1..=1_000_000))]
    pub(crate) entries: Option<u32>,
    /// Tenants in `customers` [default: 50000]
    #[arg(long, value_parser = value_parser!(u32).range(51..=100_000))]
    pub(crate) tenants: Option<u32>,
    /// Times that `takeover` kills a follower, and then the leader [default: 5], and that `gaps` kills a
    /// follower with each number of calls [default: 3]
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    pub(crate) kills: Option<u32>,
    /// Active calls at each kill in `takeover` [default: 100] and `gaps` [default: 1000], and calls with
    /// RTP in `media` [default: 200], `sizing` and `workers` [default: 300], `audio` [default: 50],
    /// `conferences` [default: 20] and `soak` [default: 20]
    #[arg(long, value_parser = value_parser!(u32).range(1..=1000))]
    pub(crate) calls: Option<u32>,
    /// Concurrent writers in `store` [default: 1,16,64,256]
    #[arg(long, value_delimiter = ',')]
    pub(crate) writers: Vec<u32>,
    /// Size of each proposal in `store`
    #[arg(long, default_value_t = 500, value_parser = value_parser!(u32).range(250..=1_500))]
    pub(crate) proposal_bytes: u32,
}

/// Commands with which the runner starts its own child processes.
#[derive(Debug, Subcommand)]
pub(crate) enum Internal {
    /// Run one Raft node of the `store` scenario
    #[command(hide = true)]
    StoreNode(NodeArgs),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Scenario {
    /// CPU time per call of each node and serial task, and the ceiling, compared with Kamailio
    Load,
    /// Time from INVITE to 200 on a LAN, compared with Kamailio
    Latency,
    /// CPU time and latency over UDP, TCP and TLS
    Transports,
    /// The cost of exporting CDRs under load
    Export,
    /// The time of large imports and exports, through the CLI
    Files,
    /// The cost of call tracing
    Traces,
    /// The cost of rating and spend limits
    Billing,
    /// The cost of an event stream and of a webhook, and the delay of events
    Events,
    /// Memory, cost of new calls and takeover time with many active calls
    Active,
    /// CPU time, latency and memory with 3, 5 and 7 nodes, and with many numbers and prefixes
    Scale,
    /// Calls, changes, imports, lists and recovery with many tenants, compared with 50
    Customers,
    /// Round trips from INVITE to 200 at each site, with a long distance between the nodes
    Pops,
    /// Goodput at twice the highest rate
    Overload,
    /// Time from killing a call's owner to the first response from its successor
    Takeover,
    /// Time for an empty node to join a cluster with many CDRs and active calls
    Join,
    /// CPU time per relayed RTP packet, for Holdline and rtpengine
    Media,
    /// Relayed calls per core, with plain RTP and with SRTP
    Sizing,
    /// Throughput of the relay with two workers and with one
    Workers,
    /// Prompts, streams and transcoded calls per core, and the delay that a stream adds
    Audio,
    /// Conference participants and recorded calls per core, and the delay through a mixer
    Conferences,
    /// Audio gap at a takeover, with and without many silent relayed calls
    Gaps,
    /// Throughput and latency of Raft and storage alone, without SIP
    Store,
    /// Restore, backup, rebuild, search and purge with many CDRs, under a light load
    History,
    /// Whether memory, descriptors and disk usage stay flat with rating, events and the relay
    Soak,
}

#[derive(Debug, clap::Args)]
pub(crate) struct NodeArgs {
    #[arg(long)]
    pub(crate) id: u64,
    /// The RPC addresses of all nodes, in the order of their IDs, starting at 1
    #[arg(long)]
    pub(crate) members: Vec<SocketAddr>,
    #[arg(long)]
    pub(crate) engine: EngineKind,
    #[arg(long)]
    pub(crate) data_dir: PathBuf,
    #[arg(long)]
    pub(crate) writers: u32,
    #[arg(long)]
    pub(crate) seconds: u64,
    #[arg(long)]
    pub(crate) bytes: usize,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum EngineKind {
    /// RocksDB with fsync, as in production
    Disk,
    /// Log and state in memory
    Memory,
}

impl Args {
    /// Returns the value of an option, or else its default for a full or a quick run.
    pub(crate) fn value(&self, given: Option<u32>, full: u32, quick: u32) -> u32 {
        given.unwrap_or(if self.quick { quick } else { full })
    }

    /// Returns the values of a list option, or else its default for a full or a quick run.
    pub(crate) fn list(&self, given: &[u32], full: &[u32], quick: &[u32]) -> Vec<u32> {
        match given {
            [] if self.quick => quick.to_vec(),
            [] => full.to_vec(),
            given => given.to_vec(),
        }
    }

    /// Returns the load to offer, given the scenario's default length of a run.
    pub(crate) fn load(&self, full_seconds: u32, quick_seconds: u32) -> Load {
        Load {
            cps: self.rate.unwrap_or(300),
            seconds: self.value(self.seconds, full_seconds, quick_seconds),
            hold_ms: self.hold_ms,
            probe_cps: self.probe_rate,
        }
    }

    /// Returns the traffic of the run with this number, given the scenario's default seconds of
    /// warm-up and of measurement.
    pub(crate) fn traffic(&self, cps: u32, warm_up: u32, window: u32, run: u32) -> Traffic {
        Traffic {
            cps,
            warm_up: Duration::from_secs(self.value(self.warm_up, warm_up, 2).into()),
            window: Duration::from_secs(self.value(self.seconds, window, 3).into()),
            seed: run.into(),
        }
    }

    /// Returns the production defaults, with the `--raft` settings applied.
    pub(crate) fn cluster(&self) -> ClusterOptions {
        // One tenant stands for all customers of a benchmark.
        let commits_per_second = Some(1_000_000);
        ClusterOptions { raft: self.raft.clone(), commits_per_second, ..ClusterOptions::default() }
    }
}

fn parse_setting(text: &str) -> Result<(String, u64)> {
    let (key, value) = text.split_once('=').context("expected KEY=NUMBER")?;
    Ok((key.to_owned(), value.parse().context("the value is not a number")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explicit_options_override_the_quick_defaults() {
        let args =
            Args::parse_from(["bench", "--quick", "--only", "load,latency", "--rates", "5,7"]);
        assert_eq!(args.only, [Scenario::Load, Scenario::Latency]);
        assert_eq!(args.systems, [SystemKind::Holdline3, SystemKind::Kamailio1]);
        assert_eq!(args.list(&args.rates, &[100], &[10]), [5, 7]);
        assert_eq!(args.list(&args.writers, &[100], &[10]), [10]);
    }
}
