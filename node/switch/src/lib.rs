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
pub(crate) mod call_span;
pub(crate) mod catch_up;
pub mod clock;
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
pub mod runtime;
pub mod shard;
mod start;
pub mod stats;
pub mod table;
pub mod tls_peers;
pub mod traces;
pub mod trunks;
pub mod unanswered;

pub use dispatcher::Sources;
pub use start::{Switch, SwitchParts};
pub use table::{SharedTable, shard_of};
