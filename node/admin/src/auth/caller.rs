//! The authenticated caller of a request: which tenants it sees, and what it has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use holdline_model::access::{AccessRole, ApiToken};
use holdline_model::{Millis, Name};
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::Value;

use crate::Problem;
use crate::params::shortened;
use crate::problem::kind::RoleNeeded;

/// Who asks. It is in the extensions of every request that has shown a token. Clones share the difference.
#[derive(Clone, Debug)]
pub struct Caller {
    /// The token's name.
    pub name: Name,
    /// Its role.
    pub role: AccessRole,
    /// Its tenant; `None`: all.
    pub tenant: Option<Name>,
    /// When it expires.
    pub expires_at: Option<Millis>,
    difference: Arc<Mutex<Vec<String>>>,
}

impl Caller {
    /// Who shows the token of the node's file.
    pub(super) fn root() -> Self {
        let (name, role) = (ApiToken::ROOT.into(), AccessRole::Admin);
        Self { name, role, tenant: None, expires_at: None, difference: Arc::default() }
    }

    /// Whether what belongs to this tenant exists for it.
    pub(crate) fn sees(&self, tenant: &str) -> bool {
        self.tenant.as_deref().is_none_or(|own| own == tenant)
    }

    /// The tenant that a request is about: the one that it names, else the caller's own.
    pub(crate) fn narrow(&self, named: Option<Name>) -> Result<Option<Name>, Problem> {
        match named {
            Some(other) if !self.sees(&other) => {
                let (role, other) = (self.role.as_str(), shortened(&other));
                Err(RoleNeeded::problem(
                    format!("this needs the role {role} for tenant \"{other}\"; {self}"),
                    "name no tenant, or ask an admin for such a token",
                ))
            }
            named => Ok(named.or_else(|| self.tenant.clone())),
        }
    }

    /// Tells the audit log what was changed, a sentence each. No secrets.
    pub(crate) fn did(&self, changes: impl IntoIterator<Item = String>) {
        self.difference.lock().extend(changes);
    }

    /// The same for the fields in which two views of a thing differ; `None` or `()` is no such thing.
    pub(crate) fn changed(&self, what: &str, before: &impl Serialize, after: &impl Serialize) {
        let (mut old, mut new) = (BTreeMap::new(), BTreeMap::new());
        flatten(what, serde_json::to_value(before).unwrap_or_default(), &mut old);
        flatten(what, serde_json::to_value(after).unwrap_or_default(), &mut new);
        let keys: BTreeSet<_> = old.keys().chain(new.keys()).collect();
        self.did(keys.into_iter().filter(|key| old.get(*key) != new.get(*key)).map(|key| {
            let [old, new] = [&old, &new].map(|side| side.get(key).map_or("none", String::as_str));
            format!("{key}: {old} -> {new}")
        }));
    }

    pub(super) fn take_difference(&self) -> Vec<String> {
        std::mem::take(&mut self.difference.lock())
    }
}

impl From<ApiToken> for Caller {
    fn from(ApiToken { name, role, tenant, expires_at, .. }: ApiToken) -> Self {
        Self { name, role, tenant, expires_at, difference: Arc::default() }
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "token \"{}\" has the role {} for ", self.name, self.role.as_str())?;
        match &self.tenant {
            Some(tenant) => write!(f, "tenant \"{tenant}\""),
            None => f.write_str("all tenants"),
        }
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Caller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, Problem> {
        parts.extensions.get().cloned().ok_or_else(|| super::unauthorized("nobody is known to ask"))
    }
}

/// The leaves of a value by their paths. Items that have names go by those.
fn flatten(path: &str, value: Value, leaves: &mut BTreeMap<String, String>) {
    match value {
        Value::Null => {}
        Value::Object(fields) => {
            for (key, field) in fields {
                flatten(&format!("{path}.{key}"), field, leaves);
            }
        }
        Value::Array(items) if items.iter().all(|item| item["name"].is_string()) => {
            for mut item in items {
                flatten(&format!("{path}[{}]", item["name"].take()), item, leaves);
            }
        }
        leaf => drop(leaves.insert(path.to_owned(), leaf.to_string())),
    }
}
