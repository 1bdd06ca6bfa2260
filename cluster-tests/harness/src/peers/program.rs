//! A running third-party process.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

/// A child process, terminated on drop.
#[derive(Debug)]
pub struct Program {
    name: &'static str,
    child: Child,
    log: PathBuf,
}

#[derive(thiserror::Error)]
pub enum PeerError {
    #[error("{name} is not installed: apt-get install -y --no-install-recommends {package}")]
    Missing { name: &'static str, package: &'static str },
    #[error("{name}: {cause}")]
    Process { name: &'static str, cause: io::Error },
    #[error("{name}: timed out after {limit:?} waiting for: {what}; output:\n{printed}")]
    Late { name: &'static str, what: String, limit: Duration, printed: String },
    #[error("{name}: {what}; output:\n{printed}")]
    Failed { name: &'static str, what: String, printed: String },
}

debug_as_display!(PeerError);

impl Program {
    /// Starts a process and writes its output to `log`.
    pub fn start(
        name: &'static str,
        package: &'static str,
        command: &mut Command,
        log: &Path,
    ) -> Result<Self, PeerError> {
        Self::start_with(name, package, command.stdin(Stdio::null()), log)
    }

    /// Like [`Program::start`], and returns the process's standard input.
    pub fn start_with_stdin(
        name: &'static str,
        package: &'static str,
        command: &mut Command,
        log: &Path,
    ) -> Result<(Self, ChildStdin), PeerError> {
        let mut program = Self::start_with(name, package, command.stdin(Stdio::piped()), log)?;
        let input = program.child.stdin.take();
        let input = input.ok_or_else(|| {
            let cause = io::Error::other("standard input is not available");
            PeerError::Process { name, cause }
        })?;
        Ok((program, input))
    }

    fn start_with(
        name: &'static str,
        package: &'static str,
        command: &mut Command,
        log: &Path,
    ) -> Result<Self, PeerError> {
        let process = |cause| PeerError::Process { name, cause };
        let output = File::create(log).map_err(process)?;
        let errors = output.try_clone().map_err(process)?;
        command.stdout(output).stderr(errors);
        let child = command.spawn().map_err(|cause| match cause.kind() {
            io::ErrorKind::NotFound => PeerError::Missing { name, package },
            _ => process(cause),
        })?;
        Ok(Self { name, child, log: log.to_owned() })
    }

    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the last 30 lines of output.
    #[must_use]
    pub fn printed(&self) -> String {
        let printed = self.all_printed();
        let lines: Vec<&str> = printed.lines().rev().take(30).collect();
        lines.into_iter().rev().collect::<Vec<_>>().join("\n")
    }

    /// Returns all output.
    #[must_use]
    pub fn all_printed(&self) -> String {
        String::from_utf8_lossy_owned(fs::read(&self.log).unwrap_or_default())
    }

    /// Fails if the process has exited.
    pub fn check_alive(&mut self) -> Result<(), PeerError> {
        let name = self.name;
        let printed = self.printed();
        match self.child.try_wait() {
            Ok(None) => Ok(()),
            Ok(Some(status)) => Err(PeerError::Failed {
                name,
                what: format!("exited unexpectedly ({status})"),
                printed,
            }),
            Err(cause) => Err(PeerError::Process { name, cause }),
        }
    }

    /// Returns a timeout error that includes the end of the output.
    #[must_use]
    pub fn late(&self, what: impl Into<String>, limit: Duration) -> PeerError {
        PeerError::Late { name: self.name, what: what.into(), limit, printed: self.printed() }
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // Send SIGTERM first, so that the process also stops its children.
        if let Some(pid) = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw) {
            let _signaled = kill_process(pid, Signal::TERM);
        }
        for _ in 0..100 {
            if matches!(self.child.try_wait(), Ok(Some(_)) | Err(_)) {
                return;
            }
            #[allow(clippy::disallowed_methods, reason = "drop cannot await; it is bounded")]
            std::thread::sleep(Duration::from_millis(20));
        }
        let _killed = self.child.kill();
        let _reaped = self.child.wait();
    }
}
