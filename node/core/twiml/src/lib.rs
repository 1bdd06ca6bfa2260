//! What Holdline and applications send each other: documents of verbs in TwiML or JSON, and the
//! requests that ask for them.
//!
//! This crate is pure. Documents come from tenants, so each is bounded in size, nodes and verbs, and
//! a DTD is rejected, so no entity is expanded.

mod document;
mod error;
mod request;
#[cfg(test)]
mod tests;
pub mod twilio;
mod xml;

use holdline_model::audio::RepeatedSound;
use holdline_model::program::{MAX_DOCUMENT_BYTES, Verb};

pub use document::{beeps, conference_events, endpoint, recording_events, sound};
pub use error::DocumentError;
pub use request::{fetch_fields, fetch_id, fetch_json, with_query};
pub use twilio::HttpRequest;

/// Parses a TwiML `<Response>` or a JSON array of verbs. Relative URLs in it are resolved against
/// `base`, the URL that returned the document.
///
/// # Errors
/// Returns the first problem, for the document's author.
pub fn parse(body: &[u8], base: Option<&str>) -> Result<Vec<Verb>, DocumentError> {
    if body.len() > MAX_DOCUMENT_BYTES {
        return Err(DocumentError::TooLarge);
    }
    let text = std::str::from_utf8(body).map_err(|_| DocumentError::Unrecognized)?;
    let text = text.trim_start_matches('\u{feff}').trim_start();
    let verbs = match text.bytes().next() {
        Some(b'<') => xml::verbs(text)?,
        Some(b'[') => document::from_json(text)?,
        _ => return Err(DocumentError::Unrecognized),
    };
    let verbs = document::validate(verbs, base)?;
    match Verb::exceeded_limit(&verbs) {
        Some(rejection) => Err(DocumentError::malformed(rejection)),
        None => Ok(verbs),
    }
}

/// Parses the document of a conference's music or announcement. It ends at a `Redirect`, with which
/// such documents repeat themselves.
///
/// # Errors
/// As [`parse`], or the document has another verb than `Play`, `Say` and `Pause`.
pub fn music(body: &[u8], base: Option<&str>) -> Result<Vec<RepeatedSound>, DocumentError> {
    let verbs =
        parse(body, base)?.into_iter().take_while(|verb| !matches!(verb, Verb::Redirect(_)));
    let sound = |verb: Verb| {
        let name = verb.name();
        let unsupported = || DocumentError::Unsupported(format!("{name} in music"));
        document::prompt(verb).ok_or_else(unsupported)
    };
    verbs.map(sound).collect()
}

/// Checks that verbs can run, given whether a speech-to-text service is configured.
///
/// # Errors
/// Names the first verb that needs the missing service.
pub fn check_transcription(verbs: &[Verb], has_service: bool) -> Result<(), DocumentError> {
    let need = verbs.iter().find_map(|verb| match verb {
        Verb::Gather(gather) if gather.speech.is_some() => Some("speech as the input of Gather"),
        Verb::Record(record) if record.recording.transcribes => Some("transcribe in Record"),
        _ => None,
    });
    need.filter(|_| !has_service).map_or(Ok(()), |what| Err(DocumentError::NoTranscription(what)))
}
