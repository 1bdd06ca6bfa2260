//! Routes the parties that a call asks for. Only the engine has a router, so the call leaves a request
//! in the outbox, and gets the result as an event.

use holdline_model::{CallId, LegId, Millis, TransferKind};
use holdline_sip::message::{HeaderName, ReceivedRequest};

use super::CallEngine;
use crate::admission::{OnBehalf, PartyOrder};
use crate::controller::{CallEvent, CallInput, Referred};
use crate::replaces::{self, DialogName};

/// Serves the requests in an engine's outbox.
pub(super) struct PartyRouter<'a>(pub(super) &'a mut CallEngine);

impl PartyRouter<'_> {
    /// Routes the parties that the call that was just handled has asked for.
    pub(super) fn route_requested(&mut self, now: Millis) {
        let (referred, scripted) = (self.0.out.referred.take(), self.0.out.scripted.take());
        if let Some(referred) = referred {
            self.route_refer(now, *referred);
        }
        if let Some(call) = scripted {
            self.route_scripted(now, call);
        }
    }

    /// Routes the target of a REFER that a call is to carry out.
    fn route_refer(&mut self, now: Millis, (id, leg, request): (CallId, LegId, ReceivedRequest)) {
        let Some(record) = self.0.record(id).cloned() else { return };
        let named = request.message.header(HeaderName::ReferTo).and_then(replaces::replaces_in);
        let other = named.and_then(|it| self.0.find_call(DialogName::of_replaces(&it)?.call()?));
        let party = OnBehalf(&mut self.0.router()).referred(
            now,
            (&record, other.as_ref()),
            leg,
            &request.message,
        );
        let event = CallEvent::Referred(Box::new(Referred { leg, request, party }));
        self.0.feed(now, id, CallInput::Event(event));
    }

    /// Routes the party that a call's script is to dial next.
    fn route_scripted(&mut self, now: Millis, id: CallId) {
        let Some(record) = self.0.record(id).cloned() else { return };
        let Some(program) = record.program.as_deref() else { return };
        let Some((to, dial)) = program.script.next_party() else { return };
        let order = PartyOrder {
            tenant: &program.tenant,
            kind: TransferKind::Dial,
            side: program.anchor().other(),
            to,
            caller_id: dial.caller_id.as_deref(),
            timeout: dial.timeout,
        };
        let party = self.0.router().plan_party(now, &record, order);
        self.0.feed(now, id, CallInput::Event(CallEvent::Routed(record.step, Box::new(party))));
    }
}
