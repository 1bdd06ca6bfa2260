//! Tells a relay that is short of CPU from a socket that is flooded. Both make packets wait, and both
//! make the kernel drop some, but only the first may keep new calls away from this node.

use std::time::Duration;

use super::batch::Datagram;
use crate::context::{Counters, Dropped};
use crate::protocol::LATE_AFTER;

/// A socket is flooded once it is [`BURST`] ahead of one datagram per `INTERVAL`, which is the limit
/// for audio. Bursts of video exceed that too, and so are not measured.
const INTERVAL: Duration = Duration::from_millis(2);
const BURST: Duration = Duration::from_millis(32);
/// How long a socket may count as flooded after the flood has ended.
const MAX_LEAD: Duration = Duration::from_secs(1);

/// What is known about the receive queue of one socket.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// When the latest datagram would have arrived if none had come sooner than [`INTERVAL`].
    paced: Duration,
    /// The kernel's count of drops, as last seen.
    drops: u32,
    was_late: bool,
}

impl Backlog {
    /// Counts the kernel's drops that preceded a datagram. Returns whether its wait is the relay's fault.
    pub(super) fn observe(&mut self, datagram: &Datagram<'_>, counters: &mut Counters) -> bool {
        let Datagram { arrived, waited, drops, .. } = *datagram;
        let total = drops.unwrap_or(self.drops);
        let dropped = total.wrapping_sub(std::mem::replace(&mut self.drops, total));
        let paced = (self.paced + INTERVAL * dropped).max(arrived) + INTERVAL;
        self.paced = paced.min(arrived + MAX_LEAD);
        let is_flooded = self.paced > arrived + BURST;
        // A few huge datagrams fill a queue at any rate. The relay is the cause only if it was behind.
        let was_behind = std::mem::replace(&mut self.was_late, waited > LATE_AFTER);
        let reason = if was_behind && !is_flooded { Dropped::Overflow } else { Dropped::RateLimit };
        counters.count_drops(reason, dropped.into());
        !is_flooded
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    /// Takes each datagram's arrival and wait in milliseconds, and the kernel's count of drops.
    /// Returns how many waits are measured, and the drops by overflow and by rate limit.
    fn observe(datagrams: impl IntoIterator<Item = [u32; 3]>) -> [u64; 3] {
        let mut backlog = Backlog::default();
        let mut counters = Counters::default();
        let mut measured = 0;
        for [arrived, waited, drops] in datagrams {
            let datagram = Datagram {
                from: SocketAddr::from(([192, 0, 2, 1], 4_000)),
                bytes: &[],
                arrived: Duration::from_millis(arrived.into()),
                waited: Duration::from_millis(waited.into()),
                drops: (drops > 0).then_some(drops),
            };
            measured += u64::from(backlog.observe(&datagram, &mut counters));
        }
        let dropped = |reason: Dropped| counters.dropped.get(&reason).copied().unwrap_or(0);
        [measured, dropped(Dropped::Overflow), dropped(Dropped::RateLimit)]
    }

    #[test]
    fn audio_that_overflows_its_queue_counts_against_the_relay() {
        assert_eq!(
            observe([[0, 6_000, 0], [20, 5_980, 0], [1_020, 1, 49], [1_040, 1, 49]]),
            [4, 49, 0]
        );
    }

    #[test]
    fn a_flood_does_not_count_against_the_relay_even_if_its_packets_wait() {
        assert_eq!(observe((0..1_000).map(|n| [n / 100, 100, 0])), [16, 0, 0]);
        assert_eq!(observe([[0, 50, 0], [50, 50, 5_000], [1_100, 1, 5_000]]), [2, 0, 5_000]);
    }

    #[test]
    fn drops_while_the_relay_keeps_up_do_not_count_against_it() {
        assert_eq!(observe([[0, 1, 0], [100, 1, 2], [200, 1, 4]]), [3, 0, 4]);
    }
}
