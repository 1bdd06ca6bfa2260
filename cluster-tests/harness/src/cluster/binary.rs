//! Locates the `holdline` binary and its variants.

use std::path::{Path, PathBuf};

/// A binary that a test needs does not exist.
#[derive(thiserror::Error)]
pub enum BinaryMissing {
    #[error("{} does not exist: build it with `cargo build --bin {name}`", .path.display())]
    NotBuilt { name: &'static str, path: PathBuf },
    #[error("HOLDLINE_BIN names {}, which is not a file: correct or unset it", .0.display())]
    NotAFile(PathBuf),
}

debug_as_display!(BinaryMissing);

/// Returns the binary under test: `HOLDLINE_BIN` if set, otherwise `holdline` in Cargo's output
/// directory.
pub fn holdline_binary() -> Result<PathBuf, BinaryMissing> {
    match std::env::var_os("HOLDLINE_BIN").map(PathBuf::from) {
        Some(path) if path.is_file() => Ok(path),
        Some(path) => Err(BinaryMissing::NotAFile(path)),
        None => built_binary("holdline"),
    }
}

/// Returns a binary in Cargo's output directory, such as one of `cluster-tests/variants`.
pub fn built_binary(name: &'static str) -> Result<PathBuf, BinaryMissing> {
    let own = std::env::current_exe().unwrap_or_default();
    // Cargo puts test executables in `build/PACKAGE/HASH/out`, below the binaries.
    let is_test = own.parent().is_some_and(|dir| dir.ends_with("out"));
    let dir = own.ancestors().nth(if is_test { 5 } else { 1 }).unwrap_or(Path::new("."));
    let path = dir.join(name);
    if path.is_file() { Ok(path) } else { Err(BinaryMissing::NotBuilt { name, path }) }
}
