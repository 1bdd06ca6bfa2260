//! Tests of how rejected calls are counted.

use super::*;

/// A customer places 14 calls that are answered, one without a route, and 39 over its limit.
fn node(after_ms: u64) -> Node {
    let answered = (0..14).map(|n| call(n, "+331", &[("a", 200)]));
    let mut node = Node::at(after_ms, &log(answered.chain([call(0, "+331", &[])])));
    node.reject(0, "limited", 503, false, 39);
    node.reject(0, "no_route", 404, true, 1);
    node
}

#[test]
fn asr_is_what_the_caller_experienced_and_a_call_with_a_cdr_counts_once() {
    let node = node(HOUR);
    for dimension in Dimension::ALL {
        let report =
            node.report(&StatsQuery { step: Some(Resolution::Minute), ..by(&[dimension]) });
        let of_row = if dimension == Dimension::Trunk { (14, 14, 0) } else { (14, 54, 40) };
        for (row, expected) in [(&report.rows[0], of_row), (&report.total, (14, 54, 40))] {
            for tally in [&row.stats.tally, &row.series[0].1.tally] {
                let found = (tally.asr().part, tally.asr().whole, tally.rejected);
                assert_eq!(found, expected, "{dimension:?}");
            }
        }
        let reasons = report
            .rejections
            .iter()
            .map(|rejection| (rejection.reason.as_str(), rejection.status, rejection.count));
        assert_eq!(reasons.collect::<Vec<_>>(), [("limited", 503, 39), ("no_route", 404, 1)]);
    }
    let filter = Subject::default().with(Dimension::Tenant, Some("globex".into()));
    let other = node.report(&StatsQuery { filter, ..by(&[]) });
    assert_eq!((other.total.stats.tally.attempts(), other.rejections.len()), (0, 0));
}

#[test]
fn a_trunk_is_reported_while_its_calls_are_being_rejected() {
    let shares = |node: &Node| {
        node.reader().rejected_shares().unwrap().iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    let expected = "40 of 54 calls of tenant acme from office were rejected in the last 5 minutes, \
                    39 of them with 503 (limited)";
    assert_eq!(shares(&node(MINUTE + 59_000)), [expected]);
    assert_eq!(shares(&node(2 * MINUTE)), [""; 0]);
    let mut recovered = node(HOUR);
    recovered.reject(HOUR, "no_quorum", 503, false, 500);
    assert_eq!(shares(&recovered), [""; 0]);
}
