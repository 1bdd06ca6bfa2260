//! Lets new INVITEs wait for their turn, so that the messages of admitted calls overtake them.
//!
//! A shard handles all other inputs at once, but admits only a few calls per iteration. On a node that
//! is short of CPU time the backlog therefore forms here, where it delays no admitted call. Rejections
//! are cheap, so an iteration may have many more of them. A retransmission of a waiting INVITE is
//! dropped, so that the delay causes no further work.
//!
//! Invariant: INVITEs keep their order, and a CANCEL never overtakes its INVITE.

use std::collections::VecDeque;
use std::hash::{BuildHasher as _, RandomState};
use std::time::Instant;

use holdline_call::Input;
use holdline_model::{Flow, Millis, WaitQueue};
use holdline_sip::message::{Message, Method};

use super::ToShard;
use super::held_inputs::{MAX_NEW_MS, bytes_of};
use crate::report::dropped;

/// The new INVITEs that wait, and their CANCELs.
#[derive(Debug)]
pub(super) struct NewInvites {
    /// By the hash of the Call-ID.
    pub(super) queue: WaitQueue<u64, ToShard>,
    /// The key of each input and when it was queued, oldest first.
    order: VecDeque<(u64, Instant)>,
    hasher: RandomState,
    /// The number of INVITEs that this iteration may still handle, if it admits none.
    turn: usize,
}

impl NewInvites {
    pub(super) fn new() -> Self {
        // `next` bounds the queue.
        let queue = WaitQueue::new("turn", usize::MAX).max_bytes(usize::MAX, bytes_of);
        Self { queue, order: VecDeque::new(), hasher: RandomState::new(), turn: PER_TURN }
    }

    /// Returns the input, unless it has to wait or is a copy of one that waits. `now` is the cluster
    /// clock at the time `at`.
    pub(super) fn offer(&mut self, now: Millis, at: Instant, input: ToShard) -> Option<ToShard> {
        let Some((flow, message)) = initial_request(&input) else { return Some(input) };
        let is_invite = *message.method() == Method::Invite;
        if is_invite && self.order.is_empty() && self.turn > 0 {
            self.turn -= 1;
            return Some(input);
        }
        let key = self.hasher.hash_one(message.call_id());
        let first = self.queue.get(&key).next().and_then(initial_request);
        match first {
            None if !is_invite => return Some(input),
            // The shard may drop an old INVITE, and then needs this copy.
            Some((first_flow, first))
                if (first_flow, first.bytes()) == (flow, message.bytes())
                    && first.arrived().is_none_or(|arrived| now.since(arrived) < MAX_NEW_MS) =>
            {
                dropped("waiting");
                return None;
            }
            Some(_) | None => {}
        }
        let unqueued = self.queue.push(key, input).err();
        self.order.extend(unqueued.is_none().then_some((key, at)));
        unqueued
    }

    /// Returns the next input of this iteration. `None` ends the iteration.
    pub(super) fn next(&mut self) -> Option<ToShard> {
        let is_overfull = self.order.len() > MAX_WAITING || self.queue.bytes() > MAX_WAITING_BYTES;
        let may_continue = self.turn > 0 || is_overfull;
        let oldest = if may_continue { self.order.pop_front() } else { None };
        self.turn = if oldest.is_some() { self.turn.saturating_sub(1) } else { PER_TURN };
        self.queue.pop(&oldest?.0)
    }

    /// Charges this iteration for a call whose admission was proposed.
    pub(super) const fn admitted(&mut self) {
        self.turn = self.turn.saturating_sub(ADMISSION_COST - 1);
    }

    /// Returns when the oldest input was queued, if any waits.
    pub(super) fn since(&self) -> Option<Instant> {
        self.order.front().map(|(_, at)| *at)
    }
}

/// Returns an INVITE outside a dialog, or a CANCEL.
fn initial_request(input: &ToShard) -> Option<(Flow, &Message)> {
    let ToShard::Engine(Input::Sip { flow, message, .. }) = input else { return None };
    let is_initial = match message.method() {
        Method::Invite => message.to().tag.is_none(),
        method => *method == Method::Cancel,
    };
    (message.is_request() && is_initial).then_some((*flow, message))
}

/// The new INVITEs per iteration, if none is admitted. An iteration can take 100 ms under a CPU limit.
const PER_TURN: usize = 256;

/// An admitted call counts as this many INVITEs, because of the messages and commits that follow it.
const ADMISSION_COST: usize = 16;

/// Beyond this number, the oldest INVITEs are handled at once. None is dropped, because one from a
/// connection would not be retransmitted.
const MAX_WAITING: usize = 4_096;

/// The same for their size. Only INVITEs of more than 3 KiB reach it first.
const MAX_WAITING_BYTES: usize = 16 << 20;

#[cfg(test)]
mod tests {
    use holdline_model::SlotId;

    use super::*;

    fn request(method: &str, call: usize, tag: &str) -> ToShard {
        let flow = Flow::udp("192.0.2.1:5060".parse().unwrap(), "192.0.2.7:5060".parse().unwrap());
        let text = format!(
            "{method} sip:h SIP/2.0\r\nVia: SIP/2.0/UDP 192.0.2.7;branch=z9hG4bK1\r\n\
             From: <sip:a@h>;tag=1\r\nTo: <sip:b@h>{tag}\r\nCall-ID: {call}\r\nCSeq: 1 {method}\r\n\
             Max-Forwards: 70\r\nContent-Length: 0\r\n\r\n"
        );
        let message = Message::parse(text.into_bytes().into()).unwrap();
        let message = message.with_arrival(Some(Millis(0)));
        ToShard::Engine(Input::Sip { flow, message, slot: SlotId(0) })
    }

    fn invites(count: usize) -> Vec<ToShard> {
        (0..count).map(|call| request("INVITE", call, "")).collect()
    }

    const ADMITTED: usize = PER_TURN / ADMISSION_COST;

    /// Runs one iteration of a shard that admits every call, and returns the method and Call-ID of each
    /// input that it handles.
    fn iterate(waiting: &mut NewInvites, now_ms: u64, inputs: Vec<ToShard>) -> Vec<String> {
        let at = holdline_runtime::clock::Clock::start().monotonic();
        let mut handled = Vec::new();
        for input in inputs {
            if let Some(input) = waiting.offer(Millis(now_ms), at, input) {
                handled.push(input);
                waiting.admitted();
            }
        }
        while let Some(input) = waiting.next() {
            handled.push(input);
            waiting.admitted();
        }
        let describe = |input: ToShard| match input {
            ToShard::Engine(Input::Sip { message, .. }) => {
                format!("{} {}", message.method().as_str(), message.call_id())
            }
            other => panic!("{other:?}"),
        };
        handled.into_iter().map(describe).collect()
    }

    #[test]
    fn messages_of_admitted_calls_overtake_new_invites_but_a_cancel_follows_its_invite() {
        let mut waiting = NewInvites::new();
        let mut inputs = invites(18);
        inputs.extend([request("CANCEL", 16, ""), request("CANCEL", 1, "")]);
        inputs.extend([request("INVITE", 2, ";tag=2"), request("BYE", 3, ";tag=2")]);
        assert_eq!(iterate(&mut waiting, 0, inputs)[ADMITTED..], ["CANCEL 1", "INVITE 2", "BYE 3"]);
        let later = iterate(&mut waiting, 0, vec![request("INVITE", 18, "")]);
        assert_eq!(later, ["INVITE 16", "INVITE 17", "CANCEL 16", "INVITE 18"]);
        assert_eq!(waiting.since(), None);
    }

    #[test]
    fn a_retransmission_is_dropped_unless_the_waiting_invite_is_too_old_to_be_admitted() {
        for (now_ms, copies) in [(500, 1), (MAX_NEW_MS, 2)] {
            let mut waiting = NewInvites::new();
            iterate(&mut waiting, 0, invites(ADMITTED + 1));
            let handled = iterate(&mut waiting, now_ms, vec![request("INVITE", ADMITTED, "")]);
            assert_eq!(handled, vec!["INVITE 16"; copies]);
        }
    }

    #[test]
    fn an_iteration_rejects_many_more_calls_than_it_would_admit() {
        let mut waiting = NewInvites::new();
        assert_eq!(iterate(&mut waiting, 0, invites(2 * PER_TURN)).len(), ADMITTED);
        assert_eq!(std::iter::from_fn(|| waiting.next()).count(), PER_TURN);
    }

    #[test]
    fn the_queue_is_bounded_and_loses_no_invite() {
        let mut waiting = NewInvites::new();
        assert_eq!(iterate(&mut waiting, 0, invites(MAX_WAITING + 100)).len(), 100);
        assert_eq!(waiting.queue.len(), MAX_WAITING);
    }

    #[test]
    fn large_invites_reach_the_limit_in_bytes_first() {
        let padding = format!("\r\nSubject: {}", "x".repeat(8_000));
        let large = (0..2_000).map(|call| request("INVITE", call, &padding)).collect();
        let mut waiting = NewInvites::new();
        let handled = iterate(&mut waiting, 0, large).len();
        assert_eq!(handled + waiting.queue.len(), 2_000);
        assert!((MAX_WAITING_BYTES - 10_000..=MAX_WAITING_BYTES).contains(&waiting.queue.bytes()));
    }
}
