//! Crate-level tests: openraft's storage suite on both engines, and in-process clusters whose nodes
//! each have their own runtime and communicate over sockets on 127.0.0.1.
//!
//! They are unit tests because they cut links between nodes (`network/peers.rs`), which is not
//! public.

mod access;
mod calls;
mod cluster;
mod connectivity;
mod early;
mod evidence;
mod founding;
mod golden;
mod late;
mod latency;
mod leases;
mod members;
mod overlap;
mod placement;
mod proposing;
mod reads;
mod restart;
mod rollback;
mod snapshots;
mod suite;
mod times;
mod undecodable;
