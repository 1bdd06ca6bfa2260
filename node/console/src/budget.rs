//! Admission control: limits on the load that all open consoles together can put on one node.
//!
//! Each kind of work has its own lane, so pages left open never delay a click. The streams and the
//! places in each lane's queue are pools, so no token or tenant can take them all.

use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use holdline_admin::{Pool, PoolPermit};
use holdline_api::Problem;
use holdline_model::access::Holder;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until, timeout};

pub(crate) struct ConsoleBudget {
    streams: Pool,
    /// Pages that a user has just opened.
    pub(crate) opened: Lane,
    /// Updates over streams.
    pub(crate) live: Lane,
    /// Updates for clients that did not get a stream.
    pub(crate) polled: Lane,
    pub(crate) actions: Lane,
    /// The pages of downloads. They take turns, so that a long download delays no other for long.
    pub(crate) downloads: Lane,
    pub(crate) sign_ins: Lane,
    /// All interactive requests from tenant tokens.
    pub(crate) tenants: Lane,
}

/// A FIFO queue that limits both concurrency and rate.
#[derive(Clone)]
pub(crate) struct Lane {
    pub(crate) name: &'static str,
    queue: Pool,
    running: Arc<Semaphore>,
    gap: Duration,
    free_at: Arc<Mutex<Instant>>,
}

/// A turn in a lane, which lasts until it is dropped.
pub(crate) struct Turn {
    _place: PoolPermit,
    _running: OwnedSemaphorePermit,
}

impl Default for ConsoleBudget {
    fn default() -> Self {
        Self {
            streams: Pool::new("console_streams", STREAMS),
            tenants: Lane::new("tenant", 2, 10),
            opened: Lane::new("opened", 3, 20),
            live: Lane::new("live", 4, 20),
            polled: Lane::new("polled", 1, 10),
            actions: Lane::new("action", 4, 20),
            downloads: Lane::new("download", 1, 10),
            sign_ins: Lane::new("sign_in", 4, 10),
        }
    }
}

impl ConsoleBudget {
    /// Reserves a stream, if the holder's quota allows it.
    pub(crate) fn stream(&self, holder: &Holder) -> Option<PoolPermit> {
        self.streams.try_take(holder).ok()
    }
}

impl Lane {
    fn new(name: &'static str, at_once: usize, per_second: u32) -> Self {
        let (running, gap) =
            (Arc::new(Semaphore::new(at_once)), Duration::from_secs(1) / per_second);
        let queue = Pool::new("console_turns", QUEUE);
        Self { name, queue, running, gap, free_at: Arc::new(Mutex::new(Instant::now())) }
    }

    /// Waits for a turn. Cancel-safe.
    pub(crate) async fn turn(&self, holder: &Holder) -> Turn {
        let place = self.queue.wait(holder).await;
        let running =
            Arc::clone(&self.running).acquire_owned().await.expect("the semaphore is never closed");
        let mut free_at = self.free_at.lock().await;
        sleep_until(*free_at).await;
        *free_at = Instant::now() + self.gap;
        Turn { _place: place, _running: running }
    }

    /// Like [`Lane::turn`], but fails with 503 after a second.
    pub(crate) async fn turn_soon(&self, holder: &Holder) -> Result<Turn, Problem> {
        timeout(MAX_WAIT, self.turn(holder)).await.map_err(|_| self.reject())
    }

    fn reject(&self) -> Problem {
        holdline_metrics::admin_requests_rejected_total(format!("console_{}", self.name))
            .increment(1);
        let detail = "this node is busy with other consoles; nothing was changed";
        crate::problem::problem(StatusCode::SERVICE_UNAVAILABLE, detail, "try again")
    }
}

const STREAMS: usize = 64;
/// The places in the queue of a lane, including the turns that are running.
const QUEUE: usize = 16;
const MAX_WAIT: Duration = Duration::from_secs(1);
