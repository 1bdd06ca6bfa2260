//! Each test changes one detail of a good call, and expects exactly the harms that follow.

use holdline_model::{Disposition, EndReason, HangupBy, Relocation, TransferKind};
use holdline_peer::{Anomaly, Kind, UaMethod, UaRole};

use crate::api::{Progress, Request, problems};
use crate::example::{address, bill, dialog};
use crate::{Allowance as A, Condition as C, Harm as H, *};

/// A call of 20 s, without and with a move to node 2 at 15 s.
const CALLER: &str = "0>INVITE, 5<100 INVITE, 20<200 INVITE, 20>ACK, 20000>BYE, 20010<200 BYE";
const CALLEE: &str = "6<INVITE, 10>200 INVITE, 22<ACK, 20010<BYE, 20010>200 BYE";
const MOVED_CALLER: &str = "0>INVITE, 20<200 INVITE, 20>ACK, 15000<INVITE@2, 15000>200 INVITE@2, \
                            15020<ACK@2, 20000>BYE@2, 20010<200 BYE@2";
const MOVED_CALLEE: &str = "6<INVITE, 10>200 INVITE, 22<ACK, 15000<INVITE@2, 15000>200 INVITE@2, \
                            15020<ACK@2, 20010<BYE@2";

/// The history of one call that is meant to be answered.
struct Run(History);

fn run(caller: &str, callees: &[&str], billed_ms: Option<u64>) -> Run {
    let callees = callees.iter().map(|events| dialog("1", UaRole::Callee, events));
    let dialogs = callees.chain([dialog("1", UaRole::Caller, caller)]);
    Run(History::new(dialogs, billed_ms.map(|ms| bill("1", ms))))
        .with(|call| call.plan.status = Some(200))
}

fn good() -> Run {
    run(CALLER, &[CALLEE], Some(20_000))
}

impl Run {
    fn with(mut self, change: impl FnOnce(&mut Call)) -> Self {
        change(self.0.call("1"));
        self
    }

    fn incident(mut self, condition: C, site: Option<Site>, from: u64, until: u64) -> Self {
        let address = site.is_none().then_some(address(1));
        let new = Incident { condition, site, address, from, until, recovered: until + 4_000 };
        self.0.incidents = self.0.incidents.iter().copied().chain([new]).collect();
        self
    }

    /// Adds a fault of 10 s at node 1, on one LAN.
    fn lan(self, condition: C, from: u64) -> Self {
        self.incident(condition, None, from, from + 10_000)
    }

    /// Adds a fault at a site with a fixed address.
    fn site(self, node: u8, condition: C, from: u64, ms: u64) -> Self {
        let site = Site { address: address(node), scope: Scope::Fixed };
        self.incident(condition, Some(site), from, from + ms)
    }

    fn lost(self, from: u64) -> Self {
        self.site(1, C::Off, from, 60_000)
    }

    fn found(&self) -> Vec<(H, Option<A>)> {
        check(&self.0).findings.iter().map(|finding| (finding.harm, finding.allowance)).collect()
    }

    #[track_caller]
    fn harms(&self, harms: &[H]) {
        assert_eq!(self.found(), harms.iter().map(|harm| (*harm, None::<A>)).collect::<Vec<_>>());
    }

    #[track_caller]
    fn allows(&self, allowed: &[(H, A)]) {
        let expected: Vec<_> =
            allowed.iter().map(|(harm, allowance)| (*harm, Some(*allowance))).collect();
        assert_eq!(self.found(), expected);
        for (_, allowance) in allowed {
            let guarantees = include_str!("../../../jepsen/README.md");
            assert!(
                guarantees.contains(&format!("`{allowance:?}`")),
                "{allowance:?} is not stated"
            );
        }
    }
}

#[test]
fn a_good_call_needs_no_allowance() {
    assert_eq!(check(&good().0).to_string(), "1 calls, 0 harmed, allowances: none");
    good().lan(C::NoQuorum, 15_000).harms(&[]);
}

#[test]
fn no_fault_excuses_a_call_that_was_placed_after_the_recovery() {
    let shed = || run("0>INVITE, 5<503 INVITE, 5>ACK", &[], None).lan(C::Overloaded, 0);
    shed().allows(&[(H::Failed, A::Overload)]);
    shed().with(|call| call.plan.is_fresh = true).harms(&[H::Failed]);
}

#[test]
fn a_call_that_the_switch_hangs_up_is_dropped_under_any_fault_unless_that_was_ordered() {
    let cut = || {
        let callee = "6<INVITE, 10>200 INVITE, 22<ACK, 410<BYE";
        run("0>INVITE, 20<200 INVITE, 20>ACK, 410<BYE", &[callee], Some(400))
    };
    assert_eq!(check(&cut().0).to_string(), "1 calls, 1 harmed (Dropped 1), allowances: none");
    cut().lan(C::NoQuorum, 0).harms(&[H::Dropped]);
    cut().with(|call| call.plan.is_ended_by_switch = true).harms(&[]);
    let early = CALLEE.replace("20010", "19999");
    run(CALLER, &[&early], Some(20_000)).harms(&[H::Dropped]);
}

#[test]
fn a_first_response_takes_at_most_four_seconds_except_in_an_outage_or_an_election() {
    let after = |ms: u64| {
        run(&format!("0>INVITE, {ms}<486 INVITE"), &[], None)
            .with(|call| call.plan.status = Some(486))
    };
    after(4_000).harms(&[]);
    after(4_001).harms(&[H::SlowResponse]);
    for condition in [C::Slow, C::Cut, C::Overloaded, C::Crashed, C::Off, C::Restarting] {
        after(7_500).lan(condition, 0).harms(&[H::SlowResponse]);
    }
    after(7_500).lan(C::NoQuorum, 0).allows(&[(H::SlowResponse, A::Outage)]);
    after(7_500).lan(C::NoQuorum, 2_000).harms(&[H::SlowResponse]);
    after(7_500).lan(C::Off, 0).lan(C::Crashed, 500).allows(&[(H::SlowResponse, A::Outage)]);
    after(7_500).lan(C::Restarting, 0).lan(C::Restarting, 10_000).harms(&[H::SlowResponse]);
    after(7_500).lan(C::Flapping, 0).allows(&[(H::SlowResponse, A::Outage)]);
    after(31_500).lan(C::Flapping, 0).harms(&[H::SlowResponse]);
    after(4_500).site(2, C::Off, 0, 16_000).allows(&[(H::SlowResponse, A::Election)]);
}

#[test]
fn a_new_call_is_rejected_only_under_overload_or_at_a_site_in_trouble() {
    let rejected = || run("10000>INVITE, 10005<503 INVITE", &[], None);
    rejected().harms(&[H::Failed]);
    rejected().lan(C::Crashed, 9_000).harms(&[H::Failed]);
    rejected().site(2, C::Isolated, 9_000, 16_000).harms(&[H::Failed]);
    rejected().site(1, C::PathDown, 0, 16_000).harms(&[H::Failed]);
    rejected().lan(C::Overloaded, 9_000).allows(&[(H::Failed, A::Overload)]);
    rejected().site(1, C::Isolated, 0, 16_000).allows(&[(H::Failed, A::SiteDown)]);
    let twice = rejected().site(2, C::Off, 4_000, 16_000).site(3, C::Off, 9_000, 16_000);
    twice.allows(&[(H::Failed, A::TwoLosses)]);
    run("10000>INVITE, 10005<482 INVITE", &[], None).lost(9_900).harms(&[H::Failed]);
    let silent = || run("10000>INVITE", &[], None);
    silent().lost(9_000).allows(&[(H::SlowResponse, A::SiteDown), (H::Failed, A::SiteDown)]);
    silent().site(1, C::Isolated, 0, 16_000).harms(&[H::SlowResponse, H::Failed]);
}

#[test]
fn an_admitted_call_fails_only_by_its_ring_timeout_or_with_its_connection() {
    let failed = |status: u16| {
        let caller = format!("0>INVITE, 5<180 INVITE, 4000<{status} INVITE");
        run(&caller, &["6<INVITE, 4000>487 INVITE"], Some(0))
    };
    failed(503).lan(C::Overloaded, 0).harms(&[H::Failed]);
    failed(503).lost(1_000).harms(&[H::Failed]);
    let over_tcp = failed(503).with(|call| call.plan.is_over_connection = true);
    over_tcp.lost(1_000).allows(&[(H::Failed, A::SetupLost)]);
    let short = || failed(408).with(|call| call.plan.ring_timeout_ms = Some(4_000));
    short().lan(C::Slow, 0).harms(&[H::Failed]);
    short().lan(C::Off, 0).allows(&[(H::Failed, A::RingTimeout)]);
    good().with(|call| call.callees.clear()).harms(&[H::Failed]);
    good().with(|call| call.caller = None).harms(&[H::Failed]);
}

#[test]
fn a_callee_is_rung_twice_or_hung_up_on_only_if_its_address_is_lost() {
    let after = |first: &str| {
        let caller = "0>INVITE, 5<180 INVITE, 8020<200 INVITE@2, 8020>ACK@2, 20000>BYE@2";
        let second = "8000<INVITE@2, 8010>200 INVITE@2, 8022<ACK@2, 20010<BYE@2";
        run(caller, &[first, second], Some(12_000))
    };
    let ringing = "6<INVITE, 7000<CANCEL@2, 7000>487 INVITE";
    let answered = "6<INVITE, 3000>200 INVITE, 7000<ACK@2, 7000<BYE@2";
    after("6<INVITE, 7>503 INVITE").harms(&[]);
    after(ringing).site(1, C::Unreachable, 2_000, 4_000).harms(&[H::RungTwice]);
    after(answered).site(1, C::Unreachable, 2_000, 4_000).harms(&[H::CalleeHungUp, H::RungTwice]);
    let redialed = (H::RungTwice, A::Redialed);
    after(ringing).lost(2_000).allows(&[redialed]);
    after(answered).lost(2_000).allows(&[(H::CalleeHungUp, A::AnswerLost), redialed]);
    // This answer reached a live node.
    assert_eq!(after(answered).lost(5_000).found()[0], (H::CalleeHungUp, None));
    assert_eq!(after("6<INVITE").lost(2_000).found()[0], (H::Stranded, None));
    let unknown = || after("6<INVITE, 3000>200 INVITE");
    let hung_up = (H::CalleeHungUp, A::UnknownCallee);
    let left = (H::Stranded, A::UnknownCallee);
    unknown().lost(500).allows(&[hung_up, left, redialed]);
    let found_later = after("6<INVITE, 3000>200 INVITE, 17000<BYE").site(1, C::Off, 500, 16_000);
    found_later.allows(&[hung_up, left, redialed]);
    assert!(unknown().lost(2_000).found().contains(&(H::Stranded, None)));
}

/// Returns a call whose BYE of 20 s takes effect at `at`.
fn late_bye(at: u64, billed_ms: u64) -> Run {
    let late = |events: &str| events.replace("20010", &at.to_string());
    run(&late(CALLER), &[&late(CALLEE)], Some(billed_ms))
}

#[test]
fn no_fault_of_the_cluster_excuses_a_bill_beyond_the_bye() {
    late_bye(23_500, 20_990).harms(&[]);
    late_bye(23_500, 20_991).harms(&[H::Overbilled]);
    for condition in [C::Slow, C::Cut, C::Crashed, C::Off, C::Restarting, C::Impaired, C::NoQuorum]
    {
        late_bye(23_500, 23_490).lan(condition, 19_900).harms(&[H::Overbilled]);
    }
    late_bye(23_500, 23_490).lost(19_900).harms(&[H::Overbilled]);
    late_bye(20_010, 22_000).incident(C::ClocksReset, None, 5_000, 8_000).harms(&[H::Overbilled]);
}

#[test]
fn under_random_loss_the_bill_ends_with_the_copy_of_the_bye_that_got_through() {
    let billed = |ms| {
        let caller = CALLER.replace("20010<", "20500>BYE, 21500>BYE, 21510<");
        run(&caller, &[&CALLEE.replace("20010", "21510")], Some(ms))
    };
    billed(21_500).harms(&[H::Overbilled]);
    billed(21_500).lan(C::Lossy, 15_000).harms(&[]);
    billed(22_500).lan(C::Lossy, 15_000).harms(&[H::Overbilled]);
    billed(21_500).incident(C::Cut, None, 20_400, 20_850).harms(&[]);
    billed(21_500).incident(C::Cut, None, 20_400, 20_851).harms(&[H::Overbilled]);
    billed(21_500).incident(C::Cut, None, 20_600, 20_900).harms(&[H::Overbilled]);
}

#[test]
fn an_outage_ends_when_that_is_promised_and_not_when_the_cluster_has_converged() {
    let replaced = |at| late_bye(at, 20_000).lan(C::ReplacedWithin(3_500), 19_900);
    replaced(24_000).harms(&[]);
    replaced(27_500).harms(&[H::Stranded]);
    let slow_to_converge = |at| {
        let mut run = late_bye(at, 20_000);
        let (condition, from, until, recovered) = (C::NoQuorum, 19_900, 21_000, 60_000);
        let outage = Incident { condition, site: None, address: None, from, until, recovered };
        run.0.incidents = [outage].into_iter().collect();
        run
    };
    slow_to_converge(31_500).allows(&[(H::Stranded, A::Outage)]);
    slow_to_converge(35_500).harms(&[H::Stranded]);
}

#[test]
fn a_race_excuses_only_a_few_calls() {
    let unacked = |calls: usize| {
        let mut run =
            run(CALLER, &[&CALLEE.replace("22<ACK, ", "")], Some(20_000)).lan(C::Lossy, 0);
        for number in (2..=calls).map(|number| number.to_string()) {
            *run.0.call(&number) = Call { number: number.clone(), ..run.0.calls["1"].clone() };
        }
        check(&run.0).harmed()
    };
    assert_eq!([5, 6].map(unacked), [0, 6]);
}

#[test]
fn a_bill_is_short_only_back_to_an_outage_or_to_the_end_of_the_money() {
    late_bye(20_010, 18_980).harms(&[]);
    late_bye(20_010, 18_979).harms(&[H::Underbilled]);
    late_bye(22_000, 17_000).lost(18_000).harms(&[H::Underbilled]);
    let estimated = |ms| late_bye(22_000, ms).with(|call| call.bills[0].is_estimated = true);
    estimated(17_000).harms(&[H::Underbilled]);
    estimated(17_000).incident(C::Off, None, 5_000, 6_000).harms(&[H::Underbilled]);
    estimated(17_000).lost(18_000).allows(&[(H::Underbilled, A::EndEstimated)]);
    estimated(15_000).lost(18_000).harms(&[H::Underbilled]);
    let unpaid = |ms| late_bye(20_010, ms).with(|call| call.bills[0].ends_with_increment = true);
    let cut = |ms| {
        let caller = "0>INVITE, 20<200 INVITE, 20>ACK, 20010<BYE";
        run(caller, &[CALLEE], Some(ms)).with(|call| call.plan.is_ended_by_switch = true)
    };
    cut(17_000).lan(C::Off, 17_000).allows(&[(H::Underbilled, A::ByeLost)]);
    let dated_back = cut(17_000).with(|call| call.bills[0].is_estimated = true);
    dated_back.lan(C::Restarting, 17_000).allows(&[(H::Underbilled, A::EndEstimated)]);
    cut(5_000).lan(C::Off, 17_000).harms(&[H::Underbilled]);
    cut(5_000).lan(C::Off, 5_000).harms(&[H::Underbilled]);
    let briefly = |ms| cut(ms).incident(C::Cut, None, ms - 600, ms + 400);
    briefly(18_900).allows(&[(H::Underbilled, A::ByeLost)]);
    briefly(17_000).harms(&[H::Underbilled]);
    let crossed = |ms, by| {
        let call = late_bye(20_010, ms).with(|call| call.bills[0].hangup_by = by);
        call.incident(C::Cut, None, ms - 600, ms + 400)
    };
    crossed(18_900, HangupBy::Switch).allows(&[(H::Underbilled, A::ByeLost)]);
    crossed(18_900, HangupBy::Caller).harms(&[H::Underbilled]);
    crossed(17_000, HangupBy::Switch).harms(&[H::Underbilled]);
    unpaid(18_900).incident(C::Cut, None, 18_300, 19_300).allows(&[(H::Underbilled, A::ByeLost)]);
    unpaid(17_000).incident(C::Cut, None, 16_400, 17_400).harms(&[H::Underbilled]);
    unpaid(17_000).harms(&[H::Underbilled]);
    unpaid(17_000).lan(C::Off, 16_500).allows(&[(H::Underbilled, A::MoneyRanOut)]);
    unpaid(15_000).lan(C::Off, 14_500).harms(&[H::Underbilled]);
    let limited = |ms| {
        late_bye(20_010, ms).with(|call| call.bills[0].end_reason = EndReason::BalanceExhausted)
    };
    limited(17_000).lan(C::Off, 16_500).allows(&[(H::Underbilled, A::MoneyRanOut)]);
    limited(15_000).lan(C::Off, 14_500).harms(&[H::Underbilled]);
    limited(17_000).harms(&[H::Underbilled]);
    let slow = |ms, until| unpaid(ms).incident(C::Slow, None, 10_000, until);
    slow(17_000, 21_000).allows(&[(H::Underbilled, A::MoneyRanOut)]);
    slow(16_900, 21_000).harms(&[H::Underbilled]);
    slow(18_900, 12_000).harms(&[H::Underbilled]);
    late_bye(20_010, 18_900).incident(C::Slow, None, 10_000, 21_000).harms(&[H::Underbilled]);
}

#[test]
fn an_outage_that_the_clocks_do_not_show_may_be_free() {
    let billed = |ms, condition| late_bye(20_010, ms).incident(condition, None, 5_000, 8_000);
    billed(15_980, C::ClocksReset).allows(&[(H::Underbilled, A::OutageUntimed)]);
    billed(15_979, C::ClocksReset).harms(&[H::Underbilled]);
    billed(18_000, C::NoQuorum).harms(&[H::Underbilled]);
}

#[test]
fn the_other_party_learns_of_a_hang_up_in_time() {
    late_bye(24_001, 20_000).harms(&[H::Stranded]);
    late_bye(27_500, 20_000).lan(C::Crashed, 19_900).harms(&[H::Stranded]);
    late_bye(29_000, 20_000).lost(19_900).allows(&[(H::Stranded, A::ByeLost)]);
    late_bye(31_000, 20_000).lost(19_900).harms(&[H::Stranded]);
    late_bye(24_500, 20_000).site(1, C::Restarting, 19_000, 9_000).harms(&[H::Stranded]);
    let unmoved = |at| {
        late_bye(at, 20_000).with(|call| call.plan.unmovable = Some(UaRole::Caller)).lost(12_000)
    };
    unmoved(55_000).allows(&[(H::Stranded, A::Unmoved)]);
    unmoved(55_001).harms(&[H::Stranded]);
    good().with(|call| call.callees[0].over = false).lan(C::Lossy, 15_000).harms(&[H::Stranded]);
}

#[test]
fn an_admitted_call_has_one_cdr_with_its_outcome() {
    good().with(|call| call.bills.clear()).harms(&[H::WrongCdr]);
    good().with(|call| call.bills[0].disposition = Disposition::Failed).harms(&[H::WrongCdr]);
    good().with(|call| call.bills.push(bill("1", 0))).harms(&[H::BilledTwice]);
    good().with(|call| call.surplus.push(bill("1", 0))).harms(&[H::BilledTwice]);
    let busy = run("0>INVITE, 5<486 INVITE", &[], Some(2_000));
    busy.with(|call| call.plan.status = Some(486)).harms(&[H::Overbilled]);
}

#[test]
fn a_side_charge_appears_once_and_agrees_with_the_calls_cdr() {
    use TransferKind::{Caller, Inbound};
    let charged = |kinds: &[TransferKind], ms: u64| {
        let charge = |kind| Bill { is_own: false, side_charge: Some(kind), ..bill("1", ms) };
        let dialogs = [dialog("1", UaRole::Callee, CALLEE), dialog("1", UaRole::Caller, CALLER)];
        Run(History::new(dialogs, kinds.iter().copied().map(charge).chain([bill("1", 20_000)])))
    };
    charged(&[Inbound, Caller], 20_000).harms(&[]);
    charged(&[Inbound, Inbound], 20_000).harms(&[H::BilledTwice]);
    charged(&[Inbound], 25_000).harms(&[H::WrongCdr]);
}

#[test]
fn two_attempts_are_both_billed_only_while_two_sites_are_lost() {
    let retried = || {
        let mut run = good();
        let mut retry = Call { number: "2".into(), ..run.0.calls["1"].clone() };
        retry.plan.first_attempt = Some("1".into());
        *run.0.call("2") = retry;
        run
    };
    let lost_at = |at: u64| retried().site(2, C::Off, at, 9_000).site(3, C::Off, at + 500, 9_000);
    retried().harms(&[H::BilledTwice]);
    lost_at(0).allows(&[(H::BilledTwice, A::TwoLosses)]);
    lost_at(5_000).harms(&[H::BilledTwice]);
}

#[test]
fn an_established_call_leaves_a_lost_address_within_eight_seconds() {
    let moved = |caller: &str, callee: &str| {
        let run = run(caller, &[callee], Some(20_000)).lost(10_000);
        run.with(|call| call.bills[0].relocation = Relocation::Moved)
    };
    let good = || moved(MOVED_CALLER, MOVED_CALLEE);
    good().harms(&[]);
    assert_eq!(check(&good().0).moved, 1);
    moved(&MOVED_CALLER.replace("15020", "18001"), MOVED_CALLEE).harms(&[H::NotMoved]);
    moved(MOVED_CALLER, &MOVED_CALLEE.replace("15000>200", "15000>488")).harms(&[H::NotMoved]);
    good().with(|call| call.bills[0].relocation = Relocation::None).harms(&[H::WrongCdr]);
    let again = ", 16000<INVITE@2, 16000>200 INVITE@2, 16020<ACK@2".repeat(7);
    moved(&(MOVED_CALLER.to_owned() + &again), MOVED_CALLEE).harms(&[H::Protocol]);
}

#[test]
fn an_ack_is_missing_only_if_packets_were_lost() {
    let unacked = || run(CALLER, &[&CALLEE.replace("22<ACK, ", "")], Some(20_000));
    unacked().lan(C::Crashed, 0).harms(&[H::NoAck]);
    unacked().lan(C::Lossy, 0).allows(&[(H::NoAck, A::AckLost)]);
    let repeated = CALLEE.replace("22<ACK", "12000>200 INVITE");
    run(CALLER, &[&repeated], Some(20_000)).lan(C::Lossy, 0).harms(&[H::NoAck]);
    // The CDR of such a call is still checked.
    let unbilled = unacked().lan(C::Lossy, 0).with(|call| call.bills.clear());
    assert_eq!(check(&unbilled.0).by_harm(), [(H::WrongCdr, 1)].into());
}

#[test]
fn an_anomaly_is_excused_only_by_the_fault_that_causes_it() {
    let saw = |anomaly: Anomaly| good().with(|call| call.callees[0].anomalies.push(anomaly));
    let timeout = || saw(Anomaly::Unanswered(UaMethod::Bye));
    timeout().lan(C::NoQuorum, 19_000).harms(&[H::Protocol]);
    timeout().site(2, C::Off, 19_900, 16_000).harms(&[H::Protocol]);
    timeout().lost(19_900).allows(&[(H::Protocol, A::Interrupted)]);
    saw(Anomaly::CSeqBackwards).lost(19_900).harms(&[H::Protocol]);
    saw(Anomaly::NoSdp(ACK)).harms(&[H::Protocol]);
    let at_the_end = run(CALLER, &[&CALLEE.replace("22<ACK", "20010<ACK")], Some(20_000));
    at_the_end
        .with(|call| call.callees[0].anomalies.push(Anomaly::NoSdp(ACK)))
        .harms(&[H::Protocol]);
    let copy = || saw(Anomaly::Unexpected(Kind::Response(503, UaMethod::Other)));
    copy().harms(&[H::Protocol]);
    copy().lan(C::Crashed, 0).allows(&[(H::Protocol, A::CopyRejected)]);
}

#[test]
fn a_reinvite_follows_the_bye_only_if_a_slow_link_has_reordered_them() {
    let late = |at: u64| {
        let callee = format!("{CALLEE}, {at}<INVITE, {at}>500 INVITE");
        let backwards = |call: &mut Call| call.callees[0].anomalies.push(Anomaly::CSeqBackwards);
        run(CALLER, &[&callee], Some(20_000)).with(backwards)
    };
    late(20_040).lan(C::Reordering, 19_000).allows(&[(H::Protocol, A::Reordered)]);
    late(20_040).lan(C::Slow, 19_000).harms(&[H::Protocol]);
    late(20_040).lan(C::Reordering, 9_000).harms(&[H::Protocol]);
    late(20_510).lan(C::Reordering, 19_000).harms(&[H::Protocol]);
}

#[test]
fn a_reinvite_gets_481_only_after_the_party_has_received_a_bye() {
    let rejected = |events: &str| {
        let callee = CALLEE.replace("20010<BYE, 20010>200 BYE", events);
        let anomaly = Anomaly::DoesNotExist(UaMethod::Invite);
        run(CALLER, &[&callee], Some(20_000)).with(|call| call.callees[0].anomalies.push(anomaly))
    };
    rejected("20005>INVITE, 20010<BYE, 20010<481 INVITE").allows(&[(H::Protocol, A::Crossed)]);
    rejected("9000>INVITE, 9010<481 INVITE, 20010<BYE").harms(&[H::Protocol]);
}

#[test]
fn audio_stops_for_no_longer_than_its_fault_allows() {
    let silent = |ms: u64| {
        let mut run = good();
        run.0.gaps.push(AudioGap { number: "1".into(), from: 5_000, until: 5_000 + ms });
        run
    };
    silent(500).harms(&[]);
    silent(501).harms(&[H::Silent]);
    for (condition, limit) in [
        (C::Overloaded, 500),
        (C::Crashed, 500),
        (C::LeaderCrashed, 1_000),
        (C::Restarting, 500),
        (C::Slow, 500),
        (C::Off, 2_500),
        (C::Flapping, 5_500),
    ] {
        silent(limit).lan(condition, 5_000).harms(&[]);
        silent(limit + 1).lan(condition, 5_000).harms(&[H::Silent]);
    }
    let stalled = |ms| silent(ms).incident(C::Stalled, None, 5_000, 5_700);
    stalled(1_200).harms(&[]);
    stalled(1_201).harms(&[H::Silent]);
    let slow_takeover = |ms| silent(ms).lan(C::Slow, 4_000).lan(C::LeaderCrashed, 5_000);
    slow_takeover(2_000).allows(&[(H::Silent, A::Outage)]);
    slow_takeover(2_001).harms(&[H::Silent]);
    silent(9_000).lan(C::NoQuorum, 5_000).allows(&[(H::Silent, A::Outage)]);
    silent(14_001).lan(C::NoQuorum, 5_000).harms(&[H::Silent]);
}

#[test]
fn each_problem_of_a_call_by_api_is_detected() {
    let party = |number: &str| dialog(number, UaRole::Callee, CALLEE);
    let dialed = Bill { is_own: false, ..bill("2", 1) };
    for (corrupt, expected) in [
        ((|_, _| {}) as fn(&mut History, &mut Request), ""),
        (|_, request| _ = request.ids.insert("b".into()), "different IDs"),
        (|_, request| request.is_rejected = true, "rejected but rang"),
        (|history, _| history.call("1").callees.clear(), "never placed"),
        (|history, _| history.call("1").bills.clear(), "accepted but has no CDR"),
        (|history, _| history.call("1").bills[0].disposition = Disposition::Failed, "not billed"),
        (|history, _| history.call("1").bills[0].call.push('x'), "CDR of another call"),
        (|history, _| history.call("1").bills.push(bill("1", 1)), "more than one CDR"),
        (|history, _| history.call("1").callees.extend_from_within(..), "placed more than once"),
        (|history, _| history.call("2").callees.clear(), "never dialed"),
        (|history, _| history.call("2").callees.extend_from_within(..), "dialed its party more"),
        (|history, _| history.call("2").bills.clear(), "no CDR for its party"),
        (|history, _| history.call("2").bills.extend_from_within(..), "billed its party more"),
        (|history, _| history.call("2").bills[0].call.push('x'), "under another call"),
    ] {
        let mut history = History::new([party("1"), party("2")], [bill("1", 1), dialed.clone()]);
        let parties = ["1", "2"].map(str::to_owned);
        let mut request = Request { parties, ids: ["a".to_owned()].into(), is_rejected: false };
        corrupt(&mut history, &mut request);
        let found = problems(&history, &request, Progress::Dialed).concat();
        assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{found}");
    }
}
