use holdline_model::{Disposition, EndReason, HangupBy, Phase};

use super::driver::*;
use holdline_call::{Event, Input};

#[test]
fn an_invite_is_admitted_then_gets_100_and_is_relayed() {
    let mut world = World::new();
    world.receive(caller(), invite("1"));
    assert_eq!(world.summaries(), ["100 INVITE > caller", "INVITE > target0"]);
    assert_eq!(world.record().phase, Phase::Inviting);
    assert!(world.events.iter().any(|event| matches!(event, Event::Admitted { .. })));
}

#[test]
fn a_retransmitted_invite_gets_the_last_response_again() {
    let mut world = World::new();
    let invite_out = world.inviting();
    world.receive(caller(), invite("1"));
    assert_eq!(world.summaries(), ["100 INVITE > caller"]);
    world.receive(target(0), response(&invite_out, 180, ""));
    let ringing = world.expect_sent("180 INVITE > caller");
    world.receive(caller(), invite("1"));
    assert_eq!(world.sent(), [ringing]);
    assert_eq!(world.state.calls.len(), 1);
}

#[test]
fn timer_a_retransmits_our_invite_until_a_provisional_response() {
    let mut world = World::new();
    world.receive(caller(), invite("1"));
    let first = world.expect_sent("INVITE > target0");
    world.pass(1_500);
    assert_eq!(world.sent(), [first.clone(), first.clone()]);
    world.receive(target(0), response(&first.message(), 100, ""));
    world.pass(10_000);
    assert_eq!(
        world.summaries(),
        Vec::<String>::new(),
        "the 100 is absorbed and stops retransmission"
    );
}

#[test]
fn ringing_is_relayed_immediately_and_committed_afterwards() {
    let mut world = World::new();
    let invite = world.inviting();
    world.decide = Decide::Withhold;
    world.receive(target(0), response(&invite, 180, ""));
    assert_eq!(world.summaries(), ["180 INVITE > caller"]);
    assert_eq!(world.held.len(), 1, "committed asynchronously");
    world.receive(target(0), response(&invite, 180, ""));
    assert_eq!(
        world.summaries(),
        ["180 INVITE > caller"],
        "also relayed while the proposal is in flight"
    );
    world.commit_held();
    assert_eq!(world.record().early_of(0).map(|early| early.status), Some(180));
    assert!(world.record().early_of(0).unwrap().response.is_empty());
    assert!(world.held.is_empty(), "no second proposal");
}

#[test]
fn early_media_is_relayed_after_its_commit_and_retransmitted_without_another() {
    let mut world = World::new();
    let invite = world.inviting();
    world.decide = Decide::Withhold;
    world.receive(target(0), response(&invite, 183, SDP));
    assert_eq!(world.summaries(), Vec::<String>::new());
    world.commit_held();
    let relayed = world.expect_sent("183 INVITE > caller");
    assert_eq!(relayed.message().body(), SDP.as_bytes());
    world.receive(target(0), response(&invite, 183, SDP));
    assert_eq!(world.sent(), [relayed]);
    assert!(world.held.is_empty());
}

#[test]
fn queued_ringing_never_delays_the_answer() {
    let mut world = World::new();
    let invite = world.inviting();
    world.decide = Decide::Withhold;
    world.receive(target(0), response(&invite, 183, SDP));
    world.receive(target(0), response(&invite, 180, ""));
    world.receive(target(0), response(&invite, 200, SDP));
    world.commit_held();
    assert_eq!(world.held.len(), 1, "the answer is proposed next");
    world.commit_held();
    assert!(world.held.is_empty());
    assert_eq!(world.record().phase, Phase::Answered);
    assert_eq!(
        world.summaries(),
        ["183 INVITE > caller", "180 INVITE > caller", "200 INVITE > caller", "ACK > target0"]
    );
}

#[test]
fn a_number_without_a_route_gets_404_and_a_cdr() {
    let mut world = World::new();
    world.receive(caller(), invite_to("1", "+7000", SDP));
    assert_eq!(world.summaries(), ["404 INVITE > caller"]);
    let cdr = world.cdr();
    assert_eq!(cdr.disposition, Disposition::Failed);
    assert_eq!((cdr.cause.status, cdr.hangup_by), (404, HangupBy::Switch));
}

#[test]
fn the_answer_timeout_cancels_the_call_with_408() {
    let mut world = World::with(|options| {
        options.answer_timeout = std::time::Duration::from_secs(40);
    });
    let invite = world.ringing();
    world.pass(39_999);
    assert_eq!(world.summaries(), Vec::<String>::new());
    world.pass(1);
    let cancel = world.expect_sent("CANCEL > target0").message();
    world.receive(target(0), response(&cancel, 200, ""));
    world.receive(target(0), response(&invite, 487, ""));
    assert_eq!(world.summaries(), ["ACK > target0", "408 INVITE > caller"]);
    let cdr = world.cdr();
    assert_eq!(cdr.disposition, Disposition::NoAnswer);
    assert_eq!(cdr.hangup_by, HangupBy::Timer);
    assert_eq!(cdr.cause.reason, EndReason::NoAnswer);
}

#[test]
fn a_target_that_has_not_rung_by_the_answer_timeout_is_not_an_unanswered_call() {
    let mut world = World::with(|options| {
        options.answer_timeout = std::time::Duration::from_secs(15);
    });
    world.inviting();
    world.pass(17_000);
    assert_eq!(world.cdr().cause, EndReason::NoRinging.cause(408));
}

#[test]
fn an_administrator_ends_a_ringing_call_with_480() {
    let mut world = World::new();
    let invite = world.ringing();
    let call = world.call();
    world.input(Input::HangUp { call });
    assert_eq!(world.summaries(), ["CANCEL > target0"]);
    world.receive(target(0), response(&invite, 487, ""));
    assert_eq!(world.summaries(), ["ACK > target0", "480 INVITE > caller"]);
    let cdr = world.cdr();
    assert_eq!(cdr.hangup_by, HangupBy::Admin);
    assert!(cdr.cause.text.contains("administrator"));
}
