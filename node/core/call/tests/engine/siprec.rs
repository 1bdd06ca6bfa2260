//! Sessions with a SIPREC recorder (RFC 7865 and 7866).

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use holdline_call::{CallEngine, Event, Input, MediaRelay};
use holdline_model::program::{Destination, Order};
use holdline_model::recording::RecordingOrder;
use holdline_model::{Flow, LegId, Phase, Side};
use holdline_routing::{
    DialogKeepalive, DocumentRecording, InviteOutcome, RecordingMode, RecordingPolicy, Routing,
    TrunkCredentials, TrunkSecret,
};
use holdline_sip::message::Message;

use super::driver::*;
use super::media::{body, sdp};
use super::relocation::lose_address;
use super::trunk_digest::MD5;

fn recorder() -> SocketAddr {
    "203.0.113.9:5060".parse().unwrap()
}

fn configure(engine: &mut CallEngine, mode: RecordingMode) {
    let mut own = trunk("recorder", recorder());
    own.policy.credentials = Some(TrunkCredentials::new("us", TrunkSecret::Password("pw".into())));
    let interval = Duration::from_secs(900);
    own.policy.alive = Some(DialogKeepalive { interval, failures: NonZeroU16::MIN });
    let mut trunks = routing().trunks().to_vec();
    trunks.push(own);
    let common = RecordingPolicy {
        mode: Some(mode),
        recorder: Some("recorder".into()),
        ..RecordingPolicy::default()
    };
    let recording = DocumentRecording { common, ..DocumentRecording::default() };
    engine.set_routing(Routing::new(trunks, routes()).unwrap().with_recording(recording).into());
    engine.set_media(MediaRelay { keys: Arc::default(), ports: 20_000..=20_099 });
}

/// Returns a world and its INVITE to the callee.
fn ringing(mode: RecordingMode) -> (World, Sent) {
    let mut world = World::new();
    configure(&mut world.engine, mode);
    world.receive(caller(), invite_to("1", "+1555", &sdp("192.0.2.10")));
    let invite = world.expect_sent("INVITE > target0");
    (world, invite)
}

/// Returns a world with an established call, and its INVITE to the recorder.
fn answered(mode: RecordingMode) -> (World, Sent) {
    let (mut world, invite) = ringing(mode);
    world.respond(&invite, 200, &sdp("198.51.100.1"));
    let sent = world.sent();
    let ok = sent.iter().find(|sent| sent.to == caller()).unwrap().message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    (world, sent.into_iter().find(|sent| sent.to == recorder()).unwrap())
}

/// The same, once the recorder has accepted.
fn recorded() -> (World, Sent) {
    let (mut world, invite) = answered(RecordingMode::On);
    world.respond(&invite, 200, &streams(5_000));
    only(&mut world, "ACK");
    world.pass(1_000);
    (world, invite)
}

/// Returns the recorder's SDP.
fn streams(port: u16) -> String {
    let stream = |port| format!("m=audio {port} RTP/AVP 8\r\na=recvonly\r\n");
    let session = "v=0\r\no=- 1 1 IN IP4 203.0.113.9\r\ns=-\r\nc=IN IP4 203.0.113.9\r\nt=0 0\r\n";
    format!("{session}{}{}", stream(port), stream(port + 2))
}

fn request(method: &str, cseq: u32, invite: &Sent, kind: &str, content: &str) -> String {
    let rest =
        format!("Content-Type: {kind}\r\nContent-Length: {}\r\n\r\n{content}", content.len());
    let empty = request_from_callee(method, cseq, &invite.message());
    if content.is_empty() { empty } else { empty.replace("Content-Length: 0\r\n\r\n", &rest) }
}

fn to_recorder(world: &mut World) -> Vec<Sent> {
    world.sent().into_iter().filter(|sent| sent.to == recorder()).collect()
}

/// Returns the one message that the recorder was sent, such as `ACK` or `200 BYE`.
#[track_caller]
fn only(world: &mut World, what: &str) -> Sent {
    world.expect_sent(&format!("{what} > {}", recorder()))
}

fn forked_streams(world: &World) -> Vec<(bool, u8)> {
    let forks = holdline_sdp::audio_plan(world.record()).into_iter().flat_map(|plan| plan.forks);
    forks.map(|fork| (fork.is_inbound, fork.stream)).collect()
}

fn give(world: &mut World, id: u64, order: Order) {
    world.engine.order(world.now, world.call(), id, order);
    world.pump();
}

/// Returns the text after each occurrence of `start`, up to `end`.
fn between<'a>(text: &'a str, start: &str, end: char) -> Vec<&'a str> {
    text.split(start).skip(1).filter_map(|rest| rest.split(end).next()).collect()
}

#[test]
fn the_invite_has_two_labeled_streams_and_their_metadata() {
    let (world, invite) = answered(RecordingMode::On);
    let message = invite.message();
    assert_eq!(values(&message, "Require"), ["siprec"]);
    assert!(values(&message, "Contact")[0].ends_with(">;+sip.src"));
    let text = body(&invite);
    assert_eq!(between(&text, " RTP/AVP ", '\r'), ["0 8"; 2]);
    assert_eq!(text.matches("a=sendonly").count(), 2);
    assert!(
        text.contains("rs-metadata+xml\r\nContent-Disposition: recording-session\r\n\r\n<?xml")
    );
    assert_eq!(between(&text, "a=label:", '\r'), between(&text, "<label>", '<'));
    assert_eq!(between(&text, "aor=\"", '@'), ["sip:alice", "sip:+1555"]);

    // RFC 7865 section 9 fixes the order of the elements.
    let names = "datamode,session ,participant ,stream ,sessionrecordingassoc,\
                 participantsessionassoc,participantstreamassoc";
    let places = names.split(',').map(|name| text.find(&format!("<{name}")).unwrap());
    assert!(places.is_sorted());
    let ids = between(&text, "stream_id=\"", '"');
    assert_ne!(ids[0], ids[1]);
    assert_eq!(between(&text, "<send>", '<'), ids);
    assert_eq!(between(&text, "<recv>", '<'), [ids[1], ids[0]]);

    let record = world.record();
    assert_eq!((record.legs.len(), record.targets.len()), (2, 1));
    assert!(forked_streams(&world).is_empty());
}

#[test]
fn nothing_is_forked_during_a_pause() {
    let (mut world, _) = recorded();
    assert_eq!(forked_streams(&world), [(true, 0), (false, 1)]);
    let order = |order| Order::Recording { tenant: "acme".into(), order };
    give(&mut world, 1, order(RecordingOrder::Pause { number: None, is_skipped: false }));
    assert!(forked_streams(&world).is_empty());
    give(&mut world, 2, order(RecordingOrder::Resume { number: None }));
    assert_eq!(forked_streams(&world).len(), 2);
    assert!(to_recorder(&mut world).is_empty());
}

#[test]
fn a_challenge_is_answered_in_the_same_call_id() {
    let (mut world, first) = answered(RecordingMode::On);
    let challenge = String::from_utf8(response(&first.message(), 401, "").to_vec()).unwrap();
    let field = format!("WWW-Authenticate: {MD5}\r\nX-Callee");
    world.receive(recorder(), challenge.replace("X-Callee", &field));
    let [ack, second] = to_recorder(&mut world).try_into().unwrap();
    let (first, second) = (first.message(), second.message());
    assert!(ack.bytes.starts_with(b"ACK "));
    assert_eq!(
        (second.call_id(), second.cseq().number),
        (first.call_id(), first.cseq().number + 1)
    );
    assert_eq!(values(&second, "Authorization").len(), 1);
}

#[test]
fn a_failing_recorder_is_given_up_and_ends_only_a_call_that_requires_it() {
    for (mode, tries, phase) in
        [(RecordingMode::On, 8, Phase::Confirmed), (RecordingMode::Required, 3, Phase::Finished)]
    {
        let (mut world, first) = answered(mode);
        let mut next = Some(first);
        let mut invites = 0;
        for _ in 0..700 {
            if let Some(invite) = next.take() {
                invites += 1;
                world.respond(&invite, 503, "");
            }
            if world.record().recording_failure(1).is_some() || world.record().end.is_some() {
                break;
            }
            world.pass(100);
            next = to_recorder(&mut world).pop().filter(|sent| sent.bytes.starts_with(b"INVITE "));
        }
        assert_eq!((invites, world.record().phase), (tries, phase));
        let failures = world.events.iter().filter(|event| {
            matches!(event, Event::Trunk(outcome) if outcome.result == InviteOutcome::Unreachable)
        });
        assert_eq!(failures.count(), tries);
        assert_eq!(world.record().media.as_ref().unwrap().legs.len(), 2);
    }
}

#[test]
fn a_recorder_that_is_silent_or_has_lost_its_session_gets_another() {
    for (status, replaced_after_ms) in [(Some(481), 500), (None, 32_500)] {
        let (mut world, first) = recorded();
        world.pass(29_000);
        let options = only(&mut world, "OPTIONS");
        world.respond(&options, 405, "");
        world.pass(10_000);
        world.replace_engine(|engine| configure(engine, RecordingMode::On));
        world.pass(20_000);
        let second = only(&mut world, "OPTIONS");
        assert_eq!(second.message().cseq().number, options.message().cseq().number + 1);
        if let Some(status) = status {
            world.respond(&second, status, "");
        }
        world.pass(replaced_after_ms);
        assert_ne!(only(&mut world, "INVITE").message().call_id(), first.message().call_id());
        assert_eq!(world.record().phase, Phase::Confirmed);
    }
}

#[test]
fn a_late_answer_is_hung_up() {
    let (mut world, first) = answered(RecordingMode::On);
    world.pass(6_100);
    world.sent();
    world.respond(&first, 200, &streams(5_000));
    only(&mut world, "BYE");
    assert!(forked_streams(&world).is_empty());
}

#[test]
fn a_recorder_that_rejects_a_stream_is_released() {
    let (mut world, invite) = answered(RecordingMode::On);
    world.respond(&invite, 200, &streams(5_000).replace("audio 5002", "audio 0"));
    only(&mut world, "BYE");
}

#[test]
fn the_recorders_requests_reach_no_party() {
    let (mut world, invite) = recorded();
    world.receive(recorder(), request("OPTIONS", 1, &invite, "", ""));
    world.expect(["200 OPTIONS > 203.0.113.9:5060"]);
    let wish = "<requestsnapshot xmlns='urn:ietf:params:xml:ns:recording:1'/>";
    world.receive(recorder(), request("UPDATE", 2, &invite, "application/rs-metadata+xml", wish));
    let [_, update] = world.expect(["200 UPDATE > 203.0.113.9:5060", "UPDATE > 203.0.113.9:5060"]);
    assert!(body(&invite).contains(&body(&update)));
    world.respond(&update, 200, "");
    world.receive(recorder(), request("BYE", 3, &invite, "", ""));
    world.expect(["200 BYE > 203.0.113.9:5060"]);
    world.pass(500);
    assert_ne!(only(&mut world, "INVITE").message().call_id(), invite.message().call_id());
    assert_eq!(world.record().phase, Phase::Confirmed);
}

#[test]
fn a_transfer_updates_the_metadata() {
    let (mut world, _) = recorded();
    let to = Destination::Number("+1666".into());
    give(&mut world, 1, Order::Transfer { tenant: "acme".into(), side: Side::Callee, to });
    let carol = world.expect_sent("INVITE > target0");
    world.respond(&carol, 200, &sdp("198.51.100.1"));
    let offer = world.expect_sent("INVITE > caller");
    world.respond(&offer, 200, &sdp("192.0.2.10"));
    let update = body(&only(&mut world, "UPDATE"));
    assert!(update.contains("aor=\"sip:+1666@") && !update.contains("+1555"), "{update}");
}

#[test]
fn a_session_at_a_lost_address_is_replaced() {
    let (mut world, first) = recorded();
    world.pass(1_000);
    world.replace_engine(|engine| configure(engine, RecordingMode::On));
    lose_address(&mut world, false);
    let [bye, second] = to_recorder(&mut world).try_into().unwrap();
    assert_eq!(bye.message().call_id(), first.message().call_id());
    assert!(second.bytes.starts_with(b"INVITE "));
    assert_eq!([bye.flow.local, second.flow.local], [second_address(); 2]);
    let session = |sent: &Sent| between(&body(sent), "session_id=\"", '"')[0].to_owned();
    assert_eq!(session(&second), session(&first));
    let ok = response(&second.message(), 200, &streams(5_000));
    world.receive_over(Flow::udp(second_address(), recorder()), ok);
    assert!(holdline_sdp::is_reachable(world.record(), LegId::recorder(1)));
}

/// The step of a flow, the number of its commits that complete, and whether the next one is applied
/// before the owner dies.
type CrashPoint = (usize, usize, bool);

/// Runs a recorded call, and returns all that the recorder was sent.
fn flow(crash: Option<CrashPoint>) -> BTreeSet<Vec<u8>> {
    let (mut world, callee) = ringing(RecordingMode::On);
    let mut all: Vec<Sent> = Vec::new();
    for step in 0..6 {
        let first_to = |peer| all.iter().find(|sent| sent.to == peer).cloned();
        let invite = first_to(recorder());
        let ok: Option<Message> = first_to(caller()).map(|sent| sent.message());
        let stimulate = |world: &mut World| match (step, &invite, &ok) {
            (1, _, Some(ok)) => world.receive(caller(), request_from_caller("ACK", 1, ok, "")),
            (2, Some(invite), _) => world.respond(invite, 200, &streams(5_000)),
            (3, Some(invite), _) => {
                let offer = request("INVITE", 1, invite, "application/sdp", &streams(6_000));
                world.receive(recorder(), offer);
            }
            (4, Some(invite), _) => world.receive(recorder(), request("ACK", 1, invite, "", "")),
            (5, _, Some(_)) => world.input(Input::HangUp { call: world.call() }),
            _ => world.respond(&callee, 200, &sdp("198.51.100.1")),
        };
        if let Some((_, completed, is_applied)) = crash.filter(|crash| crash.0 == step) {
            world.decide = Decide::Withhold;
            stimulate(&mut world);
            let early = to_recorder(&mut world);
            assert!(early.is_empty(), "{early:?} precedes its commit");
            (0..completed).for_each(|_| world.commit_held());
            all.extend(world.sent());
            if is_applied {
                world.commit_held_unnotified();
            }
            world.replace_engine(|engine| configure(engine, RecordingMode::On));
        }
        stimulate(&mut world);
        world.pass(300);
        all.extend(world.sent());
    }
    assert_eq!(world.state.cdrs.len(), 1);
    all.into_iter().filter(|sent| sent.to == recorder()).map(|sent| sent.bytes.to_vec()).collect()
}

#[test]
fn the_recorder_gets_the_same_messages_wherever_the_owner_dies() {
    let expected = flow(None);
    let starts: Vec<&[u8]> = expected.iter().map(|bytes| &bytes[..3]).collect();
    assert_eq!(starts, [b"ACK", b"BYE", b"INV", b"SIP"]);
    for step in [0, 2, 3, 5] {
        for (completed, is_applied) in [(0, false), (0, true), (1, false), (1, true), (2, false)] {
            let crash = (step, completed, is_applied);
            assert!(flow(Some(crash)) == expected, "{crash:?}");
        }
    }
}

#[test]
fn an_encrypted_call_is_not_recorded_as_plain_rtp() {
    let mut world = World::new();
    configure(&mut world.engine, RecordingMode::On);
    let key =
        "a=crypto:1 AES_CM_128_HMAC_SHA1_80 inline:WVNfX19zZW1jdGwgKCkgewkyMjA7fQp9CnVubGVz\r\n";
    let offer = sdp("192.0.2.10").replace("RTP/AVP", "RTP/SAVP") + key;
    world.receive(caller(), invite_to("1", "+1555", &offer));
    let invite = world.expect_sent("INVITE > target0");
    world.respond(&invite, 200, &sdp("198.51.100.1"));
    let sent = world.sent();
    let text = body(sent.iter().find(|sent| sent.to == recorder()).unwrap());
    assert!(text.matches("RTP/SAVP").count() == 2 && !text.contains("RTP/AVP"), "{text}");
}
