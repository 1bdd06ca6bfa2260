//! Why a command failed, and the exit code for it.

use holdline_api::{ClientError, InvalidAor};

use crate::credentials::CredentialsError;

/// A failed command.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CliError {
    #[error("{}", describe(.0))]
    Client(#[from] ClientError),
    #[error("nodes of several clusters are running on this host ({}); select one with --url", .nodes.join(", "))]
    SeveralClusters {
        /// The cluster name and URL of each node.
        nodes: Vec<String>,
    },
    /// An error that one command defines, or one of the node's own code that `local` has called.
    #[error("{error}")]
    Command { exit_code: u8, error: Box<dyn std::error::Error + Send + Sync> },
    #[error("{file}: {error}; nothing was changed (see docs/how-to/set-limits.md)")]
    Limits { file: String, error: String },
    /// The input of a simulation is unreadable or invalid.
    #[error("{input}: {error} (see docs/how-to/set-limits.md)")]
    Simulation {
        /// The file or option that supplied the input.
        input: String,
        error: String,
    },
    #[error("invalid user \"{found}\": {error}; expected user@domain")]
    User { found: String, error: InvalidAor },
    #[error("invalid setting \"{0}\": expected KEY=VALUE, such as address=192.0.2.30:5060")]
    Key(String),
    #[error("configuration version {0} not found; see: holdline config history")]
    UnknownConfigVersion(u64),
    #[error("PoP \"{0}\" not found; see: holdline pop list")]
    UnknownPop(String),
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
    #[error("there is no earlier version to roll back to")]
    NoEarlierVersion,
    #[error(
        "this is a node file, not a cluster configuration: see `holdline config example --cluster`"
    )]
    NodeFile,
    #[error("the editor ({0}) exited with an error; nothing was changed")]
    Editor(String),
    #[error("{0}")]
    Credentials(#[from] CredentialsError),
    #[error(
        "cannot send to the syslog server: {error}; fix the problem, then resume with --after {after}"
    )]
    Syslog {
        /// Sequence number of the last entry sent.
        after: u64,
        error: std::io::Error,
    },
    #[error(
        "the password of {aor} is too short ({length} characters); use at least {min}, or use --generate"
    )]
    Password { aor: String, length: usize, min: usize },
    #[error("cannot read {}: {error}", .path.display())]
    File { path: std::path::PathBuf, error: std::io::Error },
    /// A key file or a support bundle could not be read or written.
    #[error("{}: {error}", .path.display())]
    KeyFile { path: std::path::PathBuf, error: std::io::Error },
    #[error("--if-version, --confirm and --comment apply to one tenant; remove them one at a time")]
    SeveralTenants,
    #[error("alarm {0} is not active; see: holdline alarm list")]
    NoAlarm(u64),
    #[error("monitor needs a terminal; in a script, use: holdline stats --watch")]
    NoTerminal,
    #[error("--watch works only with read-only commands: {}", READ_ONLY.join(", "))]
    NotWatchable,
    #[error("timed out after {seconds} s: {missing}; nothing was cancelled, see: holdline status")]
    WaitTimeout {
        seconds: u64,
        /// The condition that was still unmet.
        missing: String,
    },
    #[error("cancelled; nothing was changed")]
    Declined,
    #[error(
        "{0} There is no terminal to confirm this on, so nothing was changed; to confirm, add --yes"
    )]
    Unconfirmed(String),
    #[error("cannot write the output: {0}")]
    Output(#[from] std::io::Error),
}

impl CliError {
    /// Wraps a command's own error, with the exit code [`FAILED`].
    pub(crate) fn failed(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self::Command { exit_code: FAILED, error: error.into() }
    }

    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::Command { exit_code, .. } => *exit_code,
            Self::Limits { .. }
            | Self::Simulation { .. }
            | Self::Credentials(_)
            | Self::User { .. }
            | Self::Key(_)
            | Self::NodeFile
            | Self::SeveralTenants
            | Self::Password { .. }
            | Self::NotWatchable
            | Self::NoTerminal => USAGE,
            Self::WaitTimeout { .. } => WAIT_TIMEOUT,
            Self::Client(ClientError::Unreachable { .. }) => UNREACHABLE,
            Self::Client(error) if error.is_not_found() => NOT_FOUND,
            Self::Client(ClientError::Rejected(problem))
                if problem.kind.ends_with(":invalid-config") =>
            {
                USAGE
            }
            Self::UnknownConfigVersion(_)
            | Self::UnknownPop(_)
            | Self::NoAlarm(_)
            | Self::NoTrace { .. }
            | Self::NoFailedTrace { .. } => NOT_FOUND,
            Self::Client(ClientError::Rejected(problem)) if problem.is_of_missed_records() => {
                CDRS_MISSING
            }
            Self::Client(_)
            | Self::SeveralClusters { .. }
            | Self::Syslog { .. }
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

/// Adds advice that names the CLI's options to an API error.
fn describe(error: &ClientError) -> String {
    match error {
        ClientError::Unreachable { tried } => format!("{error}; {}", advice(tried)),
        _ => error.to_string().replace("consistency=stale", "--stale"),
    }
}

fn advice(tried: &[String]) -> &'static str {
    if tried.iter().any(|error| error.contains("not valid for name")) {
        "connect by a name that is in the certificate, or add this name to the node's admin.tls_names"
    } else if tried.iter().any(|error| error.contains("invalid peer certificate")) {
        "pass the CA certificate with --ca-file: it is admin-ca.pem in a node's data \
         directory, and changes when the cluster key is rotated"
    } else {
        "check that the cluster is running and that the addresses are correct (--url or HOLDLINE_URL)"
    }
}

pub(crate) const FAILED: u8 = 1;
pub(crate) const USAGE: u8 = 2;
pub(crate) const UNREACHABLE: u8 = 3;
pub(crate) const NOT_FOUND: u8 = 4;
pub(crate) const UNHEALTHY: u8 = 5;
pub(crate) const CDRS_MISSING: u8 = 6;
pub(crate) const WAIT_TIMEOUT: u8 = 7;

/// The exit codes, as listed in `--help` and in the reference.
pub(crate) const EXIT_CODES: [(u8, &str); 8] = [
    (0, "Success. For `status`, the cluster is green or yellow"),
    (FAILED, "The command failed; see standard error"),
    (USAGE, "The command line or an input file is invalid"),
    (UNREACHABLE, "No node is reachable"),
    (NOT_FOUND, "The requested resource does not exist"),
    (
        UNHEALTHY,
        "`status` is red, or `doctor`, `selftest`, `stats compare` or a rollout found a problem",
    ),
    (CDRS_MISSING, "CDRs were purged, lost or not loaded, or a summary is incomplete"),
    (WAIT_TIMEOUT, "`--wait` timed out"),
];

/// The last words of the commands that `--watch` may repeat.
pub(crate) const READ_ONLY: &[&str] = &[
    "status",
    "doctor",
    "top",
    "protection",
    "list",
    "show",
    "history",
    "test",
    "stats",
    "compare",
];
