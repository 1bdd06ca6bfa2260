//! A verb as its author wrote it, and its validation. TwiML is translated to this JSON form first.

use std::ops::RangeInclusive;
use std::time::Duration;

use holdline_model::program::{
    Destination, DialVerb, Endpoint, HttpMethod, MAX_DOCUMENT_BYTES, MAX_PARTIES, MAX_URL_BYTES,
    MAX_VERBS, Verb,
};
use serde::Deserialize;
use serde_json::Value;
use url::Url;

/// The verbs and nouns of TwiML that need the switch to play, record or mix audio.
const NEED_AUDIO: [&str; 11] = [
    "Play",
    "Say",
    "Gather",
    "Record",
    "Stream",
    "Conference",
    "Connect",
    "Start",
    "Enqueue",
    "Queue",
    "Echo",
];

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
    #[error("{0} is not supported, because it needs audio from the switch")]
    NeedsAudio(&'static str),
    #[error("{0} is not supported")]
    Unsupported(String),
    #[error("unknown verb \"{0}\": expected Dial, Reject, Hangup, Redirect or Pause")]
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
        let audio = NEED_AUDIO.into_iter().find(|verb| verb.eq_ignore_ascii_case(name));
        audio.map_or_else(|| Self::UnknownVerb(quoted(name)), Self::NeedsAudio)
    }
}

pub(crate) fn quoted(text: &str) -> String {
    text.chars().take(MAX_QUOTED).collect()
}

#[derive(Debug, Deserialize)]
#[serde(tag = "verb", rename_all = "lowercase", deny_unknown_fields)]
pub(crate) enum WrittenVerb {
    Dial {
        to: Parties,
        #[serde(default)]
        sequential: bool,
        caller_id: Option<String>,
        timeout_s: Option<u64>,
        time_limit_s: Option<u64>,
        action: Option<String>,
        method: Option<String>,
    },
    Reject {
        reason: Option<String>,
    },
    // With braces, unknown fields are rejected.
    Hangup {},
    Redirect {
        url: String,
        method: Option<String>,
    },
    Pause {
        length_s: Option<u64>,
    },
}

#[derive(Debug, Deserialize)]
#[serde(untagged, expecting = "`to` must be a string or an array of strings")]
pub(crate) enum Parties {
    One(String),
    Several(Vec<String>),
}

pub(crate) fn from_json(text: &str) -> Result<Vec<WrittenVerb>, DocumentError> {
    let verbs: Vec<Value> = serde_json::from_str(text).map_err(DocumentError::malformed)?;
    let read = |mut verb: Value| {
        if let Some(Value::String(name)) = verb.get_mut("verb") {
            if !["dial", "reject", "hangup", "redirect", "pause"].contains(&&*name.to_lowercase()) {
                return Err(DocumentError::unknown(name));
            }
            name.make_ascii_lowercase();
        }
        WrittenVerb::deserialize(verb).map_err(DocumentError::malformed)
    };
    verbs.into_iter().map(read).collect()
}

impl WrittenVerb {
    pub(crate) fn validate(self, base: Option<&str>) -> Result<Verb, DocumentError> {
        Ok(match self {
            Self::Dial { to, sequential, caller_id, timeout_s, time_limit_s, action, method } => {
                let timeout = timeout_s.map(|timeout| seconds("timeout", timeout, 1..=600));
                let time_limit = time_limit_s.map(|limit| seconds("time limit", limit, 1..=86_400));
                let caller_id = caller_id.map(|caller_id| destination("caller ID", &caller_id));
                Verb::Dial(DialVerb {
                    parties: to.validate()?,
                    is_sequential: sequential,
                    caller_id: caller_id.transpose()?.map(|caller_id| caller_id.to_string()),
                    timeout: timeout.transpose()?.unwrap_or(DialVerb::TIMEOUT),
                    time_limit: time_limit.transpose()?,
                    action: action.map(|url| resolve(base, &url, method.as_deref())).transpose()?,
                })
            }
            Self::Reject { reason } => match reason.as_deref().unwrap_or("rejected") {
                known @ ("rejected" | "busy") => Verb::Reject { is_busy: known == "busy" },
                other => {
                    return Err(DocumentError::invalid(
                        "reason",
                        other,
                        "expected rejected or busy",
                    ));
                }
            },
            Self::Hangup {} => Verb::Hangup,
            Self::Redirect { url, method } => {
                Verb::Redirect(resolve(base, &url, method.as_deref())?)
            }
            Self::Pause { length_s } => {
                Verb::Pause(seconds("length", length_s.unwrap_or(1), 0..=14_400)?)
            }
        })
    }
}

impl Parties {
    fn validate(self) -> Result<Vec<Destination>, DocumentError> {
        let parties = match self {
            Self::One(party) => vec![party],
            Self::Several(parties) => parties,
        };
        if !(1..=MAX_PARTIES).contains(&parties.len()) {
            let count = parties.len();
            let cause = format!("Dial has {count} parties, but needs from 1 to {MAX_PARTIES}");
            return Err(DocumentError::Malformed(cause));
        }
        parties.iter().map(|party| destination("party", party)).collect()
    }
}

fn destination(what: &'static str, text: &str) -> Result<Destination, DocumentError> {
    crate::twilio::party(text).map_err(|error| DocumentError::invalid(what, text, error))
}

fn seconds(
    what: &'static str,
    value: u64,
    range: RangeInclusive<u64>,
) -> Result<Duration, DocumentError> {
    range.contains(&value).then(|| Duration::from_secs(value)).ok_or_else(|| {
        let expected = format!("expected from {} to {} seconds", range.start(), range.end());
        DocumentError::invalid(what, &value.to_string(), expected)
    })
}

/// Validates an absolute URL and its method, which is POST by default. The address policy is applied
/// when the URL is requested.
///
/// # Errors
/// The URL is malformed, too long or neither HTTP nor HTTPS, or the method is neither GET nor POST.
pub fn endpoint(url: &str, method: Option<&str>) -> Result<Endpoint, DocumentError> {
    resolve(None, url, method)
}

fn resolve(base: Option<&str>, url: &str, method: Option<&str>) -> Result<Endpoint, DocumentError> {
    let base = base.and_then(|base| Url::parse(base).ok());
    let resolved = Url::options().base_url(base.as_ref()).parse(url).ok();
    let resolved = resolved.filter(|url| matches!(url.scheme(), "http" | "https"));
    let Some(mut resolved) = resolved.filter(|url| url.as_str().len() <= MAX_URL_BYTES) else {
        let expected = format!("expected an absolute https:// URL of up to {MAX_URL_BYTES} bytes");
        return Err(DocumentError::invalid("URL", url, expected));
    };
    resolved.set_fragment(None);
    let method = match method.unwrap_or("POST") {
        post if post.eq_ignore_ascii_case("POST") => HttpMethod::Post,
        get if get.eq_ignore_ascii_case("GET") => HttpMethod::Get,
        other => return Err(DocumentError::invalid("method", other, "expected GET or POST")),
    };
    Ok(Endpoint { url: resolved.into(), method })
}
