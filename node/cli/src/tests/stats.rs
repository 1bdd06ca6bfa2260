//! Tests of `stats`, `stats compare` and the monitor.

use holdline_admin::fake::cdr;
use holdline_model::TrunkAttempt;
use ratatui::Terminal;
use ratatui::backend::TestBackend;

use super::*;
use crate::monitor::feed::{MonitorFeed, MonitorState};

/// Returns a cluster with one call per minute, whose carrier responds with 503 from 00:40 on.
fn broken() -> Fake {
    let records = (0..60).map(|n| {
        let mut cdr = cdr(n);
        if n == 1 {
            cdr.cause.status = 404;
        }
        if n >= 40 {
            (cdr.answered_at, cdr.cause.status) = (None, 503);
        }
        if n == 1 || n >= 40 {
            let status = Some(cdr.cause.status);
            cdr.attempts = [TrunkAttempt { status, ..cdr.attempts[0].clone() }].into();
        }
        (cdr.id, cdr)
    });
    Fake { cdrs: records.collect(), ..Fake::default() }
}

const BROKEN: &str =
    "49 via carrier-a: ASR fell from 98% to 0% since 00:40 UTC, with more 503 responses";

#[track_caller]
fn has(text: &str, parts: &[&str]) {
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    parts.iter().for_each(|part| assert!(words.contains(part), "{part} is not in\n{text}"));
}

fn screen(state: &MonitorState, width: u16, height: u16) -> String {
    let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
    terminal.draw(|frame| crate::monitor::screen::draw(frame, state, &mut 99)).unwrap();
    terminal.backend().to_string()
}

#[test]
fn stats_prints_a_table_and_compare_reports_anomalies() {
    let served = serve(broken());
    has(&shown(&served, &["stats"]), &["carrier-a 60 65.0% 66.7% 57.5s - - 37.4 0 1 20×503 1×404"]);
    has(&shown(&served, &["stats", "--trunk", "carrier-a"]), &["total 60 65.0%"]);
    has(&shown(&served, &["stats", "--wide"]), &["37.4 0 1 65.0% 33.3% 39 - 0 1"]);
    has(
        &shown(&served, &["stats", "--step", "minute", "--destination", "4"]),
        &["00:39:00 1 100.0%", "00:40:00 1 0.0%"],
    );
    let ran = holdline(&["stats", "compare", "--since", "1h", "--url", &served.url]);
    has(&ran.out, &[BROKEN, "40 attempts before the change, 20 after"]);
    assert_eq!(ran.result.unwrap(), ExitCode::from(UNHEALTHY));
    has(&shown(&served, &["stats", "compare", "--since", "5m"]), &["too few calls"]);
    has(&holdline(&["stats", "--by", "moon", "--url", &served.url]).error().1, &["group by trunk"]);
}

#[test]
fn the_monitor_fails_over_and_reports_when_no_node_responds() {
    let mut other = Fake { dead: [NodeId(3)].into(), ..broken() };
    for cdr in other.cdrs.values_mut() {
        let trunk = "x\u{1b}[2J".into();
        cdr.attempts = [TrunkAttempt { trunk, ..cdr.attempts[0].clone() }].into();
    }
    let (first, second) = (serve(broken()), serve(other));
    let urls = format!("{},{}", first.url, second.url);
    let args =
        Args::parse_from(["holdline", "monitor", "--url", &urls, "--token-file", token_file()]);
    let mut feed = MonitorFeed::connect(&args.target).unwrap();
    has(
        &screen(&feed.poll(), 90, 24),
        &["is green", "CPS: 0, peak 1", "carrier-a up 0 5 0.0%", "5×503"],
    );
    drop(first);
    has(&screen(&feed.poll(), 80, 24), &["is red", " down ", r"x\u001b[2J"]);
    drop(second);
    let state = feed.poll();
    has(&screen(&state, 80, 24), &["NO NODE IS RESPONDING", "5×503"]);
    for (width, height) in [(1, 1), (20, 5), (300, 90)] {
        assert_eq!(screen(&state, width, height).lines().count(), usize::from(height));
    }
}
