//! Moves the legs of a call away from a lost address (docs/concepts/internals/relocation.md).
//!
//! An established leg gets a new local address, and its peer a re-INVITE with the new Contact and
//! the unchanged SDP (RFC 3261 section 12.2). A pending INVITE cannot be moved, because its responses
//! go to the address in its Via. It is canceled, and sent again if the caller can still be reached.
//!
//! Invariant: a peer that rejects or ignores the re-INVITE does not end the call. Only a 481 does,
//! or silence on both ends.

use holdline_leg::dialog::{listening_flow, request_flow};
use holdline_leg::{RequestKind, Served};
use holdline_model::{
    CallChange, CallRecord, CancelCause, Flow, LegId, LegRecord, Millis, Phase, Relocated,
    Relocation, Side, Target, Transport,
};
use holdline_sip::message::{Message, Uri};

use super::bridge::Bridge;
use super::scope::{Scope, is_bridging};
use super::{dialer, join, reinvite};

/// How long a user's device is tried, in multiples of 64 × T1. A device behind a NAT or on a
/// WebSocket can be reached only after it has reconnected. A trunk is tried for one such period.
const USER_PERIODS: u64 = 4;

/// How many other flows are tried for a silent peer. The limit keeps a device from delaying the
/// verification of its call, and so its bill, by registering again and again.
const MAX_FLOWS_TRIED: u8 = 4;

/// The unreplicated state of moving both ends. It exists only while one of them moves or is
/// unreachable.
#[derive(Debug, Default)]
pub(super) struct Relocator(Option<Box<[Move; 2]>>);

#[derive(Debug, Default)]
struct Move {
    /// This leg's turn among those of its trunk.
    turn: Option<Millis>,
    /// When this owner first found the re-INVITE due.
    due_since: Option<Millis>,
    /// When the re-INVITE is given up. It is set when the first one is proposed.
    give_up_at: Option<Millis>,
    retry_at: Option<Millis>,
    /// The peer has responded with a failure.
    is_rejected: bool,
    /// When to look for another flow to a silent peer.
    search_at: Option<Millis>,
    /// How many other flows have been tried.
    flows_tried: u8,
    /// When the leg next needs attention.
    wake_at: Option<Millis>,
}

impl Relocator {
    pub(super) fn next_deadline(&self) -> Option<Millis> {
        self.0.iter().flat_map(|moves| moves.iter()).filter_map(|it| it.wake_at).min()
    }

    /// Proposes the next step of a move. Returns `false` if there is none.
    pub(super) fn act(&mut self, cx: &mut Scope<'_>, bridge: &Bridge) -> bool {
        let record = cx.record;
        if record.is_dialing() && redial(cx) {
            return true;
        }
        let is_open = |leg: &&LegRecord| {
            !leg.is_leaving()
                && (is_moving(cx, leg.id) || leg.relocation == Relocation::Unreachable)
        };
        let ends = record.ends.map(|end| record.leg(end?).filter(is_open));
        if record.answer.is_none() || ends.iter().all(Option::is_none) {
            self.0 = None;
            return false;
        }
        let moves = self.0.get_or_insert_default();
        ends.into_iter().zip(moves.iter_mut()).any(|(leg, state)| {
            state.wake_at = None;
            match leg {
                Some(leg) if is_at_lost_address(cx, leg.id) => state.leave(cx, bridge, leg),
                Some(leg) => {
                    state.search(cx, leg)
                        || (leg.relocation == Relocation::Pending
                            && state.announce(cx, bridge, leg))
                }
                None => false,
            }
        })
    }

    /// Starts afresh with a leg whose new flow or outcome is committed.
    pub(super) fn on_relocated(&mut self, record: &CallRecord, leg: LegId) {
        if let Some(state) = self.state(record, leg) {
            *state = Move { flows_tried: state.flows_tried, ..Move::default() };
        }
    }

    /// Decides whether a re-INVITE that has failed is retried. 408 stands for silence.
    pub(super) fn on_failure(&mut self, cx: &Scope<'_>, leg: LegId, status: u16) {
        let Some(state) = self.state(cx.record, leg) else { return };
        state.is_rejected = status != 408;
        state.retry_at = Some(match status {
            // A 5xx may also be a proxy's way of limiting the rate.
            491 | 500 | 503 => join::retry_time(cx, leg),
            408 => cx.now.plus_ms(cx.env.options.timers.t2_ms().into()),
            _ => *state.give_up_at.insert(cx.now),
        });
    }

    fn state(&mut self, record: &CallRecord, leg: LegId) -> Option<&mut Move> {
        Some(record.side_of(leg)?.of_mut(self.0.get_or_insert_default()))
    }
}

impl Move {
    /// Proposes a new local address when it is the leg's turn.
    fn leave(&mut self, cx: &mut Scope<'_>, bridge: &Bridge, leg: &LegRecord) -> bool {
        let env = cx.env;
        let Some(flow) = flow_to_peer(cx, leg.id).filter(|_| env.addresses.home.is_some()) else {
            return false;
        };
        // At an address that still works, a transaction is left to complete.
        let is_busy = leg.offer().is_some() || bridge.is_unacked(cx.record) || is_relaying(cx);
        if is_busy && !env.addresses.is_dead(flow.local) {
            return false;
        }
        if !self.has_turn(cx, leg.id) {
            return false;
        }
        match cx.view(leg.id).moved(flow) {
            // The other end of a link is another call, which any of our addresses reaches.
            Some(moved) if flow.peer == flow.local => {
                propose(cx, leg.id, moved.to(moved.local), Relocation::Pending);
            }
            Some(flow) => propose(cx, leg.id, flow, Relocation::Pending),
            None => propose(cx, leg.id, flow, Relocation::Unreachable),
        }
        true
    }

    /// Looks for another flow to a silent peer every T2, and proposes it.
    fn search(&mut self, cx: &mut Scope<'_>, leg: &LegRecord) -> bool {
        if self.is_rejected || self.flows_tried >= MAX_FLOWS_TRIED {
            return false;
        }
        let next = cx.now.plus_ms(cx.env.options.timers.t2_ms().into());
        let at = *self.search_at.get_or_insert(next);
        if !self.has_come(cx, at) {
            return false;
        }
        let has_responded = leg.offer().zip(cx.state(leg.id)).is_some_and(|(offer, state)| {
            state.is_proceeding(RequestKind::Own(offer.request.cseq)) == Some(true)
        });
        let Some(flow) = other_flow(cx, leg.id).filter(|_| !has_responded) else {
            (self.search_at, self.wake_at) = (Some(next), Some(next));
            return false;
        };
        if !self.has_turn(cx, leg.id) {
            return false;
        }
        self.flows_tried += 1;
        propose(cx, leg.id, flow, Relocation::Pending);
        true
    }

    /// Proposes the re-INVITE that tells the peer our new address, or gives it up.
    fn announce(&mut self, cx: &mut Scope<'_>, bridge: &Bridge, leg: &LegRecord) -> bool {
        let (record, timers) = (cx.record, cx.env.options.timers);
        let Some(dialog) = leg.dialog.as_deref() else { return false };
        // The callee of an API call may have no other end yet.
        let of = record.opposite(leg.id).unwrap_or(leg.id);
        let periods =
            if cx.view(leg.id).trunk().as_str() == Target::USERS { USER_PERIODS } else { 1 };
        let give_up_at = cx.now.plus_ms(periods * timers.transaction_timeout_ms());
        if leg.offer().is_some() {
            self.give_up_at.get_or_insert(give_up_at);
        }
        if self.give_up_at.is_some_and(|at| self.has_come(cx, at)) {
            let state =
                if self.is_rejected { Relocation::Rejected } else { Relocation::Unreachable };
            propose(cx, leg.id, dialog.flow, state);
            return true;
        }
        // The caller's 2xx supplies the SDP answer that the callee is waiting for.
        let lacks_answer = (leg.id != LegId::Inbound && bridge.is_late_offer(record))
            || reinvite::has_late_offer(cx);
        if leg.offer().is_some()
            || lacks_answer
            || self.retry_at.is_some_and(|at| !self.has_come(cx, at))
        {
            return false;
        }
        // Only one INVITE may be in progress (RFC 3261 section 14.1), but the ACK or response that
        // completes the last one may have gone to the lost address.
        let is_unacked = (leg.id == LegId::Inbound && bridge.is_unacked(record))
            || cx.state(leg.id).is_some_and(|it| it.served(Served::Reinvite).is_some());
        let wait_ms = match (is_relaying(cx), is_unacked) {
            (true, _) => timers.t2_ms(),
            (false, true) => 2 * timers.t1_ms(),
            (false, false) => 0,
        };
        let due_since = *self.due_since.get_or_insert(cx.now);
        if !self.has_come(cx, due_since.plus_ms(wait_ms.into())) {
            return false;
        }
        if reinvite::fail_pending(cx) {
            return true;
        }
        (self.due_since, self.retry_at) = (None, None);
        self.give_up_at.get_or_insert(give_up_at);
        join::propose_offer(cx, leg.id, of, leg.sdp.local.clone());
        true
    }

    /// Returns whether the leg's turn among those of its trunk has come.
    fn has_turn(&mut self, cx: &Scope<'_>, leg: LegId) -> bool {
        let reserve = || cx.env.reserve_relocation(cx.now, cx.view(leg).trunk());
        let turn = *self.turn.get_or_insert_with(reserve);
        self.has_come(cx, turn)
    }

    /// Returns whether a time has come. If not, the leg is woken then.
    fn has_come(&mut self, cx: &Scope<'_>, at: Millis) -> bool {
        if at > cx.now {
            self.wake_at = Some(self.wake_at.map_or(at, |other| other.min(at)));
        }
        at <= cx.now
    }
}

fn propose(cx: &mut Scope<'_>, leg: LegId, flow: Flow, state: Relocation) {
    cx.propose(CallChange::Relocated(Box::new(Relocated { leg, flow, state })), None);
}

/// Returns a leg's flow with an address at which its peer can be reached from elsewhere. That is not
/// the source port of a connection that a trunk has opened.
fn flow_to_peer(cx: &Scope<'_>, leg: LegId) -> Option<Flow> {
    let view = cx.view(leg);
    let dialog = view.dialog()?;
    let is_accepted = leg == LegId::Inbound
        && matches!(dialog.flow.transport, Transport::Tcp | Transport::Tls)
        && dialog.flow.peer.ip() == view.invite_flow().peer.ip()
        && view.trunk().as_str() != Target::USERS;
    Some(if is_accepted { listening_flow(dialog, &*cx.env.names) } else { dialog.flow })
}

/// Returns a flow that is more likely to reach a silent peer than the leg's own. A NAT admits only the
/// flow on which its device has registered, and a firewall may know only the leg's first address.
fn other_flow(cx: &Scope<'_>, leg: LegId) -> Option<Flow> {
    let (view, lost) = (cx.view(leg), &cx.env.addresses.lost);
    let dialog = view.dialog()?;
    let is_device = view.trunk().as_str() == Target::USERS && dialog.route_set.is_empty();
    let mut flows = match cx.record.user_of(leg) {
        Some(user) if is_device => {
            let contact = view.target.map_or(&dialog.remote_target, |target| &target.uri);
            cx.users.flows_of(cx.now, &format!("sip:{user}"), contact, dialog.flow)
        }
        Some(_) | None => Vec::new(),
    };
    if flows.is_empty() {
        let Flow { transport, peer, .. } = dialog.flow;
        let allowed = cx.env.routing.local_addresses(view.trunk());
        let first =
            cx.env.listeners.address_for(view.invite_flow().local, transport, peer, allowed);
        flows.extend(first.map(|local| Flow { local, ..dialog.flow }));
    }
    flows.retain(|flow| !lost.contains(&flow.local));
    flows.last().copied().filter(|_| !flows.contains(&dialog.flow))
}

/// Returns whether a relayed request awaits its response.
fn is_relaying(cx: &Scope<'_>) -> bool {
    cx.record.ends.into_iter().flatten().any(|leg| cx.is_relaying_to(leg))
}

/// Returns whether a leg has yet to leave a lost address. One that is unreachable there stays, if
/// this node has no listener for it.
fn is_at_lost_address(cx: &Scope<'_>, leg: LegId) -> bool {
    let (addresses, listeners) = (&cx.env.addresses, &cx.env.listeners);
    cx.record.dialog(leg).is_some_and(|dialog| {
        addresses.lost.contains(&dialog.flow.local)
            && (cx.record.relocation_of(leg) != Relocation::Unreachable
                || addresses.moved(listeners, dialog.flow).is_some())
    })
}

/// Returns whether a leg's peer has yet to be told a new address.
pub(super) fn is_moving(cx: &Scope<'_>, leg: LegId) -> bool {
    cx.record.relocation_of(leg) == Relocation::Pending || is_at_lost_address(cx, leg)
}

/// Returns whether a leg's silence may only mean that it knows no address of ours.
pub(super) fn is_unsettled(cx: &Scope<'_>, leg: LegId) -> bool {
    is_moving(cx, leg) || cx.record.relocation_of(leg).has_failed()
}

/// Returns whether either end of a call could not be moved.
pub(super) fn has_failed(record: &CallRecord) -> bool {
    Side::BOTH
        .into_iter()
        .filter_map(|side| record.end_leg(side))
        .any(|leg| record.relocation_of(leg).has_failed())
}

/// Moves an unsettled leg to the flow on which a request from its peer has arrived.
pub(super) fn follow_peer(cx: &mut Scope<'_>, leg: LegId, came: Flow) {
    let Some(dialog) =
        cx.record.dialog(leg).filter(|_| cx.record.answer.is_some() && !cx.is_finished())
    else {
        return;
    };
    let reach = cx.view(leg).reach(cx.env.hosts());
    let flow = request_flow(&dialog.route_set, &dialog.remote_target, came, reach);
    let has_changed =
        flow != dialog.flow || cx.record.relocation_of(leg) == Relocation::Unreachable;
    if has_changed
        && is_unsettled(cx, leg)
        && !cx.env.addresses.lost.contains(&came.local)
        && cx.may_change(leg)
    {
        propose(cx, leg, flow, Relocation::Pending);
    }
}

/// Acknowledges the 2xx responses that a peer may still be sending to a dead address, and stops our
/// requests from there. A peer ignores an ACK that it does not expect.
pub(super) fn settle_invites(cx: &mut Scope<'_>, id: LegId) {
    let (record, addresses) = (cx.record, &cx.env.addresses);
    let own =
        record.dialog(id).map(|it| it.own_cseq).filter(|cseq| *cseq > 0).map(RequestKind::Own);
    let relayed = record.opposite(id).and_then(|from| record.leg(from)?.reinvite());
    let relayed = relayed.filter(|it| it.exchange.to == id && it.is_pending());
    let is_any_dead = addresses.lost.iter().any(|it| addresses.is_dead(*it));
    let has_offered = record.leg(id).is_some_and(|it| it.session.is_some());
    let mut leg = cx.leg(id);
    if let Some(kind) = own {
        let is_pending = leg.leg.is_proceeding(kind).is_some();
        leg.leg.finish(kind);
        if is_pending {
            leg.ack_blindly(kind);
        } else if has_offered && is_any_dead {
            leg.ack(kind, None, None);
        }
    }
    if let Some(relayed) = relayed.filter(|_| is_any_dead) {
        leg.ack_blindly(RequestKind::Relayed(relayed.exchange.sent_cseq));
    }
}

/// Proposes what happens to dialing that involves a dead address. Returns `false` if it is
/// unaffected.
fn redial(cx: &mut Scope<'_>) -> bool {
    let (record, env) = (cx.record, cx.env);
    if env.addresses.lost.is_empty() || record.cancel.is_some() {
        return false;
    }
    let is_dead = |leg: &LegRecord| cx.view(leg.id).is_cut();
    let is_cut = record.legs.iter().any(|leg| leg.pending_target().is_some() && is_dead(leg));
    let is_caller_cut =
        record.phase == Phase::Inviting && record.leg(LegId::Inbound).is_some_and(is_dead);
    let goes_on = is_bridging(record) && (!is_caller_cut || is_caller_reachable(cx));
    if !is_cut && (goes_on || !is_caller_cut) {
        return false;
    }
    let may_redial = goes_on && !record.is_given_up() && record.may_redial();
    let targets = if may_redial { moved_targets(cx) } else { Vec::new() };
    if targets.is_empty() {
        dialer::cancel(cx, CancelCause::AddressLost, None);
    } else {
        cx.propose(CallChange::Redial(targets), None);
    }
    true
}

/// Returns whether the caller is likely to accept a response from another address. A connection
/// dies with its address, and a NAT admits only the address that its device has sent to.
fn is_caller_reachable(cx: &Scope<'_>) -> bool {
    let admission = &cx.record.admission;
    let invite = cx.state(LegId::Inbound).and_then(|leg| leg.served(Served::Invite));
    let is_direct =
        |invite: &Message| invite.contact_uri().is_some_and(|uri| is_at(uri, admission.flow));
    admission.flow.transport == Transport::Udp
        && cx.env.addresses.moved(&cx.env.listeners, admission.flow).is_some()
        && (admission.trunk.as_str() != Target::USERS
            || invite.is_some_and(|it| is_direct(&it.request.message)))
}

/// Returns the pending and untried targets as a new party, each from an address that works. The new
/// Call-ID keeps a callee from taking the INVITE for a copy of the first (RFC 3261 section 8.2.2.2).
fn moved_targets(cx: &Scope<'_>) -> Vec<Target> {
    let (record, env) = (cx.record, cx.env);
    let (round, party) = (record.round(), record.next_party());
    let remaining = (0..)
        .zip(&record.targets)
        .filter(|(index, _)| *index >= round.end || record.is_pending(*index));
    let mut is_round_open = false;
    let moved = remaining.filter_map(|(index, target)| {
        is_round_open &= target.parallel;
        let needs_flow = target.trunk.as_str() == Target::USERS
            && target.routes.is_empty()
            && (target.flow.transport.is_reliable() || !is_at(&target.uri, target.flow));
        let flow = match env.addresses.is_dead(target.flow.local) {
            true => cx.view(LegId::Outbound(index)).moved(target.flow),
            false => Some(target.flow),
        };
        let flow = flow.filter(|flow| !needs_flow || *flow == target.flow);
        // A sleeping app registers on a new flow before it is dialed.
        let flow = target.asleep.as_ref().map(|_| target.flow).or(flow)?;
        let parallel = std::mem::replace(&mut is_round_open, true);
        Some(Target { flow, party, parallel, ..target.clone() })
    });
    moved.take(record.spare_targets()).collect()
}

/// Returns whether a URI names the peer of a flow, which shows that there is no NAT.
fn is_at(uri: &str, flow: Flow) -> bool {
    Uri::parse(uri).ok().and_then(|uri| uri.host_ip()) == Some(flow.peer.ip())
}
