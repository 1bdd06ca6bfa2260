//! The fold of call detail records into rollups, with a write-back cache of the recent ones.

use std::borrow::Cow;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use holdline_model::{Cdr, CdrId, Millis};
use serde::{Deserialize, Serialize};

use crate::Resolution::{Day, Hour, Minute};
use crate::rollup::RollupFlaw;
use crate::{Dimension, Resolution, Rollup, RollupStore, Seizure, Subject};

/// All rollups of a node. Every error is the store's; what failed may be done again.
#[derive(Debug)]
pub struct Rollups<S> {
    pub(crate) store: S,
    progress: FoldProgress,
    pub(crate) cached: BTreeMap<RollupKey, Rollup>,
    unwritten: BTreeSet<RollupKey>,
    /// The checkpoint that is under way, and those of the unwritten that it waits for.
    saving: Option<FoldProgress>,
    due: BTreeSet<RollupKey>,
}

pub(crate) type RollupKey = (Resolution, Millis);

/// How far the fold has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoldProgress {
    /// The last record that was counted or passed over.
    pub cursor: Option<CdrId>,
    /// When the call ended that was counted last.
    pub ended_at: Option<Millis>,
    /// Calls that ended before may have been purged uncounted.
    pub purged_until: Option<Millis>,
}

impl FoldProgress {
    /// The tier in which a store keeps it, after those of the resolutions.
    pub const TIER: u8 = 3;
}

impl<S: RollupStore> Rollups<S> {
    /// Goes on from the last checkpoint.
    pub fn open(store: S) -> Result<Self, S::Error> {
        let (progress, mut cached) = (store.progress()?, BTreeMap::new());
        let last = progress.ended_at.unwrap_or_default();
        for at in Minute.within(recent(last)..last) {
            cached.extend(store.read(Minute, at)?.map(|rollup| ((Minute, at), rollup)));
        }
        Ok(Self {
            store,
            progress,
            cached,
            unwritten: BTreeSet::new(),
            saving: None,
            due: BTreeSet::new(),
        })
    }

    /// How far it has come.
    #[must_use]
    pub const fn progress(&self) -> FoldProgress {
        self.progress
    }

    /// Counts the next record of the log; what it was counted as.
    pub fn fold(&mut self, now: Millis, cdr: &Cdr) -> Result<Vec<Seizure>, S::Error> {
        if self.cached.len() > MAX_CACHED {
            self.evict(now)?;
        }
        let seizures = Seizure::of_record(cdr);
        let lasted = cdr.started_at.max(recent(cdr.ended_at))..cdr.ended_at;
        let mut keys: Vec<_> = Minute.within(lasted).map(|at| (Minute, at)).collect();
        let mut loads = Vec::with_capacity(8);
        for seizure in &seizures {
            keys.extend(Resolution::ALL.map(|it| (it, it.floor(seizure.began_at))));
            let subject = &seizure.subject;
            loads.extend((!subject.has(Dimension::Trunk)).then(|| (Subject::default(), seizure)));
            loads.extend(subject.counts_in().map(|(it, _)| (subject.only(&[it]), seizure)));
        }
        for (resolution, at) in keys {
            let rollup = self.changed((resolution, at))?;
            if !rollup.admits(cdr.id) {
                continue;
            }
            let begun = seizures.iter().filter(|it| resolution.floor(it.began_at) == at);
            begun.for_each(|seizure| rollup.count(seizure));
            if resolution == Minute {
                loads.iter().for_each(|(subject, seizure)| rollup.load(at, subject, seizure));
            }
        }
        (self.progress.cursor, self.progress.ended_at) = (Some(cdr.id), Some(cdr.ended_at));
        Ok(seizures)
    }

    /// The records up to `last` were purged before they were counted; their calls had ended by `until`.
    pub fn pass_over(&mut self, last: CdrId, until: Millis) {
        (self.progress.cursor, self.progress.purged_until) = (Some(last), Some(until));
    }

    /// Begins a checkpoint of what was counted so far; false if the last one is still under way.
    pub fn begin_checkpoint(&mut self) -> bool {
        if self.is_saving() {
            return false;
        }
        (self.saving, self.due) = (Some(self.progress), self.unwritten.clone());
        true
    }

    /// Whether a checkpoint is under way.
    #[must_use]
    pub const fn is_saving(&self) -> bool {
        self.saving.is_some()
    }

    /// Writes rollups of the checkpoint until they had so many `entries`; counting may go on in between. After the
    /// last one: how far it had come, and what is too old is removed.
    pub fn save_some(&mut self, now: Millis, mut entries: usize) -> Result<(), S::Error> {
        let Some(progress) = self.saving else { return Ok(()) };
        while let Some(key) = self.due.first().copied() {
            if entries == 0 {
                return Ok(());
            }
            let rollup = &self.cached[&key];
            entries = entries.saturating_sub(rollup.tallies.len() + rollup.loads.len());
            self.write(key, true)?;
        }
        self.store.set_progress(progress)?;
        self.saving = None;
        self.evict(now)?;
        // While old records are counted, their recent minutes are needed after a crash.
        let needed = recent(progress.ended_at.unwrap_or_default());
        let mut all = Resolution::ALL.into_iter();
        all.try_for_each(|it| self.store.remove_before(it, it.oldest(now).min(it.floor(needed))))
    }

    pub(crate) fn read(&self, key: RollupKey) -> Result<Cow<'_, Rollup>, S::Error> {
        Ok(match self.cached.get(&key) {
            Some(rollup) => Cow::Borrowed(rollup),
            None => Cow::Owned(self.store.read(key.0, key.1)?.unwrap_or_default()),
        })
    }

    /// Lets go of those that the next records are not likely to touch.
    fn evict(&mut self, now: Millis) -> Result<(), S::Error> {
        let last = self.progress.ended_at.unwrap_or_default();
        let is_cold = |(resolution, at): &RollupKey| {
            !(resolution.floor(recent(last))..=last.plus_ms(Minute.ms())).contains(at)
        };
        while let Some(key) = self.cached.keys().copied().find(is_cold) {
            if self.unwritten.contains(&key) {
                self.write(key, key.1 >= key.0.oldest(now) || self.due.contains(&key))?;
            }
            self.cached.remove(&key);
        }
        Ok(())
    }

    /// A minute hands its peaks to its hour and its day, which sort after it.
    fn write(&mut self, key: RollupKey, is_kept: bool) -> Result<(), S::Error> {
        let rollup = &self.cached[&key];
        if is_kept {
            self.store.write(key.0, key.1, rollup)?;
        }
        let peaks: Vec<_> =
            rollup.loads.iter().map(|(it, load)| (it.clone(), load.peak())).collect();
        let flaw = rollup.flaw.filter(|it| *it == RollupFlaw::Crowded);
        for resolution in [Hour, Day].into_iter().filter(|_| key.0 == Minute) {
            let longer = self.changed((resolution, resolution.floor(key.1)))?;
            longer.flaw = longer.flaw.max(flaw);
            peaks.iter().for_each(|(subject, peak)| longer.raise(subject, *peak));
            if self.due.contains(&key) {
                self.due.insert((resolution, resolution.floor(key.1)));
            }
        }
        self.unwritten.remove(&key);
        self.due.remove(&key);
        Ok(())
    }

    fn changed(&mut self, key: RollupKey) -> Result<&mut Rollup, S::Error> {
        let rollup = match self.cached.entry(key) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                entry.insert(self.store.read(key.0, key.1)?.unwrap_or_default())
            }
        };
        self.unwritten.insert(key);
        Ok(rollup)
    }
}

/// The first of the recent minutes.
pub(crate) const fn recent(now: Millis) -> Millis {
    Minute.floor(Millis(now.0.saturating_sub(RECENT_MS)))
}

/// So far back rollups stay in memory, and a call counts among those at once.
pub const RECENT_MS: u64 = 2 * 3_600_000;

/// With more in memory, those that are not recent go.
const MAX_CACHED: usize = 144;
