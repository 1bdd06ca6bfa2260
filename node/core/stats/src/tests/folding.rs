//! Compares rollups with a brute-force count, and tests crash recovery and size limits.

use super::*;

fn traffic(calls: u64, over_ms: u64) -> Vec<Cdr> {
    let mut draw = rng(calls);
    log((0..calls).map(|_| {
        let tried = (["a", "b"][draw(2) as usize], [200, 200, 486, 503][draw(4) as usize]);
        let cdr = call(draw(over_ms), "+331", &[tried]);
        let longer_ms = if tried.1 == 200 { draw(9 * MINUTE) } else { 0 };
        Cdr { ended_at: cdr.ended_at.plus_ms(longer_ms), ..cdr }
    }))
}

#[test]
fn counts_and_peaks_match_a_brute_force_count_including_active_calls() {
    let log = traffic(3_000, 4 * HOUR);
    let node = Node::at(3 * HOUR + 5 * MINUTE + 4_321, &log);
    for step in Resolution::ALL {
        let report = node.report(&StatsQuery { step: Some(step), ..by(&[Dimension::Trunk]) });
        assert_eq!(report.rows.len(), 2);
        for row in report.rows.iter().chain([&report.total]) {
            let trunk = row.subject.value(Dimension::Trunk);
            let own = log.iter().filter(|cdr| trunk.is_none() || trunk == cdr.trunk_out.as_ref());
            let mut started = vec![0_u32; 86_400];
            let mut up = vec![0_u32; 86_400];
            let ms = |at: Millis| at.since(Resolution::Day.floor(START)) as usize;
            let mut live = 0;
            for cdr in own.filter(|cdr| cdr.started_at <= node.now) {
                started[ms(cdr.started_at) / 1_000] += 1;
                let end =
                    if cdr.ended_at > node.now { node.now.plus_ms(1_000) } else { cdr.ended_at };
                (ms(cdr.started_at).div_ceil(1_000)..ms(end).div_ceil(1_000))
                    .for_each(|s| up[s] += 1);
                live += u64::from(cdr.ended_at > node.now);
            }
            assert!(live > 5 && !row.series.is_empty());
            let recent_seconds: u32 = started[ms(node.now) / 1_000 - 10..][..10].iter().sum();
            assert_eq!(
                (row.active_calls, row.current_cps),
                (live, Some(f64::from(recent_seconds) / 10.0))
            );
            for (at, CallStats { tally, peak }) in &row.series {
                let [started, up] = [&started, &up]
                    .map(|all| all[ms(*at) / 1_000..][..step.ms() as usize / 1_000].iter());
                assert_eq!(
                    tally.attempts() + tally.pending,
                    u64::from(started.clone().sum::<u32>())
                );
                let expected = Peak { cps: *started.max().unwrap(), calls: *up.max().unwrap() };
                assert_eq!(*peak, Some(expected), "{} at {at} by {step:?}", row.subject);
            }
        }
        assert_eq!(report.total.stats, node.report(&by(&[])).total.stats);
    }
}

#[test]
fn crashes_do_not_change_the_rollups_and_expired_minutes_are_removed() {
    let log = traffic(1_000, 30 * HOUR);
    let mut steady = Node::at(31 * HOUR, &log);
    let now = steady.now;
    assert!(steady.rollups.cached.len() < 160);
    let checkpoint = |rollups: &mut Rollups<MemoryRollups>| {
        rollups.save_some(now, usize::MAX).unwrap();
        assert!(rollups.begin_checkpoint());
        rollups.save_some(now, usize::MAX).unwrap();
    };
    checkpoint(&mut steady.rollups);
    let mut rollups = Node::at(0, &[]).rollups;
    let mut draw = rng(7);
    let mut crashes = 0;
    while let Some(cdr) = log.get(rollups.progress().cursor.map_or(0, |id| id.index as usize)) {
        rollups.fold(now, cdr).unwrap();
        match draw(60) {
            0 | 1 => _ = rollups.begin_checkpoint(),
            2 => (rollups, crashes) = (Rollups::open(rollups.store).unwrap(), crashes + 1),
            _ => rollups.save_some(now, draw(60) as usize).unwrap(),
        }
    }
    checkpoint(&mut rollups);
    assert!(crashes > 10 && rollups.store == steady.rollups.store);
    assert!(rollups.store.rollups.keys().next().unwrap().1 >= START.plus_ms(6 * HOUR));
}

/// One call of each of 5,000 tenants within one minute, over carrier `a`. The last uses `b`.
pub(super) fn crowd() -> Vec<Cdr> {
    let mut draw = rng(1);
    log((0..5_000).map(|n| Cdr {
        tenant: format!("t{n}").into(),
        trunk_in: format!("pbx{n}").into(),
        ..call(n, &format!("+{}", draw(1_000_000)), &[(if n < 4_999 { "a" } else { "b" }, 503)])
    }))
}

#[test]
fn thousands_of_customers_neither_fill_a_rollup_nor_crowd_out_a_carrier() {
    let node = Node::at(HOUR, &crowd());
    let mut cached = node.rollups.cached.values();
    assert!(cached.all(|rollup| rollup.tallies.len() <= 4_096 && rollup.loads.len() <= 1_030));
    let report = node.report(&by(&[Dimension::Trunk]));
    assert_eq!(report.coverage, Coverage::Complete);
    let rows = report.rows.iter().chain([&report.total]);
    let rows: Vec<_> =
        rows.map(|row| (row.stats.tally.attempts(), row.stats.peak.is_some())).collect();
    assert_eq!(rows, [(4_999, true), (1, true), (5_000, true)]);
    assert_eq!(node.report(&by(&[Dimension::TrunkIn])).coverage, Coverage::Overflowed);
}

#[test]
fn every_customer_has_its_statistics_however_many_are_active() {
    let node = Node::at(10 * MINUTE, &crowd());
    for n in [0, 1_500, 4_999] {
        for (dimension, name) in [(Dimension::Tenant, "t"), (Dimension::TrunkIn, "pbx")] {
            let filter = Subject::default().with(dimension, Some(format!("{name}{n}").into()));
            let report = node.report(&StatsQuery { filter, ..by(&[]) });
            let found = (report.total.stats.tally.attempts(), report.coverage);
            assert_eq!(found, (1, Coverage::Complete), "{name}{n}");
        }
    }
    assert_eq!(node.report(&by(&[Dimension::Tenant])).omitted, 4_000);
}

#[test]
fn a_spill_counts_each_cdr_once_after_a_crash_within_a_checkpoint() {
    let log = crowd();
    let mut node = Node::at(10 * MINUTE, &log);
    assert!(node.rollups.begin_checkpoint());
    node.rollups.save_some(node.now, 12_000).unwrap();
    assert!(node.rollups.is_saving());
    let carriers = node.rollups.carriers.clone();
    node.rollups = Rollups::open(node.rollups.store.clone()).unwrap();
    node.rollups.set_carriers(carriers);
    node.advance_to(10 * MINUTE, &log);
    let rows = node.report(&StatsQuery { limit: usize::MAX, ..by(&[Dimension::Tenant]) }).rows;
    assert!(rows.len() == 5_000 && rows.iter().all(|row| row.stats.tally.attempts() == 1));
}

#[test]
fn a_test_call_counts_nowhere() {
    let tenant = holdline_model::access::SELFTEST_TENANT.into();
    let node = Node::at(HOUR, &log([Cdr { tenant, ..call(0, "+331", &[("a", 503)]) }]));
    let report = node.report(&by(&[Dimension::Trunk]));
    assert_eq!((report.rows.len(), report.total.stats.tally.attempts()), (0, 0));
    let query = SummaryQuery { from: Some(START), ..SummaryQuery::default() };
    assert_eq!(node.reader().summary(query).unwrap().unwrap().totals()[0].totals.calls, 0);
}
