//! The three base values from which all RFC 3261 timers are derived (appendix A, table 4).

use holdline_types::Millis;

/// Validated values of T1, T2 and T4.
///
/// | Timer | Value | Purpose |
/// |---|---|---|
/// | A | T1, doubling | retransmits the INVITE; unreliable transports only |
/// | B | 64×T1 | INVITE transaction timeout |
/// | D | at least 32 s | absorbs retransmitted failure responses |
/// | E | T1, doubling to T2 | retransmits a non-INVITE request; unreliable transports only |
/// | F | 64×T1 | non-INVITE transaction timeout |
/// | G | T1, doubling to T2 | retransmits a failure response; unreliable transports only |
/// | H | 64×T1 | timeout for the ACK of a failure response |
/// | I | T4 | absorbs retransmitted ACKs; 0 on reliable transports |
/// | J | 64×T1 | absorbs retransmitted requests; 0 on reliable transports |
/// | K | T4 | absorbs retransmitted responses; 0 on reliable transports |
/// | L | 64×T1 | absorbs retransmitted INVITEs after a 2xx (RFC 6026) |
/// | M | 64×T1 | passes further 2xx responses to the TU (RFC 6026) |
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimerConfig {
    t1_ms: u32,
    t2_ms: u32,
    t4_ms: u32,
}

/// The timer values are invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TimerConfigError {
    /// A value is 0 or exceeds [`TimerConfig::MAX_MS`].
    #[error("{name} is {value_ms} ms; it must be between 1 and {} ms", TimerConfig::MAX_MS)]
    OutOfRange {
        /// `T1`, `T2` or `T4`.
        name: &'static str,
        value_ms: u32,
    },
    /// T2, the maximum retransmission interval, is less than T1, the initial one.
    #[error("T2 ({t2_ms} ms) is shorter than T1 ({t1_ms} ms)")]
    T2BelowT1 { t1_ms: u32, t2_ms: u32 },
}

impl TimerConfig {
    /// The largest value that T1, T2 and T4 may have, in milliseconds.
    pub const MAX_MS: u32 = 60_000;

    /// The minimum of timer D on unreliable transports. It does not depend on the local T1, because
    /// the peer's T1 is unknown (RFC 3261 section 17.1.1.2).
    const MIN_D_MS: u64 = 32_000;

    /// Validates the timer values, which are in milliseconds.
    ///
    /// # Errors
    /// Fails if a value is out of range or T2 is less than T1.
    pub const fn new(t1_ms: u32, t2_ms: u32, t4_ms: u32) -> Result<Self, TimerConfigError> {
        if t1_ms == 0 || t1_ms > Self::MAX_MS {
            return Err(TimerConfigError::OutOfRange { name: "T1", value_ms: t1_ms });
        }
        if t2_ms == 0 || t2_ms > Self::MAX_MS {
            return Err(TimerConfigError::OutOfRange { name: "T2", value_ms: t2_ms });
        }
        if t4_ms == 0 || t4_ms > Self::MAX_MS {
            return Err(TimerConfigError::OutOfRange { name: "T4", value_ms: t4_ms });
        }
        if t2_ms < t1_ms {
            return Err(TimerConfigError::T2BelowT1 { t1_ms, t2_ms });
        }
        Ok(Self { t1_ms, t2_ms, t4_ms })
    }

    /// Returns T1, the round-trip time estimate.
    #[must_use]
    pub const fn t1_ms(self) -> u32 {
        self.t1_ms
    }

    /// Returns T2, the maximum retransmission interval for non-INVITE requests and INVITE
    /// responses.
    #[must_use]
    pub const fn t2_ms(self) -> u32 {
        self.t2_ms
    }

    /// Returns T4, the maximum time that a message remains in the network.
    #[must_use]
    pub const fn t4_ms(self) -> u32 {
        self.t4_ms
    }

    /// Returns 64×T1, the duration of timers B, F, H, J, L and M.
    #[must_use]
    pub const fn transaction_timeout_ms(self) -> u64 {
        64 * self.t1_ms as u64
    }

    /// Returns the expiry of timer B, F, H, J, L or M if started at `now`.
    pub(super) const fn timeout(self, now: Millis) -> Millis {
        now.plus_ms(self.transaction_timeout_ms())
    }

    /// Returns the expiry of timer D if started at `now`.
    pub(super) const fn timer_d(self, now: Millis) -> Millis {
        let timeout_ms = self.transaction_timeout_ms();
        now.plus_ms(if timeout_ms > Self::MIN_D_MS { timeout_ms } else { Self::MIN_D_MS })
    }

    /// Returns the expiry of timer I or K if started at `now`.
    pub(super) const fn linger(self, now: Millis) -> Millis {
        now.plus_ms(self.t4_ms as u64)
    }
}

impl Default for TimerConfig {
    /// Returns the RFC 3261 defaults: 500 ms, 4 s and 5 s.
    fn default() -> Self {
        Self { t1_ms: 500, t2_ms: 4_000, t4_ms: 5_000 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_match_the_rfc_and_are_valid() {
        assert_eq!(TimerConfig::new(500, 4_000, 5_000), Ok(TimerConfig::default()));
        assert_eq!(TimerConfig::default().transaction_timeout_ms(), 32_000);
    }

    #[test]
    fn rejects_invalid_values() {
        for (t1_ms, t2_ms, t4_ms, error) in [
            (0, 4_000, 5_000, TimerConfigError::OutOfRange { name: "T1", value_ms: 0 }),
            (60_001, 4_000, 5_000, TimerConfigError::OutOfRange { name: "T1", value_ms: 60_001 }),
            (500, 0, 5_000, TimerConfigError::OutOfRange { name: "T2", value_ms: 0 }),
            (500, 4_000, 0, TimerConfigError::OutOfRange { name: "T4", value_ms: 0 }),
            (500, 499, 5_000, TimerConfigError::T2BelowT1 { t1_ms: 500, t2_ms: 499 }),
        ] {
            assert_eq!(TimerConfig::new(t1_ms, t2_ms, t4_ms), Err(error));
        }
    }

    #[test]
    fn timer_d_is_never_shorter_than_32_seconds() {
        let short = TimerConfig::new(10, 80, 100).unwrap();
        assert_eq!(short.timeout(Millis(0)), Millis(640));
        assert_eq!(short.timer_d(Millis(0)), Millis(32_000));
        let long = TimerConfig::new(1_000, 4_000, 5_000).unwrap();
        assert_eq!(long.timer_d(Millis(0)), Millis(64_000));
    }
}
