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

pub mod active_config;
pub mod backpressure;
pub(crate) mod catch_up;
pub mod clock;
pub mod context;
pub mod deferred_sends;
pub mod destination;
pub mod directory;
pub mod dispatcher;
pub mod egress;
pub mod flows;
pub mod lookups;
pub mod names;
pub(crate) mod next_hop;
pub(crate) mod owned_slots;
pub mod ownership;
pub mod parked_sends;
pub mod protect;
pub mod rate_cache;
pub(crate) mod recovering_slots;
pub mod rejections;
pub mod report;
pub mod shard;
pub mod stats;
pub mod table;
pub mod tls_peers;
pub mod traces;
pub mod trunks;
pub mod unanswered;

pub use table::SharedTable;

use holdline_model::SlotId;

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
