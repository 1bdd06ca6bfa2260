//! The benchmark runner, started by `make bench`.
//!
//! It runs the selected [`scenario`]s, writes one JSON [`report`] and prints the same data as tables.
//! The exit status is 1 if a scenario could not be completed or if Holdline lost calls that it should
//! have served, because the measurements are then misleading. It is also 1 if resource usage keeps
//! growing in `soak`. No speed figure fails the run: a missed goal is reported in the final table.

mod args;
mod counters;
mod kamailio;
mod machine;
mod phones;
mod probe;
mod procfs;
mod report;
mod rig;
mod rtpengine;
mod scenario;
mod stats;
mod system;
mod traffic;

use std::io::{self, Write as _};
use std::process::ExitCode;
use std::sync::atomic::Ordering;

use anyhow::{Context as _, Result};
use clap::{Parser as _, ValueEnum as _};
use tokio::signal::unix::{SignalKind, signal};

use self::args::{Args, Internal, Scenario};
use self::report::Report;
use self::scenario::Recorder;

// The `store` scenario runs Raft nodes from this binary, so it uses the server's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> Result<ExitCode> {
    let args = Args::parse();
    if let Some(Internal::StoreNode(node)) = &args.internal {
        return scenario::store::node::run(node).await.map(|()| ExitCode::SUCCESS);
    }
    let mut report = Report::new();
    let default_path = format!("target/bench/{}.json", report.started.replace(':', "-"));
    let path = args.output.clone().unwrap_or_else(|| default_path.into());
    report.write(&path)?;

    let mut terminate = signal(SignalKind::terminate()).context("cannot handle SIGTERM")?;
    let scenarios = if args.only.is_empty() { Scenario::value_variants() } else { &args.only };
    let is_long = |scenario: &Scenario| matches!(scenario, Scenario::History | Scenario::Soak);
    for &scenario in scenarios.iter().filter(|scenario| !is_long(scenario) || !args.only.is_empty())
    {
        let mut recorder = Recorder::new(scenario, &mut report);
        let interrupted = async {
            tokio::select! {
                _ = tokio::signal::ctrl_c() => {}
                _ = terminate.recv() => {}
            }
            system::INTERRUPTED.store(true, Ordering::Relaxed);
        };
        // Dropping an unfinished scenario stops the processes that it started.
        let outcome = tokio::select! {
            outcome = Box::pin(scenario.run(&args, &mut recorder)) => outcome,
            () = interrupted => Err(anyhow::anyhow!("interrupted")),
        };
        recorder.ok(outcome);
        report.write(&path)?;
        if system::INTERRUPTED.load(Ordering::Relaxed) {
            break;
        }
    }
    writeln!(io::stdout(), "{}\nReport written to {}", report.to_text(), path.display())?;
    Ok(if report.errors.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
