//! The replicated state behind event streams.
//!
//! Events are stored only for a *scope* that a stream has asked for: one tenant, or the whole
//! cluster. Each scope has a ring of its own, so a busy tenant displaces no other tenant's events.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::event::EventId;
use crate::{
    CallId, ClockReading, Currency, Epoch, Keyed, Keyspace, Millis, Money, Name, SlotId, UtcOffset,
};

/// How long a ring keeps an event, and how long recording continues after the last listener.
pub const RETENTION_MS: u64 = 3_600_000;

/// The tenant whose events a stream reads, or `None` for all events.
pub type Scope = Option<Name>;

/// A command that concerns events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamCommand {
    /// Records the events of a scope, at least until this time on the cluster clock.
    Listen { scope: Scope, until: Millis },
    /// The leader's time. Removes the interests and events that have expired.
    Tick(ClockReading),
    /// Reports calls that a slot's owner has taken over.
    TakenOver(TakenOver),
}

/// A batch of the calls that were active when a slot entered an epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakenOver {
    pub slot: SlotId,
    pub epoch: Epoch,
    /// The proposer's time.
    pub at: Millis,
    /// At most [`Self::MAX_CALLS`], ordered by ID and following those of the previous batch.
    pub calls: Vec<CallId>,
}

impl TakenOver {
    /// The maximum number of calls in one command.
    pub const MAX_CALLS: usize = 128;
}

/// The last call of a slot that was reported as taken over, and the epoch of that takeover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TakeoverCursor(pub Epoch, pub CallId);

impl Keyed for TakeoverCursor {
    const KEYSPACE: Keyspace = Keyspace::TakeoverCursors;
}

/// The scopes whose events are recorded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamInterests {
    /// When each interest expires. At most [`Self::MAX_TENANTS`] are those of tenants.
    pub until: BTreeMap<Scope, Millis>,
    /// Dates the events of commands that carry only one of the two clocks.
    pub utc_offset: UtcOffset,
}

impl StreamInterests {
    /// The maximum number of tenants with an interest. Further ones are rejected.
    pub const MAX_TENANTS: usize = 1_000;

    /// Returns the number of tenants with an interest.
    #[must_use]
    pub fn tenants(&self) -> usize {
        self.until.len() - usize::from(self.until.contains_key(&None))
    }

    /// Returns the scopes that record the events of a tenant, or those of no tenant.
    pub fn scopes_of(&self, tenant: Option<&Name>) -> impl Iterator<Item = Scope> {
        let own = tenant.map(|tenant| Some(tenant.clone()));
        [None].into_iter().chain(own).filter(|scope| self.until.contains_key(scope))
    }

    /// Returns how many events the ring of a scope holds. The tenants share [`EventRing::MAX_EVENTS`]
    /// equally.
    #[must_use]
    pub fn capacity(&self, scope: &Scope) -> u64 {
        let shares = if scope.is_some() { self.tenants().max(5) } else { 1 };
        EventRing::MAX_EVENTS / shares as u64
    }
}

impl Keyed for StreamInterests {
    const KEYSPACE: Keyspace = Keyspace::StreamInterests;
}

/// The stored events of one scope. They are numbered without gaps, so none is found by a scan, which
/// would have to skip the storage engine's markers of all deleted ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventRing {
    pub scope: Scope,
    /// The number of the oldest event.
    pub first: u64,
    /// The number of the next event.
    pub next: u64,
    /// The ring has every event of its scope with a greater ID.
    pub complete_after: EventId,
}

impl EventRing {
    /// The capacity of the cluster's ring, and that of all tenants' rings together.
    pub const MAX_EVENTS: u64 = 100_000;

    /// Returns the storage key of a scope's ring.
    #[must_use]
    pub fn key(scope: &Scope) -> Vec<u8> {
        scope.as_ref().map_or_else(|| vec![0], |tenant| [&[1], tenant.as_bytes(), &[0]].concat())
    }

    /// Returns the storage key of the event with this number.
    #[must_use]
    pub fn event_key(&self, number: u64) -> Vec<u8> {
        [&Self::key(&self.scope)[..], &number.to_be_bytes()].concat()
    }

    /// Returns a hash of a scope. New events wake only the streams with the same one.
    #[must_use]
    pub fn digest(scope: &Scope) -> u8 {
        let [.., hash] =
            crate::hash::fnv1a(scope.as_deref().unwrap_or("").as_bytes()).to_be_bytes();
        hash
    }
}

impl Keyed for EventRing {
    const KEYSPACE: Keyspace = Keyspace::EventRings;
}

/// By tenant, the total price of the charged parties of an active call that have their CDRs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartyPrices(pub BTreeMap<Name, (Money, Option<Currency>)>);

impl PartyPrices {
    /// Returns the storage key for a call.
    #[must_use]
    pub fn key(call: CallId) -> Vec<u8> {
        crate::StandaloneRecord::key(call)
    }
}

impl Keyed for PartyPrices {
    const KEYSPACE: Keyspace = Keyspace::PartyPrices;
}
