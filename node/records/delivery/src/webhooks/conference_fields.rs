//! The form fields of Twilio's status callback for a conference.

use holdline_api::time;
use holdline_model::conference::{ConferenceEvent, ConferenceEventKind};
use holdline_model::{Millis, Name};
use holdline_twiml::twilio;

/// Returns the fields for an event at the UTC time `at`.
pub(super) fn conference_fields(
    tenant: &Name,
    event: &ConferenceEvent,
    at: Millis,
) -> Vec<(String, String)> {
    let name = match event.kind {
        ConferenceEventKind::Started => "conference-start",
        ConferenceEventKind::Ended => "conference-end",
        ConferenceEventKind::Joined => "participant-join",
        ConferenceEventKind::Left => "participant-leave",
        ConferenceEventKind::Muted => "participant-mute",
        ConferenceEventKind::Unmuted => "participant-unmute",
        ConferenceEventKind::Held => "participant-hold",
        ConferenceEventKind::Resumed => "participant-unhold",
    };
    let mut fields = vec![
        ("AccountSid", twilio::account_sid(tenant)),
        ("ConferenceSid", event.conference.to_string()),
        ("FriendlyName", event.name.clone()),
        ("SequenceNumber", event.sequence.to_string()),
        ("StatusCallbackEvent", name.to_owned()),
        ("Timestamp", time::rfc2822(at)),
    ];
    if let Some(participant) = &event.participant {
        fields.extend([
            ("CallSid", twilio::call_sid(participant.call)),
            ("Coaching", false.to_string()),
            ("EndConferenceOnExit", participant.ends_on_exit.to_string()),
            ("Hold", participant.is_held.to_string()),
            ("Muted", participant.is_muted.to_string()),
            ("StartConferenceOnEnter", participant.starts_on_enter.to_string()),
        ]);
        fields.extend(participant.label.clone().map(|label| ("ParticipantLabel", label)));
    }
    if let Some(end) = event.end {
        fields.push(("ReasonConferenceEnded", end.reason.as_str().to_owned()));
        fields.extend(end.by.map(|call| ("CallSidEndingConference", twilio::call_sid(call))));
    }
    fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}
