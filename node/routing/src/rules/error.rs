//! What is wrong with a rule or a condition.

/// A value of a rule or a condition is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    /// It is not of the kind that its key takes.
    #[error("\"{found}\" is not {expected}")]
    Invalid {
        /// The value.
        found: String,
        /// What it should be.
        expected: &'static str,
        /// What to write instead.
        next_step: &'static str,
    },
    /// A pattern is no regular expression, or one that needs backtracking.
    #[error("'{pattern}' is not a pattern: {cause}")]
    Pattern {
        /// The pattern.
        pattern: String,
        /// What is wrong with it.
        cause: String,
    },
    /// A pattern is too large.
    #[error("the pattern '{0}' could take long")]
    SlowPattern(String),
    /// The keys of a rule do not go together; with those that do.
    #[error("these keys make no rule")]
    Keys(&'static str),
    /// No time zone has the name; with the nearest one that does.
    #[error("there is no time zone \"{0}\"")]
    TimeZone(String, Option<String>),
    /// Two routes cannot be told apart.
    #[error("route \"{0}\" stands twice")]
    SameRoute(String),
}

impl RuleError {
    /// A value that is not of the kind that its key takes.
    #[must_use]
    pub fn invalid(found: &str, expected: &'static str, next_step: &'static str) -> Self {
        Self::Invalid { found: found.to_owned(), expected, next_step }
    }

    /// What to do about it.
    #[must_use]
    pub fn next_step(&self) -> String {
        let step = match self {
            Self::Invalid { next_step, .. } | Self::Keys(next_step) => next_step,
            Self::Pattern { .. } => {
                r"write a regular expression such as '\+49(\d+)'; backreferences and look-around could take long"
            }
            Self::SlowPattern(_) => "keep it below 256 characters, and use + or * for large counts",
            Self::TimeZone(_, Some(nearest)) => return format!("did you mean \"{nearest}\"?"),
            Self::TimeZone(_, None) => "write a name of the IANA database, such as Europe/Berlin",
            Self::SameRoute(_) => {
                "routes with the same prefix need a `name` each, and no two the same"
            }
        };
        step.to_owned()
    }
}
