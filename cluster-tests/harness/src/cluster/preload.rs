//! `LD_PRELOAD` libraries that inject disk and clock faults into nodes.

use std::fs;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Compiles `tests/fail_sync.c`, which makes `fsync` fail or hang, into `dir`.
pub fn faulty_sync(dir: &Path) -> io::Result<PathBuf> {
    compile(dir, "fail_sync")
}

/// Controls the clocks that a node sees (`tests/clocks.c`).
#[derive(Clone, Debug)]
pub struct FakeClocks {
    library: PathBuf,
    file: PathBuf,
}

impl FakeClocks {
    /// Creates clocks with no offset, backed by files in `dir`.
    pub fn make(dir: &Path, node: u64) -> io::Result<Self> {
        let clocks =
            Self { library: compile(dir, "clocks")?, file: dir.join(format!("clocks-{node}")) };
        fs::write(&clocks.file, [b'0'; 40])?;
        Ok(clocks)
    }

    /// Returns the environment variables that make a process use these clocks.
    #[must_use]
    pub fn env(&self) -> [(String, String); 2] {
        let text = |path: &Path| path.display().to_string();
        [("LD_PRELOAD".into(), text(&self.library)), ("CLOCKS".into(), text(&self.file))]
    }

    /// Simulates a machine suspension of `ms` milliseconds. The process must have been paused for
    /// that time.
    pub fn stand_still(&self, ms: u64) -> io::Result<()> {
        let text = fs::read_to_string(&self.file)?;
        let before: u64 = text.get(..20).and_then(|text| text.parse().ok()).unwrap_or(0);
        self.write(0, &format!("{:020}", before + ms))
    }

    /// Advances the monotonic clocks by `ms` milliseconds from their true time.
    pub fn skip(&self, ms: i64) -> io::Result<()> {
        self.write(0, &format!("{:020}", -ms))
    }

    /// Sets the offset of the wall clock in milliseconds.
    pub fn set_ahead(&self, ms: i64) -> io::Result<()> {
        self.write(20, &format!("{ms:020}"))
    }

    /// Writes in place, because processes have the file mapped.
    fn write(&self, at: u64, text: &str) -> io::Result<()> {
        fs::File::options().write(true).open(&self.file)?.write_all_at(text.as_bytes(), at)
    }
}

fn compile(dir: &Path, name: &str) -> io::Result<PathBuf> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests").join(name).with_extension("c");
    let library = dir.join(name).with_extension("so");
    if library.exists() {
        // Do not overwrite it: a running process may have it mapped.
        return Ok(library);
    }
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-O1", "-o"]).arg(&library).arg(source).arg("-ldl");
    match compiler.status() {
        Ok(status) if status.success() => Ok(library),
        result => Err(io::Error::other(format!("cc cannot compile {name}.c: {result:?}"))),
    }
}
