//! Runs a short-lived process that converts its standard input to its standard output.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::Child;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::confinement::confine_thread;

/// Why a process has produced no output.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FilterError {
    #[error("the process cannot be run: {0}")]
    Io(#[from] io::Error),
    #[error("the process took longer than {0:?}")]
    Timeout(Duration),
    #[error("the output is larger than {0} bytes")]
    TooLarge(usize),
    /// The last line of its standard error, or else its exit status.
    #[error("{0}")]
    Failed(String),
}

/// Kills a process that has not been reaped, and those that it has started.
#[derive(Debug)]
struct ProcessGroup {
    child: Child,
    /// Its directory for temporary files, which is removed with it.
    _scratch: Option<TempDir>,
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(pid) = self.child.id() {
            let _exited = killpg(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL);
        }
    }
}

/// Returns the output of `command` for `input`. The caller must limit how many run at once.
pub(crate) async fn filter(
    command: Command,
    is_confined: bool,
    input: Vec<u8>,
    max_bytes: usize,
    timeout: Duration,
) -> Result<Vec<u8>, FilterError> {
    let run =
        async { exchange(&mut spawn(command, is_confined).await?.child, input, max_bytes).await };
    tokio::time::timeout(timeout, run).await.map_err(|_| FilterError::Timeout(timeout))?
}

/// Starts the process from a thread of its own, whose low priority and restrictions it inherits.
async fn spawn(mut command: Command, is_confined: bool) -> io::Result<ProcessGroup> {
    command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let runtime = Handle::current();
    let (result, spawned) = oneshot::channel();
    std::thread::Builder::new().name("spawn".to_owned()).spawn(move || {
        // The process works even if these steps fail.
        let _ = rustix::process::setpriority_process(None, NICE);
        let _ = rustix::thread::clear_ambient_capability_set();
        let _entered = runtime.enter();
        // Piper needs temporary files. Other commands work on a read-only system too.
        let scratch = is_confined.then(tempfile::tempdir).and_then(Result::ok);
        let path = scratch.as_ref().map(TempDir::path);
        command.envs(path.map(|path| ("TMPDIR", path)));
        let confined = if is_confined { confine_thread(path) } else { Ok(()) };
        let child = confined.and_then(|()| tokio::process::Command::from(command).spawn());
        let _abandoned = result.send(child.map(|child| ProcessGroup { child, _scratch: scratch }));
    })?;
    spawned.await.map_err(io::Error::other)?
}

async fn exchange(
    child: &mut Child,
    input: Vec<u8>,
    max_bytes: usize,
) -> Result<Vec<u8>, FilterError> {
    let pipes = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    let (Some(mut stdin), Some(stdout), Some(mut stderr)) = pipes else {
        return Err(io::Error::other("it has no pipes").into());
    };
    let write = async move {
        // The exit status explains why a process has not read all of it.
        let _closed = stdin.write_all(&input).await;
        Ok::<_, FilterError>(())
    };
    let read = async move {
        let mut output = Vec::new();
        stdout.take(max_bytes as u64 + 1).read_to_end(&mut output).await?;
        if output.len() > max_bytes { Err(FilterError::TooLarge(max_bytes)) } else { Ok(output) }
    };
    let read_messages = async move {
        let mut messages = Vec::new();
        (&mut stderr).take(MAX_MESSAGE_BYTES).read_to_end(&mut messages).await?;
        tokio::io::copy(&mut stderr, &mut tokio::io::sink()).await?;
        Ok::<_, FilterError>(String::from_utf8_lossy(&messages).into_owned())
    };
    let ((), output, messages) = tokio::try_join!(write, read, read_messages)?;
    let status = child.wait().await?;
    if status.success() {
        return Ok(output);
    }
    let last = messages.trim().lines().next_back();
    Err(FilterError::Failed(last.map_or_else(|| status.to_string(), str::to_owned)))
}

const NICE: i32 = 10;

/// How much of standard error is kept.
const MAX_MESSAGE_BYTES: u64 = 16_384;

#[cfg(test)]
mod tests {
    use super::*;

    async fn run(script: &str, timeout_ms: u64) -> Result<Vec<u8>, String> {
        let mut command = Command::new("/bin/bash");
        command.args(["-c", script]).env_clear();
        let timeout = Duration::from_millis(timeout_ms);
        filter(command, true, b"text".to_vec(), 100, timeout)
            .await
            .map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn a_confined_process_reaches_neither_the_nodes_files_nor_the_network() {
        assert_eq!(run("cat > $TMPDIR/own; cat $TMPDIR/own", 30_000).await.unwrap(), b"text");
        let key = tempfile::NamedTempFile::new().unwrap();
        let key = key.path().display();
        let environment = format!("cat /proc/{}/environ", std::process::id());
        let socket = "echo > /dev/udp/127.0.0.1/9".to_owned();
        for script in [format!("cat {key}"), format!("echo > {key}"), environment, socket] {
            let error = run(&script, 30_000).await.unwrap_err();
            assert!(error.contains("denied") || error.contains("not permitted"), "{error}");
        }
    }

    #[tokio::test]
    async fn a_process_is_bounded_in_time_and_output_and_its_failure_is_explained() {
        assert_eq!(run("cat", 30_000).await.unwrap(), b"text");
        assert_eq!(run("echo a >&2; echo b >&2; exit 1", 30_000).await.unwrap_err(), "b");
        assert_eq!(run("yes", 30_000).await.unwrap_err(), "the output is larger than 100 bytes");
        assert_eq!(run("sleep 60", 50).await.unwrap_err(), "the process took longer than 50ms");
    }
}
