//! Atomic replacement of small files.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// Atomically creates or replaces a file with exactly the permissions `mode`, regardless of the
/// umask. Blocks until the file is durable.
///
/// If the process may change owners, the file keeps its owner, or gets that of its directory if it is
/// new. A command that is run as root thus leaves a file that the service can read.
///
/// # Errors
/// The file cannot be written. An existing file is then unchanged.
pub fn replace(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    let temporary = PathBuf::from(temporary);
    // A leftover temporary file may have looser permissions, so it must not be reused.
    match fs::remove_file(&temporary) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let mut file = File::options().create_new(true).write(true).mode(mode).open(&temporary)?;
    let directory = path.parent().filter(|directory| !directory.as_os_str().is_empty());
    let directory = directory.unwrap_or(Path::new("."));
    let owner = fs::metadata(path).or_else(|_| fs::metadata(directory))?;
    // This fails unless the process is privileged, and the file then belongs to its user.
    let _unprivileged = std::os::unix::fs::fchown(&file, Some(owner.uid()), Some(owner.gid()));
    file.set_permissions(fs::Permissions::from_mode(mode))?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    File::open(directory)?.sync_all()
}
