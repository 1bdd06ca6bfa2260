//! The verbs that play, collect digits and stream. The tests stand in for the node that relays the call,
//! and commit its reports. Alice calls an application, which can dial Bob (`+1555`) and Carol (`+2555`).

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use holdline_call::{CallEngine, CallOptions, Event, Input, MediaRelay, RegistrarOptions};
use holdline_kit::consensus::IDENTIFIER_KEY;
use holdline_model::audio::{
    AudioEvent, AudioReport, Generation, MAX_CALL_STREAMS, Position, Pressed, Recognition,
    RepeatedSound, Sound, StreamSettings, Tracks,
};
use holdline_model::conference::JoinSettings;
use holdline_model::media::{MediaMode, MediaReport, MediaReports, MediaState, Observed};
use holdline_model::program::{
    CallStatus, ConferenceVerb, DialVerb, DialedParty, Document, Fetch, GatherVerb, Gathered,
    MAX_FETCHES, MAX_SCREENING, RecordVerb, SpeechInput, Verb,
};
use holdline_model::recording::RecordingSettings;
use holdline_model::{Command, LegId, ScriptStep, State as _, TransferKind};
use holdline_sip::digest::NonceKey;
use holdline_sip::message::Message;

use super::applications::{endpoint, fetch, programmed};
use super::driver::*;
use super::media::sdp;

const ALICE: LegId = LegId::Inbound;
const BOB: LegId = LegId::Outbound(0);

fn world(fallback_to: Option<&'static str>) -> World {
    World::of(move |state, _| {
        let options =
            CallOptions { lazy_commit_interval: Duration::ZERO, ..CallOptions::default() };
        let mut engine =
            CallEngine::new(options, programmed(fallback_to, MediaMode::Auto), [7; 32]);
        engine.set_media(MediaRelay { keys: Arc::default(), ports: 20_000..=20_099 });
        let key = NonceKey::new(NONCE_KEY);
        engine.with_registrar(RegistrarOptions::default(), key, state.directory(IDENTIFIER_KEY))
    })
}

fn sound() -> RepeatedSound {
    RepeatedSound { sound: Sound::Url("https://app.example/hello.wav".to_owned()), times: 1 }
}

fn play() -> Verb {
    Verb::Play { sound: sound(), is_early: false }
}

fn gather(digits: u8) -> GatherVerb {
    GatherVerb {
        prompts: vec![sound()],
        allows_barge_in: true,
        digits: Some(digits),
        finish_on: "#".to_owned(),
        timeout: Duration::from_secs(5),
        action: Some(endpoint("digits")),
        acts_on_empty: false,
        speech: None,
    }
}

fn stream(name: &str) -> StreamSettings {
    StreamSettings {
        url: "wss://app.example/audio".to_owned(),
        name: Some(name.to_owned()),
        tracks: Tracks::Inbound,
        parameters: Vec::new(),
    }
}

fn party(number: &str) -> DialedParty {
    DialedParty::from(number.parse::<holdline_model::program::Destination>().unwrap())
}

fn in_turn(parties: Vec<DialedParty>) -> Verb {
    let first = DialVerb::to(parties[0].to.clone());
    Verb::Dial(DialVerb { parties, is_sequential: true, ..first })
}

/// Responds to the only request to the application, and returns it.
#[track_caller]
fn reply(world: &mut World, document: impl Into<Document>) -> Fetch {
    let request = fetch(world);
    let result = Ok(document.into());
    world.input(Input::Fetched { call: request.call, number: request.number, result });
    request
}

/// Lets Alice call an application whose first verb answers. Returns the 200.
fn answered(world: &mut World, document: impl Into<Document>) -> Message {
    world.receive(caller(), invite_to("1", "+1555", &sdp("192.0.2.10")));
    reply(world, document);
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    ok
}

fn commit(world: &mut World, generation: Generation, report: AudioReport) {
    let observed = Observed::Audio { generation, report };
    let reports = vec![MediaReport { call: world.call(), moves: 0, observed }];
    world.state.apply(&Command::Media(MediaReports { at: world.now, reports }));
}

/// Commits the next event without notifying the owner.
fn commit_event(world: &mut World, event: AudioEvent) {
    let learned: Option<MediaState> = world.state.keyed(&MediaState::key(world.call())).unwrap();
    let number = learned.unwrap_or_default().audio.last_number() + 1;
    let generation = Some((SLOT, world.epoch));
    commit(world, generation, AudioReport::Event { number, event });
}

fn report(world: &mut World, event: AudioEvent) {
    commit_event(world, event);
    world.input(Input::AudioEvent { call: world.call() });
}

fn digit(leg: LegId, event: u8, timestamp: u32) -> AudioEvent {
    AudioEvent::Pressed(Pressed { leg, event, timestamp })
}

fn end_playback(world: &mut World, cause: Option<&str>) {
    let id = world.record().playbacks()[0].id;
    report(world, AudioEvent::PlaybackEnded { id, cause: cause.map(str::to_owned) });
}

/// Turns a request without a body into an INFO with a digit.
fn with_digit(info: &str, key: char) -> String {
    let content = format!("Content-Type: application/dtmf\r\nContent-Length: 1\r\n\r\n{key}");
    info.replace("Content-Length: 0\r\n\r\n", &content)
}

#[track_caller]
fn gathered(world: &mut World) -> String {
    fetch(world).gathered.unwrap().digits
}

fn step(world: &World) -> &ScriptStep {
    &world.record().script().unwrap().step
}

fn failures(world: &World) -> Vec<String> {
    let causes = world.events.iter().filter_map(|event| {
        let Event::ScriptFailed { cause, .. } = event else { return None };
        Some(cause.text.to_string())
    });
    causes.collect()
}

#[test]
fn a_menu_plays_collects_and_hangs_up() {
    let world = &mut world(None);
    let verbs = vec![play(), Verb::Gather(gather(4))];
    answered(world, Document { verbs, cookies: Some("a=1".to_owned()) });
    assert_eq!(world.record().digit_source(), None);
    end_playback(world, None);
    assert!(world.record().playbacks()[0].stops_at_digit);
    report(world, digit(ALICE, 4, 100));
    assert_eq!(world.record().playbacks(), []);
    report(world, digit(ALICE, 11, 200));
    let action = reply(world, vec![play()]);
    let expected = Gathered { digits: "4".to_owned(), finished_on: Some('#'), speech: None };
    assert_eq!(action.gathered, Some(expected));
    assert_eq!(action.cookies.as_deref(), Some("a=1"));
    end_playback(world, None);
    world.expect(["BYE > caller"]);
    let started = world.events.iter().filter(|event| matches!(event, Event::VerbStarted { .. }));
    assert_eq!(started.count(), 3);
}

#[test]
fn the_timeout_runs_from_the_end_of_the_prompt_and_from_each_digit() {
    let world = &mut world(None);
    let patient = GatherVerb { allows_barge_in: false, ..gather(4) };
    answered(world, vec![Verb::Gather(patient.clone()), Verb::Gather(patient)]);
    world.pass(20_000);
    report(world, digit(ALICE, 9, 100));
    end_playback(world, None);
    world.pass(4_999);
    assert_eq!(world.record().playbacks(), []);
    world.pass(1);
    end_playback(world, None);
    world.pass(4_000);
    report(world, digit(ALICE, 1, 200));
    world.pass(4_999);
    assert!(world.requests.is_empty());
    world.pass(1);
    assert_eq!(gathered(world), "1");
}

#[test]
fn a_takeover_between_two_digits_loses_and_doubles_none() {
    let world = &mut world(None);
    answered(world, vec![Verb::Gather(gather(4))]);
    report(world, digit(ALICE, 1, 100));
    commit_event(world, digit(ALICE, 2, 200));
    let stale = Some((SLOT, world.epoch));
    world.take_over();
    commit(world, stale, AudioReport::Event { number: 3, event: digit(ALICE, 9, 250) });
    report(world, digit(ALICE, 2, 200));
    // The timeout would have expired during the outage.
    world.skip(8_000);
    world.take_over();
    world.pass(4_000);
    report(world, digit(ALICE, 3, 300));
    // The notification is lost.
    commit_event(world, digit(ALICE, 3, 400));
    world.pass(2_000);
    assert_eq!(gathered(world), "1233");
}

#[test]
fn a_digit_that_overtakes_the_ack_is_not_confirmed_and_lost() {
    let world = &mut world(None);
    world.receive(caller(), invite_to("1", "+1555", &sdp("192.0.2.10")));
    reply(world, vec![Verb::Gather(gather(1))]);
    let ok = world.expect_sent("200 INVITE > caller").message();
    let info = with_digit(&request_from_caller("INFO", 2, &ok, ""), '7');
    world.receive(caller(), info.clone());
    world.expect([]);
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    world.receive(caller(), info);
    world.expect_sent("200 INFO > caller");
    assert_eq!(gathered(world), "7");
}

#[test]
fn a_digit_by_info_is_committed_before_its_200_and_only_once() {
    let world = &mut world(None);
    let ok = answered(world, vec![Verb::StartStream(stream("a")), Verb::Gather(gather(2))]);
    let info = |cseq, key| with_digit(&request_from_caller("INFO", cseq, &ok, ""), key);
    world.decide = Decide::Withhold;
    world.receive(caller(), info(2, '7'));
    world.expect([]);
    world.commit_held_unnotified();
    world.take_over();
    world.receive(caller(), info(2, '7'));
    world.expect_sent("200 INFO > caller");
    world.receive(caller(), info(3, '7'));
    world.expect(["200 INFO > caller"]);
    assert_eq!(gathered(world), "77");
    assert_eq!(world.record().streams()[0].digits, [(1, 7), (2, 7)]);
}

#[test]
fn digits_are_kept_only_for_a_gather_that_follows_directly() {
    for has_play in [false, true] {
        let world = &mut world(None);
        answered(world, vec![Verb::Gather(gather(1))]);
        report(world, digit(ALICE, 1, 100));
        report(world, digit(ALICE, 2, 200));
        let verbs = has_play.then(play).into_iter().chain([Verb::Gather(gather(1))]);
        reply(world, verbs.collect::<Vec<_>>());
        if has_play {
            end_playback(world, None);
            report(world, digit(ALICE, 3, 300));
        }
        assert_eq!(gathered(world), if has_play { "3" } else { "2" });
    }
}

#[test]
fn the_action_is_requested_when_the_caller_hangs_up() {
    let connect = Verb::Connect { stream: stream("agent"), action: Some(endpoint("done")) };
    for (verb, digits) in [(Verb::Gather(gather(1)), Some("hangup")), (connect, None)] {
        let world = &mut world(None);
        let ok = answered(world, vec![verb]);
        world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
        assert_eq!((world.record().playbacks(), world.record().streams()), (vec![], vec![]));
        let action = reply(world, Vec::new());
        assert!(action.is_final() && action.status == CallStatus::Completed);
        assert_eq!(action.gathered.map(|gathered| gathered.digits).as_deref(), digits);
        world.take_over();
        assert!(world.requests.is_empty());
    }
}

#[test]
fn a_failed_sound_is_traced_and_leads_to_the_next_verb_or_the_fallback() {
    let world = &mut world(Some("+1555"));
    answered(world, vec![Verb::Gather(gather(1)), play(), play()]);
    end_playback(world, Some("status 404"));
    assert_matches!(step(world), ScriptStep::Collecting(_));
    world.pass(5_000);
    end_playback(world, Some("not a WAV or MP3 file"));
    let id = world.record().playbacks()[0].id;
    for offset_ms in [1_000, 2_000, 3_000] {
        let position = Position { offset_ms, ..Position::default() };
        commit(world, None, AudioReport::Progress { id, position });
        world.pass(40_000);
    }
    assert_eq!(failures(world).len(), 2);
    world.sent();
    world.pass(22_000);
    assert!(world.summaries().contains(&"INVITE > target0".to_owned()));
    let failures = failures(world);
    assert!(failures[0].ends_with("status 404") && failures[2].ends_with("no progress"));
}

#[test]
fn a_loop_is_bounded_unless_its_audio_takes_time() {
    for (length_ms, is_ended) in [(500, true), (1_000, false)] {
        let world = &mut world(None);
        let verbs = || vec![play(), Verb::Redirect(endpoint("again"))];
        answered(world, verbs());
        for _ in 0..2 * MAX_FETCHES {
            world.pass(length_ms);
            end_playback(world, None);
            if world.record().end.is_some() {
                break;
            }
            reply(world, verbs());
        }
        assert_eq!(world.record().end.is_some(), is_ended);
    }
}

#[test]
fn streams_are_bounded_and_outlive_their_document() {
    let world = &mut world(None);
    let starts = (0..=MAX_CALL_STREAMS).map(|index| Verb::StartStream(stream(&index.to_string())));
    answered(world, starts.chain([Verb::Redirect(endpoint("next"))]).collect::<Vec<_>>());
    assert_eq!(failures(world).len(), 1);
    let sid = format!("MZ{}{:012x}", world.call(), 2);
    let connect = Verb::Connect { stream: stream("agent"), action: None };
    let dial = in_turn(vec![party("+1555")]);
    reply(world, vec![Verb::StopStream("0".to_owned()), Verb::StopStream(sid), connect, dial]);
    let numbers = |world: &World| -> Vec<u16> {
        world.record().streams().iter().map(|stream| stream.number).collect()
    };
    assert_eq!(numbers(world), [3, 4, 5]);
    report(world, AudioEvent::StreamEnded { number: 3, cause: Some("stalled".to_owned()) });
    world.expect([]);
    report(world, AudioEvent::StreamEnded { number: 5, cause: None });
    world.expect(["INVITE > target0"]);
    assert_eq!((numbers(world), failures(world).len()), (vec![4], 2));
}

#[test]
fn digits_are_sent_as_tones_before_the_next_verb() {
    let world = &mut world(None);
    answered(world, vec![Verb::SendDigits("1w2".to_owned()), play()]);
    world.pass(1_099);
    let played = &world.record().media.as_ref().unwrap().digits;
    assert_eq!(played.iter().map(|played| played.digit.event).collect::<Vec<_>>(), [1, 2]);
    assert_eq!(world.record().playbacks(), []);
    world.pass(1);
    assert_eq!(world.record().playbacks().len(), 1);
}

#[test]
fn a_party_is_sent_its_digits_once_it_is_connected() {
    let world = &mut world(None);
    world.receive(caller(), invite_to("1", "+1555", &sdp("192.0.2.10")));
    reply(
        world,
        vec![in_turn(vec![DialedParty { send_digits: "5".to_owned(), ..party("+1555") }])],
    );
    let bob = world.expect_sent("INVITE > target0");
    world.respond(&bob, 200, &sdp("198.51.100.1"));
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    assert!(world.expect_sent("INFO > target0").message().body().starts_with(b"Signal=5"));
}

fn record() -> Verb {
    Verb::Record(Box::new(RecordVerb {
        recording: RecordingSettings::default(),
        timeout: Some(Duration::from_secs(5)),
        finish_on: "#".to_owned(),
        max_length: Duration::from_secs(10),
        action: Some(endpoint("saved")),
    }))
}

fn begin_speech(world: &mut World) {
    let number = world.record().listening().unwrap().number;
    report(world, AudioEvent::SpeechBegan { number });
}

fn end_speech(world: &mut World, words: &str) {
    let number = world.record().listening().unwrap().number;
    report(world, AudioEvent::Heard { number, words: Ok(words.to_owned()) });
}

#[test]
fn however_a_record_ends_its_recording_stops_and_is_reported() {
    type Ending = fn(&mut World, &Message);
    let endings: [(Ending, &str, u64); 4] = [
        (|world, _| end_speech(world, ""), "", 4),
        (|world, _| report(world, digit(ALICE, 11, 200)), "#", 4),
        (|world, _| world.pass(6_000), "", 10),
        (|world, ok| world.receive(caller(), request_from_caller("BYE", 2, ok, "")), "hangup", 4),
    ];
    for (end, digits, seconds) in endings {
        let world = &mut world(None);
        let ok = answered(world, vec![record()]);
        begin_speech(world);
        report(world, digit(ALICE, 1, 100));
        world.take_over();
        world.pass(4_000);
        assert_eq!(world.record().active_recordings().len(), 1);
        end(world, &ok);
        assert!(world.record().active_recordings().is_empty());
        let action = fetch(world);
        assert_eq!(action.recorded, Some((1, Duration::from_secs(seconds))));
        assert_eq!(action.gathered.unwrap().digits, digits);
    }
}

#[test]
fn a_record_without_speech_is_followed_by_the_next_verb() {
    let world = &mut world(None);
    answered(world, vec![record(), record()]);
    end_speech(world, "");
    assert!(world.requests.is_empty());
    let active = world.record().active_recordings();
    assert_eq!(active.iter().map(|recording| recording.number).collect::<Vec<_>>(), [2]);
}

#[test]
fn a_record_whose_audio_is_lost_is_followed_by_the_next_verb() {
    let world = &mut world(None);
    answered(world, vec![record(), play()]);
    report(world, AudioEvent::RecordingFailed { number: 1, cause: "no quota".to_owned() });
    assert!(world.requests.is_empty() && world.record().active_recordings().is_empty());
    assert_matches!(step(world), ScriptStep::Playing { .. });
}

#[test]
fn a_dial_is_recorded_from_its_answer_until_its_party_leaves() {
    let world = &mut world(None);
    let recording = Some(Box::default());
    let action = Some(endpoint("done"));
    world.receive(caller(), invite_to("1", "+1555", &sdp("192.0.2.10")));
    let dial = DialVerb { recording, action, ..DialVerb::to(party("+1555").to) };
    reply(world, vec![Verb::Dial(dial)]);
    let bob = world.expect_sent("INVITE > target0");
    assert!(world.record().media.is_some() && world.record().active_recordings().is_empty());
    world.respond(&bob, 200, &sdp("198.51.100.1"));
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    world.pass(3_000);
    world.receive(target(0), request_from_callee("BYE", 1, &bob.message()));
    assert!(world.record().active_recordings().is_empty());
    assert_eq!(fetch(world).recorded, Some((1, Duration::from_secs(3))));
}

fn gather_speech() -> Verb {
    let recognition = Recognition::default();
    let speech =
        SpeechInput { recognition, ends_after: Duration::from_secs(1), allows_digits: true };
    Verb::Gather(GatherVerb { speech: Some(Box::new(speech)), ..gather(2) })
}

#[test]
fn speech_stops_the_prompt_and_outlasts_the_timeout() {
    let world = &mut world(None);
    answered(world, vec![gather_speech()]);
    begin_speech(world);
    assert_eq!(world.record().playbacks(), []);
    world.pass(20_000);
    end_speech(world, " Sales. ");
    let action = reply(world, vec![gather_speech(), play()]);
    assert_eq!(action.gathered.unwrap().speech.as_deref(), Some("Sales."));
    // The words never arrive.
    begin_speech(world);
    world.pass(90_000);
    assert_matches!(step(world), ScriptStep::Playing { .. });
}

#[test]
fn a_digit_ends_the_wait_for_speech() {
    let world = &mut world(None);
    answered(world, vec![gather_speech()]);
    begin_speech(world);
    report(world, digit(ALICE, 1, 100));
    assert_eq!(world.record().listening(), None);
    world.pass(5_000);
    assert_eq!(gathered(world), "1");
}

#[test]
fn however_a_participant_leaves_its_action_is_requested() {
    type Ending = fn(&mut World, &Message);
    fn left(world: &mut World, cause: Option<&str>) {
        let (number, _) = world.record().conferring().unwrap();
        report(world, AudioEvent::ConferenceLeft { number, cause: cause.map(str::to_owned) });
    }
    let endings: [(Ending, u16); 5] = [
        (|world, _| left(world, None), 200),
        (|world, _| left(world, Some("it is full")), 503),
        (|world, _| report(world, digit(ALICE, 10, 200)), 200),
        (|world, _| world.pass(6_000), 200),
        (|world, ok| world.receive(caller(), request_from_caller("BYE", 2, ok, "")), 200),
    ];
    for (end, status) in endings {
        let world = &mut world(None);
        let conference = ConferenceVerb {
            join: JoinSettings::new("room".to_owned()),
            time_limit: Some(Duration::from_secs(10)),
            leaves_on_star: true,
            action: Some(endpoint("left")),
            recording: None,
        };
        let ok = answered(world, vec![Verb::Conference(Box::new(conference))]);
        report(world, digit(ALICE, 1, 100));
        world.take_over();
        world.pass(4_000);
        assert!(world.record().conferring().is_some());
        end(world, &ok);
        assert!(world.record().conferring().is_none());
        let dialed = fetch(world).dialed.unwrap();
        assert_eq!((dialed.sip_status, dialed.conference.is_some()), (status, true));
    }
}

/// Lets Bob answer a `Dial` that tries Carol next, and hear a `Gather`. Returns his INVITE.
fn screen_bob(world: &mut World) -> Message {
    let bob = DialedParty { url: Some(endpoint("screen")), ..party("+1555") };
    answered(world, vec![in_turn(vec![bob, party("+2555")])]);
    let [invite] = world.expect(["INVITE > target0"]);
    world.respond(&invite, 200, &sdp("198.51.100.1"));
    world.expect(["ACK > target0"]);
    let request = reply(world, vec![Verb::Gather(gather(1)), Verb::Hangup]);
    assert_eq!(request.application.endpoint, endpoint("screen"));
    assert_eq!((world.record().playbacks()[0].to, world.record().digit_source()), (BOB, Some(BOB)));
    invite.message()
}

#[test]
fn a_party_that_passes_its_screening_is_connected() {
    let world = &mut world(None);
    let bob = screen_bob(world);
    report(world, digit(ALICE, 9, 100));
    world.take_over();
    world.receive(target(0), with_digit(&request_from_callee("INFO", 1, &bob), '1'));
    world.expect_sent("200 INFO > target0");
    assert_eq!(reply(world, Vec::new()).gathered.unwrap().digits, "1");
    let offer = world.expect_sent("INVITE > caller");
    world.respond(&offer, 200, &sdp("192.0.2.10"));
    assert_matches!(step(world), ScriptStep::Connected { party: 0, .. });
}

#[test]
fn a_party_that_fails_its_screening_is_billed_and_the_next_is_dialed() {
    let endings: [fn(&mut World, &Message); 3] = [
        |world, _| {
            end_playback(world, None);
            world.pass(5_000);
        },
        |world, bob| world.receive(target(0), request_from_callee("BYE", 1, bob)),
        |world, _| {
            let id = world.record().playbacks()[0].id;
            for round in 0..u16::try_from(MAX_SCREENING.as_secs()).unwrap() {
                let position = Position { round, ..Position::default() };
                commit(world, None, AudioReport::Progress { id, position });
                world.pass(1_000);
            }
        },
    ];
    for end in endings {
        let world = &mut world(None);
        let bob = screen_bob(world);
        world.pass(3_000);
        end(world, &bob);
        assert!(world.summaries().contains(&"INVITE > target1".to_owned()));
        let cdr = world.state.cdrs.iter().find(|cdr| cdr.details.kind == Some(TransferKind::Dial));
        assert!(cdr.unwrap().duration_ms >= 3_000, "{cdr:?}");
    }
}
