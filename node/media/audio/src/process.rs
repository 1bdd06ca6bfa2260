//! The two sandboxed processes, each with one thread: the audio worker and the decoder of files.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd};
use std::time::{Duration, Instant};

use holdline_relay::link::Link;
use holdline_relay::pipe::{Input, Reader, Writer};
use holdline_relay::sandbox::{self, Allowed};
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use nix::libc;
use nix::sys::signal::{SigSet, Signal};
use nix::time::ClockId;
use rand::SeedableRng as _;
use rand_chacha::ChaCha20Rng;
use rustix::process::{Resource, Rlimit, setrlimit};

use crate::file::{self, MAX_FILE_BYTES};
use crate::protocol::{AudioStatus, FromAudio, ToAudio};
use crate::worker::Worker;

const NODE: Token = Token(0);
const LINK: Token = Token(1);
const STATUS_INTERVAL: Duration = Duration::from_secs(1);
/// While this many messages wait for the node, further audio is dropped. It would otherwise displace
/// the marks and digits in the writer's queue, which holds twice as many.
const MAX_BACKLOG: usize = 8_192;

const WORKER_CALLS: &[Allowed<'static>] = &[
    (libc::SYS_epoll_pwait, &[]),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_epoll_wait, &[]),
];

/// The CPU time after which the kernel kills a decoder. The longest file needs a few seconds.
const DECODER_CPU_S: u64 = 20;

fn isolate() -> io::Result<()> {
    // A terminal or systemd signals the node and its children together, but the node must drain first.
    SigSet::from_iter([Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP]).thread_block()?;
    sandbox::isolate()
}

/// Decodes the WAV or MP3 file on standard input, and writes the bytes of
/// [`crate::protocol::Samples::Linear`] to standard output. The process must have no other thread.
///
/// # Errors
/// If the sandbox cannot be set up, a pipe fails, or the file cannot be played. The message is one line.
pub fn run_decoder() -> io::Result<()> {
    isolate()?;
    // This fails only if the process already has a stricter limit.
    let limit = Some(DECODER_CPU_S);
    let _optional = setrlimit(Resource::Cpu, Rlimit { current: limit, maximum: limit });
    sandbox::restrict(&[])?;
    let mut bytes = Vec::new();
    io::stdin().lock().take(MAX_FILE_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    let samples = file::decode(&bytes).map_err(io::Error::other)?;
    bytes.clear();
    bytes.extend(samples.into_iter().flat_map(i16::to_le_bytes));
    let mut output = io::stdout().lock();
    output.write_all(&bytes)?;
    output.flush()
}

/// Runs an audio worker until standard input ends. That is a stream socket to the node, and standard
/// output is the link to the relay. The process must have no other thread.
///
/// # Errors
/// If the sandbox cannot be set up, the socket or the poller fails, or the node sends something other
/// than [`crate::protocol`].
pub fn run_worker() -> io::Result<()> {
    isolate()?;
    serve(io::stdin().as_fd(), io::stdout().as_fd())
}

#[expect(clippy::disallowed_methods, reason = "this is the worker's only clock")]
fn now() -> Instant {
    Instant::now()
}

fn cpu_time() -> Duration {
    ClockId::CLOCK_THREAD_CPUTIME_ID.now().map_or(Duration::ZERO, Duration::from)
}

/// Confines the calling thread, and serves the node.
pub(crate) fn serve(node: BorrowedFd<'_>, link: BorrowedFd<'_>) -> io::Result<()> {
    let mut poll = Poll::new()?;
    rustix::io::ioctl_fionbio(node, true)?;
    let both = Interest::READABLE | Interest::WRITABLE;
    poll.registry().register(&mut SourceFd(&node.as_raw_fd()), NODE, both)?;
    poll.registry().register(&mut SourceFd(&link.as_raw_fd()), LINK, Interest::READABLE)?;
    let mut process = Process::new(node, link)?;
    sandbox::restrict(WORKER_CALLS)?;
    let mut events = Events::with_capacity(2);
    while let Some(idle) = process.turn()? {
        match poll.poll(&mut events, Some(idle)) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            result => result?,
        }
        for event in &events {
            if event.token() == NODE {
                process.input = Input::Ready;
                process.writer.is_full = false;
            } else {
                process.is_link_readable = true;
            }
        }
    }
    Ok(())
}

struct Process<'a> {
    worker: Worker,
    node: BorrowedFd<'a>,
    reader: Reader,
    input: Input,
    writer: Writer,
    /// The number of messages since the writer was last empty.
    backlog: usize,
    link: Link<BorrowedFd<'a>>,
    is_link_readable: bool,
    /// See [`AudioStatus::packets`].
    packets: u64,
    /// The time of the latest status, and the CPU time until then.
    status_at: Instant,
    status_cpu: Duration,
}

impl<'a> Process<'a> {
    fn new(node: BorrowedFd<'a>, link: BorrowedFd<'a>) -> io::Result<Self> {
        let mut seed = [0; 32];
        getrandom::fill(&mut seed).map_err(|error| io::Error::other(error.to_string()))?;
        let mut writer = Writer::default();
        writer.push(&FromAudio::Status(AudioStatus::default()));
        Ok(Self {
            worker: Worker::new(ChaCha20Rng::from_seed(seed)),
            node,
            reader: Reader::default(),
            input: Input::Ready,
            writer,
            backlog: 0,
            link: Link::new(link)?,
            is_link_readable: true,
            packets: 0,
            status_at: now(),
            status_cpu: cpu_time(),
        })
    }

    /// Reads once from each side, and does what is due. Returns how long it may then wait, or `None`
    /// if the node has gone.
    fn turn(&mut self) -> io::Result<Option<Duration>> {
        let mut messages: Vec<ToAudio> = Vec::new();
        if self.input == Input::Ready {
            self.input = self.reader.read(self.node, &mut messages)?;
        }
        if self.input == Input::Ended {
            return Ok(None);
        }
        let mut packets = Vec::new();
        self.is_link_readable = self.is_link_readable && self.link.receive(&mut packets);
        let began = now();
        messages.into_iter().for_each(|message| self.worker.handle(began, message));
        packets.iter().for_each(|packet| self.worker.receive(began, packet));
        self.worker.tick(began);
        if began >= self.status_at + STATUS_INTERVAL {
            self.report_status(began);
        }
        self.flush()?;

        // Events are edge-triggered, so whatever has not been read to its end gets no further one.
        if self.input == Input::Ready || self.is_link_readable {
            return Ok(Some(Duration::ZERO));
        }
        let timers = self.worker.next_timer().into_iter();
        let next = timers.fold(self.status_at + STATUS_INTERVAL, Instant::min);
        Ok(Some(next.saturating_duration_since(now())))
    }

    fn report_status(&mut self, now: Instant) {
        let elapsed = now - std::mem::replace(&mut self.status_at, now);
        let cpu = cpu_time();
        let used = cpu.saturating_sub(std::mem::replace(&mut self.status_cpu, cpu));
        self.worker.outbox.messages.push(FromAudio::Status(AudioStatus {
            packets: std::mem::take(&mut self.packets),
            late: std::mem::take(&mut self.worker.outbox.late),
            load_permille: (1_000.0 * used.div_duration_f64(elapsed)) as u32,
        }));
    }

    fn flush(&mut self) -> io::Result<()> {
        let outbox = &mut self.worker.outbox;
        self.packets += outbox.packets.len() as u64;
        outbox.packets.drain(..).for_each(|packet| self.link.push(&packet));
        self.link.flush();
        for message in outbox.messages.drain(..) {
            let is_audio = matches!(
                message,
                FromAudio::Captured { .. } | FromAudio::Voice(_) | FromAudio::Mix { .. }
            );
            if self.backlog < MAX_BACKLOG || !is_audio {
                self.backlog += 1;
                self.writer.push(&message);
            }
        }
        self.writer.flush(self.node)?;
        if !self.writer.is_full {
            self.backlog = 0;
        }
        Ok(())
    }
}
