//! Routes the parties that a call asks for. Only the engine has a router, so the call leaves a request
//! in the outbox, and gets the result as an event.

use std::borrow::Cow;

use holdline_model::{CallId, LegId, Millis, TransferKind};
use holdline_sip::header::refer::replaces_in;
use holdline_sip::header::replaces::DialogName;
use holdline_sip::message::{HeaderName, ReceivedRequest};

use super::CallEngine;
use crate::admission::PartyOrder;
use crate::controller::{CallEvent, CallInput, Referred, Unreached};
use crate::transfer::replaces::DialogLookup as _;

impl CallEngine {
    /// Routes the parties that the call that was just handled has asked for.
    pub(super) fn route_requested_parties(&mut self, now: Millis) {
        // Take all first, because routing one feeds its call, which leads back here.
        let referred = self.out.referred.take();
        let scripted = self.out.scripted.take();
        let unreached = self.out.unreached.take();
        if let Some((id, leg, is_first)) = self.out.rescued.take() {
            self.route_rescue(now, id, leg, is_first);
        }
        if let Some(unreached) = unreached {
            let (id, unreached) = *unreached;
            self.route_forward(now, id, unreached);
        }
        if let Some(referred) = referred {
            let (id, leg, request) = *referred;
            self.route_refer(now, id, leg, request);
        }
        if let Some(id) = scripted {
            self.route_scripted(now, id);
        }
    }

    /// Routes the target of a REFER that a call is to carry out.
    fn route_refer(&mut self, now: Millis, id: CallId, leg: LegId, request: ReceivedRequest) {
        let Some(record) = self.record(id).map(Cow::into_owned) else { return };
        let named = request.message.header(HeaderName::ReferTo).and_then(replaces_in);
        let other =
            named.and_then(|value| self.find_call(DialogName::of_replaces(&value)?.call()?));
        let party = self.router().referred(now, &record, other.as_ref(), leg, &request.message);
        let event = CallEvent::Referred(Box::new(Referred { leg, request, party }));
        self.feed(now, id, CallInput::Event(event));
    }

    /// Finds the servers that can replace a dead callee. Only the first failure to find any is reported.
    fn route_rescue(&mut self, now: Millis, id: CallId, leg: LegId, is_first: bool) {
        let Some(record) = self.record(id).map(Cow::into_owned) else { return };
        let party = self.router().plan_rescue(now, &record, leg);
        if party.is_ok() || is_first {
            self.feed(now, id, CallInput::Event(CallEvent::Rescue(leg, Box::new(party))));
        }
    }

    /// Routes a forward of the number whose targets a call has found unavailable.
    fn route_forward(&mut self, now: Millis, id: CallId, unreached: Unreached) {
        let Some(record) = self.record(id).map(Cow::into_owned) else { return };
        let fallback = unreached.fallback;
        let mut forwards = record.untried_forwards();
        let Some((_, forward)) = forwards.find(|(index, _)| *index == fallback.index) else {
            return;
        };
        let leg = LegId::Outbound(unreached.attempt);
        let party = self.router().plan_forward(now, &record, leg, forward, fallback);
        self.feed(now, id, CallInput::Event(CallEvent::Forwarded(Box::new((unreached, party)))));
    }

    /// Routes the party that a call's script is to dial next.
    fn route_scripted(&mut self, now: Millis, id: CallId) {
        let Some(record) = self.record(id).map(Cow::into_owned) else { return };
        let Some(program) = record.program.as_deref() else { return };
        let Some((party, dial)) = program.script.next_party() else { return };
        let order = PartyOrder {
            tenant: &program.tenant,
            kind: TransferKind::Dial,
            side: program.anchor().other(),
            to: &party.to,
            headers: &party.headers,
            caller_id: dial.caller_id.as_deref(),
            timeout: dial.timeout,
        };
        let party = self.router().plan_party(now, &record, order);
        self.feed(now, id, CallInput::Event(CallEvent::Routed(record.step, Box::new(party))));
    }
}
