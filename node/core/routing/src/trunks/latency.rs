//! The response time of a trunk, as an exponentially weighted moving average in integers.

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Latency {
    /// In 1/256 ms, so that small changes are not rounded away. `None` before the first sample.
    mean: Option<u64>,
}

impl Latency {
    /// Adds a sample with a weight of one eighth.
    pub(super) fn measured(&mut self, ms: u64) {
        let ms = ms.min(MAX_MS) * SCALE;
        let mean = self.mean.map_or(ms, |mean| mean - mean / WEIGHT + ms / WEIGHT);
        self.mean = Some(mean);
    }

    /// Returns the average in milliseconds.
    pub(super) fn ms(self) -> Option<u32> {
        self.mean.and_then(|mean| u32::try_from(mean / SCALE).ok())
    }
}

const SCALE: u64 = 256;
const WEIGHT: u64 = 8;

/// Samples are clamped to this value. Anything slower is reported as a timeout.
const MAX_MS: u64 = 64_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_average_follows_samples_slowly() {
        let mut latency = Latency::default();
        assert_eq!(latency.ms(), None);
        latency.measured(80);
        assert_eq!(latency.ms(), Some(80));
        latency.measured(0);
        assert_eq!(latency.ms(), Some(70));
        for _ in 0..60 {
            latency.measured(20);
        }
        assert_eq!(latency.ms(), Some(20));
    }
}
