//! The figures as metrics: every call of the cluster, counted when it has ended.

use std::collections::BTreeMap;

use holdline_model::Name;
use holdline_stats::{Dimension, OTHER, Seizure, SeizureOutcome};
use holdline_metrics::{Counter, Histogram};

/// The series of each dimension. Peers choose statuses and destinations, so their number is bounded.
#[derive(Debug, Default)]
pub(super) struct FigureMeters(BTreeMap<Dimension, BTreeMap<Name, NamedSeries>>);

type NamedSeries = BTreeMap<SeriesKey, SeriesMeters>;

/// The status, or its first digit.
type SeriesKey = (u16, SeizureOutcome);

#[derive(Debug)]
struct SeriesMeters {
    attempts: Counter,
    completed: Counter,
    talk: Counter,
    /// Talk time below one second, carried over to the next call because counters are integers.
    talk_remainder_ms: u64,
    pdd: Histogram,
}

impl FigureMeters {
    pub(super) fn count(&mut self, seizure: &Seizure) {
        let Some((status, outcome)) = seizure.status.zip(seizure.outcome()) else { return };
        let status = if STATUSES.contains(&status) { status } else { status / 100 };
        for (by, name) in seizure.subject.counts_in() {
            let known = self.0.entry(by).or_default();
            let has_room = known.len() < MAX_NAMES || known.contains_key(name);
            let name = if has_room { name.clone() } else { OTHER.into() };
            let series = known.entry(name.clone()).or_default().entry((status, outcome));
            let meters = series.or_insert_with(|| SeriesMeters::new(by, &name, (status, outcome)));
            meters.attempts.increment(1);
            meters.completed.increment(seizure.is_completed.into());
            let talk_ms = meters.talk_remainder_ms.saturating_add(seizure.duration_ms.unwrap_or(0));
            meters.talk.increment(talk_ms / 1_000);
            meters.talk_remainder_ms = talk_ms % 1_000;
            if let Some(ms) = seizure.pdd_ms {
                meters.pdd.record(f64::from(ms) / 1_000.0);
            }
        }
    }
}

impl SeriesMeters {
    fn new(by: Dimension, name: &Name, (status, outcome): SeriesKey) -> Self {
        let has_pdd = matches!(by, Dimension::Trunk | Dimension::Pop);
        let (by, outcome, status) = (by.as_str(), outcome.as_str(), format!("{status:x<3}"));
        Self {
            attempts: holdline_metrics::stats_attempts_total(by, name.to_string(), outcome, status),
            completed: holdline_metrics::stats_completed_calls_total(by, name.to_string()),
            talk: holdline_metrics::stats_talk_seconds_total(by, name.to_string()),
            talk_remainder_ms: 0,
            pdd: if has_pdd {
                holdline_metrics::stats_pdd_seconds(by, name.to_string())
            } else {
                Histogram::noop()
            },
        }
    }
}

/// Any other counts as its class: `4xx`.
const STATUSES: [u16; 17] =
    [200, 403, 404, 408, 410, 480, 484, 486, 487, 488, 500, 502, 503, 504, 600, 603, 604];

/// Further names of a dimension stand under [`OTHER`].
const MAX_NAMES: usize = 1_024;
