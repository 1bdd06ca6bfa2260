//! A caller or callee: the test user agent's state machine, attached to the simulated network.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use holdline_cluster_tests::ua::{Draft, Endpoint, Kind, Ledger, Order, UaMessage, UaMethod, Way};
use tokio::time::Instant;

use crate::net::Interface;

/// The prefix of the Call-ID of an OPTIONS ping.
const PING: &str = "ping-";

/// A datagram that a user agent sent or received.
#[derive(Clone, Copy, Debug)]
pub struct Seen {
    pub at_ms: u64,
    pub way: Way,
    /// The switch's address.
    pub peer: SocketAddr,
    pub kind: Kind,
}

impl fmt::Display for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", self.at_ms)?;
        match self.kind {
            Kind::Request(method) => write!(f, "{method}")?,
            Kind::Response(status, method) => write!(f, "{status}/{method}")?,
        }
        write!(f, " {} {}", if self.way == Way::Sent { "to" } else { "from" }, self.peer.ip())
    }
}

/// A simulated user agent. Its clock is exact.
#[derive(Debug)]
pub struct UserAgent {
    pub local: SocketAddr,
    /// The messages of its calls.
    pub ledger: Ledger,
    /// It ignores re-INVITEs whose To header contains this text.
    pub ignores_moves: Option<String>,
    /// All datagrams, by Call-ID.
    wire: BTreeMap<String, Vec<Seen>>,
    endpoint: Endpoint,
    interface: Interface,
    base: Instant,
}

impl UserAgent {
    /// Creates a user agent. `base` is the start of the simulation.
    #[must_use]
    pub fn new(local: SocketAddr, interface: Interface, seed: u64, base: Instant) -> Self {
        interface.bind_user_agent(local);
        let endpoint = Endpoint::new(local, seed);
        let (ledger, wire) = Default::default();
        Self { local, ledger, ignores_moves: None, wire, endpoint, interface, base }
    }

    /// Executes a command.
    pub fn order(&mut self, now_ms: u64, order: Order) {
        let now = self.at(now_ms);
        self.endpoint.order(now, &mut self.ledger, order);
        self.flush(now_ms);
    }

    /// Sends one OPTIONS ping, without retransmissions.
    pub fn ping(&mut self, now_ms: u64, to: SocketAddr) {
        let (id, uri) = (format!("{PING}{now_ms:06}-{}", to.ip()), format!("sip:{to}"));
        let from = format!("<sip:{}>;tag=1", self.local);
        let ping = Draft::request(UaMethod::Options, &uri)
            .line("Via", &format!("SIP/2.0/UDP {};branch=z9hG4bK{id}", self.local))
            .identify([&from, &format!("<{uri}>"), &id], 1, UaMethod::Options);
        self.send(now_ms, to, ping.end(None));
    }

    /// Returns each ping, followed by its responses.
    pub fn pings(&self) -> impl Iterator<Item = &[Seen]> {
        self.wire.iter().filter(|(id, _)| id.starts_with(PING)).map(|(_, wire)| wire.as_slice())
    }

    /// Returns the datagrams with a Call-ID, in order.
    #[must_use]
    pub fn wire(&self, call_id: &str) -> &[Seen] {
        self.wire.get(call_id).map_or(&[], Vec::as_slice)
    }

    /// Handles a datagram.
    pub fn receive(&mut self, now_ms: u64, from: SocketAddr, bytes: &Bytes) {
        let is_ignored = self.record(now_ms, Way::Received, from, bytes).is_some_and(|it| {
            Kind::of(&it) == Kind::Request(UaMethod::Invite)
                && it.tag("to").is_some()
                && self.ignores_moves.as_ref().is_some_and(|text| it.get("to").contains(text))
        });
        if !is_ignored {
            let now = self.at(now_ms);
            self.endpoint.receive(now, &mut self.ledger, from, bytes);
            self.flush(now_ms);
        }
    }

    /// Fires the timers that are due.
    pub fn tick(&mut self, now_ms: u64) {
        let now = self.at(now_ms);
        if self.endpoint.next_deadline().is_some_and(|at| at <= now) {
            self.endpoint.tick(now, &mut self.ledger);
            self.flush(now_ms);
        }
    }

    fn at(&self, now_ms: u64) -> Instant {
        self.base + Duration::from_millis(now_ms)
    }

    fn flush(&mut self, now_ms: u64) {
        while let Some(datagram) = self.endpoint.poll() {
            self.send(now_ms, datagram.to, datagram.bytes);
        }
    }

    fn send(&mut self, now_ms: u64, to: SocketAddr, bytes: Bytes) {
        self.record(now_ms, Way::Sent, to, &bytes);
        self.interface.send_from_user_agent(self.local, to, bytes);
    }

    /// Returns `None` for a malformed message, which the checker has reported.
    fn record(
        &mut self,
        at_ms: u64,
        way: Way,
        peer: SocketAddr,
        bytes: &Bytes,
    ) -> Option<UaMessage> {
        let message = UaMessage::parse(bytes).ok()?;
        let seen = Seen { at_ms, way, peer, kind: Kind::of(&message) };
        self.wire.entry(message.call_id().to_owned()).or_default().push(seen);
        Some(message)
    }
}
