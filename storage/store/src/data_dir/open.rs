//! Opens the data directory and holds its lock.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use holdline_model::Format;
use parking_lot::Mutex;

use crate::data_dir::restore::is_unfinished;
use crate::data_dir::{DataDirError, DataDirIdentity, NumberFile, Space};
use crate::engine::{RocksEngine, RocksOptions};

pub(super) const IDENTITY: &str = "IDENTITY";
/// The suffix of a file that is still being written.
const TEMPORARY: &str = ".tmp";
pub(super) const LOCK: &str = "LOCK";

/// The entries that do not make a directory without an identity file foreign: those of an
/// interrupted first start, and those that a node may write after its directory was emptied and
/// before it has stopped. The root of every ext4 file system contains "lost+found".
const LEFTOVERS: [&str; 11] = [
    LOCK,
    IDENTITY,
    "lost+found",
    "CLUSTER_ID",
    "CORRUPT",
    "LEASE",
    "RESERVE",
    "ROUND_TRIP",
    "TIME",
    "recordings",
    "traces",
];

/// A node's data directory, locked until this value is dropped or the process exits.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    identity: DataDirIdentity,
    /// The format recorded in the identity file. A binary that does not support it rejects the
    /// directory.
    format: Mutex<Format>,
    lock: File,
}

impl DataDir {
    /// Opens and locks a data directory. If it is missing or empty, creates it and writes the
    /// identity file. Blocks on disk I/O.
    ///
    /// # Errors
    /// See [`DataDirError`]. No stored data is modified on failure.
    pub fn open(path: &Path, identity: &DataDirIdentity) -> Result<Self, DataDirError> {
        let text = identity.to_text(Format::OLDEST)?;
        fs::create_dir_all(path).map_err(|cause| io(path, cause))?;
        if is_unfinished(path) {
            return Err(DataDirError::HalfRestored { path: path.to_owned() });
        }
        let file = path.join(IDENTITY);
        // Check the identity before locking, so that a foreign directory is left untouched, and
        // again afterwards, because another process may have initialized it in between.
        if !exists(&file)? {
            check_empty(path)?;
        } else {
            read_identity(path, &file)?.0.check(identity, path)?;
        }
        restrict_permissions(path)?;
        let lock = lock(path)?;
        let format = if exists(&file)? {
            let (found, format) = read_identity(path, &file)?;
            found.check(identity, path)?;
            format
        } else {
            write_identity(path, &text)?;
            Format::OLDEST
        };
        let identity = identity.clone();
        let format = Mutex::new(format);
        Ok(Self { path: path.to_owned(), identity, format, lock })
    }

    /// Returns the identity recorded in a directory, if there is one. Blocks on disk I/O.
    ///
    /// # Errors
    /// Fails if the identity file cannot be read or parsed.
    pub fn identity(path: &Path) -> Result<Option<DataDirIdentity>, DataDirError> {
        let file = path.join(IDENTITY);
        if !exists(&file)? {
            return Ok(None);
        }
        read_identity(path, &file).map(|(identity, _)| Some(identity))
    }

    /// Locks the directory of a stopped node without changing anything in it, and returns its
    /// identity. The node cannot start until the returned file is closed. Blocks on disk I/O.
    ///
    /// # Errors
    /// [`DataDirError::InUse`] if the node is running, or any error of [`DataDir::identity`].
    pub fn lock_for_reading(path: &Path) -> Result<(DataDirIdentity, File), DataDirError> {
        let (identity, _) = read_identity(path, &path.join(IDENTITY))?;
        let lock = path.join(LOCK);
        let mut file = File::open(&lock).map_err(|cause| io(&lock, cause))?;
        try_lock(path, &mut file)?;
        Ok((identity, file))
    }

    /// Returns the format recorded in the identity file. Individual records may be older.
    #[must_use]
    pub fn format(&self) -> Format {
        *self.format.lock()
    }

    /// Records a newer format in the identity file, so that binaries that do not support it reject
    /// the directory. Does nothing if `to` is not newer. Blocks on disk I/O.
    ///
    /// # Errors
    /// [`DataDirError::Io`] if the identity file cannot be replaced.
    pub fn upgrade_format(&self, to: Format) -> Result<(), DataDirError> {
        let mut format = self.format.lock();
        if to > *format {
            let text = self.identity.to_text(to)?;
            write_identity(&self.path, &text)?;
            *format = to;
        }
        Ok(())
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns a handle for querying and reserving disk space.
    #[must_use]
    pub fn space(&self) -> Space {
        Space::new(&self.path, Some(&self.lock))
    }

    /// Returns the path of the snapshot directory.
    #[must_use]
    pub fn snapshots_path(&self) -> PathBuf {
        self.path.join("snapshots")
    }

    /// Returns the file that records the longest lease that may still be held, in milliseconds.
    #[must_use]
    pub fn lease(&self) -> NumberFile {
        NumberFile::new(&self.path, "LEASE")
    }

    /// Returns the file that records the ID of the cluster that the log belongs to.
    #[must_use]
    pub fn cluster_id(&self) -> NumberFile {
        NumberFile::new(&self.path, "CLUSTER_ID")
    }

    /// Returns the path of the database directory.
    #[must_use]
    pub fn db_path(&self) -> PathBuf {
        self.path.join("db")
    }

    /// Opens the database. Blocks on disk I/O.
    pub fn open_engine(&self, options: &RocksOptions) -> Result<RocksEngine, DataDirError> {
        Ok(RocksEngine::open(&self.db_path(), options)?)
    }

    /// Returns the number of bytes available to this process on the directory's file system.
    pub fn free_bytes(&self) -> Result<u64, DataDirError> {
        Ok(self.space().usage().map_err(|error| io(&self.path, error))?.free_bytes)
    }
}

/// Removes all group and other permissions from the directory, regardless of the umask. It contains
/// phone numbers, password hashes and keys.
pub(super) fn restrict_permissions(path: &Path) -> Result<(), DataDirError> {
    let found = fs::metadata(path).map_err(|cause| io(path, cause))?.permissions().mode() & 0o7777;
    if found & OTHERS == 0 {
        return Ok(());
    }
    let closed = fs::Permissions::from_mode(found & !OTHERS);
    match fs::set_permissions(path, closed) {
        // The directory belongs to another user, so only that user can change its mode.
        Err(cause) if cause.kind() == std::io::ErrorKind::PermissionDenied => {
            tracing::warn!(
                event = "storage.insecure_permissions",
                path = %path.display(),
                "the data directory is accessible to other users and this user cannot change \
                 its mode: run chmod 700 on it as its owner"
            );
            Ok(())
        }
        closed => closed.map_err(|cause| io(path, cause)),
    }
}

pub(super) fn io(path: &Path, cause: std::io::Error) -> DataDirError {
    DataDirError::Io { path: path.to_owned(), cause }
}

fn exists(file: &Path) -> Result<bool, DataDirError> {
    file.try_exists().map_err(|cause| io(file, cause))
}

/// Checks that a directory without an identity file is empty, except for [`LEFTOVERS`].
fn check_empty(path: &Path) -> Result<(), DataDirError> {
    for entry in fs::read_dir(path).map_err(|cause| io(path, cause))? {
        let name = entry.map_err(|cause| io(path, cause))?.file_name();
        let found = name.to_string_lossy().into_owned();
        if !LEFTOVERS.contains(&found.trim_suffix(TEMPORARY)) {
            return Err(DataDirError::MissingIdentity { path: path.to_owned(), found });
        }
    }
    Ok(())
}

fn read_identity(dir: &Path, file: &Path) -> Result<(DataDirIdentity, Format), DataDirError> {
    let text = fs::read(file).map_err(|cause| io(file, cause))?;
    DataDirIdentity::from_text(&String::from_utf8_lossy(&text), dir, file)
}

pub(super) fn write_identity(dir: &Path, text: &str) -> Result<(), DataDirError> {
    write_atomically(dir, IDENTITY, text).map_err(|cause| io(&dir.join(IDENTITY), cause))
}

/// Writes a file atomically and durably.
pub(super) fn write_atomically(dir: &Path, name: &str, text: &str) -> std::io::Result<()> {
    let temporary = dir.join(format!("{name}{TEMPORARY}"));
    let mut file = File::create(&temporary)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&temporary, dir.join(name))?;
    File::open(dir)?.sync_all()
}

pub(super) fn lock(dir: &Path) -> Result<File, DataDirError> {
    let path = dir.join(LOCK);
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(&path)
        .map_err(|cause| io(&path, cause))?;
    try_lock(dir, &mut file)?;
    // The process ID is used only in the error above, so a failed write is ignored.
    let _disk_may_be_full = file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id()));
    Ok(file)
}

fn try_lock(dir: &Path, file: &mut File) -> Result<(), DataDirError> {
    match file.try_lock() {
        Ok(()) => Ok(()),
        Err(TryLockError::WouldBlock) => {
            let mut text = String::new();
            let holder = file.read_to_string(&mut text).ok().and_then(|_| text.trim().parse().ok());
            Err(DataDirError::InUse { path: dir.to_owned(), holder })
        }
        Err(TryLockError::Error(cause)) => Err(io(&dir.join(LOCK), cause)),
    }
}

/// The permission bits for group and others.
const OTHERS: u32 = 0o077;
