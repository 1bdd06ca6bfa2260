//! The outbox's feed of alarm events for one receiver.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use holdline_config::AlarmReceiver;
use holdline_model::alarm::{AlarmCommand, AlarmEvent, AlarmTable};
use holdline_switch::active_config::ActiveConfig;
use tracing::warn;

use super::delivery::{Delivery, Notification};
use super::{AlarmSender, period};
use crate::admin_backend::api::NodeApi;
use crate::admin_backend::sink_api::outbox_context;
use crate::outbox::{Failure, Feed, FeedKind};

pub(super) async fn run(api: Arc<NodeApi>, sender: Arc<dyn AlarmSender>) {
    api.clock.wait_until_set().await;
    let configured = |active: &ActiveConfig| {
        let receivers = active.shared.alarms.receivers.iter();
        receivers.map(|it| (it.name.clone(), it.clone())).collect::<Vec<_>>()
    };
    let feed = |to: AlarmReceiver| ReceiverFeed {
        api: Arc::clone(&api),
        sender: Arc::clone(&sender),
        to,
        refresh_at: None,
    };
    api.outbox.run(outbox_context(&api), FeedKind::Receiver, configured, feed).await;
}

struct ReceiverFeed {
    api: Arc<NodeApi>,
    sender: Arc<dyn AlarmSender>,
    to: AlarmReceiver,
    /// When all active alarms are sent again. `None` means as soon as no event is pending.
    refresh_at: Option<Instant>,
}

enum Pending {
    Events(Delivery),
    Refresh(Notification),
}

#[async_trait]
impl Feed for ReceiverFeed {
    type Batch = Pending;
    type Position = u64;

    fn period(&self) -> Duration {
        period(&self.api)
    }

    async fn is_due(&mut self) -> bool {
        let Ok(table) = self.api.alarms().await else { return true };
        let cursor = table.receivers.get(&self.to.name);
        cursor.is_some_and(|it| it.delivered < table.last_event || self.refresh(&table).is_some())
    }

    async fn read(&mut self) -> Result<Option<Pending>, Failure> {
        let table = self.api.alarms().await?;
        let Some(cursor) = table.receivers.get(&self.to.name) else { return Ok(None) };
        // Refresh only when the receiver has exactly the events in `table`, so that the refresh
        // contradicts none of them.
        if cursor.delivered >= table.last_event {
            return Ok(self.refresh(&table).map(Pending::Refresh));
        }
        let from = (cursor.delivered + 1).to_be_bytes();
        let events =
            self.api.read(move |state| state.scan_keyed::<AlarmEvent>(&from, BATCH)).await?;
        let events: Vec<_> = events.into_iter().map(|(_, event)| event).collect();
        Ok(Some(Pending::Events(Delivery::new(&self.api.cluster, &self.to, &table, &events))))
    }

    async fn write(&mut self, batch: Pending) -> (Option<u64>, Result<Duration, Failure>) {
        self.refresh_at = None;
        let (reached, outcome) = match batch {
            Pending::Events(delivery) => self.deliver(delivery).await,
            Pending::Refresh(all) => {
                let outcome = self.post(Some(all)).await;
                let next = self.api.clock.monotonic() + self.period() * REFRESH_PERIODS;
                self.refresh_at = outcome.is_ok().then_some(next);
                (None, outcome)
            }
        };
        let pause = if reached.is_some() { Duration::ZERO } else { self.period() };
        (reached, outcome.map(|()| pause).map_err(|error| Failure::Delivery(error.to_string())))
    }

    async fn commit(&mut self, up_to: u64) -> Result<(), Failure> {
        let advance = AlarmCommand::Delivered { receiver: self.to.name.clone(), up_to };
        Ok(self.api.change_alarms(advance).await.map(drop)?)
    }
}

impl ReceiverFeed {
    fn refresh(&self, table: &AlarmTable) -> Option<Notification> {
        let cluster = &self.api.cluster;
        let clock = &self.api.clock;
        let is_due = self.refresh_at <= Some(clock.monotonic());
        is_due.then(|| Notification::refresh(cluster, &self.to, table, clock.utc())).flatten()
    }

    /// Sends a delivery and returns the last event that needs no further attempt.
    ///
    /// An event that the receiver rejects as malformed is abandoned only after a later event is
    /// accepted, which shows that the event itself is the problem. A receiver that rejects
    /// everything, for example because of a wrong secret, loses nothing.
    async fn deliver(&self, delivery: Delivery) -> (Option<u64>, io::Result<()>) {
        let (mut up_to, mut rejected) = (None, Vec::<(u64, io::Error)>::new());
        for (seq, notification) in delivery.events {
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
        let sent = self.sender.post(&self.to, notification, self.api.clock.utc()).await;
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
