//! A shard: one task that runs one [`CallEngine`] for a subset of the slots.
//!
//! It executes the engine's outputs and contains no call logic. Proposals and timers take effect
//! immediately. Datagrams are sent in order at the end of each iteration, so that they share a
//! system call. Proposals never block: one that cannot be submitted is returned to the engine as
//! undecided, and the engine retries it.
//!
//! Invariant: the lease is checked on every wake-up, before the engine runs. Without a valid lease
//! the engine is suspended and sends nothing, and its messages wait (`held_inputs`).

mod backlog;
mod held_inputs;
mod new_invites;
mod shed_sample;
pub(crate) mod tap;
mod timer_hold;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use holdline_call::{Authentication, CallEngine, Event, Input, Output, Undecided};
use holdline_guard::ShardDelay;
use holdline_model::program::{CallError, Fetch, NewCall};
use holdline_model::{
    CallChange, CallCommand, CallId, Command, EndReason, Epoch, Flow, Millis, Name, NodeId,
    Rejection, Reply, SlotId, Step, Transport, mutant,
};
use holdline_protect::pressure::{QueueWatch, nanos};
use holdline_protect::{OfferedCall, Protection, Triage};
use holdline_raft::{DecidedProposal, Lease, ReplyTo};
use holdline_routing::{Listeners, Originate, TrunksView};
use holdline_runtime::Replica;
use holdline_runtime::active_config::{self, ActiveConfig};
use holdline_runtime::applications::{Applications, Fetched};
use holdline_runtime::clock::Clock;
use holdline_runtime::pulse::Pulse;
use holdline_runtime::rejections::RejectionLog;
use holdline_runtime::switch_handle::{CallReply, CallRequest};
use holdline_sip::message::{Message, Method};
use holdline_transport::Datagram;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use self::backlog::Backlog;
use self::held_inputs::HeldInputs;
use self::new_invites::NewInvites;
use self::tap::{TappedProposal, TraceTap};
use self::timer_hold::TimerHold;
use crate::call_requests::{self, PendingReplies};
use crate::call_span;
use crate::catch_up::CatchUp;
use crate::egress::Egress;
use crate::lookups::PendingLookups;
use crate::report;
use crate::trunks::{ToTrunks, TrunkSender};

/// A message to a shard.
#[derive(Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "nearly all are engine inputs, and a box would cost an allocation for each message"
)]
pub(crate) enum ToShard {
    /// An input for the engine.
    Engine(Input),
    /// A call to originate. The reply is sent when its admission is decided.
    Originate(Box<Originate>, CallReply),
    /// A request of the API.
    Request(CallRequest, CallReply),
    /// A copy of an unanswered call's INVITE arrived at another address.
    InviteCopied { call: CallId, copy: u64, arrived: Millis },
    /// The new listeners at the cluster's addresses.
    Listeners(Arc<Listeners>),
    /// The calls of a gained slot.
    Gained {
        slot: SlotId,
        epoch: Epoch,
        reason: holdline_model::TransferReason,
        calls: Vec<holdline_call::GainedCall>,
        /// The same calls, as far as they are traced.
        traced: Vec<holdline_trace::RecoveredCall>,
        standalone: Vec<holdline_model::StandaloneRecord>,
        /// When this node saw the change of owner.
        seen: Instant,
    },
}

/// The dependencies of a shard.
#[derive(Debug)]
pub(crate) struct ShardParts {
    pub(crate) engine: CallEngine,
    pub(crate) inputs: mpsc::Receiver<ToShard>,
    pub(crate) replica: Replica,
    pub(crate) lease: Lease,
    pub(crate) egress: Egress,
    pub(crate) clock: Clock,
    pub(crate) protection: Arc<Protection>,
    /// Measures how long inputs wait.
    pub(crate) watch: QueueWatch,
    pub(crate) pulse: Pulse,
    /// Publishes the number of active calls.
    pub(crate) calls: Arc<AtomicUsize>,
    /// Publishes the cluster time of the oldest proposal in flight, or `u64::MAX`.
    pub(crate) oldest_proposal: Arc<AtomicU64>,
    /// The active configuration.
    pub(crate) config: watch::Receiver<Arc<ActiveConfig>>,
    /// The health of the trunks.
    pub(crate) trunks: watch::Receiver<Arc<TrunksView>>,
    /// Publishes this shard's number of calls per trunk.
    pub(crate) trunk_calls: watch::Sender<BTreeMap<Name, u64>>,
    /// Reports call outcomes to the trunk monitor.
    pub(crate) to_trunks: TrunkSender,
    /// The queries in flight.
    pub(crate) lookups: PendingLookups,
    pub(crate) push: Arc<crate::push::PushSender>,
    pub(crate) applications: Arc<Applications>,
    pub(crate) rejected: Arc<holdline_history::stats::rejected::RejectedCalls>,
    pub(crate) media: Arc<holdline_supervisor::MediaHealth>,
    /// Observes the engine's inputs and outputs for tracing.
    pub(crate) tap: TraceTap,
}

/// Runs a shard until `stop` is cancelled.
pub(crate) async fn run(parts: ShardParts, stop: CancellationToken) {
    let (to, decided) = mpsc::channel(DECIDED_QUEUE);
    let publish_counts_at = parts.clock.monotonic();
    let catch_up = CatchUp::new(parts.replica.clone());
    let is_configured = parts.config.borrow().version > 0;
    let shard = Shard {
        state: parts.replica.state.clone(),
        awaited: 0,
        disabled: None,
        is_configured,
        active: None,
        parts,
        decided_to: to,
        decided,
        proposed: BTreeMap::new(),
        cause: None,
        backlog: Backlog::default(),
        last_token: 0,
        suspended: false,
        valid_since: None,
        outbox: Vec::with_capacity(OUTBOX),
        publish_counts_at,
        catch_up,
        held: HeldInputs::new(),
        new_invites: NewInvites::new(),
        timer_hold: TimerHold::default(),
        replies: PendingReplies::default(),
        fetches: FuturesUnordered::new(),
        rejections: RejectionLog::default(),
        pushes: FuturesUnordered::new(),
        failed_moves: RejectionLog::default(),
        failed_registers: RejectionLog::default(),
    };
    shard.run(stop).await;
}

/// The origin of a proposal.
#[derive(Debug)]
enum ProposedFor {
    /// A call, or a request outside a call.
    Call {
        call: CallId,
        step: Step,
        /// Whether the proposal is the admission.
        admits: bool,
        /// `None` for a request outside a call.
        tapped: Option<TappedProposal>,
    },
    Register(u64),
}

#[derive(Debug)]
struct ProposalInFlight {
    origin: ProposedFor,
    since: Instant,
    /// The same time on the cluster clock.
    at: Millis,
    cause: Option<Cause>,
}

/// The datagram that led to a proposal. If the slot moves before the commit, the new owner gets it
/// without waiting for a retransmission, which the next move could overtake as well. The dispatcher
/// redelivers messages from connections.
#[derive(Debug)]
struct Cause {
    flow: Flow,
    bytes: Bytes,
    arrived: Option<Millis>,
    slot: SlotId,
}

impl Cause {
    fn of(input: &Input) -> Option<Self> {
        let Input::Sip { flow, message, slot } = input else { return None };
        (!flow.transport.is_reliable()).then(|| Self {
            flow: *flow,
            bytes: message.bytes().clone(),
            arrived: message.arrived(),
            slot: *slot,
        })
    }

    fn into_input(self) -> Option<Input> {
        let message = Message::parse(self.bytes).ok()?.with_arrival(self.arrived);
        Some(Input::Sip { flow: self.flow, message, slot: self.slot })
    }
}

impl ProposedFor {
    fn decided(self, outcome: Result<Reply, Undecided>) -> Input {
        match self {
            Self::Call { call, step, .. } => Input::Decided { call, step, outcome },
            Self::Register(ticket) => Input::Registered { ticket, outcome },
        }
    }
}

struct Shard {
    state: holdline_storage::StateReader,
    /// The newest configuration version that this shard has waited for.
    awaited: u64,
    /// The disabled trunks as the engine knows them. `None` if it needs an update.
    disabled: Option<holdline_model::DisabledTrunks>,
    /// Whether the engine has a version of the cluster configuration.
    is_configured: bool,
    /// The configuration that the engine was last given, unless that was at its creation.
    active: Option<Arc<ActiveConfig>>,
    parts: ShardParts,
    decided_to: mpsc::Sender<DecidedProposal>,
    decided: mpsc::Receiver<DecidedProposal>,
    /// Proposals in flight, by token. The map is bounded because the engine limits its calls and
    /// REGISTERs, and each has at most one.
    proposed: BTreeMap<u64, ProposalInFlight>,
    /// The datagram that the engine is handling, until it leads to a proposal.
    cause: Option<Cause>,
    backlog: Backlog,
    last_token: u64,
    suspended: bool,
    /// When the lease was regained, while the engine is still suspended.
    valid_since: Option<Instant>,
    /// Datagrams to send by the end of this iteration.
    outbox: Vec<Datagram>,
    /// The earliest time at which to publish the counts again.
    publish_counts_at: Instant,
    /// Requests that are waiting for a read barrier.
    catch_up: CatchUp,
    held: HeldInputs,
    new_invites: NewInvites,
    timer_hold: TimerHold,
    replies: PendingReplies,
    /// The requests to applications in flight, which their client limits.
    fetches: FuturesUnordered<BoxFuture<'static, (Box<Fetch>, Fetched)>>,
    rejections: RejectionLog,
    /// The push notifications in flight, which their sender limits. Each yields its failure.
    pushes: FuturesUnordered<BoxFuture<'static, Option<Input>>>,
    /// Limits the log lines for legs that could not be moved, by trunk.
    failed_moves: RejectionLog<holdline_model::Name>,
    failed_registers: RejectionLog<(std::net::IpAddr, Option<holdline_model::Aor>)>,
}

impl Shard {
    async fn run(mut self, stop: CancellationToken) {
        let mut inputs = Vec::with_capacity(BATCH);
        let mut decided = Vec::with_capacity(BATCH);
        let mut ready = Vec::new();
        let mut stopped = pin!(stop.cancelled());
        let mut timer = pin!(sleep(Duration::ZERO));
        loop {
            // Only ever move the timer earlier. Resetting it on every iteration costs more than a
            // spurious wake-up.
            let due = tokio::time::Instant::now() + self.pause();
            if timer.is_elapsed() || due + TIMER_GRAIN < timer.deadline() {
                timer.as_mut().reset(due);
            }
            if self.parts.inputs.is_empty() {
                self.parts.watch.idle();
            }
            tokio::select! {
                biased;
                () = &mut stopped => return,
                _ = self.decided.recv_many(&mut decided, BATCH) => {}
                count = self.parts.inputs.recv_many(&mut inputs, BATCH) => if count == 0 { return },
                found = self.parts.lookups.ready() => ready.push(found),
                Some(failed) = self.pushes.next() => ready.extend(failed),
                Some((fetch, fetched)) = self.fetches.next() => ready.push(self.fetched(&fetch, fetched)),
                caught_up = self.catch_up.ready() => ready = caught_up,
                () = &mut timer => {}
                () = std::future::ready(()), if self.new_invites.since().is_some() => {}
            }
            self.await_config().await;
            self.measure(!inputs.is_empty());
            self.parts.engine.set_utc_offset(self.parts.clock.read().offset);
            self.follow_trunks();
            self.follow_lease();
            for outcome in decided.drain(..) {
                self.outcome(outcome);
            }
            self.release_held();
            self.inputs(inputs.drain(..).chain(ready.drain(..).map(ToShard::Engine)));
            self.tick();
            self.parts.tap.hand_over();
            self.parts.egress.send_all(&mut self.outbox);
            self.parts.calls.store(self.parts.engine.live_calls(), Ordering::Relaxed);
            let oldest = self.proposed.values().next().map_or(u64::MAX, |pending| pending.at.0);
            self.parts.oldest_proposal.store(oldest, Ordering::Relaxed);
            self.publish_counts();
            if self.has_more() {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Returns whether more work is queued. The shard then yields, because Tokio lets a busy task
    /// run for over a hundred iterations, which would delay the sockets and the dispatcher on a host with few
    /// cores.
    fn has_more(&self) -> bool {
        !self.parts.inputs.is_empty()
            || !self.decided.is_empty()
            || self.new_invites.since().is_some()
    }

    /// Returns how long to sleep. The time is bounded, because there is no notification when a
    /// lease expires.
    fn pause(&self) -> Duration {
        if self.suspended {
            return LEASE_POLL;
        }
        let now = self.parts.clock.now();
        let due = self.parts.engine.next_timer().map(|at| Duration::from_millis(at.since(now)));
        let hold = self.timer_hold.remaining(self.parts.egress.uptime());
        let poll = if self.held.queue.is_empty() { IDLE_POLL } else { LEASE_POLL };
        due.unwrap_or(poll).max(hold).min(poll)
    }

    /// Waits for a newly applied configuration version to be activated, because it governs
    /// everything after its log entry. Waits only once and briefly, since this binary may be unable
    /// to parse it.
    async fn await_config(&mut self) {
        let applied = self.state.config().map_or(0, |newest| newest.version);
        if std::mem::replace(&mut self.awaited, applied) < applied {
            active_config::wait_for_version(&self.parts.config, applied, CONFIG_WAIT).await;
        }
    }

    fn follow_lease(&mut self) {
        let now = self.parts.clock.monotonic();
        // Without a configuration every trunk would be rejected as an unknown source.
        let valid = self.is_configured && self.parts.lease.is_valid(now);
        if !valid {
            self.valid_since = None;
        }
        let suspended = !valid || (self.suspended && !self.may_resume(now));
        if suspended != self.suspended {
            self.suspended = suspended;
            let now = self.parts.clock.now();
            self.parts.engine.set_lease(self.parts.replica.raft.lease_duration());
            self.feed(now, Input::Suspended(suspended));
            if !suspended {
                self.backlog.restart(now);
                self.timer_hold.extend(self.parts.egress.uptime());
            }
        }
    }

    /// Applies changes of the configuration and of trunk health. Runs before the inputs, so that
    /// calls are routed with current data.
    fn follow_trunks(&mut self) {
        if self.parts.config.has_changed().unwrap_or(false) {
            let config = Arc::clone(&self.parts.config.borrow_and_update());
            self.parts.engine.set_routing(Arc::clone(&config.routing));
            self.parts.engine.set_stir(config.stir.clone());
            let previous = self.active.replace(Arc::clone(&config));
            let is_same_document = previous.is_some_and(|previous| {
                previous.version == config.version && previous.problems == config.problems
            });
            if !is_same_document {
                let now = self.parts.clock.now();
                self.parts.engine.set_options(now, &config.shared.calls, &config.shared.registrar);
                self.is_configured = config.version > 0;
                self.disabled = None;
            }
            self.parts.tap.set_config(config);
        }
        self.parts.engine.set_format(self.state.format());
        let disabled = self.state.disabled_trunks();
        if self.disabled.as_ref() != Some(&disabled) {
            let unusable = self.parts.config.borrow().unusable_trunks().into_keys();
            let names = disabled.outbound().map(|disabled| disabled.trunk.clone());
            self.parts.engine.set_excluded_trunks(names.chain(unusable).collect());
            self.disabled = Some(disabled);
        }
        if self.parts.trunks.has_changed().unwrap_or(false) {
            let view = Arc::clone(&self.parts.trunks.borrow_and_update());
            let now = self.parts.clock.now();
            self.feed(now, Input::Trunks(view));
        }
    }

    /// Publishes the pulse, call counts and queue depths, at most ten times a second.
    fn publish_counts(&mut self) {
        let now = self.parts.clock.monotonic();
        if now < self.publish_counts_at {
            return;
        }
        self.publish_counts_at = now + PUBLISH_COUNTS_INTERVAL;
        self.parts.pulse.beat();
        if let Some(calls) = self.parts.engine.take_trunk_calls() {
            self.parts.trunk_calls.send_replace(calls.clone());
        }
        report::queue(self.held.queue.report());
        report::queue(self.new_invites.queue.report());
        self.parts.engine.wait_reports().into_iter().for_each(report::queue);
    }

    /// Returns whether the engine may resume after the lease is regained. The addresses return
    /// slightly later, and anything sent before that is lost, including ACKs, which are not
    /// retransmitted.
    fn may_resume(&mut self, now: Instant) -> bool {
        let since = *self.valid_since.get_or_insert(now);
        self.parts.egress.holds_all_addresses()
            || now.saturating_duration_since(since) >= ADDRESS_WAIT
    }

    fn outcome(&mut self, decided: DecidedProposal) {
        let Some(pending) = self.proposed.remove(&decided.token) else { return };
        let ProposalInFlight { origin: proposed, since, cause, .. } = pending;
        let now = self.parts.clock.now();
        let took = nanos(self.parts.clock.monotonic(), since);
        self.backlog.decided(now, Duration::from_nanos(took));
        self.parts.protection.pressure.in_flight.fetch_sub(1, Ordering::Relaxed);
        if let Ok(reply) = &decided.outcome {
            self.parts.protection.pressure.committed(took);
            if let ProposedFor::Call { tapped: Some(tapped), .. } = &proposed {
                self.parts.tap.decided(now, tapped.clone(), reply, took);
            }
            if matches!(proposed, ProposedFor::Call { admits: true, .. }) {
                self.parts.protection.pressure.admitted();
            }
        }
        let outcome = decided.outcome.map_err(|_| Undecided);
        let has_moved = matches!(outcome, Ok(Reply::Rejected(Rejection::StaleEpoch { .. })));
        self.feed(now, proposed.decided(outcome));
        if has_moved && let Some(input) = cause.and_then(Cause::into_input) {
            self.input(ToShard::Engine(input));
        }
    }

    /// Handles the inputs of one iteration, and the new INVITEs whose turn has come.
    fn inputs(&mut self, inputs: impl Iterator<Item = ToShard>) {
        let now = self.parts.clock.now();
        let at = self.parts.clock.monotonic();
        for input in inputs {
            if let Some(input) = self.new_invites.offer(now, at, input) {
                self.input(input);
            }
        }
        while let Some(input) = self.new_invites.next() {
            self.input(input);
        }
    }

    /// Handles an input, unless it has to wait for its slot or behind an input that does.
    fn input(&mut self, input: ToShard) {
        match held_inputs::slot_of(&input) {
            Some(slot) if self.served_epoch(slot).is_none() || self.held.queue.contains(&slot) => {
                let engine = &self.parts.engine;
                let may_exist = |call| engine.epoch(slot).is_none() || engine.has_record(call);
                self.held.push(self.parts.egress.uptime(), slot, input, may_exist);
            }
            Some(_) | None => self.handle(input),
        }
    }

    /// Returns the epoch in which the engine serves a slot, if it does.
    fn served_epoch(&self, slot: SlotId) -> Option<Epoch> {
        self.parts.engine.epoch(slot).filter(|_| !self.suspended)
    }

    /// Handles the held inputs of slots that are served again, and forwards those of slots that have
    /// moved. The replicated state decides, because the lease can return before the shard has been
    /// notified of a move.
    fn release_held(&mut self) {
        for slot in self.held.expire(self.parts.egress.uptime()) {
            let Some(record) = self.state.slot(slot) else { continue };
            // The lease may have expired while the previous slot's inputs were handled.
            self.follow_lease();
            if record.owner != self.parts.egress.me {
                self.held
                    .queue
                    .take(&slot)
                    .into_iter()
                    .for_each(|input| self.forward(record.owner, input));
            } else if self.served_epoch(slot) == Some(record.epoch) {
                self.held.queue.take(&slot).into_iter().for_each(|input| self.handle(input));
            }
        }
    }

    /// Passes a held message on to the new owner of its slot. That owner needs no other input.
    fn forward(&self, owner: NodeId, input: ToShard) {
        let ToShard::Engine(Input::Sip { flow, message, .. }) = input else { return };
        if flow.transport.is_secure() && held_inputs::is_new_request(&message) {
            // Only the connection's node can tell whether the sender is known by its certificate,
            // and it redelivers the request.
            return report::dropped("slot_moved");
        }
        self.parts.egress.to_owner(owner, flow, &message, 0);
    }

    fn handle(&mut self, input: ToShard) {
        let now = self.parts.clock.now();
        match input {
            ToShard::Engine(input) => self.engine(now, input),
            ToShard::Originate(order, reply) => {
                match self.parts.engine.originate(now, &order) {
                    Ok(call) => self.replies.wait(now, call, None, None, reply),
                    Err(error) => _ = reply.send(Err(error)),
                }
                self.drain(now);
            }
            ToShard::Request(request, reply) => self.request(now, request, reply),
            ToShard::InviteCopied { call, copy, arrived } => {
                let Some(flow) = self.parts.engine.caller_flow(call) else { return };
                let is_served = self.is_served(flow);
                self.feed(now, Input::InviteCopied { call, copy, arrived, is_served });
            }
            ToShard::Listeners(listeners) => self.parts.engine.set_listeners(listeners),
            ToShard::Gained { slot, epoch, reason, calls, traced, standalone, seen } => {
                debug_assert!(calls.iter().all(|call| call.call().slot == slot), "slot {slot}");
                let count = calls.len();
                self.parts.tap.gained(now, slot, epoch, traced);
                self.feed(now, Input::Gained { slot, epoch, reason, calls });
                self.feed(now, Input::Standalone { slot, records: standalone });
                let took = self.parts.clock.monotonic().saturating_duration_since(seen);
                report::recovered(slot, epoch, count, took);
                self.backlog.restart(now);
                self.release_held();
            }
        }
    }

    /// Passes a request of the API to the engine. If that is not possible now, the reply is dropped
    /// and the sender repeats the request.
    fn request(&mut self, now: Millis, request: CallRequest, reply: CallReply) {
        let slot = request.slot();
        if self.served_epoch(slot).is_none() || reply.is_closed() || !self.replies.has_capacity(now)
        {
            return;
        }
        match request {
            CallRequest::Place(_, call) => match self.place(now, slot, &call) {
                Ok(id) if mutant::is("ack-before-commit") => _ = reply.send(Ok(id)),
                Ok(id) => self.replies.wait(now, id, None, Some(call.key.key), reply),
                Err(error) => {
                    self.parts.tap.not_placed(now, &call, &error);
                    _ = reply.send(Err(error));
                }
            },
            CallRequest::Order(call, id, order) => {
                self.replies.wait(now, call, Some(id), None, reply);
                self.parts.tap.ordered(now, call, &order);
                self.parts.engine.order(now, call, id, *order);
            }
            CallRequest::HangUp(call) => {
                if self.parts.engine.has_record(call) {
                    self.feed(now, Input::HangUp { call });
                }
                _ = reply.send(Ok(call));
            }
        }
        self.drain(now);
    }

    /// Passes a call through overload control, like an INVITE, and proposes its admission.
    fn place(&mut self, now: Millis, slot: SlotId, call: &NewCall) -> Result<CallId, CallError> {
        let Egress { me, table, .. } = &self.parts.egress;
        let local = call_requests::local_address(&table.load(), *me, slot);
        let local = local.ok_or(CallError::Unavailable)?;
        // A copy of an undecided request must share its outcome.
        if !self.replies.is_placing(&call.key.key) {
            let protection = &self.parts.protection;
            let from = call.from.to_string();
            let to = call.to.to_string();
            protection.tops.call(protection.clock.elapsed_ns(), &call.tenant, &from, &to);
            let delay = self.delay(now, None);
            let offered = OfferedCall {
                tenant: &call.tenant,
                source: local.ip(),
                is_emergency: false,
                delay,
            };
            protection.enter(offered, || true).map_err(|closed| CallError::Limited {
                cause: EndReason::Overload.cause_with(503, "the cluster is overloaded"),
                retry_after_ms: Some(u64::from(closed.retry_after_s) * 1_000),
            })?;
        }
        self.parts.engine.place(now, slot, local, call)
    }

    fn fetch(&mut self, now: Millis, fetch: Box<Fetch>) {
        self.parts.tap.fetching(now, &self.parts.engine, &fetch);
        let applications = Arc::clone(&self.parts.applications);
        self.fetches.push(Box::pin(async move {
            let fetched = applications.fetch(&fetch).await;
            (fetch, fetched)
        }));
    }

    fn fetched(&mut self, fetch: &Fetch, Fetched { result, steps }: Fetched) -> Input {
        for (at, text) in steps {
            self.parts.tap.application(at, &self.parts.engine, fetch, text);
        }
        Input::Fetched { call: fetch.call, number: fetch.number, result }
    }

    /// Returns whether a peer can still be reached on a flow. Its address must be in service, and
    /// its connection open.
    fn is_served(&self, flow: Flow) -> bool {
        let Egress { me, ports, table, .. } = &self.parts.egress;
        let table = table.load();
        let Some(holder) = table.holder_of(flow.local) else { return false };
        if holder == *me && flow.transport.is_reliable() {
            return ports.streams().is_some_and(|streams| streams.is_connected(&flow));
        }
        if holder == *me {
            return ports.is_open(flow.transport, flow.local);
        }
        // A node that has crashed is recorded as failed only after its slots have moved.
        self.state.node(holder).is_some_and(|record| !record.failed)
            && !self.parts.replica.raft.has_exited(holder)
    }

    fn engine(&mut self, now: Millis, input: Input) {
        // A new INVITE may be late although the shard has caught up with all other messages.
        if let Input::Sip { message, .. } = &input
            && !held_inputs::is_new_request(message)
            && message.arrived().is_some_and(|at| now.since(at) >= timer_hold::LATE_MS)
        {
            self.timer_hold.extend(self.parts.egress.uptime());
        }
        let is_stale = self.is_abandoned(now, &input);
        let triage = self.parts.protection.triage(is_stale, || self.check_overload(now, &input));
        match triage {
            Triage::Handle => self.feed(now, input),
            Triage::Drop => report::dropped("stale"),
            Triage::Reject(retry_after) => {
                let _span = call_span::enter_input(self.parts.egress.me, &input);
                self.parts.tap.input(now, &input);
                self.parts.engine.shed(now, input, retry_after);
                self.drain(now);
            }
        }
    }

    /// Returns whether an input is a new call that has waited too long, here or at another node. A
    /// caller that is still there retransmits it.
    fn is_abandoned(&self, now: Millis, input: &Input) -> bool {
        let Input::Sip { flow, message, .. } = input else { return false };
        !flow.transport.is_reliable()
            && message.arrived().is_some_and(|at| now.since(at) >= held_inputs::MAX_NEW_MS)
            && self.parts.engine.new_call(now, input).is_some()
    }

    fn tick(&mut self) {
        let now = self.parts.clock.now();
        let may_run = self.timer_hold.may_run(self.parts.egress.uptime());
        if may_run && self.parts.engine.next_timer().is_some_and(|at| at <= now) {
            self.feed(now, Input::Tick);
        }
    }

    fn feed(&mut self, now: Millis, input: Input) {
        let _span = call_span::enter_input(self.parts.egress.me, &input);
        self.parts.tap.input(now, &input);
        if let Input::Lost { slot } | Input::Gained { slot, .. } = &input {
            self.replies.lost(*slot);
        }
        self.cause = Cause::of(&input);
        self.parts.engine.handle(now, input);
        self.drain(now);
        self.cause = None;
    }

    /// Counts a new call. Returns the Retry-After value if it is rejected, by overload control,
    /// because its address is going out of service, or because it may be the copy of a forgotten call.
    fn check_overload(&self, now: Millis, input: &Input) -> Option<Duration> {
        let call = self.parts.engine.new_call(now, input)?;
        let protection = &self.parts.protection;
        let now_ns = protection.clock.elapsed_ns();
        let Input::Sip { flow, message, .. } = input else { return None };
        if *message.method() == Method::Invite {
            protection.tops.call(now_ns, &call.tenant, call.from, call.to);
        }
        let table = self.parts.egress.table.load();
        let is_exempt = call.is_emergency && !table.lost().contains(&flow.local);
        if table.rejects_new_calls(flow.local) && !is_exempt {
            return Some(DRAIN_RETRY_AFTER);
        }
        // Its age is only an upper bound, and a caller that is still there does not retransmit it.
        if flow.transport.is_reliable()
            && message.arrived().is_some_and(|at| now.since(at) >= MAX_NEW_CALL_AGE_MS)
        {
            return Some(Duration::from_secs(1));
        }
        let source = flow.peer.ip();
        let trunk = || self.parts.engine.trunk(*flow);
        let registered = || protection.registered_tenant(message, source);
        let is_known = || trunk().is_some() || registered().is_some();
        let is_emergency = call.is_emergency && is_known();
        // The credentials are not checked yet, and may name the trunk of another tenant.
        let is_proven = || {
            let routing = protection.routing.load();
            let own = trunk().and_then(|name| routing.trunk(name));
            own.is_some_and(|own| own.tenant == call.tenant)
                || registered().is_some_and(|tenant| tenant == call.tenant)
        };
        // A message from a connection may be a redelivery, whose age says nothing about the queues.
        let arrived = message.arrived().filter(|_| !flow.transport.is_reliable());
        let delay = self.delay(now, arrived);
        let offered = OfferedCall { tenant: &call.tenant, source, is_emergency, delay };
        let closed = protection.enter(offered, is_proven).err()?;
        Some(Duration::from_secs(closed.retry_after_s.into()))
    }

    /// Returns how far this shard is behind for a new call.
    fn delay(&self, now: Millis, arrived: Option<Millis>) -> ShardDelay {
        let waited = arrived.map_or(Duration::ZERO, |at| now - at);
        let oldest = self.proposed.values().next().map_or(Duration::ZERO, |pending| {
            self.parts.clock.monotonic().saturating_duration_since(pending.since)
        });
        self.backlog.delay(now, waited, oldest)
    }

    /// Records the queue delay, if any inputs were taken or new INVITEs are waiting.
    fn measure(&mut self, taken: bool) {
        self.parts.watch.deferred_since = self.new_invites.since();
        if taken || self.new_invites.since().is_some() {
            let now = self.parts.clock.monotonic();
            let left = !self.parts.inputs.is_empty();
            self.parts.watch.taken(&self.parts.protection.pressure, now, left);
        }
    }

    /// Executes the engine's outputs.
    fn drain(&mut self, now: Millis) {
        while let Some(output) = self.parts.engine.poll() {
            let _span = call_span::enter_output(self.parts.egress.me, &output);
            match output {
                Output::Send { flow, bytes } => {
                    self.parts.tap.sent(now, &self.parts.engine, flow, &bytes);
                    self.send(flow, bytes);
                }
                Output::Propose(command) if is_lost_by_mutant(now, &command) => {
                    let call = command.call;
                    let step = command.step;
                    let undecided = Input::Decided { call, step, outcome: Err(Undecided) };
                    self.parts.engine.handle(now, undecided);
                }
                Output::Propose(command) => {
                    let admits = matches!(command.change, CallChange::Admit(_));
                    if admits {
                        self.new_invites.admitted();
                    }
                    let call = command.call;
                    let step = command.step;
                    tracing::debug!(step = step.0, "proposing");
                    let tapped = Some(self.parts.tap.proposed(now, &self.parts.engine, &command));
                    let proposed = ProposedFor::Call { call, step, admits, tapped };
                    self.propose(now, &command.into(), proposed);
                }
                Output::Register { ticket, command } => {
                    self.propose(now, &Command::Register(command), ProposedFor::Register(ticket));
                }
                Output::Standalone { step, command } => {
                    let admits = step == Step(1);
                    let proposed =
                        ProposedFor::Call { call: command.id, step, admits, tapped: None };
                    self.propose(now, &Command::Standalone(command), proposed);
                }
                Output::CatchUp { ticket } => self.catch_up.request(ticket),
                Output::Query { call, query } => {
                    if let Some(outcome) = self.parts.lookups.start(call, query) {
                        self.parts.engine.handle(now, outcome);
                    }
                }
                Output::Push(push) => {
                    let sender = Arc::clone(&self.parts.push);
                    let failed = Input::PushFailed { call: push.call, attempt: push.attempt };
                    self.pushes.push(Box::pin(async move {
                        (!sender.call(&push).await).then_some(failed)
                    }));
                }
                Output::Fetch(fetch) => self.fetch(now, fetch),
                Output::OrphanedBye { flow, message, slot } => {
                    let arrived = message.arrived().or(Some(now));
                    let message = message.with_arrival(arrived);
                    let bye = ToShard::Engine(Input::Sip { flow, message, slot });
                    self.held.push(self.parts.egress.uptime(), slot, bye, |_| true);
                }
                Output::Event(Event::Trunk(outcome)) => {
                    self.parts.to_trunks.send(ToTrunks::Outcome(outcome));
                }
                Output::Event(Event::CallRejected(call)) => self.parts.rejected.count(&call),
                Output::Event(event) => self.report(now, &event),
            }
        }
    }

    /// Counts and logs an engine event.
    fn report(&mut self, now: Millis, event: &Event) {
        match event {
            Event::Admitted { call, .. } => self.replies.decided(*call, None, &Ok(())),
            Event::NotPlaced { call, error } => {
                self.replies.decided(*call, None, &Err(error.clone()));
            }
            Event::Ordered { call, id, result } => self.replies.decided(*call, Some(*id), result),
            Event::Authenticated { outcome: Authentication::Wrong { issued_to } } => {
                self.parts.protection.auth_failed(*issued_to);
                let reason = "wrong_password";
                let from = *issued_to;
                if self.rejections.may_log(now, from, reason) {
                    report::rejected(None, from, "REGISTER or INVITE", reason);
                }
            }
            Event::MediaPortsExhausted => {
                self.parts.media.ports_exhausted(self.parts.clock.monotonic());
            }
            Event::Relocated { call, trunk, outcome }
                if outcome.has_failed()
                    && self.failed_moves.may_log(now, trunk.clone(), outcome.as_str()) =>
            {
                report::not_moved(*call, trunk, *outcome);
            }
            Event::RegisterFailed { user, flow, status, cause, .. }
                if self.failed_registers.may_log(now, (flow.peer.ip(), user.clone()), cause) =>
            {
                report::register_failed(user.as_ref(), flow.peer.ip(), *status, cause);
            }
            Event::RequestRejected { reason, method, flow } => {
                let reason = reason.as_str();
                let from = flow.peer.ip();
                if self.rejections.may_log(now, from, reason) {
                    report::rejected(self.parts.engine.trunk(*flow), from, method, reason);
                }
            }
            _ => {}
        }
        self.parts.tap.event(now, &self.parts.engine, event);
        report::event(event, &self.parts.protection.routing);
    }

    fn send(&mut self, flow: Flow, bytes: Bytes) {
        debug_assert!(!self.suspended, "a shard without a lease sends nothing");
        if flow.transport != Transport::Udp {
            self.parts.egress.send(flow, bytes, 0);
            return;
        }
        self.outbox.push(Datagram::new(flow.local, flow.peer, bytes));
        if self.outbox.len() >= OUTBOX {
            self.parts.egress.send_all(&mut self.outbox);
        }
    }

    fn propose(&mut self, now: Millis, command: &Command, proposed: ProposedFor) {
        debug_assert!(!self.suspended, "a shard without a lease proposes nothing");
        self.last_token += 1;
        let token = self.last_token;
        let reply_to = ReplyTo { token, to: self.decided_to.clone() };
        match self.parts.replica.raft.submit(command, reply_to) {
            Ok(()) => {
                let since = self.parts.clock.monotonic();
                let cause = self.cause.take();
                self.proposed
                    .insert(token, ProposalInFlight { origin: proposed, since, at: now, cause });
                self.parts.protection.pressure.in_flight.fetch_add(1, Ordering::Relaxed);
            }
            Err(error) => {
                tracing::debug!(?proposed, %error, "cannot submit a proposal");
                self.parts.protection.pressure.unproposed();
                self.parts.engine.handle(now, proposed.decided(Err(Undecided)));
            }
        }
    }
}

/// The mutant `ack-before-commit` delays the admission of an API call, so that a kill is likely to
/// fall between the acknowledgment and the commit.
fn is_lost_by_mutant(now: Millis, command: &CallCommand) -> bool {
    mutant::is("ack-before-commit")
        && matches!(&command.change, CallChange::Admit(admit) if admit.key.is_some())
        && now.since(command.at) < 1_000
}

/// The maximum number of inputs, and of outcomes, handled per wake-up.
const BATCH: usize = 256;

/// The number of datagrams at which the outbox is flushed early.
const OUTBOX: usize = 64;

/// The capacity of a shard's outcome queue. When it is full, the batcher waits.
const DECIDED_QUEUE: usize = 16_384;

/// The minimum interval between publications of the counts.
const PUBLISH_COUNTS_INTERVAL: Duration = Duration::from_millis(100);

/// How long to wait for addresses before resuming without some of them.
const ADDRESS_WAIT: Duration = Duration::from_millis(500);

/// How long to wait for a new configuration version. It is less than T1.
const CONFIG_WAIT: Duration = Duration::from_millis(250);

/// The Retry-After value at an address that is going out of service. It is short, because a restart
/// is, and peers avoid the address for that long.
const DRAIN_RETRY_AFTER: Duration = Duration::from_secs(5);

/// An older INVITE from a connection may belong to a call that was completed through another node, and
/// whose tombstone has expired. The margin covers the difference between the nodes' clocks.
const MAX_NEW_CALL_AGE_MS: u64 = holdline_model::limits::TOMBSTONE_MS - 2_000;

/// The resolution of the engine's timers.
const TIMER_GRAIN: Duration = Duration::from_millis(1);

/// How often a suspended shard checks the lease, and one with held inputs their slots.
const LEASE_POLL: Duration = Duration::from_millis(10);

/// How often an idle shard checks the lease.
const IDLE_POLL: Duration = Duration::from_millis(100);
