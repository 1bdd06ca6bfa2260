//! The switch: connects the sockets to the sans-IO call engines.
//!
//! | module | purpose | tasks |
//! |---|---|---|
//! | [`dispatcher`] | parses each message once and passes it to a shard or to the slot's owner | one |
//! | [`directory`] | reads users and bindings for the engines | none |
//! | [`shard`] | runs one [`holdline_call::CallEngine`] and executes its outputs | one each |
//! | [`catch_up`] | runs a read barrier before a call is rejected based on local state | none |
//! | [`deferred_sends`] | runs a read barrier before sending to a disconnected device | one |
//! | [`egress`] | sends from the address that the peer knows, through another node if needed | none |
//! | [`recovering_slots`] | queues a slot's messages until its calls are loaded | none |
//! | [`parked_sends`] | holds messages for a connection until its address is open again | none |
//! | [`names`] | keeps the host names of trunks resolved | one |
//! | [`ownership`] | reconciles shards and virtual IPs with the slot table and the lease | one |
//! | [`trunks`] | probes trunks, runs their circuit breakers and publishes their state | one |
//!
//! Call logic is in `node/call`, slot ownership in `raft/apply`, and failure detection in `raft`.
//! All queues are bounded. An excess datagram is dropped and counted, and the peer retransmits it.
//! A message from a connection waits instead ([`backpressure`]).
//!
//! Invariant: without a valid lease, nothing is sent and no virtual IP is bound.

pub(crate) mod backpressure;
pub(crate) mod catch_up;
pub(crate) mod deferred_sends;
pub(crate) mod destination;
pub(crate) mod directory;
pub(crate) mod dispatcher;
pub(crate) mod egress;
pub(crate) mod flows;
pub(crate) mod lookups;
pub(crate) mod names;
pub(crate) mod next_hop;
pub(crate) mod owned_slots;
pub(crate) mod ownership;
pub(crate) mod parked_sends;
pub(crate) mod recovering_slots;
pub(crate) mod rejections;
pub(crate) mod report;
pub(crate) mod shard;
pub(crate) mod table;
pub(crate) mod tls_peers;
pub(crate) mod trunks;
pub(crate) mod unanswered;

pub(crate) use table::SharedTable;

use holdline_model::SlotId;

/// Returns the shard that runs a slot. The slot number is hashed, because a node's slots are evenly
/// spaced and could otherwise all map to one shard.
pub(crate) fn shard_of(slot: SlotId, shards: usize) -> usize {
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
