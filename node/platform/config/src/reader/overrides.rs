//! Values that replace those of the document.
//!
//! The reader locates an error by its byte offset. Each override is therefore parsed at offsets of
//! its own, beyond the end of the document, and an error at one of them names its variable.

use std::ops::Range;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::error::{InvalidValue, see_reference};

/// A value from an environment variable.
pub(crate) struct Override {
    pub(crate) variable: String,
    /// The names of the enclosing tables, and then that of the key.
    pub(crate) path: Vec<&'static str>,
    pub(crate) value: Result<toml::Value, InvalidValue>,
}

/// An override as a line of TOML that is indented to its offsets.
pub(crate) struct PlacedOverride {
    pub(super) source: Override,
    line: String,
    pub(super) offsets: Range<usize>,
}

/// Gives each override offsets beyond those of `document`.
pub(crate) fn place(overrides: Vec<Override>, document: &str) -> Vec<PlacedOverride> {
    let mut end = document.len() + 1;
    let place = |source: Override| {
        let value = source.value.as_ref().map(ToString::to_string).unwrap_or_default();
        let line = format!("{}value = {value}", " ".repeat(end));
        let offsets = std::mem::replace(&mut end, line.len())..line.len();
        PlacedOverride { source, line, offsets }
    };
    overrides.into_iter().map(place).collect()
}

impl PlacedOverride {
    /// Sets the value in `root`, unless the variable was invalid.
    pub(super) fn apply<'a>(&'a self, root: &mut DeTable<'a>) -> Result<(), InvalidValue> {
        self.source.value.as_ref().map_err(Clone::clone)?;
        let parsed = DeTable::parse(&self.line).map_err(|error| see_reference(error.message()))?;
        for (_, value) in parsed.into_inner() {
            insert(root, &self.source.path, value);
        }
        Ok(())
    }
}

fn insert<'a>(table: &mut DeTable<'a>, path: &[&'static str], value: Spanned<DeValue<'a>>) {
    let Some((name, rest)) = path.split_first() else { return };
    let empty = || Spanned::new(0..0, DeValue::Table(DeTable::new()));
    let entry = table.entry(Spanned::new(0..0, (*name).into())).or_insert_with(empty);
    if rest.is_empty() {
        *entry = value;
        return;
    }
    if !entry.get_ref().is_table() {
        *entry = empty();
    }
    if let DeValue::Table(inner) = entry.get_mut() {
        insert(inner, rest, value);
    }
}
