//! What every handler of a call works with: the committed record, the legs, and the means to send
//! and to propose.
//!
//! | module | decides |
//! |---|---|
//! | `then` | what follows the commit of a proposal |
//! | `closing` | until when a call that ends is priced |
//! | `metering` | which tenant a commit counts toward, and whether its quota allows a change |
//! | `caller_wait` | whether the caller may have retried its INVITE elsewhere |
//! | `relocation` | whether a leg is leaving a lost address, so that no request crosses its move |

pub(super) mod caller_wait;
pub(super) mod closing;
pub(super) mod metering;
pub(super) mod relocation;
mod then;

use std::borrow::Cow;
use std::collections::VecDeque;
use std::mem::discriminant;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use caller_wait::CallerWait;
use holdline_guard::{Meter, MeterRate};
use holdline_leg::reply::{self, ErrorResponse, label, reply_flow};
use holdline_leg::{
    ActiveLeg, Leg, LegEnv, LegEvent, LegOutput, LegView, RequestKind, Served, TrunkHosts, dialog,
};
use holdline_model::media::{CallMedia, Digit};
use holdline_model::program::{CallError, Document, Order};
use holdline_model::{
    Aor, CallChange, CallCommand, CallId, CallRecord, Cause, CdrId, Controller, Dial, Dialog,
    EndReason, Epoch, Fallback, Flow, LegId, LocalRequest, Millis, Name, NewTarget, Phase, Side,
    Step, Target, TrunkAttempt, WaitQueue, limits,
};
use holdline_registrar::Registrar;
use holdline_sip::message::{Message, Method, ReceivedRequest, Uri};
use metering::CallMeter;
use serde::{Deserialize, Serialize};

use crate::environment::Environment;
use crate::event::rejected_invite;
use crate::identity::stir::passport;
use crate::media::negotiate::Negotiations;
use crate::media::{self, Planner};
use crate::rejection::Rejection;
use crate::rejection::recent::RejectedRequests;
use crate::{DropReason, Event, Output, Query, RejectReason};
pub(super) use then::{DialReason, RecorderStep, Then};

/// The rate at which each end may change a call: 2 per second with a burst of 30.
const CHANGES: MeterRate = MeterRate::new(2, 30);

/// The maximum number of calls of one engine that wait for a [`Query`]. Further calls continue
/// without the result.
const MAX_QUERIES: usize = 1_024;

/// The maximum number of orders that wait for one call. Further ones are rejected.
const MAX_ORDERS: usize = 8;

/// A leg whose received requests note where they were relayed.
pub(crate) type CallLeg = Leg<Relayed>;

/// The outgoing half of a relayed request.
#[derive(Clone, Debug)]
pub(crate) struct Relayed {
    pub(super) to: LegId,
    pub(super) sent_cseq: u32,
    /// For a PRACK, the callee's RSeq.
    pub(super) rseq: Option<u32>,
    /// Our credentials header, if the request was challenged.
    pub(super) authorization: Option<String>,
    /// The sender has canceled this re-INVITE.
    pub(super) is_canceled: bool,
}

/// A REFER that the engine has routed.
#[derive(Clone, Debug)]
pub(crate) struct Referred {
    pub(crate) leg: LegId,
    pub(crate) request: ReceivedRequest,
    pub(crate) party: Result<Dial, Cause>,
}

/// A call's request to route one of its number's forwards.
#[derive(Clone, Debug)]
pub(crate) struct Unreached {
    /// The step of the call when it asked.
    pub(super) step: Step,
    /// The last target, which has failed.
    pub(crate) attempt: u16,
    pub(crate) fallback: Fallback,
    /// Its failure response or its silence.
    pub(super) trigger: CallEvent,
}

/// An order of the API whose outcome has not been reported.
#[derive(Clone, Debug)]
pub(crate) struct PendingOrder {
    pub(crate) id: u64,
    pub(crate) order: Order,
    /// For a transfer, the new party as the engine has routed it.
    pub(crate) party: Option<Result<Dial, CallError>>,
    /// Until this time the order may wait for a transaction of its call.
    pub(crate) wait_until: Millis,
}

/// An input that may need a commit. A call has at most one proposal in flight, and events wait for
/// it, so that proposals follow the order of events.
#[derive(Clone, Debug)]
pub(crate) enum CallEvent {
    Request(LegId, ReceivedRequest),
    Response(LegId, RequestKind, Message),
    /// The target with this index did not respond in time, or not finally after a CANCEL.
    Silent(u16),
    /// Our 2xx to an INVITE was not acknowledged.
    AckMissing(LegId, Served),
    /// A peer no longer has its dialog (481), or has stopped responding (408).
    Gone(LegId, u16),
    /// Our own re-INVITE with this CSeq number could not be sent (430), or got no response (408).
    OfferLost(LegId, u32, u16),
    /// A message from the peer of a leg that has to move has arrived on this flow.
    Seen(LegId, Flow),

    /// An administrator hangs up.
    HangUp,
    /// The engine has routed a REFER that the switch carries out.
    Referred(Box<Referred>),
    /// See [`crate::Input::Fetched`].
    Fetched(u16, Result<Document, String>),
    /// The engine has routed the script's next party, when the call was at this step.
    Routed(Step, Box<Result<Dial, CallError>>),
    /// The engine has routed a forward of the dialed number.
    Forwarded(Box<(Unreached, Result<Dial, Cause>)>),
    /// The engine has looked for servers to replace the peer of this leg.
    Rescue(LegId, Box<Result<Dial, Cause>>),
    /// Our NOTIFY with this CSeq number has this final status, or 408 after a timeout.
    Notified(LegId, u32, u16),
    /// Another call asks to replace one end of this one.
    Link(Box<ReceivedRequest>),
    /// See [`crate::Input::InviteCopied`].
    Copied {
        copy: u64,
        arrived: Millis,
        is_served: bool,
    },
    /// See [`crate::Input::MediaTimedOut`].
    MediaTimedOut,
    /// See [`crate::Input::Digit`].
    Digit(Digit),
}

impl CallEvent {
    /// Returns the leg if the event is a 2xx to its initial INVITE.
    fn answered_leg(&self) -> Option<LegId> {
        let Self::Response(leg, RequestKind::Invite, response) = self else { return None };
        matches!(response.status(), Some(200..=299)).then_some(*leg)
    }

    /// Returns whether a peer retransmits the event if it is dropped.
    const fn is_retransmitted(&self) -> bool {
        matches!(self, Self::Request(..) | Self::Response(..))
    }
}

/// A borrowed [`CallEvent`]. A [`Then`] keeps the parts of a message's event apart.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Trigger<'a> {
    Request(LegId, &'a ReceivedRequest),
    Response(LegId, RequestKind, &'a Message),
    /// An event that is neither a request nor a response.
    Other(&'a CallEvent),
}

impl<'a> Trigger<'a> {
    pub(super) fn of(event: &'a CallEvent) -> Self {
        if let CallEvent::Request(leg, request) = event {
            Self::Request(*leg, request)
        } else if let CallEvent::Response(leg, kind, response) = event {
            Self::Response(*leg, *kind, response)
        } else {
            Self::Other(event)
        }
    }

    pub(super) fn to_event(self) -> CallEvent {
        match self {
            Self::Request(leg, request) => CallEvent::Request(leg, request.clone()),
            Self::Response(leg, kind, response) => CallEvent::Response(leg, kind, response.clone()),
            Self::Other(event) => event.clone(),
        }
    }

    pub(super) fn bye(self) -> Option<&'a Message> {
        let Self::Request(_, request) = self else { return None };
        Some(&request.message).filter(|message| *message.method() == Method::Bye)
    }

    /// Returns whether both events would cause the same proposal, as a retransmission does.
    fn is_duplicate_of(self, other: Trigger<'_>) -> bool {
        use CallEvent as E;
        match (self, other) {
            (Self::Request(leg, one), Trigger::Request(other_leg, other)) => {
                let one = one.message.cseq();
                let other = other.message.cseq();
                (leg, one.number, one.method) == (other_leg, other.number, other.method)
            }
            (Self::Response(leg, kind, one), Trigger::Response(other_leg, other_kind, other)) => {
                let is_final = one.status() >= Some(200);
                (leg, kind, one.status(), one.to().tag)
                    == (other_leg, other_kind, other.status(), other.to().tag)
                    && (is_final || one == other)
            }
            (Self::Other(one), Trigger::Other(other)) => match (one, other) {
                (E::Silent(one), E::Silent(other)) | (E::Fetched(one, _), E::Fetched(other, _)) => {
                    one == other
                }
                (E::AckMissing(leg, key), E::AckMissing(other_leg, other)) => {
                    (leg, key) == (other_leg, other)
                }
                (E::OfferLost(one, ..), E::OfferLost(other, ..))
                | (E::Seen(one, _), E::Seen(other, _)) => one == other,
                (E::Digit(_), _) => false,
                _ => discriminant(one) == discriminant(other),
            },
            (Self::Request(..) | Self::Response(..) | Self::Other(_), _) => false,
        }
    }
}

/// The queues that all calls of an engine share.
#[derive(Debug)]
pub(crate) struct Outbox {
    pub(crate) outputs: VecDeque<Output>,
    /// A peer to which a request that was too large for UDP could not be sent over TCP.
    pub(crate) without_tcp: Option<SocketAddr>,
    /// A REFER whose target the engine is to route for this call and leg.
    pub(crate) referred: Option<Box<(CallId, LegId, ReceivedRequest)>>,
    /// A call whose script's next party the engine is to route.
    pub(crate) scripted: Option<CallId>,
    /// A call for which the engine is to route a forward of its number.
    pub(crate) unreached: Option<Box<(CallId, Unreached)>>,
    /// A call and its leg for whose dead peer the engine is to find other servers, and whether this is the
    /// first try.
    pub(crate) rescued: Option<(CallId, LegId, bool)>,
    /// The peers that have lost a dialog, each with when it was last known to have it.
    pub(crate) lost_dialogs: Vec<(Flow, Millis)>,
    /// The timeouts and events of the call that is being handled.
    pub(super) timeouts: VecDeque<(LegId, LegEvent)>,
    pub(super) events: VecDeque<CallEvent>,
    /// Events that wait for their call's proposal or query.
    pub(crate) waiting: WaitQueue<CallId, CallEvent>,
    /// Events that wait for the result of a query.
    pub(crate) queries: WaitQueue<CallId, (Query, CallEvent)>,
    /// Orders that wait for their call, or for their own commit.
    pub(crate) orders: WaitQueue<CallId, PendingOrder>,
    pub(super) announcer: crate::media::announcements::Announcer,
    pub(crate) rejected: RejectedRequests,
}

impl Default for Outbox {
    fn default() -> Self {
        Self {
            outputs: VecDeque::new(),
            without_tcp: None,
            referred: None,
            scripted: None,
            unreached: None,
            rescued: None,
            lost_dialogs: Vec::new(),
            timeouts: VecDeque::new(),
            events: VecDeque::new(),
            // The limit applies per call, and only to events that are retransmitted.
            waiting: WaitQueue::new("proposal", usize::MAX),
            queries: WaitQueue::new("dns", MAX_QUERIES),
            orders: WaitQueue::new("order", usize::MAX).max_per_key(MAX_ORDERS),
            announcer: crate::media::announcements::Announcer::default(),
            rejected: RejectedRequests::default(),
        }
    }
}

impl LegOutput for Outbox {
    fn request(&mut self, flow: Flow, bytes: Bytes) {
        self.outputs.push_back(Output::Send { flow, bytes });
    }

    fn response(&mut self, flow: Flow, method: &'static str, status: u16, bytes: Bytes) {
        self.outputs.push_back(Output::Send { flow, bytes });
        self.event(Event::ResponseSent { method, class: status / 100 });
    }

    fn timeout(&mut self, leg: LegId, event: LegEvent) {
        self.timeouts.push_back((leg, event));
    }
}

impl Outbox {
    pub(crate) fn event(&mut self, event: Event) {
        self.outputs.push_back(Output::Event(event));
    }

    pub(crate) fn dropped(&mut self, reason: DropReason) {
        self.event(Event::Dropped { reason });
    }

    /// Sends a response without a transaction.
    pub(crate) fn reply(&mut self, request: &ReceivedRequest, status: u16, bytes: Bytes) {
        let ReceivedRequest { flow, message } = request;
        self.response(reply_flow(message, *flow), label(message.method()), status, bytes);
    }

    /// Rejects a request without a transaction.
    pub(crate) fn reject(&mut self, request: &ReceivedRequest, rejection: Rejection) {
        let Rejection { error, reason } = rejection;
        let ReceivedRequest { flow, message } = request;
        self.rejected.note(message, rejection);
        self.event(Event::RequestRejected { reason, method: label(message.method()), flow: *flow });
        self.register_failed(request, error.status(), reason.as_str(), reason.end_reason());
        self.reply(request, error.status(), reply::reject(message, *flow, error));
    }

    /// Rejects a new request from a known tenant and trunk. An INVITE counts as a rejected call.
    pub(crate) fn reject_call(
        &mut self,
        request: &ReceivedRequest,
        tenant: &Name,
        trunk: &Name,
        rejection: Rejection,
    ) {
        let Rejection { error, reason } = rejection;
        if reason.fails_the_call() {
            self.count_rejected(&request.message, tenant, trunk, reason.as_str(), error.status());
        }
        self.reject(request, rejection);
    }

    /// Reports a rejected call if the request is an INVITE.
    pub(crate) fn count_rejected(
        &mut self,
        request: &Message,
        tenant: &Name,
        trunk: &Name,
        reason: &'static str,
        status: u16,
    ) {
        if *request.method() == Method::Invite {
            let call = rejected_invite(request, tenant, trunk, reason, status);
            self.event(Event::CallRejected(Box::new(call)));
        }
    }

    /// Reports the failure of a request if it is a REGISTER.
    pub(crate) fn register_failed(
        &mut self,
        ReceivedRequest { flow, message }: &ReceivedRequest,
        status: u16,
        cause: &'static str,
        reason: EndReason,
    ) {
        if *message.method() == Method::Register && message.to().tag.is_none() {
            let uri = Uri::parse(message.to().uri).ok();
            let user = uri.and_then(|uri| Aor::new(uri.user?, uri.host).ok());
            let flow = *flow;
            let request = message.bytes().clone();
            self.event(Event::RegisterFailed { user, flow, request, status, cause, reason });
        }
    }

    /// Drops everything that is queued for a call.
    pub(crate) fn forget(&mut self, call: CallId) {
        self.timeouts.clear();
        self.events.clear();
        self.waiting.take(&call);
        self.queries.take(&call);
        self.abandon_orders(call);
    }

    /// Reports that this node cannot decide the orders of a call.
    pub(crate) fn abandon_orders(&mut self, call: CallId) {
        for PendingOrder { id, .. } in self.orders.take(&call) {
            self.event(Event::Ordered { call, id, result: Err(CallError::Unavailable) });
        }
    }
}

pub(crate) const NO_DIALOG: Rejection = RejectReason::NoDialog.with(ErrorResponse::NoDialog);
pub(super) const OVERLAPPING: Rejection =
    RejectReason::Overlapping.with(ErrorResponse::Overlapping);
pub(super) const TOO_MANY: Rejection =
    RejectReason::TooManyRequests.with(ErrorResponse::Overlapping);

/// The surroundings of a call while it handles one input.
#[derive(Debug)]
pub(crate) struct Ctx<'a> {
    pub(crate) now: Millis,
    pub(crate) env: &'a Environment,
    pub(crate) users: &'a Registrar,
    pub(crate) out: &'a mut Outbox,
}

/// What a call is waiting for, and what it has yet to commit.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Agenda {
    /// The epoch in which we own the slot.
    pub(super) epoch: Epoch,
    #[serde(with = "holdline_leg::absent")]
    pub(super) proposal: Option<Box<Proposal>>,
    /// When to stop waiting for the result of a query.
    pub(super) query_until: Option<Millis>,
    /// When to propose changes that a takeover may safely lose, such as ringing or a received ACK.
    pub(super) lazy_commit_at: Option<Millis>,
    /// Deadlines are paused until this time, because the last proposal was rejected unexpectedly.
    pub(super) hold_until: Option<Millis>,
    /// The timings of the targets while a party is being dialed. They travel with the next proposal.
    pub(super) attempts: Vec<TrunkAttempt>,
    /// The Q.850 cause in the caller's CANCEL.
    pub(super) q850: Option<u8>,
    /// The last step at which the relay was found able to carry the call.
    pub(super) media_checked: Step,
    /// When an event that had to wait last blocked the call again, or a query ended.
    pub(super) busy_until: Millis,
    /// When a BYE last reached the call while no other was waiting.
    pub(super) bye_received_at: Millis,
    /// A BYE has had no effect. A redelivered copy has the same time of arrival, although the call went
    /// on, so that time no longer counts.
    pub(super) has_ignored_bye: bool,
    /// The leg of a carrier that seems to be dead, and its last sign of life, at which the price stops.
    pub(super) last_sign: Option<(LegId, Millis)>,
    pub(super) caller_wait: CallerWait,
    changes: [Meter; 2],
    pub(super) meter: CallMeter,
}

/// The proposal in flight.
#[derive(Debug)]
pub(crate) struct Proposal {
    pub(super) command: CallCommand,
    pub(super) then: Then,
    /// When to retry the proposal, if its outcome is unknown.
    pub(super) retry_at: Option<Millis>,
    pub(super) retries: u32,
}

impl Agenda {
    /// Returns the agenda of a call before it has an epoch and a quota.
    pub(super) fn of(record: &CallRecord) -> Self {
        let attempts = if record.is_dialing() { record.attempts.to_vec() } else { Vec::new() };
        Self { attempts, caller_wait: CallerWait::of(record), ..Self::default() }
    }

    pub(super) const fn is_blocked(&self) -> bool {
        self.proposal.is_some() || self.query_until.is_some()
    }

    /// Returns the time from which a BYE counts, or `None` if that is when it is handled.
    ///
    /// A peer can keep its call busy, and talk on while that delays its BYE. This delay is therefore
    /// added to the arrival. The time that the BYE took to reach the call is not.
    pub(super) fn bye_counts_from(&self, bye: &Message) -> Option<Millis> {
        let arrived = bye.arrived().filter(|_| !self.has_ignored_bye)?;
        Some(arrived.plus_ms(self.busy_until.since(self.bye_received_at.max(arrived))))
    }

    /// Returns the BYEs of a call that wait for their commit or behind one.
    pub(super) fn queued_byes<'a>(
        &'a self,
        out: &'a Outbox,
        call: CallId,
    ) -> impl Iterator<Item = (LegId, &'a ReceivedRequest)> {
        self.queued(out, call).filter_map(|event| {
            let Trigger::Request(leg, request) = event else { return None };
            event.bye().map(|_| (leg, request))
        })
    }

    /// Returns the events of a call that wait for their commit or behind one, oldest first.
    pub(super) fn queued<'a>(
        &'a self,
        out: &'a Outbox,
        call: CallId,
    ) -> impl Iterator<Item = Trigger<'a>> {
        let deciding = self.proposal.as_ref().and_then(|proposal| proposal.then.trigger());
        deciding.into_iter().chain(out.waiting.get(&call).map(Trigger::of))
    }
}

/// A call while it handles one input. The record changes only between inputs, by a commit.
#[derive(Debug)]
pub(crate) struct Scope<'a> {
    pub(super) now: Millis,
    pub(super) env: &'a Environment,
    pub(super) users: &'a Registrar,
    pub(super) out: &'a mut Outbox,
    pub(super) record: &'a CallRecord,
    pub(super) legs: &'a mut Vec<CallLeg>,
    pub(super) agenda: &'a mut Agenda,
}

impl<'a> Scope<'a> {
    /// Returns a leg to act on. Its running state is created on first use.
    pub(super) fn leg(&mut self, id: LegId) -> ActiveLeg<'_, Relayed> {
        let view = self.view(id);
        let index = self.legs.iter().position(|leg| leg.id == id).unwrap_or_else(|| {
            self.legs.push(Leg::new(view, false));
            self.legs.len() - 1
        });
        let Environment { options, routing, .. } = self.env;
        let env =
            LegEnv { now: self.now, timers: options.timers, routing, large: self.env.large() };
        let leg = &mut self.legs[index];
        let lost = &self.env.addresses.lost;
        let is_left = |local| view.dialog().is_some_and(|dialog| dialog.flow.local != local);
        leg.peer
            .connection
            .take_if(|connection| lost.contains(&connection.local) && is_left(connection.local));
        ActiveLeg { leg, view, env, out: self.out }
    }

    /// Returns the running state of a leg, if it has any.
    pub(super) fn state(&self, id: LegId) -> Option<&CallLeg> {
        self.legs.iter().find(|leg| leg.id == id)
    }

    pub(super) fn view(&self, id: LegId) -> LegView<'a> {
        let Environment { addresses, listeners, routing, .. } = self.env;
        LegView::of(self.record, id).at(addresses, listeners, routing).with(media::keys(self.env))
    }

    pub(super) fn is_finished(&self) -> bool {
        self.record.phase == Phase::Finished
    }

    /// Returns whether the call is a tombstone that may have left the replicated state.
    pub(super) fn has_expired(&self) -> bool {
        self.record.end.as_ref().is_some_and(|end| self.now.since(end.at) >= limits::TOMBSTONE_MS)
    }

    /// Returns the dialog in which requests are relayed on a leg. See [`dialog_of`].
    pub(super) fn dialog(&self, id: LegId) -> Option<Cow<'a, Dialog>> {
        dialog_of(self.record, self.legs, id, self.env.hosts())
    }

    /// Returns the remote target that a target refresh sets on a leg, if it changes (RFC 3261
    /// section 12.2). `flow` is `None` for a response.
    pub(super) fn new_target(
        &self,
        id: LegId,
        message: &Message,
        flow: Option<Flow>,
    ) -> Option<NewTarget> {
        // A user's device may change networks, but a trunk's hosts are known.
        let is_trunk =
            self.record.dialog(id).is_some() && self.view(id).trunk().as_str() != Target::USERS;
        if flow.is_some_and(|came| is_trunk && !self.is_from_peer(id, came)) {
            return None;
        }
        let known = self.dialog(id)?;
        let reach = self.view(id).reach(self.env.hosts());
        dialog::new_target(&known, message, flow.unwrap_or(known.flow), reach)
    }

    /// Returns whether a message that arrived on `came` is from the peer of a confirmed leg.
    pub(super) fn is_from_peer(&self, id: LegId, came: Flow) -> bool {
        // A request has just been observed, so its own connection proves nothing.
        let dialog = self.record.dialog(id).map(|dialog| dialog.flow);
        dialog.is_some() && is_from(self.env, self.view(id), came, dialog, None)
    }

    /// Returns the reservation of a CSeq number for a request of our own.
    pub(super) fn next_request(&mut self, to: LegId) -> LocalRequest {
        let source = self.record.opposite(to).and_then(|from| self.state(from));
        let seen = source.map_or(0, |leg| leg.peer.seen_cseq);
        let cseq = self.record.dialog(to).map_or(0, |dialog| self.leg(to).leg.next_cseq(dialog));
        LocalRequest { to, cseq, seen }
    }

    /// Returns whether a request that was relayed to a leg still awaits its response.
    ///
    /// A request of our own must not overtake it, because the peer would then reject its lower CSeq
    /// number (RFC 3261 section 12.2.2).
    pub(super) fn is_relaying_to(&self, to: LegId) -> bool {
        let mut served = self.legs.iter().flat_map(Leg::all_served);
        served.any(|transaction| {
            transaction.is_pending() && transaction.note.as_ref().is_some_and(|note| note.to == to)
        })
    }

    /// Returns whether the rate limit of a leg and the quota of its tenant allow one more change. Each
    /// change costs a commit, so a single peer could otherwise saturate the cluster.
    pub(super) fn may_change(&mut self, leg: LegId) -> bool {
        self.over_quota_until(Some(leg)).is_none() && self.may_move(leg)
    }

    /// Returns when to try again if a tenant's quota forbids a change. `actor` is the leg whose peer
    /// asks for it, or `None` for the script or an order. Its tenant is charged from now on.
    pub(super) fn over_quota_until(&mut self, actor: Option<LegId>) -> Option<Millis> {
        self.agenda.meter.actor = actor;
        self.agenda.meter.retry_at(self.env, self.users, self.now, self.record)
    }

    /// Like [`Self::may_change`], for the move of a leg, which no quota stops.
    pub(super) fn may_move(&mut self, leg: LegId) -> bool {
        let side = self.record.side_of(leg).unwrap_or(Side::Callee);
        side.of_mut(&mut self.agenda.changes).take(self.now.0.saturating_mul(1_000_000), CHANGES)
    }

    /// Returns whether the peer of `from` may make that of `to` call a third party.
    ///
    /// The other party would pay for that call, and a carrier would place it on our account. A
    /// customer may therefore direct only the users and the equipment of its own tenant.
    pub(super) fn may_direct(&self, from: LegId, to: LegId) -> bool {
        let record = self.record;
        let routing = &self.env.routing;
        let user_tenant =
            |leg| record.user_of(leg).and_then(|user| self.users.tenant_of(&format!("sip:{user}")));
        let legs = [from, to];
        let Some((from, to)) = record.trunk_of(from).zip(record.trunk_of(to)) else { return true };
        if [from, to].iter().all(|trunk| trunk.as_str() == Target::USERS) {
            // A call that the number table has forwarded belongs to the number's owner.
            let is_foreign = record.terms().is_some_and(|terms| terms.decision.has_foreign_caller);
            let is_own = |leg| {
                (leg == LegId::Inbound && !is_foreign)
                    || user_tenant(leg).as_ref() == Some(&record.admission.tenant)
            };
            // The admission no longer shows who the users are once the call has been transferred.
            return record.transfers.is_none() && legs.into_iter().all(is_own);
        }
        let [sender, receiver] = legs.map(|leg| match routing.trunk(record.trunk_of(leg)?) {
            Some(trunk) => Some(trunk.tenant.clone()),
            None => user_tenant(leg),
        });
        let is_same_tenant = sender.is_some() && sender == receiver;
        let is_allowed = match [from, to].map(|party| routing.is_carrier(party)) {
            [true, false] => true,
            [false, true] => false,
            [true, true] | [false, false] => is_same_tenant,
        };
        is_allowed && routing.may_direct(record, from, to)
    }

    /// Returns the cause for a call whose caller has not taken up the answer. A caller can put off the
    /// timeout of its ACK by restarting its INVITE, so a call that has outlasted one timeout is billed.
    pub(super) fn cause_if_unwanted(&self, cause: Cause) -> Cause {
        let timers = self.env.options.timers;
        let most_ms = timers.transaction_timeout_ms() + u64::from(timers.t2_ms());
        let answer = self.record.answer.as_ref();
        let is_short = answer.is_none_or(|answer| self.now.since(answer.at) <= most_ms);
        let is_abandoned = self.agenda.caller_wait.may_have_left && is_short;
        if is_abandoned { EndReason::Abandoned.cause(cause.status) } else { cause }
    }

    /// Sends the 200 to a BYE or CANCEL. A response to a CANCEL should carry the same tag as the
    /// response to its INVITE (RFC 3261 section 9.2).
    pub(super) fn reply_ok(&mut self, request: &ReceivedRequest) {
        let bytes =
            reply::ok(&request.message, request.flow, &self.record.identifiers().caller_tag());
        self.out.reply(request, 200, bytes);
    }

    /// Returns the DNS query for the next hop in a message, unless its result is known.
    pub(super) fn next_hop_query(&self, leg: LegId, message: &Message) -> Option<Query> {
        let name = dialog::next_hop_name(message, self.view(leg).invite_flow().transport)?;
        (!self.env.names.is_fresh(&name)).then(|| {
            let domain = self.record.user_of(leg).map(|user| user.domain().into());
            let peer = domain.or_else(|| self.record.trunk_of(leg).cloned());
            Query::Dns(name, peer.unwrap_or_default())
        })
    }

    /// Starts resolving the next hop in an accepted message, so that its dialog need not wait.
    pub(super) fn prefetch(&mut self, leg: LegId, message: &Message) {
        if let Some(query) = self.next_hop_query(leg, message) {
            self.out.outputs.push_back(Output::Query { call: self.record.call, query });
        }
    }

    /// Queues an event of this call.
    pub(super) fn push(&mut self, event: CallEvent) {
        self.out.events.push_back(event);
    }

    /// Returns the oldest event of this call.
    pub(super) fn pop(&mut self) -> Option<CallEvent> {
        self.out.waiting.pop(&self.record.call).or_else(|| self.out.events.pop_front())
    }

    /// Returns whether a provisional response to an INVITE waits for a commit or behind one.
    pub(super) fn has_queued_provisional(&self) -> bool {
        self.agenda.queued(self.out, self.record.call).any(|event| {
            matches!(event, Trigger::Response(_, RequestKind::Invite, response) if response.status() < Some(200))
        })
    }

    /// Lets the remaining events wait until the call is no longer blocked.
    pub(super) fn park(&mut self) {
        let call = self.record.call;
        while let Some(event) = self.out.events.pop_front() {
            let querying = self.out.queries.get(&call).map(|query| Trigger::of(&query.1));
            let mut known = self.agenda.queued(self.out, call).chain(querying);
            if known.any(|other| other.is_duplicate_of(Trigger::of(&event))) {
                continue;
            }
            drop(known);
            let waiting = &mut self.out.waiting;
            // A caller that fills the queue must not delay the answers that it has to pay for.
            let is_first_answer = event.answered_leg().is_some_and(|leg| {
                waiting.get(&call).all(|other| other.answered_leg() != Some(leg))
            });
            let is_full = !is_first_answer
                && waiting.get(&call).count() >= self.env.options.max_waiting.get();
            if (is_full && event.is_retransmitted()) || waiting.push(call, event).is_err() {
                self.out.dropped(DropReason::QueueFull);
            }
        }
    }

    /// Returns the planner of the call's media, if this node has a relay.
    pub(super) fn planner<'b>(&'b self, record: &'b CallRecord) -> Option<Planner<'b>> {
        let env = self.env;
        env.media.is_some().then(|| Planner { env, directory: &*self.users.directory, record })
    }

    /// See [`Planner::assign`].
    pub(super) fn assign_ports(&self, record: &CallRecord, media: &mut CallMedia, streams: u8) {
        if let Some(planner) = self.planner(record) {
            planner.assign(media, streams);
        }
    }

    /// Returns the relay's addresses, ports and descriptions after a change, if they change too.
    pub(super) fn media_after(&self, change: &CallChange) -> Option<CallMedia> {
        use CallChange as C;
        let adds_party =
            matches!(change, C::Dial(_) | C::Attempt(_) | C::Redial(_) | C::Woken(_) | C::Link(_));
        let is_relayed = self.record.media.is_some() && !matches!(change, C::End(_) | C::Fail(_));
        self.env.media.as_ref().filter(|_| adds_party || is_relayed)?;
        let record = self.record;
        // A failover to known targets does not need the changed record to stay direct.
        if let (C::Attempt(attempt), None) = (change, &record.media)
            && attempt.targets.is_empty()
            && !self
                .planner(record)?
                .is_needed_by_any(record.round_from(attempt.index).map(LegId::Outbound))
        {
            return None;
        }
        // The targets that already ring have the caller's own SDP.
        if let (C::Woken(_), None) = (change, &record.media)
            && record.pending().any(|attempt| record.asleep(attempt).is_none())
        {
            return None;
        }
        let mut next = record.clone();
        next.change(change, self.now, CdrId::default());
        let planner = self.planner(&next)?;
        let mut media = next.media.as_deref().cloned().or_else(|| planner.start())?;
        // A draining anchor goes on relaying until the peers have followed.
        let is_useless = planner.env.addresses.is_dead(media.anchor) || media.legs.is_empty();
        if is_useless && matches!(change, C::Relocated(_) | C::Redial(_) | C::Dial(_)) {
            planner.leave_lost_anchor(&mut media);
        }
        if let C::OfferAnswered(answer) = change {
            media.outdated.retain(|leg| *leg != answer.leg || answer.status >= 300);
        }
        planner.assign(&mut media, 0);
        Negotiations { record: &next, media: &mut media }.follow(record, change);
        Some(media).filter(|media| next.media.as_deref() != Some(media))
    }

    /// Signs the target to which a change moves on again, if its signature has become too old.
    fn renew_signature(&mut self, change: &mut CallChange) {
        let record = self.record;
        if let CallChange::Attempt(attempt) = change {
            let known = record.targets.get(usize::from(attempt.index));
            let next = attempt.targets.first().or(known);
            attempt.renewed = next.and_then(|target| self.renewed(target)).map(Box::new);
            return;
        }
        let next = if let CallChange::Redial(targets) = change {
            targets.first_mut()
        } else if let CallChange::BranchFailed(failed) = change {
            failed.retry.as_mut()
        } else if let CallChange::Dial(party) = change
            && party.is_rescue()
        {
            party.targets.first_mut()
        } else {
            None
        };
        if let Some(next) = next
            && let Some(renewed) = self.renewed(next)
        {
            *next = renewed;
        }
    }

    fn renewed(&mut self, target: &Target) -> Option<Target> {
        let utc = self.env.utc_offset.to_utc(self.now);
        let (renewed, kind) = passport::renewed(self.env.stir.as_deref()?, utc, target)?;
        self.out.event(Event::Signed { kind, has_key: true });
        Some(renewed)
    }

    /// Proposes a change, with the ports and the signature that it needs. `then` follows its
    /// commit.
    pub(super) fn propose(&mut self, mut change: CallChange, then: Then) {
        self.renew_signature(&mut change);
        let media = self.media_after(&change);
        self.propose_with(change, media, then);
    }

    /// Returns whether a leg could not be moved, and its peer's BYE would go to a dead address.
    pub(super) fn is_stranded(&self, leg: LegId) -> bool {
        let failed = self.record.leg(leg).filter(|leg| leg.relocation.has_failed());
        let former = failed.and_then(|leg| leg.former.as_ref());
        former.is_some_and(|path| self.env.addresses.is_dead(path.contact))
    }

    /// Like [`Self::propose`], for media that is already planned.
    pub(super) fn propose_with(
        &mut self,
        change: CallChange,
        media: Option<CallMedia>,
        then: Then,
    ) {
        debug_assert!(self.agenda.proposal.is_none(), "a call has one proposal in flight");
        let record = self.record;
        let observed = self.agenda.attempts.as_slice();
        let is_new = record.is_dialing() && *record.attempts != *observed;
        let trigger = then.trigger();
        let arrived = if matches!(change, CallChange::Admit(_)) {
            Some(self.agenda.caller_wait.since)
        } else if let Then::ReleaseSurplus { response, .. } = &then {
            response.arrived()
        } else {
            let bye = trigger.and_then(Trigger::bye);
            bye.and_then(|bye| self.agenda.bye_counts_from(bye))
        };
        // The limit bounds the error if the first node's clock was wrong.
        let waited_ms = arrived.map_or(0, |at| self.now.since(at).min(limits::TOMBSTONE_MS));
        let arrived = Millis(self.now.0.saturating_sub(waited_ms));
        let closing = closing::of(self, &change, trigger, arrived);
        let media = media.or_else(|| closing::media(record, closing));
        let lacks_ports = media.as_ref().is_some_and(CallMedia::lacks_ports);
        let relay = self.env.media.as_ref().filter(|_| lacks_ports);
        let command = CallCommand {
            call: record.call,
            epoch: self.agenda.epoch,
            step: record.step.next(),
            at: self.now,
            waited_ms: u32::try_from(waited_ms).unwrap_or_default(),
            change,
            attempts: is_new.then(|| observed.into()),
            media: media.map(Arc::new),
            ports: relay.map(|relay| relay.ports.clone()),
            closing,
        };
        let is_prompted = matches!(then, Then::Renumber { .. } | Then::SendDigit { .. });
        if !metering::is_own_work(&command.change, is_prompted) {
            self.agenda.meter.charge(self.env, self.users, self.now, record, &command.change);
        }
        self.out.outputs.push_back(Output::Propose(command.clone()));
        self.agenda.proposal =
            Some(Box::new(Proposal { command, then, retry_at: None, retries: 0 }));
    }
}

/// Returns whether a message that arrived on `came` is from the peer of a leg. `dialog` is the flow
/// of the dialog to which the message belongs, and `latest` the peer's latest connection, if any.
pub(super) fn is_from(
    env: &Environment,
    view: LegView<'_>,
    came: Flow,
    dialog: Option<Flow>,
    latest: Option<Flow>,
) -> bool {
    let went = dialog.unwrap_or_else(|| view.invite_flow());
    let is_host = |flow: Flow| flow.peer.ip().to_canonical() == came.peer.ip().to_canonical();
    let is_as_safe = (!went.transport.is_reliable() || came.transport.is_reliable())
        && (!went.transport.is_secure() || came.transport.is_secure());
    is_as_safe
        && ([went, view.invite_flow()].into_iter().chain(latest).any(is_host)
            || env.sources(came).contains(view.trunk()))
}

/// Returns whether the callee is being dialed on behalf of an inbound leg.
pub(super) fn is_bridging(record: &CallRecord) -> bool {
    record.phase == Phase::Inviting && record.controller == Controller::Bridge
}

/// Returns our tag in the caller's dialog that corresponds to a target's response.
pub(super) fn caller_tag(record: &CallRecord, attempt: u16, response: &Message) -> String {
    record.caller_tag(attempt, response.to().tag.unwrap_or_default())
}

/// Builds the dialog that a target's response creates. It skips the CSeq numbers that requests
/// relayed in an early dialog may have used.
pub(super) fn callee_dialog(
    record: &CallRecord,
    attempt: u16,
    response: &Message,
    hosts: TrunkHosts<'_>,
) -> Option<Dialog> {
    let mut dialog =
        LegView::of(record, LegId::Outbound(attempt)).outbound_dialog(response, hosts)?;
    let had_dialog = record.early_of(attempt).is_some_and(|early| !early.response.is_empty());
    if had_dialog || record.legs.iter().any(|leg| leg.session.is_some()) {
        dialog.skip_uncommitted();
    }
    Some(dialog)
}

/// Returns the committed provisional response that created the early dialogs of a ringing call.
pub(super) fn early_response(record: &CallRecord) -> Option<Message> {
    let early = record.early_of(record.attempt).filter(|_| is_bridging(record))?;
    Message::parse(early.response.clone()).ok()
}

/// Returns the confirmed dialog of a leg or, while the call rings, its committed early one.
pub(super) fn dialog_of<'a>(
    record: &'a CallRecord,
    legs: &[CallLeg],
    id: LegId,
    hosts: TrunkHosts<'_>,
) -> Option<Cow<'a, Dialog>> {
    if let Some(dialog) = record.dialog(id) {
        return Some(Cow::Borrowed(dialog));
    }
    let view = LegView::of(record, id);
    let early = early_response(record)?;
    Some(Cow::Owned(match record.side_of(id)? {
        Side::Caller => {
            let invite = legs.iter().find_map(|leg| leg.served(Served::Invite))?;
            let tag = caller_tag(record, record.attempt, &early);
            view.inbound_dialog(&invite.request.message, &tag, hosts)
        }
        Side::Callee => view.retargeted(callee_dialog(record, record.attempt, &early, hosts)?),
    }))
}
