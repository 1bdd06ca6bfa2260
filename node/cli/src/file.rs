//! Reads the file of an import.

use std::io::Read as _;
use std::path::Path;

use crate::error::CliError;

/// Reads a file, or standard input for `-`.
pub(crate) fn read(path: &Path, max_bytes: usize) -> Result<Vec<u8>, CliError> {
    let mut bytes = Vec::new();
    let limit = max_bytes as u64 + 1;
    let read = match path == Path::new("-") {
        true => std::io::stdin().take(limit).read_to_end(&mut bytes),
        false => std::fs::File::open(path).and_then(|file| {
            // Growing by doubling would copy the file, and touch several times its size in memory.
            bytes.reserve_exact(usize::try_from(file.metadata()?.len().min(limit)).unwrap_or(0));
            file.take(limit).read_to_end(&mut bytes)
        }),
    };
    let error = match read {
        Ok(length) if length <= max_bytes => return Ok(bytes),
        Ok(_) => std::io::Error::other(format!("the file is larger than {} MiB", max_bytes >> 20)),
        Err(error) => error,
    };
    Err(CliError::File { path: path.to_owned(), error })
}
