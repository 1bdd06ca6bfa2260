//! Admin API backend: users and registrations.

use holdline_model::{
    Aor, CallId, Command, LocationRecord, Name, PutUser, RemoveBindings, RemoveUser, Reply,
    StandaloneRecord, UserCount, UserRecord,
};
use holdline_storage::{StateError, StateReader};

use super::api::NodeApi;
use super::pages::Page;
use crate::error::ClusterApiError;

/// The maximum number of records that are examined for one page of subscriptions.
const MAX_SCANNED: usize = 20_000;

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

    /// Returns a page of the subscriptions that `select` maps to an item, ordered by ID.
    pub async fn subscriptions<T: Send + 'static>(
        &self,
        after: Option<CallId>,
        limit: usize,
        select: impl Fn(&StandaloneRecord) -> Option<T> + Send + 'static,
    ) -> Result<Page<T, CallId>, ClusterApiError> {
        self.read(move |state| scan_subscriptions(state, after, limit, select)).await
    }

    /// Returns the number of a tenant's users.
    pub async fn user_count(&self, tenant: Name) -> Result<u64, ClusterApiError> {
        let count = self.read(move |state| state.keyed::<UserCount>(tenant.as_bytes())).await?;
        Ok(count.unwrap_or_default().0)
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
        self.committed(&command).await
    }

    /// Removes a user and its bindings, and returns the log index.
    pub async fn remove_user(&self, aor: Aor) -> Result<u64, ClusterApiError> {
        self.committed(&Command::RemoveUser(RemoveUser { aor, at: self.clock.now() })).await
    }

    /// Removes the user's binding with this key, or all its bindings, and returns how many were
    /// removed.
    pub async fn remove_bindings(
        &self,
        aor: Aor,
        key: Option<String>,
    ) -> Result<u32, ClusterApiError> {
        let command = Command::RemoveBindings(RemoveBindings { aor, key, at: self.clock.now() });
        let Reply::Count(removed) = self.raft.propose(&command).await? else {
            return Err(ClusterApiError::NoQuorum);
        };
        Ok(removed)
    }
}

fn scan_subscriptions<T>(
    state: &StateReader,
    mut after: Option<CallId>,
    limit: usize,
    select: impl Fn(&StandaloneRecord) -> Option<T>,
) -> Result<Page<T, CallId>, StateError> {
    let (mut items, mut scanned) = (Vec::new(), 0);
    while scanned < MAX_SCANNED {
        let from = after.map(|id| [StandaloneRecord::key(id), vec![0]].concat());
        let records = state.scan_keyed::<StandaloneRecord>(&from.unwrap_or_default(), 1_000)?;
        if records.is_empty() {
            return Ok(Page { items, next: None });
        }
        for (_, record) in records {
            match select(&record) {
                Some(_) if items.len() == limit => return Ok(Page { items, next: after }),
                item => items.extend(item),
            }
            (after, scanned) = (Some(record.call.call), scanned + 1);
        }
    }
    Ok(Page { items, next: after })
}
