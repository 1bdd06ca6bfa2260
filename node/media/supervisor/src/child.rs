//! Runs the workers of the built-in relay, the audio workers and the decoders as child processes.
//!
//! A worker's standard input is a socket that carries frames in both directions. The worker exits when
//! that closes, so it does not outlive a node that is killed. Its standard output is its end of the link
//! between a worker of the relay and its audio worker.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::net::IpAddr;
use std::num::NonZeroUsize;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use holdline_audio::MAX_CLIP;
use holdline_audio::protocol::{CLIP_RATE_HZ, FromAudio, ToAudio};
use holdline_config::SpeechConfig;
use holdline_http::{Client, Connections};
use holdline_model::audio::Speech;
use holdline_relay::protocol::{FromRelay, MAX_FRAME_BYTES, ToRelay, decode, encode};
use holdline_runtime::NodeRuntime;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::process::{Child, ChildStderr};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use super::audio::{AudioLink, AudioTools, SoundFile, speech};
use super::filter::filter;
use super::runs::WorkerLink;
use super::{Relay, RelayLink};

/// The relay and the audio workers, as hidden commands of a binary.
#[derive(Debug)]
pub struct ChildRelay {
    program: PathBuf,
    workers: NonZeroUsize,
    /// Both ends of each worker's link, so that either process can be restarted alone.
    links: Mutex<BTreeMap<usize, [UnixDatagram; 2]>>,
}

/// A kind of worker, named by the messages that it is sent.
trait WorkerKind: Serialize + Send + 'static {
    type Event: DeserializeOwned + Send + 'static;
    const COMMAND: &'static str;
    /// Its end of the link.
    const END: usize;

    /// Adds what the worker's sandbox keeps it from finding out.
    fn complete(&mut self) {}
}

type LinkTo<K> = WorkerLink<K, <K as WorkerKind>::Event>;

impl WorkerKind for ToRelay {
    type Event = FromRelay;
    const COMMAND: &'static str = ChildRelay::RELAY;
    const END: usize = 0;

    fn complete(&mut self) {
        if let Self::Reserved(reserved) = self {
            reserved.hosts.extend(interface_addresses());
        }
    }
}

impl WorkerKind for ToAudio {
    type Event = FromAudio;
    const COMMAND: &'static str = ChildRelay::AUDIO_WORKER;
    const END: usize = 1;
}

impl ChildRelay {
    /// The commands that the binary must have.
    pub const RELAY: &'static str = "media-relay";
    pub const AUDIO_WORKER: &'static str = "audio-worker";
    pub const AUDIO_DECODER: &'static str = "audio-decode";

    /// Returns a relay with up to `workers` workers, each of which may have an audio worker.
    #[must_use]
    pub fn new(program: PathBuf, workers: NonZeroUsize) -> Self {
        Self { program, workers, links: Mutex::default() }
    }

    fn command(&self, name: &str) -> Command {
        let mut command = Command::new(&self.program);
        // A separate process group keeps Ctrl-C from stopping audio before the drain.
        command.arg0("holdline").arg(name).process_group(0);
        // The node's environment may hold secrets.
        command.env_clear().envs(std::env::var_os(LIBRARY_PATH).map(|path| (LIBRARY_PATH, path)));
        command
    }

    /// Starts a run of a worker, and also returns its process ID.
    fn start<K: WorkerKind>(
        &self,
        runtime: &NodeRuntime,
        worker: usize,
    ) -> io::Result<(LinkTo<K>, Option<u32>)> {
        let link = match self.links.lock().entry(worker) {
            Entry::Occupied(ends) => ends.get()[K::END].try_clone()?,
            Entry::Vacant(ends) => ends.insert(UnixDatagram::pair()?.into())[K::END].try_clone()?,
        };
        let mut command = self.command(K::COMMAND);
        command.stdout(OwnedFd::from(link)).stderr(Stdio::piped());
        let (mut child, socket) = spawn(command)?;
        let pid = child.id();
        if let Some(stderr) = child.stderr.take() {
            runtime.spawn(log(K::COMMAND, stderr));
        }
        let (commands, to_child) = mpsc::channel(MAX_COMMANDS);
        let (from_child, events) = mpsc::channel(QUEUE);
        runtime.tasks.spawn(run::<K>(child, socket, to_child, from_child, runtime.halt.clone()));
        Ok((WorkerLink { commands, events }, pid))
    }
}

impl Relay for ChildRelay {
    fn workers(&self) -> NonZeroUsize {
        self.workers
    }

    fn connect(&self, runtime: &NodeRuntime, worker: usize) -> io::Result<RelayLink> {
        let (link, pid) = self.start::<ToRelay>(runtime, worker)?;
        info!(event = "media.relay_started", pid, "media relay started");
        Ok(link)
    }
}

impl AudioTools for ChildRelay {
    fn connect_audio(&self, runtime: &NodeRuntime, worker: usize) -> io::Result<AudioLink> {
        let (link, pid) = self.start::<ToAudio>(runtime, worker)?;
        info!(event = "audio.worker_started", pid, "audio worker started");
        Ok(link)
    }

    fn download(&self, client: Client, url: String) -> BoxFuture<'_, Result<SoundFile, String>> {
        Box::pin(async move {
            let response = Connections::default().get_following(&client, &url).await;
            let response = response.map_err(|error| error.to_string())?;
            if !response.is_success() {
                return Err(format!("HTTP status {}", response.status));
            }
            Ok(SoundFile { max_age: response.max_age(), bytes: response.body })
        })
    }

    fn speak(
        &self,
        config: SpeechConfig,
        speech: Speech,
    ) -> BoxFuture<'_, Result<Vec<u8>, String>> {
        speech::speak(config, speech).boxed()
    }

    fn decode(&self, file: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, String>> {
        let max_bytes = 2 * CLIP_RATE_HZ as usize * (MAX_CLIP.as_secs() as usize + 1);
        let decoded =
            filter(self.command(Self::AUDIO_DECODER), false, file, max_bytes, DECODE_TIMEOUT);
        let cause = |message: String| message.trim_start_matches("holdline: ").to_owned();
        decoded.map(move |result| result.map_err(|error| cause(error.to_string()))).boxed()
    }
}

/// Starts a process, and returns it with the socket that is its standard input.
fn spawn(mut command: Command) -> io::Result<(Child, UnixStream)> {
    let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
    ours.set_nonblocking(true)?;
    let socket = UnixStream::from_std(ours)?;
    command.stdin(OwnedFd::from(theirs));
    let child = tokio::process::Command::from(command).kill_on_drop(true).spawn()?;
    Ok((child, socket))
}

/// Runs the child until it fails or the node halts. `events` closes only once the child is reaped,
/// so that its successor finds the ports free.
async fn run<K: WorkerKind>(
    mut child: Child,
    socket: UnixStream,
    commands: mpsc::Receiver<K>,
    events: mpsc::Sender<K::Event>,
    halt: CancellationToken,
) {
    let (reader, writer) = socket.into_split();
    let checks_left = AtomicU32::new(CHECKS_AT_START);
    let pid = child.id();
    let failure = tokio::select! {
        biased;
        () = halt.cancelled() => None,
        result = read(reader, &events, &checks_left) => result.err(),
        result = write(writer, commands) => result.err(),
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
        let worker = K::COMMAND;
        error!(event = "media.relay_failed", worker, %error, status, "a media worker failed; restarting it");
    }
}

async fn write<K: WorkerKind>(
    mut socket: OwnedWriteHalf,
    mut commands: mpsc::Receiver<K>,
) -> io::Result<()> {
    let mut batch = Vec::new();
    while commands.recv_many(&mut batch, QUEUE).await > 0 {
        batch.iter_mut().for_each(K::complete);
        let frames: Vec<_> = batch.drain(..).map(|command| encode(&command)).collect();
        socket.write_all(&frames.concat()).await?;
    }
    Ok(())
}

/// Returns the addresses of this machine, or none if they cannot be listed.
fn interface_addresses() -> impl Iterator<Item = IpAddr> {
    nix::ifaddrs::getifaddrs().into_iter().flatten().filter_map(|interface| {
        let address = interface.address?;
        let v4 = address.as_sockaddr_in().map(|address| IpAddr::from(address.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|address| address.ip().into()))
    })
}

async fn read<E: DeserializeOwned>(
    socket: OwnedReadHalf,
    events: &mpsc::Sender<E>,
    checks_left: &AtomicU32,
) -> io::Result<()> {
    let mut socket = BufReader::new(socket);
    let mut body = Vec::new();
    loop {
        let length = socket.read_u32().await? as usize;
        if length > MAX_FRAME_BYTES {
            return Err(io::Error::other("it sent an oversized frame"));
        }
        body.resize(length, 0);
        socket.read_exact(&mut body).await?;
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

async fn log(worker: &'static str, stderr: ChildStderr) {
    let mut stderr = BufReader::new(stderr);
    let mut line = Vec::new();
    while let Ok(1..) = (&mut stderr).take(MAX_LINE_BYTES).read_until(b'\n', &mut line).await {
        let text = String::from_utf8_lossy(&line).into_owned();
        warn!(
            event = "media.relay_output",
            worker,
            text = text.trim_end(),
            "a media worker wrote a message"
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
const DECODE_TIMEOUT: Duration = Duration::from_secs(15);

/// Longer lines of standard error are split.
const MAX_LINE_BYTES: u64 = 2_048;

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a shell script as the relay, and returns once it is reaped.
    async fn run_script(script: &str, halt: CancellationToken) {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        let (child, socket) = spawn(command).unwrap();
        let (_commands, to_child) = mpsc::channel(1);
        let (from_child, mut events) = mpsc::channel(1);
        let ran = run::<ToRelay>(child, socket, to_child, from_child, halt);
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
        run_script("echo garbage >&0; exec sleep 60", halt.clone()).await;
        halt.cancel();
        run_script("exec cat", halt).await;
    }
}
