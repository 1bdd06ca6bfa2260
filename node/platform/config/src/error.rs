//! Configuration errors. Each one names the file, line, column and key, states the problem and
//! suggests a fix.

use std::fmt;
use std::path::PathBuf;

use holdline_model::limits::MAX_CONFIG_BYTES;
use holdline_routing::RuleError;

/// Stands for the file name of a row. An edit does not show its text, so an error shows no position.
pub(crate) const ROW: &str = "<row>";

/// The page that error messages refer to.
pub(crate) const REFERENCE: &str = "docs/reference/configuration.md";

/// What to do when the document is too small for the customers.
pub(crate) const USE_ROWS: &str =
    "keep customers as rows instead (see docs/how-to/use-profiles.md)";

/// Added to the errors about unknown names that are found without the cluster.
pub(crate) const ROWS_ARE_UNKNOWN: &str = "only the cluster knows the tenants that are rows, and \
    their trunks: if this is one, check the file with `holdline config plan`";

/// The reason why a configuration was rejected.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("{}: cannot be read: {source}; {}", .path.display(), fix_for(.source))]
    Unreadable { path: PathBuf, source: std::io::Error },
    #[error(
        "{}: the file is larger than the limit of {limit} bytes; check that it is a configuration file",
        .path.display()
    )]
    TooLarge { path: PathBuf, limit: usize },
    #[error(
        "{}: the configuration document has {bytes} bytes and is larger than the limit of {MAX_CONFIG_BYTES} bytes; {USE_ROWS}",
        .path.display()
    )]
    DocumentTooLarge { path: PathBuf, bytes: usize },
    /// The document or a row contradicts other rows.
    #[error("{0}")]
    Conflict(String),
    /// There is neither a node file nor a setting in the environment.
    #[error(
        "the node has no settings; pass --config FILE, or set HOLDLINE_NODE_DATA_DIR and the other \
         environment variables (see {REFERENCE})"
    )]
    NoSettings,
    /// The file has one or more errors, sorted by line.
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
    Invalid(Vec<LocatedError>),
    /// The document has no keys, which usually means that the first command of a pipeline failed.
    #[error("{}: the document is empty; check the file or the command that produced it", .0.display())]
    Empty(PathBuf),
    /// The document refers to names that do not exist. There is one message for each.
    #[error("{}", .0.join("\n"))]
    UnknownNames(Vec<String>),
}

fn fix_for(error: &std::io::Error) -> &'static str {
    match error.kind() {
        std::io::ErrorKind::NotFound => {
            "check the path; for a template, see: holdline config example --help"
        }
        std::io::ErrorKind::PermissionDenied => "make it readable by the user that runs holdline",
        _ => "check the path",
    }
}

/// An error and its position in the file.
#[derive(Debug)]
pub struct LocatedError {
    /// Empty if there is no file, and all values come from the environment.
    pub path: PathBuf,
    /// The environment variable that has the error, if it is not in the file.
    pub variable: Option<String>,
    /// The line number, starting at 1.
    pub line: usize,
    /// The column in characters, starting at 1.
    pub column: usize,
    /// The dotted path of the key or table. Empty at the top level of the file.
    pub key: String,
    pub error: InvalidValue,
}

impl fmt::Display for LocatedError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { path, variable, line, column, key, error } = self;
        let separator = if key.is_empty() { "" } else { ": " };
        match variable {
            Some(variable) => write!(f, "{variable}: ")?,
            None if path.as_os_str().is_empty() => write!(f, "environment: ")?,
            None if path.as_os_str() == ROW => {}
            None => write!(f, "{}:{line}:{column}: ", path.display())?,
        }
        write!(f, "{key}{separator}{error}")
    }
}

/// A problem with a value and how to fix it. It never quotes a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{problem}; {fix}")]
pub struct InvalidValue {
    problem: String,
    fix: String,
}

impl InvalidValue {
    /// Adds that `what` comes from a profile.
    pub(crate) fn inherited(self, what: &str, profile: &str) -> Self {
        let problem = format!("{} ({what} comes from profile {profile:?})", self.problem);
        Self { problem, ..self }
    }

    pub(crate) fn has_problem_of(&self, other: &Self) -> bool {
        self.problem == other.problem
    }

    /// Returns whether the message has `key` among its words.
    pub(crate) fn mentions(&self, key: &str) -> bool {
        let is_separator = |character: char| !character.is_alphanumeric() && character != '_';
        self.to_string().split(is_separator).any(|word| word == key)
    }
}

impl From<RuleError> for InvalidValue {
    fn from(error: RuleError) -> Self {
        invalid(&error, error.next_step())
    }
}

pub(crate) fn invalid(problem: impl ToString, fix: impl ToString) -> InvalidValue {
    InvalidValue { problem: problem.to_string(), fix: fix.to_string() }
}

/// Returns an error whose fix is to look the key up in the reference.
pub(crate) fn see_reference(problem: impl ToString) -> InvalidValue {
    invalid(problem, format!("see {REFERENCE}"))
}

/// Returns the error `"found" is not expected; fix`.
pub(crate) fn is_not(found: &str, expected: &str, fix: impl ToString) -> InvalidValue {
    invalid(format!("{found:?} is not {expected}"), fix)
}

/// Returns the candidate most similar to `found`, if the difference is small enough to be a typo.
pub(crate) fn nearest<'a>(found: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    names
        .map(|name| (strsim::damerau_levenshtein(found, name), name))
        .filter(|(distance, name)| *distance <= 1 + name.chars().count() / 3)
        .min()
        .map(|(_, name)| name)
}

/// Returns `did you mean "…"?` for the nearest candidate, or `otherwise` if none is close.
pub(crate) fn suggest<'a>(
    found: &str,
    names: impl Iterator<Item = &'a str>,
    otherwise: &str,
) -> String {
    nearest(found, names).map_or(otherwise.to_owned(), |name| format!("did you mean {name:?}?"))
}
