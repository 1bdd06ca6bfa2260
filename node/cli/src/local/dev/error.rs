//! Errors of `holdline dev`.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use crate::error::CliError;

/// A failure to run a development cluster.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DevError {
    /// An address cannot be bound.
    #[error(
        "cannot bind {address} ({service} of node {node}): {source}; another cluster may be \
         running, check with: ss -lnptu | grep {address}"
    )]
    Address {
        address: SocketAddr,
        /// The service and transport that use the address.
        service: &'static str,
        node: u8,
        source: std::io::Error,
    },
    /// A file or directory cannot be created.
    #[error("{path}: {source}; choose another directory with --dir", path = .path.display())]
    File { path: PathBuf, source: std::io::Error },
    /// A node's process cannot be spawned.
    #[error("cannot start node {node}: {source}")]
    Start { node: u8, source: std::io::Error },
    /// A node exited during startup.
    #[error("node {node} exited ({status}); the last lines of {log} are:\n{tail}", log = .log.display())]
    Ended {
        node: u8,
        status: std::process::ExitStatus,
        log: PathBuf,
        /// The last lines of the log.
        tail: String,
    },
    /// A node did not become ready in time.
    #[error("node {node} is not ready after {seconds} s ({why}); see its log {log}", log = .log.display())]
    NotReady {
        node: u8,
        seconds: u64,
        /// The last readiness response or connection error.
        why: String,
        log: PathBuf,
    },
    /// The operating system's RNG failed.
    #[error("cannot get random bytes from the operating system: {0}")]
    Random(getrandom::Error),
    /// The async runtime or a signal handler cannot be set up.
    #[error("cannot initialize the process: {0}; check its resource limits (ulimit -a)")]
    Runtime(std::io::Error),
}

impl DevError {
    pub(super) fn file(path: &Path, source: std::io::Error) -> Self {
        Self::File { path: path.to_owned(), source }
    }
}

impl From<DevError> for CliError {
    fn from(error: DevError) -> Self {
        Self::failed(error)
    }
}
