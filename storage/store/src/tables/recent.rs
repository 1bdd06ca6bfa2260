//! A cache of the decoded calls that are being set up. Their commands arrive close together, and each starts by
//! reading the record that the previous one wrote.
//!
//! The cache has two generations. Writes go to the young one. When it is full, it replaces the old
//! one. A lookup removes the record, because the caller is about to write it again.
//!
//! Invariant: each cached record equals the one that apply last wrote. A batch that is dropped
//! clears the cache.

use std::collections::HashMap;
use std::mem;

use holdline_model::{CallId, CallRecord, Phase};

/// The maximum number of calls per generation. The cache holds up to about 16,000 records of 2 to 3
/// KiB.
const GENERATION: usize = 8_192;

/// Decoded call records by ID.
#[derive(Debug, Default)]
pub(super) struct RecentCalls {
    young: HashMap<CallId, Box<CallRecord>>,
    old: HashMap<CallId, Box<CallRecord>>,
}

impl RecentCalls {
    /// Removes and returns a call's record, if it is cached.
    pub(super) fn take(&mut self, call: CallId) -> Option<CallRecord> {
        self.young.remove(&call).or_else(|| self.old.remove(&call)).map(|record| *record)
    }

    /// Caches a written record, or evicts it if `record` is `None`. Established and finished calls
    /// are not cached, because their next command is far off.
    pub(super) fn written(&mut self, call: CallId, record: Option<CallRecord>) {
        self.old.remove(&call);
        let is_in_setup =
            |record: &CallRecord| matches!(record.phase, Phase::Inviting | Phase::Answered);
        let Some(record) = record.filter(is_in_setup) else {
            self.young.remove(&call);
            return;
        };
        if self.young.len() >= GENERATION {
            self.old = mem::take(&mut self.young);
        }
        self.young.insert(call, Box::new(record));
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::formats::samples::{call, call_id};

    fn record(nonce: u64, phase: Phase) -> Option<CallRecord> {
        Some(call(call_id(1, nonce), phase))
    }

    #[test]
    fn a_lookup_removes_the_record() {
        let mut recent = RecentCalls::default();
        let id = call_id(1, 7);
        recent.written(id, record(7, Phase::Answered));
        assert_eq!(recent.take(id), record(7, Phase::Answered));
        assert_eq!(recent.take(id), None);
    }

    #[test]
    fn an_established_or_deleted_call_is_evicted() {
        let mut recent = RecentCalls::default();
        let id = call_id(1, 7);
        recent.written(id, record(7, Phase::Answered));
        recent.written(id, record(7, Phase::Confirmed));
        assert_eq!(recent.take(id), None);
        recent.written(id, record(7, Phase::Answered));
        recent.written(id, None);
        assert_eq!(recent.take(id), None);
    }

    #[test]
    fn the_newest_record_wins_over_both_generations() {
        let mut recent = RecentCalls::default();
        let id = call_id(1, 7);
        recent.written(id, record(7, Phase::Inviting));
        for nonce in 100..100 + GENERATION as u64 {
            recent.written(call_id(1, nonce), record(nonce, Phase::Inviting));
        }
        assert!(recent.old.contains_key(&id), "the record must have moved to the old generation");
        recent.written(id, record(7, Phase::Answered));
        assert_eq!(recent.take(id), record(7, Phase::Answered));
        assert_eq!(recent.take(id), None);
    }

    #[test]
    fn the_cache_is_bounded() {
        let mut recent = RecentCalls::default();
        for nonce in 0..3 * GENERATION as u64 {
            recent.written(call_id(1, nonce), record(nonce, Phase::Inviting));
            assert!(recent.young.len() <= GENERATION && recent.old.len() <= GENERATION);
        }
        assert_eq!(recent.take(call_id(1, 0)), None, "the oldest records must be evicted");
    }
}
