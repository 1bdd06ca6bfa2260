//! `make demo`: places SIP calls through a three-node cluster and kills their owner in each call
//! phase.
//!
//! The exit status is 0 if no call was harmed, 1 if a call was harmed or hung, and 2 if the demo did not
//! finish.

mod audio;
mod menu;
mod play;
mod rescue;
mod screen;
mod summary;

use std::hash::{BuildHasher, Hasher, RandomState};
use std::process::ExitCode;

use clap::Parser;
use holdline_cluster_tests::stage::StageError;

use crate::play::{Args, interrupted};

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

/// Derives a 24-bit seed from the standard library's random hash keys.
fn random_seed() -> u32 {
    let hash = RandomState::new().build_hasher().finish();
    u32::try_from(hash & 0x00ff_ffff).unwrap_or_default()
}
