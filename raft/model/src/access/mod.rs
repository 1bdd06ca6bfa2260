//! Access to the admin API: who may (tokens and roles), and who did (the audit log). Since format 6.

mod audit;
mod idempotency;
mod token;

pub use audit::{AuditChain, AuditEntry, AuditEvent, AuditKind, AuditLog, AuditRetention};
pub use idempotency::{AttemptState, IdempotencyRecord, IdempotencyTurn};
pub use token::{AccessRole, ApiToken};

use serde::{Deserialize, Serialize};

use crate::{Millis, Name, NodeId};

/// A SHA-256 hash.
pub type Sha256Hash = [u8; 32];

/// A change of the tokens or of the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessCommand {
    /// Makes a token, or renews one.
    PutToken {
        /// As it is to be.
        token: ApiToken,
        /// The digest of the token that is renewed, which must still be there.
        replaces: Option<Sha256Hash>,
    },
    /// Withdraws the token with this digest.
    RevokeToken(Sha256Hash),
    /// Appends to the audit log, and removes from it what its retention does not keep.
    Audit {
        /// Whose spool they come from.
        node: NodeId,
        /// The oldest of that spool; at most [`AuditLog::MAX_APPEND`].
        events: Vec<AuditEvent>,
        /// The proposer's time.
        at: Millis,
    },
    /// Sets the retention of the audit log.
    RetainAudit(AuditRetention),
    /// Claims an idempotency key if it is free, or says what became of the attempt that holds it.
    Attempt {
        /// The hash of the key and of whose it is.
        key: Sha256Hash,
        /// The attempt.
        record: IdempotencyRecord,
    },
}

/// Why a token was not changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum TokenFault {
    /// Another has its name or its certificate.
    #[error("there is a token \"{0}\" with that name or certificate")]
    Exists(Name),
    /// It is not there any more.
    #[error("the token was withdrawn or replaced meanwhile")]
    Gone,
    /// There is no room for it.
    #[error("the cluster may have {} tokens, and has", ApiToken::MAX_COUNT)]
    TooMany,
}
