//! Admission control: limits on the load that all open consoles together can put on one node.
//!
//! Each kind of work has its own lane, so pages left open never delay a click. Together the lanes
//! use less than a third of the admin port's connections, and leave capacity for other requests.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::http::StatusCode;
use holdline_api::{IdentityView, Problem};
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until, timeout};

pub(crate) struct ConsoleBudget {
    streams: Arc<Semaphore>,
    /// The shares per holder. The reference count is the number of shares held.
    shares: parking_lot::Mutex<BTreeMap<String, Weak<()>>>,
    /// Pages that a user has just opened.
    pub(crate) opened: Lane,
    /// Updates over streams.
    pub(crate) live: Lane,
    /// Updates for clients that did not get a stream.
    pub(crate) polled: Lane,
    pub(crate) actions: Lane,
    pub(crate) sign_ins: Lane,
    /// All interactive requests from tenant tokens.
    pub(crate) tenants: Lane,
}

/// A FIFO queue that limits both concurrency and rate.
#[derive(Clone)]
pub(crate) struct Lane {
    pub(crate) name: &'static str,
    running: Arc<Semaphore>,
    gap: Duration,
    free_at: Arc<Mutex<Instant>>,
}

/// The right to keep a stream open.
pub(crate) struct StreamPermit {
    _permit: OwnedSemaphorePermit,
    _share: Arc<()>,
}

impl Default for ConsoleBudget {
    fn default() -> Self {
        Self {
            streams: Arc::new(Semaphore::new(STREAMS)),
            shares: parking_lot::Mutex::default(),
            tenants: Lane::new("tenant", 2, 10),
            opened: Lane::new("opened", 3, 20),
            live: Lane::new("live", 4, 20),
            polled: Lane::new("polled", 1, 10),
            actions: Lane::new("action", 4, 20),
            sign_ins: Lane::new("sign_in", 4, 10),
        }
    }
}

impl ConsoleBudget {
    /// Takes one of at most `most` shares for `holder`. Dropping the result releases it.
    pub(crate) fn share(&self, holder: String, most: usize) -> Option<Arc<()>> {
        let mut shares = self.shares.lock();
        shares.retain(|_, held| held.strong_count() > 0);
        let held = shares.entry(holder).or_default();
        let share = held.upgrade().unwrap_or_default();
        *held = Arc::downgrade(&share);
        (held.strong_count() <= most).then_some(share)
    }

    /// Reserves a stream. One token gets at most a quarter of all streams, and so do all tenant
    /// tokens together.
    pub(crate) fn stream(&self, who: &IdentityView) -> Option<StreamPermit> {
        let holder = if who.tenant.is_some() { "all tenants" } else { &who.name };
        let share = self.share(holder.to_owned(), STREAMS / 4)?;
        let permit = Arc::clone(&self.streams).try_acquire_owned().ok()?;
        holdline_metrics::console_streams().increment(1);
        Some(StreamPermit { _permit: permit, _share: share })
    }
}

impl Drop for StreamPermit {
    fn drop(&mut self) {
        holdline_metrics::console_streams().decrement(1);
    }
}

impl Lane {
    fn new(name: &'static str, at_once: usize, per_second: u32) -> Self {
        let (running, gap) =
            (Arc::new(Semaphore::new(at_once)), Duration::from_secs(1) / per_second);
        Self { name, running, gap, free_at: Arc::new(Mutex::new(Instant::now())) }
    }

    /// Waits for a turn, which lasts until the permit is dropped. Cancel-safe.
    pub(crate) async fn turn(&self) -> OwnedSemaphorePermit {
        let permit =
            Arc::clone(&self.running).acquire_owned().await.expect("the semaphore is never closed");
        let mut free_at = self.free_at.lock().await;
        sleep_until(*free_at).await;
        *free_at = Instant::now() + self.gap;
        permit
    }

    /// Like [`Lane::turn`], but fails with 503 after a second.
    pub(crate) async fn turn_soon(&self) -> Result<OwnedSemaphorePermit, Problem> {
        timeout(MAX_WAIT, self.turn()).await.map_err(|_| self.reject())
    }

    pub(crate) fn reject(&self) -> Problem {
        holdline_metrics::console_requests_rejected_total(self.name).increment(1);
        let detail = "this node is busy with other consoles; nothing was changed";
        crate::problem::problem(StatusCode::SERVICE_UNAVAILABLE, detail, "try again")
    }
}

pub(crate) const STREAMS: usize = 64;
const MAX_WAIT: Duration = Duration::from_secs(1);
