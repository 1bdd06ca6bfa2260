//! Access control for the admin API: tokens, roles, idempotency keys and the audit log.

mod audit;
mod idempotency;
mod token;

pub use audit::{AuditChain, AuditEntry, AuditEvent, AuditKind, AuditLog, AuditRetention};
pub use idempotency::{AttemptState, IdempotencyExpiry, IdempotencyRecord};
pub use token::{AccessRole, ApiToken};

use serde::{Deserialize, Serialize};

use crate::{Millis, Name, NodeId};

/// A SHA-256 hash.
pub type Sha256Hash = [u8; 32];

/// A change to the API tokens, the audit log or the idempotency keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessCommand {
    /// Creates or renews a token.
    PutToken {
        /// The new token.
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
    /// Sets the retention of the audit log.
    RetainAudit(AuditRetention),
    /// Claims a free idempotency key, or records the outcome of the attempt that holds it.
    Attempt {
        /// A hash of the idempotency key and the API token's name.
        key: Sha256Hash,
        /// The attempt and its state.
        record: IdempotencyRecord,
    },
}

/// The reason why a change to an API token was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ApiTokenError {
    /// The named token has the same name or certificate.
    #[error("token \"{0}\" already has that name or certificate")]
    Exists(Name),
    /// The token no longer exists.
    #[error("the token has been revoked or replaced")]
    Gone,
    /// The cluster has the maximum number of tokens.
    #[error("the limit of {} tokens has been reached: revoke unused tokens", ApiToken::MAX_COUNT)]
    TooMany,
}
