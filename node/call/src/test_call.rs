//! A test call (`holdline selftest`): an INVITE of the node's own user agent, admitted without credentials.
//!
//! From its admission on it is a call like any other: committed, limited, taken over, recorded.
//!
//! Invariant: its admission says when it ends, so it ends although its caller dies with its node.

use std::mem::replace;
use std::sync::Arc;
use std::time::Duration;

use holdline_model::{Flow, Millis, SlotId, Target};
use holdline_routing::Routing;
use holdline_sip::message::Message;

use crate::await_apply::IdentifiedCall;
use crate::call::ReceivedRequest;
use crate::out_of_dialog::Caller;
use crate::transfer::NamedDialogs;
use crate::{CallEngine, DropReason, USERS};

/// The INVITE of a test call.
#[derive(Clone, Debug)]
pub struct TestInvite {
    /// From the user agent to an address of ours.
    pub flow: Flow,
    /// The INVITE.
    pub message: Message,
    /// The slot of its Call-ID at that address.
    pub slot: SlotId,
    /// By what it is routed, in place of the configuration in force.
    pub routing: Routing,
    /// It goes back to the user agent, and to no trunk.
    pub is_loopback: bool,
}

impl TestInvite {
    /// Whose test calls are, in records and figures.
    pub const TENANT: &str = "selftest";
    /// How long one may ring, and how long it may then last.
    pub const LONGEST: Duration = Duration::from_secs(30);
}

impl CallEngine {
    /// Admits a test call; drain [`CallEngine::poll`] afterwards.
    pub fn test_call(&mut self, now: Millis, invite: TestInvite) {
        if self.suspension.is_some() {
            self.dropped(DropReason::Suspended);
            return;
        }
        let TestInvite { flow, message, slot, routing, is_loopback } = invite;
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
