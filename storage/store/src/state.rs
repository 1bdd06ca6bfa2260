//! The state store of one group: its tables, together with the snapshots that replace them.

use std::sync::Arc;

use holdline_model::{GroupId, mutant};

use crate::engine::{Engine, Table};
use crate::log::installing_key;
use crate::snapshot::{SnapshotError, SnapshotFile, SnapshotStore, UnpublishedSnapshot, install};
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
    /// in `snapshots`, and loads all calls. From now on, the state reaches `engine` only at
    /// checkpoints, and dropping the store loses the commits since the last one. Blocks on disk I/O.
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

    /// Like [`StateStore::open`], but does not touch the snapshot directory. Returns `None` if an
    /// installation was interrupted, which leaves the state invalid.
    ///
    /// # Errors
    /// An engine or decoding error.
    pub fn open_checkpoint(
        engine: Arc<dyn Engine>,
        group: GroupId,
    ) -> Result<Option<Self>, StateError> {
        if engine.get(Table::Vote, &installing_key(group))?.is_some() {
            return Ok(None);
        }
        Ok(Some(Self { shared: Arc::new(StateShared::load(engine, group)?) }))
    }

    /// Makes every write reach the engine at once, as a checkpoint that is not flushed. This is for
    /// tests that inspect the engine.
    #[must_use]
    pub fn unbuffered(self) -> Self {
        self.shared.checkpoints.disable_buffering();
        self
    }

    /// Makes a checkpoint due after this many commands, if that is earlier than by default. It then
    /// shortens the interval, in commands and in bytes, to `percent` (1 to 100).
    pub fn set_checkpoint_interval(&self, commands: u64, percent: u8) {
        self.shared.checkpoints.set_interval(commands, percent);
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
        Ok(self.shared.engine().get(Table::Meta, &membership_key(self.shared.group))?)
    }

    /// Returns whether the changes since the last checkpoint call for a [`StateStore::flush`].
    #[must_use]
    pub fn is_checkpoint_due(&self) -> bool {
        self.shared.checkpoints.is_due()
    }

    /// Returns whether the next commit will wait for a checkpoint.
    #[must_use]
    pub fn is_checkpoint_overdue(&self) -> bool {
        self.shared.checkpoints.is_overdue()
    }

    /// Writes a checkpoint without making it durable. Blocks on disk I/O.
    pub fn write_out(&self) -> Result<(), StateError> {
        self.shared.checkpoints.write_out()
    }

    /// Writes a checkpoint and makes it durable. Blocks on disk I/O, and excludes commits only for
    /// a moment, so it must not run at a low priority. Afterwards the log may be purged up to the
    /// entry that was applied before the call ([`crate::LogStore::note_state_flushed`]).
    ///
    /// # Errors
    /// After any error, all commits and checkpoints fail.
    pub fn flush(&self) -> Result<(), StateError> {
        self.shared.checkpoints.flush()
    }

    /// Writes a checkpoint, and builds and publishes a snapshot of it.
    ///
    /// # Errors
    /// As for [`StateStore::write_snapshot`] and [`StateStore::publish_snapshot`].
    pub fn build_snapshot(&self, snapshots: &SnapshotStore) -> Result<SnapshotFile, SnapshotError> {
        self.write_out().map_err(|cause| SnapshotError::Unwritten { cause: Box::new(cause) })?;
        self.publish_snapshot(self.write_snapshot(snapshots)?)
    }

    /// Writes a snapshot of the last checkpoint. Blocks on disk I/O, but never makes apply wait.
    ///
    /// # Errors
    /// [`SnapshotError::NoState`] before the first checkpoint, or a disk error.
    pub fn write_snapshot(
        &self,
        snapshots: &SnapshotStore,
    ) -> Result<UnpublishedSnapshot, SnapshotError> {
        snapshots.write(self.shared.engine(), self.shared.group)
    }

    /// Flushes the state, and then makes `snapshot` the newest one and removes older ones. Like
    /// [`StateStore::flush`], it must not run at a low priority.
    ///
    /// # Errors
    /// [`SnapshotError::Superseded`] if a snapshot was installed concurrently (use that one
    /// instead), or a disk error.
    pub fn publish_snapshot(
        &self,
        snapshot: UnpublishedSnapshot,
    ) -> Result<SnapshotFile, SnapshotError> {
        // An earlier flush would not do: any checkpoint may be written until the snapshot has its view.
        if !mutant::is("snapshot-before-flush") {
            self.flush().map_err(|cause| SnapshotError::Unwritten { cause: Box::new(cause) })?;
        }
        snapshot.publish()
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
        let engine = self.shared.engine();
        self.shared
            .replace(|| install::install(engine, self.shared.group, snapshots, file))
            .map_err(|cause| SnapshotError::Reload { cause: Box::new(cause) })?
    }
}
