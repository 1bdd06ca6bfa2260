//! The `holdline` command line. One binary runs a node, runs a development cluster, and acts as a
//! client of the admin API.
//!
//! Results go to standard output, always through [`output`]; everything else goes to standard
//! error. Each table row is one line, and `-o json` prints the API's response.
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
use holdline_server::NodeRunner;
use rustix::fs::Mode;

use args::{Args, ClusterTarget};
use command::run;

pub use client::ClientError;
use output::Console;

/// Parses and runs the process's command line, and returns the exit code.
#[must_use]
pub fn main(runner: &dyn NodeRunner) -> ExitCode {
    let line = args::command().try_get_matches();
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

/// Asks the user to confirm a destructive action, unless `--yes` was given. Fails without a
/// terminal.
fn require_confirmation(
    target: &ClusterTarget,
    output: &mut Console,
    question: &str,
) -> Result<(), CliError> {
    if target.yes || output.confirm(question)? {
        Ok(())
    } else if output.is_interactive() {
        Err(CliError::Declined)
    } else {
        Err(CliError::Unconfirmed(question.trim_end_matches(" Continue?").to_owned()))
    }
}

/// Sends a request that may be destructive. If the node requires confirmation, obtains it for the
/// effects that the node reports, and repeats the request for the version that it planned against.
fn send_confirmed(
    target: &ClusterTarget,
    output: &mut Console,
    path: &str,
    send: impl Fn(&str) -> Result<client::ApiResponse, ClientError>,
) -> Result<client::ApiResponse, CliError> {
    let separator = if path.contains('?') { '&' } else { '?' };
    let problem = match send(&format!("{path}{separator}yes={}", target.yes)) {
        Err(ClientError::Rejected(problem)) if problem.needs_confirmation() => problem,
        other => return Ok(other?),
    };
    let effects: Vec<_> = problem.detail.lines().collect();
    let question = format!("This {}. Continue?", effects.join("; "));
    require_confirmation(target, output, &question)?;
    // With --if-version the path names the same version already.
    let version = problem.version.filter(|_| !path.contains("&version="));
    let version = version.map(|it| format!("&version={it}")).unwrap_or_default();
    Ok(send(&format!("{path}{separator}yes=true{version}"))?)
}

/// A failed command.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    /// A configuration file is invalid.
    #[error("{0}")]
    Config(#[from] holdline_config::ConfigError),
    /// An API request failed.
    #[error("{0}")]
    Client(#[from] ClientError),
    /// A backup could not be saved, read or restored.
    #[error("{0}")]
    Snapshot(#[from] command::snapshot::BackupCommandError),
    /// The node failed to start or run.
    #[error("{0}")]
    Node(#[from] node::RunError),
    /// The development cluster failed to start or run.
    #[error("{0}")]
    Dev(#[from] dev::DevError),
    /// A limits file is unreadable or invalid.
    #[error("{file}: {error}; nothing was changed (see docs/how-to/set-limits.md)")]
    Limits { file: String, error: String },
    /// A rate deck file is invalid.
    #[error("{}: {error}", .path.display())]
    Deck { path: std::path::PathBuf, error: holdline_deck::ImportError },
    /// The input of a simulation is unreadable or invalid.
    #[error("{input}: {error} (see docs/how-to/set-limits.md)")]
    Simulation {
        /// The file or option that supplied the input.
        input: String,
        error: String,
    },
    /// An argument is not an address of record.
    #[error("invalid user \"{found}\": {error}; expected user@domain")]
    User { found: String, error: holdline_model::InvalidAor },
    /// A setting lacks the `=`.
    #[error("invalid setting \"{0}\": expected KEY=VALUE, such as address=192.0.2.30:5060")]
    Key(String),
    /// The configuration version is not in the history.
    #[error("configuration version {0} not found; see: holdline config history")]
    UnknownConfigVersion(u64),
    /// No traced call has this number or Call-ID.
    #[error(
        "no trace found for {wanted:?} ({kept}); use the complete number, or search with: holdline cdr list"
    )]
    NoTrace {
        /// The search term.
        wanted: String,
        /// The age of the oldest trace, and the nodes that did not respond.
        kept: String,
    },
    /// No traced call that failed has this number or Call-ID.
    #[error("no failed call found for {wanted:?} ({kept}); omit --failed to search all calls")]
    NoFailedTrace { wanted: String, kept: String },
    /// A rollback was requested before version 2 exists.
    #[error("there is no earlier version to roll back to")]
    NoEarlierVersion,
    /// A node configuration file was given in place of a cluster configuration.
    #[error(
        "this is a node file, not a cluster configuration: see `holdline config example --cluster`"
    )]
    NodeFile,
    /// The editor exited with an error.
    #[error("the editor ({0}) exited with an error; nothing was changed")]
    Editor(String),
    /// A CA operation failed.
    #[error("{0}")]
    Certs(#[from] holdline_trust::authority::AuthorityError),
    /// The credentials or the context are unusable.
    #[error("{0}")]
    Credentials(#[from] credentials::CredentialsError),
    /// A copy of the audit log failed verification.
    #[error("{copy}: {error}; compare it with another node's audit log or with an earlier export")]
    Audit {
        /// The node's URL or the file's path.
        copy: String,
        error: command::access::ChainError,
    },
    /// Sending to the syslog server failed.
    #[error(
        "cannot send to the syslog server: {error}; fix the problem, then resume with --after {after}"
    )]
    Syslog {
        /// Sequence number of the last entry sent.
        after: u64,
        error: std::io::Error,
    },
    /// A password is too short.
    #[error(
        "the password of {aor} is too short ({length} characters); use at least {min}, or use --generate"
    )]
    Password { aor: String, length: usize, min: usize },
    /// A file could not be read.
    #[error("cannot read {}: {error}", .path.display())]
    File { path: std::path::PathBuf, error: std::io::Error },
    /// A key file or a support bundle could not be read or written.
    #[error("{}: {error}", .path.display())]
    KeyFile { path: std::path::PathBuf, error: std::io::Error },
    /// A line of a user import is malformed.
    #[error(
        "{}, line {line}: expected user@domain,password or user@domain,password,tenant; no users were imported", .path.display()
    )]
    Line {
        path: std::path::PathBuf,
        /// Line number, starting at 1.
        line: usize,
    },
    /// No active alarm has this ID.
    #[error("alarm {0} is not active; see: holdline alarm list")]
    NoAlarm(u64),
    /// `monitor` was run without a terminal.
    #[error("monitor needs a terminal; in a script, use: holdline stats --watch")]
    NoTerminal,
    /// `--watch` was used with a command that is not read-only.
    #[error("--watch works only with read-only commands: {}", repeat::READ_ONLY.join(", "))]
    NotWatchable,
    /// `--wait` timed out.
    #[error("timed out after {seconds} s: {missing}; nothing was cancelled, see: holdline status")]
    WaitTimeout {
        seconds: u64,
        /// The condition that was still unmet.
        missing: String,
    },
    /// The user declined the confirmation.
    #[error("cancelled; nothing was changed")]
    Declined,
    /// A destructive action needs confirmation, and there is no terminal to ask on.
    #[error(
        "{0} There is no terminal to confirm this on, so nothing was changed; to confirm, add --yes"
    )]
    Unconfirmed(String),
    /// The output could not be written.
    #[error("cannot write the output: {0}")]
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
            Self::WaitTimeout { .. } => WAIT_TIMEOUT,
            Self::Client(ClientError::Unreachable { .. }) => UNREACHABLE,
            Self::Client(error) if error.is_not_found() => NOT_FOUND,
            Self::Client(ClientError::Rejected(problem))
                if problem.kind.ends_with(":invalid-config") =>
            {
                USAGE
            }
            Self::UnknownConfigVersion(_)
            | Self::NoAlarm(_)
            | Self::NoTrace { .. }
            | Self::NoFailedTrace { .. } => NOT_FOUND,
            Self::Client(error) if error.is_of_missed_records() => CDRS_MISSING,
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
            | Self::Unconfirmed(_)
            | Self::NoEarlierVersion
            | Self::Output(_) => FAILED,
        }
    }
}

const FAILED: u8 = 1;
const USAGE: u8 = 2;
const UNREACHABLE: u8 = 3;
const NOT_FOUND: u8 = 4;
const UNHEALTHY: u8 = 5;
const CDRS_MISSING: u8 = 6;
const WAIT_TIMEOUT: u8 = 7;

/// The exit codes, as listed in `--help` and in the reference.
const EXIT_CODES: [(u8, &str); 8] = [
    (0, "Success. For `status`, the cluster is green or yellow"),
    (FAILED, "The command failed; see standard error"),
    (USAGE, "The command line or an input file is invalid"),
    (UNREACHABLE, "No node is reachable"),
    (NOT_FOUND, "The requested resource does not exist"),
    (UNHEALTHY, "`status` is red, or `doctor`, `selftest` or `stats compare` found a problem"),
    (CDRS_MISSING, "CDRs after the cursor were purged or lost"),
    (WAIT_TIMEOUT, "`--wait` timed out"),
];
