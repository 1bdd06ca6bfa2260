//! The loss and latency model of a link.

use crate::rng::SimRng;

/// A one-way link between two hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    /// Whether the link drops everything.
    pub cut: bool,
    /// The loss rate per thousand. A lost stream segment is retransmitted later.
    pub loss: u64,
    /// The duplication rate per thousand datagrams.
    pub duplicate: u64,
    /// The reordering rate per thousand datagrams.
    pub reorder: u64,
    /// The minimum latency.
    pub delay_us: u64,
    /// The maximum additional latency.
    pub jitter_us: u64,
    /// Whether the link drops large packets. A stream stalls at its first large segment.
    pub black_hole: bool,
    /// The additional latency of large stream segments, and thereby of all that follow them.
    pub late_us: u64,
}

impl Default for Link {
    /// Returns a LAN link.
    fn default() -> Self {
        Self {
            cut: false,
            loss: 0,
            duplicate: 0,
            reorder: 0,
            delay_us: 200,
            jitter_us: 800,
            black_hole: false,
            late_us: 0,
        }
    }
}

impl Link {
    /// Returns whether the link drops a packet with this much payload.
    pub(super) const fn drops(&self, bytes: usize) -> bool {
        self.cut || (self.black_hole && bytes > SMALL_BYTES)
    }

    /// Samples a datagram's latency in microseconds; `None` if it is lost.
    pub(super) fn datagram(&self, rng: &mut SimRng) -> Option<u64> {
        if self.cut || rng.chance(self.loss) {
            return None;
        }
        let late = if rng.chance(self.reorder) { rng.between(1_000, REORDER_US) } else { 0 };
        Some(self.delay_us + rng.between(0, self.jitter_us) + late)
    }

    /// Samples a stream segment's latency in microseconds.
    pub(super) fn segment(&self, bytes: usize, rng: &mut SimRng) -> u64 {
        let late = if bytes > SMALL_BYTES { self.late_us } else { 0 };
        let again = if rng.chance(self.loss) { RESEND_US } else { 0 };
        self.delay_us + rng.between(0, self.jitter_us) + again + late
    }
}

/// The largest payload that does not count as large.
const SMALL_BYTES: usize = 600;

/// The maximum additional delay of a reordered datagram.
const REORDER_US: u64 = 60_000;

/// The TCP retransmission timeout, which is also the retry interval on a cut link.
pub(super) const RESEND_US: u64 = 200_000;
