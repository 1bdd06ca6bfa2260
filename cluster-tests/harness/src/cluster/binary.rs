//! Locates the `holdline` binary.

use std::path::{Path, PathBuf};

#[derive(thiserror::Error)]
#[error(
    "no holdline binary at {}: build it with `cargo build -p holdline`, or set HOLDLINE_BIN",
    .looked_at.display()
)]
pub struct BinaryMissing {
    looked_at: PathBuf,
}

debug_as_display!(BinaryMissing);

/// Returns the binary under test: `HOLDLINE_BIN` if set, otherwise `holdline` in Cargo's output
/// directory.
pub fn holdline_binary() -> Result<PathBuf, BinaryMissing> {
    if let Some(path) = std::env::var_os("HOLDLINE_BIN").map(PathBuf::from) {
        return if path.is_file() { Ok(path) } else { Err(BinaryMissing { looked_at: path }) };
    }
    let own = std::env::current_exe().unwrap_or_default();
    let dir = own.parent().unwrap_or(Path::new("."));
    // Cargo puts test executables in `deps`, one level below the binaries.
    let dir = if dir.ends_with("deps") { dir.join("..") } else { dir.to_owned() };
    let path = dir.join("holdline");
    if path.is_file() { Ok(path) } else { Err(BinaryMissing { looked_at: path }) }
}
