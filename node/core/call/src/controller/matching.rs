//! Matches received messages to the legs of a call, validates their source, and filters their
//! headers.
//!
//! A response must come from the peer that our request went to, and a retransmission, CANCEL or ACK
//! from the sender of the INVITE. A peer may use another port, a new connection if the old one broke
//! (RFC 3261 section 18.2.2) or, if it is a trunk, any of its addresses. The transport must not be
//! weaker: a request sent over a connection cannot get a response over UDP, where the source can be
//! spoofed, and an encrypted request cannot get a plaintext response.
//!
//! In-dialog requests are checked by [`super::sender`].
//!
//! The checks derive from the call record, so every owner of the call applies the same ones.
//!
//! Invariant: stored messages have already crossed the trust boundary (RFC 3325), so no later owner
//! can disclose more.

use std::borrow::Cow;

use holdline_leg::header_policy::{
    TrustBoundary, filter_headers, is_editable, is_named, is_private, retain_headers,
};
use holdline_leg::{LegView, RequestKind, Served};
use holdline_model::{CallIdentifier, Flow, IdentifierKind, LegId, Phase};
use holdline_routing::Trust;
use holdline_sip::message::{HeaderName, Message, ReceivedRequest};

use super::Call;
use super::scope::{CallLeg, dialog_of, is_from};
use crate::DropReason;
use crate::environment::Environment;
use crate::identity::caller_id::{is_anonymous, screen_in_dialog};

impl Call {
    /// Returns the caller's INVITE, while its transaction is running.
    pub(super) fn invite(&self) -> Option<&ReceivedRequest> {
        Some(&self.leg(LegId::Inbound)?.served(Served::Invite)?.request)
    }

    /// Returns the flow of the caller's INVITE: the latest connection if the transport is reliable.
    pub(crate) fn caller_flow(&self) -> Flow {
        let flow = self.record.admission.flow;
        let latest = self.leg(LegId::Inbound).and_then(|leg| leg.peer.connection);
        latest.filter(|_| flow.transport.is_reliable()).unwrap_or(flow)
    }

    /// Returns whether a request with the INVITE's Call-ID, From tag and CSeq number also has its
    /// branch (sections 17.2.3 and 9.1), and comes from the same sender (section 9.2).
    pub(crate) fn is_of_invite(&self, env: &Environment, request: &ReceivedRequest) -> bool {
        let branch = request.message.top_via().branch.unwrap_or_default();
        let is_restarted =
            || self.invite().is_some_and(|invite| invite.message.top_via().branch == Some(branch));
        (self.record.admission.branch == branch || is_restarted())
            && self.is_from(env, request.flow, LegId::Inbound, None)
    }

    /// Returns whether such a request restarts the INVITE as a new transaction (RFC 3263 section
    /// 4.3): both use connections, the connections differ, and the number of Vias is the same. The first
    /// attempt may be delivered after the second, and must not replace it.
    pub(crate) fn is_restart(&self, env: &Environment, request: &ReceivedRequest) -> bool {
        let before = self.caller_flow();
        let flow = request.flow;
        let vias =
            |request: &ReceivedRequest| request.message.header_values(HeaderName::Via).count();
        before.transport.is_reliable()
            && flow != before
            && self.leg(LegId::Inbound).is_some_and(|leg| leg.peer.is_latest(&request.message))
            && self.invite().is_some_and(|invite| vias(invite) == vias(request))
            && self.is_from(env, flow, LegId::Inbound, None)
    }

    /// Returns the leg of an in-dialog request, whose To tag is `tag`.
    pub(crate) fn leg_of(
        &self,
        env: &Environment,
        tag: CallIdentifier<'_>,
        request: &ReceivedRequest,
    ) -> Option<LegId> {
        let recorders = self.record.recorder_sessions().iter().map(|session| &session.leg);
        let all = self.record.legs.iter().chain(recorders.filter(|leg| leg.dialog.is_some()));
        let mut legs = all.filter(|leg| match (leg.id, tag.kind) {
            (LegId::Inbound, IdentifierKind::CallerTag) => true,
            // Until one answers, all targets share our Call-ID and tag, so check the source too.
            (LegId::Outbound(_), IdentifierKind::CalleeTag) => {
                leg.dialog.is_some()
                    || (!leg.is_leaving() && self.is_from(env, request.flow, leg.id, None))
            }
            _ => false,
        });
        Some(legs.find(|leg| LegView::of(&self.record, leg.id).is_dialog_of(&request.message))?.id)
    }

    /// Checks that a response with one of our branches matches our request and comes from its
    /// destination.
    pub(crate) fn check_response(
        &self,
        env: &Environment,
        id: LegId,
        kind: RequestKind,
        flow: Flow,
        response: &Message,
    ) -> Result<(), DropReason> {
        let record = &self.record;
        let dialog = match (kind, id) {
            (RequestKind::Invite, _) if id.is_recorder() => None,
            (RequestKind::Invite, LegId::Outbound(attempt))
                if attempt >= record.round().end && record.phase != Phase::Finished =>
            {
                return Err(DropReason::StrayResponse);
            }
            (RequestKind::Invite, _) => None,
            (RequestKind::Fork(_), _) => {
                self.leg(id).and_then(|leg| leg.fork(kind)).map(Cow::Borrowed)
            }
            _ => dialog_of(record, &self.legs, id, env.hosts()),
        };
        if !LegView::of(record, id).is_response_to(kind, dialog.as_deref(), response) {
            return Err(DropReason::StrayResponse);
        }
        let is_expected = self.is_from(env, flow, id, dialog.map(|dialog| dialog.flow));
        if is_expected { Ok(()) } else { Err(DropReason::UnexpectedSource) }
    }

    /// Removes the headers that the other end may not receive. Returns `None` if the result does
    /// not parse.
    pub(crate) fn filter(
        &self,
        env: &Environment,
        from: LegId,
        message: Message,
    ) -> Option<Message> {
        let record = &self.record;
        let arrived = message.arrived();
        let message = screen_in_dialog(env, LegView::of(record, from).trunk(), message)?;
        // The responses of every target of an inbound call go to its caller.
        let to = record.opposite(from).or(record.leg(LegId::Inbound).map(|leg| leg.id));
        let message = self.without_removed(env, from, to, message)?;
        let filtered = filter_headers(message, || {
            let trust = |leg: Option<LegId>| {
                let trunk = leg.and_then(|leg| record.trunk_of(leg));
                trunk.map_or(Trust::Untrusted, |name| env.routing.trust_in(record, name))
            };
            let shown = to.filter(|to| *to != LegId::Inbound).and_then(|to| record.dialog(to));
            let is_withheld = shown.is_some_and(|dialog| is_anonymous(&dialog.local))
                || self.leg(from).is_some_and(|leg| leg.peer.is_withheld);
            // Emergency services also need a location that the caller sends later.
            let is_emergency = from == LegId::Inbound && record.admission.demand.is_emergency;
            let to = if is_emergency { Trust::Internal } else { trust(to) };
            TrustBoundary { from: trust(Some(from)), to, is_withheld }
        });
        Some(filtered?.with_arrival(arrived))
    }

    /// Removes the headers that a rule of the route or of either trunk removes, and the private headers of a
    /// carrier that we have called, unless they go to a carrier or a trusted trunk.
    fn without_removed(
        &self,
        env: &Environment,
        from: LegId,
        to: Option<LegId>,
        message: Message,
    ) -> Option<Message> {
        let record = &self.record;
        let [sender, recipient] = [Some(from), to].map(|leg| record.trunk_of(leg?));
        let route = record.terms().and_then(|terms| terms.decision.route.as_ref());
        let removed = env.routing.removed_headers(route, [sender, recipient]);
        let hides_private = || {
            from != LegId::Inbound
                && sender.is_some_and(|trunk| env.routing.is_carrier(trunk))
                && recipient
                    .is_none_or(|trunk| env.routing.trust_in(record, trunk) == Trust::Untrusted)
        };
        retain_headers(message, None, |header| {
            let name = header.raw_name;
            let is_removed =
                removed.iter().any(|pattern| is_named(name, pattern)) && is_editable(name);
            !(is_removed || (is_private(header) && hides_private()))
        })
    }

    fn leg(&self, id: LegId) -> Option<&CallLeg> {
        self.legs.iter().find(|leg| leg.id == id)
    }

    /// Returns whether a message that arrived on `came` is from the peer of a leg. See [`is_from`].
    fn is_from(&self, env: &Environment, came: Flow, id: LegId, dialog: Option<Flow>) -> bool {
        let latest = self.leg(id).and_then(|leg| leg.peer.connection).filter(|_| dialog.is_some());
        is_from(env, LegView::of(&self.record, id), came, dialog, latest)
    }
}
