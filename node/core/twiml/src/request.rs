//! The content of the request that asks an application for verbs, in both dialects.

use std::collections::BTreeMap;

use holdline_model::StirResult;
use holdline_model::program::{CallStatus, Endpoint, Fetch, Gathered};
use holdline_model::recording::{RecordingId, Subject};
use serde_json::{Value, json};

use crate::twilio::{self, CallFields};

/// Returns the ID of a request. A successor that repeats the request sends the same ID.
#[must_use]
pub fn fetch_id(fetch: &Fetch) -> String {
    format!("{}-{}", fetch.call, fetch.number)
}

/// Returns the form fields of a request in Twilio's dialect. `api_url` is the base of a recording's URL.
#[must_use]
pub fn fetch_fields(fetch: &Fetch, api_url: &str) -> Vec<(String, String)> {
    let mut fields = twilio::call_fields(&subject(fetch));
    let mut add = |name: &str, value: Option<String>| {
        fields.extend(value.map(|value| (name.to_owned(), value)));
    };
    if let Some(caller) = &fetch.caller {
        add("CallerName", caller.name.clone());
        add("ForwardedFrom", caller.forwarded_from.clone());
        add("StirVerstat", caller.stir.map(|result| verstat(result).to_owned()));
        for (name, value) in &caller.headers {
            add(&format!("SipHeader_{name}"), Some(value.clone()));
        }
    }
    match &fetch.gathered {
        Some(Gathered { speech: Some(words), .. }) => add("SpeechResult", Some(words.clone())),
        Some(Gathered { digits, finished_on, .. }) => {
            add("Digits", Some(digits.clone()));
            add("FinishedOnKey", fetch.recorded.is_none().then(|| finished_on.iter().collect()));
        }
        None => {}
    }
    if let Some((id, length_s)) = recording(fetch) {
        add("RecordingSid", Some(id.to_string()));
        add("RecordingUrl", Some(twilio::recording_url(api_url, &fetch.tenant, id)));
        add("RecordingDuration", Some(length_s.to_string()));
    }
    if let Some(dialed) = &fetch.dialed {
        let is_bridged = dialed.sip_status < 300;
        let sid = dialed.child.map(|number| twilio::child_sid(fetch.call, number));
        add("DialCallSid", Some(sid.unwrap_or_default()));
        add("ConferenceSid", dialed.conference.map(|id| id.to_string()));
        let status = if dialed.conference.is_some() { "answered" } else { dialed.status.as_str() };
        add("DialCallStatus", Some(status.to_owned()));
        add("DialSipResponseCode", Some(dialed.sip_status.to_string()));
        add("DialBridged", Some(is_bridged.to_string()));
        add("DialCallDuration", is_bridged.then(|| seconds(dialed.duration).to_string()));
        add("DialSipCallId", fetch.child.as_ref().and_then(|child| child.sip_call_id.clone()));
        for (name, value) in fetch.child.iter().flat_map(|child| &child.headers) {
            add(&format!("DialSipHeader_{name}"), Some(value.clone()));
        }
    }
    fields
}

/// Returns the body of a request in the JSON dialect.
#[must_use]
pub fn fetch_json(fetch: &Fetch, api_url: &str) -> String {
    let object = |headers: &[(String, String)]| {
        (!headers.is_empty()).then(|| headers.iter().cloned().collect::<BTreeMap<_, _>>())
    };
    let child = fetch.child.as_ref();
    let dial = fetch.dialed.as_ref().map(|dialed| {
        let always = json!({
            "status": dialed.status.as_str(),
            "sip_status": dialed.sip_status,
            "to": dialed.party.as_ref().map(ToString::to_string),
            "duration_s": seconds(dialed.duration),
        });
        let known = json!({
            "child": dialed.child,
            "conference_id": dialed.conference.map(|id| id.to_string()),
            "sip_call_id": child.and_then(|child| child.sip_call_id.as_ref()),
            "headers": child.and_then(|child| object(&child.headers)),
        });
        with_known(always, known)
    });
    let call = subject(fetch);
    let always = json!({
        "call_id": fetch.call.to_string(),
        "tenant": fetch.tenant.as_str(),
        "direction": twilio::direction(fetch.origin),
        "status": call.status,
        "from": call.from,
        "to": call.to,
        "metadata": fetch.metadata,
        "dial": dial,
    });
    let caller = fetch.caller.as_deref();
    let gathered = fetch.gathered.as_ref();
    let recorded = recording(fetch).map(|(id, length_s)| {
        let url = twilio::recording_url(api_url, &fetch.tenant, id);
        json!({"id": id.to_string(), "url": url, "duration_s": length_s})
    });
    let known = json!({
        "child": call.child,
        "caller_name": caller.and_then(|caller| caller.name.as_ref()),
        "forwarded_from": caller.and_then(|caller| caller.forwarded_from.as_ref()),
        "stir": caller.and_then(|caller| caller.stir).map(StirResult::as_str),
        "headers": caller.and_then(|caller| object(&caller.headers)),
        "digits": gathered.map(|gathered| &gathered.digits),
        "finished_on": gathered.and_then(|gathered| gathered.finished_on),
        "speech": gathered.and_then(|gathered| gathered.speech.as_ref()),
        "recording": recorded,
    });
    with_known(always, known).to_string()
}

/// Returns the recording that a request reports, and its length to the nearest second.
fn recording(fetch: &Fetch) -> Option<(RecordingId, u128)> {
    let (number, length) = fetch.recorded?;
    let id = RecordingId { subject: Subject::Call(fetch.call), number };
    Some((id, (length.as_millis() + 500) / 1_000))
}

/// Returns the call that a request is about. That of a screening request is the child call.
fn subject(fetch: &Fetch) -> CallFields<'_> {
    let screened = fetch.child.as_ref().filter(|_| fetch.dialed.is_none());
    CallFields {
        call: fetch.call,
        child: screened.map(|child| child.number),
        tenant: &fetch.tenant,
        origin: fetch.origin,
        from: screened.map_or(&fetch.from, |child| &child.from),
        to: screened.map_or(&fetch.to, |child| &child.to),
        status: screened.map_or(fetch.status, |_| CallStatus::InProgress).as_str(),
    }
}

/// Adds the members of `known` that are not `null` to an object.
fn with_known(mut object: Value, known: Value) -> Value {
    if let (Value::Object(members), Value::Object(known)) = (&mut object, known) {
        members.extend(known.into_iter().filter(|(_, value)| !value.is_null()));
    }
    object
}

const fn verstat(result: StirResult) -> &'static str {
    match result {
        StirResult::A => "TN-Validation-Passed-A",
        StirResult::B => "TN-Validation-Passed-B",
        StirResult::C => "TN-Validation-Passed-C",
        StirResult::Valid => "TN-Validation-Passed",
        StirResult::Failed => "TN-Validation-Failed",
        StirResult::Unsigned => "No-TN-Validation",
    }
}

/// Returns the URL of a GET with the fields of a JSON object in its query. A nested field is named
/// by its path, as in `dial.status`.
#[must_use]
pub fn with_query(endpoint: &Endpoint, json: &str) -> String {
    fn flatten(path: &str, value: Value, fields: &mut Vec<(String, String)>) {
        match value {
            Value::Null => {}
            Value::Object(members) => members.into_iter().for_each(|(name, value)| {
                flatten(format!("{path}.{name}").trim_start_matches('.'), value, fields);
            }),
            Value::String(text) => fields.push((path.to_owned(), text)),
            other => fields.push((path.to_owned(), other.to_string())),
        }
    }
    let mut fields = Vec::new();
    flatten("", serde_json::from_str(json).unwrap_or_default(), &mut fields);
    twilio::with_fields(&endpoint.url, &fields)
}

/// Rounds up to whole seconds, as billing does.
const fn seconds(duration: std::time::Duration) -> u128 {
    duration.as_millis().div_ceil(1_000)
}

#[cfg(test)]
mod tests {
    use holdline_model::program::{Application, CallerDetails, Dialect, FETCH_TIMEOUT, Origin};
    use holdline_model::{CallId, ChildCall, SlotId};

    use super::*;

    const CALL: CallId = CallId { slot: SlotId(1), nonce: 2 };

    #[test]
    fn a_screening_request_is_about_the_child_call() {
        let headers = vec![("X-Order".to_owned(), "7".to_owned())];
        let caller = CallerDetails { stir: Some(StirResult::B), headers, ..Default::default() };
        let fetch = Fetch {
            call: CALL,
            number: 2,
            application: Application {
                name: None,
                endpoint: crate::endpoint("https://app.example/", None).unwrap(),
                fallback: None,
                fallback_to: None,
                timeout: FETCH_TIMEOUT,
            },
            tenant: "acme".into(),
            origin: Origin::Inbound,
            dialect: Dialect::Twilio,
            from: "+1".to_owned(),
            to: "+2".to_owned(),
            status: CallStatus::InProgress,
            metadata: BTreeMap::new(),
            caller: Some(Box::new(caller)),
            child: Some(ChildCall {
                number: 10,
                from: "+1".to_owned(),
                to: "user:ann".to_owned(),
                callback: None,
                has_rung: true,
                sip_call_id: None,
                headers: Vec::new(),
            }),
            dialed: None,
            gathered: Some(Gathered {
                digits: "12".to_owned(),
                finished_on: Some('#'),
                speech: None,
            }),
            recorded: None,
            cookies: None,
        };
        let fields: BTreeMap<_, _> = fetch_fields(&fetch, "").into_iter().collect();
        assert_eq!(twilio::parse_child_sid(&fields["CallSid"]), Some((CALL, 10)));
        assert_eq!(twilio::parse_call_sid(&fields["ParentCallSid"]), Some(CALL));
        assert_eq!(twilio::parse_child_sid(&fields["ParentCallSid"]), None);
        for (name, value) in [
            ("Direction", "outbound-dial"),
            ("To", "client:ann"),
            ("Digits", "12"),
            ("FinishedOnKey", "#"),
            ("StirVerstat", "TN-Validation-Passed-B"),
            ("SipHeader_X-Order", "7"),
            ("CalledZip", ""),
        ] {
            assert_eq!(fields[name], value, "{name}");
        }
        let json: Value = serde_json::from_str(&fetch_json(&fetch, "")).unwrap();
        let shown = ["child", "to", "digits", "headers"].map(|name| &json[name]);
        assert_eq!(json!(shown), json!([10, "user:ann", "12", {"X-Order": "7"}]));
        assert_eq!(json.get("caller_name"), None);

        let recorded = Some((3, std::time::Duration::from_millis(10_020)));
        let fields = fetch_fields(&Fetch { recorded, ..fetch }, "https://api.example");
        let fields: BTreeMap<_, _> = fields.into_iter().collect();
        let id = RecordingId { subject: Subject::Call(CALL), number: 3 };
        let played = crate::sound(&fields["RecordingUrl"], None);
        assert_eq!(played, Ok(holdline_model::audio::Sound::Recording(id)));
        assert_eq!(fields["RecordingDuration"], "10");
    }

    #[test]
    fn the_headers_of_a_sip_uri_are_decoded() {
        let (party, headers) = twilio::party_with_headers("sip:a@h?X-To=+49%2030&X-B=").unwrap();
        assert_eq!(party.to_string(), "sip:a@h");
        assert_eq!(json!(headers), json!([["X-To", "+49 30"], ["X-B", ""]]));
    }
}
