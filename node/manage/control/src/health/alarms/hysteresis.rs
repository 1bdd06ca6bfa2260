//! Debounces observations: an alarm is raised after its condition has held for some time, and
//! cleared after it has been absent for some time.
//!
//! The timers exist only in the leader's memory. A new leader restarts them, which merely delays
//! alarms.

use std::collections::{BTreeMap, BTreeSet};

use holdline_config::AlarmsConfig;
use holdline_model::Millis;
use holdline_model::alarm::{AlarmKey, AlarmReview, AlarmTable};

use crate::health::rules::alerts::OpenAlerts;
use crate::health::rules::{AlarmKind, Observation};

/// Tracks how long the observations have differed from the committed alarms.
#[derive(Clone, Debug, Default)]
pub(crate) struct Hysteresis {
    observed_at: Millis,
    /// How long each condition that has no alarm yet has held.
    present_ms: BTreeMap<AlarmKey, u64>,
    /// How long the condition of each active alarm has been absent, by alarm ID.
    absent_ms: BTreeMap<u64, u64>,
    suppressed: usize,
}

impl Hysteresis {
    /// Records an observation and returns the changes to propose, if any. It keeps returning them
    /// until they appear in `table` and `alerts`. Earlier findings are raised first.
    pub(crate) fn review(
        &mut self,
        now: Millis,
        observation: &Observation,
        table: &AlarmTable,
        alerts: &OpenAlerts,
        config: &AlarmsConfig,
    ) -> Option<AlarmReview> {
        let active = |key: &AlarmKey| alerts.get(key).or_else(|| table.find(key));
        let before = std::mem::replace(self, Self { observed_at: now, ..Self::default() });
        let step_ms = now.since(before.observed_at).min(MAX_STEP_MS);
        let receivers = config.receivers.iter().map(|receiver| receiver.name.clone()).collect();
        let mut review =
            AlarmReview { revision: table.revision, at: now, receivers, ..AlarmReview::default() };
        // The timers are leaky buckets, so that a flapping condition eventually raises one alarm. A
        // timer pauses while its condition is unknown.
        for (key, ms) in before.present_ms.iter().filter(|(key, _)| active(key).is_none()) {
            let leak_ms =
                if observation.is_unknown(key) { 0 } else { step_ms.div_ceil(LEAK_SLOWER) };
            let left_ms = raise_after_ms(key, config).min(*ms).checked_sub(leak_ms);
            self.present_ms.extend(left_ms.map(|ms| (key.clone(), ms)));
        }
        let mut found = BTreeSet::new();
        for finding in &observation.found {
            let key = &finding.key;
            if !found.insert(key) {
                continue;
            }
            if let Some(alarm) = active(key) {
                // Apply announces the platform's alarms by itself when their silence ends.
                let is_owed = key.tenant.is_some()
                    && !alarm.is_announced
                    && table.silenced_until(key).is_none();
                if is_owed && review.begin.len() < MAX_CHANGES {
                    review.begin.push(finding.clone());
                }
                continue;
            }
            let present_ms = before.present_ms.get(key).map_or(0, |ms| ms + step_ms);
            self.present_ms.insert(key.clone(), present_ms);
            if !table.has_room(key) {
                self.suppressed += 1;
            } else if present_ms >= raise_after_ms(key, config) && review.begin.len() < MAX_CHANGES
            {
                review.begin.push(finding.clone());
            }
        }
        for alarm in table.active.iter().chain(alerts.values()) {
            let key = &alarm.finding.key;
            if found.contains(key) || observation.is_unknown(key) {
                continue;
            }
            let absent_ms = before.absent_ms.get(&alarm.id).map_or(0, |ms| ms + step_ms);
            self.absent_ms.insert(alarm.id, absent_ms);
            if absent_ms >= Millis::from(config.clear_after).0 && review.end.len() < MAX_CHANGES {
                review.end.push(key.clone());
            }
        }
        review.changes(table).then_some(review)
    }

    /// Returns how many findings of the last observation cannot be raised because the alarm table
    /// is full.
    #[must_use]
    pub(crate) const fn suppressed(&self) -> usize {
        self.suppressed
    }
}

/// Returns how long a condition must hold. A version mismatch gets 60 times longer, because it is
/// normal during a rolling upgrade.
fn raise_after_ms(key: &AlarmKey, config: &AlarmsConfig) -> u64 {
    let times = if key.kind == AlarmKind::VersionMismatch.as_str() { 60 } else { 1 };
    Millis::from(config.raise_after).0 * times
}

/// The most time that one observation can add to a timer. A leader that was paused observed nothing
/// in the meantime.
const MAX_STEP_MS: u64 = 3_000;

/// Timers drain at a third of the rate at which they fill, so a condition that holds more than a
/// quarter of the time raises an alarm.
const LEAK_SLOWER: u64 = 3;

/// Maximum number of alarms raised, and of alarms cleared, in one command.
const MAX_CHANGES: usize = 100;
