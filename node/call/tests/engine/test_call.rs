use holdline_model::{Flow, HangupBy};
use holdline_sip::message::Message;

use super::driver::*;
use holdline_call::{Input, TestInvite};

fn place(world: &mut World) {
    let (flow, message) =
        (Flow::udp(switch(), caller()), Message::parse(invite("1").into()).unwrap());
    let routing = (*routing()).clone();
    world.engine.test_call(
        world.now,
        TestInvite { flow, message, slot: SLOT, routing, is_loopback: false },
    );
    world.input(Input::Tick);
}

#[test]
fn a_test_call_needs_a_lease_and_sends_nothing_before_its_commit() {
    let mut world = World::new();
    world.decide = Decide::Withhold;
    world.input(Input::Suspended(true));
    place(&mut world);
    assert_eq!(world.held.len(), 0);
    world.input(Input::Suspended(false));
    place(&mut world);
    assert_eq!((world.sent().len(), world.held.len()), (0, 1));
}

#[test]
fn a_test_call_ends_if_its_owner_crashes_in_any_phase() {
    for steps in 0..=3 {
        let mut world = World::new();
        place(&mut world);
        let ours = world.expect_sent("INVITE > target0").message();
        for status in [180, 200].into_iter().take(steps) {
            world.receive(target(0), response(&ours, status, SDP));
        }
        if steps == 3 {
            let answer = world.expect_sent("200 INVITE > caller").message();
            world.receive(caller(), request_from_caller("ACK", 1, &answer, ""));
            world.pass(1_000);
        }
        world.take_over();
        world.pass(35_000);
        let cdr = world.cdr();
        assert_eq!(
            (cdr.tenant.as_str(), cdr.hangup_by),
            (TestInvite::TENANT, HangupBy::Timer),
            "{steps}"
        );
    }
}

#[test]
fn a_retransmitted_test_invite_starts_no_second_call() {
    let mut world = World::new();
    place(&mut world);
    world.expect_sent("INVITE > target0");
    place(&mut world);
    assert_eq!(world.summaries(), ["100 INVITE > caller"]);
    assert_eq!(world.engine.live_calls(), 1);
}
