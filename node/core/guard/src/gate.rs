//! The admission gate limits the CPS that a node accepts. All shards of the node share it.
//!
//! While open, it only counts. When [`crate::OverloadController`] sets a rate, calls above that
//! rate are rejected with a Retry-After value. Emergency calls always pass, and count towards the
//! rate.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// A lock-free rate limiter for new calls.
#[derive(Debug)]
pub struct AdmissionGate {
    /// Interval between calls at the current rate. 0 means unlimited.
    period_ns: AtomicU64,
    /// Theoretical arrival time of the next call (GCRA).
    due_ns: AtomicU64,
    admitted: AtomicU64,
    rejected: AtomicU64,
    emergencies: AtomicU64,
    /// If set, only emergency calls are admitted.
    closed: AtomicBool,
    retry_after_s: u32,
    retry_spread_s: u32,
}

/// The gate rejected a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GateClosed {
    /// The Retry-After value. It varies between calls, so that callers do not all retry at once.
    pub retry_after_s: u32,
}

/// Counters since the process started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GateCounts {
    /// Admitted calls, including emergency calls.
    pub admitted: u64,
    pub rejected: u64,
    pub emergencies: u64,
}

impl AdmissionGate {
    /// Creates an open gate. Retry-After ranges from `retry_after_s` to `retry_after_s +
    /// retry_spread_s`.
    #[must_use]
    pub const fn new(retry_after_s: u32, retry_spread_s: u32) -> Self {
        Self {
            period_ns: AtomicU64::new(0),
            due_ns: AtomicU64::new(0),
            admitted: AtomicU64::new(0),
            rejected: AtomicU64::new(0),
            emergencies: AtomicU64::new(0),
            closed: AtomicBool::new(false),
            retry_after_s,
            retry_spread_s,
        }
    }

    /// Sets the admitted CPS. `None` removes the limit.
    pub fn set(&self, per_second: Option<u64>) {
        let period_ns = per_second.map_or(0, |rate| (SECOND_NS / rate.max(1)).max(1));
        self.period_ns.store(period_ns, Ordering::Relaxed);
    }

    /// Closes the gate to all but emergency calls regardless of the rate, or reopens it.
    pub fn close(&self, closed: bool) {
        self.closed.store(closed, Ordering::Relaxed);
    }

    /// Admits a new call.
    ///
    /// # Errors
    /// [`GateClosed`] if the gate is closed or the rate is exceeded. Emergency calls never fail.
    pub fn enter(&self, now_ns: u64, emergency: bool) -> Result<(), GateClosed> {
        if emergency {
            self.emergencies.fetch_add(1, Ordering::Relaxed);
        }
        let period_ns = self.period_ns.load(Ordering::Relaxed);
        let on_time = |due_ns: u64| {
            let due_ns = due_ns.max(now_ns);
            let may = emergency || due_ns - now_ns <= AHEAD_NS.max(period_ns);
            may.then(|| due_ns.saturating_add(period_ns))
        };
        let done = Ordering::Relaxed;
        let seen = Ordering::Relaxed;
        let closed = !emergency && self.closed.load(Ordering::Relaxed);
        if !closed && (period_ns == 0 || self.due_ns.try_update(done, seen, on_time).is_ok()) {
            self.admitted.fetch_add(1, Ordering::Relaxed);
            return Ok(());
        }
        Err(self.reject())
    }

    /// Admits a call ahead of those that [`Self::enter`] admits, and counts it toward the rate. Returns
    /// false if the gate is closed, or such calls exceed the rate by themselves.
    pub(crate) fn enter_first(&self, now_ns: u64) -> bool {
        let period_ns = self.period_ns.load(Ordering::Relaxed);
        let on_time = |due_ns: u64| {
            let due_ns = due_ns.max(now_ns);
            let may = due_ns - now_ns <= FIRST_AHEAD_NS.max(period_ns.saturating_mul(FIRST_BURST));
            may.then(|| due_ns.saturating_add(period_ns))
        };
        let order = Ordering::Relaxed;
        let is_admitted = !self.closed.load(order)
            && (period_ns == 0 || self.due_ns.try_update(order, order, on_time).is_ok());
        if is_admitted {
            self.admit();
        }
        is_admitted
    }

    /// Returns true if the gate is open, but has a rate.
    pub(crate) fn is_limiting(&self) -> bool {
        self.period_ns.load(Ordering::Relaxed) > 0 && !self.closed.load(Ordering::Relaxed)
    }

    /// Admits a new call in addition to the rate.
    pub(crate) fn admit(&self) {
        self.admitted.fetch_add(1, Ordering::Relaxed);
    }

    /// Rejects a new call regardless of the rate.
    pub(crate) fn reject(&self) -> GateClosed {
        let nth = self.rejected.fetch_add(1, Ordering::Relaxed);
        let spread = nth % (u64::from(self.retry_spread_s) + 1);
        let spread = u32::try_from(spread).unwrap_or(0);
        GateClosed { retry_after_s: self.retry_after_s.saturating_add(spread) }
    }

    /// Returns the counters.
    #[must_use]
    pub fn counts(&self) -> GateCounts {
        GateCounts {
            admitted: self.admitted.load(Ordering::Relaxed),
            rejected: self.rejected.load(Ordering::Relaxed),
            emergencies: self.emergencies.load(Ordering::Relaxed),
        }
    }
}

const SECOND_NS: u64 = 1_000_000_000;

/// Burst tolerance, chosen to absorb the scheduling jitter of a busy host.
const AHEAD_NS: u64 = 50_000_000;

/// The burst tolerance of calls with priority (RFC 7415 section 3.5.2), and the least burst in calls.
const FIRST_AHEAD_NS: u64 = 500_000_000;
const FIRST_BURST: u64 = 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_with_priority_displace_others_within_the_rate() {
        let gate = AdmissionGate::new(2, 3);
        gate.set(Some(100));
        let mut first = 0;
        for ms in 0..10_000 {
            _ = gate.enter(ms * 1_000_000, false);
            first += u32::from(ms % 50 == 0 && gate.enter_first(ms * 1_000_000));
        }
        assert_eq!(first, 200);
        assert!((1_000..1_020).contains(&gate.counts().admitted), "{:?}", gate.counts());
        gate.close(true);
        assert!(!gate.enter_first(20 * SECOND_NS));
    }

    #[test]
    fn an_open_gate_admits_every_call() {
        let gate = AdmissionGate::new(2, 3);
        assert!((0..10_000).all(|_| gate.enter(0, false).is_ok()));
        assert_eq!(gate.counts().admitted, 10_000);
    }

    #[test]
    fn a_closed_gate_admits_only_emergency_calls() {
        let gate = AdmissionGate::new(2, 0);
        gate.close(true);
        assert_eq!(gate.enter(0, false), Err(GateClosed { retry_after_s: 2 }));
        assert!(gate.enter(0, true).is_ok());
        gate.close(false);
        assert!(gate.enter(0, false).is_ok());
    }

    #[test]
    fn a_limited_gate_rejects_excess_calls_but_no_emergency_call() {
        let gate = AdmissionGate::new(2, 3);
        gate.set(Some(100));
        let mut admitted = 0;
        for ms in 0..1_000 {
            admitted += u32::from(gate.enter(ms * 1_000_000, false).is_ok());
        }
        assert!((100..=106).contains(&admitted), "{admitted}");
        let waits: Vec<_> = (0..5)
            .map(|_| gate.enter(1_000_000_000, false).map_err(|closed| closed.retry_after_s))
            .collect();
        assert!(waits.iter().skip(1).all(Result::is_err), "{waits:?}");
        let spread: std::collections::BTreeSet<_> =
            waits.iter().filter_map(|wait| wait.err()).collect();
        assert!(spread.len() > 2 && spread.iter().all(|wait| (2..=5).contains(wait)), "{waits:?}");
        assert!((0..50).all(|_| gate.enter(1_000_000_000, true).is_ok()));
        assert_eq!(gate.counts().emergencies, 50);
        assert!(
            gate.enter(1_100_000_000, false).is_err(),
            "emergency calls count towards the rate"
        );
        gate.set(None);
        assert!(gate.enter(1_100_000_000, false).is_ok());
    }
}
