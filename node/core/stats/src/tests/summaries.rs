//! Tests of summaries, against sums over the single CDRs.

use std::collections::BTreeMap;

use holdline_model::{Money, Rating, RouteDecision, TransferKind};

use super::*;
use crate::CdrDimension::{Destination, Tenant, Trunk, User};

const DAY: u64 = 24 * HOUR;

fn rated(cdr: Cdr, currency: &str, price: u64, cost: u64) -> Cdr {
    let [price, cost] = [price, cost].map(|amount| Some(Money(amount.into())));
    let decision = RouteDecision { currency: currency.parse().ok(), ..RouteDecision::default() };
    let rating = Rating { price, cost, billed_seconds: Some(60), ..Rating::default() };
    Cdr { rating, decision: Some(decision), ..cdr }
}

/// Runs a query as the node does, reading the gaps from `log`.
fn summarize(node: &Node, log: &[Cdr], query: SummaryQuery) -> Summary {
    let mut summary = node.reader().summary(query).unwrap().unwrap();
    for gap in summary.gaps.clone() {
        for cdr in log.iter().filter(|cdr| gap.contains(&cdr.ended_at)) {
            summary.add_cdr(cdr).unwrap();
        }
    }
    summary
}

fn since_start(by: &[CdrDimension]) -> SummaryQuery {
    SummaryQuery { from: Some(START), by: by.to_vec(), ..SummaryQuery::default() }
}

#[test]
fn totals_equal_the_sums_of_the_cdrs_for_any_period_and_step() {
    let mut below = rng(7);
    let age = 40 * DAY;
    let calls: Vec<_> = (0..1_500)
        .map(|n| {
            // Most calls are recent, so that minutes, hours and days all have some.
            let after_ms = age - 2 * MINUTE - below([age - HOUR, 2 * DAY, 2 * HOUR][n % 3]);
            let trunk = ["a", "b"][n % 2];
            let number = ["+331", "+491", "+441"][below(3) as usize];
            let cdr = call(after_ms, number, &[(trunk, 200)]);
            rated(cdr, ["EUR", "USD"][below(2) as usize], below(1 << 60), below(1 << 60))
        })
        .collect();
    let log = log(calls);
    let mut node = Node::at(age, &log);
    node.rollups.begin_checkpoint();
    node.rollups.save_some(node.now, usize::MAX).unwrap();
    for round in 0..120 {
        let span = [age, 2 * DAY, 2 * HOUR][round % 3];
        let mut ends = [(); 2].map(|()| START.plus_ms(age - below(span)));
        ends.sort();
        let step = [None, Some(Resolution::Day), Some(Resolution::Hour), Some(Resolution::Minute)];
        let step = step[round % 4];
        let to = (round % 5 > 0).then_some(ends[1]);
        let by = vec![Trunk, Destination];
        let query = SummaryQuery { from: Some(ends[0]), to, by, step, ..SummaryQuery::default() };
        let summary = summarize(&node, &log, query);
        let mut expected = BTreeMap::<_, (u64, Money, Money)>::new();
        for cdr in log
            .iter()
            .filter(|cdr| cdr.ended_at >= ends[0] && to.is_none_or(|to| cdr.ended_at < to))
        {
            let at = step.map(|step| step.floor(cdr.ended_at));
            let names = (cdr.trunk_out.clone(), Some(cdr.callee()[..3].into()));
            let sums = expected.entry((at, names, cdr.currency())).or_default();
            *sums =
                (sums.0 + 1, sums.1 + cdr.rating.price.unwrap(), sums.2 + cdr.rating.cost.unwrap());
        }
        let found = summary.rows().into_iter().map(|SummaryRow { at, group, totals }| {
            let names = (group.value(Trunk).cloned(), group.value(Destination).cloned());
            ((at, names, group.currency), (totals.calls, totals.price, totals.cost))
        });
        assert_eq!(found.collect::<BTreeMap<_, _>>(), expected, "round {round}");
        assert_eq!(summary.coverage, Coverage::Complete);
    }
}

#[test]
fn whole_days_and_a_period_back_from_now_need_no_single_cdr() {
    let node = Node::at(100 * DAY + 1_234, &[]);
    let gaps = |query| node.reader().summary(query).unwrap().unwrap().gaps;
    for last_ms in [90_000, 30 * HOUR, 90 * DAY] {
        assert_eq!(gaps(SummaryQuery { last_ms, ..SummaryQuery::default() }), []);
    }
    // A month in a time zone other than UTC leaves part of a day at each end.
    let [from, to] = [START, START.plus_ms(30 * DAY)].map(Some);
    let edges = gaps(SummaryQuery { from, to, ..SummaryQuery::default() });
    let hours: Vec<_> = edges.iter().map(|gap| gap.end.since(gap.start) / HOUR).collect();
    assert_eq!(hours, [11, 13]);
}

#[test]
fn days_are_those_of_the_billing_time_zone() {
    let offsets = [(Millis(0), 19_800)].into();
    let calendar = holdline_model::Calendar { zone: "Asia/Kolkata".into(), offsets };
    let midnight = calendar.next_midnight(START);
    let ended = |ended_at| Cdr { ended_at, ..call(0, "+331", &[("a", 200)]) };
    let ends = [Millis(midnight.0 - 1), midnight, midnight.plus_ms(DAY - 1), midnight.plus_ms(DAY)];
    let log = log(ends.map(ended));
    // Only recent days have rollups of hours and minutes.
    for age in [3 * DAY, 50 * DAY] {
        let step = Some(Resolution::Day);
        let query = SummaryQuery { step, calendar: calendar.clone(), ..since_start(&[]) };
        let rows = summarize(&Node::at(age, &log), &log, query).rows();
        let days: Vec<_> = rows.iter().map(|row| (row.at.unwrap(), row.totals.calls)).collect();
        assert_eq!(
            days,
            [(Millis(midnight.0 - DAY), 1), (midnight, 2), (midnight.plus_ms(DAY), 1)]
        );
    }
}

#[test]
fn currencies_are_kept_apart_and_rejected_calls_join_their_tenant() {
    let answered = || call(0, "+331", &[("a", 200)]);
    let globex = Cdr { tenant: "globex".into(), ..rated(answered(), "USD", 5, 1) };
    let log = log([rated(answered(), "EUR", 7, 9), call(0, "+331", &[]), globex]);
    let mut node = Node::at(HOUR, &log);
    node.reject(0, "limited", 503, false, 2);
    node.reject(0, "no_route", 404, true, 1);
    let summary = summarize(&node, &log, since_start(&[Tenant]));
    let describe = |SummaryRow { group, totals, .. }: SummaryRow| {
        let Ratio { part, whole } = totals.asr();
        let margin = (totals.price - totals.cost).0;
        format!("{} {part}/{whole} {} {margin}", group.currency.unwrap(), totals.rejected)
    };
    for rows in [summary.rows(), summary.totals()] {
        assert_eq!(
            rows.into_iter().map(describe).collect::<Vec<_>>(),
            ["EUR 1/4 3 -2", "USD 1/1 0 4"]
        );
    }
}

#[test]
fn missing_acks_are_counted_per_user_without_storing_the_user() {
    let mut cdr = Cdr { hangup_by: HangupBy::Timer, ..call(0, "+331", &[("a", 200)]) };
    cdr.details.user = "eve@h".parse().ok();
    cdr.rating.is_ack_missing = true;
    let log = log([cdr.clone(), cdr, call(0, "+331", &[("a", 200)])]);
    let node = Node::at(HOUR, &log);
    let rows = summarize(&node, &log, since_start(&[User])).rows();
    let rows = rows
        .iter()
        .map(|row| (row.group.value(User).map(|user| user.as_str()), row.totals.ack_missing));
    assert_eq!(rows.collect::<Vec<_>>(), [(None, 0), (Some("eve@h"), 2)]);
    assert!(!format!("{:?}", node.rollups).contains("eve@h"));
}

#[test]
fn a_full_rollup_keeps_the_totals_of_tenants_and_destinations_exact() {
    let calls = (0..3_000_u64).map(|n| {
        let cdr = rated(call(0, &format!("+{}1", 210 + n % 50), &[("a", 200)]), "EUR", n, 0);
        Cdr { trunk_in: format!("pbx-{}", n / 50).into(), ..cdr }
    });
    let log = log(calls);
    let node = Node::at(10 * MINUTE, &log);
    for by in [Tenant, Destination] {
        let query = SummaryQuery { step: Some(Resolution::Minute), ..since_start(&[by]) };
        let summary = summarize(&node, &log, query);
        assert_eq!(summary.coverage, Coverage::Complete);
        assert_eq!(summary.totals()[0].totals.price, Money((0..3_000).sum()));
    }
}

#[test]
fn the_totals_of_every_tenant_are_exact_however_many_are_active() {
    let log: Vec<_> = folding::crowd().into_iter().map(|cdr| rated(cdr, "EUR", 7, 0)).collect();
    let node = Node::at(HOUR, &log);
    let summary = summarize(&node, &log, since_start(&[Tenant]));
    assert!(summary.gaps.is_empty() && summary.coverage == Coverage::Complete);
    let rows = summary.rows();
    assert!(rows.len() == 5_000 && rows.iter().all(|row| row.totals.price == Money(7)));
}

#[test]
fn a_side_charge_adds_its_amounts_but_no_call() {
    let kinds = [None, Some(TransferKind::Inbound), Some(TransferKind::Caller)];
    let log = log(kinds.map(|kind| {
        let mut cdr = rated(call(0, "+4930", &[("a", 200)]), "EUR", 7, 2);
        cdr.details.kind = kind;
        cdr
    }));
    let node = Node::at(HOUR, &log);
    let totals = summarize(&node, &log, since_start(&[])).totals().remove(0).totals;
    assert_eq!((totals.calls, totals.answered, totals.side_charges), (1, 1, 2));
    assert_eq!((totals.duration_ms, totals.billed_seconds), (log[0].duration_ms, 180));
    assert_eq!((totals.price, totals.cost), (Money(21), Money(6)));
}
