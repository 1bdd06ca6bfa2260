//! The storage interface for rollups.

use std::collections::BTreeMap;

use holdline_model::rejected::RejectedCounts;
use holdline_model::{CdrId, Millis};
use serde::{Deserialize, Serialize};

use crate::{Resolution, Rollup};

/// Stores rollups by resolution and start time. A crash may lose the latest writes, but if a write
/// survives, all earlier ones must too.
pub trait RollupStore {
    type Error;

    /// Reads the rollup that starts at `at`.
    fn read(&self, resolution: Resolution, at: Millis) -> Result<Option<Rollup>, Self::Error>;

    /// Reads the rejected calls of the interval that starts at `at`.
    fn rejected(&self, resolution: Resolution, at: Millis) -> Result<RejectedCounts, Self::Error>;

    /// Creates or replaces the rollup that starts at `at`.
    fn write(
        &mut self,
        resolution: Resolution,
        at: Millis,
        rollup: &Rollup,
    ) -> Result<(), Self::Error>;

    /// Removes the rollups that start before `at`.
    fn remove_before(&mut self, resolution: Resolution, at: Millis) -> Result<(), Self::Error>;

    /// Returns the last checkpoint, or the default if there is none.
    fn progress(&self) -> Result<FoldProgress, Self::Error>;

    /// Saves a checkpoint.
    fn set_progress(&mut self, progress: FoldProgress) -> Result<(), Self::Error>;
}

/// An in-memory store for tests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryRollups {
    pub(crate) rollups: BTreeMap<(Resolution, Millis), Rollup>,
    pub(crate) rejected: BTreeMap<(Resolution, Millis), RejectedCounts>,
    progress: FoldProgress,
}

impl RollupStore for MemoryRollups {
    type Error = !;

    fn read(&self, resolution: Resolution, at: Millis) -> Result<Option<Rollup>, !> {
        Ok(self.rollups.get(&(resolution, at)).cloned())
    }

    fn rejected(&self, resolution: Resolution, at: Millis) -> Result<RejectedCounts, !> {
        Ok(self.rejected.get(&(resolution, at)).cloned().unwrap_or_default())
    }

    fn write(&mut self, resolution: Resolution, at: Millis, rollup: &Rollup) -> Result<(), !> {
        self.rollups.insert((resolution, at), rollup.clone());
        Ok(())
    }

    fn remove_before(&mut self, resolution: Resolution, at: Millis) -> Result<(), !> {
        self.rollups.retain(|key, _| key.0 != resolution || key.1 >= at);
        Ok(())
    }

    fn progress(&self) -> Result<FoldProgress, !> {
        Ok(self.progress)
    }

    fn set_progress(&mut self, progress: FoldProgress) -> Result<(), !> {
        self.progress = progress;
        Ok(())
    }
}

/// The position of the aggregation in the sequence of CDRs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoldProgress {
    /// The last CDR that was counted or skipped.
    pub cursor: Option<CdrId>,
    /// End time of the last call that was counted.
    pub ended_at: Option<Millis>,
    /// CDRs of calls that ended before this time may have been purged without being counted.
    pub purged_until: Option<Millis>,
}

impl FoldProgress {
    /// The storage tier of this record. Tiers 0 to 2 hold the rollups of each resolution.
    pub const TIER: u8 = 3;
}
