//! The state store of one group: its tables, together with the snapshots that replace them.

use std::sync::Arc;

use holdline_model::GroupId;

use crate::engine::{Engine, Table};
use crate::snapshot::{SnapshotError, SnapshotFile, SnapshotStore, install};
use crate::tables::{StateBatch, StateError, StateReader, StateShared, membership_key};

/// The replicated state of one group.
///
/// Invariant: only the apply task commits batches and installs snapshots. Any task may use a reader
/// at any time.
#[derive(Debug)]
pub struct StateStore {
    shared: Arc<StateShared>,
}

impl StateStore {
    /// Opens a group's state. First completes any interrupted snapshot installation from its file
    /// in `snapshots`. Blocks on disk I/O.
    ///
    /// # Errors
    /// [`StateError::HalfInstalled`] if that installation cannot be completed, or an engine or
    /// decoding error.
    pub fn open(
        engine: Arc<dyn Engine>,
        group: GroupId,
        snapshots: &SnapshotStore,
    ) -> Result<Self, StateError> {
        install::resume(engine.as_ref(), group, snapshots)?;
        Ok(Self { shared: Arc::new(StateShared::load(engine, group)?) })
    }

    /// Disables write buffering, for tests that inspect the engine. Call this before the first
    /// commit.
    #[must_use]
    pub fn unbuffered(self) -> Self {
        self.shared.disable_buffering();
        self
    }

    #[must_use]
    pub fn group(&self) -> GroupId {
        self.shared.group
    }

    /// Returns a reader, which is cheap to create and to clone.
    #[must_use]
    pub fn reader(&self) -> StateReader {
        StateReader::new(Arc::clone(&self.shared))
    }

    /// Returns an empty batch on top of the current state.
    #[must_use]
    pub fn batch(&self) -> StateBatch {
        StateBatch::new(Arc::clone(&self.shared))
    }

    /// Returns the applied marker of the last commit, or `None` before the first.
    #[must_use]
    pub fn applied(&self) -> Option<Vec<u8>> {
        self.shared.applied().clone()
    }

    /// Returns the last written membership, if any.
    pub fn membership(&self) -> Result<Option<Vec<u8>>, StateError> {
        Ok(self.shared.raw_engine().get(Table::Meta, &membership_key(self.shared.group))?)
    }

    /// Writes the buffered commits to the engine, which takes about a millisecond. Call this before
    /// reading on a low-priority thread, so that apply does not have to wait for that thread to
    /// write them.
    pub fn write_out(&self) -> Result<(), StateError> {
        self.shared.engine().map(drop)
    }

    /// Makes all commits durable. Blocks on disk I/O. Afterwards the log may be purged up to the
    /// entry that was applied before the call ([`crate::LogStore::note_state_flushed`]).
    pub fn flush(&self) -> Result<(), StateError> {
        Ok(self.shared.engine()?.flush_state()?)
    }

    /// Builds a snapshot of the current state and removes older ones. It reads from a view, so
    /// apply continues. Blocks on disk I/O.
    ///
    /// # Errors
    /// [`SnapshotError::Superseded`] if a snapshot was installed concurrently (use that one
    /// instead), [`SnapshotError::NoState`] before the first commit, or a disk error.
    pub fn build_snapshot(&self, snapshots: &SnapshotStore) -> Result<SnapshotFile, SnapshotError> {
        snapshots.build(self.shared.engine().map_err(unwritten)?, self.shared.group)
    }

    /// Durably replaces the state with a snapshot. After a crash, [`StateStore::open`] completes
    /// the installation. Readers may see a mix of both states until this returns. Blocks on disk
    /// I/O.
    ///
    /// # Errors
    /// [`SnapshotError::OtherGroup`] and a failed initial verification ([`SnapshotError::Corrupt`])
    /// leave the state unchanged. All other errors are fatal, because the state may be partly
    /// replaced until it is reopened.
    pub fn install_snapshot(
        &self,
        snapshots: &SnapshotStore,
        file: &SnapshotFile,
    ) -> Result<(), SnapshotError> {
        // Write out the buffer first, because the old state remains if the snapshot is rejected.
        // Apply is not running, so the buffer stays empty.
        let engine = self.shared.engine().map_err(unwritten)?;
        self.shared
            .replace(|| install::install(engine, self.shared.group, snapshots, file))
            .map_err(|cause| SnapshotError::Reload { cause: Box::new(cause) })?
    }
}

fn unwritten(cause: StateError) -> SnapshotError {
    SnapshotError::Unwritten { cause: Box::new(cause) }
}
