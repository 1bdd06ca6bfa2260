//! The standard `process_*` metrics of the Prometheus client libraries, CPU throttling, and the CPU
//! time of the serial tasks.

use std::fs;

use holdline_metrics::{APPLY_CPU, DISPATCHER_CPU, Metric, MetricKind};

use crate::cgroup;

/// A metric of the process, and the function that reads its value.
type ProcessMetric = (Metric, fn() -> Option<f64>);

pub(crate) const METRICS: [ProcessMetric; 5] = [
    (metric("process_resident_memory_bytes", MetricKind::Gauge, "Resident memory size."), || {
        resident(&fs::read_to_string("/proc/self/status").ok()?)
    }),
    (
        metric("process_cpu_seconds_total", MetricKind::Counter, "User and system CPU time."),
        cpu_seconds,
    ),
    (metric("process_open_fds", MetricKind::Gauge, "Open file descriptors."), || {
        fs::read_dir("/proc/self/fd").ok()?.count().try_into().ok().map(float)
    }),
    (metric("process_max_fds", MetricKind::Gauge, "Limit on open file descriptors."), || {
        rustix::process::getrlimit(rustix::process::Resource::Nofile).current.map(float)
    }),
    (
        metric(
            "holdline_process_throttled_seconds_total",
            MetricKind::Counter,
            "Total length of the scheduler periods in which the node's cgroup, or a visible \
             ancestor, reached its CPU limit. Its rate is the share of time at the limit.",
        ),
        || Some(cgroup::throttled().as_secs_f64()),
    ),
];

pub(crate) const TASK_CPU: Metric = Metric {
    name: "holdline_task_cpu_seconds_total",
    kind: MetricKind::Counter,
    labels: &["task"],
    help: "CPU time of a serial task, estimated from a sample. `task` is `apply` or `dispatcher`. \
           Neither can use more than one core, so a rate near 1 means that the node is at its ceiling.",
};

const fn metric(name: &'static str, kind: MetricKind, help: &'static str) -> Metric {
    Metric { name, kind, labels: &[], help }
}

/// Returns the metrics of the process in the Prometheus text format, omitting any that cannot be read.
///
/// They bypass the recorder because its counters are integers and CPU time is fractional.
#[must_use]
pub fn render() -> String {
    let samples = METRICS.iter().filter_map(|(metric, read)| {
        Some(format!("{}{} {}\n\n", header(metric), metric.name, read()?))
    });
    let tasks = [("apply", &APPLY_CPU), ("dispatcher", &DISPATCHER_CPU)].map(|(task, cpu)| {
        format!("{}{{task=\"{task}\"}} {}\n", TASK_CPU.name, cpu.total().as_secs_f64())
    });
    samples.chain([header(&TASK_CPU)]).chain(tasks).collect()
}

fn header(Metric { name, kind, help, .. }: &Metric) -> String {
    format!("# HELP {name} {help}\n# TYPE {name} {}\n", kind.as_str())
}

/// Returns the user and system CPU time of the process.
#[must_use]
pub fn cpu_seconds() -> Option<f64> {
    cpu(&fs::read_to_string("/proc/self/stat").ok()?)
}

/// Parses `VmRSS` from `/proc/PID/status` and returns it in bytes.
fn resident(status: &str) -> Option<f64> {
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(float(kib.checked_mul(1024)?))
}

/// Parses the user and system CPU time (fields 14 and 15) from `/proc/PID/stat` and returns the sum
/// in seconds. Field 2 is the executable's name in parentheses, and may itself contain spaces and
/// parentheses.
fn cpu(stat: &str) -> Option<f64> {
    let after_name = stat.rsplit_once(')')?.1;
    let mut fields = after_name.split_ascii_whitespace().skip(11);
    let ticks: u64 = fields.next()?.parse().ok()?;
    let ticks = ticks.checked_add(fields.next()?.parse().ok()?)?;
    Some(float(ticks) / float(rustix::param::clock_ticks_per_second()))
}

/// Converts a count to a metric value. The result is exact up to 2^53.
#[expect(clippy::cast_precision_loss, reason = "metrics are floating-point numbers")]
const fn float(number: u64) -> f64 {
    number as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_memory_and_cpu_time() {
        assert_eq!(resident("Name:\tx\nVmRSS:\t   2048 kB\n"), Some(2_097_152.0));
        assert_eq!(resident("Name:\tx\n"), None);
        let stat = "7 (a ) b) S 1 2 3 4 5 6 7 8 9 10 150 50 0 0 20";
        let ticks = float(rustix::param::clock_ticks_per_second());
        assert_eq!(cpu(stat), Some(200.0 / ticks));
    }

    #[test]
    fn renders_every_metric_for_this_process() {
        let status = fs::read_to_string("/proc/self/status").unwrap();
        assert!(resident(&status).unwrap() > 1e6);
        let stat = fs::read_to_string("/proc/self/stat").unwrap();
        assert!(cpu(&stat).is_some());
        let text = render();
        for (metric, _) in METRICS {
            assert!(text.contains(&format!("\n{} ", metric.name)), "{} in {text}", metric.name);
        }
        assert!(text.contains("\nholdline_task_cpu_seconds_total{task=\"dispatcher\"} 0\n"));
        assert!(text.contains("# TYPE process_cpu_seconds_total counter\n"));
    }
}
