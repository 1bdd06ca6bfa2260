//! Established calls without a state machine. In every test, the engine itself asserts that an idle
//! call wakes unchanged, and that one which is taken over equals a recovered state machine.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::sync::Arc;

use bytes::Bytes;
use holdline_call::{
    Addresses, CallCapacity, Directory, DropReason, Event, Input, RegistrarOptions, Unreadable,
};
use holdline_guard::CapacityOptions;
use holdline_kit::consensus::{IDENTIFIER_KEY, one_cps_class};
use holdline_kit::money::{cents, priced};
use holdline_model::limit::{ClassConfig, LimitAction, LimitConfig};
use holdline_model::{Aor, CallId, CallRecord, IdentifierKey, LocationRecord, UserRecord};
use holdline_sip::digest::NonceKey;
use holdline_sip::message::Message;
use parking_lot::Mutex;

use super::driver::*;
use super::media;

const QUIET_MS: u64 = 3_000;

/// A state that keeps its calls encoded, as a node's does.
#[derive(Debug, Default)]
struct EncodedCalls(Mutex<BTreeMap<CallId, Bytes>>);

impl Directory for EncodedCalls {
    fn applied(&self) -> u64 {
        u64::MAX
    }

    fn user(&self, _aor: &Aor) -> Result<Option<UserRecord>, Unreadable> {
        Ok(None)
    }

    fn location(&self, _aor: &Aor) -> Result<Option<LocationRecord>, Unreadable> {
        Ok(None)
    }

    fn call(&self, _call: CallId) -> Result<Option<CallRecord>, Unreadable> {
        Ok(None)
    }

    fn calls_of(&self, _user: &Aor) -> Result<Vec<CallRecord>, Unreadable> {
        Ok(Vec::new())
    }

    fn identifier_key(&self) -> Option<IdentifierKey> {
        Some(IDENTIFIER_KEY)
    }

    fn encoded_call(&self, call: CallId) -> Option<Bytes> {
        self.0.lock().get(&call).cloned()
    }
}

/// Gives the engine a state with the calls that are committed now. It does not follow later commits.
fn encode_calls(world: &mut World) -> Arc<EncodedCalls> {
    let encode = |record: &CallRecord| Bytes::from(holdline_codec::encode(record).unwrap());
    let calls = world.state.calls.values().map(|record| (record.call, encode(record)));
    let state = Arc::new(EncodedCalls(Mutex::new(calls.collect())));
    let directory: Arc<dyn Directory> = state.clone();
    let key = NonceKey::new(NONCE_KEY);
    extend(&mut world.engine, |engine| {
        engine.with_registrar(RegistrarOptions::default(), key, directory)
    });
    state
}

/// Sets up calls, and returns their 200s to the caller.
fn connect(world: &mut World, calls: usize) -> Vec<Message> {
    let connect = |id: usize| {
        world.receive(caller(), invite(&id.to_string()));
        let invite = world.expect_sent("INVITE > target0").message();
        world.receive(target(0), response(&invite, 200, SDP));
        let ok = world.expect_sent("200 INVITE > caller").message();
        world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
        ok
    };
    (0..calls).map(connect).collect()
}

fn lose(world: &mut World, address: SocketAddr) {
    let home = Some(second_address());
    let addresses = Addresses { lost: [address].into(), home, ..Addresses::default() };
    world.input(Input::Addresses(Arc::new(addresses)));
}

#[test]
fn a_quiet_call_becomes_idle_and_remembers_what_was_not_committed() {
    let mut world = World::new();
    let (_, ok) = world.up();
    world.pass(QUIET_MS - 1);
    assert_eq!(world.engine.idle_calls(), 0);
    world.pass(1);
    assert_eq!(world.engine.idle_calls(), 1);
    world.receive(caller(), request_from_caller("OPTIONS", 5, &ok, ""));
    assert_eq!(world.summaries(), ["200 OPTIONS > caller"]);
    assert_eq!(world.engine.idle_calls(), 0);
    world.pass(QUIET_MS);
    assert_eq!(world.engine.idle_calls(), 1);
    // Only this owner knows that the caller has used a higher CSeq number.
    world.receive(caller(), request_from_caller("INFO", 4, &ok, ""));
    assert_eq!(world.summaries(), ["500 INFO > caller"]);
}

#[test]
fn the_record_of_an_idle_call_is_shared_with_the_state() {
    let mut ordinary = World::new();
    ordinary.up();
    let mut rated = World::new();
    rated.engine.set_routing(priced(&routing(), &["acme"]));
    rated.state.set_credit_limit("acme", cents(100_000));
    rated.notify();
    rated.up();
    assert!(rated.record().funds.is_some());
    let mut limited = World::new();
    let mark = Some("X-Load: over".into());
    let class = ClassConfig { action: LimitAction::Mark, mark, ..one_cps_class() };
    let limits = LimitConfig { class: vec![class], ..LimitConfig::default() };
    limited.state.limits.set(&limits, START).unwrap();
    connect(&mut limited, 2);
    assert!(limited.state.calls.values().any(|record| !record.admission.permit.is_plain()));
    let mut relayed = media::world(&media::relay(), 4);
    media::connect(&mut relayed);
    assert!(relayed.record().media.is_some());
    for (index, mut world) in [ordinary, rated, limited, relayed].into_iter().enumerate() {
        let state = encode_calls(&mut world);
        world.pass(QUIET_MS);
        assert!(state.0.lock().values().all(|bytes| !bytes.is_unique()), "world {index}");
    }
}

#[test]
fn a_state_that_lags_does_not_replace_the_record_of_an_idle_call() {
    let mut world = World::new();
    let (_, ok) = world.answered();
    let state = encode_calls(&mut world);
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    world.pass(QUIET_MS);
    assert_eq!(world.engine.idle_calls(), 1);
    assert_eq!(world.engine.record(world.call()).as_deref(), Some(world.record()));
    assert!(state.0.lock().values().all(Bytes::is_unique));
}

#[test]
fn a_successor_takes_established_calls_over_as_idle_ones() {
    let mut direct = World::new();
    direct.up();
    let mut relayed = media::world(&media::relay(), 4);
    media::connect(&mut relayed);
    for mut world in [direct, relayed] {
        world.take_over();
        assert_eq!(world.engine.idle_calls(), 1);
        let trunks = world.engine.take_trunk_calls().unwrap();
        assert_eq!(trunks.values().sum::<u64>(), 1);
        world.input(Input::Lost { slot: SLOT });
        assert_eq!(world.engine.take_trunk_calls(), Some(&BTreeMap::new()));
        assert_eq!(world.engine.next_timer(), None);
    }
}

#[test]
fn a_lost_address_wakes_only_its_calls_and_not_all_at_once() {
    const CALLS: usize = 100;
    let mut world = World::new();
    connect(&mut world, CALLS);
    world.pass(QUIET_MS);
    lose(&mut world, "192.0.2.99:5060".parse().unwrap());
    assert_eq!(world.engine.idle_calls(), CALLS);
    // Calls that had been woken in vain would have used up the turns of this millisecond.
    lose(&mut world, switch());
    assert_eq!(world.engine.idle_calls(), CALLS - 40);
    world.pass(2 * 100);
    let mut sent = world.summaries();
    sent.retain(|summary| summary.starts_with("INVITE"));
    assert_eq!(sent.len(), 2 * CALLS);
}

#[test]
fn a_customer_cannot_wake_all_of_its_idle_calls_in_a_full_node() {
    let mut world = World::new();
    let answers = connect(&mut world, 99);
    world.receive(caller(), invite("last"));
    let invite = world.expect_sent("INVITE > target0").message();
    world.receive(target(0), response(&invite, 200, SDP));
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    // The idle calls alone overfill the successor.
    let bytes = NonZeroUsize::new(100_000).unwrap();
    let capacity = CallCapacity::new(CapacityOptions { bytes, ..CapacityOptions::default() });
    world.replace_engine(|engine| {
        extend(engine, |engine| engine.with_shared_capacity(Arc::new(capacity)));
    });
    for ok in &answers {
        world.receive(caller(), request_from_caller("INFO", 2, ok, ""));
    }
    assert!((1..10).contains(&world.sent().len()));
    world.pass(1);
    assert!(world.engine.idle_calls() > 90);
    assert!(world.events.contains(&Event::Dropped { reason: DropReason::QueueFull }));
    // A message that is not held back does not open the way for one that is.
    world.receive(caller(), request_from_caller("ACK", 1, &answers[98], ""));
    world.receive(caller(), request_from_caller("INFO", 3, &answers[98], ""));
    assert!(!world.summaries().iter().any(|sent| sent.starts_with("INFO")));
    world.receive(target(0), request_from_callee("INFO", 1, &invite));
    world.expect_sent("INFO > caller");
    world.receive(caller(), request_from_caller("BYE", 3, &answers[97], ""));
    world.expect_sent("200 BYE > caller");
}

#[test]
fn an_idle_call_repeats_the_rejection_of_a_relayed_request() {
    let mut world = World::new();
    let (invite, ok) = world.up();
    world.receive(caller(), request_from_caller("INVITE", 2, &ok, SDP));
    let passed = world.expect_sent("INVITE > target0").message();
    world.receive(target(0), request_from_callee("INVITE", 1, &invite));
    world.expect_sent("491 INVITE > target0");
    world.receive(target(0), response(&passed, 200, SDP));
    world.receive(caller(), request_from_caller("ACK", 2, &ok, ""));
    world.pass(40_000);
    world.sent();
    assert_eq!(world.engine.idle_calls(), 1);
    world.receive(target(0), request_from_callee("INVITE", 1, &invite));
    assert_eq!(world.summaries(), ["491 INVITE > target0"]);
}

/// The measured heap includes the unused capacity of the engine's tables.
#[test]
fn an_idle_call_adds_less_than_800_bytes_to_the_state() {
    let mut world = World::new();
    connect(&mut world, 100);
    let _state = encode_calls(&mut world);
    world.pass(QUIET_MS);
    // The tables go first, so that the engine holds the last reference to all but the records.
    drop(world.state);
    let freed = -allocation_counter::measure(|| drop(world.engine)).bytes_current;
    assert!((200..800).contains(&(freed / 100)), "{} bytes per call", freed / 100);
}
