//! Parks messages for a connection while this node's address is temporarily closed.
//!
//! The lease may expire between an engine's decision and the send. Nothing is retransmitted over a
//! connection, and without a takeover no other node resends the message. It therefore waits for the
//! address to reopen, which the peer sees as network delay.
//!
//! Invariant: parked messages are bounded in number and time, and are never sent after another node
//! has held their address.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use holdline_model::{Flow, Millis, Transport, WaitQueue};
use parking_lot::Mutex;

/// The parked messages of each listener. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct ParkedSends {
    pub(crate) queue: Arc<Mutex<WaitQueue<Listener, (Flow, Bytes)>>>,
    /// Held while messages leave the queue.
    flushing: Arc<Mutex<()>>,
}

/// A local transport and address.
pub(crate) type Listener = (Transport, SocketAddr);

impl Default for ParkedSends {
    fn default() -> Self {
        // The number of listeners bounds the total.
        let queue = WaitQueue::new("address", usize::MAX).max_per_key(MAX_QUEUED);
        Self { queue: Arc::new(Mutex::new(queue)), flushing: Arc::default() }
    }
}

impl ParkedSends {
    /// Parks a message. Returns false if its queue is full.
    pub(crate) fn park(&self, now: Millis, flow: Flow, bytes: Bytes) -> bool {
        let listener = (flow.transport, flow.local);
        let deadline = now.plus_ms(MAX_DELAY_MS);
        self.queue.lock().push_until(listener, (flow, bytes), deadline).is_ok()
    }

    /// Sends a listener's parked messages in order, until `send` returns false. A concurrent caller
    /// blocks until the flush is done, so that its own message cannot overtake them.
    pub(crate) fn flush(&self, listener: Listener, mut send: impl FnMut(Flow, &Bytes) -> bool) {
        let _turn = self.flushing.lock();
        // The queue is not locked during `send`, which may park a message.
        let first = || self.queue.lock().get(&listener).next().cloned();
        while first().is_some_and(|(flow, bytes)| send(flow, &bytes)) {
            self.queue.lock().pop(&listener);
        }
    }

    /// Drops the messages of each listener whose address has moved to another node, or whose first
    /// message is too old. Returns the listeners that still have some.
    pub(crate) fn expire(
        &self,
        now: Millis,
        is_ours: impl Fn(SocketAddr) -> bool,
    ) -> Vec<Listener> {
        let _turn = self.flushing.lock();
        let mut queue = self.queue.lock();
        let mut dropped = queue.take_if(|(_, address), _| !is_ours(*address)).len();
        for (flow, _) in queue.expire(now) {
            dropped += 1 + queue.take(&(flow.transport, flow.local)).len();
        }
        if dropped > 0 {
            holdline_metrics::sip_send_dropped_total("no_source_address").increment(dropped as u64);
        }
        queue.keys().copied().collect()
    }
}

/// The maximum per listener, which is more than all shards send in one iteration.
const MAX_QUEUED: usize = 8_192;

/// Half of 64 × T1, so that a request is sent while its transaction is still alive.
const MAX_DELAY_MS: u64 = 16_000;

#[cfg(test)]
mod tests {
    use super::*;

    fn flow(port: u16) -> Flow {
        let local = SocketAddr::from(([192, 0, 2, 1], port));
        Flow::new(Transport::Tcp, local, "192.0.2.7:999".parse().unwrap())
    }

    #[test]
    fn parks_messages_in_order_until_they_expire_or_their_address_moves() {
        let parked = ParkedSends::default();
        let listener = |port| (Transport::Tcp, flow(port).local);
        for (port, text) in [(1, "a"), (2, "b"), (1, "c"), (3, "d")] {
            assert!(parked.park(Millis(5), flow(port), text.into()));
        }
        let is_ours = |address: SocketAddr| address.port() != 2;
        assert_eq!(parked.expire(Millis(5), is_ours), [listener(1), listener(3)]);
        let mut tried = Vec::new();
        for port in [1, 2, 1, 1] {
            parked.flush(listener(port), |_, text| {
                tried.extend_from_slice(text);
                tried.len() != 2
            });
        }
        assert_eq!(tried, b"acc", "the address closed again before the first c");
        assert_eq!(parked.expire(Millis(4 + MAX_DELAY_MS), is_ours), [listener(3)]);
        assert_eq!(parked.expire(Millis(5 + MAX_DELAY_MS), is_ours), []);
        assert_eq!(
            (0..=MAX_QUEUED).filter(|_| parked.park(Millis(5), flow(1), "a".into())).count(),
            MAX_QUEUED
        );
    }
}
