//! Validates the settings of a recording, and those of a participant of a conference.

use holdline_api::{
    AnnouncementBody, ParticipantBody, ParticipantChangeBody, RecordBody, RecordingChannels,
};
use holdline_model::audio::{MAX_SPEECH_BYTES, RepeatedSound, Sound, Speech, Tone};
use holdline_model::conference::{
    ConferenceCallback, ConferenceEventKind, JoinSettings, MAX_CONFERENCE_NAME_BYTES,
    MAX_PARTICIPANTS, Music, ParticipantChange,
};
use holdline_model::program::Endpoint;
use holdline_model::recording::{RecordingCallback, RecordingSettings, RecordingStatus};
use holdline_runtime::active_config::ActiveConfig;

use super::{ADDRESS_POLICY, Validated, endpoint, is_allowed_url, needs};
use crate::call_error::invalid;

pub(crate) fn recording(config: &ActiveConfig, body: &RecordBody) -> Validated<RecordingSettings> {
    use RecordingStatus::{Absent, Completed, InProgress};
    const FIELD: &str = "the recording's status_callback";
    let names = body.status_callback_events.as_deref();
    let events = names.map(holdline_twiml::recording_events).transpose();
    let events = events.map_err(|error| invalid(FIELD, error))?;
    let url = body.status_callback.as_deref();
    let method = body.status_callback_method.as_deref();
    let endpoint = callback(config, FIELD, url, method, names.is_some())?;
    let announcement = body.announcement.as_deref().map(|text| notice(config, text)).transpose()?;
    Ok(RecordingSettings {
        channels: body.channels.into(),
        announcement,
        callback: endpoint.map(|endpoint| RecordingCallback {
            endpoint,
            events: events.unwrap_or_else(|| vec![InProgress, Completed, Absent]),
        }),
        ..RecordingSettings::default()
    })
}

/// Parses the announcement of a recording, which has the same forms as that of a policy.
fn notice(config: &ActiveConfig, text: &str) -> Validated<Sound> {
    const FIELD: &str = "announcement";
    const FORMS: &str = "expected say:TEXT, prompt:NAME, an HTTP or HTTPS URL, beep, tone:beep, \
         tone:ringback, tone:ringback-us or tone:ringback-uk";
    match text.split_once(':') {
        None if text == "beep" => Ok(Sound::Tone(Tone::Beep)),
        Some(("tone", "beep")) => Ok(Sound::Tone(Tone::Beep)),
        Some(("tone", "ringback")) => Ok(Sound::Tone(Tone::Ringback)),
        Some(("tone", "ringback-us")) => Ok(Sound::Tone(Tone::RingbackUs)),
        Some(("tone", "ringback-uk")) => Ok(Sound::Tone(Tone::RingbackUk)),
        Some(("say", words)) if (1..=MAX_SPEECH_BYTES).contains(&words.trim().len()) => {
            Ok(Sound::Speech(Speech { text: words.trim().to_owned(), voice: None, language: None }))
        }
        Some(("say", _)) => {
            Err(invalid(FIELD, format!("expected from 1 to {MAX_SPEECH_BYTES} bytes after say:")))
        }
        Some(("prompt" | "http" | "https", _)) => sound(config, FIELD, text),
        Some(_) | None => Err(invalid(FIELD, FORMS)),
    }
}

pub(crate) fn conference_recording(
    config: &ActiveConfig,
    body: &RecordBody,
) -> Validated<RecordingSettings> {
    if body.channels != RecordingChannels::Mono {
        let cause = "a conference is recorded as one mix of all participants, so it must be mono";
        return Err(invalid("channels", cause));
    }
    recording(config, body)
}

pub(crate) fn join(config: &ActiveConfig, body: &ParticipantBody) -> Validated<JoinSettings> {
    const FIELD: &str = "the conference's status_callback";
    let defaults = JoinSettings::new(name("name", &body.name)?);
    let beeps = holdline_twiml::beeps(body.beep.as_deref());
    let (beeps_on_enter, beeps_on_exit) = beeps.map_err(|error| invalid("beep", error))?;
    let max_participants = body.max_participants.unwrap_or(defaults.max_participants);
    if !(2..=MAX_PARTICIPANTS).contains(&usize::from(max_participants)) {
        return Err(invalid("max_participants", format!("expected from 2 to {MAX_PARTICIPANTS}")));
    }
    let names = body.status_callback_events.as_deref();
    let events = names.map(holdline_twiml::conference_events).transpose();
    let events = events.map_err(|error| invalid(FIELD, error))?;
    let url = body.status_callback.as_deref();
    let method = body.status_callback_method.as_deref();
    let endpoint = callback(config, FIELD, url, method, names.is_some())?;
    let recording = body.record.as_ref().map(|record| conference_recording(config, record));
    Ok(JoinSettings {
        label: body.label.as_deref().map(|label| name("label", label)).transpose()?,
        is_muted: body.muted,
        starts_on_enter: body.start_on_enter.unwrap_or(defaults.starts_on_enter),
        ends_on_exit: body.end_on_exit,
        beeps_on_enter,
        beeps_on_exit,
        wait_music: music(
            config,
            "wait_url",
            body.wait_url.as_deref(),
            body.wait_method.as_deref(),
        )?,
        max_participants,
        recording: recording.transpose()?,
        callback: endpoint.map(|endpoint| ConferenceCallback {
            endpoint,
            events: events.unwrap_or_else(|| ConferenceEventKind::ALL.to_vec()),
        }),
        ..defaults
    })
}

pub(crate) fn participant_change(
    config: &ActiveConfig,
    body: &ParticipantChangeBody,
) -> Validated<ParticipantChange> {
    let url = body.hold_url.as_deref();
    needs("hold_url", url.is_some(), "hold", body.hold.is_some())?;
    Ok(ParticipantChange {
        is_muted: body.muted,
        is_held: body.hold,
        hold_music: music(config, "hold_url", url, body.hold_method.as_deref())?,
        ends_on_exit: body.end_on_exit,
        beeps_on_exit: body.beep_on_exit,
    })
}

pub(crate) fn announcement(config: &ActiveConfig, body: &AnnouncementBody) -> Validated<Music> {
    match (body.url.as_deref(), &body.say) {
        (Some(url), None) => music(config, "announcement", Some(url), body.method.as_deref()),
        (None, Some(text)) if (1..=MAX_SPEECH_BYTES).contains(&text.len()) => {
            let speech = Speech { text: text.clone(), voice: None, language: None };
            Ok(Music::Sounds(vec![RepeatedSound { sound: Sound::Speech(speech), times: 1 }]))
        }
        (None, Some(_)) => {
            Err(invalid("say", format!("expected from 1 to {MAX_SPEECH_BYTES} bytes")))
        }
        _ => Err(invalid("announcement", "exactly one of url and say is required")),
    }
}

fn music(
    config: &ActiveConfig,
    field: &'static str,
    url: Option<&str>,
    method: Option<&str>,
) -> Validated<Music> {
    Ok(match url {
        None => Music::Default,
        Some("") => Music::Silence,
        Some(text) if text.starts_with("prompt:") => {
            Music::Sounds(vec![RepeatedSound { sound: sound(config, field, text)?, times: 1 }])
        }
        Some(url) => Music::Url(endpoint(config, field, url, method)?),
    })
}

fn sound(config: &ActiveConfig, field: &'static str, text: &str) -> Validated<Sound> {
    match holdline_twiml::sound(text, None).map_err(|error| invalid(field, error))? {
        Sound::Url(url) if !is_allowed_url(config, &url) => Err(invalid(field, ADDRESS_POLICY)),
        sound => Ok(sound),
    }
}

fn callback(
    config: &ActiveConfig,
    field: &'static str,
    url: Option<&str>,
    method: Option<&str>,
    has_events: bool,
) -> Validated<Option<Endpoint>> {
    needs("status_callback_method", method.is_some(), "status_callback", url.is_some())?;
    needs("status_callback_events", has_events, "status_callback", url.is_some())?;
    url.map(|url| endpoint(config, field, url, method)).transpose()
}

/// Checks the name of a conference or the label of a participant.
fn name(field: &'static str, text: &str) -> Validated<String> {
    if !(1..=MAX_CONFERENCE_NAME_BYTES).contains(&text.len()) || text.contains(char::is_control) {
        let expected = format!("expected from 1 to {MAX_CONFERENCE_NAME_BYTES} bytes of text");
        return Err(invalid(field, expected));
    }
    Ok(text.to_owned())
}
