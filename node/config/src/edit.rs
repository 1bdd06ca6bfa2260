//! Single things within the text of a configuration: read, added, changed, removed. The rest of the text stays as its
//! authors wrote it.

use std::collections::BTreeMap;

use toml::Value;
use toml_edit::{ArrayOfTables, DocumentMut, InlineTable, Item, Table, TableLike, value};

use super::changes;
use super::error::nearest;
use super::shared::RawShared;

/// A change of one thing.
#[derive(Clone, Debug, PartialEq)]
pub struct ConfigEdit {
    /// What kind of thing.
    pub section: ConfigSection,
    /// Its name; of a route without one the prefix, `any` for every number.
    pub name: String,
    /// What becomes of it.
    pub change: ThingChange,
}

/// The things that there are several of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigSection {
    /// `[[trunk]]`
    Trunk,
    /// `[[trunk_group]]`
    TrunkGroup,
    /// `[[route]]`
    Route,
    /// `[[barring]]`
    Barring,
    /// `[[tenant]]`
    Tenant,
    /// `[[domain]]`
    Domain,
    /// `[[deck]]`
    Deck,
    /// `[[limits.concurrent]]`
    ConcurrentLimit,
}

/// What becomes of a thing. The keys are those of its section; with dots those of tables within it.
#[derive(Clone, Debug, PartialEq)]
pub enum ThingChange {
    /// It is added, and must not be there.
    Add(ThingKeys),
    /// It has these keys and no others; it is added if it is not there.
    Put(ThingKeys),
    /// These keys change.
    Set(ThingKeys),
    /// It goes.
    Remove,
}

/// `None`: the default.
type ThingKeys = BTreeMap<String, Option<Value>>;

/// A thing is not changed.
#[derive(Debug, thiserror::Error)]
pub enum EditError {
    /// There is none of that name; the nearest.
    #[error("there is no {0} \"{1}\" in the configuration{meant}",
        meant = .2.as_ref().map(|name| format!(" (did you mean \"{name}\"?)")).unwrap_or_default())]
    Unknown(&'static str, String, Option<String>),
    /// There is one of that name.
    #[error("there is a {0} \"{1}\" in the configuration")]
    Exists(&'static str, String),
    /// Its keys give it another name.
    #[error("these keys would give {0} \"{1}\" another name: add a new one, and remove this")]
    Renamed(&'static str, String),
    /// Something else leads to it.
    #[error("{} \"{name}\" is needed by {}", .section, .by.join(", "))]
    Needed {
        /// What kind of thing.
        section: &'static str,
        /// Its name.
        name: String,
        /// What leads to it.
        by: Vec<String>,
    },
    /// The text is no TOML. The line is not quoted: it may hold a secret.
    #[error("{}", .0.message())]
    Malformed(#[from] toml_edit::TomlError),
    /// A value has no form in TOML.
    #[error("{0}")]
    Unwritable(#[from] toml::ser::Error),
}

impl ConfigSection {
    /// Its header, and the keys by which others name one of its things.
    const fn keys(self) -> (&'static str, &'static [&'static str]) {
        match self {
            Self::Trunk => {
                ("trunk", &["trunks", "members", "from_trunks", "match.trunk", "match.trunk_out"])
            }
            Self::TrunkGroup => ("trunk_group", &["group"]),
            Self::Route => ("route", &[]),
            Self::Barring => ("barring", &[]),
            Self::Tenant => ("tenant", &["tenant", "tenants", "transit", "match.tenant"]),
            Self::Deck => ("deck", &[]),
            Self::Domain => ("domain", &[]),
            Self::ConcurrentLimit => ("limits.concurrent", &[]),
        }
    }

    /// Its things in a text, in their order, with their names.
    #[must_use]
    pub fn list(self, text: &str) -> Vec<(String, toml::Table)> {
        let root = Value::Table(text.parse().unwrap_or_default());
        let all = self.keys().0.split('.').try_fold(&root, |table, key| table.get(key));
        let all = all.and_then(Value::as_array).into_iter().flatten();
        let named = |table: &toml::Table| {
            // JSON has no times but texts.
            let plain = |value: &Value| {
                value.as_datetime().map_or_else(|| value.clone(), |at| at.to_string().into())
            };
            let keys = table.iter().map(|(key, value)| (key.clone(), plain(value)));
            (identity(|key| table.get(key)?.as_str()).to_owned(), keys.collect())
        };
        all.filter_map(Value::as_table).map(named).collect()
    }

    /// One of them.
    ///
    /// # Errors
    /// [`EditError::Unknown`].
    pub fn find(self, text: &str, name: &str) -> Result<toml::Table, EditError> {
        let found = self.list(text).into_iter().find(|thing| thing.0 == name);
        found.map(|thing| thing.1).ok_or_else(|| self.unknown(text, name))
    }

    fn unknown(self, text: &str, name: &str) -> EditError {
        let name: String = name.chars().take(256).collect();
        let meant = nearest(&name, self.list(text).iter().map(|thing| thing.0.as_str()));
        EditError::Unknown(self.keys().0, name, meant)
    }

    /// What somebody means by `KEY=TEXT`: the first reading that has the key's type. So `+49` is no number, and `a,b` a
    /// list where one is needed.
    #[must_use]
    pub fn read_value(self, key: &str, text: &str) -> Value {
        let literal = |text: &str| text.parse::<Value>().ok();
        let items = || text.split(',').map(str::trim);
        let member = |name: &str| Value::from(BTreeMap::from([("trunk", name)]));
        let written = literal(text).filter(|_| text.starts_with(['"', '\'', '[', '{']));
        let readings = [
            Some(text.into()),
            literal(text),
            Some(items().collect::<Vec<_>>().into()),
            literal(&format!("[{text}]")),
            Some(items().map(member).collect::<Vec<_>>().into()),
        ];
        let fits = |value: &Value| {
            let read =
                toml::from_str::<RawShared>(&format!("[[{}]]\n{key} = {value}", self.keys().0));
            !read.is_err_and(|error| error.message().starts_with("invalid type"))
        };
        written.or_else(|| readings.into_iter().flatten().find(fits)).unwrap_or_else(|| text.into())
    }
}

impl ConfigEdit {
    /// The text with the change made.
    ///
    /// # Errors
    /// See [`EditError`]. Whether the new text makes sense is not looked at.
    pub fn apply(&self, text: &str) -> Result<String, EditError> {
        let (section, name) = (self.section.keys().0, self.name.clone());
        let mut document: DocumentMut = text.parse()?;
        let (parent, key) = match section.split_once('.') {
            Some((parent, key)) => (subtable(&mut document, parent), key),
            None => (document.as_table_mut(), section),
        };
        let all = parent.remove(key).and_then(|all| all.into_array_of_tables().ok());
        let mut all: ArrayOfTables = all.unwrap_or_default();
        let at = all.iter().position(|table| self.is_it(table));
        match (&self.change, at.and_then(|at| Some((at, all.get_mut(at)?)))) {
            (ThingChange::Add(_), Some(_)) => return Err(EditError::Exists(section, name)),
            (ThingChange::Set(_) | ThingChange::Remove, None) => {
                return Err(self.section.unknown(text, &name));
            }
            (ThingChange::Add(keys) | ThingChange::Put(keys), None) => {
                let mut table = Table::new();
                self.fill(&mut table, keys)?;
                // Else tables within the last thing could come to stand behind this one, and so be its.
                table.set_position(all.iter().filter_map(last_position).max());
                all.push(table);
            }
            (ThingChange::Put(keys), Some((_, table))) => self.fill(table, keys)?,
            (ThingChange::Set(keys), Some((_, table))) => self.set(table, keys)?,
            (ThingChange::Remove, Some((at, _))) => {
                let by = self.users(text);
                if !by.is_empty() {
                    return Err(EditError::Needed { section, name, by });
                }
                all.remove(at);
            }
        }
        parent.insert(key, Item::ArrayOfTables(all));
        Ok(document.to_string())
    }

    fn is_it(&self, table: &Table) -> bool {
        identity(|key| table.get(key)?.as_str()) == self.name
    }

    /// Where the table stands, and what is written above it, stay.
    fn fill(&self, table: &mut Table, keys: &ThingKeys) -> Result<(), EditError> {
        table.clear();
        let prefix = if self.name == ANY { "" } else { &self.name };
        let given = keys.get("prefix").and_then(|given| given.as_ref()?.as_str());
        match self.section == ConfigSection::Route && given.is_none_or(|given| given == prefix) {
            true => table.insert("prefix", value(prefix)),
            false => table.insert("name", value(&self.name)),
        };
        self.set(table, keys)
    }

    fn set(&self, table: &mut Table, keys: &ThingKeys) -> Result<(), EditError> {
        keys.iter().try_for_each(|(key, to)| set_key(table, key, to.as_ref(), MAX_DEPTH))?;
        match self.is_it(table) {
            true => Ok(()),
            false => Err(EditError::Renamed(self.section.keys().0, self.name.clone())),
        }
    }

    /// What leads to the thing.
    fn users(&self, text: &str) -> Vec<String> {
        let leads = |keys: &changes::Keys| {
            let mut values = self.section.keys().1.iter().filter_map(|key| keys.get(*key));
            values.any(|value| names(value, &self.name))
        };
        changes::things(text).into_iter().filter(|it| leads(&it.1)).map(|it| it.0).collect()
    }
}

/// Returns the top-level table `key`, creating it if necessary. An inline table is converted, because it cannot contain
/// an array of tables.
fn subtable<'a>(root: &'a mut Table, key: &str) -> &'a mut Table {
    let item = root.entry(key).or_insert(Item::None);
    *item = Item::Table(std::mem::take(item).into_table().unwrap_or_else(|_| {
        let mut table = Table::new();
        table.set_implicit(true);
        table
    }));
    item.as_table_mut().expect("the item was just set to a table")
}

/// Returns `text` with the given top-level sections replaced. The other sections keep their formatting and comments.
pub(super) fn replace_sections(text: &str, sections: &toml::Table) -> Result<String, EditError> {
    let mut document: DocumentMut = text.parse()?;
    document.retain(|key, _| !sections.contains_key(key));
    Ok(format!("{}\n\n{}", document.to_string().trim_end(), toml::to_string(sections)?))
}

/// Where the last of a table and those within it stands in the text.
fn last_position(table: &Table) -> Option<isize> {
    let within = table.iter().filter_map(|(_, item)| match item.as_array_of_tables() {
        Some(all) => all.iter().filter_map(last_position).max(),
        None => item.as_table().and_then(last_position),
    });
    within.chain(table.position()).max()
}

fn names(value: &Value, name: &str) -> bool {
    match value {
        Value::Array(items) => items.iter().any(|item| names(item, name)),
        other => other.get("trunk").unwrap_or(other).as_str() == Some(name),
    }
}

/// By what a thing is asked for.
fn identity<'a>(text_of: impl Fn(&str) -> Option<&'a str>) -> &'a str {
    text_of("name").or_else(|| text_of("prefix")).filter(|name| !name.is_empty()).unwrap_or(ANY)
}

fn set_key(
    table: &mut dyn TableLike,
    key: &str,
    to: Option<&Value>,
    depth: u8,
) -> Result<(), EditError> {
    if let Some((outer, inner)) = key.split_once('.').filter(|_| depth > 0) {
        if to.is_some() && !table.get(outer).is_some_and(Item::is_table_like) {
            table.insert(outer, value(InlineTable::new()));
        }
        let within = table.get_mut(outer).and_then(Item::as_table_like_mut);
        return within.map_or(Ok(()), |within| set_key(within, inner, to, depth - 1));
    }
    let Some(to) = to else {
        table.remove(key);
        return Ok(());
    };
    let mut to: toml_edit::Value = to.to_string().parse()?;
    if let Some(known) = table.get_mut(key).and_then(Item::as_value_mut) {
        // Its comments stay.
        *to.decor_mut() = known.decor().clone();
        *known = to;
    } else {
        table.insert(key, Item::Value(to));
    }
    Ok(())
}

/// The name of the route for every number.
pub(super) const ANY: &str = "any";

/// Tables within tables.
const MAX_DEPTH: u8 = 4;
