//! The limits of tenants and trunks, suspensions, fraud rules and wrong passwords. After every
//! command, a replica that is restored from storage must equal the running one.

use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_limit::{LimitRecord, LimitTable, TableChange};
use holdline_model::deck::RatesId;
use holdline_model::limit::{
    Capacity, Customer, CustomerCommand, CustomerLimits, Demand, ForeignCaller, FraudRule,
    LoginLimit, LoginReport, SuspendedBy, Suspension, TrunkPeers,
};
use holdline_model::{
    Attempt, CallTerms, Cause, Charge, End, EndReason, HangupBy, LimitTick, Money, Price, Pricing,
    Rate, RateTerms, Refer, RouteDecision, SetConfig, SetTrunk, Side, State as _, Transfer,
    TransferKind, TrunkDirection, limits,
};

use super::calls::{CALLEE, answer, end};
use super::*;

const COSTLY: &str = "+8821234";

struct World {
    cluster: Cluster,
    disk: BTreeMap<LimitRecord, TableChange>,
    now: u64,
    calls: u64,
}

impl World {
    fn new(change: impl FnOnce(&mut CustomerLimits)) -> Self {
        let mut world =
            Self { cluster: Cluster::new(), disk: BTreeMap::new(), now: 2_000, calls: 0 };
        world.configure(change);
        world
    }

    fn with_rule(rule: FraudRule) -> Self {
        Self::new(|limits| limits.fraud.push(rule))
    }

    fn configure(&mut self, change: impl FnOnce(&mut CustomerLimits)) {
        let mut customers = CustomerLimits::default();
        change(&mut customers);
        let next = config::version(self.cluster.state.configs.len() as u64 + 1);
        let set = SetConfig { customers, ..config::command(next) };
        assert_matches!(self.run(&Command::SetConfig(Box::new(set))), Reply::At(_));
    }

    /// Commits a configuration in which only these tenants exist.
    fn define(&mut self, tenants: &[&str]) {
        let mut set = config::command(config::version(self.cluster.state.configs.len() as u64 + 1));
        set.tenants.0 = tenants.iter().map(|tenant| (*tenant).into()).collect();
        assert_matches!(self.run(&Command::SetConfig(Box::new(set))), Reply::At(_));
    }

    fn run(&mut self, command: &Command) -> Reply {
        let reply = self.cluster.run(command);
        for (record, change) in self.cluster.state.limits.take_changes() {
            self.disk.remove(&record);
            self.disk.extend(change.map(|change| (record, change)));
        }
        let mut restored = LimitTable::restore(self.disk.values().cloned()).expect("valid");
        self.cluster.state.calls.values().for_each(|call| restored.restore_call(call));
        assert_eq!(&restored, self.table());
        reply
    }

    fn table(&self) -> &LimitTable {
        &self.cluster.state.limits
    }

    /// Lets time pass with a tick each second, as the leader proposes them.
    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now += 1_000;
            if self.table().needs_tick() {
                self.run(&Command::LimitTick(LimitTick { node: NodeId(1), at: Millis(self.now) }));
            }
        }
    }

    /// Proposes a new call of tenant `acme`. Returns its ID, or the name of the rejecting limit.
    fn call(&mut self, change: impl FnOnce(&mut Admit)) -> Result<CallId, String> {
        self.calls += 1;
        self.retransmit(change)
    }

    /// Proposes the INVITE of the last call again.
    fn retransmit(&mut self, change: impl FnOnce(&mut Admit)) -> Result<CallId, String> {
        let CallChange::Admit(mut admit) = admit() else { panic!("not an admission") };
        admit.call_id = format!("call-{}", self.calls);
        admit.demand.called = COSTLY.to_owned();
        change(&mut admit);
        let id = CallId { nonce: self.calls, ..CALL };
        let reply = self.run(&call_command(id, 1, 1, self.now, CallChange::Admit(admit)));
        outcome(&reply).map(|()| id)
    }

    fn next(&mut self, call: CallId, change: CallChange) -> Result<(), String> {
        let step = self.cluster.state.calls[&call].step.0 + 1;
        outcome(&self.run(&call_command(call, 1, step, self.now, change)))
    }

    fn established(&mut self, change: impl FnOnce(&mut Admit)) -> CallId {
        let call = self.call(change).expect("admitted");
        self.next(call, answer()).expect("answered");
        self.next(call, CallChange::AckSeen(Bytes::new())).expect("confirmed");
        call
    }

    fn trunk_out(&self, call: CallId) -> &str {
        self.cluster.state.calls[&call].trunk(Side::Callee).expect("a target")
    }

    fn suspend(&mut self, customer: Customer, hangs_up: bool) {
        let since = Millis(self.now);
        let by = SuspendedBy::Token("root".into());
        let suspension = Suspension { since, by, reason: String::new(), hangs_up };
        self.run(&Command::Customer(Box::new(CustomerCommand::Suspend(customer, suspension))));
    }

    fn resume(&mut self, customer: Customer) {
        let at = Millis(self.now);
        self.run(&Command::Customer(Box::new(CustomerCommand::Resume { customer, at })));
    }

    fn report(&mut self, node: u64, failures: u32, peer: Option<&str>) {
        let report = LoginReport {
            node: NodeId(node),
            at: Millis(self.now),
            failures: vec![("trunk pbx".into(), failures)],
            peers: peer
                .iter()
                .map(|address| ("pbx".into(), address.parse().expect("valid")))
                .collect(),
        };
        self.run(&Command::Customer(Box::new(CustomerCommand::Logins(report))));
    }

    fn to_end(&self) -> Vec<CallId> {
        self.table().calls_to_end().collect()
    }

    fn alerts(&self) -> Vec<String> {
        let alerts = self.table().fraud_alerts(Millis(self.now));
        alerts.map(|(key, threshold)| format!("{}: {threshold}", key.customer)).collect()
    }
}

fn outcome(reply: &Reply) -> Result<(), String> {
    assert!(!matches!(reply, Reply::Rejected(_)), "{reply:?}");
    if let Reply::Limited(rejection) = reply {
        Err(format!("{} {}", rejection.status, rejection.class))
    } else {
        Ok(())
    }
}

fn acme() -> Customer {
    Customer::of_tenant(&"acme".into())
}

fn user(name: &str) -> Customer {
    Customer { user: format!("{name}@example.com").parse().ok(), ..acme() }
}

fn plain(_: &mut Admit) {}

fn emergency(admit: &mut Admit) {
    admit.demand.is_emergency = true;
}

fn of_other(admit: &mut Admit) {
    admit.tenant = "other".into();
    admit.trunk = "other-in".into();
}

/// Makes it a call of `acme` to a number that `other` forwards.
fn forwarded(admit: &mut Admit) {
    admit.tenant = "other".into();
    let caller = ForeignCaller { tenant: "acme".into(), called: "+4930".to_owned() };
    admit.demand.foreign_caller = Some(Box::new(caller));
}

fn by(name: &'static str) -> impl Fn(&mut Admit) {
    move |admit| {
        (admit.trunk, admit.from) = (Target::USERS.into(), format!("sip:{name}@example.com"))
    }
}

/// Returns a rate of this many units per minute, billed by the second.
fn rate(per_minute: u64) -> Arc<Rate> {
    let per_minute = Price(per_minute * Price::ONE.0);
    let terms = RateTerms { per_minute, minimum_s: 1, increment_s: 1, ..RateTerms::default() };
    let deck = "retail".into();
    let prefix = "882".into();
    let version = RatesId([0; 16]);
    Arc::new(Rate { deck, version, prefix, terms, exchange_rate: None, currency: None })
}

fn decision(per_minute: u64) -> RouteDecision {
    RouteDecision { pricing: Pricing::Rated(rate(per_minute)), ..RouteDecision::default() }
}

fn priced(per_minute: u64) -> impl Fn(&mut Admit) {
    move |admit| {
        let terms = CallTerms { decision: decision(per_minute), ..CallTerms::default() };
        admit.terms = Some(Arc::new(terms));
    }
}

/// Returns the change by which the callee, of tenant `acme`, transfers the caller.
fn transfer() -> CallChange {
    let mut dial = joining::party(Side::Callee, vec![Target { party: 2, ..target("out-3") }]);
    let charge = Charge {
        kind: TransferKind::Transfer,
        tenant: "acme".into(),
        trunk: "out-1".into(),
        source: flow("127.0.0.21:5080").peer,
        call_id: "callee".to_owned(),
        from: "sip:bob@example.com".to_owned(),
        to: format!("sip:{COSTLY}@example.com"),
        demand: Demand { called: COSTLY.to_owned(), ..Demand::default() },
        decision: Some(decision(60)),
        max_duration: None,
        order: None,
        fallback: None,
        is_at_tenant: false,
    };
    let refer = Some(Refer { cseq: 2, is_subscribed: false });
    dial.transfer = Some(Transfer { leg: CALLEE, refer, charge: Some(charge) }.into());
    CallChange::Dial(dial)
}

fn rule() -> FraudRule {
    let prefixes = vec!["+882".into()];
    FraudRule { name: "sat".into(), prefixes, window_ms: 60_000, ..FraudRule::default() }
}

const fn channels(most: u32) -> Capacity {
    Capacity { cps: None, channels: Some(most) }
}

const fn cps(most: u32) -> Capacity {
    Capacity { cps: Some(most), channels: None }
}

fn rejected<T>(text: &str) -> Result<T, String> {
    Err(text.to_owned())
}

#[test]
fn the_channels_of_a_tenant_count_its_calls_and_transfers_only() {
    let mut world = World::new(|limits| limits.tenants = [("acme".into(), channels(1))].into());
    let first = world.established(plain);
    let foreign = world.established(of_other);
    assert_eq!(world.call(plain), rejected("503 tenant.channels"));
    assert_eq!(world.next(foreign, transfer()), rejected("503 tenant.channels"));
    assert_eq!(world.next(first, end(HangupBy::Caller)), Ok(()));
    assert_eq!(world.next(foreign, transfer()), Ok(()));
    assert_eq!(world.call(plain), rejected("503 tenant.channels"));
    assert!(world.call(emergency).is_ok());
    assert_eq!(world.table().calls_of_tenant("acme"), 2);
}

#[test]
fn a_forwarded_call_is_within_the_capacity_of_its_caller_and_of_its_payer() {
    for tenant in ["acme", "other"] {
        let mut world = World::new(|limits| limits.tenants = [(tenant.into(), channels(1))].into());
        let first = world.established(forwarded);
        assert_eq!(world.call(forwarded), rejected("503 tenant.channels"));
        assert_eq!(world.next(first, end(HangupBy::Caller)), Ok(()));
        assert!(world.call(forwarded).is_ok());

        let mut world = World::new(|limits| limits.tenants = [(tenant.into(), cps(1))].into());
        assert!(world.call(forwarded).is_ok());
        assert_eq!(world.call(forwarded), rejected("503 tenant.cps"));
    }
}

#[test]
fn fraud_rules_count_a_forwarded_call_for_its_caller_by_the_dialed_number_and_without_spend() {
    let any = FraudRule { name: "any".into(), prefixes: Vec::new(), ..rule() };
    let prefixes = vec!["+49".into()];
    let dialed = FraudRule { name: "dialed".into(), prefixes, max_attempts: Some(1), ..rule() };
    let cases = [
        (dialed, acme()),
        (FraudRule { max_attempts: Some(1), ..rule() }, Customer::of_tenant(&"other".into())),
        (FraudRule { max_spend: Some(Money(1)), ..any }, Customer::of_tenant(&"other".into())),
    ];
    for (rule, expected) in cases {
        let mut world = World::with_rule(FraudRule { suspends: true, ..rule });
        world.established(|admit| {
            forwarded(admit);
            priced(60)(admit);
        });
        world.pass(3);
        assert_eq!(world.call(forwarded), rejected("403 suspension"));
        let suspended = world.table().suspensions().map(|(customer, _)| customer);
        assert_eq!(suspended.collect::<Vec<_>>(), [&expected]);
    }
}

#[test]
fn the_cps_of_a_tenant_refills_and_survives_other_changes() {
    let limit = |limits: &mut CustomerLimits| limits.tenants = [("acme".into(), cps(2))].into();
    let mut world = World::new(limit);
    for _ in 0..3 {
        assert!(world.call(plain).is_ok() && world.call(plain).is_ok());
        assert_eq!(world.call(plain), rejected("503 tenant.cps"));
        assert!(world.call(of_other).is_ok());
        world.pass(3);
    }
    assert!(world.call(plain).is_ok() && world.call(plain).is_ok());
    world.configure(|limits| {
        limit(limits);
        limits.fraud.push(rule());
    });
    assert_eq!(world.call(plain), rejected("503 tenant.cps"));
}

#[test]
fn the_channels_of_a_trunk_count_both_directions_and_a_full_trunk_is_skipped() {
    let mut world = World::new(|limits| limits.trunks = [("out-1".into(), channels(2))].into());
    let from_it =
        |admit: &mut Admit| (admit.trunk, admit.targets) = ("out-1".into(), vec![target("x")]);
    assert!(world.call(from_it).is_ok());
    assert_eq!(
        world.call(|admit| (admit.trunk, admit.targets) = ("out-1".into(), vec![target("out-1")])),
        rejected("503 trunk.channels"),
        "a call that returns to its trunk needs two channels"
    );
    let calls = [(); 2].map(|()| world.call(plain).expect("admitted"));
    assert_eq!(calls.map(|call| world.trunk_out(call)), ["out-1", "out-2"]);
    assert_eq!(world.call(from_it), rejected("503 trunk.channels"));
    assert_eq!(world.table().calls_of_trunk("out-1"), 2);
}

#[test]
fn the_cps_of_a_trunk_also_holds_for_calls_that_fail_over_to_it() {
    let mut world = World::new(|limits| limits.trunks = [("out-2".into(), cps(1))].into());
    let targets = Vec::new();
    let best = None;
    let failover = CallChange::Attempt(Box::new(Attempt { targets, best, ..Attempt::new(1) }));
    let [first, second] = [(); 2].map(|()| world.call(plain).expect("admitted"));
    assert_eq!(world.next(first, failover.clone()), Ok(()));
    assert_eq!(world.next(second, failover), rejected("503 trunk.cps"));
    let skipping = world.call(|admit| admit.targets.reverse()).expect("admitted");
    assert_eq!(world.trunk_out(skipping), "out-1");
    assert_eq!(world.call(|admit| admit.trunk = "out-2".into()), rejected("503 trunk.cps"));
}

#[test]
fn a_suspension_stops_calls_and_transfers_until_it_is_ended() {
    let mut world = World::new(|_| {});
    let foreign = world.established(of_other);
    world.suspend(acme(), false);
    assert_eq!(world.next(foreign, transfer()), rejected("403 suspension"));
    assert_eq!(world.call(by("alice")), rejected("403 suspension"));
    assert_eq!(world.call(forwarded), rejected("403 suspension"));
    assert!(world.call(of_other).is_ok() && world.call(emergency).is_ok());
    let throttled = |admit: &mut Admit| {
        admit.demand.is_emergency = true;
        admit.demand.emergency_throttled = true;
    };
    assert!(world.call(throttled).is_ok());
    world.configure(|_| {});
    assert_eq!(world.call(plain), rejected("403 suspension"), "it is not configuration");
    assert_eq!(world.to_end(), []);
    world.resume(acme());
    assert_eq!(world.retransmit(plain), rejected("403 suspension"), "the caller has its response");
    assert!(world.call(plain).is_ok());
}

#[test]
fn a_ringing_call_of_a_suspended_tenant_does_not_fail_over() {
    let mut world = World::new(|_| {});
    let attempt = Attempt::new(1);
    let failover = CallChange::Attempt(Box::new(attempt));
    let ordinary = world.call(plain).expect("admitted");
    let urgent = world.call(emergency).expect("admitted");
    world.suspend(acme(), false);
    assert_eq!(world.next(ordinary, failover.clone()), rejected("403 suspension"));
    assert_eq!(world.next(urgent, failover), Ok(()));
}

#[test]
fn a_removed_tenant_pays_for_no_new_call_and_its_active_calls_end_with_their_price() {
    let mut world = World::new(|_| {});
    world.define(&["acme", "other"]);
    let own = world.established(priced(60));
    let foreign = world.established(of_other);
    world.established(emergency);
    world.define(&["other"]);
    assert_eq!(world.to_end(), [own]);
    assert_eq!(world.call(by("alice")), rejected("403 suspension"));
    assert_eq!(world.next(foreign, transfer()), rejected("403 suspension"));
    assert_eq!(world.call(forwarded), rejected("403 suspension"));
    assert!(world.call(of_other).is_ok() && world.call(emergency).is_ok());
    assert!(world.call(|admit| admit.tenant = "selftest".into()).is_ok());
    world.pass(2);
    let end = End::new(HangupBy::Admin, EndReason::AdminHangup.cause(200));
    assert_eq!(world.next(own, CallChange::End(end)), Ok(()));
    let cdr = &world.cluster.state.cdrs[0];
    assert_eq!(cdr.cause.reason, EndReason::Suspended);
    assert!(cdr.rating.price > Some(Money::ZERO), "{cdr:?}");
    world.define(&["acme", "other"]);
    assert!(world.call(plain).is_ok());
}

#[test]
fn a_rated_inbound_call_ends_with_the_removal_of_its_payer_but_not_with_a_suspension() {
    use holdline_model::{NumberTerms, SideCharge};
    let mut world = World::new(|_| {});
    world.define(&["acme", "other"]);
    let inbound = world.established(|admit| {
        of_other(admit);
        let charges = vec![SideCharge {
            kind: TransferKind::Inbound,
            tenant: "acme".into(),
            number: COSTLY.to_owned(),
            pricing: decision(60).pricing,
            currency: None,
            cost: None,
        }];
        let number = Some(Box::new(NumberTerms { charges, ..NumberTerms::default() }));
        admit.terms = Some(Arc::new(CallTerms { number, ..CallTerms::default() }));
    });
    world.suspend(acme(), true);
    assert_eq!(world.to_end(), []);
    world.define(&["other"]);
    assert_eq!(world.to_end(), [inbound]);
}

#[test]
fn the_suspension_of_a_user_affects_no_other_user() {
    let mut world = World::new(|_| {});
    let [alice, _] = ["alice", "bob"].map(|name| world.established(by(name)));
    world.suspend(user("alice"), true);
    assert_eq!(world.call(by("alice")), rejected("403 suspension"));
    assert!(world.call(by("bob")).is_ok() && world.call(plain).is_ok());
    assert_eq!(world.to_end(), [alice]);
    world.resume(acme());
    assert_eq!(world.call(by("alice")), rejected("403 suspension"));
    world.resume(user("alice"));
    assert_eq!(world.to_end(), []);
}

#[test]
fn hanging_up_covers_what_the_tenant_pays_for_except_emergency_calls() {
    let mut world = World::new(|_| {});
    let own = world.established(plain);
    let transferred = world.established(of_other);
    assert_eq!(world.next(transferred, transfer()), Ok(()));
    let ringing = world.call(plain).expect("admitted");
    world.established(emergency);
    world.established(of_other);
    world.suspend(acme(), true);
    world.suspend(acme(), false);
    assert_eq!(world.to_end(), [own, transferred, ringing]);
    let cause: Cause = EndReason::AdminHangup.cause(200);
    assert_eq!(world.next(own, CallChange::End(End::new(HangupBy::Admin, cause))), Ok(()));
    assert_eq!(world.cluster.state.cdrs[0].cause, EndReason::Suspended.cause(200));
    assert_eq!(world.to_end(), [transferred, ringing]);
}

#[test]
fn a_disabled_trunk_sends_no_calls_unless_only_its_outbound_direction_is_disabled() {
    let mut world = World::new(|_| {});
    let foreign = world.established(of_other);
    for (direction, is_accepted) in [
        (Some(TrunkDirection::Both), false),
        (Some(TrunkDirection::Outbound), true),
        (Some(TrunkDirection::Inbound), false),
        (None, true),
    ] {
        let set = SetTrunk { trunk: "in".into(), disabled: direction, at: Millis(1) };
        world.run(&Command::SetTrunk(set));
        assert_eq!(world.call(plain).is_ok(), is_accepted, "{direction:?}");
        assert!(world.call(emergency).is_ok());
    }
    let disabled = Some(TrunkDirection::Both);
    world.run(&Command::SetTrunk(SetTrunk { trunk: "out-1".into(), disabled, at: Millis(1) }));
    assert_eq!(world.next(foreign, transfer()), rejected("503 trunk.disabled"));
}

#[test]
fn too_many_attempts_raise_an_alarm_that_clears_with_the_window() {
    let mut world = World::with_rule(FraudRule { max_attempts: Some(2), ..rule() });
    assert!(world.call(plain).is_ok() && world.call(by("alice")).is_ok());
    assert!(world.retransmit(by("alice")).is_ok() && world.call(of_other).is_ok());
    assert!(world.call(emergency).is_ok());
    assert!(world.call(|admit| admit.demand.called = "+4930".to_owned()).is_ok());
    world.pass(59);
    assert_eq!(world.alerts(), [""; 0]);
    assert!(world.call(plain).is_ok(), "an alarm rejects nothing");
    assert_eq!(world.alerts(), ["tenant acme: 3 attempts in 1m exceed max_attempts (2)"]);
    world.pass(66);
    assert!(world.call(plain).is_ok());
    assert_eq!(world.alerts(), [""; 0]);
    let stored = world.disk.keys().filter(|record| matches!(record, LimitRecord::Fraud(_)));
    assert_eq!(stored.count(), 1, "the counter of the other tenant is evicted");
}

#[test]
fn one_concurrent_call_too_many_suspends_the_user_and_ends_its_calls() {
    let is_per_user = true;
    let suspends = true;
    let hangs_up = true;
    let rule = FraudRule { max_concurrent: Some(1), is_per_user, suspends, hangs_up, ..rule() };
    let mut world = World::with_rule(rule);
    let first = world.established(by("alice"));
    assert_eq!(world.next(first, end(HangupBy::Caller)), Ok(()));
    let second = world.established(by("alice"));
    assert!(
        world.call(by("bob")).is_ok() && world.call(plain).is_ok() && world.call(plain).is_ok()
    );
    assert_eq!(world.call(by("alice")), rejected("403 suspension"));
    assert_eq!(world.to_end(), [second]);
    let suspended: Vec<_> =
        world.table().suspensions().map(|(customer, why)| (customer, &why.by)).collect();
    assert_eq!(suspended, [(&user("alice"), &SuspendedBy::Rule("sat".into()))]);
}

#[test]
fn a_surplus_answer_counts_as_spend_only_if_the_caller_has_canceled() {
    use holdline_model::{AnswerId, Cancel, CancelCause, Fail, Surplus};
    let cases = [(HangupBy::Caller, CancelCause::Caller), (HangupBy::Timer, CancelCause::NoAnswer)];
    for (by, cause) in cases {
        let rule = FraudRule { max_spend: Some(Money(1)), suspends: true, ..rule() };
        let mut world = World::with_rule(rule);
        let call = world.call(priced(60)).expect("admitted");
        let fail = Fail::new(0, by, EndReason::Canceled.cause(487));
        let surplus = Surplus { answer: AnswerId { attempt: 0, fork: 1 }, is_abandoned: false };
        world.next(call, CallChange::Cancel(Cancel { cause })).expect("canceled");
        world.next(call, CallChange::Fail(Box::new(fail))).expect("ended");
        world.next(call, CallChange::Surplus(surplus)).expect("billed");
        assert_eq!(world.table().suspension(&acme()).is_some(), by == HangupBy::Caller);
    }
}

#[test]
fn spend_is_checked_while_calls_run_and_a_resumed_tenant_starts_from_zero() {
    let max_spend = Some(Money::ONE.scaled(30, 1));
    let mut world = World::with_rule(FraudRule { max_spend, suspends: true, ..rule() });
    let first = world.established(priced(60));
    world.pass(10);
    assert_eq!(world.next(first, end(HangupBy::Caller)), Ok(()));
    let running = [(); 2].map(|()| world.established(priced(60)));
    world.pass(10);
    assert_eq!(world.table().suspension(&acme()), None, "10 + 2 × 10 is not above 30");
    world.pass(1);
    assert_eq!(world.alerts(), ["tenant acme: spend of 32.0000 in 1m exceeds max_spend (30.0000)"]);
    assert_eq!(world.call(plain), rejected("403 suspension"));
    world.pass(1);
    world.resume(acme());
    world.pass(40);
    assert_eq!(world.next(running[0], end(HangupBy::Caller)), Ok(()));
    assert_eq!((world.table().suspension(&acme()), world.alerts()), (None, Vec::new()));
    world.established(priced(60));
    world.pass(31);
    assert!(world.table().suspension(&acme()).is_some());
}

#[test]
fn a_rule_matches_by_the_sell_rate_or_else_the_cost_and_counts_transfers() {
    let prefixes = Vec::new();
    let min_rate = Some(Money::ONE.scaled(2, 1));
    let rule = FraudRule { prefixes, min_rate, max_attempts: Some(2), suspends: true, ..rule() };
    let mut world = World::with_rule(rule);
    assert!(world.call(plain).is_ok() && world.call(priced(1)).is_ok());
    assert!(world.call(priced(2)).is_ok());
    assert!(world.call(|admit| admit.targets[0].cost = Some(rate(3))).is_ok());
    let foreign = world.established(of_other);
    assert_eq!(world.alerts(), [""; 0]);
    assert_eq!(world.next(foreign, transfer()), rejected("403 suspension"));
    assert!(world.table().suspension(&acme()).is_some());
}

#[test]
fn a_prefix_matches_every_notation_that_a_deck_prices_as_that_prefix() {
    let is_counted = |prefix: &str, called: &str, is_rated: bool| {
        let prefixes = vec![prefix.into()];
        let rule = FraudRule { prefixes, max_attempts: Some(0), suspends: true, ..rule() };
        let dial = |admit: &mut Admit| {
            admit.demand.called = called.to_owned();
            admit.targets[0].cost = is_rated.then(|| rate(3));
        };
        World::with_rule(rule).call(dial).is_err()
    };
    for called in ["+8821234", "008821234", "0118821234", "8821234"] {
        assert!(is_counted("+882", called, true), "{called}");
        assert!(is_counted("882", called, true), "{called}");
        assert!(is_counted("+882", called, false), "{called} without a deck");
    }
    assert!(!is_counted("+882", "08821234", true), "a national number");
    assert!(!is_counted("+882", "8821", false), "an extension");
}

#[test]
fn a_tenant_with_too_many_suspended_users_is_suspended_itself() {
    let rule = FraudRule { max_attempts: Some(0), is_per_user: true, suspends: true, ..rule() };
    let mut world = World::with_rule(rule);
    let by_rule = SuspendedBy::Rule("sat".into());
    let suspension =
        Suspension { since: Millis(1), by: by_rule, reason: String::new(), hangs_up: false };
    for number in 1..limits::MAX_SUSPENDED_USERS {
        assert!(world.cluster.state.limits.suspend(&user(&number.to_string()), suspension.clone()));
    }
    assert_eq!(world.call(by("alice")), rejected("403 suspension"));
    assert!(world.call(plain).is_ok());
    assert_eq!(world.call(by("bob")), rejected("403 suspension"));
    assert_eq!(world.call(plain), rejected("403 suspension"));
}

#[test]
fn wrong_passwords_from_all_nodes_share_one_bucket() {
    let mut world = World::new(|limits| limits.logins = LoginLimit { per_hour: 3_600, burst: 5 });
    world.report(1, 2, None);
    world.report(2, 2, None);
    assert_eq!(world.table().guesses_left("trunk pbx"), Some(1));
    world.report(1, 1, None);
    world.report(3, 1, None);
    assert_eq!(world.table().throttled_logins(9), ["trunk pbx"]);
    assert_eq!(world.table().guesses_left("trunk other"), Some(5));
    world.pass(1);
    assert_eq!(world.table().guesses_left("trunk pbx"), Some(0), "the sixth guess is a debt");
    world.pass(1);
    assert_eq!(world.table().guesses_left("trunk pbx"), Some(1));
    world.pass(6);
    assert!(!world.table().needs_tick(), "the full bucket is evicted");
}

#[test]
fn a_trunk_has_one_known_port_per_address_and_a_bounded_number_of_addresses() {
    let mut world = World::new(|_| {});
    for host in (1..=20).chain([20]) {
        let port = 5_000 + world.cluster.index;
        world.report(1, 0, Some(&format!("192.0.2.{host}:{port}")));
    }
    let TrunkPeers(peers) = world.cluster.state.keyed(b"pbx").expect("readable").expect("stored");
    let hosts: Vec<String> = peers.iter().map(|peer| peer.ip().to_string()).collect();
    assert_eq!(hosts, (5..=20).map(|host| format!("192.0.2.{host}")).collect::<Vec<_>>());
}
