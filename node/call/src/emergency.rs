//! The engine's part in emergency calls. Routing decides which calls these are.

use std::fmt;
use std::net::IpAddr;

use holdline_model::Millis;
use holdline_routing::{InboundCall, Routing};
use holdline_sip::message::{HeaderName, Message};

use crate::CallEngine;
use crate::out_of_dialog::Caller;

/// Bounds the rate at which emergency calls bypass limits.
pub trait EmergencyRate: fmt::Debug + Send + Sync {
    /// Returns whether another emergency call from `source` may bypass limits. Each invocation
    /// counts towards the bypass rate.
    fn passes_limits(&self, source: IpAddr) -> bool;
}

impl CallEngine {
    /// Returns whether routing will find an emergency call, for the checks that precede routing.
    pub(crate) fn is_emergency(&self, now: Millis, caller: &Caller, invite: &Message) -> bool {
        let number = Routing::number(invite.from().uri);
        let origin = caller.origin(now, &self.env, &number);
        let uri = invite.request_uri().unwrap_or_default();
        let call = InboundCall { origin, uri, asserted: &[], dialled_by: None };
        // An INVITE with Replaces may go to the replaced party, whatever its Request-URI.
        self.env.routing.is_emergency_call(&call) && invite.header(HeaderName::Replaces).is_none()
    }
}
