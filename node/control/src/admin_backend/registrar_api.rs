//! Admin API backend: users and registrations.

use std::time::Duration;

use holdline_model::{
    Aor, Command, LocationRecord, PutUser, Rejection, RemoveBindings, RemoveUser, Reply, UserRecord,
};
use holdline_raft::{ProposeError, SubmitError};

use super::api::NodeApi;
use super::pages::Page;
use crate::error::ClusterApiError;

impl NodeApi {
    /// Returns a page of users, ordered by address of record.
    pub async fn users(
        &self,
        after: Option<Aor>,
        limit: usize,
    ) -> Result<Page<UserRecord, Aor>, ClusterApiError> {
        let page = self.read(move |state| state.users(after.as_ref(), limit)).await?;
        Ok(Page { items: page.users, next: page.next })
    }

    /// Returns a page of registrations, ordered by address of record. It may include expired
    /// bindings.
    pub async fn registrations(
        &self,
        after: Option<Aor>,
        limit: usize,
    ) -> Result<Page<LocationRecord, Aor>, ClusterApiError> {
        let page = self.read(move |state| state.locations(after.as_ref(), limit)).await?;
        Ok(Page { items: page.locations, next: page.next })
    }

    /// Returns one user.
    pub async fn user(&self, aor: Aor) -> Result<Option<UserRecord>, ClusterApiError> {
        self.read(move |state| state.user(&aor)).await
    }

    /// Returns one user's registration. It may include expired bindings.
    pub async fn registration(&self, aor: Aor) -> Result<Option<LocationRecord>, ClusterApiError> {
        self.read(move |state| state.location(&aor)).await
    }

    /// Commits a user with the current time, and returns the log index.
    pub async fn put_user(
        &self,
        record: UserRecord,
        replace: bool,
    ) -> Result<u64, ClusterApiError> {
        let record = UserRecord { changed_at: self.clock.utc(), ..record };
        let command = Command::PutUser(Box::new(PutUser { record, replace }));
        self.index_of(&command).await
    }

    /// Removes a user and its bindings, and returns the log index.
    pub async fn remove_user(&self, aor: Aor) -> Result<u64, ClusterApiError> {
        self.index_of(&Command::RemoveUser(RemoveUser { aor })).await
    }

    /// Removes the user's binding with this key, or all its bindings, and returns how many were
    /// removed.
    pub async fn remove_bindings(
        &self,
        aor: Aor,
        key: Option<String>,
    ) -> Result<u32, ClusterApiError> {
        let command = Command::RemoveBindings(RemoveBindings { aor, key });
        match self.commit(&command).await? {
            Reply::Count(removed) => Ok(removed),
            Reply::Done
            | Reply::At(_)
            | Reply::Ended(_)
            | Reply::Rejected(_)
            | Reply::Admitted(_)
            | Reply::Limited(_)
            | Reply::Leased(_)
            | Reply::Node(_) => Err(ClusterApiError::NoQuorum),
        }
    }

    async fn index_of(&self, command: &Command) -> Result<u64, ClusterApiError> {
        self.committed(command).await.map_err(|error| match error {
            ClusterApiError::Rejected(Rejection::UnknownUser) => ClusterApiError::UnknownUser,
            ClusterApiError::Rejected(Rejection::UserExists) => ClusterApiError::UserExists,
            error => error,
        })
    }

    /// Waits up to a second for this node to apply an entry, so that a client reads its own writes.
    pub(crate) async fn apply_up_to(&self, index: u64) {
        for _ in 0..APPLY_POLLS {
            if self.raft.applied_index().is_some_and(|applied| applied >= index) {
                return;
            }
            tokio::time::sleep(APPLY_POLL_INTERVAL).await;
        }
    }

    /// Commits a command, waits for this node to apply it, and returns its log index.
    pub(crate) async fn committed(&self, command: &Command) -> Result<u64, ClusterApiError> {
        let entry = self.commit(command).await?.entry().ok_or(ClusterApiError::NoQuorum)?;
        let index = entry.map_err(ClusterApiError::Rejected)?;
        self.apply_up_to(index).await;
        Ok(index)
    }

    pub async fn commit(&self, command: &Command) -> Result<Reply, ClusterApiError> {
        self.raft.propose(command).await.map_err(|error| match error {
            ProposeError::Submit(SubmitError::Stopped) => ClusterApiError::Stopping,
            ProposeError::Submit(_) => ClusterApiError::Overloaded,
            ProposeError::Undecided(_) => ClusterApiError::Undecided,
        })
    }
}

/// The maximum number of checks for whether a write has been applied.
const APPLY_POLLS: u32 = 100;
const APPLY_POLL_INTERVAL: Duration = Duration::from_millis(10);
