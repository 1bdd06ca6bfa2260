//! `jepsen`: injects faults into a cluster and checks the resulting history.
//!
//! The exit status is 0 if the run passed, 1 if a checker's verdict is invalid or unknown, and 2 if
//! the harness could not complete the run.

#![allow(clippy::print_stdout, reason = "a command-line tool prints its results")]

mod cli;

use std::process::ExitCode;

use clap::Parser as _;

fn main() -> ExitCode {
    match cli::Args::parse().execute() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(error) => {
            eprintln!("jepsen: {error:#}");
            ExitCode::from(2)
        }
    }
}
