//! Subscriptions to the effects of applied entries.
//!
//! Apply never waits for a subscriber, and subscribers do not wait for each other. A consumer
//! subscribes, reads the state, and reads it again whenever it is notified.
//!
//! Invariant: an effect is published after its entry is visible in the state. A subscriber receives
//! every later effect in log order, or learns that it has missed some.

use std::future::pending;
use std::sync::Arc;

use holdline_apply::Action;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, broadcast, watch};

/// A notification about applied entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AppliedEffect {
    /// An entry produced this action.
    Action(Action),
    /// A snapshot up to `index` replaced the whole state.
    Replaced { index: u64 },
    /// The subscriber fell behind, so anything may have changed.
    Missed,
}

/// The sending side of all subscriptions.
#[derive(Clone, Debug)]
pub(crate) struct Publisher {
    effects: broadcast::Sender<AppliedEffect>,
    /// [`Action::EventRecorded`], by its digest. Several occur per call, so they must not wake the
    /// subscribers of other effects.
    events: Arc<[watch::Sender<()>; 256]>,
    advanced: Arc<Notify>,
}

impl Default for Publisher {
    fn default() -> Self {
        let events = Arc::new(std::array::from_fn(|_| watch::Sender::default()));
        Self { effects: broadcast::Sender::new(MAX_LAG), events, advanced: Arc::default() }
    }
}

impl Publisher {
    /// Notifies the subscribers. There are none during the replay at startup.
    pub(crate) fn publish(&self, effect: AppliedEffect) {
        if let AppliedEffect::Action(Action::EventRecorded(digest)) = effect {
            let _no_subscribers = self.events[usize::from(digest)].send(());
        } else {
            let _no_subscribers = self.effects.send(effect);
        }
    }

    /// Signals that the applied index has grown.
    pub(crate) fn advance(&self) {
        self.advanced.notify_waiters();
    }

    /// Completes at the first [`Self::advance`] after this call.
    pub(crate) fn advanced(&self) -> Notified<'_> {
        self.advanced.notified()
    }

    pub(crate) fn subscribe(&self) -> Subscription {
        Subscription(self.effects.subscribe())
    }

    pub(crate) fn subscribe_to_events(&self, digest: u8) -> watch::Receiver<()> {
        self.events[usize::from(digest)].subscribe()
    }
}

/// One consumer's view of the applied entries. See [`crate::RaftHandle::subscribe`].
#[derive(Debug)]
pub struct Subscription(broadcast::Receiver<AppliedEffect>);

impl Subscription {
    /// Waits for the next effect. Cancel-safe.
    pub async fn next(&mut self) -> AppliedEffect {
        match self.0.recv().await {
            Ok(effect) => effect,
            Err(RecvError::Lagged(_)) => AppliedEffect::Missed,
            // Raft has stopped, and the consumer is about to be cancelled.
            Err(RecvError::Closed) => pending().await,
        }
    }

    /// Waits for an action that `concerns` selects, or for an effect that may have changed anything.
    /// One read of the state afterward covers all effects so far, so these are discarded.
    /// Cancel-safe.
    pub async fn changed(&mut self, concerns: impl Fn(Action) -> bool) {
        while let AppliedEffect::Action(action) = self.next().await {
            if concerns(action) {
                break;
            }
        }
        while matches!(self.0.try_recv(), Ok(_) | Err(TryRecvError::Lagged(_))) {}
    }
}

/// The number of effects by which a subscriber may fall behind before it misses some.
const MAX_LAG: usize = 1_024;

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_subscriber_wakes_once_for_its_actions_a_snapshot_or_missed_effects() {
        let publisher = broadcast::Sender::new(4);
        let mut subscription = Subscription(publisher.subscribe());
        let ours = || AppliedEffect::Action(Action::Formed);
        let other = || AppliedEffect::Action(Action::RatesPinned);
        for (effects, wakes) in [
            (vec![other()], false),
            (vec![other(), ours(), ours()], true),
            (vec![], false),
            (vec![AppliedEffect::Replaced { index: 9 }], true),
            (vec![ours(), other(), other(), other(), other()], true),
            (vec![], false),
        ] {
            for effect in &effects {
                publisher.send(effect.clone()).unwrap();
            }
            let changed = subscription.changed(|action| action == Action::Formed);
            assert_eq!(changed.now_or_never().is_some(), wakes, "{effects:?}");
        }
    }
}
