//! Early dialogs: each callee that sends a provisional response creates one, and requests are
//! relayed within it.

use holdline_sip::message::Message;

use super::driver::*;

const OTHER_SDP: &str = "v=0\r\no=- 9 9 IN IP4 192.0.2.99\r\n";

/// Starts a call to +49 and returns the INVITE sent to the first of its two trunks.
fn inviting(world: &mut World) -> Message {
    world.receive(caller(), invite_to("1", "+49", SDP));
    world.expect_sent("INVITE > target0").message()
}

fn reliable(invite: &Message, tag: &str) -> String {
    let text = String::from_utf8(response_tagged(invite, 183, SDP, tag).to_vec()).unwrap();
    text.replace("X-Callee: ", "Require: 100rel\r\nRSeq: 7\r\nX-Callee: ")
}

fn prack(early: &Message) -> String {
    let text = request_from_caller("PRACK", 2, early, "");
    text.replace("Max-Forwards", "RAck: 1 1 INVITE\r\nMax-Forwards")
}

#[test]
fn early_media_and_an_answer_from_different_trunks_use_separate_dialogs() {
    let mut world = World::new();
    let first = inviting(&mut world);
    // This holds even if both trunks choose the same tag.
    world.receive(target(0), response(&first, 183, SDP));
    let early = world.expect_sent("183 INVITE > caller").message();
    world.receive(target(0), response(&first, 503, ""));
    let second = world.expect_sent("INVITE > target1").message();
    world.receive(target(1), response(&second, 200, OTHER_SDP));
    let ok = world.expect_sent("200 INVITE > caller").message();
    assert_ne!(early.to().tag, ok.to().tag);
    world.take_over();
    world.pass(5);
    let again = world.sent().into_iter().find(|sent| sent.summary() == "200 INVITE > caller");
    assert_eq!(again.unwrap().bytes, *ok.bytes());
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    assert!(world.summaries().contains(&"BYE > target1".to_owned()));
}

#[test]
fn each_fork_behind_a_trunk_keeps_its_own_dialog() {
    let mut world = World::new();
    let invite = world.inviting();
    let mut tags = Vec::new();
    for (status, tag) in [(183, "one"), (183, "two"), (180, "one"), (200, "two")] {
        let sdp = if status == 180 { "" } else { SDP };
        world.receive(target(0), response_tagged(&invite, status, sdp, tag));
        let relayed = world.expect_sent(&format!("{status} INVITE > caller")).message();
        tags.push(relayed.to().tag.unwrap().to_owned());
    }
    assert_ne!(tags[0], tags[1]);
    assert_eq!((&tags[2], &tags[3]), (&tags[0], &tags[1]));
}

#[test]
fn early_dialog_requests_are_relayed_both_ways_after_the_dialog_is_committed() {
    for (method, sdp) in [("UPDATE", ""), ("INFO", ""), ("UPDATE", SDP)] {
        let mut world = World::new();
        let invite = world.inviting();
        world.receive(target(0), response(&invite, 180, ""));
        let ringing = world.expect_sent("180 INVITE > caller").message();
        world.decide = Decide::Withhold;
        let request = request_from_caller(method, 2, &ringing, sdp);
        world.receive(caller(), request.clone());
        assert_eq!(
            world.summaries(),
            Vec::<String>::new(),
            "the early dialog is not committed yet"
        );
        world.commit_held();
        let passed = world.expect_sent(&format!("{method} > target0"));
        world.decide = Decide::Commit;
        // The new owner relays identical bytes.
        world.take_over();
        world.sent();
        world.receive(caller(), request);
        let again = world.expect_sent(&format!("{method} > target0"));
        assert_eq!(again.bytes, passed.bytes);
        world.receive(target(0), response(&again.message(), 200, ""));
        world.expect_sent(&format!("200 {method} > caller"));
        world.receive(target(0), request_from_callee(method, 1, &invite));
        let passed = world.expect_sent(&format!("{method} > caller")).message();
        world.receive(caller(), response(&passed, 200, ""));
        world.expect_sent(&format!("200 {method} > target0"));
        world.receive(target(0), response(&invite, 200, SDP));
        let ok = world.expect_sent("200 INVITE > caller").message();
        assert_eq!(ok.to().tag, ringing.to().tag);
        world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
        world.receive(caller(), request_from_caller("BYE", 3, &ok, ""));
        let bye = world.expect_sent("BYE > target0").message();
        assert!(bye.cseq().number > again.message().cseq().number);
    }
}

#[test]
fn a_customers_messages_reach_a_carrier_only_after_the_answer() {
    let mut world = World::new();
    let invite = world.inviting();
    world.receive(target(0), response(&invite, 180, ""));
    let ringing = world.expect_sent("180 INVITE > caller").message();
    for (method, cseq) in [("MESSAGE", 2), ("MESSAGE", 3), ("SUBSCRIBE", 4), ("NOTIFY", 5)] {
        let request = request_from_caller(method, cseq, &ringing, "");
        world.receive(caller(), request.replace("Max-Forwards", "Event: dialog\r\nMax-Forwards"));
        assert_eq!(world.summaries(), [format!("403 {method} > caller")]);
    }
    world.receive(target(0), request_from_callee("MESSAGE", 1, &invite));
    let relayed = world.expect_sent("MESSAGE > caller");
    world.respond(&relayed, 200, "");
    world.receive(target(0), response(&invite, 200, SDP));
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    world.receive(caller(), request_from_caller("MESSAGE", 6, &ok, ""));
    world.expect_sent("MESSAGE > target0");
}

#[test]
fn a_request_in_an_uncommitted_early_dialog_gets_500_rather_than_481_after_takeover() {
    let mut world = World::new();
    let invite = world.ringing();
    world.take_over();
    world.receive(target(0), request_from_callee("UPDATE", 1, &invite));
    let later = world.expect_sent("500 UPDATE > target0").message();
    assert_eq!(values(&later, "Retry-After"), ["1"]);
}

#[test]
fn a_prack_gets_200_after_failover_and_again_after_takeover() {
    let mut world = World::new();
    let first = inviting(&mut world);
    world.receive(target(0), reliable(&first, "one"));
    let early = world.expect_sent("183 INVITE > caller").message();
    world.receive(caller(), prack(&early));
    world.expect_sent("PRACK > target0");
    world.receive(target(0), response(&first, 503, ""));
    let sent = world.summaries();
    assert_eq!(sent, ["ACK > target0", "200 PRACK > caller", "INVITE > target1"]);
    world.take_over();
    world.sent();
    world.receive(caller(), prack(&early));
    assert_eq!(world.summaries(), ["200 PRACK > caller"]);
}

#[test]
fn pending_early_dialog_requests_get_481_when_the_call_fails() {
    let mut world = World::new();
    let invite = world.ringing();
    world.receive(target(0), response(&invite, 183, SDP));
    let early = world.expect_sent("183 INVITE > caller").message();
    world.receive(caller(), request_from_caller("INFO", 2, &early, ""));
    world.expect_sent("INFO > target0");
    world.receive(target(0), response(&invite, 486, ""));
    assert!(world.summaries().contains(&"481 INFO > caller".to_owned()));
}

#[test]
fn a_pending_update_to_a_failed_target_does_not_end_the_call_with_the_next_target() {
    let mut world = World::new();
    let first = inviting(&mut world);
    world.receive(target(0), response(&first, 183, SDP));
    let early = world.expect_sent("183 INVITE > caller").message();
    world.receive(caller(), request_from_caller("UPDATE", 2, &early, SDP));
    world.expect_sent("UPDATE > target0");
    world.receive(target(0), response(&first, 503, ""));
    let second = world.expect_sent("INVITE > target1").message();
    world.receive(target(1), response(&second, 200, SDP));
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    world.sent();
    world.pass(40_000);
    assert_eq!((world.summaries(), world.engine.live_calls()), (Vec::new(), 1));
}
