//! Describes the differences between two cluster configurations. The documents are compared key by
//! key as written, so a new key needs no code here. The values of secrets are never shown.

use std::collections::{BTreeMap, BTreeSet};

use toml::{Table, Value};

use crate::secret::is_secret;
use crate::shared::route::ANY;

/// Values by dotted key.
pub(crate) type Keys = BTreeMap<String, Value>;

/// Returns one line for each resource or section that `new` adds, removes or changes.
pub(crate) fn between(old: &str, new: &str) -> Vec<String> {
    let (old, new) = (resources(old), resources(new));
    let before: BTreeMap<_, _> = old.iter().map(|(title, keys)| (title, keys)).collect();
    let after: BTreeMap<_, _> = new.iter().map(|(title, keys)| (title, keys)).collect();
    let (mut lines, empty) = (Vec::new(), Keys::new());
    for title in before.keys().chain(after.keys()).collect::<BTreeSet<_>>() {
        let is_section = title.starts_with('[');
        match (before.get(title).copied(), after.get(title).copied()) {
            (None, Some(keys)) if !is_section => {
                lines.push(format!("added: {title}{}", summary(keys)))
            }
            (Some(keys), None) if !is_section => {
                lines.push(format!("removed: {title}{}", summary(keys)))
            }
            (old, new) => {
                let keys = changed_keys(old.unwrap_or(&empty), new.unwrap_or(&empty));
                lines.extend((!keys.is_empty()).then(|| format!("changed: {title}: {keys}")));
            }
        }
    }
    // Order matters for barrings and limit classes, so the first reordering is reported too.
    let old_order = old.iter().map(|it| &it.0).filter(|title| after.contains_key(title));
    let new_order = new.iter().map(|it| &it.0).filter(|title| before.contains_key(title));
    let moved = old_order.zip(new_order).find(|(old, new)| old != new);
    lines.extend(moved.map(|(old, new)| format!("moved: {new} before {old}")));
    lines
}

/// Returns the resources and sections of a document with their titles, such as `trunk "a"`,
/// `[probe]` or `limits.class "all"`.
pub(crate) fn resources(text: &str) -> Vec<(String, Keys)> {
    let mut found = Vec::new();
    let root: Table = text.parse().unwrap_or_default();
    for (section, value) in BTreeMap::from_iter(root) {
        if let Value::Table(table) = value {
            let mut keys = flatten(table);
            keys.retain(|key, list| !add_resources(&format!("{section}.{key}"), list, &mut found));
            found.push((format!("[{section}]"), keys));
        } else {
            add_resources(&section, &value, &mut found);
        }
    }
    found
}

/// Appends the tables in `list` to `found` and returns whether there were any.
fn add_resources(section: &str, list: &Value, found: &mut Vec<(String, Keys)>) -> bool {
    let before = found.len();
    for table in list.as_array().into_iter().flatten().filter_map(Value::as_table) {
        let mut keys = flatten(table.clone());
        let name = keys.remove("name").or_else(|| keys.remove("prefix"));
        let name = name.as_ref().and_then(Value::as_str).filter(|name| !name.is_empty());
        found.push((format!("{section} \"{}\"", name.unwrap_or(ANY)), keys));
    }
    found.len() > before
}

fn flatten(table: Table) -> Keys {
    let mut keys = Keys::new();
    for (key, value) in table {
        match value {
            Value::Table(table) => {
                keys.extend(
                    flatten(table).into_iter().map(|(inner, it)| (format!("{key}.{inner}"), it)),
                );
            }
            value => keys.extend([(key, value)]),
        }
    }
    keys
}

fn summary(keys: &Keys) -> String {
    let parts: Vec<_> =
        keys.iter().map(|(key, value)| format!("{key} {}", display(key, Some(value)))).collect();
    if parts.is_empty() { String::new() } else { format!(": {}", parts.join("; ")) }
}

fn changed_keys(old: &Keys, new: &Keys) -> String {
    let keys: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let parts = keys.into_iter().filter_map(|key| match (old.get(key), new.get(key)) {
        (old, new) if old == new => None,
        (Some(_), Some(_)) if is_secret(key) => Some(format!("{key} is replaced")),
        (old, new) => Some(format!("{key} {} → {}", display(key, old), display(key, new))),
    });
    parts.collect::<Vec<_>>().join("; ")
}

fn display(key: &str, value: Option<&Value>) -> String {
    match value {
        None => "(not set)".to_owned(),
        Some(_) if is_secret(key) => "(secret)".to_owned(),
        Some(Value::String(text)) if !text.is_empty() => text.replace(char::is_control, " "),
        Some(Value::Array(items)) if !items.is_empty() => {
            items.iter().map(|item| display(key, Some(item))).collect::<Vec<_>>().join(", ")
        }
        Some(Value::Datetime(time)) => time.to_string(),
        Some(other) => other.to_string(),
    }
}
