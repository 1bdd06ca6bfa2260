use std::collections::VecDeque;

use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::SplitMix64;

use super::*;
use crate::AdmissionGate;

const MS: u64 = 1_000_000;
const SECOND: u64 = 1_000 * MS;

/// A single-queue server on virtual time. An admitted call costs 1/capacity seconds and a rejection
/// one twentieth of that. A call that waited more than 500 ms does not count as goodput.
struct Server {
    gate: AdmissionGate,
    control: OverloadController,
    capacity: u64,
    /// Arrival time of each call, and whether it is an emergency call.
    queue: VecDeque<(u64, bool)>,
    free_at: u64,
    /// Minimum queue delay in the current interval.
    least: Option<u64>,
    decided: u64,
    good: u64,
    emergencies: u64,
    worst: u64,
}

impl Server {
    fn new(capacity: u64) -> Self {
        Self {
            gate: AdmissionGate::new(2, 3),
            control: OverloadController::new(OverloadOptions::default()),
            capacity,
            queue: VecDeque::new(),
            free_at: 0,
            least: None,
            decided: 0,
            good: 0,
            emergencies: 0,
            worst: 0,
        }
    }

    /// Offers calls at a constant rate. Every `emergency_every`th call is an emergency call.
    fn offer(&mut self, from: u64, to: u64, per_second: u64, emergency_every: u64) {
        self.good = 0;
        self.emergencies = 0;
        self.worst = 0;
        let mut next_interval = from;
        for n in 0..(to - from) * per_second / SECOND {
            let now = from + n * SECOND / per_second;
            while next_interval <= now {
                self.serve(next_interval);
                self.interval(next_interval);
                next_interval += 100 * MS;
            }
            self.serve(now);
            let emergency = emergency_every > 0 && n % emergency_every == 0;
            self.queue.push_back((now, emergency));
        }
        self.serve(to);
    }

    /// Serves every call that can start by `until`.
    fn serve(&mut self, until: u64) {
        while self.free_at <= until
            && let Some((came, emergency)) = self.queue.pop_front()
        {
            let begun = self.free_at.max(came);
            let waited = begun - came;
            self.least = Some(self.least.map_or(waited, |least| least.min(waited)));
            let cost = SECOND / self.capacity;
            if self.gate.enter(begun, emergency).is_ok() {
                self.free_at = begun + cost;
                self.decided += 1;
                self.worst = self.worst.max(waited);
                self.good += u64::from(waited <= 500 * MS);
                self.emergencies += u64::from(emergency && waited <= 500 * MS);
            } else {
                self.free_at = begun + cost / 20;
            }
        }
    }

    fn interval(&mut self, now: u64) {
        let decided = std::mem::take(&mut self.decided);
        let load =
            MinDelays { queue_ns: self.least.take().unwrap_or(0), decided, ..MinDelays::default() };
        match self.control.interval(now, load, self.gate.counts()) {
            OverloadState::Open => self.gate.set(None),
            OverloadState::Limited { per_second } => self.gate.set(Some(per_second)),
        }
    }
}

#[test]
fn goodput_at_twice_the_capacity_stays_above_90_percent_of_the_peak() {
    for capacity in [50, 500, 5_000] {
        let mut server = Server::new(capacity);
        server.offer(0, 10 * SECOND, capacity * 95 / 100, 0);
        let peak = server.good / 10;
        server.offer(10 * SECOND, 20 * SECOND, capacity * 2, 0);
        server.offer(20 * SECOND, 40 * SECOND, capacity * 2, 0);
        let good = server.good / 20;
        assert!(good * 100 >= peak * 90, "{good} of {peak} at capacity {capacity}");
        assert!(server.worst <= 200 * MS, "admitted calls waited {} ms", server.worst / MS);
    }
}

#[test]
fn goodput_collapses_without_overload_control() {
    let mut server = Server::new(500);
    server.control = OverloadController::new(OverloadOptions {
        queue_target_ns: u64::MAX,
        ..OverloadOptions::default()
    });
    server.offer(0, 20 * SECOND, 1_000, 0);
    assert!(server.good < 20 * 500 / 10, "{} good calls: the model does not collapse", server.good);
}

#[test]
fn a_sudden_fivefold_overload_is_controlled() {
    let mut server = Server::new(500);
    server.offer(0, 5 * SECOND, 400, 0);
    server.offer(5 * SECOND, 7 * SECOND, 2_500, 0);
    assert!(server.worst <= 1_100 * MS, "{} ms", server.worst / MS);
    server.offer(7 * SECOND, 27 * SECOND, 2_500, 0);
    // Rejecting 2,000 CPS costs one fifth of the capacity in this model.
    assert!(server.good / 20 >= 500 * 4 / 5 * 9 / 10, "{} a second", server.good / 20);
}

#[test]
fn emergency_calls_pass_at_twice_the_capacity() {
    let mut server = Server::new(500);
    server.offer(0, 10 * SECOND, 1_000, 50);
    server.offer(10 * SECOND, 20 * SECOND, 1_000, 50);
    assert_eq!(server.emergencies, 200, "every emergency call is served in time");
}

#[test]
fn no_call_is_rejected_below_capacity_and_the_gate_reopens_after_overload() {
    let mut server = Server::new(500);
    server.offer(0, 20 * SECOND, 490, 0);
    assert_eq!(server.gate.counts().rejected, 0);
    server.offer(20 * SECOND, 25 * SECOND, 1_000, 0);
    assert!(server.gate.counts().rejected > 1_000);
    server.offer(25 * SECOND, 35 * SECOND, 300, 0);
    assert_eq!(server.control.state(), OverloadState::Open);
    let before = server.gate.counts().rejected;
    server.offer(35 * SECOND, 40 * SECOND, 490, 0);
    assert_eq!(server.gate.counts().rejected, before);
}

#[test]
fn each_delay_and_dropped_messages_signal_overload() {
    let control = OverloadController::new(OverloadOptions::default());
    let most = MinDelays {
        queue_ns: 20 * MS,
        dropped: 0,
        lag_ns: 50 * MS,
        commit_ns: 60 * MS,
        decided: 0,
        stalled_ns: 0,
    };
    assert!(!control.is_over(most));
    assert!(control.is_over(MinDelays { dropped: 1, ..MinDelays::default() }));
    assert!(control.is_over(MinDelays { queue_ns: 21 * MS, ..MinDelays::default() }));
    assert!(control.is_over(MinDelays { lag_ns: 51 * MS, ..MinDelays::default() }));
    assert!(control.is_over(MinDelays { commit_ns: 61 * MS, ..MinDelays::default() }));
}

/// After an outage, all peers retransmit at once.
#[test]
fn a_burst_that_drains_within_300_ms_rejects_no_call() {
    let mut control = OverloadController::new(OverloadOptions::default());
    for interval in 0..40 {
        let busy = interval % 10 < 3;
        let load = MinDelays {
            queue_ns: if busy { 28 * MS } else { 0 },
            commit_ns: if busy { 90 * MS } else { 4 * MS },
            decided: 5,
            ..MinDelays::default()
        };
        let state = control.interval(interval * 100 * MS, load, GateCounts::default());
        assert_eq!(state, OverloadState::Open, "interval {interval}");
    }
}

/// Feeds a healthy second and then runs of equal intervals. Returns how many of these intervals
/// passed before the controller limited the rate, if it did.
fn onset(runs: &[(usize, MinDelays)]) -> Option<usize> {
    let mut control = OverloadController::new(OverloadOptions::default());
    let runs = [(10, commits_after(2))].into_iter().chain(runs.iter().copied());
    let loads = runs.flat_map(|(count, load)| std::iter::repeat_n(load, count));
    let mut states = loads
        .zip(0..)
        .map(|(load, interval)| control.interval(interval * 100 * MS, load, GateCounts::default()));
    states.position(|state| state != OverloadState::Open).map(|index| index - 10)
}

fn commits_after(ms: u64) -> MinDelays {
    MinDelays { commit_ns: ms * MS, decided: 50, ..MinDelays::default() }
}

fn stalled_for(ms: u64) -> MinDelays {
    MinDelays { stalled_ns: ms * MS, ..MinDelays::default() }
}

#[test]
fn the_backlog_of_a_stall_of_this_node_or_of_the_leader_rejects_no_call() {
    let queued = MinDelays { queue_ns: 800 * MS, ..commits_after(2) };
    let healthy = (5, commits_after(2));
    let own = [(1, stalled_for(1_000)), (25, queued), healthy];
    let of_leader = [(10, stalled_for(100)), (25, commits_after(800)), healthy];
    assert_eq!(onset(&[own, of_leader, own].concat()), None);
    assert_eq!(onset(&[(25, queued)]), Some(3), "without a stall, the same backlog is overload");
}

#[test]
fn overload_that_causes_stalls_is_detected() {
    let bursts = [(2, stalled_for(100)), (1, commits_after(900))].repeat(10);
    assert_eq!(onset(&bursts), Some(11), "at the fourth burst of commits");
    let starved = MinDelays { queue_ns: SECOND, ..stalled_for(300) };
    assert_eq!(onset(&[(30, starved)]), Some(9), "only the first stall is excused");
}

/// Feeds one second of intervals with the given commit latency.
fn second(control: &mut OverloadController, counts: &mut GateCounts, from: u64, commit_ms: u64) {
    for interval in 0..10 {
        counts.admitted += 50;
        counts.rejected += u64::from(control.state() != OverloadState::Open);
        let load = MinDelays { commit_ns: commit_ms * MS, decided: 50, ..MinDelays::default() };
        control.interval(from + interval * 100 * MS, load, *counts);
    }
}

#[test]
fn commit_latency_counts_only_above_the_baseline() {
    for base_ms in [2, 120, 400] {
        let mut control = OverloadController::new(OverloadOptions::default());
        let mut counts = GateCounts::default();
        second(&mut control, &mut counts, SECOND, base_ms);
        second(&mut control, &mut counts, 2 * SECOND, base_ms + 50);
        assert_eq!(control.state(), OverloadState::Open, "{base_ms} ms");
        second(&mut control, &mut counts, 3 * SECOND, base_ms + 80);
        assert_ne!(control.state(), OverloadState::Open, "{base_ms} ms");
    }
}

#[test]
fn latency_that_is_independent_of_load_does_not_keep_the_rate_low() {
    let mut control = OverloadController::new(OverloadOptions::default());
    let mut counts = GateCounts::default();
    second(&mut control, &mut counts, 0, 2);
    // Leadership moves to a distant node.
    let mut least = u64::MAX;
    for n in 1..60 {
        second(&mut control, &mut counts, n * SECOND, 150);
        if let OverloadState::Limited { per_second } = control.state() {
            least = least.min(per_second);
        }
    }
    assert!(least < 500 && least > 50, "the lowest limit was {least} of 500 CPS");
    let OverloadState::Limited { per_second } = control.state() else { return };
    assert!(per_second > 500, "the limit stayed at {per_second} CPS");
}

#[test]
fn latency_that_keeps_rising_by_itself_removes_the_limit() {
    let mut control = OverloadController::new(OverloadOptions::default());
    let mut counts = GateCounts::default();
    second(&mut control, &mut counts, 0, 2);
    for n in 1..30 {
        second(&mut control, &mut counts, n * SECOND, 1_000 + n * 80);
        assert_ne!(control.state(), OverloadState::Limited { per_second: u64::MAX });
    }
    assert_eq!(control.state(), OverloadState::Open);
}

/// A cluster that commits in order. A call costs one commit on arrival and two when it ends one
/// second later, so overload becomes visible with a delay of one second.
struct SimulatedDecider {
    gate: AdmissionGate,
    control: OverloadController,
    /// Proposal time of each queued commit, and whether it is an admission.
    waiting: VecDeque<(u64, bool)>,
    /// End times of the active calls.
    up: VecDeque<u64>,
    free_at: u64,
}

impl SimulatedDecider {
    /// Offers calls for `seconds` to a cluster that handles `capacity` commits per second and
    /// stalls for `stop_ms` every five seconds. Returns the admitted CPS and the longest wait in
    /// milliseconds, both over the second half.
    fn offer(capacity: u64, per_second: u64, seconds: u64, stop_ms: u64) -> (u64, u64) {
        let control = OverloadController::new(OverloadOptions::default());
        let waiting = VecDeque::new();
        let up = VecDeque::new();
        let mut this = Self { gate: AdmissionGate::new(2, 3), control, waiting, up, free_at: 0 };
        let mut begun = 0;
        let mut worst = 0;
        let mut next = 0;
        let half = seconds * SECOND / 2;
        for interval in 0..seconds * 10 {
            let from = interval * 100 * MS;
            let until = (interval + 1) * 100 * MS;
            while next < until {
                if this.gate.enter(next, false).is_ok() {
                    this.waiting.push_back((next, true));
                }
                next += SECOND / per_second;
            }
            while this.up.front().is_some_and(|at| *at < until) {
                let at = this.up.pop_front().unwrap().max(from);
                this.waiting.extend([(at, false); 2]);
            }
            if interval % 50 == 49 {
                this.free_at = this.free_at.max(from) + stop_ms * MS;
            }
            let mut least = None;
            let mut decided = 0;
            while this.free_at < until
                && let Some((at, comes)) = this.waiting.pop_front()
            {
                this.free_at = this.free_at.max(at) + SECOND / capacity;
                let waited = this.free_at - at;
                least = Some(least.map_or(waited, |least: u64| least.min(waited)));
                if comes {
                    decided += 1;
                    this.up.push_back(this.free_at + SECOND);
                }
                if comes && from >= half {
                    begun += 1;
                    worst = worst.max(waited / MS);
                }
            }
            let load = MinDelays { commit_ns: least.unwrap_or(0), decided, ..MinDelays::default() };
            match this.control.interval(until, load, this.gate.counts()) {
                OverloadState::Open => this.gate.set(None),
                OverloadState::Limited { per_second } => this.gate.set(Some(per_second)),
            }
        }
        (begun / (seconds / 2), worst)
    }
}

#[test]
fn the_rate_converges_when_the_cost_of_a_call_is_delayed() {
    for capacity in [300, 3_000, 15_000] {
        let most = capacity / 3;
        for (times, share) in [(2, 90), (4, 90)] {
            let (begun, worst) = SimulatedDecider::offer(capacity, most * times, 60, 0);
            assert!(begun * 100 >= most * share, "{begun} of {most}, offered {times} times that");
            assert!(worst < 1_000, "{worst} ms at {times} times {most}");
        }
    }
}

#[test]
fn the_rate_recovers_after_periodic_stalls() {
    for (times, share) in [(8, 90), (20, 80)] {
        let (begun, _) = SimulatedDecider::offer(3_000, 100 * times, 60, 300);
        let most = 100 * times.min(10);
        assert!(begun * 100 >= most * share, "{begun} of {most}");
    }
}

#[test]
fn the_first_limit_derives_from_committed_admissions() {
    let mut control = OverloadController::new(OverloadOptions::default());
    let mut counts = GateCounts::default();
    let mut now = 0;
    while control.state() == OverloadState::Open {
        now += 100 * MS;
        counts.admitted += 1_000;
        let load = MinDelays { commit_ns: now.min(SECOND), decided: 300, ..MinDelays::default() };
        control.interval(now, load, counts);
        assert!(now < SECOND, "overload was not detected");
    }
    let OverloadState::Limited { per_second } = control.state() else { return };
    assert!(
        (1_500..3_000).contains(&per_second),
        "limit {per_second}, with 3,000 admissions decided per second"
    );
}

#[test]
fn the_rate_never_falls_below_the_floor() {
    let mut control = OverloadController::new(OverloadOptions::default());
    let mut now = 0;
    for _ in 0..1_000 {
        now += 100 * MS;
        control.interval(
            now,
            MinDelays { queue_ns: SECOND, ..MinDelays::default() },
            GateCounts::default(),
        );
    }
    assert_eq!(control.state(), OverloadState::Limited { per_second: 10 });
}

/// Simulates disks that become slow: a commit takes between one and two syncs, and another process
/// sometimes takes the CPU. Returns the percentage of calls rejected in the last second.
fn slow_disks(sync_ms: u64, target_ms: u64, per_second: u64, seed: u64) -> u64 {
    let mut rng = SplitMix64::seed_from_u64(seed);
    let mut random = |below: u64| rng.random_range(0..below);
    let options =
        OverloadOptions { commit_target_ns: target_ms * MS, ..OverloadOptions::default() };
    let gate = AdmissionGate::new(2, 3);
    let mut control = OverloadController::new(options);
    let mut rejected = [0; 90];
    for (interval, rejected) in rejected.iter_mut().enumerate() {
        let from = interval as u64 * 100 * MS;
        let mut decided = 0;
        for n in 0..per_second / 10 {
            let entered = gate.enter(from + n * SECOND / per_second, false).is_ok();
            decided += u64::from(entered);
            *rejected += u64::from(!entered);
        }
        let sync = if interval < 10 { 2 } else { sync_ms };
        let commit_ns = (0..3).map(|_| sync * MS + random(sync * MS)).min().unwrap();
        let queue_ns = if random(8) == 0 { 30 * MS } else { 0 };
        let load = MinDelays { queue_ns, commit_ns, decided, ..MinDelays::default() };
        match control.interval(from + 100 * MS, load, gate.counts()) {
            OverloadState::Open => gate.set(None),
            OverloadState::Limited { per_second } => gate.set(Some(per_second)),
        }
    }
    assert!(rejected.iter().sum::<u64>() > per_second / 5, "the slowdown was not detected");
    rejected[80..].iter().sum::<u64>() * 100 / per_second
}

#[test]
fn slow_disks_cause_rejections_for_a_few_seconds_only() {
    for (sync_ms, target_ms, per_second) in
        [(40, 10, 50), (80, 60, 50), (80, 60, 1_000), (200, 60, 300)]
    {
        let shares: Vec<u64> =
            (0..200).map(|seed| slow_disks(sync_ms, target_ms, per_second, seed)).collect();
        let many = shares.iter().filter(|share| **share >= 20).count();
        assert!(many <= 4, "{many} of 200 times with syncs of {sync_ms} ms: {shares:?}");
    }
}

#[test]
fn a_longer_commit_path_between_sites_is_not_overload() {
    for (round_trip_ms, is_limited) in [(150, false), (0, true)] {
        let mut control = OverloadController::new(OverloadOptions::default());
        control.set_round_trip(round_trip_ms * 1_000_000);
        // This node stops leading after one second.
        let states = (0..20).map(|interval| {
            let commit_ns = if interval < 10 { 70_000_000 } else { 300_000_000 };
            let load = MinDelays { commit_ns, decided: 10, ..MinDelays::default() };
            control.interval(interval * 100_000_000, load, crate::GateCounts::default())
        });
        assert_eq!(states.filter(|state| *state != OverloadState::Open).count() > 0, is_limited);
    }
}
