//! Runs each worker of the built-in relay as a child process, with frames on its standard input and output.
//!
//! The child exits when its input closes, so it does not outlive a node that is killed.

use std::io;
use std::net::IpAddr;
use std::num::NonZeroUsize;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use holdline_media::protocol::{FromRelay, MAX_FRAME_BYTES, ToRelay, decode, encode};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use super::{Relay, RelayLink};
use crate::runtime::NodeRuntime;

/// The command that runs the relay.
#[derive(Clone, Debug)]
pub struct ChildRelay {
    pub program: PathBuf,
    pub args: Vec<String>,
    pub workers: NonZeroUsize,
}

impl Relay for ChildRelay {
    fn workers(&self) -> NonZeroUsize {
        self.workers
    }

    fn connect(&self, runtime: &NodeRuntime) -> io::Result<RelayLink> {
        let mut command = std::process::Command::new(&self.program);
        // A separate process group keeps Ctrl-C from stopping audio before the drain.
        command.arg0("holdline").args(&self.args).process_group(0);
        // The node's environment may hold secrets.
        command.env_clear().envs(std::env::var_os(LIBRARY_PATH).map(|path| (LIBRARY_PATH, path)));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = Command::from(command).kill_on_drop(true).spawn()?;
        info!(event = "media.relay_started", pid = child.id(), "media relay started");
        if let Some(stderr) = child.stderr.take() {
            runtime.spawn(log(stderr));
        }
        let (commands, to_child) = mpsc::channel(MAX_COMMANDS);
        let (from_child, events) = mpsc::channel(QUEUE);
        runtime.tasks.spawn(run(child, to_child, from_child, runtime.halt.clone()));
        Ok(RelayLink { commands, events })
    }
}

/// Runs the child until it fails or the node halts. `events` closes only once the child is reaped,
/// so that its successor finds the ports free.
async fn run(
    mut child: Child,
    commands: mpsc::Receiver<ToRelay>,
    events: mpsc::Sender<FromRelay>,
    halt: CancellationToken,
) {
    let (Some(stdin), Some(stdout)) = (child.stdin.take(), child.stdout.take()) else { return };
    let checks_left = AtomicU32::new(CHECKS_AT_START);
    let pid = child.id();
    let failure = tokio::select! {
        biased;
        () = halt.cancelled() => None,
        result = read(stdout, &events, &checks_left) => result.err(),
        result = write(stdin, commands) => result.err(),
        () = watchdog(&checks_left, pid) => Some(io::Error::other("it has stopped sending heartbeats")),
    };
    if failure.is_none() && timeout(EXIT_TIMEOUT, child.wait()).await.is_ok() {
        return;
    }
    // This fails only if the child has exited already.
    let _exited = child.start_kill();
    let status = timeout(EXIT_TIMEOUT, child.wait()).await.ok().and_then(Result::ok);
    if let Some(error) = failure {
        let status = status.map(|status| status.to_string());
        error!(event = "media.relay_failed", %error, status, "the media relay failed; restarting it");
    }
}

async fn write(mut stdin: ChildStdin, mut commands: mpsc::Receiver<ToRelay>) -> io::Result<()> {
    let mut batch: Vec<ToRelay> = Vec::new();
    while commands.recv_many(&mut batch, QUEUE).await > 0 {
        for command in &mut batch {
            if let ToRelay::Reserved(reserved) = command {
                reserved.hosts.extend(interface_addresses());
            }
        }
        let frames: Vec<_> = batch.drain(..).map(|command| encode(&command)).collect();
        stdin.write_all(&frames.concat()).await?;
    }
    Ok(())
}

/// Returns the addresses of this machine, or none if they cannot be listed. The sandbox keeps the relay
/// from listing them itself.
fn interface_addresses() -> impl Iterator<Item = IpAddr> {
    nix::ifaddrs::getifaddrs().into_iter().flatten().filter_map(|interface| {
        let address = interface.address?;
        let v4 = address.as_sockaddr_in().map(|address| IpAddr::from(address.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|address| address.ip().into()))
    })
}

async fn read(
    stdout: ChildStdout,
    events: &mpsc::Sender<FromRelay>,
    checks_left: &AtomicU32,
) -> io::Result<()> {
    let mut stdout = BufReader::new(stdout);
    let mut body = Vec::new();
    loop {
        let length = stdout.read_u32().await? as usize;
        if length > MAX_FRAME_BYTES {
            return Err(io::Error::other("it sent an oversized frame"));
        }
        body.resize(length, 0);
        stdout.read_exact(&mut body).await?;
        let event = decode(&body).map_err(|error| io::Error::other(error.to_string()))?;
        // A supervisor that is waiting for the disk must not make the relay appear to hang.
        checks_left.store(u32::MAX, Ordering::Relaxed);
        if events.send(event).await.is_err() {
            return Ok(());
        }
        checks_left.store(CHECKS, Ordering::Relaxed);
    }
}

/// Returns when the relay has been silent for too long. It counts checks rather than time, so a
/// pause of this process counts only once.
async fn watchdog(checks_left: &AtomicU32, pid: Option<u32>) {
    let mut starvation = Starvation::default();
    while starvation.excuses(pid.and_then(cpu_time))
        || checks_left.fetch_sub(1, Ordering::Relaxed) > 0
    {
        sleep(CHECK_INTERVAL).await;
    }
}

/// Distinguishes a slow relay, which gets a little CPU time, from one that is blocked or in an endless
/// loop. A restart would cost a slow relay more of the time that it lacks.
#[derive(Debug, Default)]
struct Starvation {
    /// The relay's CPU time at the previous check.
    cpu_time: Option<Duration>,
    slow_checks: u32,
}

impl Starvation {
    /// Returns whether a check does not count, given the relay's CPU time so far.
    fn excuses(&mut self, cpu_time: Option<Duration>) -> bool {
        let before = std::mem::replace(&mut self.cpu_time, cpu_time);
        let used = cpu_time.zip(before).map(|(now, before)| now.saturating_sub(before));
        let is_slow = used.is_some_and(|used| !used.is_zero() && used < CHECK_INTERVAL / 2);
        self.slow_checks = (self.slow_checks + u32::from(is_slow)) % SLOW_FACTOR;
        is_slow && self.slow_checks > 0
    }
}

/// Returns the CPU time of a process, in finer steps than `/proc` has.
fn cpu_time(pid: u32) -> Option<Duration> {
    let pid = nix::unistd::Pid::from_raw(pid.try_into().ok()?);
    nix::time::clock_getcpuclockid(pid).ok()?.now().ok().map(Duration::from)
}

async fn log(stderr: ChildStderr) {
    let mut stderr = BufReader::new(stderr);
    let mut line = Vec::new();
    while let Ok(1..) = (&mut stderr).take(MAX_LINE_BYTES).read_until(b'\n', &mut line).await {
        let text = String::from_utf8_lossy(&line).into_owned();
        warn!(
            event = "media.relay_output",
            text = text.trim_end(),
            "the media relay wrote a message"
        );
        line.clear();
    }
}

/// The only variable that the child inherits. The binary may be unable to start without it.
const LIBRARY_PATH: &str = "LD_LIBRARY_PATH";

/// The number of commands that may wait for a worker. It exceeds the sessions of any takeover.
const MAX_COMMANDS: usize = 65_536;

/// The number of commands in one write, and of events that may wait. The reader then waits too.
const QUEUE: usize = 256;

/// A relay hangs after 3 s of silence, or after 10 s if it is still starting.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const CHECKS: u32 = 12;
const CHECKS_AT_START: u32 = 40;

/// A slow relay may be silent for this many times as long.
const SLOW_FACTOR: u32 = 10;

const EXIT_TIMEOUT: Duration = Duration::from_secs(1);

/// Longer lines of standard error are split.
const MAX_LINE_BYTES: u64 = 2_048;

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a shell script as the relay, and returns once it is reaped.
    async fn run_script(script: &str, halt: CancellationToken) {
        let mut command = Command::new("sh");
        command.args(["-c", script]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let (_commands, to_child) = mpsc::channel(1);
        let (from_child, mut events) = mpsc::channel(1);
        let ran = run(command.kill_on_drop(true).spawn().unwrap(), to_child, from_child, halt);
        timeout(Duration::from_secs(8), ran).await.unwrap();
        assert!(events.recv().await.is_none());
    }

    #[test]
    fn only_a_relay_that_gets_a_little_cpu_time_may_be_silent_for_longer() {
        let counted = |used_ms: u64| {
            let mut starvation = Starvation::default();
            starvation.excuses(Some(Duration::ZERO));
            let times = (1..=40_u64).map(|check| Duration::from_millis(check * used_ms));
            times.filter(|time| !starvation.excuses(Some(*time))).count()
        };
        assert_eq!([0, 1, 25, 250].map(counted), [40, 4, 4, 40]);
        assert!(cpu_time(std::process::id()) > Some(Duration::ZERO));
    }

    #[tokio::test]
    async fn a_run_ends_when_the_child_exits_or_writes_garbage_or_the_node_halts() {
        let halt = CancellationToken::new();
        run_script("exit 1", halt.clone()).await;
        run_script("echo garbage; exec sleep 60", halt.clone()).await;
        halt.cancel();
        run_script("exec cat", halt).await;
    }
}
