//! The machine of one call: two dialogs, back to back (RFC 3261 sections 12 to 15).
//!
//! Its state is the committed record plus the transactions that run; every change of the record is proposed first, and
//! what may be said only after it is said when it is decided. By state: [`inviting`], [`established`] (answered or
//! confirmed), [`finished`]. By input: `in_dialog`, `responses`, `tick`. What goes through from one dialog to the
//! other: `relay`, `reinvite`. What follows from a commit: `committed`. It does not find calls for messages (the engine
//! does) and does not build messages ([`crate::messages`] does).
//!
//! Invariant: at most one proposal is in flight.
//! Invariant: everything sent is a function of the committed record and of the message answered.

mod alive;
mod attempts;
mod restarted;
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
mod party;
mod prack;
mod recover;
mod reinvite;
mod reinvite_response;
mod relay;
mod responses;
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
    Admit, CallChange, CallCommand, CallId, CallRecord, Epoch, Flow, Millis, Name, Phase, Side, Step,
};
use holdline_sip::message::Message;
use holdline_sip::transaction::InviteServerInput;

use crate::call_table::CallWaits;
use crate::messages;
use crate::reach::{PeerReach, TrunkHosts};
use crate::redirect::Redirected;
use crate::capacity::CapacityGuard;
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

/// What a call needs from outside while it handles something.
#[derive(Debug)]
pub(crate) struct Ctx<'a> {
    /// The time.
    pub(crate) now: Millis,
    /// Limits and times.
    pub(crate) options: &'a CallOptions,
    /// Where names lead.
    pub(crate) names: &'a dyn Names,
    /// The trunks.
    pub(crate) routing: &'a Routing,
    /// What is too large for UDP.
    pub(crate) large: LargeRequests<'a>,
    /// Where outputs go, in order.
    pub(crate) out: &'a mut VecDeque<Output>,
}

impl<'a> Ctx<'a> {
    /// Whose hosts are whose.
    pub(crate) const fn hosts(&self) -> Option<TrunkHosts<'a>> {
        Some(TrunkHosts { routing: self.routing, names: self.names })
    }

    /// Who we are to a trunk.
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

/// A proposal whose outcome is awaited.
#[derive(Debug)]
struct PendingChange {
    command: CallCommand,
    /// What it was made for; answered once it is decided.
    trigger: Option<CallEvent>,
    /// When it is made again, its outcome being unknown.
    retry_at: Option<Millis>,
    /// How often it has been made again.
    retries: u32,
}

/// One call.
#[derive(Debug)]
pub(crate) struct Call {
    /// As committed; before the admission is, as it will be.
    record: CallRecord,
    /// The epoch in which we own the slot.
    epoch: Epoch,
    /// Where answers to the caller's INVITE go.
    reply_to: Flow,
    proposal: Option<Box<PendingChange>>,
    waiting: EventQueue,
    /// What this owner knows of the caller and of the callee.
    parties: [Party; 2],
    set_up: SetUp,
    /// The caller's ACK for the callee's 2xx.
    ack: LateAck,
    /// The ACK for the answer to the last re-INVITE.
    reinvite_ack: LateAck,
    /// When what may be lost (`ringing`, an ACK that came) is proposed, unless something else is before.
    lazy_commit_at: Option<Millis>,
    /// No deadline proposes anything before: the last proposal was refused.
    hold_until: Option<Millis>,
    transactions: Transactions,
    /// Until when numbers may come out of order, because a predecessor passed some on.
    tolerate_reordering_until: Option<Millis>,
    /// Requests that were to be passed on and were refused, the last one first.
    rejected: Vec<RejectedRequest>,
    /// Its sides are users of two tenants, as far as that matters yet.
    pub(crate) has_two_tenants: bool,
    /// What it takes of the node's room; `None` until the engine knows it.
    pub(crate) capacity: Option<CapacityGuard>,
}

impl Call {
    /// Proposes the admission of a call.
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

    /// What is known of a side beside the record.
    pub(crate) fn party(&self, side: Side) -> &Party {
        side.of(&self.parties)
    }

    fn party_mut(&mut self, side: Side) -> &mut Party {
        side.of_mut(&mut self.parties)
    }

    /// Takes as much room as it needs now.
    pub(crate) fn update_usage(&mut self) {
        let exchanges = self.transactions.relayed.iter();
        let passing = exchanges.map(|it| it.request.message.bytes().len() + it.answer.len()).sum();
        if let Some(capacity) = &mut self.capacity {
            capacity.follow(&self.record, passing);
        }
    }

    /// The record as last committed.
    pub(crate) const fn record(&self) -> &CallRecord {
        &self.record
    }

    /// What waits in it.
    pub(crate) fn waits(&self) -> CallWaits {
        let limit = usize::from(self.set_up.release_at.is_some());
        CallWaits { proposal: self.waiting.len(), limit }
    }

    /// Whether the admission is committed.
    pub(crate) fn is_admitted(&self) -> bool {
        self.record.step > Step(0)
    }

    /// Whether the call is over and only answers retransmissions.
    pub(crate) fn is_finished(&self) -> bool {
        self.record.phase == Phase::Finished
    }

    /// The call's INVITE came again (same branch).
    pub(crate) fn invite_retransmitted(&mut self, ctx: &mut Ctx<'_>, flow: Flow) {
        if flow.transport.is_reliable() {
            // It comes again because its connection broke: what answers it goes over the new one.
            self.reply_to = flow;
            self.record_flow(Side::Caller, flow);
        }
        if !self.is_admitted() {
            // Rule one: the caller keeps repeating its INVITE until the admission is committed.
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

    /// The caller's CANCEL of its INVITE.
    pub(crate) fn cancel(&mut self, ctx: &mut Ctx<'_>, request: ReceivedRequest) {
        self.push(ctx, CallEvent::Cancel(request));
    }

    /// Where a target redirects the call, if that is to be followed.
    pub(crate) fn redirected(&mut self, to: Option<(u16, Redirected)>) {
        self.set_up.redirected = to.or(self.set_up.redirected.take());
    }

    /// The same as a call that another one goes on as: its caller was told to wait.
    pub(crate) const fn into_successor(mut self) -> Self {
        self.set_up.has_responded = true;
        self
    }

    /// How the caller's INVITE came, the last time over a connection.
    pub(crate) const fn caller_flow(&self) -> Flow {
        let flow = self.record.admission.flow;
        if flow.transport.is_reliable() { self.reply_to } else { flow }
    }

    /// Where a side may have its requests sent.
    fn reach<'s>(&'s self, ctx: &Ctx<'s>, side: Side) -> PeerReach<'s> {
        let party = self.record.trunk(side).map_or(USERS, Name::as_str);
        PeerReach { party, hosts: ctx.hosts() }
    }

    /// Whether a side may change something, which takes a commit: whoever does so without end would otherwise take the
    /// cluster's time.
    fn may_change(&mut self, ctx: &Ctx<'_>, side: Side) -> bool {
        self.party_mut(side).changes.take(ctx.now.0.saturating_mul(1_000_000), CHANGES)
    }

    /// A side's message came over a connection: requests to it go over the same.
    fn record_flow(&mut self, side: Side, flow: Flow) {
        if flow.transport.is_reliable() {
            self.party_mut(side).last_flow = Some(flow);
        }
    }

    /// How a request within a dialog goes: over the connection that its peer was last heard over, if
    /// the record would use one of the same kind from the same host, else as the record says.
    fn flow_to(&self, side: Side, recorded: Flow) -> Flow {
        let is_same_peer = |last_flow: &Flow| {
            last_flow.transport == recorded.transport && last_flow.peer.ip() == recorded.peer.ip()
        };
        self.party(side).last_flow.filter(is_same_peer).unwrap_or(recorded)
    }

    /// An administrator hangs up.
    pub(crate) fn hang_up(&mut self, ctx: &mut Ctx<'_>) {
        self.push(ctx, CallEvent::HangUp);
    }

    /// Puts work into the queue and does what can be done.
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

    /// Works until a proposal is in flight or nothing is left to do.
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

    /// Something happened that may be lost: it is proposed later, with that of other calls, unless
    /// the call has gone on by then. All calls share the same moments, so that one entry carries
    /// them all.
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

/// How often each side may change a call, and each user its bindings: 30 times at once, then twice a second.
pub(crate) const CHANGES: MeterRate = MeterRate::new(2, 30);
