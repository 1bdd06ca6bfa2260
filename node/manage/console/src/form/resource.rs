//! The forms of single resources, in the configuration document or in a tenant's row.
//!
//! A resource's fields are generated from the declarations of its keys, so a new key needs no change
//! here. Values are written as on the command line, and only the changed ones are sent.

use std::collections::BTreeMap;

use holdline_api as api;
use holdline_api::console::KeyDescription;
use holdline_api::{ConfigQuery, Problem, ResourceQuery, SELF_SERVICE_KEYS};
use serde_json::json;
use toml::{Table, Value};

use super::field::{Field, Input};
use super::groups::{self, KeyGroup};
use super::{Draft, Layout, Outcome, Section, Subject};
use crate::client::ConsoleUser;
use crate::resource::{Kind, Resource, key_text, label};
use crate::text::{quoted, with_options};

/// What the fields of a form start with.
#[derive(Default)]
struct Contents {
    /// The keys that the resource has.
    stored: Table,
    /// The keys that a new resource is given unless the user changes them.
    proposed: Table,
    /// The keys that apply from the tenant's profile.
    inherited: Table,
    profiles: Vec<String>,
    decks: Vec<String>,
}

pub(super) async fn layout(
    user: &ConsoleUser,
    resource: Resource,
    Subject { name, tenant }: Subject<'_>,
) -> Result<Layout, Problem> {
    let kind = Kind::of(resource);
    let is_new = name.is_empty();
    let stored = match resource {
        _ if is_new => Table::new(),
        Resource::Sink => sink_keys(user, name).await?,
        _ => user.read(kind.endpoints.show(name)).await?.config,
    };
    let mut contents = Contents { stored, ..Contents::default() };
    if let Some(key) = kind.owner_key.filter(|_| is_new && !tenant.is_empty()) {
        contents.proposed.insert(key.to_owned(), Value::from(tenant));
    }
    let owner = match resource {
        Resource::Tenant => name,
        _ => contents.stored.get("tenant").and_then(Value::as_str).unwrap_or(tenant),
    };
    let is_carrier = contents.stored.get("role").and_then(Value::as_str) == Some("carrier");
    if !is_carrier && !owner.is_empty() {
        contents.inherited = inherited(user, resource, owner).await.unwrap_or_default();
    }
    if matches!(resource, Resource::Tenant | Resource::Profile) {
        contents.profiles = profile_names(user).await?;
        let decks = user.read(api::list_decks()).await?.items;
        contents.decks = decks.iter().map(|deck| deck.name.to_string()).collect();
    }
    let mut keys = user.client.host.keys(resource);
    let mut subject = Field::subject("Name", name);
    if is_new {
        let declared = keys.iter().find(|key| key.path == "name");
        subject.hint = declared.map_or("", |key| key.description).to_owned();
        subject.is_required = resource != Resource::Route;
    }
    keys.retain(|key| key.path != "name");
    if user.identity.tenant.is_some() {
        keys.retain(|key| key.path != "tenant" && SELF_SERVICE_KEYS.contains(&key.path.as_str()));
    }
    Ok(Layout {
        title: if is_new { kind.add_title() } else { format!("Edit {} {name}", kind.noun) },
        fields: vec![subject, Field::hidden("new", if is_new { "true" } else { "" })],
        sections: contents.sections(&groups::all(resource, keys)),
        can_remove: !contents.stored.is_empty(),
        ..Layout::default()
    })
}

/// Returns the short form of a new trunk. It is submitted like the complete one.
pub(super) fn carrier_layout(user: &ConsoleUser) -> Layout {
    let proposed = Table::from_iter([("probe".to_owned(), Value::from(true))]);
    let contents = Contents { proposed, ..Contents::default() };
    let hint = "Such as `carrier-a`. It gets calls once a route or a trunk group names it.";
    Layout {
        title: "Add a carrier".to_owned(),
        fields: vec![Field::subject("Name", "").hint(hint), Field::hidden("new", "true")],
        sections: contents.sections(&groups::of_carrier(user.client.host.keys(Resource::Trunk))),
        ..Layout::default()
    }
}

/// Returns the names of all profiles. The longest page holds more than may exist.
pub(super) async fn profile_names(user: &ConsoleUser) -> Result<Vec<String>, Problem> {
    let profiles = user.read(api::PROFILES.list(&ResourceQuery::longest())).await?.items;
    Ok(profiles.into_iter().map(|profile| profile.name).collect())
}

/// Returns the keys that a tenant, or one of its trunks or domains, gets from the tenant's profile.
async fn inherited(user: &ConsoleUser, resource: Resource, tenant: &str) -> Option<Table> {
    if !matches!(resource, Resource::Tenant | Resource::Trunk | Resource::Domain) {
        return None;
    }
    let profile = user.read(api::get_tenant(tenant)).await.ok()?.tenant.profile?;
    let mut keys = user.read(api::PROFILES.show(&profile)).await.ok()?.config;
    keys.remove("description");
    match resource {
        Resource::Tenant => Some(keys),
        _ => keys.get(Kind::of(resource).command)?.as_table().cloned(),
    }
}

impl Contents {
    fn sections(&self, groups: &[KeyGroup]) -> Vec<Section> {
        let mut sections = Vec::new();
        for KeyGroup { title, keys, is_common } in groups {
            let mut section = Section::collapsed(title, Vec::new());
            section.is_open = *is_common;
            for key in keys {
                let field = self.field(key);
                section.is_open |= !field.value.is_empty();
                section.fields.push(field);
                let old = text_at(&self.stored, &key.path);
                let name = format!("{OLD}{}", key.path);
                section.fields.extend(old.map(|old| Field::hidden(&name, &old)));
            }
            sections.push(section);
        }
        sections.push(Section::collapsed("Comment on this change", vec![Field::comment()]));
        sections
    }

    fn field(&self, key: &KeyDescription) -> Field {
        let path = key.path.as_str();
        let value = text_at(&self.stored, path).or_else(|| text_at(&self.proposed, path));
        let value = value.unwrap_or_default();
        let default = match (text_at(&self.inherited, path), key.default.as_str()) {
            (Some(inherited), _) => format!("{} (from the profile)", spoken(&inherited)),
            (None, "none" | "unset" | "required") => String::new(),
            (None, default) => spoken(&default.replace(['`', '"'], "")).to_owned(),
        };
        let list_hint = match (key.is_list, key.has_tables) {
            (false, _) => "",
            (true, false) => " Separate items with commas.",
            (true, true) if path == "members" => {
                " Write `a, b` or `{ trunk = \"a\", weight = 3 }, { trunk = \"b\" }`."
            }
            (true, true) => " Write each as `{ key = \"value\" }`, and separate them with commas.",
        };
        let hint = format!("{}{list_hint} Key: `{path}`", key.description);
        let mut field = Field::new(&format!("{NEW}{path}"), &label(path)).hint(&hint);
        field.input = self.input(key, &default, &value);
        field.is_required = key.default == "required" && !path.contains('.') && path != "prefix";
        field.value(&value).placeholder(&default)
    }

    /// Tenants and trunks are never offered as choices, because there may be very many.
    fn input(&self, key: &KeyDescription, default: &str, value: &str) -> Input {
        let mut words: Vec<_> = match key.type_name.as_str() {
            _ if key.is_secret => return Input::Password,
            _ if key.has_tables || value.contains('\n') => return Input::Lines(3),
            _ if key.path == "profile" => self.profiles.iter().map(String::as_str).collect(),
            _ if key.path.ends_with("_deck") => self.decks.iter().map(String::as_str).collect(),
            "boolean" => vec!["true", "false"],
            names if names.starts_with('`') => names.split('`').skip(1).step_by(2).collect(),
            _ => return Input::Text,
        };
        if !value.is_empty() && !words.contains(&value) {
            words.push(value);
        }
        let unset =
            if default.is_empty() { "not set".into() } else { format!("default: {default}") };
        let options = words.into_iter().map(|word| (word.to_owned(), spoken(word).to_owned()));
        Input::Choice([(String::new(), unset)].into_iter().chain(options).collect())
    }
}

/// Returns the text of the key at a dotted path, if it is set.
fn text_at(keys: &Table, path: &str) -> Option<String> {
    let mut names = path.split('.');
    let first = keys.get(names.next()?)?;
    names.try_fold(first, |table, name| table.get(name)).map(key_text)
}

fn spoken(value: &str) -> &str {
    match value {
        "true" => "yes",
        "false" => "no",
        other => other,
    }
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

pub(super) async fn submit(
    user: &ConsoleUser,
    resource: Resource,
    draft: &Draft,
) -> Result<Outcome, Problem> {
    let Kind { command, endpoints, .. } = Kind::of(resource);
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
    let mut words = vec![command.to_owned(), verb.to_owned(), quoted(name)];
    words.extend(edits.iter().map(|(key, text)| match *text {
        "" => format!("{key}="),
        _ if is_secret(key) => format!("{key}=@FILE"),
        text => format!("{key}={}", quoted(text)),
    }));
    let command = with_options(&words.join(" "), &[("comment", draft.text("comment"))]);
    let mut outcome = Outcome::of_config(user.client.fetch(request).await?, command);
    if resource == Resource::Tenant && draft.is_set("remove") {
        outcome.next = Some("#/tenants".to_owned());
    }
    Ok(outcome)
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
