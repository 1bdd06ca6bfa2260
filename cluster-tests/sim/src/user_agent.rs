//! A caller or callee: the test user agent's state machine, attached to the simulated network.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use holdline_check::{Dialog, INVITE};
use holdline_cluster_tests::ua::{Draft, Endpoint, Kind, Ledger, Order, UaMessage, UaMethod};
use holdline_peer::Media;
use tokio::time::Instant;

use crate::net::Interface;

/// An OPTIONS ping.
#[derive(Clone, Copy, Debug)]
pub struct Ping {
    pub at_ms: u64,
    pub to: IpAddr,
    /// The status of its first response.
    pub status: Option<u16>,
}

/// A simulated user agent. Its clock is exact.
#[derive(Debug)]
pub struct UserAgent {
    pub local: SocketAddr,
    /// The messages of its calls.
    pub ledger: Ledger,
    /// It ignores re-INVITEs whose To header contains this text.
    pub ignores_moves: Option<String>,
    /// Keyed by Call-ID.
    pub pings: BTreeMap<String, Ping>,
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
        let (ledger, pings) = Default::default();
        Self { local, ledger, ignores_moves: None, pings, endpoint, interface, base }
    }

    /// Executes a command.
    pub fn order(&mut self, now_ms: u64, order: Order) {
        let now = self.at(now_ms);
        self.endpoint.order(now, &mut self.ledger, order);
        self.flush();
    }

    /// Sends one OPTIONS ping, without retransmissions.
    pub fn ping(&mut self, now_ms: u64, to: SocketAddr) {
        let id = format!("ping-{now_ms:06}-{}", to.ip());
        let uri = format!("sip:{to}");
        let from = format!("<sip:{}>;tag=1", self.local);
        let ping = Draft::request(UaMethod::Options, &uri)
            .line("Via", &format!("SIP/2.0/UDP {};branch=z9hG4bK{id}", self.local))
            .identify(&from, &format!("<{uri}>"), &id, 1, UaMethod::Options);
        self.interface.send_from_user_agent(self.local, to, ping.end(None));
        self.pings.insert(id, Ping { at_ms: now_ms, to: to.ip(), status: None });
    }

    /// Returns its calls, with times since the start of the simulation.
    pub fn dialogs(&self) -> impl Iterator<Item = Dialog> {
        let ms = |at: Instant| u64::try_from((at - self.base).as_millis()).unwrap_or(u64::MAX);
        self.ledger.entries().iter().map(move |entry| entry.map_time(ms))
    }

    /// Returns the SDP of the established call with this Call-ID.
    #[must_use]
    pub fn media(&self, call_id: &str) -> Option<&Media> {
        let mut entries = self.ledger.entries().iter();
        self.endpoint.media(entries.rposition(|entry| entry.call_id == call_id && entry.up())?)
    }

    /// Handles a datagram.
    pub fn receive(&mut self, now_ms: u64, from: SocketAddr, bytes: &Bytes) {
        // The checker has reported a malformed message.
        let Ok(message) = UaMessage::parse(bytes) else { return };
        let is_ignored = Kind::of(&message) == INVITE
            && message.tag("to").is_some()
            && self.ignores_moves.as_ref().is_some_and(|text| message.get("to").contains(text));
        if let Some(ping) = self.pings.get_mut(message.call_id()) {
            ping.status = ping.status.or(message.status());
        } else if !is_ignored {
            let now = self.at(now_ms);
            self.endpoint.receive_at(now, &mut self.ledger, from, self.local, message);
            self.flush();
        }
    }

    /// Fires the timers that are due.
    pub fn tick(&mut self, now_ms: u64) {
        let now = self.at(now_ms);
        if self.endpoint.next_deadline().is_some_and(|at| at <= now) {
            self.endpoint.tick(now, &mut self.ledger);
            self.flush();
        }
    }

    fn at(&self, now_ms: u64) -> Instant {
        self.base + Duration::from_millis(now_ms)
    }

    fn flush(&mut self) {
        while let Some(datagram) = self.endpoint.poll() {
            self.interface.send_from_user_agent(self.local, datagram.to, datagram.bytes);
        }
    }
}
