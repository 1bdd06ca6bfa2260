//! The outbox's feed of alarm events for one receiver.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use holdline_config::AlarmReceiver;
use holdline_model::Command;
use holdline_model::alarm::{AlarmCommand, AlarmEvent, AlarmTable};
use holdline_replica::Replica;
use holdline_switch::active_config::ActiveConfig;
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
}

pub(super) enum Pending {
    Events(NotificationBatch),
    Refresh(Notification),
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
        let cursor = table.receivers.get(&self.to.name);
        cursor.is_some_and(|cursor| {
            cursor.delivered < table.last_event || self.refresh(&table).is_some()
        })
    }

    async fn read(&mut self) -> Result<Option<Pending>, Failure> {
        let table = self.replica.singleton::<AlarmTable>().await?;
        let Some(cursor) = table.receivers.get(&self.to.name) else { return Ok(None) };
        // Refresh only when the receiver has exactly the events in `table`, so that the refresh
        // contradicts none of them.
        if cursor.delivered >= table.last_event {
            return Ok(self.refresh(&table).map(Pending::Refresh));
        }
        let from = (cursor.delivered + 1).to_be_bytes();
        let events =
            self.replica.read(move |state| state.scan_keyed::<AlarmEvent>(&from, BATCH)).await?;
        let events: Vec<_> = events.into_iter().map(|(_, event)| event).collect();
        Ok(Some(Pending::Events(NotificationBatch::new(&self.cluster, &self.to, &table, &events))))
    }

    async fn write(&mut self, batch: Pending) -> (Option<u64>, Result<Duration, Failure>) {
        self.refresh_at = None;
        let (reached, outcome) = match batch {
            Pending::Events(events) => self.deliver(events).await,
            Pending::Refresh(all) => {
                let outcome = self.post(Some(all)).await;
                let next = self.replica.clock.monotonic() + self.period() * REFRESH_PERIODS;
                self.refresh_at = outcome.is_ok().then_some(next);
                (None, outcome)
            }
        };
        let pause = if reached.is_some() { Duration::ZERO } else { self.period() };
        (reached, outcome.map(|()| pause).map_err(|error| Failure::Delivery(error.to_string())))
    }

    async fn commit(&mut self, up_to: u64) -> Result<(), Failure> {
        let advance = AlarmCommand::Delivered { receiver: self.to.name.clone(), up_to };
        self.replica.committed(&Command::Alarm(Box::new(advance))).await?;
        Ok(())
    }
}

impl ReceiverFeed {
    fn refresh(&self, table: &AlarmTable) -> Option<Notification> {
        let clock = &self.replica.clock;
        let is_due = self.refresh_at <= Some(clock.monotonic());
        is_due.then(|| Notification::refresh(&self.cluster, &self.to, table, clock.utc())).flatten()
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

/// Interval at which all active alarms are sent again, in case an Alertmanager has restarted.
const REFRESH_PERIODS: u32 = 30;
