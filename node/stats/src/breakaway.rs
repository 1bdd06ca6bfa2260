//! Breakaways: change points in the figures of a trunk, a destination, or a destination by a trunk.
//!
//! Each figure is a share of good attempts. Its series is split where a likelihood-ratio test (G-test) finds the two
//! parts most different. That counts if chance does not explain it, it is large enough to matter, and it lasts.

use std::cmp::Reverse;
use std::fmt;

use holdline_model::{Millis, Name};
use serde::{Deserialize, Serialize};

use crate::Dimension::{Destination, Tenant, Trunk};
use crate::{
    Coverage, FigureRow, Figures, OTHER, Ratio, Reading, Resolution, RollupStore, StatsQuery,
    Subject, Tally,
};

/// What has broken away.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Comparison {
    /// From when on calls were looked at.
    pub from: Millis,
    /// Whether calls are missing. While a node catches up it judges nothing.
    pub coverage: Coverage,
    /// Subjects with calls enough.
    pub judged: usize,
    /// That which has harmed most calls first.
    pub breakaways: Vec<Breakaway>,
}

/// A figure that has become worse, and still is. Shown, it is one sentence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Breakaway {
    /// Whose.
    pub subject: Subject,
    /// Which.
    pub figure: BrokenFigure,
    /// The first bad minute, or hour.
    pub since: Millis,
    /// The failure that has grown most.
    pub status: Option<u16>,
    /// Until then.
    pub before: Figures,
    /// From then on.
    pub after: Figures,
}

/// A figure that is watched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BrokenFigure {
    /// Answer-seizure ratio.
    Asr,
    /// Network effectiveness ratio.
    Ner,
    /// Post-dial delay: the share of calls that ring within so many milliseconds.
    Pdd(u64),
}

impl<S: RollupStore> Reading<'_, S> {
    /// What has broken away in the last `before_ms`, of a tenant's destinations or of all. `known`: what was found
    /// the last time; it keeps its baseline for a day, so that an outage does not become normal by lasting.
    ///
    /// # Errors
    /// The store's.
    pub fn compare(
        &self,
        before_ms: u64,
        tenant: Option<Name>,
        known: &[Breakaway],
    ) -> Result<Comparison, S::Error> {
        let step = Resolution::ALL.into_iter().find(|it| before_ms <= MAX_STEPS * it.ms());
        let mut query = StatsQuery {
            last_ms: before_ms,
            filter: Subject::default().with(Tenant, tenant),
            step: step.or(Some(Resolution::Day)),
            limit: MAX_SUBJECTS,
            ..StatsQuery::default()
        };
        let (mut found, mut judged, mut flaw) = (Vec::new(), 0, None);
        let named: Vec<_> = known.iter().map(|it| &it.subject).collect();
        for by in [vec![Destination], vec![Trunk], vec![Destination, Trunk]] {
            if self.is_behind || (query.filter.has(Tenant) && by.contains(&Trunk)) {
                continue;
            }
            query.by = by;
            let mut set = self.sums(&query, &named)?;
            flaw = set.flaw.max(flaw);
            set.rows.retain(|subject, row| {
                let is_mixed = query
                    .by
                    .iter()
                    .any(|it| subject.value(*it).is_some_and(|it| it.as_str() == OTHER));
                let is_known = named.contains(&subject);
                !is_mixed && (is_known || row.figures.tally.attempts() >= MIN_BEFORE + MIN_AFTER)
            });
            self.add_series(&mut set)?;
            judged += set.rows.len();
            found.extend(set.rows.values().filter_map(|row| judge(self.now, row, known)));
        }
        let from = query.period(self.now).start;
        Ok(Comparison {
            from,
            coverage: self.coverage(from, flaw),
            judged,
            breakaways: causes(&found, &named),
        })
    }
}

fn judge(now: Millis, row: &FigureRow, known: &[Breakaway]) -> Option<Breakaway> {
    let known = known.iter().find(|it| it.subject == row.subject);
    let known = known.filter(|it| now.since(it.since) < Resolution::Day.ms() && it.lasts(row));
    let known = known.map(|it| Breakaway::new(row, it.figure, it.since, it.before.clone()));
    // At first its begin is still being found out; later its baseline leaves the period.
    if known.as_ref().is_some_and(|it| now.since(it.since) > SETTLED_MS) {
        return known;
    }
    let figures = [BrokenFigure::Asr, BrokenFigure::Ner].into_iter();
    let found = figures.chain(slow_ms(row).map(BrokenFigure::Pdd)).find_map(|figure| {
        let shares: Vec<_> = row.series.iter().map(|(_, it)| figure.good(&it.tally)).collect();
        let (before, after) = row.series.split_at(change_point(&shares, figure)?);
        Some(Breakaway::new(row, figure, after.first()?.0, sum(before))).filter(|it| it.lasts(row))
    });
    found.or(known)
}

/// The first index of the worse part.
fn change_point(shares: &[Ratio], figure: BrokenFigure) -> Option<usize> {
    let all = shares.iter().copied().fold(Ratio::default(), Ratio::plus);
    let (mut before, mut best, mut most) = (Ratio::default(), None, 0.0);
    for (index, share) in shares.iter().enumerate().filter(|(_, it)| it.whole > 0) {
        let after = Ratio { part: all.part - before.part, whole: all.whole - before.whole };
        if before.whole >= MIN_BEFORE
            && after.whole >= MIN_AFTER
            && figure.matters(before.share(), after.share())
        {
            let g = 2.0 * (likelihood(before) + likelihood(after) - likelihood(all));
            if g > most {
                (best, most) = (Some(index), g);
            }
        }
        before = before.plus(*share);
    }
    best.filter(|index| most >= MIN_G * dispersion(&shares[..*index]))
}

/// The binomial log-likelihood at the observed share.
fn likelihood(ratio: Ratio) -> f64 {
    let counts = [ratio.part, ratio.whole - ratio.part].into_iter().filter(|count| *count > 0);
    counts.map(|count| count as f64 * (count as f64 / ratio.whole as f64).ln()).sum()
}

/// How much more neighbouring steps differ than independent calls would: people redial, diallers come in bursts.
/// From neighbours, so that an earlier outage does not hide the next.
fn dispersion(shares: &[Ratio]) -> f64 {
    let shares: Vec<_> = shares.iter().copied().filter(|it| it.whole > 0).collect();
    let g = |two: &[Ratio]| {
        2.0 * (likelihood(two[0]) + likelihood(two[1]) - likelihood(two[0].plus(two[1])))
    };
    (shares.windows(2).map(g).sum::<f64>() / shares.len().max(1) as f64).max(1.0)
}

/// What is slow for a subject: twice the median of its first calls, and two seconds more at least.
fn slow_ms(row: &FigureRow) -> Option<u64> {
    let mut first = Tally::default();
    let usual = row.series.iter().find_map(|(_, point)| {
        first.merge(&point.tally);
        first.pdd_ms(50).filter(|_| first.rang_within(0).whole >= MIN_BEFORE)
    })?;
    Some(usual + usual.max(2_000))
}

fn sum(points: &[(Millis, Figures)]) -> Figures {
    let mut all = Figures::default();
    points.iter().for_each(|(_, point)| all.tally.merge(&point.tally));
    all
}

/// One fault shows in several subjects. A trunk is named unless one of its destinations makes up most of the harm;
/// a destination alone, if no trunk is to blame. What was `named` before is preferred, so that alarms do not flap.
fn causes(found: &[Breakaway], named: &[&Subject]) -> Vec<Breakaway> {
    let pairs = || found.iter().filter(|it| it.subject.has(Trunk) && it.subject.has(Destination));
    let is_whole_trunk = |trunk: &Breakaway| {
        let mut own = pairs().filter(|it| it.subject.only(&[Trunk]) == trunk.subject);
        let fifths = |pair: &Breakaway| if named.contains(&&pair.subject) { 3 } else { 4 };
        named.contains(&&trunk.subject)
            || own.all(|pair| pair.harmed() * 5 < trunk.harmed() * fifths(pair))
    };
    let is_cause = |one: &&Breakaway| match (one.subject.has(Trunk), one.subject.has(Destination)) {
        (true, true) => {
            !found.iter().any(|it| it.subject == one.subject.only(&[Trunk]) && is_whole_trunk(it))
        }
        (true, false) => is_whole_trunk(one),
        (false, _) => pairs().all(|it| it.subject.only(&[Destination]) != one.subject),
    };
    let mut causes: Vec<_> = found.iter().filter(is_cause).cloned().collect();
    causes.sort_by_key(|it| Reverse(it.harmed()));
    causes
}

impl Breakaway {
    fn new(row: &FigureRow, figure: BrokenFigure, since: Millis, before: Figures) -> Self {
        let after = sum(&row.series[row.series.partition_point(|(at, _)| *at < since)..]);
        let growth = |status: u16| {
            let share = |of: &Figures| of.tally.ratio(|it| it == u64::from(status)).share();
            share(&after) - share(&before)
        };
        let failures = after.tally.statuses().map(|(status, _)| status).filter(|it| *it >= 300);
        let status = failures.max_by(|a, b| growth(*a).total_cmp(&growth(*b)));
        let status = status.filter(|_| !matches!(figure, BrokenFigure::Pdd(_)));
        Self { subject: row.subject.clone(), figure, since, status, before, after }
    }

    /// Whether the latest attempts are nearer to the bad share than to the good one: as many as tell the two apart.
    fn lasts(&self, row: &FigureRow) -> bool {
        let [good, bad] = [&self.before, &self.after].map(|it| self.figure.of(&it.tally).share());
        let middle = f64::midpoint(good, bad);
        let enough = 36.0 * middle * (1.0 - middle) / (good - bad).powi(2);
        let mut latest = Ratio::default();
        for (_, point) in row.series.iter().rev().take_while(|(at, _)| *at >= self.since) {
            latest = latest.plus(self.figure.of(&point.tally));
            if latest.whole as f64 >= enough {
                break;
            }
        }
        // What is known already ends a little later than it would begin, so that it does not flap.
        latest.whole > 0 && latest.share() < middle && self.figure.matters(good, 2.0 * bad - good)
    }

    /// Calls that would have gone well before.
    fn harmed(&self) -> u64 {
        let [before, after] = [&self.before, &self.after].map(|it| self.figure.of(&it.tally));
        ((before.share() - after.share()) * after.whole as f64) as u64
    }
}

impl fmt::Display for Breakaway {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} ", self.subject, self.figure.as_str())?;
        let both = [&self.before.tally, &self.after.tally];
        if let BrokenFigure::Pdd(_) = self.figure {
            let [before, after] = both.map(|it| it.pdd_ms(50).unwrap_or(0) as f64 / 1_000.0);
            write!(f, "{before:.1} → {after:.1} s")?;
        } else {
            let [before, after] = both.map(|it| self.figure.of(it).share() * 100.0);
            write!(f, "{before:.0} → {after:.0} %")?;
        }
        if let Some(status) = self.status {
            write!(f, ", {status}")?;
        }
        let minutes = self.since.0 / 60_000;
        write!(f, " since {:02}:{:02} UTC", minutes / 60 % 24, minutes % 60)
    }
}

impl BrokenFigure {
    /// Its abbreviation.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Asr => "ASR",
            Self::Ner => "NER",
            Self::Pdd(_) => "PDD",
        }
    }

    fn of(self, tally: &Tally) -> Ratio {
        match self {
            Self::Asr => tally.asr(),
            Self::Ner => tally.ner(),
            Self::Pdd(ms) => tally.rang_within(ms),
        }
    }

    /// Failures come sooner than answers, so what still rings counts as good.
    fn good(self, tally: &Tally) -> Ratio {
        self.of(tally).plus(Ratio { part: tally.pending, whole: tally.pending })
    }

    /// With many calls every small change is significant.
    fn matters(self, before: f64, after: f64) -> bool {
        let least = match self {
            Self::Asr => (before / 3.0).max(0.05),
            Self::Ner => 0.15,
            Self::Pdd(_) => 0.5,
        };
        before - after >= least
    }
}

/// Chance gives so much in one of some 40 million tests; a thousand subjects are tested at a hundred splits all day.
const MIN_G: f64 = 30.0;

/// Attempts on either side of a change point, at least.
const MIN_BEFORE: u64 = 20;
const MIN_AFTER: u64 = 10;

/// The busiest subjects of each kind are judged.
const MAX_SUBJECTS: usize = 500;

/// A longer period is looked at by the next resolution.
const MAX_STEPS: u64 = 360;

const SETTLED_MS: u64 = 30 * 60_000;
