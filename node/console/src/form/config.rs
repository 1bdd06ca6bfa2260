//! Forms for the configuration: the whole document, a rollback, and single resources.
//!
//! A resource's fields are generated from the declarations of its keys, so a new key needs no change
//! here. Values are written as on the command line, and only the changed ones are sent.

use std::collections::BTreeMap;

use holdline_api as api;
use holdline_api::console::KeyDescription;
use holdline_api::{ConfigBody, ConfigQuery, Endpoint, Problem, ResourceKind};
use serde_json::json;
use toml::{Table, Value};

use super::field::{Field, Input};
use super::{Draft, Layout, Outcome, Resource, key_text};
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
    let confirm = body.confirm_within_s.map(|seconds| format!("{seconds}s")).unwrap_or_default();
    let command = with_options(
        &format!("config {verb} --if-version {}", changed.version),
        &[("comment", &body.comment), ("confirm", &confirm)],
    );
    Ok(Outcome::of_config(changed, command))
}

/// Returns the CLI's command and the endpoints.
const fn kind(resource: Resource) -> (&'static str, ResourceKind) {
    match resource {
        Resource::Tenant => ("tenant", api::TENANTS),
        Resource::Trunk => ("trunk", api::TRUNKS),
        Resource::Route => ("route", api::ROUTES),
        Resource::Group => ("group", api::GROUPS),
        Resource::Domain => ("domain", api::DOMAINS),
        Resource::Sink => ("sink", api::SINKS),
    }
}

/// Returns whether a key is shown even if it is not set.
fn is_common(resource: Resource, key: &str) -> bool {
    let common: &[&str] = match resource {
        Resource::Trunk => {
            &["tenant", "role", "address", "transport", "sources", "cps", "channels"]
        }
        Resource::Route => &["prefix", "trunks", "group", "priority"],
        Resource::Sink => &["type", "url", "username", "password", "secret", "token", "start"],
        Resource::Tenant => return key != "inbound" && !key.contains('.'),
        Resource::Group | Resource::Domain => return true,
    };
    common.contains(&key)
}

/// Returns an endpoint that has the right to change the resource.
pub(super) fn endpoint(resource: Resource) -> Endpoint {
    let (_, endpoints) = kind(resource);
    endpoints.remove("", &ConfigQuery::default()).endpoint().clone()
}

pub(super) async fn resource_layout(
    user: &ConsoleUser,
    resource: Resource,
    name: &str,
) -> Result<Layout, Problem> {
    let (noun, endpoints) = kind(resource);
    let is_new = name.is_empty();
    let values = match resource {
        _ if is_new => Table::new(),
        Resource::Sink => sink_keys(user, name).await?,
        _ => user.read(endpoints.show(name)).await?.config,
    };
    let keys = user.client.host.keys(resource);
    let mut subject = Field::subject("name", name);
    if is_new {
        let declared = keys.iter().find(|key| key.path == "name");
        subject.hint = declared.map_or("", |key| key.description).to_owned();
        subject.is_required = resource != Resource::Route;
    }
    let mut layout = Layout {
        title: if is_new { format!("Add a {noun}") } else { format!("Edit {noun} {name}") },
        fields: vec![subject, Field::hidden("new", if is_new { "true" } else { "" })],
        can_remove: !values.is_empty(),
        ..Layout::default()
    };
    let values = Value::Table(values);
    for key in keys.iter().filter(|key| key.path != "name") {
        let value = key.path.split('.').try_fold(&values, |table, name| table.get(name));
        let field = key_field(key, &value.map(key_text).unwrap_or_default());
        if !field.value.is_empty() {
            layout.fields.push(Field::hidden(&format!("{OLD}{}", key.path), &field.value));
        }
        let is_shown = !field.value.is_empty() || is_common(resource, &key.path);
        if is_shown { layout.fields.push(field) } else { layout.more.push(field) }
    }
    layout.fields.push(Field::comment());
    Ok(layout)
}

/// Takes a sink's keys from the document. Its own view omits them, because every role may read that.
async fn sink_keys(user: &ConsoleUser, name: &str) -> Result<Table, Problem> {
    // This reports a sink that does not exist.
    user.read(api::get_sink(name)).await?;
    let document: Table = user.read(api::get_config()).await?.text.parse().unwrap_or_default();
    let sinks = document.get("sink").and_then(Value::as_array).into_iter().flatten();
    let mut sinks = sinks.filter_map(Value::as_table);
    let found = sinks.find(|sink| sink.get("name").and_then(Value::as_str) == Some(name));
    Ok(found.cloned().unwrap_or_default())
}

pub(super) async fn submit_resource(
    user: &ConsoleUser,
    resource: Resource,
    draft: &Draft,
) -> Result<Outcome, Problem> {
    let (noun, endpoints) = kind(resource);
    let query = draft.config_query()?;
    let is_new = draft.is_set("new");
    let mut edits = edits(draft);
    let name = match (resource, draft.text("name"), draft.text("key.prefix")) {
        (Resource::Route, "", "") => "any",
        (Resource::Route, "", prefix) => prefix,
        _ => draft.required("name")?,
    };
    // An empty prefix is a value, which matches every number.
    if resource == Resource::Route
        && !draft.is_set("key.prefix")
        && (is_new || edits.contains_key("prefix"))
    {
        edits.insert("prefix", "\"\"");
    }
    let read = |key: &str, text: &str| {
        (!text.is_empty()).then(|| user.client.host.read_value(resource, key, text))
    };
    let keys: BTreeMap<_, _> = edits.iter().map(|(key, text)| (*key, read(key, text))).collect();
    let keys = json!(keys);
    let (verb, request) = if draft.is_set("remove") {
        edits.clear();
        ("remove", endpoints.remove(name, &query))
    } else if is_new {
        ("add", endpoints.put(name, &ConfigQuery { replace: Some(false), ..query }, &keys))
    } else {
        ("set", endpoints.set(name, &query, &keys))
    };
    let declared = user.client.host.keys(resource);
    let is_secret = |path: &str| declared.iter().any(|key| key.is_secret && key.path == path);
    let mut words = vec![noun.to_owned(), verb.to_owned(), quoted(name)];
    words.extend(edits.iter().map(|(key, text)| match *text {
        "" => format!("{key}="),
        _ if is_secret(key) => format!("{key}=@FILE"),
        text => format!("{key}={}", quoted(text)),
    }));
    let command = with_options(&words.join(" "), &[("comment", draft.text("comment"))]);
    Ok(Outcome::of_config(user.client.fetch(request).await?, command))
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
            let mut others = named(NEW).filter(|other| other.split('.').next() == Some(*table));
            others.all(|other| text(NEW, other).is_empty())
        });
        edits.insert(emptied.unwrap_or(key), text(NEW, key));
    }
    edits
}

fn key_field(key: &KeyDescription, value: &str) -> Field {
    let path = key.path.as_str();
    let default = match key.default.as_str() {
        "none" | "unset" | "required" => String::new(),
        default => default.replace(['`', '"'], ""),
    };
    let mut field = Field::new(&format!("{NEW}{path}"), path).hint(key.description);
    field.input = input(key, &default, value);
    field.is_required = key.default == "required" && !path.contains('.') && path != "prefix";
    if key.is_list {
        field.hint.push_str(match (path, key.has_tables) {
            (_, false) => " Separate items with commas.",
            ("members", true) => {
                " Write `a, b` or `{ trunk = \"a\", weight = 3 }, { trunk = \"b\" }`."
            }
            (_, true) => " Write each as `{ key = \"value\" }`, and separate them with commas.",
        });
    }
    field.value(value).placeholder(&default)
}

fn input(key: &KeyDescription, default: &str, value: &str) -> Input {
    let mut words: Vec<_> = match key.type_name.as_str() {
        _ if key.is_secret => return Input::Password,
        _ if key.has_tables || value.contains('\n') => return Input::Lines(3),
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

/// The prefixes of the entries that hold a key's new text and its text when the form was opened.
const NEW: &str = "key.";
const OLD: &str = "old.";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changed_keys_are_sent_and_an_emptied_table_is_removed() {
        let entries = "old.cps=5&key.cps=5&key.channels=9&old.proxy=a&old.credentials.user=u&\
                       old.stir.sign=true&old.stir.verify=true&key.stir.verify=true";
        let draft = Draft { entries: serde_urlencoded::from_str(entries).unwrap(), is_plan: true };
        let expected = [("channels", "9"), ("credentials", ""), ("proxy", ""), ("stir.sign", "")];
        assert_eq!(edits(&draft), BTreeMap::from(expected));
    }
}
