//! The outbox's feed for one queue of deliveries.
//!
//! A batch is whatever can be started within [`WINDOW`]. Its requests may outlast it, so a slow one
//! delays neither the acknowledgements nor the next batch.
//!
//! Invariant: a delivery is acknowledged only after its receiver has accepted it, and the next one
//! about the same subject is sent only after that. A successor may repeat deliveries, but the first
//! copies arrive in order.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use holdline_model::delivery::{Delivery, Extent, MAX_ERROR_BYTES, MAX_PER_COMMAND, QueueId};
use holdline_model::event::{Event, EventBody};
use holdline_model::hash::{fnv1a, mix};
use holdline_runtime::ReplicaError;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};
use tracing::{info, warn};

use super::schedule::{Attempt, MAX_REQUESTS, Outcome, Schedule};
use crate::outbox::{Failure, Feed};

/// The replicated records of one queue, and their receivers.
#[async_trait]
pub(super) trait Courier: Send + Sync + 'static {
    /// Returns the extent of the pending list.
    async fn extent(&self) -> Result<Extent, ReplicaError>;

    /// Returns up to `limit` pending deliveries, starting at this number.
    async fn scan(&self, from: u64, limit: usize) -> Result<Vec<Delivery>, ReplicaError>;

    /// Returns each of these deliveries, unless it is no longer pending.
    async fn get(&self, numbers: Vec<u64>) -> Result<Vec<Option<Delivery>>, ReplicaError>;

    /// Commits [`holdline_model::delivery::DeliveryChange::Acknowledge`].
    async fn acknowledge(
        &self,
        numbers: Vec<u64>,
        error: Option<String>,
    ) -> Result<(), ReplicaError>;

    /// Makes one attempt. The owner of the queue can read the error.
    async fn send(&self, delivery: Delivery) -> Result<(), String>;
}

pub(super) struct DeliveryFeed<C> {
    queue: QueueId,
    courier: Arc<C>,
    /// Notified when the queue has new records.
    queued: Arc<Notify>,
    schedule: Schedule,
    /// The schedule has seen all deliveries before this number.
    loaded: u64,
    loaded_at: Instant,
    /// The time after `loaded_at` at which the queue is read again, even without a notification.
    reload_after: Duration,
    requests: FuturesUnordered<BoxFuture<'static, (Attempt, Result<(), String>)>>,
    /// The deliveries whose acknowledgement is not committed yet.
    accepted: Vec<u64>,
    error: Option<String>,
    committed_error: Option<String>,
}

#[async_trait]
impl<C: Courier> Feed for DeliveryFeed<C> {
    type Batch = ();
    type Position = ();

    fn period(&self) -> Duration {
        WINDOW
    }

    async fn is_due(&mut self) -> bool {
        if self.load().await.is_err() || self.needs_commit() {
            return true;
        }
        let now = Instant::now();
        self.schedule.start_at(now).is_some_and(|at| at <= now)
    }

    async fn read(&mut self) -> Result<Option<()>, Failure> {
        Ok(Some(self.load().await?))
    }

    async fn write(&mut self, (): ()) -> (Option<()>, Result<Duration, Failure>) {
        let outcome = self.run_window().await.map(|()| Duration::ZERO);
        (self.needs_commit().then_some(()), outcome.map_err(Failure::from))
    }

    async fn commit(&mut self, (): ()) -> Result<(), Failure> {
        self.courier.acknowledge(self.accepted.clone(), self.error.clone()).await?;
        self.accepted.clear();
        self.committed_error.clone_from(&self.error);
        Ok(())
    }

    async fn idle(&mut self, _: Duration) {
        self.wait(Instant::now() + MAX_LOAD_PAUSE).await;
    }
}

impl<C: Courier> DeliveryFeed<C> {
    pub(super) fn new(queue: QueueId, courier: Arc<C>, queued: Arc<Notify>) -> Self {
        Self {
            queue,
            courier,
            queued,
            schedule: Schedule::default(),
            loaded: 0,
            loaded_at: Instant::now(),
            reload_after: Duration::ZERO,
            requests: FuturesUnordered::new(),
            accepted: Vec::new(),
            error: None,
            committed_error: None,
        }
    }

    fn needs_commit(&self) -> bool {
        !self.accepted.is_empty() || self.error != self.committed_error
    }

    async fn run_window(&mut self) -> Result<(), ReplicaError> {
        let end = Instant::now() + WINDOW;
        // The acknowledgements of all requests must fit into one command.
        while self.accepted.len() + MAX_REQUESTS <= MAX_PER_COMMAND && Instant::now() < end {
            self.load().await?;
            self.start_requests().await?;
            self.wait(end).await;
        }
        Ok(())
    }

    /// Adds some new deliveries to the schedule, and drops those that have become dead letters.
    async fn load(&mut self) -> Result<(), ReplicaError> {
        if Instant::now() < self.loaded_at + self.reload_after {
            return Ok(());
        }
        let Extent { first, next, .. } = self.courier.extent().await?;
        self.schedule.forget_before(first);
        self.loaded = self.loaded.max(first);
        let is_busy = self.loaded < next;
        if is_busy {
            let limit = (next - self.loaded).min(LOAD_LIMIT);
            let found = self.courier.scan(self.loaded, limit as usize).await?;
            for delivery in &found {
                self.schedule.add(delivery.number, subject_of(&delivery.event), group_of(delivery));
                self.loaded = delivery.number + 1;
            }
            if (found.len() as u64) < limit {
                self.loaded = self.loaded.max(next);
            }
        }
        // A record that closely follows another is not announced.
        let pause = if is_busy { Duration::ZERO } else { self.reload_after * 2 };
        // One tenant's backlog must not keep a successor from the newer events behind it.
        let least = if self.loaded < next { Duration::ZERO } else { MIN_LOAD_PAUSE };
        self.reload_after = pause.clamp(least, MAX_LOAD_PAUSE);
        self.loaded_at = Instant::now();
        Ok(())
    }

    async fn start_requests(&mut self) -> Result<(), ReplicaError> {
        let now = Instant::now();
        let attempts: Vec<_> = std::iter::from_fn(|| self.schedule.start(now)).collect();
        if attempts.is_empty() {
            return Ok(());
        }
        let found = self.courier.get(attempts.iter().map(|attempt| attempt.number).collect()).await;
        let found = found.inspect_err(|_| {
            attempts.iter().for_each(|attempt| self.schedule.finish(attempt, Outcome::Failed, now));
        })?;
        for (attempt, delivery) in attempts.into_iter().zip(found) {
            let Some(delivery) = delivery else {
                self.schedule.finish(&attempt, Outcome::Gone, now);
                continue;
            };
            let courier = Arc::clone(&self.courier);
            self.requests.push(async move { (attempt, courier.send(delivery).await) }.boxed());
        }
        Ok(())
    }

    /// Waits for a response, a new delivery, the end of a backoff, or the time `until`.
    async fn wait(&mut self, until: Instant) {
        let until = until.min(self.loaded_at + self.reload_after);
        let until = self.schedule.start_at(Instant::now()).map_or(until, |at| at.min(until));
        tokio::select! {
            biased;
            Some((attempt, result)) = self.requests.next() => self.finish(&attempt, result),
            () = sleep_until(until) => {}
            () = self.queued.notified() => self.reload_after = Duration::ZERO,
        }
        if self.queued.notified().now_or_never().is_some() {
            self.reload_after = Duration::ZERO;
        }
        while let Some(Some((attempt, result))) = self.requests.next().now_or_never() {
            self.finish(&attempt, result);
        }
    }

    fn finish(&mut self, attempt: &Attempt, result: Result<(), String>) {
        let kind = self.queue.kind();
        let name = self.queue.name();
        let outcome = if result.is_ok() { Outcome::Accepted } else { Outcome::Failed };
        self.schedule.finish(attempt, outcome, Instant::now());
        let label = if result.is_ok() { "delivered" } else { "failed" };
        holdline_metrics::webhook_requests_total(
            kind,
            super::maintenance::label(&self.queue),
            label,
        )
        .increment(1);
        match result {
            Ok(()) => {
                self.accepted.push(attempt.number);
                if self.error.take_if(|_| !self.schedule.is_failing()).is_some() {
                    info!(event = "outbox.delivery_resumed", kind, %name, "delivery works again");
                }
            }
            Err(mut error) => {
                error.truncate(error.floor_char_boundary(MAX_ERROR_BYTES));
                if self.error.is_none() {
                    warn!(event = "outbox.delivery_failed", kind, %name, error, "cannot deliver; retrying");
                }
                self.error = Some(error);
            }
        }
    }
}

/// Returns a hash of what an event is about. Events with the same subject are delivered in order.
fn subject_of(event: &Event) -> u64 {
    let subject = match &event.body {
        EventBody::Call(call) => format!("call {}", call.call),
        EventBody::RegistrationAdded(registration)
        | EventBody::RegistrationRemoved(registration, _) => {
            format!("user {}", registration.aor)
        }
        EventBody::Recording(recording) => format!("recording {}", recording.id),
        EventBody::Conference(event) => format!("conference {}", event.conference),
        EventBody::TrunkUp(name) | EventBody::TrunkDown(name) => format!("trunk {name}"),
        EventBody::AlarmRaised(_, alarm) | EventBody::AlarmCleared(_, alarm) => {
            format!("alarm {} {}", alarm.key.kind, alarm.key.subject)
        }
    };
    fnv1a(subject.as_bytes())
}

/// Returns a hash of a delivery's tenant and host. See [`super::schedule`].
fn group_of(Delivery { event, callback, .. }: &Delivery) -> u64 {
    let tenant = event.tenant.as_deref().unwrap_or_default();
    let host = callback.as_ref().map_or("", |callback| host_of(&callback.endpoint.url));
    mix(fnv1a(format!("{tenant} {host}").as_bytes()))
}

/// Returns the host and port of a normalized URL.
pub(super) fn host_of(url: &str) -> &str {
    let authority = url.split('/').nth(2).unwrap_or_default();
    authority.rsplit('@').next().unwrap_or_default()
}

/// The duration of a batch, and so the interval between two commits.
const WINDOW: Duration = Duration::from_millis(100);

/// The most deliveries that are added to the schedule at once.
const LOAD_LIMIT: u64 = 1_024;

/// The pause between two reads of the queue, which doubles while there is nothing new.
const MIN_LOAD_PAUSE: Duration = Duration::from_millis(10);
const MAX_LOAD_PAUSE: Duration = Duration::from_secs(5);
