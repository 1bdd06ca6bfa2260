//! The verdict on one call: the [`Diagnosis`] of its end reason, with its status and details. Traces,
//! calls and test calls all show this one sentence.

use holdline_model::{Cause, EndReason};
use holdline_sip::message::reason_phrase;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::text::MAX_TEXT_BYTES;
use crate::{Blame, CallEnding, Diagnosis, EndingPhase, printable};

/// The diagnosis of how a call ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TraceVerdict {
    /// True if the call was not answered or was dropped.
    pub failed: bool,
    /// The party responsible for the outcome.
    pub blame: Blame,
    /// One sentence that states where the problem is, what happened and what to do.
    pub text: String,
}

impl TraceVerdict {
    /// Returns the verdict for an operator.
    #[must_use]
    pub fn new(ending: &CallEnding) -> Self {
        let Cause { reason, status, .. } = ending.cause;
        let Diagnosis { blame, explanation, next_step } =
            Diagnosis::new(reason, ending.trunk.as_deref());
        let failed = status >= 300 || blame.is_failure();
        let heading = match blame {
            Blame::NoFault if failed => "No fault",
            Blame::NoFault => "Answered",
            Blame::Caller => "Caller problem",
            Blame::Callee => "Callee problem",
            Blame::Endpoint => "Endpoint problem",
            Blame::Trunk => "Trunk problem",
            Blame::Account => "Account problem",
            Blame::Application => "Application problem",
            Blame::Configuration => "Configuration",
            Blame::Switch => "Cluster problem",
        };
        let detail = ending.detail().map(|text| &text[..text.floor_char_boundary(MAX_TEXT_BYTES)]);
        let what = match detail {
            Some(user) if ending.phase == EndingPhase::Registration => {
                format!("{user} could not register, because {explanation} ({status})")
            }
            Some(detail) if status >= 300 => format!("{explanation} ({status}: {detail})"),
            Some(detail) => format!("{explanation} ({detail})"),
            None if status >= 300 => format!("{explanation} ({status})"),
            None => explanation,
        };
        let next_step = next_step.map(|step| format!("; {step}")).unwrap_or_default();
        Self { failed, blame, text: printable(&format!("{heading}: {what}{next_step}.")) }
    }

    /// Returns the verdict for the call's tenant, whose trunks `is_own` accepts. It names no other
    /// trunk, rule or limit, and repeats no peer's reason phrase.
    #[must_use]
    pub fn for_tenant(ending: &CallEnding, is_own: impl Fn(&str) -> bool) -> Self {
        if ending.phase == EndingPhase::Registration {
            return Self::new(ending);
        }
        let shown = CallEnding {
            cause: tenant_cause(&ending.cause),
            phase: ending.phase,
            trunk: ending.trunk.clone().filter(|trunk| is_own(trunk)),
        };
        let verdict = Self::new(&shown);
        let is_providers = match verdict.blame {
            Blame::NoFault
            | Blame::Caller
            | Blame::Callee
            | Blame::Endpoint
            | Blame::Account
            | Blame::Application => false,
            Blame::Trunk => shown.trunk.is_none(),
            Blame::Configuration | Blame::Switch => true,
        };
        if !is_providers {
            return verdict;
        }
        let Cause { reason, status, .. } = shown.cause;
        let text = format!(
            "Provider: the call ended with {status} {} ({}); for details, send the call's id to \
             your provider.",
            reason_phrase(status),
            words(reason),
        );
        Self { text, ..verdict }
    }
}

/// Returns a cause as the call's tenant may see it.
#[must_use]
pub fn tenant_cause(cause: &Cause) -> Cause {
    let text = cause.tenant_text().unwrap_or_else(|| reason_phrase(cause.status).to_owned());
    Cause { reason: cause.reason.for_tenant(), status: cause.status, text: text.into() }
}

/// Returns the name of a reason with spaces, such as `no route`.
pub(crate) fn words(reason: EndReason) -> String {
    reason.as_str().replace('_', " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ending(cause: Cause, trunk: &str) -> CallEnding {
        CallEnding { cause, phase: EndingPhase::Inviting, trunk: Some(trunk.into()) }
    }

    #[test]
    fn a_call_that_ran_out_of_money_is_a_problem_of_the_account_for_everybody() {
        let ending = ending(EndReason::BalanceExhausted.cause(402), "carrier");
        let verdict = TraceVerdict::new(&ending);
        assert_eq!((verdict.failed, verdict.blame), (true, Blame::Account));
        assert_eq!(
            verdict.text,
            "Account problem: the tenant's prepaid balance or credit limit is used up, or below \
             the call's minimum charge (402); top up the account, and see `holdline tenant balance`."
        );
        assert_eq!(TraceVerdict::for_tenant(&ending, |_| false), verdict);
    }

    #[test]
    fn an_unreachable_target_is_named_only_to_its_owner() {
        let unreachable = |trunk| ending(EndReason::Unreachable.cause(408), trunk);
        let verdict = TraceVerdict::new(&unreachable("pbx"));
        assert!(verdict.text.starts_with("Trunk problem: trunk pbx is unreachable"), "{verdict:?}");
        assert_eq!(TraceVerdict::for_tenant(&unreachable("pbx"), |_| true), verdict);
        assert_eq!(TraceVerdict::new(&unreachable("users")).blame, Blame::Callee);
    }

    #[test]
    fn no_verdict_names_a_carrier_to_a_tenant() {
        let own_texts =
            [EndReason::ApplicationFailed, EndReason::NoAudio, EndReason::InvalidApiRequest];
        for &reason in EndReason::ALL.iter().filter(|reason| !own_texts.contains(reason)) {
            let text = format!("{}okapi", reason.prefix().unwrap_or_default()).into();
            let ending = ending(Cause { reason, status: 503, text }, "okapi");
            let verdict = TraceVerdict::for_tenant(&ending, |_| false);
            assert!(!verdict.text.contains("okapi"), "{reason:?}: {verdict:?}");
        }
    }
}
