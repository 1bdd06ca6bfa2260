//! CPS and concurrent calls within one minute, at one-second resolution.

use holdline_model::Millis;
use serde::{Deserialize, Serialize};

use crate::counts::SparseCounts;

/// The peak load of a period. Adding calls never lowers it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peak {
    /// Highest number of calls started in one second.
    pub cps: u32,
    /// Highest number of concurrent calls, sampled once per second. At least 1 if any call started.
    pub calls: u32,
}

impl Peak {
    pub(crate) fn raise(&mut self, other: Self) {
        *self = Self { cps: self.cps.max(other.cps), calls: self.calls.max(other.calls) };
    }
}

/// Three counts per second: the calls that left and joined the set of concurrent calls at the start
/// of that second, and the calls that started during it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MinuteLoad(SparseCounts);

impl MinuteLoad {
    /// Adds the part of a call that falls in the minute starting at `minute`.
    pub(crate) fn add(&mut self, minute: Millis, started_at: Millis, ended_at: Option<Millis>) {
        if started_at >= minute && started_at.since(minute) < 60_000 {
            self.0.add(started_at.since(minute) / 1_000 * KINDS + STARTED, 1);
        }
        let second = |at: Millis| at.since(minute).div_ceil(1_000).min(60);
        let joined = second(started_at);
        let left = ended_at.map_or(60, second);
        if joined < left {
            self.0.add(joined * KINDS + JOINED, 1);
            self.0.add(left * KINDS + LEFT, 1);
        }
    }

    /// Adds calls that span the whole minute.
    pub(crate) fn carry(&mut self, calls: u64) {
        self.0.add(JOINED, calls);
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.0.merge(&other.0);
    }

    /// Returns the number of calls that started in the selected seconds (0 to 59).
    pub(crate) fn started(&self, is_second: impl Fn(u64) -> bool) -> u64 {
        self.0.sum(|key| key % KINDS == STARTED && is_second(key / KINDS))
    }

    pub(crate) fn peak(&self) -> Peak {
        let mut peak = Peak::default();
        let mut calls = 0_u32;
        for (key, count) in self.0.iter() {
            let count = u32::try_from(count).unwrap_or(u32::MAX);
            match key % KINDS {
                LEFT => calls = calls.saturating_sub(count),
                JOINED => calls = calls.saturating_add(count),
                _ => peak.raise(Peak { cps: count, calls: 1 }),
            }
            peak.calls = peak.calls.max(calls);
        }
        peak
    }
}

const LEFT: u64 = 0;
const JOINED: u64 = 1;
const STARTED: u64 = 2;
const KINDS: u64 = 3;
