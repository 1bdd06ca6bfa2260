//! What the media relay asks of a call: further ports, a new anchor, DTMF by INFO, and its end if
//! the relay cannot carry it.

use holdline_leg::reply::ErrorResponse;
use holdline_leg::{Content, Request, RequestKind};
use holdline_model::media::{CallMedia, Digit, MAX_DIGITS, PlayedDigit};
use holdline_model::negotiation::Carrier;
use holdline_model::{
    CallChange, EndReason, HangupBy, LegId, LegRecord, LocalRequest, Phase, Relocation, Sdp, Side,
};
use holdline_sdp::{
    check_offer, check_recipient, inspect, is_transcoded, receives_events, unusable,
};
use holdline_sip::message::{HeaderName, Message, Method, ReceivedRequest};

use super::liveness::Liveness;
use super::{hangup, join};
use crate::controller::scope::{Scope, TOO_MANY, Then, relocation};
use crate::media::negotiate::Negotiations;
use crate::media::{
    bad_media, check_recordable, has_ports, lacks_relay, reason_phrase, return_to_former, successor,
};
use crate::rejection::Rejection;
use crate::{DropReason, RejectReason};

pub(crate) const NO_PORTS: Rejection =
    RejectReason::NoMediaPorts.with(ErrorResponse::NotAcceptable("No Media Ports"));

const DTMF_RELAY: &str = "application/dtmf-relay";

/// What must happen to an in-dialog request of a relayed call.
#[derive(Debug)]
pub(crate) enum Needed {
    Reject(Rejection),
    /// Its offer needs ports for this many streams first.
    Streams(u8),
    /// It is not relayed. The relay plays its digit instead.
    Play(Digit),
}

/// Returns `None` if a request can be relayed as it is.
pub(crate) fn needed(cx: &Scope<'_>, from: LegId, request: &Message) -> Option<Needed> {
    let media = cx.record.media.as_deref().filter(|_| !cx.is_finished())?;
    let to = cx.record.opposite(from)?;
    if *request.method() == Method::Info {
        let digit = digit_in(request, to).filter(|_| receives_events(cx.record, to));
        return digit.filter(|_| media.outdated.is_empty()).map(Needed::Play);
    }
    if !matches!(request.method(), Method::Invite | Method::Update) || !request.has_sdp() {
        return None;
    }
    let offer = Sdp::in_body(request.body()).unwrap_or_default();
    let sender = &media.leg(from)?.policy;
    let has_room = cx.planner(cx.record).is_some_and(|planner| !planner.lacks_audio(media));
    let checked = check_offer(offer, sender).and_then(|()| {
        let Some(recipient) = media.leg(to).map(|leg| &leg.policy) else { return Ok(()) };
        let may_start = has_room && !sender.never_transcodes && !recipient.never_transcodes;
        check_recipient(offer, recipient, may_start || is_transcoded(media, from, to))
    });
    let checked = checked.and_then(|()| match cx.record.must_be_recorded() {
        true => check_recordable(cx.record, media, from, offer),
        false => Ok(()),
    });
    match checked.and_then(|()| inspect(offer)) {
        Ok(offer) if has_ports(media, [from, to], offer.streams) => None,
        Ok(offer) => Some(Needed::Streams(offer.streams)),
        Err(error) => Some(Needed::Reject(bad_media(error))),
    }
}

/// Returns whether a request has an offer with more streams than the call has ports.
pub(crate) fn lacks_ports(cx: &Scope<'_>, from: LegId, request: &Message) -> bool {
    matches!(needed(cx, from, request), Some(Needed::Streams(_)))
}

/// Proposes what a request needs. The request returns with the commit.
///
/// # Errors
/// Returns the response if that is not possible.
pub(crate) fn propose(
    cx: &mut Scope<'_>,
    from: LegId,
    request: &ReceivedRequest,
    needed: &Needed,
) -> Result<(), Rejection> {
    let record = cx.record;
    let cseq = request.message.cseq().number;
    let mut media = record.media.as_deref().cloned().ok_or(NO_PORTS)?;
    let then = match *needed {
        Needed::Reject(rejection) => return Err(rejection),
        Needed::Play(digit)
            if media.digits.iter().any(|played| (played.cseq, played.digit) == (cseq, digit)) =>
        {
            cx.reply_ok(request);
            return Ok(());
        }
        _ if !cx.may_change(from) => return Err(TOO_MANY),
        Needed::Play(digit) => {
            play(&mut media, cseq, digit);
            Then::AcceptInfo { leg: from, request: request.clone() }
        }
        Needed::Streams(streams) => {
            cx.assign_ports(record, &mut media, streams);
            Then::ForwardSdp { leg: from, request: request.clone() }
        }
    };
    cx.propose_with(CallChange::Media, Some(media), then);
    Ok(())
}

/// Adds a digit to those that the relay plays.
pub(crate) fn play(media: &mut CallMedia, cseq: u32, digit: Digit) {
    let number = media.digits.last().map_or(1, |last| last.number.saturating_add(1));
    media.digits.drain(..media.digits.len().saturating_sub(MAX_DIGITS - 1));
    media.digits.push(PlayedDigit { number, cseq, digit });
}

/// Proposes another anchor: a new one if the call's is lost and no leg's move has taken the media along,
/// or the former one if a peer has declined a planned move. Returns whether it did.
pub(crate) fn act(cx: &mut Scope<'_>) -> bool {
    let record = cx.record;
    let env = cx.env;
    let is_relayed = record.phase == Phase::Confirmed && env.media.is_some();
    let Some(media) = record.media.as_deref().filter(|_| is_relayed) else { return false };
    let mut next = if relocation::may_return(cx) && has_declined_relay(cx) {
        return_to_former(record, media)
    } else if successor(env, record, media).is_some() && may_leave(cx, media) {
        let mut next = media.clone();
        if let Some(planner) = cx.planner(record) {
            planner.leave_lost_anchor(&mut next);
        }
        next
    } else {
        return watch(cx, media);
    };
    cx.assign_ports(record, &mut next, 0);
    cx.propose_with(CallChange::Media, Some(next), Then::StartPlanned);
    true
}

/// Proposes which ends the relay watches: those that no request reaches, and whose BYE may be lost too.
/// Returns whether that has changed.
fn watch(cx: &mut Scope<'_>, media: &CallMedia) -> bool {
    let ends = Side::BOTH.into_iter().filter_map(|side| cx.record.connected_end(side));
    let watched: Vec<LegId> =
        ends.map(|leg| leg.id).filter(|leg| relocation::is_unreachable(cx, *leg)).collect();
    let has_changed = watched != media.watched;
    if has_changed {
        let next = CallMedia { watched, ..media.clone() };
        cx.propose_with(CallChange::Media, Some(next), Then::StartPlanned);
    }
    has_changed
}

/// Handles a 2xx with which a peer accepts a planned move of the relay after it was given up. Returns
/// whether it proposed where that peer now sends its audio.
pub(crate) fn on_late_acceptance(
    cx: &mut Scope<'_>,
    id: LegId,
    kind: RequestKind,
    response: &Message,
) -> bool {
    let record = cx.record;
    let is_late = record.leg(id).is_some_and(|leg| {
        leg.relocation == Relocation::Rejected
            && !leg.is_leaving()
            && leg.offer().is_none()
            && leg.session.as_ref().is_some_and(|session| session.offer_cseq == kind.cseq())
    });
    let is_accepted = is_late && response.status().is_some_and(|status| status < 300);
    let Some(mut media) = record.media.as_deref().filter(|_| is_accepted).cloned() else {
        return false;
    };
    match media.outdated.contains(&id) {
        true if media.former.is_some() && !media.is_pinned => {
            media.outdated.retain(|leg| *leg != id);
        }
        false if media.is_pinned && cx.may_move(id) => {
            media.outdated.push(id);
            media.moves = media.moves.saturating_add(1);
        }
        true | false => return false,
    }
    let offer = Carrier::Offer(kind.cseq().unwrap_or_default());
    let answer = Sdp::in_message(response.bytes());
    Negotiations { record, media: &mut media }.accept(id.into(), offer, &answer);
    let then = Then::AckLateOffer { leg: id, kind, response: response.clone() };
    cx.propose_with(CallChange::Media, Some(media), then);
    true
}

/// Returns whether it is time to leave a lost anchor. One that still works is left only when both peers
/// can be expected to accept a re-INVITE at once.
fn may_leave(cx: &Scope<'_>, media: &CallMedia) -> bool {
    let record = cx.record;
    let mut ends = Side::BOTH.into_iter().filter_map(|side| record.connected_end(side));
    if cx.env.addresses.is_dead(media.anchor) {
        return ends.all(|leg| !relocation::is_moving(cx, leg.id));
    }
    !media.is_pinned
        && media.former.is_none()
        && !record.is_dialing()
        && ends.all(|leg| relocation::has_followed(cx, leg) && !join::is_busy(cx, leg.id))
}

/// Returns whether an end will not accept the relay's new address, and no re-INVITE of ours is pending.
fn has_declined_relay(cx: &Scope<'_>) -> bool {
    let record = cx.record;
    let has_declined = |leg: &LegRecord| {
        relocation::has_declined_relay(record, leg) && !relocation::is_moving(cx, leg.id)
    };
    record.legs.iter().any(has_declined)
        && !record.is_dialing()
        && record.legs.iter().all(|leg| leg.offer().is_none())
}

/// Ends an answered call whose SDP leaves the relay nothing to carry, or whose peer could not follow the
/// relay, so that its silence is not billed. Returns whether it proposed anything.
pub(crate) fn end_if_unusable(cx: &mut Scope<'_>, liveness: &mut Liveness) -> bool {
    let record = cx.record;
    // Even a silent emergency call tells the operator where the caller is.
    if record.admission.demand.is_emergency {
        return false;
    }
    let mut legs = record.media.iter().flat_map(|media| &media.legs);
    let has_no_ports = legs.any(|leg| leg.ports.is_empty() && lacks_relay(record, leg.leg));
    if has_no_ports || has_declined_relay(cx) {
        hangup::end(cx, liveness, HangupBy::Switch, EndReason::MediaLost.cause(503), None);
        return true;
    }
    let is_settled = record.media.as_deref().is_some_and(|media| media.outdated.is_empty())
        && record.answer.is_some()
        && !record.is_dialing()
        && record.legs.iter().all(|leg| leg.offer().is_none());
    if !is_settled || cx.agenda.media_checked == record.step {
        return false;
    }
    let Some((side, error)) = unusable(record) else {
        cx.agenda.media_checked = record.step;
        return false;
    };
    let detail = format!("{} ({})", reason_phrase(error), side.of(&["caller", "callee"]));
    let cause = EndReason::UnusableMedia.cause_with(488, detail);
    hangup::end(cx, liveness, HangupBy::Switch, cause, None);
    true
}

/// Proposes the CSeq number of the INFO for a digit that has arrived as an RTP event.
pub(crate) fn on_digit(cx: &mut Scope<'_>, digit: Digit) {
    let record = cx.record;
    let to = digit.to;
    // A move acknowledges only our latest request, so none may follow a re-INVITE of ours.
    let is_free = record.leg(to).is_some_and(|leg| !leg.is_leaving() && leg.offer().is_none());
    let is_up = matches!(record.phase, Phase::Answered | Phase::Confirmed);
    let from = record.opposite(to).filter(|_| is_up && is_free && !relocation::is_moving(cx, to));
    if !from.is_some_and(|from| cx.may_change(from)) {
        return cx.out.dropped(DropReason::Digit);
    }
    let request = cx.next_request(to);
    cx.propose(CallChange::LocalRequest(request), Then::SendDigit { request, digit });
}

/// Sends the INFO for a digit. A successor does not resend it, because a repeated digit does more
/// harm than a missing one.
pub(crate) fn send_digit(cx: &mut Scope<'_>, request: &LocalRequest, digit: Digit) {
    let signal = Digit::SYMBOLS.chars().nth(digit.event.into());
    let mut leg = cx.leg(request.to);
    leg.leg.cseq_committed();
    let Some((dialog, signal)) = leg.view.dialog().zip(signal) else { return };
    let body = format!("Signal={signal}\r\nDuration={}\r\n", digit.duration_ms);
    let info =
        Request::new(RequestKind::Own(request.cseq), Method::Info, Content::Body(body.as_bytes()));
    let fields = vec![(HeaderName::ContentType, DTMF_RELAY.into())];
    leg.send(dialog, Request { fields, ..info }, None);
}

/// Parses the digit of an INFO. Neither format has an RFC, and both are in common use.
pub(crate) fn digit_in(info: &Message, to: LegId) -> Option<Digit> {
    let kind = info.content_type()?;
    let body = std::str::from_utf8(info.body()).ok()?;
    let field = |name: &str| {
        let mut fields = body.lines().filter_map(|line| line.split_once('='));
        fields.find(|(key, _)| key.trim().eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
    };
    let signal = match kind.to_ascii_lowercase().as_str() {
        DTMF_RELAY => field("Signal")?,
        "application/dtmf" => body.trim(),
        _ => return None,
    };
    // Some devices send the event code, such as 10 for `*`.
    let named = || Digit::SYMBOLS.find(&signal.to_ascii_uppercase()).filter(|_| signal.len() == 1);
    let event = signal.parse().ok().or_else(named).filter(|event| *event < Digit::SYMBOLS.len())?;
    let duration_ms = field("Duration").and_then(|ms| ms.parse().ok());
    let duration_ms = duration_ms.unwrap_or(Digit::DEFAULT_DURATION_MS).clamp(40, 5_000);
    Some(Digit { to, event: u8::try_from(event).ok()?, duration_ms })
}
