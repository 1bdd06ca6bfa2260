//! Hysteresis: an alarm begins when something has been wrong for a time, and ends when it has been well for another.
//!
//! Its timers are one leader's, in memory. The next one starts them anew, which only delays.

use std::collections::{BTreeMap, BTreeSet};

use holdline_config::AlarmsConfig;
use holdline_model::Millis;
use holdline_model::alarm::{AlarmKey, AlarmReview, AlarmTable};

use super::{AlarmKind, Observation};

/// For how long observations have contradicted the table.
#[derive(Clone, Debug, Default)]
pub struct Hysteresis {
    observed_at: Millis,
    /// By key: what is wrong and has no alarm.
    wrong_ms: BTreeMap<AlarmKey, u64>,
    /// By id: alarms whose cause is gone.
    well_ms: BTreeMap<u64, u64>,
    without_room: usize,
}

impl Hysteresis {
    /// Takes an observation; what is to be proposed, if anything. It says so again until the table shows it.
    pub fn review(
        &mut self,
        now: Millis,
        seen: &Observation,
        table: &AlarmTable,
        config: &AlarmsConfig,
    ) -> Option<AlarmReview> {
        let before = std::mem::replace(self, Self { observed_at: now, ..Self::default() });
        let step_ms = now.since(before.observed_at).min(MAX_STEP_MS);
        let receivers = config.receivers.iter().map(|it| it.name.clone()).collect();
        let mut review =
            AlarmReview { revision: table.revision, at: now, receivers, ..AlarmReview::default() };
        // A leaky bucket, so that what flaps becomes one alarm. It stands still while nobody can tell.
        for (key, ms) in before.wrong_ms.iter().filter(|(key, _)| table.find(key).is_none()) {
            let leak_ms = if seen.is_unknown(key) { 0 } else { step_ms.div_ceil(LEAK_SLOWER) };
            let left_ms = begin_after_ms(key, config).min(*ms).checked_sub(leak_ms);
            self.wrong_ms.extend(left_ms.map(|ms| (key.clone(), ms)));
        }
        let mut found = BTreeSet::new();
        for finding in &seen.found {
            let key = &finding.key;
            if !found.insert(key) || table.find(key).is_some() {
                continue;
            }
            let wrong_ms = before.wrong_ms.get(key).map_or(0, |ms| ms + step_ms);
            self.wrong_ms.insert(key.clone(), wrong_ms);
            if !table.has_room(&key.kind) {
                self.without_room += 1;
            } else if wrong_ms >= begin_after_ms(key, config) && review.begin.len() < MAX_CHANGES {
                review.begin.push(finding.clone());
            }
        }
        for alarm in &table.active {
            let key = &alarm.finding.key;
            if found.contains(key) || seen.is_unknown(key) {
                continue;
            }
            let well_ms = before.well_ms.get(&alarm.id).map_or(0, |ms| ms + step_ms);
            self.well_ms.insert(alarm.id, well_ms);
            if well_ms >= Millis::from(config.end_after).0 && review.end.len() < MAX_CHANGES {
                review.end.push(key.clone());
            }
        }
        review.changes(table).then_some(review)
    }

    /// Findings of the last observation for which the table has no room.
    #[must_use]
    pub const fn without_room(&self) -> usize {
        self.without_room
    }
}

/// A rolling upgrade has two versions for minutes.
fn begin_after_ms(key: &AlarmKey, config: &AlarmsConfig) -> u64 {
    let times = if key.kind == AlarmKind::VersionMismatch.as_str() { 60 } else { 1 };
    Millis::from(config.begin_after).0 * times
}

/// A leader that stood still has observed nothing meanwhile.
const MAX_STEP_MS: u64 = 3_000;

/// What is wrong for more than a quarter of the time adds up.
const LEAK_SLOWER: u64 = 3;

/// Begins, and ends, in one command.
const MAX_CHANGES: usize = 100;
