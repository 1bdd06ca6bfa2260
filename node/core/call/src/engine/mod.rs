//! The call engine: dispatches messages, decisions and timers to the calls of the slots that it
//! owns.
//!
//! The engine is sans-IO. Call `handle(now, input)`, drain `poll()`, then wait for the next input
//! or for `next_timer()`. Per-call logic is in `controller`, and requests outside a call are handled in
//! `out_of_dialog`. Each table, and each kind of waiting request, is a component that owns its state.
//! The engine's own methods pass inputs between them.
//!
//! Invariant: while suspended, the engine sends nothing and proposes nothing.
//!
//! Invariant: nothing is sent from a dead address.
//!
//! Invariant: the engine holds no calls of a slot that it does not own.

mod call_table;
mod identify;
mod index;
mod load_shedding;
mod orders;
mod out_of_dialog;
mod outages;
mod parties;
mod peer_calls;
mod placing;
mod probing;
mod rate_limited;
mod read_barrier;
mod recovery;
mod registrar;
mod route_test;
mod standalone;
mod timers;
mod trunk_calls;
mod verification;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use call_table::CallTable;
use holdline_guard::{Meter, MeterRate, TenantQuotas};
use holdline_leg::reply::{self, ErrorResponse, label, status_of};
use holdline_leg::{LegOutput as _, RequestKind};
use holdline_model::hash::mix;
use holdline_model::limit::{Allowance, EmergencyRate};
use holdline_model::{
    Admit, CallId, CallIdentifier, CallRecord, Epoch, Flow, IdentifierKind, LegId, Millis, Name,
    Rejection, Reply, SlotId, Step, UtcOffset, Verification, WaitQueue, WaitReport,
};
use holdline_registrar::{Directory, Registrar, RegistrarOptions};
use holdline_routing::{Certificates, Listeners, Names, Routing, Selector, Steps, StirKeys};
use holdline_sip::digest::NonceKey;
use holdline_sip::message::{Message, Method, ParseError, ParseErrorKind, ReceivedRequest, Via};
use identify::Authenticator;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha20Rng;

use crate::admission::{IdentifiedCall, Router, Unroutable};
use crate::controller::{
    Call, CallEvent, CallInput, Ctx, NO_DIALOG, Outbox, StandaloneInput, is_redirection, sender,
};
use crate::environment::Environment;
use crate::transfer::link;
use crate::{
    CallCapacity, CallOptions, DropReason, Event, GainedCall, Input, Output, Query, RejectReason,
    Undecided, loopback,
};
pub use load_shedding::NewCall;
use outages::Outages;
use placing::PlacedKeys;
use rate_limited::RateLimiter;
use read_barrier::{AwaitingApply, ReadBarrier};
use verification::AwaitingCertificates;

/// The B2BUA and registrar for the slots that one shard of a node owns.
#[derive(Debug)]
pub struct CallEngine {
    env: Environment,
    calls: CallTable,
    standalone: standalone::StandaloneTable,
    registrar: Registrar,
    /// The owned slots and their ownership epochs.
    slots: BTreeMap<SlotId, Epoch>,
    selector: Selector,
    /// Explains routing decisions. Recorded only in a route test.
    steps: Steps,
    limiter: RateLimiter,
    /// Requests waiting for this node to catch up with the log.
    read_barrier: ReadBarrier,
    unverified: AwaitingCertificates,
    placed: PlacedKeys,
    outages: Outages,
    /// Set during [`CallEngine::shed`]: new calls are rejected with this Retry-After.
    shedding: Option<Duration>,
    /// Generates call identifiers and challenge salts, which a peer must not be able to guess.
    rng: ChaCha20Rng,
    /// Limits the rate of [`Event::Unreadable`].
    unreadable: Meter,
    /// Set while the node has no lease.
    suspension: Option<Suspension>,
    /// Proposal outcomes received while suspended. A call has at most one.
    missed: WaitQueue<(), (CallId, Step, Result<Reply, Undecided>)>,
    out: Outbox,
}

/// The rate at which malformed messages from trunks are logged: 1 per second with a burst of 10.
const UNREADABLE: MeterRate = MeterRate::new(1, 10);

/// How many random call IDs are tried before a new call is rejected. A draw collides with a
/// probability of (number of calls) / 2^64.
const NONCE_DRAWS: usize = 8;

/// Work deferred until the engine resumes.
#[derive(Debug)]
struct Suspension {
    /// When the engine stopped serving its slots, or `None` if it had none. A node that has just
    /// started has none, and its clock still shows the time at which it last ran.
    since: Option<Millis>,
    /// Slots that were gained, or whose addresses may have changed, while suspended.
    to_run: Vec<SlotId>,
    /// The results of requests to applications. No further ones are sent while suspended.
    fetched: Vec<(CallId, CallEvent)>,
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
        let mut registrar = Registrar::none();
        registrar.set_row_domains(routing.row_domains().clone());
        Self {
            env: Environment::new(options, routing),
            calls: CallTable::default(),
            standalone: standalone::StandaloneTable::default(),
            registrar,
            slots: BTreeMap::new(),
            selector: Selector::new(rng.next_u64()),
            steps: Steps::default(),
            limiter: RateLimiter::default(),
            read_barrier: ReadBarrier::default(),
            unverified: AwaitingCertificates::default(),
            placed: PlacedKeys::default(),
            outages: Outages::default(),
            shedding: None,
            rng,
            unreadable: Meter::default(),
            suspension: None,
            missed: WaitQueue::new("lease", usize::MAX),
            out: Outbox::default(),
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
        self.registrar.set_row_domains(self.env.routing.row_domains().clone());
        self
    }

    /// Sets the rate limiter for requests that do not create a call.
    #[must_use]
    pub fn with_allowance(mut self, allowance: Arc<dyn Allowance>) -> Self {
        self.limiter.set_allowance(allowance);
        self
    }

    /// Shares the node's call capacity with its other engines.
    #[must_use]
    pub fn with_shared_capacity(mut self, capacity: Arc<CallCapacity>) -> Self {
        self.env.capacity = capacity;
        self
    }

    /// Shares the quotas of the tenants with the node's other engines.
    #[must_use]
    pub fn with_quotas(mut self, quotas: Arc<TenantQuotas>) -> Self {
        self.env.quotas = quotas;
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

    /// Replaces the routing configuration for new calls. If only rows have changed, this takes constant
    /// time, and load balancing continues where it was.
    pub fn set_routing(&mut self, routing: Arc<Routing>) {
        if !routing.shares_routes_with(&self.env.routing) {
            self.selector.forget_turns();
        }
        self.registrar.set_row_domains(routing.row_domains().clone());
        self.env.routing = routing;
    }

    /// Replaces the keys with which new calls are signed and verified.
    pub fn set_stir(&mut self, keys: Arc<dyn StirKeys>) {
        self.env.stir = Some(keys);
    }

    /// Lets calls use the media relay.
    pub fn set_media(&mut self, relay: crate::MediaRelay) {
        self.env.media = Some(relay);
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

    /// Sets the duration of a full lease, which shows how long before a lapse its cause may have begun.
    pub const fn set_lease(&mut self, lease: Duration) {
        self.env.lease = lease;
    }

    /// Sets the cluster's format. Until then it is the newest.
    pub const fn set_format(&mut self, format: holdline_model::Format) {
        self.env.format = format;
    }

    /// Handles one input. Drain [`CallEngine::poll`] afterwards.
    ///
    /// This never fails: unusable input is dropped and reported as an [`Event`].
    pub fn handle(&mut self, now: Millis, input: Input) {
        self.out.rejected.advance(now);
        self.dispatch(now, input);
        self.follow_peers(now);
    }

    fn dispatch(&mut self, now: Millis, input: Input) {
        match input {
            Input::Gained { slot, epoch, reason, calls } => {
                self.gained(now, slot, epoch, reason, calls);
            }
            Input::Standalone { slot, records } => {
                if let Some(epoch) = self.slots.get(&slot) {
                    self.standalone.recover(now, *epoch, records);
                }
            }
            Input::CallsChanged(user) => self.standalone.calls_changed(now, user),
            Input::Lost { slot } => self.lost(slot),
            Input::Suspended(suspended) => self.suspend(now, suspended),
            Input::Trunks(view) => {
                self.env.trunks = Arc::clone(&view);
                self.selector.set_view(view);
            }
            Input::Addresses(addresses) => {
                self.env.addresses = addresses;
                self.run_all(now);
            }
            Input::Overloads(overloads) => self.env.overloads = overloads,
            Input::Revoked(revocations) => {
                self.env.revocations = revocations;
                self.run_all(now);
            }
            Input::TakenOver(addresses) => self.taken_over(now, &addresses),
            Input::Gaps(gaps) => self.set_gaps(now, gaps),
            Input::Outages(outages) => self.set_outages(now, outages),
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
            | Input::PushFailed { .. }
            | Input::HangUp { .. }
            | Input::MediaTimedOut { .. }
            | Input::Silence { .. }
            | Input::Digit { .. }
            | Input::InviteCopied { .. }
                if self.suspension.is_some() =>
            {
                self.dropped(DropReason::Suspended);
            }
            Input::Sip { flow, message, slot } => self.sip(now, flow, message, slot),
            Input::Malformed { flow, error } => self.malformed(now, flow, &error),
            Input::Unsent { message } => self.unsent(now, &message),
            Input::Unreachable { branch } => self.unreachable(now, &branch),
            Input::Decided { call, step, outcome } if self.suspension.is_some() => {
                _ = self.missed.push((), (call, step, outcome));
            }
            Input::Decided { call, step, outcome } => self.decided(now, call, step, outcome),
            Input::Registered { ticket, outcome } => self.register_decided(now, ticket, outcome),
            Input::CaughtUp { ticket, is_current } => self.caught_up(now, ticket, is_current),
            // The call continues at its deadline.
            Input::Queried { .. } if self.suspension.is_some() => {}
            Input::Queried { query: Query::Certificate(url), .. } => {
                self.certificate_fetched(now, &url);
            }
            Input::Queried { call, query } => _ = self.feed(now, call, CallInput::Queried(query)),
            Input::Fetched { call, number, result } => {
                let event = CallEvent::Fetched(number, result);
                match &mut self.suspension {
                    Some(suspension) => suspension.fetched.push((call, event)),
                    None => _ = self.feed(now, call, CallInput::Event(event)),
                }
            }
            Input::PushFailed { call, attempt } => {
                self.feed(now, call, CallInput::PushFailed(attempt));
            }
            Input::HangUp { call } => {
                if !self.feed(now, call, CallInput::Event(CallEvent::HangUp)) {
                    self.dropped(DropReason::UnknownCall);
                }
            }
            Input::MediaTimedOut { call } => {
                self.feed(now, call, CallInput::Event(CallEvent::MediaTimedOut));
            }
            Input::Silence { call, silence } => {
                _ = self.feed(now, call, CallInput::Silence(silence))
            }
            // A call that waits for an event also looks for it by itself.
            Input::AudioEvent { .. } if self.suspension.is_some() => {}
            Input::AudioEvent { call } => _ = self.feed(now, call, CallInput::Resume),
            Input::Digit { call, digit } => {
                self.feed(now, call, CallInput::Event(CallEvent::Digit(digit)));
            }
            Input::InviteCopied { call, copy, arrived, is_served } => {
                let event = CallEvent::Copied { copy, arrived, is_served };
                self.feed(now, call, CallInput::Event(event));
            }
            Input::Tick => self.tick(now),
        }
    }

    /// Returns the epoch in which this engine has gained a slot, unless it has lost it since.
    #[must_use]
    pub fn epoch(&self, slot: SlotId) -> Option<Epoch> {
        self.slots.get(&slot).copied()
    }

    /// Returns the next output. Outputs must be executed in this order.
    pub fn poll(&mut self) -> Option<Output> {
        let mut output = self.out.outputs.pop_front()?;
        if let Output::Send { flow, bytes } = &mut output {
            // A response outside a leg goes to the trunk that its request was attributed to.
            let is_anonymous = flow.transport.is_secure() && flow.trunk.is_none();
            if is_anonymous && bytes.starts_with(b"SIP/") {
                *flow = self.env.source(*flow).map_or(*flow, |trunk| flow.of_trunk(&trunk.name));
            }
            match self.env.addresses.usable(&self.env.listeners, *flow) {
                Some(usable) => *flow = usable,
                None => output = Output::Event(Event::Dropped { reason: DropReason::Unanswerable }),
            }
        }
        Some(output)
    }

    /// Returns when to send the next [`Input::Tick`], or `None` if no timer is set or the engine is
    /// suspended.
    #[must_use]
    pub fn next_timer(&self) -> Option<Millis> {
        let timers = [
            self.calls.next_timer(),
            self.registrar.next_timer(),
            self.limiter.next_timer(),
            self.unverified.next_timer(),
            self.standalone.next_timer(),
            self.env.peers.next_timer(),
        ];
        if self.suspension.is_some() { None } else { timers.into_iter().flatten().min() }
    }

    /// Returns the tenant of a user, if that user exists.
    #[must_use]
    pub fn tenant_of(&self, uri: &str) -> Option<Name> {
        self.registrar.tenant_of(uri)
    }

    /// Returns the trunk to which traffic on `flow` belongs, unless several trunks share that source.
    #[must_use]
    pub fn trunk(&self, flow: Flow) -> Option<&Name> {
        self.env.sources(flow).only().map(|trunk| &trunk.name)
    }

    /// Returns the committed record of a call that this engine owns. That of an idle call is decoded.
    #[must_use]
    pub fn record(&self, call: CallId) -> Option<Cow<'_, CallRecord>> {
        self.calls.record(call)
    }

    /// Returns whether [`CallEngine::record`] has a call, without decoding it.
    #[must_use]
    pub fn has_record(&self, call: CallId) -> bool {
        self.calls.awake(call).map_or_else(|| self.calls.contains(call), Call::is_admitted)
    }

    /// Returns the flow on which the caller of a call expects the response to its INVITE.
    #[must_use]
    pub fn caller_flow(&self, call: CallId) -> Option<Flow> {
        let of_idle = || Some(self.calls.idle(call)?.peek().caller_flow());
        self.calls.awake(call).map(Call::caller_flow).or_else(of_idle)
    }

    /// Counts the active calls that have no state machine. This visits every call.
    #[must_use]
    pub fn idle_calls(&self) -> usize {
        self.calls.count_idle()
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

    /// Returns what has happened in each queue since the last call of this method.
    pub fn wait_reports(&mut self) -> [WaitReport; 9] {
        [
            self.out.waiting.report(),
            self.out.queries.report(),
            self.out.orders.report(),
            self.calls.delayed.report(),
            self.read_barrier.waiting.report(),
            self.unverified.waiting.report(),
            self.registrar.wait_report(),
            self.limiter.wait_report(),
            self.missed.report(),
        ]
    }

    /// Returns the exact number of active calls to each trunk, if it has changed since the last
    /// call of this method.
    pub fn take_trunk_calls(&mut self) -> Option<&BTreeMap<Name, u64>> {
        self.calls.take_trunk_calls()
    }

    fn set_gaps(&mut self, now: Millis, gaps: Arc<[crate::Gap]>) {
        for gap in &*gaps {
            self.env.peers.excuse(now, Some(gap.address), gap.until.unwrap_or(gap.noticed_at));
        }
        self.env.gaps.observed = gaps;
    }

    fn set_outages(&mut self, now: Millis, outages: Arc<[holdline_model::Outage]>) {
        self.env.gaps.recorded = Arc::clone(&outages);
        self.outages.recorded = outages;
        self.verify_all(now);
    }

    fn suspend(&mut self, now: Millis, suspended: bool) {
        if suspended {
            let since = (!self.slots.is_empty()).then_some(now);
            let suspension = Suspension { since, to_run: Vec::new(), fetched: Vec::new() };
            self.suspension.get_or_insert(suspension);
            let ordered: Vec<CallId> = self.out.orders.keys().copied().collect();
            ordered.into_iter().for_each(|call| self.out.abandon_orders(call));
            return;
        }
        let Some(Suspension { since, to_run, fetched }) = self.suspension.take() else { return };
        self.env.resumed_at = now;
        self.env.lapsed_at = since;
        self.env.peers.excuse(now, None, now);
        let mut missed = self.missed.take(&());
        // Handle lost ownership first, so that earlier commits send nothing for a slot that has a
        // new owner.
        let is_deposed = |outcome: &Result<Reply, Undecided>| {
            matches!(outcome, Ok(Reply::Rejected(Rejection::StaleEpoch { .. })))
        };
        missed.sort_by_key(|(_, _, outcome)| !is_deposed(outcome));
        for (call, step, outcome) in missed {
            self.decided(now, call, step, outcome);
        }
        for (call, event) in fetched {
            self.feed(now, call, CallInput::Event(event));
        }
        for slot in to_run {
            self.run_slot(now, slot);
        }
        if let Some(since) = since {
            self.outages.lease_gaps.add(since, now, self.slots.keys().copied());
        }
        self.verify_all(now);
    }

    /// Runs the state machines of all calls in a slot.
    fn run_slot(&mut self, now: Millis, slot: SlotId) {
        for call in self.calls.of_slot(slot) {
            self.resume(now, call);
        }
    }

    /// Runs the state machine of a call, unless it is idle and need not run yet.
    fn resume(&mut self, now: Millis, call: CallId) {
        let (calls, ctx) = self.split(now);
        if calls.schedule_resume(&ctx, call) {
            self.feed(now, call, CallInput::Resume);
        }
    }

    fn run_all(&mut self, now: Millis) {
        let slots: Vec<SlotId> = self.slots.keys().copied().collect();
        match &mut self.suspension {
            Some(suspension) => suspension.to_run = slots,
            None => slots.into_iter().for_each(|slot| self.run_slot(now, slot)),
        }
    }

    fn gained(
        &mut self,
        now: Millis,
        slot: SlotId,
        epoch: Epoch,
        reason: holdline_model::TransferReason,
        calls: Vec<GainedCall>,
    ) {
        match self.slots.get(&slot) {
            Some(known) if *known > epoch => {
                self.dropped(DropReason::OldEpoch);
                return;
            }
            // A duplicate notification. Our state machines are at least as recent as these records.
            Some(known) if *known == epoch => {}
            Some(_) | None => self.lost(slot),
        }
        self.slots.insert(slot, epoch);
        self.recover(now, slot, epoch, reason, calls);
        self.verify_slot(now, slot);
        if reason == holdline_model::TransferReason::Failure {
            let addresses = self.outages.just_taken_over(now);
            self.check_connections(now, slot, &addresses);
        }
        match &mut self.suspension {
            Some(suspension) => suspension.to_run.push(slot),
            None => self.run_slot(now, slot),
        }
    }

    fn lost(&mut self, slot: SlotId) {
        self.slots.remove(&slot);
        self.registrar.lost(slot);
        self.limiter.lost(slot);
        self.standalone.forget_slot(slot);
        self.read_barrier.lost(slot);
        self.unverified.lost(slot);
        self.calls.forget_slot(&mut self.out, slot);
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
        if self.standalone.contains(call) {
            return self.feed_standalone(now, call, StandaloneInput::Decided(step, outcome));
        }
        if !self.feed(now, call, CallInput::Decided(step, outcome)) {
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

    fn tick(&mut self, now: Millis) {
        if self.suspension.is_some() {
            return;
        }
        self.tick_registrar(now);
        self.tick_held(now);
        self.tick_unverified(now);
        self.tick_peers(now);
        for call in self.calls.due(now) {
            let (calls, ctx) = self.split(now);
            if calls.on_timer(&ctx, call) {
                self.feed(now, call, CallInput::Tick);
            }
        }
        for id in self.standalone.due(now) {
            self.feed_standalone(now, id, StandaloneInput::Tick);
        }
    }

    fn sip(&mut self, now: Millis, flow: Flow, message: Message, slot: SlotId) {
        // A trunk's ping belongs to no call, and was only assigned this slot to select a shard.
        let is_ping = || {
            message.is_request()
                && *message.method() == Method::Options
                && message.to().tag.is_none()
                && self.env.source(flow).is_some()
        };
        if !self.slots.contains_key(&slot) && !is_ping() {
            self.dropped(DropReason::NotOwner);
            return;
        }
        let is_long = message.bytes().len() > self.env.options.max_user_message_bytes;
        if is_long && self.env.source(flow).is_none() {
            self.too_long(ReceivedRequest { flow, message });
            return;
        }
        self.env.peers.heard(now, flow);
        if !message.is_request() {
            self.response(now, flow, message);
            return;
        }
        self.event(Event::Request { method: label(message.method()) });
        let request = ReceivedRequest { flow, message };
        let method = request.message.method();
        let tag = request.message.to().tag;
        if loopback::is_loopback_request(flow, &request.message) {
            if let Some(bytes) = loopback::response(&request) {
                self.out.response(flow, label(method), 200, bytes);
            }
        } else if *method == Method::Cancel
            && (tag.is_none() || self.transaction_of(now, &request).is_some())
        {
            self.cancel(now, request);
        } else if tag.is_none() {
            self.out_of_dialog(now, request, slot, false);
        } else {
            self.in_dialog(now, request);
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
        let text = message.top_via().branch.unwrap_or_default();
        let branch = parse_branch(text);
        if branch.is_none()
            && let Some(peer) = self.probed_by(text)
        {
            return self.env.peers.responded(now, peer);
        }
        if let Some((id, leg, kind)) = branch.map(|branch| (branch.0.call, branch.1, branch.2))
            && self.standalone.contains(id)
        {
            return self.feed_standalone(
                now,
                id,
                StandaloneInput::Response(leg, kind, flow, message),
            );
        }
        if let Some(branch) = branch {
            self.wake(now, branch.0.call);
        }
        let found = branch.and_then(|branch| {
            Some((self.calls.awake(branch.0.call).filter(|call| call.is_admitted())?, branch))
        });
        let Some((call, (branch, leg, kind))) = found else {
            return self.dropped(DropReason::StrayResponse);
        };
        if !call.record().identifiers().has(&branch) {
            return self.dropped(DropReason::Forged);
        }
        if let Err(reason) = call.check_response(&self.env, leg, kind, flow, &message) {
            return self.dropped(reason);
        }
        let id = branch.call;
        let record =
            (is_redirection(&message) && !leg.is_recorder()).then(|| call.record().clone());
        // A redirect is resolved before its headers are filtered for the caller.
        let redirected =
            record.and_then(|record| self.router().redirected(now, &record, leg, &message));
        let Some(message) =
            self.calls.awake(id).and_then(|call| call.filter(&self.env, leg, message))
        else {
            return self.dropped(DropReason::StrayResponse);
        };
        self.event(Event::ResponseReceived {
            method: label(message.method()),
            class: status_of(&message) / 100,
        });
        self.feed(now, id, CallInput::Response(leg, kind, flow, message, redirected.map(Box::new)));
    }

    /// Handles a request that the transport could not send. An ACK needs nothing, because the peer
    /// retransmits its response, which triggers another one.
    fn unsent(&mut self, now: Millis, message: &Message) {
        let text = message.top_via().branch.unwrap_or_default();
        if let Some(peer) = self.probed_by(text) {
            return self.peer_refused(now, peer);
        }
        let branch = parse_branch(text);
        let Some((branch, leg, kind)) = branch.filter(|_| message.is_request()) else { return };
        let input = StandaloneInput::Unsent(leg, kind, message.method().clone());
        self.feed_standalone(now, branch.call, input);
        self.feed(now, branch.call, CallInput::Unsent(leg, kind, message.method().clone()));
        if let Some(peer) = self.out.without_tcp.take() {
            self.env.without_tcp.add(now, peer);
        }
    }

    /// Handles an ICMP error for the request with this branch.
    fn unreachable(&mut self, now: Millis, branch: &str) {
        if let Some(peer) = self.probed_by(branch) {
            return self.peer_refused(now, peer);
        }
        let Some((id, leg, kind)) = parse_branch(branch) else { return };
        // The other party knows the call's ID.
        if !self.record(id.call).is_some_and(|record| record.identifiers().has(&id)) {
            return;
        }
        match (leg, kind) {
            (LegId::Outbound(attempt), RequestKind::Invite) => {
                self.feed(now, id.call, CallInput::Unreachable(attempt));
            }
            (_, RequestKind::Own(_) | RequestKind::Relayed(_)) => {
                self.leg_refused(now, id.call, leg)
            }
            _ => {}
        }
    }

    /// Handles a request with a To tag (RFC 3261 section 12.2.2).
    fn in_dialog(&mut self, now: Millis, request: ReceivedRequest) {
        let is_ack = *request.message.method() == Method::Ack;
        let tag = request.message.to().tag.and_then(|tag| CallIdentifier::from_tag(tag.as_bytes()));
        // The ACK of a stateless rejection is ignored (section 8.2.7).
        if is_ack && tag.is_some_and(|tag| tag.kind == IdentifierKind::Stateless) {
            return;
        }
        if let Some(id) = tag.map(|tag| tag.call).filter(|id| self.standalone.contains(*id)) {
            return self.feed_standalone(now, id, StandaloneInput::Request(request));
        }
        if let Some(tag) = tag {
            self.wake(now, tag.call);
        }
        let known = tag.and_then(|tag| Some((self.calls.awake(tag.call)?, tag)));
        if known.is_some_and(|(call, tag)| !call.record().identifiers().has(&tag)) {
            return self.dropped(DropReason::Forged);
        }
        if let Some((_, tag)) = known.filter(|_| link::replaced_side(&request).is_some()) {
            self.feed(now, tag.call, CallInput::Event(CallEvent::Link(Box::new(request))));
            return;
        }
        match known.and_then(|(call, tag)| Some((call, call.leg_of(&self.env, tag, &request)?))) {
            Some((call, leg)) => {
                if !sender::accepts(&self.env, &mut self.out, call.record(), leg, &request) {
                    return;
                }
                if !call.may_stay_awake(&self.env, leg, request.message.method()) {
                    return self.dropped(DropReason::QueueFull);
                }
                let id = call.record().call;
                let ReceivedRequest { flow, message } = request;
                match call.filter(&self.env, leg, message) {
                    Some(message) => {
                        _ = self.feed(
                            now,
                            id,
                            CallInput::Request(leg, ReceivedRequest { flow, message }),
                        )
                    }
                    None => self.dropped(DropReason::Unanswerable),
                }
            }
            None if is_ack => self.dropped(DropReason::StrayAck),
            None => self.out.reject(&request, NO_DIALOG),
        }
    }

    fn malformed(&mut self, now: Millis, flow: Flow, error: &ParseError) {
        if matches!(error.kind, ParseErrorKind::KeepAlive | ParseErrorKind::Empty) {
            return;
        }
        let may_disclose = self.unreadable.take(now.0.saturating_mul(1_000_000), UNREADABLE);
        if let Some(trunk) = self.env.source(flow).filter(|_| may_disclose) {
            let trunk = trunk.name.clone();
            let why = error.explanation.to_string();
            self.event(Event::Unreadable { trunk, why });
        }
        let Some(bytes) = reply::malformed(error, flow) else {
            self.dropped(DropReason::Unanswerable);
            return;
        };
        let top = error.response_fields.as_ref().and_then(|known| known.vias.first());
        let via = top.and_then(|top| Via::parse(top).ok());
        let to = via.map_or(flow, |via| reply::via_flow(&via, flow));
        let method = error.response_fields.as_ref().map_or("OTHER", |known| label(&known.method));
        self.event(Event::RequestRejected { reason: RejectReason::Malformed, method, flow });
        let status = error.kind.status();
        self.out.response(to, method, status, bytes);
    }

    /// Rejects a request statelessly.
    pub(crate) fn reject(
        &mut self,
        request: &ReceivedRequest,
        error: ErrorResponse,
        reason: RejectReason,
    ) {
        self.out.reject(request, reason.with(error));
    }

    /// Continues [`Self::route_call`] after verification.
    fn route_verified(
        &mut self,
        now: Millis,
        mut call: IdentifiedCall,
        verification: Option<Verification>,
        is_current: bool,
    ) {
        if !self.router().authorize_from(now, &mut call) {
            // The call that it forwards may have been committed a moment ago.
            if !is_current && self.read_barrier.has_capacity() {
                return self.read_barrier.hold(&mut self.out, AwaitingApply::Call(Box::new(call)));
            }
            // The From of a trunk is left to its screening.
            if call.caller.user.is_some() {
                let other = RejectReason::OtherUser.with(ErrorResponse::Forbidden);
                return self.reject_new(&call.request, &call.caller, other);
            }
        }
        let busy = RejectReason::TooManyCalls
            .with(ErrorResponse::Unavailable(self.env.options.retry_after));
        let routed =
            Router { verification: verification.clone(), ..self.router() }.route(now, &call);
        let routed = routed.and_then(|routed| {
            Ok((routed, self.new_call_id(call.slot).ok_or(Unroutable::Rejected(busy))?))
        });
        match routed {
            Ok((destinations, id)) => {
                if let Some(&Verification { result, .. }) = verification.as_ref() {
                    self.event(Event::StirVerified { trunk: call.caller.trunk, result });
                }
                let mut router = Router { verification, ..self.router() };
                let arrived = call.request.message.arrived();
                match router.builder(now).admission(id, call.request, destinations) {
                    Ok((admit, invite)) => {
                        self.admit(now, id, admit, invite.with_arrival(arrived), false)
                    }
                    Err(why) => self.not_admitted(why),
                }
            }
            Err(Unroutable::NoUser(_)) if !is_current && self.read_barrier.has_capacity() => {
                self.read_barrier.hold(&mut self.out, AwaitingApply::Call(Box::new(call)));
            }
            Err(Unroutable::NoUser(rejection) | Unroutable::Rejected(rejection)) => {
                self.reject_new(&call.request, &call.caller, rejection);
            }
            Err(why @ Unroutable::Dropped(_)) => self.not_admitted(why),
        }
    }

    fn not_admitted(&mut self, why: Unroutable) {
        if let Unroutable::Dropped(reason) = why {
            self.dropped(reason);
        }
    }

    /// Creates a call and proposes its admission.
    fn admit(
        &mut self,
        now: Millis,
        id: CallId,
        admit: Admit,
        invite: Message,
        is_successor: bool,
    ) {
        let Some(epoch) = self.slots.get(&id.slot).copied() else {
            return self.dropped(DropReason::NotOwner);
        };
        let call = Call::admit(&mut self.split(now).1, id, epoch, admit, invite, is_successor);
        call.into_iter().for_each(|call| self.insert(now, call));
    }

    /// Generates an unused call ID in a slot that this engine owns. The epoch is mixed in so that
    /// two owners of a slot generate different IDs even from the same seed.
    fn new_call_id(&mut self, slot: SlotId) -> Option<CallId> {
        let epoch = *self.slots.get(&slot)?;
        (0..NONCE_DRAWS)
            .map(|_| CallId { slot, nonce: self.rng.next_u64() ^ mix(epoch.0) })
            .find(|id| !self.calls.contains(*id))
    }

    /// Passes an input to a call, then starts the successors of redirected calls. Returns `false` if
    /// the call is unknown.
    fn feed(&mut self, now: Millis, id: CallId, input: CallInput) -> bool {
        let (calls, mut ctx) = self.split(now);
        let is_known = calls.feed(&mut ctx, id, input);
        self.route_requested_parties(now);
        while let Some(ended) = self.calls.superseded.pop() {
            // The ID derives from the first call's, so that no owner starts a second successor.
            let id = CallId { nonce: mix(ended.nonce.wrapping_add(1)), ..ended };
            let Some(call) = self.calls.awake(ended).filter(|_| !self.calls.contains(id)) else {
                continue;
            };
            let record = call.record().clone();
            let flow = call.caller_flow();
            match self.router().successor(now, &record, id, flow) {
                Ok((admit, invite)) => self.admit(now, id, admit, invite, true),
                Err(why) => self.not_admitted(why),
            }
        }
        is_known
    }

    /// Returns the record of a call in any slot.
    fn find_call(&self, call: CallId) -> Option<CallRecord> {
        self.record(call)
            .map(Cow::into_owned)
            .or_else(|| self.registrar.directory.call(call).ok()?)
    }

    /// Adds a call to the call table.
    fn insert(&mut self, now: Millis, call: Call) {
        let (calls, ctx) = self.split(now);
        calls.insert(&ctx, call);
    }

    fn wake(&mut self, now: Millis, id: CallId) {
        let (calls, ctx) = self.split(now);
        calls.wake(&ctx, id);
    }

    fn split(&mut self, now: Millis) -> (&mut CallTable, Ctx<'_>) {
        (&mut self.calls, Ctx { now, env: &self.env, users: &self.registrar, out: &mut self.out })
    }

    fn authenticator(&mut self) -> Authenticator<'_> {
        let Self { env, registrar, slots, read_barrier, limiter, rng, out, .. } = self;
        Authenticator {
            env,
            registrar,
            slots,
            read_barrier,
            is_retry: limiter.is_retrying(),
            rng,
            out,
        }
    }

    fn router(&mut self) -> Router<'_> {
        let Self { env, registrar, selector, steps, out, .. } = self;
        env.numbers = registrar.directory.numbers();
        Router::new(env, registrar, selector, steps, out)
    }

    fn event(&mut self, event: Event) {
        self.out.event(event);
    }

    fn dropped(&mut self, reason: DropReason) {
        self.out.dropped(reason);
    }
}

/// Parses one of our branches. Its signature is not yet checked.
fn parse_branch(branch: &str) -> Option<(CallIdentifier<'_>, LegId, RequestKind)> {
    let (leg, kind) = RequestKind::from_branch(branch)?;
    Some((CallIdentifier::from_branch(branch.as_bytes())?, leg, kind))
}
