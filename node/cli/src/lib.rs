//! The `holdline` command line. One binary runs a node, runs a development cluster, and acts as a
//! client of the admin API. What needs the node's own code is in `local`.
//!
//! Results go to standard output, always through [`output`]; everything else goes to standard
//! error. Each table row is one line, and `-o json` prints the API's response.
//! `docs/reference/cli.md` lists all commands and exit codes.

mod clusters;
mod command;
mod contexts;
mod credentials;
mod error;
mod file;
mod human;
mod local;
mod monitor;
pub mod output;
mod progress;
mod repeat;
mod running;
mod target;
#[cfg(test)]
mod tests;

use std::process::ExitCode;

use clap::FromArgMatches as _;
// Only `main.rs` needs it, which `cargo test` does not compile. Cargo would report it as unused.
use mimalloc as _;
use rustix::fs::Mode;

use command::{Args, run};
use error::USAGE;
use local::{NodeRunner, exit_monitor, media_relay};
use output::Console;

/// Parses and runs the process's command line, and returns the exit code.
pub fn main(runner: &dyn NodeRunner) -> ExitCode {
    if let Some(code) = media_relay::run_if_requested().or_else(exit_monitor::run_if_requested) {
        return code;
    }
    let line = command::tree().try_get_matches();
    let (args, line) = match line.and_then(|line| Ok((Args::from_arg_matches(&line)?, line))) {
        Ok(both) => both,
        Err(error) => {
            // clap also reports --help and --version as errors. A closed pipe is not a failure.
            let _printed = error.print();
            return ExitCode::from(if error.use_stderr() { USAGE } else { 0 });
        }
    };
    // Data, backups and logs are private by default. Code that writes public files overrides this.
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
    let mut output = Console::standard();
    let outcome = match args.target.watch {
        None => run(args, runner, &mut output),
        Some(seconds) => repeat::watch(&line, seconds, &mut output, |output| {
            run(
                Args::from_arg_matches(&line).expect("the same arguments were parsed above"),
                runner,
                output,
            )
        }),
    };
    match outcome {
        Ok(code) => code,
        Err(error) => {
            output.error(&error.to_string());
            ExitCode::from(error.exit_code())
        }
    }
}
