//! Tests of how individual calls are counted.

use super::*;

fn statuses(row: &StatsRow) -> String {
    format!("{} {:?}", row.subject, row.stats.tally.statuses().collect::<Vec<_>>())
}

#[test]
fn each_ratio_counts_its_own_status_codes() {
    let statuses = [200, 200, 302, 403, 404, 408, 480, 486, 487, 500, 502, 503, 504, 603];
    let calls = statuses.map(|status| call(0, "+331", &[("a", status)]));
    let timed_out = Cdr { hangup_by: HangupBy::Timer, duration_ms: 0, ..calls[0].clone() };
    let node = Node::at(HOUR, &log(calls.into_iter().chain([timed_out, call(0, "+331", &[])])));
    let tally = node.report(&by(&[])).total.stats.tally;
    let ratios = [tally.asr(), tally.ner(), tally.seer(), tally.isa()]
        .map(|ratio| (ratio.part, ratio.whole));
    assert_eq!(ratios, [(3, 16), (8, 16), (6, 15), (4, 16)]);
    assert_eq!((tally.completed, tally.acd_ms(), tally.pdd_ms(99)), (2, Some(40_000), Some(100)));
}

#[test]
fn a_failover_counts_against_the_failed_trunk_but_a_challenge_does_not() {
    let tried = [("a", 503), ("b", 0), ("c", 407), ("c", 200)];
    let report = Node::at(HOUR, &log([call(0, "+331", &tried)])).report(&by(&[Dimension::Trunk]));
    let rows: Vec<_> = report.rows.iter().chain([&report.total]).collect();
    let actual: Vec<_> = rows.iter().map(|row| statuses(row)).collect();
    assert_eq!(actual, ["a [(503, 1)]", "b [(408, 1)]", "c [(200, 1)]", "all calls [(200, 1)]"]);
    let times = rows.iter().map(|row| (row.stats.tally.pdd_ms(50), row.stats.tally.duration_ms));
    assert!(times.eq([(None, 0), (None, 0), (Some(1_088), MINUTE), (Some(3_200), MINUTE)]));
}

#[test]
fn a_followed_redirection_is_one_call() {
    let first = Cdr { hangup_by: HangupBy::Switch, ..call(0, "+331", &[("a", 302)]) };
    let second = call(1_000, "+491", &[("b", 200)]);
    let report = Node::at(HOUR, &log([first, second])).report(&by(&[Dimension::Trunk]));
    let actual: Vec<_> = report.rows.iter().chain([&report.total]).map(statuses).collect();
    assert_eq!(actual, ["a [(302, 1)]", "b [(200, 1)]", "all calls [(200, 1)]"]);
}

#[test]
fn reports_incomplete_coverage_and_rejects_an_expired_resolution() {
    let mut node = Node::at(48 * HOUR, &log([call(0, "+331", &[("a", 200)])]));
    let fine = StatsQuery { step: Some(Resolution::Minute), ..by(&[]) };
    assert_eq!(node.reader().report(&fine), Ok(Err(StatsQueryError::TooFine)));
    let behind =
        StatsReader { is_behind: true, ..node.reader() }.report(&by(&[])).unwrap().unwrap();
    assert_eq!(behind.coverage, Coverage::CatchingUp(Some(START.plus_ms(61_000))));
    let until = START.plus_ms(HOUR);
    node.rollups.skip_purged(CdrId { index: 9, position: 0 }, until);
    assert_eq!(node.report(&by(&[])).coverage, Coverage::PurgedUntil(until));
    assert_eq!(
        node.report(&StatsQuery { from: Some(until), ..by(&[]) }).coverage,
        Coverage::Complete
    );
    for (from, to, attempts) in [(0, u64::MAX, 1), (0, 1, 0), (u64::MAX - 1, u64::MAX, 0)] {
        let query = StatsQuery { from: Some(Millis(from)), to: Some(Millis(to)), ..by(&[]) };
        assert_eq!(node.report(&query).total.stats.tally.attempts(), attempts);
    }
}

#[test]
fn ringing_at_an_earlier_trunk_does_not_excuse_a_timeout() {
    let seizures = Seizure::from_cdr(&call(0, "+331", &[("a", 487), ("b", 408)]));
    assert_eq!(seizures.last().unwrap().outcome(), Some(SeizureOutcome::Failed));
}
