//! Decides whether an edit goes to a row or to the document.

use holdline_model::Name;
use holdline_model::tenant::{qualified, unqualified};

use super::TenantTable;
use crate::edit::{ConfigEdit, ConfigSection, EditError, MAX_COMPARED_CHARS, ResourceChange};

/// The number of tenants that the error about an ambiguous name lists.
const MAX_LISTED: usize = 5;

impl TenantTable {
    /// Returns the row that an edit goes to, or `None` for the document. `scope` restricts the edit to
    /// the resources of one tenant.
    ///
    /// An existing resource is changed where it is. A new one goes to the row of its tenant, unless the
    /// tenant is in the document or, without a scope, the resource has a key that a row cannot have.
    ///
    /// # Errors
    /// The resource does not exist within the scope, its name is taken, or several rows have it.
    pub fn placement(
        &self,
        edit: &ConfigEdit,
        scope: Option<&Name>,
    ) -> Result<Option<Name>, EditError> {
        let scope = scope.map(Name::as_str);
        if edit.section == ConfigSection::Tenant {
            return self.place_tenant(edit, scope);
        }
        if edit.section.owner_key().is_none() {
            return Ok(None);
        }
        let section = edit.section;
        let (name, qualifier) = match section.is_scoped() {
            true => unqualified(&edit.name),
            false => (edit.name.as_str(), None),
        };
        if qualifier.zip(scope).is_some_and(|(qualifier, scope)| qualifier != scope) {
            return Err(self.unknown(edit, scope));
        }
        let creates = matches!(edit.change, ResourceChange::Add(_) | ResourceChange::Put(_));
        let required = qualifier.or(scope);
        let tenant = required.or(edit.assigned_tenant().filter(|_| creates));
        let row = tenant.and_then(|tenant| self.row(tenant)).map(|row| row.name.clone());
        // The tenants of the document share their names, and a row has its own.
        let listed = self.owner_in_document(section, name).filter(|owner| {
            qualifier.is_none() && (!section.is_scoped() || row.is_none() || *owner == tenant)
        });
        let stored = match (section.is_scoped(), tenant) {
            (false, _) if section == ConfigSection::Domain => {
                self.effective(section, &name.to_ascii_lowercase()).next().map(|row| &row.name)
            }
            (false, _) => self.effective(section, name).next().map(|row| &row.name),
            (true, Some(tenant)) => {
                self.effective(section, &qualified(name, tenant)).next().map(|row| &row.name)
            }
            (true, None) if creates || listed.is_some() => None,
            (true, None) => self.only_owner(section, name)?,
        };
        let Some(owner) = stored.map(|owner| Some(owner.as_str())).or(listed) else {
            if !creates || (qualifier.is_some() && row.is_none()) {
                return match self.unknown(edit, required) {
                    // Editing the document reports it, and suggests a name from there.
                    EditError::Unknown(_, _, None) if required.is_none() => Ok(None),
                    error => Err(error),
                };
            }
            return Ok(row.filter(|_| required.is_some() || !edit.needs_document()));
        };
        if matches!(edit.change, ResourceChange::Add(_)) {
            return Err(EditError::Exists(section.header(), edit.name.clone()));
        }
        if required.is_some() && owner != required {
            return Err(self.unknown(edit, required));
        }
        Ok(stored.cloned())
    }

    fn place_tenant(
        &self,
        edit: &ConfigEdit,
        scope: Option<&str>,
    ) -> Result<Option<Name>, EditError> {
        let name = edit.name.as_str();
        let creates = matches!(edit.change, ResourceChange::Add(_) | ResourceChange::Put(_));
        let is_missing = !creates && !self.has(name);
        if is_missing || scope.is_some_and(|scope| scope != name) {
            return Err(self.unknown(edit, scope));
        }
        Ok((!self.is_in_document(name)).then(|| name.into()))
    }

    /// Returns the tenant of a resource of the document, or `Some(None)` if it is not that of one tenant.
    fn owner_in_document(&self, section: ConfigSection, name: &str) -> Option<Option<&str>> {
        let document = &self.document;
        match section {
            ConfigSection::Trunk => {
                let trunk = document.trunks.get(*self.positions.trunks.get(name)?)?;
                Some(Some(trunk.tenant.as_str()))
            }
            ConfigSection::Domain => {
                let index = self.positions.domains.get(&name.to_ascii_lowercase())?;
                Some(document.domains.get(*index)?.tenant.as_deref())
            }
            ConfigSection::Application => {
                Some(Some(document.applications.get(name)?.tenant.as_str()))
            }
            ConfigSection::Webhook => Some(self.webhook(name)?.filter.tenant.as_deref()),
            ConfigSection::Barring => {
                let barring = document.barrings.iter().find(|known| known.name.as_str() == name)?;
                match barring.when.tenants.as_slice() {
                    [tenant] => Some(Some(tenant.as_str())),
                    _ => Some(None),
                }
            }
            _ => None,
        }
    }

    /// Returns the row that has a resource with this plain name, unless several have one.
    fn only_owner(&self, section: ConfigSection, name: &str) -> Result<Option<&Name>, EditError> {
        let owners = self.namesakes(section, name).map(|row| &row.name);
        let owners: Vec<&Name> = owners.take(MAX_LISTED).collect();
        if owners.len() > 1 {
            let names = owners.iter().map(|owner| qualified(name, owner).to_string()).collect();
            let name = name.to_owned();
            return Err(EditError::Ambiguous { section: section.header(), name, names });
        }
        Ok(owners.first().copied())
    }

    /// Within a scope, the error suggests no name, because that could be another tenant's.
    fn unknown(&self, edit: &ConfigEdit, scope: Option<&str>) -> EditError {
        let name: String = edit.name.chars().take(MAX_COMPARED_CHARS).collect();
        let similar = if scope.is_none() { self.similar(edit.section, &name) } else { None };
        EditError::Unknown(edit.section.header(), name, similar.map(|name| name.to_string()))
    }
}
