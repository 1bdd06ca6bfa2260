//! Third party call control (RFC 3725): connects a party that the switch has dialed to the opposite
//! end of the call. This is how a script connects a party to an answered call, and how an end is
//! replaced.
//!
//! ```text
//! stays               switch                joins           leaves
//!   |                   |---- INVITE ------->|                |
//!   |                   |<--- 200 (offer) ---|                |
//!   |<- INVITE (offer) -|                    |                |
//!   |--- 200 (answer) ->|                    |                |
//!   |<------ ACK -------|--- ACK (answer) -->|                |
//!   |                   |------------- BYE ------------------>|
//! ```
//!
//! This is flow IV of section 4.4. If the INVITE carried an offer, the 200 is acknowledged at once.
//! The ends change only when the peer that stays has accepted the new SDP, so a failure before that
//! leaves an established call as it was.
//!
//! On a relayed call the relay makes the offer in the INVITE, so the 200 has an answer and the ACK no SDP.
//!
//! An answer to our re-INVITE may differ from the SDP that the other end has. It is then offered to
//! that end in turn, at most [`limits::MAX_OFFERS`] times.

use bytes::Bytes;
use holdline_leg::dialog::address;
use holdline_leg::header_policy::TimerRewrite;
use holdline_leg::reply::status_of;
use holdline_leg::{Content, Request, RequestKind, Served};
use holdline_model::hash::mix;
use holdline_model::{
    CallChange, CallRecord, Controller, EndReason, Fail, HangupBy, LegId, LegRecord, LegState,
    Millis, Offer, OfferAnswered, Phase, Sdp, Side, limits,
};
use holdline_sdp::is_mismatched;
use holdline_sip::header::session_timer::refresh_fields;
use holdline_sip::message::{Message, Method};
use serde::{Deserialize, Serialize};

use crate::controller::scope::{CallEvent, Scope, Then, relocation};
use crate::controller::setup::{outcome, own_response};
use crate::media::has_ports;
use crate::session_timer;

/// The unreplicated state of our own re-INVITEs.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Join {
    /// No re-INVITE is sent before this time, because the last one crossed the peer's.
    retry_at: Option<Millis>,
    /// The leg that lacks the session interval which the other end got with its move.
    untimed: Option<LegId>,
}

impl Join {
    pub(crate) const fn next_deadline(&self) -> Option<Millis> {
        self.retry_at
    }

    /// Proposes the next step toward connecting the two ends. Returns `false` if there is none.
    pub(crate) fn act(&mut self, cx: &mut Scope<'_>) -> bool {
        let record = cx.record;
        let now = cx.now;
        self.retry_at.take_if(|at| *at <= now);
        if record.cancel.is_some() {
            return false;
        }
        let Some((to, of)) = next_offer(record).filter(|(to, _)| to.offer().is_none()) else {
            return self.share_interval(cx);
        };
        if of.sdp.remote.is_empty() || to.offers() >= limits::MAX_OFFERS {
            let cause = EndReason::OfferRejected.cause(488);
            outcome::fail(cx, Fail::new(record.attempt, HangupBy::Switch, cause), None);
            return true;
        }
        if is_busy(cx, to.id) || self.retry_at.is_some() {
            return false;
        }
        self.untimed.take_if(|leg| *leg == to.id);
        propose_offer(cx, to.id, of.id, offered_sdp(record, to, of));
        true
    }

    /// Notes that a leg's peer has accepted its move, and with it our session interval.
    pub(crate) fn on_moved(&mut self, cx: &Scope<'_>, leg: LegId) {
        let is_first = self.untimed != Some(leg) && session_interval(cx).is_some();
        self.untimed = cx.record.opposite(leg).filter(|_| is_first);
    }

    /// Proposes a re-INVITE for an end that stays while the other has moved. Its session would
    /// otherwise expire before the moved peer's next refresh.
    fn share_interval(&mut self, cx: &mut Scope<'_>) -> bool {
        let record = cx.record;
        let Some((to, of)) = self.untimed.and_then(|to| record.leg(to).zip(record.opposite(to)))
        else {
            return false;
        };
        if to.offer().is_some() || is_busy(cx, to.id) {
            return false;
        }
        self.untimed = None;
        let is_due = !to.relocation.has_failed() && session_interval(cx).is_some();
        if is_due {
            propose_offer(cx, to.id, of, to.sdp.local.clone());
        }
        is_due
    }

    /// Acts on the committed failure of our re-INVITE.
    pub(crate) fn on_failure(&mut self, cx: &mut Scope<'_>, leg: LegId, status: u16) {
        match status {
            481 | 408 => cx.push(CallEvent::Gone(leg, status)),
            491 | 500 => self.retry_at = Some(retry_time(cx, leg)),
            _ => {}
        }
    }
}

/// Returns whether our re-INVITE must wait. Only one INVITE may be in progress in a dialog (RFC 3261
/// section 14.1).
pub(crate) fn is_busy(cx: &Scope<'_>, to: LegId) -> bool {
    cx.is_relaying_to(to)
        || cx.legs.iter().any(|leg| leg.served(Served::Reinvite).is_some())
        || relocation::is_moving(cx, to)
}

/// Proposes a re-INVITE of our own, whose SDP describes the peer of the leg `of`.
pub(crate) fn propose_offer(cx: &mut Scope<'_>, to: LegId, of: LegId, sdp: Bytes) {
    // The timer was negotiated between the current ends, so it does not apply to one that joins.
    let session_s = session_interval(cx).filter(|_| cx.record.opposite(to) == Some(of));
    let offer = Offer { request: cx.next_request(to), sdp, of, session_s, authorization: None };
    cx.propose(CallChange::Offer(Box::new(offer)), Then::SendOffer(to));
}

/// Returns the SDP of our re-INVITE, for the legs that [`next_offer`] has returned.
fn offered_sdp(record: &CallRecord, to: &LegRecord, of: &LegRecord) -> Bytes {
    if of.id == to.id && !record.lacks_hold_state(to) {
        return to.sdp.continued(&record.sdp_to_send(&own_response::stand_in_sdp()));
    }
    if !record.lacks_hold_state(to) || of.state == LegState::Joining {
        return to.sdp.continued(&record.sdp_to_send(&of.sdp.remote));
    }
    let sdp = if of.id == to.id { &to.sdp.local } else { &of.sdp.remote };
    let wanted = if record.is_held_by_order() { Sdp::inactive } else { Sdp::resumed };
    let sdp = to.sdp.continued(&wanted(sdp));
    // If the order has crossed a relayed offer, the peer has other SDP under the recorded version.
    if sdp == to.sdp.local { Sdp::next_version(&sdp) } else { sdp }
}

/// Returns a leg that needs our re-INVITE for a hold or resume, and the leg whose SDP it is offered.
/// A party that is alone is held with the SDP that it has, and is resumed by the next that joins.
fn next_hold_offer(record: &CallRecord) -> Option<(&LegRecord, &LegRecord)> {
    Side::BOTH.into_iter().find_map(|side| {
        let to = record.connected_end(side).filter(|leg| record.lacks_hold_state(leg))?;
        let is_active = || Sdp::differ(&to.sdp.local, &record.sdp_to_send(&to.sdp.local));
        let of = record.connected_end(side.other()).or_else(|| is_active().then_some(to))?;
        (!of.sdp.remote.is_empty()).then_some((to, of))
    })
}

/// Returns when to retry a re-INVITE that crossed the peer's. The party that chose the Call-ID waits
/// 2.1 to 4 s, the other up to 2 s (RFC 3261 section 14.1).
pub(crate) fn retry_time(cx: &Scope<'_>, leg: LegId) -> Millis {
    let least_ms = if leg == LegId::Inbound { 100 } else { 2_100 };
    cx.now.plus_ms(least_ms + mix(cx.record.call.nonce ^ cx.now.0) % 1_900)
}

/// Returns the Session-Expires interval for our re-INVITE, if the call has a session timer. Without
/// the header, the peer would turn the timer off (RFC 4028 section 7.2). The negotiated interval is
/// not recorded, so a longer one is used, which no Min-SE rejects in practice.
pub(crate) fn session_interval(cx: &Scope<'_>) -> Option<u32> {
    let remaining_s = cx.record.answer.as_ref()?.session_by?.since(cx.now) / 1_000;
    u32::try_from(cx.env.options.session_expires.as_secs().max(remaining_s)).ok()
}

/// Returns a leg that needs our re-INVITE, and the leg whose peer's SDP it lacks.
pub(crate) fn next_offer(record: &CallRecord) -> Option<(&LegRecord, &LegRecord)> {
    let end = |side: Side| record.leg(record.end_leg(side)?);
    if let (Controller::Join(side), Some(joining)) = (&record.controller, record.joining()) {
        return record.screened().is_none().then_some((end(side.other())?, joining));
    }
    if let Some(due) = next_hold_offer(record).filter(|_| record.phase == Phase::Confirmed) {
        return Some(due);
    }
    if record.phase != Phase::Confirmed || record.vacant_end().is_some() {
        return lacks_offer(record).map(|anchor| (anchor, anchor));
    }
    let caller = end(Side::Caller)?;
    let callee = end(Side::Callee)?;
    // SDP that the peers exchange with each other is relayed, so it cannot differ.
    let may_differ = caller.offers() > 0 || callee.offers() > 0;
    let is_settled = caller.offer().is_none() && callee.offer().is_none();
    let media = record.media.as_deref().filter(|_| !record.is_dialing());
    [(caller, callee), (callee, caller)].into_iter().filter(|_| is_settled).find(|(to, of)| {
        // Without ports, a call is better off with the direct media that it began with.
        let lacks_relay = media.is_some_and(|media| {
            media.outdated.contains(&to.id) && has_ports(media, [to.id, of.id], 1)
        });
        to.offers() < limits::MAX_OFFERS
            && !of.sdp.remote.is_empty()
            && (lacks_relay
                || media.is_some_and(|media| is_mismatched(media, to.id, of.id))
                || (may_differ && to.sdp.is_outdated_by(&record.sdp_to_send(&of.sdp.remote))))
    })
}

/// Sends the committed re-INVITE of a leg, if it has one.
pub(crate) fn send_offer(cx: &mut Scope<'_>, leg: LegId, resend_at: Option<Millis>) {
    let record = cx.record;
    let Some((offer, dialog)) = record.leg(leg).and_then(LegRecord::offer).zip(record.dialog(leg))
    else {
        return;
    };
    let request = Request::new(
        RequestKind::Own(offer.request.cseq),
        Method::Invite,
        Content::Offer(&offer.sdp),
    );
    let timer = offer.session_s.map(|seconds| refresh_fields(seconds.into(), "uas"));
    cx.leg(leg).send(
        dialog,
        Request {
            fields: timer.unwrap_or_default(),
            authorization: offer.authorization.clone(),
            ..request
        },
        resend_at,
    );
}

/// Handles the final response to our re-INVITE.
pub(crate) fn on_response(cx: &mut Scope<'_>, leg: LegId, kind: RequestKind, response: Message) {
    let record = cx.record;
    let offer = record
        .leg(leg)
        .and_then(LegRecord::offer)
        .filter(|offer| Some(offer.request.cseq) == kind.cseq());
    let Some((offer, dialog)) = offer.zip(record.dialog(leg)) else {
        // The outcome is committed, so our ACK was lost.
        return finish_offer(cx, leg, kind, &response);
    };
    let before = offer.authorization.as_deref();
    let authorization =
        cx.view(leg).authorize(&cx.env.routing, &response, address(dialog).uri, before);
    if authorization.is_some() && cx.may_change(leg) {
        let retry = Offer { request: cx.next_request(leg), authorization, ..offer.clone() };
        return cx
            .propose(CallChange::Offer(Box::new(retry)), Then::RetryOffer { leg, kind, response });
    }
    let status = status_of(&response);
    let sdp = Sdp::in_message(response.bytes());
    let target = cx.new_target(leg, &response, None);
    let session_by = session_timer::expiry(record, cx.now, TimerRewrite::Keep, &response);
    let change = OfferAnswered { leg, status, sdp, target, session_by };
    cx.propose(
        CallChange::OfferAnswered(Box::new(change)),
        Then::FinishOffer { leg, kind, response },
    );
}

/// Proposes that our re-INVITE has failed without a response, as if with this status.
pub(crate) fn on_lost(cx: &mut Scope<'_>, leg: LegId, cseq: u32, status: u16) {
    cx.leg(leg).leg.finish(RequestKind::Own(cseq));
    if cx.record.leg(leg).and_then(LegRecord::offer).is_some_and(|offer| offer.request.cseq == cseq)
    {
        let (sdp, target, session_by) = Default::default();
        let change = OfferAnswered { leg, status, sdp, target, session_by };
        cx.propose(CallChange::OfferAnswered(Box::new(change)), Then::FailOffer { leg, status });
    }
}

/// Acknowledges the final response to an in-dialog INVITE that carried an offer.
pub(crate) fn finish_offer(cx: &mut Scope<'_>, leg: LegId, kind: RequestKind, response: &Message) {
    let mut leg = cx.leg(leg);
    leg.leg.finish(kind);
    if status_of(response) < 300 {
        leg.ack(kind, None, None)
    } else {
        leg.ack_failure(kind, response, None)
    }
}

/// Stops retransmitting our re-INVITEs once the call has ended.
pub(crate) fn on_end(cx: &mut Scope<'_>) {
    for leg in cx.legs.iter_mut() {
        let own = leg.sent().find(|(kind, method)| {
            matches!(kind, RequestKind::Own(_)) && **method == Method::Invite
        });
        if let Some((kind, _)) = own {
            leg.finish(kind);
        }
    }
}

/// Returns the anchor if it needs our re-INVITE before it can be played to.
fn lacks_offer(record: &CallRecord) -> Option<&LegRecord> {
    let is_alone = record.is_served() && record.is_anchor_alone();
    let is_due = is_alone && record.audio_need().is_some_and(|need| !record.has_audio(need));
    record.anchor_leg().filter(|leg| is_due && may_reoffer(leg))
}

/// Returns whether a leg can be sent a further offer of ours.
pub(crate) fn may_reoffer(leg: &LegRecord) -> bool {
    leg.offers() < limits::MAX_OFFERS && !leg.sdp.remote.is_empty()
}
