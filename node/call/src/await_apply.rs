//! Requests that this node would refuse by what it does not know: calls to users who are nowhere or unknown,
//! and credentials that prove nothing, as far as it has applied.
//!
//! A REGISTER is answered when its own node has applied it, and a user is said to be written when a majority
//! has it; the other nodes follow within milliseconds. What comes to one of them meanwhile is not refused by
//! what that node does not know yet: it waits until the node has applied everything that was committed when
//! it came, and is looked at once more. Only then is nobody there, or the password wrong.
//!
//! Users who are unknown and passwords that are wrong wait alike, so that the time until the answer does not
//! tell who exists.
//!
//! Nothing is said meanwhile, so the sender repeats its request, and a CANCEL; both are passed over.
//!
//! Bounded: at most [`MAX_WAITING`] wait; further ones are refused by what is known.

use std::collections::{BTreeMap, HashSet};

use holdline_model::{Millis, SlotId};
use holdline_sip::message::{Message, Method};

use crate::call::ReceivedRequest;
use crate::messages::ErrorResponse;
use crate::out_of_dialog::Caller;
use crate::transfer::NamedDialogs;
use crate::{CallEngine, DropReason, Output, RejectReason, rejected_invites};

/// The requests that wait.
#[derive(Debug, Default)]
pub(crate) struct ReadBarrier {
    /// By ticket.
    waiting: BTreeMap<u64, AwaitingApply>,
    /// Their transactions.
    keys: HashSet<u64>,
    last_ticket: u64,
}

/// A request that waits.
#[derive(Debug)]
pub(crate) enum AwaitingApply {
    /// A call to nobody.
    Call(Box<IdentifiedCall>),
    /// An INVITE or REGISTER whose credentials prove nothing.
    Unverified { request: Box<ReceivedRequest>, slot: SlotId },
}

/// A call whose caller is known, and that may come from there.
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
    /// Whether this transaction's request waits (RFC 3261 section 17.2.3; 9.1 for CANCEL).
    pub(crate) fn holds(&self, request: &Message) -> bool {
        !self.keys.is_empty() && self.keys.contains(&rejected_invites::key(request))
    }

    /// Whether one more may wait.
    pub(crate) fn has_capacity(&self) -> bool {
        self.waiting.len() < MAX_WAITING
    }

    /// The slot is not ours any more: the repetition of the request goes to its next owner.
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
    /// Nobody is there, as far as is known. `is_current`: what is known is everything that was committed when
    /// the call came.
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

    /// Looks at a request once more when this node has applied what is committed by now. There has to be room.
    pub(crate) fn catch_up_before(&mut self, waiting: AwaitingApply) {
        let ticket = self.read_barrier.put(waiting);
        self.out.push_back(Output::CatchUp { ticket });
    }

    /// This node has applied what was committed when the request came, or does not get to it.
    pub(crate) fn caught_up(&mut self, now: Millis, ticket: u64, is_current: bool) {
        let Some(waiting) = self.read_barrier.take(ticket) else {
            self.dropped(DropReason::StrayDecision);
            return;
        };
        if !is_current {
            let retry_after = self.env.options.retry_after;
            let request = waiting.request();
            if *request.message.method() == Method::Invite {
                self.rejected.insert(now, &request.message, retry_after);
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

    /// It was told while nothing may be said: the sender repeats its request.
    pub(crate) fn caught_up_while_suspended(&mut self, ticket: u64) {
        self.read_barrier.take(ticket);
        self.dropped(DropReason::Suspended);
    }
}

/// Requests that wait at the same time, at most.
pub(crate) const MAX_WAITING: usize = 256;
