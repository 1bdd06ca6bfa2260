//! Data directory errors.

use std::io;
use std::path::PathBuf;

use holdline_model::{Format, NodeId};

use crate::engine::EngineError;

/// The reason why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    #[error(
        "data directory {} belongs to cluster \"{found}\", not to cluster \"{expected}\": \
         correct the cluster name in the configuration, or use another directory",
        path.display()
    )]
    OtherCluster {
        path: PathBuf,
        /// The cluster name in the identity file.
        found: String,
        /// The cluster name in the configuration.
        expected: String,
    },
    #[error(
        "data directory {} belongs to node {found}, not to node {expected}: correct the node \
         ID in the configuration, or use another directory",
        path.display()
    )]
    OtherNode {
        path: PathBuf,
        /// The node ID in the identity file.
        found: NodeId,
        /// The node ID in the configuration.
        expected: NodeId,
    },
    #[error(
        "data directory {} has format {found}, but this version reads formats {} to {}: run \
         the version that wrote it. A finalized upgrade cannot be rolled back, even with an \
         empty directory (see docs/how-to/upgrade.md)",
        path.display(), Format::OLDEST, Format::newest()
    )]
    OtherFormat {
        path: PathBuf,
        /// The format in the identity file.
        found: u32,
    },
    #[error(
        "data directory {} is in use by another process{}: stop that process, or use another directory",
        path.display(),
        holder.map_or(String::new(), |pid| format!(" (pid {pid})"))
    )]
    InUse {
        path: PathBuf,
        /// The process ID in the lock file, if it could be read.
        holder: Option<u32>,
    },
    #[error(
        "data directory {} is not empty (it contains \"{found}\") and has no IDENTITY file: \
         use an empty directory, or restore the IDENTITY file",
        path.display()
    )]
    MissingIdentity {
        path: PathBuf,
        /// The name of one entry in the directory.
        found: String,
    },
    #[error(
        "{} is not empty (it contains \"{found}\"): a backup can only be restored into an \
         empty directory; nothing was changed. Stop the node and move the directory away",
        path.display()
    )]
    NotEmpty {
        path: PathBuf,
        /// The name of one entry in the directory.
        found: String,
    },
    #[error(
        "a restore into {} was interrupted: run `holdline snapshot restore` again, or empty the directory",
        path.display()
    )]
    HalfRestored { path: PathBuf },
    #[error(
        "{} is malformed at \"{line}\": restore the original file, or use an empty directory \
         so that the node fetches its state from the cluster",
        path.display()
    )]
    Malformed {
        path: PathBuf,
        /// The text that could not be parsed.
        line: String,
    },
    #[error(
        "invalid cluster name {name:?}: it must be 1 to 255 bytes long and contain no control characters"
    )]
    BadName { name: String },
    #[error("cannot use {}: check that it exists, is writable and has free space", path.display())]
    Io {
        path: PathBuf,
        #[source]
        cause: io::Error,
    },
    #[error(transparent)]
    Engine(#[from] EngineError),
}
