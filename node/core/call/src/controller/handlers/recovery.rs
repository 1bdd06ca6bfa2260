//! Continues a call where a previous owner stopped. The record alone shows what may still have to be sent.

use holdline_leg::header_policy::is_withheld;
use holdline_leg::{RequestKind, Served};
use holdline_model::{CallRecord, LegId, LegRecord, LegState, Millis, Phase, Side};
use holdline_sip::message::{Message, ParseError, ReceivedRequest};

use super::Handlers;
use crate::controller::dialog::{join, reinvite, transfer};
use crate::controller::recording::siprec;
use crate::controller::scope::Scope;
use crate::controller::setup::{bridge, success};
use crate::environment::Environment;

impl Handlers {
    /// Returns the handlers of a call that has had a previous owner.
    pub(crate) fn inherited(record: &CallRecord) -> Self {
        // The record shows that the call has moved before, but not in which phase.
        let has_moved_in_setup = matches!(record.phase, Phase::Inviting | Phase::Answered)
            || record.epoch != record.admit_epoch;
        let inherited_offers =
            record.legs.iter().filter_map(|leg| Some((leg.id, offer_cseq(leg)?))).collect();
        Self { has_moved_in_setup, inherited_offers, ..Self::default() }
    }

    /// Notes the time of a takeover, and whether a leg was at a dead address then.
    pub(crate) fn taken_over(&mut self, env: &Environment, now: Millis, has_dead_leg: bool) {
        self.relay.taken_over(now);
        self.dead_addresses = dead_addresses(env, has_dead_leg);
    }

    /// Continues where a previous owner stopped.
    pub(crate) fn recover(
        &mut self,
        cx: &mut Scope<'_>,
        resend_at: Millis,
    ) -> Result<(), ParseError> {
        let record = cx.record;
        *self = Self::inherited(record);
        self.taken_over(cx.env, cx.now, has_dead_leg(cx));
        self.script.recover(record, cx.now);
        if !record.invite.is_empty() {
            let message = Message::parse(record.invite.clone())?;
            if record.pending().next().is_some() {
                self.dialer.dial_with(message.clone());
            }
            if bridge::is_responding(record) {
                cx.leg(LegId::Inbound).leg.peer.is_withheld = is_withheld(&message);
                let request = ReceivedRequest { flow: record.admission.flow, message };
                self.bridge.recover(cx, request, resend_at)?;
            }
        }
        self.dialer.recover(cx, resend_at);
        for leg in &record.legs {
            if self.needs_ack(cx, leg) {
                success::ack(cx, leg.id, Some(resend_at));
            }
            if leg.state == LegState::Releasing {
                self.hangup.release(cx, leg.id, Some(resend_at));
            }
            if !cx.is_finished() {
                reinvite::recover(cx, leg.id, resend_at)?;
                join::send_offer(cx, leg.id, Some(resend_at));
            }
        }
        if !cx.is_finished() {
            self.transfers.recover(cx, resend_at);
        }
        siprec::recover(cx, resend_at);
        self.liveness.start(cx, true);
        self.doubts.recover(cx);
        Ok(())
    }

    /// Returns whether a successor acknowledges a leg's 2xx unprompted. The peer retransmits the 2xx until
    /// it has the ACK, but that is not waited for if the ACK was just released, carries SDP or must precede
    /// a BYE.
    fn needs_ack(&self, cx: &Scope<'_>, leg: &LegRecord) -> bool {
        let record = cx.record;
        let is_recent = match leg.state {
            LegState::Connected => {
                let is_first = record.is_placed() && record.end_leg(Side::Caller).is_none();
                record.phase != Phase::Confirmed || leg.ack.is_some() || is_first
            }
            LegState::Releasing => {
                record.answer.is_none()
                    || record.side_of(leg.id).is_none()
                    || self.is_ack_in_doubt(cx)
            }
            LegState::Joining => true,
            LegState::Inviting | LegState::Canceling | LegState::Closed => false,
        };
        is_recent && self.may_ack(cx, leg.id)
    }

    /// Repeats the ACKs, 2xx responses and NOTIFY of a takeover if they went through a silent node whose
    /// address has now been declared dead. The move's re-INVITE must not overtake them.
    pub(crate) fn repeat_after_loss(&mut self, cx: &mut Scope<'_>) {
        let record = cx.record;
        let now = cx.now;
        let timeout_ms = cx.env.options.timers.transaction_timeout_ms();
        if self.relay.since_takeover(now).is_none_or(|ms| ms >= timeout_ms) {
            return;
        }
        let dead = dead_addresses(cx.env, has_dead_leg(cx));
        if std::mem::replace(&mut self.dead_addresses, dead) >= dead {
            return;
        }
        for &(id, cseq) in &self.inherited_offers {
            // A leg that moves has its latest re-INVITE acknowledged by the move.
            if record.leg(id).is_some_and(|leg| leg.is_leaving() || offer_cseq(leg) != Some(cseq)) {
                cx.leg(id).ack(RequestKind::Own(cseq), None, None);
            }
        }
        let invite = cx.state(LegId::Inbound).and_then(|leg| leg.served(Served::Invite));
        let unacked =
            invite.filter(|invite| invite.awaits_ack()).map(|invite| invite.request.clone());
        // The stored messages were parsed at the takeover, so these cannot fail.
        match unacked.filter(|_| record.answer.is_some()) {
            Some(_) if cx.is_finished() => self.hangup.release(cx, LegId::Inbound, None),
            Some(invite) => _ = self.bridge.recover(cx, invite, now),
            None => {}
        }
        for leg in &record.legs {
            if self.needs_ack(cx, leg) {
                success::ack(cx, leg.id, None);
            }
            if !cx.is_finished() && leg.reinvite().is_some_and(|reinvite| !reinvite.is_pending()) {
                _ = reinvite::recover(cx, leg.id, now);
            }
        }
        if !cx.is_finished() {
            transfer::send_notify(cx, None);
        }
    }
}

fn offer_cseq(leg: &LegRecord) -> Option<u32> {
    leg.session.as_ref()?.offer_cseq
}

/// The count is 0 for a call without a dead leg, because an idle one does not see the addresses of
/// other calls change.
fn dead_addresses(env: &Environment, has_dead_leg: bool) -> u8 {
    let addresses = &env.addresses;
    let dead = addresses.lost.iter().filter(|address| has_dead_leg && addresses.is_dead(**address));
    u8::try_from(dead.count()).unwrap_or(u8::MAX)
}

fn has_dead_leg(cx: &Scope<'_>) -> bool {
    cx.record.legs.iter().any(|leg| {
        let path = leg.path().unwrap_or_else(|| cx.view(leg.id).invite_flow().into());
        cx.env.addresses.is_dead(path.flow.local)
    })
}
