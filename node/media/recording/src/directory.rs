//! A node's own store: `recordings/` in its data directory.
//!
//! Each run is one file, in which each segment has a fixed place. A file for each segment would use
//! up the inodes of the disk that Raft needs.

use std::fmt::Debug;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use holdline_config::Config;
use holdline_model::recording::RecordingId;
use holdline_storage::DiskUsage;

use crate::segment::SegmentName;

/// The segments that a node keeps itself. The simulation replaces it. All methods block.
pub trait Directory: Debug + Send + Sync {
    /// Stores a segment durably. It may be repeated with the same bytes.
    ///
    /// # Errors
    /// Fails if the disk fails or is too full.
    fn put(&self, name: &SegmentName, bytes: &[u8]) -> io::Result<()>;

    /// Returns a segment, or `None` if it is missing.
    ///
    /// # Errors
    /// Fails if the disk fails.
    fn get(&self, name: &SegmentName) -> io::Result<Option<Vec<u8>>>;

    /// Returns the size of the run to which a segment belongs, in bytes. It is 0 if the run is missing.
    ///
    /// # Errors
    /// Fails if the disk fails.
    fn length(&self, name: &SegmentName) -> io::Result<u64>;

    /// Removes all segments of a recording, if there are any.
    ///
    /// # Errors
    /// Fails if the disk fails.
    fn delete(&self, recording: RecordingId) -> io::Result<()>;
}

/// The directory on the real disk.
#[derive(Debug)]
pub struct DiskDirectory {
    root: PathBuf,
    /// Nothing is written from this usage on, or with less free space, so Raft always has the rest.
    max_used_percent: u64,
    min_free_bytes: u64,
}

impl DiskDirectory {
    #[must_use]
    pub fn new(config: &Config) -> Self {
        let marks = &config.storage.watermarks;
        Self {
            root: config.node.data_dir.join("recordings"),
            max_used_percent: marks.warn_percent.min(marks.pause_percent()),
            min_free_bytes: config.storage.min_free_bytes.saturating_mul(2),
        }
    }

    /// Returns the directory of a recording. They are spread over 256 others.
    fn path_of(&self, recording: &str) -> PathBuf {
        let mix = |hash: u8, byte: u8| hash.wrapping_mul(31).wrapping_add(byte);
        self.root.join(format!("{:02x}", recording.bytes().fold(0, mix))).join(recording)
    }

    fn check_space(&self) -> io::Result<()> {
        let usage = DiskUsage::of(&self.root)?;
        let used = usage.used_percent();
        if used >= self.max_used_percent || usage.free_bytes < self.min_free_bytes {
            let free = usage.free_bytes >> 20;
            let cause = format!("the disk is too full ({used}% used, {free} MiB free)");
            return Err(io::Error::new(ErrorKind::StorageFull, cause));
        }
        Ok(())
    }
}

impl Directory for DiskDirectory {
    fn put(&self, name: &SegmentName, bytes: &[u8]) -> io::Result<()> {
        let parent = self.path_of(&name.parent());
        let path = parent.join(file_name(name));
        // A tenant may delete a recording whose last segments still wait. That is no failure of the store.
        let is_first = name.index == 0 || !path.exists();
        if is_first {
            // The data directory itself must not be created, because it may have been unmounted.
            create_directory(&self.root)?;
        }
        self.check_space()?;
        if is_first {
            fs::create_dir_all(&parent)?;
        }
        let file = OpenOptions::new().write(true).create(is_first).truncate(false).open(path)?;
        file.write_all_at(bytes, offset(name))?;
        file.sync_data()?;
        if is_first {
            // The recording's directory, the one that holds it, the root and the data directory.
            for directory in parent.ancestors().take(4) {
                File::open(directory)?.sync_all()?;
            }
        }
        Ok(())
    }

    fn get(&self, name: &SegmentName) -> io::Result<Option<Vec<u8>>> {
        let mut file = match File::open(self.path_of(&name.parent()).join(file_name(name))) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        file.seek(SeekFrom::Start(offset(name)))?;
        let mut bytes = Vec::with_capacity(name.max_bytes());
        file.take(name.max_bytes() as u64).read_to_end(&mut bytes)?;
        Ok((!bytes.is_empty()).then_some(bytes))
    }

    fn length(&self, name: &SegmentName) -> io::Result<u64> {
        match fs::metadata(self.path_of(&name.parent()).join(file_name(name))) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(0),
            found => Ok(found?.len()),
        }
    }

    fn delete(&self, recording: RecordingId) -> io::Result<()> {
        match fs::remove_dir_all(self.path_of(&recording.to_string())) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }
}

fn create_directory(path: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        created => created,
    }
}

fn file_name(name: &SegmentName) -> String {
    format!("{:016x}", name.run)
}

fn offset(name: &SegmentName) -> u64 {
    u64::from(name.index) * name.max_bytes() as u64
}

#[cfg(test)]
mod tests {
    use holdline_model::recording::Subject;
    use holdline_model::{CallId, SlotId};

    use super::*;

    #[test]
    fn segments_are_kept_until_they_are_deleted_and_only_while_there_is_space() {
        let data_dir = tempfile::tempdir().unwrap();
        let root = data_dir.path().join("recordings");
        let directory = DiskDirectory { root, max_used_percent: 101, min_free_bytes: 0 };
        let subject = Subject::Call(CallId { slot: SlotId(0), nonce: 1 });
        let id = RecordingId { subject, number: 1 };
        let name = |index| SegmentName { recording: Some(id), run: 7, index, is_dual: true };
        let full = vec![1; name(0).max_bytes()];
        directory.put(&name(0), &full).unwrap();
        directory.put(&name(1), b"last").unwrap();
        directory.put(&name(0), &full).unwrap();
        let stored = [0, 1, 2].map(|index| directory.get(&name(index)).unwrap());
        assert_eq!(stored, [Some(full), Some(b"last".to_vec()), None]);

        directory.delete(id).unwrap();
        directory.put(&name(1), b"late").unwrap();
        directory.delete(id).unwrap();
        directory.delete(id).unwrap();
        assert_eq!(directory.get(&name(0)).unwrap(), None);

        let directory = DiskDirectory { min_free_bytes: u64::MAX, ..directory };
        assert_eq!(directory.put(&name(0), b"x").unwrap_err().kind(), ErrorKind::StorageFull);
    }
}
