use holdline_model::{Disposition, HangupBy, Phase};

use super::driver::*;
use holdline_call::{Event, Unconfirmed};

#[test]
fn a_2xx_is_relayed_and_acknowledged_after_its_commit() {
    let mut world = World::new();
    let invite = world.ringing();
    world.decide = Decide::Withhold;
    world.receive(target(0), response(&invite, 200, SDP));
    assert_eq!(world.summaries(), Vec::<String>::new());
    world.receive(target(0), response(&invite, 200, SDP));
    assert_eq!(world.held.len(), 1, "a retransmitted 2xx causes no second proposal");
    world.commit_held();
    assert_eq!(world.summaries(), ["200 INVITE > caller", "ACK > target0"]);
    assert_eq!(world.record().phase, Phase::Answered);
}

#[test]
fn the_200_is_retransmitted_until_acknowledged() {
    let mut world = World::new();
    let (_, ok) = world.answered();
    world.pass(1_500);
    assert_eq!(world.summaries(), ["200 INVITE > caller", "200 INVITE > caller"]);
    world.decide = Decide::Withhold;
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    world.pass(20_000);
    assert_eq!(world.summaries(), Vec::<String>::new(), "retransmission stops before the commit");
    world.commit_held();
    assert_eq!(world.record().phase, Phase::Confirmed);
    assert!(world.record().invite.is_empty());
}

#[test]
fn a_retransmitted_2xx_gets_an_identical_ack() {
    let mut world = World::new();
    let invite = world.ringing();
    world.receive(target(0), response(&invite, 200, SDP));
    let sent = world.sent();
    let ack = sent[1].clone();
    assert_eq!(ack.summary(), "ACK > target0");
    world.receive(target(0), response(&invite, 200, SDP));
    assert_eq!(world.sent(), std::slice::from_ref(&ack));
    world.receive(caller(), request_from_caller("ACK", 1, &sent[0].message(), ""));
    world.receive(target(0), response(&invite, 200, SDP));
    assert_eq!(world.sent(), [ack]);
}

#[test]
fn with_a_late_offer_the_ack_to_the_callee_carries_the_callers_sdp() {
    let mut world = World::new();
    world.receive(caller(), invite_to("1", "+1555", ""));
    let invite = world.expect_sent("INVITE > target0").message();
    world.receive(target(0), response(&invite, 200, SDP));
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.receive(target(0), response(&invite, 200, SDP));
    assert_eq!(world.summaries(), Vec::<String>::new(), "no ACK without the caller's SDP");
    world.decide = Decide::Withhold;
    world.receive(caller(), request_from_caller("ACK", 1, &ok, "v=0 answer"));
    assert_eq!(world.summaries(), Vec::<String>::new());
    world.commit_held();
    let ack = world.expect_sent("ACK > target0");
    assert_eq!(ack.message().body(), b"v=0 answer");
    assert_eq!(values(&ack.message(), "Content-Type"), ["application/sdp"]);
    world.receive(target(0), response(&invite, 200, SDP));
    assert_eq!(world.sent(), [ack]);
}

#[test]
fn without_an_ack_both_sides_get_a_bye_after_64_t1() {
    let mut world = World::new();
    world.answered();
    world.pass(31_999);
    assert!(world.summaries().iter().all(|line| line == "200 INVITE > caller"));
    world.pass(1);
    assert_eq!(world.summaries(), ["BYE > target0", "BYE > caller"]);
    let cdr = world.cdr();
    assert_eq!(cdr.disposition, Disposition::Answered);
    assert_eq!(cdr.hangup_by, HangupBy::Timer);
    assert_eq!(
        (cdr.duration_ms, cdr.cause.status),
        (32_000, 408),
        "answered time is billed without an ACK"
    );
    assert_eq!(cdr.ended_at.since(cdr.answered_at.unwrap()), 32_000);
    let what = Unconfirmed::Answer;
    assert!(world.events.contains(&Event::GaveUp { call: world.call(), what }));
}

#[test]
fn an_in_dialog_request_confirms_a_call_whose_ack_was_lost_in_a_takeover() {
    for method in ["INFO", "OPTIONS", "UPDATE", "INVITE"] {
        let mut world = World::with(|options| {
            options.lazy_commit_interval = std::time::Duration::from_millis(250);
        });
        let (_, ok) = world.answered();
        world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
        world.take_over();
        assert_eq!(
            world.record().phase,
            Phase::Answered,
            "the ACK was not committed before the takeover"
        );
        world.pass(9_000);
        world.receive(caller(), request_from_caller(method, 2, &ok, ""));
        world.pass(24_000);
        assert_eq!(world.record().phase, Phase::Confirmed, "{method}");
        world.receive(caller(), request_from_caller("BYE", 3, &ok, ""));
        assert_eq!(world.cdr().duration_ms, 33_000, "{method}");
    }
}

#[test]
fn an_early_dialog_request_does_not_confirm_the_call() {
    let mut world = World::new();
    let (_, ok) = world.answered();
    world.receive(caller(), request_from_caller("PRACK", 2, &ok, ""));
    world.pass(32_000);
    assert_eq!(&*world.cdr().cause.text, "ACK timeout");
}

#[test]
fn a_call_is_billed_if_the_caller_sends_bye_without_an_ack() {
    let mut world = World::new();
    let (_, ok) = world.answered();
    world.pass(5_000);
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    assert_eq!((world.cdr().duration_ms, world.cdr().cause.status), (5_000, 200));
}

#[test]
fn a_2xx_from_another_fork_gets_a_bye_and_then_an_ack() {
    let mut world = World::new();
    let (invite, _) = world.up();
    let other = response_tagged(&invite, 200, SDP, "other");
    world.receive(target(0), other.clone());
    let bye = world.expect_sent("BYE > target0").message();
    assert_eq!(bye.to().tag, Some("other"));
    world.receive(target(0), other.clone());
    assert_eq!(
        world.summaries(),
        Vec::<String>::new(),
        "no ACK yet: a new owner would need the retransmitted 2xx"
    );
    world.receive(target(0), response(&bye, 200, ""));
    let ack = world.expect_sent("ACK > target0");
    assert_eq!(ack.message().to().tag, Some("other"));
    world.receive(target(0), other);
    assert_eq!(world.sent(), [ack]);
    world.pass(60_000);
    assert_eq!(world.summaries(), Vec::<String>::new());
    assert_eq!(world.record().phase, Phase::Confirmed, "the call continues");
}

#[test]
fn both_dialogs_are_recorded_per_rfc_3261_section_12() {
    let mut world = World::new();
    let (invite, ok) = world.up();
    let [caller, callee] = world.dialogs();
    let identifiers = world.record().identifiers();
    assert_eq!(caller.call_id, "call1@192.0.2.10");
    assert_eq!(caller.route_set, ["<sip:192.0.2.10;lr>"]);
    assert_eq!(caller.remote_target, "sip:alice@192.0.2.10:5060");
    assert_eq!((caller.local_cseq, caller.remote_cseq), (0, 1));
    assert_eq!(callee.call_id, identifiers.call_id(holdline_model::Target::CALLEE));
    assert_eq!(callee.local_cseq, 1);
    assert_eq!(callee.remote_target, "sip:bob@198.51.100.1:5060");
    assert_eq!(
        invite.from().tag,
        Some(identifiers.outbound_tag(holdline_model::Target::CALLEE).as_str())
    );
    let tag = ok.to().tag.unwrap();
    assert!(caller.local.ends_with(&format!(";tag={tag}")));
    assert!(identifiers.has(&holdline_model::CallIdentifier::from_tag(tag.as_bytes()).unwrap()));
    assert_eq!(values(&ok, "Record-Route"), ["<sip:192.0.2.10;lr>"]);
    assert_eq!(values(&ok, "X-Callee"), ["kept"]);
}

#[test]
fn the_maximum_duration_ends_both_legs() {
    let mut world = World::with(|options| {
        options.max_call_duration = Some(std::time::Duration::from_secs(60));
    });
    world.up();
    world.pass(59_999);
    assert_eq!(world.summaries(), Vec::<String>::new());
    world.decide = Decide::Withhold;
    world.pass(5);
    assert_eq!(
        world.summaries(),
        Vec::<String>::new(),
        "the timeout takes effect only after its commit"
    );
    assert_eq!(world.held.len(), 1);
    world.commit_held();
    assert_eq!(world.summaries(), ["BYE > target0", "BYE > caller"]);
    assert_eq!(world.cdr().hangup_by, HangupBy::Timer);
    assert_eq!(world.cdr().cause.status, 200);
}
