//! Who messages come from: answers from whom our request went to, what belongs to an INVITE from where that
//! came from.
//!
//! A peer may answer from another port, over a new connection if the old one broke (RFC 3261 section 18.2.2), or,
//! if it is a trunk, from any address that is its own. What went over a connection is not answered by a datagram,
//! whose source anybody can write; nor is what went encrypted answered in clear.
//!
//! All of it follows from the call's record, so it is the same for whoever owns the call.

use holdline_model::{CallId, CallIdentifier, Flow, Name, Side};
use holdline_sip::message::Message;

use crate::call::{CallPeer, ReceivedRequest};
use crate::{CallEngine, DropReason};

impl CallEngine {
    /// The call that an answer is for; why it is none.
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

    /// The call whose INVITE has the same Call-ID, From tag, CSeq number and branch (section 17.2.3; 9.1 for
    /// CANCEL), and the same sender: all that belongs to it comes the same way (section 9.2).
    pub(crate) fn transaction_of(&self, request: &ReceivedRequest) -> Option<CallId> {
        let id = self.calls.find(&request.message)?;
        let branch = request.message.top_via().branch.unwrap_or_default();
        let call = self.calls.get(id)?;
        (call.is_invite_branch(branch) && self.is_from(request.flow, call.caller_peer()))
            .then_some(id)
    }

    /// Whether a call's INVITE comes again as another transaction, because the caller's connection broke.
    pub(crate) fn is_restarted(&self, id: CallId, request: &ReceivedRequest) -> bool {
        self.calls.get(id).is_some_and(|call| {
            call.may_restart(request) && self.is_from(request.flow, call.caller_peer())
        })
    }

    /// The call and the side of it that a request within a dialog comes from.
    pub(crate) fn party(&self, id: CallId, request: &ReceivedRequest) -> Option<(CallId, Side)> {
        let call = self.calls.get(id)?;
        let side = call.side_of(&request.message)?;
        // Until one has answered, all targets that were tried know the same tokens.
        let is_known = side == Side::Caller || call.has_callee();
        let is_tried = || call.pending_peers().any(|peer| self.is_from(request.flow, peer));
        (is_known || is_tried()).then_some((id, side))
    }

    /// Whether what came over a hop is a peer's.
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

/// Whether the source of what came is proved as well as that of what went is.
fn is_as_safe(went: Flow, came: Flow) -> bool {
    let (went, came) = (went.transport, came.transport);
    (!went.is_reliable() || came.is_reliable()) && (!went.is_secure() || came.is_secure())
}
