//! The figures as metrics: every call of the cluster, counted when it has ended.

use std::collections::BTreeMap;

use holdline_model::Name;
use holdline_stats::{Dimension, OTHER, Seizure, SeizureOutcome};
use metrics::{Counter, Histogram, counter, histogram};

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
            meters.talk.increment(seizure.duration_ms.unwrap_or(0));
            if let Some(ms) = seizure.pdd_ms {
                meters.pdd.record(f64::from(ms) / 1_000.0);
            }
        }
    }
}

impl SeriesMeters {
    fn new(by: Dimension, name: &Name, (status, outcome): SeriesKey) -> Self {
        let whose = vec![("by", by.as_str().to_owned()), ("name", name.to_string())];
        let status = format!("{status:x<3}");
        let how =
            [whose.clone(), vec![("outcome", outcome.as_str().to_owned()), ("status", status)]]
                .concat();
        let has_pdd = matches!(by, Dimension::Trunk | Dimension::Pop);
        Self {
            attempts: counter!("holdline_figures_attempts_total", &how),
            completed: counter!("holdline_figures_completed_total", &whose),
            talk: counter!("holdline_figures_talk_milliseconds_total", &whose),
            pdd: if has_pdd {
                histogram!("holdline_figures_pdd_seconds", &whose)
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
