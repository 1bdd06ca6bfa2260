//! Tests of `stats`, `stats compare` and the monitor.

use holdline_api_tests::records::MINUTE_MS;
use holdline_model::{Cdr, Millis, TrunkAttempt};
use ratatui::Terminal;
use ratatui::backend::TestBackend;

use super::*;
use crate::monitor::feed::{MonitorFeed, MonitorState};

/// Returns a CDR for a call to which `trunk` responded with an error.
fn failed(cdr: Cdr, trunk: &str, status: u16) -> Cdr {
    let attempt =
        TrunkAttempt { trunk: trunk.into(), status: Some(status), ..cdr.attempts[0].clone() };
    let cause = holdline_model::Cause { status, ..cdr.cause.clone() };
    Cdr { answered_at: None, cause, attempts: [attempt].into(), ..cdr }
}

fn screen(state: &MonitorState, width: u16, height: u16) -> String {
    let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
    terminal.draw(|frame| crate::monitor::screen::draw(frame, state, &mut 99)).unwrap();
    terminal.backend().to_string()
}

#[test]
fn stats_prints_a_table_and_compare_reports_anomalies() {
    // One call per minute for the last hour. The carrier responds with 503 from minute 40 on.
    let start = Millis(records::ago(60 * MINUTE_MS).0 / MINUTE_MS * MINUTE_MS);
    let at = |minute: u32| start.plus_ms(u64::from(minute) * MINUTE_MS);
    let cdrs = (0..60).map(|n| match (n, records::cdr_at(n, at(n))) {
        (1, cdr) => failed(cdr, "carrier-a", 404),
        (40.., cdr) => failed(cdr, "carrier-a", 503),
        (_, cdr) => cdr,
    });
    let cluster = Setup { cdrs: cdrs.collect(), ..Setup::default() }.start();
    let stats = |more: &[&str]| shown(&cluster, &[&["stats", "--since", "2h"], more].concat());
    let time = |minute| holdline_api::time::format(at(minute))[11..16].to_owned();
    has(&stats(&[]), &["carrier-a 60 65.0% 66.7% 57.5s - - 37.4 0 1 20×503 1×404"]);
    has(&stats(&["--trunk", "carrier-a"]), &["total 60 65.0%"]);
    has(&stats(&["--wide"]), &["37.4 0 1 65.0% 33.3% 39 - 0.0 1"]);
    has(
        &stats(&["--step", "minute", "--destination", "4"]),
        &[&format!("{}:00 1 100.0%", time(39)), &format!("{}:00 1 0.0%", time(40))],
    );
    let ran = holdline(&["stats", "compare", "--since", "2h", "--url", &cluster.url]);
    let anomaly = format!("49 via carrier-a: ASR fell from 98% to 0% since {} UTC", time(40));
    has(
        &ran.out,
        &[&anomaly, "with more 503 responses", "40 attempts before the change, 20 after"],
    );
    assert_eq!(ran.result.unwrap(), ExitCode::from(UNHEALTHY));
    // For all tenants, the node would also list the anomaly that it has found by itself by now.
    let recent = ["stats", "compare", "--since", "5m", "--tenant", "default"];
    has(&shown(&cluster, &recent), &["too few calls"]);
    has(
        &holdline(&["stats", "--by", "moon", "--url", &cluster.url]).error().1,
        &["group by trunk"],
    );
}

#[test]
fn the_monitor_fails_over_and_reports_when_no_node_responds() {
    let start = |nodes, trunk| {
        let cdr = |n| records::cdr_at(n, records::ago(2 * MINUTE_MS - u64::from(n) * 2_000));
        let cdrs = (0..5).map(|n| failed(cdr(n), trunk, 503)).collect();
        Setup { nodes, cdrs, ..Setup::default() }.start()
    };
    let first = start(3, "carrier-a");
    let mut second = start(2, "x\u{1b}[2J");
    second.lose_quorum();
    first.wait_until_green();
    let urls = format!("{},{}", first.url, second.url);
    let args =
        Args::parse_from(["holdline", "monitor", "--url", &urls, "--token-file", token_file()]);
    let mut feed = MonitorFeed::connect(&args.target).unwrap();
    has(
        &screen(&feed.poll(), 90, 24),
        &["is green", "CPS: 0, peak 1", "carrier-a up 0 5 0.0%", "5×503"],
    );
    let mut overdue = feed.poll();
    overdue.polled_at -= std::time::Duration::from_secs(5);
    let shown = screen(&overdue, 80, 24);
    assert!(shown.contains("no response for") && !shown.contains("green"), "{shown}");
    drop(first);
    has(&screen(&feed.poll(), 80, 24), &["is red", " down ", r"x\u001b[2J"]);
    drop(second);
    let state = feed.poll();
    has(&screen(&state, 80, 24), &["NO NODE IS RESPONDING", "5×503"]);
    for (width, height) in [(1, 1), (20, 5), (300, 90)] {
        assert_eq!(screen(&state, width, height).lines().count(), usize::from(height));
    }
}

#[test]
fn cdr_summary_totals_by_tenant_trunk_and_day_also_after_a_purge() {
    let start = Millis(records::ago(60 * MINUTE_MS).0 / MINUTE_MS * MINUTE_MS);
    let rated = |n: u32| {
        let mut cdr = records::cdr_at(n, start.plus_ms(u64::from(n) * 1_000));
        cdr.decision.get_or_insert_default().currency = "EUR".parse().ok();
        if cdr.answered_at.is_some() {
            cdr.rating.price = "0.1".parse().ok();
            cdr.rating.cost = "0.033333".parse().ok();
            cdr.rating.billed_seconds = Some(60);
        }
        cdr
    };
    let cluster = Setup { cdrs: (0..5).map(rated).collect(), ..Setup::default() }.start();
    let summary = |more: &[&str]| shown(&cluster, &[&["cdr", "summary"], more].concat());
    let total = "total 5 4 0 80.0% 3.8 240 0.4000 0.133332 0.266668 EUR";
    has(&summary(&[]), &["acme 1 1 0 100.0% 1.0 60 0.1000 0.033333 0.066667 EUR", total]);
    let ended = holdline_api::time::format(start.plus_ms(MINUTE_MS));
    let by_day = format!("{} carrier-a 49 5 4", &ended[..10]);
    has(&summary(&["--by", "day,trunk,destination"]), &[&by_day, total]);
    // A period that starts within a minute is read from the CDRs.
    let from = start.plus_ms(MINUTE_MS + 3_000).to_string();
    has(&summary(&["--from", &from]), &["total 2 2 0 100.0% 1.9 120 0.2000"]);
    let run =
        |more: &[&str]| holdline(&[&["cdr", "summary", "--url", &cluster.url], more].concat());
    has(&run(&["--by", "moon"]).error().1, &["group by tenant"]);
    shown(&cluster, &["cdr", "purge", "--before", "2100-01-01", "--force", "--yes"]);
    has(&summary(&[]), &[total]);
    assert_eq!(run(&["--from", &from]).result.unwrap(), ExitCode::from(crate::error::CDRS_MISSING));
}
