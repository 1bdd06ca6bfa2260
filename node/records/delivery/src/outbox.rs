//! The outbox: delivers committed records to destinations outside the cluster, in order and at least
//! once. Alarm receivers, CDR sinks, webhooks and status callbacks are its [`Feed`]s.
//!
//! Invariant: a cursor is committed only after the destination has accepted the records before it,
//! or together with the quarantine of one that it has rejected.
//!
//! Invariant: only the leader delivers, and a quorum confirms its term before each batch. A leader
//! that is deposed during a write can therefore repeat one batch, and no more.
//!
//! Each destination has its own task, so one that hangs delays no other. Records wait in the
//! replicated state, never in memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use holdline_model::Name;
use holdline_raft::RaftHandle;
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::{Replica, ReplicaError};
use holdline_types::{Backoff, CircuitBreaker};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, info, warn};

/// The records that one destination is owed, and the means to deliver them.
#[async_trait]
pub(crate) trait Feed: Send + 'static {
    type Batch: Send;
    type Position: Send;

    /// Returns the polling interval, which is also the first delay after a failure.
    fn period(&self) -> Duration;

    /// Returns whether there may be something to deliver, from this node's state alone.
    async fn is_due(&mut self) -> bool;

    /// Returns the records after the committed cursor.
    async fn read(&mut self) -> Result<Option<Self::Batch>, Failure>;

    /// Sends a batch. Returns the position that the destination has reached, if it has moved, and
    /// how long to pause.
    async fn write(
        &mut self,
        batch: Self::Batch,
    ) -> (Option<Self::Position>, Result<Duration, Failure>);

    /// Commits the cursor.
    async fn commit(&mut self, position: Self::Position) -> Result<(), Failure>;

    /// Waits between two rounds that succeed. A feed that is notified of new records ends it early.
    async fn idle(&mut self, pause: Duration) {
        sleep(pause).await;
    }
}

/// Why a round of delivery ended early.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The cluster could not read or commit, which says nothing about the destination.
    Cluster(ReplicaError),
    /// The cause, for the operator.
    Delivery(String),
    /// The destination responds, but rejects the next record. The feed continues after this pause,
    /// because a backoff would delay the records behind that one.
    Stalled(String, Duration),
}

impl From<ReplicaError> for Failure {
    fn from(error: ReplicaError) -> Self {
        match error {
            ReplicaError::Records(_) => Self::Delivery(error.to_string()),
            other => Self::Cluster(other),
        }
    }
}

/// The result of the latest round for one destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeliveryState {
    /// No round has ended yet under this leader and configuration.
    Starting,
    Working,
    Failing(String),
}

/// The kinds of destination. Each has its own names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FeedKind {
    Receiver,
    Sink,
    Webhook,
    /// The status callbacks of a tenant.
    Callbacks,
}

impl FeedKind {
    /// Returns the name used in logs.
    const fn as_str(self) -> &'static str {
        match self {
            Self::Receiver => "receiver",
            Self::Sink => "sink",
            Self::Webhook => "webhook",
            Self::Callbacks => "callbacks",
        }
    }
}

/// The deliveries of this node. Clones share them.
#[derive(Clone, Debug)]
pub struct Outbox {
    replica: Replica,
    config: watch::Receiver<Arc<ActiveConfig>>,
    states: Arc<Mutex<FeedStates>>,
}

type FeedStates = BTreeMap<(FeedKind, Name), watch::Receiver<DeliveryState>>;

/// The task of one destination. Dropping it ends the task.
struct RunningFeed<C> {
    term: u64,
    settings: C,
    _task: AbortOnDropHandle<()>,
}

impl Outbox {
    pub(crate) fn new(replica: Replica, config: watch::Receiver<Arc<ActiveConfig>>) -> Self {
        Self { replica, config, states: Arc::default() }
    }

    /// Returns the state of each destination, or nothing unless this node is the leader.
    #[must_use]
    pub fn states(&self, kind: FeedKind) -> BTreeMap<Name, DeliveryState> {
        let states = self.states.lock();
        let of_kind = states.iter().filter(|((other, _), _)| *other == kind);
        of_kind.map(|((_, name), state)| (name.clone(), state.borrow().clone())).collect()
    }

    /// Starts a feed that delivers for as long as this node leads in `term`. Dropping the handle ends it.
    pub(crate) fn spawn(
        &self,
        term: u64,
        kind: FeedKind,
        name: Name,
        feed: impl Feed,
    ) -> (AbortOnDropHandle<()>, watch::Receiver<DeliveryState>) {
        let (state, observer) = watch::channel(DeliveryState::Starting);
        let fence = Term { raft: self.replica.raft.clone(), term, config: self.config.clone() };
        let task = self.replica.tasks.spawn(deliver(feed, fence, kind, name, state));
        (AbortOnDropHandle::new(task), observer)
    }

    /// Runs a feed for each destination that is `configured` in `source`, while this node is the
    /// leader. A new term, or a change of the destination's settings, starts a new feed.
    pub(crate) async fn run<S: Send + Sync, C: Clone + PartialEq + Send, F: Feed>(
        self,
        kind: FeedKind,
        mut source: watch::Receiver<Arc<S>>,
        configured: impl Fn(&S) -> Vec<(Name, C)> + Send,
        feed: impl Fn(C) -> F + Send,
    ) {
        let Replica { raft, clock, .. } = &self.replica;
        clock.wait_until_set().await;
        let mut leadership = raft.leadership();
        let mut running: BTreeMap<Name, RunningFeed<C>> = BTreeMap::new();
        loop {
            let leading_term = {
                let now = leadership.borrow_and_update();
                now.is_me.then_some(now.term)
            };
            let mut wanted = BTreeMap::from_iter(configured(&source.borrow_and_update()));
            running.retain(|name, feed| {
                Some(feed.term) == leading_term && wanted.get(name) == Some(&feed.settings)
            });
            self.states
                .lock()
                .retain(|(other, name), _| *other != kind || running.contains_key(name));
            wanted.retain(|name, _| !running.contains_key(name));
            if let Some(term) = leading_term {
                for (name, settings) in wanted {
                    let (task, state) =
                        self.spawn(term, kind, name.clone(), feed(settings.clone()));
                    self.states.lock().insert((kind, name.clone()), state);
                    running.insert(name, RunningFeed { term, settings, _task: task });
                }
            }
            let changed = tokio::select! {
                biased;
                changed = leadership.changed() => changed,
                changed = source.changed() => changed,
            };
            if changed.is_err() {
                // The node is stopping, and cancels this task.
                return std::future::pending().await;
            }
        }
    }
}

/// The right to deliver.
#[async_trait]
pub(crate) trait Fence: Send + Sync + 'static {
    /// Succeeds if the right still holds, and this node has applied all earlier commits. Waits while
    /// outbound traffic is paused.
    async fn confirm(&self) -> Result<(), Failure>;
}

struct Term {
    raft: RaftHandle,
    term: u64,
    config: watch::Receiver<Arc<ActiveConfig>>,
}

#[async_trait]
impl Fence for Term {
    async fn confirm(&self) -> Result<(), Failure> {
        // The sender is dropped only when the node stops, which cancels this task.
        let mut config = self.config.clone();
        let is_open = config.wait_for(|active| !active.shared.is_paused).await.is_ok();
        let is_current = is_open && self.raft.linearize(CONFIRM_WITHIN).await.is_ok();
        let leadership = self.raft.leadership();
        let now = leadership.borrow();
        let holds = is_current && now.is_me && now.term == self.term;
        if holds { Ok(()) } else { Err(Failure::Cluster(ReplicaError::NoQuorum)) }
    }
}

/// Delivers to one destination until the task is canceled.
pub(crate) async fn deliver(
    mut feed: impl Feed,
    fence: impl Fence,
    kind: FeedKind,
    name: Name,
    state: watch::Sender<DeliveryState>,
) {
    // A feed has one batch in flight, so its first failure already delays the next.
    let mut breaker = CircuitBreaker::new(1);
    loop {
        if let Some(probe_at) = breaker.probe_at() {
            sleep_until(probe_at).await;
        }
        let was_failing = matches!(*state.borrow(), DeliveryState::Failing(_));
        let report = |mut error: String| {
            error.truncate(error.floor_char_boundary(MAX_ERROR_BYTES));
            if !was_failing {
                warn!(event = "outbox.delivery_failed", kind = kind.as_str(), %name, error, "cannot deliver; retrying");
            }
            state.send_replace(DeliveryState::Failing(error));
        };
        match round(&mut feed, &fence).await {
            Ok(pause) => {
                if was_failing {
                    info!(event = "outbox.delivery_resumed", kind = kind.as_str(), %name, "delivery works again");
                }
                breaker.record_success();
                state.send_replace(DeliveryState::Working);
                feed.idle(pause).await;
            }
            Err(Failure::Cluster(error)) => {
                debug!(kind = kind.as_str(), %name, %error, "delivery waits for the cluster");
                sleep(feed.period()).await;
            }
            Err(Failure::Stalled(error, pause)) => {
                report(error);
                breaker.record_success();
                sleep(pause).await;
            }
            Err(Failure::Delivery(error)) => {
                report(error);
                let first_delay = feed.period();
                let max_delay = first_delay * MAX_BACKOFF_PERIODS;
                breaker.record_failure(Backoff { first_delay, max_delay }, Instant::now());
            }
        }
    }
}

/// Delivers one batch, and returns the pause before the next.
async fn round(feed: &mut impl Feed, fence: &impl Fence) -> Result<Duration, Failure> {
    if !feed.is_due().await {
        return Ok(feed.period());
    }
    fence.confirm().await?;
    let Some(batch) = feed.read().await? else { return Ok(feed.period()) };
    let (reached, outcome) = feed.write(batch).await;
    if let Some(position) = reached {
        feed.commit(position).await?;
    }
    outcome
}

const CONFIRM_WITHIN: Duration = Duration::from_secs(3);

const MAX_BACKOFF_PERIODS: u32 = 30;

/// A destination chooses the text of its errors.
const MAX_ERROR_BYTES: usize = 400;

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    /// Records 1 to 3, a destination, and a cursor.
    #[derive(Default)]
    struct World {
        cursor: u64,
        received: Vec<u64>,
        attempts: u32,
        is_down: bool,
        commits_to_lose: u32,
    }

    #[async_trait]
    impl Feed for Arc<Mutex<World>> {
        type Batch = u64;
        type Position = u64;

        fn period(&self) -> Duration {
            Duration::from_secs(1)
        }

        async fn is_due(&mut self) -> bool {
            self.lock().cursor < 3
        }

        async fn read(&mut self) -> Result<Option<u64>, Failure> {
            Ok(Some(self.lock().cursor + 1))
        }

        async fn write(&mut self, record: u64) -> (Option<u64>, Result<Duration, Failure>) {
            let mut world = self.lock();
            world.attempts += 1;
            if world.is_down {
                return (None, Err(Failure::Delivery("é".repeat(999))));
            }
            world.received.push(record);
            (Some(record), Ok(Duration::ZERO))
        }

        async fn commit(&mut self, position: u64) -> Result<(), Failure> {
            let mut world = self.lock();
            match world.commits_to_lose.checked_sub(1) {
                Some(left) => world.commits_to_lose = left,
                None => world.cursor = position,
            }
            (world.cursor == position).ok_or(ReplicaError::Undecided.into())
        }
    }

    #[async_trait]
    impl Fence for Arc<AtomicBool> {
        async fn confirm(&self) -> Result<(), Failure> {
            self.load(Ordering::Relaxed).ok_or(ReplicaError::NoQuorum.into())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_is_sent_without_the_fence_and_nothing_is_skipped_after_a_failure() {
        let world = World { is_down: true, commits_to_lose: 1, ..World::default() };
        let world = Arc::new(Mutex::new(world));
        let leads = Arc::new(AtomicBool::new(false));
        let (state, seen) = watch::channel(DeliveryState::Starting);
        let task =
            deliver(Arc::clone(&world), Arc::clone(&leads), FeedKind::Sink, "a".into(), state);
        let mut task = Box::pin(task);
        let mut run_for = async |seconds| {
            assert!(tokio::time::timeout(Duration::from_secs(seconds), &mut task).await.is_err());
        };
        run_for(60).await;
        assert_eq!((world.lock().attempts, seen.borrow().clone()), (0, DeliveryState::Starting));
        leads.store(true, Ordering::Relaxed);
        run_for(600).await;
        assert!((20..30).contains(&world.lock().attempts), "the backoff ends at 30 s");
        assert_eq!(*seen.borrow(), DeliveryState::Failing("é".repeat(MAX_ERROR_BYTES / 2)));
        world.lock().is_down = false;
        run_for(40).await;
        assert_eq!(world.lock().received, [1, 1, 2, 3]);
        assert_eq!(*seen.borrow(), DeliveryState::Working);
    }
}
