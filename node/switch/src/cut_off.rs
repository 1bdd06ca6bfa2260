//! Decides what a node without a quorum does with an initial INVITE. Performs no I/O.
//!
//! A node that is cut off from the cluster rejects new calls with 503, so that callers try another
//! site. It does so only at a fixed address, where every copy of an INVITE passes through this node.
//!
//! Invariant: an INVITE that was passed to a shard or to another node never gets this 503. Its
//! admission may be committed without this node's knowledge, and the callee may be ringing.
//!
//! Invariant: an INVITE that got this 503 is never passed on, even after the quorum has returned.
//! Its caller may have placed the call elsewhere.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};

use holdline_model::Millis;
use holdline_model::limits::TOMBSTONE_MS;
use holdline_sip::message::Message;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InviteAction {
    Pass,
    /// It may have been admitted, and this node cannot find out.
    Drop,
    Reject,
}

/// The initial INVITEs that this node has received from the network. Each is remembered for at
/// least as long as its sender retransmits it.
#[derive(Debug)]
pub(crate) struct RecentInvites {
    hasher: RandomState,
    current: HashSet<u64>,
    previous: HashSet<u64>,
    rotate_at: Millis,
    /// Until this time, any INVITE may have been passed on without being remembered.
    incomplete_until: Millis,
    capacity: usize,
}

impl RecentInvites {
    /// `is_restart` means that an earlier process of this node may have passed INVITEs on.
    pub(crate) fn new(now: Millis, is_restart: bool) -> Self {
        Self {
            hasher: RandomState::new(),
            current: HashSet::new(),
            previous: HashSet::new(),
            rotate_at: now.plus_ms(TOMBSTONE_MS),
            incomplete_until: if is_restart { now.plus_ms(TOMBSTONE_MS) } else { now },
            capacity: MAX_INVITES,
        }
    }

    /// `is_cut_off` means that this node is cut off, and that the INVITE arrived at a fixed address.
    pub(crate) fn decide(
        &mut self,
        now: Millis,
        invite: &Message,
        is_cut_off: bool,
    ) -> InviteAction {
        if now >= self.rotate_at {
            self.previous = std::mem::take(&mut self.current);
            self.rotate_at = now.plus_ms(TOMBSTONE_MS);
        }
        let passed = self.key_of(invite);
        let rejected = self.hasher.hash_one((passed, invite.top_via().branch));
        if self.contains(rejected) {
            return InviteAction::Reject;
        }
        if !is_cut_off {
            if !self.insert(passed) {
                self.incomplete_until = now.plus_ms(TOMBSTONE_MS);
            }
            return InviteAction::Pass;
        }
        if !self.may_be_admitted(now, invite) && self.insert(rejected) {
            InviteAction::Reject
        } else {
            InviteAction::Drop
        }
    }

    pub(crate) fn may_be_admitted(&self, now: Millis, invite: &Message) -> bool {
        now < self.incomplete_until || self.contains(self.key_of(invite))
    }

    /// A request that is restarted with a new branch joins the call of the first attempt, but is a new
    /// attempt after a rejection.
    fn key_of(&self, invite: &Message) -> u64 {
        self.hasher.hash_one((invite.call_id(), invite.from().tag, invite.cseq().number))
    }

    fn contains(&self, key: u64) -> bool {
        self.current.contains(&key) || self.previous.contains(&key)
    }

    /// Returns false if there is no capacity.
    fn insert(&mut self, key: u64) -> bool {
        let has_capacity = self.current.len() < self.capacity;
        if has_capacity {
            self.current.insert(key);
        }
        has_capacity
    }
}

/// The number of INVITEs remembered per 32 s: 14,000 CPS, in 5 MB. Beyond that, a node that is cut
/// off stays silent.
const MAX_INVITES: usize = 450_000;

#[cfg(test)]
mod tests {
    use super::InviteAction::{Drop, Pass, Reject};
    use super::*;

    const AVAILABLE: bool = false;
    const CUT_OFF: bool = true;

    /// Checks steps of (time in seconds, Call-ID, branch, is cut off, expected action).
    fn check(mut invites: RecentInvites, steps: &[(u64, &str, u8, bool, InviteAction)]) {
        for step @ (seconds, call_id, branch, is_cut_off, expected) in steps {
            let text = format!(
                "INVITE sip:b@h SIP/2.0\r\nVia: SIP/2.0/UDP 192.0.2.7;branch=z9hG4bK{branch}\r\n\
                 From: <sip:a@h>;tag=1\r\nTo: <sip:b@h>\r\nCall-ID: {call_id}\r\nCSeq: 7 INVITE\r\n\
                 Max-Forwards: 70\r\nContent-Length: 0\r\n\r\n"
            );
            let invite = Message::parse(text.into_bytes().into()).unwrap();
            let action = invites.decide(Millis(seconds * 1_000), &invite, *is_cut_off);
            assert_eq!(action, *expected, "{step:?}");
        }
    }

    fn fresh() -> RecentInvites {
        RecentInvites::new(Millis(0), false)
    }

    #[test]
    fn an_invite_that_was_passed_on_is_not_rejected_while_it_can_be_retransmitted() {
        let steps = [
            (31, "a", 1, AVAILABLE, Pass),
            (33, "a", 1, CUT_OFF, Drop),
            (33, "b", 1, CUT_OFF, Reject),
            (63, "a", 2, CUT_OFF, Drop),
            (64, "a", 1, AVAILABLE, Pass),
        ];
        check(fresh(), &steps);
    }

    #[test]
    fn a_rejected_invite_stays_rejected_when_the_quorum_returns_but_a_new_attempt_passes() {
        let steps = [
            (31, "a", 1, CUT_OFF, Reject),
            (32, "a", 1, AVAILABLE, Reject),
            (63, "a", 1, AVAILABLE, Reject),
            (63, "a", 2, AVAILABLE, Pass),
        ];
        check(fresh(), &steps);
    }

    #[test]
    fn nothing_is_rejected_while_an_invite_may_have_been_forgotten() {
        let restarted = RecentInvites::new(Millis(0), true);
        check(restarted, &[(31, "a", 1, CUT_OFF, Drop), (32, "b", 1, CUT_OFF, Reject)]);
        let steps = [
            (0, "a", 1, AVAILABLE, Pass),
            (1, "b", 1, CUT_OFF, Drop),
            (20, "c", 1, AVAILABLE, Pass),
            (51, "c", 1, CUT_OFF, Drop),
            (52, "d", 1, CUT_OFF, Reject),
        ];
        check(RecentInvites { capacity: 1, ..fresh() }, &steps);
    }
}
