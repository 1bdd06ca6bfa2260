//! A request outside a call: a MESSAGE, a NOTIFY without a subscription, or a subscription.
//!
//! It has legs like a call. `relay` passes requests between them, and `watch` serves the dialog
//! event package on the inbound leg alone. A handler changes the record in place, and this module
//! holds every message back until the record that it was built from is committed.
//!
//! The record does not contain the initial request. Until that has a final response its sender
//! retransmits it, and a successor then builds the same outbound requests from it.
//!
//! Invariant: no message leaves while an earlier change to the record is uncommitted.

mod relay;
mod watch;

use std::sync::Arc;

use bytes::Bytes;
use holdline_guard::{BYTES_PER_COMMIT, Meter, MeterRate, TenantQuota, WorkKind};
use holdline_leg::header_policy::{TrustBoundary, filter_headers};
use holdline_leg::reply::{ErrorResponse, label, status_of};
use holdline_leg::{ActiveLeg, Leg, LegEnv, LegEvent, LegView, RequestKind, Served, dialog};
use holdline_model::{
    CallIdentifier, Dialog, Epoch, Flow, IdentifierKind, LegId, Millis, Rejection, Reply,
    StandaloneChange, StandaloneCommand, StandaloneRecord, Step, SubscriptionBounds,
    SubscriptionEnd, SubscriptionState, Target, limits,
};
use holdline_routing::Trust;
use holdline_sip::header::event::event_package;
use holdline_sip::message::{Builder, HeaderName, Message, Method, ReceivedRequest};

use super::scope::{TOO_MANY, is_from};
use super::{CallFate, Ctx, NO_DIALOG};
use crate::environment::capacity::{CapacityGuard, Originator, bytes_of};
use crate::{DropReason, Event, Output, RejectReason, Undecided};

pub(crate) use watch::DIALOG_INFO;

/// The rate of requests within one subscription: 2 per second with a burst of 30.
const REQUESTS: MeterRate = MeterRate::new(2, 30);

/// The memory of a record that the limits on their number allow for. The rest counts as call memory.
const USUAL_BYTES: usize = 4 << 10;

/// The maximum number of messages that wait for a commit. Their peers retransmit the rest.
const MAX_HELD: usize = 64;

/// The `Retry-After` value when a limit on the number of records is reached. Ended ones count for
/// this long.
const FULL: ErrorResponse =
    ErrorResponse::Limited { status: 503, retry_after_ms: limits::TOMBSTONE_MS };

/// An input for a [`Standalone`].
#[derive(Debug)]
pub(crate) enum StandaloneInput {
    /// The initial request, or its retransmission.
    Initial(ReceivedRequest),
    /// A request with our To tag.
    Request(ReceivedRequest),
    /// A response with one of our branches.
    Response(LegId, RequestKind, Flow, Message),
    /// The transport could not send a request.
    Unsent(LegId, RequestKind, Method),
    Decided(Step, Result<Reply, Undecided>),
    Tick,
}

/// The state of one request outside a call on its owner.
#[derive(Debug)]
pub(crate) struct Standalone {
    /// May be ahead of the replicated record.
    record: StandaloneRecord,
    /// Each received request notes the CSeq number with which it was relayed.
    legs: Vec<Leg<u32>>,
    /// Set while the initial request waits for its targets.
    dialing: Option<Box<relay::Dialing>>,
    /// When the watched user's calls are compared with the last NOTIFY.
    check_at: Option<Millis>,
    requests: Meter,
    commits: Commits,
    /// Set once the record has been larger than [`USUAL_BYTES`].
    capacity: Option<Box<CapacityGuard>>,
}

/// The progress of replicating the record.
#[derive(Debug, Default)]
struct Commits {
    epoch: Epoch,
    /// Set until the record is known to be stored.
    bounds: Option<SubscriptionBounds>,
    /// The record has a change that messages depend on and that no proposal contains.
    is_dirty: bool,
    /// When to retry a proposal, or to commit a change that nothing depends on.
    at: Option<Millis>,
    retries: u32,
    /// The number of `held` messages that the proposal in flight releases.
    in_flight: Option<usize>,
    is_removing: bool,
    held: Vec<(Flow, Bytes)>,
}

impl Standalone {
    /// Starts with a record that is yet to be committed within `bounds`.
    pub(crate) fn new(record: StandaloneRecord, epoch: Epoch, bounds: SubscriptionBounds) -> Self {
        let commits = Commits { epoch, bounds: Some(bounds), is_dirty: true, ..Commits::default() };
        Self { commits, ..Self::recover(record, epoch) }
    }

    /// Continues a record that a previous owner committed.
    pub(crate) fn recover(record: StandaloneRecord, epoch: Epoch) -> Self {
        let commits = Commits { epoch, ..Commits::default() };
        let requests = Meter::default();
        Self {
            record,
            legs: Vec::new(),
            dialing: None,
            check_at: None,
            requests,
            commits,
            capacity: None,
        }
    }

    pub(crate) const fn record(&self) -> &StandaloneRecord {
        &self.record
    }

    /// Schedules a look at the watched user's calls.
    pub(crate) fn check_by(&mut self, at: Millis) {
        self.check_at = Some(self.check_at.map_or(at, |earlier| earlier.min(at)));
    }

    pub(crate) fn next_timer(&self) -> Option<Millis> {
        let Commits { at, in_flight, is_removing, .. } = self.commits;
        let commit = at.filter(|_| in_flight.is_none());
        if is_removing {
            return commit;
        }
        let dialing = self.dialing.as_ref().map(|dialing| dialing.until);
        let own = [commit, dialing, self.watch_timer(), self.remove_at()];
        own.into_iter().flatten().chain(self.legs.iter().filter_map(Leg::next_timer)).min()
    }

    /// Returns when the record is removed, unless something is still in progress.
    fn remove_at(&self) -> Option<Millis> {
        let is_idle = self.legs.iter().all(Leg::is_idle)
            && self.commits.in_flight.is_none()
            && self.watch_timer().is_none();
        is_idle.then(|| self.record.expires.plus_ms(limits::TOMBSTONE_MS))
    }

    pub(crate) fn handle(&mut self, cx: &mut Ctx<'_>, input: StandaloneInput) -> CallFate {
        let mut start = cx.out.outputs.len();
        match input {
            StandaloneInput::Decided(step, outcome) => {
                if matches!(self.decided(cx, step, outcome), CallFate::Forget) {
                    return CallFate::Forget;
                }
                start = cx.out.outputs.len();
            }
            StandaloneInput::Tick => {
                for id in self.legs.iter().map(|leg| leg.id).collect::<Vec<_>>() {
                    self.leg(cx, id).tick();
                }
            }
            _ if self.commits.is_removing => cx.out.dropped(DropReason::Waiting),
            StandaloneInput::Initial(request) => self.initial(cx, request),
            StandaloneInput::Request(request) => self.request(cx, request),
            StandaloneInput::Response(leg, kind, flow, message) => {
                self.response(cx, leg, kind, flow, message);
            }
            StandaloneInput::Unsent(leg, RequestKind::Invite, _) => self.unsent(cx, leg),
            StandaloneInput::Unsent(leg, kind, method) => {
                cx.out.without_tcp = self.leg(cx, leg).on_unsent(kind, &method);
            }
        }
        while let Some((leg, event)) = cx.out.timeouts.pop_front() {
            // A refresh that times out leaves the subscription as it is (RFC 6665 section 4.1.2.2).
            if let LegEvent::TimedOut { method: Method::Notify, .. } = event
                && leg == LegId::Inbound
            {
                self.end(cx, SubscriptionEnd::TimedOut);
            }
        }
        if !self.commits.is_removing {
            self.run_dialing(cx);
            self.run_watch(cx);
        }
        if self.remove_at().is_some_and(|at| at <= cx.now) && !self.commits.is_removing {
            self.end(cx, SubscriptionEnd::Expired);
            self.commits.is_removing = true;
            self.commits.is_dirty = true;
        }
        self.commit(cx, start);
        CallFate::Keep
    }

    /// Holds back the messages from `start` on if they depend on a commit, and proposes the record.
    fn commit(&mut self, cx: &mut Ctx<'_>, start: usize) {
        let commits = &mut self.commits;
        if commits.is_dirty || commits.in_flight.is_some() {
            for output in cx.out.outputs.split_off(start) {
                let Output::Send { flow, bytes } = output else {
                    cx.out.outputs.push_back(output);
                    continue;
                };
                let message = (flow, bytes);
                if commits.held.len() < MAX_HELD && !commits.held.contains(&message) {
                    commits.held.push(message);
                }
            }
        }
        let is_due =
            commits.at.is_some_and(|at| at <= cx.now) || commits.is_dirty && commits.retries == 0;
        if !is_due || commits.in_flight.is_some() {
            return;
        }
        commits.is_dirty = false;
        commits.at = None;
        commits.in_flight = Some(commits.held.len());
        let call = &mut self.record.call;
        call.step = call.step.next();
        call.epoch = commits.epoch;
        let id = call.call;
        let step = call.step;
        let change = match commits.bounds {
            _ if commits.is_removing => StandaloneChange::Remove,
            Some(bounds) => StandaloneChange::Create(self.record.clone(), bounds),
            None => StandaloneChange::Update(self.record.clone()),
        };
        let command = Box::new(StandaloneCommand { id, epoch: commits.epoch, change });
        cx.out.outputs.push_back(Output::Standalone { step, command });
        self.charge(cx);
    }

    /// Returns the quota of the sender's tenant, if it has one.
    fn quota(&self, cx: &Ctx<'_>) -> Option<Arc<TenantQuota>> {
        let admission = &self.record.call.admission;
        cx.env.quota_of(&admission.tenant, &admission.trunk)
    }

    /// Charges a proposal of the record, and its memory, to the sender's tenant.
    fn charge(&mut self, cx: &Ctx<'_>) {
        let Some(quota) = self.quota(cx) else { return };
        let bytes = bytes_of(&self.record.call);
        // A retry is not the tenant's doing.
        if self.commits.retries == 0 {
            quota.charge(cx.now, 1 + bytes / BYTES_PER_COMMIT);
        }
        let excess = bytes.saturating_sub(USUAL_BYTES);
        if excess > 0 && self.capacity.is_none() {
            let tenant = Originator::Tenant(self.record.call.admission.tenant.clone());
            self.capacity = Some(Box::new(cx.env.capacity.guard(tenant, Some(quota))));
        }
        if let Some(capacity) = &mut self.capacity {
            capacity.set_bytes(excess);
        }
    }

    /// Returns whether the tenant's quota forbids a request within the subscription. An exhausted rate
    /// marks the tenant as limited. A request that is certain to end the subscription is always allowed.
    fn throttle(&self, cx: &Ctx<'_>, request: &Message) -> bool {
        let is_last = self.record.watch().is_some() && request.expires() == Some(0);
        self.quota(cx).filter(|_| !is_last).is_some_and(|quota| {
            quota.wait(cx.now, WorkKind::Maintenance).is_some()
                || cx.env.capacity.is_outgrown_by(&quota)
        })
    }

    fn decided(
        &mut self,
        cx: &mut Ctx<'_>,
        step: Step,
        outcome: Result<Reply, Undecided>,
    ) -> CallFate {
        let commits = &mut self.commits;
        let Some(covered) = commits.in_flight.take_if(|_| step == self.record.call.step) else {
            cx.out.dropped(DropReason::StrayDecision);
            return CallFate::Keep;
        };
        match outcome {
            Err(Undecided) => {
                commits.at = Some(cx.now + cx.env.options.retry_pause(commits.retries));
                commits.is_dirty = true;
                commits.retries = commits.retries.saturating_add(1);
                CallFate::Keep
            }
            Ok(Reply::Rejected(why)) => {
                let rejection = match why == Rejection::Suspended {
                    true => RejectReason::Suspended.with(ErrorResponse::Forbidden),
                    false => RejectReason::TooManySubscriptions.with(FULL),
                };
                let key = Served::Other(self.record.call.admission.cseq);
                let initial = self.state(LegId::Inbound).and_then(|leg| leg.served(key));
                if let Some(initial) = initial.filter(|_| self.commits.bounds.is_some()) {
                    cx.out.reject(&initial.request, rejection);
                }
                CallFate::Forget
            }
            Ok(_) if commits.is_removing => CallFate::Forget,
            Ok(_) => {
                commits.bounds = None;
                commits.retries = 0;
                let covered = if commits.is_dirty { covered } else { commits.held.len() };
                let later = commits.held.split_off(covered);
                let sends = std::mem::replace(&mut commits.held, later).into_iter();
                cx.out.outputs.extend(sends.map(|(flow, bytes)| Output::Send { flow, bytes }));
                CallFate::Keep
            }
        }
    }

    /// Handles the initial request. A successor gets here when its sender retransmits it.
    fn initial(&mut self, cx: &mut Ctx<'_>, request: ReceivedRequest) {
        let key = Served::Other(request.message.cseq().number);
        if self.state(LegId::Inbound).is_some_and(|leg| leg.served(key).is_some()) {
            return self.leg(cx, LegId::Inbound).on_retransmission(key, &request);
        }
        let content = request.message.clone();
        self.leg(cx, LegId::Inbound).serve(key, request, None);
        match self.subscription_state() {
            None | Some(SubscriptionState::Pending) => self.dial(cx, content),
            Some(SubscriptionState::Active | SubscriptionState::Ended(_)) => self.accept(cx, key),
        }
    }

    /// Handles a request within a subscription.
    fn request(&mut self, cx: &mut Ctx<'_>, request: ReceivedRequest) {
        let tag = request.message.to().tag.and_then(|tag| CallIdentifier::from_tag(tag.as_bytes()));
        let Some(tag) = tag.filter(|tag| self.record.call.identifiers().has(tag)) else {
            return cx.out.dropped(DropReason::Forged);
        };
        let method = request.message.method().clone();
        let cseq = request.message.cseq().number;
        let (leg, expected) = match tag.kind == IdentifierKind::CallerTag {
            true => (Some(LegId::Inbound), Method::Subscribe),
            false => (self.notifier(cx, &request), Method::Notify),
        };
        let is_ours = |leg: &LegId| {
            let view = LegView::of(&self.record.call, *leg);
            view.dialog().is_some() && view.is_dialog_of(&request.message)
        };
        let Some(leg) = leg.filter(is_ours).filter(|_| method == expected) else {
            if matches!(method, Method::Ack) {
                return cx.out.dropped(DropReason::StrayAck);
            }
            return cx.out.reject(&request, NO_DIALOG);
        };
        if !super::sender::accepts(cx.env, cx.out, &self.record.call, leg, &request) {
            return;
        }
        let key = Served::Other(cseq);
        let state = &*self.leg(cx, leg).leg;
        let is_known = state.served(key).is_some();
        let seen = state.peer.seen_cseq;
        if is_known {
            return self.leg(cx, leg).on_retransmission(key, &request);
        }
        // A subscription that the switch serves itself is checked before each NOTIFY.
        if self.record.watch().is_none()
            && !cx.users.directory.has_tenant(&self.record.call.admission.tenant)
        {
            self.end(cx, SubscriptionEnd::Terminated);
            return cx.out.reject(&request, NO_DIALOG);
        }
        // An equal number is the retransmission of a request that a previous owner received.
        let rejection = match self.subscription_state() {
            Some(SubscriptionState::Active) if cseq < seen => {
                Some(RejectReason::OldCSeq.with(ErrorResponse::InternalError))
            }
            Some(SubscriptionState::Active) if !self.is_subscribed_to(&request.message) => {
                Some(RejectReason::BadEvent.with(ErrorResponse::BadEvent))
            }
            Some(SubscriptionState::Active) if self.throttle(cx, &request.message) => {
                Some(RejectReason::OverQuota.with(ErrorResponse::Overlapping))
            }
            Some(SubscriptionState::Active) => {
                let now_ns = cx.now.0.saturating_mul(1_000_000);
                (!self.requests.take(now_ns, REQUESTS)).then_some(TOO_MANY)
            }
            Some(SubscriptionState::Ended(_)) if cseq == seen && leg == LegId::Inbound => {
                self.leg(cx, leg).serve(key, request, None);
                return self.accept(cx, key);
            }
            // The subscriber has responded to this final NOTIFY.
            Some(SubscriptionState::Ended(
                SubscriptionEnd::Expired | SubscriptionEnd::Terminated,
            )) if cseq == seen => {
                let mut leg = self.leg(cx, leg);
                leg.serve(key, request, None);
                return leg.respond_with(key, 200);
            }
            Some(SubscriptionState::Pending | SubscriptionState::Ended(_)) | None => {
                Some(NO_DIALOG)
            }
        };
        if let Some(rejection) = rejection {
            return cx.out.reject(&request, rejection);
        }
        self.retarget(cx, leg, &request.message, Some(request.flow));
        let state = self.leg(cx, leg).leg;
        state.observe(request.flow, &request.message);
        state.peer.seen_cseq = cseq;
        if let Some(dialog) = self.dialog_mut(leg) {
            dialog.remote_cseq = cseq;
        }
        if self.record.watch().is_some() {
            self.refresh(cx, request);
        } else {
            self.forward(cx, leg, request);
        }
    }

    fn response(
        &mut self,
        cx: &mut Ctx<'_>,
        id: LegId,
        kind: RequestKind,
        flow: Flow,
        message: Message,
    ) {
        let call = &self.record.call;
        let branch = message
            .top_via()
            .branch
            .and_then(|branch| CallIdentifier::from_branch(branch.as_bytes()));
        if !branch.is_some_and(|branch| call.identifiers().has(&branch)) {
            return cx.out.dropped(DropReason::Forged);
        }
        let view = LegView::of(call, id);
        let dialog = view.dialog().filter(|_| kind != RequestKind::Invite);
        let latest = self.state(id).and_then(|leg| leg.peer.connection);
        if !view.is_response_to(kind, dialog, &message) {
            return cx.out.dropped(DropReason::StrayResponse);
        }
        if !is_from(cx.env, view, flow, dialog.map(|dialog| dialog.flow), latest) {
            return cx.out.dropped(DropReason::UnexpectedSource);
        }
        let status = status_of(&message);
        cx.out.event(Event::ResponseReceived {
            method: label(message.method()),
            class: status / 100,
        });
        if self.leg(cx, id).on_response(kind, &message) != Some(true) || status < 200 {
            return;
        }
        self.leg(cx, id).leg.finish(kind);
        match kind {
            RequestKind::Invite => self.target_responded(cx, id, message),
            RequestKind::Relayed(cseq) => self.relay_response(cx, id, cseq, message),
            RequestKind::Own(_) => self.notified(cx, status),
            RequestKind::Bye(_) | RequestKind::Fork(_) | RequestKind::Reach(_) => {}
        }
    }

    /// Responds to a SUBSCRIBE with 200 and the time that the subscription has left.
    fn accept(&mut self, cx: &mut Ctx<'_>, key: Served) {
        let left = self.record.expires.since(cx.now) / 1_000;
        let tag = self.record.call.identifiers().caller_tag();
        let mut leg = self.leg(cx, LegId::Inbound);
        let Some((served, dialog)) = leg.leg.served(key).zip(leg.view.dialog()) else { return };
        let ReceivedRequest { flow, message } = &served.request;
        let response = Builder::response_to(message, 200, "")
            .with_source(flow.peer)
            .to_tag(&tag)
            .record_routes_of(message)
            .header_display(HeaderName::Contact, leg.view.contact(dialog))
            .header_display(HeaderName::Expires, left);
        leg.respond(key, response.finish());
    }

    /// Follows the Contact of a target refresh request or of its 2xx (RFC 6665 section 3.1).
    fn retarget(&mut self, cx: &Ctx<'_>, id: LegId, message: &Message, came: Option<Flow>) {
        let view = LegView::of(&self.record.call, id);
        let Some(known) = view.dialog() else { return };
        // A user's device may change networks, but a trunk's hosts are known.
        let may_move = |came| {
            view.trunk().as_str() == Target::USERS
                || is_from(cx.env, view, came, Some(known.flow), None)
        };
        let flow = came.unwrap_or(known.flow);
        let reach = view.reach(cx.env.hosts());
        let target = dialog::new_target(known, message, flow, reach).filter(|_| may_move(flow));
        if let Some((target, dialog)) = target.zip(self.dialog_mut(id)) {
            dialog.retarget(&target);
            self.commits.is_dirty = true;
        }
    }

    /// Ends an active subscription.
    fn end(&mut self, cx: &mut Ctx<'_>, why: SubscriptionEnd) {
        let is_active = self.subscription_state() == Some(SubscriptionState::Active);
        let Some(subscription) = self.record.subscription.as_mut() else { return };
        if let Some(watch) = &mut subscription.watch {
            // A subscriber that has failed gets no final NOTIFY (RFC 6665 section 4.2.2).
            watch.is_delivered =
                !is_active || matches!(why, SubscriptionEnd::Rejected | SubscriptionEnd::TimedOut);
        }
        if is_active {
            subscription.state = SubscriptionState::Ended(why);
            self.record.expires = cx.now;
            self.commits.is_dirty = true;
            cx.out.event(Event::SubscriptionEnded { why });
        }
    }

    fn subscription_state(&self) -> Option<SubscriptionState> {
        self.record.subscription.as_ref().map(|subscription| subscription.state)
    }

    /// Returns whether a request is for the event package that the subscription was admitted for.
    fn is_subscribed_to(&self, request: &Message) -> bool {
        let ours = self
            .record
            .subscription
            .as_ref()
            .and_then(|subscription| subscription.event.split(';').next());
        ours.zip(event_package(request)).is_some_and(|(ours, its)| ours.eq_ignore_ascii_case(its))
    }

    /// Removes the headers that may not pass from one leg to another.
    fn filter(&self, cx: &Ctx<'_>, from: LegId, to: LegId, message: Message) -> Option<Message> {
        filter_headers(message, || {
            let call = &self.record.call;
            let trust = |leg| {
                call.trunk_of(leg)
                    .map_or(Trust::Untrusted, |trunk| cx.env.routing.trust_in(call, trunk))
            };
            TrustBoundary { from: trust(from), to: trust(to), is_withheld: false }
        })
    }

    fn state(&self, id: LegId) -> Option<&Leg<u32>> {
        self.legs.iter().find(|leg| leg.id == id)
    }

    fn dialog_mut(&mut self, id: LegId) -> Option<&mut Dialog> {
        self.record.call.legs.iter_mut().find(|leg| leg.id == id)?.dialog.as_deref_mut()
    }

    /// Returns a leg to act on. Its running state is created on first use.
    fn leg<'a>(&'a mut self, cx: &'a mut Ctx<'_>, id: LegId) -> ActiveLeg<'a, u32> {
        let env = cx.env;
        let view =
            LegView::of(&self.record.call, id).at(&env.addresses, &env.listeners, &env.routing);
        let index = self.legs.iter().position(|leg| leg.id == id).unwrap_or_else(|| {
            self.legs.push(Leg::new(view, false));
            self.legs.len() - 1
        });
        let env = LegEnv {
            now: cx.now,
            timers: env.options.timers,
            routing: &env.routing,
            large: env.large(),
        };
        ActiveLeg { leg: &mut self.legs[index], view, env, out: cx.out }
    }
}

/// Returns whether a response to a SUBSCRIBE or NOTIFY ends the subscription (RFC 6665 sections
/// 4.1.2.2 and 4.2.2).
const fn ends_subscription(status: u16) -> bool {
    matches!(status, 404 | 405 | 410 | 416 | 480..=485 | 489 | 501 | 604)
}
