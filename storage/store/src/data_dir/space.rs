//! Disk usage of the data directory's file system, and the space reserve.
//!
//! The reserve is a file that is allocated while space is plentiful and deleted when the disk is
//! full, so that active calls can still complete.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::FallocateFlags;
use rustix::io::Errno;

use super::open::{IDENTITY, LOCK};

/// The file system of a data directory. All methods block on disk I/O.
#[derive(Clone, Debug)]
pub struct Space {
    dir: PathBuf,
    reserve: PathBuf,
    /// The device and inode of the lock file. They cannot be reused while that file is open.
    lock: Option<(u64, u64)>,
}

/// The usage of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskUsage {
    /// Bytes available to this process.
    pub free_bytes: u64,
    /// Bytes in use.
    pub used_bytes: u64,
}

impl DiskUsage {
    /// Returns the usage of the file system that contains `path`. Blocks on disk I/O.
    ///
    /// # Errors
    /// Fails if `statvfs` fails.
    pub fn of(path: &Path) -> io::Result<Self> {
        let space = rustix::fs::statvfs(path)?;
        let blocks = |count: u64| count.saturating_mul(space.f_frsize);
        let used_bytes = blocks(space.f_blocks.saturating_sub(space.f_bfree));
        Ok(Self { free_bytes: blocks(space.f_bavail), used_bytes })
    }

    /// Returns the usage after writing `bytes` more bytes.
    #[must_use]
    pub fn with(self, bytes: u64) -> Self {
        Self {
            free_bytes: self.free_bytes.saturating_sub(bytes),
            used_bytes: self.used_bytes.saturating_add(bytes.min(self.free_bytes)),
        }
    }

    /// Returns the percentage in use, rounded down.
    #[must_use]
    pub fn used_percent(&self) -> u64 {
        let all = self.used_bytes.saturating_add(self.free_bytes).max(1);
        let percent = u128::from(self.used_bytes) * 100 / u128::from(all);
        u64::try_from(percent).unwrap_or(100)
    }
}

impl Space {
    /// Returns a handle for a directory that need not be locked.
    #[must_use]
    pub fn of(dir: &Path) -> Self {
        Self::new(dir, None)
    }

    pub(super) fn new(dir: &Path, lock: Option<&File>) -> Self {
        let lock = lock
            .and_then(|file| file.metadata().ok())
            .map(|metadata| (metadata.dev(), metadata.ino()));
        Self { dir: dir.to_owned(), reserve: dir.join("RESERVE"), lock }
    }

    /// Returns a file of the open store that was deleted or replaced. Writes to open files still
    /// succeed after that, but the next start would not find them.
    #[must_use]
    pub fn vanished_file(&self) -> Option<PathBuf> {
        let has_vanished = |path: &PathBuf| match fs::metadata(path) {
            Ok(found) => {
                path.ends_with(LOCK)
                    && self.lock.is_some_and(|lock| lock != (found.dev(), found.ino()))
            }
            Err(error) => {
                matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
            }
        };
        [IDENTITY, "db/CURRENT", LOCK]
            .map(|name| self.dir.join(name))
            .into_iter()
            .find(has_vanished)
    }

    /// Returns the current usage.
    ///
    /// # Errors
    /// Fails if `statvfs` fails.
    pub fn usage(&self) -> io::Result<DiskUsage> {
        DiskUsage::of(&self.dir)
    }

    /// Returns true if the reserve file exists.
    #[must_use]
    pub fn has_reserve(&self) -> bool {
        self.reserve.exists()
    }

    /// Allocates a reserve of `bytes` bytes.
    ///
    /// # Errors
    /// Fails if there is not enough free space. No partial reserve is left behind.
    pub fn take_reserve(&self, bytes: u64) -> io::Result<()> {
        let taken = File::create(&self.reserve).and_then(|mut file| {
            match rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, bytes) {
                // Fall back to writing zeros on file systems without `fallocate`.
                Err(Errno::OPNOTSUPP | Errno::NOSYS) => fill(&mut file, bytes)?,
                allocated => allocated?,
            }
            file.sync_all()
        });
        if taken.is_err() {
            self.release_reserve()?;
        }
        taken
    }

    /// Deletes the reserve file if at most `free_bytes` bytes are free. Keeps it if that is unknown.
    ///
    /// # Errors
    /// Fails if the file cannot be deleted.
    pub fn release_reserve_at(&self, free_bytes: u64) -> io::Result<()> {
        let is_needed = self.usage().is_ok_and(|usage| usage.free_bytes <= free_bytes);
        if is_needed { self.release_reserve() } else { Ok(()) }
    }

    /// Deletes the reserve file, if there is one.
    ///
    /// # Errors
    /// Fails if the file cannot be deleted.
    pub fn release_reserve(&self) -> io::Result<()> {
        match fs::remove_file(&self.reserve) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

fn fill(file: &mut File, bytes: u64) -> io::Result<()> {
    io::copy(&mut io::repeat(0).take(bytes), file).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computes_the_used_percentage() {
        let usage = |used_bytes, free_bytes| DiskUsage { free_bytes, used_bytes }.used_percent();
        assert_eq!(usage(0, 100), 0);
        assert_eq!(usage(79, 21), 79);
        assert_eq!(usage(999, 1), 99);
        assert_eq!(usage(u64::MAX / 2, 0), 100);
        assert_eq!(usage(0, 0), 0);
        let more = DiskUsage { free_bytes: 30, used_bytes: 70 }.with(20);
        assert_eq!(more, DiskUsage { free_bytes: 10, used_bytes: 90 });
        assert_eq!(more.with(20), DiskUsage { free_bytes: 0, used_bytes: 100 });
    }

    #[test]
    fn a_reserve_occupies_space_until_it_is_released() {
        let dir = tempfile::TempDir::new().unwrap();
        let space = Space::of(dir.path());
        assert!(space.usage().unwrap().free_bytes > 0);
        space.take_reserve(1 << 20).unwrap();
        assert!(space.has_reserve());
        assert_eq!(fs::metadata(dir.path().join("RESERVE")).unwrap().len(), 1 << 20);
        space.release_reserve_at(0).unwrap();
        assert!(space.has_reserve());
        space.release_reserve_at(u64::MAX).unwrap();
        assert!(!space.has_reserve());
        space.release_reserve().unwrap();
        assert!(space.take_reserve(1 << 60).is_err());
        assert!(!space.has_reserve(), "a failed allocation must leave no file");
        Space::of(&dir.path().join("unknown usage")).release_reserve_at(u64::MAX).unwrap();
        let mut written = File::create(dir.path().join("written")).unwrap();
        fill(&mut written, 100_000).unwrap();
        assert_eq!(written.metadata().unwrap().len(), 100_000);
    }
}
