//! UDP retransmission with exponential backoff (RFC 3261 sections 17.1 and 13.3.1.4, RFC 6026).

use std::fmt::Debug;
use std::ops::Add;
use std::time::Duration;

/// A point in time: an instant of a runtime's clock, or a virtual time since the start of a run.
pub trait Time: Copy + Ord + Debug + Add<Duration, Output = Self> {}

impl<T: Copy + Ord + Debug + Add<Duration, Output = Self>> Time for T {}

/// Round trip estimate, RFC 3261 timer T1.
const T1: Duration = Duration::from_millis(500);
/// Longest interval between retransmissions, RFC 3261 timer T2.
const T2: Duration = Duration::from_secs(4);
/// Transaction timeout: 64 × T1 (timers B, F and H).
pub(super) const GIVE_UP: Duration = Duration::from_secs(32);

/// The action that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Due {
    Nothing,
    /// Retransmit the message.
    Again,
    /// The transaction timed out.
    GaveUp,
}

/// The timers of a message that is retransmitted until it is answered or acknowledged.
#[derive(Clone, Debug)]
pub(super) struct UaResend<T> {
    interval: Duration,
    longest: Duration,
    next: T,
    end: T,
}

impl<T: Time> UaResend<T> {
    /// An INVITE: timers A and B.
    pub(super) fn invite(now: T) -> Self {
        Self::new(now, GIVE_UP)
    }

    /// Another request (timers E and F), a final failure (G and H) or a 2xx until its ACK.
    pub(super) fn other(now: T) -> Self {
        Self::new(now, T2)
    }

    fn new(now: T, longest: Duration) -> Self {
        Self { interval: T1, longest, next: now + T1, end: now + GIVE_UP }
    }

    /// Switches to the T2 interval after a provisional response to a non-INVITE request (section
    /// 17.1.2.2).
    pub(super) fn slow_down(&mut self, now: T) {
        self.interval = T2;
        self.next = now + T2;
    }

    pub(super) fn deadline(&self) -> T {
        self.next.min(self.end)
    }

    /// Returns the action that is due and advances the timer.
    pub(super) fn due(&mut self, now: T) -> Due {
        if now >= self.end {
            return Due::GaveUp;
        }
        if now < self.next {
            return Due::Nothing;
        }
        self.interval = (self.interval * 2).min(self.longest);
        self.next = now + self.interval;
        Due::Again
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn times(mut resend: UaResend<Duration>) -> Vec<u128> {
        let mut at = Vec::new();
        loop {
            let now = resend.deadline();
            match resend.due(now) {
                Due::Again => at.push(now.as_millis()),
                Due::Nothing => {}
                Due::GaveUp => break,
            }
        }
        at
    }

    #[test]
    fn intervals_are_those_of_the_rfc() {
        let invite = times(UaResend::invite(Duration::ZERO));
        assert_eq!(invite, [500, 1500, 3500, 7500, 15_500, 31_500]);
        let other = times(UaResend::other(Duration::ZERO));
        let expected = [500, 1500, 3500, 7500, 11_500, 15_500, 19_500, 23_500, 27_500, 31_500];
        assert_eq!(other, expected);
    }
}
