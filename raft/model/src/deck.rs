//! The rates of rate decks, as bytes in chunks. Since format 6.
//!
//! Rates are staged chunk by chunk, and mean nothing until a version of the configuration names their id.
//!
//! Invariant: rates that the configuration names are stored whole. Its proposer pins them for that version first,
//! and a drop takes effect only at the version by which it was decided.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{ConfigVersion, Keyed, Keyspace, Millis, Name};

/// Names rates by a hash of their bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RatesId(pub [u8; 16]);

/// A text is no [`RatesId`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is no id of rates")]
pub struct InvalidRatesId(pub String);

/// What is known of stored rates; under their id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredRates {
    /// Which.
    pub id: RatesId,
    /// The deck for which they were first staged.
    pub deck: Name,
    /// How many chunks they have.
    pub chunks: u16,
    /// How many of them are here.
    pub staged: u16,
    /// The last version of the configuration that was to put them in force; 0: none.
    pub pinned_for: u64,
    /// When a chunk last came, or they were pinned.
    pub touched_at: Millis,
}

/// At most [`CHUNK_BYTES`] of rates; under [`RatesId::chunk_key`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RatesChunk(pub Bytes);

/// Changes stored rates. Each may be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeckCommand {
    /// Adds the next chunk.
    Stage {
        /// Of which rates.
        id: RatesId,
        /// For which deck.
        deck: Name,
        /// How many chunks they have.
        chunks: u16,
        /// Which this is, from 0.
        index: u16,
        /// Its bytes.
        chunk: RatesChunk,
        /// The proposer's time.
        at: Millis,
    },
    /// Keeps whole rates until the configuration has this version. Nodes load them meanwhile.
    Pin {
        /// Which.
        id: RatesId,
        /// The version that is to name them.
        version: u64,
        /// The proposer's time.
        at: Millis,
    },
    /// Removes rates, if they and the configuration are still as the proposer saw them.
    Drop {
        /// Which.
        seen: StoredRates,
        /// Of the configuration.
        version: u64,
    },
}

impl RatesId {
    /// The key of one of their chunks.
    #[must_use]
    pub fn chunk_key(self, index: u16) -> Vec<u8> {
        [&self.0[..], &index.to_be_bytes()].concat()
    }

    /// Those that stand in quotes in a text. That needs no program that understands the text.
    pub fn named_in(text: &str) -> impl Iterator<Item = Self> {
        let quoted = text.split(['"', '\'']).filter(|part| part.len() == 32);
        quoted.filter_map(|part| part.parse().ok())
    }
}

impl StoredRates {
    /// Whether all chunks are here.
    #[must_use]
    pub const fn is_whole(&self) -> bool {
        self.staged == self.chunks
    }

    /// Drops what is not in force, not among the last of its deck for a rollback, and not being staged. `configs`:
    /// the versions that are kept, the oldest first.
    #[must_use]
    pub fn garbage(all: &[Self], configs: &[Arc<ConfigVersion>], now: Millis) -> Vec<DeckCommand> {
        let version = configs.last().map_or(0, |config| config.version);
        let named_by_last = |count| -> BTreeSet<_> {
            configs.iter().rev().take(count).flat_map(|it| RatesId::named_in(&it.text)).collect()
        };
        // The last confirmed version comes back by itself if those after it are not.
        let needed = named_by_last(
            1 + configs.iter().rev().take_while(|it| it.confirm_by.is_some()).count(),
        );
        if all.iter().all(|rates| needed.contains(&rates.id)) {
            return Vec::new();
        }
        let named = named_by_last(configs.len());
        let is_garbage = |rates: &&Self| {
            let of_deck = all.iter().filter(|it| it.deck == rates.deck && named.contains(&it.id));
            let is_old = match named.contains(&rates.id) {
                true => of_deck.filter(|it| it.pinned_for > rates.pinned_for).count() >= KEPT_RATES,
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

impl fmt::Display for RatesId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl FromStr for RatesId {
    type Err = InvalidRatesId;

    fn from_str(text: &str) -> Result<Self, InvalidRatesId> {
        let id = u128::from_str_radix(text, 16).ok().filter(|_| text.len() == 32);
        id.map(|id| Self(id.to_be_bytes())).ok_or_else(|| InvalidRatesId(text.to_owned()))
    }
}

/// Of one chunk: small, since the commands of calls wait behind it.
pub const CHUNK_BYTES: usize = 32 << 10;

/// Of all stored rates together: 1 GiB.
pub const MAX_CHUNKS: usize = 32 << 10;

/// Stored rates, whole or not.
pub const MAX_STORED_RATES: usize = 1_024;

/// Of each deck, for rollbacks; those in force among them.
pub const KEPT_RATES: usize = 3;

/// Rates that no version names go when nobody has touched them for so long.
pub const ABANDONED_MS: u64 = 10 * 60_000;
