//! The snapshot directory: builds, receives, lists and removes snapshot files.

use std::fs::{self, File};
use std::io::BufWriter;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use holdline_codec as codec;
use holdline_model::{CallRecord, ClusterRecord, GroupId, Phase, mutant};
use parking_lot::{Mutex, MutexGuard};

use crate::data_dir::DiskUsage;
use crate::encryption::{FileReader, FileWriter, Keyring};
use crate::engine::{Engine, KeyRange, Read, ScanOrder, Table};
use crate::key::group_range;
use crate::snapshot::writer::SnapshotWriter;
use crate::snapshot::{SnapshotError, SnapshotFile, SnapshotHeader, SnapshotReceiver};
use crate::tables::{applied_key, cluster_key, membership_key, omitted_cdrs};

/// The maximum size of a snapshot, in bytes.
const MAX_RECEIVED_BYTES: u64 = 64 << 30;

/// Snapshots leave free space for the log: one sixteenth of the disk, but at most `HEADROOM_BYTES`.
const HEADROOM_DIVISOR: u64 = 16;
const HEADROOM_BYTES: u64 = 256 << 20;

/// The number of bytes written between free space checks.
const SPACE_CHECK_BYTES: u64 = 4 << 20;

/// The directory that contains the snapshots of a node's groups.
///
/// Open each directory once and clone the store to share it. Building, receiving and installing may
/// run concurrently.
///
/// Invariant: the file of an installation in progress is never removed.
///
/// Invariant: the newest snapshot is never older than one that was installed.
#[derive(Clone, Debug)]
pub struct SnapshotStore {
    dir: PathBuf,
    keys: Option<Arc<Keyring>>,
    registry: Arc<Mutex<SnapshotRegistry>>,
}

/// Coordinates concurrent users of the directory.
#[derive(Debug, Default)]
pub(super) struct SnapshotRegistry {
    /// The last sequence number assigned, across all groups.
    last_sequence: u64,
    /// The number of installations started.
    pub(super) installs: u64,
    /// True if a corrupt snapshot was skipped and none has been built since.
    corrupt: bool,
    /// If the last build ran out of space, a lower bound on the bytes that it needed.
    pub(super) needed: u64,
}

/// A complete snapshot under its temporary name, which is removed on drop.
#[derive(Debug)]
pub struct UnpublishedSnapshot {
    store: SnapshotStore,
    sequence: u64,
    /// [`SnapshotRegistry::installs`] before the state was read.
    installs: u64,
    header: SnapshotHeader,
    bytes: u64,
    records: u64,
}

impl UnpublishedSnapshot {
    /// Gives the file its final name, and removes older snapshots. Its checkpoint must be durable.
    pub(crate) fn publish(self) -> Result<SnapshotFile, SnapshotError> {
        let Self { ref store, sequence, installs, ref header, bytes, records } = self;
        let group = header.group;
        let mut registry = store.lock();
        if registry.installs != installs {
            return Err(SnapshotError::Superseded { group });
        }
        let path = store.publish(&store.temporary(group, sequence), group, sequence)?;
        store.remove_where(group, |other| other < sequence)?;
        registry.corrupt = false;
        registry.needed = 0;
        drop(registry);
        SnapshotFile::open(path, sequence, header.clone(), bytes, records, store.keys())
    }
}

impl Drop for UnpublishedSnapshot {
    fn drop(&mut self) {
        // A published file is no longer there, and the next start removes one that remains.
        let _gone = fs::remove_file(self.store.temporary(self.header.group, self.sequence));
    }
}

impl SnapshotStore {
    /// Opens or creates the directory and removes incomplete files.
    ///
    /// # Errors
    /// [`SnapshotError::Io`].
    pub fn open(dir: &Path) -> Result<Self, SnapshotError> {
        Self::open_encrypted(dir, None)
    }

    /// Like [`SnapshotStore::open`], but encrypts files if `keys` is set.
    ///
    /// # Errors
    /// [`SnapshotError::Io`].
    pub fn open_encrypted(dir: &Path, keys: Option<Arc<Keyring>>) -> Result<Self, SnapshotError> {
        let io = |cause| SnapshotError::io(dir, cause);
        fs::create_dir_all(dir).map_err(io)?;
        for entry in fs::read_dir(dir).map_err(io)? {
            let path = entry.map_err(io)?.path();
            if path.extension().is_some_and(|extension| extension == "tmp") {
                fs::remove_file(&path).map_err(|cause| SnapshotError::io(&path, cause))?;
            }
        }
        let store = Self { dir: dir.to_owned(), keys, registry: Arc::default() };
        store.lock().last_sequence = store.sequences("")?.last().copied().unwrap_or(0);
        Ok(store)
    }

    /// Re-encrypts all files that do not use the current key. An interrupted installation needs its
    /// file at the next start, when the old keys may have been removed. Call this before the
    /// directory is used. Blocks on disk I/O.
    ///
    /// # Errors
    /// [`SnapshotError::Io`].
    pub fn reencrypt(dir: &Path, keys: &Arc<Keyring>) -> Result<(), SnapshotError> {
        let store = Self::open_encrypted(dir, Some(Arc::clone(keys)))?;
        for path in store.files()? {
            let io = |cause| SnapshotError::io(&path, cause);
            let mut old = match FileReader::open(&path, Some(keys)) {
                Ok(file) if file.key == Some(keys.current()) => continue,
                Ok(file) => file,
                // The file's key is no longer configured, so the file is unusable anyway.
                Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => continue,
                Err(error) => return Err(io(error)),
            };
            let temporary = path.with_extension("tmp");
            let new = FileWriter::create(&temporary, Some(keys)).map_err(io)?;
            let mut new = BufWriter::with_capacity(1 << 20, new);
            std::io::copy(&mut old, &mut new).map_err(io)?;
            let new = new.into_inner().map_err(|error| io(error.into_error()))?;
            new.sync_all().and_then(|()| fs::rename(&temporary, &path)).map_err(io)?;
        }
        let dir = File::open(&store.dir).and_then(|dir| dir.sync_all());
        dir.map_err(|cause| SnapshotError::io(&store.dir, cause))
    }

    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Writes a snapshot of a group's last checkpoint, which a restart does not see yet. Blocks on
    /// disk I/O.
    ///
    /// # Errors
    /// [`SnapshotError::NoState`] before the first entry is applied, an error for which
    /// [`SnapshotError::is_out_of_space`] is true if the log would be left without space, or a disk
    /// or engine error.
    pub(crate) fn write(
        &self,
        engine: &dyn Engine,
        group: GroupId,
    ) -> Result<UnpublishedSnapshot, SnapshotError> {
        let SnapshotRegistry { installs, needed, .. } = *self.lock();
        // Halve the estimate after each failure, because purges may have shrunk the state.
        self.check_free_space(needed.max(1)).inspect_err(|_| self.lock().needed = needed / 2)?;
        let view = engine.view();
        let header = header(view.as_ref(), group)?;
        let sequence = self.next_sequence();
        let temporary = self.temporary(group, sequence);
        let mut writer = SnapshotWriter::create(&temporary, &header, self.keys())?;
        let (from, to) = group_range(group);
        let mut checked_at = 0;
        for table in Table::STATE {
            if table == Table::Cdrs {
                continue;
            }
            let mut failed = None;
            let range = KeyRange { from: &from, to: &to };
            view.scan(table, range, ScanOrder::Forward, &mut |key, value| match push(
                &mut writer,
                table,
                key,
                value,
            )
            .and_then(|()| self.recheck_free_space(&writer, &mut checked_at))
            {
                Ok(()) => ControlFlow::Continue(()),
                Err(error) => {
                    failed = Some(error);
                    ControlFlow::Break(())
                }
            })?;
            failed.map_or(Ok(()), Err)?;
        }
        drop(view);
        let (bytes, records) = writer.finish()?;
        Ok(UnpublishedSnapshot { store: self.clone(), sequence, installs, header, bytes, records })
    }

    /// Periodically checks that there is enough free space to continue writing.
    fn recheck_free_space(
        &self,
        writer: &SnapshotWriter,
        checked_at: &mut u64,
    ) -> Result<(), SnapshotError> {
        if writer.bytes() < *checked_at + SPACE_CHECK_BYTES {
            return Ok(());
        }
        *checked_at = writer.bytes();
        self.check_free_space(SPACE_CHECK_BYTES)
            .inspect_err(|_| self.lock().needed = writer.bytes().saturating_add(SPACE_CHECK_BYTES))
    }

    /// Checks that a snapshot of `bytes` bytes would leave enough free space for the log. Blocks on
    /// disk I/O.
    ///
    /// # Errors
    /// [`SnapshotError::TooLarge`] if it would not, or if it exceeds the maximum snapshot size.
    pub fn check_free_space(&self, bytes: u64) -> Result<(), SnapshotError> {
        let (free, headroom) = self.free_space()?;
        let limit = MAX_RECEIVED_BYTES.min(free.saturating_sub(headroom));
        if bytes > limit { Err(SnapshotError::TooLarge { limit }) } else { Ok(()) }
    }

    /// Returns the usage of the disk. Blocks on disk I/O.
    pub fn disk_usage(&self) -> Result<DiskUsage, SnapshotError> {
        DiskUsage::of(&self.dir).map_err(|cause| SnapshotError::io(&self.dir, cause))
    }

    /// Returns how many bytes a compaction that frees space may write first. Blocks on disk I/O.
    pub fn compaction_budget(&self) -> Result<u64, SnapshotError> {
        let (free, headroom) = self.free_space()?;
        // Otherwise a disk with less than the headroom would stay full for good.
        Ok(free - headroom.min(free / 2))
    }

    /// Returns the minimum number of bytes that must be freed for the next snapshot, given the size
    /// of the last one. Blocks on disk I/O.
    pub fn missing_bytes(&self, last_bytes: u64) -> Result<u64, SnapshotError> {
        let (free, headroom) = self.free_space()?;
        Ok(self.lock().needed.max(last_bytes).saturating_add(headroom).saturating_sub(free))
    }

    /// Returns the free bytes and the headroom reserved for the log.
    fn free_space(&self) -> Result<(u64, u64), SnapshotError> {
        let DiskUsage { free_bytes, used_bytes } = self.disk_usage()?;
        let size = free_bytes.saturating_add(used_bytes);
        Ok((free_bytes, (size / HEADROOM_DIVISOR).min(HEADROOM_BYTES)))
    }

    /// Starts receiving a snapshot of a group.
    pub fn receive(&self, group: GroupId) -> Result<SnapshotReceiver, SnapshotError> {
        let sequence = self.next_sequence();
        let path = self.temporary(group, sequence);
        SnapshotReceiver::create(self.clone(), group, sequence, path, MAX_RECEIVED_BYTES)
    }

    /// Returns the newest snapshot of a group that passes verification, if any. Corrupt files are
    /// logged and skipped. Blocks on disk I/O.
    pub fn newest(&self, group: GroupId) -> Result<Option<SnapshotFile>, SnapshotError> {
        let mut sequences = self.sequences(&prefix(group))?;
        while let Some(sequence) = sequences.pop() {
            match SnapshotFile::verify(&self.path(group, sequence), sequence, self.keys()) {
                Ok(file) => return Ok(Some(file)),
                Err(error @ (SnapshotError::Corrupt { .. } | SnapshotError::Codec(_))) => {
                    tracing::error!(
                        event = "snapshot.damaged", %error,
                        "skipped a corrupt snapshot; a new one will replace it"
                    );
                    holdline_metrics::storage_errors_total("damaged_snapshot").increment(1);
                    self.lock().corrupt = true;
                }
                // The file's key is no longer configured. A new snapshot will be built soon.
                Err(SnapshotError::Io { path, cause })
                    if cause.kind() == std::io::ErrorKind::PermissionDenied =>
                {
                    tracing::warn!(
                        event = "snapshot.skipped", path = %path.display(), %cause,
                        "skipped an unreadable snapshot"
                    );
                }
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Returns true if a corrupt snapshot was skipped and none has been built since.
    #[must_use]
    pub fn has_corrupt_snapshot(&self) -> bool {
        self.lock().corrupt
    }

    /// Opens and verifies the snapshot with the given sequence number.
    pub(super) fn load(
        &self,
        group: GroupId,
        sequence: u64,
    ) -> Result<SnapshotFile, SnapshotError> {
        SnapshotFile::verify(&self.path(group, sequence), sequence, self.keys())
    }

    /// Returns the path of the snapshot with the given sequence number.
    pub(super) fn path(&self, group: GroupId, sequence: u64) -> PathBuf {
        self.dir.join(format!("{}{sequence:020}.snap", prefix(group)))
    }

    /// Durably renames a complete file to its final name.
    pub(super) fn publish(
        &self,
        temporary: &Path,
        group: GroupId,
        sequence: u64,
    ) -> Result<PathBuf, SnapshotError> {
        let path = self.path(group, sequence);
        fs::rename(temporary, &path).map_err(|cause| SnapshotError::io(&path, cause))?;
        let dir = File::open(&self.dir).and_then(|dir| dir.sync_all());
        dir.map_err(|cause| SnapshotError::io(&self.dir, cause))?;
        Ok(path)
    }

    /// Removes the group's snapshots whose sequence number matches `unwanted`. The registry must be
    /// locked.
    pub(super) fn remove_where(
        &self,
        group: GroupId,
        unwanted: impl Fn(u64) -> bool,
    ) -> Result<(), SnapshotError> {
        for sequence in
            self.sequences(&prefix(group))?.into_iter().filter(|sequence| unwanted(*sequence))
        {
            let path = self.path(group, sequence);
            fs::remove_file(&path).map_err(|cause| SnapshotError::io(&path, cause))?;
        }
        Ok(())
    }

    pub(super) fn keys(&self) -> Option<&Keyring> {
        self.keys.as_deref()
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, SnapshotRegistry> {
        self.registry.lock()
    }

    fn temporary(&self, group: GroupId, sequence: u64) -> PathBuf {
        self.path(group, sequence).with_extension("tmp")
    }

    fn next_sequence(&self) -> u64 {
        let mut registry = self.lock();
        registry.last_sequence = registry.last_sequence.saturating_add(1);
        registry.last_sequence
    }

    /// Returns the complete snapshot files of all groups.
    fn files(&self) -> Result<Vec<PathBuf>, SnapshotError> {
        let all = fs::read_dir(&self.dir);
        let all = all.and_then(|all| all.map(|entry| entry.map(|entry| entry.path())).collect());
        let mut all: Vec<PathBuf> = all.map_err(|cause| SnapshotError::io(&self.dir, cause))?;
        all.retain(|path| path.extension().is_some_and(|extension| extension == "snap"));
        Ok(all)
    }

    /// Returns the sequence numbers of the files whose names start with `prefix`, in ascending
    /// order.
    fn sequences(&self, prefix: &str) -> Result<Vec<u64>, SnapshotError> {
        let mut sequences = Vec::new();
        for path in self.files()? {
            let name = path.file_name().and_then(|name| name.to_str());
            let name = name.filter(|name| name.starts_with(prefix));
            let number = name.and_then(|name| name.strip_suffix(".snap")?.split_once('-'));
            sequences.extend(number.and_then(|(_, number)| number.parse::<u64>().ok()));
        }
        sequences.sort_unstable();
        Ok(sequences)
    }
}

/// Returns the file name prefix of a group.
fn prefix(group: GroupId) -> String {
    format!("{:05}-", group.0)
}

fn header(view: &dyn Read, group: GroupId) -> Result<SnapshotHeader, SnapshotError> {
    let applied = view.get(Table::Meta, &applied_key(group))?;
    let applied = applied.ok_or(SnapshotError::NoState { group })?;
    let membership = view.get(Table::Meta, &membership_key(group))?.unwrap_or_default();
    let cluster = match view.get(Table::Meta, &cluster_key(group))? {
        Some(bytes) => Some(codec::decode::<ClusterRecord>(&bytes)?.cluster),
        None => None,
    };
    let applied = Bytes::from(applied);
    let membership = Bytes::from(membership);
    let omitted_cdrs = omitted_cdrs(view, group)
        .map_err(|cause| SnapshotError::Reload { cause: Box::new(cause) })?;
    Ok(SnapshotHeader { cluster, group, applied, membership, omitted_cdrs })
}

/// Writes one record of the state.
fn push(
    writer: &mut SnapshotWriter,
    table: Table,
    key: &[u8],
    value: &[u8],
) -> Result<(), SnapshotError> {
    if mutant::is("snapshot-without-tombstones") && is_tombstone(table, value) {
        return Ok(());
    }
    writer.push(table, key, value)
}

/// Returns true if the record is a finished call.
fn is_tombstone(table: Table, value: &[u8]) -> bool {
    let call = || codec::decode_prefix::<CallRecord>(value).ok();
    table == Table::Calls && call().is_some_and(|call| call.phase == Phase::Finished)
}
