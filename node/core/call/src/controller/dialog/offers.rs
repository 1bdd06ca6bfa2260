//! Commits our own SDP for a request of a relayed call before that request is relayed. Its version and
//! payload types depend on all that the peer was sent before, so a successor could not derive it.

use holdline_leg::request_id;
use holdline_model::media::CallMedia;
use holdline_model::negotiation::{Carrier, LocalSdp, RequestId};
use holdline_model::{CallChange, CallRecord, Dialog, Exchange, LegId, Sdp};
use holdline_sdp::{SdpError, inspect};
use holdline_sip::message::{Message, Method, ReceivedRequest};

use crate::controller::scope::{CallEvent, Scope, TOO_MANY, Then, Trigger};
use crate::media::bad_media;
use crate::media::negotiate::Negotiations;
use crate::rejection::Rejection;

/// Returns whether a request can be relayed in `dialog` now. Otherwise it returns with a commit.
///
/// # Errors
/// Returns the response if the other party can take none of its streams, or its sender may not cause a
/// commit.
pub(crate) fn commit_first(
    cx: &mut Scope<'_>,
    from: LegId,
    to: LegId,
    dialog: &Dialog,
    request: &ReceivedRequest,
) -> Result<bool, Rejection> {
    let record = cx.record;
    let message = &request.message;
    let media = record.media.as_deref().filter(|_| !cx.is_finished());
    let Some(media) = media else { return Ok(true) };
    let Some((sdp, id)) = Sdp::in_body(message.body()).zip(request_id(message)) else {
        return Ok(true);
    };
    let cseq = message.cseq().number;
    let exchange = Exchange { from, cseq, to, sent_cseq: dialog.relayed_cseq(cseq) };
    let mut next = media.clone();
    Negotiations { record, media: &mut next }.relay(exchange, dialog, message, id);
    if next == *media {
        return Ok(true);
    }
    let is_prack = *message.method() == Method::Prack;
    // The other party would accept the end of all streams. A PRACK must get a 2xx (RFC 3262 section 3).
    let is_silent = planned(&next, id).is_some_and(|ours| ours.body.is_disabled());
    if is_silent && !is_prack && inspect(sdp).is_ok_and(|offer| offer.streams > 0) {
        return Err(bad_media(SdpError::NoCodec));
    }

    if cx.agenda.is_blocked() {
        cx.push(CallEvent::Request(from, request.clone()));
    } else if is_prack && !cx.may_change(from) {
        // The other methods have passed this check.
        return Err(TOO_MANY);
    } else {
        let then = Then::ForwardSdp { leg: from, request: request.clone() };
        cx.propose_with(CallChange::Media, Some(next), then);
    }
    Ok(false)
}

/// Returns whether our SDP for a request is committed. It has then passed the limit on changes.
pub(crate) fn is_committed(record: &CallRecord, request: &Message) -> bool {
    record.media.as_deref().and_then(|media| planned(media, request_id(request)?)).is_some()
}

/// Returns the SDP with which a request is relayed.
fn planned(media: &CallMedia, id: RequestId) -> Option<&LocalSdp> {
    media.negotiations.iter().find_map(|state| state.carried_by(Carrier::Request(id, 0)))
}

/// Returns whether a request, or an earlier one from its leg, already waits for a commit. That must not
/// be overtaken, because the peer would then reject its lower CSeq number (RFC 3261 section 12.2.2).
pub(crate) fn has_earlier(cx: &Scope<'_>, from: LegId, cseq: u32) -> bool {
    cx.record.media.is_some()
        && cx.agenda.queued(cx.out, cx.record.call).any(|event| {
            let Trigger::Request(leg, ReceivedRequest { message, .. }) = event else {
                return false;
            };
            leg == from && message.cseq().number <= cseq && *message.method() != Method::Ack
        })
}
