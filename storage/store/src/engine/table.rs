//! The tables of an engine. Their names and ordinals are part of the storage format.

/// A table, stored as a column family in RocksDB.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Table {
    Log,
    /// Raft hard state, log markers and node-local data. See [`crate::log`].
    Vote,
    /// The applied marker, the membership and other per-group records.
    Meta,
    Nodes,
    Slots,
    /// Calls, including tombstones.
    Calls,
    /// Call detail records.
    Cdrs,
    /// Users of local domains.
    Users,
    /// Registration bindings by address of record.
    Locations,
    /// Binding expiry times.
    BindingEnds,
    /// Limits and the state of their buckets.
    Limits,
    /// The CDR search index, which each node builds locally.
    CdrIndex,
}

impl Table {
    pub const ALL: [Self; 12] = [
        Self::Log,
        Self::Vote,
        Self::Meta,
        Self::Nodes,
        Self::Slots,
        Self::Calls,
        Self::Cdrs,
        Self::Users,
        Self::Locations,
        Self::BindingEnds,
        Self::Limits,
        Self::CdrIndex,
    ];

    /// The replicated tables. [`Self::Meta`] comes last, so that the applied marker is written
    /// after the data that it covers. [`Self::CdrIndex`] is node-local and not included.
    pub const STATE: [Self; 9] = [
        Self::Nodes,
        Self::Slots,
        Self::Calls,
        Self::Cdrs,
        Self::Users,
        Self::Locations,
        Self::BindingEnds,
        Self::Limits,
        Self::Meta,
    ];

    /// Returns the table's name on disk.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Vote => "vote",
            Self::Meta => "meta",
            Self::Nodes => "nodes",
            Self::Slots => "slots",
            Self::Calls => "calls",
            Self::Cdrs => "cdrs",
            Self::Users => "users",
            Self::Locations => "locations",
            Self::BindingEnds => "binding_ends",
            Self::Limits => "limits",
            Self::CdrIndex => "cdr_index",
        }
    }

    /// Returns true if the table is part of the replicated state or derived from it. Such tables
    /// are rebuilt from the log after a crash.
    #[must_use]
    pub const fn is_state(self) -> bool {
        !matches!(self, Self::Log | Self::Vote)
    }

    /// Returns the table's position in [`Self::ALL`], which identifies it in snapshots and backups.
    #[must_use]
    pub const fn ordinal(self) -> u8 {
        self as u8
    }

    /// Returns the table with the given ordinal.
    #[must_use]
    pub fn from_ordinal(ordinal: u8) -> Option<Self> {
        Self::ALL.get(usize::from(ordinal)).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinals_and_names_are_pinned() {
        let names = [
            "log",
            "vote",
            "meta",
            "nodes",
            "slots",
            "calls",
            "cdrs",
            "users",
            "locations",
            "binding_ends",
            "limits",
            "cdr_index",
        ];
        for (ordinal, (table, name)) in (0_u8..).zip(Table::ALL.into_iter().zip(names)) {
            assert_eq!((table.ordinal(), table.as_str()), (ordinal, name));
            assert_eq!(Table::from_ordinal(ordinal), Some(table));
        }
        assert_eq!(Table::from_ordinal(12), None);
    }
}
