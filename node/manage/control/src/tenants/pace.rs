//! Limits how often a tenant's own admin changes its row. Changes to rows are made one after another
//! across the cluster, so the rate of ordinary API requests would let one tenant delay all others.

use std::collections::HashMap;

use holdline_model::{Millis, Name};

use crate::error::ClusterApiError;

/// The number of changes that a tenant may request at once from one node.
const BURST: u64 = 30;

/// The sustained rate of these requests.
const PER_MINUTE: u64 = 10;

const INTERVAL_MS: u64 = 60_000 / PER_MINUTE;

/// The time at which each tenant has its whole burst again. A tenant that has it needs no entry.
#[derive(Debug, Default)]
pub(crate) struct Pace(HashMap<Name, Millis>);

impl Pace {
    /// Counts a request, unless it exceeds the limit.
    pub(super) fn admit(&mut self, tenant: &Name, now: Millis) -> Result<(), ClusterApiError> {
        self.0.retain(|_, restored_at| *restored_at > now);
        let restored_at = self.0.entry(tenant.clone()).or_insert(now);
        let wait_ms = restored_at.since(now).saturating_sub((BURST - 1) * INTERVAL_MS);
        if wait_ms > 0 {
            let wait_s = u32::try_from(wait_ms.div_ceil(1_000)).unwrap_or(u32::MAX);
            return Err(ClusterApiError::TooManyChanges {
                burst: BURST,
                per_minute: PER_MINUTE,
                wait_s,
            });
        }
        *restored_at = restored_at.plus_ms(INTERVAL_MS);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_tenant_has_a_burst_and_then_a_steady_rate() {
        let mut pace = Pace::default();
        let mut admitted = |tenant: &str, at| {
            (0..100).filter(|_| pace.admit(&tenant.into(), Millis(at)).is_ok()).count()
        };
        assert_eq!(admitted("acme", 0), 30);
        assert_eq!(admitted("globex", 0), 30);
        assert_eq!(admitted("acme", 60_000), 10);
        assert_eq!(admitted("acme", 3_600_000), 30);
        assert_eq!(pace.0.len(), 1);
    }
}
