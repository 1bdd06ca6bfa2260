//! A verb as its author wrote it, and its validation. TwiML is translated to this JSON form first.

mod conference;
mod recording;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use holdline_model::audio::{
    MAX_SPEECH_BYTES, Recognition, RepeatedSound, Sound, Speech, StreamSettings, Tracks,
};
use holdline_model::program::{
    CallEventKind, ConferenceVerb, DialVerb, DialedParty, Endpoint, GatherVerb, HttpMethod,
    MAX_HINTS_BYTES, MAX_PARTIES, MAX_PENDING_DIGITS, MAX_URL_BYTES, MAX_VERBS, SpeechInput,
    StatusCallback, Verb, check_headers,
};
use holdline_model::prompt::PromptRecord;
use serde::Deserialize;
use serde_json::Value;
use url::Url;

pub(crate) use self::conference::WrittenConference;
pub use self::conference::{beeps, conference_events};
pub use self::recording::recording_events;
pub(crate) use self::recording::{WrittenRecord, WrittenRecording};
use crate::error::DocumentError;
use crate::twilio;

type Parsed<T> = Result<T, DocumentError>;

/// The names of the verbs in JSON.
const VERBS: [&str; 12] = [
    "say", "play", "gather", "record", "dial", "connect", "start", "stop", "pause", "redirect",
    "reject", "hangup",
];

/// The maximum length of the name of a voice or of a language.
const MAX_VOICE_BYTES: usize = 64;

/// The silence that ends speech if its timeout is `auto`, and the least that can be chosen.
const SHORTEST_SPEECH_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Deserialize)]
#[serde(tag = "verb", rename_all = "lowercase", deny_unknown_fields)]
pub(crate) enum WrittenVerb {
    Say {
        text: String,
        voice: Option<String>,
        language: Option<String>,
        #[serde(rename = "loop")]
        times: Option<u64>,
        early: Option<bool>,
    },
    Play {
        url: Option<String>,
        digits: Option<String>,
        #[serde(rename = "loop")]
        times: Option<u64>,
        early: Option<bool>,
    },
    Gather(WrittenGather),
    Record(Box<WrittenRecord>),
    Dial(Box<WrittenDial>),
    Connect {
        stream: WrittenStream,
        action: Option<String>,
        method: Option<String>,
    },
    Start {
        stream: WrittenStream,
    },
    Stop {
        stream: String,
    },
    Pause {
        length_s: Option<u64>,
    },
    Redirect {
        url: String,
        method: Option<String>,
    },
    Reject {
        reason: Option<String>,
    },
    // With braces, unknown fields are rejected.
    Hangup {},
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WrittenGather {
    #[serde(default)]
    pub(crate) prompts: Vec<WrittenVerb>,
    pub(crate) input: Option<String>,
    pub(crate) num_digits: Option<u64>,
    pub(crate) finish_on_key: Option<String>,
    pub(crate) timeout_s: Option<u64>,
    pub(crate) barge_in: Option<bool>,
    pub(crate) action: Option<String>,
    pub(crate) method: Option<String>,
    pub(crate) action_on_empty_result: Option<bool>,
    pub(crate) language: Option<String>,
    pub(crate) hints: Option<String>,
    pub(crate) speech_timeout_s: Option<SpeechTimeout>,
}

#[derive(Debug, Deserialize)]
#[serde(untagged, expecting = "`speech_timeout_s` must be a number or \"auto\"")]
pub(crate) enum SpeechTimeout {
    Seconds(u64),
    Word(String),
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WrittenDial {
    pub(crate) to: Option<Parties>,
    pub(crate) conference: Option<WrittenConference>,
    pub(crate) sequential: Option<bool>,
    pub(crate) caller_id: Option<String>,
    pub(crate) timeout_s: Option<u64>,
    pub(crate) time_limit_s: Option<u64>,
    pub(crate) hangup_on_star: Option<bool>,
    pub(crate) action: Option<String>,
    pub(crate) method: Option<String>,
    pub(crate) record: Option<String>,
    pub(crate) recording_track: Option<String>,
    #[serde(default)]
    pub(crate) recording: WrittenRecording,
}

#[derive(Debug, Deserialize)]
#[serde(
    untagged,
    expecting = "`to` must be a party or an array of parties, each a string or an object with \
                 `to` and only known fields"
)]
pub(crate) enum Parties {
    // Arrays come first, because serde also reads a struct from an array.
    Several(Vec<Self>),
    Plain(String),
    Detailed(Box<WrittenParty>),
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WrittenParty {
    pub(crate) to: String,
    pub(crate) send_digits: Option<String>,
    pub(crate) url: Option<String>,
    pub(crate) method: Option<String>,
    pub(crate) status_callback: Option<String>,
    pub(crate) status_callback_method: Option<String>,
    #[serde(default)]
    pub(crate) status_callback_events: Vec<String>,
    #[serde(default)]
    pub(crate) headers: BTreeMap<String, String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WrittenStream {
    pub(crate) url: String,
    pub(crate) name: Option<String>,
    pub(crate) track: Option<String>,
    #[serde(default)]
    pub(crate) parameters: BTreeMap<String, String>,
}

pub(crate) fn from_json(text: &str) -> Parsed<Vec<WrittenVerb>> {
    let verbs: Vec<Value> = serde_json::from_str(text).map_err(DocumentError::malformed)?;
    let read = |mut verb: Value| {
        normalize_name(&mut verb)?;
        let prompts = verb.get_mut("prompts").and_then(Value::as_array_mut);
        prompts.into_iter().flatten().try_for_each(normalize_name)?;
        WrittenVerb::deserialize(verb).map_err(DocumentError::malformed)
    };
    verbs.into_iter().map(read).collect()
}

fn normalize_name(verb: &mut Value) -> Parsed<()> {
    if let Some(Value::String(name)) = verb.get_mut("verb") {
        if !VERBS.iter().any(|known| known.eq_ignore_ascii_case(name)) {
            return Err(DocumentError::unknown(name));
        }
        name.make_ascii_lowercase();
    }
    Ok(())
}

/// Validates verbs. A `Say` without text is left out, and a `Play` of digits and a file gives two.
pub(crate) fn validate(written: Vec<WrittenVerb>, base: Option<&str>) -> Parsed<Vec<Verb>> {
    if written.len() > MAX_VERBS {
        return Err(DocumentError::TooManyVerbs);
    }
    let mut verbs = Vec::new();
    for verb in written {
        if let WrittenVerb::Play { digits: Some(text), .. } = &verb {
            verbs.push(Verb::SendDigits(digits(text)?));
        }
        verbs.extend(verb.validate(base)?);
    }
    Ok(verbs)
}

impl WrittenVerb {
    fn validate(self, base: Option<&str>) -> Parsed<Option<Verb>> {
        Ok(Some(match self {
            Self::Say { text, .. } if text.trim().is_empty() => return Ok(None),
            Self::Say { text, voice, language, times, early } => {
                play(speech(&text, voice.as_deref(), language.as_deref())?, times, early)?
            }
            Self::Play { url: Some(url), times, early, .. } => {
                play(sound(&url, base)?, times, early)?
            }
            Self::Play { digits: Some(_), .. } => return Ok(None),
            Self::Play { .. } => return Err(DocumentError::malformed("Play has no URL")),
            Self::Gather(gather) => Verb::Gather(gather.validate(base)?),
            Self::Record(record) => Verb::Record(Box::new(record.validate(base)?)),
            Self::Dial(dial) => dial.validate(base)?,
            Self::Connect { stream, action, method } => {
                let stream = stream.validate(base)?;
                if stream.tracks != Tracks::Inbound {
                    let what = "another track than inbound_track in Connect";
                    return Err(DocumentError::Unsupported(what.to_owned()));
                }
                Verb::Connect { stream, action: optional(base, action, method.as_deref())? }
            }
            Self::Start { stream } => Verb::StartStream(stream.validate(base)?),
            Self::Stop { stream } => Verb::StopStream(stream),
            Self::Pause { length_s } => {
                Verb::Pause(seconds("length", length_s.unwrap_or(1), 0..=14_400)?)
            }
            Self::Redirect { url, method } => {
                Verb::Redirect(resolve(base, &url, method.as_deref())?)
            }
            Self::Reject { reason } => {
                let choices = [("rejected", false), ("busy", true)];
                Verb::Reject { is_busy: choice("reason", reason.as_deref(), &choices)? }
            }
            Self::Hangup {} => Verb::Hangup,
        }))
    }
}

impl WrittenGather {
    fn validate(self, base: Option<&str>) -> Parsed<GatherVerb> {
        let timeout = seconds("timeout", self.timeout_s.unwrap_or(5), 0..=600)?;
        let speech = self.speech(timeout)?;
        let prompts = validate(self.prompts, base)?.into_iter().map(|verb| {
            let cause = "Gather can only say, play a file and pause";
            prompt(verb).ok_or_else(|| DocumentError::malformed(cause))
        });
        let finish_on = finish_keys(self.finish_on_key.as_deref().unwrap_or("#"))?;
        let count = |count| within("number of digits", count, 1..=MAX_PENDING_DIGITS as u64);
        let action = self.action.or_else(|| base.map(str::to_owned));
        Ok(GatherVerb {
            prompts: prompts.collect::<Parsed<_>>()?,
            allows_barge_in: self.barge_in.unwrap_or(true),
            digits: self.num_digits.map(count).transpose()?,
            finish_on,
            timeout,
            action: optional(base, action, self.method.as_deref())?,
            acts_on_empty: self.action_on_empty_result.unwrap_or(false),
            speech,
        })
    }

    /// Returns how speech is taken, if it is among the inputs.
    fn speech(&self, timeout: Duration) -> Parsed<Option<Box<SpeechInput>>> {
        let input = self.input.as_deref().unwrap_or("dtmf").replace(',', " ");
        let is_speech = |word| choice("input", Some(word), &[("dtmf", false), ("speech", true)]);
        let inputs = input.split_whitespace().map(is_speech).collect::<Parsed<Vec<bool>>>()?;
        if !inputs.contains(&true) {
            return Ok(None);
        }
        let ends_after = match &self.speech_timeout_s {
            None => timeout,
            Some(SpeechTimeout::Seconds(value)) => seconds("speech timeout", *value, 0..=60)?,
            Some(SpeechTimeout::Word(word)) => {
                choice("speech timeout", Some(word.as_str()), &[("auto", Duration::ZERO)])?
            }
        };
        // Twilio allows far more hints than a speech-to-text service reads, so the rest is dropped.
        let hints = self.hints.as_deref().map(|hints| {
            let hints = hints.replace(char::is_control, " ");
            let end = (0..=MAX_HINTS_BYTES).rfind(|end| hints.is_char_boundary(*end));
            hints[..end.unwrap_or_default()].to_owned()
        });
        let language = plain_name(self.language.as_deref().unwrap_or("en-US"));
        Ok(Some(Box::new(SpeechInput {
            recognition: Recognition { language, hints },
            ends_after: ends_after.max(SHORTEST_SPEECH_TIMEOUT),
            allows_digits: inputs.contains(&false),
        })))
    }
}

impl WrittenDial {
    fn validate(self, base: Option<&str>) -> Parsed<Verb> {
        let parties = self.to.map(Parties::into_list).unwrap_or_default();
        let time_limit = self.time_limit_s.map(|limit| seconds("time limit", limit, 1..=86_400));
        let time_limit = time_limit.transpose()?;
        let action = optional(base, self.action, self.method.as_deref())?;
        let track = self.recording_track.as_deref();
        let recording = self.recording.of_dial(self.record.as_deref(), track, base)?;
        let leaves_on_star = self.hangup_on_star.unwrap_or(false);
        if let Some(conference) = self.conference {
            if !parties.is_empty() {
                return Err(DocumentError::malformed("Dial has both a conference and a party"));
            }
            let join = conference.validate(base)?;
            let verb = ConferenceVerb { join, time_limit, leaves_on_star, action, recording };
            return Ok(Verb::Conference(Box::new(verb)));
        }
        if leaves_on_star {
            let what = "hangupOnStar in a Dial without a conference";
            return Err(DocumentError::Unsupported(what.to_owned()));
        }
        if !(1..=MAX_PARTIES).contains(&parties.len()) {
            let count = parties.len();
            let cause = format!("Dial has {count} parties, but needs from 1 to {MAX_PARTIES}");
            return Err(DocumentError::Malformed(cause));
        }
        let timeout = self.timeout_s.map(|timeout| seconds("timeout", timeout, 1..=600));
        let caller_id = self.caller_id.map(|text| {
            twilio::party(&text).map_err(|error| DocumentError::invalid("caller ID", &text, error))
        });
        Ok(Verb::Dial(DialVerb {
            parties: parties
                .into_iter()
                .map(|party| party.validate(base))
                .collect::<Parsed<_>>()?,
            is_sequential: self.sequential.unwrap_or(false),
            caller_id: caller_id.transpose()?.map(|caller_id| caller_id.to_string()),
            timeout: timeout.transpose()?.unwrap_or(DialVerb::TIMEOUT),
            time_limit,
            action,
            recording: recording.map(Box::new),
        }))
    }
}

impl Parties {
    fn into_list(self) -> Vec<WrittenParty> {
        match self {
            Self::Several(parties) => parties.into_iter().flat_map(Self::into_list).collect(),
            Self::Plain(to) => vec![WrittenParty { to, ..WrittenParty::default() }],
            Self::Detailed(party) => vec![*party],
        }
    }
}

impl WrittenParty {
    fn validate(self, base: Option<&str>) -> Parsed<DialedParty> {
        use CallEventKind::{Answered, Completed, Initiated, Ringing};
        let (to, mut headers) = twilio::party_with_headers(&self.to)
            .map_err(|error| DocumentError::invalid("party", &self.to, error))?;
        headers.extend(self.headers);
        check_headers(&headers)
            .map_err(|cause| DocumentError::invalid("party", &self.to, cause))?;
        let kinds = [Initiated, Ringing, Answered, Completed].map(|kind| (kind.as_str(), kind));
        let events = self.status_callback_events.iter();
        let events = events.map(|name| choice("status callback event", Some(name), &kinds));
        let mut events = events.collect::<Parsed<Vec<_>>>()?;
        events.extend(events.is_empty().then_some(Completed));
        events.sort_unstable();
        events.dedup();
        let callback =
            optional(base, self.status_callback, self.status_callback_method.as_deref())?;
        Ok(DialedParty {
            to,
            send_digits: self.send_digits.as_deref().map(digits).transpose()?.unwrap_or_default(),
            url: optional(base, self.url, self.method.as_deref())?,
            callback: callback.map(|endpoint| StatusCallback { endpoint, events }),
            headers,
        })
    }
}

impl WrittenStream {
    fn validate(self, base: Option<&str>) -> Parsed<StreamSettings> {
        let base = base.map(|base| base.replacen("http", "ws", 1));
        let tracks = [
            ("inbound_track", Tracks::Inbound),
            ("outbound_track", Tracks::Outbound),
            ("both_tracks", Tracks::Both),
        ];
        Ok(StreamSettings {
            url: absolute(base.as_deref(), &self.url, ["wss", "ws"])?,
            name: self.name,
            tracks: choice("track", self.track.as_deref(), &tracks)?,
            parameters: self.parameters.into_iter().collect(),
        })
    }
}

fn play(sound: Sound, times: Option<u64>, early: Option<bool>) -> Parsed<Verb> {
    let times = within("loop", times.unwrap_or(1), 0..=1_000)?;
    Ok(Verb::Play { sound: RepeatedSound { sound, times }, is_early: early.unwrap_or(false) })
}

fn speech(text: &str, voice: Option<&str>, language: Option<&str>) -> Parsed<Sound> {
    let words = text.split(|letter: char| letter.is_whitespace() || letter.is_control());
    let text = words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ");
    if !(1..=MAX_SPEECH_BYTES).contains(&text.len()) {
        let expected = format!("expected from 1 to {MAX_SPEECH_BYTES} bytes");
        return Err(DocumentError::invalid("text", &text, expected));
    }
    let voice = voice.and_then(plain_name);
    Ok(Sound::Speech(Speech { text, voice, language: language.and_then(plain_name) }))
}

/// Cleans the name of a voice or a language. Twilio has voices such as `Polly.Léa`, so other characters
/// are dropped instead of rejected. A command must not be able to mistake the name for an option.
fn plain_name(name: &str) -> Option<String> {
    let rest = name.chars().skip_while(|letter| !letter.is_ascii_alphanumeric());
    let kept = rest.filter(|letter| letter.is_ascii_alphanumeric() || "._-".contains(*letter));
    Some(kept.take(MAX_VOICE_BYTES).collect::<String>()).filter(|name| !name.is_empty())
}

fn finish_keys(keys: &str) -> Parsed<String> {
    if keys.len() > 12 || !keys.chars().all(|key| "0123456789*#".contains(key)) {
        let expected = "expected keys among 0-9, * and #, or none";
        return Err(DocumentError::invalid("finish key", keys, expected));
    }
    Ok(keys.to_owned())
}

/// Returns the sound of a `Play`, a `Say` or a `Pause`.
pub(crate) fn prompt(verb: Verb) -> Option<RepeatedSound> {
    match verb {
        Verb::Play { sound, .. } => Some(sound),
        Verb::Pause(length) => Some(RepeatedSound { sound: Sound::Silence(length), times: 1 }),
        _ => None,
    }
}

/// Parses `prompt:NAME`, or the URL of an audio file or of a recording. A relative one is resolved
/// against `base`.
///
/// # Errors
/// The name or the URL is malformed.
pub fn sound(text: &str, base: Option<&str>) -> Result<Sound, DocumentError> {
    match text.strip_prefix("prompt:") {
        Some(name) if PromptRecord::is_valid_name(name) => Ok(Sound::Prompt(name.into())),
        Some(name) => {
            let expected = "expected a name of letters, digits, dots, hyphens and underscores";
            Err(DocumentError::invalid("prompt", name, expected))
        }
        None => resolve(base, text, None).map(|Endpoint { url, .. }| {
            twilio::parse_recording_url(&url).map_or(Sound::Url(url), Sound::Recording)
        }),
    }
}

/// Returns digits in the form of an order. Twilio's `W` waits for a whole second.
fn digits(text: &str) -> Parsed<String> {
    let digits = text.replace('W', "ww").replace(' ', "");
    let is_valid = digits.chars().all(|digit| "0123456789*#ABCDw".contains(digit));
    if !is_valid || !(1..=MAX_PENDING_DIGITS).contains(&digits.len()) {
        let expected = format!("expected from 1 to {MAX_PENDING_DIGITS} of 0-9, *, #, A-D and w");
        return Err(DocumentError::invalid("digits", text, expected));
    }
    Ok(digits)
}

/// Returns the value that a word stands for. The first choice is the default.
pub(crate) fn choice<T: Copy>(
    what: &'static str,
    word: Option<&str>,
    choices: &[(&str, T)],
) -> Parsed<T> {
    let is_chosen = |name: &str| word.is_none_or(|word| word.eq_ignore_ascii_case(name));
    choices.iter().find(|(name, _)| is_chosen(name)).map(|(_, value)| *value).ok_or_else(|| {
        let names: Vec<_> = choices.iter().map(|(name, _)| *name).collect();
        let expected = format!("expected {}", names.join(" or "));
        DocumentError::invalid(what, word.unwrap_or_default(), expected)
    })
}

fn within<T: TryFrom<u64>>(
    what: &'static str,
    value: u64,
    range: RangeInclusive<u64>,
) -> Parsed<T> {
    T::try_from(value).ok().filter(|_| range.contains(&value)).ok_or_else(|| {
        let expected = format!("expected from {} to {}", range.start(), range.end());
        DocumentError::invalid(what, &value.to_string(), expected)
    })
}

fn seconds(what: &'static str, value: u64, range: RangeInclusive<u64>) -> Parsed<Duration> {
    within(what, value, range).map(Duration::from_secs)
}

/// Validates an absolute URL and its method, which is POST by default. The address policy is applied
/// when the URL is requested.
///
/// # Errors
/// The URL is malformed, too long or neither HTTP nor HTTPS, or the method is neither GET nor POST.
pub fn endpoint(url: &str, method: Option<&str>) -> Result<Endpoint, DocumentError> {
    resolve(None, url, method)
}

fn optional(
    base: Option<&str>,
    url: Option<String>,
    method: Option<&str>,
) -> Parsed<Option<Endpoint>> {
    url.map(|url| resolve(base, &url, method)).transpose()
}

fn resolve(base: Option<&str>, url: &str, method: Option<&str>) -> Parsed<Endpoint> {
    let url = absolute(base, url, ["https", "http"])?;
    let methods = [("POST", HttpMethod::Post), ("GET", HttpMethod::Get)];
    Ok(Endpoint { url, method: choice("method", method, &methods)? })
}

/// Resolves a URL that must have one of two schemes, of which an error recommends the first.
fn absolute(base: Option<&str>, url: &str, schemes: [&str; 2]) -> Parsed<String> {
    let base = base.and_then(|base| Url::parse(base).ok());
    let resolved = Url::options().base_url(base.as_ref()).parse(url).ok();
    let resolved = resolved.filter(|url| schemes.contains(&url.scheme()));
    let Some(mut resolved) = resolved.filter(|url| url.as_str().len() <= MAX_URL_BYTES) else {
        let [scheme, _] = schemes;
        let expected =
            format!("expected an absolute {scheme}:// URL of up to {MAX_URL_BYTES} bytes");
        return Err(DocumentError::invalid("URL", url, expected));
    };
    resolved.set_fragment(None);
    Ok(resolved.into())
}
