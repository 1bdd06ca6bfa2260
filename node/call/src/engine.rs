//! The call engine: dispatches messages, decisions and timers to the calls of the slots that it
//! owns.
//!
//! The engine is sans-IO. Call `handle(now, input)`, drain `poll()`, then wait for the next input
//! or for `next_timer()`. Per-call logic is in `call`, and requests outside a call are handled in
//! `out_of_dialog`.
//!
//! Invariant: while suspended, the engine sends nothing and proposes nothing.
//!
//! Invariant: the engine holds no calls of a slot that it does not own.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use holdline_guard::{Meter, MeterRate};
use holdline_model::{
    CallId, CallIdentifier, CallRecord, Epoch, Flow, IdentifierKind, Millis, Name, Outage,
    Rejection, Reply, SlotId, Step, UtcOffset, mutant,
};
use holdline_sip::digest::NonceKey;
use holdline_sip::message::{Message, Method, ParseError, ParseErrorKind, Via};

use crate::allowance::{Allowance, Unlimited};
use crate::await_apply::ReadBarrier;
use crate::call::{Call, CallFate, Ctx, ReceivedRequest};
use crate::call_table::CallTable;
use crate::capacity::CallCapacity;
use crate::environment::Environment;
use crate::messages::{self, ErrorResponse};
use crate::rate_limited::HeldRequests;
use crate::recovery::LeaseGaps;
use crate::redirect::is_redirection;
use crate::registrar::{Directory, Registrar, RegistrarOptions};
use crate::rejected_invites::{Rejected, RejectedInvites};
use crate::{
    CallOptions, DropReason, EmergencyRate, Event, Input, Output, RejectReason, Undecided,
};
use holdline_routing::{Certificates, Listeners, Names, Routing};
use holdline_routing::{Selector, Steps};
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha20Rng;

/// The B2BUA and registrar for the slots that one shard of a node owns.
#[derive(Debug)]
pub struct CallEngine {
    pub(crate) env: Environment,
    pub(crate) calls: CallTable,
    pub(crate) registrar: Registrar,
    /// The owned slots and their ownership epochs.
    pub(crate) slots: BTreeMap<SlotId, Epoch>,
    pub(crate) selector: Selector,
    /// Explains routing decisions. Recorded only in a route test.
    pub(crate) steps: Steps,
    pub(crate) allowance: Arc<dyn Allowance>,
    /// Requests waiting for rate-limit tokens.
    pub(crate) held: HeldRequests,
    /// Requests waiting for this node to catch up with the log.
    pub(crate) read_barrier: ReadBarrier,
    pub(crate) rejected: RejectedInvites,
    pub(crate) outages: Arc<[Outage]>,
    pub(crate) lease_gaps: LeaseGaps,
    /// Set during [`CallEngine::shed`]: new calls are rejected with this Retry-After.
    pub(crate) shedding: Option<Duration>,
    /// Generates call identifiers and challenge salts, which a peer must not be able to guess.
    pub(crate) rng: ChaCha20Rng,
    /// Limits the rate of [`Event::Unreadable`].
    unreadable: Meter,
    /// Set while the node has no lease.
    pub(crate) suspension: Option<Suspension>,
    pub(crate) out: VecDeque<Output>,
}

/// The rate at which malformed messages from trunks are logged: 1 per second with a burst of 10.
const UNREADABLE: MeterRate = MeterRate::new(1, 10);

/// Work deferred until the engine resumes.
#[derive(Debug)]
pub(crate) struct Suspension {
    since: Millis,
    /// Proposal outcomes received while suspended.
    missed: Vec<(CallId, Step, Result<Reply, Undecided>)>,
    /// Slots gained while suspended.
    to_run: Vec<SlotId>,
}

impl CallEngine {
    /// Creates an engine that owns no slots.
    ///
    /// `options` must have passed [`CallOptions::validate`]. `seed` must come from the operating
    /// system's CSPRNG and be unique to this engine and run, because call identifiers derive from
    /// it.
    #[must_use]
    pub fn new(options: CallOptions, routing: Arc<Routing>, seed: [u8; 32]) -> Self {
        let mut rng = ChaCha20Rng::from_seed(seed);
        Self {
            env: Environment::new(options, routing),
            calls: CallTable::default(),
            registrar: Registrar::none(),
            slots: BTreeMap::new(),
            selector: Selector::new(rng.next_u64()),
            steps: Steps::default(),
            allowance: Arc::new(Unlimited),
            held: HeldRequests::default(),
            read_barrier: ReadBarrier::default(),
            rejected: RejectedInvites::default(),
            outages: Arc::default(),
            lease_gaps: LeaseGaps::default(),
            shedding: None,
            rng,
            unreadable: Meter::default(),
            suspension: None,
            out: VecDeque::new(),
        }
    }

    /// Enables the registrar. `key` signs nonces and must be the same on all nodes.
    #[must_use]
    pub fn with_registrar(
        mut self,
        options: RegistrarOptions,
        key: NonceKey,
        directory: Arc<dyn Directory>,
    ) -> Self {
        self.registrar = Registrar::new(options, key, directory);
        self
    }

    /// Sets the rate limiter for requests that do not create a call.
    #[must_use]
    pub fn with_allowance(mut self, allowance: Arc<dyn Allowance>) -> Self {
        self.allowance = allowance;
        self
    }

    /// Shares the node's call capacity with its other engines.
    #[must_use]
    pub fn with_shared_capacity(mut self, capacity: Arc<CallCapacity>) -> Self {
        self.calls.capacity = capacity;
        self
    }

    /// Sets the source of DNS results.
    #[must_use]
    pub fn with_names(mut self, names: Arc<dyn Names>) -> Self {
        self.env.names = names;
        self
    }

    /// Sets the source of the peers' TLS certificate identities.
    #[must_use]
    pub fn with_certificates(mut self, certificates: Arc<dyn Certificates>) -> Self {
        self.env.certificates = certificates;
        self
    }

    /// Sets the rate at which emergency calls bypass limits.
    #[must_use]
    pub fn with_emergency_rate(mut self, rate: Arc<dyn EmergencyRate>) -> Self {
        self.env.emergency_rate = Some(rate);
        self
    }

    /// Replaces the routing configuration for new calls.
    pub fn set_routing(&mut self, routing: Arc<Routing>) {
        self.env.routing = routing;
        self.selector.forget_turns();
    }

    /// Sets the trunks that get no new calls because they are disabled or unusable.
    pub fn set_excluded_trunks(&mut self, trunks: std::collections::BTreeSet<Name>) {
        self.selector.set_excluded(trunks);
    }

    /// Replaces the listeners for new calls.
    pub fn set_listeners(&mut self, listeners: Arc<Listeners>) {
        self.env.listeners = listeners;
    }

    /// Sets how the engine's time converts to UTC. It dates new calls, and selects their rates and
    /// scheduled rules.
    pub const fn set_utc_offset(&mut self, offset: UtcOffset) {
        self.env.utc_offset = offset;
    }

    /// Handles one input. Drain [`CallEngine::poll`] afterwards.
    ///
    /// This never fails: unusable input is dropped and reported as an [`Event`].
    pub fn handle(&mut self, now: Millis, input: Input) {
        match input {
            Input::Gained { slot, epoch, calls } => self.gained(now, slot, epoch, calls),
            Input::Lost { slot } => self.lost(slot),
            Input::Suspended(suspended) => self.suspend(now, suspended),
            Input::Trunks(view) => {
                self.env.trunks = Arc::clone(&view);
                self.selector.set_view(view);
            }
            Input::Outages(outages) => {
                self.outages = outages;
                self.verify_all(now);
            }
            Input::Registered { ticket, outcome } if self.suspension.is_some() => {
                self.registrar.decided_while_suspended(ticket, outcome.as_ref().ok());
                self.dropped(DropReason::Suspended);
            }
            Input::CaughtUp { ticket, .. } if self.suspension.is_some() => {
                self.caught_up_while_suspended(ticket)
            }
            Input::Sip { .. }
            | Input::Malformed { .. }
            | Input::Unsent { .. }
            | Input::Unreachable { .. }
            | Input::HangUp { .. }
            | Input::InviteCopied { .. }
                if self.suspension.is_some() =>
            {
                self.dropped(DropReason::Suspended);
            }
            Input::Sip { flow, message, slot } => self.sip(now, flow, message, slot),
            Input::Malformed { flow, error } => self.malformed(now, flow, &error),
            Input::Unsent { message } => self.unsent(now, &message),
            Input::Unreachable { branch } => self.unreachable(now, &branch),
            Input::Decided { call, step, outcome } => match &mut self.suspension {
                // Defer it until the engine resumes. Bounded, since a call has one proposal in
                // flight.
                Some(suspension) => suspension.missed.push((call, step, outcome)),
                None => self.decided(now, call, step, outcome),
            },
            Input::Registered { ticket, outcome } => self.register_decided(now, ticket, outcome),
            Input::CaughtUp { ticket, is_current } => self.caught_up(now, ticket, is_current),
            Input::HangUp { call } => self.hang_up(now, call),
            Input::InviteCopied { call, copy, is_served } => {
                self.with_call(now, call, |call, ctx| {
                    call.invite_copied(ctx, copy, is_served);
                    CallFate::Keep
                });
            }
            Input::Tick => self.tick(now),
        }
    }

    /// Returns the next output. Outputs must be executed in this order.
    pub fn poll(&mut self) -> Option<Output> {
        self.out.pop_front()
    }

    /// Returns when to send the next [`Input::Tick`], or `None` if no timer is set or the engine is
    /// suspended.
    #[must_use]
    pub fn next_timer(&self) -> Option<Millis> {
        let timers = [self.calls.next_timer(), self.registrar.next_timer(), self.held.next_timer()];
        if self.suspension.is_some() { None } else { timers.into_iter().flatten().min() }
    }

    /// Returns the trunk to which traffic on `flow` belongs.
    #[must_use]
    pub fn trunk(&self, flow: Flow) -> Option<&Name> {
        self.env.source(flow).map(|trunk| &trunk.name)
    }

    /// Returns the committed record of a call that this engine owns.
    #[must_use]
    pub fn record(&self, call: CallId) -> Option<&CallRecord> {
        self.calls.get(call).filter(|call| call.is_admitted()).map(|call| call.record())
    }

    /// Returns the flow on which the caller of an admitted call expects the response to its INVITE.
    #[must_use]
    pub fn caller_flow(&self, call: CallId) -> Option<Flow> {
        self.calls.get(call).filter(|call| call.is_admitted()).map(Call::caller_flow)
    }

    /// Returns whether a response's branch identifies a call that this engine owns.
    #[must_use]
    pub fn expects(&self, answer: &Message) -> bool {
        let branch = answer.top_via().branch.unwrap_or_default();
        let token = CallIdentifier::from_branch(branch.as_bytes());
        token.is_some_and(|token| self.calls.contains(token.call))
    }

    /// Returns the number of active calls, including those being set up.
    #[must_use]
    pub fn live_calls(&self) -> usize {
        self.calls.live()
    }

    /// Returns the number of finished calls kept for late retransmissions.
    #[must_use]
    pub const fn tombstones(&self) -> usize {
        self.calls.tombstones()
    }

    /// Returns the depth of each queue, labeled by the condition that it waits for.
    #[must_use]
    pub fn waiting(&self) -> [(&'static str, usize); 6] {
        let calls = self.calls.waits();
        [
            ("proposal", calls.proposal),
            ("limit", calls.limit),
            ("apply", self.read_barrier.len()),
            ("registered", self.registrar.unapplied()),
            ("tokens", self.held.len()),
            ("lease", self.suspension.as_ref().map_or(0, |suspension| suspension.missed.len())),
        ]
    }

    /// Returns the exact number of active calls to each trunk, if it has changed since the last
    /// call of this method.
    pub fn take_trunk_calls(&mut self) -> Option<&BTreeMap<Name, u64>> {
        self.calls.take_trunk_calls()
    }

    fn suspend(&mut self, now: Millis, suspended: bool) {
        if suspended {
            let suspension = Suspension { since: now, missed: Vec::new(), to_run: Vec::new() };
            self.suspension.get_or_insert(suspension);
            return;
        }
        let Some(Suspension { since, mut missed, to_run }) = self.suspension.take() else { return };
        // Handle lost ownership first, so that earlier commits send nothing for a slot that has a
        // new owner.
        let is_deposed = |outcome: &Result<Reply, Undecided>| {
            matches!(outcome, Ok(Reply::Rejected(Rejection::StaleEpoch { .. })))
        };
        missed.sort_by_key(|(_, _, outcome)| !is_deposed(outcome));
        for (call, step, outcome) in missed {
            self.decided(now, call, step, outcome);
        }
        for slot in to_run {
            self.run_slot(now, slot);
        }
        self.lease_gaps.add(since, now, self.slots.keys().copied());
        self.verify_all(now);
        self.tick(now);
    }

    /// Runs the state machines of all calls in a slot.
    fn run_slot(&mut self, now: Millis, slot: SlotId) {
        for call in self.calls.of_slot(slot) {
            self.with_call(now, call, |call, ctx| {
                call.run(ctx);
                CallFate::Keep
            });
        }
    }

    fn gained(&mut self, now: Millis, slot: SlotId, epoch: Epoch, calls: Vec<CallRecord>) {
        match self.slots.get(&slot) {
            Some(known) if *known > epoch => {
                self.dropped(DropReason::OldEpoch);
                return;
            }
            // A duplicate notification. Our state machines are at least as recent as these records.
            Some(known) if *known == epoch => {}
            Some(_) | None => {
                self.registrar.lost(slot);
                self.held.lost(slot);
                self.read_barrier.lost(slot);
                self.calls.forget_slot(slot);
            }
        }
        self.slots.insert(slot, epoch);
        self.recover(now, slot, epoch, calls);
        self.verify_slot(now, slot);
        match &mut self.suspension {
            Some(suspension) => suspension.to_run.push(slot),
            None => self.run_slot(now, slot),
        }
    }

    fn lost(&mut self, slot: SlotId) {
        self.slots.remove(&slot);
        self.registrar.lost(slot);
        self.held.lost(slot);
        self.read_barrier.lost(slot);
        self.calls.forget_slot(slot);
    }

    fn decided(
        &mut self,
        now: Millis,
        call: CallId,
        step: Step,
        outcome: Result<Reply, Undecided>,
    ) {
        if let Ok(Reply::Rejected(Rejection::StaleEpoch { slot, proposed, .. })) = &outcome {
            self.deposed(*slot, *proposed);
            return;
        }
        if let Ok(Reply::Rejected(Rejection::Merged { .. })) = &outcome
            && let Some(invite) = self.calls.get(call).and_then(Call::invite)
        {
            self.rejected.insert(now, invite, Rejected::Merged);
        }
        if !self.with_call(now, call, |call, ctx| call.decided(ctx, step, outcome)) {
            self.dropped(DropReason::StrayDecision);
        }
    }

    /// Gives up a slot after a stale-epoch rejection, which can precede [`Input::Lost`].
    ///
    /// The whole slot must go silent. If only the one call were dropped, its next request would get
    /// a 481, and the peer would end a call that the new owner is still serving.
    pub(crate) fn deposed(&mut self, slot: SlotId, proposed: Epoch) {
        match self.slots.get(&slot) {
            Some(ours) if *ours == proposed => {
                self.dropped(DropReason::Deposed);
                self.lost(slot);
            }
            // The rejection is for an earlier epoch. The calls have been rebuilt or dropped since.
            Some(_) | None => self.dropped(DropReason::StrayDecision),
        }
    }

    fn hang_up(&mut self, now: Millis, call: CallId) {
        let known = self.with_call(now, call, |call, ctx| {
            call.hang_up(ctx);
            CallFate::Keep
        });
        if !known {
            self.dropped(DropReason::UnknownCall);
        }
    }

    fn tick(&mut self, now: Millis) {
        if self.suspension.is_some() {
            return;
        }
        self.tick_registrar(now);
        self.tick_held(now);
        for call in self.calls.take_due(now) {
            self.with_call(now, call, |call, ctx| {
                if mutant::is("timer-without-commit") {
                    call.hang_up_without_commit(ctx);
                }
                call.tick(ctx)
            });
        }
    }

    fn sip(&mut self, now: Millis, flow: Flow, message: Message, slot: SlotId) {
        if !self.slots.contains_key(&slot) {
            self.dropped(DropReason::NotOwner);
            return;
        }
        let is_long = message.bytes().len() > self.env.options.max_user_message_bytes;
        if is_long && self.env.source(flow).is_none() {
            self.too_long(ReceivedRequest { flow, message });
            return;
        }
        if !message.is_request() {
            self.response(now, flow, message);
            return;
        }
        self.event(Event::Request { method: messages::label(message.method()) });
        let request = ReceivedRequest { flow, message };
        match request.message.to().tag {
            _ if *request.message.method() == Method::Cancel
                && (request.message.to().tag.is_none()
                    || self.transaction_of(&request).is_some()) =>
            {
                self.cancel(now, request);
            }
            None => self.out_of_dialog(now, request, slot, false),
            Some(tag) => match CallIdentifier::from_tag(tag.as_bytes()) {
                Some(CallIdentifier { kind: IdentifierKind::Stateless, .. })
                    if *request.message.method() == Method::Ack =>
                {
                    // The ACK of a stateless rejection is ignored (RFC 3261 section 8.2.7).
                }
                token => {
                    let call = token.map(|token| token.call);
                    let known = call.and_then(|call| self.calls.get(call));
                    let tokens = known.map(|call| call.record().identifiers());
                    if tokens.zip(token).is_some_and(|(tokens, token)| !tokens.has(&token)) {
                        self.dropped(DropReason::Forged);
                        return;
                    }
                    self.in_dialog(now, call, request);
                }
            },
        }
    }

    fn too_long(&mut self, request: ReceivedRequest) {
        if request.message.is_request() && *request.message.method() != Method::Ack {
            self.reject(&request, ErrorResponse::TooLong, RejectReason::TooLong);
        } else {
            self.dropped(DropReason::TooLong);
        }
    }

    fn response(&mut self, now: Millis, flow: Flow, message: Message) {
        let branch = message.top_via().branch.map(str::to_owned).unwrap_or_default();
        let suffix = branch.split_once('.').map_or("", |(_, suffix)| suffix);
        let call = match self.match_response(flow, &message, &branch) {
            Ok(call) => call,
            Err(reason) => {
                self.dropped(reason);
                return;
            }
        };
        let is_redirection = is_redirection(&message);
        let redirected =
            is_redirection.then(|| self.redirected(now, call, &message, suffix)).flatten();
        let Some(message) = self.filter_response(call, suffix, message) else {
            self.dropped(DropReason::StrayResponse);
            return;
        };
        let is_directed = matches!(message.status(), Some(300..=399 | 485));
        let is_foreign = is_directed && self.has_two_tenants(call);
        self.with_call(now, call, |call, ctx| {
            call.has_two_tenants |= is_foreign;
            ctx.count_response(&message);
            call.redirected(redirected);
            call.response(ctx, flow, message, suffix);
            CallFate::Keep
        });
    }

    /// Handles a request that the transport could not send.
    fn unsent(&mut self, now: Millis, message: &Message) {
        let branch = message.top_via().branch.map(str::to_owned).unwrap_or_default();
        let token = CallIdentifier::from_branch(branch.as_bytes()).filter(|_| message.is_request());
        let suffix = branch.split_once('.').map_or("", |(_, suffix)| suffix);
        if let Some(token) = token {
            self.remember_without_tcp(now, token.call, suffix);
            self.with_call(now, token.call, |call, ctx| {
                call.unsent(ctx, message.method(), suffix);
                CallFate::Keep
            });
        }
    }

    fn unreachable(&mut self, now: Millis, branch: &str) {
        let token = CallIdentifier::from_branch(branch.as_bytes());
        let suffix = branch.split_once('.').map_or("", |(_, suffix)| suffix);
        if let Some(token) = token {
            self.with_call(now, token.call, |call, ctx| {
                call.unreachable(ctx, suffix);
                CallFate::Keep
            });
        }
    }

    fn in_dialog(&mut self, now: Millis, call: Option<CallId>, request: ReceivedRequest) {
        match call.and_then(|call| self.party(call, &request)) {
            Some((id, side)) => {
                let Some(request) = self.filter_in_dialog(id, side, request) else {
                    self.dropped(DropReason::Unanswerable);
                    return;
                };
                let is_directed = *request.message.method() == Method::Refer;
                let is_foreign = is_directed && self.has_two_tenants(id);
                self.with_call(now, id, |call, ctx| {
                    call.has_two_tenants |= is_foreign;
                    call.request(ctx, side, request);
                    CallFate::Keep
                });
            }
            None if *request.message.method() == Method::Ack => self.dropped(DropReason::StrayAck),
            None => self.reject(&request, ErrorResponse::NoDialog, RejectReason::NoDialog),
        }
    }

    fn malformed(&mut self, now: Millis, flow: Flow, error: &ParseError) {
        if matches!(error.kind, ParseErrorKind::KeepAlive | ParseErrorKind::Empty) {
            return;
        }
        let may_disclose = self.unreadable.take(now.0.saturating_mul(1_000_000), UNREADABLE);
        if let Some(trunk) = self.env.source(flow).filter(|_| may_disclose) {
            let (trunk, why) = (trunk.name.clone(), error.explanation.to_string());
            self.event(Event::Unreadable { trunk, why });
        }
        let Some(bytes) = messages::malformed(error, flow) else {
            self.dropped(DropReason::Unanswerable);
            return;
        };
        let top = error.response_fields.as_ref().and_then(|known| known.vias.first());
        let via = top.and_then(|top| Via::parse(top).ok());
        let to = via.map_or(flow, |via| messages::via_flow(&via, flow));
        let method =
            error.response_fields.as_ref().map_or("OTHER", |known| messages::label(&known.method));
        self.event(Event::RequestRejected { reason: RejectReason::Malformed, method, flow });
        let status = error.kind.status();
        self.ctx(Millis::default()).respond(to, method, status, bytes);
    }

    /// Rejects a request statelessly.
    pub(crate) fn reject(
        &mut self,
        request: &ReceivedRequest,
        error: ErrorResponse,
        reason: RejectReason,
    ) {
        self.ctx(Millis::default()).reject(request, error, reason);
    }

    /// Runs `handle` on a call, then starts the successors of redirected calls. Returns `false` if
    /// the call is unknown.
    pub(crate) fn with_call(
        &mut self,
        now: Millis,
        id: CallId,
        handle: impl FnOnce(&mut Call, &mut Ctx<'_>) -> CallFate,
    ) -> bool {
        let is_known = self.calls.with((&self.env, &mut self.out), now, id, handle);
        while let Some(ended) = self.calls.superseded.pop() {
            self.follow(now, ended);
        }
        is_known
    }

    /// Adds a call to the call table.
    pub(crate) fn insert(&mut self, call: Call) {
        let admission = &call.record().admission;
        let originator = self.originator(&admission.trunk, &admission.from);
        self.calls.insert(call, originator);
    }

    pub(crate) fn ctx(&mut self, now: Millis) -> Ctx<'_> {
        self.env.ctx(now, &mut self.out)
    }

    pub(crate) fn event(&mut self, event: Event) {
        self.out.push_back(Output::Event(event));
    }

    pub(crate) fn dropped(&mut self, reason: DropReason) {
        self.event(Event::Dropped { reason });
    }
}
