//! The application of a programmed call, and the check that each of its parties is billed.

use std::collections::BTreeMap;
use std::time::Duration;

use holdline_call::Input;
use holdline_model::Name;
use holdline_model::audio::{RepeatedSound, Sound, StreamSettings, Tone, Tracks};
use holdline_model::conference::JoinSettings;
use holdline_model::program::{
    Application, Destination, DialVerb, Dialect, Endpoint, FETCH_TIMEOUT, Fetch, GatherVerb,
    HttpMethod, Instructions, NewCall, RecordVerb, RequestKey, Verb,
};
use holdline_model::recording::RecordingSettings;
use holdline_peer::UaRole;
use holdline_routing::ApplicationRoute;

use super::node::ANSWER_TIMEOUT_MS;
use super::script::Script;
use super::world::World;

/// The name of the application.
pub(crate) const NAME: &str = "app";
/// The number that an API call presents.
pub(crate) const CALLER_ID: &str = "+4930555";
/// The time that it takes to respond.
pub(crate) const RESPONSE_MS: u64 = 30;

fn endpoint() -> Endpoint {
    Endpoint { url: "https://app.example/".to_owned(), method: HttpMethod::Post }
}

pub(crate) fn routes() -> BTreeMap<Name, ApplicationRoute> {
    let application = Application {
        name: Some(NAME.into()),
        endpoint: endpoint(),
        fallback: None,
        fallback_to: None,
        timeout: FETCH_TIMEOUT,
    };
    let route = ApplicationRoute {
        tenant: "acme".into(),
        dialect: Dialect::Json,
        application,
        callback: None,
    };
    [(NAME.into(), route)].into()
}

fn callee(index: usize) -> Destination {
    Destination::Number(format!("+1{index}"))
}

/// Returns the verb that rings these callees at once.
pub(crate) fn dial(callees: &[usize]) -> DialVerb {
    DialVerb {
        parties: callees.iter().map(|index| callee(*index).into()).collect(),
        ..DialVerb::to(callee(0))
    }
}

pub(crate) fn in_turn(callees: &[usize]) -> DialVerb {
    DialVerb { is_sequential: true, ..dial(callees) }
}

/// Returns a verb for which the switch answers the call. It goes on at once.
pub(crate) fn answer() -> Verb {
    let url = "wss://app.example/".to_owned();
    let tracks = Tracks::Inbound;
    Verb::StartStream(StreamSettings { url, name: None, tracks, parameters: Vec::new() })
}

/// Returns a verb that plays early media for as long as that is allowed.
pub(crate) const fn early_media() -> Verb {
    Verb::Play { sound: RepeatedSound { sound: Sound::Tone(Tone::Beep), times: 0 }, is_early: true }
}

pub(crate) fn with_action(dial: DialVerb) -> DialVerb {
    DialVerb { action: Some(endpoint()), ..dial }
}

/// Returns a `Gather` without a prompt. The application fails unless its digits are `42`.
pub(crate) fn gather(digits: u8) -> Verb {
    Verb::Gather(GatherVerb {
        prompts: Vec::new(),
        allows_barge_in: true,
        digits: Some(digits),
        finish_on: String::new(),
        timeout: Duration::from_secs(30),
        action: Some(endpoint()),
        acts_on_empty: false,
        speech: None,
    })
}

/// Returns a `Record` that the key 2 ends.
pub(crate) fn record() -> Verb {
    Verb::Record(Box::new(RecordVerb {
        recording: RecordingSettings::default(),
        timeout: None,
        finish_on: "2".to_owned(),
        max_length: Duration::from_secs(60),
        action: None,
    }))
}

/// Returns a conference that the caller leaves after this time.
pub(crate) fn conference(seconds: u64) -> Verb {
    let mut verb = Verb::from(JoinSettings::new("room".to_owned()));
    if let Verb::Conference(conference) = &mut verb {
        conference.time_limit = Some(Duration::from_secs(seconds));
    }
    verb
}

/// Returns the request that calls the first callee, and then runs the first document.
pub(crate) fn new_call(script: &Script) -> NewCall {
    let tenant = Name::from("acme");
    NewCall {
        key: RequestKey::new(&tenant, Some(b"key"), [0; 16], b""),
        tenant,
        from: Destination::Number(CALLER_ID.to_owned()),
        to: callee(0),
        send_digits: String::new(),
        recording: None,
        instructions: Instructions::Verbs(script.documents[0].clone()),
        dialect: Dialect::Json,
        callback: None,
        timeout: Duration::from_millis(ANSWER_TIMEOUT_MS),
        max_duration: None,
        headers: Vec::new(),
        metadata: BTreeMap::new(),
    }
}

/// Returns the result of an `Output::Fetch`. The application fails once it is out of documents.
pub(crate) fn respond(script: &Script, fetch: &Fetch) -> Input {
    let index = usize::from(fetch.number) - usize::from(!script.callers.is_empty());
    let is_right = fetch.gathered.as_ref().is_none_or(|gathered| gathered.digits == "42");
    let verbs: Option<Vec<Verb>> = script.documents.get(index).filter(|_| is_right).cloned();
    let result = verbs.map(Into::into).ok_or_else(|| "status 500".to_owned());
    Input::Fetched { call: fetch.call, number: fetch.number, result }
}

/// Checks that each callee that was invited has exactly one CDR.
pub(crate) fn violations(world: &World) -> Vec<String> {
    let is_placed = world.script().callers.is_empty();
    let cdrs = || world.cdrs().filter(|cdr| is_placed || cdr.details.kind.is_some());
    let callees = world.parties.iter().filter(|party| party.role == UaRole::Callee);
    let billed = callees.filter_map(|callee| {
        let call_id = callee.invite()?.request.call_id();
        let count = cdrs().filter(|cdr| cdr.callee_call_id == call_id).count();
        (count != 1).then(|| format!("{} has {count} CDRs", callee.name))
    });
    billed.collect()
}
