//! The slot table that routes every message. It is replaced atomically and read without a lock.

use std::sync::Arc;

use arc_swap::ArcSwap;
use holdline_cluster::ownership::SlotTable;
use holdline_model::SlotId;
use holdline_raft::Action;

/// Returns whether an action may change the slots, their addresses, the outages or the revocations.
pub(crate) const fn concerns_slots(action: &Action) -> bool {
    match action {
        Action::SlotMoved { .. }
        | Action::NodeChanged(_)
        | Action::PreferredOwnersChanged
        | Action::Formed
        | Action::ReservationsRevoked
        | Action::OutageRecorded => true,
        Action::CallsChanged(_)
        | Action::ConfigChanged(_)
        | Action::TenantsChanged { .. }
        | Action::ImportCommitted
        | Action::RatesPinned
        | Action::EventRecorded(_)
        | Action::DeliveryQueued(_)
        | Action::MediaChanged(_)
        | Action::MediaTimedOut(_)
        | Action::Silence(..)
        | Action::Digit { .. }
        | Action::AudioEvent(_)
        | Action::ConferenceChanged(_)
        | Action::DigestRequested { .. }
        | Action::InviteCopied { .. } => false,
    }
}

/// The current [`SlotTable`]. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct SharedTable {
    table: Arc<ArcSwap<SlotTable>>,
}

impl SharedTable {
    pub fn load(&self) -> SlotTable {
        SlotTable::clone(&self.table.load())
    }

    pub(crate) fn publish(&self, table: SlotTable) {
        self.table.store(Arc::new(table));
    }
}

/// Returns the shard that runs a slot. The slot number is hashed, because a node's slots are evenly
/// spaced and could otherwise all map to one shard.
pub fn shard_of(slot: SlotId, shards: usize) -> usize {
    let mixed = u32::from(slot.0).wrapping_mul(0x9e37_79b1) >> 16;
    usize::try_from(mixed).unwrap_or(0) % shards.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nodes_slots_are_spread_over_its_shards() {
        for nodes in [1_u16, 3, 5] {
            for shards in [2_usize, 3, 4] {
                let mut used = vec![0; shards];
                for slot in (0..64).step_by(usize::from(nodes)) {
                    used[shard_of(SlotId(slot), shards)] += 1;
                }
                assert!(used.iter().all(|count| *count > 0), "{nodes} {shards} {used:?}");
            }
        }
    }
}
