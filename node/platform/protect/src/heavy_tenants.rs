//! Finds the few tenants that offer most of a node's new calls. Overload control sheds theirs first.
//!
//! Invariant: in one window, a tenant gets priority for at most a fifth as many calls as were offered
//! in the previous one. A tenant that starts a flood therefore cannot bypass overload control.

use std::collections::BTreeMap;

use holdline_model::Name;

/// The new calls by tenant. Senders whose tenant is not proven count together, as `None`.
#[derive(Debug, Default)]
pub(crate) struct HeavyTenants {
    window: u64,
    counts: BTreeMap<Option<Name>, u32>,
    /// Those with a fifth of the previous window's calls each, if they had three quarters together.
    heavy: Vec<Option<Name>>,
    /// That fifth.
    max_first: u32,
}

impl HeavyTenants {
    pub(crate) fn is_heavy(&self, tenant: &Name) -> bool {
        self.heavy.iter().flatten().any(|heavy| heavy == tenant)
    }

    /// Counts a new call. Returns whether it gets priority, because other tenants cause the load.
    pub(crate) fn count(&mut self, now_ns: u64, tenant: Option<&Name>) -> bool {
        let window = now_ns / WINDOW_NS;
        if window > self.window {
            let counts = std::mem::take(&mut self.counts);
            self.max_first = counts.values().sum::<u32>() / 5;
            self.heavy = if window - self.window <= MAX_GAP { heavy(counts) } else { Vec::new() };
            self.window = window;
        }
        let tenant = tenant.cloned();
        let is_first = tenant.is_some() && !self.heavy.is_empty() && !self.heavy.contains(&tenant);
        let count = self.counts.entry(tenant).or_default();
        *count = count.saturating_add(1);
        is_first && *count <= self.max_first
    }
}

fn heavy(mut counts: BTreeMap<Option<Name>, u32>) -> Vec<Option<Name>> {
    let total: u32 = counts.values().sum();
    counts.retain(|_, count| *count >= total / 5);
    let is_dominant = total >= MIN_CALLS && counts.values().sum::<u32>() >= total / 4 * 3;
    if is_dominant { counts.into_keys().collect() } else { Vec::new() }
}

const WINDOW_NS: u64 = 250_000_000;

/// A window says nothing about one that is more than this many later. A busy node may skip a few.
const MAX_GAP: u64 = 4;

/// The calls in one window at 100 CPS. A lighter load is not divided.
const MIN_CALLS: u32 = 25;

#[cfg(test)]
mod tests {
    use super::*;

    /// Offers these calls in one window, and returns the tenants that get priority in the next.
    fn first_after(offered: &[(&'static str, u32)]) -> Vec<&'static str> {
        let mut tenants = HeavyTenants::default();
        for (tenant, calls) in offered {
            for _ in 0..*calls {
                assert!(!tenants.count(0, Some(&Name::from(*tenant))));
            }
        }
        assert!(!tenants.count(WINDOW_NS, None), "an unproven sender never gets priority");
        let names = offered.iter().map(|(tenant, _)| *tenant);
        names.filter(|tenant| tenants.count(WINDOW_NS, Some(&Name::from(*tenant)))).collect()
    }

    #[test]
    fn tenants_get_priority_while_a_few_others_cause_the_load() {
        assert_eq!(first_after(&[("hostile", 500), ("good", 5)]), ["good"]);
        assert_eq!(first_after(&[("a", 300), ("b", 300), ("good", 20)]), ["good"]);
        assert!(first_after(&[("hostile", 10), ("good", 1)]).is_empty());
        let even = ["a", "b", "c", "d", "e", "f"].map(|tenant| (tenant, 100));
        assert!(first_after(&even).is_empty());
    }

    #[test]
    fn a_tenant_that_starts_a_flood_loses_its_priority_at_once() {
        let mut tenants = HeavyTenants::default();
        let [large, hostile] = ["large", "hostile"].map(Name::from);
        assert_eq!((0..50).filter(|_| tenants.count(0, Some(&large))).count(), 0);
        assert_eq!((0..2_000).filter(|_| tenants.count(WINDOW_NS, Some(&hostile))).count(), 10);
        assert!(tenants.is_heavy(&large) && !tenants.is_heavy(&hostile));
    }
}
