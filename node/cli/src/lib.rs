//! The `holdline` command line. One binary runs a node, runs a development cluster, and acts as a
//! client of the admin API.
//!
//! Results go to standard output, always through [`output`]; everything else goes to standard
//! error. Each table row is one line, and `-o json` prints the API's response unchanged.
//! `docs/reference/cli.md` lists all commands and exit codes.

mod args;
mod client;
mod command;
mod contexts;
mod credentials;
mod dev;
mod human;
mod monitor;
mod node;
pub mod output;
mod repeat;
mod running;
mod simulate;
#[cfg(test)]
mod tests;

use std::process::ExitCode;

use clap::FromArgMatches as _;
use rustix::fs::Mode;

use args::{Args, ClusterTarget};
use command::run;
use holdline_server::node_runner::NodeRunner;

pub use client::ClientError;
use output::Console;

/// Runs the command line of this process, and says how it ended.
#[must_use]
pub fn main(runner: &dyn NodeRunner) -> ExitCode {
    let line = args::command().try_get_matches();
    let (args, line) = match line.and_then(|line| Ok((Args::from_arg_matches(&line)?, line))) {
        Ok(both) => both,
        Err(error) => {
            // Help and version come this way, too; a closed pipe is the reader's own doing.
            let _printed = error.print();
            return ExitCode::from(if error.use_stderr() { USAGE } else { 0 });
        }
    };
    // Data, backups and logs are for the user who runs this; what is for others says so itself.
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
    let mut output = Console::standard();
    let outcome = match args.target.watch {
        None => run(args, runner, &mut output),
        Some(seconds) => repeat::watch(&line, seconds, &mut output, |output| {
            run(Args::from_arg_matches(&line).expect("it was read before"), runner, output)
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

/// Asks before something goes for good, unless that was said already.
fn confirmed(target: &ClusterTarget, output: &mut Console, question: &str) -> Result<(), CliError> {
    if target.yes || output.confirms(question)? { Ok(()) } else { Err(CliError::Declined) }
}

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    /// A configuration was refused.
    #[error("{0}")]
    Config(#[from] holdline_config::ConfigError),
    /// The cluster did not do what was asked.
    #[error("{0}")]
    Client(#[from] ClientError),
    /// A backup was not written, not read, or not put in place.
    #[error("{0}")]
    Snapshot(#[from] command::snapshot::BackupCommandError),
    /// The node could not be run.
    #[error("{0}")]
    Node(#[from] node::RunError),
    /// The development cluster could not be run.
    #[error("{0}")]
    Dev(#[from] dev::DevError),
    /// A file of limits cannot be used; nothing was sent.
    #[error("{file}: {error}; nothing was changed (the format is in docs/limits.md)")]
    Limits {
        /// The file.
        file: String,
        /// What is wrong.
        error: String,
    },
    /// A carrier's file is no rate deck.
    #[error("{}: {error}", .path.display())]
    Deck {
        /// The file.
        path: std::path::PathBuf,
        /// What is wrong.
        error: holdline_deck::ImportError,
    },
    /// A simulation has nothing to go by.
    #[error("{what}: {error} (docs/limits.md shows patterns and files)")]
    Simulation {
        /// The file or option.
        what: String,
        /// What is wrong.
        error: String,
    },
    /// The text is not an address of record.
    #[error("\"{found}\": {error}; write it as alice@example.com")]
    User {
        /// The text.
        found: String,
        /// What is wrong.
        error: holdline_model::InvalidAor,
    },
    /// It is no key with a value.
    #[error("\"{0}\" is no key with a value: write it as address=192.0.2.30:5060")]
    Key(String),
    /// A version of the configuration is not kept.
    #[error("there is no version {0} of the configuration; see: holdline config history")]
    UnknownConfigVersion(u64),
    /// No traced call has this number or Call-ID.
    #[error(
        "there is no trace of {wanted:?}: {kept}; give the whole number, or look at: holdline cdr list"
    )]
    NoTrace {
        /// What was asked for.
        wanted: String,
        /// Since when there are traces, and which nodes do not answer.
        kept: String,
    },
    /// A rollback was requested before version 2 exists.
    #[error("there is no earlier version to roll back to")]
    NoEarlierVersion,
    /// A node's file was taken for the cluster's configuration.
    #[error(
        "this is a node file, not a cluster configuration: see `holdline config example --cluster`"
    )]
    NodeFile,
    /// The editor did not end well.
    #[error("{0} ended with an error; nothing was changed")]
    Editor(String),
    /// Certificates could not be made.
    #[error("{0}")]
    Certs(#[from] holdline_server::trust::authority::AuthorityError),
    /// A context or a certificate cannot be used.
    #[error("{0}")]
    Credentials(#[from] credentials::CredentialsError),
    /// A copy of the audit log is not as it was written.
    #[error("{copy}: {fault}; compare it with another node's audit log, or with an older export")]
    Audit {
        /// The node or the file.
        copy: String,
        /// What is wrong.
        fault: command::access::ChainFault,
    },
    /// The syslog server takes no more.
    #[error("--syslog: {error}; when that is mended, go on with --after {after}")]
    Syslog {
        /// The last entry that was sent.
        after: u64,
        /// Why.
        error: std::io::Error,
    },
    /// A password is too short.
    #[error(
        "the password of {aor} has {length} characters; use {min} or more, or let --generate make one"
    )]
    Password {
        /// Whose.
        aor: String,
        /// How long it is.
        length: usize,
        /// How long it must be.
        min: usize,
    },
    /// A file could not be read.
    #[error("{} cannot be read: {error}", .path.display())]
    File {
        /// Which.
        path: std::path::PathBuf,
        /// Why.
        error: std::io::Error,
    },
    /// A file with keys could not be read or written.
    #[error("{}: {error}", .path.display())]
    KeyFile {
        /// Which.
        path: std::path::PathBuf,
        /// Why.
        error: std::io::Error,
    },
    /// A line of an import is not as it should be.
    #[error(
        "{}, line {line}: write user@domain,password or user@domain,password,tenant; \
         nothing was written", .path.display()
    )]
    Line {
        /// The file.
        path: std::path::PathBuf,
        /// Which line, from 1.
        line: usize,
    },
    /// An alarm that was named does not last.
    #[error("alarm {0} has ended, or never began; see: holdline alarm list")]
    NoAlarm(u64),
    /// The monitor has nothing to draw on.
    #[error("monitor needs a terminal; for a script: holdline stats --watch")]
    NoTerminal,
    /// `--watch` would repeat a change.
    #[error("--watch is for commands that only look: {}", repeat::LOOKING.join(", "))]
    NotWatchable,
    /// What `--wait` waits for has not come about.
    #[error("after {seconds} s: {missing}; nothing is taken back, see: holdline status")]
    Waited {
        /// How long it was waited for.
        seconds: u64,
        /// How things stand.
        missing: String,
    },
    /// Whoever was asked did not want it.
    #[error("nothing was changed")]
    Declined,
    /// The result could not be written.
    #[error("the result cannot be written: {0}")]
    Output(#[from] std::io::Error),
}

impl CliError {
    fn exit_code(&self) -> u8 {
        match self {
            Self::Config(_)
            | Self::Limits { .. }
            | Self::Deck { .. }
            | Self::Simulation { .. }
            | Self::Credentials(_)
            | Self::Client(ClientError::Credentials(_))
            | Self::User { .. }
            | Self::Key(_)
            | Self::NodeFile
            | Self::Password { .. }
            | Self::NotWatchable
            | Self::NoTerminal
            | Self::Line { .. } => USAGE,
            Self::Waited { .. } => WAITED,
            Self::Client(ClientError::Unreachable { .. }) => UNREACHABLE,
            Self::Client(error) if error.is_not_found() => NOT_FOUND,
            Self::Client(ClientError::Refused(problem))
                if problem.kind.ends_with(":invalid-config") =>
            {
                USAGE
            }
            Self::UnknownConfigVersion(_) | Self::NoAlarm(_) | Self::NoTrace { .. } => NOT_FOUND,
            Self::Client(error) if error.is_of_missed_records() => MISSED,
            Self::Snapshot(
                command::snapshot::BackupCommandError::NoKey
                | command::snapshot::BackupCommandError::Key { .. }
                | command::snapshot::BackupCommandError::Exists(_),
            ) => USAGE,
            Self::Client(_)
            | Self::Snapshot(_)
            | Self::Node(_)
            | Self::Dev(_)
            | Self::Audit { .. }
            | Self::Syslog { .. }
            | Self::Certs(_)
            | Self::File { .. }
            | Self::Editor(_)
            | Self::KeyFile { .. }
            | Self::Declined
            | Self::NoEarlierVersion
            | Self::Output(_) => FAILED,
        }
    }
}

const FAILED: u8 = 1;
const USAGE: u8 = 2;
const UNREACHABLE: u8 = 3;
const NOT_FOUND: u8 = 4;
const RED: u8 = 5;
const MISSED: u8 = 6;
const WAITED: u8 = 7;

/// The exit codes, as listed in `--help` and in the reference.
const EXIT_CODES: [(u8, &str); 8] = [
    (0, "Success. For `status`, the cluster is green or yellow"),
    (FAILED, "The command failed; see standard error"),
    (USAGE, "The command line or an input file is invalid"),
    (UNREACHABLE, "No node is reachable"),
    (NOT_FOUND, "The requested resource does not exist"),
    (RED, "`status` is red, or `doctor`, `selftest` or `stats compare` found a problem"),
    (MISSED, "CDRs after the cursor were purged, or lost in a restore"),
    (WAITED, "`--wait` timed out"),
];
