//! Fault injection (crash, deposition and lease loss) and the bugs that mutants inject.

use bytes::Bytes;
use holdline_call::Input;
use holdline_model::{CallRecord, Millis, NodeId, Phase, TransferReason};

use super::{Due, World};
use crate::point::{Fault, InFlight, Mutant};

/// Delay before nodes are notified of a handover.
const NOTIFY_DELAY_MS: u64 = 40;
/// Duration of a lease loss that causes no takeover.
const SUSPENDED_MS: u64 = 400;
/// Time that a partitioned owner stays partitioned after the takeover.
const CUT_OFF_MS: u64 = 1_000;

impl World {
    /// Feeds an external input to the owner, injecting its fault if that is due.
    pub(super) fn stimulate(&mut self, id: NodeId, input: Input) {
        let Some(node) = self.node(id).filter(|node| node.alive) else { return };
        node.counts.inputs += 1;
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
                self.at(self.point.takeover_ms, Due::Takeover(id));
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
        if self.point.in_flight == InFlight::Lost {
            self.due.retain(|_, due| !matches!(due, Due::Apply(node, ..) if *node == id));
        }
        if self.holder == Some(id) {
            self.holder = None;
        }
        self.at(self.point.takeover_ms, Due::Takeover(id));
    }

    pub(super) fn take_over(&mut self, dead: NodeId) {
        let to = NodeId(dead.0 % 3 + 1);
        self.takeovers += 1;
        self.note(format!("node {to} takes over"));
        let now = Millis(self.now);
        for (slot, epoch, calls) in self.consensus.transfer(now, dead, to, TransferReason::Failure)
        {
            let calls = self.mutate_calls(calls);
            self.at(CUT_OFF_MS - 1, Due::Deposed(dead, slot));
            self.at(0, Due::Gained(to, slot, epoch, calls));
        }
    }

    /// Moves the slots of a live owner. Both nodes are notified after a short delay.
    pub(super) fn hand_over(&mut self, from: NodeId) {
        let to = NodeId(from.0 % 3 + 1);
        self.takeovers += 1;
        self.note(format!("node {from} is deposed"));
        let now = Millis(self.now);
        for (slot, _, _) in self.consensus.transfer(now, from, to, TransferReason::Drain) {
            let (slot, epoch, calls) = self.consensus.ownership(slot);
            let calls = self.mutate_calls(calls);
            self.at(NOTIFY_DELAY_MS, Due::Deposed(from, slot));
            self.at(NOTIFY_DELAY_MS, Due::Gained(to, slot, epoch, calls));
        }
    }

    pub(super) fn mutate_calls(&self, mut calls: Vec<CallRecord>) -> Vec<CallRecord> {
        match self.point.mutant {
            Mutant::DropsTombstones => calls.retain(|call| call.phase != Phase::Finished),
            Mutant::ForgetsCalls => calls.clear(),
            Mutant::None
            | Mutant::SendsEarly
            | Mutant::NewBranches
            | Mutant::NewBytes
            | Mutant::NoFence
            | Mutant::DuplicateCdr => {}
        }
        calls
    }

    pub(super) fn mutate(&self, id: NodeId, bytes: Bytes) -> Bytes {
        let (from, to) = match self.point.mutant {
            Mutant::NewBranches => (".i0", ".i7"),
            Mutant::NewBytes => ("Max-Forwards: 69", "Max-Forwards: 68"),
            Mutant::None
            | Mutant::SendsEarly
            | Mutant::DropsTombstones
            | Mutant::ForgetsCalls
            | Mutant::NoFence
            | Mutant::DuplicateCdr => return bytes,
        };
        if id == NodeId(1) {
            return bytes;
        }
        String::from_utf8_lossy(&bytes).replace(from, to).into()
    }
}
