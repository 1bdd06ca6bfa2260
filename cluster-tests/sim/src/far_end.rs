//! A caller or callee: the test user agent's state machine, attached to the simulated network.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use holdline_cluster_tests::ua::{Endpoint, Ledger, Order};
use tokio::time::Instant;

use crate::net::Place;

/// A simulated user agent. Its clock is exact.
#[derive(Debug)]
pub struct FarEnd {
    pub local: SocketAddr,
    /// The messages of its calls.
    pub ledger: Ledger,
    endpoint: Endpoint,
    place: Place,
    base: Instant,
}

impl FarEnd {
    /// Creates a user agent. `base` is the start of the simulation.
    #[must_use]
    pub fn new(local: SocketAddr, place: Place, seed: u64, base: Instant) -> Self {
        place.bind_far_end(local);
        let endpoint = Endpoint::new(local, seed);
        Self { local, ledger: Ledger::default(), endpoint, place, base }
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
            self.place.send_from_far_end(self.local, datagram.to, datagram.bytes);
        }
    }
}
