//! Values that a table inherits from a profile.
//!
//! They are copied into the parsed table before it is read, so the function that reads a section needs
//! no code for profiles. The reader locates an error by its byte offset. A copy therefore gets the
//! offset of the inheriting table plus [`INHERITED`], by which the reader also recognizes it.

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::Reader;

/// It exceeds every offset within a text.
pub(super) const INHERITED: usize = usize::MAX / 2;

impl Reader<'_> {
    /// Gives `target` each key of `defaults` that it lacks, except those in `skipped`. Nested tables are
    /// merged in the same way, and lists are not.
    pub(crate) fn inherit<'t>(
        &self,
        target: &mut Spanned<DeValue<'t>>,
        profile: &str,
        defaults: &DeTable<'t>,
        skipped: &[&str],
    ) {
        let offset = INHERITED + target.span().start;
        if let DeValue::Table(table) = target.get_mut() {
            fill(table, defaults, skipped, offset);
            self.profiles.borrow_mut().insert(offset, profile.to_owned());
        }
    }

    /// Returns the profile from which the value at `offset` is inherited.
    pub(super) fn profile_at(&self, offset: usize) -> Option<String> {
        self.profiles.borrow().get(&offset).cloned()
    }
}

fn fill<'t>(table: &mut DeTable<'t>, defaults: &DeTable<'t>, skipped: &[&str], offset: usize) {
    for (key, default) in defaults {
        let name: &str = key.get_ref();
        if skipped.contains(&name) {
            continue;
        }
        if let Some(own) = table.get_mut(name) {
            if let (DeValue::Table(own), DeValue::Table(inner)) = (own.get_mut(), default.get_ref())
            {
                fill(own, inner, &[], offset);
            }
        } else {
            let key = Spanned::new(offset..offset, key.get_ref().clone());
            table.insert(key, copy(default.get_ref(), offset));
        }
    }
}

fn copy<'t>(value: &DeValue<'t>, offset: usize) -> Spanned<DeValue<'t>> {
    let value = match value {
        DeValue::Table(defaults) => {
            let mut table = DeTable::new();
            fill(&mut table, defaults, &[], offset);
            DeValue::Table(table)
        }
        DeValue::Array(items) => {
            DeValue::Array(items.iter().map(|item| copy(item.get_ref(), offset)).collect())
        }
        scalar => scalar.clone(),
    };
    Spanned::new(offset..offset, value)
}
