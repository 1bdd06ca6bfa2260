//! Why the state could not be read or written.

use std::path::PathBuf;

use holdline_codec::CodecError;
use holdline_model::CdrId;

use crate::engine::{EngineError, Table};
use crate::tables::CdrRange;

/// Why call detail records are not read: an answer would have a hole.
#[derive(Debug, thiserror::Error)]
pub enum CdrReadError {
    /// This node lacks some of them.
    #[error("this node still lacks call detail records {0}: it fetches them from the others")]
    Lacking(CdrRange),
    /// Records after the one that was named are purged.
    #[error("call detail records after {after} were purged, up to {last}")]
    Purged {
        /// The last one that whoever asks has.
        after: CdrId,
        /// The last one that was purged.
        last: CdrId,
    },
    /// The state cannot be read: fatal to the node.
    #[error(transparent)]
    State(#[from] StateError),
}

/// A failure of the state's tables. Each is fatal to the node.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// The engine failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// A stored record cannot be read.
    #[error("table {table:?} holds a record that cannot be read, under key {key:02x?}")]
    Corrupt {
        /// The table.
        table: Table,
        /// The record's key.
        key: Vec<u8>,
        /// What is wrong with it.
        #[source]
        cause: CodecError,
    },
    /// A key has another length than the table's keys have.
    #[error("table {table:?} holds a key of another form: {key:02x?}")]
    ForeignKey {
        /// The table.
        table: Table,
        /// The key.
        key: Vec<u8>,
    },
    /// A record cannot be written.
    #[error("a record for table {table:?} cannot be encoded")]
    Encode {
        /// The table.
        table: Table,
        /// Why.
        #[source]
        cause: CodecError,
    },
    /// An earlier write has failed, so that nothing may be committed any more.
    #[error("an earlier write of the state has failed: look for it in the log before this")]
    Abandoned,
    /// The stored limits are faulty: another version of the software has other rules.
    #[error("the stored limits are faulty")]
    Limits {
        /// What is wrong with them.
        #[source]
        cause: Box<holdline_model::limit::LimitConfigError>,
    },
    /// The installation of a snapshot was interrupted, and cannot be finished.
    #[error(
        "the installation of snapshot {} was interrupted and cannot be finished: \
         remove the data folder and let the node fetch its state from the others",
        path.display()
    )]
    HalfInstalled {
        /// The snapshot's file.
        path: PathBuf,
        /// Why it cannot be finished.
        #[source]
        cause: Box<crate::snapshot::SnapshotError>,
    },
}
