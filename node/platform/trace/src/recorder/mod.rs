//! Assigns each observation to a trace, redacts messages, and selects the traces to keep.
//!
//! A message is matched to a call by our tag, or by its [`TraceId`] if it has no such tag. Whether
//! to keep a trace is decided at the end of each round, when the INVITE has usually been admitted
//! or rejected. Until then, its entries are buffered.

mod open_trace;
mod table;

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use holdline_guard::Meter;
use holdline_limit::LimitPlan;
use holdline_model::limit::{LimitRequest, Operation};
use holdline_model::{
    CallId, EndReason, Flow, IdentifierKind, Millis, Name, NodeId, Side, SlotId, Target,
    TransferReason,
};

use self::open_trace::{OpenTrace, TraceDecision};
use self::table::TraceTable;
use crate::head::MessageHead;
use crate::{
    AdmittedCall, CallEnding, CallSummary, CapturedMessage, Handover, Observation, RecoveredCall,
    RouteTaken, TraceEntry, TraceEvent, TraceId, TraceKeys, TraceOptions, UnplacedCall,
    count_dropped,
};

/// Builds traces from the observations of one node's shards.
#[derive(Debug)]
pub struct Recorder {
    pub options: TraceOptions,
    /// The active limits, used to list those that apply to a call.
    pub limits: Option<Arc<LimitPlan>>,
    keys: TraceKeys,
    traces: TraceTable,
    calls: HashMap<CallId, TraceId>,
    /// For each slot gained after a node failure, the time of the takeover and the failed node.
    failures: HashMap<SlotId, (Millis, NodeId)>,
    round: Vec<TraceEntry>,
    /// The trace of the last message.
    last: Option<TraceId>,
    held_bytes: usize,
    unknown_sources: Meter,
    sweep_at: Millis,
}

/// Trace data to be stored and sent to collectors: at most about 256 KiB.
#[derive(Debug, Default)]
pub struct TraceBatch {
    pub(crate) summaries: Vec<CallSummary>,
    /// In the order in which they were observed.
    pub entries: Vec<TraceEntry>,
    /// The caller's Call-ID for each entry. Empty if there are no collectors.
    pub(crate) call_ids: Vec<Name>,
    bytes: usize,
}

impl Recorder {
    #[must_use]
    pub fn new(keys: TraceKeys, options: TraceOptions) -> Self {
        Self {
            options,
            limits: None,
            keys,
            traces: TraceTable::default(),
            calls: HashMap::new(),
            failures: HashMap::new(),
            round: Vec::new(),
            last: None,
            held_bytes: 0,
            unknown_sources: Meter::default(),
            sweep_at: Millis(0),
        }
    }

    /// Adds an observation to the current round.
    pub fn observe(&mut self, at: Millis, observation: Observation) {
        match observation {
            Observation::Received(flow, bytes) => self.last = self.message(at, false, flow, bytes),
            Observation::Sent(flow, bytes) => self.last = self.message(at, true, flow, bytes),
            Observation::Ignored(reason) => {
                let event = TraceEvent::Ignored(reason.into());
                self.round.extend(self.last.map(|trace| TraceEntry { trace, at, event }));
            }
            Observation::Rejected(trace, ending, source) => {
                self.rejected(at, trace, ending, source)
            }
            Observation::RegisterFailed(flow, request, ending, tenant) => {
                self.register_failed(at, flow, request, ending, tenant);
            }
            Observation::NotPlaced(call) => self.not_placed(at, *call),
            Observation::Began(admitted) => self.began(at, *admitted),
            Observation::Call(call, event) => {
                if let Some(trace) = self.calls.get(&call) {
                    self.add(*trace, at, event);
                }
            }
            Observation::Gained(slot, handover, mut calls) => {
                if handover.reason == TransferReason::Failure {
                    self.failures.insert(slot, (at, handover.from));
                }
                // If several calls share a trace, the newest must be processed last so that it
                // determines the summary.
                calls.sort_by_cached_key(|call| call.started);
                calls.into_iter().for_each(|call| self.recovered(at, handover, call));
            }
            Observation::Lost(slot) => self.lost(at, slot),
            Observation::Erased(traces) => {
                for trace in traces {
                    if let Some(open) = self.traces.get_mut(trace) {
                        open.is_erased = true;
                    }
                }
            }
        }
    }

    /// Ends the current round and returns the data to keep.
    pub fn finish(&mut self, now: Millis) -> Vec<TraceBatch> {
        let mut batches = Vec::new();
        let mut batch = TraceBatch::default();
        let is_flooded = self.traces.len() > self.calls.len() + MAX_WITHOUT_CALL;
        let mut rejected = Vec::new();
        for entry in self.round.drain(..) {
            let Some(trace) = self.traces.get_mut(entry.trace) else { continue };
            rejected.extend((is_flooded && trace.summary.calls.is_empty()).then_some(entry.trace));
            let has_changed = trace.decide(entry.at, &self.options, &mut self.unknown_sources);
            if trace.decision == TraceDecision::Pending {
                trace.hold(entry, &mut self.held_bytes);
                continue;
            }
            let held = trace.release(&mut self.held_bytes);
            if trace.decision == TraceDecision::Dropped {
                continue;
            }
            if has_changed && !(trace.is_full() && trace.summary.calls.is_empty()) {
                batch.summaries.push(CallSummary { updated: now, ..trace.summary.clone() });
            }
            for entry in held.into_iter().chain([entry]) {
                let Some(entry) = trace.keep(entry) else { continue };
                if !self.options.collectors.is_empty() {
                    batch.call_ids.push(trace.summary.call_id.clone());
                }
                batch.bytes += entry.bytes();
                batch.entries.push(entry);
                if batch.bytes >= BATCH_BYTES {
                    batches.push(std::mem::take(&mut batch));
                }
            }
        }
        batches.extend((batch.bytes + batch.summaries.len() > 0).then_some(batch));
        for trace in rejected {
            if let Some(mut trace) = self.traces.remove(trace) {
                trace.release(&mut self.held_bytes);
            }
        }
        self.sweep(now);
        batches
    }

    fn message(&mut self, at: Millis, is_sent: bool, flow: Flow, bytes: Bytes) -> Option<TraceId> {
        let head = MessageHead::read(&bytes);
        let ours = head.our_tag(is_sent);
        let (trace, leg) = match ours.map(|tag| (tag.kind, tag.call, tag.party())) {
            Some((IdentifierKind::CalleeTag, call, Some(Target::CALLEE..))) => {
                (*self.calls.get(&call)?, Side::Callee)
            }
            // The caller of an originated call is an outbound party too.
            Some((IdentifierKind::CallerTag | IdentifierKind::CalleeTag, call, _)) => {
                (*self.calls.get(&call)?, Side::Caller)
            }
            Some(_) | None => {
                let trace = self.keys.trace(head.call_id, head.from_tag, flow.peer.ip());
                match head.is_initial_invite() {
                    true => self.open(trace, at)?.saw(&bytes, flow.peer.ip()),
                    false => self.traces.get_mut(trace)?.saw(&bytes, flow.peer.ip()),
                }
                (trace, Side::Caller)
            }
        };
        let bytes = head.redacted(&bytes, &self.options).unwrap_or(bytes);
        self.add(trace, at, TraceEvent::Message(CapturedMessage { leg, is_sent, flow, bytes }));
        Some(trace)
    }

    fn rejected(
        &mut self,
        at: Millis,
        trace: TraceId,
        ending: Box<CallEnding>,
        source: Option<(Name, Name)>,
    ) {
        let Some(open) = self.open(trace, at) else { return };
        // Rejecting a duplicate INVITE does not end the active call.
        if open.is_active && ending.cause.reason != EndReason::NotAdmitted {
            return;
        }
        if let Some((trunk, tenant)) = source {
            open.summary.trunk = Some(trunk);
            open.summary.belongs_to(tenant);
        }
        self.add(trace, at, TraceEvent::Ended(ending));
    }

    /// Starts or continues the trace of a registration. It begins with the first failure, so that
    /// successful registrations cost nothing. It has no trunk, and so is limited like an unknown source.
    fn register_failed(
        &mut self,
        at: Millis,
        flow: Flow,
        request: Bytes,
        ending: Box<CallEnding>,
        tenant: Option<Name>,
    ) {
        let head = MessageHead::read(&request);
        let trace = self.keys.trace(head.call_id, head.from_tag, flow.peer.ip());
        let is_new = !self.traces.contains(trace);
        // A REGISTER with the identifiers of a call must not change that call's trace.
        let open = self.open(trace, at).filter(|open| open.summary.trunk.is_none());
        let Some(open) = open else { return };
        if let Some(tenant) = tenant {
            open.summary.belongs_to(tenant);
        }
        if is_new {
            open.registers(&ending.cause.text, &String::from_utf8_lossy(head.call_id));
            self.message(at, false, flow, request);
        }
        self.add(trace, at, TraceEvent::Ended(ending));
    }

    /// Records an API request that placed no call. It has no trunk, and so is limited like an unknown
    /// source.
    fn not_placed(&mut self, at: Millis, call: UnplacedCall) {
        let UnplacedCall { key, tenant, from, to, ending } = call;
        let trace = self.keys.trace(&key, &[], std::net::Ipv4Addr::UNSPECIFIED.into());
        let Some(open) = self.open(trace, at) else { return };
        open.summary.belongs_to(tenant);
        open.summary.from = from;
        open.summary.to = to;
        self.add(trace, at, TraceEvent::Application("API request: place a call".to_owned()));
        self.add(trace, at, TraceEvent::Ended(Box::new(ending)));
    }

    fn began(&mut self, at: Millis, admitted: AdmittedCall) {
        // The admission is being retried.
        if self.calls.contains_key(&admitted.call) {
            return;
        }
        let Some(trace) = self.enter(at, &admitted, false) else { return };
        if let Some(&(failed_at, node)) = self.failures.get(&admitted.call.slot)
            && at.since(failed_at) < RETRANSMITTED_WITHIN_MS
        {
            self.add(trace, at, TraceEvent::AfterFailureOf(node));
        }
        let AdmittedCall { tenant, trunk, flow, demand, decision, targets, .. } = admitted;
        let request = LimitRequest {
            operation: Operation::Invite,
            pop: &demand.pop,
            tenant: &tenant,
            trunk: &trunk,
            source: flow.peer.ip(),
            caller: &demand.caller,
            called: &demand.called,
        };
        let trunks = targets.iter().map(|(trunk, _)| trunk.as_str());
        let limits = self
            .limits
            .as_ref()
            .map(|plan| plan.applicable_limits(&request, &demand, trunks))
            .unwrap_or_default();
        let route =
            RouteTaken { route: decision.route, version: decision.version, targets, limits };
        self.add(trace, at, TraceEvent::Routed(Box::new(route)));
    }

    fn recovered(&mut self, at: Millis, handover: Handover, call: RecoveredCall) {
        let RecoveredCall { admitted, started, attempt, invite, ending } = call;
        let Some(trace) = self.enter(started, &admitted, ending.is_none()) else { return };
        if !invite.is_empty() {
            let bytes =
                MessageHead::read(&invite).redacted(&invite, &self.options).unwrap_or(invite);
            let invite =
                CapturedMessage { leg: Side::Caller, is_sent: false, flow: admitted.flow, bytes };
            self.add(trace, started, TraceEvent::RecoveredInvite(invite));
        }
        let target = admitted.targets.into_iter().nth(attempt.into());
        self.add(trace, at, TraceEvent::TakenOver(handover, target));
        if let Some(ending) = ending {
            self.add(trace, at, TraceEvent::Ended(Box::new(ending)));
        }
    }

    fn lost(&mut self, at: Millis, slot: SlotId) {
        self.failures.remove(&slot);
        for (_, &trace) in self.calls.iter().filter(|(call, _)| call.slot == slot) {
            if self.traces.get_mut(trace).is_some_and(OpenTrace::leave) {
                let event = TraceEvent::Remark("this node no longer owns the call".to_owned());
                self.round.push(TraceEntry { trace, at, event });
            }
        }
    }

    fn enter(&mut self, at: Millis, admitted: &AdmittedCall, has_moved: bool) -> Option<TraceId> {
        let AdmittedCall { call_id, from_tag, flow, .. } = admitted;
        let trace = self.keys.trace(call_id.as_bytes(), from_tag.as_bytes(), flow.peer.ip());
        if let Some(oldest) = self.open(trace, at)?.begin(admitted, has_moved) {
            self.calls.remove(&oldest);
        }
        self.calls.insert(admitted.call, trace);
        Some(trace)
    }

    fn open(&mut self, trace: TraceId, at: Millis) -> Option<&mut OpenTrace> {
        if self.traces.len() >= MAX_TRACES && !self.traces.contains(trace) {
            count_dropped("memory", 1);
            return None;
        }
        self.traces.open(trace, at)
    }

    fn add(&mut self, trace: TraceId, at: Millis, event: TraceEvent) {
        if let TraceEvent::Ended(ending) = &event
            && let Some(open) = self.traces.get_mut(trace)
        {
            open.end(ending);
        }
        self.round.push(TraceEntry { trace, at, event });
    }

    fn sweep(&mut self, now: Millis) {
        // The date may have stepped backward.
        if (1..=SWEEP_EVERY_MS).contains(&self.sweep_at.since(now)) {
            return;
        }
        self.sweep_at = now.plus_ms(SWEEP_EVERY_MS);
        self.round.shrink_to_fit();
        self.traces.sweep(now, !self.options.enabled, |over| {
            over.release(&mut self.held_bytes);
            for call in &over.summary.calls {
                self.calls.remove(call);
            }
        });
    }

    /// Returns whether the recorder holds no traces.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.traces.len() == 0 && self.calls.is_empty() && self.held_bytes == 0
    }
}

const BATCH_BYTES: usize = 256 << 10;

/// Maximum number of open traces, for active calls, tombstones and rejected INVITEs together.
/// Further calls are not traced.
const MAX_TRACES: usize = 400_000;

/// Maximum number of open traces that have no call. Further ones are closed after their first
/// round.
const MAX_WITHOUT_CALL: usize = 20_000;
const SWEEP_EVERY_MS: u64 = 10_000;

/// An INVITE sent to a node just as it failed is retransmitted within this time (RFC 3261 section
/// 17.1.1.2).
const RETRANSMITTED_WITHIN_MS: u64 = 8_000;
