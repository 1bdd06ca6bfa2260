//! Dispatches responses to our requests by their Via branch.

use std::net::SocketAddr;

use holdline_model::{Flow, Phase, Side, Transport};
use holdline_sip::message::{Message, Method};
use holdline_sip::transaction::{
    InviteClientInput, InviteClientState, NonInviteClient, NonInviteClientInput,
    NonInviteClientState, ResponseClass,
};

use super::call_event::CallEvent;
use super::{Call, Ctx};
use crate::messages::{self, RequestKind, status_of};
use crate::{DropReason, Event, Unconfirmed};

impl Call {
    /// Handles a response whose branch identifies this call.
    pub(crate) fn response(
        &mut self,
        ctx: &mut Ctx<'_>,
        flow: Flow,
        message: Message,
        suffix: &str,
    ) {
        let kind = RequestKind::from_suffix(suffix);
        let side = match kind {
            Some(RequestKind::Invite(attempt)) => {
                self.record_branch_flow(attempt, flow);
                Some(Side::Callee)
            }
            Some(
                RequestKind::Bye(side) | RequestKind::Relay(side, _) | RequestKind::Own(side, _),
            ) => {
                self.record_flow(side, flow);
                Some(side)
            }
            Some(RequestKind::Fork) | None => None,
        };
        if let Some(side) = side {
            self.party_mut(side).is_withheld |= messages::is_withheld(&message);
        }
        match (kind, message.method()) {
            (Some(RequestKind::Invite(attempt)), Method::Invite) => {
                self.on_invite_response(ctx, attempt, message);
            }
            (Some(RequestKind::Invite(attempt)), Method::Cancel) => {
                self.on_cancel_response(ctx, attempt, &message);
            }
            (Some(RequestKind::Bye(side)), Method::Bye) => {
                self.on_bye_response(ctx, side, &message)
            }
            (Some(RequestKind::Own(side, number)), Method::Options | Method::Update) => {
                self.on_probe_response(ctx, side, number, &message);
            }
            (Some(RequestKind::Fork), Method::Bye) => self.on_fork_response(ctx, &message),
            (Some(RequestKind::Relay(to, number)), Method::Invite) => {
                self.on_reinvite_response(ctx, to, number, message);
            }
            (Some(RequestKind::Relay(..)), Method::Cancel) => {
                self.on_reinvite_cancel_response(ctx, &message);
            }
            (Some(RequestKind::Relay(to, number)), _) => {
                self.on_relayed_response(ctx, to, number, message);
            }
            // Both the branch and the method must match (RFC 3261 section 17.1.3).
            (
                Some(
                    RequestKind::Invite(_)
                    | RequestKind::Bye(_)
                    | RequestKind::Fork
                    | RequestKind::Own(..),
                )
                | None,
                _,
            ) => {
                ctx.dropped(DropReason::StrayResponse);
            }
        }
    }

    /// Returns the peer's address if this request was moved to TCP because it was too large for
    /// UDP.
    pub(crate) fn tried_over_tcp(&self, suffix: &str) -> Option<SocketAddr> {
        let (tried, otherwise) = match RequestKind::from_suffix(suffix)? {
            RequestKind::Invite(attempt) => {
                let target = |index: u16| self.record.targets.get(usize::from(index));
                (target(attempt)?.flow, target(attempt.checked_add(1)?)?.flow)
            }
            RequestKind::Relay(to, number) => {
                let dialog = self.dialog_within(to)?;
                let mut relayed = self.transactions.relayed.iter();
                let exchange = relayed.find(|exchange| exchange.is(to.other(), number));
                let reinvite = self.transactions.reinvite.as_deref();
                let reinvite = reinvite.filter(|_| self.is_current(to.other(), number));
                let tried = exchange.map(|exchange| exchange.flow);
                (tried.or_else(|| reinvite?.over)?, dialog.flow)
            }
            RequestKind::Bye(_) | RequestKind::Fork | RequestKind::Own(..) => return None,
        };
        let is_other_way = tried.transport == Transport::Tcp
            && otherwise.transport == Transport::Udp
            && tried.peer == otherwise.peer;
        is_other_way.then_some(tried.peer)
    }

    /// Handles a transport error for a request of ours, without waiting for a timeout (section
    /// 8.1.3.1).
    pub(crate) fn unsent(&mut self, ctx: &mut Ctx<'_>, method: &Method, suffix: &str) {
        let attempt = match (RequestKind::from_suffix(suffix), method) {
            (Some(RequestKind::Invite(attempt)), Method::Invite) => attempt,
            (Some(RequestKind::Relay(to, number)), Method::Invite) => {
                self.reinvite_over_udp(ctx, to, number);
                return;
            }
            (Some(RequestKind::Relay(to, number)), _) => {
                self.relay_over_udp(ctx, to, number);
                return;
            }
            // The peer retransmits its response, which triggers another ACK.
            (_, Method::Ack) => return,
            (Some(kind), _) => {
                // Keep retrying: a lost BYE leaves the peer in the call, and a lost probe makes it
                // look dead.
                if let Some(client) = self.client_of(kind, suffix) {
                    client.handle(ctx.now, NonInviteClientInput::Retransmit);
                }
                return;
            }
            (None, _) => return,
        };
        if let Some(branch) = self.branch(attempt)
            && branch.client.state() == InviteClientState::Calling
        {
            branch.client.handle(ctx.now, InviteClientInput::TransportError);
            self.drain_branches(ctx);
            self.run(ctx);
        }
    }

    /// Handles an ICMP error for an INVITE. ICMP can be spoofed, so it only brings the failover
    /// forward, for a target that has not responded and is not the last.
    pub(crate) fn unreachable(&mut self, ctx: &mut Ctx<'_>, suffix: &str) {
        let Some(RequestKind::Invite(attempt)) = RequestKind::from_suffix(suffix) else { return };
        if let Some(branch) = self.branch(attempt) {
            branch.silent_at = branch.silent_at.map(|_| ctx.now);
        }
        if self.give_up_silent(ctx) {
            self.run(ctx);
        }
    }

    /// Returns the client transaction of a non-INVITE request that we originated.
    fn client_of(&mut self, kind: RequestKind, suffix: &str) -> Option<&mut NonInviteClient> {
        match kind {
            RequestKind::Bye(Side::Caller) => self.transactions.bye_caller.as_deref_mut(),
            RequestKind::Bye(Side::Callee) => self.transactions.bye_callee.as_deref_mut(),
            RequestKind::Own(side, number) => self.probe_client(side, number),
            RequestKind::Fork => {
                let index = self.fork_at(&self.record.identifiers().branch(suffix))?;
                Some(&mut self.transactions.forks.get_mut(index)?.bye)
            }
            RequestKind::Invite(attempt) => self.branch(attempt)?.cancel.as_mut(),
            RequestKind::Relay(..) => None,
        }
    }

    fn on_invite_response(&mut self, ctx: &mut Ctx<'_>, attempt: u16, message: Message) {
        if attempt >= self.record.round().end {
            ctx.dropped(DropReason::StrayResponse);
            return;
        }
        let class = ResponseClass::of(status_of(&message));
        let current = self.is_pending(attempt);
        let mut is_known = false;
        if let Some(branch) = self.branch(attempt) {
            is_known = true;
            branch.client.handle(ctx.now, InviteClientInput::Response(class));
            if branch.client.state() != InviteClientState::Calling {
                branch.silent_at = None;
            }
            self.drain_branches(ctx);
        }
        if current {
            self.on_trunk_response(ctx, attempt, &message);
            self.record_attempt_result(ctx.now, attempt, Some(status_of(&message)));
        }
        match class {
            ResponseClass::Provisional if current => self.provisional(ctx, attempt, message),
            ResponseClass::Provisional if is_known => self.cancel_unwanted(ctx),
            ResponseClass::Provisional => self.late_provisional(ctx, attempt),
            ResponseClass::Success => self.push(ctx, CallEvent::Success { attempt, message }),
            ResponseClass::Failure => self.push(ctx, CallEvent::Failure { attempt, message }),
        }
    }

    fn provisional(&mut self, ctx: &mut Ctx<'_>, attempt: u16, message: Message) {
        if self.is_given_up() {
            // The CANCEL may now be sent. The response is not relayed, since the call is being
            // abandoned.
            self.cancel_unwanted(ctx);
            return;
        }
        let status = status_of(&message);
        if status == 100 {
            // 100 Trying is hop-by-hop (section 16.7, step 5).
            return;
        }
        if message.has_sdp() || self.rseq_of(attempt, &message).is_some() {
            self.push(ctx, CallEvent::Provisional { attempt, message });
            return;
        }
        self.relay_provisional(ctx, attempt, &message);
        self.set_up.last_provisional = Some((attempt, message));
        if self.record.early_of(attempt).is_none() && self.set_up.ringing.is_none() {
            self.set_up.ringing = Some((attempt, status));
            self.schedule_lazy_commit(ctx);
            self.run(ctx);
        }
    }

    /// Cancels a target that starts ringing after we failed over from it.
    pub(super) fn late_provisional(&self, ctx: &mut Ctx<'_>, attempt: u16) {
        if self.record.answer.is_some() && attempt == self.record.attempt {
            // The provisional response was overtaken by its own 2xx.
            return;
        }
        let Some(target) = self.record.targets.get(usize::from(attempt)) else { return };
        if let Some(cancel) = self.cancel_of(attempt) {
            ctx.send(target.flow, cancel);
        }
    }

    fn on_cancel_response(&mut self, ctx: &mut Ctx<'_>, attempt: u16, message: &Message) {
        let status = status_of(message);
        let is_up = self.record.phase != Phase::Inviting;
        // Ignore it if the CANCEL has no transaction: it was sent statelessly or by a previous
        // owner, or has terminated.
        let Some(branch) = self.branch(attempt) else { return };
        let Some(cancel) = &mut branch.cancel else { return };
        cancel.handle(ctx.now, NonInviteClientInput::Response(ResponseClass::of(status)));
        let is_unknown = branch.has_lost && status == 481;
        self.drain_branches(ctx);
        if is_unknown && is_up {
            // The target has no such INVITE transaction, so no final response will follow.
            self.loser_over(ctx, attempt);
        }
    }

    fn on_bye_response(&mut self, ctx: &mut Ctx<'_>, side: Side, message: &Message) {
        let is_of_second = message.top_via().branch.is_some_and(|branch| branch.ends_with('1'));
        if self.is_bye_repeated(side) != is_of_second {
            // A late response to the first BYE, which has been retried with credentials.
            return;
        }
        self.bye_challenged(ctx, side, message);
        if self.is_bye_repeated(side) != is_of_second {
            return;
        }
        let slot = match side {
            Side::Caller => &mut self.transactions.bye_caller,
            Side::Callee => &mut self.transactions.bye_callee,
        };
        if let Some(client) = slot {
            let is_first_final = client.state() != NonInviteClientState::Completed;
            deliver_response(client, ctx, message);
            if is_first_final && matches!(status_of(message), 300..=407 | 409..=480 | 482..) {
                // The call has ended for us regardless (section 15.1.1), but the carrier may keep
                // billing it.
                let (call, what) = (self.record.call, Unconfirmed::Bye);
                ctx.event(Event::GaveUp { call, what });
            }
            self.drain_bye(ctx, side);
        } else if !self.is_finished() {
            ctx.dropped(DropReason::StrayResponse);
        }
    }
}

/// Feeds a response to a non-INVITE client transaction.
pub(super) fn deliver_response(client: &mut NonInviteClient, ctx: &Ctx<'_>, message: &Message) {
    let class = ResponseClass::of(status_of(message));
    client.handle(ctx.now, NonInviteClientInput::Response(class));
}
