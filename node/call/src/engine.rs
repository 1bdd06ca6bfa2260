//! The engine: all calls of the slots we own, found by message, by call id or by time.
//!
//! A value: `handle(now, input)`, then `poll()` until there is nothing, then wait for the next input
//! or for `next_timer()`. It knows which calls there are and which slots are ours; what happens in a
//! call is its machine's business (`call`), what happens to a request outside any call is in
//! `out_of_dialog`.
//!
//! Invariant: while suspended, nothing is sent and nothing is proposed.
//! Invariant: every call of a slot that is not ours has been forgotten.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use holdline_guard::{Meter, MeterRate};
use holdline_model::{
    CallId, CallRecord, CallIdentifier, Epoch, Flow, Millis, Name, Rejection, Reply, SlotId, Step,
    IdentifierKind, mutant,
};
use holdline_sip::digest::NonceKey;
use holdline_sip::message::{Message, Method, ParseError, ParseErrorKind, Via};

use crate::allowance::{Allowance, Unlimited};
use crate::await_apply::ReadBarrier;
use crate::call::{Call, CallFate, Ctx, ReceivedRequest};
use crate::call_table::CallTable;
use crate::environment::Environment;
use crate::messages::{self, ErrorResponse};
use crate::rate_limited::HeldRequests;
use crate::redirect::is_redirection;
use crate::rejected_invites::RejectedInvites;
use crate::registrar::{Directory, Registrar, RegistrarOptions};
use crate::capacity::CallCapacity;
use crate::{CallOptions, DropReason, Emergency, Event, Input, Output, RejectReason, Undecided};
use holdline_routing::{Certificates, Listeners, Names, Routing};
use holdline_routing::{Selector, Steps};
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha20Rng;

/// All calls of the slots that this shard of this node owns.
#[derive(Debug)]
pub struct CallEngine {
    pub(crate) env: Environment,
    pub(crate) calls: CallTable,
    pub(crate) registrar: Registrar,
    /// The slots we own, with the epoch in which we do.
    pub(crate) slots: BTreeMap<SlotId, Epoch>,
    pub(crate) selector: Selector,
    /// What is decided about a new call; kept in a route test only.
    pub(crate) steps: Steps,
    pub(crate) allowance: Arc<dyn Allowance>,
    /// Requests that wait for tokens.
    pub(crate) held: HeldRequests,
    /// Requests that wait until this node has caught up.
    pub(crate) read_barrier: ReadBarrier,
    pub(crate) rejected: RejectedInvites,
    /// New calls are refused, and this is what Retry-After says; only while one input is handled.
    pub(crate) shedding: Option<Duration>,
    /// Generates call identifiers and challenge salts, which a peer must not be able to guess.
    pub(crate) rng: ChaCha20Rng,
    /// Trunks' messages that could not be read, and were told of.
    unreadable: Meter,
    /// While nothing may be said.
    pub(crate) suspension: Option<Suspension>,
    pub(crate) out: VecDeque<Output>,
}

/// Of so many unreadable messages the log tells: 10 at once, then one a second.
const UNREADABLE: MeterRate = MeterRate::new(1, 10);

/// What is to be seen to when the engine may speak again.
#[derive(Debug)]
pub(crate) struct Suspension {
    since: Millis,
    /// What was decided meanwhile.
    missed: Vec<(CallId, Step, Result<Reply, Undecided>)>,
    /// Slots that were gained meanwhile.
    to_run: Vec<SlotId>,
}

impl CallEngine {
    /// An engine that owns nothing yet. `options` are taken as they are: check them with
    /// [`CallOptions::validate`] where they are read. `seed` makes what nobody may guess: it comes from
    /// the system's randomness, anew for each engine and each run.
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
            shedding: None,
            rng,
            unreadable: Meter::default(),
            suspension: None,
            out: VecDeque::new(),
        }
    }

    /// Makes it a registrar, too. `key` signs nonces and is the same on all nodes.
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

    /// Has requests that are no calls spend tokens that this node has leased.
    #[must_use]
    pub fn with_allowance(mut self, allowance: Arc<dyn Allowance>) -> Self {
        self.allowance = allowance;
        self
    }

    /// Shares room for calls with other engines.
    #[must_use]
    pub fn with_shared_capacity(mut self, capacity: Arc<CallCapacity>) -> Self {
        self.calls.capacity = capacity;
        self
    }

    /// Lets it know where names lead.
    #[must_use]
    pub fn with_names(mut self, names: Arc<dyn Names>) -> Self {
        self.env.names = names;
        self
    }

    /// Lets it know the certificates that peers have shown.
    #[must_use]
    pub fn with_certificates(mut self, certificates: Arc<dyn Certificates>) -> Self {
        self.env.certificates = certificates;
        self
    }

    /// Tells it which numbers are of emergency.
    #[must_use]
    pub fn with_emergency(mut self, emergency: Arc<dyn Emergency>) -> Self {
        self.env.emergency = emergency;
        self
    }

    /// Uses another routing for calls that come from now on.
    pub fn set_routing(&mut self, routing: Arc<Routing>) {
        self.env.routing = routing;
        self.selector.forget_turns();
    }

    /// Uses other listeners for calls that come from now on.
    pub fn set_listeners(&mut self, listeners: Arc<Listeners>) {
        self.env.listeners = listeners;
    }

    /// Handles one input; drain [`CallEngine::poll`] afterwards. Never fails: what cannot be acted
    /// upon is dropped and told as an [`Event`].
    pub fn handle(&mut self, now: Millis, input: Input) {
        match input {
            Input::Gained { slot, epoch, calls } => self.gained(now, slot, epoch, calls),
            Input::Lost { slot } => self.lost(slot),
            Input::Suspended(suspended) => self.suspend(now, suspended),
            Input::Trunks(view) => self.selector.set_view(view),
            Input::Registered { ticket, outcome } if self.suspension.is_some() => {
                self.registrar.decided_while_suspended(ticket, &outcome);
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
                if self.suspension.is_some() =>
            {
                self.dropped(DropReason::Suspended);
            }
            Input::Sip { flow, message, slot } => self.sip(now, flow, message, slot),
            Input::Malformed { flow, error } => self.malformed(now, flow, &error),
            Input::Unsent { message } => self.unsent(now, &message),
            Input::Unreachable { branch } => self.unreachable(now, &branch),
            Input::Decided { call, step, outcome } => match &mut self.suspension {
                // Nothing may follow from it yet. At most one per call, because that has no other proposal.
                Some(suspension) => suspension.missed.push((call, step, outcome)),
                None => self.decided(now, call, step, outcome),
            },
            Input::Registered { ticket, outcome } => self.register_decided(now, ticket, outcome),
            Input::CaughtUp { ticket, is_current } => self.caught_up(now, ticket, is_current),
            Input::HangUp { call } => self.hang_up(now, call),
            Input::Tick => self.tick(now),
        }
    }

    /// The next output, in the order in which they are to be carried out.
    pub fn poll(&mut self) -> Option<Output> {
        self.out.pop_front()
    }

    /// When [`Input::Tick`] is to be given next; `None` if nothing will be due.
    #[must_use]
    pub fn next_timer(&self) -> Option<Millis> {
        let timers = [self.calls.next_timer(), self.registrar.next_timer(), self.held.next_timer()];
        if self.suspension.is_some() { None } else { timers.into_iter().flatten().min() }
    }

    /// The trunk whose is what comes over a connection.
    #[must_use]
    pub fn trunk(&self, flow: Flow) -> Option<&Name> {
        self.env.source(flow).map(|trunk| &trunk.name)
    }

    /// The record of a call as last committed, if the call is known here.
    #[must_use]
    pub fn record(&self, call: CallId) -> Option<&CallRecord> {
        self.calls.get(call).filter(|call| call.is_admitted()).map(|call| call.record())
    }

    /// Whether an answer belongs to a call that is known here.
    #[must_use]
    pub fn expects(&self, answer: &Message) -> bool {
        let branch = answer.top_via().branch.unwrap_or_default();
        let token = CallIdentifier::from_branch(branch.as_bytes());
        token.is_some_and(|token| self.calls.contains(token.call))
    }

    /// How many calls are up or being set up.
    #[must_use]
    pub fn live_calls(&self) -> usize {
        self.calls.live()
    }

    /// How many finished calls are kept for late retransmissions.
    #[must_use]
    pub const fn tombstones(&self) -> usize {
        self.calls.tombstones()
    }

    /// How many messages wait here, by what they wait for: docs/architecture/messages.md has the table.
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

    /// How many calls are up or being set up to each trunk, if that has changed since it was asked
    /// last. Exact: it is counted from the records of the calls that we own.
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
        // A slot that has another owner is not spoken for, whatever was decided before that.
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
        if now.since(since) >= self.env.options.timers.transaction_timeout_ms() {
            // Whoever hung up meanwhile has given its BYE up.
            let slots = self.slots.keys();
            let calls: Vec<CallId> = slots.flat_map(|slot| self.calls.of_slot(*slot)).collect();
            for call in calls {
                self.with_call(now, call, |call, ctx| {
                    call.probe_soon(ctx);
                    CallFate::Keep
                });
            }
        }
        self.tick(now);
    }

    /// Lets the calls of a slot do what is to be done.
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
            // The same news again: the machines we have are further than the records given.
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
        if !self.with_call(now, call, |call, ctx| call.decided(ctx, step, outcome)) {
            self.dropped(DropReason::StrayDecision);
        }
    }

    /// We own the slot no longer, and learn it from a rejection before [`Input::Lost`] comes. From now
    /// on nothing is said for any of its calls: to a request for a call that we have forgotten, a
    /// 481 would end it at the far end, though the new owner has it.
    pub(crate) fn deposed(&mut self, slot: SlotId, proposed: Epoch) {
        match self.slots.get(&slot) {
            Some(ours) if *ours == proposed => {
                self.dropped(DropReason::Deposed);
                self.lost(slot);
            }
            // We became owner again since; the call was rebuilt and knows nothing of that proposal.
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
        self.registrar.tick(&mut self.env.ctx(now, &mut self.out));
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
                    // The ACK of a refusal that kept no state (RFC 3261 section 8.2.7).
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

    /// Of a request of ours it is known that it did not leave.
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

    /// Refuses a request without state.
    pub(crate) fn reject(&mut self, request: &ReceivedRequest, error: ErrorResponse, reason: RejectReason) {
        self.ctx(Millis::default()).reject(request, error, reason);
    }

    /// Lets a call handle something, and keeps the books; false if the call is not known.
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

    /// Adds a call's machine to the books.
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
