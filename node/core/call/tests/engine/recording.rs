//! Recordings by policy and by order. The caller's trunk belongs to `acme`.

use std::sync::Arc;
use std::time::Duration;

use holdline_call::{
    CallEngine, CallOptions, Event, Input, MediaRelay, Overloads, RegistrarOptions, RejectReason,
};
use holdline_kit::consensus::IDENTIFIER_KEY;
use holdline_model::audio::{AudioEvent, AudioPlan, AudioReport, PlaybackId, Sound, Tone};
use holdline_model::media::{MediaReport, MediaReports, Observed};
use holdline_model::program::{CallError, Dialect, Order};
use holdline_model::recording::RecordingOrder;
use holdline_model::{Command, EndReason, LegId};
use holdline_routing::{DocumentRecording, RecordingMode, RecordingPolicy, Routing};
use holdline_sip::digest::NonceKey;

use super::driver::*;
use super::media::{body, connect, sdp};
use super::was_rejected;

const CALLER: &str = "192.0.2.10";
const CALLEE: &str = "198.51.100.1";
const BOB: LegId = LegId::Outbound(0);
const STOP: RecordingOrder = RecordingOrder::Stop { number: None };
const PAUSE: RecordingOrder = RecordingOrder::Pause { number: None, is_skipped: false };

fn policy(mode: RecordingMode) -> RecordingPolicy {
    RecordingPolicy { mode: Some(mode), ..RecordingPolicy::default() }
}

fn configure(engine: &mut CallEngine, policy: &RecordingPolicy, pairs: u16) {
    let tenants = [("acme".into(), policy.clone())].into();
    let routing = Routing::new(routing().trunks().to_vec(), routes()).unwrap();
    let routing = routing.with_recording(DocumentRecording { tenants, ..Default::default() });
    engine.set_routing(routing.with_emergency_numbers(vec!["+1112".into()]).into());
    engine.set_media(MediaRelay { keys: Arc::default(), ports: 20_000..=19_999 + 2 * pairs });
}

fn world_with(policy: &RecordingPolicy, pairs: u16) -> World {
    let mut world = World::of(|state, _| {
        let options =
            CallOptions { lazy_commit_interval: Duration::ZERO, ..CallOptions::default() };
        let engine = CallEngine::new(options, routing(), [7; 32]);
        let key = NonceKey::new(NONCE_KEY);
        engine.with_registrar(RegistrarOptions::default(), key, state.directory(IDENTIFIER_KEY))
    });
    configure(&mut world.engine, policy, pairs);
    world
}

fn dial(world: &mut World, id: &str, number: &str, offer: &str) -> Sent {
    world.receive(caller(), invite_to(id, number, offer));
    world.sent().pop().unwrap()
}

fn plan(world: &World) -> AudioPlan {
    holdline_sdp::audio_plan(world.record()).unwrap()
}

/// Commits an event of the relay, without notifying the owner.
fn report(world: &mut World, number: u32, event: AudioEvent) {
    let observed =
        Observed::Audio { generation: None, report: AudioReport::Event { number, event } };
    let reports = vec![MediaReport { call: world.call(), moves: 0, observed }];
    world.state.apply(&Command::Media(MediaReports { at: world.now, reports }));
}

fn order(world: &mut World, id: u64, tenant: &str, order: RecordingOrder) -> Result<(), CallError> {
    let order = Order::Recording { tenant: tenant.into(), order };
    world.engine.order(world.now, world.call(), id, order);
    world.pump();
    let outcome = world.events.iter().rev().find_map(|event| {
        let Event::Ordered { result, .. } = event else { return None };
        Some(result.clone())
    });
    outcome.unwrap()
}

fn with_formats(formats: &str) -> String {
    sdp(CALLER).replace("RTP/AVP 0 101", &format!("RTP/AVP {formats}"))
}

#[test]
fn a_policy_records_once_both_parties_have_heard_the_announcement() {
    let announcement = Some(Some(Sound::Tone(Tone::Beep)));
    let mut world = world_with(&RecordingPolicy { announcement, ..policy(RecordingMode::On) }, 8);
    connect(&mut world);
    for (number, leg) in [(1, LegId::Inbound), (2, BOB)] {
        let id = PlaybackId::Notice(1, leg);
        assert!(plan(&world).recordings[0].is_announcing);
        assert_eq!(plan(&world).playbacks[0].id, id);
        report(&mut world, number, AudioEvent::PlaybackEnded { id, cause: None });
        world.pass(2_000);
    }
    let plan = plan(&world);
    assert_eq!((plan.playbacks.len(), plan.legs.len()), (0, 2));
    assert_eq!((plan.recordings[0].leg, plan.recordings[0].is_announcing), (LegId::Inbound, false));
}

#[test]
fn only_its_tenant_can_pause_a_recording_by_policy_and_no_order_stops_it() {
    let mut world = world_with(&policy(RecordingMode::On), 8);
    connect(&mut world);
    assert!(order(&mut world, 1, "other", PAUSE).is_err());
    assert!(order(&mut world, 2, "acme", STOP).is_err());
    assert!(!world.record().is_recording_paused());
    order(&mut world, 3, "acme", PAUSE).unwrap();
    assert!(world.record().is_recording_paused());
}

#[test]
fn an_order_moves_a_direct_call_to_the_relay_and_is_carried_out_once() {
    let mut world = world_with(&policy(RecordingMode::Off), 8);
    connect(&mut world);
    assert!(world.record().media.is_none() && world.record().recordings.is_none());
    let start = RecordingOrder::Start { dialect: Dialect::default(), settings: Box::default() };
    order(&mut world, 1, "acme", start.clone()).unwrap();
    for (summary, host) in [("INVITE > caller", CALLER), ("INVITE > target0", CALLEE)] {
        let invite = world.expect_sent(summary);
        assert!(body(&invite).contains("m=audio 200"), "{}", body(&invite));
        world.respond(&invite, 200, &sdp(host));
    }
    order(&mut world, 1, "acme", start).unwrap();
    assert_eq!(world.record().recording_of_order(1), Some(1));
    assert_eq!(plan(&world).recordings.len(), 1);
    order(&mut world, 2, "acme", STOP).unwrap();
    assert!(holdline_sdp::audio_plan(world.record()).is_none());
}

#[test]
fn a_call_returns_to_direct_media_if_only_one_party_accepts_the_relay() {
    let mut world = world_with(&policy(RecordingMode::Off), 8);
    connect(&mut world);
    let start = RecordingOrder::Start { dialect: Dialect::default(), settings: Box::default() };
    order(&mut world, 1, "acme", start).unwrap();
    let moved = world.expect_sent("INVITE > caller");
    world.respond(&moved, 200, &sdp(CALLER));
    let declined = world.expect_sent("INVITE > target0");
    world.respond(&declined, 488, "");
    let back = world.expect_sent("INVITE > caller");
    assert!(body(&back).contains(&format!("c=IN IP4 {CALLEE}")), "{}", body(&back));
    let version = |sent: &Sent| -> u64 {
        let sdp = body(sent);
        let origin = sdp.lines().find(|line| line.starts_with("o=")).unwrap();
        origin.split(' ').nth(2).unwrap().parse().unwrap()
    };
    assert_eq!(version(&back), version(&moved) + 1);
    world.respond(&back, 200, &sdp(CALLER));
    assert!(world.record().media.is_none() && world.record().end.is_none());
    assert!(world.record().active_recordings().is_empty());
}

#[test]
fn without_ports_an_optional_recording_fails_and_its_call_stays_direct() {
    let mut world = world_with(&policy(RecordingMode::On), 1);
    connect(&mut world);
    assert!(world.record().media.is_none() && world.record().end.is_none());
    assert!(world.record().active_recordings().is_empty());
    assert_eq!(world.record().recording_failure(1), Some("the relay has no free ports"));
}

#[test]
fn a_required_recording_rejects_what_it_cannot_record_except_emergency_calls() {
    let mut world = world_with(&policy(RecordingMode::Required), 16);
    assert_eq!(
        dial(&mut world, "1", "+1555", &with_formats("18")).summary(),
        "488 INVITE > caller"
    );
    let offer = body(&dial(&mut world, "2", "+1555", &with_formats("18 0 101")));
    assert!(offer.contains("RTP/AVP 0 ") && !offer.contains("G729"), "{offer}");
    let overloads = Overloads { stores: [switch()].into(), ..Overloads::default() };
    world.input(Input::Overloads(Arc::new(overloads)));
    assert_eq!(dial(&mut world, "3", "+1555", &sdp(CALLER)).summary(), "503 INVITE > caller");
    assert!(was_rejected(&world.events, RejectReason::NotRecorded));
    assert_eq!(dial(&mut world, "4", "+1112", &sdp(CALLER)).summary(), "INVITE > target0");
}

#[test]
fn a_required_recording_cannot_be_evaded_and_its_failure_outlives_the_owner() {
    let required = policy(RecordingMode::Required);
    let mut world = world_with(&required, 8);
    let ok = connect(&mut world);
    world.receive(caller(), request_from_caller("INVITE", 2, &ok, &with_formats("18")));
    world.expect_sent("488 INVITE > caller");
    report(&mut world, 1, AudioEvent::RecordingFailed { number: 1, cause: "disk".to_owned() });
    world.replace_engine(|engine| configure(engine, &required, 8));
    world.pass(10_000);
    assert_eq!(world.cdr().cause.reason, EndReason::NotRecorded);
}
