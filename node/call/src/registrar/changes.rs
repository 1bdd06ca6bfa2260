//! How often each user may change where it is: each change is an entry of the log, and a phone that registers anew
//! without end would take the cluster's time. Refreshes that change nothing are not counted.
//!
//! Not replicated: the next owner of a slot begins anew.
//!
//! Bounded: who has registered in the last moments is remembered, and nobody else.

use std::collections::HashMap;

use holdline_guard::Meter;
use holdline_model::{Aor, Millis};

use crate::call::CHANGES;

/// Who has changed its bindings lately, and how often.
#[derive(Debug, Default)]
pub(super) struct RegisterChanges {
    users: HashMap<Aor, Meter>,
    /// How many were left when it was last looked who has been quiet.
    busy: usize,
}

impl RegisterChanges {
    /// Takes one change of a user's, if it may have one now.
    pub(super) fn take(&mut self, now: Millis, user: &Aor) -> bool {
        let now_ns = now.0.saturating_mul(1_000_000);
        if self.users.len() > MIN_SWEEP_SIZE.max(2 * self.busy) {
            self.users.retain(|_, meter| !meter.is_idle(now_ns));
            self.busy = self.users.len();
        }
        self.users.entry(user.clone()).or_default().take(now_ns, CHANGES)
    }
}

/// As many are not worth looking at.
const MIN_SWEEP_SIZE: usize = 1_024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_has_its_pace_and_who_is_quiet_is_forgotten() {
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
