//! From byte offsets in the file to lines and columns, and from the TOML reader's errors to
//! [`ConfigFault`]s. Collects faults, so that an operator sees all of them at once.

mod recover;

use std::ops::Range;
use std::path::{Path, PathBuf};

use toml::Spanned;

use super::error::{ConfigError, ConfigFault, LocatedFault, nearest};

/// The text being checked, and the faults found in it so far.
#[derive(Debug)]
pub(super) struct ConfigChecker<'a> {
    text: &'a str,
    path: &'a Path,
    faults: Vec<LocatedFault>,
    warnings: Vec<String>,
    /// Sections in which something was replaced so that the rest can be read.
    mended: Vec<String>,
    /// Lines that are no TOML: nothing else is said of them.
    broken: Vec<usize>,
    mender: recover::Mender,
}

impl<'a> ConfigChecker<'a> {
    pub(super) const fn new(text: &'a str, path: &'a Path) -> Self {
        Self {
            text,
            path,
            faults: Vec::new(),
            warnings: Vec::new(),
            mended: Vec::new(),
            broken: Vec::new(),
            mender: recover::Mender::new(text),
        }
    }

    /// Whether a section was not read as it is written.
    pub(super) fn was_mended(&self, section: &str) -> bool {
        self.mended.iter().any(|mended| mended == section)
    }

    /// Where some words stand first after a place; that place if nowhere.
    pub(super) fn find(&self, words: &str, after: Range<usize>) -> Range<usize> {
        let found = self.text.get(after.start..).and_then(|rest| rest.find(words));
        found.map(|at| after.start + at).map_or(after, |at| at..at + words.len())
    }

    /// The path of a file that each node has.
    pub(super) fn file(&mut self, key: &str, file: &Spanned<PathBuf>) -> PathBuf {
        let path = file.get_ref();
        if !path.is_absolute() {
            let found = path.display().to_string();
            self.fault(key, file.span(), ConfigFault::NotAbsolute { found });
        }
        self.resolve(path)
    }

    /// A path of the file's, relative to the file's folder.
    pub(super) fn resolve(&self, path: &Path) -> PathBuf {
        match self.path.parent() {
            Some(folder) => folder.join(path),
            None => path.to_owned(),
        }
    }

    pub(super) fn fault(&mut self, key: impl Into<String>, span: Range<usize>, fault: ConfigFault) {
        // Beyond the text lie the stand-ins for values whose faults were told.
        if span.start > self.text.len() || self.faults.len() >= MAX_FAULTS {
            return;
        }
        let (line, column) = position(self.text, span.start);
        if self.broken.contains(&line) || self.mender.has_caused(&span, &fault) {
            return;
        }
        let path = self.path.to_owned();
        self.faults.push(LocatedFault { path, line, column, key: key.into(), fault });
    }

    pub(super) fn warn(&mut self, warning: String) {
        self.warnings.push(warning);
    }

    /// Reports `value` if it is out of range; gives it back either way, so that checking goes on.
    pub(super) fn range(&mut self, key: &str, value: &Spanned<u64>, range: Range<u64>) -> u64 {
        let found = *value.get_ref();
        if !range.contains(&found) {
            let max = range.end.saturating_sub(1);
            self.fault(key, value.span(), ConfigFault::OutOfRange { found, min: range.start, max });
        }
        found
    }

    /// Reports `value` if it is not a name.
    pub(super) fn name(&mut self, key: &str, value: &Spanned<String>) {
        if !is_name(value.get_ref()) {
            let found = value.get_ref().clone();
            self.fault(key, value.span(), ConfigFault::NotAName { found });
        }
    }

    /// The warnings, if there was no fault.
    pub(super) fn finish(self) -> Result<Vec<String>, ConfigError> {
        if self.faults.is_empty() { Ok(self.warnings) } else { Err(self.into_error()) }
    }

    /// The faults found so far.
    pub(super) fn into_error(mut self) -> ConfigError {
        self.faults.sort_by_key(|fault| fault.line);
        ConfigError::Faults(self.faults)
    }
}

/// Reads what serde says about keys; its wording is fixed by serde's `de::Error` defaults.
fn from_message(message: &str) -> ConfigFault {
    let mut quoted = message.split('`').skip(1).step_by(2).map(str::to_owned);
    if message.starts_with("unknown field `") {
        let found = quoted.next().unwrap_or_default();
        return ConfigFault::UnknownKey { found, known: quoted.collect() };
    }
    if message.starts_with("missing field `") {
        return ConfigFault::MissingKey { missing: quoted.next().unwrap_or_default() };
    }
    let message = message.trim();
    let Some((found, expected)) = message.rsplit_once(", expected ") else {
        return ConfigFault::Malformed { message: message.to_owned() };
    };
    let expected = match expected {
        "u8" => "a number from 0 to 255",
        "u16" => "a number from 0 to 65535",
        "u32" | "u64" | "usize" => "a whole number",
        "a boolean" => "true or false",
        "a sequence" => "a list: [ … ]",
        table if table.starts_with("struct ") => "a table: { key = … }",
        other => other,
    };
    ConfigFault::Malformed { message: format!("{found}, expected {expected}") }
}

pub(super) fn unknown_key_next_step(found: &str, known: &[String]) -> String {
    let meant = nearest(found, known.iter().map(String::as_str));
    let meant = meant.map(|name| format!("did you mean \"{name}\"? ")).unwrap_or_default();
    format!("{meant}known here: {}", known.join(", "))
}

pub(super) fn malformed_next_step(message: &str) -> String {
    let mut quoted = message.split('`').skip(1).step_by(2);
    if message.starts_with("unknown variant") {
        let meant = quoted.next().and_then(|found| nearest(found, quoted));
        return meant.map_or_else(
            || "write one of these".to_owned(),
            |it| format!("did you mean \"{it}\"?"),
        );
    }
    let step = if message.contains("socket address") {
        "write an IP address and a port, such as \"192.0.2.10:5060\""
    } else if message.contains("IP address") {
        "write an IP address, such as \"192.0.2.10\""
    } else if message.contains("invalid type") || message.contains("invalid value") {
        "see `holdline config example [--cluster]` for its form"
    } else {
        "see `holdline config example [--cluster]`"
    };
    step.to_owned()
}

/// Line and column, from 1, of a byte offset.
fn position(text: &str, offset: usize) -> (usize, usize) {
    let before = text.get(..offset).unwrap_or(text);
    let line = before.matches('\n').count() + 1;
    let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
    (line, column)
}

/// The last section header at or above an offset, as written; "top level" above the first.
fn section_at(text: &str, offset: usize) -> String {
    let end =
        text.get(offset..).and_then(|rest| rest.find('\n')).map_or(text.len(), |n| offset + n);
    let before = text.get(..end).unwrap_or(text);
    before
        .lines()
        .map(str::trim)
        .rfind(|line| line.starts_with('['))
        .and_then(|line| line.split_inclusive(']').next().map(|head| closed(line, head)))
        .unwrap_or_else(|| "top level".to_owned())
}

/// `[[trunk]]` splits after its first bracket: take the second one too.
fn closed(line: &str, head: &str) -> String {
    if line.starts_with("[[") { format!("{head}]") } else { head.to_owned() }
}

/// The key of the line that an offset is on, with its section.
fn key_at(text: &str, offset: usize) -> String {
    let start = text.get(..offset).and_then(|before| before.rfind('\n')).map_or(0, |n| n + 1);
    let line = text.get(start..).and_then(|rest| rest.lines().next()).unwrap_or_default();
    let section = section_at(text, start);
    match line.split_once('=') {
        Some((key, _)) if !key.trim().is_empty() => format!("{section} {}", key.trim()),
        _ => section,
    }
}

/// Whether a text can name a trunk, a tenant, a site or a cluster: it becomes part of metric
/// labels, addresses of the API and folder names.
pub(super) fn is_name(text: &str) -> bool {
    let mut chars = text.chars();
    chars.next().is_some_and(|first| first.is_ascii_alphanumeric())
        && text.len() <= NAME_BYTES
        && chars.all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-'))
}

const NAME_BYTES: usize = 64;

/// So many faults of one text are told at most.
const MAX_FAULTS: usize = 50;
