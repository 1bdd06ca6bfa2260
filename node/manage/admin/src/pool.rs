//! The pools that the clients of the admin port share. [`Usage`] holds the one rule that divides
//! each of them.

use std::sync::Arc;

use holdline_api::Problem;
use holdline_api::kind::{QuotaExceeded, Unavailable};
use holdline_model::access::{Holder, QuotaLimit, Usage};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::AdminLimits;

/// A limited number of units, divided among tokens and tenants. Clones share the state.
#[derive(Clone, Debug)]
pub(crate) struct Pool(Arc<PoolState>);

#[derive(Debug)]
struct PoolState {
    name: &'static str,
    capacity: usize,
    usage: Mutex<Usage>,
    released: Notify,
}

/// One unit of a [`Pool`]. Dropping it returns the unit.
#[derive(Debug)]
pub(crate) struct PoolPermit {
    pool: Pool,
    holder: Holder,
}

impl Pool {
    /// Creates an unused pool. `name` is a plural noun, for errors and metrics.
    pub(crate) fn new(name: &'static str, capacity: usize) -> Self {
        Self(Arc::new(PoolState {
            name,
            capacity,
            usage: Mutex::default(),
            released: Notify::new(),
        }))
    }

    /// Takes a unit if the holder's quota allows it.
    ///
    /// # Errors
    /// Returns the limit that has been reached.
    pub(crate) fn try_take(&self, holder: &Holder) -> Result<PoolPermit, QuotaLimit> {
        let mut usage = self.0.usage.lock();
        usage.check(holder, self.0.capacity)?;
        usage.add(holder);
        holdline_metrics::admin_pool_used(self.0.name).increment(1);
        Ok(PoolPermit { pool: self.clone(), holder: holder.clone() })
    }

    /// Like [`Pool::try_take`], but counts a rejection and describes it.
    ///
    /// # Errors
    /// 429 if the holder has its share, and 503 if the pool is used up.
    pub(crate) fn take(&self, holder: &Holder) -> Result<PoolPermit, Problem> {
        let name = self.0.name;
        self.try_take(holder).map_err(|limit| {
            holdline_metrics::admin_requests_rejected_total(name).increment(1);
            let who = match limit {
                QuotaLimit::Holder => "this client",
                QuotaLimit::Tenant => "this tenant",
                QuotaLimit::Pool => {
                    let detail = format!("this node is at its limit of concurrent {name}");
                    return Unavailable::problem(detail, "retry in a second, or try another node");
                }
            };
            QuotaExceeded::problem(
                format!("{who} has reached its quota of concurrent {name} on this node"),
                format!("use fewer {name} at a time, and retry in a second"),
            )
        })
    }

    /// Waits until the holder's quota allows a unit. The caller bounds the wait and the number of
    /// waiters. Cancel-safe.
    pub(crate) async fn wait(&self, holder: &Holder) -> PoolPermit {
        loop {
            let released = self.0.released.notified();
            if let Ok(permit) = self.try_take(holder) {
                return permit;
            }
            released.await;
        }
    }
}

impl Drop for PoolPermit {
    fn drop(&mut self) {
        let pool = &self.pool.0;
        pool.usage.lock().remove(&self.holder);
        holdline_metrics::admin_pool_used(pool.name).decrement(1);
        pool.released.notify_waiters();
    }
}

/// The pools of one listener's API.
#[derive(Clone, Debug)]
pub(crate) struct Pools {
    pub(crate) connections: Pool,
    pub(crate) requests: Pool,
    pub(crate) queries: Pool,
    pub(crate) streams: Pool,
    pub(crate) backups: Pool,
    /// The audio of recordings.
    pub(crate) downloads: Pool,
}

impl Pools {
    pub(crate) fn new(limits: AdminLimits) -> Self {
        Self {
            // The other half is left to probes and to clients that have yet to authenticate.
            connections: Pool::new("connections", limits.connections / 2),
            requests: Pool::new("requests", limits.requests),
            queries: Pool::new("queries", limits.queries),
            // Streams never end, so they may hold only half of those connections.
            streams: Pool::new("streams", limits.connections / 4),
            backups: Pool::new("backups", 1),
            downloads: Pool::new("downloads", limits.exports),
        }
    }
}
