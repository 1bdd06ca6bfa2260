//! Relays committed alarm events to each receiver, in order and at least once.
//!
//! Each receiver has at most one delivery attempt in progress, in its own task, so a hung receiver
//! delays no other.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use holdline_config::AlarmReceiver;
use holdline_model::Name;
use holdline_model::alarm::{AlarmCommand, AlarmEvent, AlarmTable};
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

use super::delivery::{Delivery, Notification};
use super::{AlarmSender, period, still_leads};
use crate::admin_backend::api::NodeApi;
use crate::health::AlarmKind::ReceiverFailing;
use crate::health::Observation;

/// The delivery state for one leadership term. Dropping it aborts all attempts.
pub(super) struct Notifier {
    relay: OutboxRelay,
    receivers: BTreeMap<Name, ReceiverState>,
}

#[derive(Default)]
struct ReceiverState {
    attempt: Option<AbortOnDropHandle<Option<io::Result<()>>>>,
    /// The result of the last attempt. `None` until it is known in this term.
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

    /// Collects the results of finished attempts, and starts the attempts that are due.
    pub(super) fn poll(&mut self, receivers: &[AlarmReceiver], table: &AlarmTable) {
        let (api, now) = (&self.relay.api, self.relay.api.clock.monotonic());
        self.receivers.retain(|name, _| receivers.iter().any(|it| it.name == *name));
        for receiver in receivers {
            let state = self.receivers.entry(receiver.name.clone()).or_default();
            let finished = state.attempt.take_if(|attempt| attempt.is_finished());
            if let Some(Ok(Some(outcome))) = finished.and_then(|attempt| attempt.now_or_never()) {
                state.record(&receiver.name, outcome, now, period(api));
            }
            let Some(cursor) = table.receivers.get(&receiver.name) else { continue };
            if state.attempt.is_some() || state.retry_at > Some(now) {
                continue;
            }
            let is_stale = state.refresh_at <= Some(now)
                && Notification::refresh(&api.cluster, receiver, table, api.clock.utc()).is_some();
            if cursor.delivered < table.last_event || is_stale {
                let attempt = self.relay.clone().attempt(receiver.clone());
                state.attempt = Some(AbortOnDropHandle::new(api.tasks.spawn(attempt)));
            } else {
                state.outcome = Some(Ok(()));
            }
        }
    }

    /// Adds a finding for each failing receiver.
    pub(super) fn observe(&self, observation: &mut Observation) {
        for (name, state) in &self.receivers {
            match &state.outcome {
                Some(Ok(())) => {}
                Some(Err(error)) => observation.found.push(ReceiverFailing.finding(
                    name,
                    &format!("cannot deliver notifications to receiver {name}: {error}"),
                    "check its URL and credentials, and that every node can reach it; \
                     pending notifications are retried",
                )),
                None => observation.unknown.push(ReceiverFailing.matcher(Some(name))),
            }
        }
    }
}

impl ReceiverState {
    fn record(&mut self, receiver: &str, outcome: io::Result<()>, now: Instant, period: Duration) {
        if let Err(error) = &outcome {
            if self.backoff.is_zero() {
                warn!(event = "alarm.delivery_failed", receiver, %error, "cannot deliver an alarm notification; retrying");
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
    /// Sends the pending notifications until one fails. Returns `None` if this node cannot
    /// determine what is pending.
    async fn attempt(self, receiver: AlarmReceiver) -> Option<io::Result<()>> {
        let api = &self.api;
        still_leads(api, self.term).await.then_some(())?;
        let table = api.alarms().await.ok()?;
        let cursor = table.receivers.get(&receiver.name)?.delivered;
        let from = (cursor + 1).to_be_bytes();
        let events =
            api.read(move |state| state.scan_keyed::<AlarmEvent>(&from, BATCH)).await.ok()?;
        let events: Vec<_> = events.into_iter().map(|(_, event)| event).collect();
        let delivery = Delivery::new(&api.cluster, &receiver, &table, &events);
        let (up_to, mut outcome) = self.deliver(&receiver, delivery, cursor).await;
        if up_to > cursor {
            let advance = AlarmCommand::Delivered { receiver: receiver.name.clone(), up_to };
            api.change_alarms(advance).await.ok()?;
        }
        // Refresh only when the receiver has exactly the events in `table`, so that the refresh
        // contradicts none of them.
        if outcome.is_ok() && up_to == table.last_event {
            let all = Notification::refresh(&api.cluster, &receiver, &table, api.clock.utc());
            outcome = self.post(&receiver, all).await;
        }
        Some(outcome)
    }

    /// Sends a delivery and returns the new cursor position.
    ///
    /// An event that the receiver rejects as malformed is abandoned only after a later event is
    /// accepted, which shows that the event itself is the problem. A receiver that rejects
    /// everything, for example because of a wrong secret, loses nothing.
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
                        warn!(
                            event = "alarm.delivery_abandoned", receiver = %to.name, seq, %error,
                            "abandoning a notification that the receiver rejected, because it \
                             accepts later ones"
                        );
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
        let sent = self.sender.post(to, notification, self.api.clock.utc()).await;
        count(to, if sent.is_ok() { "delivered" } else { "failed" });
        sent
    }
}

fn count(to: &AlarmReceiver, outcome: &'static str) {
    let name = to.name.to_string();
    holdline_metrics::alarm_notifications_total(name, outcome).increment(1);
}

/// Maximum number of events between two commits of the cursor, and therefore of duplicates after a
/// crash.
const BATCH: usize = 256;

const MAX_BACKOFF_PERIODS: u32 = 30;

/// Interval at which all active alarms are sent again, in case an Alertmanager has restarted.
const REFRESH_PERIODS: u32 = 30;
