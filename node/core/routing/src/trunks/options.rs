//! Settings for trunk health checks.

use std::num::NonZeroU32;
use std::time::Duration;

use holdline_sip::transaction::TimerConfig;

use super::InviteOutcome;

/// Timers and thresholds of [`super::Trunks`]. They apply to all trunks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrunkOptions {
    pub probe: ProbeOptions,
    pub breaker: BreakerOptions,
    /// T1, T2 and T4 of RFC 3261, used to retransmit probes.
    pub timers: TimerConfig,
}

/// Settings for OPTIONS probes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeOptions {
    /// Interval between probes of a reachable trunk, with ±10 % jitter.
    pub interval: Duration,
    /// Interval between probes after a missed probe, and while an unreachable trunk responds again.
    pub doubt_interval: Duration,
    /// Time to wait for a final response.
    pub timeout: Duration,
    /// Consecutive missed probes after which a trunk is unreachable.
    pub down_after: NonZeroU32,
    /// Consecutive successful probes after which it is reachable again.
    pub up_after: NonZeroU32,
    /// Status codes that count as a missed probe, such as a proxy's 408 or a 503 during
    /// maintenance.
    pub down_statuses: Vec<u16>,
}

/// Settings for the circuit breaker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BreakerOptions {
    /// If false, the breaker never opens.
    pub is_on: bool,
    /// Consecutive failed calls after which the breaker opens.
    pub failures: NonZeroU32,
    /// Length of the first open period. It doubles after each failed trial, with ±20 % jitter.
    pub open: Duration,
    /// Upper bound for the open period, and for a trunk's Retry-After.
    pub open_max: Duration,
    /// Time after which a half-open breaker closes if no trial call has failed.
    pub trial_timeout: Duration,
    /// Status codes that count as failures, in addition to timeouts and transport errors.
    pub statuses: Vec<u16>,
}

impl BreakerOptions {
    /// Returns whether the result of a call counts against its trunk.
    pub(super) fn counts(&self, result: InviteOutcome) -> bool {
        match result {
            InviteOutcome::Failed { status, .. } => self.statuses.contains(&status),
            InviteOutcome::TimedOut
            | InviteOutcome::Slow
            | InviteOutcome::Unreachable
            | InviteOutcome::AddressFailed
            | InviteOutcome::Dead => true,
            InviteOutcome::First { .. } | InviteOutcome::Progress => false,
        }
    }
}

impl Default for ProbeOptions {
    fn default() -> Self {
        Self {
            interval: Duration::from_secs(30),
            doubt_interval: Duration::from_secs(2),
            timeout: Duration::from_secs(4),
            down_after: NonZeroU32::new(3).unwrap_or(NonZeroU32::MIN),
            up_after: NonZeroU32::new(2).unwrap_or(NonZeroU32::MIN),
            down_statuses: vec![408, 503, 504],
        }
    }
}

impl Default for BreakerOptions {
    fn default() -> Self {
        Self {
            is_on: true,
            failures: NonZeroU32::new(5).unwrap_or(NonZeroU32::MIN),
            open: Duration::from_secs(10),
            open_max: Duration::from_secs(300),
            trial_timeout: Duration::from_secs(35),
            statuses: vec![503],
        }
    }
}
