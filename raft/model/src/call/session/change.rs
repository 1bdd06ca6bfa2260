//! The effects of in-dialog requests on a call's record.

use bytes::Bytes;

use crate::{
    CallRecord, CseqShift, Exchange, LegId, LegRecord, LocalRequest, Millis, NewTarget, Offer,
    OfferAnswered, Phase, Pracked, Reinvite, Reinvited, Reinviting, Relocated, Relocation, Sdp,
    Updated, limits,
};

impl LegRecord {
    /// Updates the remote target (RFC 3261 section 12.2.1.2).
    pub(crate) fn retarget(&mut self, target: Option<&NewTarget>) {
        match (target, &mut self.dialog) {
            (Some(target), Some(dialog)) => dialog.retarget(target),
            (Some(_), None) => self.session.get_or_insert_default().early_target = target.cloned(),
            (None, _) => {}
        }
        // The peer has opened a flow to the address that it was given.
        let local = self.dialog.as_ref().map(|dialog| dialog.flow.local);
        if self.contact.take_if(|contact| Some(**contact) == local).is_some()
            && self.relocation == Relocation::Announced
        {
            self.relocation = Relocation::Moved;
        }
    }

    /// Records a request of our own, so that later requests are relayed with higher CSeq numbers.
    pub(crate) fn local_request_sent(&mut self, request: &LocalRequest) {
        let Some(dialog) = &mut self.dialog else { return };
        dialog.local_cseq = dialog.local_cseq.max(request.cseq);
        dialog.own_cseq = request.cseq;
        let least = i64::from(request.cseq) - i64::from(request.seen);
        let CseqShift { after, .. } = dialog.shift;
        dialog.shift = CseqShift { before: after, pivot: request.seen, after: after.max(least) };
    }

    /// Records the peer's re-INVITE. A completed earlier one is kept, to recognize its late copies.
    fn reinvite_received(&mut self, change: &Reinviting) {
        let Reinviting { exchange, flow, request } = change.clone();
        let session = self.session.get_or_insert_default();
        let last = session.reinvite.take().filter(|last| !last.is_pending());
        if let Some(mut last) = last.filter(|last| last.exchange.cseq != exchange.cseq) {
            last.discard_messages();
            session.previous = Some(last);
        }
        session.reinvite = Some(Reinvite {
            exchange,
            flow,
            request,
            status: 0,
            response: Bytes::new(),
            answered_at: Millis::default(),
            acked: false,
            ack: Bytes::new(),
        });
    }

    /// A peer that accepts a re-INVITE has completed its own (RFC 3261 section 14.2).
    fn accepted_invite(&mut self) {
        if let Some(crossed) = self.reinvite_mut().filter(|crossed| !crossed.is_pending()) {
            crossed.discard_messages();
            crossed.acked = true;
        }
    }

    pub(crate) fn offering(&mut self, offer: &Offer) {
        self.local_request_sent(&offer.request);
        let session = self.session.get_or_insert_default();
        session.offer = Some(offer.clone());
        session.offer_cseq = Some(offer.request.cseq);
    }

    /// Records a step of a move. Our own re-INVITE from the previous flow is abandoned.
    pub(crate) fn relocated(&mut self, change: &Relocated) {
        let Relocated { path, state, .. } = *change;
        let Some((before, dialog)) = self.path().zip(self.dialog.as_mut()) else { return };
        dialog.flow = path.flow;
        self.relocation = state;
        self.contact = (path.contact != path.flow.local).then(|| Box::new(path.contact));
        if state == Relocation::Pending {
            self.former.get_or_insert_with(|| Box::new(before));
        } else {
            self.former.take_if(|former| **former == path);
        }
        if let Some(session) = &mut self.session {
            // The peer may have accepted it, and must not be sent an older version (RFC 3264 section 8).
            if let Some(offer) = session.offer.take() {
                self.sdp.owns_origin |= offer.sdp != self.sdp.local;
                self.sdp.local = offer.sdp;
            }
            session.offers = if state.has_failed() { limits::MAX_OFFERS } else { 0 };
        }
    }

    /// Records the final response to our own re-INVITE. Returns the offer if it was accepted.
    pub(crate) fn offer_answered(&mut self, change: &OfferAnswered) -> Option<Offer> {
        let session = self.session.as_mut()?;
        let offer = session.offer.take()?;
        session.offers = session.offers.saturating_add(1);
        if change.status >= 300 {
            // These two stand for a timeout and a failed flow, after which a 2xx is still possible.
            if !matches!(change.status, 408 | 430) {
                session.offer_cseq = None;
            }
            // Only these two invite a retry (RFC 3261 section 14.1).
            if !matches!(change.status, 491 | 500) {
                session.offers = limits::MAX_OFFERS;
            }
            return None;
        }
        if self.relocation == Relocation::Pending {
            self.relocation =
                if self.contact.is_some() { Relocation::Announced } else { Relocation::Moved };
            self.former = None;
            session.offers = 1;
        }
        self.retarget(change.target.as_ref());
        self.accepted_invite();
        self.sdp.owns_origin |= offer.sdp != self.sdp.local;
        self.sdp.local = offer.sdp.clone();
        self.sdp.received(&change.sdp);
        Some(offer)
    }
}

impl CallRecord {
    /// Records a relayed re-INVITE that has no final response yet.
    pub(crate) fn reinviting(&mut self, change: &Reinviting) {
        self.advance_cseq(change.exchange);
        self.update_leg(change.exchange.from, |leg| leg.reinvite_received(change));
    }

    /// Records the final response to a re-INVITE. A failure leaves the session unchanged.
    pub(crate) fn reinvited(&mut self, change: &Reinvited, at: Millis) {
        let Reinviting { exchange, request, .. } = &change.reinvite;
        self.reinviting(&change.reinvite);
        if let Some(reinvite) = self.leg_mut(exchange.from).and_then(LegRecord::reinvite_mut) {
            reinvite.status = change.status;
            reinvite.answered_at = at;
            reinvite.response = change.response.clone();
        }
        if change.status >= 300 {
            return;
        }
        if !exchange.is_local() {
            self.update_leg(exchange.to, LegRecord::accepted_invite);
        }
        let sdp = [request, &change.response].map(|message| Sdp::in_message(message));
        let targets = change.targets.clone();
        let session_by = change.session_by;
        self.updated(&Updated { exchange: *exchange, targets, sdp, session_by });
    }

    /// Records the ACK of the re-INVITE that arrived on a leg.
    pub(crate) fn reinvite_acked(&mut self, from: LegId, ack: &Bytes) {
        let Some(reinvite) = self.leg_mut(from).and_then(LegRecord::reinvite_mut) else { return };
        reinvite.discard_messages();
        reinvite.acked = true;
        reinvite.ack = ack.clone();
        let to = reinvite.exchange.to;
        self.relay_sdp(from, to, &Sdp::in_message(ack));
    }

    /// Returns whether a peer has made an offer in a 2xx, and waits for our ACK with the answer.
    #[must_use]
    pub fn has_open_offer(&self) -> bool {
        self.open_invite_offer().is_some() || self.open_reinvite_offers().next().is_some()
    }

    /// Returns the callee if the offer in its 2xx waits for the caller's ACK.
    fn open_invite_offer(&self) -> Option<&LegRecord> {
        let callee = self.leg(self.opposite(LegId::Inbound)?)?;
        let is_open = callee.sdp.local.is_empty() && !callee.sdp.remote.is_empty();
        (self.phase == Phase::Answered && is_open).then_some(callee)
    }

    /// Returns the relayed re-INVITEs whose 2xx has an offer that waits for the sender's ACK.
    pub fn open_reinvite_offers(&self) -> impl Iterator<Item = &Reinvite> {
        self.legs.iter().filter_map(LegRecord::reinvite).filter(|reinvite| {
            reinvite.is_success()
                && !reinvite.acked
                && !reinvite.exchange.is_local()
                && Sdp::in_message(&reinvite.request).is_empty()
                && !Sdp::in_message(&reinvite.response).is_empty()
        })
    }

    /// Answers the open offers by rejecting their streams. An ACK needs an answer even if a BYE
    /// follows it (RFC 3261 section 13.2.2.4).
    pub(crate) fn reject_open_offers(&mut self) {
        if let Some(callee) = self.open_invite_offer() {
            let answer = Sdp::rejecting(&callee.sdp.remote);
            self.update_leg(callee.id, |leg| leg.answer_in_ack(&answer));
        }
        let open: Vec<Exchange> = self.open_reinvite_offers().map(|open| open.exchange).collect();
        for Exchange { from, to, .. } in open {
            let Some(LegRecord { sdp, .. }) = self.leg(to) else { continue };
            let answer = sdp.continued(&Sdp::rejecting(&sdp.remote));
            if let Some(reinvite) = self.leg_mut(from).and_then(LegRecord::reinvite_mut) {
                reinvite.ack = answer;
            }
        }
    }

    /// Records the 2xx to a target refresh request.
    pub(crate) fn updated(&mut self, change: &Updated) {
        let Updated { exchange: Exchange { from, to, .. }, targets, sdp: [offer, answer], .. } =
            change;
        self.advance_cseq(change.exchange);
        self.relay_sdp(*from, *to, offer);
        if !change.exchange.is_local() {
            self.relay_sdp(*to, *from, answer);
        } else if let Some(leg) = self.leg_mut(*from).filter(|_| !answer.is_empty()) {
            leg.sdp.owns_origin |= *answer != leg.sdp.local;
            leg.sdp.local = answer.clone();
        }
        for (leg, target) in [*from, *to].into_iter().zip(targets) {
            self.update_leg(leg, |leg| leg.retarget(target.as_ref()));
        }
        if let Some(answer) = &mut self.answer {
            answer.session_by = change.session_by;
        }
    }

    /// Records the caller's PRACK.
    pub(crate) fn pracked(&mut self, change: &Pracked) {
        let index = usize::try_from(change.rseq).unwrap_or(usize::MAX).wrapping_sub(1);
        let session = self.leg_mut(LegId::Inbound).and_then(|leg| leg.session.as_mut());
        let Some(reliable) = session.and_then(|session| session.reliable.get_mut(index)) else {
            return;
        };
        reliable.acked = true;
        let to = LegId::Outbound(reliable.attempt);
        let [request, response] = &change.sdp;
        self.relay_sdp(LegId::Inbound, to, request);
        self.relay_sdp(to, LegId::Inbound, response);
    }

    /// Advances the CSeq numbers of both dialogs for a relayed request.
    pub(crate) fn advance_cseq(&mut self, exchange: Exchange) {
        if let Some(dialog) = self.leg_mut(exchange.from).and_then(|leg| leg.dialog.as_mut()) {
            dialog.remote_cseq = dialog.remote_cseq.max(exchange.cseq);
        }
        if let Some(dialog) = self.leg_mut(exchange.to).and_then(|leg| leg.dialog.as_mut()) {
            dialog.local_cseq = dialog.local_cseq.max(exchange.sent_cseq);
        }
    }

    /// Records SDP that was relayed from one leg to another, or only received if they are the same.
    pub(crate) fn relay_sdp(&mut self, from: LegId, to: LegId, sdp: &Bytes) {
        self.update_leg(from, |leg| leg.sdp.received(sdp));
        if from == to {
            return;
        }
        let sent = self.sdp_to_send(sdp);
        self.update_leg(to, |leg| {
            leg.sdp.sent(&sent);
            if let Some(session) = leg.session.as_mut().filter(|_| !sdp.is_empty()) {
                session.offers = 0;
            }
        });
    }

    /// Confirms a late-offer call if it is its caller that has accepted our re-INVITE. The SDP answer
    /// replaces the one in the lost ACK, unless the callee already has one from a PRACK.
    pub(crate) fn confirm_late_offer(&mut self, accepted: &OfferAnswered) {
        let is_late_offer =
            self.phase == Phase::Answered && Sdp::in_message(&self.invite).is_empty();
        if is_late_offer && accepted.leg == LegId::Inbound && !accepted.sdp.is_empty() {
            let answer = self.sdp_to_send(&accepted.sdp);
            self.acked(&Bytes::new());
            if let Some(callee) = self.opposite(LegId::Inbound) {
                self.update_leg(callee, |leg| leg.answer_in_ack(&answer));
            }
        }
    }
}
