//! The CPU time of the whole machine, which shows whether a test had enough of it.

use std::io;

/// The machine's CPU time since boot, in clock ticks.
#[derive(Clone, Copy, Debug)]
pub struct CpuTime {
    total: u64,
    idle: u64,
    /// The time that the hypervisor gave to other guests.
    steal: u64,
}

impl CpuTime {
    /// Reads the first line of `/proc/stat`; see `proc_stat(5)`.
    ///
    /// # Errors
    /// Fails if the file is unreadable or malformed.
    pub fn read() -> io::Result<Self> {
        let stat = std::fs::read_to_string("/proc/stat")?;
        Self::parse(&stat).ok_or_else(|| io::Error::other("cannot parse /proc/stat"))
    }

    fn parse(stat: &str) -> Option<Self> {
        let columns = stat.split_whitespace().skip(1).take(8);
        let ticks: Vec<u64> = columns.map(|ticks| ticks.parse().ok()).collect::<Option<_>>()?;
        let [_, _, _, idle, iowait, _, _, steal] = ticks[..] else { return None };
        Some(Self { total: ticks.iter().sum(), idle: idle + iowait, steal })
    }

    /// Returns the ticks that were not idle, including steal time.
    #[must_use]
    pub const fn busy(self) -> u64 {
        self.total - self.idle
    }

    /// Describes the shares of idle and steal time since an earlier reading.
    #[must_use]
    pub fn describe_since(self, earlier: Self) -> String {
        let total = self.total.saturating_sub(earlier.total).max(1);
        let percent = |now: u64, before: u64| now.saturating_sub(before) * 100 / total;
        let idle = percent(self.idle, earlier.idle);
        format!("CPU idle {idle}%, steal {}%", percent(self.steal, earlier.steal))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_and_steal_time_are_shares_of_the_round() {
        let before = CpuTime::parse("cpu  100 0 100 700 0 0 0 100 0 0\ncpu0 1").unwrap();
        let after = CpuTime::parse("cpu  200 0 160 705 5 0 0 130 9 0\ncpu0 1").unwrap();
        assert_eq!(after.describe_since(before), "CPU idle 5%, steal 15%");
        assert_eq!(after.busy(), 490);
    }
}
