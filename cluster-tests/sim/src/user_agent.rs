//! A caller or callee: the test user agent's state machine, attached to the simulated network.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use holdline_cluster_tests::ua::{Endpoint, Ledger, Order};
use tokio::time::Instant;

use crate::net::Interface;

/// A simulated user agent. Its clock is exact.
#[derive(Debug)]
pub struct UserAgent {
    pub local: SocketAddr,
    /// The messages of its calls.
    pub ledger: Ledger,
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
        Self { local, ledger: Ledger::default(), endpoint, interface, base }
    }

    /// Executes a command.
    pub fn order(&mut self, now_ms: u64, order: Order) {
        let now = self.at(now_ms);
        self.endpoint.order(now, &mut self.ledger, order);
        self.flush();
    }

    /// Handles a datagram.
    pub fn receive(&mut self, now_ms: u64, from: SocketAddr, bytes: &Bytes) {
        let now = self.at(now_ms);
        self.endpoint.receive(now, &mut self.ledger, from, bytes);
        self.flush();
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
