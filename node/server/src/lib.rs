//! The composition root: builds a running node from a configuration.
//!
//! This crate contains wiring, not policy. The message path is in `node/switch`, the background
//! tasks are in `node/manage/control` and `node/records/delivery`, and TLS between nodes is in `node/platform/trust`.
//!
//! Startup order: data directory, storage, Raft, sockets, services, switch, RPC server, gossip, delivery,
//! control, admin API. Shutdown order: drain the slots, transfer leadership, stop everything else.

mod admin;
mod contact_host;
mod enroll;
mod error;
mod found;
mod gossip;
mod keys;
mod links;
mod machine;
mod media;
mod names;
mod node_runner;
pub mod open_files;
mod options;
mod rpc;
mod runner;
mod services;
mod sip;
mod sip_probe;
mod start;
mod store;

pub use error::NodeError;
pub use found::found;
pub use holdline_cluster::gossip::ExitNotice;
pub use holdline_delivery::receivers::AlarmSender;
pub use holdline_runtime::clock::Clock;
pub use holdline_supervisor::{ChildRelay, Relay};
pub use machine::{Machine, RealMachine};
pub use node_runner::{NodeContext, NodeHandle, NodePhase, NodeRunner};
pub use runner::Node;
pub use store::{OpenedEngine, open_engine};
