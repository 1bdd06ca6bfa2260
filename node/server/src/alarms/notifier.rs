//! The notifier: relays the outbox of committed events to each receiver, in order and at least once.
//!
//! A receiver has one attempt at a time, in a task of its own: one that hangs delays nobody else.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use holdline_admin::alarm::AlarmKind::ReceiverFailing;
use holdline_admin::alarm::{Delivery, Notification, Observation};
use holdline_admin::cluster_api::AlarmApi as _;
use holdline_config::AlarmReceiver;
use holdline_model::Name;
use holdline_model::alarm::{AlarmCommand, AlarmEvent, AlarmTable};
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

use super::{AlarmSender, period, still_leads};
use crate::admin_backend::api::NodeApi;

/// That of one term. Dropping it ends its attempts.
pub(super) struct Notifier {
    relay: OutboxRelay,
    receivers: BTreeMap<Name, ReceiverState>,
}

#[derive(Default)]
struct ReceiverState {
    attempt: Option<AbortOnDropHandle<Option<io::Result<()>>>>,
    /// `None`: not known in this term.
    outcome: Option<io::Result<()>>,
    backoff: Duration,
    retry_at: Option<Instant>,
    refresh_at: Option<Instant>,
}

#[derive(Clone)]
struct OutboxRelay {
    api: Arc<NodeApi>,
    sender: Arc<dyn AlarmSender>,
    term: u64,
}

impl Notifier {
    pub(super) fn new(api: Arc<NodeApi>, sender: Arc<dyn AlarmSender>, term: u64) -> Self {
        Self { relay: OutboxRelay { api, sender, term }, receivers: BTreeMap::new() }
    }

    /// Takes the outcomes of attempts, and starts those that are due.
    pub(super) fn tend(&mut self, receivers: &[AlarmReceiver], table: &AlarmTable) {
        let (api, now) = (&self.relay.api, self.relay.api.clock.monotonic());
        self.receivers.retain(|name, _| receivers.iter().any(|it| it.name == *name));
        for receiver in receivers {
            let state = self.receivers.entry(receiver.name.clone()).or_default();
            let over = state.attempt.take_if(|attempt| attempt.is_finished());
            if let Some(Ok(Some(outcome))) = over.and_then(|attempt| attempt.now_or_never()) {
                state.take(&receiver.name, outcome, now, period(api));
            }
            let Some(cursor) = table.receivers.get(&receiver.name) else { continue };
            if state.attempt.is_some() || state.retry_at > Some(now) {
                continue;
            }
            let is_stale = state.refresh_at <= Some(now)
                && Notification::refresh(&api.cluster, receiver, table, api.clock.now()).is_some();
            if cursor.delivered < table.last_event || is_stale {
                let attempt = self.relay.clone().attempt(receiver.clone());
                state.attempt = Some(AbortOnDropHandle::new(api.tasks.spawn(attempt)));
            } else {
                state.outcome = Some(Ok(()));
            }
        }
    }

    /// Adds the receivers that fail.
    pub(super) fn observe(&self, seen: &mut Observation) {
        for (name, state) in &self.receivers {
            match &state.outcome {
                Some(Ok(())) => {}
                Some(Err(error)) => seen.found.push(ReceiverFailing.finding(
                    name,
                    &format!("receiver {name} takes no notifications: {error}"),
                    "check its url and secrets, and that every node reaches it; they are sent again",
                )),
                None => seen.unknown.push(ReceiverFailing.matcher(Some(name))),
            }
        }
    }
}

impl ReceiverState {
    fn take(&mut self, receiver: &str, outcome: io::Result<()>, now: Instant, period: Duration) {
        if let Err(error) = &outcome {
            if self.backoff.is_zero() {
                warn!(event = "alarm.delivery_failed", receiver, %error, "a notification failed, and is sent again");
            }
            self.backoff = (self.backoff * 2).clamp(period, period * MAX_BACKOFF_PERIODS);
            (self.retry_at, self.refresh_at) = (Some(now + self.backoff), None);
        } else {
            (self.backoff, self.refresh_at) =
                (Duration::ZERO, Some(now + period * REFRESH_PERIODS));
        }
        self.outcome = Some(outcome);
    }
}

impl OutboxRelay {
    /// Sends what is owed up to the first failure. `None`: this node cannot tell what that is.
    async fn attempt(self, receiver: AlarmReceiver) -> Option<io::Result<()>> {
        let api = &self.api;
        still_leads(api, self.term).await.then_some(())?;
        let table = api.alarms().await.ok()?;
        let noted = table.receivers.get(&receiver.name)?.delivered;
        let from = (noted + 1).to_be_bytes();
        let events =
            api.read(move |state| state.scan_keyed::<AlarmEvent>(&from, BATCH)).await.ok()?;
        let events: Vec<_> = events.into_iter().map(|(_, event)| event).collect();
        let delivery = Delivery::new(&api.cluster, &receiver, &table, &events);
        let (up_to, mut outcome) = self.deliver(&receiver, delivery, noted).await;
        if up_to > noted {
            let note = AlarmCommand::Delivered { receiver: receiver.name.clone(), up_to };
            api.change_alarms(note).await.ok()?;
        }
        // The table is neither ahead of what the receiver has heard, nor behind.
        if outcome.is_ok() && up_to == table.last_event {
            let all = Notification::refresh(&api.cluster, &receiver, &table, api.clock.now());
            outcome = self.post(&receiver, all).await;
        }
        Some(outcome)
    }

    /// How far the cursor may move. What is rejected as malformed is given up once a later event is taken: then
    /// the fault is that event's. A receiver that rejects all, for a wrong secret, loses none.
    async fn deliver(
        &self,
        to: &AlarmReceiver,
        delivery: Delivery,
        mut up_to: u64,
    ) -> (u64, io::Result<()>) {
        let mut rejected: Vec<(u64, io::Error)> = Vec::new();
        for (seq, notification) in delivery.events {
            if notification.is_none() && !rejected.is_empty() {
                continue;
            }
            match self.post(to, notification).await {
                Ok(()) => {
                    for (seq, error) in rejected.drain(..) {
                        count(to, "abandoned");
                        warn!(event = "alarm.delivery_abandoned", receiver = %to.name, seq, %error, "a receiver rejects an event, and takes later ones");
                    }
                    up_to = seq;
                }
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                    rejected.push((seq, error))
                }
                Err(error) => return (up_to, Err(error)),
            }
        }
        (up_to, rejected.pop().map_or(Ok(()), |(_, error)| Err(error)))
    }

    async fn post(&self, to: &AlarmReceiver, notification: Option<Notification>) -> io::Result<()> {
        let Some(notification) = notification else { return Ok(()) };
        let sent = self.sender.post(to, notification, self.api.clock.now()).await;
        count(to, if sent.is_ok() { "delivered" } else { "failed" });
        sent
    }
}

fn count(to: &AlarmReceiver, outcome: &'static str) {
    let name = to.name.to_string();
    holdline_metrics::alarm_notifications_total(name, outcome).increment(1);
}

/// Events between two notes: so many may be sent twice.
const BATCH: usize = 256;

const MAX_BACKOFF_PERIODS: u32 = 30;

/// So soon an Alertmanager that has restarted knows all again.
const REFRESH_PERIODS: u32 = 30;
