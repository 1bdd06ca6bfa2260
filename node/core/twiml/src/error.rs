//! Why a document is rejected, in words for its author.

use holdline_model::program::{MAX_DOCUMENT_BYTES, MAX_VERBS};

/// The verbs and nouns of TwiML that the switch does not have.
const UNSUPPORTED: [&str; 7] = ["Enqueue", "Queue", "Leave", "Echo", "Refer", "Pay", "Sms"];

/// The longest part of a document that an error quotes, in characters.
const MAX_QUOTED: usize = 80;

/// Why a document, or a URL, is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DocumentError {
    #[error("the document is larger than {MAX_DOCUMENT_BYTES} bytes")]
    TooLarge,
    #[error("the document has more than {MAX_VERBS} verbs")]
    TooManyVerbs,
    #[error("expected a TwiML <Response> or a JSON array of verbs, in UTF-8")]
    Unrecognized,
    #[error("malformed document: {0}")]
    Malformed(String),
    #[error("{0} is not supported")]
    Unsupported(String),
    #[error("{0} needs a speech-to-text service, and the operator has not configured one")]
    NoTranscription(&'static str),
    #[error(
        "unknown verb \"{0}\": expected Say, Play, Gather, Record, Dial, Connect, Start, Stop, \
         Pause, Redirect, Reject or Hangup"
    )]
    UnknownVerb(String),
    #[error("invalid {what} \"{value}\": {expected}")]
    Invalid { what: &'static str, value: String, expected: String },
}

impl DocumentError {
    pub(crate) fn invalid(what: &'static str, value: &str, expected: impl ToString) -> Self {
        Self::Invalid { what, value: quoted(value), expected: expected.to_string() }
    }

    pub(crate) fn malformed(cause: impl ToString) -> Self {
        Self::Malformed(cause.to_string().chars().take(3 * MAX_QUOTED).collect())
    }

    pub(crate) fn unknown(name: &str) -> Self {
        match UNSUPPORTED.into_iter().find(|verb| verb.eq_ignore_ascii_case(name)) {
            Some(verb) => Self::Unsupported(verb.to_owned()),
            None => Self::UnknownVerb(quoted(name)),
        }
    }
}

pub(crate) fn quoted(text: &str) -> String {
    text.chars().take(MAX_QUOTED).collect()
}
