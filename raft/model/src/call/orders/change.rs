//! The effects of the API's orders on a call's record.

use crate::call::orders::MAX_ORDER_IDS;
use crate::program::{MAX_PENDING_DIGITS, Order};
use crate::{
    CallRecord, LegId, LegState, LocalRequest, Millis, Offer, Ordered, Orders, PendingDigit,
    Relocation, Sdp, Side,
};

impl CallRecord {
    pub(crate) fn ordered(&mut self, Ordered { id, order }: &Ordered, at: Millis) {
        self.orders.get_or_insert_default().remember(*id);
        match order {
            Order::Hold => self.set_held(true),
            Order::Resume => self.set_held(false),
            Order::Digits { side, digits } => {
                self.end_leg(*side).into_iter().for_each(|to| self.queue_digits(to, digits));
            }
            Order::Redirect { tenant, dialect, instructions } => {
                self.redirect(tenant, *dialect, instructions.clone());
            }
            Order::Recording { tenant, order } => self.recording_ordered(*id, tenant, order, at),
            // It is committed as the `Dial` of its party.
            Order::Transfer { .. } => {}
        }
    }

    pub(in crate::call) fn queue_digits(&mut self, to: LegId, digits: &str) {
        let added = digits.chars().filter_map(|symbol| PendingDigit::new(to, symbol));
        let all = self.pending_digits().chain(added).take(MAX_PENDING_DIGITS).collect();
        self.orders.get_or_insert_default().digits = all;
    }

    /// Holds or resumes the call. Repeating an order retries the re-INVITEs that have failed.
    fn set_held(&mut self, is_held: bool) {
        let ends = Side::BOTH.into_iter().filter_map(|side| self.connected_end(side));
        // The timeout of a re-INVITE would end the call.
        let ends = ends.filter(|leg| leg.relocation != Relocation::Unreachable);
        // The relay's offer to a party that is being dialed predates this order.
        let dialed = self.legs.iter().filter(|leg| {
            self.media.is_some() && matches!(leg.state, LegState::Inviting | LegState::Joining)
        });
        let ends = ends.chain(dialed).map(|leg| leg.id).collect();
        let orders = self.orders.get_or_insert_default();
        if orders.is_held != is_held {
            orders.is_held = is_held;
            orders.outdated = ends;
        }
        let outdated = self.legs.iter_mut().filter(|leg| orders.outdated.contains(&leg.id));
        outdated.flat_map(|leg| &mut leg.session).for_each(|session| session.offers = 0);
    }

    /// Ends the script if an order has just put another party in its anchor's place. The two parties
    /// then stay connected until either hangs up.
    pub(crate) fn leave_script_if_transferred(&mut self, side: Side) {
        let party = self.end_leg(side).and_then(|leg| self.charged_party(leg));
        let is_ordered = party.is_some_and(|party| party.charge.order.is_some());
        let program =
            self.program.as_deref_mut().filter(|program| is_ordered && program.anchor() == side);
        if let Some(program) = program {
            program.script.end_with_current_dial();
        }
    }

    pub(crate) fn digit_sent(&mut self, info: Option<&LocalRequest>, at: Millis) {
        let sent = self.pending_digits().next();
        let rest = self.pending_digits().skip(1).collect();
        if let Some((orders, sent)) = self.orders.as_mut().zip(sent) {
            orders.digits = rest;
            orders.next_digit_at = at.plus_ms(sent.interval_ms());
        }
        if let Some(info) = info {
            self.update_leg(info.to, |leg| leg.local_request_sent(info));
        }
    }
}

impl Orders {
    fn remember(&mut self, id: u64) {
        self.ids.insert(0, id);
        self.ids.truncate(MAX_ORDER_IDS);
    }

    /// Records that a peer has accepted our offer. It may predate the latest hold or resume.
    pub(crate) fn offer_accepted(&mut self, offer: &Offer) {
        let wanted = if self.is_held { Sdp::inactive } else { Sdp::resumed };
        if !Sdp::differ(&offer.sdp, &wanted(&offer.sdp)) {
            self.outdated.retain(|leg| *leg != offer.request.to);
        }
    }
}
