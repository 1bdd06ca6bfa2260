//! The UDP sockets, and the retries of those that cannot be bound yet.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use holdline_types::Backoff;
use mio::net::UdpSocket;
use mio::{Interest, Registry, Token};
use nix::libc::{self, c_int};
use nix::sys::socket::{setsockopt, sockopt};
use socket2::{Domain, Socket, Type};

use super::backlog::Backlog;
use super::batch::Outgoing;
use super::sandbox::Allowed;
use crate::table::Table;

const RETRIES: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(100));
/// The traffic class of DSCP EF (RFC 3246).
const EXPEDITED: u32 = 46 << 2;
/// Lower tokens belong to the node and the link.
const FIRST_TOKEN: usize = 2;

const DATAGRAMS: c_int = libc::SOCK_DGRAM | libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC;

/// What the sandbox must allow for the sockets and their poller.
pub(super) const SYSTEM_CALLS: &[Allowed<'static>] = &[
    (libc::SYS_socket, &[(0, libc::AF_INET), (1, DATAGRAMS), (2, 0)]),
    (libc::SYS_socket, &[(0, libc::AF_INET6), (1, DATAGRAMS), (2, 0)]),
    (libc::SYS_setsockopt, &[(1, libc::IPPROTO_IP), (2, libc::IP_FREEBIND)]),
    (libc::SYS_setsockopt, &[(1, libc::IPPROTO_IP), (2, libc::IP_TOS)]),
    (libc::SYS_setsockopt, &[(1, libc::IPPROTO_IPV6), (2, libc::IPV6_FREEBIND)]),
    (libc::SYS_setsockopt, &[(1, libc::IPPROTO_IPV6), (2, libc::IPV6_TCLASS)]),
    (libc::SYS_setsockopt, &[(1, libc::SOL_SOCKET), (2, libc::SO_TIMESTAMPNS)]),
    (libc::SYS_setsockopt, &[(1, libc::SOL_SOCKET), (2, libc::SO_RXQ_OVFL)]),
    (libc::SYS_bind, &[]),
    (libc::SYS_recvmmsg, &[]),
    (libc::SYS_sendmmsg, &[]),
    (libc::SYS_sendto, &[]),
    (libc::SYS_epoll_ctl, &[]),
    (libc::SYS_epoll_pwait, &[]),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_epoll_wait, &[]),
];

#[derive(Debug)]
pub(super) struct Bound {
    pub(super) socket: UdpSocket,
    pub(super) address: SocketAddr,
    /// Whether the socket is in the list of those to read.
    pub(super) is_listed: bool,
    pub(super) backlog: Backlog,
}

#[derive(Debug)]
struct Unbound {
    is_audio: bool,
    failures: u32,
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
    outgoing: Outgoing,
    /// The source and the destination of `outgoing`, unless it is empty.
    route: Option<(SocketAddr, SocketAddr)>,
    /// The number of packets that the kernel has not accepted. The caller resets it.
    pub(super) send_errors: u64,
}

/// Binds even if the virtual IP has not arrived yet. The address is never shared, so the bind fails
/// while a previous relay, or the worker of the port's previous call, still has the port.
fn open(address: SocketAddr, is_audio: bool) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM.nonblocking(), None)?;
    let class = if is_audio { EXPEDITED } else { 0 };
    // A sandbox may reject these options. An address that is present can be bound without them.
    let _optional = match address {
        SocketAddr::V4(_) => [socket.set_freebind_v4(true), socket.set_tos_v4(class)],
        SocketAddr::V6(_) => [socket.set_freebind_v6(true), socket.set_tclass_v6(class)],
    };
    let _optional = [
        setsockopt(&socket, sockopt::ReceiveTimestampns, &true),
        setsockopt(&socket, sockopt::RxqOvfl, &1),
    ];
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
            outgoing: Outgoing::default(),
            route: None,
            send_errors: 0,
        }
    }

    pub(super) fn unbound(&self) -> usize {
        self.unbound.len()
    }

    pub(super) fn bind(&mut self, now: Instant, address: SocketAddr, is_audio: bool) {
        self.attempt(now, address, is_audio, 0);
    }

    fn attempt(&mut self, now: Instant, address: SocketAddr, is_audio: bool, failures: u32) {
        let token = Token(self.next_token);
        let opened = open(address, is_audio).and_then(|mut socket| {
            self.registry.register(&mut socket, token, Interest::READABLE).map(|()| socket)
        });
        if let Ok(socket) = opened {
            self.next_token += 1;
            self.tokens.insert(address, token);
            let backlog = Backlog::default();
            self.bound.insert(token, Bound { socket, address, is_listed: false, backlog });
        } else {
            let failures = failures.saturating_add(1);
            let due = now + RETRIES.delay(failures);
            self.unbound.insert(address, Unbound { is_audio, failures, due });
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
            self.attempt(now, address, unbound.is_audio, unbound.failures);
        }
    }

    pub(super) fn close(&mut self, address: SocketAddr) {
        self.unbound.remove(&address);
        if let Some(token) = self.tokens.remove(&address) {
            self.bound.remove(&token);
        }
    }

    /// Queues a packet until the next flush, or until one for another route follows.
    pub(super) fn send(&mut self, from: SocketAddr, to: SocketAddr, packet: &[u8]) {
        if self.route != Some((from, to)) {
            self.flush();
            self.route = Some((from, to));
        }
        self.outgoing.push(packet);
    }

    pub(super) fn flush(&mut self) {
        let Some((from, to)) = self.route.take() else { return };
        let bound = self.tokens.get(&from).and_then(|token| self.bound.get(token));
        self.send_errors += self.outgoing.flush(bound.map(|bound| &bound.socket), to) as u64;
    }
}
