//! The effects of transfers and forwarding on a call's record.

use std::ops::Range;

use bytes::Bytes;

use crate::{
    AnswerId, CallRecord, ChargedParty, Dial, Dismissal, LegId, LegState, Link, Millis, Notice,
    Phase, Refer, Referral, Sdp, Side, Transfer, TransferKind,
};

impl CallRecord {
    /// Records for whom the targets in `tried` are dialed.
    pub(crate) fn transfer_started(&mut self, transfer: &Transfer, tried: Range<u16>, at: Millis) {
        let leg = transfer.leg;
        if let Some((refer, dialog)) =
            transfer.refer.zip(self.leg_mut(leg).and_then(|leg| leg.dialog.as_mut()))
        {
            dialog.remote_cseq = dialog.remote_cseq.max(refer.cseq);
        }
        let state = self.transfers.get_or_insert_default();
        if let Some(refer) = transfer.refer {
            state.referral = Some(Referral::new(leg, refer));
        } else if self.phase == Phase::Inviting && transfer.is(TransferKind::Forward) {
            state.first_callee.get_or_insert(leg);
        }
        state.charged.extend(transfer.charge.clone().map(|charge| ChargedParty {
            charge,
            tried,
            retries: Vec::new(),
            spare: Vec::new(),
            child: None,
            started_at: at,
            epoch: self.epoch,
            answer: None,
            is_active: true,
        }));
    }

    /// Records the final status of the REFER that is being carried out, if there is one.
    pub(crate) fn transfer_finished(&mut self, status: u16) {
        if let Some(referral) = self.referral_mut() {
            referral.outcome.get_or_insert(status);
        }
    }

    /// Updates the charged parties after a change.
    pub(crate) fn follow_charges(&mut self, at: Millis) {
        let Some(mut state) = self.transfers.take() else { return };
        let current = LegId::Outbound(self.attempt);
        let is_new_round = !state.charged.iter().any(|party| party.has(current));
        // Only the newest party fails over. Any other that is unanswered shares its round.
        if let Some(party) = state
            .charged
            .last_mut()
            .filter(|party| is_new_round && party.is_active && party.answer.is_none())
        {
            party.tried.end = party.tried.end.max(self.round().end);
        }
        for party in state.charged.iter_mut().filter(|party| party.is_active) {
            if party.answer.is_none() && party.has(current) {
                party.answer = self.is_up(current).then_some((self.attempt, at));
            }
            party.is_active = match party.answer {
                Some(_) => self.is_up(party.leg()),
                None => self.pending().any(|target| party.has(LegId::Outbound(target))),
            };
            let end_by = party
                .answer
                .zip(party.charge.max_duration)
                .map(|((_, at), duration)| at + duration);
            let is_connected = party.is_active && self.side_of(party.leg()).is_some();
            if let Some(answer) = self.answer.as_mut().filter(|_| is_connected) {
                answer.end_by = answer.end_by.into_iter().chain(end_by).min();
            }
        }
        self.transfers = Some(state);
    }

    /// Notes when the callee of the call's own CDR leaves a call that goes on.
    pub(crate) fn follow_callee(&mut self, at: Millis) {
        let has_left = self.transfers.is_some()
            && self.answer.is_some()
            && self.billed_callee().is_some_and(|leg| !self.is_up(leg));
        if let Some(state) = self.transfers.as_mut().filter(|_| has_left) {
            state.callee_left_at.get_or_insert(at);
        }
    }

    /// Adds the leg of a link, which then joins like a party that has answered.
    pub(crate) fn linked(&mut self, link: &Link, at: Millis) {
        let Link { side, answer_by, .. } = *link;
        let targets = vec![link.target.clone()];
        let invite = Bytes::new();
        let party =
            Dial { side, invite, targets, answer_by, transfer: None, recordings: Vec::new() };
        self.dialed(&party, at);
        let id = LegId::Outbound(self.attempt);
        self.update_leg(id, |leg| {
            leg.confirm(&link.dialog, LegState::Joining);
            leg.sdp.remote = link.offer.clone();
        });
        self.reset_offers();
        self.transfers.get_or_insert_default().links.push(id);
    }

    /// Remembers the callee that is about to be replaced in a transfer.
    pub(crate) fn replacing(&mut self, side: Side, old: LegId) {
        if let Some(state) = self.transfers.as_mut().filter(|_| side == Side::Callee) {
            state.first_callee.get_or_insert(old);
        }
    }

    pub(crate) fn notifying(&mut self, notice: Notice) {
        self.update_leg(notice.request.to, |leg| leg.local_request_sent(&notice.request));
        if let Some(referral) = self.referral_mut() {
            referral.notice = Some(notice);
        }
    }

    /// Settles the canceled targets, and removes the legs that have left an established call.
    pub(crate) fn released(&mut self) {
        self.settle_targets();
        if matches!(self.phase, Phase::Inviting | Phase::Finished) {
            return;
        }
        let over = self.legs.iter().filter(|leg| self.is_releasable(leg));
        for id in over.map(|leg| leg.id).collect::<Vec<_>>() {
            if self.is_kept(id) {
                self.update_leg(id, |leg| {
                    leg.state = LegState::Closed;
                    leg.sdp = Sdp::default();
                    leg.session = None;
                });
            } else {
                // A delayed copy of its 2xx must not pass for a further answer.
                if let (LegId::Outbound(attempt), Some(dialog)) = (id, self.dialog(id)) {
                    let answer = AnswerId::new(attempt, dialog);
                    self.remember_billed(answer);
                }
                self.legs.retain(|leg| leg.id != id);
            }
        }
    }

    /// Stops the meter of the call's own CDR, because the call goes on without its callee. `late` is
    /// the leg that answered after it was canceled.
    pub(crate) fn dismiss_callee(&mut self, at: Millis, late: Option<LegId>) {
        // The callee of a call that was handed to an application is that application, which stays.
        if self.targets.is_empty() || self.charged_party(LegId::Outbound(0)).is_some() {
            return;
        }
        let connected_ms = self.answer.as_ref().map_or(0, |answer| at.since(answer.at).max(1));
        let late = late.filter(|leg| self.charged_party(*leg).is_none());
        let dismissal =
            late.map_or(Dismissal::After(connected_ms), |leg| Dismissal::AnsweredLate(leg, at));
        self.transfers.get_or_insert_default().dismissal.get_or_insert(dismissal);
    }

    /// Records the BYE of a peer that is being replaced, or has been.
    pub(crate) fn left(&mut self, leg: LegId, at: Millis) {
        self.update_leg(leg, |leg| leg.state = LegState::Closed);
        let is_callee = self.end_leg(Side::Callee) == Some(leg);
        if is_callee && self.is_ordered(LegId::Outbound(self.attempt)) {
            self.dismiss_callee(at, None);
        }
    }

    /// Returns whether a leg's party was dialed by an API order, or forwarded to by one that was.
    pub(crate) fn is_ordered(&self, leg: LegId) -> bool {
        let parties = self.charged().iter().rev().skip_while(|party| !party.has(leg));
        let charge =
            parties.map(|party| &party.charge).find(|charge| charge.kind != TransferKind::Forward);
        charge.is_some_and(|charge| charge.order.is_some())
    }

    fn is_up(&self, id: LegId) -> bool {
        self.leg(id).is_some_and(|leg| leg.dialog.is_some() && !leg.is_leaving())
    }

    pub(crate) fn referral_mut(&mut self) -> Option<&mut Referral> {
        self.transfers.as_mut()?.referral.as_mut()
    }
}

impl Referral {
    const fn new(leg: LegId, refer: Refer) -> Self {
        Self { leg, refer, outcome: None, notice: None, notified: 0, is_open: refer.is_subscribed }
    }

    /// Records the final response to our NOTIFY. A failure ends the subscription (RFC 6665 section
    /// 4.2.2).
    pub(crate) fn notice_answered(&mut self, response: u16) {
        let Some(Notice { status, .. }) = self.notice.take() else { return };
        self.notified = status;
        self.is_open = status < 200 && response < 300;
    }
}
