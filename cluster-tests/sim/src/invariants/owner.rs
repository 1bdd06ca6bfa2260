//! Invariant: a slot has one active owner per epoch and, outside a planned move, one active owner
//! at all.
//!
//! A node is an active owner while it holds its lease and its local slot table assigns the slot to
//! it. In a planned move, both nodes may be active until the old owner applies the move. A takeover
//! after a failure allows no such overlap.

use std::collections::BTreeMap;

use holdline_model::{Epoch, SlotId, TransferReason};

use crate::net::HostId;

/// A node that is currently serving a slot.
#[derive(Clone, Copy, Debug)]
pub struct Acting {
    pub host: HostId,
    pub slot: SlotId,
    pub epoch: Epoch,
    /// The reason for the slot's last transfer.
    pub reason: TransferReason,
}

/// Returns the violations among the active owners at one instant.
#[must_use]
pub fn violations(acting: &[Acting]) -> Vec<String> {
    let mut newest: BTreeMap<SlotId, Acting> = BTreeMap::new();
    let mut violations = Vec::new();
    for one in acting {
        let Some(other) = newest.get(&one.slot).copied() else {
            newest.insert(one.slot, *one);
            continue;
        };
        let later = if one.epoch > other.epoch { *one } else { other };
        if one.epoch == other.epoch {
            let (slot, epoch) = (one.slot, one.epoch);
            let hosts = (other.host, one.host);
            violations.push(format!("owner: {hosts:?} both serve slot {slot} in epoch {epoch}"));
        } else if later.reason == TransferReason::Failure {
            let (slot, hosts) = (one.slot, (other.host, one.host));
            violations.push(format!("owner: {hosts:?} both serve slot {slot} after a takeover"));
        }
        newest.insert(one.slot, later);
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acting(host: usize, epoch: u64, reason: TransferReason) -> Acting {
        Acting { host: HostId(host), slot: SlotId(3), epoch: Epoch(epoch), reason }
    }

    #[test]
    fn two_owners_are_allowed_only_during_a_planned_move() {
        let formed = acting(0, 1, TransferReason::Formed);
        assert!(violations(&[formed]).is_empty());
        assert_eq!(violations(&[formed, acting(1, 1, TransferReason::Formed)]).len(), 1);
        assert_eq!(violations(&[acting(1, 2, TransferReason::Failure), formed]).len(), 1);
        assert!(violations(&[formed, acting(1, 2, TransferReason::Drain)]).is_empty());
    }
}
