//! Simulated UDP. Several hosts may bind the same address. Datagrams go to the one that bound it
//! last, as they do after a gratuitous ARP.

use std::io;
use std::net::SocketAddr;
use std::time::Instant;

use bytes::Bytes;
use holdline_model::hash::fnv1a;
use holdline_server::ExitNotice;
use holdline_transport::Datagram;
use tokio::sync::mpsc;

use super::{Arrived, HostId, Later, Net, NetEvent, NetState};

/// The receiver of the datagrams sent to an address.
#[derive(Clone, Debug)]
pub enum SimInbox {
    /// A node's SIP sockets.
    Sip(mpsc::Sender<Vec<Datagram>>),
    /// A node's gossip socket.
    Gossip(mpsc::Sender<(SocketAddr, Bytes)>),
    UserAgent,
}

/// Observes the nodes' SIP sockets.
pub trait Tap: std::fmt::Debug + Send {
    /// Called when a node binds a SIP address.
    fn bound(&mut self, at_us: u64, host: HostId, address: SocketAddr);
    /// Called before a datagram enters the network.
    fn sent(&mut self, at_us: u64, host: HostId, from: SocketAddr, to: SocketAddr, bytes: &Bytes);
}

#[derive(Debug)]
pub(super) struct SimBinding {
    pub(super) host: HostId,
    inbox: SimInbox,
}

impl SimInbox {
    pub(super) fn deliver(self, datagram: Datagram) {
        // A full queue drops datagrams, like a socket buffer.
        match self {
            Self::Sip(queue) => {
                let _lost = queue.try_send(vec![datagram]);
            }
            Self::Gossip(queue) => {
                let _lost = queue.try_send((datagram.peer, datagram.bytes));
            }
            Self::UserAgent => {}
        }
    }
}

impl Net {
    pub(super) fn bind(&self, host: HostId, addr: SocketAddr, inbox: SimInbox) -> io::Result<()> {
        let mut state = self.lock();
        let now = state.now_us;
        state.trace.note(now, format_args!("{host} binds {addr}"));
        if let (SimInbox::Sip(_), Some(tap)) = (&inbox, &mut state.tap) {
            tap.bound(now, host, addr);
        }
        let bindings = state.bindings.entry(addr).or_default();
        bindings.retain(|binding| binding.host != host);
        bindings.push(SimBinding { host, inbox });
        Ok(())
    }

    pub(super) fn unbind(&self, host: HostId, addr: SocketAddr) {
        let mut state = self.lock();
        let now = state.now_us;
        state.trace.note(now, format_args!("{host} unbinds {addr}"));
        if let Some(bindings) = state.bindings.get_mut(&addr) {
            bindings.retain(|binding| binding.host != host);
        }
    }

    pub(super) fn send(
        &self,
        host: HostId,
        from: SocketAddr,
        to: SocketAddr,
        bytes: Bytes,
        sip: bool,
    ) {
        let mut state = self.lock();
        if sip {
            let now = state.now_us;
            if let Some(tap) = &mut state.tap {
                tap.sent(now, host, from, to, &bytes);
            }
        }
        state.send(host, from, to, bytes, sip);
    }

    /// Does the work of a node's exit monitor.
    pub fn send_exit_notice(&self, host: HostId, notice: &ExitNotice) {
        for to in &notice.to {
            self.send(
                host,
                SocketAddr::new(notice.from, 0),
                *to,
                notice.datagram.clone().into(),
                false,
            );
        }
    }

    /// Sends a user agent's SIP datagram, bypassing the tap.
    pub(super) fn send_untapped(
        &self,
        host: HostId,
        from: SocketAddr,
        to: SocketAddr,
        bytes: Bytes,
    ) {
        self.lock().send(host, from, to, bytes, true);
    }
}

impl NetState {
    fn send(&mut self, host: HostId, from: SocketAddr, to: SocketAddr, bytes: Bytes, sip: bool) {
        self.counts.sent += 1;
        let holder = self.bindings.get(&to).and_then(|all| all.last());
        let Some(holder) = holder.map(|binding| binding.host) else {
            self.counts.unbound += 1;
            self.trace.note(self.now_us, format_args!("{host} {from} > {to}: address not bound"));
            return;
        };
        let link = self.link(host, holder);
        let copies = 1 + u64::from(self.rng.chance(link.duplicate));
        self.counts.duplicated += copies - 1;
        for _ in 0..copies {
            match link.datagram(&mut self.rng) {
                Some(takes) => {
                    let bytes = bytes.clone();
                    let event = NetEvent::Datagram { from_host: host, from, to, bytes, sip };
                    self.push(self.now_us + takes, event);
                }
                None => self.lose(host, from, to),
            }
        }
    }

    fn lose(&mut self, host: HostId, from: SocketAddr, to: SocketAddr) {
        self.counts.lost += 1;
        self.trace.note(self.now_us, format_args!("{host} {from} > {to}: lost"));
    }

    pub(super) fn datagram_arrives(
        &mut self,
        from_host: HostId,
        from: SocketAddr,
        to: SocketAddr,
        bytes: Bytes,
        sip: bool,
        clock_of: impl Fn(HostId) -> Option<Instant>,
    ) -> Option<Arrived> {
        let binding = self.bindings.get(&to).and_then(|all| all.last());
        let Some(SimBinding { host, inbox }) = binding else {
            self.counts.unbound += 1;
            return None;
        };
        let host = *host;
        let inbox = inbox.clone();
        if self.link(from_host, host).drops(bytes.len()) {
            self.lose(from_host, from, to);
            return None;
        }
        // Gossip is encrypted with a nonce that the seed does not control, so its contents stay out
        // of the trace.
        let digest = if sip { fnv1a(&bytes) } else { 0 };
        let length = bytes.len();
        let first = if sip { first_line(&bytes) } else { "gossip" };
        self.trace.note(
            self.now_us,
            format_args!("{from_host} {from} > {host} {to}: {first} {length} {digest:016x}"),
        );
        match inbox {
            SimInbox::UserAgent => Some(Arrived { from, to, bytes }),
            inbox @ (SimInbox::Sip(_) | SimInbox::Gossip(_)) => {
                let datagram =
                    Datagram { arrived: clock_of(host), ..Datagram::new(to, from, bytes) };
                self.later.push(Later::Deliver(inbox, datagram));
                None
            }
        }
    }
}

fn first_line(bytes: &[u8]) -> &str {
    let end = bytes.iter().position(|byte| *byte == b'\r').unwrap_or(bytes.len());
    bytes.get(..end).and_then(|line| std::str::from_utf8(line).ok()).unwrap_or("?")
}
