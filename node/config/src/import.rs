//! What a node's file says of trunks and routes, as a text for all nodes: with its comments, and with passwords in place
//! of the files that they lie in.

use std::path::Path;

use toml::de::{DeTable, DeValue};

use super::{Config, ConfigError, ConfigFault, SharedConfig, locate::ConfigChecker, secret};

/// Whether a text is a node's file, not a configuration of all nodes.
#[must_use]
pub fn is_of_node(text: &str) -> bool {
    let table = DeTable::parse(text);
    table.is_ok_and(|table| {
        ["node", "cluster", "sip"].iter().any(|it| table.get_ref().contains_key(*it))
    })
}

/// The part of a node's file that all nodes are to have in common.
///
/// # Errors
/// The file is refused, or says something in a way that cannot be taken over by itself.
pub fn shared_part(path: &Path) -> Result<String, ConfigError> {
    let unreadable = |source| ConfigError::Unreadable { path: path.to_owned(), source };
    let text = std::fs::read_to_string(path).map_err(unreadable)?;
    let config = Config::load(path)?;
    let part = with_passwords(&sections(&text), path)?;
    let (shared, _) = SharedConfig::from_toml(&part, path, config.sip.calls.timers)?;
    if shared.changes(&config.shared).is_empty() {
        return Ok(part);
    }
    let mut check = ConfigChecker::new(&text, path);
    check.fault("trunk", 0..0, ConfigFault::NotApart);
    Err(check.into_error())
}

/// The sections, each with the comments above it.
fn sections(text: &str) -> String {
    let (mut part, mut above, mut is_shared) = (String::new(), String::new(), false);
    for line in text.split_inclusive('\n') {
        let start = line.trim_start();
        if start.starts_with('#') || start.trim().is_empty() {
            above.push_str(line);
            continue;
        }
        if let Some(header) = start.strip_prefix('[') {
            let name = header.trim_start_matches('[').split(['.', ']']).next().unwrap_or_default();
            is_shared = SHARED.contains(&name.trim());
        }
        if is_shared {
            part.push_str(&above);
            part.push_str(line);
        }
        above.clear();
    }
    part
}

/// `password = "…"` for each `password_file = "…"`.
fn with_passwords(text: &str, path: &Path) -> Result<String, ConfigError> {
    let mut check = ConfigChecker::new(text, path);
    let mut parts = Vec::new();
    if let Ok(table) = DeTable::parse(text) {
        let trunks = table.get_ref().get("trunk").and_then(|trunks| trunks.get_ref().as_array());
        let trunks = trunks.into_iter().flat_map(|trunks| trunks.iter());
        let tables = trunks.filter_map(|trunk| trunk.get_ref().as_table());
        let secrets = tables.flat_map(|trunk| [trunk.get("credentials"), trunk.get("peer")]);
        for secret in secrets.flatten().filter_map(|secret| secret.get_ref().as_table()) {
            let Some((key, file)) = secret.get_key_value("password_file") else { continue };
            let DeValue::String(name) = file.get_ref() else { continue };
            match check.secret(Path::new(&**name)) {
                Ok(password) => {
                    parts.push((key.span(), "password".to_owned()));
                    parts.push((file.span(), toml::Value::String(password).to_string()));
                }
                Err(fault) => check.fault("trunk.password_file", file.span(), fault),
            }
        }
    }
    check.finish()?;
    parts.sort_by_key(|(span, _)| span.start);
    Ok(secret::replace(text, parts.iter().map(|(span, part)| (span.clone(), part.as_str()))))
}

/// The sections that are every node's.
const SHARED: [&str; 6] = ["trunk", "trunk_group", "route", "barring", "probe", "breaker"];

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn trunks_and_routes_are_taken_over_with_comments_and_passwords() {
        let folder = tempfile::tempdir().unwrap();
        let secret = folder.path().join("a.password");
        std::fs::write(&secret, "p\"1\n").unwrap();
        std::fs::set_permissions(&secret, std::fs::Permissions::from_mode(0o600)).unwrap();
        let path = folder.path().join("node.toml");
        let shared = "# ours\n[[trunk]]\nname = \"a\"\naddress = \"192.0.2.7:5060\"\n\
            credentials = { username = \"u\", password_file = \"a.password\" } # theirs\n\n\
            [[route]]\nprefix = \"\"\ntrunks = [\"a\"]\n";
        let text = format!(
            "[node]\nid = 1\ndata_dir = \"data\"\n# a key\n[cluster]\nname = \"c\"\nkey = \"{}\"\n\
             members = [{{ id = 1, rpc = \"127.0.0.11:7060\" }}]\n{shared}# our address\n[sip]\n\
             addresses = [\"127.0.0.11:5060\"]\n",
            "0b".repeat(32)
        );
        std::fs::write(&path, &text).unwrap();
        let expected = shared.replace("password_file = \"a.password\"", "password = 'p\"1'");
        assert_eq!(shared_part(&path).unwrap(), expected);
        assert!(is_of_node(&text) && !is_of_node(shared));
    }
}
