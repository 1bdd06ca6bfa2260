//! The load of one minute, second by second: calls begun, and calls at once.

use holdline_model::Millis;
use serde::{Deserialize, Serialize};

use crate::counts::SparseCounts;

/// The highest load. Further calls only ever raise it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peak {
    /// Calls begun in one second.
    pub cps: u32,
    /// Calls at once at a full second; at least 1 if any began.
    pub calls: u32,
}

impl Peak {
    pub(crate) fn raise(&mut self, other: Self) {
        *self = Self { cps: self.cps.max(other.cps), calls: self.calls.max(other.calls) };
    }
}

/// For each second, how many calls have gone and come by its begin, and how many begin in it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MinuteLoad(SparseCounts);

impl MinuteLoad {
    /// Adds what a call has in the minute that begins at `minute`.
    pub(crate) fn add(&mut self, minute: Millis, began_at: Millis, ended_at: Option<Millis>) {
        if began_at >= minute && began_at.since(minute) < 60_000 {
            self.0.add(began_at.since(minute) / 1_000 * KINDS + BEGUN, 1);
        }
        let second = |at: Millis| at.since(minute).div_ceil(1_000).min(60);
        let (came, went) = (second(began_at), ended_at.map_or(60, second));
        if came < went {
            self.0.add(came * KINDS + CAME, 1);
            self.0.add(went * KINDS + WENT, 1);
        }
    }

    /// Adds calls that last all through it.
    pub(crate) fn carry(&mut self, calls: u64) {
        self.0.add(CAME, calls);
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.0.merge(&other.0);
    }

    /// Calls begun in these of its seconds.
    pub(crate) fn begun(&self, is_second: impl Fn(u64) -> bool) -> u64 {
        self.0.sum(|key| key % KINDS == BEGUN && is_second(key / KINDS))
    }

    pub(crate) fn peak(&self) -> Peak {
        let (mut peak, mut calls) = (Peak::default(), 0_u32);
        for (key, count) in self.0.iter() {
            let count = u32::try_from(count).unwrap_or(u32::MAX);
            match key % KINDS {
                WENT => calls = calls.saturating_sub(count),
                CAME => calls = calls.saturating_add(count),
                _ => peak.raise(Peak { cps: count, calls: 1 }),
            }
            peak.calls = peak.calls.max(calls);
        }
        peak
    }
}

const WENT: u64 = 0;
const CAME: u64 = 1;
const BEGUN: u64 = 2;
const KINDS: u64 = 3;
