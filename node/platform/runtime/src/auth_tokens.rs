//! The tenants' auth tokens. A token is created when it is first needed.
//!
//! Invariant: a token is in plaintext only in memory. Apply decides which of several proposed tokens
//! is kept, so every node returns the same one.

use std::time::Duration;

use holdline_config::{SecretCipher, UndecryptableSecret};
use holdline_model::access::{AccessCommand, AuthToken};
use holdline_model::{Command, Name};
use holdline_storage::StateError;

use crate::{NodeRuntime, Replica, ReplicaError};

/// Reads, creates and rotates auth tokens. Clones are cheap.
#[derive(Clone, Debug)]
pub struct AuthTokens {
    replica: Replica,
    cipher: SecretCipher,
}

/// Why an auth token is not available.
#[derive(Debug, thiserror::Error)]
pub enum AuthTokenError {
    /// The node has no quorum, or is stopping. The operation may be repeated.
    #[error("cannot store or read the auth token: {0}")]
    Unavailable(String),
    #[error("cannot read the auth token: {0}")]
    State(#[from] StateError),
    #[error("{0}: rotate it with holdline tenant auth-token NAME --rotate")]
    Undecryptable(#[from] UndecryptableSecret),
}

impl AuthTokens {
    pub fn new(runtime: &NodeRuntime, replica: Replica) -> Self {
        let cipher = SecretCipher::new(&runtime.config.cluster.key);
        Self { replica, cipher }
    }

    /// Returns a tenant's token, 32 hexadecimal digits, and creates it if there is none.
    ///
    /// # Errors
    /// The token cannot be read, or must be created while there is no quorum.
    pub async fn signing_token(&self, tenant: &Name) -> Result<String, AuthTokenError> {
        match self.stored(tenant).await? {
            Some(token) => Ok(token),
            None => self.put(tenant, false).await,
        }
    }

    /// Replaces a tenant's token, and returns the new one.
    ///
    /// # Errors
    /// There is no quorum. The token may still be replaced.
    pub async fn rotate(&self, tenant: &Name) -> Result<String, AuthTokenError> {
        self.put(tenant, true).await
    }

    /// Returns a tenant's token from the local state.
    ///
    /// # Errors
    /// The token cannot be read or decrypted.
    pub async fn stored(&self, tenant: &Name) -> Result<Option<String>, AuthTokenError> {
        let tenant = tenant.clone();
        let read = self.replica.run(move |state| state.keyed::<AuthToken>(tenant.as_bytes()));
        let token = read.await.map_err(unavailable)??;
        Ok(token.map(|token| self.cipher.decrypt_auth_token(&token)).transpose()?)
    }

    async fn put(&self, tenant: &Name, is_rotation: bool) -> Result<String, AuthTokenError> {
        let mut random = [0; 16];
        getrandom::fill(&mut random).map_err(unavailable)?;
        let digits = format!("{:032x}", u128::from_be_bytes(random));
        let token = self.cipher.encrypt_auth_token(tenant, &digits);
        let command = Command::Access(Box::new(AccessCommand::PutAuthToken { token, is_rotation }));
        let reply = self.replica.raft.propose(&command).await.map_err(unavailable)?;
        reply.entry().transpose().map_err(unavailable)?;
        self.replica.raft.linearize(CATCH_UP).await.map_err(unavailable)?;
        self.stored(tenant).await?.ok_or_else(|| unavailable("the tenant has just been removed"))
    }
}

fn unavailable(cause: impl std::fmt::Display) -> AuthTokenError {
    AuthTokenError::Unavailable(cause.to_string())
}

/// How long this node may take to apply the entry that stores a token.
const CATCH_UP: Duration = Duration::from_secs(3);

impl From<AuthTokenError> for ReplicaError {
    fn from(error: AuthTokenError) -> Self {
        match error {
            AuthTokenError::Unavailable(_) => Self::Undecided,
            AuthTokenError::State(_) | AuthTokenError::Undecryptable(_) => {
                Self::Unreadable(Box::new(error))
            }
        }
    }
}
