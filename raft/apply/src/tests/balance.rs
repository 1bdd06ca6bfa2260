//! Top-ups, reservations and charges. Unless a test says otherwise, a second costs one cent.

use std::assert_matches;
use std::sync::Arc;

use holdline_limit::LimitTable;
use holdline_model::balance::{Account, Reservation, SpendLimits, TopUp};
use holdline_model::deck::RatesId;
use holdline_model::limit::LimitReason;
use holdline_model::{
    CallTerms, Disposition, HangupBy, Money, Price, Pricing, Rate, RateTerms, Rejection,
    RouteDecision, SetConfig,
};
use proptest::prelude::*;

use super::calls::{answer, end, fail};
use super::*;

const DAY_MS: u64 = 86_400_000;
pub(super) const PER_SECOND: RateTerms = RateTerms {
    per_minute: Price::from_millionths(600_000),
    connect_fee: Price(0),
    minimum_s: 1,
    increment_s: 1,
};
const PER_MINUTE: RateTerms = RateTerms { minimum_s: 60, increment_s: 60, ..PER_SECOND };

pub(super) fn cents(cents: i128) -> Money {
    Money(cents * Money::ONE.0 / 100)
}

fn credit(limit: i128) -> SpendLimits {
    SpendLimits { credit: Some(cents(limit)), ..SpendLimits::default() }
}

fn prepaid(balance: i128) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.limit(credit(0));
    cluster.top_up("first", balance);
    cluster
}

pub(super) fn admission(call: u64, terms: RateTerms) -> Box<Admit> {
    let CallChange::Admit(mut admit) = admit() else { unreachable!() };
    let deck = "retail".into();
    let version = RatesId([1; 16]);
    let prefix = "1".into();
    let rate = Rate { deck, version, prefix, terms, exchange_rate: None, currency: None };
    let pricing = Pricing::Rated(Arc::new(rate));
    let decision = RouteDecision { pricing, ..RouteDecision::default() };
    admit.terms = Some(Arc::new(CallTerms { decision, ..CallTerms::default() }));
    admit.call_id = format!("call-{call}");
    admit
}

const fn id(nonce: u64) -> CallId {
    CallId { nonce, ..CALL }
}

fn shortage(reply: Reply) -> Option<(LimitReason, u16)> {
    if let Reply::Limited(rejection) = reply {
        Some((rejection.shortage, rejection.status))
    } else {
        None
    }
}

impl Cluster {
    fn limit(&mut self, limits: SpendLimits) -> Reply {
        let version =
            holdline_model::State::config(&self.state).unwrap().map_or(0, |config| config.version);
        let spend_limits = [("acme".into(), limits)].into();
        let set = SetConfig { spend_limits, ..config::command(config::version(version + 1)) };
        self.run(&Command::SetConfig(Box::new(set)))
    }

    fn top_up(&mut self, key: &str, amount: i128) -> Reply {
        let key = key.to_owned();
        let note = String::new();
        let actor = "ann".to_owned();
        let tenant = "acme".into();
        let amount = cents(amount);
        let at = Millis(self.index);
        self.run(&Command::TopUp(Box::new(TopUp { tenant, key, amount, note, actor, at })))
    }

    fn account(&self) -> Account {
        self.state.limits.accounts().get(&"acme".into()).cloned().unwrap_or_default()
    }

    /// Commits the next step of a call.
    fn step(&mut self, call: u64, at: u64, change: CallChange) -> Reply {
        let step = self.state.calls.get(&id(call)).map_or(0, |record| record.step.0);
        self.run(&call_command(id(call), 1, step + 1, at, change))
    }

    fn dial(&mut self, call: u64, at: u64, terms: RateTerms) -> Reply {
        self.step(call, at, CallChange::Admit(admission(call, terms)))
    }

    fn connect(&mut self, call: u64, at: u64, terms: RateTerms) {
        assert_matches!(self.dial(call, at, terms), Reply::Granted(grant) if grant.funds.is_some());
        assert_matches!(self.step(call, at, answer()), Reply::Granted(grant) if grant.funds.is_some());
    }

    fn held(&self, call: u64) -> Reservation {
        self.state.calls[&id(call)].reservations()[0].clone()
    }

    /// Acts as the owners of all calls until `until`: renews each reservation when it is due, and ends
    /// the call if that fails.
    fn talk(&mut self, until: u64) {
        loop {
            let calls = self.state.calls.values();
            let due = calls.filter_map(|record| {
                Some((record.reservation(None)?.due_at()?.0, record.call.nonce))
            });
            let Some((at, call)) = due.min().filter(|(at, _)| *at <= until) else { return };
            self.step(call, at, CallChange::Reserve);
            if self.state.calls[&id(call)]
                .reservation(None)
                .is_some_and(|reservation| reservation.exhausted.is_some())
            {
                self.step(call, at, end(HangupBy::Switch));
            }
        }
    }

    fn billed_seconds(&self) -> Vec<u64> {
        self.state.cdrs.iter().filter_map(|cdr| cdr.rating.billed_seconds).collect()
    }
}

#[test]
fn a_top_up_takes_effect_once_per_key() {
    let mut cluster = Cluster::new();
    assert_matches!(cluster.top_up("a", 500), Reply::At(_));
    assert_eq!(cluster.top_up("a", 500), Reply::Count(0));
    let reused = Rejection::TopUpKeyUsed { amount: cents(500) };
    assert_eq!(cluster.top_up("a", 600), Reply::Rejected(reused));
    assert_matches!(cluster.top_up("b", 0), Reply::Rejected(_));
    assert_matches!(cluster.top_up("b", -200), Reply::At(_));
    assert_eq!((cluster.account().balance(), cluster.account().top_ups), (cents(300), 2));
}

#[test]
fn a_ringing_call_holds_only_its_minimum_charge_and_returns_it() {
    let mut cluster = prepaid(3);
    for call in 1..=3 {
        assert_eq!(shortage(cluster.dial(call, 2_000, PER_SECOND)), None);
    }
    let rejected = Some((LimitReason::Balance, 402));
    assert_eq!(shortage(cluster.dial(4, 2_000, PER_SECOND)), rejected);
    cluster.step(1, 3_000, fail(486, Disposition::Busy));
    assert_eq!(shortage(cluster.dial(4, 3_000, PER_SECOND)), rejected, "a retransmission");
    assert_eq!(shortage(cluster.dial(5, 3_000, PER_SECOND)), None);
    assert_eq!((cluster.account().reserved, cluster.account().balance()), (cents(3), cents(3)));
}

#[test]
fn with_plenty_of_money_a_call_of_five_minutes_needs_no_renewal() {
    let mut cluster = prepaid(10_000);
    cluster.connect(1, 2_000, PER_SECOND);
    assert_eq!(cluster.held(1).until, Some(Millis(302_000)));
    let duplicate = cluster.run(&call_command(id(1), 1, 2, 2_000, answer()));
    let Reply::Granted(grant) = duplicate else { panic!("{duplicate:?}") };
    assert_eq!(grant.funds.unwrap().reservations, [cluster.held(1)]);
    cluster.step(1, 9_500, end(HangupBy::Caller));
    let Account { reserved, reservations, charged, .. } = cluster.account();
    assert_eq!((reserved, reservations, charged), (Money::ZERO, 0, cents(8)));
}

#[test]
fn concurrent_calls_use_up_the_balance_together_and_end_together() {
    let mut cluster = prepaid(1_000);
    (1..=10).for_each(|call| cluster.connect(call, 2_000, PER_SECOND));
    cluster.talk(u64::MAX);
    assert_eq!(cluster.account().balance(), Money::ZERO);
    let billed = cluster.billed_seconds();
    assert!(
        billed.len() == 10 && billed.iter().all(|seconds| (95..=125).contains(seconds)),
        "{billed:?}"
    );
    assert_eq!(cluster.account().calls_exhausted, 10);
}

#[test]
fn a_call_ends_before_an_increment_that_it_cannot_pay() {
    let mut cluster = prepaid(170);
    cluster.connect(1, 2_000, PER_MINUTE);
    cluster.talk(u64::MAX);
    assert_eq!((cluster.billed_seconds(), cluster.account().balance()), (vec![120], cents(50)));
}

#[test]
fn money_from_a_top_up_or_another_call_prolongs_a_call() {
    let mut cluster = prepaid(70);
    cluster.dial(1, 2_000, PER_MINUTE);
    cluster.connect(2, 2_000, PER_SECOND);
    cluster.talk(8_000);
    cluster.step(1, 8_000, fail(486, Disposition::Busy));
    cluster.top_up("second", 30);
    cluster.talk(u64::MAX);
    assert_eq!(cluster.billed_seconds(), [0, 100]);
}

#[test]
fn a_short_delay_of_the_end_is_not_billed_but_an_outage_is_billed_and_flagged() {
    for (late_ms, seconds, overrun) in [(2_500, 5, 0), (20_000, 25, 20)] {
        let mut cluster = prepaid(5);
        cluster.connect(1, 2_000, PER_SECOND);
        cluster.talk(6_000);
        cluster.step(1, 7_000 + late_ms, end(HangupBy::Caller));
        assert_eq!(cluster.billed_seconds(), [seconds]);
        assert_eq!(cluster.state.cdrs[0].rating.overrun, cents(overrun));
        assert_eq!(cluster.account().balance(), cents(-overrun));
    }
}

#[test]
fn time_beyond_the_reservation_is_billed_as_usual_if_there_is_money() {
    let mut cluster = prepaid(10_000);
    cluster.connect(1, 0, PER_SECOND);
    cluster.step(1, 302_000, end(HangupBy::Caller));
    assert_eq!(cluster.billed_seconds(), [302]);
    assert_eq!(cluster.account().overrun, Money::ZERO);
}

#[test]
fn a_tenant_is_spared_ten_abandoned_attempts_a_day_and_more_only_in_proportion_to_its_charges() {
    let abandon = |cluster: &mut Cluster, call: u64| {
        let cause = holdline_model::EndReason::Abandoned.cause(200);
        let end = holdline_model::End::new(HangupBy::Caller, cause);
        cluster.connect(call, 0, PER_SECOND);
        cluster.step(call, 5_000, CallChange::End(end));
    };
    let mut cluster = prepaid(100_000);
    (1..=11).for_each(|call| abandon(&mut cluster, call));
    cluster.connect(12, 0, PER_SECOND);
    cluster.step(12, 2_800_000, end(HangupBy::Caller));
    (13..=14).for_each(|call| abandon(&mut cluster, call));
    assert_eq!(cluster.billed_seconds()[9..], [0, 5, 2_800, 0, 5]);
}

#[test]
fn the_daily_limit_starts_again_at_midnight() {
    let mut cluster = Cluster::new();
    cluster.limit(SpendLimits { daily: Some(cents(30)), ..SpendLimits::default() });
    cluster.connect(1, DAY_MS, PER_SECOND);
    cluster.talk(u64::MAX);
    let rejected = Some((LimitReason::DailyLimit, 402));
    assert_eq!(shortage(cluster.dial(2, 2 * DAY_MS - 1, PER_SECOND)), rejected);
    cluster.connect(3, 2 * DAY_MS, PER_SECOND);
    cluster.talk(u64::MAX);
    assert_eq!(cluster.billed_seconds(), [30, 30]);
    // A node whose clock is behind does not bring the previous day back.
    assert_eq!(shortage(cluster.dial(4, 2 * DAY_MS - 1, PER_SECOND)), rejected);
}

#[test]
fn a_change_of_the_time_zone_grants_no_additional_daily_limit() {
    const HOUR_MS: u64 = 3_600_000;
    let mut cluster = Cluster::new();
    let limits = SpendLimits { daily: Some(cents(30)), ..SpendLimits::default() };
    cluster.limit(limits);
    cluster.connect(1, DAY_MS, PER_SECOND);
    cluster.talk(u64::MAX);
    let spend_limits = [("acme".into(), limits)].into();
    let mut set = SetConfig { spend_limits, ..config::command(config::version(2)) };
    set.customers.calendar.offsets = [(Millis(0), -5 * 3_600)].into();
    cluster.run(&Command::SetConfig(Box::new(set)));
    let rejected = Some((LimitReason::DailyLimit, 402));
    assert_eq!(shortage(cluster.dial(2, DAY_MS + 6 * HOUR_MS, PER_SECOND)), rejected);
    // The day after the change has 29 hours, and not 5.
    cluster.connect(3, 2 * DAY_MS, PER_SECOND);
    cluster.talk(u64::MAX);
    assert_eq!(shortage(cluster.dial(4, 3 * DAY_MS + 5 * HOUR_MS - 1, PER_SECOND)), rejected);
    cluster.connect(5, 3 * DAY_MS + 5 * HOUR_MS, PER_SECOND);
    cluster.talk(u64::MAX);
    assert_eq!(cluster.billed_seconds(), [30, 30, 30]);
    assert_eq!(cluster.account().spend.0, Millis(4 * DAY_MS + 5 * HOUR_MS));
}

#[test]
fn emergency_calls_and_free_calls_need_no_money() {
    let mut cluster = prepaid(-100);
    let mut emergency = admission(1, PER_SECOND);
    emergency.demand.is_emergency = true;
    emergency.demand.emergency_throttled = true;
    assert_eq!(shortage(cluster.step(1, 2_000, CallChange::Admit(emergency))), None);
    let free = RateTerms { per_minute: Price(0), ..PER_SECOND };
    assert_eq!(shortage(cluster.dial(2, 2_000, free)), None);
    assert_eq!([1, 2].map(|call| cluster.step(call, 3_000, answer())), [Reply::Done, Reply::Done]);
}

#[test]
fn after_a_limit_is_lowered_the_calls_share_what_is_left() {
    let mut cluster = Cluster::new();
    cluster.limit(credit(100_000));
    (1..=4).for_each(|call| cluster.connect(call, 0, PER_SECOND));
    cluster.actions.clear();
    cluster.limit(credit(100));
    assert!(cluster.actions.contains(&Action::ReservationsRevoked));
    for call in 1..=4 {
        cluster.step(call, 9_900, CallChange::Reserve);
        assert_eq!(cluster.held(call).exhausted, None, "others still hold too much");
    }
    cluster.talk(u64::MAX);
    assert_eq!(cluster.account().balance(), cents(-100));
}

#[test]
fn only_a_loss_of_money_revokes_reservations() {
    let mut cluster = prepaid(10_000);
    cluster.connect(1, 0, PER_SECOND);
    cluster.actions.clear();
    cluster.limit(credit(1));
    cluster.top_up("small", -100);
    assert!(!cluster.actions.contains(&Action::ReservationsRevoked));
    cluster.top_up("large", -9_800);
    assert!(cluster.actions.contains(&Action::ReservationsRevoked));
}

#[test]
fn a_call_that_outlives_its_tenants_limits_releases_its_reservation() {
    let mut cluster = prepaid(5);
    cluster.connect(1, 0, PER_SECOND);
    cluster.limit(SpendLimits::default());
    cluster.talk(u64::MAX);
    assert_eq!((cluster.account().reserved, cluster.state.cdrs.len()), (Money::ZERO, 0));
}

#[test]
fn the_currency_of_a_balance_cannot_change() {
    let with = |code: &str| SpendLimits { currency: code.parse().ok(), ..credit(0) };
    let mut cluster = prepaid(5);
    cluster.limit(with("EUR"));
    cluster.limit(SpendLimits::default());
    assert_matches!(cluster.limit(with("USD")), Reply::Rejected(Rejection::CurrencyInUse { .. }));
    cluster.top_up("refund", -5);
    assert_matches!(cluster.limit(with("USD")), Reply::At(_));
}

#[test]
fn accounts_survive_a_restart() {
    let mut cluster = prepaid(50);
    cluster.connect(1, 0, PER_SECOND);
    let stored = cluster.state.limits.take_changes().into_iter().filter_map(|(_, change)| change);
    let restored = LimitTable::restore(stored).unwrap();
    assert_eq!(restored.accounts().get(&"acme".into()), Some(&cluster.account()));
}

proptest! {
    #[test]
    fn the_account_agrees_with_the_records_and_is_never_overspent(
        steps in prop::collection::vec((0..5_u8, 1..12_u64, 0..4_000_u64), 1..120),
    ) {
        let mut cluster = prepaid(20);
        let mut now = 0;
        let mut paid = 20;
        for (kind, call, pause_ms) in steps {
            now += pause_ms;
            cluster.talk(now);
            let terms = RateTerms { connect_fee: Price(7), minimum_s: 3, increment_s: 2, ..PER_SECOND };
            match kind {
                0 => cluster.dial(call, now, if call % 2 == 0 { terms } else { PER_SECOND }),
                1 => cluster.step(call, now, answer()),
                2 => cluster.step(call, now, end(HangupBy::Caller)),
                3 => cluster.step(call, now, fail(486, Disposition::Busy)),
                _ => {
                    paid += 5;
                    cluster.top_up(&paid.to_string(), 5)
                }
            };
            let account = cluster.account();
            let held = cluster.state.calls.values().flat_map(|record| record.reservations());
            let prices = cluster.state.cdrs.iter().filter_map(|cdr| cdr.rating.price);
            prop_assert_eq!(account.reserved, held.map(|reservation| reservation.amount).sum::<Money>());
            prop_assert_eq!(account.balance(), cents(paid) - prices.sum::<Money>());
            prop_assert!(account.balance() >= account.reserved, "{:?}", account);
        }
    }
}

#[test]
fn a_side_charge_is_reserved_with_the_call_and_charged_once() {
    use holdline_model::{EndReason, NumberTerms, SideCharge, TransferKind};
    let rated = |call| {
        let mut admit = admission(call, PER_MINUTE);
        let terms = Arc::make_mut(admit.terms.as_mut().unwrap());
        let charges = vec![SideCharge {
            kind: TransferKind::Inbound,
            tenant: "acme".into(),
            number: "+4930555100".to_owned(),
            pricing: terms.decision.pricing.clone(),
            currency: None,
            cost: None,
        }];
        terms.number = Some(Box::new(NumberTerms { charges, ..NumberTerms::default() }));
        CallChange::Admit(admit)
    };
    let mut cluster = prepaid(119);
    assert_eq!(shortage(cluster.step(1, 1_000, rated(1))), Some((LimitReason::Balance, 402)));
    cluster.top_up("second", 1);
    cluster.step(2, 1_000, rated(2));
    assert_eq!(cluster.account().reserved, cents(120));
    cluster.step(2, 2_000, answer());
    let end = holdline_model::End::new(HangupBy::Caller, EndReason::CallerHangup.cause(200));
    let end = call_command(id(2), 1, 3, 9_000, CallChange::End(end));
    cluster.run(&end);
    cluster.run(&end);
    let billed: Vec<_> =
        cluster.state.cdrs.iter().map(|cdr| (cdr.details.kind, cdr.rating.price)).collect();
    assert_eq!(billed, [None, Some(TransferKind::Inbound)].map(|kind| (kind, Some(cents(60)))));
    assert_eq!((cluster.account().balance(), cluster.account().reserved), (cents(0), cents(0)));
}
