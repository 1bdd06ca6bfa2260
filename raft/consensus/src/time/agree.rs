//! Which time it is, by what the nodes say. PURE.

use serde::{Deserialize, Serialize};

/// How well a node knows the cluster's time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum TimeCertainty {
    /// It has just started, and knows what its machine shows.
    Nothing,
    /// It knew it, and may have stood still since.
    Doubtful,
    /// It follows it.
    Certain,
}

/// What a node says of the time, as milliseconds ahead of this node's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimeReport {
    pub(crate) knows: TimeCertainty,
    /// The cluster's time, as that node knows it.
    pub(crate) now: i64,
    /// What its machine shows.
    pub(crate) machine: i64,
    /// See [`crate::Timekeeper::set`].
    pub(crate) leapt_ms: u64,
}

/// What was agreed on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AgreedTime {
    /// By how much this node's clock is to be set forward.
    pub(crate) by_ms: i64,
    pub(crate) leapt_ms: u64,
}

/// What is known of those who were asked.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimePoll {
    /// How many vote.
    pub(crate) voters: usize,
    /// The latest time that is known to have been, like those of [`TimeReport`]; `None` if none is known.
    pub(crate) last: Option<i64>,
    /// Those who have not answered by now are not waited for.
    pub(crate) is_late: bool,
}

/// The time by what voters say, this node among them if it votes.
///
/// Whoever follows the cluster's time knows it. If nobody does, a majority decides: by the latest that anybody knew,
/// since who stood still is behind; or, after a start of all, by the middle one of the machines' clocks, those left
/// out that are behind what has been already.
pub(crate) fn agree(told: &[TimeReport], asked: TimePoll) -> Option<AgreedTime> {
    let of = |knows| told.iter().filter(move |it| it.knows == knows);
    let mut certain: Vec<_> = of(TimeCertainty::Certain).collect();
    certain.sort_unstable_by_key(|it| it.now);
    if let Some(it) = certain.get(certain.len() / 2) {
        return Some(AgreedTime { by_ms: it.now, leapt_ms: it.leapt_ms });
    }
    if told.len() * 2 <= asked.voters {
        return None;
    }
    if let Some(it) = of(TimeCertainty::Doubtful).max_by_key(|it| it.now) {
        return Some(AgreedTime { by_ms: it.now, leapt_ms: it.leapt_ms });
    }
    let mut machines: Vec<i64> = told.iter().map(|it| it.machine).collect();
    machines.sort_unstable();
    let spread = machines.last()?.saturating_sub(*machines.first()?);
    if spread > OFF_MS && told.len() < asked.voters && !asked.is_late {
        return None;
    }
    let last = asked.last.unwrap_or(i64::MIN);
    let behind = machines.partition_point(|at| *at < last.saturating_sub(OFF_MS));
    let possible = machines.get(behind..).filter(|left| !left.is_empty()).unwrap_or(&machines);
    let by_ms = *possible.get((possible.len() - 1) / 2)?;
    let leapt = asked.last.map_or(0, |last| by_ms.saturating_sub(last));
    let leapt_ms = u64::try_from(leapt).unwrap_or(0);
    Some(AgreedTime { by_ms, leapt_ms: if leapt_ms > LEAP_MS { leapt_ms } else { 0 } })
}

/// The middle one of the machines' clocks: where the cluster's time is slowly led.
pub(crate) fn middle(mut machines: Vec<i64>) -> i64 {
    machines.sort_unstable();
    machines.get(machines.len().saturating_sub(1) / 2).copied().unwrap_or(0)
}

/// A clock that is farther off than this is wrong: kept by NTP it would not be.
pub(crate) const OFF_MS: i64 = 1_000;

/// Time that passes between what is kept last and the next start, without a word about it.
const LEAP_MS: u64 = 600_000;

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;
    const ALL: TimePoll = TimePoll { voters: 3, last: Some(-60_000), is_late: false };

    fn told(knows: TimeCertainty, ahead: i64) -> TimeReport {
        TimeReport { knows, now: ahead, machine: ahead, leapt_ms: 0 }
    }

    fn by(told: &[TimeReport], asked: TimePoll) -> Option<i64> {
        agree(told, asked).map(|agreed| agreed.by_ms)
    }

    #[test]
    fn who_follows_the_cluster_s_time_knows_it_whatever_the_machines_show() {
        let off = told(TimeCertainty::Nothing, 0);
        let right = told(TimeCertainty::Certain, -HOUR);
        assert_eq!(by(&[off, right], ALL), Some(-HOUR));
        assert_eq!(
            by(&[right], TimePoll { voters: 5, ..ALL }),
            Some(-HOUR),
            "one that knows is enough"
        );
        // One that stood still and has not noticed is behind.
        assert_eq!(by(&[told(TimeCertainty::Certain, -2 * HOUR), right, off], ALL), Some(-HOUR));
    }

    #[test]
    fn without_a_majority_nobody_knows() {
        assert_eq!(by(&[told(TimeCertainty::Nothing, 0)], ALL), None);
        assert_eq!(by(&[told(TimeCertainty::Doubtful, 0)], ALL), None);
        assert_eq!(by(&[], TimePoll { voters: 0, ..ALL }), None);
    }

    #[test]
    fn of_those_who_may_have_stood_still_the_latest_is_right() {
        let all = [0, 3_000, -7].map(|at| told(TimeCertainty::Doubtful, at));
        assert_eq!(by(&all, ALL), Some(3_000));
        assert_eq!(by(&[all[0], told(TimeCertainty::Nothing, HOUR)], ALL), Some(0));
    }

    #[test]
    fn one_wrong_clock_decides_nothing_when_all_have_started() {
        for (wrong, right) in [(HOUR, 0), (-HOUR, 0), (90 * 24 * HOUR, 5)] {
            let [wrong, right] = [wrong, right].map(|at| told(TimeCertainty::Nothing, at));
            assert_eq!(by(&[wrong, right, right], ALL), Some(right.now));
            assert_eq!(by(&[wrong, right], ALL), None, "the third is waited for");
            assert_eq!(by(&[wrong, right], TimePoll { is_late: true, ..ALL }), Some(right.now));
        }
    }

    #[test]
    fn a_leap_since_the_last_entry_is_told() {
        let alone =
            |ahead| agree(&[told(TimeCertainty::Nothing, ahead)], TimePoll { voters: 1, ..ALL });
        assert_eq!(alone(0), Some(AgreedTime { by_ms: 0, leapt_ms: 0 }));
        let leapt_ms = 3_660_000;
        assert_eq!(alone(HOUR), Some(AgreedTime { by_ms: HOUR, leapt_ms }));
        let behind = Some(AgreedTime { by_ms: -HOUR, leapt_ms: 0 });
        assert_eq!(alone(-HOUR), behind, "there is no other clock to go by");
    }
}
