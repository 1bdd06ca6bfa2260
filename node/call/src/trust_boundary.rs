//! Enforces the trust boundary (RFC 3325). Every relayed message is filtered on arrival, according
//! to the trust levels of its sender and its recipient. The header policy is in
//! [`crate::messages`].
//!
//! Invariant: stored messages are already filtered, so no later owner can disclose more.

use holdline_model::{CallId, CallRecord, Name, Side, Target};
use holdline_sip::message::Message;

use crate::call::{Call, ReceivedRequest};
use crate::dialogs;
use crate::messages::{RequestKind, TrustBoundary, filter_headers, is_withheld};
use crate::{CallEngine, USERS};
use holdline_routing::Trust;

impl CallEngine {
    /// Filters the INVITE of a new call. One copy is stored for all targets, so it is filtered for
    /// the least trusted.
    pub(crate) fn filter_invite(
        &self,
        from: &Name,
        targets: &[Target],
        is_emergency: bool,
        message: Message,
    ) -> Option<Message> {
        filter_headers(message, || {
            let trust_levels = targets.iter().map(|target| self.env.routing.trust(&target.trunk));
            let to = trust_levels.min().unwrap_or_default();
            // Emergency services need the caller's identity.
            let to = if is_emergency { Trust::Internal } else { to };
            TrustBoundary { from: self.env.routing.trust(from), to, is_withheld: false }
        })
    }

    /// Returns whether a redirect target may receive the INVITE as it was filtered for the earlier
    /// targets.
    pub(crate) fn may_receive_invite(&self, record: &CallRecord, target: &Target) -> bool {
        let is_allowed =
            |target: &Target| self.env.routing.trust_in(record, &target.trunk) != Trust::Untrusted;
        self.env.routing.trust(&target.trunk) != Trust::Untrusted
            || !record.targets.iter().all(is_allowed)
            || Message::parse(record.invite.clone()).is_ok_and(|invite| !is_withheld(&invite))
    }

    /// Returns the P-Asserted-Identity header for a call from an authenticated user to a target in
    /// the trust domain (RFC 3325 section 5).
    pub(crate) fn asserted(
        &self,
        from: &Name,
        target: &Target,
        invite: &Message,
    ) -> Option<String> {
        let is_inside = self.env.routing.trust(&target.trunk) == Trust::Internal;
        let aor = self.registrar.local_aor(invite.from().uri)?;
        let is_allowed = is_inside && from.as_str() == USERS;
        is_allowed.then(|| format!("P-Asserted-Identity: <sip:{}>", aor.as_str()))
    }

    /// Filters an in-dialog request.
    pub(crate) fn filter_in_dialog(
        &self,
        call: CallId,
        side: Side,
        request: ReceivedRequest,
    ) -> Option<ReceivedRequest> {
        let ReceivedRequest { flow, message } = request;
        let message = self.filter_from(self.calls.get(call)?, side, message)?;
        Some(ReceivedRequest { flow, message })
    }

    /// Filters a response. `suffix` is the suffix of its Via branch.
    pub(crate) fn filter_response(
        &self,
        call: CallId,
        suffix: &str,
        message: Message,
    ) -> Option<Message> {
        let Some(known) = self.calls.get(call) else { return Some(message) };
        let from = match RequestKind::from_suffix(suffix) {
            Some(RequestKind::Invite(_)) => Side::Callee,
            Some(RequestKind::Relay(side, _)) => side,
            // These responses are not relayed.
            Some(RequestKind::Bye(_) | RequestKind::Fork | RequestKind::Own(..)) | None => {
                return Some(message);
            }
        };
        self.filter_from(known, from, message)
    }

    fn filter_from(&self, call: &Call, from: Side, message: Message) -> Option<Message> {
        let record = call.record();
        let trust = |side| {
            record
                .trunk(side)
                .map_or(Trust::Untrusted, |name| self.env.routing.trust_in(record, name))
        };
        filter_headers(message, || {
            let callee = record.answer.as_ref().map(|answer| &answer.callee);
            let is_anonymous = from == Side::Caller
                && callee.is_some_and(|callee| dialogs::is_anonymous(&callee.local));
            let is_withheld = is_anonymous || call.party(from).is_withheld;
            TrustBoundary { from: trust(from), to: trust(from.other()), is_withheld }
        })
    }
}
