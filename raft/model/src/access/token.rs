//! A token of the admin API (RFC 6750) as it is stored: without its secret.

use serde::{Deserialize, Serialize};

use super::Sha256Hash;
use crate::{Keyed, Keyspace, Millis, Name};

/// A name with a role, and how its holder is known.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiToken {
    /// What the audit log calls its holder. No two have the same.
    pub name: Name,
    /// What it may do.
    pub role: AccessRole,
    /// For which tenant; `None`: for all.
    pub tenant: Option<Name>,
    /// Of its secret, which is 256 random bits, or of its certificate.
    pub digest: Sha256Hash,
    /// Its holder shows a client certificate, and no secret.
    pub is_certificate: bool,
    /// When it was made.
    pub created_at: Millis,
    /// By which token.
    pub created_by: Name,
    /// From when on it is refused.
    pub expires_at: Option<Millis>,
}

impl ApiToken {
    /// Tokens that a cluster can have, expired ones included.
    pub const MAX_COUNT: usize = 4096;

    /// What the token in a node's file is called; no other is.
    pub const ROOT: &str = "root";
    /// The author of what the cluster does by itself; no token is called so.
    pub const CLUSTER: &str = "holdline";

    /// Whether its time is over.
    #[must_use]
    pub fn has_expired(&self, now: Millis) -> bool {
        self.expires_at.is_some_and(|at| at <= now)
    }
}

impl Keyed for ApiToken {
    const KEYSPACE: Keyspace = Keyspace::Tokens;
}

/// What a token may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AccessRole {
    /// Reads how things stand, and no personal data.
    Viewer,
    /// Runs the switch from day to day.
    Operator,
    /// Reads call detail records.
    Billing,
    /// Everything.
    Admin,
}

impl AccessRole {
    /// All roles.
    pub const ALL: [Self; 4] = [Self::Viewer, Self::Operator, Self::Billing, Self::Admin];

    /// Its name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Billing => "billing",
            Self::Admin => "admin",
        }
    }
}
