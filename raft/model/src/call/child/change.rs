//! The effects of a call's changes on its child calls.

use crate::{CallChange, CallRecord, ChildCall, Dial, LegId, Target, application_headers};

impl CallRecord {
    /// Makes the party that was just dialed a child call, if a `Dial` has asked for it. A child call
    /// that forwards passes its role on, unless another tenant pays for the forward.
    pub(crate) fn start_child(&mut self, change: &Dial, spare: Vec<Target>) {
        let Some((program, transfers)) = self.program.as_deref().zip(self.transfers.as_mut())
        else {
            return;
        };
        let Some((new, earlier)) = transfers.charged.split_last_mut() else { return };
        if let Some(leg) = change.forwarder() {
            let forwarder = earlier.iter_mut().find(|party| party.has(leg));
            let forwarder = forwarder.filter(|party| party.charge.tenant == new.charge.tenant);
            new.child = forwarder.and_then(|party| party.child.take());
        } else if let Some((party, dial)) =
            program.script.next_party().filter(|_| change.is_scripted())
        {
            new.spare = spare;
            new.child = Some(Box::new(ChildCall {
                number: ChildCall::number_of(new.tried.start),
                from: dial.caller_id.as_ref().unwrap_or(&program.from).clone(),
                to: party.to.to_string(),
                callback: party.callback.clone(),
                has_rung: false,
                sip_call_id: None,
                headers: Vec::new(),
            }));
        }
    }

    /// Updates the child calls after a change.
    pub(crate) fn follow_children(&mut self, change: &CallChange) {
        let Some(mut transfers) = self.transfers.take() else { return };
        // A redirect may have led away from the tenant.
        let response = final_response(change).and_then(|(attempt, response)| {
            let leg = LegId::Outbound(attempt);
            Some((leg, self.target(leg).filter(|target| target.redirects == 0)?.party, response))
        });
        for party in &mut transfers.charged {
            if !party.is_active || party.answer.is_some() {
                party.spare = Vec::new();
            }
            let Some(mut child) = party.child.take() else { continue };
            // A leg that rang is removed when it fails, but its attempt remains.
            let early = self.legs.iter().filter(|leg| leg.early.is_some()).map(|leg| leg.id);
            let rung = self.attempts.iter().filter(|attempt| attempt.rang_ms.is_some());
            let mut rung = early.chain(rung.map(|attempt| LegId::Outbound(attempt.target)));
            child.has_rung = child.has_rung || rung.any(|leg| party.has(leg));
            if let Some((_, number, response)) =
                response.filter(|(leg, ..)| party.charge.is_at_tenant && party.has(*leg))
            {
                child.sip_call_id = Some(self.identifiers().call_id(number));
                child.headers = application_headers(response);
            }
            party.child = Some(child);
        }
        self.transfers = Some(transfers);
    }
}

/// Returns the target whose final response ends dialing in a change, and that response.
fn final_response(change: &CallChange) -> Option<(u16, &[u8])> {
    let (attempt, response) = if let CallChange::Answer(answer) = change {
        (answer.callee.attempt, &answer.callee.response)
    } else if let CallChange::Accepted(accepted) = change {
        (accepted.attempt, &accepted.response)
    } else {
        change.failure().map(|fail| (fail.attempt, &fail.response))?
    };
    (!response.is_empty()).then_some((attempt, response.as_ref()))
}
