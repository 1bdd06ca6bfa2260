//! Tenants that are stored as rows, outside the configuration document (ADR 23).
//!
//! Apply does not parse the text of a row. The limits that it enforces come with the row as
//! [`TenantTerms`], which it merges with the [`ProfileTerms`] of the document.
//!
//! Invariant: every entry that changes rows increments [`TenantIndex::revision`].
//!
//! Invariant: a committed import reaches the table completely, and no other change to rows is applied
//! before it has.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::delivery::WebhookFilter;
use crate::limit::Capacity;
use crate::money::account::SpendLimits;
use crate::{Currency, Keyed, Keyspace, Millis, Money, Name};

pub use crate::qualified_name::{qualified, unqualified};

/// The operator's own tenant, which always exists.
pub const DEFAULT_TENANT: &str = "default";

/// The maximum number of rows.
pub const MAX_TENANTS: usize = 200_000;
/// The maximum length of the text of a row.
pub const MAX_ROW_BYTES: usize = 64 << 10;
/// The maximum number of edits in one command.
pub const MAX_EDITS: usize = 256;
/// The maximum sum of [`TenantEdit::bytes`] in one command.
pub const MAX_CHUNK_BYTES: usize = 256 << 10;
/// The maximum number of imports that are staged at a time.
pub const MAX_STAGED_IMPORTS: usize = 4;
/// The maximum number of chunks of all staged imports together.
pub const MAX_STAGED_CHUNKS: usize = 4_096;
/// The number of finished imports that are remembered, to recognize a retransmitted command.
pub const MAX_FINISHED_IMPORTS: usize = 16;

/// The row of one tenant, stored under its name.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantRecord {
    pub name: Name,
    /// The revision that wrote the row. Apply sets it.
    pub version: u64,
    /// The TOML text with its secrets encrypted, at most [`MAX_ROW_BYTES`].
    pub text: String,
    pub terms: TenantTerms,
}

/// Omits the text, which may contain passwords.
impl fmt::Debug for TenantRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, version, terms, .. } = self;
        f.debug_tuple("TenantRecord").field(&(name, version, terms)).finish_non_exhaustive()
    }
}

impl Keyed for TenantRecord {
    const KEYSPACE: Keyspace = Keyspace::Tenants;
}

/// The part of a row that apply enforces. It holds only what the row itself sets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantTerms {
    /// The profile, which must exist in the document.
    pub profile: Option<Name>,
    pub limits: TenantLimits,
    /// Every trunk of the row, with or without limits.
    pub trunks: Vec<(Name, Capacity)>,
    /// At most [`crate::delivery::MAX_WEBHOOKS`], under their [`qualified`] names.
    pub webhooks: Vec<WebhookFilter>,
}

/// The keys of a tenant or a profile that apply enforces. `None` means that the key is not set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantLimits {
    pub capacity: Capacity,
    pub api_requests_per_second: Option<u32>,
    pub api_burst: Option<u32>,
    pub prepaid: Option<bool>,
    pub credit_limit: Option<Money>,
    pub daily_limit: Option<Money>,
    pub low_balance: Option<Money>,
    pub sell_deck: Option<Name>,
    pub currency: Option<Currency>,
}

impl TenantLimits {
    /// Returns these limits, with the value of the profile for each key that is not set.
    #[must_use]
    pub fn or(&self, profile: &Self) -> Self {
        Self {
            capacity: self.capacity.or(profile.capacity),
            api_requests_per_second: (self.api_requests_per_second)
                .or(profile.api_requests_per_second),
            api_burst: self.api_burst.or(profile.api_burst),
            prepaid: self.prepaid.or(profile.prepaid),
            credit_limit: self.credit_limit.or(profile.credit_limit),
            daily_limit: self.daily_limit.or(profile.daily_limit),
            low_balance: self.low_balance.or(profile.low_balance),
            sell_deck: self.sell_deck.as_ref().or(profile.sell_deck.as_ref()).cloned(),
            currency: self.currency.or(profile.currency),
        }
    }

    /// Returns the spend limits. Without a currency of its own, a tenant has that of its sell deck.
    #[must_use]
    pub fn spend(&self, deck_currencies: &BTreeMap<Name, Currency>) -> SpendLimits {
        let of_deck = || deck_currencies.get(self.sell_deck.as_ref()?).copied();
        SpendLimits {
            currency: self.currency.or_else(of_deck),
            credit: self.credit_limit.or((self.prepaid == Some(true)).then_some(Money::ZERO)),
            daily: self.daily_limit,
            low_balance: self.low_balance,
        }
    }
}

/// The part of a profile that apply enforces.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProfileTerms {
    pub limits: TenantLimits,
    /// The limits of each trunk of a row that has this profile.
    pub trunk: Capacity,
}

/// A change to one row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "nearly all edits are of the large kind")]
pub enum TenantEdit {
    /// Creates or replaces a row.
    Put(TenantRecord),
    /// Removes a row, if it exists.
    Remove(Name),
}

impl TenantEdit {
    /// Returns the name of the tenant.
    #[must_use]
    pub const fn name(&self) -> &Name {
        match self {
            Self::Put(record) => &record.name,
            Self::Remove(name) => name,
        }
    }

    /// Returns the size that counts toward [`MAX_CHUNK_BYTES`]: the length of the text.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        match self {
            Self::Put(record) => record.text.len(),
            Self::Remove(_) => 0,
        }
    }

    /// Returns what apply must check again when the edit is committed.
    #[must_use]
    pub fn outline(&self) -> EditOutline {
        let row = match self {
            Self::Put(TenantRecord { terms, .. }) => Some(RowOutline {
                profile: terms.profile.clone(),
                sell_deck: terms.limits.sell_deck.clone(),
                currency: terms.limits.currency,
            }),
            Self::Remove(_) => None,
        };
        EditOutline { tenant: self.name().clone(), row }
    }
}

/// The state against which a change was validated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantBasis {
    /// The [`TenantIndex::revision`].
    pub revision: u64,
    /// The version of the document, or 0 before the first.
    pub config_version: u64,
}

/// A change to the rows. The reply is [`crate::Reply::At`]. `change` is an ID that the proposer of an
/// import chooses, and `at` is its cluster clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TenantCommand {
    /// Applies at most [`MAX_EDITS`] edits of at most [`MAX_CHUNK_BYTES`], in order.
    Change { basis: TenantBasis, edits: Vec<TenantEdit>, at: Millis },
    /// Stores a chunk of an import, within the same bounds. Chunks are staged in order, from index 0.
    /// A chunk that is already staged is ignored.
    Stage { change: u64, index: u32, edits: Vec<TenantEdit>, at: Millis },
    /// Validates an import of this many chunks, which can then no longer be discarded. It changes no
    /// row yet. A second such command has no effect.
    Commit { change: u64, chunks: u32, basis: TenantBasis, at: Millis },
    /// Moves the next chunk of a committed import into the table. It has no effect after the last.
    Continue { change: u64, at: Millis },
    /// Removes an import, unless it has been committed.
    Discard { change: u64 },
}

/// The revision of the rows and the unfinished imports, stored under the empty key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantIndex {
    /// The number of entries that have changed rows.
    pub revision: u64,
    /// At most [`MAX_STAGED_IMPORTS`], of which at most one is committed.
    pub staged: Vec<StagedTenants>,
    /// The number of rows of the committed import by profile. These profiles are already in use.
    pub imported_profiles: BTreeMap<Name, u64>,
    /// The IDs of the last [`MAX_FINISHED_IMPORTS`] imports, oldest first.
    pub finished: Vec<u64>,
}

impl TenantIndex {
    /// Returns the import that is committed but not finished.
    #[must_use]
    pub fn committed(&self) -> Option<&StagedTenants> {
        self.staged.iter().find(|import| import.moved.is_some())
    }

    /// Returns whether a change that was validated at this revision may be applied.
    #[must_use]
    pub fn is_at(&self, revision: u64) -> bool {
        self.revision == revision && self.committed().is_none()
    }
}

impl Keyed for TenantIndex {
    const KEYSPACE: Keyspace = Keyspace::TenantIndex;
}

/// An unfinished import.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedTenants {
    pub change: u64,
    /// The number of chunks that have been staged.
    pub chunks: u32,
    /// The number of chunks that are in the table, or `None` before the commit.
    pub moved: Option<u32>,
    /// The time of its last command, on the cluster clock.
    pub touched_at: Millis,
}

impl StagedTenants {
    /// Returns whether the proposer has stopped without committing or discarding the import.
    #[must_use]
    pub fn is_abandoned(&self, now: Millis) -> bool {
        self.moved.is_none() && now.since(self.touched_at) >= crate::limits::STAGED_IDLE_MS
    }
}

/// A staged chunk of an import, stored under [`TenantChunk::key`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantChunk(pub Vec<TenantEdit>);

impl TenantChunk {
    /// Returns the storage key of a chunk, and of its [`ChunkOutline`].
    #[must_use]
    pub fn key(change: u64, index: u32) -> Vec<u8> {
        [&change.to_be_bytes()[..], &index.to_be_bytes()].concat()
    }
}

impl Keyed for TenantChunk {
    const KEYSPACE: Keyspace = Keyspace::TenantChunks;
}

/// The outlines of the edits of a [`TenantChunk`]. The commit of an import reads these instead of all
/// its texts, because calls wait for apply.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkOutline(pub Vec<EditOutline>);

impl Keyed for ChunkOutline {
    const KEYSPACE: Keyspace = Keyspace::TenantOutlines;
}

/// The part of a [`TenantEdit`] whose validity depends on the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EditOutline {
    pub tenant: Name,
    /// `None` for a removal.
    pub row: Option<RowOutline>,
}

/// The profile of a row, and the keys that determine its currency.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowOutline {
    pub profile: Option<Name>,
    pub sell_deck: Option<Name>,
    pub currency: Option<Currency>,
}
