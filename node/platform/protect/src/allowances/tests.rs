//! Tests of how requests spend leased tokens, and of what happens to them when the limits change.

use std::assert_matches;

use holdline_guard::{TokenLeaser, TokenLeaserOptions};
use holdline_model::Millis;
use holdline_model::limit::{LimitConfig, Operation};

use super::*;

fn table(version: u64, text: &str) -> LimitTable {
    let config: LimitConfig = toml::from_str(text).unwrap();
    let mut table = LimitTable::default();
    // Advance the table to the requested version.
    for _ in 0..version - 1 {
        table.set(&LimitConfig::default(), Millis(1)).unwrap();
    }
    table.set(&config, Millis(1)).unwrap();
    table
}

const TWO_TREES: &str = "
    emergency = [\"112\"]
    cost = { options = 0, register = 1, message = 1 }
    [[class]]\nname = \"all\"\nassured = \"10/s\"\nburst = 100
    [[class]]\nname = \"phones\"\nmatch = { operation = [\"register\"] }\nassured = \"5/s\"\nburst = 100\nstatus = 429
    [[class]]\nname = \"talk\"\nmatch = { operation = [\"message\"] }\nassured = \"5/s\"\nburst = 100\naction = \"mark\"";

fn request(operation: Operation, called: &str) -> LimitRequest<'_> {
    let source = [192, 0, 2, 1].into();
    LimitRequest { operation, pop: "fra", tenant: "acme", trunk: "", source, caller: "", called }
}

fn allowances(text: &str) -> Allowances {
    let allowances = Allowances::new(Clock::start());
    allowances.follow(&table(1, text));
    allowances
}

/// Grants tokens to a class, as its leaser would.
fn fill(allowances: &Allowances, class: &str, tokens: u64) {
    let limits = allowances.limits();
    let class = limits.classes.iter().find(|known| known.name.as_str() == class).unwrap();
    class.leased_tokens.take(0, Tokens::ONE);
    let mut leaser = TokenLeaser::new(TokenLeaserOptions::default());
    leaser.next_request(1, &class.leased_tokens).unwrap();
    let sent_ns = allowances.clock.elapsed_ns();
    leaser.replied(&class.leased_tokens, sent_ns, sent_ns, Tokens::whole(tokens), 60_000, 0);
}

fn left(allowances: &Allowances, class: &str) -> u64 {
    let lease = allowances.status();
    let lease = lease.iter().find(|lease| lease.class.as_str() == class).unwrap();
    lease.counts.left.0 / Tokens::ONE.0
}

fn short_of(allowed: Allowed) -> (String, u16) {
    match allowed {
        Allowed::Wait(Throttled { class, status, .. })
        | Allowed::Rejected(Throttled { class, status, .. }) => (class.to_string(), status),
        Allowed::Pass => panic!("the request was allowed"),
    }
}

#[test]
fn allows_everything_until_limits_are_configured() {
    let allowances = Allowances::new(Clock::start());
    allowances.follow(&LimitTable::default());
    assert_eq!(allowances.take(&request(Operation::Register, "x"), false), Allowed::Pass);
    assert_eq!(allowances.status(), []);
}

#[test]
fn a_request_spends_from_every_matching_tree_or_from_none() {
    let allowances = allowances(TWO_TREES);
    let register = request(Operation::Register, "x");
    fill(&allowances, "all", 2);
    assert_eq!(short_of(allowances.take(&register, false)), ("phones".to_owned(), 429));
    assert_eq!(left(&allowances, "all"), 2, "the token was returned");
    fill(&allowances, "phones", 5);
    for all in [1, 0] {
        assert_eq!(allowances.take(&register, false), Allowed::Pass);
        assert_eq!(left(&allowances, "all"), all);
    }
    assert_eq!(short_of(allowances.take(&register, false)), ("all".to_owned(), 503));
    assert_eq!(left(&allowances, "phones"), 3);
}

#[test]
fn a_marking_class_allows_requests_over_the_limit() {
    let allowances = allowances(TWO_TREES);
    fill(&allowances, "all", 1);
    assert_eq!(allowances.take(&request(Operation::Message, "x"), false), Allowed::Pass);
    assert_eq!(left(&allowances, "all"), 0);
}

#[test]
fn allows_a_request_that_costs_nothing() {
    let allowances = allowances(TWO_TREES);
    assert_eq!(allowances.take(&request(Operation::Options, "x"), false), Allowed::Pass);
    assert_eq!(allowances.status(), [], "no lease is requested");
}

#[test]
fn only_calls_are_exempt_as_emergencies() {
    let allowances = allowances(TWO_TREES);
    for number in ["112", "urn:service:sos"] {
        let taken = allowances.take(&request(Operation::Register, number), false);
        assert_matches!(taken, Allowed::Wait(_), "{number}");
    }
}

#[test]
fn retries_of_a_waiting_request_count_as_one_demand() {
    let allowances = allowances(TWO_TREES);
    let register = request(Operation::Register, "x");
    allowances.take(&register, false);
    for _ in 0..20 {
        allowances.take(&register, true);
    }
    assert_eq!(allowances.status()[0].counts.rejected, Tokens::ONE);
}

#[test]
fn a_class_keeps_its_tokens_when_it_is_removed_and_added_again() {
    let allowances = allowances(TWO_TREES);
    fill(&allowances, "all", 7);
    allowances.follow(&table(2, "[[class]]\nname = \"other\"\nassured = \"1/s\"\nburst = 1"));
    assert!(allowances.status().iter().all(|lease| lease.class.as_str() != "all"));
    allowances.follow(&table(3, TWO_TREES));
    assert_eq!(left(&allowances, "all"), 7);
}
