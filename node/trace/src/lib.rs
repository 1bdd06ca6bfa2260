//! Traces of calls: what each node saw and decided, kept on its disk and put together when somebody asks.
//!
//! ```text
//! Observation ─► Recorder ─► TraceBatch ─┬─► TraceWriter ─► ring ─► TraceReader ─► NodeTraces ─► Ladder ─► pcapng
//!                                        └─► HEP3
//! ```
//!
//! It has no task, clock or socket: those are `node/server`'s.
//!
//! Invariant: bodies and credentials that were not asked for never leave the [`Recorder`].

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

pub use ending::{CallEnding, EndingPhase};
pub use entry::{CapturedMessage, Handover, RouteTaken, TraceEntry, TraceEvent};
pub use hep::HepEncoder;
pub use keys::{TraceId, TraceKeys};
pub use ladder::parts::{Blame, Participant, ParticipantRole, RowKind, TraceVerdict};
pub use ladder::{Ladder, LadderRow, printable};
pub use observation::{CallFacts, Observation, RecoveredCall};
pub use options::{HepCollector, HepTransport, TraceOptions};
pub use recorder::{Recorder, TraceBatch};
pub use store::{GatheredTraces, NodeTraces, TraceLoss, TraceQuestion, TraceReader, TraceWriter};
pub use summary::{CallSummary, TraceSearch};

/// Counts messages and notes that are in no trace although they should be.
pub fn count_dropped(reason: &'static str, count: usize) {
    holdline_metrics::trace_dropped_total(reason).increment(count as u64);
}
