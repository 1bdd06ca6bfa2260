//! Admission control: what all open consoles together may cost one node.
//!
//! Each kind of work has a lane of its own, so pages that are left open never delay a click. Together they keep
//! less than a third of the admin port's connections, and leave room among its requests.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::http::StatusCode;
use holdline_admin::Problem;
use holdline_admin::view::IdentityView;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until, timeout};

pub(crate) struct ConsoleBudget {
    streams: Arc<Semaphore>,
    /// Who holds something, and by the count of references how much.
    shares: parking_lot::Mutex<BTreeMap<String, Weak<()>>>,
    /// Pages that somebody has just asked for.
    pub(crate) opened: Lane,
    /// Updates over streams.
    pub(crate) live: Lane,
    /// Updates for those who got no stream.
    pub(crate) polled: Lane,
    pub(crate) actions: Lane,
    pub(crate) sign_ins: Lane,
    /// All clicks of tokens that are bound to a tenant.
    pub(crate) tenants: Lane,
}

/// So many at once, and so many a second; first come, first served.
#[derive(Clone)]
pub(crate) struct Lane {
    pub(crate) name: &'static str,
    running: Arc<Semaphore>,
    gap: Duration,
    free_at: Arc<Mutex<Instant>>,
}

/// The right to keep a stream open.
pub(crate) struct StreamPlace {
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
    /// One of the `most` that a holder may have; dropping it gives it back.
    pub(crate) fn share(&self, holder: String, most: usize) -> Option<Arc<()>> {
        let mut shares = self.shares.lock();
        shares.retain(|_, held| held.strong_count() > 0);
        let held = shares.entry(holder).or_default();
        let share = held.upgrade().unwrap_or_default();
        *held = Arc::downgrade(&share);
        (held.strong_count() <= most).then_some(share)
    }

    /// A token has a quarter of them at most, and so have all tenants' tokens together.
    pub(crate) fn stream(&self, who: &IdentityView) -> Option<StreamPlace> {
        let holder = if who.tenant.is_some() { "all tenants" } else { &who.name };
        let share = self.share(holder.to_owned(), STREAMS / 4)?;
        let permit = Arc::clone(&self.streams).try_acquire_owned().ok()?;
        holdline_metrics::console_streams().increment(1);
        Some(StreamPlace { _permit: permit, _share: share })
    }
}

impl Drop for StreamPlace {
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

    /// Waits for a turn, which lasts while the permit is held. Cancel-safe.
    pub(crate) async fn turn(&self) -> OwnedSemaphorePermit {
        let permit = Arc::clone(&self.running).acquire_owned().await.expect("it is never closed");
        let mut free_at = self.free_at.lock().await;
        sleep_until(*free_at).await;
        *free_at = Instant::now() + self.gap;
        permit
    }

    /// The same, or 503 if it does not come soon.
    pub(crate) async fn turn_soon(&self) -> Result<OwnedSemaphorePermit, Problem> {
        timeout(PATIENCE, self.turn()).await.map_err(|_| self.refuse())
    }

    pub(crate) fn refuse(&self) -> Problem {
        holdline_metrics::console_requests_rejected_total(self.name).increment(1);
        let detail = "this node is busy with other consoles, and has done nothing";
        crate::problem(StatusCode::SERVICE_UNAVAILABLE, detail, "try again")
    }
}

pub(crate) const STREAMS: usize = 64;
const PATIENCE: Duration = Duration::from_secs(1);
