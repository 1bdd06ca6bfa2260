//! Merges the file that several clusters share with the overlay of one cluster.
//!
//! Tables merge by key, and resources by name. Every other value of the overlay replaces the shared
//! one, including a list within a resource, such as number rules.
//!
//! Invariant: the shared resources keep their order, and those that the overlay adds follow them.

use std::path::Path;

use toml_edit::{ArrayOfTables, DocumentMut, Item, Key, Table};

use crate::edit::identity;
use crate::error::{ConfigError, see_reference};
use crate::load::{CLUSTER_KEYS, NAME};
use crate::places::{Places, Position};
use crate::reader::{ConfigKey, Reader, Schema};

/// A file as the operator wrote it.
#[derive(Clone, Copy, Debug)]
pub struct SourceFile<'a> {
    pub path: &'a Path,
    pub text: &'a str,
}

/// The document of one cluster, and the files that it was merged from.
#[derive(Debug)]
pub struct MergedConfig<'a> {
    /// It keeps the comments of both files where possible, and has not been validated.
    pub text: String,
    shared: SourceFile<'a>,
    overlay: SourceFile<'a>,
}

impl<'a> MergedConfig<'a> {
    /// Merges an overlay, which may be empty, into the shared file.
    ///
    /// # Errors
    /// One of the files is not TOML.
    pub fn new(shared: SourceFile<'a>, overlay: SourceFile<'a>) -> Result<Self, ConfigError> {
        let mut document = parse(shared)?;
        merge(document.as_table_mut(), parse(overlay)?.as_table(), &CLUSTER_KEYS);
        clear_positions(document.as_table_mut());
        Ok(Self { text: document.to_string(), shared, overlay })
    }

    /// Rewrites the errors that a cluster has found in the text, one per line, so that they name the
    /// file and the line that the operator wrote.
    #[must_use]
    pub fn trace_errors(&self, errors: &str) -> String {
        let merged = Places::new(&self.text);
        let sources = [self.overlay, self.shared].map(|file| (file.path, Places::new(file.text)));
        let trace = |error: &str| {
            let (line, rest) = error.strip_prefix(NAME)?.strip_prefix(':')?.split_once(':')?;
            let (column, message) = rest.split_once(':')?;
            let position = Position { line: line.parse().ok()?, column: column.parse().ok()? };
            let place = merged.up_to(position).next()?;
            sources.iter().find_map(|(path, places)| {
                let Position { line, column } = places.position(place)?;
                Some(format!("{}:{line}:{column}:{message}", path.display()))
            })
        };
        let traced = errors.lines().map(|error| trace(error).unwrap_or_else(|| error.to_owned()));
        traced.collect::<Vec<_>>().join("\n")
    }
}

/// The error omits the text of the line, which may contain a secret.
fn parse(file: SourceFile<'_>) -> Result<DocumentMut, ConfigError> {
    file.text.parse::<DocumentMut>().map_err(|error| {
        let reader = Reader::new(file.text, file.path, Schema::default());
        let problem = see_reference(format!("invalid TOML: {}", error.message()));
        reader.error("", error.span().unwrap_or_default().start, problem);
        ConfigError::Invalid(reader.into_errors())
    })
}

/// `keys` declares the keys of the table. It is empty within a resource.
fn merge(shared: &mut Table, overlay: &Table, keys: &[ConfigKey]) {
    for (key, new) in overlay.iter().filter_map(|(name, _)| overlay.get_key_value(name)) {
        let declared = ConfigKey::find(keys, key.get());
        let Some(old) = shared.get_mut(key.get()) else {
            shared.insert_formatted(key, new.clone());
            continue;
        };
        if let Some(combined) = combine(old, new, declared) {
            *old = combined;
        } else if old.is_value() && new.is_value() && !has_comment(key) {
            // The shared key holds the comment above it.
            *old = new.clone();
        } else {
            shared.insert_formatted(key, new.clone());
        }
    }
}

/// Merges two tables or two lists of resources. Returns `None` for anything else.
fn combine(old: &Item, new: &Item, declared: Option<&ConfigKey>) -> Option<Item> {
    let mut combined = if declared.is_some_and(ConfigKey::lists_resources) {
        Item::ArrayOfTables(merge_resources(resources(old)?, resources(new)?))
    } else {
        let mut table = old.clone().into_table().ok()?;
        let keys = declared.map(|key| key.keys.as_slice()).unwrap_or_default();
        merge(&mut table, &new.clone().into_table().ok()?, keys);
        Item::Table(table)
    };
    // What was written inline stays inline, because its parent may be inline too.
    if let Some(inline) = old.as_value() {
        let mut value = combined.into_value().ok()?;
        *value.decor_mut() = inline.decor().clone();
        combined = Item::Value(value);
    }
    Some(combined)
}

fn resources(list: &Item) -> Option<ArrayOfTables> {
    if list.as_array().is_some_and(toml_edit::Array::is_empty) {
        return Some(ArrayOfTables::new());
    }
    list.clone().into_array_of_tables().ok()
}

fn merge_resources(mut shared: ArrayOfTables, overlay: ArrayOfTables) -> ArrayOfTables {
    // Each name matches once. A repeated or missing name adds a resource, which validation rejects.
    let mut unmatched: Vec<_> = shared.iter().map(name_of).collect();
    for new in overlay {
        let name = name_of(&new);
        let index = unmatched.iter().position(|other| other.is_some() && *other == name);
        match index.and_then(|index| unmatched.get_mut(index).zip(shared.get_mut(index))) {
            Some((matched, old)) => {
                *matched = None;
                merge(old, &new, &[]);
            }
            None => shared.push(new),
        }
    }
    shared
}

fn name_of(resource: &Table) -> Option<String> {
    let is_named = resource.contains_key("name") || resource.contains_key("prefix");
    is_named.then(|| identity(|key| resource.get(key)?.as_str()).to_owned())
}

fn has_comment(key: &Key) -> bool {
    let above = key.leaf_decor().prefix().and_then(|prefix| prefix.as_str());
    above.is_some_and(|above| above.contains('#'))
}

/// Makes each table follow its parent in the text. The positions come from two files, so with them a
/// subtable could be printed after another resource, and would then belong to that.
fn clear_positions(table: &mut Table) {
    table.set_position(None);
    for (_, item) in table.iter_mut() {
        match item {
            Item::Table(subtable) => clear_positions(subtable),
            Item::ArrayOfTables(tables) => tables.iter_mut().for_each(clear_positions),
            Item::None | Item::Value(_) => {}
        }
    }
}
