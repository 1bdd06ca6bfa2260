//! The authenticated caller of a request: the tenants it may see and the changes it has made.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use holdline_api::kind::Forbidden;
use holdline_api::{Problem, Right};
use holdline_model::access::{AccessRole, ApiToken, Holder, Sha256Hash};
use holdline_model::{Millis, Name};
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::Value;

use super::credential::unauthorized;
use crate::connection::PresentedSecret;
use crate::params::shortened;

/// The identity behind an authenticated request, stored in the request's extensions. Clones share
/// the list of changes.
#[derive(Clone, Debug)]
pub struct Caller {
    /// The token's name.
    pub name: Name,
    pub role: AccessRole,
    /// The tenant that the token is restricted to; `None` for all tenants.
    pub tenant: Option<Name>,
    /// When the token expires; `None` if it does not.
    pub expires_at: Option<Millis>,
    /// The key of the stored token; `None` for the root token.
    pub(crate) digest: Option<Sha256Hash>,
    /// The digest of the tenant's auth token, if that was presented instead.
    auth_token: Option<Sha256Hash>,
    changes: Arc<Mutex<Changes>>,
}

/// What a request adds to the audit log.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// The details of its result. They are cut off if they do not fit.
    pub(super) lines: Vec<String>,
    /// The details of further entries.
    pub(super) continued: Vec<Vec<String>>,
}

/// These take half of an entry at most.
const LINES_PER_ENTRY: usize = 8;

impl Caller {
    /// Returns whether the caller has presented its tenant's auth token, or could read it.
    pub(crate) fn may_read_auth_token(&self) -> bool {
        self.auth_token.is_some() || self.role == AccessRole::Admin
    }

    /// Returns the caller that presents the root token.
    pub(super) fn root() -> Self {
        let name = ApiToken::ROOT.into();
        let role = AccessRole::Admin;
        let changes = Arc::default();
        Self { name, role, tenant: None, expires_at: None, digest: None, auth_token: None, changes }
    }

    /// Returns the caller of an endpoint that is served without a token.
    pub(crate) fn anonymous() -> Self {
        Self { name: Name::default(), role: AccessRole::Viewer, ..Self::root() }
    }

    /// Returns the caller that presents a tenant's auth token. Its name is the Account SID.
    pub(super) fn account(sid: &str, tenant: Name, auth_token: Sha256Hash) -> Self {
        let name = sid.into();
        let role = AccessRole::Operator;
        let tenant = Some(tenant);
        Self { name, role, tenant, auth_token: Some(auth_token), ..Self::root() }
    }

    /// Returns the secret that the caller has presented.
    pub(super) fn secret(&self) -> PresentedSecret {
        match (self.digest, self.tenant.clone().zip(self.auth_token)) {
            (Some(digest), _) => PresentedSecret::Token(digest),
            (None, Some((tenant, digest))) => PresentedSecret::AuthToken(tenant, digest),
            (None, None) => PresentedSecret::Root,
        }
    }

    /// Returns the identity to which the caller's use of shared pools is charged.
    pub(crate) fn holder(&self) -> Holder {
        Holder::token(&self.name, self.role, self.tenant.as_deref())
    }

    /// Returns a 403 problem that names the required role if the caller lacks the right.
    pub(super) fn require(&self, right: Right) -> Result<(), Problem> {
        if right.allows(self.role, self.tenant.as_deref()) {
            return Ok(());
        }
        let least = right.roles.first().unwrap_or(&AccessRole::Admin).as_str();
        Err(Forbidden::problem(
            format!("this request requires {right}; {self}"),
            format!(
                "have an admin create a suitable token: holdline token create NAME --role {least}"
            ),
        ))
    }

    /// Returns whether the caller may see resources of `tenant`.
    pub(crate) fn can_see(&self, tenant: &str) -> bool {
        self.tenant.as_deref().is_none_or(|own| own == tenant)
    }

    /// Returns the tenant that a request applies to: the one it names, or else the caller's own.
    /// Naming another tenant is a 403.
    pub(crate) fn resolve_tenant(&self, named: Option<Name>) -> Result<Option<Name>, Problem> {
        match named {
            Some(other) if !self.can_see(&other) => {
                let role = self.role.as_str();
                let other = shortened(&other);
                Err(Forbidden::problem(
                    format!("this request requires the role {role} for tenant \"{other}\"; {self}"),
                    "omit the tenant, or have an admin create a token for it",
                ))
            }
            named => Ok(named.or_else(|| self.tenant.clone())),
        }
    }

    /// Adds descriptions of changes to the request's audit entry. They must not contain secrets.
    pub(crate) fn audit(&self, changes: impl IntoIterator<Item = String>) {
        self.changes.lock().lines.extend(changes);
    }

    /// Like [`Self::audit`], for a list of any length, which continues in further entries.
    pub(crate) fn audit_all(&self, lines: impl IntoIterator<Item = String>) {
        let lines = Vec::from_iter(lines);
        let mut parts = lines.chunks(LINES_PER_ENTRY).map(<[String]>::to_vec);
        let mut changes = self.changes.lock();
        changes.lines.extend(parts.next().into_iter().flatten());
        changes.continued.extend(parts);
    }

    /// Adds every field that differs between `before` and `after` to the audit entry. Pass `None`
    /// or `()` for a resource that does not exist.
    pub(crate) fn changed(&self, what: &str, before: &impl Serialize, after: &impl Serialize) {
        let mut old = BTreeMap::new();
        let mut new = BTreeMap::new();
        flatten(what, serde_json::to_value(before).unwrap_or_default(), &mut old);
        flatten(what, serde_json::to_value(after).unwrap_or_default(), &mut new);
        let keys: BTreeSet<_> = old.keys().chain(new.keys()).collect();
        self.audit(keys.into_iter().filter(|key| old.get(*key) != new.get(*key)).map(|key| {
            let old = old.get(key).map_or("none", String::as_str);
            let new = new.get(key).map_or("none", String::as_str);
            format!("{key}: {old} -> {new}")
        }));
    }

    pub(super) fn take_changes(&self) -> Changes {
        std::mem::take(&mut self.changes.lock())
    }
}

impl From<ApiToken> for Caller {
    fn from(ApiToken { name, role, tenant, expires_at, digest, .. }: ApiToken) -> Self {
        Self { name, role, tenant, expires_at, digest: Some(digest), ..Self::root() }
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
        parts
            .extensions
            .get()
            .cloned()
            .ok_or_else(|| unauthorized("the request is not authenticated"))
    }
}

/// Collects the leaves of a JSON value by path. Array items that have a `name` are keyed by it.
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
