//! Holds the inputs of slots that a shard cannot serve now: the node has no lease, the slot's calls
//! are not loaded yet, or the slot has just moved away.
//!
//! A dropped message is retransmitted after 500 ms at the earliest, or never if it came over a
//! connection. Inputs therefore wait here in order, until the shard serves their slot or knows its
//! new owner.
//!
//! Invariant: held inputs are bounded in size and age, and messages that anybody can send cannot
//! displace those of existing calls.

use std::collections::BTreeMap;

use holdline_call::Input;
use holdline_model::limits::TOMBSTONE_MS;
use holdline_model::{CallId, CallIdentifier, Millis, SlotId, WaitQueue};
use holdline_routing::identifier_of;
use holdline_sip::message::{Message, Method};

use super::ToShard;
use crate::report::dropped;

/// The inputs that wait, by slot.
#[derive(Debug)]
pub(super) struct HeldInputs {
    pub(super) queue: WaitQueue<SlotId, ToShard>,
    /// The bytes that each call has received since the queue became half full.
    reserved: BTreeMap<CallId, usize>,
}

impl HeldInputs {
    pub(super) fn new() -> Self {
        let queue = WaitQueue::new("slot", usize::MAX).max_bytes(MAX_BYTES, bytes_of);
        Self { queue, reserved: BTreeMap::new() }
    }

    /// Queues an input, or drops and counts it. `may_exist` is false for a call that is known to be over.
    pub(super) fn push(
        &mut self,
        now: Millis,
        slot: SlotId,
        input: ToShard,
        may_exist: impl Fn(CallId) -> bool,
    ) {
        let message = received(&input);
        let max_age_ms =
            if message.is_some_and(is_new_request) { MAX_NEW_MS } else { TOMBSTONE_MS };
        let has_capacity = if self.queue.bytes() < MAX_BYTES / 2 {
            self.reserved.clear();
            true
        } else {
            message.is_none_or(|message| self.reserve(message, may_exist))
        };
        if !has_capacity || self.queue.push_until(slot, input, now.plus_ms(max_age_ms)).is_err() {
            dropped("slot_queue_full");
        }
    }

    /// Returns whether a message may use the second half of the queue, and charges it to its call. The
    /// dispatcher has checked the signature.
    fn reserve(&mut self, message: &Message, may_exist: impl Fn(CallId) -> bool) -> bool {
        let call = identifier_of(message)
            .filter(CallIdentifier::is_signed)
            .map(|identifier| identifier.call);
        let Some(call) = call.filter(|call| may_exist(*call)) else { return false };
        let used = self.reserved.entry(call).or_default();
        *used = used.saturating_add(OVERHEAD_BYTES + message.bytes().len());
        *used <= MAX_CALL_BYTES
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

/// Returns the memory that a queued input takes.
pub(super) fn bytes_of(input: &ToShard) -> usize {
    let message = match input {
        ToShard::Engine(Input::Unsent { message }) => Some(message),
        _ => received(input),
    };
    OVERHEAD_BYTES + message.map_or(0, |message| message.bytes().len())
}

/// The limit per shard: about 20,000 messages.
const MAX_BYTES: usize = 32 << 20;

/// The share of one call in the second half of the queue: about ten messages.
const MAX_CALL_BYTES: usize = 16 << 10;

/// The memory that an input takes in addition to the text of its message.
const OVERHEAD_BYTES: usize = 1 << 10;

/// How long a new request waits. A caller that has had no response may have left without a CANCEL,
/// and one that is still waiting retransmits.
pub(super) const MAX_NEW_MS: u64 = 2_000;

#[cfg(test)]
mod tests {
    use holdline_model::Flow;

    use super::*;

    const SLOT: SlotId = SlotId(1);

    /// Returns a To tag of a call. The queue does not check signatures.
    fn tag(nonce: u64, suffix: &str) -> String {
        format!(";tag=hl{}{suffix}", CallId { slot: SLOT, nonce })
    }

    const SIGNED: &str = "-0000000000000000a";

    fn request(method: &str, tag: &str) -> ToShard {
        let flow = Flow::udp("192.0.2.1:5060".parse().unwrap(), "192.0.2.7:5060".parse().unwrap());
        let text = format!(
            "{method} sip:h SIP/2.0\r\nVia: SIP/2.0/UDP 192.0.2.7;branch=z9hG4bK1\r\n\
             From: <sip:a@h>;tag=1\r\nTo: <sip:b@h>{tag}\r\nCall-ID: c\r\nCSeq: 1 {method}\r\n\
             Max-Forwards: 70\r\nContent-Length: 0\r\n\r\n"
        );
        let message = Message::parse(text.into_bytes().into()).unwrap();
        ToShard::Engine(Input::Sip { flow, message, slot: SLOT })
    }

    fn methods(held: &HeldInputs) -> Vec<&str> {
        held.queue
            .get(&SLOT)
            .filter_map(received)
            .map(|message| message.method().as_str())
            .collect()
    }

    #[test]
    fn a_new_request_waits_briefly_and_other_messages_for_the_life_of_a_transaction() {
        let mut held = HeldInputs::new();
        for (method, tag) in [("BYE", tag(7, SIGNED).as_str()), ("INVITE", ""), ("CANCEL", "")] {
            held.push(Millis(0), SLOT, request(method, tag), |_| true);
        }
        assert_eq!(held.expire(Millis(1_999)), [SLOT]);
        assert_eq!(methods(&held), ["BYE", "INVITE", "CANCEL"]);
        held.expire(Millis(2_000));
        assert_eq!(methods(&held), ["BYE", "CANCEL"]);
        assert_eq!(held.expire(Millis(32_000)), []);
    }

    #[test]
    fn a_flood_leaves_capacity_for_the_messages_of_other_calls() {
        const OVER: u64 = 100;
        // No tag, a public one, that of one active call, and those of many calls that are over.
        let floods: [fn(u64) -> String; 4] = [
            |_| String::new(),
            |index| tag(index % OVER, "r"),
            |_| tag(1, SIGNED),
            |index| tag(OVER + index, SIGNED),
        ];
        for flood in floods {
            let mut held = HeldInputs::new();
            let mut push = |method, tag: String| {
                held.push(Millis(0), SLOT, request(method, &tag), |call| call.nonce < OVER);
            };
            (0..30_000).for_each(|index| push("INFO", flood(index)));
            push("BYE", tag(7, SIGNED));
            assert_eq!(methods(&held).last(), Some(&"BYE"), "{}", flood(0));
            assert!(held.queue.bytes() < MAX_BYTES / 2 + 2 * MAX_CALL_BYTES, "{}", flood(0));
        }
    }
}
