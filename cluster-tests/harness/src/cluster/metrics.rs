//! A parser for the Prometheus text format.
//!
//! A series that a node has not recorded yet reads as 0. A lookup of a metric that does not exist
//! therefore panics: otherwise, an assertion that it is 0 would always pass.

/// One scrape.
#[derive(Clone, Debug, Default)]
pub struct Metrics(Vec<Sample>);

#[derive(Clone, Debug)]
struct Sample {
    name: String,
    labels: String,
    value: f64,
}

impl Metrics {
    /// Parses a scrape, ignoring lines that are not samples.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        Self(lines.filter_map(sample).collect())
    }

    /// Sums the samples of `name` that have all of `labels`, each written as `key="value"`. Returns
    /// 0 if none match.
    #[must_use]
    pub fn sum(&self, name: &str, labels: &[&str]) -> f64 {
        self.assert_exists(name);
        let fits = |sample: &&Sample| {
            sample.name == name && labels.iter().all(|label| sample.labels.contains(label))
        };
        self.0.iter().filter(fits).map(|sample| sample.value).sum()
    }

    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        self.assert_exists(name);
        self.0.iter().any(|sample| sample.name == name)
    }

    /// Returns the upper bound and cumulative count of each histogram bucket.
    pub fn buckets(&self, name: &str) -> impl Iterator<Item = (f64, f64)> {
        let name = format!("{name}_bucket");
        self.assert_exists(&name);
        self.0.iter().filter(move |sample| sample.name == name).filter_map(|sample| {
            let (_, rest) = sample.labels.split_once("le=\"")?;
            Some((rest.split_once('"')?.0.parse().ok()?, sample.value))
        })
    }

    #[must_use]
    pub fn names(&self) -> Vec<&str> {
        let mut names: Vec<&str> = self.0.iter().map(|sample| sample.name.as_str()).collect();
        names.dedup();
        names
    }

    /// The `process_*` metrics are not declared, but are in every scrape.
    fn assert_exists(&self, name: &str) {
        let mut suffixes =
            holdline_metrics::all().filter_map(|metric| name.strip_prefix(metric.name));
        let is_declared =
            suffixes.any(|suffix| ["", "_bucket", "_count", "_sum"].contains(&suffix));
        let is_scraped = || self.0.iter().any(|sample| sample.name == name);
        assert!(is_declared || is_scraped(), "there is no metric {name}");
    }
}

fn sample(line: &str) -> Option<Sample> {
    let (head, value) = line.rsplit_once(' ')?;
    let (name, labels) = head.split_once('{').unwrap_or((head, ""));
    let labels = labels.trim_end_matches('}').to_owned();
    Some(Sample { name: name.to_owned(), labels, value: value.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_samples_with_matching_labels() {
        let text = "# TYPE a counter\na{x=\"1\",y=\"2\"} 3\na{x=\"1\"} 4\na{x=\"2\"} 5\nb 6\n";
        let metrics = Metrics::parse(text);
        assert_eq!(metrics.sum("a", &["x=\"1\""]), 7.0);
        assert_eq!(metrics.sum("a", &[]), 12.0);
        assert_eq!(metrics.sum("b", &[]), 6.0);
        assert!(!metrics.has("holdline_calls_active"));
        assert_eq!(metrics.sum("holdline_commit_duration_seconds_sum", &[]), 0.0);
    }

    #[test]
    #[should_panic(expected = "there is no metric holdline_calls_active_total")]
    fn a_metric_that_does_not_exist_does_not_read_as_zero() {
        let _sum = Metrics::parse("").sum("holdline_calls_active_total", &[]);
    }
}
