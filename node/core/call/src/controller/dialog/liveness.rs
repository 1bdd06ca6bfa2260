//! In-dialog liveness probes for confirmed calls.
//!
//! A side is probed periodically with OPTIONS (RFC 3261 section 11) if its trunk's policy requires
//! it. If the switch is the session refresher, the probe is an UPDATE (RFC 4028 sections 7.4 and
//! 9), or OPTIONS for a peer that does not support UPDATE.
//!
//! A 481 or 408 ends the call at once, and so does a configured number of consecutive timeouts. Any
//! other final response shows that the peer is alive. The timeout count is not replicated: a new
//! owner starts from zero and staggers the probes of its calls.
//!
//! After an outage both sides are probed, with or without a keepalive. A 481 ends the call. Silence
//! from one side does not, because some peers ignore OPTIONS: that side is left to its keepalive.
//! Nor does it shorten the bill, if the other side shows that the call is up.
//! Only a successful verification is committed, so a new owner repeats an incomplete one. A side that
//! is being moved to another address is verified by that re-INVITE.
//!
//! If a side could not be moved, its BYE may never arrive. Both sides are then probed for the rest of
//! the call, which stays as long as either responds. A call that has lost its audio is not verified, so
//! that its silence is not billed.
//!
//! A failed node's kernel may have acknowledged a BYE, which is then never sent again. A trunk whose
//! connection was lost with that node therefore gets one OPTIONS, a *check*. It makes the peer reconnect.
//!
//! Invariant: only a 481 to a check has an effect, and only if it cannot well be another SIP agent's.

use std::net::SocketAddr;
use std::time::Duration;

use holdline_leg::reply::status_of;
use holdline_leg::{Content, Request, RequestKind};
use holdline_model::hash::mix;
use holdline_model::{
    CallChange, CallRecord, Dialog, Flow, LegId, LocalRequest, Millis, Name, Phase, Relocation,
    Side, Target, Transport,
};
use holdline_sip::header::session_timer::refresh_fields;
use holdline_sip::message::{Address, HeaderName, Message, Method, Uri};
use serde::{Deserialize, Serialize};

use super::join;
use crate::controller::scope::{CallEvent, Scope, Then, relocation};
use crate::environment::Environment;
use crate::media::lacks_relay;
use crate::session_timer;

/// The least number of timeouts on both sides that ends a call after an outage. The first probes
/// may be lost while the network, too, is recovering.
const MIN_SILENT_ROUNDS: u16 = 2;

/// The interval of the probes in a call that could not be moved.
const UNMOVED_INTERVAL: Duration = Duration::from_secs(30);

/// The same for a peer whose BYE would go to a dead address. It may keep its dialog until that BYE has
/// timed out after 32 s, and the other side must be released within 35 s.
const STRANDED_INTERVAL: Duration = Duration::from_millis(2_500);

/// The probing state of both ends.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Liveness {
    watches: [Option<Box<Watch>>; 2],
    /// The end of the outage after which the probes are verifying that the call is still up.
    verifying: Option<Millis>,
}

/// The probing parameters for one side.
#[derive(Clone, Copy, Debug)]
struct Schedule {
    interval: Duration,
    /// The number of consecutive timeouts that ends the call.
    failures: u16,
    /// The session interval in seconds, if the probe also refreshes the session.
    refresh_s: Option<u64>,
    /// Silence ends the call only if the other side is silent too.
    is_excused: bool,
}

/// The probing state of one side.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Watch {
    /// When the next probe is due.
    probe_at: Option<Millis>,
    /// `probe_at` is the side's turn among the stranded legs of its trunk.
    has_turn: bool,
    /// The CSeq number of the latest probe.
    cseq: Option<u32>,
    /// Consecutive probes that timed out.
    missed: u16,
    /// The peer responded to UPDATE with 405 or 501.
    no_update: bool,
    verification: Verification,
    /// When the side counts as silent, if a re-INVITE of ours has taken the place of its first probe.
    silent_at: Option<Millis>,
    /// The number of probes after the last outage that timed out. They do not count as `missed`.
    silent_rounds: u16,
    /// The side has sent a request, or responded to a relayed one, since the last outage.
    is_active: bool,
    /// When a check is due.
    check_at: Option<Millis>,
    /// The leg and the CSeq number of the latest check. A transfer gives the side another leg.
    checked: Option<(LegId, u32)>,
}

/// What is known about a side since the last outage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Verification {
    /// The side has responded, or there was no outage.
    #[default]
    Alive,
    /// A probe is due or outstanding.
    Probing,
    /// The probe timed out.
    Silent,
}

/// Returns the probing parameters for a side, or `None` if it is not probed.
fn schedule(cx: &Scope<'_>, side: Side) -> Option<Schedule> {
    let record = cx.record;
    let alive = record.trunk(side).and_then(|trunk| cx.env.routing.terms_in(record, trunk)?.alive);
    let expires = session_timer::is_ours(record).then_some(cx.env.options.session_expires);
    let usual = usual_interval(alive.map(|keepalive| keepalive.interval), expires);
    let interval = usual.into_iter().chain(unmoved_interval(cx, side)).min()?;
    // The other peer refreshes at the interval of its move, which this one has not accepted.
    let is_rejected = |leg| record.relocation_of(leg) == Relocation::Rejected;
    let refresh_s = expires.map(|expires| expires.as_secs()).or_else(|| {
        record.end_leg(side).filter(|leg| is_rejected(*leg))?;
        join::session_interval(cx).map(u64::from)
    });
    let is_excused = usual.is_none()
        || record.end_leg(side).is_some_and(|leg| relocation::is_unsettled(cx, leg));
    let failures = alive.map_or(1, |keepalive| keepalive.failures.get());
    let failures = if is_excused { failures.max(MIN_SILENT_ROUNDS) } else { failures };
    Some(Schedule { interval, failures, refresh_s, is_excused })
}

/// Returns the shorter of a trunk's keepalive interval and half the session interval, at which the
/// session is refreshed (RFC 4028 section 7.4).
fn usual_interval(keepalive: Option<Duration>, expires: Option<Duration>) -> Option<Duration> {
    keepalive.into_iter().chain(expires.map(|expires| expires / 2)).min()
}

/// Returns when a successor sends its first probe. It spreads the probes over one interval, and waits
/// 64 × T1 first: a request that the previous owner relayed may still be retransmitted with its old
/// CSeq number.
fn first_after_takeover(env: &Environment, now: Millis, nonce: u64, interval_ms: u64) -> Millis {
    now.plus_ms(env.options.timers.transaction_timeout_ms() + mix(nonce) % interval_ms)
}

/// What [`schedule`] needs from the record of a call whose legs are not moving.
#[derive(Clone, Debug)]
pub(crate) struct ProbeTerms {
    keepalives: [Keepalive; 2],
    is_refresher: bool,
}

#[derive(Clone, Debug)]
enum Keepalive {
    Recorded(Option<Duration>),
    /// The record has no terms for this trunk, so its configuration applies.
    OfTrunk(Name),
}

impl ProbeTerms {
    pub(crate) fn of(record: &CallRecord) -> Self {
        let keepalives = Side::BOTH.map(|side| {
            let Some(name) = record.trunk(side) else { return Keepalive::Recorded(None) };
            let mut recorded = record.terms().into_iter().flat_map(|terms| &terms.trunks);
            match recorded.find(|trunk| trunk.name == *name) {
                Some(trunk) => Keepalive::Recorded(trunk.alive.map(|alive| alive.interval)),
                None => Keepalive::OfTrunk(name.clone()),
            }
        });
        Self { keepalives, is_refresher: session_timer::is_ours(record) }
    }
}

/// Returns the interval at which a side is probed because its call could not be moved.
fn unmoved_interval(cx: &Scope<'_>, side: Side) -> Option<Duration> {
    let is_stranded = cx.record.end_leg(side).is_some_and(|leg| cx.is_stranded(leg));
    let interval = if is_stranded { STRANDED_INTERVAL } else { UNMOVED_INTERVAL };
    relocation::has_failed(cx.record).then_some(interval)
}

/// Returns the local address of each side that is a trunk over TCP or TLS.
pub(crate) fn connections(record: &CallRecord) -> [Option<SocketAddr>; 2] {
    Side::BOTH.map(|side| {
        let flow = record.connected_end(side)?.path()?.flow;
        let is_trunk = record.trunk(side)?.as_str() != Target::USERS;
        let is_connection = matches!(flow.transport, Transport::Tcp | Transport::Tls);
        (is_trunk && is_connection).then_some(flow.local)
    })
}

/// Returns whether a side's trunk has a keepalive. It may be off because the peer mishandles OPTIONS.
fn has_keepalive(cx: &Scope<'_>, side: Side) -> bool {
    let record = cx.record;
    record.trunk(side).and_then(|trunk| cx.env.routing.terms_in(record, trunk)?.alive).is_some()
}

/// Returns whether a flow leads to the port of a dialog's own connection or of its next hop.
fn is_peers_port(dialog: &Dialog, flow: Flow) -> bool {
    let next_hop = match dialog.route_set.first() {
        Some(route) => Address::parse(route.as_bytes()).ok().map(|address| address.uri),
        None => Some(dialog.remote_target.as_str()),
    };
    let default = if flow.transport.is_secure() { 5061 } else { 5060 };
    let port = next_hop.and_then(|uri| Uri::parse(uri).ok()).map(|uri| uri.port.unwrap_or(default));
    flow.peer == dialog.flow.peer || port == Some(flow.peer.port())
}

/// Handles the final response to a check.
pub(crate) fn on_checked(cx: &mut Scope<'_>, leg: LegId, flow: Flow, status: u16) {
    if status == 481 && is_from_party(cx, leg, flow) {
        cx.push(CallEvent::Gone(leg, status));
    }
}

/// Returns whether a 481 that has arrived on `flow` speaks for the party of a leg.
///
/// A request may have taken a connection of another agent at the peer's host, which knows no such
/// dialog. That is to be expected of customers, who share addresses behind NAT and reconnect at
/// different times.
pub(crate) fn is_from_party(cx: &Scope<'_>, leg: LegId, flow: Flow) -> bool {
    cx.record.trunk_of(leg).is_some_and(|trunk| cx.env.is_carrier_trunk(trunk))
        || cx.record.dialog(leg).is_some_and(|dialog| is_peers_port(dialog, flow))
}

impl Liveness {
    /// Starts probing each side of a confirmed call that needs it.
    pub(crate) fn start(&mut self, cx: &Scope<'_>, is_recovered: bool) {
        for side in Side::BOTH.into_iter().filter(|_| cx.record.phase == Phase::Confirmed) {
            let Some(schedule) = schedule(cx, side) else { continue };
            let interval_ms = Millis::from(schedule.interval).0.max(1);
            let probe_at = Some(if is_recovered {
                first_after_takeover(cx.env, cx.now, cx.record.call.nonce, interval_ms)
            } else {
                cx.now.plus_ms(interval_ms)
            });
            side.of_mut(&mut self.watches)
                .get_or_insert_with(|| Box::new(Watch { probe_at, ..Watch::default() }));
        }
    }

    /// Like [`Self::start`], for a call that is taken over without its record. Returns when its first
    /// probe is due.
    pub(crate) fn start_idle(
        &mut self,
        env: &Environment,
        now: Millis,
        nonce: u64,
        terms: &ProbeTerms,
    ) -> Option<Millis> {
        let expires = terms.is_refresher.then_some(env.options.session_expires);
        self.watches = terms.keepalives.each_ref().map(|keepalive| {
            let interval = match keepalive {
                Keepalive::Recorded(interval) => *interval,
                Keepalive::OfTrunk(name) => {
                    let alive = env.routing.trunk(name).and_then(|trunk| trunk.terms().alive);
                    alive.map(|alive| alive.interval)
                }
            };
            let interval_ms = Millis::from(usual_interval(interval, expires)?).0.max(1);
            let probe_at = Some(first_after_takeover(env, now, nonce, interval_ms));
            Some(Box::new(Watch { probe_at, ..Watch::default() }))
        });
        self.watches.iter().flatten().filter_map(|watch| watch.probe_at).min()
    }

    /// Schedules the probes that a step of a move has interrupted or made necessary.
    pub(crate) fn resume(&mut self, cx: &Scope<'_>) {
        for side in Side::BOTH {
            let latest = unmoved_interval(cx, side).map(|interval| cx.now + interval);
            let is_late = |at: Millis| latest.is_some_and(|latest| at > latest);
            if self.watch(side).is_some_and(|watch| watch.probe_at.is_none_or(is_late)) {
                self.schedule_next(cx, side);
            }
        }
    }

    /// Stops all probes.
    pub(crate) fn stop(&mut self, cx: &mut Scope<'_>) {
        Side::BOTH.into_iter().for_each(|side| self.unwatch(cx, side));
    }

    /// Probes both sides at `at`, because a BYE may have been missed in an outage that ended at
    /// `until`.
    pub(crate) fn verify(&mut self, cx: &mut Scope<'_>, until: Millis, at: Millis) {
        // An outstanding probe may be about to time out because we could not receive.
        Side::BOTH.into_iter().for_each(|side| self.abandon_probe(cx, side));
        self.verify_idle(until, at);
    }

    /// Like [`Self::verify`], for a call that has no outstanding probe.
    pub(crate) fn verify_idle(&mut self, until: Millis, at: Millis) {
        self.verifying = Some(until);
        for side in Side::BOTH {
            let watch = side.of_mut(&mut self.watches).get_or_insert_default();
            watch.cseq = None;
            watch.probe_at = Some(at);
            watch.verification = Verification::Probing;
            watch.silent_rounds = 0;
            watch.is_active = false;
            watch.silent_at = None;
        }
    }

    /// Schedules a check of the given sides.
    pub(crate) fn check(&mut self, sides: [bool; 2], at: Millis) {
        for side in Side::BOTH.into_iter().filter(|side| *side.of(&sides)) {
            if let Some(watch) = self.watch(side) {
                watch.check_at = Some(at);
            }
        }
    }

    /// Returns whether a request to a leg is a check.
    pub(crate) fn is_check(&self, leg: LegId, kind: RequestKind) -> bool {
        let mut checks = self.watches.iter().flatten().filter_map(|watch| watch.checked);
        checks.any(|(to, cseq)| to == leg && kind == RequestKind::Own(cseq))
    }

    /// Proposes the CSeq number for a side's check if that is due. Returns whether it did.
    fn start_check(&mut self, cx: &mut Scope<'_>, side: Side) -> bool {
        let record = cx.record;
        let now = cx.now;
        let Some(watch) = self.watch(side) else { return false };
        let is_due = watch.check_at.take_if(|at| *at <= now).is_some();
        // A check would abandon an outstanding probe.
        let is_probed = watch.probe_at.is_none() || watch.verification == Verification::Probing;
        if !is_due || is_probed || !has_keepalive(cx, side) {
            return false;
        }
        let Some(leg) = record.connected_end(side) else { return false };
        if cx.is_relaying_to(leg.id) || leg.offer().is_some() || relocation::is_moving(cx, leg.id) {
            watch.check_at = Some(now.plus_ms(u64::from(cx.env.options.timers.t2_ms())));
            return false;
        }
        let request = cx.next_request(leg.id);
        watch.checked = Some((leg.id, request.cseq));
        cx.propose(CallChange::LocalRequest(request), Then::SendProbe(request));
        true
    }

    /// Records that a peer has used its dialog, which is as good as a response to a probe.
    pub(crate) fn mark_active(&mut self, record: &CallRecord, leg: LegId) {
        if let Some(watch) = record.side_of(leg).and_then(|side| self.watch(side)) {
            watch.is_active = true;
            watch.missed = 0;
        }
    }

    /// Notes that an end is vacant or silent. It shows nothing, so the other one alone verifies the call.
    pub(crate) fn stop_verifying(&mut self, side: Side) {
        let probing = self.watch(side).filter(|watch| watch.verification == Verification::Probing);
        probing.into_iter().for_each(|watch| watch.verification = Verification::Silent);
    }

    /// Returns whether a side has shown since the last outage that it still has its dialog.
    pub(crate) fn is_up(&self, side: Side) -> bool {
        side.of(&self.watches)
            .as_ref()
            .is_none_or(|watch| watch.is_active || watch.verification == Verification::Alive)
    }

    /// Proposes that the call has survived the outage if either side is up. Returns whether it did.
    pub(crate) fn confirm_survival(&mut self, cx: &mut Scope<'_>) -> bool {
        let is_mute = cx.record.ends.into_iter().flatten().any(|leg| lacks_relay(cx.record, leg));
        let is_up = !is_mute && Side::BOTH.into_iter().any(|side| self.is_up(side));
        let Some(until) = self.verifying.take_if(|_| is_up) else { return false };
        for side in Side::BOTH {
            if schedule(cx, side).is_none() {
                self.unwatch(cx, side);
            }
        }
        cx.propose(CallChange::Verified(until), Then::Nothing);
        true
    }

    pub(crate) fn next_deadline(&self, record: &CallRecord) -> Option<Millis> {
        let watches = self.watches.iter().flatten();
        let deadlines =
            watches.flat_map(|watch| [watch.probe_at, watch.silent_at, watch.check_at]).flatten();
        deadlines.min().filter(|_| record.phase == Phase::Confirmed)
    }

    /// Concludes a verification, or proposes the CSeq number for a probe that is due. Returns
    /// `false` if there is nothing to do.
    pub(crate) fn act_on_deadline(&mut self, cx: &mut Scope<'_>) -> bool {
        for side in Side::BOTH {
            let due =
                self.watch(side).and_then(|watch| watch.silent_at.take_if(|at| *at <= cx.now));
            if due.is_some() && self.is_up(side.other()) {
                self.stop_verifying(side);
            }
        }
        let is_settled = |side| self.is_up(side) || self.verification(side) == Verification::Silent;
        if Side::BOTH.into_iter().all(is_settled) && self.confirm_survival(cx) {
            return true;
        }
        let record = cx.record;
        let now = cx.now;
        for side in Side::BOTH.into_iter().filter(|_| record.phase == Phase::Confirmed) {
            if self.start_check(cx, side) {
                return true;
            }
            let is_due = self
                .watch(side)
                .and_then(|watch| watch.probe_at.take_if(|at| *at <= now))
                .is_some();
            if !is_due {
                continue;
            }
            let Some(leg) = record.connected_end(side) else {
                self.stop_verifying(side);
                continue;
            };
            if self.verify_by_move(cx, side, leg.id) {
                self.schedule_next(cx, side);
            } else if self.verification(side) != Verification::Probing
                && schedule(cx, side).is_none()
            {
                // The configuration changed, or a peer has become the refresher.
                self.unwatch(cx, side);
            } else if cx.is_relaying_to(leg.id)
                || leg.offer().is_some()
                || relocation::is_moving(cx, leg.id)
            {
                // The pending request makes a probe redundant. A peer that ignores our re-INVITE gets no
                // more time than for a probe, or a late 481 would make the whole move free.
                let timeout_ms = cx.env.options.timers.transaction_timeout_ms();
                let is_asked =
                    leg.offer().is_some() && self.verification(side) == Verification::Probing;
                if let Some(watch) = self.watch(side).filter(|_| is_asked) {
                    watch.silent_at.get_or_insert(now.plus_ms(timeout_ms));
                }
                self.schedule_next(cx, side);
            } else if self.take_turn(cx, side, leg.id) {
                let request = cx.next_request(leg.id);
                cx.propose(CallChange::LocalRequest(request), Then::SendProbe(request));
                return true;
            }
        }
        false
    }

    /// Takes an accepted move for the response to a side's probe, and returns whether it did. The probes
    /// would otherwise compete with the moves of the other calls. A session refresh is still sent.
    fn verify_by_move(&mut self, cx: &Scope<'_>, side: Side, leg: LegId) -> bool {
        let Some(watch) = self.watch(side) else { return false };
        let is_verified = watch.verification == Verification::Probing
            && watch.is_active
            && cx.record.relocation_of(leg) == Relocation::Moved
            && schedule(cx, side).is_none_or(|schedule| schedule.refresh_s.is_none());
        if is_verified {
            watch.verification = Verification::Alive;
        }
        is_verified
    }

    /// Returns whether a probe that is due may be sent. One of a stranded leg may be postponed to its turn.
    fn take_turn(&mut self, cx: &Scope<'_>, side: Side, leg: LegId) -> bool {
        let Some(watch) = self.watch(side) else { return true };
        if std::mem::take(&mut watch.has_turn) || !cx.is_stranded(leg) {
            return true;
        }
        let turn = cx.env.reserve_stranded_probe(cx.now, cx.view(leg).trunk());
        if turn > cx.now {
            watch.probe_at = Some(turn);
            watch.has_turn = true;
        }
        turn <= cx.now
    }

    /// Sends a probe whose CSeq number is now committed.
    pub(crate) fn send_probe(
        &mut self,
        cx: &mut Scope<'_>,
        LocalRequest { to, cseq, .. }: LocalRequest,
    ) {
        cx.leg(to).leg.cseq_committed();
        let Some((side, dialog)) = cx.record.side_of(to).zip(cx.record.dialog(to)) else { return };
        self.abandon_probe(cx, side);
        let Some(watch) = self.watch(side) else { return };
        watch.cseq = Some(cseq);
        let (method, fields) = match schedule(cx, side)
            .and_then(|schedule| schedule.refresh_s)
            .filter(|_| !watch.no_update && watch.checked != Some((to, cseq)))
        {
            Some(expires_s) => (Method::Update, refresh_fields(expires_s, "uac")),
            None => (Method::Options, vec![(HeaderName::Accept, "application/sdp".into())]),
        };
        cx.leg(to).send(
            dialog,
            Request { fields, ..Request::new(RequestKind::Own(cseq), method, Content::Empty) },
            None,
        );
    }

    /// Handles the final response to a probe.
    pub(crate) fn on_response(
        &mut self,
        cx: &mut Scope<'_>,
        leg: LegId,
        kind: RequestKind,
        response: Message,
    ) {
        let Some((side, watch)) =
            cx.record.side_of(leg).and_then(|side| Some((side, self.watch(side)?)))
        else {
            return;
        };
        if status_of(&response) == 408
            && schedule(cx, side).is_some_and(|schedule| schedule.is_excused)
        {
            return self.on_timeout(cx, leg);
        }
        let status = status_of(&response);
        let is_update = *response.method() == Method::Update;
        watch.missed = 0;
        watch.no_update |= is_update && matches!(status, 405 | 501);
        match status {
            // A 408 may come from a proxy in front of a peer that ignores OPTIONS.
            408 if watch.verification == Verification::Probing => {
                return self.verification_timed_out(cx, side);
            }
            481 | 408 => cx.push(CallEvent::Gone(leg, status)),
            _ => watch.verification = Verification::Alive,
        }
        self.schedule_next(cx, side);
        if is_update && status < 300 {
            cx.push(CallEvent::Response(leg, kind, response));
        }
    }

    pub(crate) fn on_timeout(&mut self, cx: &mut Scope<'_>, leg: LegId) {
        let Some((side, watch)) =
            cx.record.side_of(leg).and_then(|side| Some((side, self.watch(side)?)))
        else {
            return;
        };
        if watch.verification == Verification::Probing {
            return self.verification_timed_out(cx, side);
        }
        watch.missed = watch.missed.saturating_add(1);
        let is_silent = |side: Side| {
            let missed = side.of(&self.watches).as_ref().map_or(0, |watch| watch.missed);
            schedule(cx, side).is_some_and(|schedule| missed >= schedule.failures)
        };
        let is_excused = schedule(cx, side).is_some_and(|schedule| schedule.is_excused);
        if is_silent(side) && (!is_excused || is_silent(side.other())) {
            cx.push(CallEvent::Gone(leg, 408));
        } else {
            self.schedule_next(cx, side);
        }
    }

    /// Handles the timeout of a probe after an outage. If both sides are silent and one has a
    /// keepalive, they are probed again at once, until that keepalive's limit ends the call.
    fn verification_timed_out(&mut self, cx: &mut Scope<'_>, side: Side) {
        let Some(watch) = self.watch(side) else { return };
        watch.verification = Verification::Silent;
        watch.silent_rounds = watch.silent_rounds.saturating_add(1);
        let rounds = watch.silent_rounds;
        self.schedule_next(cx, side);
        let is_gone = |side| self.verification(side) == Verification::Silent && !self.is_up(side);
        let limits = Side::BOTH
            .into_iter()
            .filter_map(|side| Some((schedule(cx, side)?.failures, cx.record.end_leg(side)?)));
        let Some((failures, leg)) = limits.max().filter(|_| Side::BOTH.into_iter().all(is_gone))
        else {
            return;
        };
        if rounds >= failures.max(MIN_SILENT_ROUNDS) {
            return cx.push(CallEvent::Gone(leg, 408));
        }
        for watch in self.watches.iter_mut().flatten() {
            watch.verification = Verification::Probing;
            watch.probe_at = Some(cx.now);
        }
    }

    fn schedule_next(&mut self, cx: &Scope<'_>, side: Side) {
        let Some(watch) = self.watch(side) else { return };
        let interval_ms = match watch.verification {
            Verification::Probing => Some(u64::from(cx.env.options.timers.t2_ms())),
            Verification::Alive | Verification::Silent => {
                schedule(cx, side).map(|schedule| Millis::from(schedule.interval).0)
            }
        };
        watch.probe_at = interval_ms.map(|ms| cx.now.plus_ms(ms.max(1)));
    }

    fn abandon_probe(&mut self, cx: &mut Scope<'_>, side: Side) {
        if let Some((cseq, leg)) =
            self.watch(side).and_then(|watch| watch.cseq.take()).zip(cx.record.end_leg(side))
        {
            cx.leg(leg).leg.finish(RequestKind::Own(cseq));
        }
    }

    fn unwatch(&mut self, cx: &mut Scope<'_>, side: Side) {
        self.abandon_probe(cx, side);
        *side.of_mut(&mut self.watches) = None;
    }

    fn watch(&mut self, side: Side) -> Option<&mut Watch> {
        side.of_mut(&mut self.watches).as_deref_mut()
    }

    fn verification(&self, side: Side) -> Verification {
        side.of(&self.watches).as_ref().map_or(Verification::Alive, |watch| watch.verification)
    }
}

/// Handles a 2xx to our session refresh, which may change the remote target (RFC 3311 section 5.1).
pub(crate) fn on_refreshed(cx: &mut Scope<'_>, leg: LegId, response: &Message) {
    if let Some(target) = cx.new_target(leg, response, None).filter(|_| !cx.is_finished()) {
        cx.propose(CallChange::Retargeted { leg, target: Box::new(target) }, Then::Nothing);
    }
}
