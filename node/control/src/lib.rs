//! The control plane of a node: everything that runs beside the message path.

pub mod active_config;
pub mod admin_backend;
pub mod alarms;
pub mod audit_trail;
pub mod controller;
pub mod diagnostics;
pub mod initial_config;
pub mod key_rotation;
mod plan_context;
pub mod raft_timing;
pub mod round_trips;
pub mod scrub;
