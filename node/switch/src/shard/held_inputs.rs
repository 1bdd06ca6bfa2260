//! Holds the inputs of slots that a shard cannot serve now: the node has no lease, the slot's calls
//! are not loaded yet, or the slot has just moved away.
//!
//! A dropped message is retransmitted after 500 ms at the earliest, or never if it came over a
//! connection. Inputs therefore wait here in order, until the shard serves their slot or knows its
//! new owner.
//!
//! Invariant: held inputs are bounded in size and age, and messages that anybody can send cannot
//! displace those of existing calls.

use holdline_call::Input;
use holdline_model::limits::TOMBSTONE_MS;
use holdline_model::{CallIdentifier, IdentifierKind, Millis, SlotId, WaitQueue};
use holdline_sip::message::{Message, Method};

use super::ToShard;
use crate::destination::identifier_of;
use crate::report::dropped;

/// The inputs that wait, by slot.
#[derive(Debug)]
pub(super) struct HeldInputs {
    pub(super) queue: WaitQueue<SlotId, ToShard>,
}

impl HeldInputs {
    pub(super) fn new() -> Self {
        Self { queue: WaitQueue::new("slot", usize::MAX).max_bytes(MAX_BYTES, bytes_of) }
    }

    /// Queues an input, or drops and counts it.
    pub(super) fn push(&mut self, now: Millis, slot: SlotId, input: ToShard) {
        let message = received(&input);
        let may_use_reserve = message.is_none_or(has_call_identifier);
        let max_age_ms =
            if message.is_some_and(is_new_request) { MAX_NEW_MS } else { TOMBSTONE_MS };
        let has_capacity = may_use_reserve || self.queue.bytes() < MAX_BYTES / 2;
        if !has_capacity || self.queue.push_until(slot, input, now.plus_ms(max_age_ms)).is_err() {
            dropped("slot_queue_full");
        }
    }

    /// Drops the inputs that are too old, and returns the slots that still have some.
    pub(super) fn expire(&mut self, now: Millis) -> Vec<SlotId> {
        self.queue.expire(now).into_iter().for_each(|_| dropped("no_lease"));
        self.queue.keys().copied().collect()
    }
}

/// Returns the slot that an input has to wait for. `None` if it does not wait, because it concerns no
/// single slot, the engine keeps it by itself, or its sender repeats it until it has had its effect.
pub(super) fn slot_of(input: &ToShard) -> Option<SlotId> {
    let of_branch = |branch: &str| Some(CallIdentifier::from_branch(branch.as_bytes())?.call.slot);
    match input {
        ToShard::Engine(Input::Sip { slot, .. }) => Some(*slot),
        ToShard::Engine(Input::Unsent { message }) => of_branch(message.top_via().branch?),
        ToShard::Engine(Input::Unreachable { branch }) => of_branch(branch),
        ToShard::Engine(
            Input::HangUp { call } | Input::Digit { call, .. } | Input::PushFailed { call, .. },
        )
        | ToShard::InviteCopied { call, .. } => Some(call.slot),
        _ => None,
    }
}

/// Returns whether a message is a request that belongs to no existing dialog or transaction.
pub(super) fn is_new_request(message: &Message) -> bool {
    message.is_request()
        && message.to().tag.is_none()
        && !matches!(message.method(), Method::Cancel | Method::Ack)
}

const fn received(input: &ToShard) -> Option<&Message> {
    match input {
        ToShard::Engine(Input::Sip { message, .. }) => Some(message),
        _ => None,
    }
}

/// Returns whether a message names a call. The dispatcher has checked the signature.
fn has_call_identifier(message: &Message) -> bool {
    identifier_of(message).is_some_and(|it| it.kind != IdentifierKind::Stateless)
}

fn bytes_of(input: &ToShard) -> usize {
    let message = match input {
        ToShard::Engine(Input::Unsent { message }) => Some(message),
        _ => received(input),
    };
    OVERHEAD_BYTES + message.map_or(0, |it| it.bytes().len())
}

/// The limit per shard: about 20,000 messages.
const MAX_BYTES: usize = 32 << 20;

/// The memory that an input takes in addition to the text of its message.
const OVERHEAD_BYTES: usize = 1 << 10;

/// How long a new request waits. A caller that has had no response may have left without a CANCEL,
/// and one that is still waiting retransmits.
const MAX_NEW_MS: u64 = 2_000;

#[cfg(test)]
mod tests {
    use holdline_model::{CallId, Flow};

    use super::*;

    const SLOT: SlotId = SlotId(1);

    /// Returns a request, which is in a dialog of ours if it is a BYE.
    fn request(method: &str) -> ToShard {
        let flow = Flow::udp("192.0.2.1:5060".parse().unwrap(), "192.0.2.7:5060".parse().unwrap());
        let call = CallId { slot: SLOT, nonce: 7 };
        let tag = if method == "BYE" { format!(";tag=hl{call}-{:016}a", 0) } else { String::new() };
        let text = format!(
            "{method} sip:h SIP/2.0\r\nVia: SIP/2.0/UDP 192.0.2.7;branch=z9hG4bK1\r\n\
             From: <sip:a@h>;tag=1\r\nTo: <sip:b@h>{tag}\r\nCall-ID: c\r\nCSeq: 1 {method}\r\n\
             Max-Forwards: 70\r\nContent-Length: 0\r\n\r\n"
        );
        let message = Message::parse(text.into_bytes().into()).unwrap();
        ToShard::Engine(Input::Sip { flow, message, slot: SLOT })
    }

    fn methods(held: &HeldInputs) -> Vec<&str> {
        held.queue.get(&SLOT).filter_map(received).map(|it| it.method().as_str()).collect()
    }

    #[test]
    fn a_new_request_waits_briefly_and_other_messages_for_the_life_of_a_transaction() {
        let mut held = HeldInputs::new();
        for method in ["BYE", "INVITE", "CANCEL"] {
            held.push(Millis(0), SLOT, request(method));
        }
        assert_eq!(held.expire(Millis(1_999)), [SLOT]);
        assert_eq!(methods(&held), ["BYE", "INVITE", "CANCEL"]);
        held.expire(Millis(2_000));
        assert_eq!(methods(&held), ["BYE", "CANCEL"]);
        assert_eq!(held.expire(Millis(32_000)), []);
    }

    #[test]
    fn a_flood_of_new_requests_leaves_capacity_for_the_messages_of_calls() {
        let mut held = HeldInputs::new();
        for method in ["REGISTER", "BYE"] {
            for _ in 0..MAX_BYTES / OVERHEAD_BYTES {
                held.push(Millis(0), SLOT, request(method));
            }
        }
        let byes = methods(&held).into_iter().filter(|method| *method == "BYE").count();
        assert!(byes > 10_000 && held.queue.bytes() <= MAX_BYTES, "{byes} of {}", held.queue.len());
    }
}
