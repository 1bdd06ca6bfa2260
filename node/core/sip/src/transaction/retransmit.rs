//! The retransmission timer: timers A, E and G, and the UA core's timer for a 2xx.

use holdline_types::Millis;

/// A repeating timer whose interval doubles, up to a maximum that is supplied at each firing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RetransmitTimer {
    at: Option<Millis>,
    /// The interval after the next firing, or 0 if that firing is the last.
    wait_ms: u32,
}

impl RetransmitTimer {
    /// A timer that never fires.
    pub(super) const OFF: Self = Self { at: None, wait_ms: 0 };

    /// Starts the timer for a message that was just sent. It fires after `first_ms`, then after
    /// twice that, and so on.
    pub(super) const fn after_sending(now: Millis, first_ms: u32) -> Self {
        Self { at: Some(now.plus_ms(first_ms as u64)), wait_ms: first_ms.saturating_mul(2) }
    }

    /// Starts the timer for a message that is first sent at `at`. It fires then, again `first_ms`
    /// later, and so on.
    pub(super) const fn sending_at(at: Millis, first_ms: u32) -> Self {
        Self { at: Some(at), wait_ms: first_ms }
    }

    /// Starts a timer that fires only once, at `at`.
    pub(super) const fn once(at: Millis) -> Self {
        Self { at: Some(at), wait_ms: 0 }
    }

    /// Returns the time of the next firing.
    pub(super) const fn at(self) -> Option<Millis> {
        self.at
    }

    /// Returns whether the timer is due and, if so, schedules the next firing. The interval is
    /// measured from `now` instead of the due time, so that a node that was paused does not send a
    /// burst.
    pub(super) fn fire(&mut self, now: Millis, max_ms: u32) -> bool {
        if self.at.is_none_or(|at| at > now) {
            return false;
        }
        let wait_ms = self.wait_ms.min(max_ms);
        self.at = (wait_ms > 0).then(|| now.plus_ms(u64::from(wait_ms)));
        self.wait_ms = wait_ms.saturating_mul(2);
        true
    }
}
