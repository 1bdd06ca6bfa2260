//! The library that intercepts a node's `fsync` calls, which safe Rust cannot do. See
//! `c/fsync_shim.c`.

use std::path::{Path, PathBuf};

use super::command::run;

const SOURCE: &str = include_str!("../../c/fsync_shim.c");

/// Compiles the library into a directory, and returns its path.
pub(super) fn build(dir: &Path) -> anyhow::Result<PathBuf> {
    let (source, library) = (dir.join("fsync_shim.c"), dir.join("fsync_shim.so"));
    std::fs::write(&source, SOURCE)?;
    run(&format!("gcc -O1 -shared -fPIC -o {} {} -ldl", library.display(), source.display()))?;
    Ok(library)
}
