//! Rate limiting with leased tokens: out-of-dialog REGISTER, OPTIONS, MESSAGE and SUBSCRIBE.

use std::assert_matches;
use std::collections::VecDeque;
use std::sync::Arc;

use holdline_call::{Event, Registration, RejectReason};
use holdline_model::limit::{Allowance, Allowed, LimitRequest, Operation, Throttled};
use parking_lot::Mutex;

use super::driver;
use super::registrar_world::{Decide, Device, World};
use super::was_rejected;

/// A fake limiter that returns scripted verdicts, then allows everything. It records each request.
#[derive(Debug, Default)]
struct Script {
    verdicts: Mutex<VecDeque<Allowed>>,
    requests: Mutex<Vec<(Operation, String, String, bool)>>,
}

impl Allowance for Script {
    fn take(&self, request: &LimitRequest<'_>, again: bool) -> Allowed {
        let tenant = request.tenant.to_owned();
        let trunk = request.trunk.to_owned();
        self.requests.lock().push((request.operation, tenant, trunk, again));
        self.verdicts.lock().pop_front().unwrap_or(Allowed::Pass)
    }
}

impl Script {
    fn returning(verdicts: impl IntoIterator<Item = Allowed>) -> Arc<Self> {
        Arc::new(Self { verdicts: Mutex::new(verdicts.into_iter().collect()), ..Self::default() })
    }

    fn requests(&self) -> Vec<(Operation, String, String, bool)> {
        std::mem::take(&mut self.requests.lock())
    }
}

fn throttled() -> Throttled {
    Throttled { class: "phones".into(), status: 429, retry_after_ms: 2_100 }
}

fn waiting() -> Allowed {
    Allowed::Wait(Throttled { retry_after_ms: 1_000, ..throttled() })
}

fn world(script: &Arc<Script>) -> World {
    let mut world = World::new();
    driver::extend(&mut world.engine, |engine| engine.with_allowance(Arc::clone(script) as _));
    world
}

fn request(method: &str, from: &str) -> String {
    format!(
        "{method} sip:unknown@example.com SIP/2.0\r\nVia: SIP/2.0/UDP {from};branch=z9hG4bKo{method}\r\n\
         From: <sip:x@{from}>;tag=x\r\nTo: <sip:+49112@192.0.2.1>\r\nCall-ID: o{method}\r\n\
         CSeq: 1 {method}\r\nContact: <sip:x@{from}>\r\nEvent: dialog\r\nContent-Length: 0\r\n\r\n"
    )
}

const REGISTER: Operation = Operation::Register;

#[test]
fn an_authenticated_register_costs_the_tenant_one_token() {
    let script = Script::returning([]);
    let mut world = world(&script);
    let text = Device::new().authenticated(&mut world);
    assert_eq!(script.requests(), [], "a challenge costs no token");
    assert_eq!(world.answer(&text).status(), Some(200));
    assert_eq!(script.requests(), [(REGISTER, "acme".into(), "users".into(), false)]);
    assert_eq!(world.answer(&text).status(), Some(200), "a retransmission");
    assert_eq!(script.requests(), [], "a retransmission costs no token");
}

#[test]
fn a_throttled_register_is_rejected_with_retry_after_and_leaves_no_state() {
    let script = Script::returning([Allowed::Rejected(throttled())]);
    let mut world = world(&script);
    let text = Device::new().authenticated(&mut world);
    let answer = world.answer(&text);
    assert_eq!(answer.status(), Some(429));
    assert_eq!(driver::values(&answer, "Retry-After"), ["3"]);
    assert_eq!((world.commits, world.contacts()), (0, vec![]));
    let event = Event::Throttled { class: "phones".into(), operation: REGISTER, status: 429 };
    assert!(world.events.contains(&event) && was_rejected(&world.events, RejectReason::Limited));
    // The device retries, and tokens are now available.
    assert_eq!(world.answer(&text).status(), Some(200));
}

#[test]
fn a_register_is_queued_while_tokens_are_being_leased() {
    let script = Script::returning([waiting(), waiting()]);
    let mut world = world(&script);
    let text = Device::new().authenticated(&mut world);
    assert!(world.receive(&text).is_empty(), "the request is queued");
    for (pass_ms, responses) in [(10, 0), (10, 1), (10, 0)] {
        world.skip(pass_ms);
        world.sent.clear();
        world.input(holdline_call::Input::Tick);
        assert_eq!(world.sent.len(), responses, "after {} ms", world.now);
    }
    let again: Vec<bool> = script.requests().iter().map(|requests| requests.3).collect();
    assert_eq!(again, [false, true, true], "retries count as one request");
    assert_eq!(world.commits, 1);
}

#[test]
fn a_queued_request_is_rejected_before_its_first_retransmission_is_due() {
    let script = Script::returning(std::iter::repeat_n(waiting(), 100));
    let mut world = world(&script);
    let text = Device::new().authenticated(&mut world);
    world.receive(&text);
    world.pass(299);
    assert_eq!(world.summaries(), Vec::<String>::new());
    world.pass(1);
    assert_eq!(world.summaries(), ["429 REGISTER > 203.0.113.5:5062"]);
    assert_eq!(driver::waiting(&mut world.engine, "tokens"), 0);
}

#[test]
fn a_queued_register_and_its_retransmission_are_committed_once() {
    let script = Script::returning([waiting(), waiting()]);
    let mut world = world(&script);
    let text = Device::new().authenticated(&mut world);
    assert!(world.receive(&text).is_empty());
    assert!(world.receive(&text).is_empty());
    world.decide = Decide::Hold;
    world.skip(10);
    world.input(holdline_call::Input::Tick);
    assert_eq!(world.held.len(), 1, "{:?}", world.held);
    let committed =
        |event: &&Event| matches!(event, Event::Registered { outcome: Registration::Committed });
    world.decide = Decide::Commit;
    world.decide_held();
    assert_eq!(world.events.iter().filter(committed).count(), 1);
}

#[test]
fn queued_requests_are_dropped_when_their_slot_is_lost() {
    let script = Script::returning([waiting()]);
    let mut world = world(&script);
    let text = Device::new().authenticated(&mut world);
    world.receive(&text);
    world.input(holdline_call::Input::Lost { slot: driver::SLOT });
    assert_eq!(driver::waiting(&mut world.engine, "tokens"), 0);
}

#[test]
fn the_queue_of_requests_awaiting_tokens_is_bounded() {
    let script = Script::returning(std::iter::repeat_n(waiting(), 2_000));
    let mut world = world(&script);
    let trunk = "198.51.100.1:5060";
    let text = request("MESSAGE", trunk);
    let silent = (0..1_024).all(|_| world.receive_from(trunk, &text).is_empty());
    assert!(silent, "the requests are queued");
    assert_eq!(world.receive_from(trunk, &text)[0].status(), Some(429));
}

#[test]
fn only_options_message_subscribe_and_publish_cost_tokens_outside_a_dialog() {
    let trunk = "198.51.100.1:5060";
    for (method, operation, status) in [
        ("OPTIONS", Some(Operation::Options), 200),
        ("MESSAGE", Some(Operation::Message), 404),
        ("SUBSCRIBE", Some(Operation::Subscribe), 404),
        ("PUBLISH", Some(Operation::Subscribe), 405),
        ("INFO", None, 481),
        ("BYE", None, 481),
    ] {
        let script = Script::returning([]);
        let mut world = world(&script);
        let text = request(method, trunk);
        let responses = world.receive_from(trunk, &text);
        assert_eq!(responses[0].status(), Some(status), "{method}");
        let requests = script.requests();
        let expected =
            operation.map(|operation| (operation, "acme".into(), "carrier".into(), false));
        assert_eq!(requests, expected.into_iter().collect::<Vec<_>>(), "{method}");
        if operation.is_some() {
            script.verdicts.lock().push_back(Allowed::Rejected(throttled()));
            assert_eq!(world.receive_from(trunk, &text)[0].status(), Some(429), "{method}");
            script.requests();
            let unknown = "203.0.113.5:5062";
            let rejected = world.receive_from(unknown, &request(method, unknown))[0].status();
            assert_matches!(rejected, Some(403 | 405), "{method}");
            assert_eq!(script.requests().len(), 0, "an unknown source spends no token");
        }
    }
}

#[test]
fn the_retransmission_of_a_throttled_request_is_rejected_even_when_tokens_are_available() {
    let trunk = "198.51.100.1:5060";
    for method in ["MESSAGE", "SUBSCRIBE"] {
        let mut world = world(&Script::returning([Allowed::Rejected(throttled())]));
        for copy in ["original", "retransmission"] {
            let responses = world.receive_from(trunk, &request(method, trunk));
            assert_eq!(responses[0].status(), Some(429), "{method}, {copy}");
        }
    }
}

#[test]
fn calls_and_in_dialog_requests_use_no_leased_tokens() {
    let script = Script::returning([]);
    let mut world = driver::World::new();
    driver::extend(&mut world.engine, |engine| engine.with_allowance(Arc::clone(&script) as _));
    let (_, ok) = world.up();
    for (cseq, method) in ["INFO", "MESSAGE", "OPTIONS", "UPDATE", "BYE"].into_iter().enumerate() {
        let cseq = u32::try_from(cseq).unwrap() + 2;
        let request = driver::request_from_caller(method, cseq, &ok, "");
        world.receive(driver::caller(), request);
    }
    assert_eq!(script.requests(), []);
}
