//! A rollup aggregates the seizures that started in one minute, hour or day (UTC), and sums the
//! CDRs of the calls that ended in it.
//!
//! A rollup is bounded. Once it is half full, it counts further customers under [`OTHER`], and they
//! *spill*: separate rollups, each for a shard of the tenants, count them by name. Only queries about
//! customers read those.
//!
//! The order of the fields is part of the on-disk format.

use std::collections::BTreeMap;

use holdline_model::{CdrId, Millis};
use serde::{Deserialize, Serialize};

use crate::load::MinuteLoad;
use crate::totals::StoredTotals;
use crate::{Carriers, Dimension, OTHER, Peak, Seizure, Subject, Tally};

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
    /// Whether some tallies or totals have spilled.
    pub(crate) has_spilled: bool,
    /// Whether the load of some customers is missing.
    pub(crate) lacks_customer_loads: bool,
    /// The spill of a minute only: whether it was full, and so lacks some tenants.
    pub(crate) lacks_tenants: bool,
}

/// The way in which a rollup is incomplete, least severe first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum RollupDefect {
    /// The rollup was full, so some subjects were merged, or some destinations lack their load.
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

    /// Adds a seizure. As the rollup fills, a new subject has its customer and then its destination
    /// replaced by [`OTHER`]. Totals by the remaining dimensions stay exact.
    pub(crate) fn count(&mut self, seizure: &Seizure, carriers: &Carriers) {
        if let Some(tally) = self.tallies.get_mut(&seizure.subject) {
            return tally.add(seizure);
        }
        let mut subject = seizure.subject.clone();
        if self.tallies.len() >= MAX_DETAILED {
            subject = carriers.without_customers(&subject);
            self.has_spilled = true;
            subject = self.fitted(subject, MAX_TALLIES, Dimension::Destination);
        }
        self.tallies.entry(subject).or_default().add(seizure);
    }

    /// Returns whether a seizure that has been counted belongs in the spill. The result never changes,
    /// so it is the same when a CDR is counted again after a crash.
    pub(crate) fn spills(&self, seizure: &Seizure) -> bool {
        self.has_spilled && !self.tallies.contains_key(&seizure.subject)
    }

    /// Adds a seizure to a spill. As it fills, it keeps only the totals of each tenant and of its own
    /// trunks. That of a minute finally keeps no further tenant.
    pub(crate) fn count_spilled(
        &mut self,
        seizure: &Seizure,
        carriers: &Carriers,
        is_minute: bool,
    ) {
        let mut subject = self.fitted(seizure.subject.clone(), MAX_SPILLED, Dimension::Destination);
        if subject.value(Dimension::Trunk).is_some_and(|trunk| carriers.0.contains(trunk)) {
            subject = self.fitted(subject, MAX_SPILLED, Dimension::Tenant);
        }
        if is_minute
            && self.tallies.len() >= 2 * MAX_SPILLED
            && !self.tallies.contains_key(&subject)
        {
            subject = carriers.without_customers(&subject);
            self.lacks_tenants = true;
        }
        self.tallies.entry(subject).or_default().add(seizure);
    }

    /// Replaces one value of a new subject by [`OTHER`], if there are already `capacity` tallies.
    fn fitted(&self, subject: Subject, capacity: usize, dimension: Dimension) -> Subject {
        match self.tallies.len() < capacity || self.tallies.contains_key(&subject) {
            true => subject,
            false => subject.with(dimension, Some(OTHER.into())),
        }
    }

    pub(crate) fn load(
        &mut self,
        minute: Millis,
        subject: &Subject,
        seizure: &Seizure,
        carriers: &Carriers,
    ) {
        let add = |load: &mut MinuteLoad| load.add(minute, seizure.started_at, seizure.ended_at);
        if !change(&mut self.loads, MAX_LOADS, subject, carriers, add) {
            self.lacks_load(subject);
        }
    }

    pub(crate) fn raise(&mut self, subject: &Subject, peak: Peak, carriers: &Carriers) {
        if !change(&mut self.peaks, MAX_PEAKS, subject, carriers, |highest| highest.raise(peak)) {
            self.lacks_load(subject);
        }
    }

    fn lacks_load(&mut self, subject: &Subject) {
        if subject.has(Dimension::Destination) {
            self.defect.get_or_insert(RollupDefect::Overflowed);
        } else {
            self.lacks_customer_loads = true;
        }
    }
}

/// Applies `change` to the subject's entry, or returns false if the map is full. Customers may fill
/// half of it, and destinations the rest. Carriers, PoPs and the total always have an entry.
fn change<T: Default>(
    all: &mut BTreeMap<Subject, T>,
    capacity: usize,
    subject: &Subject,
    carriers: &Carriers,
    change: impl FnOnce(&mut T),
) -> bool {
    if let Some(known) = all.get_mut(subject) {
        change(known);
        return true;
    }
    let is_full = match subject.has(Dimension::Destination) {
        true => all.len() >= capacity,
        false => all.len() >= capacity / 2 && carriers.has_customer(subject),
    };
    if !is_full {
        change(all.entry(subject.clone()).or_default());
    }
    !is_full
}

/// The number of tallies at which new customers spill.
const MAX_DETAILED: usize = 2_048;
/// The number of tallies at which new destinations are merged. Beyond it, there are at most two for
/// each carrier and PoP.
const MAX_TALLIES: usize = 3_584;
/// The number of tallies of a spill at which it keeps less detail.
const MAX_SPILLED: usize = 512;

const MAX_LOADS: usize = 1_024;
const MAX_PEAKS: usize = 4_096;
