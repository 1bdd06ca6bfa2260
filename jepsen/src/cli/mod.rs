//! The command line.

mod check;
mod list;
mod losses;
mod mutants;
mod peer;
mod restore;
mod run;
mod sites;
mod soak;

use clap::{Parser, Subcommand};

/// Injects faults into a cluster of real Holdline processes, records a history, and checks it.
#[derive(Debug, Parser)]
#[command(name = "jepsen")]
pub(crate) struct Args {
    #[command(subcommand)]
    command: JepsenCommand,
}

#[derive(Debug, Subcommand)]
enum JepsenCommand {
    /// Run a workload while injecting faults.
    Run(run::RunArgs),
    /// Run every feature for hours under faults that must harm no call, and check for leaks.
    Soak(soak::SoakArgs),
    /// List workloads, faults, call phases and checkers, and what is skipped on this machine.
    List(list::ListArgs),
    /// Run the call workload and node kills against three Kamailio nodes, for comparison.
    Peer(peer::PeerArgs),
    /// Repeatedly destroy all disks and restore the last backup, while calls and billing continue.
    Restore(restore::RestoreArgs),
    /// Lose, cut off or restart whole sites that have fixed addresses and are far apart.
    Sites(sites::SitesArgs),
    /// Write a table of lost calls from saved histories.
    Losses(losses::LossesArgs),
    /// Run builds of the switch with known bugs, and verify that the checkers detect each one.
    Mutants(mutants::MutantsArgs),
    /// Check a saved history.
    Check(check::CheckArgs),
}

impl Args {
    /// Runs the command and returns whether it passed.
    pub(crate) fn execute(self) -> anyhow::Result<bool> {
        match self.command {
            JepsenCommand::Run(args) => run::execute(args),
            JepsenCommand::Soak(args) => soak::execute(args),
            JepsenCommand::Peer(args) => peer::execute(&args),
            JepsenCommand::Restore(args) => restore::execute(&args),
            JepsenCommand::Sites(args) => sites::execute(&args),
            JepsenCommand::List(args) => list::execute(&args),
            JepsenCommand::Losses(args) => losses::execute(&args),
            JepsenCommand::Mutants(args) => mutants::execute(&args),
            JepsenCommand::Check(args) => check::execute(&args),
        }
    }
}
