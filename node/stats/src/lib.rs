//! Figures of calls (RFC 6076, ITU-T E.425), from call detail records. PURE.
//!
//! A call is one [`Seizure`] as its caller saw it, and one for each trunk that it tried. [`Rollups`] adds them up by
//! the minute, hour and day in which they began. A [`Reading`] joins that with the calls that are up, and answers.
//!
//! Invariant: figures depend on the records and their order alone, not on when a node checkpoints or crashes.
//! Invariant: memory is bounded, whatever is dialled and however many records there are.
#![warn(clippy::wildcard_enum_match_arm, clippy::iter_over_hash_type)]

mod breakaway;
mod counts;
mod destination;
mod load;
mod query;
mod reading;
mod rollup;
mod rollups;
mod seizure;
mod store;
mod subject;
mod tally;
#[cfg(test)]
mod tests;

pub use breakaway::{Breakaway, BrokenFigure, Comparison};
pub use load::Peak;
pub use query::{Coverage, FigureRow, Figures, StatsQuery, StatsQueryError, StatsReport};
pub use reading::Reading;
pub use rollup::{Resolution, Rollup};
pub use rollups::{FoldProgress, RECENT_MS, Rollups};
pub use seizure::{Seizure, SeizureOutcome};
pub use store::{MemoryRollups, RollupStore};
pub use subject::{Dimension, OTHER, Subject};
pub use tally::{Ratio, Tally};
