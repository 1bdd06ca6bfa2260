//! How many of its calls a trunk puts through: the network effectiveness ratio (NER, ITU-T E.425), as an exponentially
//! weighted mean. A callee who is busy or unknown is not the trunk's fault.

use super::InviteOutcome;

/// The mean, in hundredths of a percent; `None` before the first call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Quality(Option<u32>);

impl Quality {
    pub(super) fn heard(&mut self, outcome: InviteOutcome) {
        let value = match outcome {
            // The call goes on at this trunk, or the caller has given up.
            InviteOutcome::First { .. }
            | InviteOutcome::OtherPlace
            | InviteOutcome::Failed { status: 401 | 407 | 422 | 487, .. } => return,
            InviteOutcome::Silent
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
    fn only_the_network_s_failures_count_and_they_are_forgotten() {
        let mut quality = Quality::default();
        let mut after = |status, calls| {
            (0..calls)
                .for_each(|_| quality.heard(InviteOutcome::Failed { status, retry_after_s: None }));
            quality.percent()
        };
        assert_eq!(
            [after(407, 1), after(486, 9), after(503, 22), after(486, 200)],
            [None, Some(100), Some(50), Some(100)]
        );
    }
}
