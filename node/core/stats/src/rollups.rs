//! Aggregates CDRs into rollups, with a write-back cache for the recent ones.

use std::borrow::Cow;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use holdline_model::hash::fnv1a;
use holdline_model::{Cdr, CdrId, Millis, Name};

use crate::Resolution::{self, Day, Hour, Minute};
use crate::rollup::RollupDefect;
use crate::{Carriers, Dimension, FoldProgress, Rollup, RollupStore, Seizure, Subject};

/// All rollups of a node. Methods fail only if the store fails, and a failed call may be retried.
#[derive(Debug)]
pub struct Rollups<S> {
    pub(crate) store: S,
    progress: FoldProgress,
    pub(crate) carriers: Carriers,
    pub(crate) cached: BTreeMap<RollupKey, Rollup>,
    /// The number of spills that the last eviction has left in `cached`.
    cached_spills: usize,
    unwritten: BTreeSet<RollupKey>,
    /// The checkpoint in progress. It completes when the rollups in `due` are written.
    saving: Option<FoldProgress>,
    due: BTreeSet<RollupKey>,
}

/// The resolution and the start. The spills of a rollup are stored at the milliseconds after its start.
pub(crate) type RollupKey = (Resolution, Millis);

impl<S: RollupStore> Rollups<S> {
    /// Opens the rollups and resumes from the last checkpoint.
    pub fn open(store: S) -> Result<Self, S::Error> {
        let progress = store.progress()?;
        let mut cached = BTreeMap::new();
        let last = progress.ended_at.unwrap_or_default();
        for at in Minute.within(recent(last)..last) {
            cached.extend(store.read(Minute, at)?.map(|rollup| ((Minute, at), rollup)));
        }
        Ok(Self {
            store,
            progress,
            carriers: Carriers::default(),
            cached,
            cached_spills: 0,
            unwritten: BTreeSet::new(),
            saving: None,
            due: BTreeSet::new(),
        })
    }

    /// Sets the trunks that a full rollup still counts by name.
    pub fn set_carriers(&mut self, carriers: Carriers) {
        self.carriers = carriers;
    }

    /// Returns the current position, which may be ahead of the last checkpoint.
    #[must_use]
    pub const fn progress(&self) -> FoldProgress {
        self.progress
    }

    /// Counts the next CDR in log order and returns its seizures.
    pub fn fold(&mut self, now: Millis, cdr: &Cdr) -> Result<Vec<Seizure>, S::Error> {
        if self.cached.len() > MAX_CACHED + self.cached_spills {
            self.evict(now)?;
        }
        let seizures = Seizure::from_cdr(cdr);
        let lasted = cdr.started_at.max(recent(cdr.ended_at))..cdr.ended_at;
        let mut keys: Vec<_> = Minute.within(lasted).map(|at| (Minute, at)).collect();
        keys.extend(Resolution::ALL.map(|resolution| (resolution, resolution.floor(cdr.ended_at))));
        let mut loads = Vec::with_capacity(8);
        for seizure in &seizures {
            keys.extend(
                Resolution::ALL
                    .map(|resolution| (resolution, resolution.floor(seizure.started_at))),
            );
            let subject = &seizure.subject;
            loads.extend((!subject.has(Dimension::Trunk)).then(|| (Subject::default(), seizure)));
            loads.extend(
                subject.counts_in().map(|(dimension, _)| (subject.only(&[dimension]), seizure)),
            );
        }
        keys.sort_unstable();
        keys.dedup();
        for key in keys {
            let (resolution, at) = key;
            let has_ended = resolution.floor(cdr.ended_at) == at;
            let started =
                seizures.iter().filter(|seizure| resolution.floor(seizure.started_at) == at);
            let (rollup, carriers) = self.changed(key)?;
            if rollup.admits(cdr.id) {
                if has_ended {
                    rollup.has_spilled |= rollup.totals.add(resolution, cdr, carriers);
                }
                started.clone().for_each(|seizure| rollup.count(seizure, carriers));
                for (subject, seizure) in loads.iter().filter(|_| resolution == Minute) {
                    rollup.load(at, subject, seizure, carriers);
                }
            }
            let spilled: Vec<_> = started.filter(|seizure| rollup.spills(seizure)).collect();
            // A minute has no spilled totals: its CDRs are few enough to be read instead.
            let spills_totals = has_ended
                && resolution != Minute
                && rollup.has_spilled
                && rollup.totals.spills(cdr);
            if spilled.is_empty() && !spills_totals {
                continue;
            }
            let (spill, carriers) = self.changed(spill_key(key, &cdr.tenant))?;
            if spill.admits(cdr.id) {
                for seizure in spilled {
                    spill.count_spilled(seizure, carriers, resolution == Minute);
                }
                if spills_totals {
                    spill.totals.add_spilled(cdr);
                }
            }
        }
        self.progress.cursor = Some(cdr.id);
        self.progress.ended_at = Some(cdr.ended_at);
        Ok(seizures)
    }

    /// Skips the CDRs up to `last`, which were purged before they were counted. Their calls had
    /// ended by `until`.
    pub fn skip_purged(&mut self, last: CdrId, until: Millis) {
        self.progress.cursor = Some(last);
        self.progress.purged_until = Some(until);
    }

    /// Starts a checkpoint of everything counted so far. Returns false if one is already in
    /// progress.
    pub fn begin_checkpoint(&mut self) -> bool {
        if self.is_saving() {
            return false;
        }
        self.saving = Some(self.progress);
        self.due = self.unwritten.clone();
        true
    }

    /// Returns whether a checkpoint is in progress.
    #[must_use]
    pub const fn is_saving(&self) -> bool {
        self.saving.is_some()
    }

    /// Continues the checkpoint by writing rollups with about `entries` entries in total. Counting
    /// may continue between calls.
    ///
    /// After the last rollup, it saves the progress and removes expired rollups.
    pub fn save_some(&mut self, now: Millis, mut entries: usize) -> Result<(), S::Error> {
        let Some(progress) = self.saving else { return Ok(()) };
        while let Some(key) = self.due.first().copied() {
            if entries == 0 {
                return Ok(());
            }
            let rollup = &self.cached[&key];
            entries = entries
                .saturating_sub(rollup.tallies.len() + rollup.loads.len() + rollup.totals.0.len());
            self.write(key, true)?;
        }
        self.store.set_progress(progress)?;
        self.saving = None;
        self.evict(now)?;
        // While old CDRs are being counted, the minutes around them must survive a crash even if
        // they have expired.
        let needed = recent(progress.ended_at.unwrap_or_default());
        let mut all = Resolution::ALL.into_iter();
        all.try_for_each(|resolution| {
            self.store
                .remove_before(resolution, resolution.oldest(now).min(resolution.floor(needed)))
        })
    }

    pub(crate) fn read(&self, key: RollupKey) -> Result<Cow<'_, Rollup>, S::Error> {
        Ok(match self.cached.get(&key) {
            Some(rollup) => Cow::Borrowed(rollup),
            None => Cow::Owned(self.store.read(key.0, key.1)?.unwrap_or_default()),
        })
    }

    /// Returns the spills of a rollup: that of one tenant, or all.
    pub(crate) fn spills(
        &self,
        key: RollupKey,
        tenant: Option<&Name>,
    ) -> impl Iterator<Item = Result<Cow<'_, Rollup>, S::Error>> {
        let own = tenant.map(|tenant| spill_key(key, tenant));
        let all = (1..=shards(key.0)).map(move |shard| (key.0, key.1.plus_ms(shard)));
        all.filter(move |spill| own.is_none_or(|own| own == *spill)).map(|spill| self.read(spill))
    }

    /// Evicts the cached rollups that the next CDRs are unlikely to touch.
    fn evict(&mut self, now: Millis) -> Result<(), S::Error> {
        let last = self.progress.ended_at.unwrap_or_default();
        let is_cold = |(resolution, at): &RollupKey| {
            let start = resolution.floor(*at);
            !(resolution.floor(recent(last))..=last.plus_ms(Minute.ms())).contains(&start)
        };
        while let Some(key) = self.cached.keys().copied().find(is_cold) {
            if self.unwritten.contains(&key) {
                self.write(key, key.1 >= key.0.oldest(now) || self.due.contains(&key))?;
            }
            self.cached.remove(&key);
        }
        self.cached_spills = self.cached.keys().filter(|key| key.0.floor(key.1) != key.1).count();
        Ok(())
    }

    /// Writes a rollup if `is_retained`. A minute also passes its peaks to its hour and day, which sort
    /// after it and so are written later.
    fn write(&mut self, key: RollupKey, is_retained: bool) -> Result<(), S::Error> {
        let rollup = &self.cached[&key];
        if is_retained {
            self.store.write(key.0, key.1, rollup)?;
        }
        let peaks: Vec<_> =
            rollup.loads.iter().map(|(subject, load)| (subject.clone(), load.peak())).collect();
        let defect = rollup.defect.filter(|defect| *defect == RollupDefect::Overflowed);
        let lacks_customer_loads = rollup.lacks_customer_loads;
        let is_minute = key == (Minute, Minute.floor(key.1));
        for resolution in [Hour, Day].into_iter().filter(|_| is_minute) {
            let (longer, carriers) = self.changed((resolution, resolution.floor(key.1)))?;
            longer.defect = longer.defect.max(defect);
            longer.lacks_customer_loads |= lacks_customer_loads;
            peaks.iter().for_each(|(subject, peak)| longer.raise(subject, *peak, carriers));
            if self.due.contains(&key) {
                self.due.insert((resolution, resolution.floor(key.1)));
            }
        }
        self.unwritten.remove(&key);
        self.due.remove(&key);
        Ok(())
    }

    fn changed(&mut self, key: RollupKey) -> Result<(&mut Rollup, &Carriers), S::Error> {
        let rollup = match self.cached.entry(key) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                entry.insert(self.store.read(key.0, key.1)?.unwrap_or_default())
            }
        };
        self.unwritten.insert(key);
        Ok((rollup, &self.carriers))
    }
}

/// Returns the number of spills of a rollup. A query about one tenant reads only one of them.
const fn shards(resolution: Resolution) -> u64 {
    match resolution {
        Minute => 1,
        Hour | Day => 64,
    }
}

fn spill_key(key: RollupKey, tenant: &Name) -> RollupKey {
    (key.0, key.1.plus_ms(1 + fnv1a(tenant.as_bytes()) % shards(key.0)))
}

/// Returns the start of the first minute within [`RECENT_MS`] of `now`.
pub(crate) const fn recent(now: Millis) -> Millis {
    Minute.floor(Millis(now.0.saturating_sub(RECENT_MS)))
}

/// How long rollups stay cached. Also the longest time for which an ended call counts toward
/// concurrent calls.
pub const RECENT_MS: u64 = 2 * 3_600_000;

/// Above this number of cached rollups, not counting spills, those that are not recent are evicted.
const MAX_CACHED: usize = 144;
