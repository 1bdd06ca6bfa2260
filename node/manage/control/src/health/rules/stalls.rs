//! Decides when stalls and CPU throttling raise `node_stalling`.
//!
//! A stall costs a takeover only if it lasts nearly as long as the lease, so its threshold follows the
//! lease. Shorter stalls count by their share of the time. So does a CPU limit, which mostly causes
//! pauses that are too short to count as stalls.

use std::time::Duration;

use holdline_api::alarm_subject;
use holdline_model::NodeId;
use holdline_model::alarm::Finding;
use holdline_raft::Stalls;

use super::AlarmKind;

/// The period that [`StallVitals`] covers.
pub(crate) const WINDOW: Duration = Duration::from_secs(300);

/// Percentages of the lease, for the longest stall. The default lease gives 750 and 600 ms, so the
/// stalls of up to 500 ms that are common on virtual machines do not even keep the alarm active.
const STALL: Thresholds = Thresholds { raise: 50, clear: 40 };

/// Percentages of [`WINDOW`], for the time in stalls or at the CPU limit.
const THROTTLED: Thresholds = Thresholds { raise: 25, clear: 15 };

/// The minimum interval between two readings of the cgroup's files.
const READ_EVERY: Duration = Duration::from_secs(5);

/// The condition holds from `raise` upward, and is absent below `clear`.
struct Thresholds {
    raise: u32,
    clear: u32,
}

/// A node's stalls and CPU throttling in the last five minutes.
#[derive(Clone, Copy, Debug)]
pub struct StallVitals {
    pub stalls: Stalls,
    /// The time that the node has spent at its CPU limit.
    pub throttled: Duration,
    /// The duration of the leases that the leader grants.
    pub lease: Duration,
}

impl StallVitals {
    /// Returns a finding if a measurement has reached the threshold that raises the alarm.
    pub(super) fn finding(&self, node: NodeId) -> Option<Finding> {
        if !self.reaches(STALL.raise, THROTTLED.raise) {
            return None;
        }
        let Stalls { count, longest, total } = self.stalls;
        let mut measured = Vec::new();
        if count > 0 {
            measured.push(format!(
                "stalled for up to {} ms of its {} ms lease (stalls: {count}, {} ms in total)",
                longest.as_millis(),
                self.lease.as_millis(),
                total.as_millis(),
            ));
        }
        let percent = (self.throttled.as_millis() * 100 / WINDOW.as_millis()).min(100);
        let next_step = if percent > 0 {
            measured.push(format!("was throttled by its CPU limit {percent}% of the time"));
            "remove or raise the limit: resources.limits.cpu on Kubernetes, or CPUQuota in systemd"
        } else {
            "check the host for steal time, swapping and busy processes (`vmstat 1`); if the \
             stalls cannot be avoided, raise cluster.raft.lease_ms on all nodes"
        };
        let minutes = WINDOW.as_secs() / 60;
        let cause = format!("within {minutes} minutes, node {node} {}", measured.join(" and "));
        Some(AlarmKind::NodeStalling.finding(&alarm_subject(Some(node)), &cause, next_step))
    }

    /// Returns whether a measurement is too high for an active alarm to clear.
    pub(super) fn keeps_alarm(&self) -> bool {
        self.reaches(STALL.clear, THROTTLED.clear)
    }

    fn reaches(&self, stall_percent: u32, throttled_percent: u32) -> bool {
        self.stalls.longest * 100 >= self.lease * stall_percent
            || self.throttled.max(self.stalls.total) * 100 >= WINDOW * throttled_percent
    }
}

/// Derives the throttled time within [`WINDOW`] from the kernel's running total.
#[derive(Debug, Default)]
pub(crate) struct Throttling {
    /// The time and the value of the last reading.
    last: Option<(Duration, Duration)>,
    /// The time of each reading within the window, and the increase that it found.
    increases: Vec<(Duration, Duration)>,
}

impl Throttling {
    /// Returns the throttled time in the window that ends at the uptime `now`. Calls `read_total`
    /// if a reading is due.
    pub(crate) fn update(&mut self, now: Duration, read_total: impl Fn() -> Duration) -> Duration {
        if self.last.is_none_or(|(at, _)| now >= at + READ_EVERY) {
            let total = read_total();
            if let Some((at, before)) = self.last.replace((now, total)) {
                // The total jumps if the process is moved to another cgroup, and grows faster than
                // time if several limits are reached at once.
                self.increases.push((now, total.saturating_sub(before).min(now - at)));
            }
        }
        self.increases.retain(|(at, _)| *at + WINDOW > now);
        self.increases.iter().map(|(_, increase)| *increase).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vitals(longest_ms: u64, throttled_s: u64) -> StallVitals {
        let longest = Duration::from_millis(longest_ms);
        let count = if longest.is_zero() { 0 } else { 10 };
        StallVitals {
            stalls: Stalls { count, longest, total: longest * count },
            throttled: Duration::from_secs(throttled_s),
            lease: Duration::from_millis(1_500),
        }
    }

    #[test]
    fn each_measurement_has_a_higher_threshold_to_raise_the_alarm_than_to_keep_it() {
        for (longest_ms, throttled_s, raises, keeps) in [
            (0, 0, false, false),
            (599, 44, false, false),
            (600, 0, false, true),
            (0, 45, false, true),
            (749, 74, false, true),
            (750, 0, true, true),
            (0, 75, true, true),
        ] {
            let vitals = vitals(longest_ms, throttled_s);
            assert_eq!(vitals.finding(NodeId(2)).is_some(), raises, "{vitals:?}");
            assert_eq!(vitals.keeps_alarm(), keeps, "{vitals:?}");
        }
    }

    #[test]
    fn short_stalls_raise_the_alarm_if_they_take_a_quarter_of_the_time() {
        let longest = Duration::from_millis(500);
        for (count, raises) in [(149, false), (150, true)] {
            let stalls = Stalls { count, longest, total: longest * count };
            assert_eq!(StallVitals { stalls, ..vitals(0, 0) }.finding(NodeId(2)).is_some(), raises);
        }
    }

    #[test]
    fn the_threshold_for_stalls_follows_the_lease() {
        let raises = |longest_ms, lease_ms| {
            let lease = Duration::from_millis(lease_ms);
            StallVitals { lease, ..vitals(longest_ms, 0) }.finding(NodeId(2)).is_some()
        };
        assert!(raises(150, 300));
        assert!(!raises(1_000, 3_000));
    }

    #[test]
    fn the_finding_states_the_measurements_and_a_next_step_that_fits_them() {
        let stalled = vitals(800, 0).finding(NodeId(2)).unwrap();
        assert_eq!(
            stalled.cause,
            "within 5 minutes, node 2 stalled for up to 800 ms of its 1500 ms lease \
             (stalls: 10, 8000 ms in total)"
        );
        assert!(stalled.next_step.contains("steal time"), "{stalled:?}");

        let throttled = vitals(0, 120).finding(NodeId(2)).unwrap();
        assert_eq!(
            throttled.cause,
            "within 5 minutes, node 2 was throttled by its CPU limit 40% of the time"
        );
        assert!(throttled.next_step.contains("CPUQuota"), "{throttled:?}");

        let both = vitals(800, 120).finding(NodeId(2)).unwrap();
        assert!(both.cause.contains("in total) and was throttled"), "{both:?}");
    }

    #[test]
    fn only_throttling_that_happened_within_the_window_counts() {
        let mut throttling = Throttling::default();
        let mut update = |now_s, total_s| {
            throttling.update(Duration::from_secs(now_s), || Duration::from_secs(total_s)).as_secs()
        };
        assert_eq!(update(0, 1_000), 0, "the cgroup is older than the process");
        assert_eq!(update(4, 1_002), 0, "no reading is due");
        assert_eq!(update(5, 1_003), 3);
        assert_eq!(update(10, 9_000), 8, "a jump counts for at most the elapsed time");
        assert_eq!(update(15, 0), 8, "the process was moved to a new cgroup");
        assert_eq!(update(305, 1), 6);
        assert_eq!(update(605, 1), 0);
    }
}
