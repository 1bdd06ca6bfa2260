//! History: the records that are ordered by log position and absent from snapshots.
//!
//! All kinds share one sequence of IDs, so gaps, backups, purges and erasures treat them alike.
//!
//! Invariant: apply never reads history, because a node may lack any range of it.

use serde::{Deserialize, Serialize};

use crate::Cdr;

/// A record of the history, as it is stored under its ID.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryRecord {
    Cdr(Cdr),
    /// The CDR that a long call would have had if it had ended at that moment. It is never counted,
    /// exported or charged.
    Interim(Cdr),
}

/// The variants of [`HistoryRecord`] in the same order, so a stored record starts with its kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryKind {
    #[default]
    Cdr,
    Interim,
}

impl HistoryRecord {
    #[must_use]
    pub const fn kind(&self) -> HistoryKind {
        match self {
            Self::Cdr(_) => HistoryKind::Cdr,
            Self::Interim(_) => HistoryKind::Interim,
        }
    }

    /// Returns the fields of the record, whatever its kind.
    #[must_use]
    pub const fn cdr(&self) -> &Cdr {
        match self {
            Self::Cdr(cdr) | Self::Interim(cdr) => cdr,
        }
    }

    /// Like [`Self::cdr`], for an erasure.
    pub const fn cdr_mut(&mut self) -> &mut Cdr {
        match self {
            Self::Cdr(cdr) | Self::Interim(cdr) => cdr,
        }
    }

    /// Like [`Self::cdr`], by value.
    #[must_use]
    pub fn into_cdr(self) -> Cdr {
        match self {
            Self::Cdr(cdr) | Self::Interim(cdr) => cdr,
        }
    }
}
