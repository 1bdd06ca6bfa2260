//! Emergency calls without a quorum (ADR 33): the one exception to *commit before you speak*.
//!
//! A second [`CallEngine`] serves them in a slot of their own, and its commands are applied to tables in
//! memory. Such a call stays with this process until it ends. Its CDR is spooled on disk, and committed once
//! there is a quorum.
//!
//! Invariant: nothing but an emergency call is admitted here, and none is transferred.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use holdline_apply::memory::MapState;
use holdline_apply::{LogPosition, apply, expire_tombstones};
use holdline_call::{CallEngine, Input, Output};
use holdline_leg::reply::reply_flow;
use holdline_model::hash::fnv1a;
use holdline_model::limit::{LimitReason, LimitRejection};
use holdline_model::{
    CallChange, CallCommand, Cdr, Command, Epoch, Format, Millis, OwnerSpan, Reply, SlotId,
    SlotRecord, TransferReason, limits,
};
use holdline_raft::RaftHandle;
use holdline_routing::Addresses;
use holdline_runtime::Replica;
use holdline_runtime::clock::Clock;
use holdline_sip::message::{Message, Method, ReceivedRequest};
use holdline_storage::{CdrSpool, StateError};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::{error, warn};

use crate::egress::Egress;
use crate::report;

/// The slot in the identifiers of these calls. No cluster has it.
pub(crate) const SLOT: SlotId = SlotId(limits::MAX_SLOTS);
const EPOCH: Epoch = Epoch(1);

/// The capacity of the queues of inputs and of CDRs.
pub(crate) const QUEUE: usize = 1_024;

/// The most Call-IDs that are remembered, and for how long: until the last CANCEL can have arrived.
const MAX_CALL_IDS: usize = 16_384;
const CALL_ID_MS: u64 = 300_000;

/// The most CDRs that wait for a quorum. Further ones are only logged.
const MAX_SPOOLED: usize = 100_000;

const IDLE_POLL: Duration = Duration::from_secs(1);

/// Ends these calls before the node stops.
#[derive(Clone, Debug, Default)]
pub(crate) struct Exit {
    pub(crate) requested: CancellationToken,
    /// Cancelled once their CDRs are spooled.
    pub(crate) done: CancellationToken,
}

/// The dispatcher's way to these calls.
#[derive(Debug)]
pub(crate) struct Entrance {
    inputs: mpsc::Sender<Input>,
    /// When each Call-ID that was passed on is forgotten, by its hash.
    call_ids: Mutex<BTreeMap<u64, Millis>>,
}

impl Entrance {
    pub(crate) fn new(inputs: mpsc::Sender<Input>) -> Self {
        Self { inputs, call_ids: Mutex::default() }
    }

    /// Returns whether a request outside a dialog belongs to one of these calls, or starts one. A copy of an
    /// INVITE must follow the first, even if the quorum has returned.
    pub(crate) fn claim(
        &self,
        now: Millis,
        request: &Message,
        is_admitted_here: impl FnOnce() -> bool,
    ) -> bool {
        let mut call_ids = self.call_ids.lock();
        let key = || fnv1a(request.call_id().as_bytes());
        if !call_ids.is_empty() && call_ids.get(&key()).is_some_and(|until| now < *until) {
            return true;
        }
        if *request.method() != Method::Invite || !is_admitted_here() {
            return false;
        }
        call_ids.retain(|_, until| now < *until);
        if call_ids.len() >= MAX_CALL_IDS {
            call_ids.pop_first();
        }
        call_ids.insert(key(), now.plus_ms(CALL_ID_MS));
        true
    }

    pub(crate) fn pass(&self, input: Input) {
        if self.inputs.try_send(input).is_err() {
            report::dropped("shard_queue_full");
        }
    }
}

/// The engine of these calls, and its tables.
pub(crate) struct IsolatedCalls {
    engine: CallEngine,
    tables: MapState,
    applied: u64,
    egress: Egress,
    raft: RaftHandle,
    clock: Clock,
    cdrs: mpsc::Sender<Cdr>,
}

impl IsolatedCalls {
    pub(crate) fn new(
        mut engine: CallEngine,
        egress: Egress,
        raft: RaftHandle,
        clock: Clock,
        cdrs: mpsc::Sender<Cdr>,
    ) -> Self {
        let node = egress.me;
        let reason = TransferReason::Formed;
        let history = vec![OwnerSpan { node, epoch: EPOCH, since: Millis(0), reason }];
        let slot = SlotRecord {
            slot: SLOT,
            preferred_owner: node,
            owner: node,
            epoch: EPOCH,
            history,
            origin: node,
        };
        let tables = MapState {
            slots: [(SLOT, slot)].into(),
            format: Format::newest(),
            ..MapState::default()
        };
        engine.handle(
            clock.now(),
            Input::Gained { slot: SLOT, epoch: EPOCH, reason, calls: Vec::new() },
        );
        Self { engine, tables, applied: 0, egress, raft, clock, cdrs }
    }

    /// Runs until `stop` is cancelled or the dispatcher has stopped.
    pub(crate) async fn run(mut self, mut inputs: mpsc::Receiver<Input>, stop: CancellationToken) {
        loop {
            let now = self.clock.now();
            let due = self.engine.next_timer().map(|at| Duration::from_millis(at.since(now)));
            let input = tokio::select! {
                biased;
                () = stop.cancelled() => return self.abandon(),
                input = inputs.recv() => match input {
                    Some(input) => input,
                    None => return,
                },
                () = sleep(due.unwrap_or_default().min(IDLE_POLL)), if due.is_some() => Input::Tick,
            };
            self.handle(input);
        }
    }

    /// Ends all calls, so that each has a CDR. No BYE is sent, because their audio does not need this node.
    fn abandon(mut self) {
        let now = self.clock.now();
        let active = self.tables.calls.values().filter(|record| record.end.is_none());
        for call in active.map(|record| record.call).collect::<Vec<_>>() {
            self.engine.handle(now, Input::HangUp { call });
        }
        while let Some(output) = self.engine.poll() {
            if !matches!(&output, Output::Send { bytes, .. } if bytes.starts_with(b"BYE ")) {
                self.execute(now, output);
            }
        }
    }

    fn handle(&mut self, input: Input) {
        let now = self.clock.now();
        if let Input::Sip { flow, message, .. } = &input
            && message.is_request()
        {
            if *message.method() == Method::Refer {
                let request = ReceivedRequest { flow: *flow, message: message.clone() };
                let response = request.stateless_response(503, "").finish();
                return self.egress.send(reply_flow(message, *flow), response, 0);
            }
            if message.to().tag.is_none() {
                self.configure(now);
            }
        }
        self.engine.handle(now, input);
        while let Some(output) = self.engine.poll() {
            self.execute(now, output);
        }
        let Ok(_) = expire_tombstones(&mut self.tables, now);
    }

    /// Gives the engine this node's last configuration, and only the addresses that it holds.
    fn configure(&mut self, now: Millis) {
        let config = Arc::clone(&self.egress.config.borrow());
        self.engine.set_routing(Arc::clone(&config.routing));
        self.engine.set_stir(config.stir.clone());
        self.engine.set_options(now, &config.shared.calls, &config.shared.registrar);
        self.engine.set_utc_offset(self.clock.read().offset);
        self.engine.set_listeners(Arc::new(self.egress.listeners()));
        let disabled = self.raft.state().disabled_trunks();
        let disabled = disabled.outbound().map(|disabled| disabled.trunk.clone());
        self.engine
            .set_excluded_trunks(disabled.chain(config.unusable_trunks().into_keys()).collect());
        let table = self.egress.table.load();
        let held = table.fixed_addresses_of(self.egress.me);
        let lost = &table.addresses() - &held;
        let addresses = Addresses { lost, home: held.first().copied(), ..Addresses::default() };
        self.engine.handle(now, Input::Addresses(Arc::new(addresses)));
    }

    fn execute(&mut self, now: Millis, output: Output) {
        match output {
            Output::Send { flow, bytes } => self.egress.send(flow, bytes, 0),
            Output::Propose(command) => {
                let CallCommand { call, step, .. } = command;
                let outcome = Ok(self.apply(command));
                self.engine.handle(now, Input::Decided { call, step, outcome });
            }
            Output::CatchUp { ticket } => {
                self.engine.handle(now, Input::CaughtUp { ticket, is_current: false });
            }
            // The call goes on with what is cached.
            Output::Query { call, query } => {
                self.engine.handle(now, Input::Queried { call, query })
            }
            Output::Push(push) => {
                self.engine
                    .handle(now, Input::PushFailed { call: push.call, attempt: push.attempt });
            }
            Output::Event(event) => {
                let routing = Arc::clone(&self.egress.config.borrow().routing);
                report::event(&event, &ArcSwap::new(routing));
            }
            // Only INVITEs start anything here, none for an application, and the slot is never lost.
            Output::Register { .. }
            | Output::Standalone { .. }
            | Output::Fetch(_)
            | Output::OrphanedBye { .. } => {}
        }
    }

    fn apply(&mut self, command: CallCommand) -> Reply {
        if let CallChange::Admit(admit) = &command.change {
            if !admit.demand.is_emergency {
                let shortage = LimitReason::Queue;
                let class = "no quorum".into();
                return Reply::Limited(LimitRejection {
                    class,
                    shortage,
                    status: 503,
                    retry_after_ms: 1_000,
                });
            }
            warn!(
                event = "call.isolated", call = %command.call, tenant = %admit.tenant,
                "connecting an emergency call without a quorum; it ends if this node stops"
            );
        }
        self.applied += 1;
        let position = LogPosition { index: self.applied, position: 0 };
        let Ok(reply) = apply(&mut self.tables, position, &command.into(), &mut Vec::new());
        self.tables.interim.clear();
        for cdr in self.tables.cdrs.drain(..) {
            let call = cdr.call;
            if self.cdrs.try_send(cdr).is_err() {
                error!(event = "cdr.not_spooled", %call, "the CDR of an emergency call is lost");
            }
        }
        reply
    }
}

/// Spools the CDRs of these calls, and commits them in order, also those of an earlier process.
pub(crate) async fn commit_cdrs(replica: Replica, mut cdrs: mpsc::Receiver<Cdr>) {
    let spool = match replica.run(|state| state.cdr_spool()).await {
        Ok(Ok(spool)) => Arc::new(Mutex::new(spool)),
        Ok(Err(error)) => {
            return error!(event = "cdr.not_spooled", %error, "cannot read the spooled CDRs");
        }
        Err(_) => return,
    };
    let spooled = tokio::sync::Notify::new();
    let spooling = async {
        while let Some(cdr) = cdrs.recv().await {
            let call = cdr.call;
            let has_space = spool.lock().waiting().len() < MAX_SPOOLED;
            if !has_space || !change(&spool, &replica, move |spool| spool.push(cdr)).await {
                error!(event = "cdr.not_spooled", %call, "the CDR of an emergency call is lost");
            }
            spooled.notify_one();
        }
    };
    let committing = async {
        loop {
            let Some(cdr) = spool.lock().waiting().next().cloned() else {
                spooled.notified().await;
                continue;
            };
            let command = Command::IsolatedCdr(replica.node, Box::new(cdr));
            let is_committed = !replica.raft.is_cut_off()
                && replica.state.format() >= Format::V2
                && replica.commit(&command).await.is_ok();
            if !is_committed || !change(&spool, &replica, |spool| spool.pop(1)).await {
                sleep(IDLE_POLL).await;
            }
        }
    };
    tokio::select! {
        () = spooling => {}
        () = committing => {}
    }
}

/// Changes the spool on a blocking thread. Returns whether that has succeeded.
async fn change(
    spool: &Arc<Mutex<CdrSpool>>,
    replica: &Replica,
    work: impl FnOnce(&mut CdrSpool) -> Result<(), StateError> + Send + 'static,
) -> bool {
    let spool = Arc::clone(spool);
    replica.read(move |_| work(&mut spool.lock())).await.is_ok()
}
