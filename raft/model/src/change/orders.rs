//! The effects of the API's orders on a call's record.

use crate::record::program::{Order, Verb};
use crate::record::{
    CallRecord, LocalRequest, MAX_ORDER_IDS, Offer, Orders, PendingDigit, Relocation, ScriptStep,
    Sdp, Side,
};
use crate::{Millis, Ordered};

impl CallRecord {
    pub(crate) fn ordered(&mut self, Ordered { id, order }: &Ordered) {
        let ids = &mut self.orders.get_or_insert_default().ids;
        ids.insert(0, *id);
        ids.truncate(MAX_ORDER_IDS);
        match order {
            Order::Hold => set_held(self, true),
            Order::Resume => set_held(self, false),
            Order::Digits { side, digits } => {
                let to = self.end_leg(*side);
                let added = digits.chars().filter_map(|symbol| PendingDigit::new(to?, symbol));
                let all = self.pending_digits().chain(added).collect();
                self.orders.get_or_insert_default().digits = all;
            }
            Order::Redirect { tenant, dialect, instructions } => {
                self.redirect(tenant, *dialect, instructions.clone());
            }
            // It is committed as the `Dial` of its party.
            Order::Transfer { .. } => {}
        }
    }

    /// Ends the script if an order has just put another party in its anchor's place. The two parties
    /// then stay connected until either hangs up.
    pub(crate) fn leave_script_if_transferred(&mut self, side: Side) {
        let party = self.end_leg(side).and_then(|leg| self.charged_party(leg));
        let is_ordered = party.is_some_and(|party| party.charge.order.is_some());
        let program = self.program.as_deref_mut().filter(|it| is_ordered && it.anchor() == side);
        let Some(script) = program.map(|it| &mut it.script) else { return };
        if matches!(script.step, ScriptStep::Connected { .. }) {
            script.verbs.truncate(usize::from(script.position) + 1);
            if let Some(Verb::Dial(dial)) = script.verbs.last_mut() {
                (dial.action, dial.time_limit) = (None, None);
            }
        }
    }

    pub(crate) fn digit_sent(&mut self, info: Option<&LocalRequest>, at: Millis) {
        let (sent, rest) = (self.pending_digits().next(), self.pending_digits().skip(1).collect());
        if let Some((orders, sent)) = self.orders.as_mut().zip(sent) {
            (orders.digits, orders.next_digit_at) = (rest, at.plus_ms(sent.interval_ms()));
        }
        if let Some(info) = info {
            self.update_leg(info.to, |leg| leg.local_request_sent(info));
        }
    }
}

impl Orders {
    /// Records that a peer has accepted our offer. It may predate the latest hold or resume.
    pub(crate) fn offer_accepted(&mut self, offer: &Offer) {
        let wanted = if self.is_held { Sdp::inactive } else { Sdp::resumed };
        if !Sdp::differ(&offer.sdp, &wanted(&offer.sdp)) {
            self.outdated.retain(|leg| *leg != offer.request.to);
        }
    }
}

/// Holds or resumes the call. Repeating an order retries the re-INVITEs that have failed.
fn set_held(record: &mut CallRecord, is_held: bool) {
    let ends = Side::BOTH.into_iter().filter_map(|side| record.connected_end(side));
    // The timeout of a re-INVITE would end the call.
    let ends = ends.filter(|leg| leg.relocation != Relocation::Unreachable);
    let ends = ends.map(|leg| leg.id).collect();
    let orders = record.orders.get_or_insert_default();
    if orders.is_held != is_held {
        (orders.is_held, orders.outdated) = (is_held, ends);
    }
    let outdated = record.legs.iter_mut().filter(|leg| orders.outdated.contains(&leg.id));
    outdated.flat_map(|leg| &mut leg.session).for_each(|session| session.offers = 0);
}
