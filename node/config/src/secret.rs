//! Secrets: from files, and within configurations. Never shown, never logged.

use std::io::Read;
use std::ops::Range;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::error::{ConfigError, ConfigFault};
use super::locate::ConfigChecker;

/// Reads a secret and trims the white space around it.
pub(super) fn read(path: &Path) -> Result<String, ConfigFault> {
    let bad = |cause: String| ConfigFault::BadFile { path: path.to_owned(), cause };
    let file = std::fs::File::open(path).map_err(|error| bad(error.to_string()))?;
    let mode = file.metadata().map_err(|error| bad(error.to_string()))?.permissions().mode();
    if mode & READABLE_BY_ALL != 0 {
        return Err(ConfigFault::SecretExposed { path: path.to_owned(), mode: mode & 0o7777 });
    }
    let mut text = String::new();
    file.take(MAX_BYTES).read_to_string(&mut text).map_err(|error| bad(error.to_string()))?;
    let text = text.trim();
    if text.is_empty() {
        return Err(bad("the file is empty".to_owned()));
    }
    Ok(text.to_owned())
}

/// Reads a secret that is not part of a configuration.
pub fn read_secret(path: &Path) -> Result<String, String> {
    read(path).map_err(|fault| fault.to_string())
}

/// A secret in a configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
struct FoundSecret {
    /// Whose it is: the keys that lead there, and the names of what lies in lists.
    place: String,
    /// Where its value stands, quotes included.
    span: Range<usize>,
}

/// Whether a configuration has secrets in itself, not in files that it names.
pub(super) fn are_in(text: &str) -> bool {
    !secrets(text).is_empty()
}

/// The same text, with [`UNCHANGED`] in place of each secret.
#[must_use]
pub fn hide_secrets(text: &str) -> String {
    let hidden = format!("\"{UNCHANGED}\"");
    replace(text, secrets(text).into_iter().map(|secret| (secret.span, hidden.as_str())))
}

/// The text with the secrets of `before` where it says [`UNCHANGED`]. `path`: what errors call it.
///
/// # Errors
/// There is no such secret in `before`; with it the other faults of the text.
pub(super) fn restore_secrets(
    text: &str,
    before: &str,
    path: &Path,
) -> Result<String, ConfigError> {
    let known = secrets(before);
    let mut check = ConfigChecker::new(text, path);
    let mut restored = Vec::new();
    for FoundSecret { place, span } in secrets(text) {
        let said = text.get(span.clone()).unwrap_or_default();
        if said.trim_matches(['"', '\'']) != UNCHANGED {
            continue;
        }
        match known.iter().find(|known| known.place == place) {
            Some(known) => {
                restored.push((span, before.get(known.span.clone()).unwrap_or_default()));
            }
            None => check.fault(place, span, ConfigFault::NothingToKeep),
        }
    }
    let text = replace(text, restored.into_iter());
    let Err(ConfigError::Faults(mut faults)) = check.finish() else { return Ok(text) };
    if let Err(ConfigError::Faults(more)) = crate::SharedConfig::from_toml(&text, path) {
        faults.extend(more);
        faults.sort_by_key(|fault| fault.line);
    }
    Err(ConfigError::Faults(faults))
}

/// A text that was shown, with something of the right form for each [`UNCHANGED`]: to check it without a cluster.
#[must_use]
pub fn with_some_secrets(text: &str) -> String {
    let Ok(text) = rewrite::<std::convert::Infallible>(text, |place, secret| {
        Ok(if secret.contains(UNCHANGED) {
            of_digits(place, "0".repeat(64))
        } else {
            secret.to_owned()
        })
    });
    text
}

/// A secret for a place, made of 64 hexadecimal digits.
pub(super) fn of_digits(place: &str, mut digits: String) -> String {
    digits.truncate(if place.ends_with("ha1_sha256") { 64 } else { 32 });
    format!("\"{digits}\"")
}

/// Whether a key, with or without those that lead to it, is that of a secret.
#[must_use]
pub fn is_secret(key: &str) -> bool {
    key.rsplit('.').next().is_some_and(|key| NAMES.contains(&key))
}

/// The text with something else for each secret, made of its place and of it as it is written.
pub(super) fn rewrite<E>(
    text: &str,
    other: impl Fn(&str, &str) -> Result<String, E>,
) -> Result<String, E> {
    let mut parts = Vec::new();
    for FoundSecret { place, span } in secrets(text) {
        parts.push((span.clone(), other(&place, text.get(span).unwrap_or_default())?));
    }
    Ok(replace(text, parts.iter().map(|(span, part)| (span.clone(), part.as_str()))))
}

/// `parts` in the order of the text.
fn replace<'a>(text: &str, parts: impl Iterator<Item = (Range<usize>, &'a str)>) -> String {
    let mut whole = String::with_capacity(text.len());
    let mut done = 0;
    for (span, part) in parts {
        whole.push_str(text.get(done..span.start).unwrap_or_default());
        whole.push_str(part);
        done = span.end;
    }
    whole.push_str(text.get(done..).unwrap_or_default());
    whole
}

/// Those in a text, in its order, as far as it is TOML.
fn secrets(text: &str) -> Vec<FoundSecret> {
    let (table, _) = DeTable::parse_recoverable(text);
    let mut found = Vec::new();
    for (key, value) in table.get_ref() {
        look(key.get_ref(), key.get_ref(), value, &mut found);
    }
    found.sort_by_key(|secret| secret.span.start);
    found
}

fn look(place: &str, key: &str, value: &Spanned<DeValue<'_>>, found: &mut Vec<FoundSecret>) {
    match value.get_ref() {
        DeValue::Table(table) => {
            for (key, value) in table {
                look(&format!("{place}.{}", key.get_ref()), key.get_ref(), value, found);
            }
        }
        DeValue::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                let name = item.get_ref().get("name").and_then(|name| name.get_ref().as_str());
                let name = name.map_or_else(|| index.to_string(), |name| format!("\"{name}\""));
                look(&format!("{place} {name}"), key, item, found);
            }
        }
        _ if NAMES.contains(&key) || place == "cluster.key" => {
            found.push(FoundSecret { place: place.to_owned(), span: value.span() });
        }
        _ => {}
    }
}

/// What stands where a secret is not shown, and says that it stays when it is sent back.
pub const UNCHANGED: &str = "<unchanged>";

/// The keys of secrets.
pub(super) const NAMES: [&str; 5] = ["token", "secret", "password", "ha1_md5", "ha1_sha256"];

/// The permission bits of users who are neither the owner nor in the group.
pub(super) const READABLE_BY_ALL: u32 = 0o007;

/// No secret is longer.
const MAX_BYTES: u64 = 4096;

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# ours\n[[trunk]]\nname = \"a\"\ncredentials = { username = \"u\", password = \"p'1\" }\n\
        [[trunk]]\nname = \"b\"\n[trunk.peer_credentials]\npassword = 'p2' # theirs\n";

    fn restore(text: &str) -> Result<String, String> {
        restore_secrets(text, TEXT, Path::new("c.toml")).map_err(|error| error.to_string())
    }

    #[test]
    fn secrets_are_hidden_and_come_back_where_their_owner_is() {
        let hidden = hide_secrets(TEXT);
        assert!(!hidden.contains("p'1") && !hidden.contains("p2"), "{hidden}");
        assert!(hidden.contains("username = \"u\"") && hidden.contains("# theirs"), "{hidden}");
        assert_eq!(restore(&hidden).unwrap(), TEXT);
        let changed = hidden.replacen(&format!("\"{UNCHANGED}\""), "\"new\"", 1);
        assert_eq!(restore(&changed).unwrap(), TEXT.replace("p'1", "new"));
        let (first, second) = hidden.split_at(hidden.rfind("[[trunk]]").unwrap());
        let turned = restore(&format!("{second}{first}")).unwrap();
        assert!(turned.find("p2") < turned.find("p'1"), "found by their names: {turned}");
    }

    #[test]
    fn what_was_not_there_cannot_stay() {
        let renamed = hide_secrets(TEXT).replace("name = \"b\"", "name = \"c\"");
        let error = restore(&renamed).unwrap_err();
        assert!(error.contains("c.toml:8:12: trunk \"c\".peer_credentials.password: "), "{error}");
        assert!(error.contains("\"address\" is missing"), "and all else: {error}");
    }

    #[test]
    fn the_cluster_s_key_is_a_secret_and_a_file_s_name_is_none() {
        assert!(are_in("[cluster]\nkey = \"0b\"\n"));
        assert!(!are_in("[cluster]\nkey_file = \"k\"\n[cluster.tls]\nkey = \"k.pem\"\n"));
        assert!(are_in("[admin]\ntoken = \"t\"\n"));
    }
}
