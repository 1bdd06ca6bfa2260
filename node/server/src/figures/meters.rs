//! The figures as metrics: every call of the cluster, counted when it has ended.

use std::collections::BTreeMap;

use holdline_model::Name;
use holdline_stats::{Dimension, OTHER, Seizure, SeizureOutcome};
use metrics::{Counter, Histogram, counter, histogram};

/// The series of each dimension. Peers choose statuses and destinations, so their number is bounded.
#[derive(Debug, Default)]
pub(super) struct FigureMeters(BTreeMap<Dimension, BTreeMap<SeriesKey, SeriesMeters>>);

type SeriesKey = (Option<u16>, SeizureOutcome, Name);

#[derive(Debug)]
struct SeriesMeters {
    attempts: Counter,
    completed: Counter,
    talk: Counter,
    pdd: Histogram,
}

impl FigureMeters {
    pub(super) fn count(&mut self, seizure: &Seizure) {
        let Some(outcome) = seizure.outcome() else { return };
        for (by, name) in seizure.subject.counts_in() {
            let known = self.0.entry(by).or_default();
            let mut key = (seizure.status, outcome, name.clone());
            if known.len() >= MAX_SERIES && !known.contains_key(&key) {
                key.0 = None;
            }
            if known.len() >= 2 * MAX_SERIES && !known.contains_key(&key) {
                key.2 = OTHER.into();
            }
            let meters = known.entry(key).or_insert_with_key(|key| SeriesMeters::new(by, key));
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
    fn new(by: Dimension, (status, outcome, name): &SeriesKey) -> Self {
        let whose = vec![("by", by.as_str().to_owned()), ("name", name.to_string())];
        let status = status.map_or_else(|| OTHER.to_owned(), |it| it.to_string());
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

/// Further series of a dimension lose their status, and from twice as many on their name.
const MAX_SERIES: usize = 1_024;
