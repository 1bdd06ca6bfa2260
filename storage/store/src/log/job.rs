//! Changes queued for the flusher.

use bytes::Bytes;
use holdline_model::GroupId;

use crate::engine::{EngineBatch, Table};
use crate::log::LogError;
use crate::log::keys::{committed_key, entry_key, purged_key, vote_key};

/// Called once, on the flusher thread, when a change is durable or has failed. It must not block or
/// call the log.
pub type OnDurable = Box<dyn FnOnce(Result<(), LogError>) + Send>;

/// A queued change and its completion callback.
pub(super) struct LogJob {
    pub(super) change: LogChange,
    pub(super) on_durable: Option<OnDurable>,
}

/// A change to the log or the hard state.
pub(super) enum LogChange {
    /// Appends consecutive entries. `generation` is the window's generation at that time.
    Append {
        entries: Vec<(u64, Bytes)>,
        generation: u64,
    },
    /// Removes the entries in `from..to` from the end of the log.
    Truncate {
        from: u64,
        to: u64,
    },
    /// Removes the entries in `from..to` from the start of the log and saves the purge marker.
    Purge {
        from: u64,
        to: u64,
        mark: Bytes,
    },
    Vote(Bytes),
    Committed(Bytes),
}

impl LogChange {
    /// Returns true if the change must be synced. Purges and committed markers are only hints, so
    /// losing them in a crash is harmless.
    pub(super) const fn needs_sync(&self) -> bool {
        match self {
            Self::Append { .. } | Self::Truncate { .. } | Self::Vote(_) => true,
            Self::Purge { .. } | Self::Committed(_) => false,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Append { entries, .. } => entries.iter().map(|(_, bytes)| bytes.len()).sum(),
            Self::Purge { mark: bytes, .. } | Self::Vote(bytes) | Self::Committed(bytes) => {
                bytes.len()
            }
            Self::Truncate { .. } => 0,
        }
    }

    pub(super) fn write_to(&self, group: GroupId, batch: &mut EngineBatch) {
        let key = |index| entry_key(group, index);
        match self {
            Self::Append { entries, .. } => {
                for (index, bytes) in entries {
                    batch.put(Table::Log, key(*index), bytes.clone());
                }
            }
            Self::Truncate { from, to } => batch.delete_range(Table::Log, key(*from), key(*to)),
            Self::Purge { from, to, mark } => {
                batch.delete_range(Table::Log, key(*from), key(*to));
                batch.put(Table::Vote, purged_key(group), mark.clone());
            }
            Self::Vote(bytes) => batch.put(Table::Vote, vote_key(group), bytes.clone()),
            Self::Committed(bytes) => batch.put(Table::Vote, committed_key(group), bytes.clone()),
        }
    }
}
