//! The cluster itself: its members, the owners of its slots, and the comparison of its replicas.

pub(crate) mod command;
pub(crate) mod node;
pub(crate) mod record;
pub mod replica_check;
pub(crate) mod roster;
pub(crate) mod slot;
