use std::time::Duration;

use holdline_model::audio::{RepeatedSound, Sound, Speech, StreamSettings, Tone, Tracks};
use holdline_model::conference::{JoinSettings, Music};
use holdline_model::program::{
    CallEventKind, Destination, DialVerb, DialedParty, Endpoint, GatherVerb, HttpMethod, MAX_VERBS,
    StatusCallback,
};
use holdline_model::recording::Channels;
use proptest::prelude::*;

use super::*;

const BASE: Option<&str> = Some("https://app.example/voice/start");

fn error(document: &str) -> String {
    parse(document.as_bytes(), BASE).unwrap_err().to_string()
}

fn at(url: &str, method: HttpMethod) -> Endpoint {
    Endpoint { url: url.to_owned(), method }
}

fn verbs(twiml: &str) -> Vec<Verb> {
    parse(format!("<Response>{twiml}</Response>").as_bytes(), BASE).unwrap()
}

fn said(text: &str, voice: Option<&str>) -> RepeatedSound {
    let speech = Speech { text: text.to_owned(), voice: voice.map(str::to_owned), language: None };
    RepeatedSound { sound: Sound::Speech(speech), times: 1 }
}

#[test]
fn the_audio_verbs_have_twilios_defaults_in_both_forms() {
    let twiml = r#"<Play loop="0" early="true" digits="W1">hold.mp3</Play>
        <Gather><Say voice="alice">Hello</Say><Pause/><Play>prompt:menu</Play></Gather>
        <Start><Stream name="copy" url="/copy" track="both_tracks"/></Start>
        <Stop><Stream name="copy"/></Stop>
        <Connect action="/done"><Stream url="wss://agent.example/ws">
          <Parameter name="id" value="7"/></Stream></Connect>"#;
    let json = r#"[{"verb": "play", "url": "hold.mp3", "loop": 0, "early": true, "digits": "ww1"},
        {"verb": "gather", "prompts": [{"verb": "Say", "text": "Hello", "voice": "alice"},
          {"verb": "pause"}, {"verb": "play", "url": "prompt:menu"}]},
        {"verb": "start", "stream": {"name": "copy", "url": "/copy", "track": "both_tracks"}},
        {"verb": "stop", "stream": "copy"},
        {"verb": "connect", "action": "/done",
         "stream": {"url": "wss://agent.example/ws", "parameters": {"id": "7"}}}]"#;
    let once = |sound| RepeatedSound { sound, times: 1 };
    let file = Sound::Url("https://app.example/voice/hold.mp3".to_owned());
    let expected = vec![
        Verb::SendDigits("ww1".to_owned()),
        Verb::Play { sound: RepeatedSound { sound: file, times: 0 }, is_early: true },
        Verb::Gather(GatherVerb {
            prompts: vec![
                said("Hello", Some("alice")),
                once(Sound::Silence(Duration::from_secs(1))),
                once(Sound::Prompt("menu".into())),
            ],
            allows_barge_in: true,
            digits: None,
            finish_on: "#".to_owned(),
            timeout: Duration::from_secs(5),
            action: Some(at("https://app.example/voice/start", HttpMethod::Post)),
            acts_on_empty: false,
            speech: None,
        }),
        Verb::StartStream(StreamSettings {
            url: "wss://app.example/copy".to_owned(),
            name: Some("copy".to_owned()),
            tracks: Tracks::Both,
            parameters: Vec::new(),
        }),
        Verb::StopStream("copy".to_owned()),
        Verb::Connect {
            stream: StreamSettings {
                url: "wss://agent.example/ws".to_owned(),
                name: None,
                tracks: Tracks::Inbound,
                parameters: vec![("id".to_owned(), "7".to_owned())],
            },
            action: Some(at("https://app.example/done", HttpMethod::Post)),
        },
    ];
    assert_eq!(verbs(twiml), expected);
    assert_eq!(parse(json.as_bytes(), BASE).unwrap(), expected);
}

#[test]
fn recordings_conferences_and_speech_are_the_same_in_both_forms() {
    let twiml = r#"<Record maxLength="30" transcribeCallback="/text" trim="do-not-trim"
          recordingStatusCallback="/saved" recordingStatusCallbackEvent="absent completed"/>
        <Dial record="record-from-ringing-dual">1</Dial>
        <Dial hangupOnStar="true"><Conference beep="onExit" waitUrl="" region="de1"
          statusCallback="/room" statusCallbackEvent="mute speaker">sales</Conference></Dial>
        <Gather input="speech" speechTimeout="auto" hints="sales, support"/>"#;
    let json = r#"[{"verb": "record", "max_length_s": 30, "transcribe_callback": "/text", "recording":
          {"status_callback": "/saved", "status_callback_events": ["completed", "absent"]}},
        {"verb": "dial", "to": "1", "record": "record-from-ringing-dual"},
        {"verb": "dial", "hangup_on_star": true, "conference": {"name": "sales", "beep": "onExit",
          "wait_url": "", "status_callback": "/room", "status_callback_events": ["mute"]}},
        {"verb": "gather", "input": "speech", "speech_timeout_s": 1, "hints": "sales, support"}]"#;
    let parsed = verbs(twiml);
    assert_eq!(parse(json.as_bytes(), BASE).unwrap(), parsed);
    let [Verb::Record(record), Verb::Dial(dial), Verb::Conference(room), Verb::Gather(gather)] =
        &parsed[..]
    else {
        panic!("{parsed:?}");
    };
    assert_eq!(record.recording.announcement, Some(Sound::Tone(Tone::Beep)));
    assert_eq!((record.finish_on.len(), record.timeout), (12, Some(Duration::from_secs(5))));
    assert_eq!(parsed[0].urls().len(), 3);
    assert_eq!(dial.recording.as_ref().unwrap().channels, Channels::Dual);
    assert!(room.join.wait_music == Music::Silence && !room.join.beeps_on_enter);
    assert!(!gather.allows_digits());
    let plain = Verb::from(JoinSettings::new("a".to_owned()));
    assert_eq!(verbs("<Dial><Conference>a</Conference></Dial>"), [plain]);

    let missing = |verbs: &[Verb]| check_transcription(verbs, false).unwrap_err().to_string();
    assert!(missing(&parsed).starts_with("transcribe in Record needs"));
    assert!(missing(&parsed[1..]).starts_with("speech as the input of Gather needs"));
    assert_eq!(check_transcription(&parsed, true), Ok(()));
}

#[test]
fn music_only_plays_and_ends_at_a_redirect() {
    let sounds = music(b"<Response><Say>Wait</Say><Redirect/><Hangup/></Response>", BASE);
    assert_eq!(sounds, Ok(vec![said("Wait", None)]));
    assert!(music(b"<Response><Dial>1</Dial></Response>", BASE).is_err());
}

#[test]
fn a_party_has_its_own_digits_urls_and_headers() {
    let twiml = r#"<Dial><Sip sendDigits="w1" url="screen" method="GET" statusCallback="/status"
        statusCallbackEvent="answered initiated">sip:a@b.example?X-Id=1%202</Sip>
        <Client><Identity>ann</Identity></Client></Dial>"#;
    let json = r#"[{"verb": "dial", "to": [{"to": "sip:a@b.example", "headers": {"X-Id": "1 2"},
        "send_digits": "w1", "url": "screen", "method": "GET", "status_callback": "/status",
        "status_callback_events": ["initiated", "answered"]}, "user:ann"]}]"#;
    let client = Destination::Client("ann".to_owned());
    let sip = DialedParty {
        to: "sip:a@b.example".parse().unwrap(),
        send_digits: "w1".to_owned(),
        url: Some(at("https://app.example/voice/screen", HttpMethod::Get)),
        callback: Some(StatusCallback {
            endpoint: at("https://app.example/status", HttpMethod::Post),
            events: vec![CallEventKind::Initiated, CallEventKind::Answered],
        }),
        headers: vec![("X-Id".to_owned(), "1 2".to_owned())],
    };
    let parties = vec![sip, client.clone().into()];
    let expected = [Verb::Dial(DialVerb { parties, ..DialVerb::to(client) })];
    assert_eq!(verbs(twiml), expected);
    assert_eq!(parse(json.as_bytes(), BASE).unwrap(), expected);
}

#[test]
fn what_twilio_tolerates_is_accepted() {
    for (sloppy, plain) in [
        ("<Say/> text <Say> </Say><Hangup/>", "<Hangup/>"),
        (r#"<Pause length=" 0.5 "/>"#, "<Pause/>"),
        ("<Redirect/>", "<Redirect>start</Redirect>"),
        (r#"<Gather action="" bargeIn="True" speechTimeout="auto" hints="a"/>"#, "<Gather/>"),
        (r#"<Dial ringTone="de" record="False" callerId="">1</Dial>"#, "<Dial>1</Dial>"),
    ] {
        assert_eq!(verbs(sloppy), verbs(plain), "{sloppy}");
    }
    let ssml = r#"<Say voice="--Polly.Léa">Your<break time="1s"/><emphasis>code</emphasis>: <!-- x -->
        <say-as interpret-as="digits">42</say-as><sub alias="okay">ok</sub></Say>"#;
    let sound = said("Your code: 4 2 okay", Some("Polly.La"));
    assert_eq!(verbs(ssml), [Verb::Play { sound, is_early: false }]);
}

#[test]
fn twiml_and_json_give_the_same_verbs() {
    let twiml = r#"<?xml version="1.0" encoding="UTF-8"?><Response>
        <Pause length="2"/>
        <Dial sequential="true" timeout="10" timeLimit="60" callerId="+4930555100" action="done?a=1&amp;b"
              answerOnBridge="true">
          <Number>+49 (30) 555-101</Number><Sip>sip:desk@pbx.example</Sip><Client>ann@acme.example</Client>
        </Dial>
        <Redirect method="GET">/again</Redirect><Reject reason="busy"/><Hangup/></Response>"#;
    let json = r#"[{"verb": "pause", "length_s": 2},
        {"verb": "Dial", "to": ["+4930555101", "sip:desk@pbx.example", "user:ann@acme.example"],
         "sequential": true, "timeout_s": 10, "time_limit_s": 60, "caller_id": "+4930555100",
         "action": "done?a=1&b"},
        {"verb": "redirect", "url": "/again", "method": "GET"},
        {"verb": "reject", "reason": "busy"}, {"verb": "hangup"}]"#;
    let parties = ["+4930555101", "sip:desk@pbx.example", "user:ann@acme.example"];
    let expected = vec![
        Verb::Pause(Duration::from_secs(2)),
        Verb::Dial(DialVerb {
            parties: parties.map(|party| party.parse::<Destination>().unwrap().into()).to_vec(),
            is_sequential: true,
            caller_id: Some("+4930555100".to_owned()),
            timeout: Duration::from_secs(10),
            time_limit: Some(Duration::from_secs(60)),
            action: Some(at("https://app.example/voice/done?a=1&b", HttpMethod::Post)),
            recording: None,
        }),
        Verb::Redirect(at("https://app.example/again", HttpMethod::Get)),
        Verb::Reject { is_busy: true },
        Verb::Hangup,
    ];
    assert_eq!(parse(twiml.as_bytes(), BASE).unwrap(), expected);
    assert_eq!(parse(json.as_bytes(), BASE).unwrap(), expected);
    let plain = Verb::Dial(DialVerb::to("+4930555101".parse().unwrap()));
    assert_eq!(parse(b"<Response><Dial> +4930555101 </Dial></Response>", None).unwrap(), [plain]);
}

#[test]
fn what_cannot_be_done_is_rejected_by_name() {
    for verb in ["Enqueue", "Pay"] {
        let expected = format!("{verb} is not supported");
        assert_eq!(error(&format!("<Response><{verb}/></Response>")), expected);
        assert_eq!(error(&format!(r#"[{{"verb": "{}"}}]"#, verb.to_lowercase())), expected);
    }
    for (verbs, expected) in [
        (r#"<Dial record="always">1</Dial>"#, "invalid record"),
        (r#"<Dial hangupOnStar="true">1</Dial>"#, "hangupOnStar in a Dial without a conference"),
        ("<Start><Recording/></Start>", "<Recording> in <Start> is not supported"),
        (r#"<Dial><Sip password="x">sip:a@b</Sip></Dial>"#, "attribute password of <Sip>"),
        (r#"<Dial><Conference coach="CA1">a</Conference></Dial>"#, "attribute coach of"),
        ("<Dial>1<Conference>a</Conference></Dial>", "both a conference and a party"),
        ("<Dial><Conference/></Dial>", "invalid conference name"),
        ("<Connect><ConversationRelay/></Connect>", "<ConversationRelay> in <Connect> is not"),
        ("<Connect/>", "<Connect> needs exactly one <Stream>"),
        (r#"<Connect><Stream url="https://a/"/></Connect>"#, "expected an absolute wss:// URL"),
        (r#"<Connect><Stream url="/" track="both_tracks"/></Connect>"#, "another track"),
        (r#"<Gather input="dtmf video"/>"#, "invalid input"),
        (r#"<Gather numDigits="0"/>"#, "invalid number of digits"),
        (r#"<Gather finishOnKey="x"/>"#, "invalid finish key"),
        ("<Gather><Hangup/></Gather>", "<Hangup> in <Gather> is not supported"),
        ("<Play/>", "Play has no URL"),
        ("<Play>prompt:../x</Play>", "invalid prompt"),
        ("<Play>file:///etc/passwd</Play>", "invalid URL"),
        (r#"<Play digits="12x"/>"#, "invalid digits"),
        (r#"<Say early="yes">a</Say>"#, "expected true or false"),
        ("<Dial><Sip>sip:a@b?X-A=1%0d%0aVia:x</Sip></Dial>", "invalid party"),
        ("<Dial/>", "Dial has 0 parties"),
        ("<Dial>sip:a@b?Route=evil</Dial>", "invalid party"),
        (r#"<Dial timeout="-1">1</Dial>"#, "invalid timeout \"-1\""),
        ("<Redirect>file:///etc/passwd</Redirect>", "invalid URL"),
        ("<dial>1</dial>", "unknown verb \"dial\""),
        ("<Dial>", "malformed document"),
    ] {
        let error = error(&format!("<Response>{verbs}</Response>"));
        assert!(error.contains(expected), "{error}");
    }
    assert!(error(r#"[{"verb": "gather", "prompts": [{"verb": "gather"}]}]"#).contains("can only"));
    let long = format!("<Response><Say>{}</Say></Response>", "a".repeat(4_097));
    assert!(error(&long).contains("invalid text"));
    assert!(error(r#"[{"verb": "hangup", "now": true}]"#).contains("unknown field `now`"));
    assert!(parse(b"<Response><Redirect>/next</Redirect></Response>", None).is_err());
}

#[test]
fn documents_are_bounded_and_entities_are_not_expanded() {
    let entity = r#"<!DOCTYPE r [<!ENTITY a "1">]><Response><Dial>&a;</Dial></Response>"#;
    assert!(error(entity).contains("DTD"));
    let many = format!("<Response>{}</Response>", "<Pause/>".repeat(MAX_VERBS + 1));
    assert_eq!(parse(many.as_bytes(), None), Err(DocumentError::TooManyVerbs));
    assert_eq!(parse(&[b' '; MAX_DOCUMENT_BYTES + 1], None), Err(DocumentError::TooLarge));
    assert!(error(&"<a>".repeat(10_000)).contains("more than 256 tags"));
    assert!(error(&"[".repeat(10_000)).contains("recursion limit"));
}

/// The example of Twilio's documentation on webhook security.
#[test]
fn the_signature_is_twilios() {
    let fields = [
        ("To", "+18005551212"),
        ("CallSid", "CA1234567890ABCDE"),
        ("Caller", "+14158675309"),
        ("Digits", "1234"),
        ("From", "+14158675309"),
    ];
    let fields = fields.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
    let endpoint = endpoint("https://user:secret@mycompany.com/myapp.php?foo=1&bar=2", None);
    let request = twilio::signed(&endpoint.unwrap(), fields, "12345", "id");
    assert_eq!(request.headers.last().unwrap().1, "RSOYDt4T1cUTdK1PDd93/VVr8B8=");
}

#[test]
fn a_get_has_the_fields_in_its_query() {
    let endpoint = endpoint("https://app.example/?a=1", Some("get")).unwrap();
    let url = with_query(&endpoint, r#"{"dial": {"sip_status": 486}, "from": "+1", "x": null}"#);
    assert_eq!(url, "https://app.example/?a=1&dial.sip_status=486&from=%2B1");
}

proptest! {
    #[test]
    fn no_document_panics(
        body in r#"(<Response>|\[\{"verb":"dial",)(<Dial|</Dial>|<Gather|</Gather>|<Say>|</Say>|<Number>|</Response>| timeout="|"to":|\}\]|[<>/"&;#1]|\PC){0,24}"#
    ) {
        _ = parse(body.as_bytes(), BASE);
    }
}

#[test]
fn fuzzed_documents_cause_no_panic() {
    let samples = [
        r#"<?xml version="1.0"?><Response><Gather numDigits="2" timeout="5" finishOnKey="*" action="/a?b=1&amp;c"><Say loop="2">Hello</Say><Play>/a.wav</Play></Gather><Pause length="3"/><Redirect method="GET">../next</Redirect></Response>"#,
        r#"<Response><Dial timeout="20" timeLimit="600" callerId="+4930555100"><Number>+4930555101</Number><Sip>sip:a@example.com?X-A=1</Sip></Dial><Hangup/></Response>"#,
        r#"<Response><Dial record="record-from-answer-dual"><Conference record="record-from-start" beep="false" waitUrl="">standup</Conference></Dial></Response>"#,
        r#"<Response><Connect><Stream url="wss://app.example/s"><Parameter name="a" value="1"/></Stream></Connect></Response>"#,
        r#"[{"verb":"gather","prompts":[{"verb":"play","url":"/a.wav"}],"num_digits":2,"timeout_s":20},{"verb":"pause","length_s":10},{"verb":"dial","to":"+4930555101","action":"/done"},{"verb":"hangup"}]"#,
    ];
    holdline_fuzz::bytes(&samples, 2_000, |document| parse(document, BASE).is_ok());
}
