//! The last cluster time that a node saved, from which the cluster clock continues after a restart
//! of all nodes.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use holdline_model::{ClockReading, Millis, UtcOffset};

use crate::data_dir::open::write_atomically;

/// The file `TIME` in a data directory. All methods block on disk I/O.
#[derive(Clone, Debug)]
pub struct ClockFile(PathBuf);

/// The content of a [`ClockFile`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SavedClock {
    pub reading: ClockReading,
    /// How far the system clock was ahead of the reading's UTC, in milliseconds.
    pub skew_ms: i64,
}

impl ClockFile {
    /// Returns a handle for the file in `dir`, which need not exist yet.
    #[must_use]
    pub fn new(dir: &Path) -> Self {
        Self(dir.to_owned())
    }

    /// Returns the saved reading, or `None` if the file does not exist.
    ///
    /// # Errors
    /// Fails if the file cannot be read or does not contain three numbers.
    pub fn read(&self) -> io::Result<Option<SavedClock>> {
        let text = match fs::read_to_string(self.0.join(NAME)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            text => text?,
        };
        let mut numbers = text.split_whitespace();
        let mut parse = || {
            let now = Millis(numbers.next()?.parse().ok()?);
            let offset = UtcOffset(numbers.next()?.parse().ok()?);
            let skew_ms = numbers.next()?.parse().ok()?;
            Some(SavedClock { reading: ClockReading { now, offset }, skew_ms })
        };
        parse().map(Some).ok_or_else(|| ErrorKind::InvalidData.into())
    }

    /// Replaces the reading atomically and durably.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn write(&self, saved: SavedClock) -> io::Result<()> {
        let SavedClock { reading: ClockReading { now, offset }, skew_ms } = saved;
        write_atomically(&self.0, NAME, &format!("{now} {} {skew_ms}\n", offset.0))
    }
}

const NAME: &str = "TIME";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reading_round_trips_and_invalid_content_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let file = ClockFile::new(dir.path());
        assert_eq!(file.read().unwrap(), None);
        let reading = ClockReading { now: Millis(9), offset: UtcOffset(-4) };
        let saved = SavedClock { reading, skew_ms: -2 };
        file.write(saved).unwrap();
        assert_eq!(file.read().unwrap(), Some(saved));
        fs::write(dir.path().join(NAME), "9\n").unwrap();
        assert!(file.read().is_err());
    }
}
