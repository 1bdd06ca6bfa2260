//! Access control for the admin API: tokens, roles, quotas, idempotency keys and the audit log.

mod audit;
mod auth_token;
mod idempotency;
mod quota;
mod tenants;
mod token;

pub use audit::{
    AuditChain, AuditEntry, AuditEvent, AuditKind, AuditLog, AuditPosition, AuditRetention,
};
pub use auth_token::AuthToken;
pub use idempotency::{AttemptState, IdempotencyExpiry, IdempotencyRecord};
pub use quota::{Holder, QuotaLimit, Usage};
pub use tenants::{DefinedTenants, SELFTEST_TENANT};
pub use token::{AccessRole, ApiToken};

use serde::{Deserialize, Serialize};

use crate::privacy::{CdrErasure, StoredCopy};
use crate::{Millis, Name, NodeId};

pub use crate::hash::Sha256Hash;

/// A change to the API tokens, the audit log or the idempotency keys, or an erasure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessCommand {
    /// Creates or renews a token.
    PutToken {
        token: ApiToken,
        /// The digest of the token being renewed, which must still exist.
        replaces: Option<Sha256Hash>,
    },
    /// Revokes the token with this digest.
    RevokeToken(Sha256Hash),
    /// Appends events to the audit log and purges the entries that exceed its retention.
    Audit {
        /// The node whose spool the events come from.
        node: NodeId,
        /// The oldest events of that spool, at most [`AuditLog::MAX_APPEND`].
        events: Vec<AuditEvent>,
        /// The proposer's time.
        at: Millis,
    },
    /// Purges the entries of some audit chains that exceed the retention.
    PurgeAudit {
        /// The names of the chains, at most [`AuditLog::MAX_APPEND`].
        chains: Vec<String>,
        /// The proposer's time.
        at: Millis,
    },
    /// Erases fields from CDRs, interim records and other records, at most
    /// [`CdrErasure::MAX_PER_COMMAND`] of each.
    Erase { cdrs: Vec<CdrErasure>, copies: Vec<StoredCopy> },
    /// Makes nodes that missed an erasure discard the traces that they recorded before it.
    DiscardTraces { nodes: Vec<NodeId>, before: Millis },
    /// Sets the retention of the audit log.
    RetainAudit(AuditRetention),
    /// Claims a free idempotency key, or records the outcome of the attempt that holds it.
    Attempt {
        /// See [`IdempotencyRecord::key`].
        key: Sha256Hash,
        /// The attempt and its state.
        record: IdempotencyRecord,
    },
    /// Stores a tenant's auth token. An existing token is kept, unless this is a rotation.
    PutAuthToken { token: AuthToken, is_rotation: bool },
}

/// The reason why a change to an API token was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ApiTokenError {
    /// The named token of the same tenant has the same name or certificate.
    #[error("token \"{0}\" already has that name or certificate")]
    Exists(Name),
    /// A token of another tenant has the same certificate.
    #[error("the certificate is already in use")]
    CertificateInUse,
    /// The token no longer exists.
    #[error("the token has been revoked or replaced")]
    Gone,
    /// The tenant or the creator has used its share of [`ApiToken::MAX_SHARED`].
    #[error(
        "the quota of tokens and sessions has been reached (a share of {}): revoke unused tokens",
        ApiToken::MAX_SHARED
    )]
    TooMany,
    /// The tenant has the maximum number of tokens.
    #[error("the tenant has reached its limit of {} tokens: revoke some", ApiToken::MAX_OF_TENANT)]
    TooManyOfTenant,
    /// The tenant has used its share of the tokens of all tenants.
    #[error(
        "the tenants together are at their limit of {} tokens: revoke unused tokens",
        ApiToken::MAX_OF_TENANTS
    )]
    TooManyOfTenants,
}
