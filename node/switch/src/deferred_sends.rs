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

use std::time::Duration;

use holdline_model::Flow;
use holdline_raft::RaftHandle;
use holdline_sip::message::Message;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::catch_up;
use crate::egress::Egress;

/// The receiving end of the queue.
pub type DeferredReceiver = mpsc::Receiver<(Flow, Message)>;

/// The queue of deferred messages. Clones share it.
#[derive(Clone, Debug)]
pub struct DeferredSends {
    to: mpsc::Sender<(Flow, Message)>,
}

impl DeferredSends {
    /// Returns the queue, and the receiver to pass to [`run`].
    pub fn new() -> (Self, DeferredReceiver) {
        let (to, waiting) = mpsc::channel(MAX_WAITING);
        (Self { to }, waiting)
    }

    /// Queues a message. Returns false if the queue is full.
    pub(crate) fn defer(&self, flow: Flow, message: &Message) -> bool {
        let is_queued = self.to.try_send((flow, message.clone())).is_ok();
        if is_queued {
            holdline_metrics::sip_queued_messages("device").increment(1.0);
        }
        is_queued
    }
}

/// Sends deferred messages until `stop` is cancelled.
pub async fn run(
    mut waiting: DeferredReceiver,
    egress: Egress,
    raft: RaftHandle,
    stop: CancellationToken,
) {
    let mut messages = Vec::new();
    loop {
        let caught_up = async {
            let count = waiting.recv_many(&mut messages, MAX_WAITING).await;
            if count > 0 {
                // Without a quorum, use the local state, because no other node would send the
                // message.
                catch_up::caught_up(&raft, MAX_DELAY).await;
            }
            count
        };
        let count = tokio::select! {
            () = stop.cancelled() => return,
            count = caught_up => count,
        };
        if count == 0 {
            return;
        }
        for (flow, message) in messages.drain(..) {
            egress.send_deferred(flow, &message);
            holdline_metrics::sip_queued_messages("device").decrement(1.0);
        }
    }
}

/// The maximum number of deferred messages.
const MAX_WAITING: usize = 256;

/// Longer than an election within a PoP.
const MAX_DELAY: Duration = Duration::from_secs(2);
