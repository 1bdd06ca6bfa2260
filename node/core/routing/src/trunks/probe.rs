//! OPTIONS probing of one trunk: the schedule, and the reachability that results.
//!
//! ```text
//!             missed             missed down_after times
//! reachable ─────────▶ suspect ───────────────────────────▶ unreachable
//!     ▲                   │                                      │
//!     ├───────────────────┘ response                             │
//!     └──────────────────────────────────────────────────────────┘ up_after consecutive responses
//! ```

use bytes::Bytes;
use holdline_model::Millis;
use holdline_sip::transaction::{
    NonInviteClient, NonInviteClientInput, NonInviteClientOutput, ResponseClass, TimerConfig,
};
use rand::RngExt as _;
use rand_xoshiro::SplitMix64;

use super::{ProbeOptions, Reachability};

/// The probe state of one trunk.
#[derive(Clone, Debug, Default)]
pub(super) struct TrunkProbe {
    reachability: Reachability,
    /// Consecutive missed probes.
    missed: u32,
    /// Consecutive successful probes.
    responded: u32,
    /// Time of the next probe. `None` if this node is not the prober.
    next_at: Option<Millis>,
    flight: Option<Box<ProbeInFlight>>,
}

/// A probe that is waiting for its final response.
#[derive(Clone, Debug)]
struct ProbeInFlight {
    number: u64,
    sent_at: Millis,
    give_up_at: Millis,
    client: NonInviteClient,
}

/// The result of one probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProbeResult {
    /// The trunk responded.
    Responded {
        /// Time from the first transmission to the response, in milliseconds.
        after_ms: u64,
    },
    /// The probe timed out, or the response had one of the `down_statuses`.
    Missed,
}

impl TrunkProbe {
    pub(super) const fn reachability(&self) -> Reachability {
        self.reachability
    }

    /// Starts probing from this node. The first probe is delayed at random, to spread the trunks.
    pub(super) fn begin(&mut self, now: Millis, options: &ProbeOptions, rng: &mut SplitMix64) {
        if self.next_at.is_none() && self.flight.is_none() {
            let spread = Millis::from(options.doubt_interval).0.max(1);
            self.next_at = Some(now.plus_ms(rng.random_range(0..spread)));
        }
    }

    /// Stops probing from this node.
    pub(super) fn stop(&mut self) {
        self.next_at = None;
        self.flight = None;
    }

    /// Adopts the result reported by the prober, and resets this node's counters.
    pub(super) const fn adopt(&mut self, reachability: Reachability) {
        self.reachability = reachability;
        self.missed = 0;
        self.responded = 0;
    }

    pub(super) fn is_due(&self, now: Millis) -> bool {
        self.flight.is_none() && self.next_at.is_some_and(|at| at <= now)
    }

    /// Sends a probe. Drain [`TrunkProbe::poll`] afterwards.
    pub(super) fn send(
        &mut self,
        now: Millis,
        options: &ProbeOptions,
        timers: TimerConfig,
        is_reliable: bool,
        number: u64,
        message: Bytes,
    ) {
        self.flight = Some(Box::new(ProbeInFlight {
            number,
            sent_at: now,
            give_up_at: now + options.timeout,
            client: NonInviteClient::new(now, timers, is_reliable, message),
        }));
    }

    /// Returns the next datagram to send.
    pub(super) fn poll(&mut self) -> Option<Bytes> {
        let flight = self.flight.as_mut()?;
        while let Some(output) = flight.client.poll() {
            match output {
                NonInviteClientOutput::Send(bytes) => return Some(bytes),
                // Responses and timeouts are handled by this type: a probe expires long before
                // Timer F.
                NonInviteClientOutput::Event(_) => {}
            }
        }
        None
    }

    /// Handles a response. Returns `None` unless it is the final response to the probe in flight.
    pub(super) fn response(
        &mut self,
        now: Millis,
        options: &ProbeOptions,
        number: u64,
        status: u16,
        rng: &mut SplitMix64,
    ) -> Option<ProbeResult> {
        let flight = self.flight.as_mut().filter(|flight| flight.number == number)?;
        let class = ResponseClass::of(status);
        if class == ResponseClass::Provisional {
            flight.client.handle(now, NonInviteClientInput::Response(class));
            return None;
        }
        let outcome = if options.down_statuses.contains(&status) {
            ProbeResult::Missed
        } else {
            ProbeResult::Responded { after_ms: now.since(flight.sent_at) }
        };
        self.settle(now, options, outcome, rng);
        Some(outcome)
    }

    /// Handles expired timers: retransmits the probe, or declares it missed.
    pub(super) fn tick(
        &mut self,
        now: Millis,
        options: &ProbeOptions,
        rng: &mut SplitMix64,
    ) -> Option<ProbeResult> {
        let flight = self.flight.as_mut()?;
        if flight.give_up_at <= now {
            self.settle(now, options, ProbeResult::Missed, rng);
            return Some(ProbeResult::Missed);
        }
        if flight.client.next_timer().is_some_and(|at| at <= now) {
            flight.client.handle(now, NonInviteClientInput::Timer);
        }
        None
    }

    pub(super) fn next_timer(&self) -> Option<Millis> {
        match &self.flight {
            Some(flight) => Some(
                flight
                    .client
                    .next_timer()
                    .map_or(flight.give_up_at, |at| at.min(flight.give_up_at)),
            ),
            None => self.next_at,
        }
    }

    fn settle(
        &mut self,
        now: Millis,
        options: &ProbeOptions,
        of: ProbeResult,
        rng: &mut SplitMix64,
    ) {
        self.flight = None;
        match of {
            ProbeResult::Responded { .. } => {
                self.missed = 0;
                self.responded = self.responded.saturating_add(1);
                let is_settled = self.responded >= options.up_after.get();
                if self.reachability != Reachability::Unreachable || is_settled {
                    self.reachability = Reachability::Reachable;
                }
            }
            ProbeResult::Missed => {
                self.responded = 0;
                self.missed = self.missed.saturating_add(1);
                self.reachability = match self.reachability {
                    Reachability::Unreachable => Reachability::Unreachable,
                    _ if self.missed >= options.down_after.get() => Reachability::Unreachable,
                    Reachability::Reachable | Reachability::Suspect => Reachability::Suspect,
                };
            }
        }
        let pause = self.pause(options);
        // Add ±10 % jitter, so that the probes of different trunks do not stay synchronized.
        self.next_at = Some(now.plus_ms(pause - pause / 10 + rng.random_range(0..=pause / 5)));
    }

    fn pause(&self, options: &ProbeOptions) -> u64 {
        let suspect = Millis::from(options.doubt_interval).0;
        let usual = Millis::from(options.interval).0;
        match self.reachability {
            Reachability::Reachable => usual,
            Reachability::Suspect => suspect,
            Reachability::Unreachable if self.responded > 0 => suspect,
            // Back off exponentially, up to the normal interval.
            Reachability::Unreachable => {
                let doublings = self.missed.saturating_sub(options.down_after.get()).min(16);
                suspect.saturating_mul(1 << doublings).min(usual.max(suspect))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    struct Bench {
        probe: TrunkProbe,
        options: ProbeOptions,
        rng: SplitMix64,
        now: Millis,
        number: u64,
    }

    impl Bench {
        fn new() -> Self {
            let mut bench = Self {
                probe: TrunkProbe::default(),
                options: ProbeOptions::default(),
                rng: SplitMix64::seed_from_u64(3),
                now: Millis(10_000),
                number: 0,
            };
            bench.probe.begin(bench.now, &bench.options, &mut bench.rng);
            bench
        }

        /// Advances to the next probe and sends it. Returns the time waited, in milliseconds.
        fn send(&mut self) -> u64 {
            let due = self.probe.next_timer().unwrap();
            let waited = due.since(self.now);
            self.now = due;
            assert!(self.probe.is_due(self.now));
            self.number += 1;
            let message = Bytes::from_static(b"OPTIONS");
            let timers = TimerConfig::default();
            self.probe.send(self.now, &self.options, timers, false, self.number, message);
            assert!(self.probe.poll().is_some());
            waited
        }

        fn responded(&mut self, status: u16) -> u64 {
            let waited = self.send();
            self.now = self.now.plus_ms(20);
            self.probe
                .response(self.now, &self.options, self.number, status, &mut self.rng)
                .unwrap();
            waited
        }

        /// Lets a probe time out. Returns the time waited for it and the number of retransmissions.
        fn missed(&mut self) -> (u64, usize) {
            let waited = self.send();
            let mut resent = 0;
            loop {
                self.now = self.probe.next_timer().unwrap();
                let outcome = self.probe.tick(self.now, &self.options, &mut self.rng);
                resent += std::iter::from_fn(|| self.probe.poll()).count();
                if outcome.is_some() {
                    return (waited, resent);
                }
            }
        }
    }

    #[test]
    fn a_reachable_trunk_is_probed_at_the_interval_with_jitter() {
        let mut bench = Bench::new();
        assert!(bench.responded(200) < 2_000);
        let waits: Vec<u64> = (0..50).map(|_| bench.responded(404)).collect();
        assert!(waits.iter().all(|wait| (27_000..=33_000).contains(wait)), "{waits:?}");
        assert!(waits.iter().max().unwrap() - waits.iter().min().unwrap() > 3_000);
        assert_eq!(bench.probe.reachability(), Reachability::Reachable);
    }

    #[test]
    fn consecutive_results_change_reachability() {
        let mut bench = Bench::new();
        let mut seen = Vec::new();
        for status in [0, 200, 0, 0, 0, 200, 0, 200, 200] {
            if status == 0 {
                bench.missed();
            } else {
                bench.responded(status);
            }
            seen.push(bench.probe.reachability().as_str());
        }
        let active = "reachable";
        let probing = "suspect";
        let grey = "unreachable";
        assert_eq!(seen, [probing, active, probing, probing, grey, grey, grey, grey, active]);
    }

    #[test]
    fn a_probe_is_retransmitted_until_its_timeout() {
        let mut bench = Bench::new();
        let before = bench.probe.next_timer().unwrap();
        let (_, resent) = bench.missed();
        assert_eq!(bench.now, before.plus_ms(4_000));
        assert_eq!(resent, 3, "after 500, 1500 and 3500 ms");
    }

    #[test]
    fn down_statuses_count_as_missed_probes() {
        let mut bench = Bench::new();
        for status in [503, 408, 504] {
            bench.responded(status);
        }
        assert_eq!(bench.probe.reachability(), Reachability::Unreachable);
    }

    #[test]
    fn probing_an_unreachable_trunk_backs_off_to_the_normal_interval() {
        let mut bench = Bench::new();
        let waits: Vec<u64> = (0..9).map(|_| bench.missed().0).collect();
        for (wait, about) in waits[1..].iter().zip([2, 2, 2, 4, 8, 16, 30, 30]) {
            let about = about * 1_000;
            assert!((about * 9 / 10..=about * 11 / 10).contains(wait), "{waits:?}");
        }
    }

    #[test]
    fn late_and_unmatched_responses_are_ignored() {
        let mut bench = Bench::new();
        bench.missed();
        let number = bench.number;
        let late = bench.probe.response(bench.now, &bench.options, number, 200, &mut bench.rng);
        assert_eq!(late, None);
        bench.send();
        let other = bench.probe.response(bench.now, &bench.options, 99, 200, &mut bench.rng);
        assert_eq!(other, None);
        assert_eq!(bench.probe.reachability(), Reachability::Suspect);
    }

    #[test]
    fn the_probers_result_is_adopted() {
        let mut bench = Bench::new();
        bench.probe.stop();
        assert_eq!(bench.probe.next_timer(), None);
        bench.probe.adopt(Reachability::Unreachable);
        assert_eq!(bench.probe.reachability(), Reachability::Unreachable);
    }
}
