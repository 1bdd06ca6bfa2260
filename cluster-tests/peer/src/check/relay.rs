//! Checks that the owners of a call together act as one relay: they pass requests and SDP on
//! unchanged, invite each target once, and never reject a request that a predecessor forwarded.
//!
//! A request is recognized on the other leg by its [`MARKER`] header. In a dialog where the switch
//! has made an offer of its own, the SDP may have another origin (RFC 3264 section 8).

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use bytes::Bytes;
use holdline_model::NodeId;

use crate::syntax::streams;
use crate::{MARKER, UaMessage, UaMethod};

/// What is wrong with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RelayViolation {
    #[error("changed the SDP")]
    ChangedSdp,
    #[error("changed the body of a request")]
    ChangedBody,
    #[error("sent INVITEs with two different branches to one target")]
    TwoBranches,
    #[error("did not relay an unknown header")]
    DroppedHeader,
    #[error("rejected a request that its predecessor forwarded")]
    RejectedForwarded,
}

/// The messages seen so far.
#[derive(Debug, Default)]
pub struct Relay {
    requests: Vec<Original>,
    bodies: BTreeSet<Bytes>,
    /// The Call-IDs in which the switch has made an offer of its own.
    offered: BTreeSet<String>,
    /// The branch of the initial INVITE, by target, Call-ID and credentials.
    branches: BTreeMap<(SocketAddr, String), String>,
    /// Whether the switch has answered the caller before it has invited any target.
    is_answered_alone: bool,
}

/// A request from a peer.
#[derive(Debug)]
struct Original {
    request: UaMessage,
    /// The first node that forwarded it, and its branch on the other leg.
    forwarded: Option<(NodeId, String)>,
    /// Whether the other peer rejected it.
    is_rejected: bool,
}

impl Relay {
    /// Records a message that a peer sent, whether or not it arrives.
    pub fn peer_sent(&mut self, message: UaMessage) {
        self.bodies.insert(message.body.clone());
        if message.status().is_some_and(|status| status >= 300) {
            for original in &mut self.requests {
                original.is_rejected |= original
                    .forwarded
                    .as_ref()
                    .is_some_and(|forwarded| forwarded.1 == message.branch());
            }
        } else if message.header(MARKER).is_some() && self.original(&message).is_none() {
            self.requests.push(Original { request: message, forwarded: None, is_rejected: false });
        }
    }

    /// Checks a message that a node sent.
    pub fn node_sent(
        &mut self,
        node: NodeId,
        to: SocketAddr,
        message: &UaMessage,
    ) -> Option<RelayViolation> {
        let is_invite = message.status().is_none() && message.cseq().1 == UaMethod::Invite;
        let is_own = is_invite && message.header(MARKER).is_none();
        if is_own && message.tag("to").is_some() {
            self.offered.insert(message.call_id().to_owned());
        }
        self.is_answered_alone |= self.branches.is_empty()
            && (message.status(), message.cseq().1) == (Some(200), UaMethod::Invite);
        let is_relayed = || self.bodies.iter().any(|body| self.carries(message, body));
        let is_changed = message.has_sdp() && !is_relayed() && !is_placeholder(message, is_own);
        let violation = match message.status() {
            None => self.check_request(node, to, message),
            // These report a timeout or the end of the call, whatever became of the request.
            Some(..300 | 408 | 481 | 487) => None,
            Some(_) => self.check_rejection(node, message),
        };
        violation.or(is_changed.then_some(RelayViolation::ChangedSdp))
    }

    fn check_request(
        &mut self,
        node: NodeId,
        to: SocketAddr,
        request: &UaMessage,
    ) -> Option<RelayViolation> {
        let method = request.cseq().1;
        if method == UaMethod::Invite && request.tag("to").is_none() {
            // A retry with credentials is a new transaction.
            let key = [request.call_id(), request.get("authorization")].concat();
            let first = self.branches.entry((to, key));
            if first.or_insert_with(|| request.branch().to_owned()) != request.branch() {
                return Some(RelayViolation::TwoBranches);
            }
            // A party that joins later is not sent the caller's headers. It has another Call-ID, unless
            // it is the first.
            let was_called = !self.is_answered_alone
                && self.requests.iter().any(|original| original.request.tag("to").is_none());
            if was_called && request.call_id().ends_with('c') && self.original(request).is_none() {
                return Some(RelayViolation::DroppedHeader);
            }
        }
        let original =
            self.original(request).filter(|original| original.request.cseq().1 == method)?;
        original.forwarded.get_or_insert_with(|| (node, request.branch().to_owned()));
        let body = original.request.body.clone();
        (!self.carries(request, &body)).then_some(RelayViolation::ChangedBody)
    }

    /// Returns whether a message relays `body`.
    fn carries(&self, message: &UaMessage, body: &[u8]) -> bool {
        message.body == body
            || (self.offered.contains(message.call_id()) && streams(&message.body) == streams(body))
    }

    fn check_rejection(&self, node: NodeId, response: &UaMessage) -> Option<RelayViolation> {
        let Original { request, forwarded, is_rejected } =
            self.requests.iter().find(|original| {
                original.request.branch() == response.branch()
                    && original.request.cseq() == response.cseq()
            })?;
        let by_predecessor = forwarded.as_ref().is_some_and(|(by, _)| *by != node);
        // An initial INVITE may fail for reasons of the switch's own, such as a full trunk.
        (by_predecessor && !is_rejected && request.tag("to").is_some())
            .then_some(RelayViolation::RejectedForwarded)
    }

    fn original(&mut self, request: &UaMessage) -> Option<&mut Original> {
        let marker = request.header(MARKER)?;
        self.requests.iter_mut().find(|original| original.request.get(MARKER) == marker)
    }
}

/// Returns whether a message has SDP without audio where the switch has nothing to relay: in the first
/// INVITE of a call that it originates, or in the ACK to a party that it gives up (RFC 3725).
fn is_placeholder(message: &UaMessage, is_own_invite: bool) -> bool {
    let has = |text: &[u8]| streams(&message.body).iter().any(|line| line.starts_with(text));
    (is_own_invite && message.tag("to").is_none() && has(b"m=audio 9 "))
        || (message.cseq().1 == UaMethod::Ack && has(b"m=audio 0 "))
}
