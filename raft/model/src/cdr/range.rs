//! Ranges of CDR IDs, and the record of a range that the cluster has lost.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{CdrId, Millis};

/// The half-open range of CDR IDs `from..to`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CdrRange {
    pub from: CdrId,
    pub to: CdrId,
}

/// A range of CDRs of which no member had a copy any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostCdrs {
    pub range: CdrRange,
    /// When the leader detected the loss. All of the calls had ended by then.
    pub at: Millis,
    /// Whether an operator has accepted the loss, which clears its alarm.
    pub accepted: bool,
}

impl CdrRange {
    /// The range of all IDs.
    pub const ALL: Self = Self {
        from: CdrId { index: 0, position: 0 },
        to: CdrId { index: u64::MAX, position: u32::MAX },
    };

    /// Returns the range of all IDs at or after `from`.
    #[must_use]
    pub const fn starting_at(from: CdrId) -> Self {
        Self { from, ..Self::ALL }
    }

    /// Returns the range that has only this ID.
    #[must_use]
    pub const fn of(id: CdrId) -> Self {
        Self { from: id, to: CdrId { index: id.index, position: id.position.saturating_add(1) } }
    }

    /// Returns the position of a cursor that stands just before the range.
    #[must_use]
    pub fn before(self) -> CdrId {
        match (self.from.index, self.from.position) {
            (0, 0) => self.from,
            (index, 0) => CdrId { index: index - 1, position: u16::MAX.into() },
            (index, position) => CdrId { index, position: position - 1 },
        }
    }

    #[must_use]
    pub fn contains(self, id: CdrId) -> bool {
        (self.from..self.to).contains(&id)
    }

    /// Returns the IDs that are in both ranges, or `None` if there are none.
    #[must_use]
    pub fn intersection(self, other: Self) -> Option<Self> {
        let from = self.from.max(other.from);
        let to = self.to.min(other.to);
        (from < to).then_some(Self { from, to })
    }

    /// Returns whether all IDs of `other`, which is not empty, are in this range.
    #[must_use]
    pub fn covers(self, other: Self) -> bool {
        self.intersection(other) == Some(other)
    }

    /// Returns the parts of `ranges` that are inside this range, in the same order.
    #[must_use]
    pub fn clip(self, ranges: &[Self]) -> Vec<Self> {
        ranges.iter().filter_map(|range| range.intersection(self)).collect()
    }

    /// Returns the IDs that are in any of these ranges, as sorted ranges that do not touch.
    #[must_use]
    pub fn union(ranges: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut all: Vec<Self> = ranges.into_iter().filter(|range| range.from < range.to).collect();
        all.sort_unstable_by_key(|range| range.from);
        all.dedup_by(|next, kept| {
            let touches = next.from <= kept.to;
            if touches {
                kept.to = kept.to.max(next.to);
            }
            touches
        });
        all
    }

    /// Returns the parts of `ranges` that are outside all `holes`, in the same order.
    #[must_use]
    pub fn subtract(ranges: &[Self], holes: impl IntoIterator<Item = Self>) -> Vec<Self> {
        holes.into_iter().fold(ranges.to_vec(), |rest, hole| {
            let outside = [Self { to: hole.from, ..Self::ALL }, Self::starting_at(hole.to)];
            rest.iter()
                .flat_map(|range| outside.map(|side| range.intersection(side)))
                .flatten()
                .collect()
        })
    }
}

impl fmt::Display for CdrRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.to == Self::ALL.to {
            write!(f, "from {} onward", self.from)
        } else {
            write!(f, "from {} up to but excluding {}", self.from, self.to)
        }
    }
}
