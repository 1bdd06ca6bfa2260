//! Maps the replicated records of one Raft group to the keys and values of an engine.
//!
//! Each table has a file that documents its key layout. Every key starts with the two-byte group
//! ID, so groups can share an engine. Numbers in keys are big endian, so keys sort numerically.
//! Values are encoded by [`holdline_codec`].
//!
//! Commands are executed by `raft/apply`, which writes through a [`StateBatch`].
//!
//! Invariant: the disk holds the state at one applied marker (see `checkpoint`).

mod batch;
mod binding_ends;
mod cache;
mod call_table;
pub(crate) mod calls;
mod cdr_erasures;
mod cdr_gaps;
mod cdr_index;
mod cdr_purge;
mod cdrs;
mod checkpoint;
mod digest;
mod error;
mod keyed;
mod limits;
pub(crate) mod locations;
mod meta;
mod nodes;
mod numbers;
mod prompts;
mod query;
mod reader;
mod recent;
mod recordings;
mod registrar;
mod rollups;
mod shared;
mod slots;
mod spool;
mod users;

pub use batch::StateBatch;
pub use calls::CallCounts;
pub(crate) use cdr_erasures::apply_erasures;
pub use cdr_gaps::{
    CdrBatch, CdrBatchError, CdrLoadError, CdrRange, CheckedCdrBatch, UnrelatedCluster,
};
pub(crate) use cdr_gaps::{
    gaps_of, lost_cdrs, omitted_cdrs, reconcile_cdrs, scan_cdrs, start_of_newest,
};
pub use cdr_index::{IndexBacklog, IndexState, OldestCdrs};
pub use cdr_purge::PurgedSpace;
pub use checkpoint::CHECKPOINT_DUE_BYTES;
pub use digest::{DigestProgress, StateDigest};
pub use error::{CdrReadError, StateError};
pub use query::{CallPage, CdrPage, CdrQuery, LocationPage, UserPage};
pub use reader::StateReader;
pub use recordings::{RecordingPage, RecordingQuery};
pub use rollups::RollupTable;
pub use spool::{AuditSpool, CdrSpool, Spool};

pub(crate) use meta::{applied_key, cluster_key, format_key, membership_key};
pub(crate) use shared::StateShared;

#[cfg(test)]
mod tests;
