//! Finds the same key or value in two texts of the cluster configuration, so that an error in a text
//! that was derived from the operator's can name the line that the operator wrote.

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::edit::identity;
use crate::load::CLUSTER_KEYS;
use crate::reader::ConfigKey;

/// A line and a column in characters, both starting at 1.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    pub(crate) line: usize,
    pub(crate) column: usize,
}

/// The keys and values of a text. Each place is named by its path, in which a resource has its name
/// and any other item of a list its index.
pub(crate) struct Places<'a> {
    text: &'a str,
    /// Byte offsets and paths, sorted by offset.
    all: Vec<(usize, String)>,
}

impl<'a> Places<'a> {
    pub(crate) fn new(text: &'a str) -> Self {
        let (root, _) = DeTable::parse_recoverable(text);
        let mut places = Self { text, all: Vec::new() };
        places.add_table("", root.get_ref(), &CLUSTER_KEYS);
        places.all.sort_by_key(|(offset, _)| *offset);
        places
    }

    /// Returns the places that start at or before a position, nearest first.
    pub(crate) fn up_to(&self, position: Position) -> impl Iterator<Item = &str> {
        let mut lines = self.text.split_inclusive('\n');
        let above: usize = lines.by_ref().take(position.line.saturating_sub(1)).map(str::len).sum();
        let left = lines.next().unwrap_or_default().chars().take(position.column.saturating_sub(1));
        let end = above + left.map(char::len_utf8).sum::<usize>();
        let before = self.all.iter().rev().filter(move |(offset, _)| *offset <= end);
        before.map(|(_, path)| path.as_str())
    }

    /// Returns where a place is. Of two resources with the same name, the second is the error.
    pub(crate) fn position(&self, place: &str) -> Option<Position> {
        let (offset, _) = self.all.iter().rfind(|(_, path)| path == place)?;
        let before = self.text.get(..*offset)?;
        let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
        Some(Position { line: before.matches('\n').count() + 1, column })
    }

    /// `keys` declares the keys of the table. It is empty within a resource.
    fn add_table(&mut self, path: &str, table: &DeTable<'_>, keys: &[ConfigKey]) {
        for (key, value) in table {
            let name: &str = key.get_ref().as_ref();
            let path = format!("{path}.{name}");
            self.all.push((key.span().start, format!("{path} (key)")));
            self.add_value(&path, value, ConfigKey::find(keys, name));
        }
    }

    fn add_value(&mut self, path: &str, value: &Spanned<DeValue<'_>>, key: Option<&ConfigKey>) {
        self.all.push((value.span().start, path.to_owned()));
        match value.get_ref() {
            DeValue::Table(table) => {
                self.add_table(path, table, key.map(|key| key.keys.as_slice()).unwrap_or_default());
            }
            DeValue::Array(items) => {
                for (index, item) in items.iter().enumerate() {
                    let name = match key.is_some_and(ConfigKey::lists_resources) {
                        true => {
                            identity(|key| item.get_ref().get(key)?.get_ref().as_str()).to_owned()
                        }
                        false => index.to_string(),
                    };
                    self.add_value(&format!("{path} {name:?}"), item, None);
                }
            }
            _ => {}
        }
    }
}
