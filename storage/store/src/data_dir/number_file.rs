//! A number stored in its own file, for values that are needed before the store is open.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::data_dir::open::write_atomically;

/// A file in the data directory that contains one number. All methods block on disk I/O.
#[derive(Clone, Debug)]
pub struct NumberFile {
    dir: PathBuf,
    name: &'static str,
}

impl NumberFile {
    /// Returns a handle for the file `name` in `dir`, which need not exist yet.
    #[must_use]
    pub fn new(dir: &Path, name: &'static str) -> Self {
        Self { dir: dir.to_owned(), name }
    }

    /// Returns the number, or `None` if the file does not exist.
    ///
    /// # Errors
    /// Fails if the file cannot be read or does not contain a number.
    pub fn read(&self) -> io::Result<Option<u64>> {
        let path = self.dir.join(self.name);
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        text.trim().parse().map(Some).map_err(|_| {
            let text = format!("{} does not contain a number: remove the file", path.display());
            io::Error::new(ErrorKind::InvalidData, text)
        })
    }

    /// Replaces the number atomically and durably.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn write(&self, number: u64) -> io::Result<()> {
        write_atomically(&self.dir, self.name, &format!("{number}\n"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_round_trips_and_invalid_content_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let file = NumberFile::new(dir.path(), "LEASE");
        assert_eq!(file.read().unwrap(), None);
        for number in [300, 7] {
            file.write(number).unwrap();
            assert_eq!(file.read().unwrap(), Some(number));
        }
        fs::write(dir.path().join("LEASE"), "\0\0").unwrap();
        let error = file.read().unwrap_err().to_string();
        assert!(error.ends_with("LEASE does not contain a number: remove the file"), "{error}");
    }
}
