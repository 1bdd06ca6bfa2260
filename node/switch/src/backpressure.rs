//! Backpressure: holds messages from connections while their shard's queue is full.
//!
//! A dropped datagram is retransmitted, but a message sent over a connection is not (RFC 3261
//! section 17).

use holdline_call::Input;
use holdline_model::WaitQueue;
use parking_lot::Mutex;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::mpsc::{Permit, Sender};

use crate::shard::ToShard;

/// Inputs that are waiting for a shard, in order of arrival.
#[derive(Debug)]
pub(crate) struct BackpressureQueue(pub(crate) Mutex<WaitQueue<(), (usize, Input)>>);

impl Default for BackpressureQueue {
    fn default() -> Self {
        Self(Mutex::new(WaitQueue::new("shard", MAX_QUEUED)))
    }
}

impl BackpressureQueue {
    /// Sends an input to a shard, or queues it if it will not be retransmitted. Returns false if it
    /// is dropped.
    pub(crate) fn offer(&self, shards: &[Sender<ToShard>], shard: usize, input: Input) -> bool {
        let may_wait = is_sent_once(&input);
        let wait = |input| self.0.lock().push((), (shard, input)).is_ok();
        if may_wait && !self.is_empty() {
            // Do not overtake inputs that are already waiting.
            return wait(input);
        }
        let Some(queue) = shards.get(shard) else { return false };
        match queue.try_send(ToShard::Engine(input)) {
            Ok(()) => true,
            Err(TrySendError::Full(ToShard::Engine(input))) if may_wait => wait(input),
            Err(_) => false,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// Waits for capacity in the shard of the first queued input. Returns `None` if nothing is
    /// queued or the shard has stopped. Cancel-safe.
    pub(crate) async fn reserve<'a>(
        &self,
        shards: &'a [Sender<ToShard>],
    ) -> Option<Permit<'a, ToShard>> {
        let shard = self.0.lock().get(&()).next().map(|(shard, _)| *shard)?;
        shards.get(shard)?.reserve().await.ok()
    }

    /// Sends the first queued input, for which [`Self::reserve`] returned `permit`.
    pub(crate) fn deliver(&self, permit: Permit<'_, ToShard>) {
        if let Some((_, input)) = self.0.lock().pop(&()) {
            permit.send(ToShard::Engine(input));
        }
    }
}

/// Connections and other nodes are not read while an input waits, so only redelivered requests can
/// reach this limit, and those are redelivered again.
const MAX_QUEUED: usize = 16_384;

/// Returns whether an input came from a connection, and so will not be retransmitted.
const fn is_sent_once(input: &Input) -> bool {
    match input {
        Input::Sip { flow, .. } | Input::Malformed { flow, .. } => flow.transport.is_reliable(),
        Input::Unsent { .. } => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use holdline_model::{Flow, SlotId, Transport};
    use holdline_sip::message::Message;
    use tokio::sync::mpsc;

    use super::*;

    fn input(transport: Transport, call_id: &str) -> Input {
        let local = "192.0.2.1:5060".parse().unwrap();
        let peer = "192.0.2.7:5060".parse().unwrap();
        let text = format!(
            "OPTIONS sip:h SIP/2.0\r\nVia: SIP/2.0/TCP 192.0.2.7;branch=z9hG4bK1\r\n\
             From: <sip:a@h>;tag=1\r\nTo: <sip:b@h>\r\nCall-ID: {call_id}\r\nCSeq: 1 OPTIONS\r\n\
             Max-Forwards: 70\r\nContent-Length: 0\r\n\r\n"
        );
        let message = Message::parse(text.into_bytes().into()).unwrap();
        Input::Sip { flow: Flow::new(transport, local, peer), message, slot: SlotId(0) }
    }

    fn call_id(taken: ToShard) -> String {
        match taken {
            ToShard::Engine(Input::Sip { message, .. }) => message.call_id().to_owned(),
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test]
    async fn messages_from_connections_wait_in_order_and_datagrams_are_dropped() {
        let (queue, mut shard) = mpsc::channel(1);
        let shards = [queue];
        let backlog = BackpressureQueue::default();
        assert!(backlog.offer(&shards, 0, input(Transport::Udp, "1")));
        assert!(!backlog.offer(&shards, 0, input(Transport::Udp, "dropped")));
        assert!(backlog.offer(&shards, 0, input(Transport::Tcp, "2")));
        assert!(backlog.offer(&shards, 0, input(Transport::Tls, "3")));
        assert!(!backlog.is_empty());
        assert_eq!(call_id(shard.recv().await.unwrap()), "1");
        // The shard has capacity now, but a new input must not overtake the queued ones.
        assert!(backlog.offer(&shards, 0, input(Transport::Ws, "4")));
        for expected in ["2", "3", "4"] {
            backlog.deliver(backlog.reserve(&shards).await.unwrap());
            assert_eq!(call_id(shard.recv().await.unwrap()), expected);
        }
        assert!(backlog.is_empty());
    }
}
