//! The buckets of histograms.

/// The buckets of a histogram.
#[derive(Clone, Copy, Debug)]
pub enum HistogramBuckets {
    /// Commits, syncs and applies: 0.1 ms to 5 s, fine around the targets (2 ms, 10 ms).
    Commit,
    /// Takeovers: 1 ms to 30 s, fine around the targets (1 s, 2 s).
    Takeover,
    /// Setting up a call: 10 ms to 180 s.
    Setup,
    /// Counts, in powers of two.
    Count,
}

impl HistogramBuckets {
    /// The upper bounds, in seconds where the metric is a time.
    #[must_use]
    pub const fn bounds(self) -> &'static [f64] {
        match self {
            Self::Commit => &[
                0.0001, 0.0002, 0.0005, 0.001, 0.0015, 0.002, 0.003, 0.005, 0.0075, 0.01, 0.0125,
                0.015, 0.02, 0.025, 0.03, 0.035, 0.04, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0,
            ],
            Self::Takeover => &[
                0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.35, 0.5, 0.75, 1.0, 1.5, 2.0,
                5.0, 10.0, 30.0,
            ],
            Self::Setup => &[
                0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 20.0, 30.0, 60.0, 120.0,
                180.0,
            ],
            Self::Count => {
                &[1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0, 512.0, 1024.0, 2048.0, 4096.0]
            }
        }
    }
}
