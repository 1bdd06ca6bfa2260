//! A read barrier for requests that this node is about to reject based on possibly stale state:
//! calls to unknown or unregistered users, and invalid credentials.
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

use std::collections::{BTreeMap, HashSet};

use holdline_model::{Millis, SlotId};
use holdline_sip::message::{Message, Method};

use crate::call::ReceivedRequest;
use crate::messages::ErrorResponse;
use crate::out_of_dialog::Caller;
use crate::rejected_invites::Rejected;
use crate::transfer::NamedDialogs;
use crate::{CallEngine, DropReason, Output, RejectReason, rejected_invites};

/// The requests that wait for this node to catch up with the log.
#[derive(Debug, Default)]
pub(crate) struct ReadBarrier {
    /// Keyed by ticket.
    waiting: BTreeMap<u64, AwaitingApply>,
    /// The transaction keys of the waiting requests.
    keys: HashSet<u64>,
    last_ticket: u64,
}

/// A request held at the read barrier.
#[derive(Debug)]
pub(crate) enum AwaitingApply {
    /// A call to an unknown or unregistered user.
    Call(Box<IdentifiedCall>),
    /// An INVITE or REGISTER whose credentials failed verification.
    Unverified { request: Box<ReceivedRequest>, slot: SlotId },
}

/// A new call whose caller is identified and authorized.
#[derive(Debug)]
pub(crate) struct IdentifiedCall {
    pub(crate) request: ReceivedRequest,
    pub(crate) slot: SlotId,
    pub(crate) caller: Caller,
    pub(crate) named: NamedDialogs,
}

impl AwaitingApply {
    fn request(&self) -> &ReceivedRequest {
        match self {
            Self::Call(placing) => &placing.request,
            Self::Unverified { request, .. } => request,
        }
    }

    fn key(&self) -> u64 {
        rejected_invites::key(&self.request().message)
    }

    fn slot(&self) -> SlotId {
        match self {
            Self::Call(placing) => placing.slot,
            Self::Unverified { slot, .. } => *slot,
        }
    }
}

impl ReadBarrier {
    /// Returns whether a request matches a waiting transaction (RFC 3261 sections 17.2.3 and 9.1).
    pub(crate) fn holds(&self, request: &Message) -> bool {
        !self.keys.is_empty() && self.keys.contains(&rejected_invites::key(request))
    }

    pub(crate) fn has_capacity(&self) -> bool {
        self.waiting.len() < MAX_WAITING
    }

    /// Drops the requests of a lost slot. Their retransmissions reach the new owner.
    pub(crate) fn lost(&mut self, slot: SlotId) {
        let keys = &mut self.keys;
        self.waiting.retain(|_, waiting| {
            let stays = waiting.slot() != slot;
            if !stays {
                keys.remove(&waiting.key());
            }
            stays
        });
    }

    fn put(&mut self, waiting: AwaitingApply) -> u64 {
        self.last_ticket += 1;
        self.keys.insert(waiting.key());
        self.waiting.insert(self.last_ticket, waiting);
        self.last_ticket
    }

    fn take(&mut self, ticket: u64) -> Option<AwaitingApply> {
        let waiting = self.waiting.remove(&ticket)?;
        self.keys.remove(&waiting.key());
        Some(waiting)
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }
}

impl CallEngine {
    /// Rejects a call to an unknown or unregistered user, after catching up with the log unless
    /// `is_current` is set or the barrier is full.
    pub(crate) fn reject_or_catch_up(
        &mut self,
        placing: IdentifiedCall,
        is_current: bool,
        (error, reason): (ErrorResponse, RejectReason),
    ) {
        if is_current || !self.read_barrier.has_capacity() {
            self.reject(&placing.request, error, reason);
        } else {
            self.catch_up_before(AwaitingApply::Call(Box::new(placing)));
        }
    }

    /// Holds a request until this node has applied everything committed so far. The caller must
    /// have checked [`ReadBarrier::has_capacity`].
    pub(crate) fn catch_up_before(&mut self, waiting: AwaitingApply) {
        let ticket = self.read_barrier.put(waiting);
        self.out.push_back(Output::CatchUp { ticket });
    }

    /// Resumes a held request, or rejects it with 503 if this node failed to catch up.
    pub(crate) fn caught_up(&mut self, now: Millis, ticket: u64, is_current: bool) {
        let Some(waiting) = self.read_barrier.take(ticket) else {
            self.dropped(DropReason::StrayDecision);
            return;
        };
        if !is_current {
            let retry_after = self.env.options.retry_after;
            let request = waiting.request();
            if *request.message.method() == Method::Invite {
                self.rejected.insert(now, &request.message, Rejected::Unavailable(retry_after));
            }
            self.reject(request, ErrorResponse::Unavailable(retry_after), RejectReason::NotCurrent);
            return;
        }
        match waiting {
            AwaitingApply::Call(placing) => self.route_call(now, *placing, true),
            AwaitingApply::Unverified { request, slot } => {
                self.out_of_dialog(now, *request, slot, true)
            }
        }
    }

    /// Drops a request that was released while the engine is suspended. The sender retransmits it.
    pub(crate) fn caught_up_while_suspended(&mut self, ticket: u64) {
        self.read_barrier.take(ticket);
        self.dropped(DropReason::Suspended);
    }
}

/// The maximum number of requests held at the read barrier.
pub(crate) const MAX_WAITING: usize = 256;
