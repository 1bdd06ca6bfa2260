//! The next wake-up time of each call, ordered by time. The call itself knows which of its timers
//! is due.
//!
//! Invariant: [`Timers`] has an entry for each [`Timer`] that is set.

use std::collections::BTreeSet;

use holdline_model::{CallId, Millis};

const NEVER: Millis = Millis(u64::MAX);

/// The wake-up time of one call, which is stored with the call.
#[derive(Debug)]
pub(crate) struct Timer(Millis);

impl Default for Timer {
    fn default() -> Self {
        Self(NEVER)
    }
}

impl Timer {
    /// Returns the earlier of this timer and `at`.
    pub(crate) fn or_earlier(&self, at: Millis) -> Millis {
        self.0.min(at)
    }

    pub(crate) fn is_due(&self, now: Millis) -> bool {
        self.0 <= now
    }
}

/// At most one wake-up time per call.
#[derive(Clone, Debug, Default)]
pub(crate) struct Timers {
    by_time: BTreeSet<(Millis, CallId)>,
}

impl Timers {
    /// Replaces a call's wake-up time; `None` removes it.
    pub(crate) fn set(&mut self, call: CallId, timer: &mut Timer, at: Option<Millis>) {
        let at = at.unwrap_or(NEVER);
        let before = std::mem::replace(&mut timer.0, at);
        if before == at {
            return;
        }
        if before != NEVER {
            self.by_time.remove(&(before, call));
        }
        if at != NEVER {
            self.by_time.insert((at, call));
        }
    }

    /// Returns the earliest wake-up time.
    pub(crate) fn next(&self) -> Option<Millis> {
        self.by_time.first().map(|(at, _)| *at)
    }

    /// Returns the calls whose wake-up time is at or before `now`, earliest first. The list is complete
    /// before any is handled, so that a call that sets an immediate timer cannot cause an endless loop.
    pub(crate) fn due(&self, now: Millis) -> Vec<CallId> {
        self.by_time.iter().take_while(|(at, _)| *at <= now).map(|(_, call)| *call).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdline_model::SlotId;

    const fn call(nonce: u64) -> CallId {
        CallId { slot: SlotId(1), nonce }
    }

    #[test]
    fn a_later_setting_replaces_the_earlier_one() {
        let mut timers = Timers::default();
        let mut first = Timer::default();
        let mut second = Timer::default();
        timers.set(call(1), &mut first, Some(Millis(10)));
        timers.set(call(2), &mut second, Some(Millis(20)));
        timers.set(call(1), &mut first, Some(Millis(30)));
        assert_eq!(timers.next(), Some(Millis(20)));
        timers.set(call(2), &mut second, None);
        assert_eq!(timers.next(), Some(Millis(30)));
    }

    #[test]
    fn due_calls_come_in_order_of_time() {
        let mut timers = Timers::default();
        for (nonce, at) in [(1, 20), (2, 10), (3, 21)] {
            timers.set(call(nonce), &mut Timer::default(), Some(Millis(at)));
        }
        assert_eq!(timers.due(Millis(20)), [call(2), call(1)]);
    }
}
