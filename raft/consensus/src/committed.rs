//! A short history of the commit index, which determines how much a node must have applied to count
//! as alive, and which proposals have expired. Pure.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Samples of the commit index, oldest first.
#[derive(Debug, Default)]
pub(crate) struct CommitMarks(VecDeque<(Instant, u64)>);

impl CommitMarks {
    /// Records the commit index at `now`. Of the samples older than `within`, only the newest is
    /// kept.
    pub(crate) fn record(&mut self, now: Instant, committed: u64, within: Duration) {
        if self.0.back().is_none_or(|(_, last)| *last < committed) {
            self.0.push_back((now, committed));
        }
        while self.0.get(1).is_some_and(|(at, _)| *at + within <= now) {
            self.0.pop_front();
        }
    }

    /// Returns the commit index as of `within` before `now`, or `None` if it is unknown.
    pub(crate) fn due(&self, now: Instant, within: Duration) -> Option<u64> {
        let old = self.0.iter().take_while(|(at, _)| *at + within <= now);
        old.last().map(|(_, committed)| *committed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    #[test]
    fn the_commit_index_of_a_second_ago_is_due_and_older_samples_are_dropped() {
        let second = Duration::from_secs(1);
        let base = clock::now();
        let at = |ms| base + Duration::from_millis(ms);
        let mut marks = CommitMarks::default();
        assert_eq!(marks.due(at(5_000), second), None);
        for (ms, committed) in [(0, 7), (20, 7), (40, 9), (500, 12)] {
            marks.record(at(ms), committed, second);
        }
        let due: Vec<_> =
            [999, 1_000, 1_039, 1_040, 1_499, 9_000].map(|ms| marks.due(at(ms), second)).into();
        assert_eq!(due, [None, Some(7), Some(7), Some(9), Some(9), Some(12)]);
        marks.record(at(9_000), 12, second);
        assert_eq!(marks.0.len(), 1);
    }
}
