//! Relays a request outside a call to its targets, and the refreshes and notifications of a
//! subscription between its two dialogs.
//!
//! The switch sends no request of its own in these dialogs, so each outbound CSeq number is a
//! function of the inbound one, and relaying needs no commit.

use holdline_leg::header_policy::{TimerRewrite, relayed_status};
use holdline_leg::reply::status_of;
use holdline_leg::{
    Content, InviteResponse, LegView, Request, RequestKind, Served, dialog, digest,
};
use holdline_model::{
    BranchFailure, Dialog, LegId, Millis, Side, SubscriptionEnd, SubscriptionState, Target,
    Transport, limits,
};
use holdline_sip::header::event::token_and;
use holdline_sip::message::{HeaderName, Message, Method, ReceivedRequest};

use super::{Standalone, ends_subscription};
use crate::DropReason;
use crate::controller::scope::is_from;
use crate::controller::setup::outcome::rank;
use crate::controller::{Ctx, NO_DIALOG};

/// The duration of a subscription whose notifier names none, in seconds (RFC 3842 section 3.4).
const DEFAULT_EXPIRES_S: u32 = 3_600;

/// How long the targets have to respond, in multiples of T1. The sender gives up after 64.
const GIVE_UP_T1S: u64 = 56;

/// An initial request that waits for its targets.
#[derive(Debug)]
pub(super) struct Dialing {
    /// The request, filtered for the least trusted target.
    content: Message,
    /// When the current round is given up.
    pub(super) until: Millis,
    /// When all targets are given up.
    deadline: Millis,
    /// The best failure so far.
    best: Option<BranchFailure>,
}

impl Standalone {
    /// Sends the initial request to the current round of targets.
    pub(super) fn dial(&mut self, cx: &mut Ctx<'_>, content: Message) {
        let call = &self.record.call;
        let trust =
            |leg: &LegId| call.trunk_of(*leg).map(|trunk| cx.env.routing.trust_in(call, trunk));
        let targets = (0..).take(call.targets.len()).map(LegId::Outbound);
        let content =
            targets.min_by_key(trust).and_then(|to| self.filter(cx, LegId::Inbound, to, content));
        let Some(content) = content else { return cx.out.dropped(DropReason::Unanswerable) };
        let deadline = cx.now.plus_ms(GIVE_UP_T1S * u64::from(cx.env.options.timers.t1_ms()));
        self.dialing = Some(Box::new(Dialing { content, until: deadline, deadline, best: None }));
        self.send_round(cx);
    }

    fn send_round(&mut self, cx: &mut Ctx<'_>) {
        let Some(dialing) = &mut self.dialing else { return };
        let round = self.record.call.round();
        let is_last = usize::from(round.end) >= self.record.call.targets.len();
        let failover = (cx.now + cx.env.options.target_timeout).min(dialing.deadline);
        dialing.until = if is_last { dialing.deadline } else { failover };
        let content = dialing.content.clone();
        for index in round {
            self.leg(cx, LegId::Outbound(index)).invite(&content, true, None);
        }
    }

    /// Gives up the current round if its time is over.
    pub(super) fn run_dialing(&mut self, cx: &mut Ctx<'_>) {
        let Some(dialing) = self.dialing.as_ref().filter(|dialing| dialing.until <= cx.now) else {
            return;
        };
        let may_continue = cx.now < dialing.deadline;
        self.legs.iter_mut().for_each(|leg| leg.finish(RequestKind::Invite));
        self.round_failed(cx, may_continue);
    }

    /// Handles an initial request that the transport could not send.
    pub(super) fn unsent(&mut self, cx: &mut Ctx<'_>, id: LegId) {
        let is_pending = self
            .state(id)
            .is_some_and(|leg| leg.sent().any(|request| request.0 == RequestKind::Invite));
        if is_pending {
            let call = &self.record.call;
            let peer = call
                .target(id)
                .filter(|target| target.flow.transport == Transport::Tcp)
                .map(|target| target.flow.peer);
            let has_udp = |peer: &_| {
                call.targets.iter().any(|target| {
                    target.flow.peer == *peer && target.flow.transport == Transport::Udp
                })
            };
            cx.out.without_tcp = peer.filter(has_udp);
            self.leg(cx, id).leg.finish(RequestKind::Invite);
            self.target_failed(cx, true);
        }
    }

    /// Handles a target's final response to the initial request.
    pub(super) fn target_responded(&mut self, cx: &mut Ctx<'_>, id: LegId, response: Message) {
        let (LegId::Outbound(attempt), Some(_)) = (id, &self.dialing) else { return };
        let status = status_of(&response);
        if self.retry_with_credentials(cx, attempt, &response) {
            return;
        }
        let Some(response) = self.filter(cx, id, LegId::Inbound, response) else {
            return self.target_failed(cx, true);
        };
        if status < 300 {
            // The other devices still get a MESSAGE or NOTIFY. If they accept a SUBSCRIBE too, the
            // 481 to their first NOTIFY ends that subscription.
            let dialog =
                LegView::of(&self.record.call, id).outbound_dialog(&response, cx.env.hosts());
            self.establish(id, dialog);
            self.extend(cx, response.expires());
            return self.respond_initially(cx, status, Some(&response));
        }
        let failure = BranchFailure { attempt, status, response: response.bytes().clone() };
        if let Some(dialing) = &mut self.dialing {
            dialing.best = dialing.best.take().into_iter().chain([failure]).min_by_key(rank);
        }
        let may_continue = self.record.call.trunk_of(id).is_some_and(|trunk| {
            trunk.as_str() == Target::USERS || cx.env.failover_statuses(trunk).contains(&status)
        });
        self.target_failed(cx, may_continue);
    }

    /// Repeats the request as a new target if a trunk has challenged it. Returns whether it did.
    fn retry_with_credentials(
        &mut self,
        cx: &mut Ctx<'_>,
        attempt: u16,
        response: &Message,
    ) -> bool {
        let call = &mut self.record.call;
        let view = LegView::of(call, LegId::Outbound(attempt));
        let next = call.round().end;
        let Some(target) = view.target.filter(|_| call.targets.len() < limits::MAX_TARGETS) else {
            return false;
        };
        let before = digest::credentials_in(target);
        let Some(field) = view.authorize(&cx.env.routing, response, &target.uri, before) else {
            return false;
        };
        let mut retry = Target { parallel: false, ..target.clone() };
        retry.fields.retain(|field| !digest::is_credentials(field));
        retry.fields.push(field);
        call.targets.insert(usize::from(next).min(call.targets.len()), retry);
        self.round_failed(cx, true);
        true
    }

    fn target_failed(&mut self, cx: &mut Ctx<'_>, may_continue: bool) {
        let mut sent = self.legs.iter().flat_map(|leg| leg.sent());
        let is_pending = sent.any(|(kind, _)| kind == RequestKind::Invite);
        drop(sent);
        if !is_pending {
            self.round_failed(cx, may_continue);
        }
    }

    /// Tries the next round, or sends the best failure.
    fn round_failed(&mut self, cx: &mut Ctx<'_>, may_continue: bool) {
        let is_active = self.subscription_state() == Some(SubscriptionState::Active);
        let Some(dialing) = &mut self.dialing else { return };
        let next = self.record.call.round().end;
        if is_active {
            // A NOTIFY has established the subscription, whatever became of the SUBSCRIBE.
            self.dialing = None;
            return self.accept(cx, Served::Other(self.record.call.admission.cseq));
        }
        let is_declined = dialing.best.as_ref().is_some_and(|failure| failure.status >= 600);
        if may_continue && !is_declined && usize::from(next) < self.record.call.targets.len() {
            self.record.call.start_round(next);
            self.commits.is_dirty = true;
            return self.send_round(cx);
        }
        let best = dialing.best.take().and_then(|failure| Message::parse(failure.response).ok());
        match best.as_ref().map(status_of) {
            // RFC 4320 section 4.2 rules out 408.
            None | Some(408) => self.respond_initially(cx, 504, None),
            // The Contacts would disclose addresses that the sender may not use.
            Some(300..=399) => self.respond_initially(cx, 480, None),
            Some(status) => self.respond_initially(cx, relayed_status(status), best.as_ref()),
        }
    }

    fn respond_initially(&mut self, cx: &mut Ctx<'_>, status: u16, content: Option<&Message>) {
        self.dialing = None;
        let call = &self.record.call;
        let key = Served::Other(call.admission.cseq);
        let tag = call.identifiers().caller_tag();
        let mut leg = self.leg(cx, LegId::Inbound);
        let Some(served) = leg.leg.served(key) else { return };
        let response =
            InviteResponse { status, tag: &tag, content, rseq: None, timer: TimerRewrite::Strip };
        let bytes = leg.view.invite_response(&served.request.message, response);
        leg.respond(key, bytes);
    }

    /// Makes a target the notifier of a pending subscription.
    fn establish(&mut self, id: LegId, dialog: Option<Dialog>) {
        let pending = self
            .record
            .subscription
            .as_mut()
            .filter(|subscription| subscription.state == SubscriptionState::Pending);
        let call = &mut self.record.call;
        let leg = call.legs.iter_mut().find(|leg| leg.id == id);
        let Some((subscription, leg)) = pending.zip(leg) else { return };
        subscription.state = SubscriptionState::Active;
        leg.dialog = dialog.map(Box::new);
        *Side::Callee.of_mut(&mut call.ends) = Some(id);
    }

    /// Sets the expiry of an active subscription to what its notifier has granted.
    fn extend(&mut self, cx: &Ctx<'_>, seconds: Option<u32>) {
        if self.subscription_state() == Some(SubscriptionState::Active) {
            let seconds = seconds.unwrap_or(DEFAULT_EXPIRES_S).min(limits::MAX_SUBSCRIPTION_S);
            self.record.expires = cx.now.plus_ms(u64::from(seconds) * 1_000);
            self.commits.is_dirty = true;
        }
    }

    /// Returns the outbound leg of a request. A NOTIFY that overtakes the 2xx creates the dialog
    /// (RFC 6665 section 4.1.2.4).
    pub(super) fn notifier(&mut self, cx: &Ctx<'_>, request: &ReceivedRequest) -> Option<LegId> {
        let call = &self.record.call;
        let ReceivedRequest { flow, message } = request;
        if self.subscription_state()? != SubscriptionState::Pending
            || *message.method() != Method::Notify
        {
            return call.end_leg(Side::Callee);
        }
        let views = call.round().map(|index| LegView::of(call, LegId::Outbound(index)));
        let views = views
            .filter(|view| view.is_dialog_of(message) && is_from(cx.env, *view, *flow, None, None));
        // Several devices may share a host.
        let view = views.min_by_key(|view| view.invite_flow().peer != flow.peer)?;
        let id = view.id;
        let known = view.outbound_dialog(message, cx.env.hosts())?;
        let route_set: Vec<String> =
            message.record_routes().into_iter().map(str::to_owned).collect();
        let reach = view.reach(cx.env.hosts());
        let flow =
            dialog::request_flow(&route_set, &known.remote_target, view.invite_flow(), reach);
        let remote = message.from().text().into_owned();
        self.establish(id, Some(Dialog { remote, route_set, flow, ..known }));
        let (_, expires) = token_and(message, HeaderName::SubscriptionState, "expires");
        self.extend(cx, expires.and_then(|seconds| seconds.parse().ok()));
        Some(id)
    }

    /// Relays a refresh to the notifier, or a NOTIFY to the subscriber.
    pub(super) fn forward(&mut self, cx: &mut Ctx<'_>, from: LegId, request: ReceivedRequest) {
        let Some(to) = self.record.call.opposite(from) else {
            return cx.out.reject(&request, NO_DIALOG);
        };
        let ReceivedRequest { flow, message } = request;
        let Some(message) = self.filter(cx, from, to, message) else {
            return cx.out.dropped(DropReason::Unanswerable);
        };
        let received = message.cseq().number;
        let cseq = self.relayed_cseq(to, received);
        self.send_relayed(cx, to, cseq, &message, None);
        self.leg(cx, from).serve(
            Served::Other(received),
            ReceivedRequest { flow, message },
            Some(cseq),
        );
    }

    /// Returns the CSeq number of a relayed request. Each refresh leaves the next number free for a
    /// retry with credentials.
    fn relayed_cseq(&self, to: LegId, received: u32) -> u32 {
        if to == LegId::Inbound {
            return received;
        }
        let call = &self.record.call;
        let ahead = received.saturating_sub(call.admission.cseq).saturating_mul(2);
        LegView::of(call, to).invite_cseq().saturating_add(ahead).min(Dialog::MAX_CSEQ - 1)
    }

    fn send_relayed(
        &mut self,
        cx: &mut Ctx<'_>,
        to: LegId,
        cseq: u32,
        content: &Message,
        authorization: Option<String>,
    ) {
        let mut leg = self.leg(cx, to);
        let Some(dialog) = leg.view.dialog() else { return };
        let request = Request::new(
            RequestKind::Relayed(cseq),
            content.method().clone(),
            Content::Relayed(content),
        );
        leg.send(dialog, Request { authorization, ..request }, None);
    }

    /// Relays the final response to the request that a leg was sent with this CSeq number.
    pub(super) fn relay_response(
        &mut self,
        cx: &mut Ctx<'_>,
        from: LegId,
        cseq: u32,
        response: Message,
    ) {
        let Some(to) = self.record.call.opposite(from) else { return };
        let mut served = self.state(to).into_iter().flat_map(|leg| leg.all_served());
        let Some((key, request)) = served
            .find(|transaction| transaction.note == Some(cseq))
            .map(|transaction| (transaction.key, transaction.request.clone()))
        else {
            return;
        };
        drop(served);
        let view = LegView::of(&self.record.call, from);
        let is_first = from != LegId::Inbound
            && cseq == self.relayed_cseq(from, request.message.cseq().number);
        let authorization = view.dialog().filter(|_| is_first).and_then(|dialog| {
            view.authorize(&cx.env.routing, &response, dialog::address(dialog).uri, None)
        });
        if authorization.is_some() {
            if let Some(served) = self.leg(cx, to).leg.served_mut(key) {
                served.note = Some(cseq + 1);
            }
            return self.send_relayed(cx, from, cseq + 1, &request.message, authorization);
        }
        let Some(response) = self.filter(cx, from, to, response) else { return };
        let (state, _) = token_and(&request.message, HeaderName::SubscriptionState, "");
        match status_of(&response) {
            _ if from == LegId::Inbound && state.eq_ignore_ascii_case("terminated") => {
                let is_expired = self.record.expires <= cx.now;
                self.end(
                    cx,
                    if is_expired { SubscriptionEnd::Expired } else { SubscriptionEnd::Terminated },
                );
            }
            status if ends_subscription(status) => self.end(cx, SubscriptionEnd::Rejected),
            ..300 if from != LegId::Inbound => {
                self.retarget(cx, from, &response, None);
                self.extend(cx, response.expires().or(request.message.expires()));
            }
            _ => {}
        }
        let mut leg = self.leg(cx, to);
        if let Some(dialog) = leg.view.dialog() {
            let bytes = leg.view.relayed_response(dialog, &request, &response, TimerRewrite::Strip);
            leg.respond(key, bytes);
        }
    }
}
