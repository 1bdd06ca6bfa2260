//! Source validation: a response must come from the peer that our request went to, and a
//! retransmission, CANCEL or ACK from the sender of the INVITE.
//!
//! A peer may respond from another port, over a new connection if the old one broke (RFC 3261
//! section 18.2.2) or, if it is a trunk, from any of its addresses. The transport must not be
//! weaker: a request sent over a connection cannot get a response over UDP, where the source can be
//! spoofed, and an encrypted request cannot get a plaintext response.
//!
//! The checks derive from the call record, so every owner of the call applies the same ones.

use holdline_model::{CallId, CallIdentifier, Flow, Name, Side};
use holdline_sip::message::Message;

use crate::call::{CallPeer, ReceivedRequest};
use crate::{CallEngine, DropReason};

impl CallEngine {
    /// Returns the call that a response belongs to, or the reason to drop it.
    pub(crate) fn match_response(
        &self,
        flow: Flow,
        response: &Message,
        branch: &str,
    ) -> Result<CallId, DropReason> {
        let stray = DropReason::StrayResponse;
        let token = CallIdentifier::from_branch(branch.as_bytes()).ok_or(stray)?;
        let call = self.calls.get(token.call).filter(|call| call.is_admitted()).ok_or(stray)?;
        if !call.record().identifiers().has(&token) {
            return Err(DropReason::Forged);
        }
        let sent = call.sent(branch, response.method()).ok_or(stray)?;
        if !sent.is_named_by(response) {
            return Err(stray);
        }
        if self.is_from(flow, sent.to) { Ok(token.call) } else { Err(DropReason::UnexpectedSource) }
    }

    /// Returns the call whose INVITE transaction a request matches: same Call-ID, From tag, CSeq
    /// number and branch (RFC 3261 sections 17.2.3 and 9.1), from the same sender (section 9.2).
    pub(crate) fn transaction_of(&self, request: &ReceivedRequest) -> Option<CallId> {
        let id = self.calls.find(request.flow, &request.message)?;
        let branch = request.message.top_via().branch.unwrap_or_default();
        let call = self.calls.get(id)?;
        (call.is_invite_branch(branch) && self.is_from(request.flow, call.caller_peer()))
            .then_some(id)
    }

    /// Returns whether an INVITE restarts a known one as a new transaction after a connection
    /// failure.
    pub(crate) fn is_restarted(&self, id: CallId, request: &ReceivedRequest) -> bool {
        self.calls.get(id).is_some_and(|call| {
            call.may_restart(request) && self.is_from(request.flow, call.caller_peer())
        })
    }

    /// Returns the call and the side that an in-dialog request comes from.
    pub(crate) fn party(&self, id: CallId, request: &ReceivedRequest) -> Option<(CallId, Side)> {
        let call = self.calls.get(id)?;
        let side = call.side_of(&request.message)?;
        // Until the call is answered, all targets share our Call-ID and tag, so check the source
        // too.
        let is_known = side == Side::Caller || call.has_callee();
        let is_tried = || call.pending_peers().any(|peer| self.is_from(request.flow, peer));
        (is_known || is_tried()).then_some((id, side))
    }

    /// Returns whether a message received on the flow `came` is from `peer`.
    fn is_from(&self, came: Flow, peer: CallPeer<'_>) -> bool {
        let is_host = |flow: &Flow| flow.peer.ip().to_canonical() == came.peer.ip().to_canonical();
        is_as_safe(peer.flow, came)
            && (is_host(&peer.flow)
                || peer.others.iter().flatten().any(is_host)
                || peer.trunk.is_some_and(|name| self.is_of_trunk(came, name)))
    }

    fn is_of_trunk(&self, flow: Flow, name: &Name) -> bool {
        self.env.source(flow).is_some_and(|trunk| trunk.name == *name)
    }
}

/// Returns whether the transport of `came` is at least as hard to spoof as that of `went`.
fn is_as_safe(went: Flow, came: Flow) -> bool {
    let (went, came) = (went.transport, came.transport);
    (!went.is_reliable() || came.is_reliable()) && (!went.is_secure() || came.is_secure())
}
