//! The recordings on the page of a call.
//!
//! An audio element cannot send the token, so the script fetches the file when the user asks for it, and
//! plays it from memory. Each playback is therefore one audited download.

use axum::body::Body;
use axum::extract::Path;
use axum::response::Response;
use holdline_api as api;
use holdline_api::{CallId, Problem, RecordingQuery, RecordingView};
use maud::{Html, html};

use crate::action::ConsoleAction;
use crate::client::ConsoleUser;
use crate::text::duration;
use crate::widget::{card, failure, timestamp};

/// Renders one card for each recording, and nothing if the user may not list them.
pub(super) async fn cards(user: &ConsoleUser, call: CallId) -> Html {
    let query = RecordingQuery { call: Some(call.to_string()), ..RecordingQuery::default() };
    match user.part(api::list_recordings(&query)).await {
        None => html! {},
        Some(Err(problem)) => failure(&problem),
        Some(Ok(page)) => html! { @for recording in &page.items {
            div id=(recording.id) {
                (card("Recording", &format!("recording show {}", recording.id), &details(user, recording)))
            }
        } },
    }
}

fn details(user: &ConsoleUser, recording: &RecordingView) -> Html {
    let id = &recording.id;
    let path = format!("audio/{id}");
    html! { dl.details {
        dt { "Status" } dd { (recording.status) ", " (duration(recording.duration_ms)) ", " (recording.channels) }
        dt { "Started" } dd { (timestamp(&recording.started_at, user.now())) }
        dt { "Actions" }
        dd {
            @if recording.duration_ms > 0 {
                button data-click="play" data-path=(path) data-audio={ "audio-" (id) } { "Play" } " "
                button data-click="download" data-path=(path) data-file={ (id) ".wav" }
                    title={ "holdline recording get " (id) " call.wav" } { "Save as WAV" } " "
            }
            @if recording.status.has_stopped() { (ConsoleAction::DeleteRecording(id.clone()).button(user)) }
        }
        @for gap in &recording.gaps { dt { "Gap" } dd { (gap) } }
        @for pause in &recording.pauses { dt { "Pause" } dd { (pause) } }
        @if let Some(cause) = &recording.failure { dt { "Failure" } dd { (cause) } }
        @if let Some(trunk) = &recording.recorder { dt { "Recorder" } dd { (trunk) } }
        @if let Some(text) = &recording.transcript { dt { "Transcript" } dd { (text) } }
    }
    // The script sets its source, which an update of the page must not remove.
    audio id={ "audio-" (id) } controls hidden data-keep {}
    }
}

pub(crate) async fn audio(
    user: ConsoleUser,
    Path(id): Path<String>,
    body: Body,
) -> Result<Response, Problem> {
    let _turn = user.form(body).await?;
    user.client.stream(api::get_recording_audio(&id)).await
}
