//! The application of the runs with a relay, and its callers' keypads. It gathers digits during a prompt,
//! joins a conference, and then dials a party or hangs up. The conference and the `Dial` are recorded.
//!
//! Invariant: a repeated request is identical, and the application gets a subsequence of the digits that
//! were pressed. Without faults it gets all of them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use holdline_check::History;
use holdline_check::api::{self, Progress, Request};
use holdline_model::audio::{Pressed, RepeatedSound, Sound};
use holdline_model::conference::JoinSettings;
use holdline_model::program::{ConferenceVerb, Destination, DialVerb, Fetch, GatherVerb, Verb};
use holdline_model::recording::RecordingSettings;
use holdline_model::{CallId, LegId};
use holdline_runtime::applications::SimulatedApplication;
use parking_lot::Mutex;

use crate::workload::{MENU, MENU_PARTY};

/// What each caller presses before `#`. The digits differ, so a doubled one makes it no subsequence.
const DIGITS: &str = "123456";
/// The RTP events of those digits and of `#`.
const EVENTS: [u8; 7] = [1, 2, 3, 4, 5, 6, 11];
const KEYS_APART_MS: u64 = 500;
/// The time of a caller's first key: during the prompt, or after it.
const FIRST_KEY_MS: [u64; 2] = [600, 1_400];
/// It is long enough for some owners to fail during a request.
const RESPONSE_TIME: Duration = Duration::from_millis(200);
/// How long a caller stays in the conference.
const CONFERS_FOR: Duration = Duration::from_secs(2);

/// The state that all nodes of a run share.
#[derive(Debug, Default)]
pub struct Menus {
    now_ms: AtomicU64,
    /// When the caller of each call presses its first key.
    keypads: Mutex<BTreeMap<CallId, u64>>,
    requests: Mutex<Vec<Fetch>>,
}

impl Menus {
    pub(crate) fn set_time(&self, now_ms: u64) {
        self.now_ms.store(now_ms, Ordering::Relaxed);
    }

    /// Returns the simulation time.
    pub(crate) fn now_ms(&self) -> u64 {
        self.now_ms.load(Ordering::Relaxed)
    }

    /// Returns the digits that a caller has pressed in a period. It begins when any relay first listens.
    pub(crate) fn pressed(&self, call: CallId, leg: LegId, period: &Range<u64>) -> Vec<Pressed> {
        let mut keypads = self.keypads.lock();
        let wait_ms = FIRST_KEY_MS[keypads.len() % FIRST_KEY_MS.len()];
        let first_ms = *keypads.entry(call).or_insert(period.end + wait_ms);
        let times = (0_u64..).map(|index| first_ms + index * KEYS_APART_MS);
        let keys = EVENTS.into_iter().zip(times).filter(|(_, at_ms)| period.contains(at_ms));
        keys.map(|(event, at_ms)| Pressed { leg, event, timestamp: (at_ms * 8) as u32 }).collect()
    }

    /// Returns the number of calls whose digits have all reached the application.
    pub(crate) fn completed(&self) -> usize {
        self.gathered().values().filter(|digits| *digits == DIGITS).count()
    }

    /// Returns the digits that the application has received, by called number.
    fn gathered(&self) -> BTreeMap<String, String> {
        let requests = self.requests.lock();
        let digits = |fetch: &Fetch| {
            Some((format!("{MENU}{}", suffix(&fetch.to)), fetch.gathered.clone()?.digits))
        };
        requests.iter().filter(|fetch| !fetch.is_final()).filter_map(digits).collect()
    }

    /// Returns the violations after all calls have ended. `is_quiet` means that the run had no faults.
    pub(crate) fn violations(&self, history: &History, is_quiet: bool) -> Vec<String> {
        let mut violations = self.altered_requests();
        let gathered = self.gathered();
        for (number, call) in history.calls.iter().filter(|(number, _)| number.starts_with(MENU)) {
            let digits = gathered.get(number).map_or("", String::as_str);
            let mut pressed = DIGITS.chars();
            let is_in_order = digits.chars().all(|digit| pressed.any(|key| key == digit));
            if !is_in_order || (is_quiet && call.connected().is_some() && digits != DIGITS) {
                violations.push(format!("menu: call {number} sent {digits:?} for {DIGITS}{call}"));
            }
            let progress = if is_quiet && dials(number) { Progress::Dialed } else { Progress::Any };
            let request =
                Request { parties: [number.clone(), party_of(number)], ..Request::default() };
            let problems = api::problems(history, &request, progress).into_iter();
            violations.extend(problems.map(|problem| format!("menu: call {number} {problem}")));
        }
        if is_quiet && self.completed() == 0 {
            violations.push("menu: none was completed".to_owned());
        }
        violations
    }

    fn altered_requests(&self) -> Vec<String> {
        let requests = self.requests.lock();
        let mut originals = BTreeMap::new();
        let mut altered = Vec::new();
        for fetch in &*requests {
            let original = *originals.entry((fetch.call, fetch.number)).or_insert(fetch);
            if original != fetch {
                altered.push(format!("menu: {original:?} was repeated as {fetch:?}"));
            }
        }
        altered
    }
}

impl SimulatedApplication for Menus {
    fn respond(&self, fetch: &Fetch) -> BoxFuture<'static, Vec<Verb>> {
        self.requests.lock().push(fetch.clone());
        let verbs = match fetch.gathered {
            _ if fetch.is_final() => Vec::new(),
            None => vec![gather(fetch)],
            Some(_) if dials(&fetch.to) => vec![conference(), dial(fetch)],
            Some(_) => vec![conference(), Verb::Hangup],
        };
        tokio::time::sleep(RESPONSE_TIME).map(move |()| verbs).boxed()
    }
}

fn gather(fetch: &Fetch) -> Verb {
    let sound = Sound::Url("https://menu.example/prompt.wav".to_owned());
    Verb::Gather(GatherVerb {
        prompts: vec![RepeatedSound { sound, times: 1 }],
        allows_barge_in: true,
        digits: None,
        finish_on: "#".to_owned(),
        timeout: Duration::from_secs(3),
        action: Some(fetch.application.endpoint.clone()),
        acts_on_empty: true,
        speech: None,
    })
}

fn conference() -> Verb {
    let recording = Some(RecordingSettings::default());
    Verb::Conference(Box::new(ConferenceVerb {
        join: JoinSettings { recording, ..JoinSettings::new("lobby".to_owned()) },
        time_limit: Some(CONFERS_FOR),
        leaves_on_star: false,
        action: None,
        recording: None,
    }))
}

fn dial(fetch: &Fetch) -> Verb {
    let recording = RecordingSettings::default();
    let party = Destination::Number(party_of(&fetch.to));
    Verb::Dial(DialVerb { recording: Some(Box::new(recording)), ..DialVerb::to(party) })
}

/// Returns the six digits by which the workload numbers a call.
fn suffix(number: &str) -> &str {
    number.get(number.len().saturating_sub(6)..).unwrap_or_default()
}

/// Returns whether the menu ends with a `Dial`, as two in three do.
fn dials(number: &str) -> bool {
    suffix(number).parse().is_ok_and(|placed: u64| !placed.is_multiple_of(3))
}

fn party_of(number: &str) -> String {
    format!("{MENU_PARTY}{}", suffix(number))
}
