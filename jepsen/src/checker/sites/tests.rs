//! Each test changes one detail of a good history, in which site 1 fails 10 s into the run.

use super::super::Verdict;
use super::super::builder::HistoryBuilder;
use super::*;
use crate::fact::{CallFact, CdrsSeen, Failover, SiteChange};
use crate::history::{EntryRecord, EventRecord, OpType};

/// Events are written as `TIME>SENT` and `TIME<RECEIVED`.
const CALLER: &str = "0>INVITE, 0<200 INVITE, 0>ACK, 13000<INVITE, 13000>200 INVITE, 13020<ACK, \
                      20000>BYE, 20200<200 BYE";
const CALLEE: &str = "0<INVITE, 0>200 INVITE, 0<ACK, 13000<INVITE, 13000>200 INVITE, 13020<ACK, \
                      20200<BYE, 20200>200 BYE";

fn fault(state: SiteState) -> HistoryBuilder {
    let builder = HistoryBuilder::default().fact("run", &Run { nodes: 1, ..Run::default() });
    builder.at(10_000).fact("site", &SiteChange { node: 1, state })
}

fn entry(number: &str, events: &str) -> EntryRecord {
    let event = |text: &str| {
        let (at, kind) = text.split_once(['<', '>']).unwrap();
        let at = at.parse::<u64>().unwrap() * 1_000_000;
        EventRecord { at, sent: text.contains('>'), kind: kind.into(), retransmission: false }
    };
    let (call_id, events) = (String::new(), events.split(", ").map(event).collect());
    EntryRecord { number: number.into(), call_id, over: true, anomalies: Vec::new(), events }
}

impl HistoryBuilder {
    fn site_call(
        self,
        (number, phase, via): (&str, &str, u64),
        caller: &str,
        callee: &str,
    ) -> Self {
        let (expect, fault_id) = ("answered".into(), Some(1));
        let call = CallFact { number: number.into(), phase: phase.into(), via, expect, fault_id };
        self.op(OpType::Invoke, 1, "call", &call)
            .fact("caller-call", &entry(number, caller))
            .fact("callee-call", &entry(number, callee))
    }

    fn passes(self, checker: fn(&History) -> CheckResult) -> bool {
        let result = checker(&self.done());
        assert_ne!(result.verdict, Verdict::Idle);
        result.verdict == Verdict::Valid
    }
}

fn established(caller: &str, callee: &str) -> HistoryBuilder {
    fault(SiteState::Off).site_call(("1", "established", 1), caller, callee)
}

#[test]
fn a_leg_that_moves_late_or_never_is_detected() {
    assert!(established(CALLER, CALLEE).passes(moved));
    assert!(!established(&CALLER.replace("13020", "15100"), CALLEE).passes(moved));
    assert!(!established(CALLER, &CALLEE.replace("13000>200", "13000>488")).passes(moved));
    assert!(!established(CALLER, "0<INVITE, 0>200 INVITE, 0<ACK").passes(moved));
}

#[test]
fn a_dropped_call_and_a_lost_bye_are_detected() {
    assert!(established(CALLER, CALLEE).passes(kept));
    assert!(!established(CALLER, &CALLEE.replace("20200", "14000")).passes(kept));
    assert!(!established(CALLER, "0<INVITE, 0>200 INVITE, 0<ACK").passes(kept));
    assert!(!established(&CALLER.replace("200 BYE", "481 BYE"), CALLEE).passes(kept));
}

#[test]
fn a_hang_up_in_the_gap_must_reach_the_other_party_and_the_bill() {
    let with = |bye_at: u64, cdr_at| {
        let callee = format!("0<INVITE, 0>200 INVITE, 0<ACK, {bye_at}<BYE");
        let call = established("0>INVITE, 0<200 INVITE, 10100>BYE", &callee);
        call.at(cdr_at).fact("cdr-seen", &CdrsSeen { numbers: vec!["1".into()] }).passes(gap)
    };
    assert_eq!(
        [with(14_000, 14_000), with(21_000, 14_000), with(14_000, 21_000)],
        [true, false, false]
    );
}

#[test]
fn a_callee_that_answers_in_vain_must_be_released_and_not_billed() {
    let call = |callee| fault(SiteState::Off).site_call(("1", "ringing", 1), "0>INVITE", callee);
    let released = "0<INVITE, 11000>200 INVITE, 13000<ACK, 13000<BYE";
    assert!(call(released).passes(ringing));
    assert!(!call("0<INVITE, 11000>200 INVITE, 13000<CANCEL").passes(ringing));
    assert!(call("9500<INVITE, 11000>200 INVITE, 13000<CANCEL").passes(ringing));
    assert!(!call("9500<INVITE").passes(ringing));
    let redialed = |first| {
        let call = fault(SiteState::Off).site_call(("1", "ringing", 1), CALLER, first);
        call.fact("callee-call", &entry("1", CALLEE)).passes(ringing)
    };
    assert_eq!([redialed(released), redialed("0<INVITE")], [true, false]);
    assert!(call(released).cdr("5.0", "1", 0).passes(billed));
    assert!(!call(released).cdr("5.0", "1", 2000).passes(billed));
}

#[test]
fn wrong_missing_and_doubled_bills_are_detected() {
    let call = || established(CALLER, CALLEE);
    assert!(call().cdr("5.0", "1", 22_000).passes(billed));
    assert!(!call().cdr("5.0", "1", 23_100).passes(billed));
    assert!(!call().cdr("5.0", "1", 10_000).passes(billed));
    assert!(!call().passes(billed));
    assert!(!call().cdr("5.0", "1", 20_000).cdr("6.0", "1", 0).passes(billed));
    let two = || {
        let calls = call().site_call(("2", "new", 2), CALLER, CALLEE);
        calls.cdr("5.0", "1", 20_000).cdr("6.0", "2", 20_000)
    };
    assert!(two().passes(billed));
    assert!(
        !two().fact("failover", &Failover { first: "1".into(), number: "2".into() }).passes(billed)
    );
}

#[test]
fn the_loss_of_a_successor_is_another_gap() {
    let lost_at = |at| {
        let call = established(CALLER, CALLEE).at(at);
        let call = call.fact("site", &SiteChange { node: 2, state: SiteState::Off });
        call.cdr("5.0", "1", 16_000).passes(billed)
    };
    assert_eq!([lost_at(17_000), lost_at(13_000)], [true, false]);
}

#[test]
fn each_site_owes_new_calls_the_response_that_its_state_requires() {
    let with = |state, site, caller| {
        fault(state).site_call(("1", "new", site), caller, "0<INVITE").passes(new_calls)
    };
    assert!(with(SiteState::Isolated, 1, "13100>INVITE, 13200<503 INVITE"));
    assert!(!with(SiteState::Isolated, 1, "13100>INVITE"));
    assert!(!with(SiteState::Isolated, 2, "11000>INVITE, 11100<503 INVITE"));
    assert!(with(SiteState::PathDown, 1, "20100>INVITE, 21000<200 INVITE"));
    assert!(!with(SiteState::PathDown, 1, "20100>INVITE, 21000<503 INVITE"));
}

#[test]
fn silence_beyond_the_cut_and_an_unready_healthy_site_are_detected() {
    let back_at = |at| {
        let ping = Ping { node: 1, status: 200 };
        let cut = fault(SiteState::Unreachable).fact("ping", &ping).at(12_000);
        cut.fact("site", &SiteChange { node: 1, state: SiteState::Reconnected })
            .at(at)
            .fact("ping", &ping)
    };
    assert!(back_at(12_900).passes(on_air));
    assert!(!back_at(13_100).passes(on_air));
    assert!(!back_at(12_900).fact("ready", &Ready { node: 2, is_ready: false }).passes(on_air));
    assert!(!back_at(12_900).fact("ping", &Ping { node: 2, status: 503 }).passes(on_air));
}

#[test]
fn a_reinvite_loop_and_a_foreign_source_are_detected() {
    let again = ", 14000<INVITE, 14000>200 INVITE, 14020<ACK".repeat(REINVITE_LIMIT);
    assert!(established(CALLER, CALLEE).passes(dialogs));
    assert!(!established(&(CALLER.to_owned() + &again), CALLEE).passes(dialogs));
    let with =
        |packets| fault(SiteState::Off).fact("foreign", &Foreign { packets }).passes(sources);
    assert_eq!([with(0), with(1)], [true, false]);
}
