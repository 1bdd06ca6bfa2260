//! The `Conference` of a `Dial`.

use holdline_model::audio::{RepeatedSound, Sound};
use holdline_model::conference::{
    ConferenceCallback, ConferenceEventKind, JoinSettings, MAX_CONFERENCE_NAME_BYTES,
    MAX_PARTICIPANTS, Music,
};
use holdline_model::recording::Channels;
use serde::Deserialize;

use super::recording::WrittenRecording;
use super::{Parsed, choice, optional, resolve, sound, within};
use crate::error::DocumentError;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WrittenConference {
    pub(crate) name: String,
    pub(crate) participant_label: Option<String>,
    pub(crate) muted: Option<bool>,
    pub(crate) beep: Option<String>,
    pub(crate) start_on_enter: Option<bool>,
    pub(crate) end_on_exit: Option<bool>,
    pub(crate) wait_url: Option<String>,
    pub(crate) wait_method: Option<String>,
    pub(crate) max_participants: Option<u64>,
    pub(crate) status_callback: Option<String>,
    pub(crate) status_callback_method: Option<String>,
    #[serde(default)]
    pub(crate) status_callback_events: Vec<String>,
    pub(crate) record: Option<String>,
    #[serde(default)]
    pub(crate) recording: WrittenRecording,
}

impl WrittenConference {
    pub(super) fn validate(self, base: Option<&str>) -> Parsed<JoinSettings> {
        let (beeps_on_enter, beeps_on_exit) = beeps(self.beep.as_deref())?;
        let wait_music = match self.wait_url.as_deref() {
            None => Music::Default,
            Some("") => Music::Silence,
            Some(url) => match sound(url, base)? {
                Sound::Url(_) => Music::Url(resolve(base, url, self.wait_method.as_deref())?),
                sound => Music::Sounds(vec![RepeatedSound { sound, times: 1 }]),
            },
        };
        let most = MAX_PARTICIPANTS as u64;
        let size = self.max_participants.unwrap_or(most);
        let modes = [
            ("do-not-record", false),
            ("record-from-start", true),
            ("false", false),
            ("true", true),
        ];
        let is_recorded = choice("record", self.record.as_deref(), &modes)?;
        let recording = self.recording.validate(Channels::Mono, base)?;
        let events = conference_events(&self.status_callback_events)?;
        let callback =
            optional(base, self.status_callback, self.status_callback_method.as_deref())?;
        Ok(JoinSettings {
            name: label("conference name", self.name)?,
            conference: None,
            label: self
                .participant_label
                .map(|text| label("participant label", text))
                .transpose()?,
            is_muted: self.muted.unwrap_or(false),
            starts_on_enter: self.start_on_enter.unwrap_or(true),
            ends_on_exit: self.end_on_exit.unwrap_or(false),
            beeps_on_enter,
            beeps_on_exit,
            wait_music,
            max_participants: within("maximum number of participants", size, 2..=most)?,
            recording: is_recorded.then_some(recording),
            callback: callback.map(|endpoint| ConferenceCallback { endpoint, events }),
        })
    }
}

fn label(what: &'static str, text: String) -> Parsed<String> {
    if !(1..=MAX_CONFERENCE_NAME_BYTES).contains(&text.len()) || text.contains(char::is_control) {
        let expected = format!("expected from 1 to {MAX_CONFERENCE_NAME_BYTES} bytes on one line");
        return Err(DocumentError::invalid(what, &text, expected));
    }
    Ok(text)
}

/// Parses Twilio's `beep`. Returns whether a participant's entry is signaled, and whether its exit is.
///
/// # Errors
/// The word is unknown.
pub fn beeps(word: Option<&str>) -> Result<(bool, bool), DocumentError> {
    let choices = [
        ("true", (true, true)),
        ("false", (false, false)),
        ("onEnter", (true, false)),
        ("onExit", (false, true)),
    ];
    choice("beep", word, &choices)
}

/// Parses Twilio's names of the events of a conference. The default is `start` and `end`.
///
/// # Errors
/// A name is unknown.
pub fn conference_events(names: &[String]) -> Result<Vec<ConferenceEventKind>, DocumentError> {
    let default = [ConferenceEventKind::Started, ConferenceEventKind::Ended];
    let mut events = if names.is_empty() { default.to_vec() } else { Vec::new() };
    for name in names {
        let expected = "expected start, end, join, leave, mute or hold";
        let kinds = ConferenceEventKind::selected_by(name)
            .ok_or_else(|| DocumentError::invalid("conference event", name, expected))?;
        events.extend_from_slice(kinds);
    }
    events.sort_unstable();
    events.dedup();
    Ok(events)
}
