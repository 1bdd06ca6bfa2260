//! Addresses that failed recently, for trunks that have several. They are tried last, so that not
//! every call waits for a dead server.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use holdline_model::Millis;

use super::{CallOutcome, InviteOutcome};

#[derive(Debug, Default)]
pub(super) struct AvoidedAddresses {
    until: BTreeMap<SocketAddr, Millis>,
    is_changed: bool,
    /// No address expires earlier.
    check_at: Option<Millis>,
}

impl AvoidedAddresses {
    /// Records the outcome of a call.
    pub(super) fn record(&mut self, now: Millis, outcome: &CallOutcome) {
        match outcome.result {
            InviteOutcome::AddressFailed | InviteOutcome::Dead => {
                if self.until.len() >= MAX_AVOIDED && !self.until.contains_key(&outcome.peer) {
                    let first = self.until.iter().min_by_key(|(_, until)| **until);
                    if let Some(first) = first.map(|(peer, _)| *peer) {
                        self.until.remove(&first);
                    }
                }
                let known = self.until.insert(outcome.peer, now.plus_ms(AVOID_MS));
                self.is_changed |= known.is_none();
                self.check_at.get_or_insert(now.plus_ms(AVOID_MS));
            }
            InviteOutcome::Progress => {
                self.is_changed |= self.until.remove(&outcome.peer).is_some()
            }
            InviteOutcome::First { .. }
            | InviteOutcome::Failed { .. }
            | InviteOutcome::TimedOut
            | InviteOutcome::Slow
            | InviteOutcome::Unreachable => {}
        }
    }

    /// Returns the avoided addresses if they have changed since the last call of this method.
    pub(super) fn at(&mut self, now: Millis) -> Option<BTreeSet<SocketAddr>> {
        let before = self.until.len();
        if self.check_at.is_some_and(|at| at <= now) {
            self.until.retain(|_, until| now < *until);
            self.check_at = self.until.values().min().copied();
        }
        let is_changed = std::mem::take(&mut self.is_changed) || self.until.len() != before;
        is_changed.then(|| self.until.keys().copied().collect())
    }

    pub(super) const fn next_timer(&self) -> Option<Millis> {
        self.check_at
    }
}

/// Time for which a failed address is tried last, in milliseconds.
const AVOID_MS: u64 = 60_000;

/// Maximum number of addresses kept. When full, the one that expires first is dropped.
const MAX_AVOIDED: usize = 1_024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_that_failed_is_avoided_for_a_minute_or_until_it_works() {
        let peer: SocketAddr = "192.0.2.1:5060".parse().unwrap();
        let outcome = |result| CallOutcome {
            trunk: "a".into(),
            tried_at: Millis(0),
            peer,
            customer: None,
            result,
        };
        let mut avoided = AvoidedAddresses::default();
        assert_eq!(avoided.at(Millis(0)), None);
        avoided.record(Millis(0), &outcome(InviteOutcome::AddressFailed));
        assert_eq!(avoided.at(Millis(0)), Some([peer].into()));
        assert_eq!(avoided.at(Millis(59_999)), None, "unchanged");
        assert_eq!(avoided.next_timer(), Some(Millis(60_000)));
        assert_eq!(avoided.at(Millis(60_000)), Some(BTreeSet::new()));
        avoided.record(Millis(70_000), &outcome(InviteOutcome::AddressFailed));
        avoided.record(Millis(70_000), &outcome(InviteOutcome::Progress));
        assert_eq!(avoided.at(Millis(70_000)), Some(BTreeSet::new()));
    }
}
