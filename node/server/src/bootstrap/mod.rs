//! The composition root: makes a running node out of a configuration.
//!
//! Everything is made here and nothing is decided here. Start order: data folder, storage, Raft, RPC
//! server, sockets, shards, admin API. Stop order: hand the slots away, hand leadership away, stop
//! everything else.
//!
//! | file | what |
//! |---|---|
//! | `runner` | runs a node until it is told to stop or cannot go on |
//! | `machine` | the disk and the networks beneath: the host's, or a simulation's |
//! | `links` | how nodes are connected: over TLS |
//! | `locator` | where names lead |
//! | `store` | opens what is on the disk; what is damaged is set aside |
//! | `scrub` | reads all that is stored, again and again, so that damage is found in time |
//! | `raft_timing` | fits Raft's times to how far away the others are |
//! | `round_trips` | tells how far away the others are |
//! | `enroll` | a node that joins finds out who it is |
//! | `options` | what the parts are told, from the configuration |
//! | `start` | makes the parts |
//! | `error` | why a node cannot start or go on |
//! | `keys` | what is derived from the cluster key |
//! | `key_exchange` | exchanges that key while all goes on |
//! | `rpc` | the server that other nodes call |
//! | `admin` | the server that administrators call |
//! | `gossip` | starts gossip and tells it the load |
//! | `sip_probe` | refuses SIP addresses that something else uses |
//! | `peers` | who the other nodes are, for the forwarder |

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
