//! Tests of whole messages.

mod builder;
mod differential;
mod error_responses;
mod properties;
mod samples;
mod smuggling;
mod speed;
mod torture;
mod views;

use bytes::Bytes;

use super::{Message, ParseErrorKind};

/// Parses a message that must be valid.
fn parsed(text: impl AsRef<[u8]>) -> Message {
    let text = text.as_ref();
    Message::parse(Bytes::copy_from_slice(text))
        .unwrap_or_else(|error| panic!("{error}: {}", String::from_utf8_lossy(text)))
}

/// Parses a message that must be rejected, and returns the kind of error.
fn rejected(text: impl AsRef<[u8]>) -> ParseErrorKind {
    let text = text.as_ref();
    match Message::parse(Bytes::copy_from_slice(text)) {
        Ok(_) => panic!("accepted: {}", String::from_utf8_lossy(text)),
        Err(error) => error.kind,
    }
}
