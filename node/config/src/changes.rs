//! The difference between two texts of the cluster's configuration, in sentences. It compares what is written, key by
//! key, so a new key needs nothing here. Of a secret it says only that it is another one.

use std::collections::{BTreeMap, BTreeSet};

use toml::{Table, Value};

use super::secret::is_secret;

/// What `new` changes, a sentence for each thing or section.
pub(super) fn between(old: &str, new: &str) -> Vec<String> {
    let (old, new) = (things(old), things(new));
    let (before, after): (BTreeMap<_, _>, BTreeMap<_, _>) = (
        old.iter().map(|it| (&it.0, &it.1)).collect(),
        new.iter().map(|it| (&it.0, &it.1)).collect(),
    );
    let (mut found, none) = (Vec::new(), Keys::new());
    for name in before.keys().chain(after.keys()).collect::<BTreeSet<_>>() {
        let is_section = name.starts_with('[');
        match (before.get(name).copied(), after.get(name).copied()) {
            (None, Some(is)) if !is_section => found.push(format!("new: {name}{}", about(is))),
            (Some(was), None) if !is_section => found.push(format!("gone: {name}{}", about(was))),
            (was, is) => {
                let keys = turned(was.unwrap_or(&none), is.unwrap_or(&none));
                found.extend((!keys.is_empty()).then(|| format!("changed: {name}: {keys}")));
            }
        }
    }
    let kept = old.iter().filter(|it| after.contains_key(&it.0));
    let mut pairs = kept.zip(new.iter().filter(|it| before.contains_key(&it.0)));
    let moved = pairs.find(|(was, is)| was.0 != is.0);
    found.extend(moved.map(|(was, is)| format!("moved: {} before {}", is.0, was.0)));
    found
}

/// Values by their dotted keys.
pub(super) type Keys = BTreeMap<String, Value>;

/// What a text has, each with its title: `trunk "a"`, `[probe]`, `limits.class "all"`.
pub(super) fn things(text: &str) -> Vec<(String, Keys)> {
    let mut found = Vec::new();
    let root: Table = text.parse().unwrap_or_default();
    for (section, value) in BTreeMap::from_iter(root) {
        if let Value::Table(table) = value {
            let mut keys = dotted(table);
            keys.retain(|key, list| !add_list(&format!("{section}.{key}"), list, &mut found));
            found.push((format!("[{section}]"), keys));
        } else {
            add_list(&section, &value, &mut found);
        }
    }
    found
}

/// Whether it is a list of things.
fn add_list(section: &str, list: &Value, found: &mut Vec<(String, Keys)>) -> bool {
    let before = found.len();
    for table in list.as_array().into_iter().flatten().filter_map(Value::as_table) {
        let mut keys = dotted(table.clone());
        let name = keys.remove("name").or_else(|| keys.remove("prefix"));
        let name = name.as_ref().and_then(Value::as_str).filter(|name| !name.is_empty());
        found.push((format!("{section} \"{}\"", name.unwrap_or(super::edit::ANY)), keys));
    }
    found.len() > before
}

fn dotted(table: Table) -> Keys {
    let mut keys = Keys::new();
    for (key, value) in table {
        match value {
            Value::Table(table) => {
                keys.extend(
                    dotted(table).into_iter().map(|(inner, it)| (format!("{key}.{inner}"), it)),
                );
            }
            value => keys.extend([(key, value)]),
        }
    }
    keys
}

fn about(keys: &Keys) -> String {
    let told = keys.iter().map(|(key, value)| format!("{key} {}", shown(key, Some(value))));
    let told = told.collect::<Vec<_>>().join("; ");
    if told.is_empty() { told } else { format!(": {told}") }
}

fn turned(old: &Keys, new: &Keys) -> String {
    let keys: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let told = keys.into_iter().filter_map(|key| match (old.get(key), new.get(key)) {
        (was, is) if was == is => None,
        (Some(_), Some(_)) if is_secret(key) => Some(format!("{key} is replaced")),
        (was, is) => Some(format!("{key} {} → {}", shown(key, was), shown(key, is))),
    });
    told.collect::<Vec<_>>().join("; ")
}

fn shown(key: &str, value: Option<&Value>) -> String {
    match value {
        None => "(not set)".to_owned(),
        Some(_) if is_secret(key) => "(secret)".to_owned(),
        Some(Value::String(text)) if !text.is_empty() => text.replace(char::is_control, " "),
        Some(Value::Array(items)) if !items.is_empty() => {
            items.iter().map(|item| shown(key, Some(item))).collect::<Vec<_>>().join(", ")
        }
        Some(Value::Datetime(at)) => at.to_string(),
        Some(other) => other.to_string(),
    }
}
