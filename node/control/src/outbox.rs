//! The outbox: delivers committed records to destinations outside the cluster, in order and at least
//! once. Alarm receivers, CDR sinks, webhooks and status callbacks are its [`Feed`]s.
//!
//! Invariant: a cursor is committed only after the destination has accepted the records before it.
//!
//! Invariant: only the leader delivers, and a quorum confirms its term before each batch. A leader
//! that is deposed during a write can therefore repeat one batch, and no more.
//!
//! Each destination has its own task, so one that hangs delays no other. Records wait in the
//! replicated state, never in memory.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use holdline_model::Name;
use holdline_raft::RaftHandle;
use holdline_switch::active_config::ActiveConfig;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use tracing::{debug, info, warn};

use crate::error::ClusterApiError;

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
        tokio::time::sleep(pause).await;
    }
}

/// Why a round of delivery ended early.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The cluster could not read or commit, which says nothing about the destination.
    Cluster(ClusterApiError),
    /// The cause, for the operator.
    Delivery(String),
}

impl From<ClusterApiError> for Failure {
    fn from(error: ClusterApiError) -> Self {
        match error {
            ClusterApiError::Records(_) => Self::Delivery(error.to_string()),
            other => Self::Cluster(other),
        }
    }
}

/// The result of the latest round for one destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DeliveryState {
    /// No round has ended yet under this leader and configuration.
    Starting,
    Working,
    Failing(String),
}

/// The kinds of destination. Each has its own names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FeedKind {
    Receiver,
    Sink,
    Webhook,
    /// The status callbacks of a tenant.
    Callbacks,
}

/// The deliveries of this node.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    states: Mutex<BTreeMap<(FeedKind, Name), watch::Receiver<DeliveryState>>>,
}

/// What the deliveries run on.
pub(crate) struct OutboxContext<S = ActiveConfig> {
    pub(crate) raft: RaftHandle,
    pub(crate) tasks: TaskTracker,
    /// What determines the destinations.
    pub(crate) config: watch::Receiver<Arc<S>>,
}

impl Outbox {
    /// Returns the state of each destination, or nothing unless this node is the leader.
    pub(crate) fn states(&self, kind: FeedKind) -> BTreeMap<Name, DeliveryState> {
        let states = self.states.lock();
        let of_kind = states.iter().filter(|((other, _), _)| *other == kind);
        of_kind.map(|((_, name), state)| (name.clone(), state.borrow().clone())).collect()
    }

    /// Runs a feed for each configured destination while this node is the leader. A new term, or a
    /// change of the destination's settings, starts a new feed.
    pub(crate) async fn run<S: Send + Sync, C: Clone + PartialEq + Send, F: Feed>(
        &self,
        OutboxContext { raft, tasks, mut config }: OutboxContext<S>,
        kind: FeedKind,
        configured: impl Fn(&S) -> Vec<(Name, C)> + Send,
        feed: impl Fn(C) -> F + Send,
    ) {
        let mut leadership = raft.leadership();
        let mut running: BTreeMap<Name, (u64, C, AbortOnDropHandle<()>)> = BTreeMap::new();
        loop {
            let (is_leader, term) = {
                let now = leadership.borrow_and_update();
                (now.is_me, now.term)
            };
            let mut wanted = BTreeMap::from_iter(configured(&config.borrow_and_update()));
            wanted.retain(|_, _| is_leader);
            running.retain(|name, (since, settings, _)| {
                *since == term && wanted.get(name) == Some(&*settings)
            });
            self.states.lock().retain(|it, _| it.0 != kind || running.contains_key(&it.1));
            wanted.retain(|name, _| !running.contains_key(name));
            for (name, settings) in wanted {
                let (state, observer) = watch::channel(DeliveryState::Starting);
                self.states.lock().insert((kind, name.clone()), observer);
                let term_of = Term { raft: raft.clone(), term };
                let task = deliver(feed(settings.clone()), term_of, (kind, name.clone()), state);
                running.insert(name, (term, settings, AbortOnDropHandle::new(tasks.spawn(task))));
            }
            let changed = tokio::select! {
                biased;
                changed = leadership.changed() => changed,
                changed = config.changed() => changed,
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
    /// Succeeds if the right still holds, and this node has applied all earlier commits.
    async fn confirm(&self) -> Result<(), Failure>;
}

struct Term {
    raft: RaftHandle,
    term: u64,
}

#[async_trait]
impl Fence for Term {
    async fn confirm(&self) -> Result<(), Failure> {
        let is_current = self.raft.linearize(CONFIRM_WITHIN).await.is_ok();
        let leadership = self.raft.leadership();
        let now = leadership.borrow();
        let holds = is_current && now.is_me && now.term == self.term;
        if holds { Ok(()) } else { Err(Failure::Cluster(ClusterApiError::NoQuorum)) }
    }
}

/// Delivers to one destination until the task is canceled.
pub(crate) async fn deliver(
    mut feed: impl Feed,
    fence: impl Fence,
    (kind, name): (FeedKind, Name),
    state: watch::Sender<DeliveryState>,
) {
    let mut backoff = Duration::ZERO;
    loop {
        let pause = match round(&mut feed, &fence).await {
            Ok(pause) => {
                if !std::mem::take(&mut backoff).is_zero() {
                    info!(event = "outbox.delivery_resumed", ?kind, %name, "delivery works again");
                }
                state.send_replace(DeliveryState::Working);
                feed.idle(pause).await;
                continue;
            }
            Err(Failure::Cluster(error)) => {
                debug!(?kind, %name, %error, "delivery waits for the cluster");
                feed.period()
            }
            Err(Failure::Delivery(mut error)) => {
                error.truncate(error.floor_char_boundary(MAX_ERROR_BYTES));
                if backoff.is_zero() {
                    warn!(event = "outbox.delivery_failed", ?kind, %name, error, "cannot deliver; retrying");
                }
                state.send_replace(DeliveryState::Failing(error));
                backoff = (backoff * 2).clamp(feed.period(), feed.period() * MAX_BACKOFF_PERIODS);
                backoff
            }
        };
        tokio::time::sleep(pause).await;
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

/// Reads the certificates of a destination's `tls_ca` in DER. None stand for the public CAs.
pub(crate) fn trusted_roots(path: Option<&Path>) -> io::Result<Vec<Vec<u8>>> {
    let all =
        path.map(holdline_transport::read_authorities).transpose().map_err(io::Error::other)?;
    Ok(all.iter().flatten().map(|der| der.to_vec()).collect())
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
            (world.cursor == position).then_some(()).ok_or(ClusterApiError::Undecided.into())
        }
    }

    #[async_trait]
    impl Fence for Arc<AtomicBool> {
        async fn confirm(&self) -> Result<(), Failure> {
            self.load(Ordering::Relaxed).then_some(()).ok_or(ClusterApiError::NoQuorum.into())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_is_sent_without_the_fence_and_nothing_is_skipped_after_a_failure() {
        let world = World { is_down: true, commits_to_lose: 1, ..World::default() };
        let (world, leads) = (Arc::new(Mutex::new(world)), Arc::new(AtomicBool::new(false)));
        let (state, seen) = watch::channel(DeliveryState::Starting);
        let key = (FeedKind::Sink, Name::from("a"));
        let mut task = Box::pin(deliver(Arc::clone(&world), Arc::clone(&leads), key, state));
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
