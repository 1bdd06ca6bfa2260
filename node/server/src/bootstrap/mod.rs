//! The composition root: builds a running node from a configuration.
//!
//! This module contains wiring, not policy. Startup order: data directory, storage, Raft, RPC
//! server, sockets, shards, admin API. Shutdown order: drain the slots, transfer leadership, stop
//! everything else.
//!
//! | module | purpose |
//! |---|---|
//! | `runner` | runs a node until it is stopped or fails |
//! | `machine` | the disk and networks, real or simulated |
//! | `links` | mutual TLS between nodes |
//! | `locator` | DNS resolution |
//! | `store` | opens the store, and quarantines it if it is corrupt |
//! | `scrub` | rereads the store periodically to detect corruption early |
//! | `raft_timing` | auto-tunes Raft timeouts to the round-trip time |
//! | `round_trips` | publishes round-trip times between nodes |
//! | `enroll` | determines the identity of a joining node |
//! | `initial_config` | commits the first cluster configuration |
//! | `options` | converts the configuration into component options |
//! | `start` | creates the components |
//! | `error` | fatal errors |
//! | `keys` | secrets derived from the cluster key |
//! | `key_rotation` | online rotation of the cluster key |
//! | `rpc` | the RPC server for other nodes |
//! | `admin` | the admin server |
//! | `gossip` | starts gossip and publishes the load |
//! | `sip_probe` | detects SIP addresses that another application uses |
//! | `peers` | keeps the forwarder's peer list current |
//! | `tls` | SIP certificates |

mod admin;
mod enroll;
mod error;
mod gossip;
mod initial_config;
pub(crate) mod key_rotation;
mod keys;
mod links;
mod locator;
mod machine;
mod options;
mod peers;
pub(crate) mod raft_timing;
pub(crate) mod round_trips;
mod rpc;
mod runner;
mod scrub;
mod sip_probe;
mod start;
mod store;
pub(crate) mod tls;

pub use crate::alarms::AlarmSender;
pub use error::NodeError;
pub use machine::{Machine, RealMachine};
pub use machine::{OpenedEngine, open_engine};
pub(crate) use rpc::QUOTA;
pub use runner::Node;
