//! The switch as the other party of a script's anchor: its own answer, early media, and re-INVITEs. Alice's
//! trunk has direct media, and is handed to an application. Bob (`+1555`) is at the first carrier.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdline_call::{CallEngine, Event, Input, MediaRelay, Output, Overloads};
use holdline_kit::money::{cents, priced};
use holdline_model::audio::{AudioNeed, RepeatedSound, Sound, StreamSettings, Tone, Tracks};
use holdline_model::media::{MediaMode, MediaPolicy, MediaState};
use holdline_model::program::{
    Application, DialVerb, Dialect, Endpoint, FETCH_TIMEOUT, HttpMethod, Instructions, NewCall,
    Order, RequestKey, Verb,
};
use holdline_model::{
    Disposition, EndReason, LegId, MAX_EARLY_MEDIA_MS, Money, Name, Phase, SessionTimer,
};
use holdline_routing::{ApplicationRoute, Routing};
use holdline_sip::message::Message;

use super::drain::reply;
use super::driver::*;
use super::media::body;
use super::relocation::lose_address;

const ALICE: &str = "192.0.2.10";
const BOB: &str = "198.51.100.1";
const OURS: &str = "+4930555";
const G729: &str = "18";
const PCMU: &str = "0 101";

fn sdp(ip: &str, formats: &str) -> String {
    format!(
        "v=0\r\no=- 1 1 IN IP4 {ip}\r\ns=-\r\nc=IN IP4 {ip}\r\nt=0 0\r\n\
         m=audio 4000 RTP/AVP {formats}\r\na=rtpmap:101 telephone-event/8000\r\n"
    )
}

/// Returns the formats of the audio in a message that we sent.
fn formats(sent: &Sent) -> String {
    let body = body(sent);
    let line = body.lines().find(|line| line.starts_with("m=audio 200"));
    line.unwrap_or_else(|| panic!("{body}")).split_once("AVP ").unwrap().1.to_owned()
}

fn programmed(tenant: &str, fallback_to: Option<&str>) -> Routing {
    let application = Application {
        name: Some("app".into()),
        endpoint: Endpoint { url: "https://app.example/".into(), method: HttpMethod::Post },
        fallback: None,
        fallback_to: fallback_to.map(|to| to.parse().unwrap()),
        timeout: FETCH_TIMEOUT,
    };
    let dialect = Dialect::Json;
    let route = ApplicationRoute { tenant: tenant.into(), dialect, application, callback: None };
    let mut trunks = routing().trunks().to_vec();
    trunks[0].policy.application = Some("app".into());
    trunks[0].policy.inbound.default_caller_id = Some(OURS.into());
    trunks[0].policy.media =
        Arc::new(MediaPolicy { mode: MediaMode::Direct, ..MediaPolicy::default() });
    Routing::new(trunks, routes()).unwrap().with_applications([("app".into(), route)].into())
}

fn set_ports(engine: &mut CallEngine, pairs: u16) {
    engine.set_media(MediaRelay { keys: Arc::default(), ports: 20_000..=19_999 + 2 * pairs });
}

fn configure(engine: &mut CallEngine) {
    engine.set_routing(programmed("acme", None).into());
    set_ports(engine, 16);
}

fn world() -> World {
    let mut world = World::new();
    configure(&mut world.engine);
    world
}

fn play(is_early: bool) -> Verb {
    Verb::Play { sound: RepeatedSound { sound: Sound::Tone(Tone::Beep), times: 0 }, is_early }
}

/// Needs an answered call, and goes on at once.
fn stream() -> Verb {
    let url = "wss://app.example/".to_owned();
    let tracks = Tracks::Inbound;
    Verb::StartStream(StreamSettings { url, name: None, tracks, parameters: Vec::new() })
}

fn dial_bob() -> Verb {
    Verb::Dial(DialVerb::to("+1555".parse().unwrap()))
}

fn respond_with(world: &mut World, verbs: &[Verb]) {
    let Some(Output::Fetch(fetch)) = world.requests.pop() else { panic!("no request") };
    let result = Ok(verbs.to_vec().into());
    world.input(Input::Fetched { call: fetch.call, number: fetch.number, result });
}

fn run_invite(world: &mut World, invite: String, verbs: &[Verb]) {
    world.receive(caller(), invite);
    world.expect(["100 INVITE > caller"]);
    respond_with(world, verbs);
}

fn run(world: &mut World, offered: &str, verbs: &[Verb]) {
    run_invite(world, invite_to("1", "+1555", &sdp(ALICE, offered)), verbs);
}

/// Takes our 200, and acknowledges it.
fn ack(world: &mut World, answer: &str) -> Message {
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, answer));
    ok
}

fn in_menu() -> (World, Message) {
    let mut world = world();
    run(&mut world, PCMU, &[play(false)]);
    let ok = ack(&mut world, "");
    (world, ok)
}

fn is_playing(world: &World) -> bool {
    holdline_sdp::audio_plan(world.record()).is_some_and(|plan| plan.playbacks.len() == 1)
}

fn redirect(world: &mut World, verbs: &[Verb]) {
    let instructions = Instructions::Verbs(verbs.to_vec());
    let order = Order::Redirect { tenant: "acme".into(), dialect: Dialect::Json, instructions };
    let call = world.call();
    world.engine.order(world.now, call, 1, order);
    world.pump();
}

fn failures(world: &World) -> Vec<String> {
    let causes = world.events.iter().filter_map(|event| {
        let Event::ScriptFailed { cause, .. } = event else { return None };
        Some(cause.text.to_string())
    });
    causes.collect()
}

#[test]
fn the_answer_follows_its_commits_and_the_audio_follows_the_ack() {
    let mut world = world();
    world.receive(caller(), invite_to("1", "+1555", &sdp(ALICE, "18 9 0 101")));
    world.expect(["100 INVITE > caller"]);
    world.decide = Decide::Withhold;
    respond_with(&mut world, &[play(false)]);
    for change in ["script step", "media change", "answer"] {
        world.expect([]);
        assert_eq!(world.held[0].change.name(), change);
        world.commit_held();
    }
    world.decide = Decide::Commit;
    let [ok] = world.expect(["200 INVITE > caller"]);
    assert_eq!(formats(&ok), "9 101");
    assert!(!is_playing(&world));
    world.receive(caller(), request_from_caller("ACK", 1, &ok.message(), ""));
    assert!(is_playing(&world));
    world.pass(3_000);
    world.receive(caller(), request_from_caller("BYE", 2, &ok.message(), ""));
    world.expect(["200 BYE > caller"]);
    let cdr = world.cdr();
    assert_eq!((cdr.disposition, cdr.duration_ms), (Disposition::Answered, 3_000));
    assert_eq!(cdr.trunk_out, None);
}

#[test]
fn a_successor_repeats_the_answer_and_bills_a_caller_that_never_acknowledges_it() {
    let mut world = world();
    run(&mut world, PCMU, &[play(false)]);
    let [first] = world.expect(["200 INVITE > caller"]);
    world.replace_engine(configure);
    world.pass(1_000);
    assert_eq!(world.sent()[0].bytes, first.bytes);
    world.receive(caller(), cancel("1"));
    world.expect(["200 CANCEL > caller"]);
    world.pass(40_000);
    assert!(world.summaries().contains(&"BYE > caller".to_owned()));
    assert_eq!(world.cdr().cause.reason, EndReason::AckTimeout);
    assert!(world.cdr().duration_ms >= 32_000);
}

#[test]
fn a_cancel_that_is_committed_first_prevents_the_answer() {
    let mut world = world();
    world.receive(caller(), invite_to("1", "+1555", &sdp(ALICE, PCMU)));
    world.decide = Decide::Withhold;
    respond_with(&mut world, &[play(false)]);
    world.commit_held();
    world.receive(caller(), cancel("1"));
    world.decide = Decide::Commit;
    world.commit_held();
    world.expect(["100 INVITE > caller", "200 CANCEL > caller", "487 INVITE > caller"]);
}

#[test]
fn a_late_offer_has_all_our_codecs_and_is_answered_in_the_ack() {
    let mut world = world();
    run_invite(&mut world, invite_to("1", "+1555", ""), &[play(false)]);
    let [ok] = world.expect(["200 INVITE > caller"]);
    assert!(formats(&ok).starts_with("0 8 9 111 101"), "{}", formats(&ok));
    world.receive(caller(), request_from_caller("ACK", 1, &ok.message(), &sdp(ALICE, "8")));
    world.expect([]);
    assert!(is_playing(&world));
}

#[test]
fn a_caller_with_a_session_timer_refreshes_the_session_with_the_switch() {
    let mut world = World::with(|options| options.session_timer = SessionTimer::Insert);
    configure(&mut world.engine);
    let invite = invite_to("1", "+1555", &sdp(ALICE, PCMU));
    let invite = invite.replace("Max-Forwards", "Session-Expires: 120\r\nMax-Forwards");
    run_invite(&mut world, invite, &[stream(), Verb::Pause(Duration::from_secs(600))]);
    let ok = ack(&mut world, "");
    assert_eq!(values(&ok, "Session-Expires"), ["120;refresher=uac"]);
    world.pass(121_000);
    assert_eq!(world.cdr().cause.reason, EndReason::SessionExpired);
}

#[test]
fn a_call_without_audio_is_not_answered_and_takes_its_fallback() {
    let overloaded = || Overloads { audio: [switch()].into(), ..Overloads::default() };
    for (offered, pairs, overloads, status, text) in [
        (G729, 16, Overloads::default(), 488, "No Allowed Codec"),
        (PCMU, 0, Overloads::default(), 503, "no free ports"),
        (PCMU, 16, overloaded(), 503, "overloaded"),
    ] {
        let overloads = Arc::new(overloads);
        for fallback in [None, Some("+1555")] {
            let mut world = world();
            world.engine.set_routing(programmed("acme", fallback).into());
            set_ports(&mut world.engine, pairs);
            world.input(Input::Overloads(Arc::clone(&overloads)));
            run(&mut world, offered, &[play(false)]);
            assert!(failures(&world)[0].contains(text), "{:?}", failures(&world));
            if fallback.is_some() {
                assert_eq!(body(&world.expect_sent("INVITE > target0")), sdp(ALICE, offered));
            } else {
                world.expect([&format!("{status} INVITE > caller")]);
                assert_eq!(world.cdr().cause.reason, EndReason::NoAudio);
            }
        }
    }
}

#[test]
fn a_party_joins_a_call_that_the_switch_has_answered_and_has_its_own_cdr() {
    let mut world = world();
    run(&mut world, "0 8 101", &[stream(), dial_bob()]);
    let ok = ack(&mut world, "");
    let [bob] = world.expect(["INVITE > target0"]);
    assert_eq!(formats(&bob), "0 8 101");
    world.pass(200);
    world.respond(&bob, 200, &sdp(BOB, "8 101"));
    let [offer] = world.expect(["INVITE > caller"]);
    reply(&mut world, &offer, 200, &sdp(ALICE, "8 101"));
    world.expect(["ACK > caller", "ACK > target0"]);
    world.pass(2_000);
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    let durations: Vec<_> = world.state.cdrs.iter().map(|cdr| cdr.duration_ms).collect();
    assert_eq!(durations, [2_200, 2_000]);
}

#[test]
fn a_party_without_the_callers_codec_is_joined_by_transcoding() {
    let mut world = world();
    run(&mut world, PCMU, &[stream(), dial_bob()]);
    ack(&mut world, "");
    let [first] = world.expect(["INVITE > target0"]);
    world.respond(&first, 488, "");
    let [_, second] = world.expect(["ACK > target0", "INVITE > target0"]);
    world.respond(&second, 200, &sdp(BOB, "9 101"));
    let [offer] = world.expect(["INVITE > caller"]);
    assert!(formats(&offer).split(' ').any(|format| format == "0"), "{}", formats(&offer));
    reply(&mut world, &offer, 200, &sdp(ALICE, PCMU));
    world.expect(["ACK > caller", "ACK > target0"]);
    let plan = holdline_sdp::audio_plan(world.record()).unwrap();
    assert_eq!(plan.legs.iter().filter(|leg| leg.transcodes_to.is_some()).count(), 2);
}

#[test]
fn an_offer_of_srtp_is_answered_with_our_own_keys() {
    let sdes =
        "a=crypto:1 AES_CM_128_HMAC_SHA1_80 inline:WVNfX19zZW1jdGwgKCkgewkyMjA7fQp9CnVubGVz\r\n";
    let dtls = format!("a=fingerprint:sha-256 {}\r\na=setup:actpass\r\n", ["AB"; 32].join(":"));
    for (profile, keys, ours) in
        [("RTP/SAVP", sdes, "a=crypto:1 "), ("UDP/TLS/RTP/SAVP", dtls.as_str(), "a=fingerprint:")]
    {
        let mut world = world();
        let offer = sdp(ALICE, "111").replace("RTP/AVP", profile) + "a=rtpmap:111 opus/48000/2\r\n";
        run_invite(&mut world, invite_to("1", "+1555", &(offer + keys)), &[play(false)]);
        let answer = String::from_utf8(ack(&mut world, "").body().to_vec()).unwrap();
        assert!(answer.contains(&format!("{profile} 111")) && answer.contains(ours), "{answer}");
        assert!(is_playing(&world) && !answer.contains(keys));
    }
}

#[test]
fn a_call_to_another_tenants_menu_is_billed_until_its_money_ends() {
    let mut world = world();
    world.engine.set_routing(priced(&programmed("other", None), &["acme"]));
    world.state.set_credit_limit("acme", cents(10));
    world.notify();
    run(&mut world, PCMU, &[stream(), Verb::Pause(Duration::from_secs(600))]);
    ack(&mut world, "");
    for _ in 0..60 {
        world.pass(1_000);
        world.in_service();
    }
    assert_eq!(world.cdr().cause.reason, EndReason::BalanceExhausted);
    assert!(world.cdr().rating.price > Some(Money::ZERO));
}

#[test]
fn a_reinvite_in_a_menu_keeps_a_codec_that_can_be_played() {
    let (mut world, ok) = in_menu();
    world.receive(caller(), request_from_caller("INVITE", 2, &ok, &sdp(ALICE, G729)));
    world.expect(["488 INVITE > caller"]);
    let hold = sdp(ALICE, "18 8 101") + "a=sendonly\r\n";
    for (cseq, offer, is_held) in [(3, hold, true), (4, String::new(), false)] {
        world.receive(caller(), request_from_caller("INVITE", cseq, &ok, &offer));
        let [response] = world.expect(["200 INVITE > caller"]);
        assert!(formats(&response).starts_with("8 "), "{}", formats(&response));
        assert_eq!(body(&response).contains("a=recvonly"), is_held);
        let answer = if is_held { String::new() } else { sdp(ALICE, "8 101") };
        world.receive(caller(), request_from_caller("ACK", cseq, &ok, &answer));
    }
    world.expect([]);
    assert!(is_playing(&world));
}

#[test]
fn a_caller_that_vanishes_in_a_menu_is_hung_up() {
    let (mut world, _) = in_menu();
    let keys = holdline_sdp::MediaKeys::default();
    let session = holdline_sdp::session(world.record(), MediaState::default(), &keys).unwrap();
    assert!(session.timeout.is_some());
    world.input(Input::MediaTimedOut { call: world.call() });
    world.expect(["BYE > caller"]);
    assert_eq!(world.cdr().cause.reason, EndReason::MediaTimeout);
}

#[test]
fn a_menu_keeps_its_audio_when_its_address_is_lost_or_drained() {
    for is_draining in [false, true] {
        let (mut world, _) = in_menu();
        world.pass(1_000);
        lose_address(&mut world, is_draining);
        let mut had_former = false;
        while let Some(request) = world.sent().pop().filter(|sent| !sent.bytes.starts_with(b"ACK"))
        {
            had_former |= world.record().media.as_ref().unwrap().former.is_some();
            let is_offer = request.message().has_sdp();
            let answer = if is_offer { sdp(ALICE, PCMU) } else { String::new() };
            reply(&mut world, &request, 200, &answer);
        }
        let media = world.record().media.as_ref().unwrap();
        let told = &media.negotiation(LegId::Inbound).unwrap().in_effect().unwrap().body;
        assert_eq!((media.anchor, told.address), (second_address(), second_address().ip()));
        assert_eq!((media.outdated.len(), had_former), (0, is_draining));
        assert!(is_playing(&world));
    }
}

#[test]
fn early_media_is_bounded_and_free() {
    let mut world = world();
    run(&mut world, PCMU, &[play(true), play(true), Verb::Reject { is_busy: true }]);
    let [early] = world.expect(["183 INVITE > caller"]);
    assert_eq!((formats(&early), early.message().rseq()), (PCMU.to_owned(), None));
    assert!(is_playing(&world) && world.record().digit_source().is_none());
    world.pass(20_000);
    world.replace_engine(configure);
    world.pass(MAX_EARLY_MEDIA_MS - 20_001);
    assert_eq!(world.expect_sent("183 INVITE > caller").bytes, early.bytes);
    world.pass(1);
    world.expect(["486 INVITE > caller"]);
    assert_eq!((world.cdr().answered_at, failures(&world).len()), (None, 2));
}

#[test]
fn after_early_media_the_switch_answers_in_the_same_dialog_and_a_party_in_another() {
    for (next, is_same) in [(play(false), true), (dial_bob(), false)] {
        let mut world = world();
        run(&mut world, PCMU, &[play(true)]);
        let [early] = world.expect(["183 INVITE > caller"]);
        redirect(&mut world, &[next]);
        if !is_same {
            let [bob] = world.expect(["INVITE > target0"]);
            assert!(!world.record().has_audio(AudioNeed::Early));
            world.respond(&bob, 200, &sdp(BOB, PCMU));
        }
        let ok = world.sent().remove(0);
        assert_eq!(ok.summary(), "200 INVITE > caller");
        assert_eq!(ok.message().to().tag == early.message().to().tag, is_same);
        assert_eq!(body(&ok) == body(&early), is_same);
    }
}

#[test]
fn reliable_early_media_is_repeated_until_its_prack() {
    let required = invite_to("1", "+1555", &sdp(ALICE, PCMU))
        .replace("Max-Forwards", "Require: 100rel\r\nMax-Forwards");
    let late = invite_to("1", "+1555", "");
    // The PRACK has nothing, a new offer, or the answer.
    for (invite, formats, has_answer) in
        [(&required, None, false), (&required, Some("8"), true), (&late, Some("8"), false)]
    {
        let mut world = world();
        run_invite(&mut world, invite.clone(), &[play(true)]);
        world.pass(1_500);
        let [early, ..] = world.expect(["183 INVITE > caller"; 3]);
        assert_eq!(values(&early.message(), "Require"), ["100rel"]);
        assert!(!is_playing(&world));
        let content = formats.map_or_else(String::new, |formats| sdp(ALICE, formats));
        let prack = request_from_caller("PRACK", 2, &early.message(), &content)
            .replace("Max-Forwards", "RAck: 1 1 INVITE\r\nMax-Forwards");
        world.receive(caller(), prack.clone());
        world.receive(caller(), prack);
        world.pass(10_000);
        let [first, again] = world.expect(["200 PRACK > caller"; 2]);
        assert_eq!((first.message().has_sdp(), &first.bytes), (has_answer, &again.bytes));
        assert!(is_playing(&world));
    }
}

#[test]
fn early_media_is_skipped_if_the_caller_cannot_receive_it() {
    let without_offer = invite_to("1", "+1555", "").replace("100rel, ", "");
    for invite in [without_offer, invite_to("1", "+1555", &sdp(ALICE, G729))] {
        let mut world = world();
        run_invite(&mut world, invite, &[play(true), Verb::Reject { is_busy: true }]);
        world.expect(["486 INVITE > caller"]);
        assert_eq!(failures(&world).len(), 1);
    }
}

#[test]
fn a_direct_call_that_is_redirected_moves_to_the_relay_unless_its_caller_declines() {
    for status in [200, 488] {
        let mut world = world();
        run(&mut world, G729, &[dial_bob()]);
        let [bob] = world.expect(["INVITE > target0"]);
        world.respond(&bob, 200, &sdp(BOB, G729));
        let [ok, _] = world.expect(["200 INVITE > caller", "ACK > target0"]);
        world.receive(caller(), request_from_caller("ACK", 1, &ok.message(), ""));
        world.pass(1_000);
        redirect(&mut world, &[play(false)]);
        let [bye, offer] = world.expect(["BYE > target0", "INVITE > caller"]);
        world.respond(&bye, 200, "");
        assert!(formats(&offer).starts_with("0 8 9 ") && !is_playing(&world));
        let answer = if status == 200 { sdp(ALICE, PCMU) } else { String::new() };
        reply(&mut world, &offer, status, &answer);
        assert_eq!(is_playing(&world), status == 200);
        assert_eq!(world.record().phase == Phase::Finished, status == 488);
    }
}

#[test]
fn the_callee_of_an_api_call_is_offered_our_codecs() {
    let mut world = world();
    let tenant = Name::from("acme");
    let call = NewCall {
        key: RequestKey::new(&tenant, None, [1; 16], b""),
        tenant,
        from: OURS.parse().unwrap(),
        to: "+1555".parse().unwrap(),
        send_digits: String::new(),
        recording: None,
        instructions: Instructions::Verbs(vec![play(false)]),
        dialect: Dialect::Json,
        callback: None,
        timeout: Duration::from_secs(30),
        max_duration: None,
        headers: Vec::new(),
        metadata: BTreeMap::new(),
    };
    world.engine.place(world.now, SLOT, switch(), &call).unwrap();
    world.pump();
    let [bob] = world.expect(["INVITE > target0"]);
    world.respond(&bob, 200, &sdp(BOB, PCMU));
    let [_, offer] = world.expect(["ACK > target0", "INVITE > target0"]);
    assert!(formats(&offer).starts_with("0 8 9 "), "{}", formats(&offer));
    world.respond(&offer, 200, &sdp(BOB, "9 101"));
    world.expect(["ACK > target0"]);
    assert!(is_playing(&world));
}
