//! Anomaly detection: finds change points in the statistics of a trunk, a destination, or a
//! destination via one trunk.
//!
//! Each monitored metric is a share of good attempts. Its time series is split at the point where a
//! likelihood-ratio test (G-test) finds the greatest difference between the two parts. The split is
//! an anomaly if it is statistically significant, large enough to matter, and still ongoing.

use std::cmp::Reverse;
use std::fmt;

use holdline_model::{Millis, Name};
use serde::{Deserialize, Serialize};

use crate::Dimension::{Destination, Tenant, Trunk};
use crate::{
    CallStats, Coverage, Ratio, Resolution, RollupStore, StatsQuery, StatsReader, StatsRow,
    Subject, Tally,
};

/// The result of comparing recent calls with their baseline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Comparison {
    /// Start of the period that was examined.
    pub from: Millis,
    /// Whether calls are missing. A node that is catching up evaluates no subjects.
    pub coverage: Coverage,
    /// Number of subjects that had enough calls to be evaluated.
    pub evaluated: usize,
    /// Sorted by the number of affected calls, highest first.
    pub anomalies: Vec<Anomaly>,
}

/// A metric that has degraded and not recovered. `Display` formats it as one sentence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Anomaly {
    pub subject: Subject,
    pub metric: AnomalyMetric,
    /// Start of the first degraded step of the time series.
    pub since: Millis,
    /// The failure status code whose share grew most. `None` for a PDD or MOS anomaly.
    pub status: Option<u16>,
    /// The baseline: statistics before `since`.
    pub before: CallStats,
    /// Statistics from `since` onward.
    pub after: CallStats,
}

/// A metric that is monitored for anomalies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AnomalyMetric {
    /// Answer-seizure ratio.
    Asr,
    /// Network effectiveness ratio.
    Ner,
    /// Post-dial delay, measured as the share of calls that ring within the given number of
    /// milliseconds.
    Pdd(u64),
    /// Audio quality, measured as the share of relayed calls with a MOS of at least 4.0.
    Mos,
}

impl<S: RollupStore> StatsReader<'_, S> {
    /// Finds the anomalies of the last `before_ms`, in the destinations of one tenant or in all
    /// calls.
    ///
    /// `known` is the previous result. A known anomaly keeps its baseline for a day, so that a long
    /// outage does not become the new baseline.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub fn compare(
        &self,
        before_ms: u64,
        tenant: Option<Name>,
        known: &[Anomaly],
    ) -> Result<Comparison, S::Error> {
        let step =
            Resolution::ALL.into_iter().find(|resolution| before_ms <= MAX_STEPS * resolution.ms());
        let mut query = StatsQuery {
            last_ms: before_ms,
            filter: Subject::default().with(Tenant, tenant),
            step: step.or(Some(Resolution::Day)),
            limit: MAX_SUBJECTS,
            ..StatsQuery::default()
        };
        let mut found = Vec::new();
        let mut evaluated = 0;
        let mut defect = None;
        let reported: Vec<_> = known.iter().map(|anomaly| &anomaly.subject).collect();
        // Busier trunks of customers must not keep a carrier from being evaluated.
        let carriers = self.rollups.carriers.0.iter();
        let carriers: Vec<_> =
            carriers.map(|name| Subject::default().with(Trunk, Some(name.clone()))).collect();
        let wanted: Vec<_> = reported.iter().copied().chain(&carriers).collect();
        for by in [vec![Destination], vec![Trunk], vec![Destination, Trunk]] {
            if self.is_behind || (query.filter.has(Tenant) && by.contains(&Trunk)) {
                continue;
            }
            query.by = by;
            let mut set = self.sums(&query, &wanted)?;
            defect = set.defect.max(defect);
            set.rows.retain(|subject, row| {
                let is_mixed = query.by.iter().any(|dimension| subject.is_merged(*dimension));
                let is_known = reported.contains(&subject);
                !is_mixed && (is_known || row.stats.tally.attempts() >= MIN_BEFORE + MIN_AFTER)
            });
            self.add_series(&mut set)?;
            evaluated += set.rows.len();
            found.extend(set.rows.values().filter_map(|row| detect(self.now, row, known)));
        }
        let from = query.period(self.now).start;
        Ok(Comparison {
            from,
            coverage: self.coverage(from, defect),
            evaluated,
            anomalies: root_causes(&found, &reported),
        })
    }
}

fn detect(now: Millis, row: &StatsRow, known: &[Anomaly]) -> Option<Anomaly> {
    let known = known.iter().find(|anomaly| anomaly.subject == row.subject);
    let known = known.filter(|anomaly| {
        now.since(anomaly.since) < Resolution::Day.ms() && anomaly.is_ongoing(row)
    });
    let known = known
        .map(|anomaly| Anomaly::new(row, anomaly.metric, anomaly.since, anomaly.before.clone()));
    // A new anomaly is detected again each time, which refines its start. An older one is kept as
    // it is, because its baseline moves out of the examined period.
    if known.as_ref().is_some_and(|anomaly| now.since(anomaly.since) > SETTLED_MS) {
        return known;
    }
    let metrics = [AnomalyMetric::Asr, AnomalyMetric::Ner, AnomalyMetric::Mos].into_iter();
    let found = metrics.chain(slow_ms(row).map(AnomalyMetric::Pdd)).find_map(|metric| {
        let shares: Vec<_> =
            row.series.iter().map(|(_, stats)| metric.good(&stats.tally)).collect();
        let (before, after) = row.series.split_at(change_point(&shares, metric)?);
        Some(Anomaly::new(row, metric, after.first()?.0, sum(before)))
            .filter(|anomaly| anomaly.is_ongoing(row))
    });
    found.or(known)
}

/// Returns the index at which the series becomes significantly worse, if there is one.
fn change_point(shares: &[Ratio], metric: AnomalyMetric) -> Option<usize> {
    let all = shares.iter().copied().fold(Ratio::default(), Ratio::plus);
    let mut before = Ratio::default();
    let mut best = None;
    let mut most = 0.0;
    for (index, share) in shares.iter().enumerate().filter(|(_, share)| share.whole > 0) {
        let after = Ratio { part: all.part - before.part, whole: all.whole - before.whole };
        if before.whole >= MIN_BEFORE
            && after.whole >= MIN_AFTER
            && metric.matters(before.share(), after.share())
        {
            let g = 2.0 * (likelihood(before) + likelihood(after) - likelihood(all));
            if g > most {
                best = Some(index);
                most = g;
            }
        }
        before = before.plus(*share);
    }
    best.filter(|index| most >= MIN_G * dispersion(&shares[..*index]))
}

/// Returns the binomial log-likelihood at the observed share.
fn likelihood(ratio: Ratio) -> f64 {
    let counts = [ratio.part, ratio.whole - ratio.part].into_iter().filter(|count| *count > 0);
    counts.map(|count| count as f64 * (count as f64 / ratio.whole as f64).ln()).sum()
}

/// Estimates overdispersion: how much more the steps vary than they would if calls were
/// independent. People redial, and dialers send bursts.
///
/// Only adjacent steps are compared, so that an earlier outage does not mask the next one.
fn dispersion(shares: &[Ratio]) -> f64 {
    let shares: Vec<_> = shares.iter().copied().filter(|share| share.whole > 0).collect();
    let g = |two: &[Ratio]| {
        2.0 * (likelihood(two[0]) + likelihood(two[1]) - likelihood(two[0].plus(two[1])))
    };
    (shares.windows(2).map(g).sum::<f64>() / shares.len().max(1) as f64).max(1.0)
}

/// Returns the PDD above which a call counts as slow: twice the median of the subject's earliest
/// calls, and at least two seconds above that median.
fn slow_ms(row: &StatsRow) -> Option<u64> {
    let mut first = Tally::default();
    let usual = row.series.iter().find_map(|(_, point)| {
        first.merge(&point.tally);
        first.pdd_ms(50).filter(|_| first.rang_within(0).whole >= MIN_BEFORE)
    })?;
    Some(usual + usual.max(2_000))
}

fn sum(points: &[(Millis, CallStats)]) -> CallStats {
    let mut all = CallStats::default();
    points.iter().for_each(|(_, point)| all.tally.merge(&point.tally));
    all
}

/// Reduces the anomalies to their root causes, since one failure shows up in several subjects.
///
/// A whole trunk is reported unless one of its destinations accounts for most affected calls. A
/// destination is reported by itself only if no trunk explains it. Subjects that were `reported`
/// last time are preferred, so that alarms do not flap.
fn root_causes(found: &[Anomaly], reported: &[&Subject]) -> Vec<Anomaly> {
    let pairs = || {
        found
            .iter()
            .filter(|anomaly| anomaly.subject.has(Trunk) && anomaly.subject.has(Destination))
    };
    let is_whole_trunk = |trunk: &Anomaly| {
        let mut own = pairs().filter(|pair| pair.subject.only(&[Trunk]) == trunk.subject);
        let fifths = |pair: &Anomaly| if reported.contains(&&pair.subject) { 3 } else { 4 };
        reported.contains(&&trunk.subject)
            || own.all(|pair| pair.affected_calls() * 5 < trunk.affected_calls() * fifths(pair))
    };
    let is_cause = |one: &&Anomaly| match (one.subject.has(Trunk), one.subject.has(Destination)) {
        (true, true) => !found
            .iter()
            .any(|other| other.subject == one.subject.only(&[Trunk]) && is_whole_trunk(other)),
        (true, false) => is_whole_trunk(one),
        (false, _) => pairs().all(|pair| pair.subject.only(&[Destination]) != one.subject),
    };
    let mut root_causes: Vec<_> = found.iter().filter(is_cause).cloned().collect();
    root_causes.sort_by_key(|anomaly| Reverse(anomaly.affected_calls()));
    root_causes
}

impl Anomaly {
    fn new(row: &StatsRow, metric: AnomalyMetric, since: Millis, before: CallStats) -> Self {
        let after = sum(&row.series[row.series.partition_point(|(at, _)| *at < since)..]);
        let growth = |status: u16| {
            let share = |of: &CallStats| of.tally.ratio(|code| code == u64::from(status)).share();
            share(&after) - share(&before)
        };
        let failures =
            after.tally.statuses().map(|(status, _)| status).filter(|status| *status >= 300);
        let status = failures.max_by(|a, b| growth(*a).total_cmp(&growth(*b)));
        let status = status.filter(|_| matches!(metric, AnomalyMetric::Asr | AnomalyMetric::Ner));
        Self { subject: row.subject.clone(), metric, since, status, before, after }
    }

    /// Returns whether the latest attempts are closer to the degraded share than to the baseline.
    /// It samples just enough attempts to distinguish the two.
    fn is_ongoing(&self, row: &StatsRow) -> bool {
        let [good, bad] =
            [&self.before, &self.after].map(|stats| self.metric.of(&stats.tally).share());
        let middle = f64::midpoint(good, bad);
        let enough = 36.0 * middle * (1.0 - middle) / (good - bad).powi(2);
        let mut latest = Ratio::default();
        for (_, point) in row.series.iter().rev().take_while(|(at, _)| *at >= self.since) {
            latest = latest.plus(self.metric.of(&point.tally));
            if latest.whole as f64 >= enough {
                break;
            }
        }
        // Half of the drop that starts an anomaly is enough to keep it, so that it does not flap.
        latest.whole > 0 && latest.share() < middle && self.metric.matters(good, 2.0 * bad - good)
    }

    /// Estimates how many more calls would have been good at the baseline share.
    fn affected_calls(&self) -> u64 {
        let [before, after] = [&self.before, &self.after].map(|stats| self.metric.of(&stats.tally));
        ((before.share() - after.share()) * after.whole as f64) as u64
    }
}

impl fmt::Display for Anomaly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.subject)?;
        let both = [&self.before.tally, &self.after.tally];
        if let AnomalyMetric::Pdd(_) = self.metric {
            let [before, after] = both.map(|stats| stats.pdd_ms(50).unwrap_or(0) as f64 / 1_000.0);
            write!(f, "median PDD rose from {before:.1} s to {after:.1} s")?;
        } else if self.metric == AnomalyMetric::Mos {
            let [before, after] = both.map(|stats| stats.mos().unwrap_or_default());
            write!(f, "mean MOS fell from {before:.1} to {after:.1}")?;
        } else {
            let [before, after] = both.map(|stats| self.metric.of(stats).share() * 100.0);
            write!(f, "{} fell from {before:.0}% to {after:.0}%", self.metric.as_str())?;
        }
        let minutes = self.since.0 / 60_000;
        write!(f, " since {:02}:{:02} UTC", minutes / 60 % 24, minutes % 60)?;
        self.status.map_or(Ok(()), |status| write!(f, ", with more {status} responses"))
    }
}

impl AnomalyMetric {
    /// Returns the abbreviation, such as `ASR`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Asr => "ASR",
            Self::Ner => "NER",
            Self::Pdd(_) => "PDD",
            Self::Mos => "MOS",
        }
    }

    fn of(self, tally: &Tally) -> Ratio {
        match self {
            Self::Asr => tally.asr(),
            Self::Ner => tally.ner(),
            Self::Pdd(ms) => tally.rang_within(ms),
            Self::Mos => tally.good_audio(),
        }
    }

    /// Returns the share of good attempts. Pending attempts count as good: failures arrive sooner
    /// than answers, so omitting them would bias the latest step.
    fn good(self, tally: &Tally) -> Ratio {
        // Most pending attempts never get a MOS, because they fail or are not relayed.
        let pending = if self == Self::Mos { 0 } else { tally.pending };
        self.of(tally).plus(Ratio { part: pending, whole: pending })
    }

    /// Returns whether a drop is large enough to report. With many calls, even a tiny change is
    /// statistically significant.
    fn matters(self, before: f64, after: f64) -> bool {
        let least = match self {
            Self::Asr => (before / 3.0).max(0.05),
            Self::Ner => 0.15,
            Self::Pdd(_) => 0.5,
            Self::Mos => 0.25,
        };
        before - after >= least
    }
}

/// Threshold of the G statistic. Chance exceeds it in about one of 40 million tests. It must be
/// this strict because a thousand subjects are tested at a hundred split points all day.
const MIN_G: f64 = 30.0;

/// Minimum number of attempts before and after a change point.
const MIN_BEFORE: u64 = 20;
const MIN_AFTER: u64 = 10;

/// Only this many of the busiest subjects of each kind are evaluated.
const MAX_SUBJECTS: usize = 500;

/// A period with more steps is examined at the next coarser resolution.
const MAX_STEPS: u64 = 360;

const SETTLED_MS: u64 = 30 * 60_000;
