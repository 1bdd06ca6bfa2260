//! The state of a trace that may still receive entries, and the decision whether to keep it.

use std::net::IpAddr;

use bytes::Bytes;
use holdline_guard::{Meter, MeterRate};
use holdline_model::{CallId, Millis, Name, limits};
use holdline_routing::Routing;
use holdline_sip::message::Message;
use serde::{Deserialize, Serialize};

use crate::{
    AdmittedCall, CallEnding, CallSummary, EndingPhase, TraceEntry, TraceEvent, TraceId,
    TraceOptions, count_dropped,
};

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct OpenTrace {
    /// The first field, so that it can be read without decoding the others.
    last_entry: Millis,
    pub(super) summary: CallSummary,
    pub(super) decision: TraceDecision,
    /// True while this node owns the call and the call has not ended.
    pub(super) is_active: bool,
    /// True once a number has been erased from it, which a retransmission must not bring back.
    pub(super) is_erased: bool,
    is_answered: bool,
    has_moved: bool,
    /// True if the decision must be reevaluated.
    has_changed: bool,
    targets: Vec<Name>,
    /// Parsed for the caller and callee only if no admission provides them.
    first_message: Option<Bytes>,
    held: Vec<TraceEntry>,
    kept_bytes: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum TraceDecision {
    /// Entries are buffered.
    #[default]
    Pending,
    /// Entries are stored. Only an erasure changes this decision.
    Kept,
    /// Entries are discarded, unless the INVITE results in another call.
    Dropped,
}

impl OpenTrace {
    pub(super) fn new(trace: TraceId, started: Millis) -> Self {
        let summary = CallSummary { trace, started, ..CallSummary::default() };
        Self { summary, has_changed: true, ..Self::default() }
    }

    pub(super) fn saw(&mut self, message: &Bytes, peer: IpAddr) {
        self.summary.source.get_or_insert(peer);
        if self.summary.call_id.is_empty() {
            self.first_message.get_or_insert_with(|| message.clone());
        }
    }

    /// Describes the trace of a registration, which is found by `aor` or by its user part.
    pub(super) fn registers(&mut self, aor: &Name, call_id: &str) {
        let summary = &mut self.summary;
        summary.from = aor.clone();
        summary.to = "registrar".into();
        summary.aliases = aor.split('@').take(1).map(Name::from).collect();
        summary.call_id = shortened(call_id);
    }

    /// Adds a call that the INVITE resulted in. Returns the oldest call if it had to be evicted.
    pub(super) fn begin(&mut self, admitted: &AdmittedCall, has_moved: bool) -> Option<CallId> {
        self.is_active = true;
        self.is_answered = false;
        self.has_changed = true;
        self.has_moved |= has_moved;
        self.first_message = None;
        self.targets = admitted.targets.iter().map(|(trunk, _)| trunk.clone()).collect();
        let summary = &mut self.summary;
        summary.belongs_to(admitted.tenant.clone());
        summary.trunk = Some(admitted.trunk.clone());
        summary.hides_caller |= admitted.decision.hides_caller;
        summary.has_foreign_caller |= admitted.decision.has_foreign_caller;
        summary.call_id = shortened(&admitted.call_id);
        summary.from = admitted.demand.caller.as_str().into();
        let before = std::mem::replace(&mut summary.to, admitted.demand.called.as_str().into());
        let received = admitted.decision.received_from.iter().chain(&admitted.decision.received_to);
        summary.aliases.extend(received.map(|uri| Routing::number(uri).into()));
        summary
            .aliases
            .extend(Some(before).filter(|number| !number.is_empty() && *number != summary.to));
        summary.aliases.truncate(MAX_CALLS);
        summary.status = None;
        summary.end_reason = None;
        summary.is_failure = false;
        summary.rejection = None;
        summary.calls.retain(|call| *call != admitted.call);
        // Nearly all traces have one call, and stay open for as long as it lasts.
        summary.calls.reserve_exact(1);
        summary.calls.push(admitted.call);
        (summary.calls.len() > MAX_CALLS).then(|| summary.calls.remove(0))
    }

    pub(super) fn end(&mut self, ending: &CallEnding) {
        self.summary.status = Some(ending.cause.status);
        self.summary.end_reason = Some(ending.cause.reason);
        self.summary.is_failure = ending.is_failure();
        let is_rejected = ending.phase == EndingPhase::Admission && ending.is_failure();
        self.summary.rejection = is_rejected.then(|| ending.detail().unwrap_or_default().into());
        self.is_active = false;
        self.has_changed = true;
    }

    /// Records that the slot moved to another node, so this node will not see the call end. Returns
    /// whether the call was active.
    pub(super) fn leave(&mut self) -> bool {
        self.has_moved |= self.is_active;
        self.has_changed |= self.is_active && self.decision == TraceDecision::Pending;
        std::mem::take(&mut self.is_active)
    }

    /// Updates the decision before an entry with time `at` is processed. Returns whether the
    /// summary has changed.
    pub(super) fn decide(
        &mut self,
        at: Millis,
        options: &TraceOptions,
        unknown_sources: &mut Meter,
    ) -> bool {
        self.last_entry = self.last_entry.max(at);
        if self.is_erased {
            self.decision = TraceDecision::Dropped;
            return false;
        }
        if !std::mem::take(&mut self.has_changed) {
            return false;
        }
        let summary = &mut self.summary;
        if let Some(Ok(message)) = self.first_message.take().map(Message::parse) {
            summary.call_id = shortened(message.call_id());
            summary.from = Routing::number(message.from().uri).into();
            summary.to = Routing::number(message.request_uri().unwrap_or(message.to().uri)).into();
        }
        // A caller that was challenged may still authenticate, so its trace stays undecided.
        let is_known = !summary.calls.is_empty() || summary.is_failure;
        let unwanted = if is_known { TraceDecision::Dropped } else { TraceDecision::Pending };
        self.decision = if self.decision == TraceDecision::Kept {
            TraceDecision::Kept
        } else if !summary.is_selected(options, &self.targets) {
            unwanted
        } else if options.failures_only && !summary.is_failure && !self.has_moved {
            if self.is_active { TraceDecision::Pending } else { unwanted }
        } else if summary.trunk.is_some()
            || unknown_sources.take(at.0.saturating_mul(1_000_000), UNKNOWN_SOURCE_RATE)
        {
            TraceDecision::Kept
        } else {
            count_dropped("unknown_source", usize::from(is_known));
            unwanted
        };
        if self.decision == TraceDecision::Kept {
            self.targets = Vec::new();
        }
        true
    }

    /// Returns whether the trace has reached its size limit, which stops one peer from filling the
    /// ring. After that, only the call's ending is stored.
    pub(super) const fn is_full(&self) -> bool {
        self.kept_bytes
            > if self.summary.trunk.is_some() { TRACE_BYTES } else { UNKNOWN_SOURCE_BYTES }
    }

    /// Returns the entry to store, if any. The entry that exceeds the size limit is replaced by a
    /// marker.
    pub(super) fn keep(&mut self, entry: TraceEntry) -> Option<TraceEntry> {
        if matches!(&entry.event, TraceEvent::Ended(ending) if !matches!(ending.phase, EndingPhase::Admission | EndingPhase::Registration))
        {
            return Some(entry);
        }
        if self.is_full() {
            count_dropped("length", 1);
            return None;
        }
        self.kept_bytes += entry.bytes();
        Some(if self.is_full() {
            TraceEntry { event: TraceEvent::Truncated, ..entry }
        } else {
            entry
        })
    }

    /// Buffers an entry. Half of the buffer is reserved for calls that are being set up, which is
    /// when most failures occur.
    pub(super) fn hold(&mut self, mut entry: TraceEntry, held_bytes: &mut usize) {
        if let TraceEvent::Committed { change, .. } = &entry.event {
            self.is_answered |= change == holdline_model::CallChange::ANSWER_NAME;
        }
        let capacity =
            if self.is_active && !self.is_answered { HELD_BYTES } else { HELD_BYTES / 2 };
        if *held_bytes > capacity {
            count_dropped("memory", self.release(held_bytes).len());
            entry.event = TraceEvent::Discarded;
        }
        *held_bytes += entry.bytes();
        self.held.push(entry);
    }

    pub(super) fn release(&mut self, held_bytes: &mut usize) -> Vec<TraceEntry> {
        *held_bytes -= self.held.iter().map(TraceEntry::bytes).sum::<usize>();
        std::mem::take(&mut self.held)
    }

    /// Returns whether the call is active, and has neither a buffered nor a recent entry.
    pub(super) fn is_quiet(&self, now: Millis) -> bool {
        self.is_active && self.held.is_empty() && now.since(self.last_entry) >= QUIET_MS
    }

    pub(super) fn is_over(&self, now: Millis) -> bool {
        now.0.abs_diff(self.last_entry.0)
            > if self.is_active { SILENT_CALL_MS } else { limits::TOMBSTONE_MS }
    }
}

fn shortened(call_id: &str) -> Name {
    Name::from(&*holdline_model::bounded(call_id))
}

/// Limits the rate of traces from unknown sources, so that a scanner cannot push other traces out
/// of the ring.
const UNKNOWN_SOURCE_RATE: MeterRate = MeterRate::new(10, 200);
const UNKNOWN_SOURCE_BYTES: usize = 8 << 10;
const TRACE_BYTES: usize = 1 << 20;
const HELD_BYTES: usize = 64 << 20;
const MAX_CALLS: usize = 16;
const QUIET_MS: u64 = 3_000;

/// The trace of an active call is closed after this long without an entry, in case the call's
/// ending was dropped.
pub(super) const SILENT_CALL_MS: u64 = 24 * 3_600_000;
