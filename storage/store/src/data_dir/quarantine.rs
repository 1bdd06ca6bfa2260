//! Records corruption in a data directory and quarantines the affected store.
//!
//! A corrupt store is never repaired in place, because the node's Raft promises (its vote and its
//! acknowledged entries) cannot be reconstructed from the remains. The store is moved to
//! `quarantine/`, and the node rejoins as one that has lost its data.
//!
//! Invariant: the `CORRUPT` marker stays in the data directory until everything else has been
//! moved, and an interrupted move is completed before the store is opened.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use crate::data_dir::open::io;
use crate::data_dir::{DataDir, DataDirError};

/// The marker file, which describes the corruption.
const MARKER: &str = "CORRUPT";
/// The directory to which a corrupt store is moved.
const QUARANTINE: &str = "quarantine";
/// Where the first quarantined store is kept once there is another.
const OLDEST: &str = "quarantine.oldest";
/// The files and directories that make up the store. The identity file is not one of them.
const STORE: [&str; 4] = ["db", "snapshots", "HASH_KEY", "SYNCED"];

/// Durably records that the store in `dir` is corrupt, unless a marker already exists. Call this
/// before reporting the corruption anywhere else. Blocks on disk I/O.
///
/// # Errors
/// Fails if the marker cannot be written.
pub fn mark_corrupt(dir: &Path, what: &str) -> io::Result<()> {
    let made = File::create_new(dir.join(MARKER));
    match made {
        Ok(mut file) => {
            writeln!(file, "{what}")?;
            file.sync_all()?;
            File::open(dir)?.sync_all()
        }
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(error),
    }
}

impl DataDir {
    /// Returns the recorded description if the store is corrupt and has not been quarantined yet.
    ///
    /// # Errors
    /// Fails if the marker cannot be read.
    pub fn corruption(&self) -> Result<Option<String>, DataDirError> {
        let path = self.path().join(MARKER);
        match fs::read_to_string(&path) {
            Ok(text) => Ok(Some(text.trim_end().to_owned())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(cause) => Err(io(&path, cause)),
        }
    }

    /// Moves the store and its corruption marker to the quarantine directory, and returns that
    /// directory. The store must be closed. Blocks on disk I/O.
    ///
    /// Of the earlier quarantined stores, the oldest is kept. It may hold the only copy of CDRs,
    /// whereas later ones were rebuilt from the other nodes.
    ///
    /// # Errors
    /// Fails if a file cannot be moved. Calling this again resumes the move.
    pub fn quarantine(&self) -> Result<PathBuf, DataDirError> {
        let target = self.path().join(QUARANTINE);
        let failed = |path: &Path| {
            let path = path.to_owned();
            move |cause| io(&path, cause)
        };
        // The marker is moved last, so its presence means that this is a complete, earlier
        // quarantine.
        if target.join(MARKER).exists() {
            let oldest = self.path().join(OLDEST);
            let cleared = if oldest.exists() {
                fs::remove_dir_all(&target)
            } else {
                fs::rename(&target, oldest)
            };
            cleared.map_err(failed(&target))?;
        }
        fs::create_dir_all(&target).map_err(failed(&target))?;
        let move_entry = |name: &str| {
            let from = self.path().join(name);
            match fs::rename(&from, target.join(name)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                moved => moved.map_err(failed(&from)),
            }
        };
        STORE.into_iter().try_for_each(move_entry)?;
        sync(&target)?;
        move_entry(MARKER)?;
        sync(&target)?;
        sync(self.path())?;
        Ok(target)
    }

    /// Returns true if the data directory contains a quarantined store.
    #[must_use]
    pub fn has_quarantined_store(&self) -> bool {
        self.path().join(QUARANTINE).exists()
    }
}

fn sync(dir: &Path) -> Result<(), DataDirError> {
    File::open(dir).and_then(|file| file.sync_all()).map_err(|cause| io(dir, cause))
}

#[cfg(test)]
mod tests {
    use holdline_model::NodeId;

    use super::*;
    use crate::data_dir::DataDirIdentity;

    fn opened(path: &Path) -> DataDir {
        DataDir::open(path, &DataDirIdentity { cluster: "test".to_owned(), node: NodeId(1) })
            .unwrap()
    }

    #[test]
    fn a_corrupt_store_is_quarantined_with_its_marker_and_the_identity_remains() {
        let dir = tempfile::TempDir::new().unwrap();
        let data = opened(dir.path());
        assert_eq!(data.corruption().unwrap(), None);
        assert!(!data.has_quarantined_store());
        fs::create_dir(dir.path().join("db")).unwrap();
        fs::write(dir.path().join("db/000012.sst"), "first").unwrap();
        mark_corrupt(dir.path(), "000012.sst is corrupt").unwrap();
        mark_corrupt(dir.path(), "a later error").unwrap();
        assert_eq!(data.corruption().unwrap().as_deref(), Some("000012.sst is corrupt"));
        let target = data.quarantine().unwrap();
        assert_eq!(fs::read_to_string(target.join("db/000012.sst")).unwrap(), "first");
        assert_eq!(fs::read_to_string(target.join(MARKER)).unwrap(), "000012.sst is corrupt\n");
        assert!(data.has_quarantined_store() && !dir.path().join("db").exists());
        assert_eq!(data.corruption().unwrap(), None);
        drop(data);
        opened(dir.path());
    }

    #[test]
    fn an_interrupted_quarantine_resumes_and_later_ones_keep_it() {
        let dir = tempfile::TempDir::new().unwrap();
        let data = opened(dir.path());
        mark_corrupt(dir.path(), "one").unwrap();
        // Simulate an interruption after the database was moved but before the snapshots were.
        fs::create_dir_all(dir.path().join("quarantine/db")).unwrap();
        fs::create_dir(dir.path().join("snapshots")).unwrap();
        let target = data.quarantine().unwrap();
        assert!(target.join("db").exists() && target.join("snapshots").exists());
        for later in ["two\n", "three\n"] {
            mark_corrupt(dir.path(), later.trim()).unwrap();
            fs::create_dir(dir.path().join("db")).unwrap();
            data.quarantine().unwrap();
            assert!(target.join("db").exists() && !target.join("snapshots").exists());
            assert_eq!(fs::read_to_string(target.join(MARKER)).unwrap(), later);
            let oldest = dir.path().join("quarantine.oldest").join(MARKER);
            assert_eq!(fs::read_to_string(oldest).unwrap(), "one\n");
        }
    }
}
