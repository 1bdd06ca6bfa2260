//! Measures the kernel's UDP receive queues, which are otherwise invisible to the node: how long
//! datagrams wait (`SO_TIMESTAMPNS`) and how many are dropped (`SO_RXQ_OVFL`).

use std::os::fd::AsFd;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use nix::cmsg_space;
use nix::sys::socket::{ControlMessageOwned, setsockopt, sockopt};
use nix::sys::time::TimeSpec;

/// The metadata that the kernel attaches to a received datagram.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct KernelStamp {
    /// The arrival time, since the Unix epoch.
    pub(crate) arrived: Option<Duration>,
    /// The socket's total number of drops, modulo 2^32. Absent until the first drop.
    pub(crate) dropped: Option<u32>,
}

/// Statistics of one socket's receive queue since they were last taken.
#[derive(Debug)]
pub(crate) struct SocketBacklog {
    least_ns: AtomicU64,
    dropped: AtomicU64,
    /// The last value seen of the kernel's drop counter.
    kernel_total: AtomicU32,
}

/// Statistics of a node's kernel receive queues over an interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KernelQueues {
    /// The minimum queuing delay, on the socket where that minimum is highest. Zero if nothing was
    /// received.
    pub least_wait: Duration,
    /// The number of datagrams dropped because a receive buffer was full.
    pub dropped: u64,
}

/// Enables receive timestamps and drop counts on a socket.
pub(crate) fn enable_timestamps(socket: &impl AsFd) -> std::io::Result<()> {
    setsockopt(socket, sockopt::ReceiveTimestampns, &true)?;
    setsockopt(socket, sockopt::RxqOvfl, &1)?;
    Ok(())
}

/// Returns a control message buffer for the metadata of one datagram.
pub(crate) fn control_buffer() -> Vec<u8> {
    cmsg_space!(TimeSpec, u32)
}

impl KernelStamp {
    pub(crate) fn read(messages: impl Iterator<Item = ControlMessageOwned>) -> Self {
        let mut stamp = Self::default();
        for message in messages {
            match message {
                ControlMessageOwned::ScmTimestampns(at) => stamp.arrived = Some(at.into()),
                ControlMessageOwned::RxqOvfl(dropped) => stamp.dropped = Some(dropped),
                _ => {}
            }
        }
        stamp
    }

    /// Returns how long the datagram has waited, which is at most `limit`. A longer time shows that the
    /// wall clock has stepped or drifted, and gives `None`.
    pub(crate) fn waited(self, limit: Duration) -> Option<Duration> {
        since_epoch().checked_sub(self.arrived?).filter(|waited| *waited <= limit)
    }
}

impl SocketBacklog {
    /// Records a datagram that was just read. Returns the number of drops since the previous one. See
    /// [`KernelStamp::waited`] for `limit`.
    pub(crate) fn read(&self, stamp: KernelStamp, limit: Duration) -> u32 {
        if let Some(waited) = stamp.waited(limit) {
            let waited_ns = u64::try_from(waited.as_nanos()).unwrap_or(NONE);
            self.least_ns.fetch_min(waited_ns, Ordering::Relaxed);
        }
        let Some(dropped) = stamp.dropped else { return 0 };
        let more = dropped.wrapping_sub(self.kernel_total.swap(dropped, Ordering::Relaxed));
        self.dropped.fetch_add(more.into(), Ordering::Relaxed);
        more
    }

    /// Returns the statistics and resets them.
    pub(crate) fn take(&self) -> KernelQueues {
        let least_ns = match self.least_ns.swap(NONE, Ordering::Relaxed) {
            NONE => 0,
            least => least,
        };
        let dropped = self.dropped.swap(0, Ordering::Relaxed);
        KernelQueues { least_wait: Duration::from_nanos(least_ns), dropped }
    }
}

impl Default for SocketBacklog {
    fn default() -> Self {
        let dropped = AtomicU64::new(0);
        let kernel_total = AtomicU32::new(0);
        Self { least_ns: AtomicU64::new(NONE), dropped, kernel_total }
    }
}

impl KernelQueues {
    /// Merges two sets of statistics, taking the longer delay and the sum of the drops.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        Self {
            least_wait: self.least_wait.max(other.least_wait),
            dropped: self.dropped.saturating_add(other.dropped),
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "kernel receive timestamps use the wall clock")]
fn since_epoch() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

const NONE: u64 = u64::MAX;

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(1);

    #[test]
    fn take_returns_the_minimum_delay_and_resets_it() {
        let backlog = SocketBacklog::default();
        assert_eq!(backlog.take(), KernelQueues::default());
        for ms in [300, 100, 200] {
            let arrived = since_epoch().checked_sub(Duration::from_millis(ms));
            assert_eq!(backlog.read(KernelStamp { arrived, dropped: None }, LIMIT), 0);
        }
        let least = backlog.take().least_wait;
        let expected = Duration::from_millis(100)..Duration::from_millis(200);
        assert!(expected.contains(&least), "{least:?}");
        assert_eq!(backlog.take(), KernelQueues::default());
    }

    #[test]
    fn a_step_of_the_wall_clock_counts_as_no_delay() {
        let backlog = SocketBacklog::default();
        let step = LIMIT * 2;
        for arrived in [since_epoch().checked_add(step), since_epoch().checked_sub(step)] {
            backlog.read(KernelStamp { arrived, dropped: None }, LIMIT);
        }
        assert_eq!(backlog.take().least_wait, Duration::ZERO);
    }

    #[test]
    fn drops_are_counted_correctly_when_the_kernel_counter_wraps() {
        let backlog = SocketBacklog::default();
        let dropped =
            |count| backlog.read(KernelStamp { arrived: None, dropped: Some(count) }, LIMIT);
        assert_eq!((dropped(3), dropped(3), dropped(u32::MAX)), (3, 0, u32::MAX - 3));
        backlog.take();
        assert_eq!(dropped(1), 2);
        assert_eq!(backlog.take().dropped, 2);
    }

    #[test]
    fn merging_takes_the_longest_delay_and_sums_the_drops() {
        let one = KernelQueues { least_wait: Duration::from_millis(1), dropped: 2 };
        let other = KernelQueues { least_wait: Duration::from_millis(3), dropped: 1 };
        let both = KernelQueues { least_wait: Duration::from_millis(3), dropped: 3 };
        assert_eq!(one.merge(other), both);
    }
}
