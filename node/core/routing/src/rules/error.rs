//! Errors in rules and conditions.

use super::number::{MAX_AUTOMATON_BYTES, MAX_PATTERN_BYTES};

/// An invalid value in a rule or condition.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    /// The value has the wrong form for its key.
    #[error("\"{found}\" is not {expected}")]
    Invalid { found: String, expected: &'static str, next_step: &'static str },
    /// The pattern is not a regular expression, or needs backtracking.
    #[error("'{pattern}' is not a valid pattern: {cause}")]
    Pattern { pattern: String, cause: String },
    /// The pattern or its automaton exceeds the size limit.
    #[error(
        "the pattern '{0}' is too complex: it may have {MAX_PATTERN_BYTES} bytes, and \
         {MAX_AUTOMATON_BYTES} when it is compiled"
    )]
    SlowPattern(String),
    /// The rule's keys cannot be combined. Carries a description of the valid combinations.
    #[error("these keys cannot be combined in one rule")]
    Keys(&'static str),
    /// Unknown time zone. Carries the most similar valid name, if there is one.
    #[error("unknown time zone \"{0}\"")]
    TimeZone(String, Option<String>),
    /// Two routes have the same name or, without names, the same prefix.
    #[error("route \"{0}\" is defined twice")]
    SameRoute(String),
}

impl RuleError {
    #[must_use]
    pub fn invalid(found: &str, expected: &'static str, next_step: &'static str) -> Self {
        Self::Invalid { found: found.to_owned(), expected, next_step }
    }

    /// Returns advice on how to fix the error.
    #[must_use]
    pub fn next_step(&self) -> String {
        let step = match self {
            Self::Invalid { next_step, .. } | Self::Keys(next_step) => next_step,
            Self::Pattern { .. } => {
                r"write a regular expression such as '\+49(\d+)'; backreferences and look-around are not supported"
            }
            Self::SlowPattern(_) => {
                "keep it below 256 characters, and use + or * in place of large repeat counts"
            }
            Self::TimeZone(_, Some(nearest)) => return format!("did you mean \"{nearest}\"?"),
            Self::TimeZone(_, None) => "use an IANA time zone name, such as Europe/Berlin",
            Self::SameRoute(_) => "give each route with the same prefix a unique `name`",
        };
        step.to_owned()
    }
}
