//! Test calls (`holdline selftest`): an INVITE from the node's own user agent, admitted without
//! authentication.
//!
//! After admission it is an ordinary call: committed, limited, taken over and recorded.
//!
//! Invariant: the admission includes its deadlines, so the call ends even if the caller's node
//! dies.

use std::mem::replace;
use std::sync::Arc;
use std::time::Duration;

use holdline_model::{Flow, Millis, SlotId, Target};
use holdline_routing::Routing;
use holdline_sip::message::Message;

use crate::await_apply::IdentifiedCall;
use crate::call::{CallFate, ReceivedRequest};
use crate::out_of_dialog::Caller;
use crate::transfer::NamedDialogs;
use crate::{CallEngine, DropReason, USERS};

/// The INVITE of a test call.
#[derive(Clone, Debug)]
pub struct TestInvite {
    /// The flow from the user agent to one of our listeners.
    pub flow: Flow,
    pub message: Message,
    /// The slot to which its Call-ID maps at that listener.
    pub slot: SlotId,
    /// The routing to use instead of the active configuration.
    pub routing: Routing,
    /// Route the call back to the user agent instead of to a trunk.
    pub is_loopback: bool,
}

impl TestInvite {
    /// The tenant of test calls in CDRs and statistics.
    pub const TENANT: &str = "selftest";
    /// The maximum ring time, and separately the maximum duration, of a test call.
    pub const LONGEST: Duration = Duration::from_secs(30);
}

impl CallEngine {
    /// Admits a test call, or handles the retransmission of its INVITE. Drain [`CallEngine::poll`] afterwards.
    pub fn test_call(&mut self, now: Millis, invite: TestInvite) {
        if self.suspension.is_some() {
            self.dropped(DropReason::Suspended);
            return;
        }
        let TestInvite { flow, message, slot, routing, is_loopback } = invite;
        if let Some(id) = self.calls.find(flow, &message) {
            self.with_call(now, id, |call, ctx| {
                call.invite_retransmitted(ctx, flow);
                CallFate::Keep
            });
            return;
        }
        let back = || Target::new(USERS.into(), flow, format!("sip:loopback@{}", flow.peer));
        let named = NamedDialogs { target: is_loopback.then(back), ..NamedDialogs::default() };
        let caller = Caller { tenant: TestInvite::TENANT.into(), trunk: USERS.into() };
        let routing = routing.with_max_duration(caller.tenant.clone(), TestInvite::LONGEST);
        let previous = (
            replace(&mut self.env.routing, Arc::new(routing)),
            replace(&mut self.env.options.answer_timeout, TestInvite::LONGEST),
        );
        let request = ReceivedRequest { flow, message };
        self.route_call(now, IdentifiedCall { request, slot, caller, named }, true);
        (self.env.routing, self.env.options.answer_timeout) = previous;
    }
}
