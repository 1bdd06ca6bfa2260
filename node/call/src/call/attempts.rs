//! Per-target timings, for post-dial delay (RFC 6076 section 4.3) and trunk statistics.
//!
//! They are piggybacked on the next proposal. A new owner continues from the committed ones.

use holdline_model::{Millis, Phase, TrunkAttempt, TrunkAttempts};

use super::Call;

impl Call {
    /// Records that a target was sent its INVITE. `now` is `None` if a previous owner sent it; the
    /// earliest possible time is then assumed.
    pub(super) fn attempt_sent(&mut self, now: Option<Millis>, target: u16) {
        let Some(to) = self.record.targets.get(usize::from(target)) else { return };
        let known = &self.set_up.attempts;
        if known.iter().any(|it| it.target == target) {
            return;
        }
        let admission = &self.record.admission;
        let released = admission.at.plus_ms(admission.permit.hold_ms);
        let last_over = known.iter().filter_map(|it| it.over_ms).max().filter(|_| now.is_none());
        let sent_ms = last_over.unwrap_or_else(|| self.age_ms(now.unwrap_or(released)));
        let trunk = to.trunk.clone();
        let (rang_ms, over_ms, status) = (None, None, None);
        self.set_up.attempts.push(TrunkAttempt {
            target,
            trunk,
            sent_ms,
            rang_ms,
            over_ms,
            status,
        });
    }

    /// Records a target's response status, or `None` for a timeout.
    pub(super) fn record_attempt_result(&mut self, now: Millis, target: u16, status: Option<u16>) {
        let age_ms = Some(self.age_ms(now));
        let mut open = self.set_up.attempts.iter_mut().filter(|it| it.over_ms.is_none());
        let Some(attempt) = open.find(|it| it.target == target) else { return };
        match status {
            Some(..=100) => {}
            Some(101..=199) => attempt.rang_ms = attempt.rang_ms.or(age_ms),
            Some(200..) | None => (attempt.over_ms, attempt.status) = (age_ms, status),
        }
    }

    /// Returns the attempts to attach to the next proposal, if they differ from the committed ones.
    pub(super) fn new_attempts(&self) -> Option<TrunkAttempts> {
        let committed = &*self.record.attempts;
        let observed = self.set_up.attempts.as_slice();
        (self.record.phase == Phase::Inviting && committed != observed).then(|| observed.into())
    }

    fn age_ms(&self, now: Millis) -> u32 {
        u32::try_from(now.since(self.record.admission.at)).unwrap_or(u32::MAX)
    }
}
