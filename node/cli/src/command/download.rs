//! Saves what a command has downloaded. Like a backup, it never replaces an existing file.

use std::fs::OpenOptions;
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use crate::error::CliError;

/// Fails if the file exists, so that a command can stop before it waits for the content.
pub(super) fn check_absent(path: &Path) -> Result<(), CliError> {
    if path.exists() { Err(already_exists(path)) } else { Ok(()) }
}

/// Writes a new file that only its owner can read, and returns its size in bytes.
pub(super) fn save(path: &Path, mut content: impl Read) -> Result<u64, CliError> {
    let name = path.display();
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    let mut file = file.map_err(|error| {
        if error.kind() == io::ErrorKind::AlreadyExists {
            already_exists(path)
        } else {
            CliError::failed(format!("{name}: {error}"))
        }
    })?;
    io::copy(&mut content, &mut file).map_err(|error| {
        let _may_remain = std::fs::remove_file(path);
        CliError::failed(format!("{name} was not saved: {error}; run the command again"))
    })
}

fn already_exists(path: &Path) -> CliError {
    CliError::failed(format!("{} already exists; choose another file name", path.display()))
}
