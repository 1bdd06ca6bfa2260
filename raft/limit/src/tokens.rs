//! The API tokens by tenant and name, and their quotas. The index is rebuilt from the records.

use std::collections::{BTreeMap, BTreeSet};

use holdline_model::Name;
use holdline_model::access::{ApiToken, ApiTokenError, Sha256Hash, Usage};
use holdline_model::limits::is_within_share;

/// The digests of all API tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TokenIndex {
    /// The key is the tenant and the name.
    by_name: BTreeMap<(Option<Name>, Name), Sha256Hash>,
    sessions: BTreeSet<Sha256Hash>,
    /// The pool of [`ApiToken::MAX_SHARED`].
    shared: Usage,
    /// The number of tokens in the pool of [`ApiToken::MAX_OF_TENANTS`].
    of_tenants: usize,
}

impl TokenIndex {
    /// Returns the digest of the token that has the same tenant and name as this one.
    #[must_use]
    pub fn named_like(&self, token: &ApiToken) -> Option<Sha256Hash> {
        self.by_name.get(&key(token)).copied()
    }

    /// Returns the tokens and sessions of a tenant, or those for all tenants, in name order.
    pub fn of(&self, tenant: Option<&Name>) -> impl Iterator<Item = Sha256Hash> {
        let later = self.by_name.range((tenant.cloned(), Name::default())..);
        later.take_while(move |((other, _), _)| other.as_ref() == tenant).map(|(_, digest)| *digest)
    }

    /// Returns all single sign-on sessions.
    pub fn sessions(&self) -> impl Iterator<Item = Sha256Hash> {
        self.sessions.iter().copied()
    }

    /// Returns the tenant of each token that has one.
    pub(crate) fn tenants(&self) -> impl Iterator<Item = &Name> {
        self.by_name.keys().filter_map(|(tenant, _)| tenant.as_ref())
    }

    /// Checks whether there is capacity for a further token.
    ///
    /// # Errors
    /// The limit that has been reached.
    pub fn check_quota(&self, token: &ApiToken) -> Result<(), ApiTokenError> {
        if is_shared(token) {
            let checked = self.shared.check(&token.creator(), ApiToken::MAX_SHARED);
            return checked.map_err(|_| ApiTokenError::TooMany);
        }
        let held = self.of(token.tenant.as_ref());
        let held = held.filter(|digest| !self.sessions.contains(digest)).count();
        if held >= ApiToken::MAX_OF_TENANT {
            Err(ApiTokenError::TooManyOfTenant)
        } else if is_within_share(held + 1, self.of_tenants, ApiToken::MAX_OF_TENANTS) {
            Ok(())
        } else {
            Err(ApiTokenError::TooManyOfTenants)
        }
    }

    /// Adds a token that is stored.
    pub fn add(&mut self, token: &ApiToken) {
        self.by_name.insert(key(token), token.digest);
        self.sessions.extend(token.is_session().then_some(token.digest));
        match is_shared(token) {
            true => self.shared.add(&token.creator()),
            false => self.of_tenants += 1,
        }
    }

    /// Removes a token that was added.
    pub fn remove(&mut self, token: &ApiToken) {
        self.by_name.remove(&key(token));
        self.sessions.remove(&token.digest);
        match is_shared(token) {
            true => self.shared.remove(&token.creator()),
            false => self.of_tenants = self.of_tenants.saturating_sub(1),
        }
    }
}

fn key(token: &ApiToken) -> (Option<Name>, Name) {
    (token.tenant.clone(), token.name.clone())
}

fn is_shared(token: &ApiToken) -> bool {
    token.tenant.is_none() || token.is_session()
}
