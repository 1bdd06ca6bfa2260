//! Installs the Prometheus recorder, with the help texts and buckets from `holdline-metrics`.

use std::time::Duration;

use holdline_metrics::{Metric, MetricKind};
use metrics_exporter_prometheus::{BuildError, Matcher, PrometheusBuilder, PrometheusHandle};
use tokio_util::sync::CancellationToken;

/// An error while installing the recorder.
#[derive(Debug, thiserror::Error)]
pub enum MetricsError {
    /// A recorder is already installed, or a histogram has no buckets.
    #[error("cannot install the metrics recorder: {0}")]
    Build(#[from] BuildError),
}

/// Installs the global recorder. Call it once per process.
///
/// # Errors
/// Fails if a recorder is already installed.
pub fn install() -> Result<PrometheusHandle, MetricsError> {
    let handle = builder()?.install_recorder()?;
    describe_all();
    Ok(handle)
}

/// Registers every metric's help text with the current recorder, and initializes the counters that
/// have no labels.
pub(super) fn describe_all() {
    holdline_metrics::all().for_each(describe);
    holdline_metrics::all().filter(|metric| metric.labels.is_empty()).for_each(zero);
}

/// Periodically drains the recorder's histogram buffers, which would otherwise grow without limit.
/// Returns when `stop` is canceled.
pub async fn upkeep(handle: PrometheusHandle, stop: CancellationToken) {
    let mut ticks = tokio::time::interval(UPKEEP);
    // Catching up after a long pause would keep a worker thread busy for seconds.
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = ticks.tick() => handle.run_upkeep(),
            () = stop.cancelled() => return,
        }
    }
}

pub(super) fn builder() -> Result<PrometheusBuilder, BuildError> {
    let mut histograms = holdline_metrics::all().filter_map(|metric| match metric.kind {
        MetricKind::Histogram(buckets) => Some((metric.name, buckets)),
        MetricKind::Counter | MetricKind::Gauge => None,
    });
    histograms.try_fold(PrometheusBuilder::new(), |builder, (name, buckets)| {
        builder.set_buckets_for_metric(Matcher::Full(name.to_owned()), buckets)
    })
}

fn describe(metric: &Metric) {
    match metric.kind {
        MetricKind::Counter => metrics::describe_counter!(metric.name, metric.help),
        MetricKind::Gauge => metrics::describe_gauge!(metric.name, metric.help),
        MetricKind::Histogram(_) => metrics::describe_histogram!(metric.name, metric.help),
    }
}

/// Exports a counter as 0 from startup. Otherwise `rate()` would miss its first increment.
fn zero(metric: &Metric) {
    if matches!(metric.kind, MetricKind::Counter) {
        metrics::counter!(metric.name).increment(0);
    }
}

const UPKEEP: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exposition_has_help_type_and_buckets() {
        let recorder = builder().unwrap().build_recorder();
        let handle = recorder.handle();
        metrics::with_local_recorder(&recorder, || {
            describe_all();
            holdline_metrics::commit_duration_seconds().record(0.0018);
            holdline_metrics::calls_ended_total("BUSY", "callee").increment(3);
        });
        let text = handle.render();
        for line in [
            "# HELP holdline_commit_duration_seconds Time from submitting a command on this node until its result is available.",
            "# TYPE holdline_commit_duration_seconds histogram",
            "holdline_commit_duration_seconds_bucket{le=\"0.0015\"} 0",
            "holdline_commit_duration_seconds_bucket{le=\"0.002\"} 1",
            "holdline_commit_duration_seconds_count 1",
            "# TYPE holdline_calls_ended_total counter",
            "holdline_calls_ended_total{disposition=\"BUSY\",ended_by=\"callee\"} 3",
            "holdline_calls_lost_total 0",
        ] {
            assert!(
                text.lines().any(|rendered| rendered == line),
                "{line:?} is missing from\n{text}"
            );
        }
    }
}
