//! The store of rollups: the seam between counting and a disk.

use std::collections::BTreeMap;
use std::convert::Infallible;

use holdline_model::Millis;

use crate::{FoldProgress, Resolution, Rollup};

/// Keeps rollups by resolution and begin. A crash may lose the last writes, but none before one that it leaves.
pub trait RollupStore {
    /// Why it fails.
    type Error;

    /// One rollup.
    fn read(&self, resolution: Resolution, at: Millis) -> Result<Option<Rollup>, Self::Error>;

    /// Replaces one.
    fn write(
        &mut self,
        resolution: Resolution,
        at: Millis,
        rollup: &Rollup,
    ) -> Result<(), Self::Error>;

    /// Removes those that begin earlier.
    fn remove_before(&mut self, resolution: Resolution, at: Millis) -> Result<(), Self::Error>;

    /// The last checkpoint; the default before the first.
    fn progress(&self) -> Result<FoldProgress, Self::Error>;

    /// Replaces it.
    fn set_progress(&mut self, progress: FoldProgress) -> Result<(), Self::Error>;
}

/// A store of maps, for tests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryRollups {
    pub(crate) rollups: BTreeMap<(Resolution, Millis), Rollup>,
    progress: FoldProgress,
}

impl RollupStore for MemoryRollups {
    type Error = Infallible;

    fn read(&self, resolution: Resolution, at: Millis) -> Result<Option<Rollup>, Infallible> {
        Ok(self.rollups.get(&(resolution, at)).cloned())
    }

    fn write(
        &mut self,
        resolution: Resolution,
        at: Millis,
        rollup: &Rollup,
    ) -> Result<(), Infallible> {
        self.rollups.insert((resolution, at), rollup.clone());
        Ok(())
    }

    fn remove_before(&mut self, resolution: Resolution, at: Millis) -> Result<(), Infallible> {
        self.rollups.retain(|key, _| key.0 != resolution || key.1 >= at);
        Ok(())
    }

    fn progress(&self) -> Result<FoldProgress, Infallible> {
        Ok(self.progress)
    }

    fn set_progress(&mut self, progress: FoldProgress) -> Result<(), Infallible> {
        self.progress = progress;
        Ok(())
    }
}
