//! CDR retention, purge progress and sink cursors. They share one record because every purge reads
//! all of them.

use serde::{Deserialize, Serialize};

use crate::{CdrId, CdrRange, LostCdrs, Millis, Name};

/// The retention state of CDRs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CdrRetention {
    /// The number of times that `keep_ms` was set. A purge includes the version that it is based
    /// on.
    pub version: u64,
    /// How long a CDR is kept after its call ends, in milliseconds. 0 means forever.
    pub keep_ms: u64,
    /// All CDRs before this ID are purged.
    pub floor: CdrId,
    /// The total number of CDRs purged.
    pub purged: u64,
    /// The sinks, sorted by their unique names. At most [`crate::limits::MAX_CDR_SINKS`].
    pub sinks: Vec<CdrSink>,
    /// The lost ranges, sorted and disjoint. One is dropped when it has been accepted and `floor`
    /// has passed it. At most [`crate::limits::MAX_LOST_CDR_RANGES`].
    pub lost: Vec<LostCdrs>,
}

/// An external consumer of CDRs and its progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CdrSink {
    /// The name of the sink.
    pub name: Name,
    /// The last CDR that the sink has processed.
    pub cursor: CdrId,
    /// The time at which the cursor was last committed.
    pub at: Millis,
}

impl Default for CdrRetention {
    fn default() -> Self {
        Self {
            version: 0,
            keep_ms: crate::limits::DEFAULT_CDR_KEEP_MS,
            floor: CdrId { index: 0, position: 0 },
            purged: 0,
            sinks: Vec::new(),
            lost: Vec::new(),
        }
    }
}

impl CdrRetention {
    /// Returns the sink that is furthest behind. Only a forced purge removes CDRs after its cursor.
    #[must_use]
    pub fn slowest(&self) -> Option<&CdrSink> {
        self.sinks.iter().min_by_key(|sink| sink.cursor)
    }

    /// Returns the ranges in [`Self::lost`].
    pub fn lost_ranges(&self) -> impl Iterator<Item = CdrRange> {
        self.lost.iter().map(|lost| lost.range)
    }

    /// Returns the sink with this name.
    #[must_use]
    pub fn sink(&self, name: &str) -> Option<&CdrSink> {
        self.sinks.iter().find(|sink| sink.name.as_str() == name)
    }
}
