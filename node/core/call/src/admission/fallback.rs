//! Calls to a number with several targets (ADR 24).
//!
//! The users and trunks that are available become the call's targets, in order, and fail over like
//! the trunks of a route. An outside number is planned only when they have all failed, as a party that
//! `on_behalf` routes and charges to the number's owner.
//!
//! Invariant: the targets of one admission have one payer.

use holdline_model::program::CallError;
use holdline_model::{
    CallRecord, Cause, Charge, Dial, EndReason, Fallback, Flow, LegId, Millis, NumberForward,
    Target, Transfer, TransferKind, limits,
};
use holdline_routing::{RouteBy, Routing, ScreenedCall, with_user_phone};
use holdline_sip::header::diversion::{DIVERSION, Hop};
use holdline_sip::message::{Message, ReceivedRequest};

use super::on_behalf::{Order, Payer};
use super::rewrite::HeaderEdits;
use super::{CallNumbers, Caller, NamedDialogs, Router, Unroutable};
use crate::USERS;
use crate::identity::diversion;

impl Router<'_> {
    /// Finds the targets of a call from all the destinations of its number, and leaves the first
    /// available one in `numbers`. If there is none, the call fares as it would with only one.
    pub(super) fn by_fallbacks(
        &mut self,
        now: Millis,
        request: &ReceivedRequest,
        caller: &Caller,
        numbers: &mut CallNumbers,
        received: &str,
    ) -> Result<Vec<Target>, Unroutable> {
        let mut all = std::mem::take(&mut numbers.screened.fallbacks);
        let has_fallbacks = !all.is_empty();
        if is_looping(&numbers.screened, &request.message) {
            numbers.screened.rejection = Some(EndReason::NumberLoop.cause(482));
        }
        all.retain(|screened| !is_looping(screened, &request.message));
        if !has_fallbacks {
            return self.by_destination(now, request, caller, numbers, received);
        }
        all.insert(0, numbers.screened.clone());
        let mut targets = Vec::new();
        let mut chosen: Option<ScreenedCall> = None;
        let mut down = None;
        for screened in all {
            if let Some(first) = &mut chosen
                && (needs_own_call(first)
                    || needs_own_call(&screened)
                    || !first.forwards.is_empty())
            {
                first.forwards.extend(self.forward_of(&screened, received));
                continue;
            }
            if let Some(RouteBy::Trunk(trunk)) = &screened.route_by
                && self.selector.is_down(trunk)
            {
                self.steps.record(|| format!("trunk \"{trunk}\" is skipped: it is down"));
                down.get_or_insert(screened);
                continue;
            }
            let mut tried = CallNumbers { caller: numbers.caller.clone(), screened };
            let why = match self.by_destination(now, request, caller, &mut tried, received) {
                Ok(found) if !found.is_empty() || tried.screened.application().is_some() => {
                    targets.extend(found);
                    chosen.get_or_insert(tried.screened);
                    continue;
                }
                Ok(_) => tried.screened.rejection.unwrap_or_else(|| EndReason::NoRoute.cause(404)),
                Err(dropped @ Unroutable::Dropped(_)) => return Err(dropped),
                Err(unroutable) => unroutable.cause(),
            };
            self.steps.record(|| format!("a target of the number is skipped: {}", why.text));
        }
        let Some(chosen) = chosen else {
            // A trunk that is down may have come back unnoticed.
            if let Some(down) = down {
                numbers.screened = down;
            }
            return self.by_destination(now, request, caller, numbers, received);
        };
        targets.truncate(limits::MAX_TARGETS.saturating_sub(chosen.forwards.len()));
        numbers.screened = chosen;
        Ok(targets)
    }

    /// Returns the party that reaches a destination which cannot be among the call's own targets.
    fn forward_of(&mut self, screened: &ScreenedCall, received: &str) -> Option<NumberForward> {
        let (number, tenant) = screened.entry.clone()?;
        let to = Routing::number(screened.routed_uri(received)).parse().ok()?;
        self.steps.record(|| {
            format!("if the earlier targets are unavailable, {number} forwards the call to {to}, and tenant {tenant} pays for that")
        });
        Some(NumberForward { number, tenant, to })
    }

    /// Plans a forward of the dialed number, to replace the target on `leg`.
    pub(crate) fn plan_forward(
        &mut self,
        now: Millis,
        record: &CallRecord,
        leg: LegId,
        forward: &NumberForward,
        fallback: Fallback,
    ) -> Result<Dial, Cause> {
        let parties = self.parties();
        // The call may have had to leave its first address.
        let near = self.env.addresses.current(&self.env.listeners, record.admission.flow);
        // The owner's CDR shows this flow, so it must not have a carrier's address.
        let flow = Flow::new(near.transport, near.local, near.local);
        let calling = parties.at_ours(flow, &forward.number.to_string());
        let uri = parties.at_ours(flow, &forward.to.to_string());
        let (from, _) = self.present_screened(now, record, LegId::Inbound);
        let (invite, (added, removed)) =
            self.stored_invite(now, record, true).map_err(|error| {
                if let CallError::Unroutable(cause) = error {
                    cause
                } else {
                    EndReason::NotAdmitted.cause_with(503, error)
                }
            })?;
        let diverting = with_user_phone(&calling).unwrap_or_else(|| calling.clone());
        let hop = Hop { uri: diverting, reason: "unavailable", counter: 1, is_private: false };
        // At a phone, the Diversion would select a mailbox.
        let edits = |target: &Target| -> HeaderEdits {
            let diversion =
                (target.trunk.as_str() != USERS).then(|| format!("{DIVERSION}: {}", hop.value()));
            (diversion.into_iter().chain(added.iter().cloned()).collect(), removed.clone())
        };
        let payer = Payer {
            call_id: record.call.to_string(),
            caller: Caller::new(forward.tenant.clone(), USERS.into()),
            account: parties.account(&calling),
            calling,
            flow,
        };
        let order = Order {
            kind: TransferKind::Forward,
            uri: &uri,
            named: NamedDialogs::default(),
            invite: &invite,
            from: &from,
            is_signed_by_caller: true,
        };
        let (dial, charge) = self.plan_for(now, record, &payer, order, &edits)?;
        let charge = Some(Charge { fallback: Some(fallback), ..charge });
        let transfer = Some(Box::new(Transfer { leg, refer: None, charge }));
        Ok(Dial { invite: bytes::Bytes::new(), transfer, ..dial })
    }
}

/// Returns whether a destination cannot share an admission with others, because it has its own payer
/// or no targets.
fn needs_own_call(screened: &ScreenedCall) -> bool {
    screened.payer().is_some() || screened.application().is_some()
}

/// Returns whether a destination is an outside number, from which the call keeps coming back.
fn is_looping(screened: &ScreenedCall, invite: &Message) -> bool {
    let off_net = screened.forward.as_ref().and_then(|forward| forward.off_net.as_ref());
    off_net.is_some_and(|(number, _)| diversion::is_looping(invite, &number.to_string()))
}
