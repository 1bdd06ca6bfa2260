//! Storage engine errors.

use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;

use crate::engine::{Durability, Table};

/// An engine error. It is cheap to clone, because one failed sync is reported to every waiter.
#[derive(Clone, Debug, thiserror::Error)]
pub enum EngineError {
    /// The disk is full. No part of the batch was written.
    #[error("the disk that holds {} is full: free some space and restart the node", path.display())]
    DiskFull {
        path: PathBuf,
        #[source]
        cause: EngineCause,
    },
    #[error("database {} is in use by another process: stop that process first", path.display())]
    InUse {
        path: PathBuf,
        #[source]
        cause: EngineCause,
    },
    /// Stored data failed an integrity check.
    #[error(
        "database {} is corrupt: if the other members have a quorum, rebuild this node; otherwise \
         keep its data, which may be the last copy, and save another node or restore a backup",
        path.display()
    )]
    Corrupt {
        path: PathBuf,
        #[source]
        cause: EngineCause,
    },
    /// Any other disk or database failure.
    #[error("I/O error in database {}: check the system log for disk errors", path.display())]
    Io {
        path: PathBuf,
        #[source]
        cause: EngineCause,
    },
    /// An earlier write failed, so the contents of the database are unknown.
    #[error("database {} rejects writes because of an earlier failure", path.display())]
    Failed { path: PathBuf },
    #[error("table {table:?} cannot be written with durability {durability:?}")]
    WrongTable { table: Table, durability: Durability },
}

/// The underlying cause of an [`EngineError`].
pub type EngineCause = Arc<dyn Error + Send + Sync>;
