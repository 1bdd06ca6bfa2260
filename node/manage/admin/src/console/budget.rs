//! Admission control: limits on the load that all open consoles together can put on one node.
//!
//! Each kind of work has its own lane, so pages left open never delay a click. The streams and the
//! places in each lane's queue are pools, so no token or tenant can take them all.

use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use holdline_api::Problem;
use holdline_api::console::{Work, problem};
use holdline_model::access::Holder;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until, timeout};

use crate::pool::{Pool, PoolPermit};

pub(super) struct Budget {
    streams: Pool,
    /// Pages that a user has just opened.
    opened: Lane,
    /// Updates over streams.
    live: Lane,
    /// Updates for clients that did not get a stream.
    polled: Lane,
    actions: Lane,
    /// The pages of downloads. They take turns, so that a long download delays no other for long.
    downloads: Lane,
    /// All interactive requests from tenant tokens.
    tenants: Lane,
}

/// A FIFO queue that limits both concurrency and rate.
pub(super) struct Lane {
    name: &'static str,
    queue: Pool,
    running: Arc<Semaphore>,
    gap: Duration,
    free_at: Mutex<Instant>,
}

/// A turn in a lane, which lasts until it is dropped.
pub(super) struct Turn {
    _place: PoolPermit,
    _running: OwnedSemaphorePermit,
}

impl Default for Budget {
    fn default() -> Self {
        Self {
            streams: Pool::new("console_streams", STREAMS),
            tenants: Lane::new("tenant", 2, 10),
            opened: Lane::new("opened", 3, 20),
            live: Lane::new("live", 4, 20),
            polled: Lane::new("polled", 1, 10),
            actions: Lane::new("action", 4, 20),
            downloads: Lane::new("download", 1, 10),
        }
    }
}

impl Budget {
    /// Reserves a stream, if the holder's quota allows it.
    pub(super) fn stream(&self, holder: &Holder) -> Option<PoolPermit> {
        self.streams.try_take(holder).ok()
    }

    /// Waits for a turn in the lane of the work. Cancel-safe.
    pub(super) async fn turn(
        &self,
        holder: &Holder,
        is_tenant: bool,
        work: Work,
    ) -> Result<Turn, Problem> {
        let lane = match work {
            Work::FirstFrame { .. } | Work::Action if is_tenant => &self.tenants,
            Work::FirstFrame { is_resumed: false, .. } => &self.opened,
            Work::FirstFrame { has_stream: false, .. } => &self.polled,
            Work::FirstFrame { .. } | Work::Update => &self.live,
            Work::Action => &self.actions,
            Work::Download => &self.downloads,
        };
        let turn = match work {
            Work::FirstFrame { has_stream: false, .. } | Work::Action => {
                lane.turn_soon(holder).await?
            }
            Work::FirstFrame { .. } | Work::Update | Work::Download => lane.turn(holder).await,
        };
        if matches!(work, Work::FirstFrame { .. } | Work::Update) {
            holdline_metrics::console_renders_total(lane.name).increment(1);
        }
        Ok(turn)
    }
}

impl Lane {
    pub(super) fn new(name: &'static str, at_once: usize, per_second: u32) -> Self {
        let running = Arc::new(Semaphore::new(at_once));
        let gap = Duration::from_secs(1) / per_second;
        let queue = Pool::new("console_turns", QUEUE);
        Self { name, queue, running, gap, free_at: Mutex::new(Instant::now()) }
    }

    /// Waits for a turn. Cancel-safe.
    async fn turn(&self, holder: &Holder) -> Turn {
        let place = self.queue.wait(holder).await;
        let running =
            Arc::clone(&self.running).acquire_owned().await.expect("the semaphore is never closed");
        let mut free_at = self.free_at.lock().await;
        sleep_until(*free_at).await;
        *free_at = Instant::now() + self.gap;
        Turn { _place: place, _running: running }
    }

    /// Like [`Lane::turn`], but fails with 503 after a second.
    pub(super) async fn turn_soon(&self, holder: &Holder) -> Result<Turn, Problem> {
        timeout(MAX_WAIT, self.turn(holder)).await.map_err(|_| self.reject())
    }

    fn reject(&self) -> Problem {
        holdline_metrics::admin_requests_rejected_total(format!("console_{}", self.name))
            .increment(1);
        let detail = "this node is busy with other consoles; nothing was changed";
        problem(StatusCode::SERVICE_UNAVAILABLE, detail, "try again")
    }
}

const STREAMS: usize = 64;
/// The places in the queue of a lane, including the turns that are running.
const QUEUE: usize = 16;
const MAX_WAIT: Duration = Duration::from_secs(1);
