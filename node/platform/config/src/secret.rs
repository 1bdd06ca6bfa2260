//! Reads secrets from files, and finds, hides and restores the secrets within a document. No
//! function here puts a secret into an error message.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read as _};
use std::ops::Range;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use holdline_model::url_origin;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::error::{InvalidValue, LocatedError, invalid};
use crate::reader::{Reader, Schema};

/// The placeholder that is displayed instead of a secret. In a new document it keeps the current
/// secret.
pub const UNCHANGED: &str = "<unchanged>";

const SECRET_KEYS: [&str; 5] = ["token", "secret", "password", "ha1_md5", "ha1_sha256"];

/// The keys whose values are URLs that we send requests to. All but their origin is a secret.
pub const URL_KEYS: [&str; 3] = ["url", "fallback_url", "status_callback"];

/// The permission bits for users other than the owner and the group.
pub(crate) const WORLD_ACCESS: u32 = 0o007;

const MAX_FILE_BYTES: u64 = 4096;

/// Reads a secret from a file and trims the surrounding whitespace.
///
/// # Errors
/// The file is unreadable or empty, or it is world-readable and not below `/run/secrets`.
pub fn read_secret(path: &Path) -> Result<String, String> {
    read_secret_file(path).map_err(|error| error.to_string())
}

pub(crate) fn read_secret_file(path: &Path) -> Result<String, InvalidValue> {
    read_opened(path, File::open(path))
}

/// Like [`read_secret`], for a path from the cluster configuration, which must not be a pipe.
pub(crate) fn read_shared_secret(path: &Path) -> Result<String, String> {
    read_opened(path, holdline_transport::open_regular(path)).map_err(|error| error.to_string())
}

fn read_opened(path: &Path, file: io::Result<File>) -> Result<String, InvalidValue> {
    let file = file.map_err(|error| unreadable(path, error))?;
    let mode = file.metadata().map_err(|error| unreadable(path, error))?.permissions().mode();
    if mode & WORLD_ACCESS != 0 && !is_container_secret(path) {
        let problem = format!("{} is world-readable (mode {:04o})", path.display(), mode & 0o7777);
        return Err(invalid(problem, format!("run: chmod 600 {}", path.display())));
    }
    let mut text = String::new();
    file.take(MAX_FILE_BYTES).read_to_string(&mut text).map_err(|error| unreadable(path, error))?;
    match text.trim() {
        "" => Err(unreadable(path, "the file is empty")),
        secret => Ok(secret.to_owned()),
    }
}

/// Returns whether a container runtime provides the file. Docker makes these files world-readable,
/// but only inside the container.
fn is_container_secret(path: &Path) -> bool {
    path.canonicalize().is_ok_and(|path| path.starts_with("/run/secrets"))
}

pub(crate) fn unreadable(path: &Path, cause: impl Display) -> InvalidValue {
    invalid(format!("{}: {cause}", path.display()), "create the file, or correct the path")
}

pub(crate) fn check_bearer_token(token: &str) -> Result<(), InvalidValue> {
    if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        let problem = "the token has a character that is not allowed in an Authorization header";
        return Err(invalid(problem, "use letters, digits and the characters - . _ ~ + / ="));
    }
    Ok(())
}

/// Returns whether a key, or the last part of a dotted key path, names a secret.
#[must_use]
pub fn is_secret(key: &str) -> bool {
    key.rsplit('.').next().is_some_and(|key| SECRET_KEYS.contains(&key))
}

/// Returns the origin of a URL with a slash after it, if the URL has more than that.
pub(crate) fn public_part(url: &str) -> Option<String> {
    let origin = url_origin(url);
    let shown = format!("{origin}/");
    (url != origin && url != shown).then_some(shown)
}

/// Returns whether a document has inline secrets other than URLs, as opposed to naming files that hold
/// them.
pub(crate) fn contains_secrets(text: &str) -> bool {
    find_secrets(text).iter().any(|secret| !secret.is_url())
}

/// Returns `text` with each secret replaced by [`UNCHANGED`]. A URL keeps its origin.
#[must_use]
pub fn hide_secrets(text: &str) -> String {
    let Ok(hidden) =
        rewrite::<!>(text, |secret, _| Ok(format!("\"{}{UNCHANGED}\"", secret.public)));
    hidden
}

/// Replaces each [`UNCHANGED`] by a well-formed dummy, so that a document can be validated without
/// access to the cluster.
pub(crate) fn with_dummy_secrets(text: &str) -> String {
    let Ok(text) = rewrite::<!>(text, |secret, value| match value.contains(UNCHANGED) {
        true => Ok(secret.with_digits("0".repeat(64))),
        false => Ok(value.to_owned()),
    });
    text
}

/// Replaces each [`UNCHANGED`] by the secret with the same key path in `before`. Also returns an
/// error for each placeholder that has no such secret. `file` names the document in errors.
pub(crate) fn restore_secrets(
    text: &str,
    before: &str,
    file: &Path,
) -> (String, Vec<LocatedError>) {
    // `before` may be the whole document, for each row of an import.
    if !text.contains(UNCHANGED) {
        return (text.to_owned(), Vec::new());
    }
    let current = find_secrets(before);
    let reader = Reader::new(text, file, Schema::default());
    let mut restored = text.to_owned();
    // Replacing from the end keeps the remaining byte ranges valid.
    for Secret { path, span, public } in find_secrets(text).into_iter().rev() {
        let value = text.get(span.clone()).unwrap_or_default().trim_matches(['"', '\'']);
        if value.strip_prefix(&public) != Some(UNCHANGED) {
            continue;
        }
        // Another origin must not receive the secret part of a URL.
        let kept = current.iter().find(|secret| secret.path == path && secret.public == public);
        match kept.and_then(|secret| before.get(secret.span.clone())) {
            Some(secret) => restored.replace_range(span, secret),
            None => {
                let problem = format!("there is no current secret for {UNCHANGED} to keep");
                reader.error(&path, span.start, invalid(problem, "specify the secret"));
            }
        }
    }
    (restored, reader.into_errors())
}

/// Replaces each secret by the result of `replace`, which also receives its value as written,
/// including the quotes.
pub(crate) fn rewrite<E>(
    text: &str,
    replace: impl Fn(&Secret, &str) -> Result<String, E>,
) -> Result<String, E> {
    let mut result = String::with_capacity(text.len());
    let mut copied = 0;
    for secret in find_secrets(text) {
        let span = secret.span.clone();
        result.push_str(text.get(copied..span.start).unwrap_or_default());
        copied = span.end;
        result.push_str(&replace(&secret, text.get(span).unwrap_or_default())?);
    }
    Ok(result + text.get(copied..).unwrap_or_default())
}

pub(crate) struct Secret {
    /// The key path. List entries are identified by name, as in `trunk "a".credentials.password`.
    pub(crate) path: String,
    /// The byte range of the value, including the quotes.
    span: Range<usize>,
    /// The start of the value that anybody may see. Only a URL has one.
    pub(crate) public: String,
}

impl Secret {
    pub(crate) const fn is_url(&self) -> bool {
        !self.public.is_empty()
    }

    /// Turns 64 hexadecimal digits into a quoted value that is valid for this key.
    pub(crate) fn with_digits(&self, mut digits: String) -> String {
        digits.truncate(if self.path.ends_with("ha1_sha256") { 64 } else { 32 });
        format!("\"{}{digits}\"", self.public)
    }
}

/// Returns the secrets in document order. Lines with syntax errors are skipped.
fn find_secrets(text: &str) -> Vec<Secret> {
    // Most rows have no secret, and need not be parsed for one. An escape sequence can spell any key.
    if !SECRET_KEYS
        .iter()
        .chain(&URL_KEYS)
        .chain(&["cluster", "\\"])
        .any(|word| text.contains(*word))
    {
        return Vec::new();
    }
    let (table, _) = DeTable::parse_recoverable(text);
    let mut found = Vec::new();
    for (key, value) in table.get_ref() {
        collect(key.get_ref(), key.get_ref(), value, &mut found);
    }
    found.sort_by_key(|secret| secret.span.start);
    found
}

fn collect(path: &str, key: &str, value: &Spanned<DeValue<'_>>, found: &mut Vec<Secret>) {
    match value.get_ref() {
        DeValue::Table(table) => {
            for (key, value) in table {
                collect(&format!("{path}.{}", key.get_ref()), key.get_ref(), value, found);
            }
        }
        DeValue::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                let name = item.get_ref().get("name").and_then(|name| name.get_ref().as_str());
                let name = name.map_or_else(|| index.to_string(), |name| format!("\"{name}\""));
                collect(&format!("{path} {name}"), key, item, found);
            }
        }
        _ if SECRET_KEYS.contains(&key) || path == "cluster.key" => {
            found.push(Secret { path: path.to_owned(), span: value.span(), public: String::new() });
        }
        // `call_api.url` is our own address, which peers are told.
        DeValue::String(url) if URL_KEYS.contains(&key) && path != "call_api.url" => {
            let secret = |public| Secret { path: path.to_owned(), span: value.span(), public };
            found.extend(public_part(url).map(secret));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# ours\n[[trunk]]\nname = \"a\"\ncredentials = { username = \"u\", password = \"p'1\" }\n\
        [[trunk]]\nname = \"b\"\n[trunk.peer_credentials]\npassword = 'p2' # theirs\n";

    fn restore(text: &str) -> (String, Vec<LocatedError>) {
        restore_secrets(text, TEXT, Path::new("c.toml"))
    }

    #[test]
    fn secrets_are_hidden_and_restored_by_key_path() {
        let hidden = hide_secrets(TEXT);
        assert!(!hidden.contains("p'1") && !hidden.contains("p2"), "{hidden}");
        assert!(hidden.contains("username = \"u\"") && hidden.contains("# theirs"), "{hidden}");
        assert_eq!(restore(&hidden).0, TEXT);
        let changed = hidden.replacen(&format!("\"{UNCHANGED}\""), "\"new\"", 1);
        assert_eq!(restore(&changed).0, TEXT.replace("p'1", "new"));
        let (first, second) = hidden.split_at(hidden.rfind("[[trunk]]").unwrap());
        let (swapped, errors) = restore(&format!("{second}{first}"));
        assert!(errors.is_empty() && swapped.find("p2").unwrap() < swapped.find("p'1").unwrap());
    }

    #[test]
    fn a_placeholder_without_a_current_secret_is_an_error() {
        let renamed = hide_secrets(TEXT).replace("name = \"b\"", "name = \"c\"");
        let errors: Vec<_> = restore(&renamed).1.iter().map(ToString::to_string).collect();
        let expected = "c.toml:8:12: trunk \"c\".peer_credentials.password: there is no current \
            secret for <unchanged> to keep; specify the secret";
        assert_eq!(errors, [expected]);
    }

    #[test]
    fn a_url_shows_only_its_origin_and_keeps_its_secret_only_there() {
        let text = "[[webhook]]\nname = 'a'\nurl = 'https://u:p1@h.test:8/p2?k=p3'\n\
            [[webhook]]\nname = 'b'\nurl = 'https://h.test/'\n";
        let hidden = hide_secrets(text);
        let expected = "\"https://h.test:8/<unchanged>\"";
        assert_eq!(hidden, text.replace("'https://u:p1@h.test:8/p2?k=p3'", expected));
        let restore = |new: &str| restore_secrets(new, text, Path::new("c.toml"));
        assert_eq!(restore(&hidden).0, text);
        assert_eq!(restore(&hidden.replace("h.test:8", "other.test")).1.len(), 1);
        assert!(!contains_secrets(text));
    }

    #[test]
    fn the_cluster_key_is_a_secret_but_a_key_file_is_not() {
        assert!(contains_secrets("[cluster]\nkey = \"0b\"\n"));
        assert!(!contains_secrets("[cluster]\nkey_file = \"k\"\n[cluster.tls]\nkey = \"k.pem\"\n"));
        assert!(contains_secrets("[admin]\ntoken = \"t\"\n"));
    }
}
