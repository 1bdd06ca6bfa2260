//! Invariants of the whole cluster. The simulation, jepsen and the cluster tests observe the facts in
//! their own ways.

use std::collections::BTreeMap;

use holdline_model::Money;

/// Returns whether a green status may claim this failure tolerance. Green promises at least 1.
#[must_use]
pub const fn may_claim(tolerance: u64, healthy: u64, nodes: u64) -> bool {
    tolerance > 0 && healthy > nodes / 2 + tolerance
}

/// The owner of each slot in each epoch, as first observed.
#[derive(Debug, Default)]
pub struct Owners(pub BTreeMap<(u64, u64), u64>);

impl Owners {
    /// Records an owner, and describes the violation if the slot had another one in that epoch.
    pub fn record(&mut self, slot: u64, owner: u64, epoch: u64) -> Option<String> {
        let known = *self.0.entry((slot, epoch)).or_insert(owner);
        (known != owner)
            .then(|| format!("slot {slot}, epoch {epoch}: owned by nodes {known} and {owner}"))
    }
}

/// The interval in which a call was admitted: an instant if it is taken from a CDR, or the time from
/// request to response if the caller observed it.
pub type Span = (u64, u64);

/// Returns the largest number of calls by which a window certainly exceeded rate × time + burst, and
/// that window. `apart_ms` is the allowed skew between the clocks behind the timestamps.
#[must_use]
pub fn excess(spans: &[Span], rate: u64, burst: u64, apart_ms: u64) -> Option<(u64, Span)> {
    let mut by_end = spans.to_vec();
    by_end.sort_unstable_by_key(|(_, end)| *end);
    let windows = |begin: u64| {
        let within = by_end.iter().filter(move |(from, _)| *from >= begin);
        (1_u64..).zip(within).map(move |(count, (_, end))| {
            let allowed = rate * (end - begin + apart_ms) / 1_000 + burst;
            (count.saturating_sub(allowed), (begin, *end))
        })
    };
    spans.iter().flat_map(|(begin, _)| windows(*begin)).max().filter(|(calls, _)| *calls > 0)
}

/// A tenant's account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Funds {
    pub balance: Money,
    pub overrun: Money,
    pub reserved: Money,
    /// The number of calls that have a reservation.
    pub calls: u32,
}

impl Funds {
    /// Returns the account that the top-ups and the CDRs must leave after all calls have ended.
    #[must_use]
    pub fn settled(paid: Money, charged: Money, overrun: Money) -> Self {
        Self { balance: paid - charged, overrun, reserved: Money::ZERO, calls: 0 }
    }

    /// Returns the amount that is spent or reserved beyond a credit limit, and not flagged as overrun.
    #[must_use]
    pub fn overspent(self, credit_limit: Money) -> Money {
        (self.reserved - self.balance - self.overrun - credit_limit).max(Money::ZERO)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_changes_its_owner_only_with_its_epoch() {
        let mut owners = Owners::default();
        let found = [(1, 3), (1, 3), (2, 4), (2, 3)]
            .map(|(owner, epoch)| owners.record(7, owner, epoch).is_some());
        assert_eq!(found, [false, false, false, true]);
    }

    #[test]
    fn only_calls_that_were_certainly_above_the_limit_are_excess() {
        let at = |times: &[u64]| times.iter().map(|ms| (*ms, *ms)).collect::<Vec<_>>();
        assert_eq!(excess(&at(&[0, 0, 1_000, 2_000]), 1, 2, 0), None);
        assert_eq!(excess(&at(&[0, 0, 999, 2_000]), 1, 2, 0), Some((1, (0, 999))));
        assert_eq!(excess(&at(&[0, 0, 999, 2_000]), 1, 2, 1), None);
        assert_eq!(excess(&at(&[0, 9_000, 9_000, 9_000]), 1, 2, 0), Some((1, (9_000, 9_000))));
        assert_eq!(excess(&[(0, 0), (0, 0), (0, 1_000)], 1, 2, 0), None);
        assert_eq!(excess(&[(0, 500), (100, 600), (50, 999)], 1, 2, 0), Some((1, (0, 999))));
    }
}
