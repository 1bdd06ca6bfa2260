//! The replicated records of access control: API tokens, and the attempts under idempotency keys.
//! Reads use the local state.

use holdline_model::access::{AccessCommand, ApiToken, IdempotencyRecord, Sha256Hash};
use holdline_model::{Command, Name};
use holdline_runtime::{Replica, ReplicaError};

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

    /// Returns the tokens and sessions of one tenant, or those for all tenants, without a scan.
    pub async fn tokens_of(&self, tenant: Option<Name>) -> Result<Vec<ApiToken>, ReplicaError> {
        self.replica.read(move |state| state.tokens_of(tenant.as_ref())).await
    }

    /// Returns all single sign-on sessions.
    pub async fn sessions(&self) -> Result<Vec<ApiToken>, ReplicaError> {
        self.replica.read(|state| state.sessions()).await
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
