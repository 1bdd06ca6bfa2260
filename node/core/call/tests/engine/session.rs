//! Session changes and other relayed in-dialog requests.

use std::assert_matches;

use holdline_model::{CallChange, Exchange, Flow, HangupBy, LegId};
use holdline_sip::message::Message;

use super::driver::*;
use super::was_rejected;
use holdline_call::RejectReason;

#[test]
fn a_reinvite_is_relayed_immediately_with_the_next_cseq_and_our_identifiers() {
    let mut world = World::new();
    let (_, passed) = reinviting(&mut world);
    assert_eq!(passed.cseq().number, 2);
    assert_eq!(passed.body(), SDP.as_bytes());
    assert!(passed.call_id().starts_with("hl") && passed.call_id().ends_with('c'));
    assert!(passed.top_via().branch.unwrap().ends_with(".pb0-2"));
    assert_eq!(passed.max_forwards(), Some(69));
    assert_eq!(passed.to().tag, Some("callee"));
}

#[test]
fn a_2xx_to_a_reinvite_is_committed_before_it_is_relayed_and_acknowledged() {
    let mut world = World::new();
    let (ok, passed) = reinviting(&mut world);
    world.decide = Decide::Withhold;
    world.receive(target(0), response(&passed, 200, SDP));
    assert_eq!(world.summaries(), Vec::<String>::new());
    world.commit_held();
    assert_eq!(world.summaries(), ["200 INVITE > caller", "ACK > target0"]);
    world.decide = Decide::Commit;
    world.pass(500);
    assert_eq!(world.summaries(), ["200 INVITE > caller"], "retransmitted until acknowledged");
    world.receive(caller(), request_from_caller("ACK", 2, &ok, ""));
    world.pass(10_000);
    assert_eq!(world.summaries(), Vec::<String>::new());
    world.receive(target(0), response(&passed, 200, SDP));
    assert_eq!(world.summaries(), ["ACK > target0"], "a retransmitted 2xx is acknowledged again");
}

#[test]
fn a_failed_reinvite_leaves_the_session_unchanged() {
    let mut world = World::new();
    let (ok, passed) = reinviting(&mut world);
    let before = world.dialogs()[1].remote_target.clone();
    world.receive(target(0), response(&passed, 488, ""));
    assert_eq!(world.summaries(), ["488 INVITE > caller", "ACK > target0"]);
    assert_eq!(world.dialogs()[1].remote_target, before);
    world.receive(caller(), request_from_caller("ACK", 2, &ok, ""));
    world.pass(5_000);
    assert_eq!(world.summaries(), Vec::<String>::new());
    assert!(world.state.cdrs.is_empty(), "the call continues");
}

#[test]
fn a_late_copy_of_a_completed_reinvite_is_absorbed_before_its_ack_is_committed() {
    let mut world = World::with(|options| {
        options.lazy_commit_interval = std::time::Duration::from_secs(60);
    });
    let (ok, passed) = reinviting(&mut world);
    world.receive(target(0), response(&passed, 200, SDP));
    world.receive(caller(), request_from_caller("ACK", 2, &ok, ""));
    world.sent();
    world.receive(caller(), request_from_caller("INVITE", 2, &ok, SDP));
    assert_eq!(world.summaries(), Vec::<String>::new());
    // The next re-INVITE is relayed, and a copy of the first is still recognized.
    world.receive(caller(), request_from_caller("INVITE", 3, &ok, SDP));
    world.expect_sent("INVITE > target0");
    world.receive(caller(), request_from_caller("INVITE", 2, &ok, SDP));
    assert_eq!(world.summaries(), Vec::<String>::new());
}

#[test]
fn a_copy_of_a_reinvite_that_waited_while_its_sender_went_on_is_absorbed() {
    let mut world = World::new();
    let (_, ok) = world.up();
    let arrived = world.now;
    for cseq in 2..=4 {
        world.receive(caller(), request_from_caller("INVITE", cseq, &ok, SDP));
        let relayed = world.expect_sent("INVITE > target0");
        world.respond(&relayed, 491, "");
        world.receive(caller(), request_from_caller("ACK", cseq, &ok, ""));
        world.pass(2_500);
        world.sent();
    }
    let flow = Flow::udp(switch(), caller());
    let copy = request_from_caller("INVITE", 2, &ok, SDP);
    world.receive_queued(flow, copy.clone(), arrived);
    world.expect([]);
    world.take_over();
    world.sent();
    world.receive_queued(flow, copy.clone(), arrived);
    world.expect([]);
    // A request that its sender has sent out of order is still rejected.
    world.receive(caller(), copy);
    world.expect(["500 INVITE > caller"]);

    let arrived = world.now;
    world.receive(caller(), request_from_caller("BYE", 6, &ok, ""));
    world.skip(500);
    world.sent();
    world.receive_queued(flow, request_from_caller("INVITE", 5, &ok, SDP), arrived);
    world.expect([]);
}

#[test]
fn a_2xx_updates_the_remote_target() {
    let mut world = World::new();
    let (ok, passed) = reinviting(&mut world);
    let answer = String::from_utf8(response(&passed, 200, SDP).to_vec()).unwrap();
    let elsewhere = answer.replace("<sip:bob@198.51.100.1:5060>", "<sip:bob@198.51.100.99:5090>");
    world.receive(target(0), elsewhere);
    let sent = world.sent();
    assert_eq!(sent[1].to.to_string(), "198.51.100.99:5090", "the ACK already uses the new target");
    world.receive(caller(), request_from_caller("ACK", 2, &ok, ""));
    world.receive(caller(), request_from_caller("BYE", 3, &ok, ""));
    let bye = world.sent().into_iter().find(|sent| sent.message().is_request()).unwrap();
    assert_eq!(bye.to.to_string(), "198.51.100.99:5090");
    assert_eq!(bye.message().request_uri(), Some("sip:bob@198.51.100.99:5090"));
}

#[test]
fn a_late_offer_is_answered_by_the_senders_ack() {
    let mut world = World::new();
    let (_, ok) = world.up();
    world.receive(caller(), request_from_caller("INVITE", 2, &ok, ""));
    let passed = world.expect_sent("INVITE > target0").message();
    world.receive(target(0), response(&passed, 200, SDP));
    assert_eq!(world.summaries(), ["200 INVITE > caller"]);
    world.receive(target(0), response(&passed, 200, SDP));
    assert_eq!(world.summaries(), Vec::<String>::new(), "no ACK without the SDP");
    world.receive(caller(), request_from_caller("ACK", 2, &ok, SDP));
    let ack = world.expect_sent("ACK > target0").message();
    assert_eq!((ack.body(), ack.cseq().number), (SDP.as_bytes(), 2));
}

#[test]
fn a_crossing_reinvite_gets_491_and_an_overlapping_one_gets_500_with_retry_after() {
    let mut world = World::new();
    let (invite, ok) = world.up();
    world.receive(caller(), request_from_caller("INVITE", 2, &ok, SDP));
    world.expect_sent("INVITE > target0");
    world.receive(target(0), request_from_callee("INVITE", 1, &invite));
    assert_eq!(world.summaries(), ["491 INVITE > target0"]);
    assert!(was_rejected(&world.events, RejectReason::Glare));
    world.receive(caller(), request_from_caller("INVITE", 3, &ok, SDP));
    let rejection = world.expect_sent("500 INVITE > caller").message();
    assert_eq!(values(&rejection, "Retry-After"), ["1"]);
}

#[test]
fn a_reinvite_from_the_callee_waits_for_the_callers_ack() {
    let mut world = World::new();
    let (invite, ok) = world.answered();
    for _ in 0..2 {
        world.receive(target(0), request_from_callee("INVITE", 1, &invite));
        world.expect([]);
    }
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    world.expect(["INVITE > caller", "100 INVITE > target0"]);
}

#[test]
fn a_waiting_reinvite_gets_491_if_it_is_overtaken_or_the_ack_seems_lost_or_the_call_ends() {
    for (sender, method) in [(target(0), "INFO"), (caller(), "INFO"), (caller(), "BYE")] {
        let mut world = World::new();
        let (invite, ok) = world.answered();
        world.receive(target(0), request_from_callee("INVITE", 1, &invite));
        world.expect([]);
        let request = if sender == caller() {
            request_from_caller(method, 2, &ok, "")
        } else {
            request_from_callee(method, 2, &invite)
        };
        world.receive(sender, request);
        world.expect_sent("491 INVITE > target0");
    }
}

#[test]
fn a_retransmission_of_a_rejected_reinvite_is_rejected_again() {
    let mut world = World::new();
    let (invite, ok) = world.up();
    world.receive(caller(), request_from_caller("INVITE", 2, &ok, SDP));
    let passed = world.expect_sent("INVITE > target0").message();
    let crossing = request_from_callee("INVITE", 1, &invite);
    world.receive(target(0), crossing.clone());
    let rejection = world.expect_sent("491 INVITE > target0").bytes;
    world.receive(target(0), response(&passed, 200, SDP));
    world.receive(caller(), request_from_caller("ACK", 2, &ok, ""));
    world.sent();
    // The glare is over, but the sender may already have received the 491.
    world.receive(target(0), crossing);
    assert_eq!(world.expect_sent("491 INVITE > target0").bytes, rejection);
    world.receive(target(0), request_from_callee("INVITE", 2, &invite));
    world.expect_sent("INVITE > caller");
}

#[test]
fn a_slow_reinvite_is_committed_before_a_provisional_response_is_sent() {
    let mut world = World::with(|options| {
        options.lazy_commit_interval = std::time::Duration::from_millis(250);
    });
    let (ok, passed) = reinviting(&mut world);
    world.receive(caller(), request_from_caller("INVITE", 2, &ok, SDP));
    assert_eq!(
        world.summaries(),
        Vec::<String>::new(),
        "no response, so that the sender keeps retransmitting"
    );
    world.decide = Decide::Withhold;
    world.receive(target(0), response(&passed, 180, ""));
    assert_eq!(world.summaries(), Vec::<String>::new());
    assert_matches!(world.held[0].change, CallChange::Reinviting(_));
    world.commit_held();
    assert_eq!(world.summaries(), ["180 INVITE > caller"]);
}

#[test]
fn a_new_owner_retransmits_a_committed_reinvite_byte_for_byte() {
    let mut world = World::new();
    let (ok, passed) = reinviting(&mut world);
    world.receive(target(0), response(&passed, 180, ""));
    world.sent();
    world.take_over();
    world.pass(10);
    assert_eq!(world.expect_sent("INVITE > target0").message(), passed);
    world.receive(target(0), response(&passed, 200, SDP));
    assert_eq!(world.summaries(), ["200 INVITE > caller", "ACK > target0"]);
    world.receive(caller(), request_from_caller("ACK", 2, &ok, ""));
}

#[test]
fn a_new_owner_relays_a_retransmitted_request_with_identical_bytes() {
    let mut world = World::new();
    let (_, ok) = world.up();
    world.receive(caller(), request_from_caller("INFO", 5, &ok, ""));
    let first = world.expect_sent("INFO > target0").message();
    let proposed = world.proposed;
    world.take_over();
    world.receive(caller(), request_from_caller("INFO", 5, &ok, ""));
    assert_eq!(world.expect_sent("INFO > target0").message(), first);
    world.receive(target(0), response(&first, 200, ""));
    assert_eq!(world.summaries(), ["200 INFO > caller"]);
    assert_eq!(world.proposed, proposed, "no commit is needed");
}

#[test]
fn a_retransmitted_request_is_absorbed_while_pending_and_then_gets_the_same_response() {
    let mut world = World::new();
    let (_, ok) = world.up();
    world.receive(caller(), request_from_caller("INFO", 2, &ok, ""));
    let passed = world.expect_sent("INFO > target0").message();
    world.receive(caller(), request_from_caller("INFO", 2, &ok, ""));
    assert_eq!(world.summaries(), Vec::<String>::new());
    world.receive(target(0), response(&passed, 415, ""));
    assert_eq!(world.summaries(), ["415 INFO > caller"]);
    world.receive(caller(), request_from_caller("INFO", 2, &ok, ""));
    assert_eq!(world.summaries(), ["415 INFO > caller"]);
}

#[test]
fn a_481_to_a_reinvite_ends_the_call_with_a_bye_to_its_sender() {
    let mut world = World::new();
    let (ok, passed) = reinviting(&mut world);
    world.receive(target(0), response(&passed, 481, ""));
    let summaries = world.summaries();
    assert_eq!(summaries, ["481 INVITE > caller", "ACK > target0", "BYE > caller"]);
    assert_eq!(world.cdr().cause.status, 481);
    assert_eq!(world.cdr().hangup_by, HangupBy::Switch);
    world.receive(caller(), request_from_caller("ACK", 2, &ok, ""));
}

#[test]
fn our_bye_uses_a_cseq_above_all_relayed_requests() {
    let mut world = World::new();
    let (_, ok) = world.up();
    world.receive(caller(), request_from_caller("INFO", 40, &ok, ""));
    assert_eq!(world.expect_sent("INFO > target0").message().cseq().number, 40);
    let call = world.call();
    world.input(holdline_call::Input::HangUp { call });
    assert_eq!(world.expect_sent("BYE > target0").message().cseq().number, 41);
}

#[test]
fn a_new_owners_bye_uses_a_cseq_above_uncommitted_requests() {
    let mut world = World::new();
    let (_, ok) = world.up();
    world.receive(caller(), request_from_caller("INFO", 900, &ok, ""));
    let info = world.expect_sent("INFO > target0").message();
    world.take_over();
    let call = world.call();
    world.input(holdline_call::Input::HangUp { call });
    let bye = world.expect_sent("BYE > target0").message();
    assert!(bye.cseq().number > info.cseq().number, "{:?}", bye.cseq());
}

#[test]
fn a_large_cseq_jump_is_committed_before_the_request_is_relayed() {
    let mut world = World::new();
    let (invite, _) = world.up();
    world.decide = Decide::Withhold;
    world.receive(target(0), request_from_callee("INFO", 31_415, &invite));
    assert_eq!(world.summaries(), Vec::<String>::new());
    assert_matches!(
        world.held[0].change,
        CallChange::CseqAdvanced(Exchange { from: LegId::Outbound(0), cseq: 31_415, .. })
    );
    world.commit_held();
    assert_eq!(world.expect_sent("INFO > caller").message().cseq().number, 31_415);
}

#[test]
fn pending_relayed_requests_are_bounded() {
    let mut world = World::new();
    let (_, ok) = world.up();
    for cseq in 2..10 {
        world.receive(caller(), request_from_caller("INFO", cseq, &ok, ""));
        world.expect_sent("INFO > target0");
    }
    world.receive(caller(), request_from_caller("INFO", 10, &ok, ""));
    assert_eq!(world.summaries(), ["500 INFO > caller"]);
    assert!(was_rejected(&world.events, RejectReason::TooManyRequests));
}

#[test]
fn a_cancel_for_a_reinvite_is_relayed() {
    let mut world = World::new();
    let (ok, passed) = reinviting(&mut world);
    let cancel = request_from_caller("INVITE", 2, &ok, "").replace("INVITE sip", "CANCEL sip");
    let cancel = cancel.replace("2 INVITE", "2 CANCEL");
    world.receive(caller(), cancel);
    assert_eq!(
        world.summaries(),
        ["200 CANCEL > caller"],
        "the CANCEL waits for a provisional response"
    );
    world.receive(target(0), response(&passed, 180, ""));
    assert_eq!(world.summaries(), ["CANCEL > target0", "180 INVITE > caller"]);
    world.receive(target(0), response(&passed, 487, ""));
    assert_eq!(world.summaries(), ["487 INVITE > caller", "ACK > target0"]);
}

#[test]
fn an_update_is_relayed_when_its_2xx_is_committed() {
    let mut world = World::new();
    let (_, ok) = world.up();
    world.receive(caller(), request_from_caller("UPDATE", 2, &ok, SDP));
    let passed = world.expect_sent("UPDATE > target0").message();
    world.decide = Decide::Withhold;
    world.receive(target(0), response(&passed, 200, SDP));
    assert_eq!(world.summaries(), Vec::<String>::new());
    world.commit_held();
    assert_eq!(world.expect_sent("200 UPDATE > caller").message().body(), SDP.as_bytes());
}

/// Returns a reliable 183 with SDP from the callee.
fn reliable(invite: &Message, rseq: u32) -> String {
    let text = String::from_utf8(response(invite, 183, SDP).to_vec()).unwrap();
    let more = format!("Require: 100rel\r\nRSeq: {rseq}\r\nServer: theirs\r\nX-Callee: ");
    text.replace("X-Callee: ", &more)
}

fn prack(early: &Message, rack: &str) -> String {
    let text = request_from_caller("PRACK", 2, early, "");
    text.replace("Max-Forwards", &format!("RAck: {rack}\r\nMax-Forwards"))
}

#[test]
fn rseq_and_rack_are_renumbered_between_legs() {
    let mut world = World::new();
    let invite = world.inviting();
    world.receive(target(0), reliable(&invite, 77));
    let early = world.expect_sent("183 INVITE > caller").message();
    assert_eq!((early.rseq(), early.require()), (Some(1), vec!["100rel"]));
    assert!(values(&early, "Server").is_empty(), "the callee's Server header is removed");
    world.receive(target(0), reliable(&invite, 77));
    assert_eq!(
        world.summaries(),
        ["183 INVITE > caller"],
        "the callee's retransmissions drive ours"
    );
    world.receive(caller(), prack(&early, "1 1 INVITE"));
    let passed = world.expect_sent("PRACK > target0").message();
    assert_eq!(values(&passed, "RAck"), ["77 1 INVITE"]);
    assert_eq!(passed.cseq().number, 2);
    world.decide = Decide::Withhold;
    world.receive(target(0), response(&passed, 200, ""));
    assert_eq!(world.summaries(), Vec::<String>::new());
    world.commit_held();
    assert_eq!(world.summaries(), ["200 PRACK > caller"]);
    world.decide = Decide::Commit;
    world.receive(target(0), reliable(&invite, 77));
    assert_eq!(world.summaries(), Vec::<String>::new(), "the response is already acknowledged");
}

#[test]
fn an_unmatched_prack_gets_481() {
    let mut world = World::new();
    let invite = world.inviting();
    world.receive(target(0), reliable(&invite, 77));
    let early = world.expect_sent("183 INVITE > caller").message();
    for rack in ["2 1 INVITE", "0 1 INVITE", "1 9 INVITE", "1 1 UPDATE"] {
        let text = prack(&early, rack).replace("z9hG4bKPRACK2", &format!("z9hG4bK{}", rack.len()));
        world.receive(caller(), text);
        assert_eq!(world.summaries(), ["481 PRACK > caller"], "{rack}");
    }
}

#[test]
fn a_reliable_response_is_relayed_unreliably_to_a_caller_without_100rel() {
    let mut world = World::new();
    world.receive(caller(), super::driver::invite("1").replace("100rel, ", ""));
    let invite = world.expect_sent("INVITE > target0").message();
    world.receive(target(0), reliable(&invite, 77));
    let early = world.expect_sent("183 INVITE > caller").message();
    assert_eq!((early.rseq(), early.require().len()), (None, 0));
}

#[test]
fn a_refresh_extends_the_session_and_an_unrefreshed_session_expires() {
    let mut world = World::new();
    let timed = |answer: bytes::Bytes| {
        let text = String::from_utf8(answer.to_vec()).unwrap();
        let more = "Require: timer\r\nSession-Expires: 90;refresher=uac\r\nX-Callee: ";
        text.replace("X-Callee: ", more)
    };
    let invite = world.ringing();
    world.receive(target(0), timed(response(&invite, 200, SDP)));
    let ok = world.sent()[0].message();
    assert_eq!(values(&ok, "Session-Expires"), ["90;refresher=uac"]);
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    world.pass(80_000);
    world.receive(caller(), request_from_caller("UPDATE", 2, &ok, ""));
    let update = world.expect_sent("UPDATE > target0").message();
    world.receive(target(0), timed(response(&update, 200, "")));
    assert_eq!(world.summaries(), ["200 UPDATE > caller"]);
    world.take_over();
    world.pass(89_000);
    assert_eq!(
        world.summaries(),
        Vec::<String>::new(),
        "the new owner uses the replicated deadline"
    );
    world.pass(1_000);
    assert_eq!(world.summaries(), ["BYE > target0", "BYE > caller"]);
    assert_eq!(world.cdr().cause.text.as_str(), "session expired");
}

#[test]
fn a_relayed_warning_names_the_switch_as_its_agent() {
    let mut world = World::new();
    let (_, passed) = reinviting(&mut world);
    let text = String::from_utf8(response(&passed, 488, "").to_vec()).unwrap();
    let warning = "Warning: 304 secret.example.com:5060 \"No, not that\"\r\nX-Callee: ";
    world.receive(target(0), text.replace("X-Callee: ", warning));
    let failure = world.sent()[0].message();
    assert_eq!(values(&failure, "Warning"), ["304 holdline \"No, not that\""]);
}

#[test]
fn excessive_session_changes_are_rejected_but_bye_is_accepted() {
    for method in ["INVITE", "UPDATE"] {
        let mut world = World::new();
        let (_, ok) = world.up();
        let passed = (2..62).filter(|number| {
            world.receive(caller(), request_from_caller(method, *number, &ok, SDP));
            let sent = world.sent();
            let Some(passed) =
                sent.iter().find(|sent| sent.summary() == format!("{method} > target0"))
            else {
                assert_eq!(sent[0].summary(), format!("500 {method} > caller"));
                return false;
            };
            world.receive(target(0), response(&passed.message(), 200, SDP));
            if method == "INVITE" {
                world.receive(caller(), request_from_caller("ACK", *number, &ok, ""));
            }
            world.sent();
            true
        });
        assert_eq!(passed.count(), 30, "{method}");
        world.receive(caller(), request_from_caller("BYE", 62, &ok, ""));
        assert!(world.summaries().contains(&"200 BYE > caller".to_owned()));
    }
}
