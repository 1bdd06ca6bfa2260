//! The state of a leg's move away from a lost address (docs/concepts/internals/relocation.md).
//! `relocator` carries the move out. The other handlers read its state here, so that their requests
//! do not cross it and a peer's silence does not end the call.
//!
//! Invariant: the state follows from the record and the cluster's addresses, so a successor derives
//! the same.

use holdline_model::{CallRecord, LegId, LegPath, LegRecord, Relocation, Side, limits};

use super::Scope;
use crate::media::lacks_relay;

/// Returns the path that a leg had before its pending or failed move, if that still works.
pub(crate) fn way_back(cx: &Scope<'_>, leg: LegId) -> Option<LegPath> {
    let addresses = &cx.env.addresses;
    let former = cx.record.leg(leg)?.former.as_deref().copied();
    former.filter(|path| !addresses.is_dead(path.flow.local) && !addresses.is_dead(path.contact))
}

/// Returns whether a leg's pending move is from a draining address, where no request is lost.
pub(crate) fn is_planned(cx: &Scope<'_>, leg: LegId) -> bool {
    way_back(cx, leg).is_some_and(|path| is_lost(cx, path)) || may_return(cx)
}

/// Returns whether an end has yet to accept a planned move of the relay, which can still be undone.
pub(crate) fn may_return(cx: &Scope<'_>) -> bool {
    let media = cx.record.media.as_deref();
    let media = media.filter(|media| !media.is_pinned && !media.outdated.is_empty());
    let former = media.and_then(|media| media.former.as_ref());
    former.is_some_and(|former| !cx.env.addresses.is_dead(former.anchor))
}

/// Returns whether a leg's peer lacks the relay's new address, and has been given up.
pub(crate) fn has_declined_relay(record: &CallRecord, leg: &LegRecord) -> bool {
    // A new anchor resets the count, so a peer that has rejected an earlier move is asked once more.
    let is_over = leg.relocation == Relocation::Unreachable
        || (leg.relocation == Relocation::Rejected && leg.offers() >= limits::MAX_OFFERS);
    is_over && lacks_relay(record, leg.id)
}

/// Returns whether a leg's peer has yet to accept the relay's new address. While a party is dialed, the
/// re-INVITE that joins it has that address.
pub(crate) fn awaits_relay(record: &CallRecord, leg: LegId) -> bool {
    lacks_relay(record, leg)
        && !record.is_dialing()
        && record.leg(leg).is_some_and(|leg| !has_declined_relay(record, leg))
}

fn is_lost(cx: &Scope<'_>, path: LegPath) -> bool {
    [path.flow.local, path.contact].iter().any(|address| cx.env.addresses.lost.contains(address))
}

/// Returns whether a leg has nothing to lose by leaving a lost address: its peer sends to a dead one,
/// misses our re-INVITE, or is unreachable anyway. In that case it stays if this node has no listener for
/// it.
pub(crate) fn must_leave(cx: &Scope<'_>, leg: LegId) -> bool {
    let addresses = &cx.env.addresses;
    let Some(leg) = cx.record.leg(leg) else { return false };
    leg.path().is_some_and(|path| match leg.relocation == Relocation::Unreachable {
        true => is_lost(cx, path) && addresses.moved(&cx.env.listeners, path.flow).is_some(),
        false => {
            let needs_flow = leg.offer().is_some() || leg.relocation == Relocation::Pending;
            addresses.is_dead(path.contact) || (needs_flow && addresses.is_dead(path.flow.local))
        }
    })
}

/// Returns whether a leg's peer has yet to be told a new address, for its requests or its audio.
pub(crate) fn is_moving(cx: &Scope<'_>, leg: LegId) -> bool {
    cx.record.relocation_of(leg) == Relocation::Pending
        || must_leave(cx, leg)
        || awaits_relay(cx.record, leg)
}

/// Returns whether a leg waits for a flow on which it can leave a lost address. Its peer's requests
/// arrive in the meantime.
pub(crate) fn is_draining(cx: &Scope<'_>, leg: LegId) -> bool {
    let record = cx.record.leg(leg).filter(|leg| leg.relocation != Relocation::Unreachable);
    record.and_then(LegRecord::path).is_some_and(|path| is_lost(cx, path)) && !is_moving(cx, leg)
}

/// Returns whether a leg's peer has shown that it can do without the lost addresses, or never used one.
pub(crate) fn has_followed(cx: &Scope<'_>, leg: &LegRecord) -> bool {
    leg.relocation < Relocation::Pending
        && leg.path().is_some_and(|path| !cx.env.addresses.lost.contains(&path.contact))
}

/// Returns whether no flow is known on which a request would reach a leg's peer.
pub(crate) fn is_unreachable(cx: &Scope<'_>, leg: LegId) -> bool {
    let is_dead =
        cx.record.dialog(leg).is_some_and(|dialog| cx.env.addresses.is_dead(dialog.flow.local));
    cx.record.relocation_of(leg) == Relocation::Unreachable || (is_dead && !is_moving(cx, leg))
}

/// Returns whether a leg's silence may only mean that it knows no address of ours.
pub(crate) fn is_unsettled(cx: &Scope<'_>, leg: LegId) -> bool {
    is_moving(cx, leg) || is_unreachable(cx, leg) || cx.record.relocation_of(leg).has_failed()
}

/// Returns whether either end of a call could not be moved.
pub(crate) fn has_failed(record: &CallRecord) -> bool {
    Side::BOTH
        .into_iter()
        .filter_map(|side| record.end_leg(side))
        .any(|leg| record.relocation_of(leg).has_failed())
}
