//! Tests of the limit simulation, on virtual time.

use std::assert_matches;

use holdline_api::{CSV_HEADER, CdrView};
use holdline_api_tests::records::{START, cdr};
use holdline_model::limit::LimitConfig;

use super::cdrs::CdrsError;
use super::pattern::LoadPattern;
use super::*;

fn config(text: &str) -> LimitConfig {
    toml::from_str(text).unwrap()
}

fn run(limits: &str, pattern: &str) -> SimulationOutcome {
    let pattern = LoadPattern::from_line(pattern).unwrap();
    simulate(&config(limits), pattern.span_ms(), pattern.offers()).unwrap()
}

fn class<'a>(outcome: &'a SimulationOutcome, name: &str) -> &'a ClassTally {
    outcome.classes.iter().find(|class| class.class == Name::from(name)).unwrap()
}

const ALL: &str = "[[class]]\nname = \"all\"\nassured = \"10/s\"\nburst = 5\n";

#[test]
fn overload_is_admitted_up_to_rate_times_duration_plus_burst() {
    let outcome = run(ALL, "rate=30/s for=60s");
    assert_eq!((outcome.offered, outcome.span_ms), (1_800, 60_000));
    assert!((600..=605).contains(&outcome.admitted), "{}", outcome.admitted);
    assert_eq!(outcome.rejected, outcome.offered - outcome.admitted);
    let bins = |count: fn(&tally::TimeBin) -> u64| outcome.bins.iter().map(count).sum::<u64>();
    assert_eq!(bins(|bin| bin.offered), outcome.offered);
    assert_eq!(bins(|bin| bin.rejected), outcome.rejected);
    let first = outcome.first_rejected.unwrap();
    assert!((160..=300).contains(&first.at_ms), "the burst is used up: {first:?}");
    assert_eq!((first.by.as_str(), first.shortage, first.status), ("all", "tokens", 503));
}

#[test]
fn nothing_is_rejected_below_the_rate_even_after_a_long_idle_period() {
    let outcome = run(ALL, "rate=9/s for=60s, rate=5/s from=30h for=1min");
    assert_eq!((outcome.admitted, outcome.rejected), (540 + 300, 0));
    assert_eq!(outcome.first_rejected, None);
}

#[test]
fn a_tenant_keeps_its_share_and_the_overloading_tenant_is_reported() {
    let limits = "
        [[class]]\nname = \"all\"\nassured = \"20/s\"\nburst = 20
        [[class]]\nname = \"good\"\nparent = \"all\"\nmatch = { tenant = [\"good\"] }\nassured = \"50%\"\nburst = 5
        [[class]]\nname = \"bad\"\nparent = \"all\"\nmatch = { tenant = [\"bad\"] }\nassured = \"50%\"\nburst = 5";
    let outcome =
        run(limits, "tenant=good rate=9/s for=60s, tenant=bad trunk=pbx rate=100/s for=60s");
    let good = class(&outcome, "good");
    let bad = class(&outcome, "bad");
    assert_eq!((good.offered, good.rejected), (540, 0));
    assert!(bad.rejected > 5_000 && bad.admitted >= 600, "{bad:?}");
    assert_eq!(class(&outcome, "all").offered, 540 + 6_000);
    let worst = &outcome.most_rejected[0];
    assert_eq!((worst.tenant.as_str(), worst.trunk.as_str()), ("bad", "pbx"));
    assert_eq!(outcome.most_rejected.len(), 1);
}

#[test]
fn delayed_and_marked_requests_are_counted() {
    let limits = "[[class]]\nname = \"all\"\nassured = \"10/s\"\nburst = 1\naction = \"delay\"\nmax_wait_ms = 500";
    let outcome = run(limits, "rate=20/s for=10s");
    let all = class(&outcome, "all");
    assert!(all.delayed >= 90 && all.longest_delay_ms <= 500 && all.rejected > 0, "{all:?}");
    let outcome = run(&format!("{ALL}action = \"mark\""), "rate=30/s for=10s");
    let all = class(&outcome, "all");
    assert_eq!((all.rejected, all.admitted), (0, 300));
    assert!((190..=200).contains(&all.marked), "{all:?}");
}

#[test]
fn a_concurrent_call_limit_counts_active_calls_and_exempts_emergency_calls() {
    let limits =
        "emergency = [\"112\"]\n[[concurrent]]\nname = \"lines\"\nby = \"trunk_out\"\ncalls = 10";
    let outcome = run(
        limits,
        "trunk_out=c rate=1/s for=60s hold=20s, trunk_out=c called=112 rate=1/s from=30s for=5s hold=1s",
    );
    // Ten of the twenty calls in every twenty seconds are admitted.
    assert_eq!(
        (outcome.offered, outcome.rejected),
        (65, outcome.rejected_by[&Name::from("lines")])
    );
    assert!((28..=32).contains(&outcome.rejected), "{}", outcome.rejected);
    let first = outcome.first_rejected.unwrap();
    assert_eq!((first.at_ms, first.shortage), (10_000, "calls"));
}

#[test]
fn each_source_address_has_its_own_bucket() {
    let limits = "[[per_key]]\nname = \"per-source\"\nby = \"source\"\nrate = \"1/s\"\nburst = 1\nstatus = 429";
    let one = run(limits, "source=192.0.2.1 rate=10/s for=10s");
    let ten = run(limits, "source=192.0.2.1 sources=10 rate=10/s for=10s");
    assert_eq!((one.admitted, ten.admitted), (10, 100));
    assert_eq!(one.first_rejected.unwrap().status, 429);
}

#[test]
fn other_operations_use_their_configured_cost() {
    let limits = format!("cost = {{ register = \"0.5\" }}\n{ALL}");
    let outcome = run(&limits, "operation=register rate=100/s for=10s");
    assert!((200..=210).contains(&outcome.admitted), "{}", outcome.admitted);
    assert_eq!(outcome.first_rejected.unwrap().operation, "register");
}

#[test]
fn the_flows_of_a_pattern_are_merged_in_order_of_time() {
    let line = "tenant=acme rate=100/min from=1500ms for=2min hold=30s, operation=options source=10.0.0.1 sources=3 rate=7/s for=1h";
    let line = LoadPattern::from_line(line).unwrap();
    assert_eq!(line.span_ms(), 3_600_000);
    assert!(line.offers().map(|offer| offer.at_ms).is_sorted());
    assert_eq!(line.offers().count(), 200 + 25_200);
}

#[test]
fn invalid_patterns_are_reported() {
    for (line, part) in [
        ("", "no flow"),
        ("rate=10/s", "flow 1: missing field `for`"),
        ("rate=10/s for=1s, tenant", "flow 2: \"tenant\" is not of the form key=value"),
        ("rate=10/s for=1s tennant=a", "unknown field `tennant`"),
        ("rate=10 for=1x", "for is \"1x\""),
        ("rate=10/y for=1s", "is not a rate"),
        ("rate=25% for=1s", "is a percentage"),
        ("rate=0/s for=1s", "no request"),
        ("rate=1000000/s for=1h", "at most 50000000"),
        ("rate=1/s for=1s sources=0", "sources is 0"),
        ("rate=1/s for=1s operation=dance", "unknown variant"),
    ] {
        let error = LoadPattern::from_line(line).unwrap_err().to_string();
        assert!(error.contains(part), "{line}: {error}");
    }
}

fn records() -> Vec<CdrView> {
    (0..3)
        .map(|n| {
            let mut view = CdrView::from(&cdr(n));
            view.cause = "Smith, \"Bob\"".to_owned();
            view.tenant = "=acme".into();
            view
        })
        .collect()
}

#[test]
fn csv_and_json_lines_yield_the_same_calls() {
    let records = records();
    let json: String =
        records.iter().rev().map(|view| serde_json::to_string(view).unwrap() + "\n").collect();
    let lines: String = records.iter().map(|view| view.csv() + "\n").collect();
    let read = |text: &str| cdrs::read(text.as_bytes()).unwrap();
    let calls = read(&json);
    assert_eq!(read(&lines), calls, "without a header");
    assert_eq!(read(&format!("{CSV_HEADER}{lines}")), calls);
    assert_eq!((calls.began_ms, calls.span_ms), (START.0, 120_001));
    let first = &calls.offers[0];
    assert_eq!((first.at_ms, first.hold_ms), (0, 60_000));
    assert_eq!((first.tenant.as_str(), first.trunk.as_str()), ("=acme", "office"));
    assert_eq!((first.called.as_str(), first.caller.as_str()), ("49690", "alice"));
    assert_eq!(first.trunk_out.as_ref().unwrap().as_str(), "carrier-a");
}

#[test]
fn invalid_cdrs_are_reported_with_their_line_number() {
    for (text, part) in [
        ("", "has no CDRs"),
        ("id,tenant\n", "no column \"trunk_in\""),
        ("a,b\n", "no column \"tenant\""),
        ("\n{\"tenant\": 1}\n", "line 2: "),
    ] {
        let error = cdrs::read(text.as_bytes()).unwrap_err().to_string();
        assert!(error.contains(part), "{text:?}: {error}");
    }
    let mut view = CdrView::from(&cdr(0));
    view.started_at = serde_json::from_str("\"yesterday\"").unwrap();
    let error = cdrs::read(view.csv().as_bytes()).unwrap_err();
    assert_matches!(&error, CdrsError::Line { line: 1, why } if why.contains("yesterday"));
}

#[test]
fn recorded_calls_are_checked_against_the_limits() {
    let calls =
        cdrs::read(records().iter().map(|view| view.csv() + "\n").collect::<String>().as_bytes())
            .unwrap();
    let limits = config("[[concurrent]]\nname = \"one\"\ncalls = 0");
    let outcome = simulate(&limits, calls.span_ms, calls.offers.into_iter()).unwrap();
    assert_eq!((outcome.offered, outcome.rejected), (3, 3));
}

#[test]
fn an_invalid_configuration_is_rejected() {
    let pattern = LoadPattern::from_line("rate=1/s for=1s").unwrap();
    let limits = config("[[class]]\nname = \"all\"\nassured = \"10/s\"\nburst = 0");
    assert!(simulate(&limits, 1_000, pattern.offers()).is_err());
}

/// The first block of TOML in docs/concepts/limits.md, and the file that ships.
#[test]
fn the_examples_are_the_same_and_can_be_simulated() {
    let document = include_str!("../../../../../docs/concepts/limits.md");
    let shipped = include_str!("../../../../../deploy/limits.toml");
    let block = document.split("```toml\n").nth(1).and_then(|rest| rest.split("```").next());
    let example = config(block.unwrap());
    assert_eq!(config(shipped), example);
    assert_eq!((example.class.len(), example.per_key.len(), example.concurrent.len()), (3, 1, 1));
    let pattern = LoadPattern::from_line(
        "tenant=acme rate=40/s for=5min hold=90s, tenant=trial rate=100/s from=1min for=2min",
    )
    .unwrap();
    let outcome = simulate(&example, pattern.span_ms(), pattern.offers()).unwrap();
    assert!(class(&outcome, "trial").rejected > 0, "{outcome:?}");
}
