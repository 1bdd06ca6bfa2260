//! The network effectiveness ratio of a trunk (NER, ITU-T E.425), as an exponentially weighted
//! moving average. A busy or unknown callee does not count against the trunk.

use super::InviteOutcome;

/// The average in hundredths of a percent. `None` before the first call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Quality(Option<u32>);

impl Quality {
    pub(super) fn record(&mut self, outcome: InviteOutcome) {
        let value = match outcome {
            // Not a final outcome: the call continues on this trunk, or the caller cancelled.
            InviteOutcome::First { .. }
            | InviteOutcome::AddressFailed
            | InviteOutcome::Dead
            | InviteOutcome::Failed { status: 401 | 407 | 422 | 487, .. } => return,
            InviteOutcome::TimedOut
            | InviteOutcome::Slow
            | InviteOutcome::Unreachable
            | InviteOutcome::Failed { status: 402 | 403 | 408 | 500..=599, .. } => 0,
            InviteOutcome::Progress | InviteOutcome::Failed { .. } => ALL,
        };
        let mean = self.0.unwrap_or(ALL);
        self.0 = Some((mean * (WEIGHT - 1) + value) / WEIGHT);
    }

    pub(super) fn percent(self) -> Option<u8> {
        u8::try_from((self.0? + 50) / 100).ok()
    }
}

const ALL: u32 = 10_000;
const WEIGHT: u32 = 32;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_network_failures_lower_the_quality_and_they_decay() {
        let mut quality = Quality::default();
        let mut after = |status, calls| {
            (0..calls).for_each(|_| {
                quality.record(InviteOutcome::Failed { status, retry_after_s: None })
            });
            quality.percent()
        };
        assert_eq!(
            [after(407, 1), after(486, 9), after(503, 22), after(486, 200)],
            [None, Some(100), Some(50), Some(100)]
        );
    }
}
