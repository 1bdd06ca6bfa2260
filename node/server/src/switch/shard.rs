//! A shard: one task with one [`CallEngine`], for the slots whose number falls to it.
//!
//! It carries out what the engine asks for: proposals and timers at once, sends in order at the end of
//! each turn, so that many share a system call. It has no opinion on calls. Proposals never block it:
//! one that the batcher refuses comes back to the engine as undecided, and is made again.
//!
//! Invariant: the lease is looked at whenever the task wakes, before the engine is; without a valid
//! lease the engine is suspended, so nothing is sent.

use std::collections::{BTreeMap, HashMap};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdline_call::{Authentication, CallEngine, Event, Input, Output, Undecided};
use holdline_model::{
    CallChange, CallId, CallRecord, Command, Epoch, Flow, Millis, Name, Reply, SlotId, Step,
    Transport,
};
use holdline_raft::{DecidedProposal, Lease, RaftHandle, ReplyTo};
use holdline_routing::{Listeners, TrunksView};
use holdline_sip::message::is_rejection;
use holdline_transport::Datagram;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::catch_up::CatchUp;
use super::egress::Egress;
use super::lookups::PendingLookups;
use super::recovering_slots::RecoveringSlots;
use super::rejections::RejectionLog;
use super::report;
use super::trunks::{TrunkSender, ToTrunks};
use crate::active_config::{self, ActiveConfig};
use crate::clock::Clock;
use crate::protect::Protection;
use crate::protect::pressure::{QueueWatch, nanos};
use crate::traces::tap::{TappedProposal, TraceTap};

/// What a shard is told.
#[derive(Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "nearly all are engine inputs, and a box would cost an allocation for each message"
)]
pub(crate) enum ToShard {
    /// Something for the engine.
    Engine(Input),
    /// The INVITE of a test call.
    TestCall(Box<holdline_call::TestInvite>),
    /// What listens at the cluster's addresses, from now on.
    Listeners(Arc<Listeners>),
    /// Slots of this shard are ours; their calls follow.
    Expect(Vec<SlotId>),
    /// A slot of this shard is ours.
    Gained {
        /// Which.
        slot: SlotId,
        /// In which epoch.
        epoch: Epoch,
        /// Its calls.
        calls: Vec<CallRecord>,
        /// When the change of owner was seen here.
        seen: Instant,
    },
}

/// The parts that a shard works with.
#[derive(Debug)]
pub(crate) struct ShardParts {
    pub(crate) engine: CallEngine,
    pub(crate) inputs: mpsc::Receiver<ToShard>,
    pub(crate) raft: RaftHandle,
    pub(crate) lease: Lease,
    pub(crate) egress: Egress,
    pub(crate) clock: Clock,
    pub(crate) protection: Arc<Protection>,
    /// Measures how long inputs wait.
    pub(crate) watch: QueueWatch,
    /// How many calls are up, for whoever wants to know.
    pub(crate) calls: Arc<AtomicUsize>,
    /// By which trunks and routes calls go.
    pub(crate) config: watch::Receiver<Arc<ActiveConfig>>,
    /// What is known of the trunks.
    pub(crate) trunks: watch::Receiver<Arc<TrunksView>>,
    /// How many calls each trunk has here.
    pub(crate) trunk_calls: watch::Sender<BTreeMap<Name, u64>>,
    /// Where what calls find out about trunks goes.
    pub(crate) to_trunks: TrunkSender,
    /// Answers that wait for a name.
    pub(crate) lookups: PendingLookups,
    /// Is shown all that goes into the engine and comes out of it.
    pub(crate) tap: TraceTap,
}

/// Runs a shard until `stop` is cancelled.
pub(crate) async fn run(parts: ShardParts, stop: CancellationToken) {
    let (to, decided) = mpsc::channel(DECIDED_QUEUE);
    let publish_counts_at = parts.clock.monotonic();
    let catch_up = CatchUp::new(parts.raft.clone());
    let is_configured = parts.config.borrow().version > 0;
    let shard = Shard {
        state: parts.raft.state(),
        awaited: 0,
        is_configured,
        parts,
        decided_to: to,
        decided,
        proposed: HashMap::new(),
        last_token: 0,
        suspended: false,
        valid_since: None,
        outbox: Vec::with_capacity(OUTBOX),
        publish_counts_at,
        catch_up,
        expected: RecoveringSlots::default(),
        buffered: Vec::new(),
        buffered_bytes: 0,
        waiting: [0; 9],
        rejections: RejectionLog::default(),
    };
    shard.run(stop).await;
}

/// What a proposal was made for.
#[derive(Debug)]
enum ProposedFor {
    Call {
        call: CallId,
        step: Step,
        /// It is the call's admission.
        admits: bool,
        tapped: TappedProposal,
    },
    Register(u64),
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
    /// The newest version of the configuration that was waited for.
    awaited: u64,
    /// Whether the engine has a version of the cluster configuration.
    is_configured: bool,
    parts: ShardParts,
    decided_to: mpsc::Sender<DecidedProposal>,
    decided: mpsc::Receiver<DecidedProposal>,
    /// Proposals in flight, by token; at most one per call, and the engine bounds its calls and its
    /// REGISTERs.
    proposed: HashMap<u64, (ProposedFor, Instant)>,
    last_token: u64,
    suspended: bool,
    /// Since when the lease is held again, while the engine is still suspended.
    valid_since: Option<Instant>,
    /// What is to be sent at the end of this turn, at the latest.
    outbox: Vec<Datagram>,
    /// When calls by trunk, and what waits, may be told again.
    publish_counts_at: Instant,
    /// Calls that are refused only by what is current.
    catch_up: CatchUp,
    /// What waits for a slot's calls.
    expected: RecoveringSlots,
    /// What nobody says twice, while the engine is suspended.
    buffered: Vec<Input>,
    buffered_bytes: usize,
    /// What was told of what waits.
    waiting: [usize; 9],
    rejections: RejectionLog,
}

impl Shard {
    async fn run(mut self, stop: CancellationToken) {
        let mut inputs = Vec::with_capacity(BATCH);
        let mut decided = Vec::with_capacity(BATCH);
        let mut ready = Vec::new();
        let (mut stopped, mut timer) = (pin!(stop.cancelled()), pin!(sleep(Duration::ZERO)));
        loop {
            // It is never put off: that would cost more, in each turn, than a turn for nothing.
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
                found = self.parts.lookups.ready() => ready = found,
                caught_up = self.catch_up.ready() => ready = caught_up,
                () = &mut timer => {}
            }
            self.await_config().await;
            self.measure(!inputs.is_empty());
            self.follow_trunks();
            self.follow_lease();
            for outcome in decided.drain(..) {
                self.outcome(outcome);
            }
            for input in inputs.drain(..) {
                self.input(input);
            }
            for input in ready.drain(..) {
                if let Some(input) = self.buffer_if_suspended(input) {
                    self.engine(input);
                }
            }
            self.tick();
            self.parts.tap.hand_over();
            self.parts.egress.send_all(&mut self.outbox);
            self.parts.calls.store(self.parts.engine.live_calls(), Ordering::Relaxed);
            self.publish_counts();
            if self.has_more() {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Whether something waits already. The runtime lets a task that always finds something go on for a hundred
    /// turns: where there are few processors, leases and commits would wait for so long.
    fn has_more(&self) -> bool {
        !self.parts.inputs.is_empty() || !self.decided.is_empty()
    }

    /// How long nothing is due. Bounded, because nobody says when a lease ends.
    fn pause(&self) -> Duration {
        if self.suspended {
            return LEASE_POLL;
        }
        let now = self.parts.clock.now();
        let due = self.parts.engine.next_timer().map(|at| Duration::from_millis(at.since(now)));
        due.unwrap_or(IDLE_POLL).min(IDLE_POLL)
    }

    /// A version is in force from its entry on: what comes after that waits until the text is read. Once, and not for
    /// long, since this program may be unable to read it.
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
            self.feed(now, Input::Suspended(suspended));
            self.buffered_bytes = 0;
            for input in std::mem::take(&mut self.buffered) {
                self.input(ToShard::Engine(input));
            }
        }
    }

    /// Before the inputs, so that a call is given to a trunk by what is known of it now.
    fn follow_trunks(&mut self) {
        if self.parts.config.has_changed().unwrap_or(false) {
            let config = Arc::clone(&self.parts.config.borrow_and_update());
            self.parts.engine.set_routing(Arc::clone(&config.routing));
            let now = self.parts.clock.now();
            self.parts.engine.set_options(now, &config.shared.calls, &config.shared.registrar);
            self.is_configured = config.version > 0;
            self.parts.tap.set_config(config);
        }
        if self.parts.trunks.has_changed().unwrap_or(false) {
            let view = Arc::clone(&self.parts.trunks.borrow_and_update());
            let now = self.parts.clock.now();
            self.feed(now, Input::Trunks(view));
        }
    }

    /// At most ten times a second: the counts change with every call.
    fn publish_counts(&mut self) {
        let now = self.parts.clock.monotonic();
        if now < self.publish_counts_at {
            return;
        }
        self.publish_counts_at = now + PUBLISH_COUNTS_INTERVAL;
        if let Some(calls) = self.parts.engine.take_trunk_calls() {
            self.parts.trunk_calls.send_replace(calls.clone());
        }
        let (takeover, name) = (self.expected.len(), self.parts.lookups.len());
        let ours = [("takeover", takeover), ("dns", name), ("lease", self.buffered.len())];
        let waiting = self.parts.engine.waiting().into_iter().chain(ours);
        for ((reason, count), reported) in waiting.zip(&mut self.waiting) {
            report::waiting(reason, std::mem::replace(reported, count), count);
        }
    }

    /// Whether a node that holds its lease again may speak. Its addresses, which went with the lease,
    /// come back a moment later: what is said before is lost, and an ACK is said only once.
    fn may_resume(&mut self, now: Instant) -> bool {
        let since = *self.valid_since.get_or_insert(now);
        self.parts.egress.holds_all_addresses() || now.saturating_duration_since(since) >= ADDRESS_WAIT
    }

    fn outcome(&mut self, decided: DecidedProposal) {
        let Some((proposed, since)) = self.proposed.remove(&decided.token) else { return };
        let now = self.parts.clock.now();
        if let Ok(reply) = &decided.outcome {
            let took = nanos(self.parts.clock.monotonic(), since);
            self.parts.protection.pressure.committed(took);
            if let ProposedFor::Call { tapped, .. } = &proposed {
                self.parts.tap.decided(now, tapped.clone(), reply, took);
            }
            if matches!(proposed, ProposedFor::Call { admits: true, .. }) {
                self.parts.protection.pressure.admitted();
            }
        }
        let outcome = decided.outcome.map_err(|_| Undecided);
        self.feed(now, proposed.decided(outcome));
    }

    fn input(&mut self, input: ToShard) {
        let now = self.parts.clock.now();
        match input {
            ToShard::Engine(input) => {
                let Some(input) = self.expected.pass(input) else { return };
                let Some(input) = self.buffer_if_suspended(input) else { return };
                let engine = &self.parts.engine;
                let input = self.parts.lookups.pass(input, |response| engine.expects(response));
                if let Some(input) = input {
                    self.engine(input);
                    self.parts.lookups.forget();
                }
            }
            ToShard::TestCall(invite) => {
                let (flow, message, slot) = (invite.flow, invite.message.clone(), invite.slot);
                self.parts.tap.input(now, &Input::Sip { flow, message, slot });
                self.parts.engine.test_call(now, *invite);
                self.drain(now);
            }
            ToShard::Expect(slots) => self.expected.expect(slots),
            ToShard::Listeners(listeners) => self.parts.engine.set_listeners(listeners),
            ToShard::Gained { slot, epoch, calls, seen } => {
                let count = calls.len();
                self.feed(now, Input::Gained { slot, epoch, calls });
                let took = self.parts.clock.monotonic().saturating_duration_since(seen);
                report::recovered(slot, epoch, count, took);
                for input in self.expected.arrived(slot) {
                    self.input(ToShard::Engine(input));
                }
            }
        }
    }

    /// Keeps for a suspended engine what nobody says twice: an answer over a connection (RFC 3261 section 17.2.1), the
    /// word that a message did not leave. Requests are said again by [`super::unanswered`].
    fn buffer_if_suspended(&mut self, input: Input) -> Option<Input> {
        let message = match &input {
            _ if !self.suspended => return Some(input),
            Input::Sip { flow, message, .. } if flow.transport.is_reliable() => message,
            Input::Unsent { message } => message,
            _ => return Some(input),
        };
        let bytes = self.buffered_bytes + message.bytes().len();
        // Strangers have no branch of ours.
        if bytes > MAX_BUFFERED_BYTES || !self.parts.engine.expects(message) {
            return Some(input);
        }
        self.buffered_bytes = bytes;
        self.buffered.push(input);
        None
    }

    fn engine(&mut self, input: Input) {
        let now = self.parts.clock.now();
        match self.check_overload(&input) {
            None => self.feed(now, input),
            Some(retry_after) => {
                self.parts.tap.input(now, &input);
                self.parts.engine.shed(now, input, retry_after);
                self.drain(now);
            }
        }
    }

    fn tick(&mut self) {
        let now = self.parts.clock.now();
        if !self.suspended && self.parts.engine.next_timer().is_some_and(|at| at <= now) {
            self.feed(now, Input::Tick);
        }
    }

    fn feed(&mut self, now: Millis, input: Input) {
        self.parts.tap.input(now, &input);
        self.parts.engine.handle(now, input);
        self.drain(now);
    }

    /// Counts a new call; if the node is overloaded, what Retry-After is to say.
    fn check_overload(&self, input: &Input) -> Option<Duration> {
        if self.suspended {
            return None;
        }
        let call = self.parts.engine.new_call(self.parts.clock.now(), input)?;
        let protection = &self.parts.protection;
        let now_ns = protection.clock.elapsed_ns();
        protection.tops.call(now_ns, &call.tenant, call.from, call.to);
        let Input::Sip { flow, .. } = input else { return None };
        let source = flow.peer.ip();
        let is_known = || {
            self.parts.engine.trunk(*flow).is_some() || protection.is_registered(call.from, source)
        };
        let closed = protection.enter(call.to, source, is_known).err()?;
        Some(Duration::from_secs(closed.retry_after_s.into()))
    }

    /// Inputs were taken, if any were: how long they have waited.
    fn measure(&mut self, taken: bool) {
        if taken {
            let now = self.parts.clock.monotonic();
            let left = !self.parts.inputs.is_empty();
            self.parts.watch.taken(&self.parts.protection.pressure, now, left);
        }
    }

    /// Carries out what the engine asks for.
    fn drain(&mut self, now: Millis) {
        while let Some(output) = self.parts.engine.poll() {
            match output {
                Output::Send { flow, bytes } => {
                    self.parts.tap.sent(now, &self.parts.engine, flow, &bytes);
                    self.send(flow, bytes);
                }
                Output::Propose(command) => {
                    self.parts.lookups.sender_accepted();
                    let admits = matches!(command.change, CallChange::Admit(_));
                    let (call, step) = (command.call, command.step);
                    let tapped = self.parts.tap.proposed(now, &command);
                    let proposed = ProposedFor::Call { call, step, admits, tapped };
                    self.propose(now, &Command::Call(command), proposed);
                }
                Output::Register { ticket, command } => {
                    self.propose(now, &Command::Register(command), ProposedFor::Register(ticket));
                }
                Output::CatchUp { ticket } => self.catch_up.request(ticket),
                Output::Event(Event::Trunk(outcome)) => {
                    self.parts.to_trunks.send(ToTrunks::Outcome(outcome));
                }
                Output::Event(event) => self.report(now, &event),
            }
        }
    }

    /// Counts and logs an event of the engine.
    fn report(&mut self, now: Millis, event: &Event) {
        match event {
            Event::Authenticated { outcome: Authentication::Wrong { heard_at } } => {
                self.parts.protection.auth_failed(*heard_at);
                let (reason, from) = ("wrong_password", *heard_at);
                if self.rejections.may_log(now, from, reason) {
                    report::rejected(None, from, "REGISTER or INVITE", reason);
                }
            }
            Event::Refused { reason, method, flow } => {
                let (reason, from) = (reason.as_str(), flow.peer.ip());
                if self.rejections.may_log(now, from, reason) {
                    report::rejected(self.parts.engine.trunk(*flow), from, method, reason);
                }
            }
            _ => {}
        }
        self.parts.tap.event(now, &self.parts.engine, event);
        report::event(event);
    }

    fn send(&mut self, flow: Flow, bytes: Bytes) {
        if !is_rejection(&bytes) {
            self.parts.lookups.sender_accepted();
        }
        if flow.transport != Transport::Udp {
            self.parts.egress.send(flow, bytes, 0);
            return;
        }
        self.outbox.push(Datagram { local: flow.local, peer: flow.peer, bytes });
        if self.outbox.len() >= OUTBOX {
            self.parts.egress.send_all(&mut self.outbox);
        }
    }

    fn propose(&mut self, now: Millis, command: &Command, proposed: ProposedFor) {
        self.last_token += 1;
        let token = self.last_token;
        let reply_to = ReplyTo { token, to: self.decided_to.clone() };
        match self.parts.raft.submit(command, reply_to) {
            Ok(()) => {
                self.proposed.insert(token, (proposed, self.parts.clock.monotonic()));
            }
            Err(error) => {
                tracing::debug!(?proposed, %error, "cannot submit a proposal");
                self.parts.protection.pressure.unproposed();
                self.parts.engine.handle(now, proposed.decided(Err(Undecided)));
            }
        }
    }
}

/// Of messages that wait for the lease; a suspended engine drops and counts the others.
const MAX_BUFFERED_BYTES: usize = 8 << 20;

/// Inputs and outcomes handled per wake-up.
const BATCH: usize = 256;

/// Datagrams that wait for the end of a turn at most.
const OUTBOX: usize = 64;

/// Outcomes that may wait for a shard; then the batcher waits.
const DECIDED_QUEUE: usize = 16_384;

/// How often counts are told at most.
const PUBLISH_COUNTS_INTERVAL: Duration = Duration::from_millis(100);

/// How long addresses are waited for; then it is better to speak without some of them.
const ADDRESS_WAIT: Duration = Duration::from_millis(500);

/// How long a new version of the configuration is waited for: less than T1.
const CONFIG_WAIT: Duration = Duration::from_millis(250);

/// The engine's times are whole milliseconds.
const TIMER_GRAIN: Duration = Duration::from_millis(1);

/// How often a suspended shard looks whether it holds the lease again.
const LEASE_POLL: Duration = Duration::from_millis(10);

/// How often a shard with nothing to do looks at its lease.
const IDLE_POLL: Duration = Duration::from_millis(100);
