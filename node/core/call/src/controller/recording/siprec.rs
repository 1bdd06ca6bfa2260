//! Keeps one session with a SIPREC recorder for each recording that names one (RFC 7866;
//! docs/concepts/internals/recording.md).
//!
//! A session is never repaired or moved. If it fails, or loses its address or its ports, it is released
//! and another is opened. All its state is in the record.
//!
//! Invariant: nothing that a recorder sends reaches another leg or handler.

use std::sync::Arc;

use holdline_leg::reply::{self, ErrorResponse, status_of};
use holdline_leg::{
    CancelReason, Content, LegEvent, Request, RequestKind, Served, dialog, digest, request_id,
};
use holdline_model::media::{CallMedia, Latching, SrtpMode, UNASSIGNED_PORT};
use holdline_model::negotiation::{Carrier, Keying, RequestId};
use holdline_model::recording::ActiveRecording;
use holdline_model::{
    CallChange, CallRecord, CdrId, Flow, LegId, LegRecord, LegState, MetadataParty, Millis, Name,
    RecorderSession, Sdp, Setback, Target, Trust, limits,
};
use holdline_routing::{CallOutcome, InviteOutcome, Selector};
use holdline_sdp::{Negotiator, RECORDED_LABELS, SdpError, is_reachable};
use holdline_sip::message::{Identity, Message, Method, ReceivedRequest};

use super::metadata::snapshot;
use crate::controller::scope::{
    CallEvent, NO_DIALOG, OVERLAPPING, RecorderStep, Scope, TOO_MANY, Then,
};
use crate::environment::Environment;
use crate::media::bad_media;
use crate::{Event, RejectReason};

/// How long an INVITE may be without a final response. It outlasts a takeover.
const ANSWER_WITHIN_MS: u64 = 6_000;

/// The pause after the first failure. Each further one doubles it.
const FIRST_PAUSE_MS: u64 = 500;

/// The number of failures in a row after which a recorder is given up. A call that must be recorded
/// does not go on for long without.
const MAX_FAILURES: u8 = 8;
const MAX_FAILURES_IF_REQUIRED: u8 = 3;

/// A session that has lasted this long ends a row of failures.
const STABLE_AFTER_MS: u64 = 30_000;

/// The longest interval of the OPTIONS that show whether a recorder still has its session. It sends no
/// packets, so nothing else would.
const MAX_KEEPALIVE_MS: u64 = 30_000;

/// The least time between two requests of a recorder that each cost a commit.
const MIN_REQUEST_INTERVAL_MS: u64 = 500;

/// The maximum number of INVITEs in one session's row of challenges, and of transactions on its leg.
const MAX_CHALLENGED: usize = 3;
const MAX_TRANSACTIONS: usize = 4;

/// A longer URI is left out of the metadata, in bytes.
const MAX_AOR_BYTES: usize = 256;

const ANONYMOUS: &str = "sip:anonymous@anonymous.invalid";

/// Proposes what is due for the sessions of a call. Returns whether there was anything.
pub(crate) fn act(cx: &mut Scope<'_>) -> bool {
    let record = cx.record;
    let mut open = record.recorder_sessions().iter().filter(|session| session.is_open());
    open.any(|session| supervise(cx, session))
        || lacking(record).any(|(recording, last)| open_if_due(cx, recording, last))
}

/// Returns when [`act`] has work that no commit causes.
pub(crate) fn next_deadline(record: &CallRecord) -> Option<Millis> {
    let sessions = record.recorder_sessions().iter();
    let inviting = sessions.clone().filter(|session| session.leg.state == LegState::Inviting);
    let retries = lacking(record).filter_map(|(recording, last)| {
        last.filter(|last| !is_given_up(record, recording, Some(*last))).map(retry_at)
    });
    let answers = inviting.map(|session| session.opened_at.plus_ms(ANSWER_WITHIN_MS));
    answers.chain(sessions.filter_map(keepalive_at)).chain(retries).min()
}

/// Returns when a session's next OPTIONS is due. An UPDATE that is outstanding takes its place.
fn keepalive_at(session: &RecorderSession) -> Option<Millis> {
    let is_idle = session.leg.state == LegState::Connected && session.update.is_none();
    session.keepalive_ms.filter(|_| is_idle).map(|ms| session.changed_at.plus_ms(ms))
}

/// Returns the recordings that need a session now, each with its previous one.
fn lacking(
    record: &CallRecord,
) -> impl Iterator<Item = (&ActiveRecording, Option<&RecorderSession>)> {
    record.active_recordings().iter().filter_map(move |recording| {
        let number = recording.number;
        let last = record.recorder_sessions().iter().rfind(|session| session.recording == number);
        let is_needed = recording.recorder.is_some()
            && !recording.is_paused()
            && record.media.is_some()
            && record.recorded_leg(number).is_some()
            && !last.is_some_and(RecorderSession::is_open);
        is_needed.then_some((recording, last))
    })
}

fn opened(record: &CallRecord) -> u8 {
    record.siprec.as_ref().map_or(0, |siprec| siprec.opened)
}

fn is_given_up(
    record: &CallRecord,
    recording: &ActiveRecording,
    last: Option<&RecorderSession>,
) -> bool {
    let most = if recording.is_required { MAX_FAILURES_IF_REQUIRED } else { MAX_FAILURES };
    last.is_some_and(|last| last.failures >= most)
        || opened(record) >= RecorderSession::MAX_PER_CALL
}

fn retry_at(last: &RecorderSession) -> Millis {
    let doublings = last.failures.saturating_sub(1).min(MAX_FAILURES);
    let has_failed = matches!(last.setback, Some(Setback::Failed(_)));
    last.changed_at.plus_ms(if has_failed { FIRST_PAUSE_MS << doublings } else { 0 })
}

/// Proposes the next session of a recording, or its failure. Returns whether it did.
fn open_if_due(
    cx: &mut Scope<'_>,
    recording: &ActiveRecording,
    last: Option<&RecorderSession>,
) -> bool {
    let record = cx.record;
    let number = recording.number;
    if is_given_up(record, recording, last) {
        let cause = match last.and_then(|last| last.setback.as_ref()) {
            Some(Setback::Failed(cause)) => cause.as_str(),
            Some(Setback::NoTcp | Setback::Challenged(_)) | None => {
                "the call has had too many recording sessions"
            }
        };
        let is_new = record.recording_failure(number).is_none();
        if is_new {
            super::watch::fail(cx, number, cause);
        }
        return is_new;
    }
    if last.is_some_and(|last| retry_at(last) > cx.now) {
        return false;
    }
    let (Some(trunk), Some(parties)) = (&recording.recorder, parties(cx, number)) else {
        return false;
    };
    let alive = cx.env.routing.trunk(trunk).and_then(|trunk| trunk.policy.alive);
    let index = opened(record);
    let party = RecorderSession::FIRST_PARTY.saturating_add(index);
    let mut session = RecorderSession {
        recording: number,
        target: Target {
            party,
            ..Target::new(trunk.clone(), record.admission.flow, String::new())
        },
        leg: LegRecord::new(LegId::recorder(index)),
        opened_at: cx.now,
        step: record.step,
        changed_at: cx.now,
        parties,
        update: None,
        served: None,
        served_at: Millis(0),
        keepalive_ms: alive.map(|alive| Millis::from(alive.interval).0.min(MAX_KEEPALIVE_MS)),
        is_moved_to_tcp: false,
        failures: last.map_or(0, |last| last.failures),
        setback: None,
    };
    if choose_target(cx, &mut session, last).is_none() {
        session.leg.state = LegState::Closed;
        close(
            cx,
            session,
            failed("the recorder's trunk is disabled or has no address"),
            RecorderStep::Nothing,
        );
        return true;
    }
    let media = offer(cx, &session);
    propose(cx, session, media, RecorderStep::Nothing);
    true
}

/// Sets where the INVITE of a new session goes. Each failure moves on to the trunk's next address.
fn choose_target(
    cx: &Scope<'_>,
    session: &mut RecorderSession,
    last: Option<&RecorderSession>,
) -> Option<()> {
    let env = cx.env;
    let record = cx.record;
    if let Some(RecorderSession { target, setback: Some(Setback::Challenged(field)), .. }) = last {
        session.target = Target { fields: vec![field.clone()].into(), ..target.clone() };
        return Some(());
    }
    let anchor = record.media.as_ref()?.anchor;
    let trunk = env.routing.trunk(&session.target.trunk)?;
    let mut selector = Selector::new(record.call.nonce);
    selector.set_view(Arc::clone(&env.trunks));
    let targets = selector.recorder(trunk, &*env.names, anchor);
    let targets = env.reached_from(Flow { local: anchor, ..record.admission.flow }, targets);
    let target = targets.get(usize::from(session.failures).checked_rem(targets.len())?)?;
    let flow = moved(env, &trunk.name, target.flow).unwrap_or(target.flow);
    // With its metadata, the INVITE is always too large for UDP (RFC 3261 section 18.1.1).
    let has_tried_tcp = last.is_some_and(|last| last.setback == Some(Setback::NoTcp));
    let over_tcp = env.large().instead(cx.now, flow, usize::MAX).filter(|_| !has_tried_tcp);
    session.is_moved_to_tcp = over_tcp.is_some();
    session.target = Target {
        flow: over_tcp.unwrap_or(flow),
        party: session.target.party,
        from: Some(format!("<sip:holdline@{}>", env.listeners.contact(flow, None).flow.local)),
        to: Some(format!("<{}>", target.uri)),
        ..target.clone()
    };
    Some(())
}

/// Returns the flow that replaces one whose local address is lost, if there is any.
fn moved(env: &Environment, trunk: &Name, flow: Flow) -> Option<Flow> {
    let lost = &env.addresses.lost;
    if !lost.contains(&flow.local) {
        return None;
    }
    let allowed = env.routing.local_addresses(trunk);
    let next = env.addresses.moved_within(&env.listeners, flow, allowed);
    next.filter(|next| !lost.contains(&next.local))
}

/// Returns the call's media with the ports and the offer of a new session.
fn offer(cx: &Scope<'_>, session: &RecorderSession) -> Option<CallMedia> {
    let id = session.leg.id;
    let mut next = cx.record.clone();
    next.change(&CallChange::Siprec(Box::new(session.clone())), cx.now, CdrId::default());
    let mut media = next.media.as_deref()?.clone();
    let mut leg = cx.planner(&next)?.leg(media.anchor, id);
    leg.ports = vec![UNASSIGNED_PORT; RECORDED_LABELS.len()];
    let policy = Arc::make_mut(&mut leg.policy);
    policy.codecs.retain(|codec| matches!(codec.as_str(), "PCMU" | "PCMA"));
    // A recorder sends no audio, so no packet may redirect the recording.
    policy.latching = Latching::Off;
    let mut streams = media.negotiations.iter().flat_map(|negotiation| negotiation.streams());
    let is_encrypted = streams.any(|stream| {
        matches!(stream.description.transport.keying, Keying::Sdes(_) | Keying::Dtls { .. })
    });
    if is_encrypted && policy.srtp == SrtpMode::Optional {
        policy.srtp = SrtpMode::Required;
    }
    media.legs.push(leg);
    Negotiator::new(&next, &mut media, id.into())?
        .offer(Carrier::Invite, &holdline_sdp::Content::recorded());
    Some(media)
}

/// Returns the recorded party and the one that it hears, which is the switch if there is no other.
fn parties(cx: &Scope<'_>, number: u16) -> Option<[MetadataParty; 2]> {
    let record = cx.record;
    let recorded = record.recorded_leg(number)?;
    let trunk = cx.env.routing.trunk(record.recording(number)?.recorder.as_ref()?);
    let is_trusted = trunk.is_some_and(|trunk| trunk.policy.trust != Trust::Untrusted);
    let party = |leg: Option<LegId>, identity: &str| {
        let is_withheld =
            leg == Some(LegId::Inbound) && record.admission.presentation.is_withheld && !is_trusted;
        let user = leg.and_then(|leg| record.user_of(leg)).map(|user| format!("sip:{user}"));
        let uri = Identity::parse(identity.as_bytes()).ok().map(|parsed| parsed.uri.to_owned());
        let aor = user.or(uri).filter(|aor| !is_withheld && aor.len() <= MAX_AOR_BYTES);
        MetadataParty { leg, aor: aor.unwrap_or_else(|| ANONYMOUS.to_owned()), since: cx.now }
    };
    let own = record.dialog(recorded)?;
    let other = record.connected_end(record.side_of(recorded)?.other());
    let heard = match other.and_then(|leg| Some((leg.id, leg.dialog.as_deref()?))) {
        Some((leg, theirs)) => party(Some(leg), &theirs.remote),
        None => party(None, &own.local),
    };
    Some([party(Some(recorded), &own.remote), heard])
}

/// Proposes the end of an open session, its new metadata or its OPTIONS. Returns whether it did.
fn supervise(cx: &mut Scope<'_>, session: &RecorderSession) -> bool {
    let record = cx.record;
    let id = session.leg.id;
    let media = record.media.as_deref().filter(|media| media.leg(id).is_some());
    let is_inviting = session.leg.state == LegState::Inviting;
    // A relay that is about to move replaces the session anyway.
    let lost = &cx.env.addresses.lost;
    let is_anchor_staying =
        media.is_some_and(|media| media.is_pinned || !lost.contains(&media.anchor));
    let flow = session.leg.dialog.as_ref().map_or(session.target.flow, |dialog| dialog.flow);
    let is_stranded = is_anchor_staying && moved(cx.env, &session.target.trunk, flow).is_some();
    let mut next = session.clone();
    next.release();
    let is_unwanted = record.recording(session.recording).is_none();
    let setback = if is_unwanted || is_stranded || media.is_none() {
        None
    } else if !has_ports(record, id) {
        // Its INVITE was never sent.
        next.leg.state = LegState::Closed;
        failed("no media ports are free for the recorder")
    } else if is_inviting && cx.now >= session.opened_at.plus_ms(ANSWER_WITHIN_MS) {
        silence(session)
    } else if is_inviting {
        return false;
    } else if !is_reachable(record, id) {
        failed("the recorder did not accept both streams at a permitted address")
    } else {
        return update_parties(cx, session) || keep_alive(cx, session);
    };
    close(cx, next, setback, RecorderStep::Nothing);
    true
}

fn has_ports(record: &CallRecord, id: LegId) -> bool {
    let leg = record.media.as_deref().and_then(|media| media.leg(id));
    leg.is_some_and(|leg| leg.ports.len() == RECORDED_LABELS.len())
}

fn failed(cause: &str) -> Option<Setback> {
    Some(Setback::Failed(cause.to_owned()))
}

/// Returns the setback of a session whose request has got no response.
fn silence(session: &RecorderSession) -> Option<Setback> {
    match session.is_moved_to_tcp && session.leg.dialog.is_none() {
        true => Some(Setback::NoTcp),
        false => failed("the recorder did not respond"),
    }
}

/// Proposes an UPDATE if a party has changed (section 9.1). Returns whether it did.
fn update_parties(cx: &mut Scope<'_>, session: &RecorderSession) -> bool {
    let current = parties(cx, session.recording).filter(|_| session.update.is_none());
    let Some(current) = current else { return false };
    let mut next = session.clone();
    for (known, party) in next.parties.iter_mut().zip(current) {
        if known.leg != party.leg {
            *known = party;
        }
    }
    let has_changed = next.parties != session.parties;
    if has_changed {
        plan_update(&mut next);
        propose(cx, next, None, RecorderStep::Nothing);
    }
    has_changed
}

/// Proposes the CSeq number of an OPTIONS that is due. Returns whether it did. A successor does not repeat
/// that request.
fn keep_alive(cx: &mut Scope<'_>, session: &RecorderSession) -> bool {
    if keepalive_at(session).is_none_or(|at| at > cx.now) {
        return false;
    }
    let mut next = session.clone();
    if let Some(dialog) = next.leg.dialog.as_mut() {
        dialog.local_cseq = dialog.local_cseq.saturating_add(1);
    }
    propose(cx, next, None, RecorderStep::Probe);
    true
}

fn plan_update(session: &mut RecorderSession) {
    if let Some(dialog) = session.leg.dialog.as_mut().filter(|_| session.update.is_none()) {
        dialog.local_cseq = dialog.local_cseq.saturating_add(1);
        session.update = Some(dialog.local_cseq);
    }
}

/// Proposes a session that is no longer open, and frees its ports.
fn close(
    cx: &mut Scope<'_>,
    mut session: RecorderSession,
    setback: Option<Setback>,
    step: RecorderStep,
) {
    let id = session.leg.id;
    if cx.now.since(session.opened_at) >= STABLE_AFTER_MS && session.leg.dialog.is_some() {
        session.failures = 0;
    }
    if matches!(setback, Some(Setback::Failed(_))) {
        session.failures = session.failures.saturating_add(1);
    }
    session.setback = setback;
    session.update = None;
    let media = cx.record.media.as_deref().cloned().map(|mut media| {
        media.legs.retain(|leg| leg.leg != id);
        media.former.iter_mut().for_each(|former| former.legs.retain(|leg| leg.leg != id));
        media.negotiations.retain(|state| state.dialog.leg != id);
        media
    });
    propose(cx, session, media, step);
}

fn propose(
    cx: &mut Scope<'_>,
    session: RecorderSession,
    media: Option<CallMedia>,
    step: RecorderStep,
) {
    cx.propose_with(CallChange::Siprec(Box::new(session)), media, Then::Recorder(step));
}

/// Returns the call's media after a step of a session's negotiation.
fn negotiated(
    record: &CallRecord,
    id: LegId,
    step: impl FnOnce(&mut Negotiator<'_>),
) -> Option<CallMedia> {
    let mut media = record.media.as_deref()?.clone();
    step(&mut Negotiator::new(record, &mut media, id.into())?);
    Some(media)
}

fn open_session(record: &CallRecord, id: LegId) -> Option<&RecorderSession> {
    record.recorder_session(id).filter(|session| session.is_open())
}

/// Acts on the committed change of a session, or on the end of the call.
pub(crate) fn committed(cx: &mut Scope<'_>, step: RecorderStep) {
    let record = cx.record;
    let mut is_answered = false;
    let mut is_probe = false;
    match step {
        RecorderStep::Nothing => {}
        RecorderStep::Probe => is_probe = true,
        RecorderStep::Ack { leg, response } => {
            is_answered = status_of(&response) < 300;
            acknowledge(cx, leg, &response);
        }
        RecorderStep::Confirm { leg, request } => confirm(cx, leg, request),
    }
    for session in record.recorder_sessions().iter().filter(|session| session.step == record.step) {
        let has_failed = matches!(session.setback, Some(Setback::Failed(_)));
        let was_tried = !session.target.uri.is_empty();
        // Unlike a carrier's, any rejection by a recorder means that its trunk does not work.
        let result = if has_failed { InviteOutcome::Unreachable } else { InviteOutcome::Progress };
        if is_answered || (has_failed && was_tried) {
            cx.out.event(Event::Trunk(CallOutcome {
                trunk: session.target.trunk.clone(),
                tried_at: session.opened_at,
                peer: session.target.flow.peer,
                customer: None,
                result,
            }));
        }
        if let Some(dialog) = session.leg.dialog.as_deref().filter(|_| is_probe) {
            let kind = RequestKind::Own(dialog.local_cseq);
            let options = Request::new(kind, Method::Options, Content::Empty);
            cx.leg(session.leg.id).send(dialog, options, None);
        }
        send(cx, session, None);
    }
}

/// Sends again what a previous owner may not have sent. A recorder repeats its 2xx until it has the ACK.
pub(crate) fn recover(cx: &mut Scope<'_>, resend_at: Millis) {
    let record = cx.record;
    for session in record.recorder_sessions() {
        if session.is_open() || cx.now.since(session.changed_at) < limits::TOMBSTONE_MS {
            if session.leg.state == LegState::Canceling {
                cx.leg(session.leg.id).resume_proceeding();
            }
            send(cx, session, Some(resend_at));
        }
    }
}

/// Sends the request that the state of a session calls for.
fn send(cx: &mut Scope<'_>, session: &RecorderSession, resend_at: Option<Millis>) {
    let record = cx.record;
    let id = session.leg.id;
    let mut leg = cx.leg(id);
    match (session.leg.state, session.update) {
        (LegState::Inviting, _) if has_ports(record, id) => {
            leg.invite_recorder(&snapshot(record, session), resend_at);
        }
        (LegState::Connected, Some(cseq)) if !leg.leg.awaits_response(&Method::Update) => {
            leg.update_recorder(cseq, &snapshot(record, session), resend_at);
        }
        (LegState::Canceling, _) => {
            leg.cancel(RequestKind::Invite, CancelReason::default(), resend_at);
        }
        (LegState::Releasing, _) => leg.bye(Content::Empty, resend_at),
        (LegState::Inviting | LegState::Joining | LegState::Connected | LegState::Closed, _) => {}
    }
}

/// Handles a recorder's response.
pub(crate) fn on_response(
    cx: &mut Scope<'_>,
    id: LegId,
    kind: RequestKind,
    flow: Flow,
    response: Message,
) {
    let status = status_of(&response);
    let mut leg = cx.leg(id);
    leg.leg.observe(flow, &response);
    let was_pending = leg.on_response(kind, &response) == Some(true);
    match (kind, response.method()) {
        _ if status < 200 => {}
        (RequestKind::Invite, Method::Cancel) if status == 481 => leg.leg.finish(kind),
        (RequestKind::Bye(_), _) if was_pending && digest::is_challenge(status) => {
            leg.retry_bye(&response, false);
        }
        (RequestKind::Own(cseq), Method::Options) if was_pending && matches!(status, 408 | 481) => {
            cx.push(CallEvent::OfferLost(id, cseq, status));
        }
        (RequestKind::Invite, Method::Invite) | (RequestKind::Own(_), Method::Update) => {
            cx.push(CallEvent::Response(id, kind, response));
        }
        _ => {}
    }
}

/// Handles the final response to our INVITE or UPDATE while no proposal is in flight.
pub(crate) fn work_on_response(
    cx: &mut Scope<'_>,
    id: LegId,
    kind: RequestKind,
    response: Message,
) {
    let record = cx.record;
    let status = status_of(&response);
    let is_awaited = |session: &&RecorderSession| match kind.cseq() {
        Some(cseq) => session.update == Some(cseq),
        None => session.leg.state == LegState::Inviting,
    };
    let Some(session) = open_session(record, id).filter(is_awaited) else {
        if kind == RequestKind::Invite {
            acknowledge(cx, id, &response);
        }
        return;
    };
    let mut next = RecorderSession { update: None, ..session.clone() };
    let ack = RecorderStep::Ack { leg: id, response: response.clone() };
    match (kind == RequestKind::Invite, status) {
        (true, ..300) => {
            next.leg.state = LegState::Connected;
            next.leg.dialog = cx.view(id).outbound_dialog(&response, cx.env.hosts()).map(Box::new);
            let answer = Sdp::in_message(response.bytes());
            let media = negotiated(record, id, |ours| ours.accept(Carrier::Invite, &answer));
            propose(cx, next, media, ack);
        }
        (true, _) => {
            let target = &session.target;
            let before = digest::credentials_in(target);
            let field = cx.view(id).authorize(&cx.env.routing, &response, &target.uri, before);
            let sessions = record.recorder_sessions().iter();
            let invites = sessions.filter(|other| other.target.party == target.party).count();
            let challenged = field.filter(|_| invites < MAX_CHALLENGED).map(Setback::Challenged);
            let rejected = || failed(&format!("the recorder rejected the session with {status}"));
            next.leg.state = LegState::Closed;
            close(cx, next, challenged.or_else(rejected), ack);
        }
        (false, ..300) => propose(cx, next, None, RecorderStep::Nothing),
        // A recorder that takes no UPDATE gets the new parties in the INVITE of another session.
        (false, _) => {
            next.release();
            close(cx, next, None, RecorderStep::Nothing);
        }
    }
}

/// Acknowledges a final response to an INVITE whose outcome is committed. A dialog that the record does
/// not have is ended.
fn acknowledge(cx: &mut Scope<'_>, id: LegId, response: &Message) {
    let view = cx.view(id);
    let is_recorded =
        view.dialog().is_some_and(|known| dialog::tag_of(&known.remote) == response.to().tag);
    if status_of(response) >= 300 {
        cx.leg(id).ack_failure(RequestKind::Invite, response, None);
    } else if is_recorded {
        cx.leg(id).ack(RequestKind::Invite, None, None);
    } else if let Some(surplus) = view.outbound_dialog(response, cx.env.hosts()) {
        let mut leg = cx.leg(id);
        let may_start = leg.leg.sent().count() < MAX_TRANSACTIONS;
        leg.hang_up_fork(surplus, may_start, None);
    }
}

/// Handles a request that could not be sent. Its transaction then times out, or tries again.
pub(crate) fn on_unsent(cx: &mut Scope<'_>, id: LegId, kind: RequestKind, method: &Method) {
    let session = cx.record.recorder_session(id);
    if let Some(session) = session.filter(|one| one.is_moved_to_tcp && *method == Method::Invite) {
        cx.out.without_tcp = Some(session.target.flow.peer);
    }
    cx.leg(id).on_unsent(kind, method);
}

/// Handles the timeout of a transaction.
pub(crate) fn on_timeout(cx: &mut Scope<'_>, id: LegId, event: &LegEvent) {
    if let LegEvent::TimedOut { kind, method, .. } = event
        && matches!(method, Method::Invite | Method::Update | Method::Options)
    {
        cx.push(CallEvent::OfferLost(id, kind.cseq().unwrap_or_default(), 408));
    }
}

/// Ends a session whose recorder does not respond, or no longer has it.
pub(crate) fn on_lost(cx: &mut Scope<'_>, id: LegId) {
    if let Some(session) = open_session(cx.record, id) {
        let mut next = session.clone();
        next.release();
        close(cx, next, silence(session), RecorderStep::Nothing);
    }
}

/// Handles a recorder's in-dialog request.
pub(crate) fn on_request(cx: &mut Scope<'_>, id: LegId, request: ReceivedRequest) {
    let message = &request.message;
    let method = message.method().clone();
    let leg = cx.leg(id).leg;
    leg.observe(request.flow, message);
    let is_served =
        leg.served(Served::Reinvite).is_some_and(|served| served.cseq() == message.cseq().number);
    if method == Method::Ack && is_served {
        leg.forget(Served::Reinvite);
    }
    if matches!(method, Method::Ack | Method::Bye | Method::Invite | Method::Update) {
        cx.push(CallEvent::Request(id, request));
    } else if open_session(cx.record, id).is_none() {
        cx.out.reject(&request, NO_DIALOG);
    } else if method == Method::Options {
        cx.out.reply(&request, 200, reply::options(message, request.flow));
    } else if method == Method::Cancel {
        cx.reply_ok(&request);
    } else {
        cx.out.reject(&request, RejectReason::Method.with(ErrorResponse::NotAllowed));
    }
}

/// Handles a recorder's ACK, BYE, re-INVITE or UPDATE while no proposal is in flight.
pub(crate) fn work_on_request(cx: &mut Scope<'_>, id: LegId, request: ReceivedRequest) {
    let record = cx.record;
    let method = request.message.method().clone();
    let cseq = request.message.cseq().number;
    match (method, open_session(record, id)) {
        (Method::Ack, Some(session)) => accept_answer(cx, session, &request.message),
        (Method::Ack, None) => {}
        (Method::Bye, None) => cx.reply_ok(&request),
        (Method::Bye, Some(session)) => {
            // Some recorders hang up when no packets arrive. The resume opens another session.
            let recording = record.recording(session.recording);
            let is_paused = recording.is_some_and(ActiveRecording::is_paused);
            let setback = failed("the recorder hung up").filter(|_| !is_paused);
            let mut next = session.clone();
            next.leg.state = LegState::Closed;
            close(cx, next, setback, RecorderStep::Confirm { leg: id, request });
        }
        (_, None) => cx.out.reject(&request, NO_DIALOG),
        (_, Some(session)) if session.served == Some(cseq) => confirm(cx, id, request),
        (_, Some(session)) if session.served > Some(cseq) => cx.out.reject(&request, OVERLAPPING),
        (_, Some(session))
            if session.served.is_some()
                && cx.now.since(session.served_at) < MIN_REQUEST_INTERVAL_MS =>
        {
            cx.out.reject(&request, TOO_MANY);
        }
        (_, Some(session)) => refresh(cx, session, request),
    }
}

/// Proposes what a re-INVITE or UPDATE changes: the recorder's Contact, its SDP, or its wish for a
/// snapshot of the metadata (section 9.2).
fn refresh(cx: &mut Scope<'_>, session: &RecorderSession, request: ReceivedRequest) {
    let id = session.leg.id;
    let message = &request.message;
    let offer = Sdp::in_message(message.bytes());
    let is_invite = *message.method() == Method::Invite;
    let content = holdline_sdp::Content::recorded();
    let Some(carrier) = request_id(message).map(Carrier::Response) else { return };
    let media = negotiated(cx.record, id, |ours| {
        if !offer.is_empty() {
            ours.answer(carrier, &offer, &content);
        } else if is_invite {
            ours.offer(carrier, &content);
        }
    });
    let ours = media.as_ref().and_then(|media| media.negotiation(id)?.carried_by(carrier));
    if (is_invite || !offer.is_empty()) && ours.is_none_or(|ours| ours.body.is_disabled()) {
        return cx.out.reject(&request, bad_media(SdpError::NoStream));
    }
    let served = Some(message.cseq().number);
    let mut next = RecorderSession { served, served_at: cx.now, ..session.clone() };
    let target = cx.new_target(id, message, Some(request.flow));
    if let Some((dialog, target)) = next.leg.dialog.as_mut().zip(target) {
        dialog.retarget(&target);
    }
    if String::from_utf8_lossy(message.body()).contains("requestsnapshot") {
        plan_update(&mut next);
    }
    propose(cx, next, media, RecorderStep::Confirm { leg: id, request });
}

/// Proposes the answer in the ACK of a re-INVITE that had no offer.
fn accept_answer(cx: &mut Scope<'_>, session: &RecorderSession, ack: &Message) {
    let record = cx.record;
    let id = session.leg.id;
    let carrier = Carrier::Response(RequestId::invite(ack.cseq().number, &[]));
    let answer = Sdp::in_message(ack.bytes());
    let is_awaited =
        record.media.as_deref().and_then(|media| media.negotiation(id)).is_some_and(|state| {
            state.carried_by(carrier).is_some()
                && state.agreed.as_ref().is_none_or(|agreed| agreed.carrier != carrier)
        });
    let media = negotiated(record, id, |ours| ours.accept(carrier, &answer));
    if is_awaited && !answer.is_empty() && media.is_some() {
        propose(cx, session.clone(), media, RecorderStep::Nothing);
    }
}

/// Sends the 200 to a request whose effect is committed.
fn confirm(cx: &mut Scope<'_>, id: LegId, request: ReceivedRequest) {
    if *request.message.method() == Method::Bye {
        return cx.reply_ok(&request);
    }
    let Some(ok) = cx.view(id).recorder_ok(&request) else { return };
    if *request.message.method() == Method::Invite {
        let mut leg = cx.leg(id);
        leg.serve(Served::Reinvite, request, None);
        leg.respond(Served::Reinvite, ok);
    } else {
        cx.out.reply(&request, 200, ok);
    }
}
