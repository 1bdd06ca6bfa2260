//! Exports the call statistics as metrics. Every call in the cluster is counted when it ends.

use std::collections::BTreeMap;

use holdline_metrics::{Counter, Histogram};
use holdline_model::rejected::{RejectedCounts, RejectedGroup};
use holdline_model::{Millis, Name};
use holdline_stats::{Carriers, Dimension, OTHER, Seizure, SeizureOutcome};

use super::CUSTOMERS;

/// The metric series of each dimension. Peers control status codes and destinations, so the number
/// of series is limited.
#[derive(Debug, Default)]
pub(super) struct StatsMeters {
    series: BTreeMap<Dimension, BTreeMap<Name, NamedSeries>>,
    /// The rejected calls of the recent minutes as they were last read. `None` until the first read.
    rejected: Option<BTreeMap<Millis, RejectedCounts>>,
    pub(super) carriers: Carriers,
}

type NamedSeries = BTreeMap<SeriesKey, SeriesMeters>;

/// The status code (or only its first digit), and the outcome.
type SeriesKey = (u16, SeizureOutcome);

#[derive(Debug)]
struct SeriesMeters {
    attempts: Counter,
    talk: Counter,
    /// Talk time below one second, carried over to the next call because counters are integers.
    talk_remainder_ms: u64,
    pdd: Histogram,
}

impl StatsMeters {
    pub(super) fn count(&mut self, seizure: &Seizure) {
        self.add(seizure, 1);
    }

    /// Counts the calls that the cluster has rejected since the last read. Those from before this
    /// process started are left out, because they would look like a burst.
    pub(super) fn count_rejected(&mut self, minutes: BTreeMap<Millis, RejectedCounts>) {
        if let Some(before) = self.rejected.take() {
            for (minute, counts) in &minutes {
                for (group, count) in &counts.0 {
                    let known =
                        before.get(minute).and_then(|earlier| earlier.0.get(group)).unwrap_or(&0);
                    if count > known {
                        self.add_rejected(group, count - known);
                    }
                }
            }
        }
        self.rejected = Some(minutes);
    }

    pub(super) fn is_rejecting(&self) -> bool {
        self.rejected.iter().flat_map(BTreeMap::values).any(|counts| !counts.0.is_empty())
    }

    fn add_rejected(&mut self, group: &RejectedGroup, count: u64) {
        let trunk = self.label(Dimension::TrunkIn, &group.trunk).to_string();
        holdline_metrics::stats_rejected_calls_total(trunk, group.reason.to_string())
            .increment(count);
        if !group.has_cdr {
            self.add(&Seizure::of_rejected(group), count);
        }
    }

    /// Returns the value of a label. All trunks of customers share one.
    fn label(&self, by: Dimension, name: &Name) -> Name {
        if self.carriers.is_customer(by, name) { CUSTOMERS.into() } else { name.clone() }
    }

    /// Counts `count` attempts like this one. More than one only if they have no duration or delay.
    fn add(&mut self, seizure: &Seizure, count: u64) {
        let Some((status, outcome)) = seizure.status.zip(seizure.outcome()) else { return };
        let status = if STATUSES.contains(&status) { status } else { status / 100 };
        for (by, name) in seizure.subject.counts_in() {
            if by == Dimension::Tenant {
                continue;
            }
            let name = self.label(by, name);
            let known = self.series.entry(by).or_default();
            let has_capacity = known.len() < MAX_NAMES || known.contains_key(&name);
            let name = if has_capacity { name } else { OTHER.into() };
            let series = known.entry(name.clone()).or_default().entry((status, outcome));
            let meters = series.or_insert_with(|| SeriesMeters::new(by, &name, status, outcome));
            meters.attempts.increment(count);
            meters.add_talk(seizure.duration_ms.unwrap_or(0));
            if let Some(ms) = seizure.pdd_ms {
                meters.pdd.record(f64::from(ms) / 1_000.0);
            }
        }
    }
}

impl SeriesMeters {
    fn new(by: Dimension, name: &Name, status: u16, outcome: SeizureOutcome) -> Self {
        let has_pdd = matches!(by, Dimension::Trunk | Dimension::Pop);
        let by = by.as_str();
        let outcome = outcome.as_str();
        let status = format!("{status:x<3}");
        Self {
            attempts: holdline_metrics::stats_attempts_total(by, name.to_string(), outcome, status),
            talk: holdline_metrics::stats_talk_seconds_total(by, name.to_string()),
            talk_remainder_ms: 0,
            pdd: if has_pdd {
                holdline_metrics::stats_pdd_seconds(by, name.to_string())
            } else {
                Histogram::noop()
            },
        }
    }

    fn add_talk(&mut self, ms: u64) {
        let ms = self.talk_remainder_ms.saturating_add(ms);
        self.talk.increment(ms / 1_000);
        self.talk_remainder_ms = ms % 1_000;
    }
}

/// Status codes that have their own series. Any other is counted under its class, such as `4xx`.
const STATUSES: [u16; 17] =
    [200, 403, 404, 408, 410, 480, 484, 486, 487, 488, 500, 502, 503, 504, 600, 603, 604];

/// Maximum number of values per dimension. Further values are counted under [`OTHER`].
const MAX_NAMES: usize = 1_024;

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    #[test]
    fn fractions_of_a_second_add_up_in_the_talk_time() {
        let seconds = Arc::new(AtomicU64::new(0));
        let outcome = SeizureOutcome::Answered;
        let mut meters = SeriesMeters::new(Dimension::Trunk, &"carrier-a".into(), 200, outcome);
        meters.talk = Counter::from(Arc::clone(&seconds));
        (0..5).for_each(|_| meters.add_talk(1_700));
        assert_eq!(seconds.load(Ordering::Relaxed), 8);
    }
}
