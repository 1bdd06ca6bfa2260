//! The read barrier: a node catches up with the log before it rejects a call to an unregistered
//! user or a request with invalid credentials.

use holdline_model::Epoch;
use holdline_sip::message::{HeaderName, Message};

use super::driver::{SLOT, waiting};
use super::registrar_world::{CARRIER, Decide, Device, World, aor, from_carrier};
use super::was_rejected;
use holdline_call::{Authentication, DropReason, Event, Input, RejectReason};

/// The number of requests that may wait for a read barrier.
const MAX_WAITING: usize = 256;

/// Returns a world whose nodes have not applied the latest log entries.
fn behind() -> World {
    let mut world = World::new();
    world.decide = Decide::Hold;
    world
}

fn call(world: &mut World, to: &str, id: &str) -> Vec<Message> {
    world.receive_from(CARRIER, &from_carrier("INVITE", to, id))
}

fn caught_up(world: &mut World, is_current: bool) -> Vec<Message> {
    world.sent.clear();
    world.catch_up(is_current);
    std::mem::take(&mut world.sent).into_iter().map(|(_, message)| message).collect()
}

#[test]
fn a_call_waits_for_a_registration_committed_on_another_node() {
    let mut world = behind();
    assert!(call(&mut world, "alice", "c1").is_empty(), "the local state has no binding yet");
    let mut device = Device::new();
    let challenge = world.answer(&device.register());
    device.challenged(&challenge);
    let register = device.register();
    assert!(world.receive(&register).is_empty());
    world.decide_held();
    let sent = caught_up(&mut world, true);
    let statuses: Vec<Option<u16>> = sent.iter().map(Message::status).collect();
    assert_eq!(statuses, [Some(100), None], "the call is admitted");
    assert_eq!(sent[1].request_uri(), Some("sip:alice@203.0.113.5:5062"));
    assert_eq!(waiting(&mut world.engine, "apply"), 0);
}

#[test]
fn rejections_are_sent_after_the_node_has_caught_up() {
    let mut world = behind();
    assert!(call(&mut world, "bob", "c1").is_empty());
    assert!(call(&mut world, "unknown", "c2").is_empty());
    let sent = caught_up(&mut world, true);
    let statuses: Vec<Option<u16>> = sent.iter().map(Message::status).collect();
    assert_eq!(statuses, [Some(480), Some(404)]);
}

#[test]
fn retransmissions_and_cancel_are_dropped_during_the_read_barrier() {
    let mut world = behind();
    assert!(call(&mut world, "bob", "c1").is_empty());
    assert!(call(&mut world, "bob", "c1").is_empty());
    assert!(world.receive_from(CARRIER, &from_carrier("CANCEL", "bob", "c1")).is_empty());
    let waits = |event: &&Event| **event == Event::Dropped { reason: DropReason::Waiting };
    assert_eq!(world.events.iter().filter(waits).count(), 2);
    assert_eq!(world.behind.len(), 1, "only one read barrier is requested");
    let unknown = world.receive_from(CARRIER, &from_carrier("CANCEL", "bob", "c2"));
    assert_eq!(unknown[0].status(), Some(481));
}

#[test]
fn without_quorum_an_unregistered_user_gets_503_rather_than_480() {
    for method in ["INVITE", "MESSAGE"] {
        let mut world = behind();
        let request = from_carrier(method, "bob", "c1");
        assert!(world.receive_from(CARRIER, &request).is_empty());
        let sent = caught_up(&mut world, false);
        assert_eq!(sent[0].status(), Some(503));
        assert!(sent[0].header(HeaderName::RetryAfter).is_some());
        assert!(was_rejected(&world.events, RejectReason::NotCurrent));
        let again = world.receive_from(CARRIER, &request);
        assert_eq!(again.first().and_then(Message::status), Some(503), "a retransmitted {method}");
    }
}

#[test]
fn waiting_calls_are_dropped_when_their_slot_is_lost() {
    for input in [Input::Lost { slot: SLOT }, gained_anew()] {
        let mut world = behind();
        assert!(call(&mut world, "bob", "c1").is_empty());
        world.input(input);
        assert!(caught_up(&mut world, true).is_empty());
        let stray = Event::Dropped { reason: DropReason::StrayDecision };
        assert!(world.events.contains(&stray), "{:?}", world.events);
    }
}

#[test]
fn a_suspended_node_drops_waiting_calls_without_responding() {
    let mut world = behind();
    assert!(call(&mut world, "bob", "c1").is_empty());
    world.input(Input::Suspended(true));
    assert!(caught_up(&mut world, true).is_empty());
    assert_eq!(waiting(&mut world.engine, "apply"), 0);
    world.input(Input::Suspended(false));
    assert!(
        call(&mut world, "bob", "c1").is_empty(),
        "the retransmission starts a new read barrier"
    );
    assert_eq!(caught_up(&mut world, true)[0].status(), Some(480));
}

#[test]
fn the_read_barrier_queue_is_bounded() {
    let mut world = behind();
    for n in 0..MAX_WAITING {
        assert!(call(&mut world, "bob", &format!("c{n}")).is_empty());
    }
    assert_eq!(call(&mut world, "bob", "more")[0].status(), Some(480));
    assert_eq!(caught_up(&mut world, true).len(), MAX_WAITING);
}

fn gained_anew() -> Input {
    Input::Gained {
        slot: SLOT,
        epoch: Epoch(9),
        reason: holdline_model::TransferReason::Failure,
        calls: Vec::new(),
    }
}

const NEW: &str = "a new password";

/// Returns a challenged device whose password this node has not applied yet.
fn early(world: &mut World, user: &'static str) -> Device {
    let mut device = Device { user, password: NEW, ..Device::new() };
    let challenge = world.answer(&device.register());
    device.challenged(&challenge);
    device
}

fn statuses(messages: &[Message]) -> Vec<Option<u16>> {
    messages.iter().map(Message::status).collect()
}

fn wrong(world: &World) -> usize {
    let is = |event: &&Event| {
        matches!(event, Event::Authenticated { outcome: Authentication::Wrong { .. } })
    };
    world.events.iter().filter(is).count()
}

#[test]
fn a_register_waits_for_a_password_changed_on_another_node() {
    let mut world = behind();
    let mut device = early(&mut world, "alice");
    assert!(world.receive(&device.register()).is_empty(), "the local state has the old password");
    world.state.put_user(aor("alice"), "acme", NEW);
    assert!(caught_up(&mut world, true).is_empty());
    assert_eq!((world.held.len(), wrong(&world)), (1, 0));
    world.sent.clear();
    world.decide_held();
    assert_eq!(world.sent[0].1.status(), Some(200));
    assert_eq!(waiting(&mut world.engine, "apply"), 0);
}

#[test]
fn a_call_waits_for_a_user_added_on_another_node() {
    let mut world = behind();
    let mut device = Device { user: "carol", password: NEW, ..Device::new() };
    let challenge = world.answer(&device.invite("sip:+4930@example.com"));
    assert_eq!(challenge.status(), Some(407));
    device.challenged(&challenge);
    let invite = device.invite("sip:+4930@example.com");
    assert!(world.receive(&invite).is_empty(), "the local state has no such user yet");
    assert!(world.receive(&invite).is_empty(), "the retransmission is dropped");
    world.state.put_user(aor("carol"), "acme", NEW);
    let sent = caught_up(&mut world, true);
    assert_eq!(statuses(&sent), [Some(100), None], "the call is admitted");
    assert_eq!(world.behind.len(), 0);
}

#[test]
fn a_wrong_password_and_an_unknown_user_get_401_after_catching_up() {
    for user in ["alice", "unknown"] {
        let mut world = behind();
        let mut device = early(&mut world, user);
        let register = device.register();
        assert!(world.receive(&register).is_empty());
        assert!(world.receive(&register).is_empty(), "the retransmission is dropped");
        assert_eq!(world.behind.len(), 1, "only one read barrier is requested");
        assert_eq!(statuses(&caught_up(&mut world, true)), [Some(401)]);
        assert_eq!(wrong(&world), 1);
    }
}

#[test]
fn without_quorum_a_wrong_password_gets_503_and_is_not_counted() {
    let mut world = behind();
    let mut device = early(&mut world, "alice");
    let register = device.register();
    assert!(world.receive(&register).is_empty());
    let sent = caught_up(&mut world, false);
    assert_eq!(statuses(&sent), [Some(503)]);
    assert!(sent[0].header(HeaderName::RetryAfter).is_some());
    assert_eq!(wrong(&world), 0);
    assert!(world.receive(&register).is_empty(), "a retry is evaluated again");
    assert_eq!(world.behind.len(), 1);
}

#[test]
fn passwords_are_checked_against_local_state_when_the_read_barrier_queue_is_full() {
    let mut world = behind();
    for n in 0..MAX_WAITING {
        assert!(call(&mut world, "bob", &format!("c{n}")).is_empty());
    }
    let mut device = early(&mut world, "alice");
    assert_eq!(world.answer(&device.register()).status(), Some(401));
    assert_eq!(wrong(&world), 1);
}
