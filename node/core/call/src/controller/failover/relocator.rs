//! Moves the legs of a call away from a lost address (docs/concepts/internals/relocation.md).
//!
//! An established leg gets a new local address, and its peer a re-INVITE with the new Contact and
//! the unchanged SDP (RFC 3261 section 12.2). A pending INVITE cannot be moved, because its responses
//! go to the address in its Via. It is canceled, and sent again if the caller can still be reached.
//!
//! A draining address still works, so a leg leaves it only for a flow that has been shown to work too,
//! and returns if its peer does not accept the re-INVITE.
//!
//! Invariant: a peer that rejects or ignores the re-INVITE does not end a call that has audio. Only a
//! 481 after a loss does, or silence on both ends.

use holdline_leg::dialog::{listening_flow, request_flow};
use holdline_leg::{Content, Request, RequestKind, Served};
use holdline_model::media::CallMedia;
use holdline_model::{
    BranchFailed, CallChange, CallRecord, CancelCause, Flow, LegId, LegPath, LegRecord,
    LocalRequest, Millis, Phase, Relocated, Relocation, Target, Transport, is_private,
};
use holdline_sdp::have_all_arrived;
use holdline_sip::message::{Message, Method, Uri};
use serde::{Deserialize, Serialize};

use crate::controller::dialog::{join, reinvite};
use crate::controller::scope::relocation::{
    is_draining, is_moving, is_planned, is_unsettled, may_return, must_leave, way_back,
};
use crate::controller::scope::{Scope, Then, is_bridging};
use crate::controller::setup::bridge::Bridge;
use crate::controller::setup::outcome;
use crate::media::keys;

/// How long a silent peer is tried, in multiples of T1. With the time to detect the loss, its call can
/// end within 35 s.
const SILENT_T1S: u64 = 50;

/// The same for a user's device whose audio is direct. Behind a NAT or on a WebSocket, it can be reached
/// only after it has reconnected.
const SILENT_DEVICE_T1S: u64 = 256;

/// How long a peer is tried from its first request to retry, in multiples of T1. It outlasts a re-INVITE
/// that the peer has sent to the lost address (64 × T1), and the pause before our next one.
const BUSY_T1S: u64 = 80;

/// How long a peer has to accept the relay's new address while the old one still works, in multiples of
/// T1. If the two relays cannot reach each other, the call may have no audio in the meantime.
const RELAY_T1S: u64 = 4;

/// How long the former relay keeps forwarding after all peers have accepted the new one, in multiples
/// of T1. Some peers switch only at the ACK, which may have to be retransmitted twice.
const TAIL_T1S: u64 = 4;

/// How long it waits for a peer behind a NAT to send to the new one, in multiples of T1. A node that is
/// shutting down waits longer than that.
const SILENT_TAIL_T1S: u64 = 20;

/// How long a peer behind a NAT has to respond to a probe before it gets the re-INVITE over its old
/// flow, in multiples of T1.
const PROBE_T1S: u64 = 4;

/// How long dialing goes on after its address is lost. An answer that has already reached the cluster
/// may still be on its way to the owner.
const ANSWER_GRACE_MS: u64 = 200;

/// How many other flows are tried for a silent peer. The limit keeps a device from delaying the
/// verification of its call, and so its bill, by registering again and again.
const MAX_FLOWS_TRIED: u8 = 4;

/// The unreplicated state of a call that uses a lost address.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Relocator {
    /// The moves of both ends. They exist only while one of them has to move or is unreachable.
    moves: Option<Box<[Move; 2]>>,
    /// When to give up the INVITEs that involve a dead address.
    redial_at: Option<Millis>,
    tail: Option<Box<Tail>>,
}

/// The time for which a call keeps its former relay, although all peers have accepted the new one.
#[derive(Debug, Serialize, Deserialize)]
struct Tail {
    since: Millis,
    /// When to check whether a peer still needs it.
    check_at: Millis,
}

#[derive(Debug, Default, Serialize, Deserialize)]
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
    /// `give_up_at` has been postponed for a busy peer, which happens once.
    is_extended: bool,
    /// The move was given up, so a draining address does not start another.
    is_over: bool,
    /// When to look for another flow to a silent peer.
    search_at: Option<Millis>,
    /// How many other flows have been tried.
    flows_tried: u8,
    /// The flows that are being probed, each since when. At most one is added every T2.
    probed: Vec<(Flow, Millis)>,
    /// A flow that works and does not depend on a lost address.
    reached: Option<Flow>,
    /// When the leg next needs attention.
    wake_at: Option<Millis>,
}

impl Relocator {
    /// Returns whether a leg has yet to leave a lost address, or is unreachable.
    pub(crate) const fn has_moves(&self) -> bool {
        self.moves.is_some()
    }

    pub(crate) fn next_deadline(&self) -> Option<Millis> {
        let moves = self.moves.iter().flat_map(|moves| moves.iter());
        let tail = self.tail.as_ref().map(|tail| tail.check_at);
        moves.filter_map(|relocation| relocation.wake_at).chain(self.redial_at).chain(tail).min()
    }

    /// Proposes the next step of a move. Returns `false` if there is none.
    pub(crate) fn act(&mut self, cx: &mut Scope<'_>, bridge: &Bridge) -> bool {
        let record = cx.record;
        if !is_dialing_cut(cx) {
            self.redial_at = None;
        } else if *self.redial_at.get_or_insert(cx.now.plus_ms(ANSWER_GRACE_MS)) <= cx.now {
            redial(cx);
            return true;
        }
        if self.release_former_relay(cx) {
            return true;
        }
        let is_open = |leg: &&LegRecord| {
            !leg.is_leaving()
                && (is_moving(cx, leg.id)
                    || is_draining(cx, leg.id)
                    || leg.relocation == Relocation::Unreachable)
        };
        let ends = record.ends.map(|end| record.leg(end?).filter(is_open));
        if record.answer.is_none() || ends.iter().all(Option::is_none) {
            self.moves = None;
            return false;
        }
        let moves = self.moves.get_or_insert_default();
        ends.into_iter().zip(moves.iter_mut()).any(|(leg, state)| {
            state.wake_at = None;
            match leg {
                Some(leg) if must_leave(cx, leg.id) => state.leave(cx, leg),
                Some(leg) if is_draining(cx, leg.id) => state.prepare(cx, bridge, leg),
                Some(leg) => {
                    state.search(cx, leg)
                        || (is_moving(cx, leg.id) && state.announce(cx, bridge, leg))
                }
                None => false,
            }
        })
    }

    /// Proposes the end of a planned move of the relay, once no peer needs the former one.
    fn release_former_relay(&mut self, cx: &mut Scope<'_>) -> bool {
        let record = cx.record;
        let now = cx.now;
        let media = record.media.as_deref();
        let media =
            media.filter(|media| record.phase == Phase::Confirmed && media.outdated.is_empty());
        let Some((media, former)) = media.and_then(|media| Some((media, media.former.as_ref()?)))
        else {
            self.tail = None;
            return false;
        };
        if !cx.env.addresses.is_dead(former.anchor) {
            let check_at = after_t1s(cx, now, TAIL_T1S);
            let tail = self.tail.get_or_insert_with(|| Box::new(Tail { since: now, check_at }));
            if tail.check_at > now {
                return false;
            }
            tail.check_at = check_at;
            // An announced leg keeps the drain waiting anyway.
            let is_announced = |end| record.relocation_of(end) == Relocation::Announced;
            let may_wait = now < after_t1s(cx, tail.since, SILENT_TAIL_T1S)
                || record.ends.into_iter().flatten().any(is_announced);
            let learned = cx.users.directory.media_state(record.call);
            let is_needed = learned
                .zip(keys(cx.env))
                .is_some_and(|(learned, keys)| !have_all_arrived(record, learned, keys));
            if is_needed && may_wait {
                return false;
            }
        }
        let next = CallMedia { former: None, ..media.clone() };
        cx.propose_with(CallChange::Media, Some(next), Then::StartPlanned);
        true
    }

    /// Starts afresh with a leg whose new path or outcome is committed.
    pub(crate) fn on_relocated(&mut self, cx: &Scope<'_>, leg: LegId, reached: Relocation) {
        let Some(state) = self.state(cx.record, leg) else { return };
        // A relayed call may have no audio, so further flows prolong its move only a little.
        let is_limited = reached == Relocation::Pending && cx.record.media.is_some();
        let grace_ms =
            if state.flows_tried <= MAX_FLOWS_TRIED { cx.env.options.timers.t2_ms() } else { 0 };
        let soonest = cx.now.plus_ms(grace_ms.into());
        *state = Move {
            give_up_at: state.give_up_at.filter(|_| is_limited).map(|at| at.max(soonest)),
            is_extended: state.is_extended && is_limited,
            is_over: reached.has_failed(),
            flows_tried: state.flows_tried,
            ..Move::default()
        };
    }

    /// Starts afresh with a leg whose peer has accepted the re-INVITE.
    pub(crate) fn on_accepted(&mut self, record: &CallRecord, leg: LegId) {
        if let Some(state) = self.state(record, leg) {
            *state = Move::default();
        }
    }

    /// Decides whether a re-INVITE that has failed is retried. 408 stands for silence.
    pub(crate) fn on_failure(&mut self, cx: &Scope<'_>, leg: LegId, status: u16) {
        let Some(state) = self.state(cx.record, leg) else { return };
        state.is_rejected = status != 408;
        match status {
            // A 5xx may also be a proxy's way of limiting the rate.
            491 | 500 | 503 => {
                state.retry_at = Some(join::retry_time(cx, leg));
                if !may_return(cx) && !std::mem::replace(&mut state.is_extended, true) {
                    state.give_up_at = Some(after_t1s(cx, cx.now, BUSY_T1S));
                }
            }
            408 => {
                state.retry_at = Some(cx.now.plus_ms(cx.env.options.timers.t2_ms().into()));
                state.search_at = Some(cx.now);
            }
            _ => state.give_up_at = Some(cx.now),
        }
    }

    /// Handles a flow on which a request, or the response to a probe, has arrived from a leg's peer.
    pub(crate) fn on_seen(&mut self, cx: &mut Scope<'_>, leg: LegId, came: Flow) {
        let record = cx.record;
        let is_up = record.answer.is_some() && !cx.is_finished();
        let is_usable = is_up && !cx.env.addresses.lost.contains(&came.local);
        let Some(dialog) = record.dialog(leg).filter(|_| is_usable) else { return };
        let reach = cx.view(leg).reach(cx.env.hosts());
        let flow = request_flow(&dialog.route_set, &dialog.remote_target, came, reach);
        let has_changed =
            flow != dialog.flow || record.relocation_of(leg) == Relocation::Unreachable;
        let is_planned = is_draining(cx, leg);
        if !has_changed || !(is_planned || is_unsettled(cx, leg)) || !cx.may_move(leg) {
            return;
        }
        match self.state(record, leg) {
            Some(state) if is_planned => {
                state.reached = Some(flow);
                return;
            }
            Some(state) => state.flows_tried = state.flows_tried.saturating_add(1),
            None => {}
        }
        propose(cx, leg, flow.into(), Relocation::Pending);
    }

    fn state(&mut self, record: &CallRecord, leg: LegId) -> Option<&mut Move> {
        Some(record.side_of(leg)?.of_mut(self.moves.get_or_insert_default()))
    }
}

impl Move {
    /// Proposes a new path for a leg that has none that works, when it is the leg's turn.
    fn leave(&mut self, cx: &mut Scope<'_>, leg: &LegRecord) -> bool {
        let addresses = &cx.env.addresses;
        let Some(path) = leg.path().filter(|_| addresses.home.is_some()) else { return false };
        if !self.take_turn(cx, leg.id) {
            return false;
        }
        let is_working =
            !addresses.is_dead(path.flow.local) && leg.relocation != Relocation::Unreachable;
        match is_working.then_some(path.flow).or_else(|| flow_from_home(cx, leg.id)) {
            Some(flow) => propose(cx, leg.id, flow.into(), Relocation::Pending),
            None => propose(cx, leg.id, path.flow.into(), Relocation::Unreachable),
        }
        true
    }

    /// Proposes the next step away from a draining address: a probe, or a path that is known to work.
    fn prepare(&mut self, cx: &mut Scope<'_>, bridge: &Bridge, leg: &LegRecord) -> bool {
        let addresses = &cx.env.addresses;
        let Some(path) = leg.path().filter(|_| addresses.home.is_some()) else { return false };
        // At an address that still works, a transaction is left to complete.
        let is_busy = leg.offer().is_some() || bridge.is_unacked(cx.record) || is_relaying(cx);
        if is_busy || !self.take_turn(cx, leg.id) {
            return false;
        }
        let reached = self.reached.take().or_else(|| (!self.is_over).then_some(path.flow));
        if let Some(flow) = reached.filter(|flow| !addresses.lost.contains(&flow.local)) {
            let is_known = leg.relocation == Relocation::Announced && flow.local == path.contact;
            let state = if is_known { Relocation::Moved } else { Relocation::Pending };
            propose(cx, leg.id, flow.into(), state);
            return true;
        }
        if self.is_over {
            return false;
        }
        // Any of our addresses reaches the other end of a link.
        if let Some(flow) = flow_from_home(cx, leg.id).filter(|flow| flow.peer == flow.local) {
            propose(cx, leg.id, flow.into(), Relocation::Pending);
            return true;
        }
        // A NAT admits nothing from another address, but lets its peer send there. A firewall that
        // has dropped our probe may do neither.
        let is_due = addresses.lost.contains(&path.contact)
            && !addresses.is_dead(path.flow.local)
            && may_be_behind_nat(cx, leg.id);
        if let Some(home) = cx.view(leg.id).moved(path.flow).filter(|_| is_due) {
            let since = *self.due_since.get_or_insert(cx.now);
            if self.check_due(cx, after_t1s(cx, since, PROBE_T1S)) {
                propose(cx, leg.id, LegPath { contact: home.local, ..path }, Relocation::Pending);
                return true;
            }
        }
        self.probe(cx, leg.id)
    }

    /// Looks every T2 for a flow that is not being probed, and proposes the CSeq number for its probe.
    fn probe(&mut self, cx: &mut Scope<'_>, leg: LegId) -> bool {
        let now = cx.now;
        let timers = cx.env.options.timers;
        if self.search_at.is_some_and(|at| !self.check_due(cx, at)) {
            return false;
        }
        let next = now.plus_ms(timers.t2_ms().into());
        self.search_at = Some(next);
        self.check_due(cx, next);
        self.probed.retain(|(_, since)| now.since(*since) < timers.transaction_timeout_ms());
        let is_new = |flow: &Flow| self.probed.iter().all(|(other, _)| other != flow);
        let Some(flow) = flows_to_probe(cx, leg).into_iter().find(is_new) else { return false };
        self.probed.push((flow, now));
        let request = cx.next_request(leg);
        cx.propose(CallChange::LocalRequest(request), Then::ProbeFlow { request, flow });
        true
    }

    /// Looks for another flow to a silent peer every T2, and proposes it.
    fn search(&mut self, cx: &mut Scope<'_>, leg: &LegRecord) -> bool {
        if self.is_rejected || self.flows_tried >= MAX_FLOWS_TRIED {
            return false;
        }
        let next = cx.now.plus_ms(cx.env.options.timers.t2_ms().into());
        let at = *self.search_at.get_or_insert(next);
        if !self.check_due(cx, at) {
            return false;
        }
        let has_responded = leg.offer().zip(cx.state(leg.id)).is_some_and(|(offer, state)| {
            state.is_proceeding(RequestKind::Own(offer.request.cseq)) == Some(true)
        });
        let Some(flow) = other_flow(cx, leg.id).filter(|_| !has_responded) else {
            self.search_at = Some(next);
            self.wake_at = Some(next);
            return false;
        };
        if !self.take_turn(cx, leg.id) {
            // The peer is not given up before this flow has been tried.
            let tried_at = self.turn.map(|at| at.plus_ms(cx.env.options.timers.t2_ms().into()));
            self.give_up_at = self.give_up_at.and(self.give_up_at.max(tried_at));
            return false;
        }
        self.flows_tried += 1;
        propose(cx, leg.id, flow.into(), Relocation::Pending);
        true
    }

    /// Proposes the re-INVITE that tells the peer our new address, or gives it up.
    fn announce(&mut self, cx: &mut Scope<'_>, bridge: &Bridge, leg: &LegRecord) -> bool {
        let record = cx.record;
        let timers = cx.env.options.timers;
        let Some(path) = leg.path() else { return false };
        // The callee of an API call may have no other end yet.
        let of = record.opposite(leg.id).unwrap_or(leg.id);
        let t1s = match record.media {
            Some(_) if may_return(cx) => RELAY_T1S,
            None if is_user(cx, leg.id) => SILENT_DEVICE_T1S,
            Some(_) | None => SILENT_T1S,
        };
        let give_up_at = after_t1s(cx, cx.now, t1s);
        if leg.offer().is_some() {
            self.give_up_at.get_or_insert(give_up_at);
        }
        if self.give_up_at.is_some_and(|at| self.check_due(cx, at)) {
            let back = way_back(cx, leg.id).filter(|_| self.is_rejected || is_planned(cx, leg.id));
            let has_responded = self.is_rejected || is_planned(cx, leg.id);
            let state = if has_responded { Relocation::Rejected } else { Relocation::Unreachable };
            propose(cx, leg.id, back.unwrap_or(path), state);
            return true;
        }
        // The caller's 2xx supplies the SDP answer that the callee is waiting for.
        let lacks_answer = (leg.id != LegId::Inbound && bridge.is_late_offer(record))
            || reinvite::has_late_offer(cx);
        if leg.offer().is_some()
            || lacks_answer
            || self.retry_at.is_some_and(|at| !self.check_due(cx, at))
        {
            return false;
        }
        // Only one INVITE may be in progress (RFC 3261 section 14.1), but the ACK or response that
        // completes the last one may have gone to the lost address.
        let is_unacked = (leg.id == LegId::Inbound && bridge.is_unacked(record))
            || cx.state(leg.id).is_some_and(|state| state.served(Served::Reinvite).is_some());
        let wait_ms = match (is_relaying(cx), is_unacked) {
            (true, _) => timers.t2_ms(),
            (false, true) => 2 * timers.t1_ms(),
            (false, false) => 0,
        };
        let due_since = *self.due_since.get_or_insert(cx.now);
        if !self.check_due(cx, due_since.plus_ms(wait_ms.into())) {
            return false;
        }
        if reinvite::fail_pending(cx) {
            return true;
        }
        self.due_since = None;
        self.retry_at = None;
        self.give_up_at.get_or_insert(give_up_at);
        join::propose_offer(cx, leg.id, of, leg.sdp.local.clone());
        true
    }

    /// Reserves the leg's turn among those of its trunk, and returns whether it has come.
    fn take_turn(&mut self, cx: &Scope<'_>, leg: LegId) -> bool {
        let reserve = || cx.env.reserve_relocation(cx.now, cx.view(leg).trunk());
        let turn = *self.turn.get_or_insert_with(reserve);
        self.check_due(cx, turn)
    }

    /// Returns whether a time has come. If not, the leg is woken then.
    fn check_due(&mut self, cx: &Scope<'_>, at: Millis) -> bool {
        if at > cx.now {
            self.wake_at = Some(self.wake_at.map_or(at, |other| other.min(at)));
        }
        at <= cx.now
    }
}

fn after_t1s(cx: &Scope<'_>, since: Millis, t1s: u64) -> Millis {
    since.plus_ms(t1s * u64::from(cx.env.options.timers.t1_ms()))
}

fn propose(cx: &mut Scope<'_>, leg: LegId, path: LegPath, state: Relocation) {
    let change = CallChange::Relocated(Box::new(Relocated { leg, path, state }));
    cx.propose(change, Then::ContinueMove { leg, state });
}

fn is_user(cx: &Scope<'_>, leg: LegId) -> bool {
    cx.view(leg).trunk().as_str() == Target::USERS
}

/// Returns whether a peer is a user's device, which may name its NAT's address in its Contact, or names
/// a private address that its messages do not come from.
fn may_be_behind_nat(cx: &Scope<'_>, leg: LegId) -> bool {
    cx.record.dialog(leg).filter(|dialog| dialog.route_set.is_empty()).is_some_and(|dialog| {
        let named = Uri::parse(&dialog.remote_target).ok().and_then(|uri| uri.host_ip());
        is_user(cx, leg) || named.is_some_and(|ip| is_private(ip) && ip != dialog.flow.peer.ip())
    })
}

/// Returns the flow from this node's address to where a leg's peer can be reached from elsewhere. That
/// is not the source port of a connection that a trunk has opened.
fn flow_from_home(cx: &Scope<'_>, leg: LegId) -> Option<Flow> {
    let view = cx.view(leg);
    let dialog = view.dialog()?;
    // The other end of a link is another call, which any of our addresses reaches.
    if dialog.flow.peer == dialog.flow.local {
        return view.moved(dialog.flow).map(|moved| moved.to(moved.local));
    }
    let is_accepted = leg == LegId::Inbound
        && matches!(dialog.flow.transport, Transport::Tcp | Transport::Tls)
        && dialog.flow.peer.ip() == view.invite_flow().peer.ip()
        && !is_user(cx, leg);
    let reach = view.reach(cx.env.hosts());
    view.moved(if is_accepted { listening_flow(dialog, reach) } else { dialog.flow })
}

/// Returns a connection to the port at which a leg's trunk is configured on the same host, unless `flow`
/// already leads there. Some stacks name the source port of their connection in their Contact. Another
/// host of the trunk would not know the dialog.
fn configured_flow(cx: &Scope<'_>, leg: LegId, flow: Flow) -> Option<Flow> {
    let trunk = cx.env.routing.trunk(cx.view(leg).trunk())?;
    let mut servers = trunk.servers(&*cx.env.names);
    servers.retain(|server| {
        server.address.ip() == flow.peer.ip()
            && server.transport.is_secure() == flow.transport.is_secure()
    });
    let is_untried = matches!(flow.transport, Transport::Tcp | Transport::Tls)
        && servers.iter().all(|server| server.address != flow.peer);
    servers.first().filter(|_| is_untried).map(|server| flow.to(server.address))
}

/// Returns the flows on which a leg's device is registered, oldest first.
fn registered_flows(cx: &Scope<'_>, leg: LegId) -> Vec<Flow> {
    let view = cx.view(leg);
    let dialog = view.dialog().filter(|dialog| is_user(cx, leg) && dialog.route_set.is_empty());
    let Some((user, dialog)) = cx.record.user_of(leg).zip(dialog) else { return Vec::new() };
    let contact = view.target.map_or(&dialog.remote_target, |target| &target.uri);
    cx.users.flows_of(cx.now, &format!("sip:{user}"), contact, dialog.flow)
}

/// Returns a flow that is more likely to reach a silent peer than the leg's own. A NAT admits only the
/// flow on which its device has registered, and a firewall may know only the leg's first address.
fn other_flow(cx: &Scope<'_>, leg: LegId) -> Option<Flow> {
    let view = cx.view(leg);
    let lost = &cx.env.addresses.lost;
    let own = view.dialog()?.flow;
    let mut flows = registered_flows(cx, leg);
    if flows.is_empty() {
        let allowed = cx.env.routing.local_addresses(view.trunk());
        let first = view.invite_flow().local;
        let first = cx.env.listeners.address_for(first, own.transport, own.peer, allowed);
        flows.extend(first.map(|local| Flow { local, ..own }));
    }
    flows.retain(|flow| !lost.contains(&flow.local));
    let newest = flows.last().copied().filter(|_| !flows.contains(&own));
    newest.or_else(|| configured_flow(cx, leg, own).filter(|flow| !lost.contains(&flow.local)))
}

/// Returns the flows to which a leg at a draining address could move, best first.
fn flows_to_probe(cx: &Scope<'_>, leg: LegId) -> Vec<Flow> {
    let mut flows = registered_flows(cx, leg);
    flows.retain(|flow| !cx.env.addresses.lost.contains(&flow.local));
    flows.reverse();
    // A connection to the host of a device may end at another device behind the same NAT.
    let from_home =
        flow_from_home(cx, leg).filter(|flow| !(flow.transport.is_reliable() && is_user(cx, leg)));
    flows.extend(from_home);
    flows.extend(from_home.and_then(|flow| configured_flow(cx, leg, flow)));
    flows
}

/// Sends a probe whose CSeq number is now committed. A successor does not resend it, but sends its own.
pub(crate) fn send_probe(cx: &mut Scope<'_>, request: &LocalRequest, flow: Flow) {
    let mut leg = cx.leg(request.to);
    leg.leg.cseq_committed();
    let Some(mut dialog) = leg.view.dialog().cloned() else { return };
    dialog.flow = flow;
    let options = Request::new(RequestKind::Reach(request.cseq), Method::Options, Content::Empty);
    leg.send(&dialog, options, None);
}

/// Returns whether the response to a probe comes from the dialog's peer. A peer may lack OPTIONS, and
/// responds with 500 if a later request has overtaken the probe. Other failures may be those of a proxy
/// or of another agent at that address.
pub(crate) const fn is_reached(status: u16) -> bool {
    matches!(status, 200..=299 | 405 | 500 | 501)
}

/// Returns whether a relayed request awaits its response.
fn is_relaying(cx: &Scope<'_>) -> bool {
    cx.record.ends.into_iter().flatten().any(|leg| cx.is_relaying_to(leg))
}

/// Acknowledges the 2xx responses that a peer may still be sending to a dead address, and stops our
/// requests from there. A peer ignores an ACK that it does not expect.
pub(crate) fn settle_invites(cx: &mut Scope<'_>, id: LegId) {
    let record = cx.record;
    let addresses = &cx.env.addresses;
    let offered = record.leg(id).and_then(|leg| leg.session.as_ref()?.offer_cseq);
    let relayed = record.opposite(id).and_then(|from| record.leg(from)?.reinvite());
    let relayed = relayed.filter(|reinvite| reinvite.exchange.to == id && reinvite.is_pending());
    let is_any_dead = addresses.lost.iter().any(|address| addresses.is_dead(*address));
    let mut leg = cx.leg(id);
    if let Some(kind) = offered.map(RequestKind::Own) {
        let is_pending = leg.leg.is_proceeding(kind).is_some();
        leg.leg.finish(kind);
        if is_pending {
            leg.ack_blindly(kind);
        } else if is_any_dead {
            leg.ack(kind, None, None);
        }
    }
    if let Some(dialog) = record.dialog(id) {
        leg.leg.finish(RequestKind::Own(dialog.own_cseq));
    }
    if let Some(relayed) = relayed.filter(|_| is_any_dead) {
        leg.ack_blindly(RequestKind::Relayed(relayed.exchange.sent_cseq));
    }
}

/// Returns the pending targets whose responses go to a dead address.
fn cut_targets(cx: &Scope<'_>) -> Vec<u16> {
    cx.record.pending().filter(|attempt| cx.view(LegId::Outbound(*attempt)).is_cut()).collect()
}

/// Returns whether a caller that waits for the answer is left without a way to receive it.
fn is_caller_lost(cx: &Scope<'_>) -> bool {
    let record = cx.record;
    record.phase == Phase::Inviting
        && record.leg(LegId::Inbound).is_some()
        && cx.view(LegId::Inbound).is_cut()
        && !(is_bridging(record) && is_caller_reachable(cx))
}

/// Returns whether dialing cannot go on as it is, because of a dead address.
fn is_dialing_cut(cx: &Scope<'_>) -> bool {
    let is_open = cx.record.is_dialing() && cx.record.cancel.is_none();
    is_open
        && !cx.env.addresses.lost.is_empty()
        && (!cut_targets(cx).is_empty() || is_caller_lost(cx))
}

/// Proposes what happens to dialing for which [`is_dialing_cut`] holds.
fn redial(cx: &mut Scope<'_>) {
    let record = cx.record;
    let goes_on = !is_caller_lost(cx) && !record.is_given_up();
    let cut = cut_targets(cx);
    // A target that rings at a live address may be answering right now, so it is left alone.
    let is_live = |attempt: u16| !cut.contains(&attempt) && record.asleep(attempt).is_none();
    if let Some(attempt) = cut.first().copied().filter(|_| goes_on && record.pending().any(is_live))
    {
        let change = BranchFailed { attempt, best: None, retry: None, cancels: true };
        return outcome::end_branch(cx, change, None);
    }
    let may_redial = goes_on && is_bridging(record) && record.may_redial();
    let targets = if may_redial { moved_targets(cx) } else { Vec::new() };
    if targets.is_empty() {
        outcome::cancel(cx, CancelCause::AddressLost, None);
    } else {
        cx.propose(CallChange::Redial(targets), Then::StartRound { trigger: None });
    }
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
            || invite.is_some_and(|invite| is_direct(&invite.request.message)))
}

/// Returns the pending and untried targets as a new party, each from an address that works. The new
/// Call-ID keeps a callee from taking the INVITE for a copy of the first (RFC 3261 section 8.2.2.2).
fn moved_targets(cx: &Scope<'_>) -> Vec<Target> {
    let record = cx.record;
    let env = cx.env;
    let round = record.round();
    let party = record.next_party();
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
