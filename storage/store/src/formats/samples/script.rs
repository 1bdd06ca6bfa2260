//! Samples of a programmed call, and of the changes of its script.

use std::time::Duration;

use holdline_model::program::{
    Application, CallEventKind, CallStatus, Destination, DialOutcome, DialVerb, Dialect, Endpoint,
    HttpMethod, Origin, Program, StatusCallback, Verb,
};
use holdline_model::{
    CallChange, Disposition, HangupBy, Millis, PartyFailure, Script, ScriptChange, ScriptStep,
};

use super::{aor, cause};

fn endpoint() -> Endpoint {
    Endpoint { url: "https://app.example/voice".to_owned(), method: HttpMethod::Get }
}

fn verbs() -> Vec<Verb> {
    let parties = ["+4930123", "sip:bob@h"].map(|party| party.parse().unwrap());
    let dial = DialVerb {
        parties: parties.into_iter().chain([Destination::User(aor())]).collect(),
        is_sequential: true,
        caller_id: Some("+4930555".to_owned()),
        timeout: Duration::from_secs(20),
        time_limit: Some(Duration::from_secs(600)),
        action: Some(endpoint()),
    };
    let pause = Verb::Pause(Duration::from_secs(2));
    let reject = Verb::Reject { is_busy: true };
    vec![Verb::Dial(dial), pause, Verb::Redirect(endpoint()), reject, Verb::Hangup]
}

pub(super) fn program() -> Box<Program> {
    let party = Some(Destination::Number("+4930123".to_owned()));
    let application = Application {
        name: Some("ivr".into()),
        endpoint: endpoint(),
        fallback: Some(endpoint()),
        fallback_to: party.clone(),
        timeout: Duration::from_secs(5),
    };
    let status = CallStatus::Completed;
    let duration = Duration::from_secs(9);
    let dialed =
        Some(DialOutcome { status, sip_status: 200, party, duration, call_status: Some(status) });
    let by = HangupBy::Callee;
    let disposition = Disposition::Busy;
    Box::new(Program {
        tenant: "acme".into(),
        origin: Origin::Api,
        dialect: Dialect::Twilio,
        from: "+4930555".to_owned(),
        to: "+4930777".to_owned(),
        metadata: [("order".to_owned(), "7".to_owned())].into(),
        callback: Some(StatusCallback { endpoint: endpoint(), events: CallEventKind::ALL.into() }),
        script: Script {
            application: Some(application),
            verbs: verbs(),
            position: 1,
            step: ScriptStep::Fetching { endpoint: endpoint(), dialed },
            fetches: 2,
            steps: 3,
            answer_by: Millis(61_000),
            dialed: vec![(1, 2)],
            failure: Some(PartyFailure { party: 2, by, cause: cause(), disposition }),
        },
    })
}

pub(super) fn changes() -> [(&'static str, CallChange); 5] {
    let changes = [
        ("script_fetched", ScriptChange::Fetched(Ok(verbs()))),
        ("script_failed", ScriptChange::Fetched(Err(cause()))),
        ("script_resumed", ScriptChange::Resumed),
        ("script_skipped", ScriptChange::Skipped(cause())),
        ("script_dropped", ScriptChange::Dropped { by: HangupBy::Timer, cause: cause() }),
    ];
    changes.map(|(name, change)| (name, CallChange::Script(Box::new(change))))
}
