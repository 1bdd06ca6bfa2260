//! Responds to the anchor of a programmed call while no party is connected to it.
//!
//! A re-INVITE or UPDATE is recorded like a relayed one, with a 2xx that stands for the missing
//! party's. That 2xx has the SDP that the anchor was last sent, and no session timer of its own. An
//! INFO is confirmed, after `audio` has taken its digit.

use bytes::Bytes;
use holdline_leg::Served;
use holdline_leg::reply::{self, ErrorResponse};
use holdline_model::{
    CallChange, CallRecord, Exchange, LegId, LegRecord, LegState, Phase, Reinvited, Reinviting,
    Sdp, Updated,
};
use holdline_sdp::check_offer;
use holdline_sip::message::{Builder, HeaderName, Message, Method, ReceivedRequest};

use super::answer::check_own_answer;
use crate::controller::dialog::reinvite::{self, GLARE};
use crate::controller::dialog::relay;
use crate::controller::scope::{NO_DIALOG, OVERLAPPING, Scope, TOO_MANY, Then};
use crate::media::bad_media;
use crate::rejection::Rejection;
use crate::{DropReason, RejectReason};

const NOT_ACCEPTABLE: Rejection = RejectReason::BadMedia.with(ErrorResponse::NotAcceptable(""));

/// Returns whether the switch itself responds to a request.
pub(crate) fn is_ours(record: &CallRecord, from: LegId, request: &Message) -> bool {
    matches!(request.method(), Method::Invite | Method::Update | Method::Info)
        && record.program.is_some()
        && (record.vacant_end().is_some() || is_gathered(record, from, request))
        && record.leg(from).is_some_and(|leg| {
            // The digit of a party that is screened may itself have ended the screening.
            leg.state == LegState::Connected
                || (leg.state == LegState::Joining && *request.method() == Method::Info)
        })
}

/// Returns whether an INFO is the retransmission of one whose digit a `Gather` has taken. A party that
/// has been connected since must not receive it.
fn is_gathered(record: &CallRecord, from: LegId, request: &Message) -> bool {
    *request.method() == Method::Info
        && record.digit_source() != Some(from)
        && record.script().is_some_and(|script| script.has_info_digit(from, request.cseq().number))
}

/// Responds to a request, or proposes its effect. The request then returns with the commit.
///
/// # Errors
/// Returns the response if the request is rejected.
pub(crate) fn on_request(
    cx: &mut Scope<'_>,
    from: LegId,
    request: &ReceivedRequest,
) -> Result<(), Rejection> {
    let record = cx.record;
    let message = &request.message;
    let (leg, dialog) = record.leg(from).zip(record.dialog(from)).ok_or(NO_DIALOG)?;
    let cseq = message.cseq().number;
    let is_invite = *message.method() == Method::Invite;
    if reply::has_bad_extension(message) {
        return Err(RejectReason::BadExtension.with(ErrorResponse::BadExtension));
    }
    if *message.method() == Method::Info {
        // A verb takes digits only once the ACK is committed. Until then, a 200 would lose this one.
        match (record.phase == Phase::Answered, request.flow.transport.is_reliable()) {
            (false, _) => cx.reply_ok(request),
            (true, false) => cx.out.dropped(DropReason::Waiting),
            (true, true) => return Err(OVERLAPPING),
        }
        return Ok(());
    }
    if !is_invite && cseq > 0 && cseq == dialog.remote_cseq {
        confirm_update(cx, from, request);
        return Ok(());
    }
    let offer = Sdp::in_message(message.bytes());
    let sdp =
        if is_invite || !offer.is_empty() { next_sdp(cx, leg, &offer)? } else { Bytes::new() };
    if !cx.may_change(from) {
        return Err(TOO_MANY);
    }
    let exchange = Exchange::local(from, cseq);
    let response = success(message, &sdp).ok_or(NO_DIALOG)?;
    let ([target, _], session_by) = relay::refreshed(cx, exchange, request, &response);
    let targets = [target, None];
    let request = request.clone();
    if is_invite {
        let reinvite =
            Reinviting { exchange, flow: request.flow, request: message.bytes().clone() };
        let response = response.bytes().clone();
        let then = Then::AcceptReinvite { leg: from, request, content: response.clone() };
        let change = Reinvited { reinvite, status: 200, response, targets, session_by };
        cx.propose(CallChange::Reinvited(Box::new(change)), then);
    } else {
        let change = Updated { exchange, targets, sdp: [offer, sdp], session_by };
        cx.propose(
            CallChange::Updated(Box::new(change)),
            Then::AcceptUpdate { leg: from, request },
        );
    }
    Ok(())
}

/// Sends the 2xx to a committed UPDATE. It follows from the record, so any owner can repeat it.
pub(crate) fn confirm_update(cx: &mut Scope<'_>, from: LegId, request: &ReceivedRequest) {
    let leg = cx.record.leg(from).filter(|_| !Sdp::in_message(request.message.bytes()).is_empty());
    let content = success(&request.message, leg.map_or(&[], |leg| &leg.sdp.local));
    if let Some(bytes) =
        content.and_then(|content| relay::compose_response(cx, from, request, &content))
    {
        cx.out.reply(request, 200, bytes);
    }
}

/// Returns our answer to an offer, or our own offer if that is empty.
fn next_sdp(cx: &Scope<'_>, leg: &LegRecord, offer: &[u8]) -> Result<Bytes, Rejection> {
    let record = cx.record;
    let local = &leg.sdp.local;
    if leg.offer().is_some() {
        return Err(GLARE);
    }
    let served = cx.state(leg.id).and_then(|state| state.served(Served::Reinvite));
    let is_overlapping = record.phase == Phase::Answered
        || reinvite::has_late_offer(cx)
        || served.is_some_and(|reinvite| reinvite.is_pending());
    if is_overlapping {
        return Err(OVERLAPPING);
    }
    // The relay makes its own offer or answer.
    if let Some((media, own)) =
        record.media.as_deref().and_then(|all| Some((all, all.leg(leg.id)?)))
    {
        let checked = match offer {
            [] => Ok(()),
            _ if record.is_served() => check_own_answer(record, media, leg.id, offer),
            _ => check_offer(offer, &own.policy),
        };
        checked.map_err(bad_media)?;
        return Ok(record.sdp_to_send(local));
    }
    let sdp = if offer.is_empty() { Some(local.clone()) } else { leg.sdp.answering(offer) };
    Ok(leg.sdp.continued(&record.sdp_to_send(&sdp.ok_or(NOT_ACCEPTABLE)?)))
}

/// Builds the 2xx that stands for the missing party's. Its Contact is replaced when it is sent.
fn success(request: &Message, sdp: &[u8]) -> Option<Message> {
    let builder =
        Builder::response_to(request, 200, "").header(HeaderName::Contact, "<sip:vacant.invalid>");
    let bytes = match sdp {
        [] => builder.finish(),
        _ => builder.header(HeaderName::ContentType, "application/sdp").body(sdp),
    };
    Message::parse(bytes).ok()
}
