//! The outbox's feed of events for one receiver: either those of alarms, or those of alerts.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use holdline_config::{AlarmReceiver, ReceiverFormat};
use holdline_model::alarm::{Alarm, AlarmCommand, AlarmEvent, AlarmScope, AlarmTable};
use holdline_model::{Command, Millis};
use holdline_runtime::Replica;
use holdline_runtime::active_config::ActiveConfig;
use tokio::sync::watch;
use tracing::warn;

use super::http::AlarmSender;
use super::notification::{Notification, NotificationBatch};
use crate::outbox::{Failure, Feed};

pub(super) struct ReceiverFeed {
    pub(super) replica: Replica,
    pub(super) active: watch::Receiver<Arc<ActiveConfig>>,
    /// The cluster's name.
    pub(super) cluster: String,
    pub(super) sender: Arc<dyn AlarmSender>,
    pub(super) to: AlarmReceiver,
    /// When all active alarms are sent again. `None` means as soon as no event is pending.
    pub(super) refresh_at: Option<Instant>,
    pub(super) scope: AlarmScope,
    /// The key of the first alert that the current refresh has not sent yet.
    pub(super) refresh_from: Vec<u8>,
}

pub(super) enum Pending {
    Events(NotificationBatch),
    /// Active alarms, and the key of the alert at which the refresh continues, if it does.
    Refresh(Option<Notification>, Option<Vec<u8>>),
}

#[async_trait]
impl Feed for ReceiverFeed {
    type Batch = Pending;
    type Position = u64;

    fn period(&self) -> Duration {
        self.active.borrow().shared.alarms.period()
    }

    async fn is_due(&mut self) -> bool {
        let Ok(table) = self.replica.singleton::<AlarmTable>().await else { return true };
        let log = table.log(self.scope);
        let cursor = log.receivers.get(&self.to.name);
        cursor.is_some_and(|cursor| log.pending(cursor) > 0 || self.is_refresh_due(&table))
    }

    async fn read(&mut self) -> Result<Option<Pending>, Failure> {
        let table = self.replica.singleton::<AlarmTable>().await?;
        let scope = self.scope;
        let log = table.log(scope);
        let Some(cursor) = log.receivers.get(&self.to.name) else { return Ok(None) };
        // Refresh only when the receiver has exactly the events in `table`, so that the refresh
        // contradicts none of them.
        if log.pending(cursor) == 0 {
            return self.refresh(&table).await;
        }
        let from = scope.event_key(cursor.delivered + 1);
        let events =
            self.replica.read(move |state| state.scan_keyed::<AlarmEvent>(&from, BATCH)).await?;
        let events = events.into_iter().map(|(_, event)| event);
        let events: Vec<_> = events.filter(|event| event.scope() == scope).collect();
        Ok(Some(Pending::Events(NotificationBatch::new(&self.cluster, &self.to, log, &events))))
    }

    async fn write(&mut self, batch: Pending) -> (Option<u64>, Result<Duration, Failure>) {
        // Alerts are too many to be sent again after every event.
        if self.scope == AlarmScope::Platform {
            self.refresh_at = None;
        }
        let (reached, outcome) = match batch {
            Pending::Events(events) => self.deliver(events).await,
            Pending::Refresh(active, rest) => {
                let outcome = self.post(active).await;
                if outcome.is_ok() {
                    let next = self.replica.clock.monotonic() + self.period() * REFRESH_PERIODS;
                    self.refresh_at = rest.is_none().then_some(next);
                    self.refresh_from = rest.unwrap_or_default();
                }
                (None, outcome)
            }
        };
        let pause = if reached.is_some() { Duration::ZERO } else { self.period() };
        (reached, outcome.map(|()| pause).map_err(|error| Failure::Delivery(error.to_string())))
    }

    async fn commit(&mut self, up_to: u64) -> Result<(), Failure> {
        let advance =
            AlarmCommand::Delivered { receiver: self.to.name.clone(), scope: self.scope, up_to };
        self.replica.committed(&Command::Alarm(Box::new(advance))).await?;
        Ok(())
    }
}

impl ReceiverFeed {
    fn is_refresh_due(&self, table: &AlarmTable) -> bool {
        let has_active = match self.scope {
            AlarmScope::Platform => {
                Notification::refresh(&self.cluster, &self.to, &table.active, Millis(0)).is_some()
            }
            AlarmScope::Customers => {
                self.to.format == ReceiverFormat::Alertmanager && !table.open_alerts.is_empty()
            }
        };
        has_active && self.refresh_at <= Some(self.replica.clock.monotonic())
    }

    /// Returns all active alarms or the next page of alerts, if that is due.
    async fn refresh(&self, table: &AlarmTable) -> Result<Option<Pending>, Failure> {
        if !self.is_refresh_due(table) {
            return Ok(None);
        }
        let (active, rest) = match self.scope {
            AlarmScope::Platform => (table.active.clone(), None),
            AlarmScope::Customers => {
                let from = self.refresh_from.clone();
                let read =
                    self.replica.read(move |state| state.scan_keyed::<Alarm>(&from, PAGE + 1));
                let mut page = read.await?;
                let rest = page.get(PAGE).map(|(key, _)| key.clone());
                page.truncate(PAGE);
                (page.into_iter().map(|(_, alert)| alert).collect(), rest)
            }
        };
        let now = self.replica.clock.utc();
        Ok(Some(Pending::Refresh(
            Notification::refresh(&self.cluster, &self.to, &active, now),
            rest,
        )))
    }

    /// Sends a batch and returns the last event that needs no further attempt.
    ///
    /// An event that the receiver rejects as malformed is abandoned only after a later event is
    /// accepted, which shows that the event itself is the problem. A receiver that rejects
    /// everything, for example because of a wrong secret, loses nothing.
    async fn deliver(&self, batch: NotificationBatch) -> (Option<u64>, io::Result<()>) {
        let mut up_to = None;
        let mut rejected = Vec::<(u64, io::Error)>::new();
        for (seq, notification) in batch.events {
            if notification.is_none() && !rejected.is_empty() {
                continue;
            }
            match self.post(notification).await {
                Ok(()) => {
                    for (seq, error) in rejected.drain(..) {
                        self.count("abandoned");
                        warn!(
                            event = "alarm.delivery_abandoned", receiver = %self.to.name, seq, %error,
                            "abandoning a notification that the receiver rejected, because it \
                             accepts later ones"
                        );
                    }
                    up_to = Some(seq);
                }
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                    rejected.push((seq, error))
                }
                Err(error) => return (up_to, Err(error)),
            }
        }
        (up_to, rejected.pop().map_or(Ok(()), |(_, error)| Err(error)))
    }

    async fn post(&self, notification: Option<Notification>) -> io::Result<()> {
        let Some(notification) = notification else { return Ok(()) };
        let sent = self.sender.post(&self.to, notification, self.replica.clock.utc()).await;
        self.count(if sent.is_ok() { "delivered" } else { "failed" });
        sent
    }

    fn count(&self, outcome: &'static str) {
        holdline_metrics::alarm_notifications_total(self.to.name.to_string(), outcome).increment(1);
    }
}

/// Maximum number of events between two commits of the cursor, and therefore of duplicates after a
/// crash.
const BATCH: usize = 256;

/// The number of alerts in one request of a refresh.
const PAGE: usize = 1_000;

/// Interval at which all active alarms are sent again, in case an Alertmanager has restarted.
const REFRESH_PERIODS: u32 = 30;
