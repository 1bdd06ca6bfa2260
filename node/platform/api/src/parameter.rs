//! Parses the parameters of a request, and reports invalid ones as problems.

use std::fmt::Display;
use std::str::FromStr;

use holdline_model::{Aor, CallId, NodeId};
use holdline_twiml::twilio::parse_call_sid;

use crate::problem::Problem;
use crate::problem::kind::BadRequest;

/// The type of a path's parameter.
#[diagnostic::on_unimplemented(
    note = "declare the parameter as a `String`, and parse it in the handler"
)]
pub(crate) trait PathValue: Sized {
    fn from_segment(name: &str, text: &str) -> Result<Self, Problem>;
}

impl PathValue for String {
    fn from_segment(_: &str, text: &str) -> Result<Self, Problem> {
        Ok(text.to_owned())
    }
}

impl PathValue for u64 {
    fn from_segment(name: &str, text: &str) -> Result<Self, Problem> {
        parse(name, text, "7")
    }
}

impl PathValue for NodeId {
    fn from_segment(name: &str, text: &str) -> Result<Self, Problem> {
        parse(name, text, "2")
    }
}

impl PathValue for Aor {
    fn from_segment(name: &str, text: &str) -> Result<Self, Problem> {
        parse(name, text, "alice@example.com")
    }
}

impl PathValue for CallId {
    fn from_segment(name: &str, text: &str) -> Result<Self, Problem> {
        parse_call_sid(text).map_or_else(|| parse(name, text, "003f0123456789abcdef"), Ok)
    }
}

/// Parses the parameter `name`.
///
/// # Errors
/// 400, with `example` in the next step.
pub fn parse<T: FromStr<Err: Display>>(
    name: &str,
    text: &str,
    example: &str,
) -> Result<T, Problem> {
    text.parse().map_err(|error| {
        BadRequest::problem(
            format!("invalid {name} \"{}\": {error}", shortened(text)),
            format!("use the form {name}={example}"),
        )
    })
}

/// Truncates client input for use in an error message.
#[must_use]
pub fn shortened(text: &str) -> String {
    text.chars().take(64).collect()
}
