//! The control plane of a node: everything that runs beside the message path.
//!
//! | module | purpose |
//! |---|---|
//! | [`active_config`] | loads and activates each version of the cluster configuration |
//! | [`admin_backend`] | the backend of the admin API |
//! | [`alarms`] | raises alarms and sends notifications |
//! | `audit_trail` | spools and commits audit events |
//! | `drain` | moves the slots away before a shutdown |
//! | `followers` | keeps the peer list, the load report and the revocation list current |
//! | `initial_config` | commits the first cluster configuration |
//! | `key_rotation` | rotates the cluster key |
//! | `queries`, `query_handlers` | the queries between nodes |
//! | `leader` | the leader's tasks |
//! | [`raft_timing`], `round_trips` | measure round-trip times and tune Raft's timeouts to them |
//! | [`reencrypt`], [`scrub`] | background passes over the store |
//! | `start` | starts all of the above |

pub mod active_config;
pub mod admin_backend;
pub mod alarms;
mod audit_trail;
mod drain;
mod followers;
mod initial_config;
mod key_rotation;
mod leader;
mod plan_context;
mod queries;
mod query_handlers;
pub mod raft_timing;
pub mod reencrypt;
mod round_trips;
pub mod scrub;
mod start;

pub use drain::drain;
pub use start::{ControlParts, start};
