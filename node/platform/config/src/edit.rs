//! Reads, adds, changes and removes single resources, such as a trunk, in the text of the cluster
//! configuration. The rest of the text keeps its formatting and comments.

use std::collections::BTreeMap;

use toml::Value;
use toml_edit::{ArrayOfTables, DocumentMut, InlineTable, Item, Table, TableLike, value};

use crate::diff;
use crate::error::nearest;
use crate::load::CLUSTER_KEYS;
use crate::reader::ConfigKey;
use crate::shared::route::ANY;
use crate::shared::row::OWNED_SECTIONS;

/// The maximum number of nested tables that a dotted key creates.
const MAX_DEPTH: u8 = 4;

/// A name comes from a request, and the cost of comparing it grows with its length.
pub(crate) const MAX_COMPARED_CHARS: usize = 256;

/// A change to one resource.
#[derive(Clone, Debug, PartialEq)]
pub struct ConfigEdit {
    pub section: ConfigSection,
    /// The resource's name. An unnamed route is identified by its prefix, or `any` if that is empty.
    pub name: String,
    pub change: ResourceChange,
}

/// A kind of resource, which is a list of tables in the document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigSection {
    Trunk,
    TrunkGroup,
    Route,
    Application,
    Barring,
    FraudRule,
    Tenant,
    Profile,
    Domain,
    Deck,
    Sink,
    Webhook,
    ConcurrentLimit,
}

/// The operation on a resource.
#[derive(Clone, Debug, PartialEq)]
pub enum ResourceChange {
    /// Creates the resource, which must not exist.
    Add(Assignments),
    /// Creates the resource, or replaces all its keys.
    Put(Assignments),
    /// Changes only these keys. A tenant is created if necessary.
    Set(Assignments),
    Remove,
}

impl ResourceChange {
    /// Returns the keys that it sets or resets, unless it is a removal.
    #[must_use]
    pub const fn assignments(&self) -> Option<&Assignments> {
        match self {
            Self::Add(keys) | Self::Put(keys) | Self::Set(keys) => Some(keys),
            Self::Remove => None,
        }
    }
}

/// Values by dotted key. `None` removes the key, which restores its default.
type Assignments = BTreeMap<String, Option<Value>>;

/// The reason why an edit cannot be applied.
#[derive(Debug, thiserror::Error)]
pub enum EditError {
    /// The resource does not exist. The fields are its kind, its name and a similar name.
    #[error("there is no {0} \"{1}\" in the configuration{hint}",
        hint = .2.as_ref().map(|name| format!(" (did you mean \"{name}\"?)")).unwrap_or_default())]
    Unknown(&'static str, String, Option<String>),
    #[error("{0} \"{1}\" already exists")]
    Exists(&'static str, String),
    #[error("{0} \"{1}\" cannot be renamed: add a new one and remove the old one")]
    Renamed(&'static str, String),
    /// Other resources refer to the resource that is to be removed.
    #[error("{} \"{name}\" is still used by {}", .section, .by.join(", "))]
    Needed { section: &'static str, name: String, by: Vec<String> },
    /// The edit would take a resource out of the row of `tenant`.
    #[error(
        "{section} \"{name}\" in the row of tenant \"{tenant}\" cannot have another tenant: remove it \
         with `holdline {section} remove {name}`, and add it to the other tenant"
    )]
    Moved { section: &'static str, name: String, tenant: String },
    /// Several rows have a resource of this name. `names` are the first of their qualified names.
    #[error(
        "several tenants have the {section} \"{name}\": name one, such as {}",
        .names.join(" or ")
    )]
    Ambiguous { section: &'static str, name: String, names: Vec<String> },
    /// The text is not TOML. The message omits the line because it may contain a secret.
    #[error("{}", .0.message())]
    Malformed(#[from] toml_edit::TomlError),
    /// A value cannot be represented in TOML.
    #[error("{0}")]
    Unwritable(#[from] toml::ser::Error),
}

impl ConfigSection {
    /// Returns the name of the section in the document, such as `trunk`.
    #[must_use]
    pub const fn header(self) -> &'static str {
        match self {
            Self::Trunk => "trunk",
            Self::TrunkGroup => "trunk_group",
            Self::Route => "route",
            Self::Application => "application",
            Self::Barring => "barring",
            Self::FraudRule => "fraud_rule",
            Self::Tenant => "tenant",
            Self::Profile => "profile",
            Self::Domain => "domain",
            Self::Deck => "deck",
            Self::Sink => "sink",
            Self::Webhook => "webhook",
            Self::ConcurrentLimit => "limits.concurrent",
        }
    }

    /// Returns whether each row has its own names for resources of this kind.
    #[must_use]
    pub const fn is_scoped(self) -> bool {
        matches!(self, Self::Application | Self::Webhook | Self::Barring)
    }

    /// Returns the key that names the tenant, if a row can have resources of this kind besides the tenant.
    pub(crate) fn owner_key(self) -> Option<&'static str> {
        let mut sections = OWNED_SECTIONS.into_iter();
        sections.find(|(header, _)| *header == self.header()).map(|(_, key)| key)
    }

    /// Returns the keys by which other resources refer to a resource of this kind.
    const fn referring_keys(self) -> &'static [&'static str] {
        match self {
            Self::Trunk => &[
                "trunks",
                "inbound_trunks",
                "members",
                "from_trunks",
                "match.trunk",
                "match.trunk_out",
            ],
            Self::TrunkGroup => &["group"],
            Self::Application => &["application"],
            Self::Tenant => &["tenant", "tenants", "match.tenant"],
            Self::Profile => &["profile"],
            Self::Deck => &["sell_deck", "inbound_deck", "base"],
            Self::Route
            | Self::FraudRule
            | Self::Barring
            | Self::Domain
            | Self::Sink
            | Self::Webhook
            | Self::ConcurrentLimit => &[],
        }
    }

    /// Returns the documentation of the keys that a resource of this kind accepts.
    #[must_use]
    pub fn keys(self) -> &'static [ConfigKey] {
        ConfigKey::find(&CLUSTER_KEYS, self.header()).map_or(&[], |section| &section.keys)
    }

    /// Returns the resources of this kind with their names, in document order.
    #[must_use]
    pub fn list(self, text: &str) -> Vec<(String, toml::Table)> {
        let root = Value::Table(text.parse().unwrap_or_default());
        let list = self.header().split('.').try_fold(&root, |table, key| table.get(key));
        let named = |table: &toml::Table| {
            // The API returns these tables as JSON, which has no date type.
            let plain = |value: &Value| {
                value.as_datetime().map_or_else(|| value.clone(), |time| time.to_string().into())
            };
            let keys = table.iter().map(|(key, value)| (key.clone(), plain(value)));
            (identity(|key| table.get(key)?.as_str()).to_owned(), keys.collect())
        };
        list.and_then(Value::as_array)
            .into_iter()
            .flatten()
            .filter_map(Value::as_table)
            .map(named)
            .collect()
    }

    /// Returns the keys of one resource.
    ///
    /// # Errors
    /// [`EditError::Unknown`].
    pub fn find(self, text: &str, name: &str) -> Result<toml::Table, EditError> {
        let found = self.list(text).into_iter().find(|(known, _)| known == name);
        found.map(|(_, keys)| keys).ok_or_else(|| self.unknown(text, name))
    }

    fn unknown(self, text: &str, name: &str) -> EditError {
        let name: String = name.chars().take(MAX_COMPARED_CHARS).collect();
        let resources = self.list(text);
        let intended =
            nearest(&name, resources.iter().map(|(known, _)| known.as_str())).map(str::to_owned);
        EditError::Unknown(self.header(), name, intended)
    }

    /// Converts the `TEXT` of a command-line argument `KEY=TEXT` to the key's type. For example,
    /// `+49` stays a string, and `a,b` becomes a list if the key takes one. Text that starts with a
    /// quote, bracket or brace is read as TOML.
    #[must_use]
    pub fn read_value(self, key: &str, text: &str) -> Value {
        let as_toml = |text: &str| text.parse::<Value>().ok();
        let key = ConfigKey::find(self.keys(), key);
        if let Some(value) =
            text.starts_with(['"', '\'', '[', '{']).then(|| as_toml(text)).flatten()
        {
            let is_one_item = value.is_table() && key.is_some_and(|key| key.is_list);
            return if is_one_item { Value::Array(vec![value]) } else { value };
        }
        let Some(key) = key else { return text.into() };
        let item = |text: &str| match key.name {
            "members" => Value::from(BTreeMap::from([("trunk", text)])),
            _ => as_toml(text).filter(|_| key.is_literal).unwrap_or_else(|| text.into()),
        };
        match key.is_list {
            // Quoted strings and inline tables may contain commas themselves.
            true => as_toml(&format!("[{text}]"))
                .filter(|_| text.starts_with(['"', '\'', '{']))
                .unwrap_or_else(|| {
                    Value::Array(text.split(',').map(str::trim).map(item).collect())
                }),
            false => item(text),
        }
    }
}

impl ConfigEdit {
    /// Returns `text` with the change applied. The result is not validated.
    ///
    /// # Errors
    /// See [`EditError`].
    pub fn apply(&self, text: &str) -> Result<String, EditError> {
        let section = self.section.header();
        let name = self.name.clone();
        let mut document: DocumentMut = text.parse()?;
        let (parent, key) = match section.split_once('.') {
            Some((parent, key)) => (subtable(&mut document, parent), key),
            None => (document.as_table_mut(), section),
        };
        let tables = parent.remove(key).and_then(|item| item.into_array_of_tables().ok());
        let mut tables: ArrayOfTables = tables.unwrap_or_default();
        let index = tables.iter().position(|table| self.is_target(table));
        match (&self.change, index.and_then(|index| Some((index, tables.get_mut(index)?)))) {
            (ResourceChange::Add(_), Some(_)) => return Err(EditError::Exists(section, name)),
            (ResourceChange::Remove, None) => return Err(self.section.unknown(text, &name)),
            (ResourceChange::Set(_), None) if self.section != ConfigSection::Tenant => {
                return Err(self.section.unknown(text, &name));
            }
            (
                ResourceChange::Add(keys) | ResourceChange::Put(keys) | ResourceChange::Set(keys),
                None,
            ) => {
                let mut table = Table::new();
                self.replace(&mut table, keys)?;
                // Without a position, the subtables of the previous resource could be printed after
                // the new table and would then belong to it.
                table.set_position(tables.iter().filter_map(last_position).max());
                tables.push(table);
            }
            (ResourceChange::Put(keys), Some((_, table))) => self.replace(table, keys)?,
            (ResourceChange::Set(keys), Some((_, table))) => self.set(table, keys)?,
            (ResourceChange::Remove, Some((index, _))) => {
                let by = self.referrers(text);
                if !by.is_empty() {
                    return Err(EditError::Needed { section, name, by });
                }
                tables.remove(index);
            }
        }
        parent.insert(key, Item::ArrayOfTables(tables));
        Ok(document.to_string())
    }

    /// Returns the one tenant that the edit gives the resource to.
    pub(crate) fn assigned_tenant(&self) -> Option<&str> {
        match self.change.assignments()?.get(self.section.owner_key()?)?.as_ref()? {
            Value::Array(names) if names.len() == 1 => names.first()?.as_str(),
            name => name.as_str(),
        }
    }

    /// Returns whether the edit sets a key that a row cannot have.
    pub(crate) fn needs_document(&self) -> bool {
        self.change.assignments().into_iter().flatten().any(|(key, new)| {
            match (key.as_str(), new) {
                (_, None) => false,
                ("role", Some(role)) => role.as_str() == Some("carrier"),
                ("register", Some(registers)) => registers.as_bool() == Some(true),
                (key, Some(_)) => {
                    ConfigKey::find(self.section.keys(), key).is_some_and(ConfigKey::names_a_file)
                }
            }
        })
    }

    fn is_target(&self, table: &Table) -> bool {
        identity(|key| table.get(key)?.as_str()) == self.name
    }

    /// Replaces all keys. The table keeps its position and the comments above it.
    fn replace(&self, table: &mut Table, keys: &Assignments) -> Result<(), EditError> {
        table.clear();
        let prefix = if self.name == ANY { "" } else { &self.name };
        let given = keys.get("prefix").and_then(|given| given.as_ref()?.as_str());
        match self.section == ConfigSection::Route && given.is_none_or(|given| given == prefix) {
            true => table.insert("prefix", value(prefix)),
            false => table.insert("name", value(&self.name)),
        };
        self.set(table, keys)
    }

    fn set(&self, table: &mut Table, keys: &Assignments) -> Result<(), EditError> {
        keys.iter().try_for_each(|(key, new)| set_key(table, key, new.as_ref(), MAX_DEPTH))?;
        match self.is_target(table) {
            true => Ok(()),
            false => Err(EditError::Renamed(self.section.header(), self.name.clone())),
        }
    }

    /// Returns the titles of the resources that refer to this one.
    fn referrers(&self, text: &str) -> Vec<String> {
        let refers = |keys: &diff::Keys| {
            let mut values = self.section.referring_keys().iter().filter_map(|key| keys.get(*key));
            // A profile's barrings have conditions too.
            let barrings = keys.get("barring").and_then(Value::as_array).into_iter().flatten();
            let mut conditions = barrings.flat_map(|barring| {
                self.section.referring_keys().iter().filter_map(move |key| barring.get(*key))
            });
            values.any(|value| mentions(value, &self.name))
                || conditions.any(|value| mentions(value, &self.name))
        };
        // The CDRs of a tenant outlast it, and so may the filter of a sink.
        let is_optional =
            |title: &str| self.section == ConfigSection::Tenant && title.starts_with("sink ");
        diff::resources(text)
            .into_iter()
            .filter(|(title, keys)| refers(keys) && !is_optional(title))
            .map(|(title, _)| title)
            .collect()
    }
}

/// Returns `text` with the given top-level sections replaced.
pub(crate) fn replace_sections(text: &str, sections: &toml::Table) -> Result<String, EditError> {
    let mut document: DocumentMut = text.parse()?;
    document.retain(|key, _| !sections.contains_key(key));
    Ok(format!("{}\n\n{}", document.to_string().trim_end(), toml::to_string(sections)?))
}

/// Gives each deck without `rates` the rates that it has in `before`, together with the currency and
/// date order that were detected on import.
pub(crate) fn keep_rates(mut text: String, before: &str) -> Result<String, EditError> {
    let section = ConfigSection::Deck;
    let old: BTreeMap<_, _> = section.list(before).into_iter().collect();
    if old.is_empty() {
        return Ok(text);
    }
    for (name, new) in section.list(&text) {
        let has_prices = new.contains_key("rates") || new.contains_key("base");
        let Some(old) = old.get(&name).filter(|_| !has_prices) else { continue };
        let kept = ["rates", "currency", "dates"].into_iter().filter(|key| !new.contains_key(*key));
        let change =
            ResourceChange::Set(kept.map(|key| (key.to_owned(), old.get(key).cloned())).collect());
        text = ConfigEdit { section, name, change }.apply(&text)?;
    }
    Ok(text)
}

/// Returns the text of a cluster configuration with `outbound.paused` set.
///
/// # Errors
/// Fails if the text is not TOML.
pub fn pause_outbound(text: &str) -> Result<String, EditError> {
    let mut document: DocumentMut = text.parse()?;
    subtable(&mut document, "outbound").insert("paused", value(true));
    Ok(document.to_string())
}

/// Returns the top-level table `key`, creating it if necessary. An inline table is converted,
/// because it cannot contain an array of tables.
fn subtable<'a>(root: &'a mut Table, key: &str) -> &'a mut Table {
    let item = root.entry(key).or_insert(Item::None);
    *item = Item::Table(std::mem::take(item).into_table().unwrap_or_else(|_| {
        let mut table = Table::new();
        table.set_implicit(true);
        table
    }));
    item.as_table_mut().expect("the item was just set to a table")
}

/// Returns the highest document position of a table and its subtables.
fn last_position(table: &Table) -> Option<isize> {
    let subtables = table.iter().filter_map(|(_, item)| match item.as_array_of_tables() {
        Some(tables) => tables.iter().filter_map(last_position).max(),
        None => item.as_table().and_then(last_position),
    });
    subtables.chain(table.position()).max()
}

/// Returns whether a value, a list item or a trunk group member equals `name`.
fn mentions(value: &Value, name: &str) -> bool {
    match value {
        Value::Array(items) => items.iter().any(|item| mentions(item, name)),
        other => other.get("trunk").unwrap_or(other).as_str() == Some(name),
    }
}

/// Returns the name by which a resource is addressed. `get` looks up one of its keys.
pub(crate) fn identity<'a>(get: impl Fn(&str) -> Option<&'a str>) -> &'a str {
    get("name").or_else(|| get("prefix")).filter(|name| !name.is_empty()).unwrap_or(ANY)
}

fn set_key(
    table: &mut dyn TableLike,
    key: &str,
    new: Option<&Value>,
    depth: u8,
) -> Result<(), EditError> {
    if let Some((outer, inner)) = key.split_once('.').filter(|_| depth > 0) {
        if new.is_some() && !table.get(outer).is_some_and(Item::is_table_like) {
            table.insert(outer, value(InlineTable::new()));
        }
        if let Some(subtable) = table.get_mut(outer).and_then(Item::as_table_like_mut) {
            set_key(subtable, inner, new, depth - 1)?;
            if subtable.is_empty() {
                table.remove(outer);
            }
        }
        return Ok(());
    }
    let Some(new) = new else {
        table.remove(key);
        return Ok(());
    };
    let mut new: toml_edit::Value = new.to_string().parse()?;
    if let Some(old) = table.get_mut(key).and_then(Item::as_value_mut) {
        // The decor holds the comments around the value.
        *new.decor_mut() = old.decor().clone();
        *old = new;
    } else {
        table.insert(key, Item::Value(new));
    }
    Ok(())
}
