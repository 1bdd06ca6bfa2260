//! A call: its committed record, its legs, and the controller that decides what an event on one leg
//! means for the others.
//!
//! [`Call`] runs the loop of proposing a change, waiting for its commit, and acting on it. Each
//! proposal names what follows its commit ([`Then`]). The decisions are made by one handler per concern,
//! which `handlers` dispatches to:
//!
//! | module | subject |
//! |---|---|
//! | `scope` | what every handler works with |
//! | `setup` | dialing a party, and responding to the caller |
//! | `dialog` | requests within the dialogs, and the end of the call |
//! | `failover` | the loss of our address or of a party |
//! | `script` | applications, the API's orders, and the switch's own audio |
//! | `recording` | recordings, and sessions with recorders |
//!
//! An established call that has nothing to do is kept as an [`IdleCall`]. All state of the handlers
//! therefore derives its encoding.
//!
//! Invariant: at most one proposal is in flight.
//!
//! Invariant: every message sent is a function of the committed record and of the message that
//! triggered it.

mod dialog;
mod failover;
pub(crate) mod gained;
mod handlers;
mod idle;
pub(crate) mod listing;
mod matching;
mod recording;
mod scope;
mod script;
pub(crate) mod sender;
mod setup;
mod standalone;

use dialog::{hangup, liveness};
use handlers::{Commit, Handlers};
use holdline_leg::reply::ErrorResponse;
use holdline_leg::{Leg, LegView, RequestKind, Served};
use holdline_model::limit::{LimitReason, LimitRejection};
use holdline_model::media::CallMedia;
use holdline_model::program::CallError;
use holdline_model::{
    Admit, CallChange, CallCommand, CallGrant, CallId, CallRecord, Cause, CdrId, EndReason, Epoch,
    Fail, Flow, HangupBy, LegId, LegState, Millis, Phase, Rejection, Reply, Step, limits, mutant,
};
use holdline_sip::message::{Message, Method, ParseError, ReceivedRequest};
use scope::caller_wait::CallerWait;

use crate::environment::capacity::CapacityGuard;
use crate::event::rejected_record;
use crate::rejection::Rejection as Rejected;
use crate::{DropReason, Event, Output, Query, RejectReason, Undecided};
pub(crate) use idle::{IdleCall, SettledCall, has_nothing_to_resend};
use recording::siprec;
pub(crate) use scope::PendingOrder;
use scope::metering::CallSource;
use scope::{Agenda, CallLeg, Scope, Then, Trigger};
pub(crate) use scope::{CallEvent, Ctx, NO_DIALOG, Outbox, Referred, Unreached};
pub(crate) use script::orders::{over_quota, too_many_orders};
pub(crate) use setup::outcome::{is_superseded, rejection_of};
pub(crate) use setup::retry::{Redirected, is_redirection};
use setup::{bridge, dialer, next_target};
pub(crate) use standalone::{DIALOG_INFO, Standalone, StandaloneInput};

/// The number of retries after which their interval doubles, for an admission that waits for the
/// owner of another copy of its INVITE. A takeover ends within the first few.
const MERGE_RETRIES_PER_DOUBLING: u32 = 8;

/// The longest that a call waits for a query. It is far less than a peer waits for an ACK.
const QUERY_TIMEOUT_MS: u64 = 3_000;

/// An input of one call.
#[derive(Debug)]
pub(crate) enum CallInput {
    /// An in-dialog request, or the CANCEL or ACK of the initial INVITE.
    Request(LegId, ReceivedRequest),
    /// A response. A redirect comes with its destination, if it is to be followed.
    Response(LegId, RequestKind, Flow, Message, Option<Box<Redirected>>),
    /// A retransmission of the initial INVITE.
    InviteRetransmitted(ReceivedRequest),
    /// The caller has sent its INVITE again, as a new transaction.
    InviteRestarted(ReceivedRequest),
    /// A request of ours could not be sent.
    Unsent(LegId, RequestKind, Method),
    /// An ICMP error arrived for the INVITE to this target.
    Unreachable(u16),
    /// The push notification for this target could not be delivered.
    PushFailed(u16),
    Decided(Step, Result<Reply, Undecided>),
    Queried(Query),
    /// Probe both ends at `at`, because a BYE may have been missed in an outage.
    Verify {
        outage_until: Millis,
        at: Millis,
    },
    /// See [`crate::Input::Silence`].
    Silence(holdline_model::media::Silence),
    /// The peer at this flow may have died or restarted since this time.
    PeerDoubted {
        flow: Flow,
        since: Millis,
    },
    Event(CallEvent),
    Tick,
    /// Act on whatever is due after a takeover, after an address was lost, or after an order or
    /// an audio event.
    Resume,
}

/// Whether the engine keeps a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallFate {
    Keep,
    /// Drop the call and send nothing more for it.
    Forget,
}

/// The state machine of one call.
#[derive(Debug)]
pub(crate) struct Call {
    /// The committed record or, until the admission is committed, the proposed one.
    record: CallRecord,
    legs: Vec<CallLeg>,
    agenda: Agenda,
    handlers: Handlers,
    /// The call's share of the node's capacity. `None` once an [`IdleCall`] has taken it over.
    capacity: Option<CapacityGuard>,
}

impl Call {
    /// Creates a call and proposes its admission. `invite` is the parsed `admit.invite`.
    /// `is_successor` means that the call continues a redirected one, whose caller already has a
    /// provisional response. Returns `None` if the call is rejected because it cannot be relayed.
    pub(crate) fn admit(
        ctx: &mut Ctx<'_>,
        call: CallId,
        epoch: Epoch,
        mut admit: Admit,
        invite: Message,
        is_successor: bool,
    ) -> Option<Self> {
        ctx.out.announcer.prepare(ctx.now, ctx.env, &*ctx.users.directory, &mut admit);
        crate::media::recording::prepare(&ctx.env.routing, &*ctx.users.directory, &mut admit);
        let record = CallRecord::admitted(call, Step(0), epoch, ctx.now, &admit);
        let mut this = Self::new(ctx, record, epoch, Vec::with_capacity(2));
        let arrived = invite.arrived().unwrap_or(ctx.now);
        this.agenda.caller_wait = CallerWait::new(arrived, is_successor);
        let (mut cx, handlers) = this.split(ctx);
        let record = cx.record;
        let media = match cx.planner(record) {
            Some(planner) => planner.admit(),
            None if record.must_be_recorded() => Err(crate::media::not_recorded(cx.env)),
            None => Ok(None),
        };
        let rejection = media.as_ref().err().copied();
        if let Ok(media) = media {
            cx.propose_with(CallChange::Admit(Box::new(admit)), media, Then::StartCall);
        }
        handlers.start(&mut cx, invite, is_successor);
        let Some(rejection) = rejection else { return Some(this) };
        let cause = rejection.reason.cause(rejection.error.status());
        (this.not_admitted(ctx, rejection, cause) == CallFate::Keep).then_some(this)
    }

    /// Rebuilds a call after a takeover. Messages that were committed but possibly not sent are
    /// retransmitted at `resend_at`, and all other input is handled normally in the meantime.
    ///
    /// # Errors
    /// A stored message no longer parses, although it did when it was received.
    pub(crate) fn recover(
        ctx: &mut Ctx<'_>,
        record: CallRecord,
        epoch: Epoch,
        resend_at: Millis,
    ) -> Result<Self, ParseError> {
        let legs = inherited_legs(&record);
        let mut this = Self::new(ctx, record, epoch, legs);
        let (mut cx, handlers) = this.split(ctx);
        handlers.recover(&mut cx, resend_at)?;
        debug_assert!(ctx.out.events.is_empty() && ctx.out.timeouts.is_empty());
        Ok(this)
    }

    fn new(ctx: &Ctx<'_>, record: CallRecord, epoch: Epoch, legs: Vec<CallLeg>) -> Self {
        let capacity = CallSource::of(&record).guard(ctx.env, ctx.users);
        let mut agenda = Agenda::of(&record);
        agenda.epoch = epoch;
        agenda.meter.caller = capacity.tenant();
        Self { record, legs, agenda, handlers: Handlers::default(), capacity: Some(capacity) }
    }

    fn split<'a>(&'a mut self, ctx: &'a mut Ctx<'_>) -> (Scope<'a>, &'a mut Handlers) {
        let Self { record, legs, agenda, handlers, .. } = self;
        let now = ctx.now;
        let env = ctx.env;
        let users = ctx.users;
        (Scope { now, env, users, out: ctx.out, record, legs, agenda }, handlers)
    }

    /// Notes that the previous owner of a recovered call failed at some time after `served_until`.
    pub(crate) fn note_fault(&mut self, served_until: Millis) {
        self.agenda.caller_wait.note_fault(served_until);
    }

    /// Charges the call's memory to its originator and to the caller's tenant, until it is dropped.
    pub(crate) fn charge_capacity(&mut self) {
        if let Some(capacity) = &mut self.capacity {
            capacity.follow(&self.record, self.legs.iter().map(Leg::stored_bytes).sum());
        }
    }

    /// Returns the record as last committed.
    pub(crate) const fn record(&self) -> &CallRecord {
        &self.record
    }

    /// Returns the local address of the caller's and the callee's connection, if that is a trunk's.
    pub(crate) fn connections(&self) -> [Option<std::net::SocketAddr>; 2] {
        liveness::connections(&self.record)
    }

    /// Schedules an OPTIONS to the sides whose connection was lost. The call must be woken at `at`.
    pub(crate) fn check(&mut self, sides: [bool; 2], at: Millis) {
        self.handlers.liveness.check(sides, at);
    }

    /// Returns whether the admission is committed.
    pub(crate) fn is_admitted(&self) -> bool {
        self.record.step > Step(0)
    }

    /// Returns whether the call is a tombstone.
    pub(crate) fn is_finished(&self) -> bool {
        self.record.phase == Phase::Finished
    }

    /// Returns whether a limit is delaying the first INVITE.
    pub(crate) const fn is_delayed(&self) -> bool {
        self.handlers.dialer.is_delayed()
    }

    /// Returns whether a recovered call has messages to retransmit.
    pub(crate) fn has_resends(&self) -> bool {
        self.handlers.bridge.next_timer().is_some()
            || self.legs.iter().any(|leg| leg.next_timer().is_some())
    }

    /// Handles one input, and then all events and deadlines until the call has to wait.
    pub(crate) fn handle(&mut self, ctx: &mut Ctx<'_>, input: CallInput) -> CallFate {
        let is_tick = matches!(input, CallInput::Tick);
        let hung_up = if let CallInput::Request(leg, request) = &input {
            Some(*leg).filter(|leg| *request.message.method() == Method::Bye && !leg.is_recorder())
        } else {
            None
        };
        let call = self.record.call;
        if hung_up.is_some() && self.agenda.queued_byes(ctx.out, call).next().is_none() {
            self.agenda.bye_received_at = ctx.now;
        }
        if let CallInput::Decided(step, outcome) = input {
            if self.decided(ctx, step, outcome) == CallFate::Forget {
                return CallFate::Forget;
            }
        } else {
            let (mut cx, handlers) = self.split(ctx);
            dispatch(&mut cx, handlers, input);
        }
        let (mut cx, handlers) = self.split(ctx);
        run(&mut cx, handlers);
        let is_queued = |leg| self.agenda.queued_byes(ctx.out, call).any(|bye| bye.0 == leg);
        if hung_up.is_some_and(|leg| !is_queued(leg)) {
            self.agenda.has_ignored_bye = true;
        }
        self.legs.retain(|leg| !leg.is_idle() || self.record.leg(leg.id).is_some());
        self.charge_capacity();
        let is_over = is_tick && self.forget_at().is_some_and(|at| at <= ctx.now);
        if is_over { CallFate::Forget } else { CallFate::Keep }
    }

    /// Passes the uncommitted BYEs on, because the slot is lost. A BYE from a connection is redelivered
    /// by the node that has read it.
    pub(crate) fn pass_on_byes(&self, out: &mut Outbox) {
        let call = self.record.call;
        // The wait for a query has not been added yet.
        let counts_from =
            |bye| self.agenda.bye_counts_from(bye).filter(|_| self.agenda.query_until.is_none());
        let byes = self.agenda.queued_byes(out, call).map(|bye| bye.1);
        let orphans: Vec<Output> = byes
            .filter(|bye| !bye.flow.transport.is_reliable())
            .map(|ReceivedRequest { flow, message }| Output::OrphanedBye {
                flow: *flow,
                message: Box::new(message.clone().with_arrival(counts_from(message))),
                slot: call.slot,
            })
            .collect();
        out.outputs.extend(orphans);
    }

    /// Returns when the call needs its next [`CallInput::Tick`].
    pub(crate) fn next_timer(&self) -> Option<Millis> {
        let Agenda { proposal, query_until, hold_until, lazy_commit_at, .. } = &self.agenda;
        let deadlines = match proposal {
            // Deadlines are checked when the call is no longer blocked. A timer would only spin.
            Some(proposal) => [proposal.retry_at, None],
            None if query_until.is_some() || hold_until.is_some() => {
                [query_until.or(*hold_until), None]
            }
            None if self.is_finished() => [self.forget_at(), None],
            None => [self.handlers.next_deadline(&self.record), *lazy_commit_at],
        };
        let legs = self.legs.iter().map(Leg::next_timer);
        legs.chain(deadlines).chain([self.handlers.next_timer(&self.record)]).flatten().min()
    }

    /// Returns when the tombstone expires. It stays while a BYE awaits its response, or waits for a
    /// commit or for the caller's ACK (RFC 3261 section 15).
    fn forget_at(&self) -> Option<Millis> {
        let end = self.record.end.as_ref().filter(|_| self.agenda.proposal.is_none())?;
        let is_busy = |leg: &CallLeg| {
            let is_releasing =
                self.record.leg(leg.id).is_some_and(|leg| leg.state == LegState::Releasing);
            leg.sent().any(|(_, method)| *method == Method::Bye)
                || (is_releasing && leg.served(Served::Invite).is_some())
        };
        (!self.legs.iter().any(is_busy)).then(|| end.at.plus_ms(limits::TOMBSTONE_MS))
    }

    /// Handles the outcome of the proposal for `step`, which may be unknown.
    fn decided(
        &mut self,
        ctx: &mut Ctx<'_>,
        step: Step,
        outcome: Result<Reply, Undecided>,
    ) -> CallFate {
        let call = self.record.call;
        let Some(mut proposal) =
            self.agenda.proposal.take_if(|proposal| proposal.command.step == step)
        else {
            ctx.out.dropped(DropReason::StrayDecision);
            return CallFate::Keep;
        };
        let is_admission = !self.is_admitted();
        let mut conference = None;
        let cdr = match outcome {
            // An undecided proposal may have been committed, so nothing else is proposed until that
            // is known.
            Err(Undecided) | Ok(Reply::Rejected(Rejection::MergePending { .. })) => {
                let per_doubling = if outcome.is_err() { 1 } else { MERGE_RETRIES_PER_DOUBLING };
                let pause = ctx.env.options.retry_pause(proposal.retries / per_doubling);
                proposal.retry_at.get_or_insert(ctx.now + pause);
                self.agenda.proposal = Some(proposal);
                if outcome.is_err() {
                    ctx.out.event(Event::Undecided { call });
                }
                return CallFate::Keep;
            }
            Ok(Reply::Rejected(rejection)) => return self.rejected(ctx, &rejection),
            Ok(Reply::Limited(LimitRejection { class, shortage, status, retry_after_ms })) => {
                let reason = RejectReason::of_limit(shortage).end_reason();
                let cause = Cause { reason, ..EndReason::LimitReached.cause_with(status, &class) };
                let is_exhausted = shortage == LimitReason::MediaPorts
                    && class.as_str() == holdline_model::media::PORT_RANGE_LIMIT;
                ctx.out.event(Event::Limited { class, shortage, status });
                if is_exhausted {
                    ctx.out.event(Event::MediaPortsExhausted);
                }
                let error = ErrorResponse::Limited { status, retry_after_ms };
                if is_admission {
                    let rejection = RejectReason::of_limit(shortage).with(error);
                    return self.limited(ctx, &proposal.command.change, rejection, cause);
                }
                let (mut cx, handlers) = self.split(ctx);
                handlers.on_limited(&mut cx, *proposal, error, cause);
                return CallFate::Keep;
            }
            Ok(Reply::Granted(grant)) => {
                conference = grant.conference;
                self.granted(ctx.out, &mut proposal.command, *grant);
                None
            }
            Ok(Reply::Ended(cdr)) => Some(cdr),
            Ok(
                Reply::Done | Reply::Count(_) | Reply::At(_) | Reply::Leased(_) | Reply::Node(_),
            ) => {
                self.granted(ctx.out, &mut proposal.command, CallGrant::default());
                None
            }
        };
        let command = &proposal.command;
        let commit = Commit::before(&self.record, &self.handlers, command.at, cdr);
        self.record.advance(command);
        self.record.change(&command.change, command.at, cdr.unwrap_or_default());
        if let Some(id) = conference {
            self.record.set_conference(id);
        }
        self.record.trim_funds();
        self.record.assert_consistent();
        let (mut cx, handlers) = self.split(ctx);
        handlers.committed(&mut cx, &command.change, proposal.then, &commit);
        CallFate::Keep
    }

    /// Copies what apply has decided into the record, and its ports into the committed command.
    fn granted(&mut self, out: &mut Outbox, command: &mut CallCommand, grant: CallGrant) {
        if let Some(permit) = &grant.permit {
            self.record.set_permit(permit);
        }
        if grant.funds.is_some() {
            self.record.funds = grant.funds;
        }
        if command.ports.is_some() {
            let count = |media: Option<&CallMedia>| media.map(|media| media.sockets().count());
            // Other changes may have met only their tenant's quota. New calls find an empty range first.
            let anchors = self.record.media.as_deref().zip(command.media.as_deref());
            let is_move = anchors.is_some_and(|(before, after)| before.anchor != after.anchor);
            if is_move && count(grant.media.as_deref()) < count(command.media.as_deref()) {
                out.event(Event::MediaPortsExhausted);
            }
            command.media = grant.media;
        }
    }

    fn rejected(&mut self, ctx: &mut Ctx<'_>, rejection: &Rejection) -> CallFate {
        // Another node owns the call or has advanced it, so our state is stale.
        if matches!(
            rejection,
            Rejection::StaleEpoch { .. }
                | Rejection::UnknownSlot { .. }
                | Rejection::UnknownCall { .. }
                | Rejection::StepGap { .. }
        ) {
            ctx.out.dropped(DropReason::Deposed);
            return CallFate::Forget;
        }
        // The API reads the key's call from the state, and tells a repeat from another request.
        if matches!(rejection, Rejection::Duplicate { .. }) {
            let error = holdline_model::program::CallError::KeyReused;
            ctx.out.event(Event::NotPlaced { call: self.record.call, error });
            return CallFate::Forget;
        }
        if matches!(rejection, Rejection::Merged { .. }) {
            let cause = EndReason::Merged.cause_with(482, "merged request");
            let merged = RejectReason::Merged.with(ErrorResponse::Merged);
            // The other copy's call may have ended when a retransmission arrives.
            if let Some(invite) = self.invite() {
                ctx.out.rejected.insert(&invite.message, merged);
            }
            return self.not_admitted(ctx, merged, cause);
        }
        // Anything else indicates a bug. The call continues without the change, and its deadlines
        // are paused briefly so that the bug cannot cause a storm of proposals.
        let reason = rejection.to_string();
        ctx.out.event(Event::ProposalRejected { call: self.record.call, reason });
        if !self.is_admitted() {
            let cause = EndReason::NotAdmitted.cause_with(500, "not admitted");
            return self.not_admitted(
                ctx,
                RejectReason::NotAdmitted.with(ErrorResponse::InternalError),
                cause,
            );
        }
        self.agenda.hold_until = Some(ctx.now + ctx.env.options.propose_retry);
        CallFate::Keep
    }

    /// Handles an admission that a limit has rejected. If the caller lacks money and is to hear that, the
    /// call is proposed again without targets.
    fn limited(
        &mut self,
        ctx: &mut Ctx<'_>,
        proposed: &CallChange,
        rejection: Rejected,
        cause: Cause,
    ) -> CallFate {
        self.agenda.meter.charge_rejected(ctx.now);
        let original = self.record.is_unroutable().then(|| rejection_of(&self.record));
        if let Some((cause, reason)) = original.filter(|(cause, _)| cause.reason.is_out_of_money())
        {
            let error = ErrorResponse::Limited { status: cause.status, retry_after_ms: 0 };
            return self.not_admitted(ctx, reason.with(error), cause);
        }
        if let CallChange::Admit(admit) = proposed
            && cause.reason.is_out_of_money()
            && let Some(admit) = ctx.out.announcer.without_money(
                ctx.now,
                ctx.env,
                admit,
                cause.reason.cause(cause.status),
            )
        {
            let epoch = self.agenda.epoch;
            self.record = CallRecord::admitted(self.record.call, Step(0), epoch, ctx.now, &admit);
            self.split(ctx).0.propose_with(
                CallChange::Admit(Box::new(admit)),
                None,
                Then::StartCall,
            );
            return CallFate::Keep;
        }
        self.not_admitted(ctx, rejection, cause)
    }

    /// Rejects the INVITE of a call that has no committed record and no CDR.
    fn not_admitted(&mut self, ctx: &mut Ctx<'_>, rejection: Rejected, cause: Cause) -> CallFate {
        if rejection.reason.fails_the_call() {
            let call = rejected_record(&self.record, rejection.reason, rejection.error.status());
            ctx.out.event(Event::CallRejected(Box::new(call)));
        }
        let Some(invite) = self.invite() else {
            let error = not_placed(rejection.error, cause);
            ctx.out.event(Event::NotPlaced { call: self.record.call, error });
            return CallFate::Forget;
        };
        if !self.handlers.bridge.is_successor() {
            ctx.out.reject(invite, rejection);
            return CallFate::Forget;
        }
        // The caller has a provisional response and no longer retransmits, so the rejection needs a
        // transaction that retransmits it until the ACK.
        let reason = rejection.reason;
        let flow = invite.flow;
        ctx.out.event(Event::RequestRejected { reason, method: "INVITE", flow });
        self.record.failed(&Fail::new(0, HangupBy::Switch, cause), ctx.now, CdrId::default());
        bridge::send_failure(&mut self.split(ctx).0, None);
        CallFate::Keep
    }
}

/// Returns the legs of a call that has had a previous owner.
fn inherited_legs(record: &CallRecord) -> Vec<CallLeg> {
    record.legs.iter().map(|leg| Leg::new(LegView::of(record, leg.id), true)).collect()
}

/// Converts the response that an INVITE would have had to the error of an API request.
fn not_placed(response: ErrorResponse, cause: Cause) -> CallError {
    if let ErrorResponse::Limited { retry_after_ms, .. } = response {
        CallError::Limited { cause, retry_after_ms: Some(retry_after_ms).filter(|ms| *ms > 0) }
    } else if let ErrorResponse::Unavailable(after) = response {
        CallError::Limited { cause, retry_after_ms: Some(Millis::from(after).0) }
    } else {
        CallError::Unroutable(cause)
    }
}

fn dispatch(cx: &mut Scope<'_>, handlers: &mut Handlers, input: CallInput) {
    match input {
        CallInput::Request(leg, request) if leg.is_recorder() => {
            siprec::on_request(cx, leg, request);
        }
        CallInput::Response(leg, kind, flow, message, _) if leg.is_recorder() => {
            siprec::on_response(cx, leg, kind, flow, message);
        }
        CallInput::Unsent(leg, kind, method) if leg.is_recorder() => {
            siprec::on_unsent(cx, leg, kind, &method);
        }
        CallInput::Unreachable(index) if LegId::Outbound(index).is_recorder() => {
            _ = cx.leg(LegId::Outbound(index)).on_unsent(RequestKind::Invite, &Method::Invite);
        }
        CallInput::Request(leg, request) => handlers.on_request(cx, leg, request),
        CallInput::Response(leg, kind, flow, message, redirected) => {
            handlers.dialer.redirected(leg, redirected);
            handlers.on_response(cx, leg, kind, flow, message);
        }
        CallInput::InviteRetransmitted(invite) => handlers.bridge.on_retransmission(cx, &invite),
        CallInput::InviteRestarted(request) => handlers.bridge.on_restart(cx, request),
        CallInput::Unsent(leg, kind, method) => {
            let as_next_target =
                next_target::udp_fallback(cx.record, leg).filter(|_| kind == RequestKind::Invite);
            let over_udp = cx.leg(leg).on_unsent(kind, &method);
            cx.out.without_tcp = over_udp.or(as_next_target);
            if over_udp.is_none() {
                handlers::on_unsent(cx, leg, kind, &method);
            }
        }
        CallInput::Unreachable(attempt) => dialer::Dialer::on_unreachable(cx, attempt),
        CallInput::PushFailed(attempt) => handlers.dialer.waker.on_push_failed(cx, attempt),
        CallInput::Queried(query) => {
            if cx.out.queries.get(&cx.record.call).any(|(awaited, _)| *awaited == query) {
                resume(cx, handlers);
            }
        }
        CallInput::Verify { outage_until, at } => {
            handlers.script.note_outage(outage_until);
            handlers.liveness.verify(cx, outage_until, at);
        }
        CallInput::Silence(silence) => handlers.doubts.on_silence(cx, silence),
        CallInput::PeerDoubted { flow, since } => handlers.doubts.on_peer_doubted(cx, flow, since),
        CallInput::Event(event) => cx.push(event),
        CallInput::Tick => tick(cx, handlers),
        CallInput::Resume => {
            handlers.repeat_after_loss(cx);
            handlers.dialer.release_cut(cx);
        }
        CallInput::Decided(..) => {}
    }
}

/// Runs the timers that do not need a commit.
fn tick(cx: &mut Scope<'_>, handlers: &mut Handlers) {
    let now = cx.now;
    if mutant::is("timer-without-commit") {
        hangup::without_commit(cx);
    }
    if let Some(proposal) = &mut cx.agenda.proposal
        && proposal.retry_at.take_if(|at| *at <= now).is_some()
    {
        proposal.retries = proposal.retries.saturating_add(1);
        cx.out.outputs.push_back(Output::Propose(proposal.command.clone()));
    }
    cx.agenda.hold_until.take_if(|at| *at <= now);
    let is_due = |leg: &&CallLeg| leg.next_timer().is_some_and(|at| at <= now);
    let due: Vec<LegId> = cx.legs.iter().filter(is_due).map(|leg| leg.id).collect();
    due.iter().for_each(|id| cx.leg(*id).send_due_acks());
    handlers.tick(cx);
    due.iter().for_each(|id| cx.leg(*id).tick());
    if cx.agenda.query_until.is_some_and(|at| at <= now) {
        resume(cx, handlers);
    }
}

/// Handles timeouts, events and deadlines until the call is blocked or nothing is left.
fn run(cx: &mut Scope<'_>, handlers: &mut Handlers) {
    loop {
        while let Some((leg, timeout)) = cx.out.timeouts.pop_front() {
            handlers.on_timeout(cx, leg, timeout);
        }
        if cx.agenda.is_blocked() {
            return cx.park();
        }
        let next_waiting = cx.out.waiting.get(&cx.record.call).next();
        let may_delay_bye = next_waiting.is_some_and(|event| Trigger::of(event).bye().is_none());
        match cx.pop() {
            Some(event) => match handlers::query_for(cx, &event) {
                Some(query) => wait_for(cx, handlers, query, event),
                None => handlers.work(cx, event),
            },
            None if handlers.act_on_deadline(cx) => {}
            None => return,
        }
        // An event that needs no commit, such as a retransmission, delays nothing.
        if may_delay_bye && cx.agenda.is_blocked() {
            cx.agenda.busy_until = cx.now;
        }
    }
}

/// Blocks the call, but not its engine, until a query has its result or has timed out.
fn wait_for(cx: &mut Scope<'_>, handlers: &mut Handlers, query: Query, event: CallEvent) {
    let call = cx.record.call;
    match cx.out.queries.push(call, (query.clone(), event)) {
        Ok(()) => {
            cx.agenda.query_until = Some(cx.now.plus_ms(QUERY_TIMEOUT_MS));
            cx.out.outputs.push_back(Output::Query { call, query });
        }
        Err((_, event)) => handlers.work(cx, event),
    }
}

fn resume(cx: &mut Scope<'_>, handlers: &mut Handlers) {
    cx.agenda.query_until = None;
    cx.agenda.busy_until = cx.now;
    if let Some((_, event)) = cx.out.queries.pop(&cx.record.call) {
        handlers.work(cx, event);
    }
}
