//! Opens the files that the cluster configuration names.
//!
//! Invariant: no path can block the caller. Every node opens these files at startup, so a FIFO or a
//! device would otherwise keep the whole cluster from starting.

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

/// Opens a regular file for reading. The caller must bound how much it reads.
///
/// # Errors
/// The file cannot be opened, or is of another type.
pub fn open_regular(path: &Path) -> io::Result<File> {
    // Opening a device can have side effects, so the type is checked first.
    if !std::fs::metadata(path)?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let nonblocking = rustix::fs::OFlags::NONBLOCK.bits().cast_signed();
    File::options().read(true).custom_flags(nonblocking).open(path)
}
