//! A rollup aggregates the seizures that started in one minute, hour or day (UTC), and sums the
//! CDRs of the calls that ended in it.
//!
//! The order of the fields is part of the on-disk format.

use std::collections::BTreeMap;

use holdline_model::{CdrId, Millis};
use serde::{Deserialize, Serialize};

use crate::load::MinuteLoad;
use crate::totals::StoredTotals;
use crate::{Dimension, OTHER, Peak, Seizure, Subject, Tally};

/// The seizures of a minute, an hour or a day.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollup {
    /// The last CDR counted. It prevents double counting after a crash, so rollups need not be
    /// written atomically together.
    through: Option<CdrId>,
    pub(crate) tallies: BTreeMap<Subject, Tally>,
    /// Minute rollups only: the load of all calls, and of each value of each dimension.
    pub(crate) loads: BTreeMap<Subject, MinuteLoad>,
    /// Hour and day rollups only: the highest peaks of their minutes, as last written.
    pub(crate) peaks: BTreeMap<Subject, Peak>,
    pub(crate) totals: StoredTotals,
    pub(crate) defect: Option<RollupDefect>,
}

/// The way in which a rollup is incomplete, least severe first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum RollupDefect {
    /// The rollup was full, so some subjects were merged or lack their load.
    Overflowed,
    /// The stored rollup could not be decoded, so counting restarted from zero.
    Unreadable,
}

impl Rollup {
    /// Returns an empty rollup that replaces one that cannot be decoded.
    #[must_use]
    pub fn unreadable() -> Self {
        Self { defect: Some(RollupDefect::Unreadable), ..Self::default() }
    }

    /// Marks a CDR as counted, and returns whether it was new to this rollup.
    pub(crate) fn admits(&mut self, id: CdrId) -> bool {
        let is_new = self.through < Some(id);
        self.through = self.through.max(Some(id));
        is_new
    }

    /// Adds a seizure. As the rollup fills, new subjects have more of their values replaced by
    /// [`OTHER`]. Totals by the remaining dimensions stay exact.
    pub(crate) fn count(&mut self, seizure: &Seizure) {
        if let Some(tally) = self.tallies.get_mut(&seizure.subject) {
            return tally.add(seizure);
        }
        let mut subject = seizure.subject.clone();
        for (dimension, capacity) in TALLY_LIMITS {
            if self.tallies.len() >= capacity
                && subject.has(dimension)
                && !self.tallies.contains_key(&subject)
            {
                subject = subject.with(dimension, Some(OTHER.into()));
                self.defect.get_or_insert(RollupDefect::Overflowed);
            }
        }
        self.tallies.entry(subject).or_default().add(seizure);
    }

    pub(crate) fn load(&mut self, minute: Millis, subject: &Subject, seizure: &Seizure) {
        let add = |load: &mut MinuteLoad| load.add(minute, seizure.started_at, seizure.ended_at);
        if !change(&mut self.loads, MAX_LOADS, subject, add) {
            self.defect.get_or_insert(RollupDefect::Overflowed);
        }
    }

    pub(crate) fn raise(&mut self, subject: &Subject, peak: Peak) {
        if !change(&mut self.peaks, MAX_PEAKS, subject, |highest| highest.raise(peak)) {
            self.defect.get_or_insert(RollupDefect::Overflowed);
        }
    }
}

/// Applies `change` to the subject's entry, or returns false if the map is full. Callers control
/// the destinations, so these may fill only three quarters of it.
fn change<T: Default>(
    all: &mut BTreeMap<Subject, T>,
    capacity: usize,
    subject: &Subject,
    change: impl FnOnce(&mut T),
) -> bool {
    let capacity = if subject.has(Dimension::Destination) { capacity / 4 * 3 } else { capacity };
    if let Some(known) = all.get_mut(subject) {
        change(known);
    } else if all.len() < capacity {
        change(all.entry(subject.clone()).or_default());
    } else {
        return false;
    }
    true
}

/// For each dimension, the number of tallies at which a new subject's value is replaced by
/// [`OTHER`].
const TALLY_LIMITS: [(Dimension, usize); 5] = [
    (Dimension::Destination, 2_048),
    (Dimension::TrunkIn, 3_072),
    (Dimension::Tenant, 3_584),
    (Dimension::Pop, 3_840),
    (Dimension::Trunk, 4_094),
];

const MAX_LOADS: usize = 1_024;
const MAX_PEAKS: usize = 4_096;
