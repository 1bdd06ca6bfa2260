//! Something that all tenants share, such as memory or processes.
//!
//! As with media ports, a tenant may hold up to twice as much as remains free. That is two thirds of
//! an idle pool. The operator's own tenant may take all that is free.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_model::Name;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Clones are handles to the same pool.
#[derive(Clone, Debug)]
pub(super) struct Pool(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    usage: Mutex<Usage>,
    released: Notify,
}

#[derive(Debug, Default)]
struct Usage {
    capacity: usize,
    total: usize,
    /// No entry is zero.
    held: BTreeMap<Name, usize>,
}

/// An amount that returns to its pool when this is dropped.
#[derive(Debug)]
pub(super) struct Share {
    pool: Pool,
    tenant: Name,
    amount: usize,
}

impl Usage {
    fn held_by(&self, tenant: &Name) -> usize {
        self.held.get(tenant).copied().unwrap_or(0)
    }

    /// Returns whether a tenant would be over its share with `more`.
    fn exceeds_share(&self, tenant: &Name, more: usize) -> bool {
        let held = self.held_by(tenant);
        let free = self.capacity.saturating_sub(self.total + more);
        !tenant.is_empty() && held > 0 && held + more > 2 * free
    }

    fn set(&mut self, tenant: &Name, held: usize) {
        self.total = self.total - self.held_by(tenant) + held;
        match held {
            0 => self.held.remove(tenant),
            _ => self.held.insert(tenant.clone(), held),
        };
    }

    fn add(&mut self, pool: &Pool, tenant: &Name, amount: usize) -> Share {
        self.set(tenant, self.held_by(tenant) + amount);
        Share { pool: pool.clone(), tenant: tenant.clone(), amount }
    }
}

impl Pool {
    pub(super) fn new(capacity: usize) -> Self {
        let usage = Mutex::new(Usage { capacity, ..Usage::default() });
        Self(Arc::new(Shared { usage, released: Notify::new() }))
    }

    pub(super) fn try_take(&self, tenant: &Name, amount: usize) -> Option<Share> {
        let mut usage = self.0.usage.lock();
        let fits = usage.total + amount <= usage.capacity && !usage.exceeds_share(tenant, amount);
        fits.then(|| usage.add(self, tenant, amount))
    }

    /// Waits until the tenant may take one unit.
    pub(super) async fn take_one(&self, tenant: &Name) -> Share {
        loop {
            let released = self.0.released.notified();
            if let Some(share) = self.try_take(tenant, 1) {
                return share;
            }
            released.await;
        }
    }

    /// Takes an amount whether or not it is available.
    pub(super) fn force(&self, tenant: &Name, amount: usize) -> Share {
        self.0.usage.lock().add(self, tenant, amount)
    }

    pub(super) fn is_over_share(&self, tenant: &Name) -> bool {
        self.0.usage.lock().exceeds_share(tenant, 0)
    }

    pub(super) fn tenants_over_share(&self) -> Vec<Name> {
        let usage = self.0.usage.lock();
        usage.held.keys().filter(|tenant| usage.exceeds_share(tenant, 0)).cloned().collect()
    }

    /// Returns the fraction that is in use.
    pub(super) fn ratio(&self) -> f64 {
        let usage = self.0.usage.lock();
        usage.total as f64 / usage.capacity as f64
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut usage = self.pool.0.usage.lock();
        let held = usage.held_by(&self.tenant) - self.amount;
        usage.set(&self.tenant, held);
        drop(usage);
        self.pool.0.released.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_tenant_leaves_capacity_for_the_others() {
        let pool = Pool::new(30);
        let all = |tenant: &str| -> Vec<_> {
            std::iter::from_fn(|| pool.try_take(&tenant.into(), 1)).collect()
        };
        let shares = ["acme", "globex", ""].map(all);
        assert_eq!(shares.each_ref().map(Vec::len), [20, 6, 4]);
        assert_eq!(pool.tenants_over_share(), ["acme", "globex"].map(Name::from));

        let tenant = Name::from("initech");
        let mut waiting = Box::pin(pool.take_one(&tenant));
        assert!((&mut waiting).now_or_never().is_none());
        drop(shares);
        assert!(waiting.now_or_never().is_some());
        assert!(pool.0.usage.lock().held.is_empty());
    }
}
