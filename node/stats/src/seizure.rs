//! A seizure (ITU-T E.425): a call as its caller saw it, or as one of the trunks that it tried.

use holdline_limit::ActiveCall;
use holdline_model::{Cdr, HangupBy, Millis, Name, TrunkAttempt};

use crate::destination::destination;
use crate::{Dimension, Subject};

/// What is counted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seizure {
    /// Destination, tenant and site; and the trunk that was tried, or else the source.
    pub subject: Subject,
    /// When it began.
    pub began_at: Millis,
    /// When it ended; `None` while it lasts.
    pub ended_at: Option<Millis>,
    /// Its final status; `None` while it has none.
    pub status: Option<u16>,
    /// Until it rang or was answered, if it did and that is known.
    pub pdd_ms: Option<u32>,
    /// What is billed, once an answered call has ended.
    pub duration_ms: Option<u64>,
    /// It was answered, and hung up by caller or callee.
    pub is_completed: bool,
    /// Its status is the switch's own verdict.
    is_ours: bool,
    /// It rang at the trunk that had it last.
    has_rung: bool,
}

/// How far a seizure came.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SeizureOutcome {
    /// Answered.
    Answered,
    /// The network did its part: busy, declined, no such number, or it rang in vain.
    Reached,
    /// Anything else.
    Failed,
}

impl SeizureOutcome {
    /// The word used in metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        ["answered", "reached", "failed"][self as usize]
    }
}

impl Seizure {
    /// Those of a call that has ended.
    #[must_use]
    pub fn of_record(cdr: &Cdr) -> Vec<Self> {
        let decision = cdr.decision.as_ref();
        let to = destination(cdr.callee(), decision.and_then(|it| it.route.as_deref()));
        let attempts = &*cdr.attempts;
        let is_answered = cdr.answered_at.is_some();
        let call = Self {
            subject: subject(to, &cdr.trunk_in, &cdr.tenant, cdr.pop.clone()),
            began_at: cdr.started_at,
            ended_at: Some(cdr.ended_at),
            status: Some(if is_answered { 200 } else { cdr.cause.status }),
            pdd_ms: attempts.iter().filter_map(progress_ms).min(),
            duration_ms: is_answered.then_some(cdr.duration_ms),
            is_completed: is_answered
                && matches!(cdr.hangup_by, HangupBy::Caller | HangupBy::Callee),
            is_ours: matches!(cdr.hangup_by, HangupBy::Switch | HangupBy::Admin),
            has_rung: attempts
                .iter()
                .any(|it| it.rang_ms.is_some() && Some(&it.trunk) == cdr.trunk_out.as_ref()),
        };
        let mut all = call.at_trunks(attempts, cdr.trunk_out.as_ref());
        // A call whose redirection we follow goes on as another record, and its caller sees one call.
        if !(call.is_ours && matches!(call.status, Some(300..=399))) {
            all.push(call);
        }
        all
    }

    /// Those of a call that is up or being set up.
    #[must_use]
    pub fn of_live(up: &ActiveCall) -> Vec<Self> {
        let to = destination(&up.called, up.route.as_deref());
        let attempts = &*up.attempts;
        let call = Self {
            subject: subject(to, &up.trunk, &up.tenant, up.pop.clone()),
            began_at: up.started_at,
            status: attempts.iter().any(is_success).then_some(200),
            pdd_ms: attempts.iter().filter_map(progress_ms).min(),
            ..Self::default()
        };
        let present = up.trunk_out.as_ref();
        let mut all = call.at_trunks(attempts, present);
        // Nothing was committed since its INVITE left.
        let unheard = present.filter(|trunk| attempts.iter().all(|it| it.trunk != **trunk));
        all.extend(unheard.map(|trunk| call.at(trunk)));
        all.push(call);
        all
    }

    /// How far it came; `None` while it has no final status.
    #[must_use]
    pub fn outcome(&self) -> Option<SeizureOutcome> {
        Some(match self.status? {
            200..=299 => SeizureOutcome::Answered,
            _ if self.is_ours => SeizureOutcome::Failed,
            404 | 410 | 480 | 484 | 486 | 600 | 603 | 604 => SeizureOutcome::Reached,
            408 | 487 if self.has_rung => SeizureOutcome::Reached,
            _ => SeizureOutcome::Failed,
        })
    }

    /// One for each trunk: challenges, forks and further addresses of a trunk are one attempt at it.
    fn at_trunks(&self, attempts: &[TrunkAttempt], present: Option<&Name>) -> Vec<Self> {
        let mut all = Vec::with_capacity(2);
        for (index, first) in attempts.iter().enumerate() {
            if attempts.iter().take(index).any(|it| it.trunk == first.trunk) {
                continue;
            }
            let own = || attempts.iter().filter(|it| it.trunk == first.trunk);
            let last = own().max_by_key(|it| is_success(it)).unwrap_or(first);
            let mut seizure = self.at(&first.trunk);
            seizure.began_at = self.began_at.plus_ms(first.sent_ms.into());
            seizure.pdd_ms =
                own().filter_map(progress_ms).min().map(|ms| ms.saturating_sub(first.sent_ms));
            seizure.has_rung = seizure.pdd_ms.is_some();
            let has_the_call =
                present == Some(&first.trunk) && matches!(self.status, None | Some(200));
            if !has_the_call {
                let over_at = last.over_ms.map(|ms| self.began_at.plus_ms(ms.into()));
                // Silence is a timeout; who was not waited for was cancelled.
                seizure.status = last.status.or(Some(if over_at.is_some() { 408 } else { 487 }));
                seizure.ended_at = over_at.or(self.ended_at);
                (seizure.duration_ms, seizure.is_completed, seizure.is_ours) = (None, false, false);
            }
            all.push(seizure);
        }
        all
    }

    fn at(&self, trunk: &Name) -> Self {
        let subject = self.subject.clone().with(Dimension::Source, None);
        Self { subject: subject.with(Dimension::Trunk, Some(trunk.clone())), ..*self }
    }
}

fn subject(destination: Name, source: &Name, tenant: &Name, pop: Name) -> Subject {
    Subject::default()
        .with(Dimension::Destination, Some(destination))
        .with(Dimension::Source, Some(source.clone()))
        .with(Dimension::Tenant, Some(tenant.clone()))
        .with(Dimension::Pop, Some(pop))
}

const fn is_success(attempt: &TrunkAttempt) -> bool {
    matches!(attempt.status, Some(200..=299))
}

/// When it rang, or was answered without ringing.
fn progress_ms(attempt: &TrunkAttempt) -> Option<u32> {
    attempt.rang_ms.or(attempt.over_ms.filter(|_| is_success(attempt)))
}
