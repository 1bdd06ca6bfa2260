//! Sums over seizures, and the ratios derived from them (RFC 6076 section 4, ITU-T E.425).

use holdline_model::StirResult;
use holdline_model::rejected::RejectedGroup;
use serde::{Deserialize, Serialize};

use crate::counts::SparseCounts;
use crate::{Seizure, SeizureOutcome};

/// Counters for a set of seizures. Tallies can be merged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    statuses: SparseCounts,
    pdd: SparseCounts,
    stir: SparseCounts,
    reached: u64,
    /// Answered calls that have ended.
    ended: u64,
    /// Answered calls that the caller or the callee hung up.
    pub completed: u64,
    /// Total duration of the answered calls that have ended.
    pub duration_ms: u64,
    /// The relayed calls that had audio, by MOS in tenths.
    mos: SparseCounts,
    /// The RTP packets that those calls received, and that they lost.
    packets: u64,
    lost: u64,
    /// Seizures that have no final status code yet. No other counter includes them.
    #[serde(skip)]
    pub pending: u64,
    /// Seizures that the switch rejected before it dialed anybody. They are not stored in rollups.
    #[serde(skip)]
    pub rejected: u64,
}

/// A fraction of two counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ratio {
    pub part: u64,
    pub whole: u64,
}

impl Ratio {
    /// Returns the percentage, rounded to two decimals, or `None` if `whole` is 0.
    #[must_use]
    pub fn percent(self) -> Option<f64> {
        (self.whole > 0).then(|| (self.share() * 10_000.0).round() / 100.0)
    }

    pub(crate) fn share(self) -> f64 {
        self.part as f64 / self.whole.max(1) as f64
    }

    pub(crate) const fn plus(self, other: Self) -> Self {
        Self { part: self.part + other.part, whole: self.whole + other.whole }
    }
}

impl Tally {
    pub(crate) fn add(&mut self, seizure: &Seizure) {
        let Some(status) = seizure.status else {
            self.pending += 1;
            return;
        };
        self.statuses.add(status.into(), 1);
        if let Some(ms) = seizure.pdd_ms {
            self.pdd.add(bin(ms.into()), 1);
        }
        if let Some(result) = seizure.stir {
            self.stir.add(result as u64, 1);
        }
        if let Some(quality) = seizure.quality
            && let Some(mos) = quality.mos()
        {
            self.mos.add((mos * 10.0).round() as u64, 1);
            self.packets = self.packets.saturating_add(quality.packets);
            self.lost = self.lost.saturating_add(quality.lost);
        }
        self.reached += u64::from(seizure.outcome() == Some(SeizureOutcome::Reached));
        self.ended += u64::from(seizure.duration_ms.is_some());
        self.completed += u64::from(seizure.is_completed);
        self.duration_ms = self.duration_ms.saturating_add(seizure.duration_ms.unwrap_or(0));
    }

    pub(crate) fn add_rejected(&mut self, group: &RejectedGroup, count: u64) {
        self.rejected += count;
        if !group.has_cdr {
            self.statuses.add(group.status.into(), count);
        }
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.statuses.merge(&other.statuses);
        self.pdd.merge(&other.pdd);
        self.stir.merge(&other.stir);
        self.mos.merge(&other.mos);
        self.packets = self.packets.saturating_add(other.packets);
        self.lost = self.lost.saturating_add(other.lost);
        self.reached += other.reached;
        self.ended += other.ended;
        self.completed += other.completed;
        self.duration_ms = self.duration_ms.saturating_add(other.duration_ms);
        self.pending += other.pending;
        self.rejected += other.rejected;
    }

    /// Returns each final status code with its count, in ascending order.
    pub fn statuses(&self) -> impl Iterator<Item = (u16, u64)> {
        self.statuses.iter().map(|(status, count)| (status as u16, count))
    }

    /// Returns each result of STIR/SHAKEN verification that occurred, with its count.
    pub fn stir_results(&self) -> impl Iterator<Item = (StirResult, u64)> {
        self.stir
            .iter()
            .filter_map(|(key, count)| Some((*StirResult::ALL.get(key as usize)?, count)))
    }

    /// Returns the number of seizures that have a final status code.
    #[must_use]
    pub fn attempts(&self) -> u64 {
        self.statuses.sum(|_| true)
    }

    /// Returns the number of seizures with a 2xx status code.
    #[must_use]
    pub fn answered(&self) -> u64 {
        self.asr().part
    }

    /// Returns the answer-seizure ratio (ASR).
    #[must_use]
    pub fn asr(&self) -> Ratio {
        self.ratio(|status| status / 100 == 2)
    }

    /// Returns the network effectiveness ratio (NER).
    #[must_use]
    pub fn ner(&self) -> Ratio {
        Ratio { part: self.answered() + self.reached, whole: self.attempts() }
    }

    /// Returns the session establishment effectiveness ratio (SEER, RFC 6076 section 4.7).
    #[must_use]
    pub fn seer(&self) -> Ratio {
        Ratio {
            part: self.statuses.sum(|status| matches!(status, 200..=299 | 480 | 486 | 600 | 603)),
            whole: self.statuses.sum(|status| status / 100 != 3),
        }
    }

    /// Returns the share of ineffective session attempts (ISA, RFC 6076 section 4.8).
    #[must_use]
    pub fn isa(&self) -> Ratio {
        self.ratio(|status| matches!(status, 408 | 500 | 503 | 504))
    }

    /// Returns the average call duration (ACD).
    #[must_use]
    pub const fn acd_ms(&self) -> Option<u64> {
        self.duration_ms.checked_div(self.ended)
    }

    /// Returns the mean MOS of the relayed calls, rounded to two decimals.
    #[must_use]
    pub fn mos(&self) -> Option<f64> {
        let tenths: u64 = self.mos.iter().map(|(tenths, count)| tenths * count).sum();
        let calls = self.good_audio().whole;
        (calls > 0).then(|| (tenths as f64 * 10.0 / calls as f64).round() / 100.0)
    }

    /// Returns the lost share of the RTP packets of the relayed calls.
    #[must_use]
    pub const fn loss(&self) -> Ratio {
        Ratio { part: self.lost, whole: self.packets.saturating_add(self.lost) }
    }

    /// Returns the share of relayed calls with a MOS of at least 4.0. Below that, some users are
    /// dissatisfied (ITU-T G.107 annex B).
    pub(crate) fn good_audio(&self) -> Ratio {
        Ratio { part: self.mos.sum(|tenths| tenths >= 40), whole: self.mos.sum(|_| true) }
    }

    /// Returns a percentile (1 to 100) of the post-dial delay, by nearest rank. The error is at
    /// most 1/16 of the value.
    #[must_use]
    pub fn pdd_ms(&self, percentile: u64) -> Option<u64> {
        let rank = (self.pdd.sum(|_| true) * percentile).div_ceil(100);
        let mut seen = 0;
        self.pdd.iter().find_map(|(bin, count)| {
            seen += count;
            (seen >= rank).then(|| middle_ms(bin))
        })
    }

    /// Returns the share of seizures whose post-dial delay is at most `ms`, among those that have
    /// one.
    pub(crate) fn rang_within(&self, ms: u64) -> Ratio {
        Ratio { part: self.pdd.sum(|key| key <= bin(ms)), whole: self.pdd.sum(|_| true) }
    }

    pub(crate) fn ratio(&self, is_status: impl Fn(u64) -> bool) -> Ratio {
        Ratio { part: self.statuses.sum(is_status), whole: self.attempts() }
    }
}

/// Returns the histogram bin of a delay. Each power of two has eight bins.
fn bin(ms: u64) -> u64 {
    let shift = u64::from(ms.max(8).ilog2() - 3);
    shift * 8 + (ms >> shift)
}

const fn middle_ms(bin: u64) -> u64 {
    let shift = (bin / 8).saturating_sub(1);
    ((bin - shift * 8) << shift) + (1 << shift) / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_of_a_binned_delay_is_at_most_one_sixteenth() {
        for ms in (0..70_000).chain([u64::from(u32::MAX)]) {
            assert!(middle_ms(bin(ms)).abs_diff(ms) * 16 <= ms && bin(ms) < 256, "{ms}");
        }
    }
}
