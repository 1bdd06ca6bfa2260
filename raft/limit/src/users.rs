//! The active calls of each user and to each customer, the addresses at which users are registered,
//! and the counts of requests outside a call. All are rebuilt from the records.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdline_model::hash::{fnv1a, fnv1a_extend};
use holdline_model::{
    Aor, CallId, CallRecord, DialedNumber, LocationRecord, Name, Phase, Rejection, SlotId,
    StandaloneRecord, SubscriptionBounds, limits,
};

/// Calls by user and by delivery, bindings by source, and the number of [`StandaloneRecord`]s in each
/// limited group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserIndex {
    /// The key is an [`Aor::digest`] or a [`delivery_key`].
    calls: BTreeSet<(u64, CallId)>,
    /// The same pairs by call.
    keys: BTreeSet<(CallId, u64)>,
    /// The number of bindings by source address and domain. No entry is zero.
    sources: BTreeMap<(IpAddr, Name), u32>,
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
        let mut keys = Vec::new();
        if record.phase != Phase::Finished {
            let caller = record.admission.presented_caller();
            keys.extend(
                record.legs.iter().filter_map(|leg| Some(record.user_of(leg.id)?.digest())),
            );
            keys.extend(record.deliveries().map(|(_, party)| delivery_key(party, caller)));
        }
        keys.sort_unstable();
        keys.dedup();
        let before: Vec<u64> =
            self.keys.range((call, 0)..=(call, u64::MAX)).map(|(_, key)| *key).collect();
        if before != keys {
            for key in &before {
                self.calls.remove(&(*key, call));
                self.keys.remove(&(call, *key));
            }
            self.calls.extend(keys.iter().map(|key| (*key, call)));
            self.keys.extend(keys.iter().map(|key| (call, *key)));
        }
        let is_watched = |key: &&u64| self.counts.contains_key(&Group::Watching(**key));
        let watched: BTreeSet<u64> =
            before.iter().chain(&keys).filter(is_watched).copied().collect();
        watched.into_iter().collect()
    }

    /// Returns the active calls in which a user may have a leg, in ID order.
    pub fn calls_of(&self, user: &Aor) -> impl Iterator<Item = CallId> {
        self.calls_under(user.digest())
    }

    /// Returns the active calls that may be from `caller` to a party, in ID order. See
    /// [`CallRecord::deliveries`] for the party.
    pub fn calls_to(&self, party: &str, caller: &str) -> impl Iterator<Item = CallId> {
        self.calls_under(delivery_key(party, caller))
    }

    fn calls_under(&self, key: u64) -> impl Iterator<Item = CallId> {
        let found = self.calls.range((key, CallId { slot: SlotId(0), nonce: 0 })..);
        found.take_while(move |(other, _)| *other == key).map(|(_, call)| *call)
    }

    /// Follows a change to the bindings of a user.
    pub fn follow_bindings(&mut self, before: Option<&LocationRecord>, after: &LocationRecord) {
        for source in sources_of(after) {
            *self.sources.entry(source).or_default() += 1;
        }
        for source in before.into_iter().flat_map(sources_of) {
            if let Some(count) = self.sources.remove(&source).filter(|count| *count > 1) {
                self.sources.insert(source, count - 1);
            }
        }
    }

    /// Returns the first domain of which a user has registered from an address.
    #[must_use]
    pub fn domain_at(&self, address: IpAddr) -> Option<Name> {
        let address = address.to_canonical();
        let ((first, domain), _) = self.sources.range((address, Name::default())..).next()?;
        (*first == address).then(|| domain.clone())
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

/// Hashes a party with the end of a calling number, which is the same in all formats of the number.
fn delivery_key(party: &str, caller: &str) -> u64 {
    let end = caller.as_bytes().rchunks(DialedNumber::MIN_DIGITS).next().unwrap_or_default();
    fnv1a_extend(fnv1a_extend(fnv1a(party.as_bytes()), b" "), end)
}

fn sources_of(location: &LocationRecord) -> impl Iterator<Item = (IpAddr, Name)> {
    let domain = Name::from(location.aor.domain());
    let addresses = location.bindings.iter().map(|binding| binding.flow.peer.ip().to_canonical());
    addresses.map(move |address| (address, domain.clone()))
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
