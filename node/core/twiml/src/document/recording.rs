//! `Record`, and the attributes with which `Dial` and `Conference` ask for a recording.

use holdline_model::audio::{Sound, Tone};
use holdline_model::program::RecordVerb;
use holdline_model::recording::{Channels, RecordingCallback, RecordingSettings, RecordingStatus};
use serde::Deserialize;

use super::{Parsed, choice, finish_keys, optional, seconds};
use crate::error::DocumentError;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WrittenRecord {
    pub(crate) action: Option<String>,
    pub(crate) method: Option<String>,
    pub(crate) timeout_s: Option<u64>,
    pub(crate) finish_on_key: Option<String>,
    pub(crate) max_length_s: Option<u64>,
    pub(crate) play_beep: Option<bool>,
    pub(crate) transcribe: Option<bool>,
    pub(crate) transcribe_callback: Option<String>,
    #[serde(default)]
    pub(crate) recording: WrittenRecording,
}

/// Where the events of a recording are sent.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WrittenRecording {
    pub(crate) status_callback: Option<String>,
    pub(crate) status_callback_method: Option<String>,
    #[serde(default)]
    pub(crate) status_callback_events: Vec<String>,
}

impl WrittenRecord {
    pub(super) fn validate(self, base: Option<&str>) -> Parsed<RecordVerb> {
        let timeout = seconds("timeout", self.timeout_s.unwrap_or(5), 0..=86_400)?;
        let action = self.action.or_else(|| base.map(str::to_owned));
        let transcript_callback = optional(base, self.transcribe_callback, None)?;
        Ok(RecordVerb {
            recording: RecordingSettings {
                announcement: self.play_beep.unwrap_or(true).then_some(Sound::Tone(Tone::Beep)),
                transcribes: self.transcribe.unwrap_or(transcript_callback.is_some()),
                transcript_callback,
                ..self.recording.validate(Channels::Inbound, base)?
            },
            timeout: Some(timeout).filter(|timeout| !timeout.is_zero()),
            finish_on: finish_keys(self.finish_on_key.as_deref().unwrap_or("1234567890*#"))?,
            max_length: seconds("maximum length", self.max_length_s.unwrap_or(3_600), 1..=86_400)?,
            action: optional(base, action, self.method.as_deref())?,
        })
    }
}

impl WrittenRecording {
    pub(super) fn validate(
        self,
        channels: Channels,
        base: Option<&str>,
    ) -> Parsed<RecordingSettings> {
        let events = recording_events(&self.status_callback_events)?;
        let method = self.status_callback_method.as_deref();
        let callback = optional(base, self.status_callback, method)?;
        let callback = callback.map(|endpoint| RecordingCallback { endpoint, events });
        Ok(RecordingSettings { channels, callback, ..RecordingSettings::default() })
    }

    /// Returns the recording that the `record` and `recordingTrack` of a `Dial` ask for.
    pub(super) fn of_dial(
        self,
        record: Option<&str>,
        track: Option<&str>,
        base: Option<&str>,
    ) -> Parsed<Option<RecordingSettings>> {
        // Recording the ringing would mean answering the caller, who would then pay for it.
        let modes = [
            ("do-not-record", None),
            ("record-from-answer", Some(Channels::Mono)),
            ("record-from-ringing", Some(Channels::Mono)),
            ("record-from-answer-dual", Some(Channels::Dual)),
            ("record-from-ringing-dual", Some(Channels::Dual)),
            ("true", Some(Channels::Mono)),
            ("false", None),
        ];
        let Some(both) = choice("record", record, &modes)? else { return Ok(None) };
        let tracks =
            [("both", both), ("inbound", Channels::Inbound), ("outbound", Channels::Outbound)];
        self.validate(choice("recording track", track, &tracks)?, base).map(Some)
    }
}

/// Parses Twilio's names of the events of a recording. The default is `completed`.
///
/// # Errors
/// A name is unknown.
pub fn recording_events(names: &[String]) -> Result<Vec<RecordingStatus>, DocumentError> {
    use RecordingStatus::{Absent, Completed, InProgress};
    let kinds = [
        ("in-progress", InProgress),
        ("completed", Completed),
        ("absent", Absent),
        ("failed", Absent),
    ];
    let named = names.iter().map(|name| choice("recording event", Some(name.as_str()), &kinds));
    let mut named = named.collect::<Parsed<Vec<_>>>()?;
    named.extend(names.is_empty().then_some(Completed));
    Ok([InProgress, Completed, Absent].into_iter().filter(|kind| named.contains(kind)).collect())
}
