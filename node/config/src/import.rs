//! What a node's file says that is the cluster's, as a text for all nodes: with its comments, and with passwords in place
//! of the files that they lie in.

use std::path::Path;

use holdline_model::Format;
use toml::de::DeTable;
use toml_edit::visit_mut::{self, VisitMut};
use toml_edit::{DocumentMut, Item, TableLike, value};

use super::calls::RawCalls;
use super::locate::ConfigChecker;
use super::shared::RawShared;
use super::{Config, ConfigError, SharedConfig};

/// Whether a text is a node's file, not a configuration of all nodes.
#[must_use]
pub fn is_of_node(text: &str) -> bool {
    let (table, _) = DeTable::parse_recoverable(text);
    ["node", "cluster"].iter().any(|it| table.get_ref().contains_key(*it))
}

/// The format from which on all nodes can read a text as the cluster's configuration.
#[must_use]
pub fn format_of(text: &str) -> Format {
    let (table, _) = DeTable::parse_recoverable(text);
    let newer = [("alarms", Format::ALARMS), ("trace", Format::TRACES)].into_iter();
    let used = newer.filter(|(section, _)| table.get_ref().contains_key(*section));
    used.map(|(_, format)| format).max().unwrap_or(Format::SHARED_CONFIG)
}

/// The part of a node's file that all nodes are to have in common.
///
/// # Errors
/// The file is refused, or that part is too long.
pub fn shared_part(path: &Path) -> Result<String, ConfigError> {
    let unreadable = |source| ConfigError::Unreadable { path: path.to_owned(), source };
    let text = std::fs::read_to_string(path).map_err(unreadable)?;
    Config::load(path)?;
    let part = document(&text, &ConfigChecker::new(&text, path));
    SharedConfig::from_toml(&part, path)?;
    Ok(part)
}

/// The same of a text. What is wrong with that is told by whoever reads it.
pub(super) fn document(text: &str, check: &ConfigChecker<'_>) -> String {
    let mut document: DocumentMut = text.parse().unwrap_or_default();
    document.set_trailing("");
    document.retain(|key, _| has_key::<RawShared>(key));
    if let Some(sip) = document.get_mut("sip").and_then(Item::as_table_like_mut) {
        let keys: Vec<String> = sip.iter().map(|(key, _)| key.to_owned()).collect();
        for own in keys.iter().filter(|key| !has_key::<RawCalls>(key)) {
            sip.remove(own);
        }
    }
    let registrar = document.get_mut("registrar").and_then(Item::as_table_like_mut);
    let domains = registrar.and_then(|registrar| registrar.remove("domains"));
    document.retain(|_, section| !section.as_table_like().is_some_and(TableLike::is_empty));
    NodeFiles(check).visit_document_mut(&mut document);
    let domains = domains.iter().filter_map(Item::as_array).flatten().filter_map(|it| it.as_str());
    domains
        .fold(document.to_string(), |text, name| format!("{text}\n[[domain]]\nname = \"{name}\"\n"))
}

fn has_key<T: serde::de::DeserializeOwned>(key: &str) -> bool {
    let read = toml::from_str::<T>(&format!("{key} = 0"));
    !read.is_err_and(|error| error.message().starts_with("unknown field"))
}

/// Puts passwords in place of their files, and whole paths in place of relative ones.
struct NodeFiles<'a>(&'a ConfigChecker<'a>);

impl VisitMut for NodeFiles<'_> {
    fn visit_table_like_mut(&mut self, table: &mut dyn TableLike) {
        let file = table.get("password_file").and_then(Item::as_str);
        if let Some(Ok(password)) = file.map(|file| self.0.secret(Path::new(file))) {
            table.remove("password_file");
            table.insert("password", value(password));
        }
        for key in ["tls_certificate", "tls_key", "tls_ca"] {
            let file = table.get(key).and_then(Item::as_str);
            if let Some(Ok(path)) =
                file.map(|it| std::path::absolute(self.0.resolve(Path::new(it))))
            {
                table.insert(key, value(path.display().to_string()));
            }
        }
        visit_mut::visit_table_like_mut(self, table);
    }
}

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
        let more = "t1_ms = 400\nmax_calls = 7\n[registrar]\ndomains = [\"a.example\"]\nmax_branches = 2\n\
            [protection]\nsource_limit = false\n";
        std::fs::write(&path, text + more).unwrap();
        let (read, _) = SharedConfig::from_toml(&shared_part(&path).unwrap(), &path).unwrap();
        assert_eq!(
            SharedConfig { domains: Vec::new(), ..read },
            Config::load(&path).unwrap().shared
        );
    }
}
