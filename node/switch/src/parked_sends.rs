//! Parks messages for a connection while this node's address is temporarily closed.
//!
//! The lease may expire between an engine's decision and the send. Nothing is retransmitted over a
//! connection, and without a takeover no other node resends the message. It therefore waits for the
//! address to reopen, which the peer sees as network delay.
//!
//! Invariant: parked messages are bounded in number and time, and are never sent after another node
//! has held their address.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use holdline_model::{Flow, Millis, Transport};
use parking_lot::Mutex;

use crate::report;

/// The parked messages of each listener. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct ParkedSends {
    queues: Arc<Mutex<BTreeMap<Listener, ParkedQueue>>>,
    flushing: Arc<Mutex<()>>,
}

/// A local transport and address.
pub type Listener = (Transport, SocketAddr);

#[derive(Debug, Default)]
struct ParkedQueue {
    /// When `expire` first saw this queue.
    since: Option<Millis>,
    messages: Vec<(Flow, Bytes)>,
}

impl ParkedSends {
    /// Parks a message. Returns false if its queue is full.
    pub(crate) fn park(&self, flow: Flow, bytes: Bytes) -> bool {
        let mut queues = self.queues.lock();
        let messages = &mut queues.entry((flow.transport, flow.local)).or_default().messages;
        let has_capacity = messages.len() < MAX_QUEUED;
        if has_capacity {
            messages.push((flow, bytes));
            report::waiting(REASON, 0, 1);
        }
        has_capacity
    }

    /// Sends a listener's parked messages in order, until `send` returns false. A concurrent caller
    /// blocks until the flush is done, so that its own message cannot overtake them.
    pub fn flush(&self, listener: Listener, mut send: impl FnMut(Flow, &Bytes) -> bool) {
        let _turn = self.flushing.lock();
        let Some(mut queue) = self.queues.lock().remove(&listener) else { return };
        let sent = queue.messages.iter().take_while(|(flow, bytes)| send(*flow, bytes)).count();
        queue.messages.drain(..sent);
        report::waiting(REASON, sent, 0);
        if !queue.messages.is_empty() {
            let mut queues = self.queues.lock();
            queue.messages.extend(queues.remove(&listener).unwrap_or_default().messages);
            queues.insert(listener, queue);
        }
    }

    /// Drops the messages that are too old or whose address has moved to another node. Returns the
    /// listeners that still have some.
    pub(crate) fn expire(
        &self,
        now: Millis,
        is_ours: impl Fn(SocketAddr) -> bool,
    ) -> Vec<Listener> {
        let mut queues = self.queues.lock();
        queues.retain(|(_, address), ParkedQueue { since, messages }| {
            let stays = is_ours(*address) && now.since(*since.get_or_insert(now)) < MAX_DELAY_MS;
            if !stays {
                report::waiting(REASON, messages.len(), 0);
                holdline_metrics::sip_no_source_address_total().increment(messages.len() as u64);
            }
            stays
        });
        queues.keys().copied().collect()
    }
}

const REASON: &str = "address";

/// The maximum per listener, which is more than all shards send in one iteration.
const MAX_QUEUED: usize = 8_192;

/// Half of 64 × T1, so that a request is sent while its transaction is still alive.
const MAX_DELAY_MS: u64 = 16_000;

#[cfg(test)]
mod tests {
    use super::*;

    fn flow(port: u16) -> Flow {
        let local = SocketAddr::from(([192, 0, 2, 1], port));
        Flow { transport: Transport::Tcp, local, peer: "192.0.2.7:999".parse().unwrap() }
    }

    #[test]
    fn parks_messages_in_order_until_they_expire_or_their_address_moves() {
        let parked = ParkedSends::default();
        let listener = |port| (Transport::Tcp, flow(port).local);
        for (port, text) in [(1, "a"), (2, "b"), (1, "c"), (3, "d")] {
            assert!(parked.park(flow(port), text.into()));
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
            (0..=MAX_QUEUED).filter(|_| parked.park(flow(1), "a".into())).count(),
            MAX_QUEUED
        );
    }
}
