//! Reports the outcome of each attempt for trunk health tracking.
//!
//! Nothing here is replicated. A new owner retransmits the INVITE and reports the result, but no
//! latency, because it does not know when the INVITE was first sent.

use holdline_model::Millis;
use holdline_model::hash::fnv1a;
use holdline_sip::message::{HeaderName, Message};

use super::{Call, Ctx};
use crate::dialogs::without_parameters;
use crate::messages::status_of;
use crate::{Event, USERS};
use holdline_routing::{CallOutcome, InviteOutcome};

/// Tracks which reports have been made for one attempt.
#[derive(Clone, Copy, Debug)]
pub(super) struct TrunkReport {
    /// When this owner sent the INVITE.
    since: Option<Millis>,
    /// The latency of the first response has been reported.
    is_latency_reported: bool,
    /// Success or failure has been reported.
    is_outcome_reported: bool,
}

impl TrunkReport {
    /// Creates the state for an attempt that a previous owner started.
    pub(super) const fn none() -> Self {
        Self { since: None, is_latency_reported: false, is_outcome_reported: false }
    }

    pub(super) fn begun(now: Millis) -> Self {
        Self { since: Some(now), ..Self::none() }
    }
}

impl Call {
    /// Reports a trunk's response to our INVITE.
    pub(super) fn on_trunk_response(&mut self, ctx: &mut Ctx<'_>, attempt: u16, message: &Message) {
        let Some(mut report) = self.branch(attempt).map(|branch| branch.report) else { return };
        if let Some(since) = report.since.filter(|_| !report.is_latency_reported) {
            report.is_latency_reported = true;
            self.report_trunk_outcome(
                ctx,
                attempt,
                report,
                InviteOutcome::First { after_ms: ctx.now.since(since) },
            );
        }
        let result = match status_of(message) {
            // A 100 comes from the next hop and does not show that the trunk can complete calls.
            100 => None,
            101..=299 => Some(InviteOutcome::Progress),
            503 if self.has_other_address(attempt) => Some(InviteOutcome::AddressFailed),
            status => Some(InviteOutcome::Failed { status, retry_after_s: retry_after(message) }),
        };
        if let Some(result) = result
            && (!report.is_outcome_reported
                || matches!(
                    result,
                    InviteOutcome::Failed { status: 503, .. } | InviteOutcome::AddressFailed
                ))
        {
            report.is_outcome_reported = true;
            self.report_trunk_outcome(ctx, attempt, report, result);
        }
        if let Some(branch) = self.branch(attempt) {
            branch.report = report;
        }
    }

    /// Reports that a trunk did not respond in time.
    pub(super) fn trunk_silent(&mut self, ctx: &mut Ctx<'_>, attempt: u16) {
        let report = self.branch(attempt).map_or_else(TrunkReport::none, |branch| branch.report);
        if !report.is_latency_reported && !report.is_outcome_reported {
            if let Some(branch) = self.branch(attempt) {
                branch.report.is_outcome_reported = true;
            }
            let is_one_of_many = self.has_other_address(attempt);
            let result =
                if is_one_of_many { InviteOutcome::AddressFailed } else { InviteOutcome::TimedOut };
            self.report_trunk_outcome(ctx, attempt, report, result);
        }
    }

    fn report_trunk_outcome(
        &self,
        ctx: &mut Ctx<'_>,
        attempt: u16,
        report: TrunkReport,
        result: InviteOutcome,
    ) {
        let Some(target) = self.record.targets.get(usize::from(attempt)) else { return };
        let tried_at = report.since.unwrap_or(ctx.now);
        let (trunk, peer) = (target.trunk.clone(), target.flow.peer);
        let admission = &self.record.admission;
        let is_users = admission.trunk.as_str() == USERS;
        let user = is_users.then(|| fnv1a(without_parameters(&admission.from).as_bytes()));
        ctx.event(Event::Trunk(CallOutcome { trunk, tried_at, peer, user, result }));
    }
}

/// Parses the seconds of Retry-After, ignoring any comment or parameters (RFC 3261 section 20.33).
fn retry_after(message: &Message) -> Option<u32> {
    let value = std::str::from_utf8(message.header(HeaderName::RetryAfter)?).ok()?;
    let digits = value.trim_start().split(|c: char| !c.is_ascii_digit()).next()?;
    digits.parse().ok()
}
