//! The stored form of an admin API token (RFC 6750). The secret itself is never stored.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Holder, Sha256Hash};
use crate::{Keyed, Keyspace, Millis, Name};

/// A named credential with a role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiToken {
    /// The name, unique within the tenant, which appears as the actor in the audit log.
    pub name: Name,
    /// The role that determines the token's permissions.
    pub role: AccessRole,
    /// The tenant that the token is restricted to, or `None` for all tenants.
    pub tenant: Option<Name>,
    /// The SHA-256 hash of the secret (256 random bits) or of the client certificate.
    pub digest: Sha256Hash,
    /// Whether the client authenticates with a certificate instead of a secret.
    pub is_certificate: bool,
    /// The time of creation.
    pub created_at: Millis,
    /// The name of the token that created this one.
    pub created_by: Name,
    /// The time from which the token is rejected.
    pub expires_at: Option<Millis>,
}

impl ApiToken {
    /// The maximum number of tokens in a cluster, including expired ones.
    pub const MAX_COUNT: usize = Self::MAX_SHARED + Self::MAX_OF_TENANTS;
    /// The maximum number of sessions and of tokens for all tenants, together.
    pub const MAX_SHARED: usize = 8192;
    /// The maximum number of tokens that are restricted to a tenant, not counting sessions.
    pub const MAX_OF_TENANTS: usize = 2 * crate::tenant::MAX_TENANTS;
    /// The maximum number of tokens of one tenant, not counting sessions.
    pub const MAX_OF_TENANT: usize = 64;
    /// The start of `created_by` in a single sign-on session. No token name contains a colon, so a
    /// session cannot be forged through the API.
    pub const SESSION_PREFIX: &str = "oidc:";

    /// The reserved name of the token in a node's configuration file.
    pub const ROOT: &str = "root";
    /// The reserved name under which the cluster's own actions are logged.
    pub const CLUSTER: &str = "holdline";

    /// Returns whether the token is a single sign-on session.
    #[must_use]
    pub fn is_session(&self) -> bool {
        self.created_by.starts_with(Self::SESSION_PREFIX)
    }

    /// Returns the client to which the token's place in the table is charged: the person who signed
    /// in, or the admin who created it.
    #[must_use]
    pub fn creator(&self) -> Holder {
        let role = if self.is_session() { self.role } else { AccessRole::Admin };
        Holder::token(&self.created_by, role, self.tenant.as_deref())
    }

    /// Returns those of `all` that were created with this token or with a descendant, children before their
    /// parents. A creator's name means the token of the same tenant, if there was one.
    #[must_use]
    pub fn descendants(&self, all: &[Self]) -> Vec<Self> {
        let mut by_creator: BTreeMap<&Name, Vec<&Self>> = BTreeMap::new();
        all.iter().for_each(|token| by_creator.entry(&token.created_by).or_default().push(token));
        let born: BTreeMap<_, _> =
            all.iter().map(|token| ((&token.name, &token.tenant), token)).collect();
        let is_child = |child: &Self, parent: &Self| {
            let namesake = born.get(&(&parent.name, &child.tenant));
            let has_nearer = namesake.is_some_and(|other| {
                other.digest != child.digest && other.created_at <= child.created_at
            });
            child.digest != self.digest
                && (child.tenant == parent.tenant || (parent.tenant.is_none() && !has_nearer))
        };
        let mut found = vec![self];
        let mut next = 0;
        while let Some(&parent) = found.get(next) {
            let candidates = by_creator.get_mut(&parent.name).into_iter();
            found.extend(
                candidates
                    .flat_map(|tokens| tokens.extract_if(.., |child| is_child(child, parent))),
            );
            next += 1;
        }
        found.into_iter().skip(1).rev().cloned().collect()
    }

    #[must_use]
    pub fn has_expired(&self, now: Millis) -> bool {
        self.expires_at.is_some_and(|at| at <= now)
    }
}

impl Keyed for ApiToken {
    const KEYSPACE: Keyspace = Keyspace::Tokens;
}

/// The permissions of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AccessRole {
    /// May read status, but no personal data.
    Viewer,
    /// May perform day-to-day operations.
    Operator,
    /// May read CDRs.
    Billing,
    /// May do everything.
    Admin,
    /// May read status, calls, traces and CDRs, with phone numbers masked.
    Support,
}

impl AccessRole {
    pub const ALL: [Self; 5] =
        [Self::Viewer, Self::Support, Self::Operator, Self::Billing, Self::Admin];

    /// Returns the name used in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Support => "support",
            Self::Operator => "operator",
            Self::Billing => "billing",
            Self::Admin => "admin",
        }
    }
}
