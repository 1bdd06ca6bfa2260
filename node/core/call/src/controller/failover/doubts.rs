//! Finds out whether a party that may have died is still there.
//!
//! A *doubt* begins when a relayed leg falls silent, or when [`crate::environment::peers`] suspects its
//! peer. The party is then asked with an OPTIONS in its dialog. Any message or audio from it ends the
//! doubt. It is dead if it has lost the dialog, or if it stays silent although it is known to respond to
//! OPTIONS.
//!
//! A call that can be rescued does not wait for that verdict, because a rescue in error costs less than a
//! hang-up in error. Doubts are not replicated: a successor's own probes and relay raise them again.
//!
//! Invariant: silence alone ends no call, and neither does a request that is ignored while audio arrives.

use holdline_leg::reply::status_of;
use holdline_leg::{Content, Request, RequestKind};
use holdline_model::media::Silence;
use holdline_model::{CallChange, Controller, Flow, LegId, LocalRequest, Millis, Target};
use holdline_sip::message::{HeaderName, Message, Method};
use serde::{Deserialize, Serialize};

use super::rescue;
use crate::controller::dialog::{liveness, reinvite};
use crate::controller::listing::peer_of;
use crate::controller::scope::{CallEvent, Scope, Then, closing, relocation};
use crate::environment::peers::PeerHealth;

/// How long a party may ignore the question. A phone that was without a network for 20 s gets a
/// retransmission after 24 s over UDP, and after 26 s over TCP.
const DEAD_AFTER_MS: u64 = 28_000;

/// The same if the other party is missing too, so that the fault is probably on our side.
const BOTH_DEAD_AFTER_MS: u64 = 40_000;

/// When a doubt without a verdict is given up.
const GIVE_UP_AFTER_MS: u64 = 44_000;

/// A party is *overdue* once it has shown no sign of life for this long, and has ignored three copies of the
/// question. A server that is paused for 3 s never is.
const OVERDUE_AFTER_MS: u64 = 4_500;
const IGNORED_AFTER_MS: u64 = 1_500;

/// How long the question waits for a response if the party's address refuses our requests.
const REFUSED_AFTER_MS: u64 = 200;

/// A 481 may have overtaken the party's BYE, whose first retransmission comes within this time.
const BYE_WITHIN_MS: u64 = 1_000;

/// The relay's committed count of packets is at most this old.
const COUNT_LAG_MS: u64 = 7_000;

/// The interval at which a doubt is looked at: at first, and after [`COUNT_LAG_MS`].
const FIRST_CHECKS_MS: u64 = 250;
const LATER_CHECKS_MS: u64 = 1_000;

/// The ends of a call that have been doubted.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Doubts(Vec<Party>);

#[derive(Debug, Serialize, Deserialize)]
struct Party {
    leg: LegId,
    /// The CSeq number of the latest question.
    question: Option<u32>,
    /// When it last responded to a question.
    responded_at: Option<Millis>,
    count: Option<PacketCount>,
    doubt: Option<Doubt>,
}

/// The number of packets that the relay had received from a party. It is silent while that does not grow.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct PacketCount {
    packets: u64,
    at: Millis,
    /// The relay has reported that the last of them was followed by silence.
    is_final: bool,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Doubt {
    /// The party's last sign of life.
    since: Millis,
    began_at: Millis,
    check_at: Millis,
    /// Its turn among the questions to its trunk.
    turn: Option<Millis>,
    /// When the question was due. A request that is pending takes its place.
    asked_at: Option<Millis>,
    /// When the question itself was proposed.
    sent_at: Option<Millis>,
    /// When the party said that it has no such dialog.
    denied_at: Option<Millis>,
    /// A proxy, or another agent at the party's address, has responded in its place.
    has_timed_out: bool,
    rescue: rescue::Schedule,
}

/// What the relay shows of a party.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Audio {
    Arrives,
    Unknown,
    /// It has fallen silent, but may have resumed within [`COUNT_LAG_MS`].
    Stopped,
    /// It has been silent for longer than that, or is on hold, or the call is not relayed.
    Absent,
}

impl Doubts {
    /// Goes on doubting a callee that a previous owner has tried to replace.
    pub(crate) fn recover(&mut self, cx: &Scope<'_>) {
        if let Some((leg, since)) = rescue::abandoned_callee(cx.record) {
            let check_at = cx.now.plus_ms(LATER_CHECKS_MS);
            self.party(leg).doubt = Some(Doubt { check_at, ..Doubt::new(cx.now, since) });
        }
    }

    pub(crate) fn on_silence(&mut self, cx: &mut Scope<'_>, silence: Silence) {
        let Silence { leg, idle_ms, packets } = silence;
        if health_of(cx, leg).is_none() {
            return;
        }
        let party = self.party(leg);
        if party.count.is_some_and(|count| count.packets < packets) {
            party.acquit(cx);
        }
        party.count = Some(PacketCount { packets, at: cx.now, is_final: true });
        let since = Millis(cx.now.0.saturating_sub(idle_ms.into()));
        let doubt = party.doubt.get_or_insert(Doubt::new(cx.now, since));
        doubt.since = since;
        doubt.check_at = cx.now;
    }

    /// Doubts the ends whose peer is at `flow`, and was last known to have them at `since`.
    pub(crate) fn on_peer_doubted(&mut self, cx: &Scope<'_>, flow: Flow, since: Millis) {
        for leg in cx.record.ends.into_iter().flatten() {
            if peer_of(cx.record, leg) != Some(flow) {
                continue;
            }
            let party = self.party(leg);
            if party.doubt.is_none() {
                // That silence has ended since.
                party.count.take_if(|count| count.packets < packets_from(cx, leg));
            }
            party.doubt.get_or_insert(Doubt::new(cx.now, since)).check_at = cx.now;
        }
    }

    /// Notes a request or a final response from a party.
    pub(crate) fn on_message(&mut self, cx: &mut Scope<'_>, leg: LegId, message: &Message) {
        if let Some(party) = self.0.iter_mut().find(|party| party.leg == leg)
            && !matches!(message.status(), Some(..200 | 408 | 430 | 481))
        {
            party.acquit(cx);
        }
    }

    pub(crate) fn is_question(&self, leg: LegId, kind: RequestKind) -> bool {
        let is_it = |party: &Party| party.question.map(RequestKind::Own) == Some(kind);
        self.0.iter().any(|party| party.leg == leg && is_it(party))
    }

    pub(crate) fn is_doubted(&self, leg: LegId) -> bool {
        self.0.iter().any(|party| party.leg == leg && party.doubt.is_some())
    }

    /// Sends a question whose CSeq number is now committed, unless its doubt has ended meanwhile.
    pub(crate) fn send(&self, cx: &mut Scope<'_>, LocalRequest { to, cseq, .. }: LocalRequest) {
        cx.leg(to).leg.cseq_committed();
        let Some(dialog) = cx.record.dialog(to).filter(|_| self.is_doubted(to)) else { return };
        let request = Request::new(RequestKind::Own(cseq), Method::Options, Content::Empty);
        let fields = vec![(HeaderName::Accept, "application/sdp".into())];
        cx.leg(to).send(dialog, Request { fields, ..request }, None);
    }

    /// Handles the final response to a question.
    pub(crate) fn on_response(
        &mut self,
        cx: &mut Scope<'_>,
        leg: LegId,
        flow: Flow,
        response: &Message,
    ) {
        let party = self.party(leg);
        let Some(doubt) = &mut party.doubt else { return };
        match status_of(response) {
            481 if liveness::is_from_party(cx, leg, flow) => {
                doubt.denied_at = Some(cx.now);
                if let Some(peer) = peer_of(cx.record, leg).filter(|_| !is_user(cx, leg)) {
                    cx.out.lost_dialogs.push((peer, doubt.since));
                }
            }
            408 | 430 | 481 => doubt.has_timed_out = true,
            _ => {
                party.responded_at = Some(cx.now);
                party.acquit(cx);
            }
        }
    }

    /// Ends all doubts, because the call has ended.
    pub(crate) fn stop(&mut self, cx: &mut Scope<'_>) {
        for party in &mut self.0 {
            party.acquit(cx);
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<Millis> {
        self.0.iter().filter_map(|party| Some(party.doubt.as_ref()?.check_at)).min()
    }

    /// Looks at the doubts that are due. Returns whether that has led to a proposal or an event.
    pub(crate) fn act(&mut self, cx: &mut Scope<'_>) -> bool {
        let now = cx.now;
        let is_due = |party: &Party| party.doubt.is_some_and(|doubt| doubt.check_at <= now);
        self.0.iter_mut().any(|party| is_due(party) && party.check(cx))
    }

    fn party(&mut self, leg: LegId) -> &mut Party {
        let index = self.0.iter().position(|party| party.leg == leg).unwrap_or_else(|| {
            self.0.reserve_exact(1);
            self.0.push(Party {
                leg,
                question: None,
                responded_at: None,
                count: None,
                doubt: None,
            });
            self.0.len() - 1
        });
        &mut self.0[index]
    }
}

impl Doubt {
    fn new(now: Millis, since: Millis) -> Self {
        Self { since, began_at: now, check_at: now, ..Self::default() }
    }
}

impl Party {
    /// Ends the doubt without a verdict.
    fn acquit(&mut self, cx: &mut Scope<'_>) {
        let leg = self.leg;
        cx.agenda.last_sign.take_if(|(doubted, _)| *doubted == leg);
        if let Some(cseq) = self.doubt.take().and(self.question) {
            cx.leg(leg).leg.finish(RequestKind::Own(cseq));
        }
    }

    /// Takes the next step in a doubt. Returns whether that is a proposal or an event.
    fn check(&mut self, cx: &mut Scope<'_>) -> bool {
        let (leg, now) = (self.leg, cx.now);
        let Some(mut doubt) = self.doubt else { return false };
        let health = health_of(cx, leg).filter(|_| !relocation::is_unsettled(cx, leg));
        let audio = self.audio(cx, doubt.began_at);
        let Some(health) = health.filter(|_| audio != Audio::Arrives) else {
            self.acquit(cx);
            return false;
        };
        if health.excused_until > doubt.began_at {
            self.acquit(cx);
            doubt = Doubt::new(health.excused_until.max(now), now);
        }
        let is_young = now.since(doubt.began_at) < COUNT_LAG_MS;
        doubt.check_at = now.plus_ms(if is_young { FIRST_CHECKS_MS } else { LATER_CHECKS_MS });
        let is_replaced =
            cx.record.side_of(leg).map(Controller::Join).as_ref() == Some(&cx.record.controller);
        let step = if is_replaced {
            // A re-INVITE that waits for the dead party would hold up the one that connects the next.
            Step::of(cx.record.rescued_leg().is_some() && reinvite::fail_pending(cx))
        } else if self.ask(cx, &mut doubt, health) {
            Step::Acted
        } else {
            self.judge(cx, &mut doubt, health, audio)
        };
        self.doubt = Some(doubt);
        if step == Step::GiveUp {
            self.acquit(cx);
        }
        step == Step::Acted
    }

    fn audio(&mut self, cx: &Scope<'_>, began_at: Millis) -> Audio {
        let packets = packets_from(cx, self.leg);
        if self.count.is_none() && cx.now.since(began_at) >= COUNT_LAG_MS {
            self.count = Some(PacketCount { packets, at: cx.now, is_final: false });
        }
        let is_held = cx.record.agreed_audio(self.leg).is_some_and(|it| !it.direction.sends);
        match self.count {
            _ if cx.record.media.is_none() => Audio::Absent,
            Some(count) if count.packets < packets => Audio::Arrives,
            _ if is_held => Audio::Absent,
            Some(count) if cx.now.since(count.at) >= COUNT_LAG_MS => Audio::Absent,
            Some(count) if count.is_final => Audio::Stopped,
            // The first count of a party that sends is committed within two seconds.
            Some(_) | None if packets == 0 => Audio::Stopped,
            Some(_) | None => Audio::Unknown,
        }
    }

    /// Proposes the CSeq number for the question, if that is due. Returns whether it did.
    fn ask(&mut self, cx: &mut Scope<'_>, doubt: &mut Doubt, health: PeerHealth) -> bool {
        let (leg, now) = (self.leg, cx.now);
        if doubt.sent_at.is_some() || !self.is_known_to_respond(cx, health) {
            return false;
        }
        let turn =
            *doubt.turn.get_or_insert_with(|| cx.env.reserve_question(now, cx.view(leg).trunk()));
        if now < turn {
            doubt.check_at = turn;
            return false;
        }
        doubt.asked_at.get_or_insert(now);
        // The party would reject a request that the question has overtaken (RFC 3261 section 12.2.2).
        let own = [Method::Invite, Method::Update, Method::Info, Method::Notify, Method::Options];
        let is_awaited = cx
            .state(leg)
            .is_some_and(|state| own.iter().any(|method| state.awaits_response(method)));
        if is_awaited || cx.is_relaying_to(leg) {
            return false;
        }
        let request = cx.next_request(leg);
        self.question = Some(request.cseq);
        doubt.sent_at = Some(now);
        cx.propose(CallChange::LocalRequest(request), Then::SendQuestion(request));
        true
    }

    /// Returns whether the peer would respond to OPTIONS if it were alive. An address that refuses them
    /// may never have worked, unless we have called it or the party's audio has stopped too.
    fn is_known_to_respond(&self, cx: &Scope<'_>, health: PeerHealth) -> bool {
        let leg = self.leg;
        let is_called_trunk = leg != LegId::Inbound && !is_user(cx, leg);
        let is_udp = peer_of(cx.record, leg).is_some_and(|flow| !flow.transport.is_reliable());
        let has_stopped = is_udp && self.count.is_some_and(|count| count.is_final);
        health.responded_at.is_some()
            || (health.is_refused && (is_called_trunk || has_stopped))
            || rescue::abandoned_callee(cx.record).is_some_and(|(callee, _)| callee == leg)
    }

    /// Rescues or ends the call if the party is dead.
    fn judge(
        &self,
        cx: &mut Scope<'_>,
        doubt: &mut Doubt,
        health: PeerHealth,
        audio: Audio,
    ) -> Step {
        let (leg, now) = (self.leg, cx.now);
        let Some(asked_at) = doubt.asked_at else {
            // The peer ignores OPTIONS, or has yet to get its first.
            let is_hopeless = health.is_missing || now.since(doubt.began_at) >= GIVE_UP_AFTER_MS;
            return if is_hopeless && doubt.turn.is_none() { Step::GiveUp } else { Step::Wait };
        };
        let waited_ms = now.since(asked_at);
        let is_missing = health.is_missing && self.is_known_to_respond(cx, health);
        let since = doubt.since.max(health.responded_at.filter(|_| is_missing).unwrap_or_default());
        let is_denied = doubt.denied_at.is_some_and(|at| now.since(at) >= BYE_WITHIN_MS);
        let is_overdue = is_missing
            && match health.is_refused {
                true => waited_ms >= REFUSED_AFTER_MS,
                false => waited_ms >= IGNORED_AFTER_MS && now.since(since) >= OVERDUE_AFTER_MS,
            };
        let other = cx.record.opposite(leg).and_then(|other| health_of(cx, other));
        let are_both_missing = other.is_some_and(|it| it.is_missing && it.responded_at.is_some());
        let limit_ms = if are_both_missing { BOTH_DEAD_AFTER_MS } else { DEAD_AFTER_MS };
        let is_lost = (is_denied || is_overdue) && audio != Audio::Unknown;
        let is_silent = waited_ms >= limit_ms
            && (is_missing || self.has_stopped_responding(now, doubt, health))
            && !has_reconnected(cx, leg, since);
        if is_lost || is_silent {
            self.note_last_sign(cx, since);
        } else {
            cx.agenda.last_sign.take_if(|(doubted, _)| *doubted == leg);
        }
        // A party whose BYE may have fallen into a gap in our service has hung up, and not died.
        let may_rescue = (is_lost || is_silent)
            && !are_both_missing
            && rescue::is_possible(cx, leg)
            && !(is_denied && closing::may_have_hung_up(cx, leg));
        if may_rescue && doubt.rescue.request(cx, leg, waited_ms >= limit_ms) {
            doubt.check_at = doubt.check_at.min(doubt.rescue.next_at().max(now.plus_ms(1)));
            return Step::Wait;
        }
        if (is_denied || is_silent) && audio == Audio::Absent {
            cx.push(CallEvent::Gone(leg, if is_denied { 481 } else { 408 }));
            return Step::Acted;
        }
        if waited_ms >= GIVE_UP_AFTER_MS { Step::GiveUp } else { Step::Wait }
    }

    /// Returns whether the party itself is known not to respond, although its peer may: that may be a proxy.
    fn has_stopped_responding(&self, now: Millis, doubt: &Doubt, health: PeerHealth) -> bool {
        let has_responded = self.responded_at.is_some_and(|at| at >= health.excused_until);
        let has_stopped = self.count.is_some_and(|count| count.is_final);
        doubt.sent_at.is_some_and(|at| now.since(at) >= DEAD_AFTER_MS)
            && (has_responded || (doubt.has_timed_out && has_stopped))
    }

    /// Has the price stop at a carrier's last sign of life, if the call ends before the doubt does. The payer's
    /// own party could play dead.
    fn note_last_sign(&self, cx: &mut Scope<'_>, since: Millis) {
        let (leg, record) = (self.leg, cx.record);
        let name = cx.view(leg).trunk();
        let is_payers = leg == LegId::Inbound
            && cx.env.routing.trunk(name).is_some_and(|it| it.belongs_to(&record.admission.tenant));
        if cx.env.is_carrier_trunk(name) && !is_payers {
            let alive_at = cx.state(leg).map(|state| state.peer.alive_at).max(self.responded_at);
            cx.agenda.last_sign = Some((leg, since.max(alive_at.unwrap_or_default())));
        }
    }
}

/// The outcome of looking at a doubt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Wait,
    Acted,
    GiveUp,
}

impl Step {
    const fn of(has_acted: bool) -> Self {
        if has_acted { Self::Acted } else { Self::Wait }
    }
}

/// Returns `None` unless a leg is an end whose peer is watched.
fn health_of(cx: &Scope<'_>, leg: LegId) -> Option<PeerHealth> {
    cx.env.peers.health(peer_of(cx.record, leg)?)
}

fn is_user(cx: &Scope<'_>, leg: LegId) -> bool {
    cx.view(leg).trunk().as_str() == Target::USERS
}

fn packets_from(cx: &Scope<'_>, leg: LegId) -> u64 {
    let state =
        cx.record.media.as_ref().and_then(|_| cx.users.directory.media_state(cx.record.call));
    state.and_then(|state| state.quality_of(leg)).map_or(0, |quality| quality.packets)
}

/// Returns whether a phone with direct media has registered from another port of its host. It may then be
/// talking on, although the flow of its dialog is dead.
fn has_reconnected(cx: &Scope<'_>, leg: LegId, since: Millis) -> bool {
    let record = cx.record;
    let Some((user, flow)) = record.user_of(leg).zip(peer_of(record, leg)) else { return false };
    let location = cx.users.directory.location(&user).ok().flatten();
    record.media.is_none()
        && location.iter().flat_map(|location| &location.bindings).any(|binding| {
            let peer = binding.flow.peer;
            binding.at >= since && peer.ip() == flow.peer.ip() && peer != flow.peer
        })
}
