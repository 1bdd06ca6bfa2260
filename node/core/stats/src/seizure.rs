//! A seizure (ITU-T E.425) is one call attempt, as seen by the caller or by one of the trunks that
//! were tried.

use holdline_limit::ActiveCall;
use holdline_model::access::SELFTEST_TENANT;
use holdline_model::media::MediaQuality;
use holdline_model::rejected::RejectedGroup;
use holdline_model::{Cdr, HangupBy, Millis, Name, StirResult, TransferKind, TrunkAttempt};

use crate::destination::destination;
use crate::{Dimension, Subject};

/// The unit that statistics count.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seizure {
    /// Destination, tenant and PoP, plus the outbound trunk for an attempt on a trunk, or the
    /// inbound trunk for the caller's view.
    pub subject: Subject,
    pub started_at: Millis,
    /// `None` while the seizure is active.
    pub ended_at: Option<Millis>,
    /// The final SIP status code, once there is one.
    pub status: Option<u16>,
    /// Post-dial delay: time until ringing, or until the answer if there was no ringing.
    pub pdd_ms: Option<u32>,
    /// The billed duration, set when an answered call has ended.
    pub duration_ms: Option<u64>,
    /// True if the call was answered and then hung up by the caller or the callee.
    pub is_completed: bool,
    /// The result of STIR/SHAKEN verification, set when a verified call has ended.
    pub stir: Option<StirResult>,
    /// The audio received from the trunk, or from the caller in its view. Set when a relayed call has
    /// ended.
    pub quality: Option<MediaQuality>,
    /// True if the switch or an operator, not a peer, ended the call.
    is_ended_locally: bool,
    /// True if the last trunk that was tried signaled ringing.
    has_rung: bool,
}

/// The result of a seizure, as classified for ASR and NER.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SeizureOutcome {
    Answered,
    /// The network reached the callee's side: busy, declined, unknown number, or no answer after
    /// ringing.
    Reached,
    /// Any other failure.
    Failed,
}

impl SeizureOutcome {
    /// Returns the value of the `outcome` metric label.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        ["answered", "reached", "failed"][self as usize]
    }
}

impl Seizure {
    /// Returns the seizures of a call that has ended.
    #[must_use]
    pub fn from_cdr(cdr: &Cdr) -> Vec<Self> {
        // Its INVITE is an attempt in another CDR.
        let is_secondary = matches!(
            cdr.details.kind,
            Some(TransferKind::Surplus | TransferKind::Inbound | TransferKind::Caller)
        );
        if is_secondary || cdr.tenant.as_str() == SELFTEST_TENANT {
            return Vec::new();
        }
        let decision = cdr.decision.as_ref();
        let to = destination(cdr.callee(), decision.and_then(|decision| decision.route.as_deref()));
        let attempts = &*cdr.attempts;
        let is_answered = cdr.answered_at.is_some();
        let media = cdr.details.media.as_deref().filter(|_| is_answered);
        let call = Self {
            subject: subject(to, &cdr.trunk_in, &cdr.tenant, cdr.pop.clone()),
            started_at: cdr.started_at,
            ended_at: Some(cdr.ended_at),
            status: Some(if is_answered { 200 } else { cdr.cause.status }),
            pdd_ms: attempts.iter().filter_map(progress_ms).min(),
            duration_ms: is_answered.then_some(cdr.duration_ms),
            is_completed: is_answered
                && matches!(cdr.hangup_by, HangupBy::Caller | HangupBy::Callee),
            stir: decision.and_then(|decision| Some(decision.verification.as_ref()?.result)),
            quality: media.map(|media| media.caller),
            is_ended_locally: matches!(cdr.hangup_by, HangupBy::Switch | HangupBy::Admin),
            has_rung: attempts.iter().any(|attempt| {
                attempt.rang_ms.is_some() && Some(&attempt.trunk) == cdr.trunk_out.as_ref()
            }),
        };
        let mut all = call.at_trunks(attempts, cdr.trunk_out.as_ref());
        for seizure in &mut all {
            seizure.quality = seizure.duration_ms.and(media).map(|media| media.callee);
        }
        // A call whose redirection we follow goes on as another record, and its caller sees one call.
        let is_redirected = call.is_ended_locally && matches!(call.status, Some(300..=399));
        if !is_redirected && cdr.details.kind != Some(TransferKind::Rescue) {
            all.push(call);
        }
        all
    }

    /// Returns the seizures of a call that is established or being set up.
    #[must_use]
    pub fn of_live(up: &ActiveCall) -> Vec<Self> {
        if up.tenant().as_str() == SELFTEST_TENANT {
            return Vec::new();
        }
        let to = destination(&up.called, up.route.as_deref());
        let attempts = &*up.attempts;
        let call = Self {
            subject: subject(to, &up.trunk, up.tenant(), up.pop.clone()),
            started_at: up.started_at,
            status: attempts.iter().any(is_success).then_some(200),
            pdd_ms: attempts.iter().filter_map(progress_ms).min(),
            ..Self::default()
        };
        let current = up.trunk_out.as_ref();
        let mut all = call.at_trunks(attempts, current);
        // The current trunk has no attempt in the record if nothing was committed since its INVITE
        // was sent.
        let uncommitted =
            current.filter(|trunk| attempts.iter().all(|attempt| attempt.trunk != **trunk));
        all.extend(uncommitted.map(|trunk| call.at(trunk)));
        all.push(call);
        all
    }

    /// Returns the seizure that stands for each call of a rejected group.
    #[must_use]
    pub fn of_rejected(group: &RejectedGroup) -> Self {
        let RejectedGroup { tenant, trunk, pop, destination, status, .. } = group;
        Self {
            subject: subject(destination.clone(), trunk, tenant, pop.clone()),
            status: Some(*status),
            is_ended_locally: true,
            ..Self::default()
        }
    }

    /// Returns the outcome, or `None` if there is no final status code yet.
    #[must_use]
    pub fn outcome(&self) -> Option<SeizureOutcome> {
        Some(match self.status? {
            200..=299 => SeizureOutcome::Answered,
            _ if self.is_ended_locally => SeizureOutcome::Failed,
            404 | 410 | 480 | 484 | 486 | 600 | 603 | 604 => SeizureOutcome::Reached,
            408 | 487 if self.has_rung => SeizureOutcome::Reached,
            _ => SeizureOutcome::Failed,
        })
    }

    /// Returns one seizure per trunk. Authentication retries, forks and failovers between the
    /// addresses of a trunk count as one attempt.
    fn at_trunks(&self, attempts: &[TrunkAttempt], current: Option<&Name>) -> Vec<Self> {
        let mut all = Vec::with_capacity(2);
        for (index, first) in attempts.iter().enumerate() {
            if attempts.iter().take(index).any(|attempt| attempt.trunk == first.trunk) {
                continue;
            }
            let own = || attempts.iter().filter(|attempt| attempt.trunk == first.trunk);
            let last = own().max_by_key(|attempt| is_success(attempt)).unwrap_or(first);
            let mut seizure = self.at(&first.trunk);
            seizure.started_at = self.started_at.plus_ms(first.sent_ms.into());
            seizure.pdd_ms =
                own().filter_map(progress_ms).min().map(|ms| ms.saturating_sub(first.sent_ms));
            seizure.has_rung = seizure.pdd_ms.is_some();
            let has_the_call =
                current == Some(&first.trunk) && matches!(self.status, None | Some(200));
            if !has_the_call {
                let over_at = last.over_ms.map(|ms| self.started_at.plus_ms(ms.into()));
                // Without a final response, an attempt that ended counts as a timeout, and one that
                // did not as canceled.
                seizure.status = last.status.or(Some(if over_at.is_some() { 408 } else { 487 }));
                seizure.ended_at = over_at.or(self.ended_at);
                seizure.duration_ms = None;
                seizure.is_completed = false;
                seizure.is_ended_locally = false;
            }
            all.push(seizure);
        }
        all
    }

    fn at(&self, trunk: &Name) -> Self {
        let subject = self.subject.clone().with(Dimension::TrunkIn, None);
        Self { subject: subject.with(Dimension::Trunk, Some(trunk.clone())), ..*self }
    }
}

fn subject(destination: Name, source: &Name, tenant: &Name, pop: Name) -> Subject {
    Subject::default()
        .with(Dimension::Destination, Some(destination))
        .with(Dimension::TrunkIn, Some(source.clone()))
        .with(Dimension::Tenant, Some(tenant.clone()))
        .with(Dimension::Pop, Some(pop))
}

const fn is_success(attempt: &TrunkAttempt) -> bool {
    matches!(attempt.status, Some(200..=299))
}

/// Returns when the attempt started ringing, or when it was answered without ringing.
fn progress_ms(attempt: &TrunkAttempt) -> Option<u32> {
    attempt.rang_ms.or(attempt.over_ms.filter(|_| is_success(attempt)))
}
