//! The switch: connects the sockets to the sans-IO call engines.
//!
//! | module | purpose | tasks |
//! |---|---|---|
//! | `start` | creates the components and starts their tasks, and serves management: see [`Switch`] | none |
//! | `dispatcher` | parses each message once and passes it to a shard or to the slot's owner | one |
//! | `cut_off` | decides which INVITEs get 503 from a node without a quorum | none |
//! | `isolated` | connects emergency calls without a quorum, and commits their CDRs later | two |
//! | `shard` | runs one [`holdline_call::CallEngine`] and executes its outputs; queues its messages during a lapse or a takeover | one each |
//! | `directory` | reads users and bindings for the engines | none |
//! | `catch_up` | runs a read barrier before a call is rejected based on local state | none |
//! | `egress` | sends from the address that the peer knows, through another node if needed | none |
//! | `deferred_sends` | runs a read barrier before sending to a disconnected device | one |
//! | `parked_sends` | holds messages for a connection until its address is open again | none |
//! | `network` | peers' certificates and the host's routes, for routing decisions | none |
//! | `ownership` | reconciles shards and virtual IPs with the slot table and the lease | one |
//! | `trunks` | probes trunks, runs their circuit breakers and publishes their state | one |
//! | `registrations` | registers the cluster with carriers | one |
//! | `keepalives` | keeps idle phones and apps reachable | one |
//! | `call_requests` | the replies to the API that wait for a commit | none |
//! | `route_test` | explains how a call would be routed | none |
//! | `suspended_calls` | hangs up the calls of suspended customers | one |
//! | `push` | posts push notifications to the webhook | one |
//!
//! Call logic is in `node/core/call`, slot ownership in `raft/apply`, and failure detection in `raft`.
//! All queues are bounded. An excess datagram is dropped and counted, and the peer retransmits it.
//! A message from a connection waits instead (`backpressure`).
//!
//! Invariant: without a valid lease, no shard sends or proposes anything.

mod backpressure;
mod call_requests;
mod call_span;
mod catch_up;
mod cut_off;
mod deferred_sends;
mod destination;
mod directory;
mod dispatcher;
mod egress;
mod flows;
mod gaps;
mod isolated;
mod keepalives;
mod logins;
mod lookups;
mod network;
mod next_hop;
mod owned_slots;
mod ownership;
mod parked_sends;
mod push;
mod registrations;
mod report;
mod route_test;
mod shard;
mod shard_of;
mod start;
mod suspended_calls;
mod trunks;
mod unacquired;
mod unanswered;

pub use dispatcher::Sources;
pub use start::{Switch, SwitchParts};
