//! What was to go over a connection at an address of this node's that is not open just now.
//!
//! A lease may end between an engine's decision and the send. Nothing is said twice over a connection, and without a
//! takeover nobody resends. So the message waits for the address; to its peer that is a slow network.
//!
//! Invariant: what waits is bounded in number and time, and never leaves after its address has been another node's.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use holdline_model::{Flow, Millis, Transport};
use parking_lot::Mutex;

use super::report;

/// What waits, by listener. Clones share it; a field lock.
#[derive(Clone, Debug, Default)]
pub(crate) struct ParkedSends {
    queues: Arc<Mutex<BTreeMap<Listener, ParkedQueue>>>,
    flushing: Arc<Mutex<()>>,
}

/// Transport and address of ours.
pub(crate) type Listener = (Transport, SocketAddr);

#[derive(Debug, Default)]
struct ParkedQueue {
    /// When it was first looked at.
    since: Option<Millis>,
    messages: Vec<(Flow, Bytes)>,
}

impl ParkedSends {
    /// Keeps a message; false if there is no room.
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

    /// Sends what has waited for a listener, in order; what `send` refuses waits on. Whoever comes meanwhile returns
    /// only after that, so that his message overtakes none.
    pub(crate) fn flush(&self, listener: Listener, mut send: impl FnMut(Flow, &Bytes) -> bool) {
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

    /// Gives up what is too old or at another node's address; the listeners that are still waited for.
    pub(crate) fn expire(&self, now: Millis, is_ours: impl Fn(SocketAddr) -> bool) -> Vec<Listener> {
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

/// Messages for one listener: more than all shards say in a turn.
const MAX_QUEUED: usize = 8_192;

/// Half of 64 × T1: a request leaves while its transaction still waits for the answer.
const MAX_DELAY_MS: u64 = 16_000;

#[cfg(test)]
mod tests {
    use super::*;

    fn flow(port: u16) -> Flow {
        let local = SocketAddr::from(([192, 0, 2, 1], port));
        Flow { transport: Transport::Tcp, local, peer: "192.0.2.7:999".parse().unwrap() }
    }

    #[test]
    fn messages_wait_in_order_while_their_address_is_ours_and_not_for_ever() {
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
        assert_eq!((0..=MAX_QUEUED).filter(|_| parked.park(flow(1), "a".into())).count(), MAX_QUEUED);
    }
}
