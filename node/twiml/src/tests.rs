use std::time::Duration;

use holdline_model::program::{DialVerb, Endpoint, HttpMethod};
use proptest::prelude::*;

use super::*;

const BASE: Option<&str> = Some("https://app.example/voice/start");

fn error(document: &str) -> String {
    parse(document.as_bytes(), BASE).unwrap_err().to_string()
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
    let at = |url: &str, method| Endpoint { url: url.to_owned(), method };
    let parties = ["+4930555101", "sip:desk@pbx.example", "user:ann@acme.example"];
    let expected = vec![
        Verb::Pause(Duration::from_secs(2)),
        Verb::Dial(DialVerb {
            parties: parties.map(|party| party.parse().unwrap()).to_vec(),
            is_sequential: true,
            caller_id: Some("+4930555100".to_owned()),
            timeout: Duration::from_secs(10),
            time_limit: Some(Duration::from_secs(60)),
            action: Some(at("https://app.example/voice/done?a=1&b", HttpMethod::Post)),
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
    for verb in ["Play", "Say", "Gather", "Record", "Stream", "Conference"] {
        let expected = format!("{verb} is not supported, because it needs audio from the switch");
        assert_eq!(error(&format!("<Response><{verb}/></Response>")), expected);
        assert_eq!(error(&format!("<Response><Dial><{verb}/></Dial></Response>")), expected);
        assert_eq!(error(&format!(r#"[{{"verb": "{}"}}]"#, verb.to_lowercase())), expected);
    }
    for (verbs, expected) in [
        (r#"<Dial record="record-from-answer">1</Dial>"#, "attribute record of <Dial> is not"),
        (r#"<Dial><Number sendDigits="1">1</Number></Dial>"#, "attribute sendDigits of <Number>"),
        ("<Dial/>", "Dial has 0 parties"),
        ("<Dial>sip:a@b?X-Evil=1</Dial>", "invalid party"),
        (r#"<Dial timeout="-1">1</Dial>"#, "invalid timeout \"-1\""),
        ("<Redirect>file:///etc/passwd</Redirect>", "invalid URL"),
        ("<dial>1</dial>", "unknown verb \"dial\""),
        ("<Dial>", "malformed document"),
    ] {
        let error = error(&format!("<Response>{verbs}</Response>"));
        assert!(error.contains(expected), "{error}");
    }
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
        body in r#"(<Response>|\[\{"verb":"dial",)(<Dial|</Dial>|<Number>|</Response>| timeout="|"to":|\}\]|[<>/"&;#1]|\PC){0,24}"#
    ) {
        _ = parse(body.as_bytes(), BASE);
    }
}
