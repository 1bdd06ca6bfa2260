//! Formats: what may stand in the log, in the tables and in messages between nodes.
//!
//! | format | since | what it adds |
//! |---|---|---|
//! | 2 | 0.1.0 | the first that is kept |
//! | 3 | 0.1.0 | [`LocationRecord::former`](crate::LocationRecord::former); [`SetFormat`](crate::SetFormat) |
//! | 4 | 0.1.0 | [`SetTokenKey`](crate::SetTokenKey); the [`Seal`](crate::Seal) of a call, in its admission and in its record |
//! | 5 | 0.1.0 | snapshots without call detail records; nodes fetch from each other those that they lack |
//! | 6 | 0.1.0 | an answer that nobody confirmed is billed without a duration; [`CallAdditions::otherwise`](crate::CallAdditions::otherwise); [`SetConfig`](crate::Command::SetConfig); [`Keyed`](crate::Keyed) records |
//! | 7 | 0.1.0 | alarms; what figures need of a call; what is traced, and who hears of alarms, in the configuration |
//!
//! The format is part of the replicated state: every node changes it at the same entry. What a format adds
//! may be written from that entry on, and not before.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The number of a format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Format(pub u8);

impl Format {
    /// The oldest that this program reads, and that of a cluster that has said nothing else.
    pub const OLDEST: Self = Self(2);
    /// The newest that this program reads.
    pub const NEWEST: Self = Self(7);
    /// Former contacts of devices are kept.
    pub const FORMER_CONTACTS: Self = Self(3);
    /// Calls have seals.
    pub const SEALED_CALLS: Self = Self(4);
    /// Snapshots leave call detail records out.
    pub const RECORDS_APART: Self = Self(5);
    /// Nodes share a configuration.
    pub const SHARED_CONFIG: Self = Self(6);
    /// The admin API has tokens with roles, and an audit log.
    pub const ACCESS: Self = Self(6);
    /// A call whose answer the caller never confirmed has no duration.
    pub const UNCONFIRMED_CALLS: Self = Self(6);
    /// A call keeps what the configuration has decided for it, and its targets replace and remove header fields.
    pub const CALL_TERMS: Self = Self(6);
    /// A redirected call keeps the contacts that are left.
    pub const CONTACTS_LEFT: Self = Self(6);
    /// The configuration says which calls are traced.
    pub const TRACES: Self = Self(7);
    /// A call and its record keep what figures need.
    pub const FIGURES: Self = Self(7);
    /// Alarms are replicated.
    pub const ALARMS: Self = Self(7);

    /// The format of that number, if this program reads it.
    #[must_use]
    pub fn known(number: u32) -> Option<Self> {
        let format = u8::try_from(number).ok().map(Self)?;
        (Self::OLDEST..=Self::NEWEST).contains(&format).then_some(format)
    }
}

impl Default for Format {
    fn default() -> Self {
        Self::OLDEST
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
