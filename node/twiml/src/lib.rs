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

use holdline_model::program::{MAX_DOCUMENT_BYTES, Verb};

pub use document::{endpoint, sound};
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
