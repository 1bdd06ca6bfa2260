//! Medians, percentiles and differences between metric scrapes.

use std::time::Duration;

use holdline_cluster_tests::cluster::Metrics;
use holdline_cluster_tests::reconcile::percentile;

/// Converts a duration to milliseconds.
pub(crate) fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

/// Returns a nearest-rank percentile in milliseconds, or `None` if `times` is empty.
pub(crate) fn percentile_ms(times: &[Duration], percent: usize) -> Option<f64> {
    let mut sorted = times.to_vec();
    sorted.sort_unstable();
    percentile(&sorted, percent).map(ms)
}

/// Returns the median of at least one value.
pub(crate) fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    f64::midpoint(sorted[(sorted.len() - 1) / 2], sorted[sorted.len() / 2])
}

/// Returns the sum of a metric over all nodes and labels.
pub(crate) fn total(nodes: &[Metrics], name: &str) -> f64 {
    nodes.iter().map(|node| node.sum(name, &[])).sum()
}

/// The observations that a histogram received between two scrapes, summed over all nodes.
#[derive(Debug)]
pub(crate) struct Histogram {
    /// Upper bounds in seconds, ascending, with their cumulative counts.
    buckets: Vec<(f64, f64)>,
}

impl Histogram {
    pub(crate) fn between(name: &str, before: &[Metrics], after: &[Metrics]) -> Self {
        let mut buckets: Vec<(f64, f64)> = Vec::new();
        for (sign, scrapes) in [(-1.0, before), (1.0, after)] {
            for (bound, count) in scrapes.iter().flat_map(|scrape| scrape.buckets(name)) {
                match buckets.iter_mut().find(|(other, _)| *other == bound) {
                    Some((_, sum)) => *sum += sign * count,
                    None => buckets.push((bound, sign * count)),
                }
            }
        }
        buckets.sort_by(|(a, _), (b, _)| a.total_cmp(b));
        Self { buckets }
    }

    pub(crate) fn count(&self) -> f64 {
        self.buckets.last().map_or(0.0, |(_, count)| *count)
    }

    /// Returns a quantile in milliseconds, interpolated linearly within its bucket, or `None` if
    /// there were no observations.
    pub(crate) fn quantile_ms(&self, quantile: f64) -> Option<f64> {
        let rank = quantile * self.count();
        let mut lower = 0.0;
        let mut below = 0.0;
        for &(upper, cumulative) in &self.buckets {
            if cumulative >= rank && cumulative > below {
                // The last bucket has no upper bound.
                let width = if upper.is_finite() { upper - lower } else { 0.0 };
                return Some((lower + width * (rank - below) / (cumulative - below)) * 1e3);
            }
            lower = upper;
            below = cumulative;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_cover_only_the_observations_between_two_scrapes() {
        let scrape = |fast: u32, slow: u32| {
            let all = fast + slow;
            [Metrics::parse(&format!(
                "x_bucket{{le=\"0.001\"}} {fast}\nx_bucket{{le=\"0.003\"}} {all}\n\
                 x_bucket{{le=\"+Inf\"}} {all}\n"
            ))]
        };
        let before = scrape(10, 5);
        let after = scrape(10, 105);
        let histogram = Histogram::between("x", &before, &after);
        assert_eq!(histogram.count(), 100.0);
        for (quantile, expected) in [(0.5, 2.0), (0.99, 2.98)] {
            assert!((histogram.quantile_ms(quantile).unwrap() - expected).abs() < 1e-9);
        }
        assert_eq!(Histogram::between("x", &after, &after).quantile_ms(0.5), None);
    }

    #[test]
    fn the_median_of_an_even_count_is_the_midpoint() {
        assert_eq!(median(&[3.0, 1.0, 2.0]), 2.0);
        assert_eq!(median(&[4.0, 1.0, 2.0, 3.0]), 2.5);
    }
}
