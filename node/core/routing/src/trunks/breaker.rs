//! The circuit breaker of one trunk. It opens when calls fail, so that callers do not wait for a
//! trunk that is down. After a pause it lets a few trial calls through, and their outcome either
//! closes it or opens it again for longer.
//!
//! | breaker | trunk state | calls | leaves this state |
//! |---|---|---|---|
//! | closed | up | all | after consecutive failures, or on a 503 with Retry-After |
//! | open | down | none | when the pause ends, or when an OPTIONS probe succeeds |
//! | half-open | recovering | trial calls only | closes on a success or a timeout, opens on a failure |
//!
//! No state depends on traffic to end: a backup trunk may get no trial call for days. A breaker that
//! closes without a successful trial opens again on the first failure, and keeps its backoff.
//!
//! Invariant: the failures of one customer never open the breaker of a trunk that others use.
//!
//! Outcomes of calls that were sent before the last state change are ignored.

use std::time::Duration;

use holdline_model::Millis;
use rand::RngExt as _;
use rand_xoshiro::SplitMix64;

use super::view::TrunkState;
use super::{BreakerOptions, CallOutcome, InviteOutcome, TrunkTrials};

/// The number of calls that a half-open breaker lets through.
const TRIAL_CALLS: u32 = 1;

#[derive(Clone, Debug, Default)]
pub(super) struct Breaker {
    state: BreakerState,
    /// Number of times the breaker has opened since it last closed. Determines the backoff.
    openings: u32,
    /// End of the most recent open period. A peer's report of the same period is ignored.
    last_until: Millis,
    /// The first customer that has used the trunk, and whether another has since.
    first_customer: Option<u64>,
    is_shared: bool,
}

#[derive(Clone, Debug)]
enum BreakerState {
    Closed {
        /// Consecutive failed calls.
        failures: u32,
        /// The customer who placed all of the failed calls, if there is just one. Its failures
        /// must not take the trunk down for all others.
        only: Option<u64>,
    },
    Open {
        since: Millis,
        until: Millis,
        /// The period comes from the trunk's Retry-After, so a successful probe does not shorten
        /// it.
        from_retry_after: bool,
    },
    HalfOpen {
        since: Millis,
        trials: TrunkTrials,
    },
}

impl Default for BreakerState {
    fn default() -> Self {
        Self::Closed { failures: 0, only: None }
    }
}

impl Breaker {
    /// Records the outcome of a call. Returns true if it opened the breaker.
    pub(super) fn record(
        &mut self,
        now: Millis,
        options: &BreakerOptions,
        outcome: &CallOutcome,
        rng: &mut SplitMix64,
    ) -> bool {
        let CallOutcome { tried_at, customer, result, .. } = *outcome;
        if let Some(customer) = customer {
            self.is_shared |= *self.first_customer.get_or_insert(customer) != customer;
        }
        // A trial call may have failed for the number that its customer has chosen, so the others decide.
        let is_trial =
            matches!(self.state, BreakerState::HalfOpen { since, .. } if since <= tried_at);
        let is_refused = matches!(result, InviteOutcome::Failed { .. } | InviteOutcome::Slow);
        if is_trial && is_refused && self.is_shared && customer.is_some() {
            self.state = BreakerState::default();
        }
        match result {
            InviteOutcome::First { .. } | InviteOutcome::AddressFailed => false,
            InviteOutcome::Progress => self.worked(tried_at),
            InviteOutcome::Failed { status, retry_after_s }
                if options.statuses.contains(&status) =>
            {
                match retry_after_s.filter(|seconds| *seconds > 0) {
                    // A 503 that only one customer receives may be about the number that it
                    // calls.
                    Some(_) if self.is_single_customer(options, customer) => false,
                    Some(seconds) => self.apply_retry_after(now, options, seconds),
                    None => self.failed(now, options, tried_at, customer, rng),
                }
            }
            // Like a 503, this may be about the number that one customer calls.
            InviteOutcome::Slow => self.failed(now, options, tried_at, customer, rng),
            // The trunk works: the callee is busy, unavailable or unknown.
            InviteOutcome::Failed { .. } => self.worked(tried_at),
            InviteOutcome::TimedOut | InviteOutcome::Unreachable => {
                self.failed(now, options, tried_at, None, rng)
            }
            InviteOutcome::Dead => {
                if let BreakerState::Closed { .. } = self.state {
                    let failures = options.failures.get();
                    self.state = BreakerState::Closed { failures, only: None };
                }
                self.failed(now, options, tried_at, None, rng)
            }
        }
    }

    /// Counts a failure. Returns true if one customer placed all calls that failed since the last
    /// success, and others use the trunk or they are still too few to blame it.
    fn is_single_customer(&mut self, options: &BreakerOptions, customer: Option<u64>) -> bool {
        let BreakerState::Closed { failures, only } = &mut self.state else { return false };
        if only.is_some() && customer != *only {
            // Failures that only one customer saw do not count towards the threshold for others.
            *failures = 0;
            *only = None;
        } else if *failures == 0 {
            *only = customer;
        }
        *failures = failures.saturating_add(1);
        let most = options.failures.get().saturating_mul(SINGLE_CUSTOMER_FACTOR);
        only.is_some() && (self.is_shared || *failures < most)
    }

    fn worked(&mut self, tried_at: Millis) -> bool {
        match &self.state {
            // A call that was sent before the breaker opened is no evidence of recovery.
            BreakerState::Open { since, .. } | BreakerState::HalfOpen { since, .. }
                if tried_at < *since => {}
            BreakerState::Open { from_retry_after: true, .. } => {}
            BreakerState::Closed { .. }
            | BreakerState::Open { .. }
            | BreakerState::HalfOpen { .. } => self.close(),
        }
        false
    }

    fn close(&mut self) {
        self.state = BreakerState::default();
        self.openings = 0;
    }

    fn failed(
        &mut self,
        now: Millis,
        options: &BreakerOptions,
        tried_at: Millis,
        customer: Option<u64>,
        rng: &mut SplitMix64,
    ) -> bool {
        if !options.is_on {
            return false;
        }
        let is_single_customer = self.is_single_customer(options, customer);
        match &self.state {
            BreakerState::Closed { failures, .. } => {
                if *failures < options.failures.get() || is_single_customer {
                    return false;
                }
            }
            BreakerState::HalfOpen { since, .. } if *since <= tried_at => {}
            BreakerState::HalfOpen { .. } | BreakerState::Open { .. } => return false,
        }
        let doublings = self.openings.min(MAX_DOUBLINGS);
        let wait = Millis::from(options.open).0.saturating_mul(1 << doublings);
        let wait = wait.min(Millis::from(options.open_max).0);
        // Add ±20 % jitter, so that nodes and trunks do not all retry at the same moment.
        let wait = wait - wait / 5 + rng.random_range(0..=wait * 2 / 5);
        self.open(now, now.plus_ms(wait), false);
        true
    }

    fn apply_retry_after(&mut self, now: Millis, options: &BreakerOptions, seconds: u32) -> bool {
        if !options.is_on {
            return false;
        }
        let wait = Duration::from_secs(seconds.into()).min(options.open_max);
        let until = now + wait;
        if let BreakerState::Open { until: before, from_retry_after, .. } = &mut self.state {
            *before = until.max(*before);
            *from_retry_after = true;
            return false;
        }
        self.open(now, until, true);
        true
    }

    fn open(&mut self, now: Millis, until: Millis, from_retry_after: bool) {
        self.openings = self.openings.saturating_add(1);
        self.last_until = until;
        self.state = BreakerState::Open { since: now, until, from_retry_after };
    }

    /// Opens the breaker because another node of this PoP opened its own for the same trunk.
    pub(super) fn adopt(&mut self, now: Millis, options: &BreakerOptions, until: Millis) {
        let is_new = until > now && until > self.last_until;
        if options.is_on && is_new && matches!(self.state, BreakerState::Closed { .. }) {
            self.last_until = until;
            let until = until.min(now + options.open_max);
            self.state = BreakerState::Open { since: now, until, from_retry_after: false };
        }
    }

    /// Starts trial calls at once, because an OPTIONS probe succeeded.
    pub(super) fn probe_succeeded(&mut self, now: Millis) {
        if matches!(self.state, BreakerState::Open { from_retry_after: false, .. }) {
            self.half_open(now);
        }
    }

    fn half_open(&mut self, now: Millis) {
        let trials = TrunkTrials::new(TRIAL_CALLS);
        self.state = BreakerState::HalfOpen { since: now, trials };
    }

    pub(super) fn tick(&mut self, now: Millis, options: &BreakerOptions) {
        if self.next_timer(options).is_none_or(|at| now < at) {
            return;
        }
        match self.state {
            BreakerState::Open { .. } => self.half_open(now),
            BreakerState::HalfOpen { .. } => {
                self.state = BreakerState::Closed { failures: options.failures.get(), only: None };
            }
            BreakerState::Closed { .. } => {}
        }
    }

    pub(super) fn next_timer(&self, options: &BreakerOptions) -> Option<Millis> {
        match &self.state {
            BreakerState::Closed { .. } => None,
            BreakerState::Open { until, .. } => Some(*until),
            BreakerState::HalfOpen { since, .. } => Some(*since + options.trial_timeout),
        }
    }

    /// Returns whether no call has failed since the last success.
    pub(super) const fn is_clear(&self) -> bool {
        matches!(self.state, BreakerState::Closed { failures: 0, .. })
    }

    /// Returns the end of the open period, if the breaker is open.
    pub(super) const fn open_until(&self) -> Option<Millis> {
        match &self.state {
            BreakerState::Open { until, .. } => Some(*until),
            BreakerState::Closed { .. } | BreakerState::HalfOpen { .. } => None,
        }
    }

    pub(super) fn state(&self) -> TrunkState {
        match &self.state {
            BreakerState::Closed { .. } => TrunkState::Up,
            BreakerState::Open { until, .. } => TrunkState::Down { until: Some(*until) },
            BreakerState::HalfOpen { trials, .. } => TrunkState::Recovering(trials.clone()),
        }
    }
}

const MAX_DOUBLINGS: u32 = 16;

/// Factor by which the failure threshold is raised while only one customer has used the trunk.
const SINGLE_CUSTOMER_FACTOR: u32 = 10;

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    const FAILED: InviteOutcome = InviteOutcome::Failed { status: 503, retry_after_s: None };
    const BUSY: InviteOutcome = InviteOutcome::Failed { status: 486, retry_after_s: None };

    struct Bench {
        breaker: Breaker,
        options: BreakerOptions,
        rng: SplitMix64,
        now: Millis,
    }

    impl Bench {
        fn new() -> Self {
            let options = BreakerOptions::default();
            Self {
                breaker: Breaker::default(),
                options,
                rng: SplitMix64::seed_from_u64(7),
                now: Millis(1_000),
            }
        }

        fn record(&mut self, result: InviteOutcome) -> bool {
            self.record_sent_at(self.now, result)
        }

        fn record_sent_at(&mut self, tried_at: Millis, result: InviteOutcome) -> bool {
            self.record_for_customer(None, tried_at, result)
        }

        fn record_for_customer(
            &mut self,
            customer: Option<u64>,
            tried_at: Millis,
            result: InviteOutcome,
        ) -> bool {
            let peer = ([192, 0, 2, 7], 5060).into();
            let outcome = CallOutcome { trunk: "a".into(), tried_at, peer, customer, result };
            self.breaker.record(self.now, &self.options, &outcome, &mut self.rng)
        }

        fn open(&mut self) -> u64 {
            while !self.record(FAILED) {}
            self.breaker.open_until().unwrap().since(self.now)
        }

        fn pass(&mut self, ms: u64) {
            self.now = self.now.plus_ms(ms);
            self.breaker.tick(self.now, &self.options);
        }

        fn state(&self) -> &'static str {
            self.breaker.state().as_str()
        }
    }

    #[test]
    fn opens_after_the_configured_number_of_consecutive_failures() {
        let mut bench = Bench::new();
        for result in
            [FAILED, InviteOutcome::TimedOut, InviteOutcome::Unreachable, InviteOutcome::Slow, BUSY]
        {
            assert!(!bench.record(result));
        }
        for _ in 0..4 {
            assert!(!bench.record(FAILED), "a busy callee shows that the trunk works");
        }
        assert_eq!(bench.state(), "up");
        assert!(bench.record(FAILED));
        assert_eq!(bench.state(), "down");
    }

    #[test]
    fn a_trunk_that_is_found_dead_during_a_call_is_down_at_once() {
        let mut bench = Bench::new();
        assert!(bench.record(InviteOutcome::Dead));
        assert_eq!(bench.state(), "down");
    }

    #[test]
    fn failures_of_one_customer_do_not_take_the_trunk_down_for_others() {
        let retry_after = InviteOutcome::Failed { status: 503, retry_after_s: Some(60) };
        let mut bench = Bench::new();
        assert_eq!(
            (0..50).filter(|_| bench.record_for_customer(Some(1), bench.now, FAILED)).count(),
            1
        );
        for (result, opens) in [(FAILED, FAILED), (retry_after, retry_after)] {
            let mut bench = Bench::new();
            for _ in 0..20 {
                assert!(!bench.record_for_customer(Some(1), bench.now, result));
            }
            let result =
                (0..5).filter(|_| !bench.record_for_customer(Some(2), bench.now, opens)).count();
            assert_eq!(result, 4, "it opens once");
        }
    }

    #[test]
    fn one_customer_neither_opens_nor_reopens_the_breaker_of_a_shared_trunk() {
        let mut bench = Bench::new();
        bench.record_for_customer(Some(2), bench.now, InviteOutcome::Progress);
        assert!((0..500).all(|_| !bench.record_for_customer(Some(1), bench.now, FAILED)));
        let wait = bench.open();
        bench.pass(wait);
        assert_eq!(bench.state(), "recovering");
        assert!(!bench.record_for_customer(Some(1), bench.now, FAILED));
        assert_eq!(bench.state(), "up");
    }

    #[test]
    fn a_successful_trial_call_closes_the_breaker() {
        let mut bench = Bench::new();
        let wait = bench.open();
        assert!((8_000..=12_000).contains(&wait), "{wait}");
        bench.pass(wait - 1);
        assert_eq!(bench.state(), "down");
        bench.pass(1);
        assert_eq!(bench.state(), "recovering");
        bench.record(InviteOutcome::Progress);
        assert_eq!(bench.state(), "up");
    }

    #[test]
    fn a_failed_trial_call_doubles_the_open_period_up_to_the_maximum() {
        let mut bench = Bench::new();
        let mut wait = bench.open();
        for least in [16_000, 32_000, 64_000, 128_000, 240_000, 240_000] {
            bench.pass(wait);
            assert!(bench.record(FAILED));
            wait = bench.breaker.open_until().unwrap().since(bench.now);
            assert!((least..=least * 3 / 2).contains(&wait), "{wait}");
        }
    }

    #[test]
    fn outcomes_of_calls_sent_before_opening_are_ignored() {
        let mut bench = Bench::new();
        let before = bench.now;
        bench.pass(1);
        let wait = bench.open();
        bench.record_sent_at(before, InviteOutcome::Progress);
        assert_eq!(bench.state(), "down");
        bench.pass(wait);
        bench.record_sent_at(before, InviteOutcome::TimedOut);
        assert_eq!(bench.state(), "recovering");
    }

    #[test]
    fn retry_after_opens_the_breaker_at_once_and_for_the_whole_period() {
        let mut bench = Bench::new();
        let result = InviteOutcome::Failed { status: 503, retry_after_s: Some(60) };
        assert!(bench.record(result));
        assert_eq!(bench.breaker.open_until(), Some(bench.now.plus_ms(60_000)));
        bench.breaker.probe_succeeded(bench.now);
        bench.pass(59_999);
        assert_eq!(bench.state(), "down", "a probe must not shorten the Retry-After period");
        bench.pass(1);
        assert_eq!(bench.state(), "recovering");
        let mut longest = Bench::new();
        longest.record(InviteOutcome::Failed { status: 503, retry_after_s: Some(86_400) });
        assert_eq!(longest.breaker.open_until(), Some(longest.now.plus_ms(300_000)));
    }

    #[test]
    fn a_successful_probe_starts_trial_calls() {
        let mut bench = Bench::new();
        bench.open();
        bench.breaker.probe_succeeded(bench.now);
        assert_eq!(bench.state(), "recovering");
    }

    #[test]
    fn without_a_trial_outcome_the_breaker_closes_until_the_first_failure() {
        let mut bench = Bench::new();
        let wait = bench.open();
        bench.pass(wait);
        bench.pass(34_999);
        assert_eq!(bench.state(), "recovering");
        bench.pass(1);
        assert_eq!(bench.state(), "up");
        assert!(bench.record(FAILED));
        assert!(bench.breaker.open_until().unwrap().since(bench.now) >= 16_000, "the backoff");
    }

    #[test]
    fn a_peers_open_period_is_adopted_only_once() {
        let mut bench = Bench::new();
        let until = bench.now.plus_ms(5_000);
        bench.breaker.adopt(bench.now, &bench.options, until);
        assert_eq!(bench.breaker.open_until(), Some(until));
        bench.breaker.probe_succeeded(bench.now);
        bench.record(InviteOutcome::Progress);
        bench.breaker.adopt(bench.now, &bench.options, until);
        assert_eq!(bench.state(), "up", "the peer's report is stale");
        bench.breaker.adopt(bench.now, &bench.options, until.plus_ms(1));
        assert_eq!(bench.state(), "down");
    }

    #[test]
    fn a_disabled_breaker_never_opens() {
        let mut bench = Bench::new();
        bench.options.is_on = false;
        for _ in 0..20 {
            assert!(!bench.record(FAILED));
        }
        assert!(!bench.record(InviteOutcome::Failed { status: 503, retry_after_s: Some(60) }));
        assert_eq!(bench.state(), "up");
    }
}
