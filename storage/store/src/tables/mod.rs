//! The replicated records of one Raft group as keys and values of an engine.
//!
//! One file per record, with its key layout and golden bytes. Every key starts with the group's id
//! (two bytes, big endian, as all numbers in keys), so that keys sort as their ids do and groups
//! can share an engine. Values are written by [`holdline_codec`].
//!
//! It is not where commands are carried out: `raft/apply` does that, through [`StateBatch`].
//!
//! Invariant: a batch and the applied mark that it brings are written as one.

mod audit_spool;
mod batch;
mod binding_ends;
mod cache;
pub(crate) mod calls;
mod cdr_gaps;
mod cdr_index;
mod cdrs;
mod error;
mod expiry;
mod key;
mod keyed;
mod limits;
pub(crate) mod locations;
mod meta;
mod nodes;
mod query;
mod reader;
mod recent;
mod registrar;
mod rollups;
mod slots;
mod store;
mod unwritten;
mod users;

pub use audit_spool::AuditSpool;
pub use batch::StateBatch;
pub use calls::CallCounts;
pub use cdr_gaps::{CdrLot, CdrRange, LotError};
pub(crate) use cdr_gaps::{first_gap, left_out, take_over};
pub(crate) use cdr_index::is_index_entry_below;
pub use cdr_index::{IndexBacklog, IndexState, OldestCdrs};
pub use error::{CdrReadError, StateError};
pub use query::{CallPage, CdrPage, CdrQuery, LocationPage, UserPage};
pub use reader::StateReader;
pub use rollups::RollupTable;
pub use store::StateStore;

pub(crate) use key::{TableKey, group_range};
pub(crate) use meta::{applied_key, cluster_key, format_key, membership_key};

#[cfg(test)]
mod tests;
