//! Rejects the programs and documents that are too large for a command.

use crate::audio::{MAX_SPEECH_BYTES, RepeatedSound, Sound, StreamSettings};
use crate::call::script::bytes_of_stream;
use crate::conference::{ConferenceOrder, ConferenceSettings, MAX_MUSIC_SOUNDS, Music};
use crate::program::{
    Application, DialedParty, Document, Endpoint, Instructions, MAX_COOKIE_BYTES, MAX_HINTS_BYTES,
    MAX_LABEL_BYTES, MAX_METADATA_BYTES, MAX_PARTIES, MAX_PENDING_DIGITS, MAX_SCRIPT_BYTES,
    MAX_STREAM_BYTES, MAX_URL_BYTES, MAX_VERBS, Program, Verb,
};
use crate::{Rejection, limits};

impl Verb {
    /// Returns the limit that a document exceeds.
    #[must_use]
    pub fn exceeded_limit(verbs: &[Self]) -> Option<Rejection> {
        let of_verb = |verb: &Self| match verb {
            Self::Dial(dial) if dial.parties.is_empty() => {
                Some(Rejection::OutOfBounds { what: "the number of parties".to_owned() })
            }
            Self::Dial(dial) => exceeded(dial.parties.len(), MAX_PARTIES, "parties in one dial")
                .or_else(|| dial.parties.iter().find_map(DialedParty::exceeded_limit))
                .or_else(|| too_long(dial.caller_id.as_ref()?)),
            Self::Play { sound, .. } => sound_too_long(sound),
            Self::SendDigits(digits) => too_many_digits(digits.len()),
            Self::Gather(gather) => {
                exceeded(gather.prompts.len(), MAX_VERBS, "prompts in one gather")
                    .or_else(|| gather.prompts.iter().find_map(sound_too_long))
                    .or_else(|| too_many_digits(gather.digits?.into()))
                    .or_else(|| {
                        let hints = gather.speech.as_ref()?.recognition.hints.as_ref()?;
                        exceeded(hints.len(), MAX_HINTS_BYTES, "bytes of hints")
                    })
            }
            Self::Connect { stream, .. } | Self::StartStream(stream) => stream_too_large(stream),
            Self::Record(record) => too_many_digits(record.finish_on.len()),
            Self::Conference(conference) => {
                let mut names = conference.join.label.iter().chain([&conference.join.name]);
                let long =
                    names.find_map(|name| exceeded(name.len(), MAX_LABEL_BYTES, "bytes in a name"));
                long.or_else(|| conference.join.wait_music.exceeded_limit())
            }
            Self::Redirect(_)
            | Self::Reject { .. }
            | Self::Hangup
            | Self::Pause(_)
            | Self::StopStream(_) => None,
        };
        let longest_url = verbs.iter().flat_map(Self::urls).map(String::len).max();
        let count = exceeded(verbs.len(), MAX_VERBS, "verbs in one document");
        let bytes = verbs.iter().map(Self::stored_bytes).sum();
        count
            .or_else(|| verbs.iter().find_map(of_verb))
            .or_else(|| exceeded(longest_url?, MAX_URL_BYTES, "bytes in a URL"))
            .or_else(|| exceeded(bytes, MAX_SCRIPT_BYTES, "bytes in the verbs of one document"))
    }
}

impl Document {
    /// Returns the limit that is exceeded.
    #[must_use]
    pub fn exceeded_limit(&self) -> Option<Rejection> {
        Verb::exceeded_limit(&self.verbs).or_else(|| {
            exceeded(self.cookies.as_ref()?.len(), MAX_COOKIE_BYTES, "bytes of cookies")
        })
    }
}

impl DialedParty {
    fn exceeded_limit(&self) -> Option<Rejection> {
        too_long(&self.to.to_string()).or_else(|| too_many_digits(self.send_digits.len()))
    }
}

impl Application {
    fn exceeded_limit(&self) -> Option<Rejection> {
        url_too_long(&self.endpoint)
            .or_else(|| url_too_long(self.fallback.as_ref()?))
            .or_else(|| too_long(&self.fallback_to.as_ref()?.to_string()))
    }
}

impl Instructions {
    /// Returns the limit that is exceeded.
    #[must_use]
    pub fn exceeded_limit(&self) -> Option<Rejection> {
        match self {
            Self::Verbs(verbs) => Verb::exceeded_limit(verbs),
            Self::Application(application) => application.exceeded_limit(),
        }
    }
}

impl Program {
    /// Returns the limit that is exceeded.
    #[must_use]
    pub fn exceeded_limit(&self) -> Option<Rejection> {
        let metadata: usize =
            self.metadata.iter().map(|(key, value)| key.len() + value.len()).sum();
        exceeded(metadata, MAX_METADATA_BYTES, "bytes of metadata")
            .or_else(|| url_too_long(&self.callback.as_ref()?.endpoint))
            .or_else(|| self.script.application.as_ref()?.exceeded_limit())
            .or_else(|| Verb::exceeded_limit(&self.script.verbs))
    }
}

impl ConferenceSettings {
    /// Returns the limit that is exceeded.
    #[must_use]
    pub fn exceeded_limit(&self) -> Option<Rejection> {
        let out_of_bounds = |what: &str| Rejection::OutOfBounds { what: what.to_owned() };
        let is_oversized = self.recording.as_ref().is_some_and(|wanted| !wanted.is_within_limits());
        exceeded(self.name.len(), MAX_LABEL_BYTES, "bytes in a name")
            .or_else(|| self.name.is_empty().then(|| out_of_bounds("the length of the name")))
            .or_else(|| is_oversized.then(|| out_of_bounds("the size of the recording's settings")))
            .or_else(|| url_too_long(&self.callback.as_ref()?.endpoint))
    }
}

impl ConferenceOrder {
    /// Returns the limit that is exceeded.
    #[must_use]
    pub fn exceeded_limit(&self) -> Option<Rejection> {
        match self {
            Self::Update { change, .. } => change.hold_music.exceeded_limit(),
            Self::Announce { announcement, .. } => announcement.exceeded_limit(),
            Self::Remove { .. } | Self::Recording(_) | Self::End => None,
        }
    }
}

impl Music {
    fn exceeded_limit(&self) -> Option<Rejection> {
        let sounds = self.sounds(None);
        exceeded(sounds.len(), MAX_MUSIC_SOUNDS, "sounds of music or of an announcement")
            .or_else(|| sounds.iter().find_map(sound_too_long))
    }
}

fn exceeded(count: usize, limit: usize, what: &str) -> Option<Rejection> {
    (count > limit).then(|| Rejection::OverLimit { what: what.to_owned(), limit: limit as u64 })
}

fn too_many_digits(count: usize) -> Option<Rejection> {
    exceeded(count, MAX_PENDING_DIGITS, "digits")
}

fn sound_too_long(repeated: &RepeatedSound) -> Option<Rejection> {
    match &repeated.sound {
        Sound::Url(url) | Sound::Document { url, .. } => {
            exceeded(url.len(), MAX_URL_BYTES, "bytes in a URL")
        }
        Sound::Speech(speech) => exceeded(speech.text.len(), MAX_SPEECH_BYTES, "bytes in a text"),
        Sound::Prompt(_) | Sound::Tone(_) | Sound::Silence(_) | Sound::Recording(_) => None,
    }
}

fn stream_too_large(stream: &StreamSettings) -> Option<Rejection> {
    exceeded(bytes_of_stream(stream), MAX_STREAM_BYTES, "bytes in the settings of a stream")
}

fn too_long(party: &str) -> Option<Rejection> {
    exceeded(party.len(), limits::MAX_AOR_BYTES + "user:".len(), "bytes in a party")
}

fn url_too_long(endpoint: &Endpoint) -> Option<Rejection> {
    exceeded(endpoint.url.len(), MAX_URL_BYTES, "bytes in a URL")
}
