//! The active calls of each user, and the counts of requests outside a call. Both are rebuilt from
//! the records.

use std::collections::{BTreeMap, BTreeSet};

use holdline_model::{
    Aor, CallId, CallRecord, Name, Phase, Rejection, SlotId, StandaloneRecord, SubscriptionBounds,
    limits,
};

/// Calls by [`Aor::digest`], and the number of [`StandaloneRecord`]s in each limited group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserIndex {
    calls: BTreeSet<(u64, CallId)>,
    users: BTreeMap<CallId, Vec<u64>>,
    /// A group without records has no entry.
    counts: BTreeMap<Group, u32>,
}

/// A set of records. The flag distinguishes subscriptions from single requests.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Group {
    User(bool, Aor),
    Tenant(bool, Name),
    Cluster(bool),
    /// The subscriptions to a user's dialogs.
    Watching(u64),
}

impl UserIndex {
    /// Follows a change to a call. Returns the watched users that it has or had.
    pub fn follow(&mut self, record: &CallRecord) -> Vec<u64> {
        let call = record.call;
        let legs = record.legs.iter().filter(|_| record.phase != Phase::Finished);
        let users: Vec<u64> =
            legs.filter_map(|leg| Some(record.user_of(leg.id)?.digest())).collect();
        let before = self.users.remove(&call).unwrap_or_default();
        if before != users {
            before.iter().for_each(|user| _ = self.calls.remove(&(*user, call)));
            self.calls.extend(users.iter().map(|user| (*user, call)));
        }
        let is_watched = |user: &&u64| self.counts.contains_key(&Group::Watching(**user));
        let watched: BTreeSet<u64> =
            before.iter().chain(&users).filter(is_watched).copied().collect();
        if !users.is_empty() {
            self.users.insert(call, users);
        }
        watched.into_iter().collect()
    }

    /// Returns the active calls in which a user may have a leg, in ID order.
    pub fn calls_of(&self, user: &Aor) -> impl Iterator<Item = CallId> {
        let user = user.digest();
        let found = self.calls.range((user, CallId { slot: SlotId(0), nonce: 0 })..);
        found.take_while(move |(other, _)| *other == user).map(|(_, call)| *call)
    }

    /// Returns the number of subscriptions, including those that have just ended.
    #[must_use]
    pub fn subscriptions(&self) -> u32 {
        self.counts.get(&Group::Cluster(true)).copied().unwrap_or(0)
    }

    /// Returns the limit that a further record would exceed.
    #[must_use]
    pub fn exceeded(
        &self,
        record: &StandaloneRecord,
        bounds: SubscriptionBounds,
    ) -> Option<Rejection> {
        groups(record).find_map(|group| {
            let (what, limit) = match group {
                Group::User(true, _) => ("subscriptions per user", bounds.per_user),
                Group::Tenant(true, _) => ("subscriptions per tenant", bounds.per_tenant),
                Group::Cluster(true) => ("subscriptions", limits::MAX_SUBSCRIPTIONS),
                Group::User(false, _) => ("recent requests per user", limits::MAX_USER_REQUESTS),
                Group::Tenant(false, _) => {
                    ("recent requests per tenant", limits::MAX_TENANT_REQUESTS)
                }
                Group::Cluster(false) => ("recent requests", limits::MAX_REQUESTS),
                Group::Watching(_) => ("subscriptions to one user", limits::MAX_WATCHERS),
            };
            let is_full = self.counts.get(&group).copied().unwrap_or(0) >= limit;
            is_full.then(|| Rejection::RegistrarFull { what: what.to_owned(), limit: limit.into() })
        })
    }

    /// Counts a new record.
    pub fn add(&mut self, record: &StandaloneRecord) {
        groups(record).for_each(|group| *self.counts.entry(group).or_default() += 1);
    }

    /// Stops counting a record.
    pub fn remove(&mut self, record: &StandaloneRecord) {
        for group in groups(record) {
            let count = self.counts.remove(&group).unwrap_or(0);
            debug_assert!(count > 0, "{group:?} was not counted");
            if count > 1 {
                self.counts.insert(group, count - 1);
            }
        }
    }
}

/// Returns the groups of a record. They do not change during its life.
fn groups(record: &StandaloneRecord) -> impl Iterator<Item = Group> {
    let kind = record.subscription.is_some();
    let groups = [
        record.sender().map(|user| Group::User(kind, user)),
        Some(Group::Tenant(kind, record.call.admission.tenant.clone())),
        Some(Group::Cluster(kind)),
        record.watch().map(|watch| Group::Watching(watch.user.digest())),
    ];
    groups.into_iter().flatten()
}
