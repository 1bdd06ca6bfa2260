//! Translates dates to the cluster clock, by which the time index is ordered. An index by date
//! would stop narrowing searches once wrong clocks had dated one CDR in the future.

use std::ops::Range;

use holdline_model::{CdrCutoff, Millis, UtcOffset};
use serde::{Deserialize, Serialize};

/// The UTC offsets of the indexed CDRs, in ascending order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Dates(Vec<OffsetSpan>);

/// The end times on the cluster clock of the CDRs whose offsets are between two bounds. All bounds
/// are inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct OffsetSpan {
    lowest: UtcOffset,
    highest: UtcOffset,
    first: Millis,
    last: Millis,
}

impl Dates {
    /// Records a CDR that ended at `at` on the cluster clock.
    pub(super) fn add(&mut self, offset: UtcOffset, at: Millis) {
        let new = OffsetSpan { lowest: offset, highest: offset, first: at, last: at };
        let place = self.0.partition_point(|span| span.highest < offset);
        match self.0.get_mut(place).filter(|span| span.lowest <= offset) {
            Some(span) => span.merge(new),
            None => self.0.insert(place, new),
        }
        if self.0.len() > MAX_SPANS {
            // Merging the two closest offsets widens searches the least.
            let pairs = self.0.iter().zip(self.0.iter().skip(1));
            let gaps = pairs.map(|(low, high)| high.lowest.0.abs_diff(low.highest.0));
            let place = gaps.enumerate().min_by_key(|(_, gap)| *gap).map_or(0, |(place, _)| place);
            let removed = self.0.remove(place);
            self.0.get_mut(place).into_iter().for_each(|span| span.merge(removed));
        }
    }

    /// Returns a period on the cluster clock that includes the end of every indexed call that is
    /// dated `from..before`, or `None` if there is no such call.
    pub(super) fn on_cluster_clock(
        &self,
        from: Option<Millis>,
        before: Option<Millis>,
    ) -> Option<Range<Millis>> {
        let periods = self.0.iter().map(|span| {
            let all = span.first..span.last.plus_ms(1);
            let start = from.map_or(all.start, |from| span.highest.to_cluster(from).max(all.start));
            start..before.map_or(all.end, |before| span.lowest.to_cluster(before).min(all.end))
        });
        let periods = periods.filter(|period| !period.is_empty());
        periods.reduce(|one, other| one.start.min(other.start)..one.end.max(other.end))
    }

    /// Returns a time on the cluster clock such that `cutoff` includes every indexed call that
    /// ended before it.
    pub(super) fn included_before(&self, cutoff: CdrCutoff) -> Millis {
        let (before, clock) = match cutoff {
            CdrCutoff::Expired(before) => return before,
            CdrCutoff::Date { before, clock } => (before, clock),
        };
        let bounds = self.0.iter().filter_map(|span| {
            // Calls that are dated in the future count with the current offset.
            let is_future = (before..span.lowest.to_utc(span.first)).contains(&clock.utc());
            let offset = if is_future { clock.offset } else { span.highest };
            Some(offset.to_cluster(before).max(span.first)).filter(|bound| *bound <= span.last)
        });
        bounds.min().unwrap_or(Millis(u64::MAX))
    }
}

impl OffsetSpan {
    fn merge(&mut self, other: Self) {
        self.lowest = self.lowest.min(other.lowest);
        self.highest = self.highest.max(other.highest);
        self.first = self.first.min(other.first);
        self.last = self.last.max(other.last);
    }
}

const MAX_SPANS: usize = 16;
