//! Derives the cluster time from the voters' reports. Pure.

use std::time::Duration;

use holdline_model::{ClockReading, Millis, UtcOffset};

use crate::wire::{ProbeResponse, TimeCertainty};

/// Derives the cluster time from the voters' reports, including this node's if it is a voter. All
/// reports must describe the same moment.
///
/// Synchronised voters are trusted. If there are none, a majority must report. The latest time of
/// any formerly synchronised voter then wins, because a paused node is behind. If there is none
/// either, all nodes have restarted. `is_late` stops the wait for voters that could then settle a
/// disagreement or supply a saved time.
pub(crate) fn agree(
    reported: &[ProbeResponse],
    voters: usize,
    is_late: bool,
) -> Option<ClockReading> {
    let of = |certainty| reported.iter().filter(move |response| response.certainty == certainty);
    let mut certain: Vec<_> = of(TimeCertainty::Certain).map(|response| response.clock).collect();
    certain.sort_unstable();
    if let Some(clock) = certain.get(certain.len() / 2) {
        return Some(*clock);
    }
    if reported.len() * 2 <= voters {
        return None;
    }
    if let Some(clock) = of(TimeCertainty::Suspect).map(|response| response.clock).max() {
        return Some(clock);
    }
    let saved = reported.iter().filter_map(|response| response.saved).max();
    let is_final = is_late || reported.len() >= voters;
    // After a restore, only one voter has a saved time.
    if saved.is_none() && !is_final {
        return None;
    }
    let utc = system_time(reported, voters).or_else(|| {
        // A clock that was wrong before the outage has still measured it. The earliest clock that is not
        // behind the saved time is the least likely to have been stepped since.
        let machines = reported.iter().map(|response| {
            Millis(response.machine.0.saturating_sub_signed(response.saved_skew_ms))
        });
        let possible = machines.clone().filter(|at| saved.is_none_or(|saved| *at >= saved.utc()));
        possible.min().or(machines.max()).filter(|_| is_final)
    })?;
    Some(resume(saved, utc))
}

/// Continues the cluster clock after a restart of all nodes. Only the system clocks know how long
/// that took, and a long outage looks the same as wrong clocks, so only a short one is counted.
fn resume(saved: Option<ClockReading>, utc: Millis) -> ClockReading {
    let now = match saved {
        None => utc,
        Some(saved) if (saved.utc()..=saved.utc() + MAX_OUTAGE).contains(&utc) => {
            saved.offset.to_cluster(utc)
        }
        // The cluster may have kept running until the next save was due.
        Some(saved) => saved.now + CLOCK_SAVE_INTERVAL,
    };
    ClockReading { now, offset: UtcOffset::between(now, utc) }
}

/// Returns the median system clock, if those of a majority of the voters are close to it.
pub(crate) fn system_time(reported: &[ProbeResponse], voters: usize) -> Option<Millis> {
    let mut machines: Vec<_> = reported.iter().map(|response| response.machine).collect();
    machines.sort_unstable();
    let median = *machines.get(machines.len().saturating_sub(1) / 2)?;
    let close = machines.iter().filter(|at| at.0.abs_diff(median.0) <= OFF_MS);
    (close.count() * 2 > voters).then_some(median)
}

/// A clock with a larger offset than this is considered wrong. NTP keeps clocks much closer.
pub(crate) const OFF_MS: u64 = 1_000;

/// How often every node saves the cluster time. It bounds what an outage that cannot be timed adds to
/// the duration of a call.
pub const CLOCK_SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// The longest outage of the whole cluster that the cluster clock counts. It allows for a reboot,
/// and bounds the error that wrong system clocks can cause in a duration.
const MAX_OUTAGE: Duration = Duration::from_secs(300);

#[cfg(test)]
mod tests {
    use TimeCertainty::{Certain, Suspect, Unknown};

    use super::*;

    const HOUR: i64 = 3_600_000;
    const DECADE: i64 = 87_660 * HOUR;
    /// The reading that was saved a minute ago.
    const SAVED: ClockReading =
        ClockReading { now: Millis(1_700_000_000_000), offset: UtcOffset(7 * HOUR) };

    /// Returns the correct time plus `ahead`.
    fn time(ahead: i64) -> ClockReading {
        ClockReading { now: Millis(SAVED.now.0.saturating_add_signed(60_000 + ahead)), ..SAVED }
    }

    fn report(certainty: TimeCertainty, ahead: i64) -> ProbeResponse {
        let clock = time(ahead);
        ProbeResponse {
            certainty,
            clock,
            machine: clock.utc(),
            saved: Some(SAVED),
            saved_skew_ms: 0,
        }
    }

    #[test]
    fn a_synchronised_voter_overrides_the_system_clocks() {
        let off = report(Unknown, HOUR);
        let right = report(Certain, 0);
        assert_eq!(agree(&[off, right], 3, false), Some(time(0)));
        assert_eq!(agree(&[right], 5, false), Some(time(0)), "one synchronised voter is enough");
        // A voter that was paused and has not noticed yet is behind.
        assert_eq!(agree(&[report(Certain, -HOUR), right, off], 3, false), Some(time(0)));
    }

    #[test]
    fn there_is_no_agreement_without_a_majority() {
        assert_eq!(agree(&[report(Unknown, 0)], 3, true), None);
        assert_eq!(agree(&[report(Suspect, 0)], 3, true), None);
        assert_eq!(agree(&[], 0, true), None);
    }

    #[test]
    fn among_possibly_paused_voters_the_latest_time_wins() {
        let all = [0, 3_000, -7].map(|at| report(Suspect, at));
        assert_eq!(agree(&all, 3, false), Some(time(3_000)));
        assert_eq!(agree(&[all[0], report(Unknown, HOUR)], 3, false), Some(time(0)));
    }

    #[test]
    fn one_wrong_clock_is_outvoted_after_a_full_restart() {
        for wrong in [HOUR, -HOUR, DECADE, 30_000] {
            let [wrong, right] = [wrong, 0].map(|at| report(Unknown, at));
            assert_eq!(agree(&[wrong, right, right], 3, false), Some(time(0)));
            assert_eq!(agree(&[wrong, right], 3, false), None, "waits for the third voter");
            assert_eq!(agree(&[wrong, right], 3, true), Some(time(0)));
        }
    }

    #[test]
    fn clocks_that_were_all_wrong_before_a_full_restart_still_measure_the_outage() {
        let wrong = [-55_000, 17_000, 40_000]
            .map(|saved_skew_ms| ProbeResponse { saved_skew_ms, ..report(Unknown, saved_skew_ms) });
        assert_eq!(agree(&wrong, 3, false), Some(time(0)));
        let corrected = wrong.map(|response| ProbeResponse { machine: time(0).utc(), ..response });
        assert_eq!(agree(&corrected, 3, false), Some(time(0)));
    }

    #[test]
    fn after_a_long_outage_or_a_correction_only_the_date_changes() {
        for ahead in [HOUR, -HOUR, DECADE, -DECADE] {
            let fresh = report(Unknown, ahead);
            let stale = ClockReading { now: Millis(5), ..SAVED };
            let all = [fresh, ProbeResponse { saved: Some(stale), ..fresh }];
            let agreed = agree(&all, 3, false).unwrap();
            assert_eq!(agreed.now, SAVED.now + CLOCK_SAVE_INTERVAL);
            assert_eq!(agreed.utc(), time(ahead).utc());
        }
    }

    #[test]
    fn a_new_cluster_starts_at_the_system_time() {
        let new = ProbeResponse { saved: None, ..report(Unknown, 0) };
        let expected = ClockReading { now: new.machine, offset: UtcOffset(0) };
        assert_eq!(agree(&[new], 1, false), Some(expected));
        assert_eq!(agree(&[new, new], 3, false), None, "the third voter may have been restored");
        assert_eq!(agree(&[new, new, report(Unknown, 0)], 3, false), Some(time(0)));
    }

    #[test]
    fn the_system_time_needs_a_majority_of_agreeing_clocks() {
        let of = |ahead: &[i64]| {
            let all: Vec<_> = ahead.iter().map(|ahead| report(Certain, *ahead)).collect();
            system_time(&all, 3)
        };
        assert_eq!(of(&[-HOUR, 0, 5]), Some(time(0).utc()));
        assert_eq!(of(&[HOUR, 0, HOUR]), Some(time(HOUR).utc()));
        assert_eq!([of(&[-HOUR, 0]), of(&[0]), of(&[-HOUR, 0, HOUR])], [None; 3]);
    }
}
