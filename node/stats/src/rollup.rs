//! A rollup: the seizures that began in one minute, hour or day (UTC).
//!
//! Invariant: the order of fields is the format on a node's disk.

use std::collections::BTreeMap;
use std::ops::Range;

use holdline_model::{CdrId, Millis};
use serde::{Deserialize, Serialize};

use crate::load::MinuteLoad;
use crate::{Dimension, OTHER, Peak, Seizure, Subject, Tally};

/// How long a rollup is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resolution {
    /// Kept for 25 hours.
    Minute,
    /// Kept for 35 days.
    Hour,
    /// Kept for 400 days.
    Day,
}

impl Resolution {
    /// The finest first.
    pub const ALL: [Self; 3] = [Self::Minute, Self::Hour, Self::Day];

    pub(crate) const fn ms(self) -> u64 {
        [60_000, 3_600_000, 86_400_000][self as usize]
    }

    /// The begin of the oldest that is kept.
    pub(crate) const fn oldest(self, now: Millis) -> Millis {
        let kept: u64 = [25 * 60, 35 * 24, 400][self as usize];
        self.floor(Millis(now.0.saturating_sub(kept * self.ms())))
    }

    pub(crate) const fn floor(self, at: Millis) -> Millis {
        Millis(at.0 - at.0 % self.ms())
    }

    /// The begins of those that a period touches.
    pub(crate) fn within(self, period: Range<Millis>) -> impl Iterator<Item = Millis> {
        (period.start.0 / self.ms()..period.end.0.div_ceil(self.ms()))
            .map(move |n| Millis(n * self.ms()))
    }
}

/// The seizures of a minute, an hour or a day.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollup {
    /// The last record in it. So none counts twice, and rollups need not be written together.
    through: Option<CdrId>,
    pub(crate) tallies: BTreeMap<Subject, Tally>,
    /// Of a minute: for all calls, and for each value of each dimension.
    pub(crate) loads: BTreeMap<Subject, MinuteLoad>,
    /// Of an hour or a day: the highest of its minutes, as they were last written.
    pub(crate) peaks: BTreeMap<Subject, Peak>,
    pub(crate) flaw: Option<RollupFlaw>,
}

/// What a rollup lacks; the worse last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum RollupFlaw {
    /// Some subject found no room.
    Crowded,
    /// It was begun anew.
    Unreadable,
}

impl Rollup {
    /// What takes the place of one that cannot be read.
    #[must_use]
    pub fn unreadable() -> Self {
        Self { flaw: Some(RollupFlaw::Unreadable), ..Self::default() }
    }

    /// Whether a record is new to it; from now on it is not.
    pub(crate) fn admits(&mut self, id: CdrId) -> bool {
        let is_new = self.through < Some(id);
        self.through = self.through.max(Some(id));
        is_new
    }

    /// The fuller it is, the more dimensions a new subject loses: sums over those stay exact.
    pub(crate) fn count(&mut self, seizure: &Seizure) {
        if let Some(tally) = self.tallies.get_mut(&seizure.subject) {
            return tally.add(seizure);
        }
        let mut subject = seizure.subject.clone();
        for (dimension, room) in ROOM {
            if self.tallies.len() >= room
                && subject.has(dimension)
                && !self.tallies.contains_key(&subject)
            {
                subject = subject.with(dimension, Some(OTHER.into()));
                self.flaw.get_or_insert(RollupFlaw::Crowded);
            }
        }
        self.tallies.entry(subject).or_default().add(seizure);
    }

    pub(crate) fn load(&mut self, minute: Millis, subject: &Subject, seizure: &Seizure) {
        let add = |load: &mut MinuteLoad| load.add(minute, seizure.began_at, seizure.ended_at);
        if !change(&mut self.loads, MAX_LOADS, subject, add) {
            self.flaw.get_or_insert(RollupFlaw::Crowded);
        }
    }

    pub(crate) fn raise(&mut self, subject: &Subject, peak: Peak) {
        if !change(&mut self.peaks, MAX_PEAKS, subject, |it| it.raise(peak)) {
            self.flaw.get_or_insert(RollupFlaw::Crowded);
        }
    }
}

/// False if there is no room. Callers choose destinations, so those leave a quarter to the rest.
fn change<T: Default>(
    all: &mut BTreeMap<Subject, T>,
    room: usize,
    subject: &Subject,
    change: impl FnOnce(&mut T),
) -> bool {
    let room = if subject.has(Dimension::Destination) { room / 4 * 3 } else { room };
    if let Some(known) = all.get_mut(subject) {
        change(known);
    } else if all.len() < room {
        change(all.entry(subject.clone()).or_default());
    } else {
        return false;
    }
    true
}

/// From how many tallies on a new one loses a dimension.
const ROOM: [(Dimension, usize); 5] = [
    (Dimension::Destination, 2_048),
    (Dimension::Source, 3_072),
    (Dimension::Tenant, 3_584),
    (Dimension::Pop, 3_840),
    (Dimension::Trunk, 4_094),
];

const MAX_LOADS: usize = 1_024;
const MAX_PEAKS: usize = 4_096;
