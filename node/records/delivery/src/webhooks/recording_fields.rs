//! The form fields of Twilio's `RecordingStatusCallback` and `transcribeCallback`.

use holdline_api::time;
use holdline_model::Name;
use holdline_model::recording::{
    Channels, RecordingEvent, RecordingEventKind, RecordingStatus, Subject,
};
use holdline_twiml::twilio::{self, CallFields};

/// Returns the fields for an event. `base` is the URL of the API.
pub(super) fn of(base: &str, tenant: &Name, event: &RecordingEvent) -> Vec<(String, String)> {
    let url = twilio::recording_url(base, tenant, event.id);
    let is_transcript = event.kind == RecordingEventKind::Transcribed;
    let mut fields = match (event.id.subject, event.call.as_ref().filter(|_| is_transcript)) {
        // The call's present status is not known, and it has nearly always ended.
        (Subject::Call(call), Some(recorded)) => twilio::call_fields(&CallFields {
            call,
            child: None,
            tenant,
            origin: recorded.origin,
            from: &recorded.from,
            to: &recorded.to,
            status: "completed",
        }),
        (subject, _) => {
            let (name, sid) = match subject {
                Subject::Call(call) => ("CallSid", twilio::call_sid(call)),
                Subject::Conference(conference) => ("ConferenceSid", conference.to_string()),
            };
            vec![("AccountSid".to_owned(), twilio::account_sid(tenant)), (name.to_owned(), sid)]
        }
    };
    let mut add = |name: &str, value: &str| fields.push((name.to_owned(), value.to_owned()));
    add("RecordingSid", &event.id.to_string());
    add("RecordingUrl", &url);
    if is_transcript {
        let sid = twilio::transcription_sid(event.id);
        add("TranscriptionSid", &sid);
        add("TranscriptionUrl", &format!("{url}/Transcriptions/{sid}"));
        add("TranscriptionType", "fast");
        add("TranscriptionStatus", if event.failure.is_none() { "completed" } else { "failed" });
        add("TranscriptionText", event.transcript.as_deref().unwrap_or_default());
        return fields;
    }
    let track = match event.channels {
        Channels::Mono | Channels::Dual => "both",
        Channels::Inbound | Channels::Outbound => event.channels.as_str(),
    };
    add("RecordingStatus", event.status.as_str());
    add("RecordingChannels", &event.channels.count().to_string());
    add("RecordingTrack", track);
    add("RecordingSource", event.source.twilio_name());
    add("RecordingStartTime", &time::rfc2822(event.created_at));
    if event.status != RecordingStatus::InProgress {
        add("RecordingDuration", &event.duration_ms.div_ceil(1_000).to_string());
    }
    fields
}
