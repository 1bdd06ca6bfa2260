use holdline_model::{Disposition, HangupBy, Phase};

use super::driver::*;

#[test]
fn a_cancel_is_accepted_and_relayed_after_its_commit() {
    let mut world = World::new();
    let invite = world.ringing();
    world.decide = Decide::Withhold;
    world.receive(caller(), cancel("1"));
    assert_eq!(world.summaries(), Vec::<String>::new());
    world.decide = Decide::Commit;
    world.commit_held();
    let sent = world.sent();
    assert_eq!(sent[0].summary(), "200 CANCEL > caller");
    assert_eq!(sent[1].summary(), "CANCEL > target0");
    let out = sent[1].message();
    assert_eq!(out.top_via().branch, invite.top_via().branch);
    assert_eq!(out.request_uri(), invite.request_uri());
    world.receive(target(0), response(&out, 200, ""));
    world.receive(target(0), response(&invite, 487, ""));
    assert_eq!(world.summaries(), ["ACK > target0", "487 INVITE > caller"]);
    let cdr = world.cdr();
    assert_eq!((cdr.disposition, cdr.hangup_by), (Disposition::Canceled, HangupBy::Caller));
}

#[test]
fn a_retransmitted_cancel_only_gets_its_200_again() {
    let mut world = World::new();
    world.ringing();
    world.receive(caller(), cancel("1"));
    let first = world.expect_sent("200 CANCEL > caller");
    world.receive(caller(), cancel("1"));
    assert_eq!(world.sent(), [first]);
}

#[test]
fn cancel_waits_for_a_provisional_response_but_the_caller_gets_487_immediately() {
    let mut world = World::new();
    let invite = world.inviting();
    world.receive(caller(), cancel("1"));
    assert_eq!(world.summaries(), ["200 CANCEL > caller", "487 INVITE > caller"]);
    world.receive(caller(), ack_of_failure());
    world.pass(500);
    assert_eq!(world.summaries(), ["INVITE > target0"], "the INVITE is still retransmitted");
    world.receive(target(0), response(&invite, 100, ""));
    assert_eq!(world.summaries(), ["CANCEL > target0"]);
    world.receive(target(0), response(&invite, 180, ""));
    assert_eq!(world.summaries(), Vec::<String>::new(), "ringing is no longer relayed");
    // The callee answers despite the CANCEL.
    world.receive(target(0), response(&invite, 200, SDP));
    assert_eq!(world.summaries(), ["BYE > target0"]);
}

#[test]
fn a_2xx_after_cancel_gets_an_ack_and_a_bye() {
    let mut world = World::new();
    let invite = world.ringing();
    world.decide = Decide::Withhold;
    world.receive(caller(), cancel("1"));
    world.receive(target(0), response(&invite, 200, SDP));
    world.decide = Decide::Commit;
    world.commit_held();
    let sent = world.sent();
    let lines: Vec<String> = sent.iter().map(Sent::summary).collect();
    assert_eq!(
        lines,
        ["200 CANCEL > caller", "ACK > target0", "BYE > target0", "487 INVITE > caller"]
    );
    assert!(world.record().dialog(holdline_model::LegId::Outbound(0)).is_some());
    assert_eq!(world.cdr().disposition, Disposition::Canceled);
    world.receive(target(0), response(&invite, 200, SDP));
    assert_eq!(world.sent(), [sent[1].clone()], "only the ACK is retransmitted");
}

#[test]
fn a_cancel_after_the_answer_gets_200_and_the_call_stays() {
    let mut world = World::new();
    let invite = world.ringing();
    world.decide = Decide::Withhold;
    world.receive(target(0), response(&invite, 200, SDP));
    world.receive(caller(), cancel("1"));
    world.decide = Decide::Commit;
    world.commit_held();
    assert_eq!(world.summaries(), ["200 INVITE > caller", "ACK > target0", "200 CANCEL > caller"]);
    assert_eq!(world.record().phase, Phase::Answered);
}

#[test]
fn the_caller_gets_487_after_one_second_if_a_ringing_target_ignores_the_cancel() {
    // A new owner waits longer, so that the target can retransmit a response that the previous
    // owner missed.
    for (is_taken_over, timeout_ms) in [(false, 1_000), (true, 5_000)] {
        let mut world = World::new();
        let invite = world.ringing();
        world.receive(caller(), cancel("1"));
        world.sent();
        if is_taken_over {
            world.take_over();
        }
        world.pass(timeout_ms - 1);
        assert!(world.summaries().iter().all(|line| line == "CANCEL > target0"));
        world.pass(10);
        let sent = world.summaries();
        assert!(sent.contains(&"487 INVITE > caller".to_owned()), "{sent:?}");
        assert_eq!(world.cdr().disposition, Disposition::Canceled);
        world.receive(caller(), ack_of_failure());
        world.pass(4_000);
        let sent = world.summaries();
        assert!(
            sent.contains(&"CANCEL > target0".to_owned()),
            "the CANCEL is still retransmitted: {sent:?}"
        );
        world.receive(target(0), response(&invite, 487, ""));
        assert_eq!(world.summaries(), ["ACK > target0"]);
        world.pass(60_000);
        assert_eq!(world.engine.live_calls() + world.engine.tombstones(), 0);
    }
}

/// Found by `jepsen run --fault drop-then-kill`: the callee rang for ever.
#[test]
fn a_new_owner_resends_a_cancel_that_the_target_did_not_receive() {
    for has_rung in [false, true] {
        let mut world = World::new();
        let invite = if has_rung { world.ringing() } else { world.inviting() };
        world.receive(caller(), cancel("1"));
        world.pass(1_100);
        assert_eq!(world.cdr().disposition, Disposition::Canceled);
        world.take_over();
        world.pass(100);
        let sent = world.expect_sent("CANCEL > target0").message();
        assert_eq!(sent.top_via().branch, invite.top_via().branch);
        world.receive(target(0), response(&sent, 200, ""));
        world.receive(target(0), response(&invite, 487, ""));
        assert_eq!(world.summaries(), ["ACK > target0"]);
        world.pass(70_000);
        assert_eq!(world.engine.live_calls() + world.engine.tombstones(), 0);
    }
}

#[test]
fn cancel_relays_the_callers_reason_headers() {
    let reasons = ["SIP;cause=200;text=\"Call completed elsewhere\"", "Q.850;cause=26"];
    let fields = reasons.map(|reason| format!("Reason: {reason}\r\n")).concat();
    let mut world = World::new();
    world.ringing();
    world.receive(caller(), cancel("1").replace("Content-Length", &(fields + "Content-Length")));
    assert_eq!(values(&world.expect_sent("CANCEL > target0").message(), "Reason"), reasons);
}

/// Returns the caller's ACK for a failure response.
fn ack_of_failure() -> String {
    cancel("1").replace("CANCEL", "ACK")
}

#[test]
fn a_cancel_for_an_unknown_invite_gets_481() {
    let mut world = World::new();
    world.receive(caller(), cancel("9"));
    assert_eq!(world.summaries(), ["481 CANCEL > caller"]);
}

#[test]
fn a_bye_in_an_early_dialog_cancels_the_call() {
    let mut world = World::new();
    let invite = world.inviting();
    world.receive(target(0), response(&invite, 180, ""));
    let ringing = world.expect_sent("180 INVITE > caller").message();
    world.receive(caller(), request_from_caller("BYE", 2, &ringing, ""));
    assert_eq!(world.summaries(), ["200 BYE > caller", "CANCEL > target0"]);
    world.receive(target(0), response(&invite, 487, ""));
    assert_eq!(world.summaries(), ["ACK > target0", "487 INVITE > caller"]);
    assert_eq!(world.cdr().disposition, Disposition::Canceled);
}

#[test]
fn a_cancel_waits_for_the_admission_to_commit() {
    let mut world = World::new();
    world.decide = Decide::Withhold;
    world.receive(caller(), invite("1"));
    world.receive(caller(), cancel("1"));
    assert_eq!(world.summaries(), Vec::<String>::new());
    world.decide = Decide::Commit;
    world.commit_held();
    assert_eq!(
        world.summaries(),
        ["100 INVITE > caller", "INVITE > target0", "200 CANCEL > caller", "487 INVITE > caller"]
    );
}
