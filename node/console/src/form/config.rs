//! Forms for the configuration: the whole document, a rollback, and single resources.
//!
//! A resource's fields are generated from the declarations of its keys, so a new key needs no change
//! here. Values are written as on the command line, and only the changed ones are sent.

use std::collections::BTreeMap;

use holdline_api as api;
use holdline_api::{ConfigBody, ConfigQuery, Endpoint, Problem, ResourceKind};
use holdline_config::{ConfigKey, ConfigSection, is_secret};
use serde_json::json;
use toml::{Table, Value};

use super::field::{Field, Input};
use super::{Draft, Layout, Outcome};
use crate::client::ConsoleUser;
use crate::text::{quoted, with_options};

pub(super) async fn document_layout(user: &ConsoleUser) -> Result<Layout, Problem> {
    let config = user.read(api::get_config()).await?;
    let text = Field::new("text", "Configuration, in TOML").input(Input::Lines(24));
    let fields = vec![
        Field::hidden("version", &config.version.to_string()),
        text.value(&config.text).required(),
        Field::comment(),
        confirm_within(),
    ];
    Ok(Layout { title: format!("Edit version {}", config.version), fields, ..Layout::default() })
}

pub(super) fn rollback_layout(version: &str) -> Layout {
    let fields = vec![Field::hidden("rollback_to", version), Field::comment(), confirm_within()];
    Layout { title: format!("Roll back to version {version}"), fields, ..Layout::default() }
}

fn confirm_within() -> Field {
    let times = [("", "never"), ("300", "after 5 minutes"), ("1800", "after 30 minutes")];
    Field::new("confirm_within_s", "Roll back unless confirmed").choice(&times)
}

pub(super) async fn submit_document(user: &ConsoleUser, draft: &Draft) -> Result<Outcome, Problem> {
    let body = ConfigBody {
        text: draft.entries.get("text").cloned(),
        rollback_to: draft.number("rollback_to")?,
        comment: draft.text("comment").to_owned(),
        confirm_within_s: draft.number("confirm_within_s")?,
    };
    let query = ConfigQuery { comment: None, ..draft.config_query()? };
    let mut changed = user.client.fetch(api::set_config(&query, &body)).await?;
    if changed.changes.is_empty() {
        changed.changes.push("No changes that affect calls.".to_owned());
    }
    let verb = body.rollback_to.map_or("apply cluster.toml".into(), |to| format!("rollback {to}"));
    let confirm = body.confirm_within_s.map(|it| format!("{it}s")).unwrap_or_default();
    let command = with_options(
        &format!("config {verb} --if-version {}", changed.version),
        &[("comment", &body.comment), ("confirm", &confirm)],
    );
    Ok(Outcome::of_config(changed, command))
}

/// A kind of resource in the configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resource {
    Tenant,
    Trunk,
    Route,
    Group,
    Domain,
}

impl Resource {
    /// Returns the CLI's command, the section and the endpoints.
    const fn kind(self) -> (&'static str, ConfigSection, ResourceKind) {
        match self {
            Self::Tenant => ("tenant", ConfigSection::Tenant, api::TENANTS),
            Self::Trunk => ("trunk", ConfigSection::Trunk, api::TRUNKS),
            Self::Route => ("route", ConfigSection::Route, api::ROUTES),
            Self::Group => ("group", ConfigSection::TrunkGroup, api::GROUPS),
            Self::Domain => ("domain", ConfigSection::Domain, api::DOMAINS),
        }
    }

    /// Returns whether a key is shown even if it is not set.
    fn is_common(self, key: &str) -> bool {
        let common: &[&str] = match self {
            Self::Trunk => &["tenant", "address", "transport", "sources", "cps", "channels"],
            Self::Route => &["prefix", "trunks", "group", "priority"],
            Self::Tenant => return key != "inbound" && !key.contains('.'),
            Self::Group | Self::Domain => return true,
        };
        common.contains(&key)
    }

    pub(super) fn endpoint(self) -> Endpoint {
        self.kind().2.remove("", &ConfigQuery::default()).endpoint().clone()
    }

    pub(super) async fn layout(self, user: &ConsoleUser, name: &str) -> Result<Layout, Problem> {
        let (noun, section, endpoints) = self.kind();
        let is_new = name.is_empty();
        let keys =
            if is_new { Table::new() } else { user.read(endpoints.show(name)).await?.config };
        let mut subject = Field::subject("name", name);
        if is_new {
            let declared = section.keys().iter().find(|key| key.name == "name");
            subject.hint = declared.map_or("", |key| key.description).to_owned();
            subject.is_required = self != Self::Route;
        }
        let mut layout = Layout {
            title: if is_new { format!("Add a {noun}") } else { format!("Edit {noun} {name}") },
            fields: vec![subject, Field::hidden("new", if is_new { "true" } else { "" })],
            can_remove: !keys.is_empty(),
            ..Layout::default()
        };
        let mut all = Vec::new();
        key_fields("", section.keys(), Some(&keys), &mut all);
        for field in all.into_iter().filter(|field| field.label != "name") {
            if !field.value.is_empty() {
                layout.fields.push(Field::hidden(&format!("{OLD}{}", field.label), &field.value));
            }
            let is_shown = !field.value.is_empty() || self.is_common(&field.label);
            if is_shown { layout.fields.push(field) } else { layout.more.push(field) }
        }
        layout.fields.push(Field::comment());
        Ok(layout)
    }

    pub(super) async fn submit(
        self,
        user: &ConsoleUser,
        draft: &Draft,
    ) -> Result<Outcome, Problem> {
        let (noun, section, endpoints) = self.kind();
        let (query, is_new) = (draft.config_query()?, draft.is_set("new"));
        let mut edits = edits(draft);
        let name = match (self, draft.text("name"), draft.text("key.prefix")) {
            (Self::Route, "", "") => "any",
            (Self::Route, "", prefix) => prefix,
            _ => draft.required("name")?,
        };
        // An empty prefix is a value, which matches every number.
        if self == Self::Route
            && !draft.is_set("key.prefix")
            && (is_new || edits.contains_key("prefix"))
        {
            edits.insert("prefix", "\"\"");
        }
        let read =
            |key: &str, text: &str| (!text.is_empty()).then(|| section.read_value(key, text));
        let keys: BTreeMap<_, _> =
            edits.iter().map(|(key, text)| (*key, read(key, text))).collect();
        let keys = json!(keys);
        let (verb, request) = if draft.is_set("remove") {
            edits.clear();
            ("remove", endpoints.remove(name, &query))
        } else if is_new {
            ("add", endpoints.put(name, &ConfigQuery { replace: Some(false), ..query }, &keys))
        } else {
            ("set", endpoints.set(name, &query, &keys))
        };
        let mut words = vec![noun.to_owned(), verb.to_owned(), quoted(name)];
        words.extend(edits.iter().map(|(key, text)| match *text {
            "" => format!("{key}="),
            _ if is_secret(key) => format!("{key}=@FILE"),
            text => format!("{key}={}", quoted(text)),
        }));
        let command = with_options(&words.join(" "), &[("comment", draft.text("comment"))]);
        Ok(Outcome::of_config(user.client.fetch(request).await?, command))
    }
}

/// Returns the changed keys with their new text, which is empty for a key to remove.
fn edits(draft: &Draft) -> BTreeMap<&str, &str> {
    let named = |prefix| draft.entries.keys().filter_map(move |name| name.strip_prefix(prefix));
    let text = |prefix: &str, key: &str| draft.text(&format!("{prefix}{key}"));
    let changed = named(NEW).chain(named(OLD)).filter(|key| text(NEW, key) != text(OLD, key));
    let mut edits = BTreeMap::new();
    for key in changed {
        // A table whose last key is removed goes too, because it may be invalid when empty.
        let emptied = key.split_once('.').map(|(table, _)| table).filter(|table| {
            let mut others = named(NEW).filter(|it| it.split('.').next() == Some(*table));
            others.all(|it| text(NEW, it).is_empty())
        });
        edits.insert(emptied.unwrap_or(key), text(NEW, key));
    }
    edits
}

/// Adds a field for each key. The keys of a table get dotted names.
fn key_fields(path: &str, keys: &[ConfigKey], values: Option<&Table>, fields: &mut Vec<Field>) {
    for key in keys {
        let (label, value) =
            (format!("{path}{}", key.name), values.and_then(|it| it.get(key.name)));
        if key.type_name == "table" {
            key_fields(&format!("{label}."), &key.keys, value.and_then(Value::as_table), fields);
            continue;
        }
        let default = match key.default.as_str() {
            "none" | "unset" | "required" => String::new(),
            default => default.replace(['`', '"'], ""),
        };
        let value = value.map(key_text).unwrap_or_default();
        let mut field = Field::new(&format!("{NEW}{label}"), &label).hint(key.description);
        field.input = input(key, &default, &value);
        field.is_required = key.default == "required" && path.is_empty() && key.name != "prefix";
        if key.is_list {
            field.hint.push_str(match (key.name, key.keys.is_empty()) {
                (_, true) => " Separate items with commas.",
                ("members", _) => {
                    " Write `a, b` or `{ trunk = \"a\", weight = 3 }, { trunk = \"b\" }`."
                }
                _ => " Write each as `{ key = \"value\" }`, and separate them with commas.",
            });
        }
        fields.push(field.value(&value).placeholder(&default));
    }
}

fn input(key: &ConfigKey, default: &str, value: &str) -> Input {
    let mut words: Vec<_> = match key.type_name.as_str() {
        _ if is_secret(key.name) => return Input::Password,
        _ if !key.keys.is_empty() || value.contains('\n') => return Input::Lines(3),
        "boolean" => vec!["true", "false"],
        names if names.starts_with('`') => names.split('`').skip(1).step_by(2).collect(),
        _ => return Input::Text,
    };
    if !value.is_empty() && !words.contains(&value) {
        words.push(value);
    }
    let unset = if default.is_empty() { "not set".into() } else { format!("default: {default}") };
    let options = words.into_iter().map(|word| (word.to_owned(), word.to_owned()));
    Input::Choice([(String::new(), unset)].into_iter().chain(options).collect())
}

/// Formats a value so that [`ConfigSection::read_value`] reads it back.
pub(crate) fn key_text(value: &Value) -> String {
    let is_plain = |text: &str| {
        !text.is_empty() && text == text.trim() && !text.starts_with(['"', '\'', '[', '{'])
    };
    match value {
        Value::String(text) if is_plain(text) => text.clone(),
        Value::Array(items) if !items.is_empty() => {
            let words = items.iter().map(|item| {
                // A member of a trunk group that has no other keys is written as its name.
                let member =
                    item.as_table().filter(|it| it.len() == 1).and_then(|it| it.get("trunk"));
                member.unwrap_or(item).as_str().filter(|it| is_plain(it) && !it.contains(','))
            });
            match words.collect::<Option<Vec<_>>>() {
                Some(words) => words.join(", "),
                None if items.iter().any(Value::is_table) => {
                    items.iter().map(Value::to_string).collect::<Vec<_>>().join(",\n")
                }
                None => value.to_string(),
            }
        }
        other => other.to_string(),
    }
}

/// The prefixes of the entries that hold a key's new text and its text when the form was opened.
const NEW: &str = "key.";
const OLD: &str = "old.";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_value_is_read_back_from_its_text() {
        let keys: Table = r#"
            address = "sip.example.com"
            tech_prefix = "[1"
            sources = []
            transit = ["a", "b"]
            local = ["a,b", "c"]
            probe = true
            progress_timeout_ms = 5
            "inbound.callee" = [{ strip = 1, prepend = "+" }, { strip = 2 }]
        "#
        .parse()
        .unwrap();
        for (key, value) in &keys {
            assert_eq!(&ConfigSection::Trunk.read_value(key, &key_text(value)), value, "{key}");
        }
        for members in [r#"[{ trunk = "a" }, { trunk = "b" }]"#, r#"[{ trunk = "a", weight = 2 }]"#]
        {
            let value: Value = members.parse().unwrap();
            assert_eq!(ConfigSection::TrunkGroup.read_value("members", &key_text(&value)), value);
        }
    }

    #[test]
    fn only_changed_keys_are_sent_and_an_emptied_table_is_removed() {
        let entries = "old.cps=5&key.cps=5&key.channels=9&old.proxy=a&old.credentials.user=u&\
                       old.stir.sign=true&old.stir.verify=true&key.stir.verify=true";
        let draft = Draft { entries: serde_urlencoded::from_str(entries).unwrap(), is_plan: true };
        let expected = [("channels", "9"), ("credentials", ""), ("proxy", ""), ("stir.sign", "")];
        assert_eq!(edits(&draft), BTreeMap::from(expected));
    }
}
