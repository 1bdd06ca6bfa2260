//! `make demo`: places SIP calls through a three-node cluster and kills their owner in each call
//! phase.
//!
//! The exit status is 0 if no call was lost, 1 if a call was lost or hung, and 2 if the demo did not
//! finish.

mod play;
mod screen;
mod summary;

use std::hash::{BuildHasher, Hasher, RandomState};
use std::process::ExitCode;

use clap::Parser;
use holdline_cluster_tests::stage::StageError;
use tokio::signal::unix::{SignalKind, signal};

/// Places SIP calls through three Holdline nodes on loopback, kills the node that owns them in each
/// call phase, and counts lost calls.
#[derive(Clone, Debug, Parser)]
#[command(name = "demo")]
struct Args {
    /// Number of calls per phase.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=5000))]
    calls: u32,
    /// Seed for Call-IDs and for the choice of nodes to kill. Default: random.
    #[arg(long)]
    seed: Option<u32>,
    /// Keep the cluster running until Ctrl-C, and print its addresses and some commands to try.
    #[arg(long)]
    keep: bool,
    /// Print all lost calls and protocol errors, not only the first ten.
    #[arg(long)]
    verbose: bool,
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> ExitCode {
    let args = Args::parse();
    let seed = args.seed.unwrap_or_else(random_seed);
    let screen = screen::Screen::new();
    // Dropping the future stops the node processes, whichever branch completes.
    let outcome = tokio::select! {
        // With `--keep`, Ctrl-C makes both branches ready. Prefer the demo's result.
        biased;
        outcome = play::play(&args, seed, &screen) => outcome,
        () = interrupted() => {
            screen.line("Interrupted. Stopping the nodes.");
            return ExitCode::from(2);
        }
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(error) => {
            screen.line("");
            screen.line(&format!("The demo did not finish: {error:#}"));
            screen.line(&format!(
                "To repeat this run: make demo ARGS='--seed {seed} --calls {}'",
                args.calls
            ));
            // Calls that hang are a failure of the switch, not of the demo.
            let hung = matches!(error.downcast_ref(), Some(StageError::Calls { .. }));
            ExitCode::from(if hung { 1 } else { 2 })
        }
    }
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

/// Derives a 24-bit seed from the standard library's random hash keys.
fn random_seed() -> u32 {
    let hash = RandomState::new().build_hasher().finish();
    u32::try_from(hash & 0x00ff_ffff).unwrap_or_default()
}
