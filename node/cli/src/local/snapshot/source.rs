//! What `holdline snapshot load-cdrs` reads: a backup file, or a store as if it were one.
//!
//! Invariant: no file of a store is created or changed.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;
use std::thread;

use holdline_config::{Config, Environment};
use holdline_model::{ClockReading, UtcOffset};
use holdline_storage::backup::{BackupMetadata, CdrSelection, FrameReader, OnGap};
use holdline_storage::encryption::EncryptionKey;
use holdline_storage::{ClockFile, StateReader};

use super::{BackupCommandError, KeyArgs, invalid, offline, required_key};
use crate::error::CliError;

pub(super) enum CdrSource {
    /// A backup file with this key.
    Backup(EncryptionKey),
    /// A quarantined store or a data directory, with its log applied in memory.
    Store(StateReader, Box<BackupMetadata>),
}

impl CdrSource {
    /// Prepares to read `path`. `config` is the node file that has the keys of a store.
    pub(super) fn new(path: &Path, config: Option<&Path>, key: &KeyArgs) -> Result<Self, CliError> {
        let found = path.metadata();
        if !found
            .map_err(|cause| BackupCommandError::File { path: path.to_owned(), cause })?
            .is_dir()
        {
            return Ok(Self::Backup(required_key(key)?));
        }
        if !path.join("db").is_dir() {
            let cause = format!(
                "{} is a directory without a store: name the backup files in it",
                path.display()
            );
            return Err(BackupCommandError::Unsuitable(cause).into());
        }
        let mut config = Config::load_from(config, &Environment::of_process(), None)?;
        // A quarantined store has no clock of its own. The date only labels it in messages.
        let saved = ClockFile::new(&config.node.data_dir).read().ok().flatten();
        let offset = saved.map_or_else(UtcOffset::default, |saved| saved.reading.offset);
        config.node.data_dir = path.to_owned();
        let replayed = offline::replay(&config, None)?;
        let at = ClockReading { now: replayed.now, offset };
        let metadata = offline::metadata(config.cluster.name, config.node.id, at, &replayed);
        Ok(Self::Store(replayed.state, Box::new(metadata)))
    }

    /// Starts to read the source at `path` from its beginning.
    pub(super) fn read(&self, path: &Path) -> Result<FrameReader<Box<dyn Read + Send>>, CliError> {
        let (input, key): (Box<dyn Read + Send>, _) = match self {
            Self::Backup(key) => {
                let file = File::open(path)
                    .map_err(|cause| BackupCommandError::File { path: path.to_owned(), cause })?;
                (Box::new(BufReader::with_capacity(1 << 20, file)), Some(key))
            }
            Self::Store(state, metadata) => {
                let (state, metadata) = (state.clone(), BackupMetadata::clone(metadata));
                let (plaintext, mut sink) = io::pipe()?;
                // The reader sees a failure as a truncated backup, and keeps what came before it. The
                // thread ends when the reader is dropped.
                thread::spawn(move || {
                    state.back_up(metadata, CdrSelection::All, OnGap::Omit, &mut sink)
                });
                (Box::new(plaintext), None)
            }
        };
        let mut reader = FrameReader::begin(input).map_err(|cause| invalid(path, cause))?;
        reader.unlock(key).map_err(|cause| invalid(path, cause))?;
        Ok(reader)
    }
}
