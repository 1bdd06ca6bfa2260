//! The relay's process: one thread that connects the core to sockets, pipes and the clock.

mod pipe;
mod sockets;

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::time::{Duration, Instant};

use holdline_types::media::MediaSecret;
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use nix::sys::signal::{SigSet, Signal};
use rand::SeedableRng as _;
use rand_chacha::ChaCha20Rng;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use self::pipe::{Input, Reader, Writer};
use self::sockets::Sockets;
use crate::context::{Context, Dropped, Output};
use crate::protocol::{FromRelay, RelayStatus, ToRelay};
use crate::relay::{MAX_PACKET_BYTES, Relay};
use crate::secure::Identity;

const INPUT: Token = Token(0);
const OUTPUT: Token = Token(1);
const MAX_EVENTS: usize = 1_024;
/// The number of packets that one socket delivers before the others have their turn.
const READS_PER_TURN: usize = 16;
const STATUS_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the relay until standard input ends. The process must have no other thread.
///
/// # Errors
/// If the pipes or the poller fail, or the node sends something other than [`crate::protocol`].
pub fn run() -> io::Result<()> {
    // A terminal or systemd signals the node and the relay together, but the node must drain first.
    SigSet::from_iter([Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP]).thread_block()?;
    let limit = getrlimit(Resource::Nofile);
    // If the limit stays too low, the status shows sockets that cannot be bound.
    let _optional = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    serve(io::stdin().as_fd(), io::stdout().as_fd())
}

#[expect(clippy::disallowed_methods, reason = "this is the relay's only clock")]
fn now() -> Instant {
    Instant::now()
}

pub(crate) fn serve(input: BorrowedFd<'_>, output: BorrowedFd<'_>) -> io::Result<()> {
    let mut poll = Poll::new()?;
    for (pipe, token, interest) in
        [(input, INPUT, Interest::READABLE), (output, OUTPUT, Interest::WRITABLE)]
    {
        rustix::io::ioctl_fionbio(pipe, true)?;
        match poll.registry().register(&mut SourceFd(&pipe.as_raw_fd()), token, interest) {
            // A file cannot be polled, and is always ready.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
            result => result?,
        }
    }
    let mut process = Process {
        relay: None,
        sockets: Sockets::new(poll.registry().try_clone()?),
        readable: VecDeque::new(),
        writer: Writer::default(),
        status_at: now(),
        buffer: vec![0; MAX_PACKET_BYTES + 1],
    };
    let mut events = Events::with_capacity(MAX_EVENTS);
    let mut reader = Reader::default();
    let mut messages = Vec::new();
    let mut state = Input::Ready;
    loop {
        if state == Input::Ready {
            state = reader.read(input, &mut messages)?;
            messages.drain(..).try_for_each(|message| process.handle(message))?;
        }
        if state == Input::Ended {
            return Ok(());
        }
        process.forward();
        let idle = process.run_timers();
        process.writer.flush(output)?;

        // Events are edge-triggered, so whatever has not been read to its end gets no further one.
        let is_busy = state == Input::Ready || !process.readable.is_empty();
        match poll.poll(&mut events, if is_busy { Some(Duration::ZERO) } else { idle }) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            result => result?,
        }
        for event in &events {
            match event.token() {
                INPUT => state = Input::Ready,
                OUTPUT => process.writer.is_full = false,
                token => process.list(token),
            }
        }
    }
}

struct Process {
    /// `None` until the node has sent the secret.
    relay: Option<Relay>,
    sockets: Sockets,
    /// The sockets that may have packets, each at most once.
    readable: VecDeque<Token>,
    writer: Writer,
    status_at: Instant,
    /// One byte longer than the longest packet, so that a truncated one is recognized.
    buffer: Vec<u8>,
}

fn start(secret: &MediaSecret) -> io::Result<Relay> {
    let mut seed = [0; 32];
    getrandom::fill(&mut seed).map_err(|error| io::Error::other(error.to_string()))?;
    let identity = Identity::new(secret).map_err(io::Error::other)?;
    Ok(Relay::new(now(), identity, ChaCha20Rng::from_seed(seed)))
}

/// Returns the addresses of this machine's interfaces, or none if they cannot be listed.
fn own_hosts() -> impl Iterator<Item = IpAddr> {
    nix::ifaddrs::getifaddrs().into_iter().flatten().filter_map(|interface| {
        let address = interface.address?;
        let v4 = address.as_sockaddr_in().map(|address| address.ip().into());
        v4.or_else(|| address.as_sockaddr_in6().map(|address| address.ip().into()))
    })
}

/// Carries out the outputs of the core.
fn act(cx: &mut Context, sockets: &mut Sockets, writer: &mut Writer) {
    cx.outbox.drain(|output, bytes| match output {
        Output::Transmit { socket, to, packet } => {
            if !sockets.send(socket, to, &bytes[packet]) {
                cx.counters.count_drop(Dropped::SendError);
            }
        }
        Output::Bind { socket, is_audio } => sockets.bind(cx.now, socket, is_audio),
        Output::Close(socket) => sockets.close(socket),
        Output::Report(report) => writer.push(&FromRelay::Report(report)),
    });
}

impl Process {
    fn handle(&mut self, message: ToRelay) -> io::Result<()> {
        let Some(relay) = &mut self.relay else {
            let ToRelay::Start { secret } = message else {
                return Err(io::Error::other("the first message must be Start"));
            };
            self.relay = Some(start(&secret)?);
            return Ok(());
        };
        match message {
            ToRelay::Start { .. } => return Err(io::Error::other("Start was sent twice")),
            ToRelay::Reserved(reserved) => {
                relay.cx.destinations.reserve(reserved);
                own_hosts().for_each(|host| relay.cx.destinations.add_own_host(host));
            }
            ToRelay::Put(session) => relay.put(now(), *session),
            ToRelay::Remove(call) => relay.remove(call),
        }
        act(&mut relay.cx, &mut self.sockets, &mut self.writer);
        Ok(())
    }

    fn list(&mut self, token: Token) {
        if let Some(bound) = self.sockets.bound.get_mut(&token).filter(|bound| !bound.is_listed) {
            bound.is_listed = true;
            self.readable.push_back(token);
        }
    }

    /// Gives each readable socket one turn.
    fn forward(&mut self) {
        let Some(relay) = &mut self.relay else { return };
        self.readable.retain(|token| {
            for _ in 0..READS_PER_TURN {
                let Some(bound) = self.sockets.bound.get_mut(token) else { return false };
                let Ok((length, from)) = bound.socket.recv_from(&mut self.buffer) else {
                    bound.is_listed = false;
                    return false;
                };
                relay.receive(now(), bound.address, from, &self.buffer[..length]);
                act(&mut relay.cx, &mut self.sockets, &mut self.writer);
            }
            true
        });
    }

    /// Does what is due, and returns the time until the next timer.
    fn run_timers(&mut self) -> Option<Duration> {
        let relay = self.relay.as_mut()?;
        let now = now();
        self.sockets.retry(now);
        relay.tick(now);
        act(&mut relay.cx, &mut self.sockets, &mut self.writer);
        if self.status_at <= now {
            self.status_at = now + STATUS_INTERVAL;
            let counters = std::mem::take(&mut relay.cx.counters);
            let dropped = counters.dropped.into_iter();
            self.writer.push(&FromRelay::Status(RelayStatus {
                sessions: relay.sessions() as u32,
                unbound: self.sockets.unbound() as u32,
                packets: counters.packets,
                bytes: counters.bytes,
                dropped: dropped
                    .map(|(reason, count)| (reason.label().to_owned(), count))
                    .collect(),
                ..RelayStatus::default()
            }));
        }
        let timers = [relay.next_timer(), self.sockets.retry_at].into_iter().flatten();
        Some(timers.fold(self.status_at, Instant::min) - now)
    }
}
