//! Fault injection (crash, deposition and lease loss) and the bugs that mutants inject.

use bytes::Bytes;
use holdline_call::Input;
use holdline_model::{CallCommand, Millis, NodeId, Phase, Reply, TransferReason};

use super::{Due, World};
use crate::node::Stimulus;
use crate::point::{Fault, InFlight, Mutant};
use crate::trace::TraceEntry;

/// Delay before nodes are notified of a handover.
const NOTIFY_DELAY_MS: u64 = 40;
/// Duration of a lease loss that causes no takeover.
const SUSPENDED_MS: u64 = 400;
/// Time that a partitioned owner stays partitioned after the takeover.
const CUT_OFF_MS: u64 = 1_000;
/// Time between reordered retransmissions.
const REORDER_GAP_MS: u64 = 8;

impl World {
    /// Feeds an external input to the owner, injecting its fault if that is due.
    pub(super) fn stimulate(&mut self, id: NodeId, input: impl Into<Stimulus>) {
        let Some(node) = self.node(id).filter(|node| node.alive) else { return };
        node.counts.inputs += 1;
        node.counts.idle_inputs += usize::from(node.engine.idle_calls() > 0);
        match node.fault {
            Some(Fault::BeforeInput(k)) if k == node.counts.inputs => self.kill(id),
            Some(Fault::Handover(k)) if k == node.counts.inputs => {
                self.hand_over(id);
                self.feed(id, input);
            }
            Some(Fault::Suspended(k)) if k == node.counts.inputs => {
                self.note(format!("node {id} is suspended"));
                self.feed(id, Input::Suspended(true));
                self.feed(id, input);
                self.at(SUSPENDED_MS, Due::Lease(id));
            }
            Some(Fault::CutOff(k)) if k == node.counts.inputs => {
                self.note(format!("node {id} is partitioned"));
                self.feed(id, Input::Suspended(true));
                self.feed(id, input);
                self.holder = None;
                self.lose_address(id, false);
                self.at(self.point.takeover_ms, Due::Takeover(id));
                self.at(self.point.takeover_ms + CUT_OFF_MS, Due::Returns(id));
                self.at(self.point.takeover_ms + CUT_OFF_MS, Due::Lease(id));
            }
            Some(_) | None => self.feed(id, input),
        }
    }

    pub(super) fn kill(&mut self, id: NodeId) {
        if let Some(node) = self.node(id) {
            node.alive = false;
        }
        self.note(format!("node {id} crashes"));
        self.lose_address(id, false);
        if self.point.in_flight == InFlight::Lost {
            self.due.retain(|_, due| !matches!(due, Due::Apply(node, ..) if *node == id));
        }
        if self.holder == Some(id) {
            self.holder = None;
        }
        self.at(self.point.takeover_ms, Due::Takeover(id));
    }

    pub(super) fn take_over(&mut self, dead: NodeId) {
        self.transfer(dead, TransferReason::Failure, CUT_OFF_MS - 1, 0);
    }

    /// Moves the slots of a live owner. Both nodes are notified after a short delay.
    fn hand_over(&mut self, from: NodeId) {
        self.lose_address(from, true);
        self.transfer(from, TransferReason::Drain, NOTIFY_DELAY_MS, NOTIFY_DELAY_MS);
    }

    /// Moves a node's slots to the next node, and notifies the two after these delays.
    fn transfer(&mut self, from: NodeId, reason: TransferReason, lost_ms: u64, gained_ms: u64) {
        let to = NodeId(from.0 % 3 + 1);
        self.takeovers += 1;
        self.note(format!("node {to} takes over: {reason:?}"));
        for slot in self.consensus.transfer(Millis(self.now), from, to, reason) {
            let mut gained = self.consensus.gained(slot);
            match (&mut gained, self.point.mutant) {
                (Input::Gained { calls, .. }, Mutant::ForgetsCalls) => calls.clear(),
                (Input::Gained { calls, .. }, Mutant::DropsTombstones) => {
                    calls
                        .retain(|call| self.consensus.calls[&call.call()].phase != Phase::Finished);
                }
                _ => {}
            }
            self.at(lost_ms, Due::Deposed(from, slot));
            self.at(gained_ms, Due::Gained(to, Box::new(gained)));
        }
        if let Some(order) = self.point.order {
            self.at(gained_ms, Due::Reorder(order));
        }
    }

    /// Delivers a delayed copy of everything that the peers are retransmitting. The digits of `order`
    /// in the factorial number system select the next one.
    pub(super) fn reorder(&mut self, mut order: usize) {
        let mut pending = Vec::new();
        for party in &self.parties {
            let from = party.endpoint.path.source;
            pending.extend(
                party
                    .endpoint
                    .retransmissions()
                    .into_iter()
                    .map(|retransmission| (from, retransmission)),
            );
        }
        self.retransmissions = self.retransmissions.max(pending.len());
        for (left, turn) in (1..=pending.len()).rev().zip(0..) {
            let (from, datagram) = pending.remove(order % left);
            order /= left;
            let at = self.now;
            let to = datagram.to;
            let bytes = datagram.bytes;
            self.at(turn * REORDER_GAP_MS, Due::ToSwitch(from, to, bytes.clone()));
            self.trace.push(TraceEntry::Peer { at, from, to, bytes, arrives: true });
        }
    }

    /// Applies a call command, with the mutant's bug.
    pub(super) fn commit(&mut self, mut command: CallCommand) -> Reply {
        if self.point.mutant == Mutant::NoFence {
            command.epoch = self.consensus.slots[&command.call.slot].epoch;
        }
        let call = command.call;
        let reply = self.consensus.apply(&command.into());
        let session =
            |record| holdline_sdp::session(record, Default::default(), &Default::default());
        self.session = self.consensus.calls.get(&call).and_then(session).or(self.session.take());
        if let (Mutant::DuplicateCdr, Reply::Ended(_)) = (self.point.mutant, &reply) {
            let again = self.consensus.cdrs.last().cloned();
            self.consensus.cdrs.extend(again);
        }
        reply
    }

    /// Returns the datagram that a node sends, with the mutant's bug.
    pub(super) fn mutate(&self, id: NodeId, bytes: Bytes) -> Option<Bytes> {
        let (from, to) = match self.point.mutant {
            _ if id == NodeId(1) => return Some(bytes),
            Mutant::NoAcks if bytes.starts_with(b"ACK ") => return None,
            Mutant::NewBranches => (".i0", ".i7"),
            Mutant::NewBytes => ("Max-Forwards: 69", "Max-Forwards: 68"),
            Mutant::Rejects => ("SIP/2.0 200", "SIP/2.0 500"),
            _ => return Some(bytes),
        };
        Some(String::from_utf8_lossy(&bytes).replace(from, to).into())
    }
}
