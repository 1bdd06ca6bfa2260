//! Limits the rate of binding changes per user. Each change is a log entry, so a misbehaving phone
//! could otherwise saturate the cluster. Refreshes that need no commit are not counted.
//!
//! The state is not replicated, and idle users are evicted.

use std::collections::HashMap;

use holdline_guard::{Meter, MeterRate};
use holdline_model::{Aor, Millis};

/// The rate at which a user may change its bindings: 2 per second with a burst of 30.
const CHANGES: MeterRate = MeterRate::new(2, 30);

/// The changes of a user that do not count toward its tenant's quota, so that all phones can register
/// at once after an outage: 1 per minute with a burst of 2.
const ROUTINE: MeterRate = MeterRate::per_minute(1, 2);

/// The change rate meters of recently active users.
#[derive(Debug, Default)]
pub(crate) struct RegisterChanges {
    /// The meters for [`CHANGES`] and [`ROUTINE`].
    users: HashMap<Aor, [Meter; 2]>,
    /// The number of users left after the last eviction sweep.
    swept_len: usize,
}

impl RegisterChanges {
    /// Charges one change to a user and returns whether it is allowed.
    pub(crate) fn take(&mut self, now: Millis, user: &Aor) -> bool {
        let now_ns = now.0.saturating_mul(1_000_000);
        if self.users.len() > MIN_SWEEP_SIZE.max(2 * self.swept_len) {
            self.users.retain(|_, meters| meters.iter().any(|meter| !meter.is_idle(now_ns)));
            self.swept_len = self.users.len();
        }
        let [changes, _] = self.users.entry(user.clone()).or_default();
        changes.take(now_ns, CHANGES)
    }

    /// Returns whether a change that [`Self::take`] has allowed is within the routine rate.
    pub(crate) fn is_routine(&mut self, now: Millis, user: &Aor) -> bool {
        let Some([_, routine]) = self.users.get_mut(user) else { return false };
        routine.take(now.0.saturating_mul(1_000_000), ROUTINE)
    }
}

/// The table size up to which no sweep runs.
const MIN_SWEEP_SIZE: usize = 1_024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_changes_at_once_and_one_per_minute_are_routine() {
        let mut changes = RegisterChanges::default();
        let user = Aor::new("alice", "example.com").unwrap();
        let routine = [0, 0, 0, 30_000, 60_000, 60_000].map(|ms| {
            assert!(changes.take(Millis(ms), &user));
            changes.is_routine(Millis(ms), &user)
        });
        assert_eq!(routine, [true, true, false, false, true, false]);
    }

    #[test]
    fn changes_are_limited_per_user_and_idle_users_are_evicted() {
        let mut changes = RegisterChanges::default();
        let user = |name: usize| Aor::new(&format!("u{name}"), "example.com").unwrap();
        let mut take = |ms, name| changes.take(Millis(ms), &user(name));
        assert_eq!((0..100).filter(|_| take(1_000, 0)).count(), 30);
        assert!(take(1_000, 1), "another user");
        assert_eq!((0..100).filter(|_| take(11_000, 0)).count(), 20);
        for name in 0..10_000 {
            assert!(take(60_000 + name as u64, name));
        }
        assert!(changes.users.len() < 3_000, "{}", changes.users.len());
    }
}
