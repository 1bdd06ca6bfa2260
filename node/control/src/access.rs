//! The replicated records of access control: API tokens, and the attempts under idempotency keys.
//! Reads use the local state.

use holdline_model::Command;
use holdline_model::access::{AccessCommand, ApiToken, IdempotencyRecord, Sha256Hash};
use holdline_replica::{Replica, ReplicaError};

/// Reads and changes the records of access control. Clones are cheap.
#[derive(Clone, Debug)]
pub struct AccessStore {
    pub(crate) replica: Replica,
}

impl AccessStore {
    /// Returns the token whose secret has this digest.
    pub async fn token(&self, digest: Sha256Hash) -> Result<Option<ApiToken>, ReplicaError> {
        self.replica.read(move |state| state.keyed(&digest)).await
    }

    /// Returns all tokens, unordered.
    pub async fn tokens(&self) -> Result<Vec<ApiToken>, ReplicaError> {
        let all = self.replica.read(|state| state.scan_keyed(&[], ApiToken::MAX_COUNT)).await?;
        Ok(all.into_iter().map(|(_, token)| token).collect())
    }

    /// Returns the last attempt with this idempotency key.
    pub async fn attempt(
        &self,
        key: Sha256Hash,
    ) -> Result<Option<IdempotencyRecord>, ReplicaError> {
        self.replica.read(move |state| state.keyed(&key)).await
    }

    /// Commits a command and returns the log index.
    pub async fn change(&self, command: AccessCommand) -> Result<u64, ReplicaError> {
        self.replica.committed(&Command::Access(Box::new(command))).await
    }
}
