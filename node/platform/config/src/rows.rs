//! Pure functions on the texts of rows. Texts have their secrets in plaintext unless noted, and
//! `before` is empty for a new row. The results are not validated: see [`crate::TenantRow::parse`].

mod import;
mod table;

use std::collections::BTreeSet;
use std::path::Path;

use holdline_model::Name;
use holdline_model::tenant::unqualified;
use toml::de::DeTable;
use toml_edit::{Array, DocumentMut, Item, value};

pub use self::import::{ImportedRow, ImportedRows, split};
use crate::edit::{ConfigEdit, ConfigSection, EditError, ResourceChange};
use crate::error::{ConfigError, ROW};
use crate::history::PlanError;
use crate::shared::profile::{tables, text};
use crate::shared::row::OWNED_SECTIONS;
use crate::{diff, secret};

/// Returns the row of `tenant` with an edit applied. Removing the tenant leaves an empty text.
///
/// # Errors
/// The edit does not apply, would move a resource to another tenant, or keeps a secret that does not
/// exist.
pub fn edit(tenant: &Name, before: &str, edit: &ConfigEdit) -> Result<String, PlanError> {
    let mut edit = edit.clone();
    let section = edit.section;
    if section == ConfigSection::Tenant && edit.change == ResourceChange::Remove {
        return Ok(String::new());
    }
    let given = edit.name.clone();
    if section.is_scoped()
        && let (name, Some(owner)) = unqualified(&given)
        && owner == tenant.as_str()
    {
        name.clone_into(&mut edit.name);
    }
    let keeps_owner = edit.assigned_tenant() == Some(tenant.as_str());
    let is_partial = matches!(edit.change, ResourceChange::Set(_));
    if let ResourceChange::Add(keys) | ResourceChange::Put(keys) | ResourceChange::Set(keys) =
        &mut edit.change
    {
        // A client may send back the qualified name that it has received.
        keys.retain(|key, new| {
            key != "name" || new.as_ref().and_then(toml::Value::as_str) != Some(given.as_str())
        });
        let owner = section.owner_key().and_then(|key| keys.get(key));
        if !keeps_owner && owner.is_some_and(|new| new.is_some() || is_partial) {
            let tenant = tenant.to_string();
            return Err(EditError::Moved { section: section.header(), name: given, tenant }.into());
        }
    }
    replace(before, &edit.apply(before)?)
}

/// Returns `text` as the new text of a row: with the secrets that it leaves unchanged, and with the
/// tenant named in every table, so that it is also a valid part of an import or of the document.
///
/// # Errors
/// It keeps a secret that does not exist.
pub fn replace(before: &str, text: &str) -> Result<String, PlanError> {
    let (text, errors) = secret::restore_secrets(text, before, Path::new(ROW));
    if !errors.is_empty() {
        return Err(ConfigError::Invalid(errors).into());
    }
    match missing_owner(&text) {
        Some(owner) => Ok(with_owner(&text, &owner)?),
        None => Ok(text),
    }
}

/// Returns the tenant of a row if one of its tables does not name it.
fn missing_owner(row: &str) -> Option<String> {
    let root = DeTable::parse(row).ok()?.into_inner();
    let is_missing = OWNED_SECTIONS.into_iter().any(|(section, key)| {
        tables(&root, section).iter().any(|table| table.get_ref().get(key).is_none())
    });
    let owner = text(tables(&root, "tenant").first()?, "name")?;
    is_missing.then(|| owner.to_owned())
}

fn with_owner(row: &str, owner: &str) -> Result<String, EditError> {
    let mut document: DocumentMut = row.parse()?;
    for (section, key) in OWNED_SECTIONS {
        let Some(list) = document.get_mut(section).and_then(Item::as_array_of_tables_mut) else {
            continue;
        };
        for table in list.iter_mut().filter(|table| !table.contains_key(key)) {
            let is_list = section == "barring";
            table
                .insert(key, if is_list { value(Array::from_iter([owner])) } else { value(owner) });
        }
    }
    Ok(document.to_string())
}

/// Returns one line for each resource that differs. It shows no secret, and also accepts two encrypted
/// texts.
#[must_use]
pub fn changes(before: &str, after: &str) -> Vec<String> {
    diff::between(before, after)
}

/// Describes the resources that `after` lacks, one line for each kind.
#[must_use]
pub fn removals(before: &str, after: &str) -> Vec<String> {
    // The totals of a row would be mistaken for those of the cluster.
    diff::removals(before, after, false)
}

/// Returns the sections that differ, such as `trunk`.
#[must_use]
pub fn sections(before: &str, after: &str) -> BTreeSet<String> {
    diff::changed_sections(before, after)
}
