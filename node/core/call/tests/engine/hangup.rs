use holdline_model::{Disposition, Flow, HangupBy, Side};

use super::driver::*;
use super::was_rejected;
use holdline_call::{Event, Input, Output, RejectReason, Unconfirmed};

#[test]
fn the_callers_bye_is_accepted_and_relayed_after_its_commit() {
    let mut world = World::new();
    let (invite, ok) = world.up();
    world.pass(5_000);
    world.decide = Decide::Withhold;
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    assert_eq!(world.summaries(), Vec::<String>::new());
    world.commit_held();
    let sent = world.sent();
    assert_eq!(sent[0].summary(), "200 BYE > caller");
    assert_eq!(sent[1].summary(), "BYE > target0");
    let bye = sent[1].message();
    assert_eq!(bye.cseq().number, 2);
    assert_eq!(bye.call_id(), invite.call_id());
    assert_eq!(bye.request_uri(), Some("sip:bob@198.51.100.1:5060"));
    let branch = world.record().identifiers().branch("yb0-2");
    assert_eq!(bye.top_via().branch, Some(branch.as_str()));
    let cdr = world.cdr();
    assert_eq!((cdr.disposition, cdr.hangup_by), (Disposition::Answered, HangupBy::Caller));
    assert_eq!(cdr.duration_ms, 5_000);
}

#[test]
fn a_call_is_billed_until_its_bye_arrived() {
    // The second BYE has crossed the 2xx in a queue, and the third has a wrong time.
    for (talked_ms, handled_ms, billed_ms) in
        [(5_000, 9_000, 5_000), (0, 900, 1), (5_000, 90_000, 58_000)]
    {
        let mut world = World::new();
        let (_, ok) = world.up();
        let arrived = world.now.plus_ms(talked_ms);
        world.pass(handled_ms);
        let bye = request_from_caller("BYE", 2, &ok, "");
        world.receive_queued(Flow::udp(switch(), caller()), bye, arrived);
        assert_eq!(world.cdr().duration_ms, billed_ms);
        assert_eq!(
            world.record().end.as_ref().unwrap().at,
            world.now,
            "the tombstone is not older"
        );
    }
}

#[test]
fn the_wait_of_a_bye_for_an_earlier_commit_and_for_its_own_is_not_billed() {
    let mut world = World::new();
    let (_, ok) = world.answered();
    world.decide = Decide::Withhold;
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    for _transmission in 0..2 {
        world.pass(500);
        world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    }
    world.commit_held();
    world.leave_held_undecided();
    world.pass(3_000);
    world.commit_held();
    assert_eq!(world.cdr().duration_ms, 500);
}

#[test]
fn a_retransmitted_ack_ahead_of_the_bye_does_not_lengthen_the_bill() {
    let mut world = World::new();
    let (_, ok) = world.answered();
    let arrived = world.now.plus_ms(500);
    world.decide = Decide::Withhold;
    for _transmission in 0..2 {
        world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    }
    world.skip(3_000);
    let bye = request_from_caller("BYE", 2, &ok, "");
    world.receive_queued(Flow::udp(switch(), caller()), bye, arrived);
    while !world.held.is_empty() {
        world.commit_held();
    }
    assert_eq!(world.cdr().duration_ms, 500);
}

#[test]
fn a_caller_pays_for_the_time_that_its_own_requests_delay_its_bye() {
    let mut world = World::new();
    let (_, ok) = world.up();
    world.decide = Decide::Withhold;
    // Each of these CSeq numbers needs a commit.
    for (method, cseq) in [("INFO", 5_000), ("INFO", 10_000), ("BYE", 10_001)] {
        world.receive(caller(), request_from_caller(method, cseq, &ok, ""));
    }
    while !world.held.is_empty() {
        world.skip(200);
        world.commit_held();
    }
    assert_eq!(world.cdr().duration_ms, 200, "only the last commit before the BYE is free");
}

#[test]
fn a_busy_call_adds_only_its_own_delay_to_a_bye_that_was_long_on_its_way() {
    let mut world = World::new();
    let (_, ok) = world.up();
    let arrived = world.now.plus_ms(1_000);
    world.skip(3_000);
    world.decide = Decide::Withhold;
    for cseq in [5_000, 10_000] {
        world.receive(caller(), request_from_caller("INFO", cseq, &ok, ""));
    }
    let bye = request_from_caller("BYE", 10_001, &ok, "");
    world.receive_queued(Flow::udp(switch(), caller()), bye, arrived);
    while !world.held.is_empty() {
        world.skip(200);
        world.commit_held();
    }
    assert_eq!(world.cdr().duration_ms, 1_200);
}

#[test]
fn a_bye_that_is_not_committed_when_its_slot_moves_is_passed_on() {
    // The BYE is being committed, waits for one commit, or has been delayed by its sender.
    for (requests, commits, billed_ms) in [(0, 0, 1_000), (1, 0, 1_000), (3, 2, 1_400)] {
        let mut world = World::new();
        let (_, ok) = world.up();
        world.skip(1_000);
        world.decide = Decide::Withhold;
        for number in 1..=requests {
            world.receive(caller(), request_from_caller("INFO", number * 5_000, &ok, ""));
        }
        world.receive(caller(), request_from_caller("BYE", requests * 5_000 + 2, &ok, ""));
        for _ in 0..commits {
            world.skip(200);
            world.commit_held();
        }
        world.skip(3_000);
        world.input(Input::Lost { slot: SLOT });
        let Some(Output::OrphanedBye { flow, message, slot }) = world.requests.pop() else {
            panic!("the BYE behind {requests} requests is not passed on");
        };
        world.take_over();
        world.input(Input::Sip { flow, message: *message, slot });
        assert_eq!(world.cdr().duration_ms, billed_ms);
    }
}

#[test]
fn a_bye_with_the_branch_and_cseq_of_an_earlier_request_ends_the_call() {
    let mut world = World::new();
    let (_, ok) = world.up();
    let info = request_from_caller("INFO", 2, &ok, "");
    world.receive(caller(), info.clone());
    let relayed = world.expect_sent("INFO > target0");
    world.respond(&relayed, 200, "");
    world.expect_sent("200 INFO > caller");
    let bye = info.replacen("INFO ", "BYE ", 1).replace("CSeq: 2 INFO", "CSeq: 2 BYE");
    world.receive(caller(), bye);
    world.expect(["200 BYE > caller", "BYE > target0"]);
}

#[test]
fn a_bye_that_its_call_has_dropped_is_billed_until_its_redelivery() {
    let mut world = World::with(|options| options.max_waiting = std::num::NonZeroUsize::MIN);
    let (_, ok) = world.up();
    world.decide = Decide::Withhold;
    for (method, cseq) in [("INFO", 5_000), ("INFO", 10_000), ("BYE", 10_001)] {
        world.receive(caller(), request_from_caller(method, cseq, &ok, ""));
    }
    world.decide = Decide::Commit;
    world.commit_held();
    world.pass(4_000);
    let bye = request_from_caller("BYE", 10_001, &ok, "");
    world.receive_queued(Flow::udp(switch(), caller()), bye, START);
    assert_eq!(world.cdr().duration_ms, 4_000);
}

#[test]
fn the_callees_bye_follows_the_callers_route_set() {
    let mut world = World::new();
    let (invite, _) = world.up();
    world.receive(target(0), request_from_callee("BYE", 7, &invite));
    let sent = world.sent();
    assert_eq!(sent[0].summary(), "200 BYE > target0");
    assert_eq!(sent[1].summary(), "BYE > caller");
    let bye = sent[1].message();
    assert_eq!(bye.cseq().number, 7, "the CSeq number is preserved");
    assert_eq!(bye.call_id(), "call1@192.0.2.10");
    assert_eq!(bye.routes(), ["<sip:192.0.2.10;lr>"]);
    assert_eq!(world.cdr().hangup_by, HangupBy::Callee);
}

#[test]
fn our_bye_is_retransmitted_until_it_gets_a_response() {
    let mut world = World::new();
    let (_, ok) = world.up();
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    let bye = world.expect_sent("BYE > target0");
    world.pass(1_500);
    assert_eq!(world.sent(), [bye.clone(), bye.clone()]);
    world.receive(target(0), response(&bye.message(), 200, ""));
    world.pass(20_000);
    assert_eq!(world.summaries(), Vec::<String>::new());
}

#[test]
fn a_bye_without_a_response_times_out_and_the_call_is_removed() {
    let mut world = World::new();
    let (_, ok) = world.up();
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    world.pass(32_000);
    let what = Unconfirmed::Bye;
    assert!(world.events.contains(&Event::GaveUp { call: world.call(), what }));
    world.pass(1);
    assert_eq!(world.engine.tombstones(), 0);
    assert_eq!(world.engine.next_timer(), None);
}

#[test]
fn a_retransmitted_bye_gets_the_same_200() {
    let mut world = World::new();
    let (_, ok) = world.up();
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    let first = world.expect_sent("200 BYE > caller");
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    assert_eq!(world.sent(), [first]);
}

#[test]
fn crossing_byes_both_get_200() {
    let mut world = World::new();
    let (invite, ok) = world.up();
    world.decide = Decide::Withhold;
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    world.receive(target(0), request_from_callee("BYE", 1, &invite));
    assert_eq!(world.held.len(), 1);
    world.commit_held();
    assert_eq!(world.summaries(), ["200 BYE > caller", "BYE > target0", "200 BYE > target0"]);
    assert_eq!(world.cdr().hangup_by, HangupBy::Caller);
}

#[test]
fn an_administrator_hangs_up_both_sides() {
    let mut world = World::new();
    world.up();
    let call = world.call();
    world.input(Input::HangUp { call });
    assert_eq!(world.summaries(), ["BYE > target0", "BYE > caller"]);
    let cdr = world.cdr();
    assert_eq!(cdr.hangup_by, HangupBy::Admin);
    assert!(cdr.cause.text.contains("administrator"));
}

#[test]
fn the_caller_gets_no_bye_before_its_ack() {
    let mut world = World::new();
    let (invite, ok) = world.answered();
    world.receive(target(0), request_from_callee("BYE", 1, &invite));
    assert_eq!(world.summaries(), ["200 BYE > target0"]);
    world.pass(500);
    assert_eq!(world.summaries(), ["200 INVITE > caller"], "the 200 is still retransmitted");
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    assert_eq!(world.summaries(), ["BYE > caller"]);
}

#[test]
fn the_caller_gets_its_bye_after_the_ack_timeout() {
    let mut world = World::new();
    let (invite, _) = world.answered();
    world.receive(target(0), request_from_callee("BYE", 1, &invite));
    world.pass(32_000);
    assert_eq!(world.summaries().last().map(String::as_str), Some("BYE > caller"));
}

#[test]
fn with_a_late_offer_the_callee_is_acknowledged_before_its_bye() {
    let mut world = World::new();
    let offer = super::media::sdp("192.0.2.20");
    world.receive(caller(), invite_to("1", "+1555", ""));
    let invite = world.expect_sent("INVITE > target0").message();
    world.receive(target(0), response(&invite, 200, &offer));
    world.sent();
    let call = world.call();
    world.input(Input::HangUp { call });
    let [ack, _] = world.expect(["ACK > target0", "BYE > target0"]);
    assert!(super::media::body(&ack).contains("m=audio 0 "), "the offer needs an answer");
    world.take_over();
    world.sent();
    world.receive(target(0), response(&invite, 200, &offer));
    assert_eq!(world.expect_sent("ACK > target0").message().body(), ack.message().body());
}

#[test]
fn a_request_with_a_lower_cseq_gets_500() {
    let mut world = World::new();
    let (_, ok) = world.up();
    world.receive(caller(), request_from_caller("BYE", 0, &ok, ""));
    assert_eq!(world.summaries(), ["500 BYE > caller"]);
    assert!(was_rejected(&world.events, RejectReason::OldCSeq));
    assert!(world.state.cdrs.is_empty());
}

#[test]
fn unsupported_in_dialog_methods_get_405_or_501_with_allow() {
    let mut world = World::new();
    let (_, ok) = world.up();
    for (cseq, method, status) in [(2, "PUBLISH", 405), (3, "REGISTER", 405), (4, "DANCE", 501)] {
        world.receive(caller(), request_from_caller(method, cseq, &ok, ""));
        let answer = world.expect_sent(&format!("{status} {method} > caller")).message();
        assert_eq!(values(&answer, "Allow"), [super::ALLOW]);
    }
}

#[test]
fn a_tombstone_expires_after_32_s() {
    let mut world = World::new();
    let (_, ok) = world.up();
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    let bye = world.expect_sent("BYE > target0").message();
    world.receive(target(0), response(&bye, 200, ""));
    world.pass(31_999);
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    assert_eq!(world.summaries(), ["200 BYE > caller"]);
    world.pass(1);
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    assert_eq!(world.summaries(), ["481 BYE > caller"]);
}

#[test]
fn bye_headers_and_body_are_relayed() {
    let more = "Reason: Q.850;cause=16\r\nUser-to-User: 00AB\r\nContent-Type: application/isup\r\n";
    for side in [Side::Caller, Side::Callee] {
        let mut world = World::new();
        let (invite, ok) = world.up();
        let (from, bye, to) = match side {
            Side::Caller => (caller(), request_from_caller("BYE", 2, &ok, ""), "BYE > target0"),
            Side::Callee => (target(0), request_from_callee("BYE", 1, &invite), "BYE > caller"),
        };
        let bye = bye
            .replace("Content-Length: 0\r\n\r\n", &format!("{more}Content-Length: 3\r\n\r\nREL"));
        world.receive(from, bye);
        let passed = world.expect_sent(to).message();
        assert_eq!(passed.body(), b"REL");
        assert_eq!(values(&passed, "Content-Type"), ["application/isup"]);
        assert_eq!(values(&passed, "Reason"), ["Q.850;cause=16"]);
        assert_eq!(values(&passed, "User-to-User"), ["00AB"]);
        assert_eq!(values(&passed, "Call-ID").len(), 1);
    }
}

#[test]
fn a_caller_cannot_keep_the_callee_connected_with_a_bye_that_it_rejects() {
    let padding = format!("X-Padding: {}", "x".repeat(5_000));
    for (field, is_relayed) in [("Date: never", true), ("Require: foo", false), (&padding, false)] {
        let mut world = World::new();
        let (_, ok) = world.up();
        let bye = request_from_caller("BYE", (1 << 31) - 1, &ok, "");
        world.receive(caller(), bye.replace("Max-Forwards", &format!("{field}\r\nMax-Forwards")));
        let mut sent = world.expect_sent("BYE > target0");
        let has_field = |sent: &Sent| String::from_utf8_lossy(&sent.bytes).contains(field);
        assert_eq!(has_field(&sent), is_relayed);
        if is_relayed {
            let first = sent.message();
            world.receive(target(0), response(&first, 400, ""));
            sent = world.expect_sent("BYE > target0");
            assert_eq!(sent.message().cseq().number, first.cseq().number + 1);
        }
        assert!(!has_field(&sent));
    }
}
