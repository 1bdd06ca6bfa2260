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
pub(crate) struct RestingSends {
    lines: Arc<Mutex<BTreeMap<Listener, RestingLine>>>,
    waking: Arc<Mutex<()>>,
}

/// Transport and address of ours.
pub(crate) type Listener = (Transport, SocketAddr);

#[derive(Debug, Default)]
struct RestingLine {
    /// When it was first looked at.
    since: Option<Millis>,
    messages: Vec<(Flow, Bytes)>,
}

impl RestingSends {
    /// Keeps a message; false if there is no room.
    pub(crate) fn put(&self, flow: Flow, bytes: Bytes) -> bool {
        let mut lines = self.lines.lock();
        let messages = &mut lines.entry((flow.transport, flow.local)).or_default().messages;
        let has_room = messages.len() < MOST;
        if has_room {
            messages.push((flow, bytes));
            report::waiting(REASON, 0, 1);
        }
        has_room
    }

    /// Sends what has waited for a listener, in order; what `send` refuses waits on. Whoever comes meanwhile returns
    /// only after that, so that his message overtakes none.
    pub(crate) fn wake(&self, listener: Listener, mut send: impl FnMut(Flow, &Bytes) -> bool) {
        let _turn = self.waking.lock();
        let Some(mut line) = self.lines.lock().remove(&listener) else { return };
        let sent = line.messages.iter().take_while(|(flow, bytes)| send(*flow, bytes)).count();
        line.messages.drain(..sent);
        report::waiting(REASON, sent, 0);
        if !line.messages.is_empty() {
            let mut lines = self.lines.lock();
            line.messages.extend(lines.remove(&listener).unwrap_or_default().messages);
            lines.insert(listener, line);
        }
    }

    /// Gives up what is too old or at another node's address; the listeners that are still waited for.
    pub(crate) fn look(&self, now: Millis, is_ours: impl Fn(SocketAddr) -> bool) -> Vec<Listener> {
        let mut lines = self.lines.lock();
        lines.retain(|(_, address), RestingLine { since, messages }| {
            let stays = is_ours(*address) && now.since(*since.get_or_insert(now)) < LONGEST_MS;
            if !stays {
                report::waiting(REASON, messages.len(), 0);
                holdline_metrics::sip_no_source_address_total().increment(messages.len() as u64);
            }
            stays
        });
        lines.keys().copied().collect()
    }
}

const REASON: &str = "address";

/// Messages for one listener: more than all shards say in a turn.
const MOST: usize = 8_192;

/// Half of 64 × T1: a request leaves while its transaction still waits for the answer.
const LONGEST_MS: u64 = 16_000;

#[cfg(test)]
mod tests {
    use super::*;

    fn flow(port: u16) -> Flow {
        let local = SocketAddr::from(([192, 0, 2, 1], port));
        Flow { transport: Transport::Tcp, local, peer: "192.0.2.7:999".parse().unwrap() }
    }

    #[test]
    fn messages_wait_in_order_while_their_address_is_ours_and_not_for_ever() {
        let resting = RestingSends::default();
        let listener = |port| (Transport::Tcp, flow(port).local);
        for (port, text) in [(1, "a"), (2, "b"), (1, "c"), (3, "d")] {
            assert!(resting.put(flow(port), text.into()));
        }
        let is_ours = |address: SocketAddr| address.port() != 2;
        assert_eq!(resting.look(Millis(5), is_ours), [listener(1), listener(3)]);
        let mut tried = Vec::new();
        for port in [1, 2, 1, 1] {
            resting.wake(listener(port), |_, text| {
                tried.extend_from_slice(text);
                tried.len() != 2
            });
        }
        assert_eq!(tried, b"acc", "the address closed again before the first c");
        assert_eq!(resting.look(Millis(4 + LONGEST_MS), is_ours), [listener(3)]);
        assert_eq!(resting.look(Millis(5 + LONGEST_MS), is_ours), []);
        assert_eq!((0..=MOST).filter(|_| resting.put(flow(1), "a".into())).count(), MOST);
    }
}
