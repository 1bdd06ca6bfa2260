//! C helpers, compiled on demand. Safe Rust can neither intercept `fsync` in another process nor
//! shut down a file system.

use std::path::{Path, PathBuf};

use super::command::{CommandError, has, run};

const SHIM: &str = include_str!("../../c/fsync_shim.c");
const SHUTDOWN: &str = include_str!("../../c/ext4_shutdown.c");

/// The paths of the compiled helpers.
#[derive(Clone, Debug)]
pub struct Tools {
    /// The library to preload; see `c/fsync_shim.c`.
    pub fsync_shim: PathBuf,
    /// The executable built from `c/ext4_shutdown.c`.
    pub ext4_shutdown: PathBuf,
}

/// The helpers cannot be built.
#[derive(Debug, thiserror::Error)]
pub enum ToolsError {
    /// A source file cannot be written.
    #[error("{}: {cause}", .path.display())]
    File { path: PathBuf, cause: std::io::Error },
    /// The compiler failed.
    #[error(transparent)]
    Compiler(#[from] CommandError),
}

impl Tools {
    /// Checks that the helpers can be built on this machine.
    ///
    /// # Errors
    /// Fails if gcc is not installed.
    pub fn available() -> Result<(), String> {
        if has("gcc") { Ok(()) } else { Err("gcc is not installed: apt-get install gcc".into()) }
    }

    /// Compiles the helpers into a directory.
    ///
    /// # Errors
    /// Fails if a file cannot be written or the compiler fails.
    pub fn build(dir: &Path) -> Result<Self, ToolsError> {
        let source = |name: &str, text: &str| {
            let path = dir.join(name);
            let failed = |cause| ToolsError::File { path: path.clone(), cause };
            std::fs::write(&path, text).map_err(failed).map(|()| path.clone())
        };
        let shim = source("fsync_shim.c", SHIM)?;
        let shutdown = source("ext4_shutdown.c", SHUTDOWN)?;
        let fsync_shim = dir.join("fsync_shim.so");
        let ext4_shutdown = dir.join("ext4_shutdown");
        run(&format!("gcc -O1 -shared -fPIC -o {} {} -ldl", fsync_shim.display(), shim.display()))?;
        run(&format!("gcc -O1 -o {} {}", ext4_shutdown.display(), shutdown.display()))?;
        Ok(Self { fsync_shim, ext4_shutdown })
    }
}
