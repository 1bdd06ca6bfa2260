//! Admits the calls that have no inbound leg: those of the API, and test calls.
//!
//! Each is routed as if a user of its tenant had sent an INVITE for it, so number rules, barrings,
//! header rules and prices apply as they do to any call.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdline_model::program::{
    CallError, Destination, Dialect, Instructions, NewCall, Origin, Program, check_headers,
};
use holdline_model::recording::RecordingSource;
use holdline_model::{
    Admit, CallId, CallTerms, EndReason, Flow, Millis, NewRecording, PlannedRecording,
    RecordedParty, Script, Side, Target,
};
use holdline_routing::{Originate, Routing, ScreenedCall};
use holdline_sip::message::Message;

use super::messages::synthetic_invite;
use super::programmed::{invalid_headers, not_routed};
use super::{CallNumbers, Caller, Destinations, IdentifiedCall, NamedDialogs, Router};
use crate::loopback;

/// What the two kinds of calls have in common.
#[derive(Debug)]
struct Placement<'a> {
    flow: Flow,
    /// The URI of the caller ID.
    from: String,
    /// `None` for the test destination.
    to: Option<&'a Destination>,
    headers: &'a [(String, String)],
    timeout: Duration,
    max_duration: Option<Duration>,
    program: Program,
}

impl Router<'_> {
    /// Builds the admission of a call that an API request places, and its INVITE.
    pub(crate) fn place(
        &mut self,
        now: Millis,
        id: CallId,
        local: SocketAddr,
        call: &NewCall,
    ) -> Result<(Admit, Message), CallError> {
        check_headers(&call.headers).map_err(invalid_headers)?;
        let flow = Flow::udp(local, local);
        let from = self.parties().caller_id(now, &call.tenant, flow, &call.from)?;
        let program = Program {
            tenant: call.tenant.clone(),
            origin: Origin::Api,
            dialect: call.dialect,
            from: call.from.to_string(),
            to: call.to.to_string(),
            caller: None,
            metadata: call.metadata.clone(),
            callback: call.callback.clone(),
            script: Script::new(call.instructions.clone()).after_digits(&call.send_digits),
        };
        let placement = Placement {
            flow,
            from,
            to: Some(&call.to),
            headers: &call.headers,
            timeout: call.timeout,
            max_duration: call.max_duration,
            program,
        };
        let (mut admit, invite) = self.placed(now, id, placement)?;
        admit.key = Some(Box::new(call.key));
        admit.recordings.extend(call.recording.as_deref().map(|settings| PlannedRecording {
            party: RecordedParty::End(Side::Callee),
            recording: NewRecording {
                tenant: call.tenant.clone(),
                source: RecordingSource::PlacedCall,
                dialect: call.dialect,
                settings: settings.clone(),
            },
            recorder: None,
            is_required: false,
        }));
        if let Instructions::Verbs(verbs) = &call.instructions {
            self.check_verbs(now, id, &admit, verbs)?;
        }
        Ok((admit, invite))
    }

    /// Builds the admission of a test call, and its INVITE.
    pub(crate) fn originate(
        &mut self,
        now: Millis,
        id: CallId,
        order: &Originate,
    ) -> Result<(Admit, Message), CallError> {
        let flow = Flow::udp(order.local, order.local);
        let program = Program {
            tenant: order.tenant.clone(),
            origin: Origin::Api,
            dialect: Dialect::default(),
            from: order.from.clone(),
            to: order.to.clone().unwrap_or_else(|| loopback::target(order.local).uri),
            caller: None,
            metadata: BTreeMap::new(),
            callback: None,
            script: Script::new(Instructions::Verbs(Vec::new())),
        };
        let to = order.to.clone().map(Destination::Number);
        let placement = Placement {
            flow,
            from: self.parties().at_ours(flow, &order.from),
            to: to.as_ref(),
            headers: &[],
            timeout: order.answer_timeout,
            max_duration: Some(Duration::ZERO),
            program,
        };
        self.placed(now, id, placement)
    }

    fn placed(
        &mut self,
        now: Millis,
        id: CallId,
        placement: Placement<'_>,
    ) -> Result<(Admit, Message), CallError> {
        let Placement { flow, from, to, headers, timeout, max_duration, program } = placement;
        let (uri, trunk) = match to {
            Some(to) => self.parties().resolve(&program.tenant, flow, to)?,
            None => (loopback::target(flow.local).uri, None),
        };
        // The first offer is a placeholder without audio, since many peers reject one without
        // streams. The party that is dialed next makes the real one.
        let offer = loopback::sdp(self.env.listeners.contact(flow, None).flow.local.ip());
        let request =
            synthetic_invite(flow, &from, &uri, headers, Some(&offer)).map_err(not_routed)?;
        let caller = Caller::new(program.tenant.clone(), Target::USERS.into());
        let named = NamedDialogs { trunk, ..NamedDialogs::default() };
        let call = IdentifiedCall { request, slot: id.slot, caller, named };
        let destinations = match to {
            Some(_) => self.route(now, &call).map_err(|error| not_routed(error.cause()))?,
            // It is not a number, so no barring or number rule applies.
            None => Destinations {
                caller: call.caller,
                reached: None,
                targets: vec![loopback::target(flow.local)],
                otherwise: None,
                is_on_behalf: false,
                numbers: CallNumbers {
                    caller: Routing::number(&from),
                    screened: ScreenedCall::default(),
                },
            },
        };
        if !destinations.numbers.screened.is_paid_by(&program.tenant) {
            // The call's CDR and limits would be the other tenant's, and its program this one's.
            let text = "the number belongs to another tenant that forwards it to an outside number";
            return Err(CallError::Unroutable(EndReason::NotPermitted.cause_with(403, text)));
        }
        let (mut admit, invite) =
            self.builder(now).dialable(id, call.request, destinations).map_err(not_routed)?;
        let configured = || CallTerms {
            max_duration: self.env.options.max_call_duration,
            ..CallTerms::default()
        };
        let terms = Arc::make_mut(admit.terms.get_or_insert_with(|| Arc::new(configured())));
        terms.max_duration = terms.max_duration.into_iter().chain(max_duration).min();
        // The user who receives the calls to the caller ID has not placed this one.
        terms.calling_user = None;
        admit.from = self.parties().account(&admit.from);
        admit.call_id = id.to_string();
        admit.answer_by = now + timeout;
        admit.program = Some(Box::new(program));
        Ok((admit, invite))
    }
}
