//! Invariant: a slot has one owner per epoch and, outside a planned move, one active owner
//! at all.
//!
//! A node is an active owner while it holds its lease and its local slot table assigns the slot to
//! it. In a planned move, both nodes may be active until the old owner applies the move. A takeover
//! after a failure allows no such overlap.

use std::collections::BTreeMap;

use holdline_check::cluster::Owners;
use holdline_model::{Epoch, NodeId, SlotId, TransferReason};

/// A node that is currently serving a slot.
#[derive(Clone, Copy, Debug)]
pub struct Acting {
    pub node: NodeId,
    pub slot: SlotId,
    pub epoch: Epoch,
    /// The reason for the slot's last transfer.
    pub reason: TransferReason,
}

/// Returns the violations among the active owners at one instant.
pub fn violations(owners: &mut Owners, mut acting: Vec<Acting>) -> Vec<String> {
    acting.sort_by_key(|owner| owner.epoch);
    let mut earlier = BTreeMap::new();
    let mut violations = Vec::new();
    for Acting { node, slot, epoch, reason } in acting {
        violations.extend(owners.record(slot.0.into(), node.0, epoch.0));
        if let Some(other) = earlier.insert(slot, node)
            && reason == TransferReason::Failure
        {
            violations.push(format!("nodes {other} and {node} serve slot {slot} after a takeover"));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_owners_are_allowed_only_during_a_planned_move() {
        let reason = TransferReason::Formed;
        let formed = Acting { node: NodeId(1), slot: SlotId(3), epoch: Epoch(1), reason };
        let with = |epoch, reason| {
            let other = Acting { node: NodeId(2), epoch: Epoch(epoch), reason, ..formed };
            violations(&mut Owners::default(), vec![other, formed]).len()
        };
        assert_eq!(with(1, TransferReason::Formed), 1);
        assert_eq!(with(2, TransferReason::Failure), 1);
        assert_eq!(with(2, TransferReason::Drain), 0);
    }
}
