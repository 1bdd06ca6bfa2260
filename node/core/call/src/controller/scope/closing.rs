//! Decides the [`Closing`] of a change that ends a call, or a party's share of it.

use std::net::SocketAddr;

use holdline_model::media::CallMedia;
use holdline_model::{
    CallChange, CallRecord, Closing, Format, LegId, Millis, Relocation, ScriptChange,
};
use holdline_sip::message::{Message, Method};

use super::{CallEvent, Scope, Trigger};
use crate::environment::gaps::{Hangup, Notice};
use crate::media::negotiate::Negotiations;

/// Records until when a new request other than BYE, or a final response, shows that a leg's peer had not
/// hung up.
pub(crate) fn note_alive(cx: &mut Scope<'_>, leg: LegId, message: &Message) {
    let arrived = message.arrived().unwrap_or(cx.now);
    // A peer keeps its dialog until its BYE has timed out, and responds meanwhile. It accepts no new
    // session, though.
    let is_refresh = matches!(message.method(), Method::Invite | Method::Update);
    let doubt_ms = match message.status() {
        Some(408 | 481) => return,
        None => 0,
        Some(..300) if is_refresh => 0,
        Some(_) => cx.env.options.timers.transaction_timeout_ms(),
    };
    let at = Millis(arrived.0.saturating_sub(doubt_ms));
    let peer = &mut cx.leg(leg).leg.peer;
    peer.alive_at = peer.alive_at.max(at);
}

/// Returns the closing of a change, whose `trigger` counts from `arrived`.
pub(super) fn of(
    cx: &Scope<'_>,
    change: &CallChange,
    trigger: Option<Trigger<'_>>,
    arrived: Millis,
) -> Closing {
    let is_end = matches!(change, CallChange::End(_));
    let is_departure = matches!(change, CallChange::Left(_))
        || matches!(change, CallChange::Script(step) if matches!(**step, ScriptChange::Dropped { .. }));
    if !(is_end || is_departure) || cx.env.format < Format::V2 {
        return Closing::default();
    }
    let last_sign = cx.agenda.last_sign.filter(|(leg, _)| cx.record.side_of(*leg).is_some());
    let after_gap = priced_until(cx, trigger, arrived);
    Closing {
        priced_until: after_gap.into_iter().chain(last_sign.map(|(_, at)| at)).min(),
        rejects_offers: is_end && cx.record.has_open_offer(),
    }
}

/// Returns the relay's descriptions with the answers that a closing needs, if it needs any.
pub(super) fn media(record: &CallRecord, closing: Closing) -> Option<CallMedia> {
    if !closing.rejects_offers {
        return None;
    }
    let mut media = record.media.as_deref()?.clone();
    Negotiations { record, media: &mut media }.reject_open_offers();
    Some(media)
}

/// Returns when a party may have hung up at the earliest, if a gap may have hidden that. Whatever ends the
/// call now, the BYE of either end may still be waiting for its retransmission.
fn priced_until(cx: &Scope<'_>, trigger: Option<Trigger<'_>>, arrived: Millis) -> Option<Millis> {
    // Otherwise a caller could earn the estimate by withholding its ACK.
    if matches!(trigger, Some(Trigger::Other(CallEvent::AckMissing(..)))) {
        return None;
    }
    let ends = cx.record.ends.into_iter().flatten();
    let earliest = ends.filter_map(|leg| earliest_hangup(cx, leg, trigger, arrived)).min()?;
    // A party that hangs up has used the call for as long as it was there.
    let Some(Trigger::Request(from, _) | Trigger::Other(&CallEvent::Gone(from, 481))) = trigger
    else {
        return Some(earliest);
    };
    Some(cx.state(from).map_or(earliest, |state| earliest.max(state.peer.alive_at)))
}

/// Returns whether a party that has lost its dialog may have sent a BYE that a gap has hidden.
pub(crate) fn may_have_hung_up(cx: &Scope<'_>, leg: LegId) -> bool {
    earliest_hangup(cx, leg, Some(Trigger::Other(&CallEvent::Gone(leg, 481))), cx.now).is_some()
}

fn earliest_hangup(
    cx: &Scope<'_>,
    id: LegId,
    trigger: Option<Trigger<'_>>,
    arrived: Millis,
) -> Option<Millis> {
    let leg = cx.record.leg(id)?;
    let path = leg.path()?;
    let (transport, local) = match trigger {
        Some(event @ Trigger::Request(from, bye)) if from == id && event.bye().is_some() => {
            (bye.flow.transport, bye.flow.local)
        }
        Some(_) | None => (path.flow.transport, path.contact),
    };
    let notice = if matches!(trigger, Some(Trigger::Other(CallEvent::Gone(from, 481))) if *from == id)
    {
        Notice::NoDialog
    } else if transport.is_reliable() {
        Notice::Stream
    } else {
        Notice::Datagram
    };
    let is_stranded = cx.is_stranded(id);
    let mut addresses: Vec<SocketAddr> = vec![local];
    // A datagram is retransmitted to the same address. A peer that has to reconnect may choose another.
    if notice != Notice::Datagram || is_stranded || leg.relocation == Relocation::Pending {
        addresses.extend(leg.local_addresses());
    }
    let answer = cx.record.answer.as_ref()?;
    let hangup = Hangup {
        notice,
        arrived,
        slot: cx.record.call.slot,
        local,
        addresses: &addresses,
        is_stranded,
        answered_at: answer.at,
        verified_at: answer.verified_at,
        alive_at: cx.state(id).map(|state| state.peer.alive_at).unwrap_or_default(),
    };
    cx.env.gaps.earliest(hangup, cx.env.options.timers)
}
