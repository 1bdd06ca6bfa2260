//! Checks that reconciliation detects each kind of loss.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::*;
use crate::ua::{CalleeScript, CallerPlan, Endpoint, Order, Trigger};

const CALLER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 1);
const CALLEE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 2);
const TALK: Duration = Duration::from_secs(5);

/// Runs a five-second call directly between two endpoints. Once the caller hangs up, datagrams that
/// start with `lost` are dropped.
fn call(lost: &str) -> (Ledger, Ledger) {
    let mut now = Instant::now();
    let (mut caller, mut caller_ledger) = (Endpoint::new(CALLER, 1), Ledger::default());
    let (mut callee, mut callee_ledger) = (Endpoint::new(CALLEE, 2), Ledger::default());
    let script = Order::Script("1".into(), CalleeScript::answer_after_ms(0));
    callee.order(now, &mut callee_ledger, script);
    caller.order(now, &mut caller_ledger, Order::Place(CallerPlan::hold("100", CALLEE)));
    for round in 0..2 {
        loop {
            let (from, datagram) = match (caller.poll(), callee.poll()) {
                (Some(datagram), _) => (CALLER, datagram),
                (None, Some(datagram)) => (CALLEE, datagram),
                (None, None) => break,
            };
            if round == 1 && !lost.is_empty() && datagram.bytes.starts_with(lost.as_bytes()) {
                continue;
            }
            match from {
                CALLER => callee.receive(now, &mut callee_ledger, from, &datagram.bytes),
                _ => caller.receive(now, &mut caller_ledger, from, &datagram.bytes),
            }
        }
        now += TALK;
        caller.order(now, &mut caller_ledger, Order::Trigger("100".into(), Trigger::HangUp));
    }
    (caller_ledger, callee_ledger)
}

fn record(disposition: &str, duration_ms: u64) -> CdrView {
    let text = format!(
        r#"{{"id": "1.0", "call": "x", "to": "sip:100@h", "caller_call_id": "a",
            "callee_call_id": "b", "disposition": "{disposition}", "hangup_by": "caller",
            "status": 200, "started_at": "", "admitted_at": "", "answered_at": null, "ended_at": "",
            "duration_ms": {duration_ms}, "owners": [], "takeovers": 0, "tenant": "t",
            "relocation": "none", "kind": "call", "direction": "inbound",
            "record_type": "cdr", "caller": "", "callee": "", "received_caller": "",
            "received_callee": "", "pop": "", "rating": "no_deck", "ack_missing": false,
            "answered_after_cancel": false,
            "trunk_in": "in", "from": "sip:1@h", "cause": "", "emergency": false, "attempts": []}}"#
    );
    serde_json::from_str(&text).unwrap()
}

fn verified(ledgers: &(Ledger, Ledger), cdrs: &[CdrView]) -> Verdict {
    let batch = Batch::new(vec!["100".into()], Expect::Answered);
    reconcile(&batch, &ledgers.0, &ledgers.1, cdrs)
}

#[test]
fn successful_call_is_clean() {
    let verdict = verified(&call(""), &[record("ANSWERED", 5020)]);
    assert!(verdict.clean(), "{verdict:?}");
    assert_eq!(verdict.duration_error, Duration::from_millis(20));
}

#[test]
fn unanswered_bye_is_a_loss() {
    let verdict = verified(&call("BYE"), &[record("ANSWERED", 5000)]);
    assert_eq!(verdict.lost, [("100".into(), Loss::NotEnded(LedgerSide::Caller))]);
    let verdict = verified(&call("SIP/2.0 200"), &[record("ANSWERED", 5000)]);
    assert_eq!(verdict.lost, [("100".into(), Loss::NotEnded(LedgerSide::Caller))]);
}

#[test]
fn billing_errors_are_detected() {
    let ledgers = call("");
    assert_eq!(verified(&ledgers, &[]).lost, [("100".into(), Loss::NoCdr)]);
    let wrong = verified(&ledgers, &[record("FAILED", 0)]);
    assert_eq!(wrong.lost, [("100".into(), Loss::WrongCdr("FAILED".into()))]);
    let twice = verified(&ledgers, &[record("ANSWERED", 5000), record("ANSWERED", 5000)]);
    assert_eq!((twice.cdr_duplicates, twice.clean()), (1, false));
    let long = verified(&ledgers, &[record("ANSWERED", 9000)]);
    assert_eq!(long.duration_error, Duration::from_secs(4));
}

#[test]
fn call_that_was_not_placed_or_not_received_is_a_loss() {
    let (caller_ledger, _) = call("");
    let unreached = verified(&(caller_ledger, Ledger::default()), &[record("ANSWERED", 5000)]);
    assert_eq!(unreached.lost, [("100".into(), Loss::NotReached)]);
    let unplaced = verified(&(Ledger::default(), Ledger::default()), &[]);
    assert_eq!(unplaced.lost, [("100".into(), Loss::NotPlaced)]);
}

#[test]
fn unexpected_final_status_is_a_loss() {
    let ledgers = call("");
    let batch = Batch::new(vec!["100".into()], Expect::Canceled);
    let verdict = reconcile(&batch, &ledgers.0, &ledgers.1, &[record("ANSWERED", 5000)]);
    let loss = Loss::WrongStatus { side: LedgerSide::Caller, found: Some(200), expected: 487 };
    assert_eq!(verdict.lost, [("100".into(), loss)]);
}

#[test]
fn uncommitted_response_is_not_clean() {
    let mut batch = Batch::new(vec!["100".into()], Expect::Answered);
    batch.spoke_too_soon = batch.numbers.clone();
    let (caller_ledger, callee_ledger) = call("");
    assert!(
        !reconcile(&batch, &caller_ledger, &callee_ledger, &[record("ANSWERED", 5000)]).clean()
    );
}

#[test]
fn percentiles_are_nearest_rank() {
    assert_eq!(percentile::<u8>(&[], 50), None);
    assert_eq!(percentile(&[1, 2, 3, 4], 50), Some(2));
    assert_eq!(percentile(&[1, 2, 3, 4], 99), Some(4));
    assert_eq!(percentile(&[7], 1), Some(7));
}
