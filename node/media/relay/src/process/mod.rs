//! A worker of the relay: a process with one thread that connects the core to sockets, pipes and the
//! clock. Workers share nothing.

mod backlog;
mod batch;
pub mod link;
pub mod pipe;
pub mod sandbox;
mod sockets;

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::time::{Duration, Instant};

use holdline_types::audio::AudioPacket;
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use nix::sys::signal::{SigSet, Signal};
use rand::SeedableRng as _;
use rand_chacha::ChaCha20Rng;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use self::batch::Incoming;
use self::link::Link;
use self::pipe::{Input, Reader, Writer};
use self::sockets::Sockets;
use crate::context::{Dropped, Output};
use crate::protocol::{FromRelay, LATE_AFTER, RelayStatus, ToRelay};
use crate::relay::Relay;

const NODE: Token = Token(0);
const LINK: Token = Token(1);
const MAX_EVENTS: usize = 1_024;
/// The number of sockets that are read before commands, timers and the heartbeat have their turn.
const SOCKETS_PER_TURN: usize = 256;
/// The same for the datagrams of the link.
const LINK_READS_PER_TURN: usize = 4;
/// While packets arrive densely, a turn begins only this often. A wakeup costs about as much as a packet.
const TURN_INTERVAL: Duration = Duration::from_millis(1);
const STATUS_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the relay until standard input ends. That is a stream socket to the node, and standard output is
/// the [`link`]. The process must have no other thread.
///
/// # Errors
/// If the sandbox cannot be set up, the pipes or the poller fail, or the node sends something other than [`crate::protocol`].
pub fn run() -> io::Result<()> {
    // A terminal or systemd signals the node and the relay together, but the node must drain first.
    SigSet::from_iter([Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP]).thread_block()?;
    sandbox::isolate()?;
    let limit = getrlimit(Resource::Nofile);
    // If the limit stays too low, the status shows sockets that cannot be bound.
    let _optional = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    serve(io::stdin().as_fd(), io::stdout().as_fd())
}

#[expect(clippy::disallowed_methods, reason = "this is the relay's only clock")]
fn now() -> Instant {
    Instant::now()
}

#[expect(clippy::disallowed_methods, reason = "the pause lets packets gather for the next turn")]
fn pause_until(end: Instant) {
    std::thread::sleep(end.saturating_duration_since(now()));
}

/// Confines the calling thread, and serves the node.
pub(crate) fn serve(node: BorrowedFd<'_>, link: BorrowedFd<'_>) -> io::Result<()> {
    let mut poll = Poll::new()?;
    rustix::io::ioctl_fionbio(node, true)?;
    for (pipe, token, interest) in
        [(node, NODE, Interest::READABLE | Interest::WRITABLE), (link, LINK, Interest::READABLE)]
    {
        match poll.registry().register(&mut SourceFd(&pipe.as_raw_fd()), token, interest) {
            // A file cannot be polled, and is always ready.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
            result => result?,
        }
    }
    let mut process = Process {
        relay: start()?,
        sockets: Sockets::new(poll.registry().try_clone()?),
        readable: VecDeque::new(),
        writer: Writer::default(),
        link: Link::new(link)?,
        is_link_readable: false,
        status_at: now(),
        incoming: Incoming::new(),
        late: 0,
        longest_wait: Duration::ZERO,
    };
    sandbox::restrict(sockets::SYSTEM_CALLS)?;
    let mut events = Events::with_capacity(MAX_EVENTS);
    let mut reader = Reader::default();
    let mut messages = Vec::new();
    let mut state = Input::Ready;
    let mut forwarded_at = now();
    loop {
        if state == Input::Ready {
            state = reader.read(node, &mut messages)?;
            messages.drain(..).for_each(|message| process.handle(message));
        }
        if state == Input::Ended {
            return Ok(());
        }
        let began = now();
        let has_packets = !process.readable.is_empty();
        process.forward();
        process.link.flush();
        process.inject();
        let idle = process.run_timers();
        process.writer.flush(node)?;

        // Events are edge-triggered, so whatever has not been read to its end gets no further one.
        let is_busy =
            state == Input::Ready || !process.readable.is_empty() || process.is_link_readable;
        if has_packets {
            if !is_busy && began < forwarded_at + 2 * TURN_INTERVAL {
                pause_until(began + TURN_INTERVAL);
            }
            forwarded_at = began;
        }
        match poll.poll(&mut events, Some(if is_busy { Duration::ZERO } else { idle })) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            result => result?,
        }
        for event in &events {
            match event.token() {
                NODE => {
                    state = Input::Ready;
                    process.writer.is_full = false;
                }
                LINK => process.is_link_readable = true,
                token => process.list(token),
            }
        }
    }
}

struct Process<'a> {
    relay: Relay,
    sockets: Sockets,
    /// The sockets that may have packets, each at most once.
    readable: VecDeque<Token>,
    writer: Writer,
    link: Link<BorrowedFd<'a>>,
    is_link_readable: bool,
    status_at: Instant,
    incoming: Incoming,
    /// See [`RelayStatus::late`].
    late: u64,
    /// See [`RelayStatus::delay_max_us`].
    longest_wait: Duration,
}

fn start() -> io::Result<Relay> {
    let mut seed = [0; 32];
    getrandom::fill(&mut seed).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(Relay::new(now(), ChaCha20Rng::from_seed(seed)))
}

impl Process<'_> {
    /// Carries out the outputs of the core.
    fn act(&mut self) {
        let Self { relay, sockets, writer, link, .. } = self;
        let now = relay.cx.now;
        relay.cx.outbox.drain(|output, bytes| match output {
            Output::Transmit { socket, to, packet } => sockets.send(socket, to, &bytes[packet]),
            Output::Bind { socket, is_audio } => sockets.bind(now, socket, is_audio),
            Output::Close(socket) => sockets.close(socket),
            Output::Report(report) => writer.push(&FromRelay::Report(report)),
            Output::Tap(packet) => link.push(&packet),
        });
        sockets.flush();
    }

    fn handle(&mut self, message: ToRelay) {
        let relay = &mut self.relay;
        match message {
            ToRelay::Reserved(reserved) => relay.cx.destinations.reserve(reserved),
            ToRelay::Put(session) => relay.put(now(), *session),
            ToRelay::Remove(call) => relay.remove(call),
        }
        self.act();
    }

    fn list(&mut self, token: Token) {
        if let Some(bound) = self.sockets.bound.get_mut(&token).filter(|bound| !bound.is_listed) {
            bound.is_listed = true;
            self.readable.push_back(token);
        }
    }

    /// Reads one batch from each of the sockets that have been readable the longest.
    fn forward(&mut self) {
        for _ in 0..self.readable.len().min(SOCKETS_PER_TURN) {
            let relay = &mut self.relay;
            let Some(token) = self.readable.pop_front() else { break };
            let Some(bound) = self.sockets.bound.get_mut(&token) else { continue };
            let has_more = self.incoming.receive(&bound.socket, |datagram| {
                let is_measured = bound.backlog.observe(&datagram, &mut relay.cx.counters);
                let forwarded = relay.cx.counters.packets;
                relay.cx.waited = datagram.waited;
                relay.receive(now(), bound.address, datagram.from, datagram.bytes);
                if is_measured && relay.cx.counters.packets > forwarded {
                    self.late += u64::from(datagram.waited > LATE_AFTER);
                    self.longest_wait = self.longest_wait.max(datagram.waited);
                }
            });
            bound.is_listed = has_more;
            self.readable.extend(has_more.then_some(token));
            self.act();
        }
    }

    /// Sends on what the audio worker has produced.
    fn inject(&mut self) {
        let mut packets: Vec<AudioPacket> = Vec::new();
        for _ in 0..LINK_READS_PER_TURN {
            self.is_link_readable = self.is_link_readable && self.link.receive(&mut packets);
        }
        for packet in packets {
            self.relay.inject(now(), &packet);
            self.act();
        }
    }

    /// Does what is due, and returns the time until the next timer.
    fn run_timers(&mut self) -> Duration {
        let now = now();
        self.sockets.retry(now);
        self.relay.tick(now);
        self.act();
        let relay = &mut self.relay;
        if self.status_at <= now {
            self.status_at = now + STATUS_INTERVAL;
            let mut counters = std::mem::take(&mut relay.cx.counters);
            counters.count_drops(Dropped::SendError, std::mem::take(&mut self.sockets.send_errors));
            let longest_wait = std::mem::take(&mut self.longest_wait);
            self.writer.push(&FromRelay::Status(RelayStatus {
                sessions: relay.sessions() as u32,
                unbound: self.sockets.unbound() as u32,
                packets: counters.packets,
                bytes: counters.bytes,
                late: std::mem::take(&mut self.late),
                delay_max_us: longest_wait.as_micros().try_into().unwrap_or(u32::MAX),
                dropped: counters.dropped.into_iter().collect(),
                rejected_sources: counters.rejected_sources,
            }));
        }
        let timers = [relay.next_timer(), self.sockets.retry_at].into_iter().flatten();
        timers.fold(self.status_at, Instant::min) - now
    }
}
