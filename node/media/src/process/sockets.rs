//! The UDP sockets, and the retries of those that cannot be bound yet.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use mio::net::UdpSocket;
use mio::{Interest, Registry, Token};
use socket2::{Domain, Socket, Type};

use crate::table::Table;

const FIRST_RETRY: Duration = Duration::from_millis(5);
const LAST_RETRY: Duration = Duration::from_millis(100);
/// The traffic class of DSCP EF (RFC 3246).
const EXPEDITED: u32 = 46 << 2;
/// Lower tokens belong to the pipes.
const FIRST_TOKEN: usize = 2;

#[derive(Debug)]
pub(super) struct Bound {
    pub(super) socket: UdpSocket,
    pub(super) address: SocketAddr,
    /// Whether the socket is in the list of those to read.
    pub(super) is_listed: bool,
}

#[derive(Debug)]
struct Unbound {
    is_audio: bool,
    delay: Duration,
    due: Instant,
}

#[derive(Debug)]
pub(super) struct Sockets {
    registry: Registry,
    /// Tokens are not reused, so a late event cannot reach another socket.
    next_token: usize,
    pub(super) bound: Table<Token, Bound>,
    tokens: Table<SocketAddr, Token>,
    unbound: Table<SocketAddr, Unbound>,
    pub(super) retry_at: Option<Instant>,
}

/// Binds even if the virtual IP has not arrived yet. The address is never shared, so the bind fails
/// while a previous relay still has the port.
fn open(address: SocketAddr, is_audio: bool) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM.nonblocking(), None)?;
    let class = if is_audio { EXPEDITED } else { 0 };
    // A sandbox may reject these options. An address that is present can be bound without them.
    let _optional = match address {
        SocketAddr::V4(_) => [socket.set_freebind_v4(true), socket.set_tos_v4(class)],
        SocketAddr::V6(_) => [socket.set_freebind_v6(true), socket.set_tclass_v6(class)],
    };
    socket.bind(&address.into())?;
    Ok(UdpSocket::from_std(socket.into()))
}

impl Sockets {
    pub(super) fn new(registry: Registry) -> Self {
        Self {
            registry,
            next_token: FIRST_TOKEN,
            bound: Table::default(),
            tokens: Table::default(),
            unbound: Table::default(),
            retry_at: None,
        }
    }

    pub(super) fn unbound(&self) -> usize {
        self.unbound.len()
    }

    pub(super) fn bind(&mut self, now: Instant, address: SocketAddr, is_audio: bool) {
        self.attempt(now, address, is_audio, FIRST_RETRY);
    }

    fn attempt(&mut self, now: Instant, address: SocketAddr, is_audio: bool, delay: Duration) {
        let token = Token(self.next_token);
        let opened = open(address, is_audio).and_then(|mut socket| {
            self.registry.register(&mut socket, token, Interest::READABLE).map(|()| socket)
        });
        if let Ok(socket) = opened {
            self.next_token += 1;
            self.tokens.insert(address, token);
            self.bound.insert(token, Bound { socket, address, is_listed: false });
        } else {
            let due = now + delay;
            self.unbound.insert(address, Unbound { is_audio, delay, due });
            self.retry_at = Some(self.retry_at.map_or(due, |at| at.min(due)));
        }
    }

    pub(super) fn retry(&mut self, now: Instant) {
        if self.retry_at.is_none_or(|at| at > now) {
            return;
        }
        let due: Vec<_> = self.unbound.extract_if(|_, unbound| unbound.due <= now).collect();
        self.retry_at = self.unbound.values().map(|unbound| unbound.due).min();
        for (address, unbound) in due {
            self.attempt(now, address, unbound.is_audio, (unbound.delay * 2).min(LAST_RETRY));
        }
    }

    pub(super) fn close(&mut self, address: SocketAddr) {
        self.unbound.remove(&address);
        if let Some(token) = self.tokens.remove(&address) {
            self.bound.remove(&token);
        }
    }

    /// Returns whether the kernel has accepted the packet.
    pub(super) fn send(&self, from: SocketAddr, to: SocketAddr, packet: &[u8]) -> bool {
        let bound = self.tokens.get(&from).and_then(|token| self.bound.get(token));
        bound.is_some_and(|bound| bound.socket.send_to(packet, to).is_ok())
    }
}
