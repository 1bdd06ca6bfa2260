//! Defers messages for a registered device whose connection is gone and for which this node knows
//! no other.
//!
//! A reconnecting device may register at any node, and this node may apply that registration some
//! milliseconds later. A message sent in the meantime, such as a BYE, would be lost, because
//! nothing is retransmitted over a connection. The message therefore waits for a read barrier, and
//! the device is then looked up again. One barrier serves all messages queued before it.
//!
//! Invariant: deferred messages are bounded in number and time. Beyond that, a message is sent
//! using the local state.

use std::sync::Arc;
use std::time::Duration;

use holdline_model::{Flow, WaitQueue};
use holdline_runtime::Replica;
use holdline_sip::message::Message;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// A message whose connection is gone.
#[derive(Debug)]
pub(crate) struct Stranded {
    pub(crate) flow: Flow,
    pub(crate) message: Message,
    /// The number of times that it has been forwarded between nodes.
    pub(crate) hops: u8,
}

/// The queue of deferred messages. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct DeferredSends {
    pub(crate) queue: Arc<Mutex<WaitQueue<(), Stranded>>>,
    pushed: Arc<Notify>,
}

impl Default for DeferredSends {
    fn default() -> Self {
        let queue = Arc::new(Mutex::new(WaitQueue::new("device", MAX_WAITING)));
        Self { queue, pushed: Arc::default() }
    }
}

impl DeferredSends {
    /// Queues a message. Returns false if the queue is full.
    pub(crate) fn defer(&self, flow: Flow, message: &Message, hops: u8) -> bool {
        let stranded = Stranded { flow, message: message.clone(), hops };
        let is_queued = self.queue.lock().push((), stranded).is_ok();
        self.pushed.notify_one();
        is_queued
    }

    /// Passes each message to `send` after a read barrier that began after it was queued. Runs until
    /// it is dropped.
    pub(crate) async fn run(&self, replica: &Replica, send: impl Fn(&Stranded)) {
        loop {
            self.pushed.notified().await;
            let count = self.queue.lock().len();
            if count > 0 {
                // Without a quorum, use the local state, because no other node would send them.
                replica.catch_up(MAX_DELAY).await;
            }
            for stranded in (0..count).map_while(|_| self.queue.lock().pop(&())) {
                send(&stranded);
            }
        }
    }
}

/// The maximum number of deferred messages.
const MAX_WAITING: usize = 512;

/// Longer than an election within a PoP.
const MAX_DELAY: Duration = Duration::from_secs(2);
