//! A verb as its author wrote it, and its validation. TwiML is translated to this JSON form first.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use holdline_model::audio::{
    MAX_SPEECH_BYTES, RepeatedSound, Sound, Speech, StreamSettings, Tracks,
};
use holdline_model::program::{
    CallEventKind, DialVerb, DialedParty, Endpoint, GatherVerb, HttpMethod, MAX_PARTIES,
    MAX_PENDING_DIGITS, MAX_URL_BYTES, MAX_VERBS, StatusCallback, Verb, check_headers,
};
use holdline_model::prompt::PromptRecord;
use serde::Deserialize;
use serde_json::Value;
use url::Url;

use crate::error::DocumentError;
use crate::twilio;

type Parsed<T> = Result<T, DocumentError>;

/// The names of the verbs in JSON.
const VERBS: [&str; 11] = [
    "say", "play", "gather", "dial", "connect", "start", "stop", "pause", "redirect", "reject",
    "hangup",
];

/// The maximum length of the name of a voice or of a language.
const MAX_VOICE_BYTES: usize = 64;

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
    Dial(WrittenDial),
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
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WrittenDial {
    pub(crate) to: Parties,
    pub(crate) sequential: Option<bool>,
    pub(crate) caller_id: Option<String>,
    pub(crate) timeout_s: Option<u64>,
    pub(crate) time_limit_s: Option<u64>,
    pub(crate) action: Option<String>,
    pub(crate) method: Option<String>,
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
            Self::Dial(dial) => Verb::Dial(dial.validate(base)?),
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
        let input = self.input.as_deref().unwrap_or_default();
        if input.to_ascii_lowercase().contains("speech") {
            return Err(DocumentError::Unsupported("speech as the input of Gather".to_owned()));
        }
        choice("input", self.input.as_deref(), &[("dtmf", ())])?;
        let prompts = validate(self.prompts, base)?.into_iter().map(|verb| match verb {
            Verb::Play { sound, .. } => Ok(sound),
            Verb::Pause(length) => Ok(RepeatedSound { sound: Sound::Silence(length), times: 1 }),
            _ => Err(DocumentError::malformed("Gather can only say, play a file and pause")),
        });
        let finish_on = self.finish_on_key.unwrap_or_else(|| "#".to_owned());
        if finish_on.len() > 12 || !finish_on.chars().all(|key| "0123456789*#".contains(key)) {
            let expected = "expected keys among 0-9, * and #, or none";
            return Err(DocumentError::invalid("finish key", &finish_on, expected));
        }
        let count = |count| within("number of digits", count, 1..=MAX_PENDING_DIGITS as u64);
        let action = self.action.or_else(|| base.map(str::to_owned));
        Ok(GatherVerb {
            prompts: prompts.collect::<Parsed<_>>()?,
            allows_barge_in: self.barge_in.unwrap_or(true),
            digits: self.num_digits.map(count).transpose()?,
            finish_on,
            timeout: seconds("timeout", self.timeout_s.unwrap_or(5), 0..=600)?,
            action: optional(base, action, self.method.as_deref())?,
            acts_on_empty: self.action_on_empty_result.unwrap_or(false),
        })
    }
}

impl WrittenDial {
    fn validate(self, base: Option<&str>) -> Parsed<DialVerb> {
        let parties = self.to.into_list();
        if !(1..=MAX_PARTIES).contains(&parties.len()) {
            let count = parties.len();
            let cause = format!("Dial has {count} parties, but needs from 1 to {MAX_PARTIES}");
            return Err(DocumentError::Malformed(cause));
        }
        let timeout = self.timeout_s.map(|timeout| seconds("timeout", timeout, 1..=600));
        let time_limit = self.time_limit_s.map(|limit| seconds("time limit", limit, 1..=86_400));
        let caller_id = self.caller_id.map(|text| {
            twilio::party(&text).map_err(|error| DocumentError::invalid("caller ID", &text, error))
        });
        Ok(DialVerb {
            parties: parties
                .into_iter()
                .map(|party| party.validate(base))
                .collect::<Parsed<_>>()?,
            is_sequential: self.sequential.unwrap_or(false),
            caller_id: caller_id.transpose()?.map(|caller_id| caller_id.to_string()),
            timeout: timeout.transpose()?.unwrap_or(DialVerb::TIMEOUT),
            time_limit: time_limit.transpose()?,
            action: optional(base, self.action, self.method.as_deref())?,
        })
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
    // Twilio has voices such as `Polly.Léa`, so other characters are dropped instead of rejected. A
    // command must not be able to mistake the name for an option.
    let plain = |name: &str| {
        let rest = name.chars().skip_while(|letter| !letter.is_ascii_alphanumeric());
        let kept = rest.filter(|letter| letter.is_ascii_alphanumeric() || "._-".contains(*letter));
        Some(kept.take(MAX_VOICE_BYTES).collect::<String>()).filter(|name| !name.is_empty())
    };
    let voice = voice.and_then(plain);
    Ok(Sound::Speech(Speech { text, voice, language: language.and_then(plain) }))
}

/// Parses `prompt:NAME`, or the URL of an audio file. A relative one is resolved against `base`.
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
        None => resolve(base, text, None).map(|endpoint| Sound::Url(endpoint.url)),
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
