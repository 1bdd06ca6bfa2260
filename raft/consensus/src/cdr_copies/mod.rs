//! Tracks how many copies of each range of CDRs the cluster has.
//!
//! Raft replicates the log, but a snapshot contains no CDRs, so a member can be a caught-up voter
//! and still lack old ones. Every node therefore polls the others for their gaps (`survey`), and
//! derives the holders of each range from the reports (`count`, pure). The result determines the
//! failure tolerance, readiness, where gaps are filled from, and which members may be removed.
//!
//! Invariants:
//! - A member counts as a copy only on the evidence of a recent report from its current process.
//! - A range is recorded as lost only if every member reports it as a gap, in two surveys. A member
//!   that is stopped, empty, far behind or installing a snapshot may still have it.
//! - A range that is awaited after a restore is recorded as lost only at an operator's request.

mod count;
mod survey;

pub use count::{CdrCopies, RangeCopies};
pub(crate) use survey::CdrSurvey;
