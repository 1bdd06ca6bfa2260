//! The load of every node over the last day, from what the nodes gossip.
//!
//! Each node keeps all series, so that of a node which has failed is still available.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdline_api::{LoadPointView, NodeLoadView, NodeSeriesView, time};
use holdline_cluster::gossip::{ClusterView, NodeLoad};
use holdline_model::{Millis, NodeId, Resolution};
use holdline_protect::Protection;
use holdline_runtime::clock::Clock;
use holdline_telemetry::{cgroup, process};
use parking_lot::Mutex;
use tokio::sync::watch;

/// Measures this node's CPU usage, and samples the load of all nodes.
#[derive(Debug)]
pub struct LoadHistory {
    clock: Clock,
    view: watch::Receiver<ClusterView>,
    own_cpu_percent: Mutex<Option<u8>>,
    minutes: Mutex<LoadMinutes>,
}

#[derive(Debug, Default)]
struct LoadMinutes(BTreeMap<Millis, BTreeMap<NodeId, NodeMinute>>);

#[derive(Debug, Default)]
struct NodeMinute {
    most_calls: u64,
    cpu_sum: u32,
    cpu_samples: u32,
}

impl LoadHistory {
    pub(crate) fn new(clock: Clock, view: watch::Receiver<ClusterView>) -> Self {
        Self { clock, view, own_cpu_percent: Mutex::default(), minutes: Mutex::default() }
    }

    /// Returns the series of the last `last_ms`.
    pub fn since(&self, last_ms: u64) -> NodeLoadView {
        self.minutes.lock().view(Millis(self.clock.utc().0.saturating_sub(last_ms)))
    }

    pub(crate) fn own_cpu_percent(&self) -> Option<u8> {
        *self.own_cpu_percent.lock()
    }

    /// Also tells overload control the CPU limit, which can change at any time. `measures_cpu` is false
    /// where the process is not the node's own, as in a simulation.
    pub(crate) async fn run(self: Arc<Self>, protection: Arc<Protection>, measures_cpu: bool) {
        self.clock.wait_until_set().await;
        let cpu_seconds = || measures_cpu.then(process::cpu_seconds).flatten();
        loop {
            let from_ms = self.clock.elapsed_ms();
            let before = cpu_seconds();
            let cores = if measures_cpu { cgroup::cores() } else { 1.0 };
            protection.set_cores(cores);
            tokio::time::sleep(SAMPLE_EVERY).await;
            let seconds = (self.clock.elapsed_ms() - from_ms) as f64 / 1_000.0;
            *self.own_cpu_percent.lock() = before.zip(cpu_seconds()).map(|(before, after)| {
                ((after - before) / seconds / cores * 100.0).round().clamp(0.0, 100.0) as u8
            });
            let now = self.clock.utc();
            for (node, member) in &self.view.borrow().live {
                self.minutes.lock().add(now, *node, &member.status.load);
            }
        }
    }
}

impl LoadMinutes {
    fn add(&mut self, now: Millis, node: NodeId, load: &NodeLoad) {
        let minute = Resolution::Minute.floor(now);
        // Later minutes are left from before the clock was stepped back.
        while self.0.last_key_value().is_some_and(|(last, _)| *last > minute) {
            self.0.pop_last();
        }
        let point = self.0.entry(minute).or_default().entry(node).or_default();
        point.most_calls = point.most_calls.max(load.calls);
        point.cpu_sum += u32::from(load.cpu_percent.unwrap_or(0));
        point.cpu_samples += u32::from(load.cpu_percent.is_some());
        if self.0.len() > MAX_MINUTES {
            self.0.pop_first();
        }
    }

    fn view(&self, from: Millis) -> NodeLoadView {
        let mut nodes = BTreeMap::<NodeId, Vec<LoadPointView>>::new();
        for (at, minute) in self.0.range(Resolution::Minute.floor(from)..) {
            for (node, point) in minute {
                let mean = point.cpu_sum.checked_div(point.cpu_samples);
                nodes.entry(*node).or_default().push(LoadPointView {
                    at: time::format(*at),
                    calls: point.most_calls,
                    cpu_percent: mean.and_then(|mean| mean.try_into().ok()),
                });
            }
        }
        let nodes = nodes.into_iter().map(|(node, series)| NodeSeriesView { node: node.0, series });
        NodeLoadView { nodes: nodes.collect() }
    }
}

const SAMPLE_EVERY: Duration = Duration::from_secs(5);

/// The length of the history. The oldest minute is dropped first.
const MAX_MINUTES: usize = 24 * 60;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minute_has_the_most_calls_and_the_mean_cpu_usage_and_is_kept_for_a_day() {
        let load = |calls, cpu_percent| NodeLoad { calls, cpu_percent, ..NodeLoad::default() };
        let mut minutes = LoadMinutes::default();
        for (ms, sample) in
            [(0, load(7, Some(10))), (5_000, load(3, Some(30))), (60_000, load(1, None))]
        {
            minutes.add(Millis(ms), NodeId(2), &sample);
        }
        let view = minutes.view(Millis(0));
        let points = view.nodes[0].series.iter().map(|point| (point.calls, point.cpu_percent));
        assert_eq!(points.collect::<Vec<_>>(), [(7, Some(20)), (1, None)]);
        (2..2_000).for_each(|n| minutes.add(Millis(n * 60_000), NodeId(2), &load(0, None)));
        assert_eq!(minutes.view(Millis(0)).nodes[0].series.len(), MAX_MINUTES);
    }
}
