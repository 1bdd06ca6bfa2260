//! A read barrier for requests that this node is about to reject based on possibly stale state:
//! calls to unknown or unregistered users, invalid credentials, and forwards of a call that it has not
//! seen.
//!
//! A REGISTER gets its 200 when the slot's owner has applied it, and a user is reported as created
//! when a quorum has stored it. Other nodes may lag by milliseconds. Before such a node rejects a
//! request, it waits until it has applied everything that was committed when the request arrived,
//! and then evaluates the request again.
//!
//! Unknown users and wrong passwords both wait, so that response time does not reveal which users
//! exist.
//!
//! No response is sent in the meantime. Retransmissions and CANCELs are dropped, and the sender
//! retransmits them.
//!
//! At most [`MAX_WAITING`] requests wait. Further ones are rejected based on the local state.

use holdline_model::{SlotId, WaitQueue};
use holdline_sip::message::{Message, ReceivedRequest};

use crate::Output;
use crate::admission::{Caller, IdentifiedCall};
use crate::controller::Outbox;
use crate::rejection::recent;

/// The requests that wait for this node to catch up with the log.
#[derive(Debug)]
pub(crate) struct ReadBarrier {
    /// The key of a request's transaction is also its ticket.
    pub(super) waiting: WaitQueue<u64, AwaitingApply>,
}

impl Default for ReadBarrier {
    fn default() -> Self {
        Self { waiting: WaitQueue::new("apply", MAX_WAITING) }
    }
}

/// A request held at the read barrier.
#[derive(Debug)]
pub(crate) enum AwaitingApply {
    /// A call to an unknown or unregistered user, or with a From that is not its sender's.
    Call(Box<IdentifiedCall>),
    /// A request whose credentials failed verification.
    Unverified { request: Box<ReceivedRequest>, slot: SlotId },
}

impl AwaitingApply {
    pub(super) fn request(&self) -> &ReceivedRequest {
        match self {
            Self::Call(call) => &call.request,
            Self::Unverified { request, .. } => request,
        }
    }

    fn slot(&self) -> SlotId {
        match self {
            Self::Call(call) => call.slot,
            Self::Unverified { slot, .. } => *slot,
        }
    }

    pub(super) fn caller(&self) -> Option<&Caller> {
        match self {
            Self::Call(call) => Some(&call.caller),
            Self::Unverified { .. } => None,
        }
    }
}

impl ReadBarrier {
    /// Returns whether a request matches a waiting transaction (RFC 3261 sections 17.2.3 and 9.1).
    pub(crate) fn holds(&self, request: &Message) -> bool {
        !self.waiting.is_empty() && self.waiting.contains(&recent::key(request))
    }

    pub(crate) const fn has_capacity(&self) -> bool {
        !self.waiting.is_full()
    }

    /// Holds a request until this node has applied everything committed so far. The caller must
    /// have checked [`ReadBarrier::has_capacity`].
    pub(crate) fn hold(&mut self, out: &mut Outbox, waiting: AwaitingApply) {
        let ticket = recent::key(&waiting.request().message);
        if self.waiting.push(ticket, waiting).is_ok() {
            out.outputs.push_back(Output::CatchUp { ticket });
        }
    }

    /// Drops the requests of a lost slot. Their retransmissions reach the new owner.
    pub(crate) fn lost(&mut self, slot: SlotId) {
        self.waiting.take_if(|_, waiting| waiting.slot() == slot);
    }
}

/// The maximum number of requests held at the read barrier.
pub(crate) const MAX_WAITING: usize = 256;
