//! Queues messages for slots that this node owns but whose calls are not loaded yet.
//!
//! Loading many calls takes several hundred milliseconds. Until then the engine would not recognize
//! their messages, and a dropped message is retransmitted after 500 ms at the earliest, or never if
//! it came over a connection. Messages therefore wait here in order, and reach the engine right
//! after the calls.

use std::collections::BTreeSet;

use holdline_call::Input;
use holdline_model::{SlotId, WaitQueue};

use crate::report::dropped;

/// The slots that are being loaded, and their queued inputs.
#[derive(Debug)]
pub(crate) struct RecoveringSlots {
    pub(crate) loading: BTreeSet<SlotId>,
    pub(crate) waiting: WaitQueue<SlotId, Input>,
}

impl RecoveringSlots {
    pub(crate) fn new() -> Self {
        Self { loading: BTreeSet::new(), waiting: WaitQueue::new("takeover", MAX_QUEUED) }
    }

    /// Queues an input for a slot that is being loaded, and returns any other input.
    pub(crate) fn pass(&mut self, input: Input) -> Option<Input> {
        let slot = match &input {
            Input::Sip { slot, .. } if self.loading.contains(slot) => *slot,
            Input::HangUp { call } | Input::Digit { call, .. }
                if self.loading.contains(&call.slot) =>
            {
                call.slot
            }
            Input::Lost { slot } => {
                for _ in self.arrived(*slot) {
                    dropped("slot_lost");
                }
                return Some(input);
            }
            _ => return Some(input),
        };
        if self.waiting.push(slot, input).is_err() {
            dropped("takeover_queue_full");
        }
        None
    }

    /// Marks a slot as loaded and returns its queued inputs in order.
    pub(crate) fn arrived(&mut self, slot: SlotId) -> Vec<Input> {
        self.loading.remove(&slot);
        self.waiting.take(&slot)
    }
}

/// The maximum number of queued messages per shard: half a second of traffic at 3,000 CPS. Each
/// takes a few KiB.
const MAX_QUEUED: usize = 8_192;

#[cfg(test)]
mod tests {
    use holdline_model::{CallId, Flow};
    use holdline_sip::message::Message;

    use super::*;

    fn input(slot: u16, call_id: &str) -> Input {
        let flow = Flow::udp("192.0.2.1:5060".parse().unwrap(), "192.0.2.7:5060".parse().unwrap());
        let text = format!(
            "OPTIONS sip:h SIP/2.0\r\nVia: SIP/2.0/UDP 192.0.2.7;branch=z9hG4bK1\r\n\
             From: <sip:a@h>;tag=1\r\nTo: <sip:b@h>\r\nCall-ID: {call_id}\r\nCSeq: 1 OPTIONS\r\n\
             Max-Forwards: 70\r\nContent-Length: 0\r\n\r\n"
        );
        let message = Message::parse(text.into_bytes().into()).unwrap();
        Input::Sip { flow, message, slot: SlotId(slot) }
    }

    fn call_ids(inputs: Vec<Input>) -> Vec<String> {
        let call_id = |input| match input {
            Input::Sip { message, .. } => message.call_id().to_owned(),
            other => panic!("{other:?}"),
        };
        inputs.into_iter().map(call_id).collect()
    }

    #[test]
    fn queues_only_inputs_for_recovering_slots_and_keeps_their_order() {
        let mut expected = RecoveringSlots::new();
        assert!(expected.pass(input(1, "before")).is_some());
        expected.loading.extend([SlotId(1), SlotId(2)]);
        for (slot, call_id) in [(1, "a"), (2, "b"), (1, "c")] {
            assert!(expected.pass(input(slot, call_id)).is_none());
        }
        assert!(expected.pass(input(3, "another's")).is_some());
        assert!(expected.pass(Input::Tick).is_some());
        assert_eq!(call_ids(expected.arrived(SlotId(1))), ["a", "c"]);
        assert!(expected.pass(input(1, "after")).is_some());
        let call = CallId { slot: SlotId(2), nonce: 7 };
        assert!(expected.pass(Input::HangUp { call }).is_none());
        assert_eq!(expected.waiting.len(), 2);
        assert!(expected.pass(Input::Lost { slot: SlotId(2) }).is_some());
        assert_eq!(expected.waiting.len(), 0);
        assert!(expected.arrived(SlotId(2)).is_empty());
    }

    #[test]
    fn the_queue_is_bounded() {
        let mut expected = RecoveringSlots::new();
        expected.loading.extend([SlotId(1)]);
        for _ in 0..MAX_QUEUED + 5 {
            assert!(expected.pass(input(1, "a")).is_none());
        }
        assert_eq!(expected.arrived(SlotId(1)).len(), MAX_QUEUED);
        assert_eq!(expected.waiting.len(), 0);
    }
}
