//! Reports the calls whose CDR is flagged because a payer may be getting something for free.

use holdline_model::{CallChange, CallTerms, EndReason, Pricing, RouteDecision};

use crate::Event;
use crate::controller::scope::Scope;

/// Reports the flag that a committed change sets, if any.
pub(super) fn report(cx: &mut Scope<'_>, change: &CallChange) {
    let is_unpriced = |decision: &RouteDecision| decision.pricing == Pricing::Unpriced;
    let has_unpriced = |terms: &CallTerms| {
        is_unpriced(&terms.decision)
            || terms.side_charges().iter().any(|charge| charge.pricing == Pricing::Unpriced)
    };
    let own = &cx.record.admission.trunk;
    let flagged = match change {
        CallChange::Admit(admit) => (admit.terms.as_ref())
            .filter(|terms| has_unpriced(terms) && !admit.targets.is_empty())
            .map(|_| (own, "unpriced")),
        CallChange::Dial(dial) => {
            (dial.transfer.as_ref().and_then(|transfer| transfer.charge.as_ref()))
                .filter(|charge| charge.decision.as_ref().is_some_and(is_unpriced))
                .map(|charge| (&charge.trunk, "unpriced"))
        }
        CallChange::End(end) if end.cause.reason == EndReason::MediaTimeout => {
            Some((own, "silent"))
        }
        CallChange::End(end) => end.is_ack_missing.then_some((own, "ack_missing")),
        CallChange::Fail(_) | CallChange::DialFailed(_) | CallChange::Surplus(_) => {
            change.late_answer().map(|_| (own, "answered_after_cancel"))
        }
        CallChange::Attempt(_)
        | CallChange::Redial(_)
        | CallChange::Woken(_)
        | CallChange::Early(_)
        | CallChange::Cancel(_)
        | CallChange::Answer(_)
        | CallChange::Accepted(_)
        | CallChange::AckSeen(_)
        | CallChange::Reinviting(_)
        | CallChange::Reinvited(_)
        | CallChange::ReinviteAcked { .. }
        | CallChange::Updated(_)
        | CallChange::Retargeted { .. }
        | CallChange::CseqAdvanced(_)
        | CallChange::Pracked(_)
        | CallChange::BranchFailed(_)
        | CallChange::Released
        | CallChange::LocalRequest(_)
        | CallChange::Offer(_)
        | CallChange::OfferAnswered(_)
        | CallChange::Relocated(_)
        | CallChange::Merged(_)
        | CallChange::Verified(_)
        | CallChange::Reserve
        | CallChange::Media
        | CallChange::Script(_)
        | CallChange::Ordered(_)
        | CallChange::DigitSent(_)
        | CallChange::Siprec(_)
        | CallChange::Recording(_)
        | CallChange::Interim
        | CallChange::Notify(_)
        | CallChange::Notified(_)
        | CallChange::Left(_)
        | CallChange::Link(_) => None,
    };
    if let Some((trunk, flag)) = flagged {
        cx.out.event(Event::Flagged { call: cx.record.call, trunk: trunk.clone(), flag });
    }
}
