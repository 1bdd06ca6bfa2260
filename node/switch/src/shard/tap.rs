//! The trace tap of a shard: observes the engine's inputs, outputs and decisions. Message buffers
//! are shared, not copied.

use std::sync::Arc;

use bytes::Bytes;
use holdline_call::{
    Authentication, CallEngine, DropReason, Event, Input, RejectReason, TransferOutcome,
    is_loopback_request,
};
use holdline_history::traces::{FailureLog, Traces};
use holdline_model::balance::PAYMENT_REQUIRED;
use holdline_model::limit::LimitRejection;
use holdline_model::media::MediaState;
use holdline_model::program::{CallError, Fetch, NewCall, Order};
use holdline_model::recording::RecordingOrder;
use holdline_model::{
    Aor, CallChange, CallCommand, CallId, CallIdentifier, Cause, EndReason, Epoch, Flow,
    IdentifierKind, Millis, Name, Relocation, Reply, SlotId, TransferKind,
};
use holdline_runtime::active_config::ActiveConfig;
use holdline_sip::message::{Message, Method};
use holdline_storage::StateReader;
use holdline_trace::{
    AdmittedCall, CallEnding, Handover, LegQuality, Observation, RecoveredCall, TraceEvent,
    UnplacedCall, count_dropped,
};

use super::shed_sample::ShedSample;

/// The trace tap of one shard.
#[derive(Debug)]
pub(crate) struct TraceTap {
    traces: Arc<Traces>,
    state: StateReader,
    config: Arc<ActiveConfig>,
    batch: Vec<(Millis, Observation)>,
    /// Whether the last observation is the message that the engine is handling.
    has_message: bool,
    /// The reason for the rejection that is about to be sent, with its more specific label.
    rejection: Option<(EndReason, &'static str)>,
    /// The call whose end, just committed, was ordered by a suspension.
    suspended: Option<CallId>,
    /// Whether the message that is about to be sent is a rejection outside the sample.
    skips_next: bool,
    shed: ShedSample,
    failures: FailureLog,
}

/// The details of a proposal that the tap needs when it is decided.
#[derive(Clone, Debug)]
pub(crate) struct TappedProposal {
    call: CallId,
    change: &'static str,
    /// The source trunk, if the proposal is an admission.
    trunk: Option<Name>,
    /// The totals of the audio, if the proposal ends a relayed call. Its commit deletes them.
    quality: Vec<LegQuality>,
    /// Whether the proposal hangs up a call of a suspended customer. Its commit forgets that.
    is_suspension: bool,
}

impl TraceTap {
    pub(crate) fn new(traces: &Arc<Traces>, state: StateReader, config: Arc<ActiveConfig>) -> Self {
        Self {
            traces: Arc::clone(traces),
            state,
            config,
            batch: Vec::new(),
            has_message: false,
            rejection: None,
            suspended: None,
            skips_next: false,
            shed: ShedSample::default(),
            failures: traces.failure_log(),
        }
    }

    pub(crate) fn set_config(&mut self, config: Arc<ActiveConfig>) {
        self.config = config;
    }

    /// Observes an input before the engine handles it.
    pub(crate) fn input(&mut self, now: Millis, input: &Input) {
        self.has_message = false;
        self.rejection = None;
        self.skips_next = false;
        match input {
            // The call's trace already has this message as a sent one.
            Input::Sip { flow, message, .. } if is_loopback_request(*flow, message) => {}
            Input::Sip { message, .. } if self.shed.skips_acks(now) && acks_rejection(message) => {}
            Input::Sip { flow, message, .. }
                if matches!(
                    message.method(),
                    Method::Invite | Method::Ack | Method::Cancel | Method::Register
                ) || message.to().tag.is_some() =>
            {
                let masked = self.without_digits(message, message.to().tag);
                let bytes = || masked.unwrap_or_else(|| message.bytes().clone());
                self.observe(now, || Observation::Received(*flow, bytes()));
                self.has_message = true;
            }
            Input::Lost { slot } => self.observe(now, || Observation::Lost(*slot)),
            Input::Unsent { message } => {
                self.unsent(now, message.top_via().branch, "cannot connect to the peer");
            }
            Input::Unreachable { branch } => {
                self.unsent(now, Some(branch), "ICMP destination unreachable");
            }
            _ => {}
        }
    }

    pub(crate) fn sent(&mut self, now: Millis, engine: &CallEngine, flow: Flow, bytes: &Bytes) {
        if std::mem::take(&mut self.skips_next) {
            return;
        }
        if let Some((reason, label)) = self.rejection.take()
            && let Some((trace, status)) = self.traces.keys().rejected_invite(flow, bytes)
        {
            let trunk = engine.trunk(flow);
            let ending = CallEnding::rejected(Cause { reason, status, text: label.into() });
            self.failures.ended(now, trace.as_call(), trunk, &ending);
            let trunk = trunk.and_then(|name| self.config.routing.trunk(name));
            let source = trunk.map(|trunk| (trunk.name.clone(), trunk.tenant.clone()));
            self.observe(now, || Observation::Rejected(trace, Box::new(ending), source));
        }
        let info =
            bytes.starts_with(b"INFO ").then(|| Message::parse(bytes.clone()).ok()).flatten();
        let masked = info.and_then(|info| self.without_digits(&info, info.from().tag));
        self.observe(now, || Observation::Sent(flow, masked.unwrap_or_else(|| bytes.clone())));
    }

    /// Returns an INFO with its body masked if a recording of its call is paused, because it may then
    /// carry a digit of a card number. `tag` is ours.
    fn without_digits(&self, message: &Message, tag: Option<&str>) -> Option<Bytes> {
        let tag =
            tag.filter(|_| *message.method() == Method::Info && !message.body().is_empty())?;
        let call = CallIdentifier::from_tag(tag.as_bytes())?.call;
        self.state.call(call).ok()?.filter(|record| record.is_recording_paused())?;
        let mut bytes = message.bytes().to_vec();
        let head = bytes.windows(4).position(|four| four == b"\r\n\r\n").map_or(0, |at| at + 4);
        bytes
            .iter_mut()
            .skip(head)
            .filter(|byte| byte.is_ascii_graphic())
            .for_each(|byte| *byte = b'x');
        Some(bytes.into())
    }

    pub(crate) fn proposed(
        &mut self,
        now: Millis,
        engine: &CallEngine,
        command: &CallCommand,
    ) -> TappedProposal {
        let call = command.call;
        let mut trunk = None;
        if let CallChange::Admit(admit) = &command.change {
            self.observe(now, || Observation::Began(Box::new(AdmittedCall::new(call, admit))));
            trunk = Some(admit.trunk.clone());
        }
        if let Some(text) = describe_move(&command.change) {
            self.remark(now, call, text);
        }
        let quality = self.final_quality(engine, command).unwrap_or_default();
        let is_suspension = self.is_suspension(command);
        TappedProposal { call, change: command.change.name(), trunk, quality, is_suspension }
    }

    /// The engine takes a suspension for an administrator's hangup. Apply tells them apart for the CDR.
    fn is_suspension(&self, command: &CallCommand) -> bool {
        let cause = match &command.change {
            CallChange::End(end) => &end.cause,
            CallChange::Fail(fail) => &fail.cause,
            _ => return false,
        };
        cause.reason == EndReason::AdminHangup
            && self.state.limits(|table| table.is_ending(command.call)).unwrap_or(false)
    }

    fn final_quality(&self, engine: &CallEngine, command: &CallCommand) -> Option<Vec<LegQuality>> {
        let ends = matches!(command.change, CallChange::End(_) | CallChange::Fail(_));
        let call = (ends && self.config.shared.trace.enabled).then_some(command.call)?;
        let record = engine.record(call).filter(|record| record.media.is_some())?;
        let learned = self.state.keyed::<MediaState>(&MediaState::key(call)).ok()??;
        Some(LegQuality::all(&record, &learned))
    }

    pub(crate) fn decided(
        &mut self,
        now: Millis,
        proposal: TappedProposal,
        reply: &Reply,
        took_ns: u64,
    ) {
        let TappedProposal { call, change, trunk, quality, is_suspension } = proposal;
        self.suspended = is_suspension.then_some(call);
        for leg in quality.into_iter().filter(|_| matches!(reply, Reply::Ended(_))) {
            self.note(now, call, TraceEvent::Quality(Box::new(leg)));
        }
        match reply {
            Reply::Limited(LimitRejection { class, shortage, status, .. }) if trunk.is_some() => {
                let reason = RejectReason::of_limit(*shortage).end_reason();
                let ending =
                    CallEnding::rejected(Cause { reason, status: *status, text: class.clone() });
                self.ended(now, call, trunk.as_ref(), ending);
            }
            Reply::Limited(LimitRejection { class, status: PAYMENT_REQUIRED, .. }) => {
                self.remark(
                    now,
                    call,
                    format!("the tenant's {class} does not cover the new party"),
                );
            }
            Reply::Limited(LimitRejection { class, .. }) => {
                self.remark(now, call, format!("limit {class} is reached on the next trunk"));
            }
            Reply::Rejected(holdline_model::Rejection::Merged { .. }) => {
                let ending = CallEnding::rejected(RejectReason::Merged.cause(482));
                self.ended(now, call, trunk.as_ref(), ending);
            }
            Reply::Rejected(holdline_model::Rejection::Duplicate { call: first, .. }) => {
                let ending =
                    CallEnding::rejected(EndReason::DuplicateRequest.cause_with(482, first));
                self.ended(now, call, trunk.as_ref(), ending);
            }
            Reply::Rejected(reason) => {
                self.remark(now, call, format!("{change} was rejected: {reason}"))
            }
            _ => self.note(
                now,
                call,
                TraceEvent::Committed { change: change.into(), took_us: took_ns / 1_000 },
            ),
        }
    }

    pub(crate) fn event(&mut self, now: Millis, engine: &CallEngine, event: &Event) {
        match event {
            // A merged request that apply detected was already recorded when it was decided.
            Event::RequestRejected { reason: RejectReason::Merged, .. } if !self.has_message => {}
            Event::RequestRejected { reason: RejectReason::Overload, method: "INVITE", .. }
                if self.has_message =>
            {
                self.overloaded(now);
            }
            // A rejection by a limit was already recorded when it was decided.
            Event::RequestRejected { reason, method: "INVITE", .. }
                if !matches!(
                    reason,
                    RejectReason::Suspended
                        | RejectReason::TrunkDisabled
                        | RejectReason::Limited
                        | RejectReason::NoBalance
                        | RejectReason::DailyLimit
                        | RejectReason::NoMediaPorts
                ) =>
            {
                self.rejection = Some((reason.end_reason(), reason.as_str()));
            }
            Event::RegisterFailed { user, flow, request, status, reason, .. } => {
                let user = user.as_ref().map(Aor::as_str).unwrap_or_default();
                self.observe(now, || {
                    let tenant = engine.tenant_of(&format!("sip:{user}"));
                    let ending = CallEnding::of_register(*reason, *status, user.into());
                    Observation::RegisterFailed(*flow, request.clone(), Box::new(ending), tenant)
                });
            }
            Event::Authenticated { outcome: Authentication::Verified } => {}
            Event::Authenticated { outcome: Authentication::Wrong { .. } } => {
                self.rejection = Some((EndReason::WrongPassword, ""))
            }
            Event::Authenticated { .. } => self.rejection = Some((EndReason::Challenged, "")),
            Event::Dropped { reason } if self.has_message && *reason != DropReason::Absorbed => {
                self.observe(now, || Observation::Ignored(reason.as_str()));
            }
            Event::Admitted { call, .. } => {
                let Some(record) = engine.record(*call) else { return };
                let permit = &record.admission.permit;
                let hold_ms = permit.hold_ms;
                let is_marked = !permit.marks.is_empty();
                self.note(
                    now,
                    *call,
                    TraceEvent::Passed { hold_ms, is_marked, skipped: permit.first },
                );
            }
            Event::Attempted { call, .. } => {
                let Some(event) = engine.record(*call).as_deref().map(TraceEvent::attempted) else {
                    return;
                };
                // The engine emits this event for each target of a parallel attempt.
                if !matches!(self.batch.last(), Some((_, Observation::Call(_, last))) if *last == event)
                {
                    self.note(now, *call, event);
                }
            }
            Event::Ended { call, .. } => self.call_ended(now, engine, *call),
            _ => self.comment(now, engine, event),
        }
    }

    fn call_ended(&mut self, now: Millis, engine: &CallEngine, call: CallId) {
        let Some(record) = engine.record(call) else { return };
        let Some(mut ending) = CallEnding::of(&record) else { return };
        if self.suspended.take() == Some(call) {
            ending.cause = EndReason::Suspended.cause(ending.cause.status);
        }
        self.ended(now, call, Some(&record.admission.trunk), ending);
    }

    /// Notes that the INVITE that was just observed is rejected for overload. Outside the sample, the
    /// INVITE and its response are not traced.
    fn overloaded(&mut self, now: Millis) {
        if self.shed.takes(now) {
            self.rejection = Some((EndReason::Overload, ""));
            return;
        }
        self.has_message = false;
        self.skips_next = true;
        self.failures.suppress();
        if self.config.shared.trace.enabled {
            self.batch.pop();
            count_dropped("overload", 1);
        }
    }

    /// Records the events that become free text.
    fn comment(&mut self, now: Millis, engine: &CallEngine, event: &Event) {
        match event {
            // A failure was already recorded when it was proposed.
            Event::Relocated {
                call, outcome: Relocation::Moved | Relocation::Announced, ..
            } => {
                self.remark(now, *call, "the peer accepted our new address".to_owned());
            }
            Event::Ordered { call, result: Err(error), .. } => {
                self.remark(now, *call, format!("the API request was rejected: {error}"));
            }
            Event::ScriptFailed { call, cause, .. } => {
                self.note_script(now, engine, *call, cause.text.to_string());
            }
            Event::NotRecorded { call, cause } => {
                self.remark(now, *call, format!("recording failed: {cause}"));
            }
            Event::VerbStarted { call, step } => self.note_script(now, engine, *call, step.clone()),
            Event::Transfer { call, kind: TransferKind::Rescue, outcome } => {
                let text = format!("the callee is dead; rescue {}", outcome.as_str());
                self.remark(now, *call, text);
            }
            Event::Transfer { call, outcome: TransferOutcome::Failed, .. } => {
                let record = engine.record(*call);
                let party = record.as_deref().and_then(|record| record.charged().last());
                let is_ordered = party.is_some_and(|party| party.charge.order.is_some());
                let event = if is_ordered { TraceEvent::Application } else { TraceEvent::Remark };
                let text = "the transfer failed: the new party was not connected";
                self.note(now, *call, event(text.to_owned()));
            }
            Event::Undecided { call } => {
                self.remark(now, *call, "the commit did not reach a quorum; retrying".to_owned());
            }
            Event::GaveUp { call, what } => {
                self.remark(
                    now,
                    *call,
                    format!("timed out: our {} was never acknowledged", what.as_str()),
                );
            }
            _ => {}
        }
    }

    /// Observes an API request that was rejected before it became a call.
    pub(crate) fn not_placed(&mut self, now: Millis, call: &NewCall, error: &CallError) {
        if *error != CallError::Unavailable {
            self.observe(now, || Observation::NotPlaced(Box::new(UnplacedCall::new(call, error))));
        }
    }

    pub(crate) fn ordered(&mut self, now: Millis, call: CallId, order: &Order) {
        // Digits may be a PIN, so they are not recorded.
        let what = match order {
            Order::Hold => "hold",
            Order::Resume => "resume",
            Order::Transfer { .. } => "transfer",
            Order::Redirect { .. } => "redirect",
            Order::Digits { .. } => "send digits",
            // Only the operator sees a remark, and the call may also be another tenant's.
            Order::Recording { order, .. } => {
                let what = match order {
                    RecordingOrder::Start { .. } => "start",
                    RecordingOrder::Pause { .. } => "pause",
                    RecordingOrder::Resume { .. } => "resume",
                    RecordingOrder::Stop { .. } => "stop",
                };
                return self.remark(now, call, format!("API request: {what} recording"));
            }
        };
        self.note(now, call, TraceEvent::Application(format!("API request: {what}")));
    }

    pub(crate) fn fetching(&mut self, now: Millis, engine: &CallEngine, fetch: &Fetch) {
        let address = holdline_model::url_origin(&fetch.application.endpoint.url);
        let text = format!("request {} to the application at {address}", fetch.number);
        self.application(now, engine, fetch, text);
    }

    /// Records a step of a request to an application. The trace belongs to the tenant of the call,
    /// which must not see the application of another.
    pub(crate) fn application(
        &mut self,
        at: Millis,
        engine: &CallEngine,
        fetch: &Fetch,
        text: String,
    ) {
        let is_own =
            engine.record(fetch.call).is_some_and(|record| *record.tenant() == fetch.tenant);
        let event = if is_own { TraceEvent::Application(text) } else { TraceEvent::Remark(text) };
        self.note(at, fetch.call, event);
    }

    /// Passes the observations to the recorder at the end of an iteration.
    pub(crate) fn hand_over(&mut self) {
        self.traces.offer(&mut self.batch);
    }

    /// Observes the calls of a slot before the engine takes them over.
    pub(crate) fn gained(
        &mut self,
        now: Millis,
        slot: SlotId,
        epoch: Epoch,
        calls: Vec<RecoveredCall>,
    ) {
        let history = self.state.slot(slot).map(|slot| slot.history).unwrap_or_default();
        let mut owners = history.iter().rev().skip_while(|span| span.epoch > epoch);
        let Some(ours) = owners.next() else { return };
        let handover = Handover { from: owners.next().unwrap_or(ours).node, reason: ours.reason };
        self.observe(now, || Observation::Gained(slot, handover, calls));
    }

    fn unsent(&mut self, now: Millis, branch: Option<&str>, reason: &str) {
        if let Some(token) =
            branch.and_then(|branch| CallIdentifier::from_branch(branch.as_bytes()))
        {
            self.remark(now, token.call, reason.to_owned());
        }
    }

    fn ended(&mut self, now: Millis, call: CallId, from: Option<&Name>, ending: CallEnding) {
        self.failures.ended(now, call, from, &ending);
        self.note(now, call, TraceEvent::Ended(Box::new(ending)));
    }

    /// Records a step of a script. The call's tenant sees it only if the script is its own.
    fn note_script(&mut self, now: Millis, engine: &CallEngine, call: CallId, text: String) {
        let is_own = engine.record(call).is_some_and(|record| {
            record.program.as_ref().is_some_and(|program| program.tenant == *record.tenant())
        });
        let event = if is_own { TraceEvent::Application } else { TraceEvent::Remark };
        self.note(now, call, event(text));
    }

    fn remark(&mut self, now: Millis, call: CallId, text: String) {
        self.note(now, call, TraceEvent::Remark(text));
    }

    fn note(&mut self, now: Millis, call: CallId, event: TraceEvent) {
        self.observe(now, || Observation::Call(call, event));
    }

    fn observe(&mut self, now: Millis, observation: impl FnOnce() -> Observation) {
        self.has_message = false;
        if self.config.shared.trace.enabled {
            self.batch.push((now, observation()));
        }
    }
}

/// Returns whether a message is the ACK of a stateless rejection.
fn acks_rejection(message: &Message) -> bool {
    let tag = message.to().tag.filter(|_| *message.method() == Method::Ack);
    let identifier = tag.and_then(|tag| CallIdentifier::from_tag(tag.as_bytes()));
    identifier.is_some_and(|identifier| identifier.kind == IdentifierKind::Stateless)
}

/// Explains a change that moves a call away from a lost address.
fn describe_move(change: &CallChange) -> Option<String> {
    let (peer, local, state) = match change {
        CallChange::Relocated(moved) => (moved.path.flow.peer, moved.path.contact, moved.state),
        CallChange::Redial(_) => return Some("our address is lost: dialing again".to_owned()),
        _ => return None,
    };
    Some(match state.has_failed() {
        true => format!("cannot move the dialog with {peer}: {}", state.as_str()),
        false => format!("our address is lost: moving the dialog with {peer} to {local}"),
    })
}
