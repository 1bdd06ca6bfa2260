//! Call statistics (RFC 6076, ITU-T E.425), computed from CDRs. This crate performs no I/O.
//!
//! A call yields one [`Seizure`] for the caller's view and one for each trunk that was tried.
//! [`Rollups`] aggregates seizures by the minute, hour and day in which they started. A
//! [`StatsReader`] combines the rollups with the active calls, and with the replicated counts of
//! rejected calls, to serve queries.
//!
//! Invariants:
//! - The statistics depend only on the CDRs and their order, not on when a node checkpoints or
//!   crashes.
//! - Memory use is bounded, regardless of the dialed numbers and the number of CDRs. A customer
//!   costs a few entries for each hour and day in which it has calls, and nothing otherwise.
//! - Test calls count nowhere, except for their cost.
#![warn(clippy::wildcard_enum_match_arm, clippy::iter_over_hash_type)]

mod anomaly;
mod carriers;
mod counts;
mod destination;
mod load;
mod query;
mod reader;
mod rejected;
mod rollup;
mod rollups;
mod seizure;
mod store;
mod subject;
mod summary;
mod tally;
#[cfg(test)]
mod tests;
mod totals;

pub use anomaly::{Anomaly, AnomalyMetric, Comparison};
pub use carriers::Carriers;
pub use destination::destination;
pub use holdline_model::Resolution;
pub use holdline_model::rejected::OTHER;
pub use load::Peak;
pub use query::{
    CallStats, Coverage, RejectedCalls, StatsQuery, StatsQueryError, StatsReport, StatsRow,
};
pub use reader::StatsReader;
pub use rejected::RejectedShare;
pub use rollup::Rollup;
pub use rollups::{RECENT_MS, Rollups};
pub use seizure::{Seizure, SeizureOutcome};
pub use store::{FoldProgress, MemoryRollups, RollupStore};
pub use subject::{Dimension, Subject};
pub use summary::{MAX_SCANNED_CDRS, Summary, SummaryError, SummaryQuery, SummaryRow};
pub use tally::{Ratio, Tally};
pub use totals::{CdrDimension, CdrGroup, CdrTotals};
