//! Errors of the replicated state.

use std::path::PathBuf;

use holdline_codec::CodecError;
use holdline_model::CdrId;

use crate::engine::{EngineError, Table};
use crate::tables::CdrRange;

/// The reason why a page of CDRs cannot be returned without skipping some.
#[derive(Debug, thiserror::Error)]
pub enum CdrReadError {
    #[error("this node is still fetching CDRs {0} from its peers: retry later or use another node")]
    Missing(CdrRange),
    /// The range is missing, and a restore has left it to be loaded.
    #[error("CDRs {0} are from before the restore, and have not been loaded from a backup yet")]
    Awaited(CdrRange),
    #[error("CDRs after {after} were purged, up to {last}")]
    Purged {
        /// The query's cursor.
        after: CdrId,
        /// The last purged CDR.
        last: CdrId,
    },
    /// The state cannot be read, which is fatal to the node.
    #[error(transparent)]
    State(#[from] StateError),
}

/// An error in the state tables. All variants are fatal to the node.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error("cannot decode the record with key {key:02x?} in table {table:?}")]
    Corrupt {
        table: Table,
        key: Vec<u8>,
        #[source]
        cause: CodecError,
    },
    #[error("malformed key {key:02x?} in table {table:?}")]
    MalformedKey { table: Table, key: Vec<u8> },
    #[error("cannot encode a record for table {table:?}")]
    Encode {
        table: Table,
        #[source]
        cause: CodecError,
    },
    /// An earlier write failed, so no further commits are accepted.
    #[error("an earlier write to the replicated state failed: see the preceding log messages")]
    Abandoned,
    /// The stored limits were accepted by another version but fail this version's validation.
    #[error("the stored limits are invalid")]
    Limits {
        #[source]
        cause: Box<holdline_model::limit::LimitConfigError>,
    },
    #[error(
        "cannot complete the interrupted installation of snapshot {}: remove the data \
         directory so that the node fetches its state from the cluster",
        path.display()
    )]
    HalfInstalled {
        path: PathBuf,
        #[source]
        cause: Box<dyn std::error::Error + Send + Sync>,
    },
}
