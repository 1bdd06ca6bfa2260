//! Load shedding: lets the node classify a new call before handling it, and reject it when
//! overloaded. The node decides whether it is overloaded.

use std::time::Duration;

use holdline_model::{Millis, Name};
use holdline_sip::message::{Method, ReceivedRequest};

use super::CallEngine;
use super::identify::{claimed_caller, without_tech_prefix};
use crate::Input;
use crate::admission::is_emergency;
use crate::rejection::recent::creates_record;

/// An INVITE that would create a call, or a MESSAGE, NOTIFY or SUBSCRIBE that would create a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewCall<'a> {
    /// The tenant. For a user it derives from From and is not yet authenticated; it is empty if the
    /// user does not exist.
    pub tenant: Name,
    /// The caller's URI.
    pub from: &'a str,
    /// The dialed URI.
    pub to: &'a str,
    /// Whether this is an emergency call, if the caller is who it claims to be.
    pub is_emergency: bool,
}

impl CallEngine {
    /// Returns the new call that an input would create, if any.
    ///
    /// That is an out-of-dialog request from a trunk, or with a nonce that was issued to its source
    /// address, and not a retransmission of a known or recently rejected one. Other requests get
    /// at most a challenge. Counting them would let an attacker with spoofed sources cause
    /// legitimate calls to be shed.
    #[must_use]
    pub fn new_call<'a>(&'a self, now: Millis, input: &'a Input) -> Option<NewCall<'a>> {
        let Input::Sip { flow, message, slot } = input else { return None };
        if !creates_record(message) || crate::is_loopback_request(*flow, message) {
            return None;
        }
        let request = ReceivedRequest { flow: *flow, message: message.clone() };
        let caller = claimed_caller(&self.env, &self.registrar, now, &request)?;
        if self.calls.find(*flow, message).is_some()
            || self.out.rejected.find(now, message).is_some()
        {
            return None;
        }
        let has_record = || self.standalone.contains(super::standalone::id_of(*slot, &request));
        if *message.method() != Method::Invite && has_record() {
            return None;
        }
        let to = message.request_uri().unwrap_or_default();
        let dialed = without_tech_prefix(&self.env.routing, &caller, request).message;
        let is_emergency = is_emergency(&self.env, now, &caller, &dialed);
        Some(NewCall { tenant: caller.tenant, from: message.from().uri, to, is_emergency })
    }

    /// Like [`CallEngine::handle`], but rejects a new call with 503. Its retransmissions
    /// get the same response, even after shedding has stopped.
    pub fn shed(&mut self, now: Millis, input: Input, retry_after: Duration) {
        self.shedding = Some(retry_after);
        self.handle(now, input);
        self.shedding = None;
    }
}
