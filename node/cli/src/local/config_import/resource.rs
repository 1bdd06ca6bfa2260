//! The resources that an import creates.

use holdline_config::{ConfigEdit, ConfigSection, EditError, ResourceChange};
use holdline_model::hash::fnv1a;
use toml::{Table, Value};

use super::rows::Loss;

/// The translation of one file.
#[derive(Debug)]
pub(super) struct Translated {
    pub(super) resources: Vec<Resource>,
    pub(super) losses: Vec<Loss>,
}

/// A trunk, trunk group, limit or tenant.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Resource {
    pub(super) section: ConfigSection,
    pub(super) name: String,
    pub(super) keys: Table,
}

impl Resource {
    pub(super) fn new(section: ConfigSection, name: &str) -> Self {
        Self { section, name: name.to_owned(), keys: Table::new() }
    }

    pub(super) fn set(&mut self, key: &str, value: impl Into<Value>) {
        self.keys.insert(key.to_owned(), value.into());
    }

    /// Adds the resource to a cluster configuration. If it is there already with the same values,
    /// as after an earlier import, nothing changes.
    pub(super) fn add_to(&self, text: String) -> Result<String, EditError> {
        let is_same = |old: Table| self.keys.iter().all(|(key, new)| old.get(key) == Some(new));
        let keys = self.keys.iter().map(|(key, value)| (key.clone(), Some(value.clone())));
        let section = self.section;
        let change = ResourceChange::Add(keys.collect());
        let edit = ConfigEdit { section, name: self.name.clone(), change };
        match edit.apply(&text) {
            Err(EditError::Exists(..)) if section.find(&text, &self.name).is_ok_and(is_same) => {
                Ok(text)
            }
            result => result,
        }
    }
}

/// Turns text into a valid name. A long name is cut, and ends in a hash so that it stays unique.
pub(super) fn name_from(text: &str) -> String {
    let is_invalid = |letter: char| !letter.is_ascii_alphanumeric() && !"._".contains(letter);
    let name = text.replace(is_invalid, "-");
    match name.len() > MAX_NAME {
        true => format!("{name:.0$}-{1:08x}", MAX_NAME - 9, fnv1a(text.as_bytes()) & 0xffff_ffff),
        false => name,
    }
}

/// Leaves room for `maxload-` in a name of 64 characters.
const MAX_NAME: usize = 56;
