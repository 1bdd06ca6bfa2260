//! Decides which node should own each slot, and which slot a new call gets. Pure.
//!
//! The Raft leader calls [`plan`] and proposes the result as `TransferSlots` commands. The
//! replicated slot table is authoritative; [`SlotTable`] is a snapshot of it for the hot path.
//!
//! This module neither detects failures nor waits for leases. The caller supplies each node's
//! liveness.
#![warn(clippy::wildcard_enum_match_arm, clippy::float_arithmetic, clippy::iter_over_hash_type)]

mod balance;
mod node_state;
mod plan;
mod slot_of;
mod slot_table;

pub use balance::balance;
pub use node_state::{NodeState, Presence};
pub use plan::{PlanOptions, has_quorum, plan};
pub use slot_of::slot_of;
pub use slot_table::{Ownership, SlotTable};
