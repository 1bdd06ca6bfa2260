//! A trace that may get more entries, and whether it is kept.

use bytes::Bytes;
use holdline_guard::{Meter, MeterRate};
use holdline_model::{CallId, Millis, Name, limits};
use holdline_routing::Routing;
use holdline_sip::message::Message;

use crate::{
    CallEnding, CallFacts, CallSummary, EndingPhase, TraceEntry, TraceEvent, TraceId, TraceOptions,
    count_dropped,
};

#[derive(Debug, Default)]
pub(super) struct OpenTrace {
    pub(super) summary: CallSummary,
    pub(super) fate: TraceFate,
    /// This node has its call, and that has not ended.
    pub(super) is_up: bool,
    is_answered: bool,
    has_moved: bool,
    /// Its fate is to be decided again.
    has_changed: bool,
    targets: Vec<Name>,
    /// It is parsed only if no admission says who calls whom.
    first_message: Option<Bytes>,
    held: Vec<TraceEntry>,
    last_entry: Millis,
    kept_bytes: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum TraceFate {
    /// Its entries wait.
    #[default]
    Open,
    /// For good.
    Kept,
    /// Unless its INVITE leads to another call.
    Dropped,
}

impl OpenTrace {
    pub(super) fn new(trace: TraceId, started: Millis) -> Self {
        let summary = CallSummary { trace, started, ..CallSummary::default() };
        Self { summary, has_changed: true, ..Self::default() }
    }

    pub(super) fn saw(&mut self, message: &Bytes) {
        if self.summary.call_id.is_empty() {
            self.first_message.get_or_insert_with(|| message.clone());
        }
    }

    /// Its INVITE has led to a call. The answer is an older one that it forgets for that.
    pub(super) fn begin(&mut self, facts: &CallFacts, has_moved: bool) -> Option<CallId> {
        (self.is_up, self.is_answered, self.has_changed) = (true, false, true);
        self.has_moved |= has_moved;
        self.first_message = None;
        self.targets = facts.targets.iter().map(|(trunk, _)| trunk.clone()).collect();
        let summary = &mut self.summary;
        summary.belongs_to(facts.tenant.clone());
        summary.trunk = Some(facts.trunk.clone());
        summary.call_id = shortened(facts.call_id.clone());
        summary.from = facts.demand.caller.as_str().into();
        let before = std::mem::replace(&mut summary.to, facts.demand.called.as_str().into());
        let received = facts.decision.received_from.iter().chain(&facts.decision.received_to);
        summary.aliases.extend(received.map(|uri| Routing::number(uri).into()));
        summary.aliases.extend(Some(before).filter(|it| !it.is_empty() && *it != summary.to));
        summary.aliases.truncate(MAX_CALLS);
        (summary.status, summary.is_failure) = (None, false);
        summary.calls.retain(|call| *call != facts.call);
        summary.calls.push(facts.call);
        (summary.calls.len() > MAX_CALLS).then(|| summary.calls.remove(0))
    }

    pub(super) fn end(&mut self, ending: &CallEnding) {
        (self.summary.status, self.summary.is_failure) = (Some(ending.status), ending.is_failure());
        (self.is_up, self.has_changed) = (false, true);
    }

    /// Another node has its slot; whether its call was up. This node will not hear how that ends.
    pub(super) fn leave(&mut self) -> bool {
        self.has_moved |= self.is_up;
        self.has_changed |= self.is_up && self.fate == TraceFate::Open;
        std::mem::take(&mut self.is_up)
    }

    /// Decides its fate before an entry of this time; whether its summary has changed.
    pub(super) fn decide(
        &mut self,
        at: Millis,
        options: &TraceOptions,
        strangers: &mut Meter,
    ) -> bool {
        self.last_entry = self.last_entry.max(at);
        if !std::mem::take(&mut self.has_changed) {
            return false;
        }
        let summary = &mut self.summary;
        if let Some(Ok(message)) = self.first_message.take().map(Message::parse) {
            summary.call_id = shortened(message.call_id().into());
            summary.from = Routing::number(message.from().uri).into();
            summary.to = Routing::number(message.request_uri().unwrap_or(message.to().uri)).into();
        }
        // Whoever is challenged may still prove to be somebody.
        let is_known = !summary.calls.is_empty() || summary.is_failure;
        let unwanted = if is_known { TraceFate::Dropped } else { TraceFate::Open };
        self.fate = if self.fate == TraceFate::Kept {
            TraceFate::Kept
        } else if !options.selects(summary, &self.targets) {
            unwanted
        } else if options.failures_only && !summary.is_failure && !self.has_moved {
            if self.is_up { TraceFate::Open } else { unwanted }
        } else if summary.trunk.is_some()
            || strangers.take(at.0.saturating_mul(1_000_000), STRANGERS)
        {
            TraceFate::Kept
        } else {
            count_dropped("unknown_source", usize::from(is_known));
            unwanted
        };
        true
    }

    /// Whether only the end of its call is still kept, so that one peer cannot push all others out of the ring.
    pub(super) const fn is_full(&self) -> bool {
        self.kept_bytes > if self.summary.trunk.is_some() { TRACE_BYTES } else { STRANGER_BYTES }
    }

    /// What is kept of an entry.
    pub(super) fn keep(&mut self, entry: TraceEntry) -> Option<TraceEntry> {
        if matches!(&entry.event, TraceEvent::Ended(it) if it.phase != EndingPhase::Admission) {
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

    /// Has an entry wait. Calls that are being set up, where most failures are, have half of the room to themselves.
    pub(super) fn hold(&mut self, mut entry: TraceEntry, held_bytes: &mut usize) {
        self.is_answered |=
            matches!(&entry.event, TraceEvent::Committed { change, .. } if change == "Answer");
        let room = if self.is_up && !self.is_answered { HELD_BYTES } else { HELD_BYTES / 2 };
        if *held_bytes > room {
            count_dropped("memory", self.release(held_bytes).len());
            entry.event = TraceEvent::Forgotten;
        }
        *held_bytes += entry.bytes();
        self.held.push(entry);
    }

    pub(super) fn release(&mut self, held_bytes: &mut usize) -> Vec<TraceEntry> {
        *held_bytes -= self.held.iter().map(TraceEntry::bytes).sum::<usize>();
        std::mem::take(&mut self.held)
    }

    pub(super) fn is_over(&self, now: Millis) -> bool {
        now.since(self.last_entry) > if self.is_up { SILENT_CALL_MS } else { limits::TOMBSTONE_MS }
    }
}

fn shortened(call_id: Name) -> Name {
    let end = call_id.floor_char_boundary(MAX_CALL_ID_BYTES);
    if end < call_id.len() { call_id[..end].into() } else { call_id }
}

/// Traces of calls from no trunk and no user, so that a scanner cannot push the others out of the ring.
const STRANGERS: MeterRate = MeterRate::new(10, 200);
const STRANGER_BYTES: usize = 8 << 10;
const TRACE_BYTES: usize = 1 << 20;
const HELD_BYTES: usize = 64 << 20;
const MAX_CALLS: usize = 16;
const MAX_CALL_ID_BYTES: usize = 256;

/// A call's end may have been dropped on its way here.
const SILENT_CALL_MS: u64 = 24 * 3_600_000;
