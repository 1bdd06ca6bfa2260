//! Spreads the slots of a node over its shards.

use holdline_model::SlotId;
use tokio::sync::mpsc;

use crate::shard::ToShard;

/// Returns the shard that runs a slot. The slot number is hashed, because a node's slots are evenly
/// spaced and could otherwise all map to one shard.
pub(crate) fn shard_of(slot: SlotId, shards: usize) -> usize {
    let mixed = u32::from(slot.0).wrapping_mul(0x9e37_79b1) >> 16;
    usize::try_from(mixed).unwrap_or(0) % shards.max(1)
}

/// Queues a message for the shard of a slot. Returns false if its queue is full.
pub(crate) fn offer(shards: &[mpsc::Sender<ToShard>], slot: SlotId, message: ToShard) -> bool {
    shards.get(shard_of(slot, shards.len())).is_some_and(|shard| shard.try_send(message).is_ok())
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
