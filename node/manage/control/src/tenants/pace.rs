//! Limits how often a tenant's own admin changes its row. Changes to rows are made one after another
//! across the cluster, so the rate of ordinary API requests would let one tenant delay all others.

use std::collections::HashMap;

use holdline_guard::{Meter, MeterRate};
use holdline_model::{Millis, Name};

use crate::error::ClusterApiError;

/// The number of changes that a tenant may request at once from one node.
const BURST: u64 = 30;

/// The sustained rate of these requests.
const PER_MINUTE: u64 = 10;

const RATE: MeterRate = MeterRate::per_minute(PER_MINUTE as u32, BURST as u32);

/// A tenant that has its whole burst needs no entry.
#[derive(Debug, Default)]
pub(crate) struct Pace(HashMap<Name, Meter>);

impl Pace {
    /// Counts a request, unless it exceeds the limit.
    pub(super) fn admit(&mut self, tenant: &Name, now: Millis) -> Result<(), ClusterApiError> {
        let now_ns = now.0.saturating_mul(1_000_000);
        self.0.retain(|_, meter| !meter.is_idle(now_ns));
        let meter = self.0.entry(tenant.clone()).or_default();
        if !meter.take(now_ns, RATE) {
            let wait_s = meter.wait_ns(now_ns, RATE).div_ceil(1_000_000_000);
            let wait_s = u32::try_from(wait_s).unwrap_or(u32::MAX);
            return Err(ClusterApiError::TooManyChanges {
                burst: BURST,
                per_minute: PER_MINUTE,
                wait_s,
            });
        }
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
