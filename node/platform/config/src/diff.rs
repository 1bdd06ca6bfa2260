//! Describes the differences between two cluster configurations. The documents are compared key by
//! key as written, so a new key needs no code here. The values of secrets are never shown.

use std::collections::{BTreeMap, BTreeSet};

use holdline_routing::EMERGENCY_NUMBERS;
use toml::{Table, Value};

use crate::secret::{URL_KEYS, is_secret, public_part};
use crate::shared::route::ANY;

/// Values by dotted key.
pub(crate) type Keys = BTreeMap<String, Value>;

/// Returns one line for each resource or section that `new` adds, removes or changes.
pub(crate) fn between(old: &str, new: &str) -> Vec<String> {
    let old = resources(old);
    let new = resources(new);
    let before: BTreeMap<_, _> = old.iter().map(|(title, keys)| (title, keys)).collect();
    let after: BTreeMap<_, _> = new.iter().map(|(title, keys)| (title, keys)).collect();
    let mut lines = Vec::new();
    let empty = Keys::new();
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
    let old_order = old.iter().map(|(title, _)| title).filter(|title| after.contains_key(title));
    let new_order = new.iter().map(|(title, _)| title).filter(|title| before.contains_key(title));
    let moved = old_order.zip(new_order).find(|(old, new)| old != new);
    lines.extend(moved.map(|(old, new)| format!("moved: {new} before {old}")));
    lines
}

/// Returns the top-level sections, such as `trunk` or `limits`, in which two documents differ.
pub(crate) fn changed_sections(old: &str, new: &str) -> BTreeSet<String> {
    let [old, new] = [old, new].map(|text| text.parse::<Table>().unwrap_or_default());
    let differs = |key: &&String| *key != EMERGENCY && old.get(*key) != new.get(*key);
    let emergency = (emergency_calls(&old) != emergency_calls(&new)).then(|| EMERGENCY.to_owned());
    old.keys().chain(new.keys()).filter(differs).cloned().chain(emergency).collect()
}

/// The section that counts as changed if the emergency numbers or the emergency routes do.
const EMERGENCY: &str = "emergency";

/// Returns what defines emergency calls: the numbers, the emergency routes, and the routes that may
/// divert an emergency number. The trunks that these routes lead to are left out.
fn emergency_calls(document: &Table) -> BTreeSet<String> {
    let numbers = emergency_numbers(document);
    let emergency_routes: Vec<_> = routes(document).filter(is_emergency).map(prefix).collect();
    let routes = routes(document).filter(|route| {
        // A route that wins over an emergency route would make its calls ordinary ones.
        emergency_routes.contains(&prefix(route))
            || numbers.iter().chain(&EMERGENCY_NUMBERS).any(|number| may_divert(route, number))
    });
    let routes = routes.filter_map(Value::as_table).map(|route| {
        let keys = route.iter().filter(|(key, _)| !matches!(key.as_str(), "trunks" | "group"));
        format!("{:?}", keys.collect::<BTreeMap<_, _>>())
    });
    numbers.iter().map(|number| (*number).to_owned()).chain(routes).collect()
}

/// Returns the numbers in `[emergency]`, and the prefixes of the emergency routes.
fn emergency_numbers(document: &Table) -> BTreeSet<&str> {
    let listed = document.get(EMERGENCY).and_then(|section| section.get("numbers")?.as_array());
    let listed = listed.into_iter().flatten().filter_map(Value::as_str);
    let routed = routes(document).filter(is_emergency).map(prefix);
    listed.chain(routed).filter(|number| !number.is_empty()).collect()
}

fn routes(document: &Table) -> impl Iterator<Item = &Value> {
    document.get("route").and_then(Value::as_array).into_iter().flatten()
}

fn is_emergency(route: &&Value) -> bool {
    route.get(EMERGENCY).and_then(Value::as_bool) == Some(true)
}

fn prefix(route_or_rule: &Value) -> &str {
    route_or_rule.get("prefix").and_then(Value::as_str).unwrap_or_default()
}

/// Returns whether a route can take calls to `number`, which may end in a wildcard, and sends them to
/// a user or has a `strip` or a called number rule for them.
fn may_divert(route: &Value, number: &str) -> bool {
    let applies = |route_or_rule: &Value| {
        let prefix = prefix(route_or_rule);
        number.starts_with(prefix)
            || number.strip_suffix('*').is_some_and(|stem| prefix.starts_with(stem))
    };
    let strips = route.get("strip").and_then(Value::as_integer).is_some_and(|count| count > 0);
    let rules = route.get("rules").and_then(|rules| rules.get("callee")?.as_array());
    applies(route)
        && (strips || route.get("user").is_some() || rules.into_iter().flatten().any(applies))
}

/// Describes what `new` removes from `old`: one line for each kind of resource, and one for each
/// section that loses all its settings. `with_totals` adds how many of each kind `old` has.
pub(crate) fn removals(old: &str, new: &str, with_totals: bool) -> Vec<String> {
    let [old, new] = [old, new].map(|text| {
        let mut all = BTreeMap::<String, BTreeSet<String>>::new();
        for (title, keys) in resources(text) {
            let is_set = |value: &Value| value.as_array().is_none_or(|list| !list.is_empty());
            if let Some((kind, name)) = title.split_once(' ') {
                all.entry(kind.to_owned()).or_default().insert(name.to_owned());
            } else if title != "[emergency]" && title != COMMON && keys.values().any(is_set) {
                all.insert(title, BTreeSet::new());
            }
        }
        let document = text.parse().unwrap_or_default();
        let numbers =
            emergency_numbers(&document).into_iter().map(|number| format!("\"{number}\""));
        all.insert("emergency number".to_owned(), numbers.collect());
        all
    });
    let line = |(kind, names): (&String, &BTreeSet<String>)| {
        let kept = new.get(kind);
        if kind.starts_with('[') {
            return kept.is_none().then(|| format!("resets {kind} to its defaults"));
        }
        let gone = names.iter().filter(|name| kept.is_none_or(|kept| !kept.contains(*name)));
        let gone: Vec<&str> = gone.map(String::as_str).collect();
        let listed = gone.chunks(MAX_LISTED).next()?.join(", ").replace(char::is_control, " ");
        let more = if gone.len() > MAX_LISTED { ", …" } else { "" };
        let counted = |count: usize| holdline_model::counted(count, &noun(kind));
        let amount = match with_totals {
            true => format!("{} of {}", gone.len(), counted(names.len())),
            false => counted(gone.len()),
        };
        Some(format!("removes {amount}: {listed}{more}"))
    };
    old.iter().filter_map(line).collect()
}

/// The title of the keys before the first section.
const COMMON: &str = "[cluster-wide]";

/// The number of removed resources that are named in one line.
const MAX_LISTED: usize = 5;

fn noun(kind: &str) -> String {
    match kind {
        "limits.class" => "limit class".to_owned(),
        "limits.per_key" => "per-key limit".to_owned(),
        "limits.concurrent" => "concurrent call limit".to_owned(),
        "alarms.receiver" => "alarm receiver".to_owned(),
        other => other.replace(['_', '.'], " "),
    }
}

/// Returns the resources and sections of a document with their titles, such as `trunk "a"`,
/// `[probe]` or `limits.class "all"`.
pub(crate) fn resources(text: &str) -> Vec<(String, Keys)> {
    let mut found = Vec::new();
    let root: Table = text.parse().unwrap_or_default();
    let mut common = Keys::new();
    for (section, value) in BTreeMap::from_iter(root) {
        if let Value::Table(table) = value {
            let mut keys = flatten(table);
            keys.retain(|key, list| !add_resources(&format!("{section}.{key}"), list, &mut found));
            found.push((format!("[{section}]"), keys));
        } else if value.is_array() {
            add_resources(&section, &value, &mut found);
        } else {
            common.insert(section, value);
        }
    }
    found.extend((!common.is_empty()).then(|| (COMMON.to_owned(), common)));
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
                    flatten(table)
                        .into_iter()
                        .map(|(inner, value)| (format!("{key}.{inner}"), value)),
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
        (old, new) if is_url(key) && display(key, old) == display(key, new) => {
            Some(format!("{key} is replaced"))
        }
        (old, new) => Some(format!("{key} {} → {}", display(key, old), display(key, new))),
    });
    parts.collect::<Vec<_>>().join("; ")
}

fn is_url(key: &str) -> bool {
    key.rsplit('.').next().is_some_and(|key| URL_KEYS.contains(&key))
}

fn display(key: &str, value: Option<&Value>) -> String {
    match value {
        None => "(not set)".to_owned(),
        Some(_) if is_secret(key) => "(secret)".to_owned(),
        Some(Value::String(url)) if is_url(key) => {
            public_part(url).map_or_else(|| url.clone(), |origin| format!("{origin}(secret)"))
        }
        Some(Value::String(text)) if !text.is_empty() => text.replace(char::is_control, " "),
        Some(Value::Array(items)) if !items.is_empty() => {
            items.iter().map(|item| display(key, Some(item))).collect::<Vec<_>>().join(", ")
        }
        Some(Value::Datetime(time)) => time.to_string(),
        Some(other) => other.to_string(),
    }
}
