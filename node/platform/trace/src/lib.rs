//! SIP call tracing. Each node records the messages and decisions of its calls on its own disk, and
//! the parts are merged on request.
//!
//! ```text
//! Observation ─► Recorder ─► TraceBatch ─┬─► TraceWriter ─► ring ─► TraceReader ─► NodeTraces ─► Ladder ─► pcapng
//!                                        └─► HEP3
//! ```
//!
//! This crate has no tasks, clocks or sockets. `node/records/history` provides them.
//!
//! Invariant: bodies and credentials leave the [`Recorder`] only if [`TraceOptions`] enables them.

mod body;
mod diagnosis;
mod ending;
mod entry;
mod head;
mod hep;
mod keys;
mod ladder;
mod observation;
mod options;
mod pcap;
mod recorder;
mod ring;
mod store;
mod summary;
#[cfg(test)]
mod tests;
mod text;
mod verdict;

pub use diagnosis::{Blame, Diagnosis};
pub use ending::{CallEnding, EndingPhase};
pub use entry::{CapturedMessage, Handover, LegQuality, RouteTaken, TraceEntry, TraceEvent};
pub use hep::HepEncoder;
pub use keys::{TraceId, TraceKeys};
pub use ladder::parts::{Participant, ParticipantRole, RowKind};
pub use ladder::{Ladder, LadderRow};
pub use observation::{AdmittedCall, Observation, RecoveredCall, UnplacedCall};
pub use options::{HepCollector, HepTransport, TraceBodies, TraceOptions};
pub use recorder::{Recorder, TraceBatch};
pub use store::{
    GatheredTraces, NodeTraces, TraceErasure, TraceLoss, TraceReader, TraceRequest, TraceWriter,
};
pub use summary::{CallSummary, TraceSearch};
pub use text::printable;
pub use verdict::{TraceVerdict, tenant_cause};

/// Counts trace entries that should have been recorded but were dropped.
pub fn count_dropped(reason: &'static str, count: usize) {
    holdline_metrics::trace_dropped_total(reason).increment(count as u64);
}
