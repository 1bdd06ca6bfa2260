//! Derives the cluster time from the voters' reports. Pure.

use serde::{Deserialize, Serialize};

/// How sure a node is of the cluster time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum TimeCertainty {
    /// The node has just started and has only its system clock.
    Unknown,
    /// The node was synchronised, but may have been paused since.
    Suspect,
    /// The node is synchronised.
    Certain,
}

/// A node's clocks, as offsets from this node's clock in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimeReport {
    pub(crate) certainty: TimeCertainty,
    /// The cluster time according to that node.
    pub(crate) now: i64,
    /// That node's system clock.
    pub(crate) machine: i64,
    /// See [`crate::Timekeeper::set`].
    pub(crate) stepped_ms: u64,
}

/// The correction to apply to this node's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AgreedTime {
    /// How far to set the clock forward, in milliseconds.
    pub(crate) by_ms: i64,
    pub(crate) stepped_ms: u64,
}

/// The context of one round of time requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimePoll {
    pub(crate) voters: usize,
    /// The latest time known to have passed, as an offset like those in [`TimeReport`].
    pub(crate) last: Option<i64>,
    /// Stop waiting for voters that have not responded.
    pub(crate) is_late: bool,
}

/// Derives the cluster time from the voters' reports, including this node's if it is a voter.
///
/// Synchronised voters are trusted. If there are none, a majority must report. The latest time of
/// any formerly synchronised voter then wins, because a paused node is behind. After a restart of
/// all nodes, the median system clock wins, ignoring clocks that are earlier than the last
/// persisted time.
pub(crate) fn agree(reported: &[TimeReport], poll: TimePoll) -> Option<AgreedTime> {
    let of = |certainty| reported.iter().filter(move |it| it.certainty == certainty);
    let mut certain: Vec<_> = of(TimeCertainty::Certain).collect();
    certain.sort_unstable_by_key(|it| it.now);
    if let Some(it) = certain.get(certain.len() / 2) {
        return Some(AgreedTime { by_ms: it.now, stepped_ms: it.stepped_ms });
    }
    if reported.len() * 2 <= poll.voters {
        return None;
    }
    if let Some(it) = of(TimeCertainty::Suspect).max_by_key(|it| it.now) {
        return Some(AgreedTime { by_ms: it.now, stepped_ms: it.stepped_ms });
    }
    let mut machines: Vec<i64> = reported.iter().map(|it| it.machine).collect();
    machines.sort_unstable();
    let spread = machines.last()?.saturating_sub(*machines.first()?);
    if spread > OFF_MS && reported.len() < poll.voters && !poll.is_late {
        return None;
    }
    let last = poll.last.unwrap_or(i64::MIN);
    let behind = machines.partition_point(|at| *at < last.saturating_sub(OFF_MS));
    let possible = machines.get(behind..).filter(|left| !left.is_empty()).unwrap_or(&machines);
    let by_ms = *possible.get((possible.len() - 1) / 2)?;
    let stepped = poll.last.map_or(0, |last| by_ms.saturating_sub(last));
    let stepped_ms = u64::try_from(stepped).unwrap_or(0);
    Some(AgreedTime { by_ms, stepped_ms: if stepped_ms > STEP_MS { stepped_ms } else { 0 } })
}

/// Returns the median of the system clocks, towards which the leader slews the cluster time.
pub(crate) fn median(mut machines: Vec<i64>) -> i64 {
    machines.sort_unstable();
    machines.get(machines.len().saturating_sub(1) / 2).copied().unwrap_or(0)
}

/// A clock with a larger offset than this is considered wrong. NTP keeps clocks much closer.
pub(crate) const OFF_MS: i64 = 1_000;

/// A gap of up to this length between the last persisted time and a restart is not reported as a
/// step.
const STEP_MS: u64 = 600_000;

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;
    const ALL: TimePoll = TimePoll { voters: 3, last: Some(-60_000), is_late: false };

    fn reported(certainty: TimeCertainty, ahead: i64) -> TimeReport {
        TimeReport { certainty, now: ahead, machine: ahead, stepped_ms: 0 }
    }

    fn by(reported: &[TimeReport], poll: TimePoll) -> Option<i64> {
        agree(reported, poll).map(|agreed| agreed.by_ms)
    }

    #[test]
    fn a_synchronised_voter_overrides_the_system_clocks() {
        let off = reported(TimeCertainty::Unknown, 0);
        let right = reported(TimeCertainty::Certain, -HOUR);
        assert_eq!(by(&[off, right], ALL), Some(-HOUR));
        assert_eq!(
            by(&[right], TimePoll { voters: 5, ..ALL }),
            Some(-HOUR),
            "one synchronised voter is enough"
        );
        // A voter that was paused and has not noticed yet is behind.
        assert_eq!(
            by(&[reported(TimeCertainty::Certain, -2 * HOUR), right, off], ALL),
            Some(-HOUR)
        );
    }

    #[test]
    fn there_is_no_agreement_without_a_majority() {
        assert_eq!(by(&[reported(TimeCertainty::Unknown, 0)], ALL), None);
        assert_eq!(by(&[reported(TimeCertainty::Suspect, 0)], ALL), None);
        assert_eq!(by(&[], TimePoll { voters: 0, ..ALL }), None);
    }

    #[test]
    fn among_possibly_paused_voters_the_latest_time_wins() {
        let all = [0, 3_000, -7].map(|at| reported(TimeCertainty::Suspect, at));
        assert_eq!(by(&all, ALL), Some(3_000));
        assert_eq!(by(&[all[0], reported(TimeCertainty::Unknown, HOUR)], ALL), Some(0));
    }

    #[test]
    fn one_wrong_clock_is_outvoted_after_a_full_restart() {
        for (wrong, right) in [(HOUR, 0), (-HOUR, 0), (90 * 24 * HOUR, 5)] {
            let [wrong, right] = [wrong, right].map(|at| reported(TimeCertainty::Unknown, at));
            assert_eq!(by(&[wrong, right, right], ALL), Some(right.now));
            assert_eq!(by(&[wrong, right], ALL), None, "waits for the third voter");
            assert_eq!(by(&[wrong, right], TimePoll { is_late: true, ..ALL }), Some(right.now));
        }
    }

    #[test]
    fn a_step_since_the_last_entry_is_reported() {
        let alone = |ahead| {
            agree(&[reported(TimeCertainty::Unknown, ahead)], TimePoll { voters: 1, ..ALL })
        };
        assert_eq!(alone(0), Some(AgreedTime { by_ms: 0, stepped_ms: 0 }));
        let stepped_ms = 3_660_000;
        assert_eq!(alone(HOUR), Some(AgreedTime { by_ms: HOUR, stepped_ms }));
        let behind = Some(AgreedTime { by_ms: -HOUR, stepped_ms: 0 });
        assert_eq!(alone(-HOUR), behind, "there is no other clock to use");
    }
}
