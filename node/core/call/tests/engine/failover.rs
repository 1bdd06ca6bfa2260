use std::sync::Arc;

use holdline_call::{CallEngine, CallOptions, Event, Input};
use holdline_model::{Disposition, EndReason, Flow, HangupBy};
use holdline_routing::{InviteOutcome, Routing, TestedCall, TrunkPolicy, TrunksView};
use holdline_sip::message::{Message, quoted_branch};

use super::driver::*;

/// Starts a call to +49, which has two targets.
fn inviting(world: &mut World) -> Message {
    world.receive(caller(), invite_to("1", "+49", SDP));
    world.expect_sent("INVITE > target0").message()
}

#[test]
fn a_503_is_acknowledged_and_the_next_target_tried_after_the_commit() {
    let mut world = World::new();
    let first = inviting(&mut world);
    world.decide = Decide::Withhold;
    world.receive(target(0), response(&first, 503, ""));
    assert_eq!(world.summaries(), Vec::<String>::new());
    world.commit_held();
    let sent = world.sent();
    assert_eq!(sent[0].summary(), "ACK > target0");
    assert_eq!(sent[1].summary(), "INVITE > target1");
    let second = sent[1].message();
    assert_eq!(second.cseq().number, 2);
    assert_eq!(second.call_id(), first.call_id());
    assert_eq!(second.from().tag, first.from().tag);
    assert_ne!(second.top_via().branch, first.top_via().branch);
    assert!(world.events.iter().any(|event| matches!(event, Event::Attempted { .. })));
    world.receive(target(0), response(&first, 503, ""));
    assert_eq!(world.sent(), [sent[0].clone()], "a retransmitted 503 gets its ACK again");
}

#[test]
fn a_silent_target_fails_over_after_4_s_and_the_last_one_times_out_after_64_t1() {
    let mut world = World::new();
    inviting(&mut world);
    world.pass(3_999);
    assert!(world.summaries().iter().all(|line| line == "INVITE > target0"));
    world.pass(1);
    assert_eq!(world.summaries(), ["INVITE > target1"]);
    world.pass(31_999);
    assert!(world.summaries().iter().all(|line| line == "INVITE > target1"));
    world.pass(1);
    assert_eq!(world.summaries(), ["408 INVITE > caller"]);
}

#[test]
fn the_target_timeout_is_configurable() {
    let mut world = World::with(|options| {
        options.target_timeout = std::time::Duration::from_secs(3);
    });
    let first = inviting(&mut world);
    world.pass(3_000);
    assert_eq!(world.summaries().last().map(String::as_str), Some("INVITE > target1"));
    // The abandoned target responds late: a 180 gets a CANCEL and a 200 gets a BYE.
    world.receive(target(0), response(&first, 180, ""));
    assert_eq!(world.summaries(), ["CANCEL > target0"]);
    world.receive(target(0), response(&first, 200, SDP));
    let bye = world.expect_sent("BYE > target0").message();
    world.receive(target(0), response(&bye, 200, ""));
    assert_eq!(world.summaries(), ["ACK > target0"]);
}

/// Returns the input for an ICMP unreachable error that quotes `invite`.
fn unreachable(invite: &Message) -> Input {
    let bytes = invite.bytes();
    let branch = quoted_branch(&bytes[..bytes.len().min(500)]).unwrap().to_owned();
    Input::Unreachable { branch }
}

#[test]
fn an_icmp_unreachable_error_causes_immediate_failover() {
    let mut world = World::new();
    let first = inviting(&mut world);
    world.input(unreachable(&first));
    let second = world.expect_sent("INVITE > target1").message();
    world.input(unreachable(&first));
    assert_eq!(world.summaries(), Vec::<String>::new());
    world.receive(target(1), response(&second, 180, ""));
    assert_eq!(world.summaries(), ["180 INVITE > caller"]);
}

#[test]
fn an_icmp_error_from_the_last_target_fails_the_call_at_once_but_only_after_the_commit() {
    let mut world = World::new();
    let first = inviting(&mut world);
    world.input(unreachable(&first));
    let second = world.expect_sent("INVITE > target1").message();
    world.decide = Decide::Withhold;
    world.input(unreachable(&second));
    world.input(unreachable(&second));
    assert_eq!(world.summaries(), Vec::<String>::new());
    world.commit_held();
    assert_eq!(world.summaries(), ["408 INVITE > caller"]);
    assert_eq!(world.cdr().trunk_out.as_deref(), Some("carrier-b"));
    assert_eq!(world.cdr().cause, EndReason::Unreachable.cause(408));
    let attempts: Vec<_> = world.cdr().attempts.iter().map(|attempt| attempt.end_reason).collect();
    assert_eq!(attempts, [Some(EndReason::Unreachable); 2]);
}

#[test]
fn a_timeout_is_not_mistaken_for_the_icmp_error_of_an_earlier_target() {
    let mut world = World::new();
    let first = inviting(&mut world);
    world.input(unreachable(&first));
    world.pass(33_000);
    assert_eq!(world.cdr().cause.reason, EndReason::NoResponse);
}

#[test]
fn a_target_that_never_rings_is_blamed_when_the_caller_cancels() {
    for (status, after_ms, reason) in [
        (100, 9_000, EndReason::CanceledBeforeRinging),
        (100, 900, EndReason::Canceled),
        (180, 9_000, EndReason::Canceled),
    ] {
        let mut world = World::new();
        let invite = inviting(&mut world);
        world.receive(target(0), response(&invite, status, ""));
        world.pass(after_ms);
        world.receive(caller(), cancel_to_49());
        world.receive(target(0), response(&invite, 487, ""));
        assert_eq!(world.cdr().cause, reason.cause(487), "{status} after {after_ms} ms");
    }
}

#[test]
fn icmp_errors_are_ignored_once_the_target_has_responded() {
    let mut world = World::new();
    let first = inviting(&mut world);
    world.receive(target(0), response(&first, 100, ""));
    world.input(unreachable(&first));
    world.pass(9_000);
    assert_eq!(world.summaries(), Vec::<String>::new());
}

#[test]
fn a_target_that_responds_during_the_failover_commit_is_canceled() {
    let mut world = World::with(|options| {
        options.target_timeout = std::time::Duration::from_secs(3);
    });
    let first = inviting(&mut world);
    world.decide = Decide::Withhold;
    world.pass(3_000);
    world.sent();
    world.receive(target(0), response(&first, 100, ""));
    assert_eq!(world.summaries(), Vec::<String>::new());
    world.commit_held();
    assert_eq!(world.summaries(), ["CANCEL > target0", "INVITE > target1"]);
}

#[test]
fn when_no_target_is_left_the_last_failure_is_relayed() {
    let mut world = World::new();
    let first = inviting(&mut world);
    world.receive(target(0), response(&first, 503, ""));
    let second = world.expect_sent("INVITE > target1").message();
    world.receive(target(1), response(&second, 503, ""));
    let sent = world.sent();
    assert_eq!(sent[0].summary(), "ACK > target1");
    assert_eq!(sent[1].summary(), "500 INVITE > caller");
    assert_eq!(values(&sent[1].message(), "X-Callee"), ["kept"]);
    assert_eq!(world.cdr().trunk_out.as_deref(), Some("carrier-b"));
}

#[test]
fn the_caller_gets_408_when_no_target_responds() {
    let mut world = World::new();
    world.inviting();
    world.pass(32_000);
    assert_eq!(world.summaries().last().map(String::as_str), Some("408 INVITE > caller"));
    assert_eq!(world.cdr().hangup_by, HangupBy::Timer);
}

#[test]
fn a_final_response_that_does_not_allow_failover_ends_the_call() {
    for (status, disposition) in [
        (603, Disposition::Busy),
        (486, Disposition::Busy),
        (600, Disposition::Busy),
        (480, Disposition::NoAnswer),
        (404, Disposition::Failed),
        (487, Disposition::Failed),
    ] {
        let mut world = World::new();
        let first = inviting(&mut world);
        world.receive(target(0), response(&first, status, ""));
        let failure = format!("{status} INVITE > caller");
        assert_eq!(world.summaries(), ["ACK > target0", failure.as_str()]);
        assert_eq!(world.cdr().disposition, disposition, "{status}");
        assert_eq!(world.cdr().cause.status, status);
        assert_eq!(world.cdr().hangup_by, HangupBy::Callee);
    }
}

/// Returns the fixture's routing after `change` has edited the first carrier.
fn with_carrier(change: impl FnOnce(&mut TrunkPolicy)) -> Arc<Routing> {
    let mut trunks = routing().trunks().to_vec();
    change(&mut trunks[1].policy);
    Arc::new(Routing::new(trunks, routes()).unwrap())
}

#[test]
fn a_trunk_has_its_own_statuses_but_silence_and_a_challenge_always_fail_over() {
    let listing = with_carrier(|policy| policy.failover_statuses = Some(vec![302, 404, 603]));
    for (status, then) in [
        (Some(302), "INVITE > target1"),
        (Some(404), "INVITE > target1"),
        (Some(603), "INVITE > target1"),
        (Some(407), "INVITE > target1"),
        (None, "INVITE > target1"),
        (Some(503), "500 INVITE > caller"),
        (Some(600), "600 INVITE > caller"),
    ] {
        let mut world = World::new();
        world.engine.set_routing(Arc::clone(&listing));
        let first = inviting(&mut world);
        match status {
            Some(status) => world.receive(target(0), response(&first, status, "")),
            None => world.pass(4_000),
        }
        assert_eq!(world.summaries().last().map(String::as_str), Some(then), "{status:?}");
    }
}

#[test]
fn a_call_that_has_failed_over_on_a_6xx_can_be_answered() {
    let mut world = World::new();
    world.engine.set_routing(with_carrier(|policy| policy.failover_statuses = Some(vec![603])));
    let first = inviting(&mut world);
    world.receive(target(0), response(&first, 603, ""));
    let second = world.expect_sent("INVITE > target1");
    world.respond(&second, 200, SDP);
    world.expect_sent("200 INVITE > caller");
}

#[test]
fn the_caller_gets_the_mapped_status_and_the_cdr_and_trunk_health_the_real_one() {
    let mut world = World::new();
    world.engine.set_routing(with_carrier(|policy| policy.status_map = [(403, 503)].into()));
    let first = world.inviting();
    let forbidden = String::from_utf8(response(&first, 403, "").into()).unwrap();
    let fields = "Reason: Q.850;cause=21\r\nRetry-After: 60\r\nX-Callee:";
    world.receive(target(0), forbidden.replace("X-Callee:", fields));
    let [_, failure] = world.expect(["ACK > target0", "503 INVITE > caller"]);
    for name in ["Reason", "Retry-After"] {
        assert_eq!(values(&failure.message(), name), [""; 0]);
    }
    let cdr = world.cdr();
    assert_eq!((cdr.cause.status, cdr.cause.reason), (503, EndReason::Forbidden));
    assert_eq!(cdr.cause.text.as_str(), "Forbidden, mapped from 403");
    assert_eq!((cdr.attempts[0].status, cdr.details.q850), (Some(403), Some(21)));
    let real = InviteOutcome::Failed { status: 403, retry_after_s: Some(60) };
    let is_real = |event: &Event| matches!(event, Event::Trunk(report) if report.result == real);
    assert!(world.events.iter().any(is_real));

    world.take_over();
    world.pass(100);
    assert_eq!(world.expect_sent("503 INVITE > caller"), failure, "whatever the configuration");
}

#[test]
fn a_timeout_and_a_503_can_reach_the_caller_as_503() {
    for responds in [true, false] {
        let mut world = World::new();
        let map = [(408, 503), (503, 503)].into();
        world.engine.set_routing(with_carrier(|policy| policy.status_map = map));
        let first = world.inviting();
        match responds {
            true => world.receive(target(0), response(&first, 503, "")),
            false => world.pass(32_000),
        }
        world.expect_sent("503 INVITE > caller");
    }
}

#[test]
fn a_route_test_shows_the_statuses_of_a_trunk() {
    let routing = with_carrier(|policy| {
        policy.failover_statuses = Some(vec![404, 503]);
        policy.status_map = [(404, 503)].into();
    });
    let call = TestedCall {
        from: "sip:alice@192.0.2.10".to_owned(),
        to: "sip:+49@192.0.2.1".to_owned(),
        trunk: Some(routing.trunks()[0].name.clone()),
        ..TestedCall::default()
    };
    let engine = CallEngine::new(CallOptions::default(), routing, [7; 32]);
    let flow = Flow::udp(switch(), caller());
    let steps = engine.explain(&call, START, flow, &TrunksView::default()).steps;
    for step in [
        "trunk \"carrier-a\" fails over on 404, 503, timeouts",
        "trunk \"carrier-a\": its 404 reaches the caller as 503",
    ] {
        assert!(steps.iter().any(|recorded| recorded == step), "{steps:?}");
    }
}

#[test]
fn a_failure_response_is_retransmitted_until_acknowledged() {
    let mut world = World::new();
    let first = world.inviting();
    world.receive(target(0), response(&first, 486, ""));
    let busy = world.expect_sent("486 INVITE > caller");
    world.pass(1_500);
    assert_eq!(world.sent(), [busy.clone(), busy.clone()]);
    world.receive(caller(), invite("1"));
    assert_eq!(
        world.sent(),
        std::slice::from_ref(&busy),
        "a retransmitted INVITE gets the same response"
    );
    let ack = request_from_caller("ACK", 1, &busy.message(), "");
    world.receive(caller(), ack);
    world.pass(20_000);
    assert_eq!(world.summaries(), Vec::<String>::new());
}

#[test]
fn no_further_target_is_tried_after_cancel() {
    let mut world = World::new();
    let first = inviting(&mut world);
    world.receive(target(0), response(&first, 180, ""));
    world.receive(caller(), cancel_to_49());
    world.sent();
    world.receive(target(0), response(&first, 503, ""));
    assert_eq!(world.summaries(), ["ACK > target0", "487 INVITE > caller"]);
}

fn cancel_to_49() -> String {
    cancel("1").replace("+1555", "+49")
}

#[test]
fn the_cdr_lists_all_attempts_and_their_times_across_a_takeover_without_extra_commits() {
    let mut world = World::new();
    let first = inviting(&mut world);
    world.pass(30);
    world.receive(target(0), response(&first, 503, ""));
    let second = world.sent()[1].message();
    world.pass(10);
    world.take_over();
    world.receive(target(1), response(&second, 100, ""));
    for status in [180, 180, 486] {
        world.pass(20);
        world.receive(target(1), response(&second, status, ""));
    }
    let attempts = world.cdr().attempts.iter();
    let timeline: Vec<_> = attempts
        .map(|attempt| (attempt.sent_ms, attempt.rang_ms, attempt.over_ms, attempt.status))
        .collect();
    assert_eq!(timeline, [(0, None, Some(30), Some(503)), (30, Some(60), Some(100), Some(486))]);
    assert_eq!(
        world.record().step.0,
        4,
        "expected four commits: admitted, attempted, ringing, failed"
    );
}
