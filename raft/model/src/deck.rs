//! The replicated contents of rate decks, stored as chunks of opaque bytes.
//!
//! Rates are staged chunk by chunk, and have no effect until a configuration version refers to
//! their ID.
//!
//! Invariant: rates that the configuration refers to are stored completely. The proposer of a
//! version first pins them for that version, and a drop takes effect only at the version for which
//! it was decided.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
pub use holdline_types::{InvalidRatesId, RatesId};
use serde::{Deserialize, Serialize};

use crate::{ConfigVersion, Keyed, Keyspace, Millis, Name};

/// The metadata of a set of rates, stored under its ID.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredRates {
    pub id: RatesId,
    /// The deck for which they were first staged.
    pub deck: Name,
    /// The total number of chunks.
    pub chunks: u16,
    /// The number of chunks stored so far.
    pub staged: u16,
    /// The latest configuration version for which they were pinned, or 0 if never.
    pub pinned_for: u64,
    /// The time at which they were last staged or pinned.
    pub touched_at: Millis,
}

/// Up to [`CHUNK_BYTES`] of a set of rates, stored under [`RatesId::chunk_key`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RatesChunk(pub Bytes);

/// A change to the stored rates. Every variant is idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeckCommand {
    /// Adds the next chunk.
    Stage {
        /// The ID of the rates.
        id: RatesId,
        /// The name of the deck.
        deck: Name,
        /// The total number of chunks.
        chunks: u16,
        /// The index of this chunk, starting at 0.
        index: u16,
        /// The contents of the chunk.
        chunk: RatesChunk,
        /// The proposer's time.
        at: Millis,
    },
    /// Protects completely staged rates from being dropped until the configuration reaches
    /// `version`. Nodes preload them in the meantime.
    Pin {
        /// The ID of the rates.
        id: RatesId,
        /// The configuration version that will refer to them.
        version: u64,
        /// The proposer's time.
        at: Millis,
    },
    /// Removes rates, unless they or the configuration have changed since the proposer read them.
    Drop {
        /// The metadata that the proposer saw.
        seen: StoredRates,
        /// The configuration version that the proposer saw.
        version: u64,
    },
}

impl StoredRates {
    /// Returns whether all chunks are stored.
    #[must_use]
    pub const fn is_whole(&self) -> bool {
        self.staged == self.chunks
    }

    /// Returns the commands that drop rates which are not active, not kept for a rollback, and not
    /// being staged. `configs` are the stored configuration versions, oldest first.
    #[must_use]
    pub fn garbage(all: &[Self], configs: &[Arc<ConfigVersion>], now: Millis) -> Vec<DeckCommand> {
        let version = configs.last().map_or(0, |config| config.version);
        let named_by_last = |count| -> BTreeSet<_> {
            configs
                .iter()
                .rev()
                .take(count)
                .flat_map(|config| RatesId::named_in(&config.text))
                .collect()
        };
        // The last confirmed version is restored automatically unless the later ones are confirmed,
        // so its rates are still needed.
        let needed = named_by_last(
            1 + configs.iter().rev().take_while(|config| config.confirm_by.is_some()).count(),
        );
        if all.iter().all(|rates| needed.contains(&rates.id)) {
            return Vec::new();
        }
        let named = named_by_last(configs.len());
        let is_garbage = |rates: &&Self| {
            let of_deck =
                all.iter().filter(|other| other.deck == rates.deck && named.contains(&other.id));
            let is_old = match named.contains(&rates.id) {
                true => {
                    of_deck.filter(|other| other.pinned_for > rates.pinned_for).count()
                        >= KEPT_RATES
                }
                false => now.since(rates.touched_at) >= ABANDONED_MS,
            };
            is_old && !needed.contains(&rates.id) && rates.pinned_for <= version
        };
        all.iter()
            .filter(is_garbage)
            .cloned()
            .map(|seen| DeckCommand::Drop { seen, version })
            .collect()
    }
}

impl Keyed for StoredRates {
    const KEYSPACE: Keyspace = Keyspace::Decks;
}

impl Keyed for RatesChunk {
    const KEYSPACE: Keyspace = Keyspace::DeckChunks;
}

/// The maximum size of a chunk. It is small because commands for calls queue behind it.
pub const CHUNK_BYTES: usize = crate::limits::STAGED_BYTES;

/// The maximum number of chunks of all stored rates together (1 GiB).
pub const MAX_CHUNKS: usize = 32 << 10;

/// The maximum number of stored sets of rates, complete or not.
pub const MAX_STORED_RATES: usize = 1_024;

/// The number of sets of rates kept per deck for rollbacks, including the active one.
pub const KEPT_RATES: usize = 3;

/// Rates that no configuration version refers to are dropped after this many milliseconds without a
/// change.
pub const ABANDONED_MS: u64 = crate::limits::STAGED_ABANDONED_MS;
