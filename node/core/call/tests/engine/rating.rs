//! The price and the cost in a CDR, the ways in which a payer might avoid them, and interim records.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdline_call::{Event, Input, RejectReason};
use holdline_kit::driver::{self, *};
use holdline_model::{
    CdrCommand, CdrId, Command, Disposition, EndReason, Flow, Millis, Money, Pricing, PurgeCdrs,
    State as _, TransferReason, Transport,
};
use holdline_routing::{
    RateDeck, RedirectPolicy, Route, Routing, SellTerms, TestedCall, TrunksView, UnpricedPolicy,
};
use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::SplitMix64;
use serde_json::Value;

use super::registrar_world::{self, PASSWORD, addr, aor};

const RETAIL: &str = "prefix,rate,increment,connect fee\n1,0.12,60/60,0.01\n49,0.06,1/1,0\n\
                      882,6,60/60,0\n4990,blocked,,\n";
const DEAR: &str = "prefix,rate,increment\n1,0.03,30/6\n49,0.09,1/1\n882,3,1/1\n33,0.01,1/1\n";
const CHEAP: &str = "prefix,rate,increment\n49,0.012,1/1\n4917,0.07,1/1\n";

pub(super) fn deck(name: &str, file: &str) -> RateDeck {
    let imported = holdline_deck::import(file.as_bytes(), Default::default(), None, Millis(0));
    let table = imported.unwrap().table;
    let version = holdline_deck::rates_id(&table.encode());
    let currency = "EUR".parse().ok();
    RateDeck { name: name.into(), version, table: table.into(), exchange_rate: None, currency }
}

/// The configuration: every number goes to carrier A, and then to carrier B.
struct Setup {
    /// By tenant.
    sell: Vec<(&'static str, RateDeck)>,
    costs: Vec<RateDeck>,
    unpriced: UnpricedPolicy,
    skips_unprofitable: bool,
}

impl Default for Setup {
    fn default() -> Self {
        Self {
            sell: vec![("acme", deck("retail", RETAIL))],
            costs: vec![deck("carrier-a", DEAR), deck("carrier-b", CHEAP)],
            unpriced: UnpricedPolicy::Reject,
            skips_unprofitable: false,
        }
    }
}

impl Setup {
    fn routing(self) -> Arc<Routing> {
        let Self { sell, costs, unpriced, skips_unprofitable } = self;
        let mut trunks = routing().trunks().to_vec();
        trunks[0].policy.trust = holdline_routing::Trust::Untrusted;
        trunks[1].policy.redirect = RedirectPolicy::Follow;
        let carriers = vec!["carrier-a".into(), "carrier-b".into()];
        let any = Route { trunks: carriers, skips_unprofitable, ..Route::default() };
        let sell = sell.into_iter().map(|(tenant, deck)| {
            (tenant.to_owned(), SellTerms { currency: deck.currency, deck: Some(deck), unpriced })
        });
        let costs = costs.into_iter().map(|deck| (deck.name.clone(), deck));
        let routing = Routing::new(trunks, vec![any]).unwrap().with_version(1);
        let routing = routing.with_emergency_numbers(vec!["112".into()]);
        Arc::new(routing.with_decks(costs.collect()).with_sell_terms(sell.collect()))
    }

    fn world(self) -> World {
        let mut world = World::new();
        world.engine.set_routing(self.routing());
        world
    }
}

/// Answers the INVITE that was just sent to carrier A, and hangs up after `ms`.
fn talk(world: &mut World, ms: u64) {
    let sent = world.expect_sent("INVITE > target0");
    world.respond(&sent, 200, SDP);
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    world.pass(ms);
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
}

/// Formats the billed seconds, price and cost of a CDR.
fn amounts(cdr: &holdline_model::Cdr) -> String {
    let text = |amount: Option<Money>| amount.map_or("-".to_owned(), |money| money.to_string());
    let rating = &cdr.rating;
    let pricing = cdr.pricing().as_str();
    let seconds = rating.billed_seconds.map_or("-".to_owned(), |seconds| seconds.to_string());
    format!("{pricing} {seconds} {} {}", text(rating.price), text(rating.cost))
}

fn flags(world: &World) -> Vec<&'static str> {
    let flag =
        |event: &Event| if let Event::Flagged { flag, .. } = event { Some(*flag) } else { None };
    world.events.iter().filter_map(flag).collect()
}

#[test]
fn calls_are_priced_as_the_sample_decks_expect() {
    let all: Value =
        serde_json::from_str(include_str!("../../../deck/tests/rates/files/expected.json"))
            .unwrap();
    let us = include_str!("../../../deck/tests/rates/files/us-jurisdiction.csv");
    let az = include_str!("../../../deck/tests/rates/files/az-spreadsheet.csv");
    let mut checked = 0;
    for (name, file) in [("us-jurisdiction.csv", us), ("az-spreadsheet.csv", az)] {
        for case in all[name]["prices"].as_array().unwrap() {
            let text = |key: &str| case[key].as_str().unwrap();
            let sell = vec![("acme", deck(name, file))];
            let costs = vec![deck("carrier-a", file)];
            let mut world = Setup { sell, costs, ..Setup::default() }.world();
            let at: jiff::Timestamp = format!("{}T00:00:00Z", text("at")).parse().unwrap();
            world.now = Millis::from(at.as_duration().unsigned_abs());
            // From Illinois, so that a call within the US is interstate. Antigua has one rate.
            let invite = invite_to("1", text("to"), SDP);
            world.receive(caller(), invite.replacen("sip:alice@", "sip:+13125550100@", 1));
            talk(&mut world, case["seconds"].as_u64().unwrap() * 1_000);
            let seconds = &case["billed_seconds"];
            let price = text("price");
            assert_eq!(amounts(world.cdr()), format!("rated {seconds} {price} {price}"), "{case}");
            checked += 1;
        }
    }
    assert_eq!(checked, 4);
}

/// A row of a random deck. Its amounts are in millionths.
#[derive(Clone, Debug)]
struct Row {
    rate: u64,
    fee: u64,
    minimum: u64,
    increment: u64,
}

/// Prices calls without any code of the product: by trying prefixes, and counting up increments.
struct Oracle(BTreeMap<String, Row>);

impl Oracle {
    fn random(rng: &mut SplitMix64) -> Self {
        let mut prefixes: Vec<String> = (2..=9).map(|digit: u8| digit.to_string()).collect();
        prefixes.extend((0..2_000).map(|_| digits(rng, 2..=6)));
        let steps = [(1, 1), (6, 6), (30, 6), (60, 60), (60, 1), (45, 20), (120, 60)];
        let rows = prefixes.into_iter().map(|prefix| {
            let (minimum, increment) = steps[rng.random_range(0..steps.len())];
            let fee = if rng.random_bool(0.3) { rng.random_range(1..200_000) } else { 0 };
            (prefix, Row { rate: rng.random_range(1..900_000), fee, minimum, increment })
        });
        Self(rows.collect())
    }

    fn file(&self) -> String {
        let mut file = "prefix,rate,increment,connect fee\n".to_owned();
        for (prefix, Row { rate, fee, minimum, increment }) in &self.0 {
            writeln!(file, "{prefix},0.{rate:06},{minimum}/{increment},0.{fee:06}").unwrap();
        }
        file
    }

    /// Returns the prefix, the billed seconds, and the amount in units of 10^-12.
    fn price(&self, number: &str, ms: u64) -> (String, u64, i128) {
        let mut prefixes = (1..=number.len()).rev().map(|length| &number[..length]);
        let (prefix, row) = prefixes.find_map(|prefix| self.0.get_key_value(prefix)).unwrap();
        let mut seconds = row.minimum;
        while seconds * 1_000 < ms {
            seconds += row.increment;
        }
        let sixtieths = i128::from(row.rate * seconds + row.fee * 60) * 1_000_000;
        (prefix.clone(), seconds, sixtieths / 60 + i128::from(sixtieths % 60 >= 30))
    }
}

/// Returns digits from 2 to 5, so that prefixes of all lengths match often.
fn digits(rng: &mut SplitMix64, length: std::ops::RangeInclusive<usize>) -> String {
    (0..rng.random_range(length)).map(|_| char::from(rng.random_range(b'2'..=b'5'))).collect()
}

#[test]
fn ten_thousand_random_calls_are_priced_as_by_an_independent_oracle() {
    for seed in 0..10 {
        let mut rng = SplitMix64::seed_from_u64(seed);
        let retail = Oracle::random(&mut rng);
        let wholesale = Oracle::random(&mut rng);
        let sell = vec![("acme", deck("retail", &retail.file()))];
        let costs = vec![deck("carrier-a", &wholesale.file())];
        let routing = Setup { sell, costs, ..Setup::default() }.routing();
        for _ in 0..1_000 {
            let number = digits(&mut rng, 8..=12);
            // Half of the calls end within a millisecond of a whole second.
            let ms = match rng.random_bool(0.5) {
                true => rng.random_range(1..=130_u64) * 1_000 + rng.random_range(0..=2_u64) - 1,
                false => rng.random_range(1..=7_200_000),
            };
            let mut world = World::new();
            world.engine.set_routing(Arc::clone(&routing));
            world.receive(caller(), invite_to("1", &format!("+{number}"), SDP));
            talk(&mut world, ms);
            let cdr = world.cdr();
            let rating = &world.cdr().rating;
            let sell = cdr.pricing().rate().unwrap();
            let cost = rating.cost_rate.as_ref().unwrap();
            let found = [
                (sell.prefix.to_string(), rating.billed_seconds.unwrap(), rating.price.unwrap().0),
                (cost.prefix.to_string(), rating.cost_seconds.unwrap(), rating.cost.unwrap().0),
            ];
            let expected = [retail.price(&number, ms), wholesale.price(&number, ms)];
            assert_eq!(found, expected, "seed {seed}: {ms} ms to {number}");
        }
    }
}

#[test]
fn the_rates_at_the_start_survive_a_takeover_with_new_decks_and_follow_a_failover() {
    let mut world = Setup::default().world();
    world.receive(caller(), invite_to("1", "+4930", SDP));
    let first = world.expect_sent("INVITE > target0");
    let new = "prefix,rate\n49,9\n";
    let sell = vec![("acme", deck("retail", new))];
    let costs = vec![deck("carrier-b", new)];
    world.take_over_with(Setup { sell, costs, ..Setup::default() }.routing());
    world.respond(&first, 503, "");
    let second = world.expect_sent("INVITE > target1");
    world.respond(&second, 200, SDP);
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    world.pass(9_001);
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    assert_eq!(amounts(world.cdr()), "rated 10 0.0100 0.0020");
    assert_eq!(world.cdr().pricing().rate().unwrap().version, deck("retail", RETAIL).version);
}

#[test]
fn the_cost_is_converted_at_the_exchange_rate() {
    let dollars = RateDeck { exchange_rate: "0.9".parse().ok(), ..deck("carrier-a", DEAR) };
    let mut world = Setup { costs: vec![dollars], ..Setup::default() }.world();
    world.receive(caller(), invite("1"));
    talk(&mut world, 61_000);
    assert_eq!(amounts(world.cdr()), "rated 120 0.2500 0.0297");
}

#[test]
fn a_caller_that_never_sends_the_ack_pays_and_is_flagged() {
    for bye_after_ms in [None, Some(31_000)] {
        let mut world = Setup::default().world();
        let (_, ok) = world.answered();
        world.pass(bye_after_ms.unwrap_or(32_000));
        if bye_after_ms.is_some() {
            world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
        }
        assert_eq!(amounts(world.cdr()), "rated 60 0.1300 0.0180");
        assert!(world.cdr().rating.is_ack_missing);
        assert_eq!(flags(&world), ["ack_missing"]);
    }
}

#[test]
fn an_ack_that_is_not_committed_yet_is_not_missing() {
    let mut world = World::with(|options| options.lazy_commit_interval = Duration::from_secs(1));
    world.receive(caller(), invite("1"));
    talk(&mut world, 10);
    assert!(!world.cdr().rating.is_ack_missing);
}

#[test]
fn a_cancel_that_races_the_answer_pays_for_the_first_increment() {
    for (sdp, is_canceled, expected) in [
        (SDP, true, "rated 60 0.1300 0.0150"),
        ("", true, "rated 60 0.1300 0.0150"),
        // The caller did not cause the ring timeout, but the carrier still bills the answer.
        (SDP, false, "rated 0 0.0000 0.0150"),
    ] {
        let mut world = Setup::default().world();
        world.receive(caller(), invite_to("1", "+1555", sdp));
        let sent = world.expect_sent("INVITE > target0");
        world.respond(&sent, 180, "");
        match is_canceled {
            true => world.receive(caller(), cancel("1")),
            false => world.pass(180_000),
        }
        world.respond(&sent, 200, SDP);
        assert_eq!(amounts(world.cdr()), expected);
        assert!(world.cdr().rating.is_answered_late && world.cdr().answered_at.is_none());
    }
    let mut world = Setup::default().world();
    let sent = world.ringing();
    world.receive(caller(), cancel("1"));
    world.receive(target(0), response(&sent, 487, ""));
    assert_eq!(amounts(world.cdr()), "rated 0 0.0000 0.0000");
    assert_eq!((world.cdr().disposition, flags(&world)), (Disposition::Canceled, vec![]));
}

#[test]
fn a_late_answer_to_a_replaced_call_is_paid_unless_its_owner_has_failed() {
    for (has_failed, expected) in
        [(false, "rated 60 0.1300 0.0150"), (true, "rated 0 0.0000 0.0150")]
    {
        let mut world = Setup::default().world();
        let sent = world.ringing();
        if has_failed {
            world.take_over_with(Setup::default().routing());
        }
        world.is_served = Some(false);
        world.receive_over(Flow::udp(second_address(), caller()), invite("1"));
        world.receive(target(0), response(&sent, 200, SDP));
        assert_eq!(amounts(world.cdr()), expected);
    }
}

#[test]
fn an_answered_call_pays_at_least_its_minimum() {
    let mut world = Setup::default().world();
    world.receive(caller(), invite("1"));
    talk(&mut world, 0);
    assert_eq!(amounts(world.cdr()), "rated 60 0.1300 0.0150");
}

#[test]
fn a_further_fork_and_an_answer_after_a_failover_cost_only_the_operator() {
    let mut world = Setup::default().world();
    let (invite, _) = world.up();
    for _ in 0..2 {
        world.receive(target(0), response_tagged(&invite, 200, SDP, "other"));
    }
    assert_eq!(amounts(world.cdr()), "rated 0 0.0000 0.0150");
    assert_eq!(world.cdr().callee_call_id, invite.call_id());

    let mut world = World::with(|options| options.target_timeout = Duration::from_secs(3));
    world.engine.set_routing(Setup::default().routing());
    world.receive(caller(), invite_to("1", "+4930", SDP));
    let first = world.expect_sent("INVITE > target0");
    world.pass(3_000);
    world.respond(&first, 200, SDP);
    world.expect_sent("BYE > target0");
    let cdr = world.cdr();
    assert_eq!(amounts(cdr), "rated 0 0.0000 0.0015");
    assert_eq!(cdr.trunk_out.as_deref(), Some("carrier-a"));
    assert_eq!(cdr.cause.reason, EndReason::SurplusAnswer);
}

#[test]
fn the_cost_includes_the_time_that_the_answer_and_the_bye_were_queued() {
    let mut world = Setup::default().world();
    let invite = world.inviting();
    let arrived = world.now;
    world.skip(6_000);
    world.receive_queued(Flow::udp(switch(), target(0)), response(&invite, 200, SDP), arrived);
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    world.pass(60_000);
    let arrived = world.now;
    world.skip(6_000);
    let bye = request_from_caller("BYE", 2, &ok, "");
    world.receive_queued(Flow::udp(switch(), caller()), bye, arrived);
    assert_eq!(amounts(world.cdr()), "rated 60 0.1300 0.0360");
}

#[test]
fn an_outage_dates_back_the_price_but_not_the_cost() {
    let mut world = Setup::default().world();
    world.up();
    world.in_service();
    world.skip(89_000);
    world.in_service();
    world.pass(100);
    let probe = world.expect_sent("OPTIONS > caller");
    world.respond(&probe, 481, "");
    assert!(world.cdr().details.is_end_estimated);
    assert_eq!(amounts(world.cdr()), "rated 60 0.1300 0.0450");
}

/// Admits a call whose owner is cut off for `ms` before it can respond. Returns its ringing INVITE.
fn ring_after_cut(world: &mut World, ms: u64, is_taken_over: bool) -> Sent {
    world.decide = Decide::Withhold;
    world.receive(caller(), invite_to("1", "+1555", SDP));
    world.input(Input::Suspended(true));
    world.decide = Decide::Commit;
    world.commit_held();
    world.skip(ms);
    if is_taken_over {
        world.take_over_with(Setup::default().routing());
    } else {
        world.input(Input::Suspended(false));
    }
    world.pass(100);
    let sent = world.expect_sent("INVITE > target0");
    world.respond(&sent, 180, "");
    sent
}

/// Answers a call, whose caller sends its ACK after `ack_ms`, and its BYE `bye_ms` later.
fn answer_and_hang_up(world: &mut World, sent: &Sent, ack_ms: u64, bye_ms: u64) {
    world.respond(sent, 200, SDP);
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.pass(ack_ms);
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    world.pass(bye_ms);
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
}

/// How a call ends, and whether that shows a caller that has left.
type Ending = (fn(&mut World, &Sent), bool);

#[test]
fn an_attempt_that_its_caller_left_during_a_cut_costs_only_the_operator() {
    let endings: [Ending; 6] = [
        (|world, sent| answer_and_hang_up(world, sent, 200, 0), true),
        // The answer was stuck in a connection.
        (|world, sent| answer_and_hang_up(world, sent, 3_000, 0), true),
        (|world, sent| answer_and_hang_up(world, sent, 200, 700), false),
        (
            |world, sent| {
                world.receive(caller(), cancel("1"));
                world.respond(sent, 200, SDP);
            },
            true,
        ),
        (
            |world, sent| {
                world.respond(sent, 200, SDP);
                world.pass(33_000);
            },
            true,
        ),
        (
            |world, sent| {
                world.respond(sent, 200, SDP);
                world.pass(5_000);
                world.receive(target(0), request_from_callee("BYE", 1, &sent.message()));
            },
            true,
        ),
    ];
    for (index, (end, has_left)) in endings.into_iter().enumerate() {
        for cut_ms in [100, 500, 1_000, 2_000, 4_000, 7_000] {
            for is_taken_over in [false, true] {
                let mut world = Setup::default().world();
                let sent = ring_after_cut(&mut world, cut_ms, is_taken_over);
                end(&mut world, &sent);
                let cdr = world.cdr();
                let case = (index, cut_ms, is_taken_over);
                let is_free = cdr.duration_ms == 0 && cdr.rating.price == Some(Money::ZERO);
                assert_eq!(is_free, has_left && cut_ms > 100, "{case:?}");
                assert!(cdr.rating.cost > Some(Money::ZERO), "{case:?}");
            }
        }
    }
}

#[test]
fn a_retransmitted_invite_does_not_make_a_call_that_rang_in_time_free() {
    let mut world = Setup::default().world();
    world.receive(caller(), invite("1"));
    let sent = world.expect_sent("INVITE > target0");
    world.respond(&sent, 180, "");
    world.pass(1_000);
    world.take_over_with(Setup::default().routing());
    world.receive(caller(), invite("1"));
    answer_and_hang_up(&mut world, &sent, 20_000, 0);
    assert_eq!(world.cdr().duration_ms, 20_000);
}

#[test]
fn a_call_is_billed_if_no_fault_can_have_kept_its_100_from_the_caller() {
    let planned =
        [TransferReason::Drain, TransferReason::Failback].map(|reason| (1_200, Some(reason)));
    let late = [(8_500, Some(TransferReason::Failure)), (4_500, None)];
    for (after_ms, reason) in planned.into_iter().chain(late) {
        let mut world = Setup::default().world();
        world.receive(caller(), invite("1"));
        let sent = world.expect_sent("INVITE > target0");
        world.respond(&sent, 100, "");
        world.pass(after_ms);
        if let Some(reason) = reason {
            let calls = vec![world.record().into()];
            world.input(Input::Lost { slot: SLOT });
            world.input(Input::Gained { slot: SLOT, epoch: world.epoch, reason, calls });
        } else {
            world.input(Input::Suspended(true));
            world.skip(1_000);
            world.input(Input::Suspended(false));
        }
        answer_and_hang_up(&mut world, &sent, 25_000, 0);
        assert_eq!(world.cdr().duration_ms, 25_000, "{reason:?}");
    }
}

#[test]
fn a_caller_that_puts_off_the_timeout_of_its_ack_is_billed() {
    let flow = |port| Flow {
        transport: Transport::Tcp,
        ..Flow::udp(switch(), SocketAddr::new(caller().ip(), port))
    };
    let restart = |port: u16| invite("1").replace("z9hG4bKcaller1", &format!("z9hG4bK{port}"));
    let mut world = Setup::default().world();
    world.receive_over(flow(50_000), restart(50_000));
    let sent = world.expect_sent("INVITE > target0");
    world.pass(1_000);
    world.take_over_with(Setup::default().routing());
    world.respond(&sent, 200, SDP);
    for port in 50_001..50_004 {
        world.pass(20_000);
        world.receive_over(flow(port), restart(port));
    }
    world.pass(33_000);
    assert!(world.cdr().duration_ms > 60_000);
    assert!(world.cdr().rating.price > Some(Money::ZERO));
}

#[test]
fn a_reason_phrase_cannot_pass_for_an_abandoned_attempt() {
    let mut world = World::new();
    let busy = String::from_utf8(response(&world.inviting(), 486, "").to_vec()).unwrap();
    let fields = busy.split_once("\r\n").unwrap().1;
    world.receive(target(0), format!("SIP/2.0 486 {}\r\n{fields}", EndReason::Abandoned.text()));
    assert_eq!(world.cdr().cause.reason, EndReason::Busy);
}

#[test]
fn a_number_with_punctuation_is_recorded_and_priced_as_it_is_routed() {
    for dialed in ["+8-8(2)1234567", "%2B8%38.21234567"] {
        let mut world = Setup::default().world();
        world.receive(caller(), invite_to("1", dialed, SDP));
        talk(&mut world, 1_000);
        let cdr = world.cdr();
        assert_eq!((cdr.callee(), cdr.received_numbers().1), ("+8821234567", dialed));
        assert_eq!(amounts(cdr), "rated 60 6.0000 0.0500");
    }
}

#[test]
fn an_unpriced_call_is_rejected_or_passed_and_always_marked() {
    let mut world = Setup::default().world();
    world.receive(caller(), invite_to("1", "+331", SDP));
    world.expect_sent("403 INVITE > caller");
    assert_eq!(amounts(world.cdr()), "unpriced - - -");
    assert_eq!(&*world.cdr().cause.text, "no price for this number");
    assert!(format!("{:?}", world.events).contains(&format!("{:?}", RejectReason::Unpriced)));

    let passing = || Setup { unpriced: UnpricedPolicy::Pass, ..Setup::default() }.world();
    let mut world = passing();
    world.receive(caller(), invite_to("1", "+331", SDP));
    talk(&mut world, 60_000);
    assert_eq!(amounts(world.cdr()), "unpriced - - 0.0100");
    assert_eq!(flags(&world), ["unpriced"]);

    let mut world = passing();
    world.receive(caller(), invite_to("1", "+49900", SDP));
    world.expect_sent("403 INVITE > caller");
    assert_eq!(&*world.cdr().cause.text, "number blocked by the sell deck");
}

#[test]
fn an_emergency_call_is_free_and_a_tenant_without_a_deck_has_only_costs() {
    let mut world = Setup::default().world();
    world.receive(caller(), invite_to("1", "112", SDP));
    talk(&mut world, 60_000);
    assert_eq!(amounts(world.cdr()), "free 0 0.0000 -");

    let mut world = Setup { sell: Vec::new(), ..Setup::default() }.world();
    world.receive(caller(), invite("1"));
    talk(&mut world, 60_000);
    assert_eq!(amounts(world.cdr()), "no_deck - - 0.0300");
    assert_eq!(world.cdr().currency(), "EUR".parse().ok());
}

#[test]
fn a_route_skips_the_trunks_that_would_lose_money() {
    for (skips_unprofitable, number, expected) in [
        (false, "+4930", "INVITE > target0"),
        (true, "+4930", "INVITE > target1"),
        (true, "+1555", "INVITE > target0"),
        (true, "+49171", "503 INVITE > caller"),
    ] {
        let mut world = Setup { skips_unprofitable, ..Setup::default() }.world();
        world.receive(caller(), invite_to("1", number, SDP));
        world.expect_sent(expected);
    }
}

#[test]
fn a_redirect_to_another_number_is_priced_by_that_number() {
    let mut world = Setup::default().world();
    let sent = world.inviting();
    world.receive(target(0), super::redirects::moved(&sent, "sip:+8821@192.0.2.1"));
    talk(&mut world, 1_000);
    let billed: Vec<_> = world.state.cdrs.iter().map(amounts).collect();
    assert_eq!(billed, ["rated 0 0.0000 0.0000", "rated 60 6.0000 0.0500"]);
}

#[test]
fn a_customer_cannot_make_the_carrier_place_a_call() {
    for has_deck in [false, true] {
        let sell = Setup::default().sell.into_iter().filter(|_| has_deck).collect();
        let mut world = Setup { sell, ..Setup::default() }.world();
        let (_, ok) = world.up();
        let refer = request_from_caller("REFER", 2, &ok, "");
        let refer_to = "Refer-To: <sip:+8821@192.0.2.1>\r\nMax-Forwards";
        world.receive(caller(), refer.replace("Max-Forwards", refer_to));
        world.expect_sent("INVITE > target0");
        let charged = world.record().charged().iter().filter_map(|party| party.charge.sell_rate());
        assert!(charged.map(|rate| rate.prefix.as_str()).eq(has_deck.then_some("882")));
    }
}

#[test]
fn a_customer_cannot_reach_a_dear_number_by_its_own_routing_number() {
    let mut world = Setup::default().world();
    world.receive(caller(), invite_to("1", "+1555;rn=+8821234;npdi", SDP));
    let sent = world.expect_sent("INVITE > target0");
    assert!(!String::from_utf8_lossy(&sent.bytes).contains("+882"), "{sent:?}");
    assert_eq!(world.record().targets[0].cost.as_ref().unwrap().prefix.as_str(), "1");
}

/// Returns a world in which the PBX has called Bob, a user of `tenant`.
fn calling_bob(tenant: &str, setup: Setup) -> registrar_world::World {
    let mut world = registrar_world::World::new();
    world.engine.set_routing(setup.routing());
    world.state.put_user(aor("bob"), tenant, PASSWORD);
    world.state.bind(aor("bob"), switch(), &[(addr(PHONE), 1_000)]);
    let text = invite("1").replacen("+1555@192.0.2.1", "bob@example.com", 1);
    driver::World::receive(&mut world, caller(), text);
    world
}

const PHONE: &str = "203.0.113.5:5060";

#[test]
fn a_call_to_the_tenants_own_user_is_free_but_forwarding_it_is_not() {
    let mut world = calling_bob("acme", Setup::default());
    let world: &mut World = &mut world;
    let phone = world.expect_sent(&format!("INVITE > {PHONE}"));
    world.receive(phone.to, super::redirects::moved(&phone.message(), "sip:+8821@example.com"));
    talk(world, 1_000);
    let billed: Vec<_> = world.state.cdrs.iter().map(amounts).collect();
    assert_eq!(billed, ["free 0 0.0000 -", "rated 60 6.0000 0.0500"]);
    assert_eq!(world.state.cdrs[1].details.user, Some(aor("bob")));
}

#[test]
fn a_call_to_another_tenants_user_is_not_free() {
    let mut world = calling_bob("bobs", Setup::default());
    let world: &mut World = &mut world;
    world.expect_sent("403 INVITE > caller");
    assert_eq!(*world.cdr().pricing(), Pricing::Unpriced);
}

#[test]
fn a_route_test_shows_the_sell_price() {
    let from = "sip:1@h".to_owned();
    let to = "sip:+1555@h".to_owned();
    let call = TestedCall { from, to, trunk: Some("pbx".into()), ..TestedCall::default() };
    let engine = Setup::default().world().engine;
    let flow = Flow::udp(switch(), caller());
    let steps = engine.explain(&call, START, flow, &TrunksView::default()).steps;
    let expected =
        "sell price: deck \"retail\" has +1 at 0.1200 per minute, billed 60/60 plus 0.0100";
    assert!(steps.iter().any(|step| step.starts_with(expected)), "{steps:#?}");
}

#[test]
fn a_long_call_has_one_interim_record_an_hour_and_one_cdr() {
    const HOUR_MS: u64 = 3_600_000;
    let interim =
        |world: &World| -> Vec<String> { world.state.interim.iter().map(amounts).collect() };
    let mut world = Setup::default().world();
    let (_, ok) = world.up();
    world.pass(HOUR_MS - 1);
    assert_eq!(interim(&world), [""; 0]);
    world.pass(HOUR_MS / 2);
    world.take_over();
    world.pass(HOUR_MS + 1);
    assert_eq!(interim(&world), ["rated 3600 7.2100 1.8000", "rated 7200 14.4100 3.6000"]);
    assert!(world.state.cdrs.is_empty());
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    assert_eq!(amounts(world.cdr()), "rated 9000 18.0100 4.5000");

    let before = CdrId { position: 0, ..world.cdr().id };
    let at = world.now;
    let retention = world.state.cdr_retention().unwrap();
    let floor = retention.floor;
    let version = retention.version;
    let purge = PurgeCdrs { before, records: 1, floor, version, forced: true, manual: true, at };
    world.state.apply(&Command::Cdr(CdrCommand::Purge(purge)));
    assert_eq!(interim(&world), [""; 0], "they are purged like CDRs");
}

#[test]
fn nothing_of_a_paying_callers_bye_reaches_the_carrier() {
    let mut world = Setup::default().world();
    let (_, ok) = world.up();
    let bye = request_from_caller("BYE", 2, &ok, "");
    world.receive(caller(), bye.replace("Max-Forwards", "Date: never\r\nMax-Forwards"));
    let sent = world.expect_sent("BYE > target0");
    assert!(!String::from_utf8_lossy(&sent.bytes).contains("Date: never"));
}
