//! The state machine of one call: two dialogs, back to back (RFC 3261 sections 12 to 15).
//!
//! Its state is the committed record plus the running transactions. Every change to the record is
//! proposed first, and messages that depend on the change are sent only after it is committed.
//!
//! - By phase: [`inviting`], [`established`] (answered or confirmed), [`finished`].
//! - By input: `in_dialog`, `responses`, `tick`.
//! - Relaying between the dialogs: `relay`, `reinvite`.
//! - Actions after a commit: `committed`.
//!
//! The engine matches messages to calls, and [`crate::messages`] builds the messages.
//!
//! Invariant: at most one proposal is in flight.
//!
//! Invariant: every message sent is a function of the committed record and of the message that
//! triggered it.

mod alive;
mod attempts;
mod branch;
mod call_event;
mod challenged;
mod committed;
mod decided;
mod early_dialog;
mod established;
mod finished;
mod forks;
mod in_dialog;
mod inviting;
mod limited;
mod merged;
mod party;
mod prack;
mod recover;
mod reinvite;
mod reinvite_response;
mod relay;
mod responses;
mod restarted;
mod sent;
mod set_up;
mod tick;
mod transact;
mod transactions;
mod trunk_outcome;

use std::collections::VecDeque;

use bytes::Bytes;
use holdline_guard::MeterRate;
use holdline_model::{
    Admit, CallChange, CallCommand, CallId, CallRecord, Epoch, Flow, Millis, Name, Phase, Side,
    Step,
};
use holdline_sip::message::Message;
use holdline_sip::transaction::InviteServerInput;

use crate::call_table::CallWaits;
use crate::capacity::CapacityGuard;
use crate::messages;
use crate::reach::{PeerReach, TrunkHosts};
use crate::redirect::Redirected;
use crate::udp_mtu::LargeRequests;
use crate::{CallOptions, DropReason, Event, Output, USERS};
use holdline_routing::TrunkCredentials;
use holdline_routing::{Names, Routing};

pub(crate) use call_event::ReceivedRequest;
pub(crate) use decided::CallFate;
pub(crate) use party::Party;
pub(crate) use sent::CallPeer;

use call_event::{CallEvent, EnqueueOutcome, EventQueue};
use relay::RejectedRequest;
use set_up::{LateAck, SetUp};
use transactions::Transactions;

/// The environment of a call while it handles one input.
#[derive(Debug)]
pub(crate) struct Ctx<'a> {
    pub(crate) now: Millis,
    pub(crate) options: &'a CallOptions,
    /// DNS results.
    pub(crate) names: &'a dyn Names,
    pub(crate) routing: &'a Routing,
    /// Trunk health, which counts the trial calls.
    pub(crate) trunks: &'a holdline_routing::TrunksView,
    /// The policy for requests that are too large for UDP.
    pub(crate) large: LargeRequests<'a>,
    /// The engine's output queue.
    pub(crate) out: &'a mut VecDeque<Output>,
}

impl<'a> Ctx<'a> {
    /// Returns the lookup of trunk hosts, for validating next hops.
    pub(crate) const fn hosts(&self) -> Option<TrunkHosts<'a>> {
        Some(TrunkHosts { routing: self.routing, names: self.names })
    }

    /// Returns our credentials for a trunk.
    pub(crate) fn credentials(&self, trunk: &Name) -> Option<&'a TrunkCredentials> {
        self.routing.trunk(trunk)?.policy.credentials.as_ref()
    }

    pub(crate) fn send(&mut self, flow: Flow, bytes: Bytes) {
        self.out.push_back(Output::Send { flow, bytes });
    }

    pub(crate) fn event(&mut self, event: Event) {
        self.out.push_back(Output::Event(event));
    }

    pub(crate) fn dropped(&mut self, reason: DropReason) {
        self.event(Event::Dropped { reason });
    }
}

/// The proposal in flight.
#[derive(Debug)]
struct PendingChange {
    command: CallCommand,
    /// The event that caused the proposal, acted on after the commit.
    trigger: Option<CallEvent>,
    /// When to retry the proposal, if its outcome is unknown.
    retry_at: Option<Millis>,
    retries: u32,
}

/// The state machine of one call.
#[derive(Debug)]
pub(crate) struct Call {
    /// The committed record or, until the admission is committed, the proposed one.
    record: CallRecord,
    /// The epoch in which we own the slot.
    epoch: Epoch,
    /// The flow for responses to the caller's INVITE.
    reply_to: Flow,
    proposal: Option<Box<PendingChange>>,
    waiting: EventQueue,
    /// Unreplicated state of the caller and the callee.
    parties: [Party; 2],
    set_up: SetUp,
    /// The ACK state of the initial INVITE.
    ack: LateAck,
    /// The ACK state of the latest re-INVITE.
    reinvite_ack: LateAck,
    /// When to propose changes that a takeover may safely lose, such as ringing or a received ACK.
    lazy_commit_at: Option<Millis>,
    /// Deadlines are paused until this time, because the last proposal was rejected unexpectedly.
    hold_until: Option<Millis>,
    transactions: Transactions,
    /// Until this time CSeq numbers may arrive out of order, because a previous owner may have
    /// relayed them.
    tolerate_reordering_until: Option<Millis>,
    /// Recent requests that were rejected instead of relayed, newest first.
    rejected: Vec<RejectedRequest>,
    /// The sides are users of different tenants. Evaluated only when a REFER or a redirect arrives.
    pub(crate) has_two_tenants: bool,
    /// The call's share of the node's capacity. `None` until the call is in the call table.
    pub(crate) capacity: Option<CapacityGuard>,
}

impl Call {
    /// Creates a call and proposes its admission.
    pub(crate) fn admit(
        ctx: &mut Ctx<'_>,
        call: CallId,
        epoch: Epoch,
        admit: Admit,
        invite: Message,
    ) -> Self {
        let reply_to = messages::reply_flow(&invite, admit.flow);
        let record = CallRecord::admitted(call, Step(0), epoch, ctx.now, &admit);
        let mut this = Self::around(record, epoch, Some(Box::new(invite)), reply_to);
        this.propose(ctx, CallChange::Admit(Box::new(admit)), None);
        this
    }

    fn around(
        record: CallRecord,
        epoch: Epoch,
        invite: Option<Box<Message>>,
        reply_to: Flow,
    ) -> Self {
        let is_withheld = invite.as_deref().is_some_and(messages::is_withheld);
        let seen_cseq = match &record.answer {
            Some(answer) => [answer.caller.remote_cseq, answer.callee.remote_cseq],
            None => [record.admission.cseq, 0],
        };
        let mut parties = seen_cseq.map(|seen_cseq| Party { seen_cseq, ..Party::default() });
        Side::Caller.of_mut(&mut parties).is_withheld = is_withheld;
        let attempts =
            if record.phase == Phase::Inviting { record.attempts.to_vec() } else { Vec::new() };
        Self {
            record,
            epoch,
            reply_to,
            proposal: None,
            waiting: EventQueue::default(),
            parties,
            set_up: SetUp { invite, attempts, ..SetUp::default() },
            ack: LateAck::default(),
            reinvite_ack: LateAck::default(),
            lazy_commit_at: None,
            hold_until: None,
            transactions: Transactions::default(),
            tolerate_reordering_until: None,
            rejected: Vec::new(),
            has_two_tenants: false,
            capacity: None,
        }
    }

    /// Returns the unreplicated state of a side.
    pub(crate) fn party(&self, side: Side) -> &Party {
        side.of(&self.parties)
    }

    fn party_mut(&mut self, side: Side) -> &mut Party {
        side.of_mut(&mut self.parties)
    }

    /// Updates the memory charged to this call.
    pub(crate) fn update_usage(&mut self) {
        let exchanges = self.transactions.relayed.iter();
        let passing = exchanges.map(|it| it.request.message.bytes().len() + it.answer.len()).sum();
        if let Some(capacity) = &mut self.capacity {
            capacity.follow(&self.record, passing);
        }
    }

    /// Returns the record as last committed.
    pub(crate) const fn record(&self) -> &CallRecord {
        &self.record
    }

    /// Returns the queue depths of this call.
    pub(crate) fn waits(&self) -> CallWaits {
        let limit = usize::from(self.set_up.release_at.is_some());
        CallWaits { proposal: self.waiting.len(), limit }
    }

    /// Returns whether the admission is committed.
    pub(crate) fn is_admitted(&self) -> bool {
        self.record.step > Step(0)
    }

    /// Returns whether the call is a tombstone.
    pub(crate) fn is_finished(&self) -> bool {
        self.record.phase == Phase::Finished
    }

    /// Handles a retransmission of the initial INVITE.
    pub(crate) fn invite_retransmitted(&mut self, ctx: &mut Ctx<'_>, flow: Flow) {
        if flow.transport.is_reliable() {
            // A retransmission over a connection means that the old one broke. Respond on the new
            // one.
            self.reply_to = flow;
            self.record_flow(Side::Caller, flow);
        }
        if !self.is_admitted() {
            // Commit before you speak: without a 100 the caller keeps retransmitting, so a new
            // owner would still receive the INVITE.
            ctx.dropped(DropReason::Absorbed);
            return;
        }
        if self.record.phase == Phase::Inviting && !self.set_up.has_responded {
            self.send_trying(ctx);
            return;
        }
        if let Some(server) = &mut self.transactions.caller {
            server.handle(ctx.now, InviteServerInput::Invite);
            self.drain_caller(ctx);
        }
    }

    /// Handles the caller's CANCEL of the initial INVITE.
    pub(crate) fn cancel(&mut self, ctx: &mut Ctx<'_>, request: ReceivedRequest) {
        self.push(ctx, CallEvent::Cancel(request));
    }

    /// Stores the resolved destination of a target's redirect, if it is to be followed.
    pub(crate) fn redirected(&mut self, to: Option<(u16, Redirected)>) {
        self.set_up.redirected = to.or(self.set_up.redirected.take());
    }

    /// Marks this call as the successor of a redirected one, whose caller already has a provisional
    /// response.
    pub(crate) const fn into_successor(mut self) -> Self {
        self.set_up.has_responded = true;
        self
    }

    /// Returns the flow of the caller's INVITE: the latest connection if the transport is reliable.
    pub(crate) const fn caller_flow(&self) -> Flow {
        let flow = self.record.admission.flow;
        if flow.transport.is_reliable() { self.reply_to } else { flow }
    }

    /// Returns the policy that restricts a side's next hop.
    fn reach<'s>(&'s self, ctx: &Ctx<'s>, side: Side) -> PeerReach<'s> {
        let party = self.record.trunk(side).map_or(USERS, Name::as_str);
        PeerReach { party, hosts: ctx.hosts() }
    }

    /// Charges one change against a side's rate limit and returns whether it is allowed. Each
    /// change costs a commit, so a single peer could otherwise saturate the cluster.
    fn may_change(&mut self, ctx: &Ctx<'_>, side: Side) -> bool {
        self.party_mut(side).changes.take(ctx.now.0.saturating_mul(1_000_000), CHANGES)
    }

    /// Remembers the connection on which a side's message arrived, to reuse it for requests.
    fn record_flow(&mut self, side: Side, flow: Flow) {
        if flow.transport.is_reliable() {
            self.party_mut(side).last_flow = Some(flow);
        }
    }

    /// Returns the flow for an in-dialog request: the side's latest connection if it has the
    /// recorded transport and host, otherwise the recorded flow.
    fn flow_to(&self, side: Side, recorded: Flow) -> Flow {
        let is_same_peer = |last_flow: &Flow| {
            last_flow.transport == recorded.transport && last_flow.peer.ip() == recorded.peer.ip()
        };
        self.party(side).last_flow.filter(is_same_peer).unwrap_or(recorded)
    }

    /// Ends the call at an administrator's request.
    pub(crate) fn hang_up(&mut self, ctx: &mut Ctx<'_>) {
        self.push(ctx, CallEvent::HangUp);
    }

    /// Queues an event and runs the state machine.
    fn push(&mut self, ctx: &mut Ctx<'_>, work: CallEvent) {
        self.enqueue(ctx, work);
        self.run(ctx);
    }

    fn enqueue(&mut self, ctx: &mut Ctx<'_>, work: CallEvent) {
        let deciding = self.proposal.as_ref().and_then(|proposal| proposal.trigger.as_ref());
        match self.waiting.push(work, deciding, ctx.options.max_waiting.get()) {
            EnqueueOutcome::Waiting | EnqueueOutcome::Repeated => {}
            EnqueueOutcome::Full => ctx.dropped(DropReason::QueueFull),
        }
    }

    /// Processes events and deadlines until a proposal is in flight or nothing is left.
    pub(crate) fn run(&mut self, ctx: &mut Ctx<'_>) {
        while self.proposal.is_none() {
            if let Some(work) = self.waiting.pop() {
                match self.record.phase {
                    Phase::Inviting => self.work_inviting(ctx, work),
                    Phase::Answered | Phase::Confirmed => self.work_established(ctx, work),
                    Phase::Finished => self.work_finished(ctx, work),
                }
            } else if !self.propose_what_is_due(ctx) {
                break;
            }
        }
    }

    /// Schedules a lazy commit for a change that a takeover may safely lose. It is skipped if the
    /// call has moved on by then. The time is aligned across all calls, so that their changes share
    /// one log entry.
    fn schedule_lazy_commit(&mut self, ctx: &Ctx<'_>) {
        let every = Millis::from(ctx.options.lazy_commit_interval).0;
        let due = match ctx.now.0.checked_div(every) {
            Some(moments) => Millis(moments.saturating_add(2).saturating_mul(every)),
            None => ctx.now,
        };
        self.lazy_commit_at.get_or_insert(due);
    }

    fn is_lazy_commit_due(&self, now: Millis) -> bool {
        self.lazy_commit_at.is_some_and(|at| at <= now)
    }

    fn propose(&mut self, ctx: &mut Ctx<'_>, change: CallChange, trigger: Option<CallEvent>) {
        let command = CallCommand {
            call: self.record.call,
            epoch: self.epoch,
            step: self.record.step.next(),
            at: ctx.now,
            change,
            attempts: self.new_attempts(),
        };
        ctx.out.push_back(Output::Propose(command.clone()));
        self.proposal =
            Some(Box::new(PendingChange { command, trigger, retry_at: None, retries: 0 }));
    }
}

/// The rate at which a side may change a call: 2 per second with a burst of 30.
const CHANGES: MeterRate = MeterRate::new(2, 30);
