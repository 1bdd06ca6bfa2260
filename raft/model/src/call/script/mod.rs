//! The verbs of a programmed call, and its position in them.
//!
//! A script always rests at a step that waits for something: an application, a party, audio or a time.
//! The change that ends the wait also moves it to the next such step, so a successor finds in the
//! record what it has to do. A tombstone waits only for the response to the `action` of its last
//! verb.

mod audio;
mod change;
pub(crate) mod command;
pub mod program;

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::audio::{AudioNeed, MAX_CALL_STREAMS, RepeatedSound, Sound, Stream, StreamSettings};
use crate::conference::{ConferenceId, JoinSettings, Music};
use crate::program::{
    Application, CallStatus, Destination, DialOutcome, DialVerb, DialedParty, Document, Endpoint,
    FETCH_TIMEOUT, Fetch, Gathered, Instructions, MAX_FETCHES, MAX_STEPS, Origin, Program, Verb,
};
use crate::recording::RecordingSettings;
use crate::{
    CallId, CallRecord, CancelCause, Cause, Controller, Disposition, EndReason, HangupBy, LegId,
    Millis, Name, Phase, Side, limits,
};

/// The status of a call whose application has failed.
const BAD_GATEWAY: u16 = 502;

/// The verbs of a programmed call, and its position in them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Script {
    /// The application that the call was handed to. Its fallbacks and timeout apply to every request.
    pub application: Option<Application>,
    /// The latest document. A tombstone has none.
    pub verbs: Vec<Verb>,
    /// The index of the current verb.
    pub position: u8,
    /// What the script waits for.
    pub step: ScriptStep,
    /// The number of the latest request to an application.
    pub fetches: u16,
    /// The number of requests so far that count toward [`MAX_FETCHES`].
    pub recent_fetches: u16,
    /// The number of steps so far that count toward [`MAX_STEPS`].
    pub steps: u8,
    /// The time at which an inbound call is given up if no party has answered.
    pub answer_by: Millis,
    /// The parties of the current `Dial` that were dialed: the index of each one's first target or
    /// retry, and its position in the verb.
    pub dialed: Vec<(u16, u8)>,
    /// Why the latest party was not connected.
    pub failure: Option<PartyFailure>,
    /// See [`Document::cookies`].
    pub cookies: Option<String>,
    /// Set once a verb has used audio.
    pub audio: Option<Box<ScriptAudio>>,
    /// Set while a party is screened. `verbs`, `position` and `step` are then those of its script.
    pub screening: Option<Box<Screening>>,
    /// The recording that the current verb has started. It is kept for the request to the verb's `action`.
    pub recording: Option<Box<VerbRecording>>,
}

/// The recording of a `Record` or `Dial`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerbRecording {
    /// See [`crate::recording::RecordingId::number`].
    pub number: u16,
    /// The time at which it started.
    pub since: Millis,
    /// Set once the verb has ended.
    pub length: Option<Duration>,
}

/// The state of a call's audio that outlives a verb.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScriptAudio {
    /// The number of the latest verb that has used audio.
    pub number: u16,
    /// The number of the last [`crate::audio::AudioEvent`] that the script has consumed.
    pub consumed: u32,
    /// At most [`MAX_CALL_STREAMS`].
    pub streams: Vec<Stream>,
    /// The digits since the last `Gather` has ended. `None` once another verb has started.
    pub typed: Option<String>,
    /// For each leg, the CSeq number of the last INFO whose digit was taken.
    pub last_info: Vec<(LegId, u32)>,
}

/// A `Dial` that is suspended while the party that has answered runs its own script.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Screening {
    /// The party's leg, which is joining.
    pub leg: LegId,
    /// Its position in the `Dial`.
    pub party: u8,
    /// The document that has the `Dial`.
    pub verbs: Vec<Verb>,
    /// The index of the `Dial` in that document.
    pub position: u8,
    /// The position at which the `Dial` continues if the party is dropped.
    pub next: u8,
}

/// The progress of a `Gather`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Collecting {
    /// The time at which the verb started.
    pub since: Millis,
    /// The number of the playback of its prompts, until they end or are interrupted.
    pub prompt: Option<u16>,
    /// The keys so far.
    pub digits: String,
    /// The end of the prompts or the last digit. The timeout runs from here.
    pub waits_since: Millis,
    /// The number of its [`crate::audio::Listening`], while speech can complete it.
    pub listening: Option<u16>,
    /// Whether speech has begun, at `waits_since`. The timeout then no longer applies.
    pub has_speech: bool,
}

/// The outcome of a `Gather`, `Record` or `Connect`, for its `action`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AudioOutcome {
    /// Set for a `Gather` or `Record`.
    pub gathered: Option<Gathered>,
    /// Whether the call has ended during the verb.
    pub has_call_ended: bool,
}

/// What a script waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScriptStep {
    /// It starts once the anchor is alone: an API call is answered, or the party that a redirect
    /// displaces has left.
    Pending,
    /// The response to request [`Script::fetches`].
    Fetching {
        /// Where the request goes.
        endpoint: Endpoint,
        /// Set for the `action` of a `Dial`.
        dialed: Option<DialOutcome>,
        /// Set for the `action` of a `Gather`, `Record` or `Connect`.
        audio: Option<AudioOutcome>,
    },
    /// The party at this position of a `Dial` is to be routed, and then dialed or skipped.
    Routing(u8),
    /// Parties are ringing. If they fail, the `Dial` continues at this position.
    Dialing(u8),
    /// A party is in the call.
    Connected {
        /// Its position in the `Dial`.
        party: u8,
        /// The time at which it was connected.
        since: Millis,
    },
    /// A `Pause` ends at this time.
    Paused(Millis),
    /// The call is to be ended.
    Ending(ScriptEnd),
    /// Since this time, the verb waits for [`CallRecord::has_audio`].
    AwaitingAudio(Millis),
    /// The end of a `Play` or `Say`.
    Playing {
        /// The number of its playback.
        number: u16,
        /// The time at which it started.
        since: Millis,
    },
    /// The digits of a `Gather`, or its timeout.
    Collecting(Collecting),
    /// The end of the stream of a `Connect`.
    Streaming {
        /// The number of the stream.
        number: u16,
        /// The time at which it started.
        since: Millis,
    },
    /// Since this time, digits are being sent.
    Sending(Millis),
    /// The end of a `Record`: silence, a key or its maximum length.
    Recording {
        /// The number of its [`crate::audio::Listening`].
        number: u16,
        /// The time at which it started.
        since: Millis,
        /// Whether the anchor has said anything.
        has_speech: bool,
    },
    /// The anchor's exit from a conference. Apply keeps the call in it for as long as this step lasts.
    Conferring {
        /// Tells this visit from the call's others.
        number: u16,
        /// The conference to which apply has added the call.
        conference: Option<ConferenceId>,
        /// The time at which it started.
        since: Millis,
    },
}

impl ScriptStep {
    /// Returns the conference that the step has joined.
    pub(crate) const fn conference(&self) -> Option<ConferenceId> {
        if let Self::Conferring { conference, .. } = self { *conference } else { None }
    }

    /// Returns when the step began, if it depends on audio.
    #[must_use]
    pub const fn audio_since(&self) -> Option<Millis> {
        match self {
            Self::AwaitingAudio(since)
            | Self::Playing { since, .. }
            | Self::Collecting(Collecting { since, .. })
            | Self::Streaming { since, .. }
            | Self::Recording { since, .. }
            | Self::Conferring { since, .. }
            | Self::Sending(since) => Some(*since),
            Self::Pending
            | Self::Fetching { .. }
            | Self::Routing(_)
            | Self::Dialing(_)
            | Self::Connected { .. }
            | Self::Paused(_)
            | Self::Ending(_) => None,
        }
    }
}

impl Verb {
    /// Returns what the verb needs of the anchor. One that waits for a screened party must be answered.
    pub(crate) fn audio_need(&self) -> Option<AudioNeed> {
        match self {
            Self::Play { is_early: true, .. } => Some(AudioNeed::Early),
            Self::Play { .. }
            | Self::SendDigits(_)
            | Self::Gather(_)
            | Self::Connect { .. }
            | Self::StartStream(_)
            | Self::Record(_)
            | Self::Conference(_) => Some(AudioNeed::Answered),
            Self::Dial(dial) => {
                dial.parties.iter().any(|party| party.url.is_some()).then_some(AudioNeed::Answered)
            }
            Self::Reject { .. }
            | Self::Hangup
            | Self::Redirect(_)
            | Self::Pause(_)
            | Self::StopStream(_) => None,
        }
    }

    /// Returns the name of the verb in TwiML.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Dial(_) => "Dial",
            Self::Reject { .. } => "Reject",
            Self::Hangup => "Hangup",
            Self::Redirect(_) => "Redirect",
            Self::Pause(_) => "Pause",
            Self::Play { sound: RepeatedSound { sound: Sound::Speech(_), .. }, .. } => "Say",
            Self::Play { .. } | Self::SendDigits(_) => "Play",
            Self::Gather(_) => "Gather",
            Self::Connect { .. } => "Connect",
            Self::StartStream(_) => "Start",
            Self::StopStream(_) => "Stop",
            Self::Record(_) => "Record",
            Self::Conference(_) => "Conference",
        }
    }

    /// Returns every URL that the verb may connect to.
    #[must_use]
    pub fn urls(&self) -> Vec<&String> {
        const fn file(repeated: &RepeatedSound) -> Option<&String> {
            if let Sound::Url(url) = &repeated.sound { Some(url) } else { None }
        }
        fn callbacks(recording: &RecordingSettings) -> impl Iterator<Item = &Endpoint> {
            let status = recording.callback.iter().map(|callback| &callback.endpoint);
            status.chain(&recording.transcript_callback)
        }
        let mut urls = Vec::new();
        let mut endpoints: Vec<&Endpoint> = Vec::new();
        match self {
            Self::Redirect(endpoint) => endpoints.push(endpoint),
            Self::Dial(dial) => {
                for party in &dial.parties {
                    endpoints.extend(&party.url);
                    endpoints.extend(party.callback.iter().map(|callback| &callback.endpoint));
                }
                endpoints.extend(&dial.action);
                endpoints.extend(dial.recording.as_deref().into_iter().flat_map(callbacks));
            }
            Self::Play { sound, .. } => urls.extend(file(sound)),
            Self::Gather(gather) => {
                urls.extend(gather.prompts.iter().filter_map(file));
                endpoints.extend(&gather.action);
            }
            Self::Connect { stream, action } => {
                urls.push(&stream.url);
                endpoints.extend(action);
            }
            Self::StartStream(stream) => urls.push(&stream.url),
            Self::Record(record) => {
                endpoints.extend(callbacks(&record.recording).chain(&record.action));
            }
            Self::Conference(conference) => {
                let join = &conference.join;
                endpoints.extend(&conference.action);
                endpoints.extend(join.callback.iter().map(|callback| &callback.endpoint));
                endpoints
                    .extend(join.recording.iter().chain(&conference.recording).flat_map(callbacks));
                if let Music::Url(endpoint) = &join.wait_music {
                    endpoints.push(endpoint);
                }
            }
            Self::Reject { .. }
            | Self::Hangup
            | Self::Pause(_)
            | Self::SendDigits(_)
            | Self::StopStream(_) => {}
        }
        urls.extend(endpoints.into_iter().map(|endpoint| &endpoint.url));
        urls
    }

    /// Returns the approximate size of the verb, in bytes.
    pub(crate) fn stored_bytes(&self) -> usize {
        let of_sound = |repeated: &RepeatedSound| {
            let text = match &repeated.sound {
                Sound::Speech(speech) => {
                    let texts = [&speech.text].into_iter();
                    texts.chain(&speech.voice).chain(&speech.language).map(String::len).sum()
                }
                Sound::Prompt(name) => name.as_str().len(),
                Sound::Document { url, .. } => url.len(),
                Sound::Url(_) | Sound::Tone(_) | Sound::Silence(_) | Sound::Recording(_) => 0,
            };
            size_of_val(repeated) + text
        };
        let of_party = |party: &DialedParty| {
            let to = match &party.to {
                Destination::Number(text) | Destination::Sip(text) | Destination::Client(text) => {
                    text.len()
                }
                Destination::User(aor) => aor.as_str().len(),
            };
            size_of_val(party) + to + party.send_digits.len() + bytes_of_pairs(&party.headers)
        };
        let owned = match self {
            Self::Dial(dial) => dial.parties.iter().map(of_party).sum::<usize>(),
            Self::Play { sound, .. } => of_sound(sound),
            Self::SendDigits(text) | Self::StopStream(text) => text.len(),
            Self::Gather(gather) => {
                let prompts: usize = gather.prompts.iter().map(of_sound).sum();
                let hints = gather.speech.iter().flat_map(|speech| &speech.recognition.hints);
                prompts + gather.finish_on.len() + hints.map(String::len).sum::<usize>()
            }
            Self::Connect { stream, .. } | Self::StartStream(stream) => {
                bytes_of_stream(stream) - stream.url.len()
            }
            Self::Record(record) => size_of_val(&**record),
            Self::Conference(conference) => size_of_val(&**conference) + conference.join.name.len(),
            Self::Redirect(_) | Self::Reject { .. } | Self::Hangup | Self::Pause(_) => 0,
        };
        size_of_val(self) + owned + self.urls().into_iter().map(String::len).sum::<usize>()
    }
}

fn bytes_of_pairs(pairs: &[(String, String)]) -> usize {
    size_of_val(pairs) + pairs.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
}

pub(crate) fn bytes_of_stream(stream: &StreamSettings) -> usize {
    stream.url.len()
        + stream.name.as_ref().map_or(0, String::len)
        + bytes_of_pairs(&stream.parameters)
}

/// Why a script ends its call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScriptEnd {
    /// By `Hangup`, or because no verb is left.
    Finished,
    /// By `Reject`, with this status.
    Rejected(u16),
    /// The application has failed.
    Failed(Cause),
}

/// Why a party of a `Dial` was not connected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartyFailure {
    /// Its position in the `Dial`.
    pub party: u8,
    /// Who gave up.
    pub by: HangupBy,
    /// The party's response, or the reason why it was not dialed.
    pub cause: Cause,
    /// The disposition that the failure stands for.
    pub disposition: Disposition,
}

impl Script {
    /// Returns a script that has not started.
    #[must_use]
    pub fn new(instructions: Instructions) -> Self {
        let (application, verbs) = match instructions {
            Instructions::Verbs(verbs) => (None, verbs),
            Instructions::Application(application) => {
                let first = Verb::Redirect(application.endpoint.clone());
                (Some(application), vec![first])
            }
        };
        Self {
            application,
            verbs,
            position: 0,
            step: ScriptStep::Pending,
            fetches: 0,
            recent_fetches: 0,
            steps: 0,
            answer_by: Millis(u64::MAX),
            dialed: Vec::new(),
            failure: None,
            cookies: None,
            audio: None,
            screening: None,
            recording: None,
        }
    }

    /// Returns a script that has not started, and that first sends these digits.
    #[must_use]
    pub fn after_digits(mut self, digits: &str) -> Self {
        if !digits.is_empty() {
            self.verbs.insert(0, Verb::SendDigits(digits.to_owned()));
        }
        self
    }

    /// Returns the name of the configured application that runs the call, if there is one.
    #[must_use]
    pub fn application(&self) -> Option<&Name> {
        self.application.as_ref()?.name.as_ref()
    }

    /// Describes the current step for an operator, such as `Dial (verb 2 of 3)`.
    #[must_use]
    pub fn describe(&self) -> String {
        let verb = |state| {
            let name = self.verb().map_or("", Verb::name);
            format!("{name}{state} (verb {} of {})", u16::from(self.position) + 1, self.verbs.len())
        };
        let step = match self.step {
            ScriptStep::Pending => "not started".to_owned(),
            ScriptStep::Fetching { .. } => {
                format!("waiting for the application (request {})", self.fetches)
            }
            ScriptStep::Connected { .. } => verb(", connected"),
            ScriptStep::AwaitingAudio(_) => verb(", setting up audio"),
            ScriptStep::Routing(_)
            | ScriptStep::Dialing(_)
            | ScriptStep::Paused(_)
            | ScriptStep::Playing { .. }
            | ScriptStep::Collecting(_)
            | ScriptStep::Streaming { .. }
            | ScriptStep::Sending(_)
            | ScriptStep::Recording { .. }
            | ScriptStep::Conferring { .. } => verb(""),
            ScriptStep::Ending(_) => "finished".to_owned(),
        };
        if self.screening.is_some() { format!("screening a party: {step}") } else { step }
    }

    /// Returns the approximate size of the verbs, streams and cookies, in bytes.
    #[must_use]
    pub fn stored_bytes(&self) -> usize {
        let suspended = self.screening.iter().flat_map(|screening| &screening.verbs);
        let verbs = self.verbs.iter().chain(suspended).map(Verb::stored_bytes);
        let streams = self.streams().iter().map(|stream| bytes_of_stream(&stream.settings));
        verbs.chain(streams).chain(self.cookies.iter().map(String::len)).sum()
    }

    /// Returns the current verb.
    #[must_use]
    pub fn verb(&self) -> Option<&Verb> {
        self.verbs.get(usize::from(self.position))
    }

    /// Returns the current verb if it is a `Dial`, or the `Dial` whose party is being screened.
    #[must_use]
    pub fn dial(&self) -> Option<&DialVerb> {
        let verb = match &self.screening {
            Some(screening) => screening.verbs.get(usize::from(screening.position)),
            None => self.verb(),
        };
        if let Verb::Dial(dial) = verb? { Some(dial) } else { None }
    }

    /// Returns the streams that were started and have not ended.
    pub(crate) fn streams(&self) -> &[Stream] {
        self.audio.as_deref().map_or(&[], |audio| &audio.streams)
    }

    /// Returns whether the current verb would start a stream beyond [`MAX_CALL_STREAMS`].
    #[must_use]
    pub fn lacks_stream_capacity(&self) -> bool {
        matches!(self.verb(), Some(Verb::Connect { .. } | Verb::StartStream(_)))
            && self.streams().len() >= MAX_CALL_STREAMS
    }

    /// Returns the keys that end the current `Record` or `Conference`.
    pub(crate) fn exit_keys(&self) -> &str {
        match (&self.step, self.verb()) {
            (ScriptStep::Recording { .. }, Some(Verb::Record(record))) => &record.finish_on,
            (ScriptStep::Conferring { .. }, Some(Verb::Conference(own))) if own.leaves_on_star => {
                "*"
            }
            _ => "",
        }
    }

    /// Returns whether the digit of an INFO has been taken.
    #[must_use]
    pub fn has_info_digit(&self, leg: LegId, cseq: u32) -> bool {
        let mut infos = self.audio.iter().flat_map(|audio| &audio.last_info);
        infos.any(|(from, last)| *from == leg && *last >= cseq)
    }

    /// Returns the party that is to be routed now, and its verb.
    #[must_use]
    pub fn next_party(&self) -> Option<(&DialedParty, &DialVerb)> {
        let (ScriptStep::Routing(party), dial) = (&self.step, self.dial()?) else { return None };
        Some((dial.parties.get(usize::from(*party))?, dial))
    }

    /// Returns whether the current verb rings several parties at once.
    #[must_use]
    pub fn is_simultaneous(&self) -> bool {
        self.dial().is_some_and(|dial| dial.parties.len() > 1 && !dial.is_sequential)
    }

    /// Returns whether a party is connected, and the script continues when it has left.
    #[must_use]
    pub fn outlasts_party(&self) -> bool {
        let has_more = usize::from(self.position) + 1 < self.verbs.len();
        matches!(self.step, ScriptStep::Connected { .. })
            && (has_more || self.dial().is_some_and(|dial| dial.action.is_some()))
    }

    /// Returns when the connected party reaches the `time_limit` of its `Dial`.
    #[must_use]
    pub fn time_limit_at(&self) -> Option<Millis> {
        let ScriptStep::Connected { since, .. } = self.step else { return None };
        Some(since + self.dial()?.time_limit?)
    }

    /// Starts the verb at the current position.
    pub(crate) fn run(&mut self, at: Millis) {
        let is_screening = self.screening.is_some();
        if !is_screening {
            self.dialed = Vec::new();
            self.recording = None;
        }
        let keeps_digits = matches!(self.verb(), Some(Verb::Gather(_) | Verb::Redirect(_)));
        if let Some(audio) = self.audio.as_mut().filter(|_| !keeps_digits) {
            audio.typed = None;
        }
        let Some(verb) = self.verb() else {
            self.step = ScriptStep::Ending(ScriptEnd::Finished);
            return self.end_screening();
        };
        self.step = match verb {
            Verb::Dial(_)
            | Verb::Connect { .. }
            | Verb::StartStream(_)
            | Verb::StopStream(_)
            | Verb::Record(_)
            | Verb::Conference(_)
                if is_screening =>
            {
                let reason = format!("{} is not allowed while a party is screened", verb.name());
                ScriptStep::Ending(ScriptEnd::Failed(Self::failure_of(&reason)))
            }
            Verb::Dial(_) if verb.audio_need().is_none() => ScriptStep::Routing(0),
            Verb::Dial(_)
            | Verb::Play { .. }
            | Verb::SendDigits(_)
            | Verb::Gather(_)
            | Verb::Connect { .. }
            | Verb::StartStream(_)
            | Verb::Record(_)
            | Verb::Conference(_) => ScriptStep::AwaitingAudio(at),
            Verb::StopStream(name) => {
                let name = name.clone();
                // A stream's SID ends with its number.
                let number = name.strip_prefix("MZ").and_then(|sid| sid.get(20..));
                let number = number.and_then(|digits| u16::from_str_radix(digits, 16).ok());
                self.close_streams(|stream| {
                    stream.settings.name.as_ref() == Some(&name) || number == Some(stream.number)
                });
                return self.run_next(at);
            }
            Verb::Reject { is_busy } => {
                ScriptStep::Ending(ScriptEnd::Rejected(if *is_busy { 486 } else { 603 }))
            }
            Verb::Redirect(endpoint) => return self.request(endpoint.clone(), None, None),
            Verb::Pause(length) => ScriptStep::Paused(at + *length),
            Verb::Hangup => ScriptStep::Ending(ScriptEnd::Finished),
        };
    }

    pub(crate) fn close_streams(&mut self, is_closed: impl Fn(&Stream) -> bool) {
        if let Some(audio) = &mut self.audio {
            audio.streams.retain(|stream| !is_closed(stream));
        }
    }

    /// Returns to the `Dial` whose party is being screened, if there is one.
    pub(crate) fn end_screening(&mut self) {
        let Some(screening) = self.screening.take() else { return };
        self.verbs = screening.verbs;
        self.position = screening.position;
        self.step = ScriptStep::Dialing(screening.next);
        self.audio.iter_mut().for_each(|audio| audio.typed = None);
    }

    /// Returns the party that is dialed if the application fails.
    pub(crate) fn fallback_to(&self) -> Option<Destination> {
        self.application.as_ref().filter(|_| self.screening.is_none())?.fallback_to.clone()
    }

    /// Starts the verb after the current one.
    pub(crate) fn run_next(&mut self, at: Millis) {
        self.position = self.position.saturating_add(1);
        self.run(at);
    }

    /// Continues with the response to the latest request, or with the fallback if it has failed.
    pub(crate) fn fetched(&mut self, result: &Result<Document, Cause>, at: Millis) {
        self.verbs = match (result, self.fallback_to()) {
            (Ok(document), _) => {
                self.cookies = document.cookies.clone().or(self.cookies.take());
                document.verbs.clone()
            }
            (Err(_), Some(party)) => vec![Verb::Dial(DialVerb::to(party))],
            (Err(cause), None) => {
                self.step = ScriptStep::Ending(ScriptEnd::Failed(cause.clone()));
                return;
            }
        };
        self.position = 0;
        self.run(at);
    }

    /// Returns the position in the current `Dial` of the party that has a target.
    pub(crate) fn party_of(&self, target: u16) -> u8 {
        self.dialed.iter().rfind(|(first, _)| *first <= target).map_or(0, |(_, party)| *party)
    }

    /// Continues the current `Dial` at a position. It ends if it has no party there, unless
    /// `is_ringing`.
    pub(crate) fn route(&mut self, party: u8, is_ringing: bool, at: Millis) {
        if self.dial().is_some_and(|dial| usize::from(party) < dial.parties.len()) {
            self.step = ScriptStep::Routing(party);
        } else if is_ringing {
            self.step = ScriptStep::Dialing(party);
        } else {
            let failure = self.failure.as_ref();
            let (status, sip_status, party) = failure
                .map_or((CallStatus::Failed, 480, 0), |failure| {
                    (failure.disposition.into(), failure.cause.status, failure.party)
                });
            self.finish_dial(status, sip_status, party, Duration::ZERO, at);
        }
    }

    /// Ends the current `Dial`: requests its `action`, or else starts the next verb.
    pub(crate) fn finish_dial(
        &mut self,
        status: CallStatus,
        sip_status: u16,
        party: u8,
        duration: Duration,
        at: Millis,
    ) {
        let dialed = self.dialed.iter().find(|(_, position)| *position == party);
        let child = dialed.map(|(first, _)| crate::ChildCall::number_of(*first));
        let party =
            self.dial().and_then(|dial| Some(dial.parties.get(usize::from(party))?.to.clone()));
        match self.dial().and_then(|dial| dial.action.clone()) {
            Some(action) => {
                let outcome = DialOutcome {
                    status,
                    sip_status,
                    party,
                    child,
                    duration,
                    call_status: None,
                    conference: None,
                };
                self.request(action, Some(outcome), None);
            }
            None => self.run_next(at),
        }
    }

    /// Numbers the next request. Its response replaces all verbs.
    pub(crate) fn request(
        &mut self,
        endpoint: Endpoint,
        dialed: Option<DialOutcome>,
        audio: Option<AudioOutcome>,
    ) {
        self.verbs = Vec::new();
        self.position = 0;
        if self.recent_fetches >= MAX_FETCHES || self.fetches == u16::MAX {
            self.step = ScriptStep::Ending(ScriptEnd::Failed(Self::too_many_requests()));
        } else {
            self.fetches += 1;
            self.recent_fetches += 1;
            self.step = ScriptStep::Fetching { endpoint, dialed, audio };
        }
    }

    /// Returns the cause of a call whose application has failed for this reason.
    #[must_use]
    pub fn failure_of(reason: &str) -> Cause {
        let cause = EndReason::ApplicationFailed.cause_with(BAD_GATEWAY, reason);
        Self::bounded(&cause)
    }

    /// Returns the cause of a call whose script needs more than [`MAX_FETCHES`] requests.
    #[must_use]
    pub fn too_many_requests() -> Cause {
        Self::failure_of(&format!("more than {MAX_FETCHES} requests in a row without audio"))
    }

    /// Returns the cause of a call whose script has used up its [`MAX_STEPS`].
    #[must_use]
    pub fn too_many_steps() -> Cause {
        Self::failure_of(&format!("more than {MAX_STEPS} requests, pauses and skipped parties"))
    }

    /// Counts a step. The last one ends the script, unless parties are ringing.
    pub(crate) fn count_step(&mut self, is_ringing: bool) {
        self.steps = self.steps.saturating_add(1);
        if self.steps >= MAX_STEPS && !is_ringing && !matches!(self.step, ScriptStep::Ending(_)) {
            self.step = ScriptStep::Ending(ScriptEnd::Failed(Self::too_many_steps()));
        }
    }

    /// Shortens the text of a cause to [`limits::MAX_CAUSE_BYTES`].
    #[must_use]
    pub fn bounded(cause: &Cause) -> Cause {
        let fits =
            |(at, character): &(usize, char)| at + character.len_utf8() <= limits::MAX_CAUSE_BYTES;
        let text: String =
            cause.text.char_indices().take_while(fits).map(|(_, character)| character).collect();
        Cause { text: text.into(), ..*cause }
    }
}

impl Program {
    /// Returns the request whose response the script of `call` waits for.
    #[must_use]
    pub fn fetch(&self, call: CallId, is_answered: bool) -> Option<Fetch> {
        let ScriptStep::Fetching { endpoint, dialed, audio } = &self.script.step else {
            return None;
        };
        let known = self.script.application.as_ref();
        let has_hung_up = audio.as_ref().is_some_and(|audio| audio.has_call_ended);
        let ended = dialed.as_ref().and_then(|dialed| dialed.call_status);
        let ended = ended.or(has_hung_up.then_some(CallStatus::Completed));
        let active = if is_answered { CallStatus::InProgress } else { CallStatus::Ringing };
        // A call that has ended has nothing to fall back to, and neither has a party that is screened.
        let fallbacks = known.filter(|_| ended.is_none() && self.script.screening.is_none());
        Some(Fetch {
            call,
            number: self.script.fetches,
            application: Application {
                name: known.and_then(|application| application.name.clone()),
                endpoint: endpoint.clone(),
                fallback: fallbacks.and_then(|application| application.fallback.clone()),
                fallback_to: fallbacks.and_then(|application| application.fallback_to.clone()),
                timeout: known.map_or(FETCH_TIMEOUT, |application| application.timeout),
            },
            tenant: self.tenant.clone(),
            origin: self.origin,
            dialect: self.dialect,
            from: self.from.clone(),
            to: self.to.clone(),
            status: ended.unwrap_or(active),
            metadata: self.metadata.clone(),
            caller: self.caller.clone(),
            child: None,
            dialed: dialed.clone(),
            gathered: audio.as_ref().and_then(|audio| audio.gathered.clone()),
            recorded: self
                .script
                .recording
                .as_ref()
                .and_then(|own| Some((own.number, own.length?))),
            cookies: self.script.cookies.clone(),
        })
    }

    /// Returns the failure that ended the script, if the call's cause `end` conceals it from a caller of
    /// another tenant. Only the program's tenant may see it.
    #[must_use]
    pub fn concealed_failure(&self, end: &Cause) -> Option<&Cause> {
        let script = (end.reason == EndReason::ScriptEnded).then_some(&self.script)?;
        if let ScriptStep::Ending(ScriptEnd::Failed(cause)) = &script.step {
            return Some(cause);
        }
        let is_finished = script.step == ScriptStep::Ending(ScriptEnd::Finished);
        let cause = script.failure.as_ref().map(|failure| &failure.cause);
        cause.filter(|cause| is_finished && cause.reason == EndReason::NotDialed)
    }
}

impl CallRecord {
    /// Returns the script of a programmed call.
    #[must_use]
    pub fn script(&self) -> Option<&Script> {
        self.program.as_ref().map(|program| &program.script)
    }

    /// Returns the number of the script's `Conference` step and how it joins, while it is at one.
    #[must_use]
    pub fn conferring(&self) -> Option<(u16, &JoinSettings)> {
        let script = self.script()?;
        let ScriptStep::Conferring { number, .. } = script.step else { return None };
        let Verb::Conference(conference) = script.verb()? else { return None };
        Some((number, &conference.join))
    }

    /// Returns the conference that the script's `Conference` step has joined.
    #[must_use]
    pub fn joined_conference(&self) -> Option<ConferenceId> {
        self.script()?.step.conference()
    }

    /// Notes the conference to which apply has added the call.
    pub fn set_conference(&mut self, id: ConferenceId) {
        if let Some(program) = self.program.as_deref_mut()
            && let ScriptStep::Conferring { conference, .. } = &mut program.script.step
        {
            *conference = Some(id);
        }
    }

    /// Returns whether an API request has placed the call, which then has no inbound leg.
    #[must_use]
    pub fn is_placed(&self) -> bool {
        self.program.as_ref().is_some_and(|program| program.origin == Origin::Api)
    }

    /// Returns whether the call was admitted only to be rejected with a CDR.
    #[must_use]
    pub fn is_unroutable(&self) -> bool {
        self.targets.is_empty() && self.program.is_none()
    }

    /// Returns the end for which the script dials.
    #[must_use]
    pub fn scripted_side(&self) -> Option<Side> {
        self.program.as_ref().map(|program| program.anchor().other())
    }

    /// Returns the leg of the party that is being screened.
    #[must_use]
    pub fn screened(&self) -> Option<LegId> {
        Some(self.script()?.screening.as_ref()?.leg)
    }

    /// Returns the leg for which the script's verbs run: the party that is being screened, or else the
    /// anchor.
    #[must_use]
    pub fn listener(&self) -> Option<LegId> {
        self.screened().or_else(|| self.end_leg(self.program.as_ref()?.anchor()))
    }

    /// Returns whether the anchor is in the call, and no party is connected to it or being dialed.
    #[must_use]
    pub fn is_anchor_alone(&self) -> bool {
        let is_alone = match self.phase {
            Phase::Inviting => !self.is_placed() && self.pending().next().is_none(),
            Phase::Confirmed => !self.is_dialing() && self.vacant_end() == self.scripted_side(),
            Phase::Answered | Phase::Finished => false,
        };
        is_alone && self.program.is_some() && self.cancel.is_none()
    }

    /// Returns whether further parties are to be added to the current round. Its INVITEs wait for
    /// that, because the INVITE to one of several targets differs from that to a single one.
    #[must_use]
    pub fn is_gathering(&self) -> bool {
        self.script().is_some_and(|script| script.next_party().is_some())
            && self.pending().next().is_some()
    }

    /// Returns whether the script is about to dial or skip a party.
    #[must_use]
    pub fn is_routing(&self) -> bool {
        self.script().is_some_and(|script| script.next_party().is_some())
            && (self.is_anchor_alone() || (self.is_gathering() && self.cancel.is_none()))
    }

    /// Returns the leg that the script can hang up now, while the anchor stays.
    #[must_use]
    pub fn droppable_party(&self) -> Option<LegId> {
        self.end_leg(self.scripted_side()?).filter(|_| self.may_replace())
    }

    /// Returns whether an unanswered call continues if the targets that are being tried fail.
    #[must_use]
    pub fn outlasts_dialing(&self) -> bool {
        self.program.is_some()
            && (self.phase, &self.controller) == (Phase::Inviting, &Controller::Bridge)
            && self.pending().next().is_some()
            && self.cancel.is_none_or(CancelCause::concerns_party)
    }

    /// Returns whether a cancellation takes effect. The first cause wins, unless it gives up only a
    /// party of the script and this one gives up the call.
    #[must_use]
    pub fn may_cancel(&self, cause: CancelCause) -> bool {
        self.cancel.is_none() || (self.outlasts_dialing() && !cause.concerns_party())
    }
}
