//! Backup errors.

use std::io;

use holdline_codec::CodecError;
use holdline_model::CdrId;

use crate::encryption::KeyId;
use crate::engine::EngineError;
use crate::tables::{CdrRange, StateError, UnrelatedCluster};

/// An error while writing, reading or restoring a backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("cannot read or write the backup: {0}")]
    Io(#[from] io::Error),
    #[error("the file is not a Holdline backup")]
    NotABackup,
    #[error(
        "the backup has format {found}, but this version reads formats up to {known}: \
         use the version of the cluster that created it"
    )]
    OtherFormat {
        /// The format of the backup.
        found: u32,
        /// The newest format that this binary supports.
        known: u32,
    },
    #[error("the backup is truncated at byte {at}: it is incomplete or still being written")]
    Truncated { at: u64 },
    #[error("the backup is corrupt at byte {at}: {what}")]
    Corrupt {
        /// The byte offset of the corrupt frame.
        at: u64,
        what: &'static str,
    },
    #[error("the backup is encrypted with key {id}: provide that key")]
    KeyNeeded { id: KeyId },
    #[error("the backup is encrypted with key {needed}, but key {given} was provided")]
    WrongKey { needed: KeyId, given: KeyId },
    #[error("there is nothing to back up: the cluster has not been formed yet")]
    NoState,
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error("this node is still fetching CDRs {0} from its peers: retry later or use another node")]
    MissingCdrs(CdrRange),
    #[error(
        "some of the CDRs {0} were purged or replaced before the backup reached them: save it again"
    )]
    Overtaken(CdrRange),
    /// The backup that an incremental one was to continue belongs to another cluster.
    #[error(transparent)]
    Unrelated(#[from] UnrelatedCluster),
    /// The backup that an incremental one was to continue has CDRs that this node never had.
    #[error(
        "the earlier backup has CDRs up to {earlier}, but those of this node end at {end}: it is \
         behind, or its data was reverted to an older state"
    )]
    BehindEarlierBackup { earlier: CdrId, end: CdrId },
    #[error("cannot read or write the replicated state")]
    State {
        #[source]
        cause: Box<StateError>,
    },
    #[error(transparent)]
    Codec(#[from] CodecError),
}

impl From<StateError> for BackupError {
    fn from(cause: StateError) -> Self {
        Self::State { cause: Box::new(cause) }
    }
}
