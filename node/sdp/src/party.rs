//! Where a call's record holds the SDP of each leg.

use std::net::IpAddr;

use bytes::Bytes;
use holdline_model::media::{LegMedia, MediaPolicy, SrtpMode};
use holdline_model::{
    CallRecord, Controller, Flow, LegId, LegRecord, LegState, Phase, Sdp, Transport,
};

/// Returns the latest SDP that a leg's peer has sent, including the offer in a re-INVITE that has no
/// final response yet. It is empty if there is none.
#[must_use]
pub fn peer_sdp(record: &CallRecord, leg: LegId) -> Bytes {
    let pending =
        record.leg(leg).and_then(LegRecord::reinvite).filter(|reinvite| reinvite.is_pending());
    let offer =
        pending.map(|reinvite| Sdp::in_message(&reinvite.request)).filter(|sdp| !sdp.is_empty());
    offer.unwrap_or_else(|| current_sdp(record, leg))
}

/// Returns the SDP of a leg's peer that is in effect. A re-INVITE has none until it succeeds.
pub(crate) fn current_sdp(record: &CallRecord, id: LegId) -> Bytes {
    let Some(leg) = record.leg(id) else { return Bytes::new() };
    if !leg.sdp.remote.is_empty() {
        return leg.sdp.remote.clone();
    }
    let LegId::Outbound(attempt) = id else {
        // With any other controller, the switch has composed the INVITE.
        let is_own = record.controller == Controller::Bridge;
        return if is_own { Sdp::in_message(&record.invite) } else { Bytes::new() };
    };
    // A reliable response without SDP replaces one with SDP in `early`.
    let reliable = record.leg(LegId::Inbound).into_iter().flat_map(LegRecord::reliable);
    let reliable = reliable
        .filter(|(_, provisional)| provisional.attempt == attempt)
        .map(|(_, provisional)| &provisional.response);
    let with_sdp = |message: &Bytes| Some(Sdp::in_message(message)).filter(|sdp| !sdp.is_empty());
    let early = leg.early.as_ref().and_then(|early| with_sdp(&early.response));
    early.or_else(|| reliable.filter_map(with_sdp).last()).unwrap_or_default()
}

/// A leg that has ports.
#[derive(Clone, Copy)]
pub(crate) struct Party<'a> {
    pub(crate) record: &'a CallRecord,
    pub(crate) media: &'a LegMedia,
}

impl<'a> Party<'a> {
    pub(crate) fn of(record: &'a CallRecord, leg: LegId) -> Option<Self> {
        Some(Self { record, media: record.media.as_ref()?.leg(leg)? })
    }

    pub(crate) const fn id(&self) -> LegId {
        self.media.leg
    }

    fn leg(&self) -> Option<&'a LegRecord> {
        self.record.leg(self.id())
    }

    /// Returns the flow with which the leg began.
    fn first_flow(&self) -> Flow {
        self.record.target(self.id()).map_or(self.record.admission.flow, |target| target.flow)
    }

    /// Returns the flow of the peer's SIP messages.
    pub(crate) fn flow(&self) -> Flow {
        self.record.dialog(self.id()).map_or_else(|| self.first_flow(), |dialog| dialog.flow)
    }

    /// Returns the source of the peer's SIP messages.
    pub(crate) fn sip_source(&self) -> IpAddr {
        self.flow().peer.ip().to_canonical()
    }

    pub(crate) fn is_udp(&self) -> bool {
        self.first_flow().transport == Transport::Udp
    }

    pub(crate) fn is_browser(&self) -> bool {
        matches!(self.first_flow().transport, Transport::Ws | Transport::Wss)
    }

    /// Returns the SRTP mode. A browser cannot do without SRTP, and is always offered it.
    pub(crate) fn srtp(&self) -> SrtpMode {
        match self.media.policy.srtp {
            SrtpMode::Off if self.is_browser() => SrtpMode::Optional,
            mode => mode,
        }
    }

    /// Returns whether `sdp` is the offer in the INVITE that created this outbound leg.
    pub(crate) fn is_invited_with(&self, sdp: &[u8]) -> bool {
        let is_being_set_up = self.record.phase == Phase::Answered
            || self.leg().is_none_or(|leg| leg.dialog.is_none());
        self.id() != LegId::Inbound
            && is_being_set_up
            && Sdp::in_message(&self.record.invite) == sdp
    }

    /// Returns the other party's SDP that the peer was last sent, untranslated.
    pub(crate) fn told(&self) -> Bytes {
        match (self.leg(), self.id()) {
            (Some(leg), _) if !leg.sdp.local.is_empty() => leg.sdp.local.clone(),
            (_, LegId::Inbound) => {
                self.partner().map(|partner| current_sdp(self.record, partner)).unwrap_or_default()
            }
            (Some(leg), LegId::Outbound(_)) if leg.dialog.is_none() => {
                Sdp::in_message(&self.record.invite)
            }
            (_, LegId::Outbound(_)) => Bytes::new(),
        }
    }

    /// Returns whether the peer's SDP is known to be its answer to our first offer. The record does
    /// not say who made the last offer, so this ends with the first request in any dialog.
    pub(crate) fn has_answered_first_offer(&self) -> bool {
        let (record, Some(leg)) = (self.record, self.leg()) else { return false };
        let is_quiet = |leg: &LegRecord| {
            let first = if leg.id == LegId::Inbound { record.admission.cseq } else { 0 };
            leg.dialog
                .as_ref()
                .is_none_or(|dialog| dialog.own_cseq == 0 && dialog.remote_cseq <= first)
        };
        match (leg.id, &leg.dialog) {
            (LegId::Inbound, _) => false,
            (LegId::Outbound(_), None) => leg.sdp.remote.is_empty(),
            // The offer was in the peer's 2xx if our ACK has, or is about to have, a body.
            (LegId::Outbound(_), Some(_)) => {
                let has_offered = leg.ack.is_some() || record.is_accepted_link(leg.id);
                let has_prack = record.legs.iter().any(|leg| leg.reliable().next().is_some());
                !has_offered && !has_prack && record.legs.iter().all(is_quiet)
            }
        }
    }

    /// Returns the leg with which this one exchanges packets.
    pub(crate) fn partner(&self) -> Option<LegId> {
        let record = self.record;
        let id = self.id();
        let is = |state, id| record.leg(id).is_some_and(|leg| leg.state == state);
        if !is(LegState::Inviting, LegId::Inbound) {
            let other = record.opposite(id)?;
            return (is(LegState::Connected, id) && is(LegState::Connected, other))
                .then_some(other);
        }
        let mut ringing = record.pending().map(LegId::Outbound);
        let first = ringing.find(|leg| !current_sdp(record, *leg).is_empty())?;
        if id == LegId::Inbound { Some(first) } else { (id == first).then_some(LegId::Inbound) }
    }

    /// Returns the policy of the party that wrote `sdp`, which this party is sent.
    pub(crate) fn policy_of_author(&self, sdp: &[u8]) -> Option<&'a MediaPolicy> {
        let record = self.record;
        let id = self.id();
        let usual = record.opposite(id).or_else(|| match record.controller {
            Controller::Join(side) => record.end_leg(side.other()),
            Controller::Bridge => Some(LegId::Inbound),
        });
        // Only the end that waits for a party is sent SDP by others than its opposite.
        let joining = record.joining().map(|leg| leg.id);
        let mut dialed = joining.into_iter().chain(record.pending().map(LegId::Outbound));
        let is_waiting = record.side_of(id).is_some()
            && self.leg().is_some_and(|leg| leg.pending_target().is_none())
            && joining != Some(id);
        let author = dialed.find(|leg| is_waiting && !Sdp::differ(&current_sdp(record, *leg), sdp));
        Some(&Self::of(record, author.or(usual)?)?.media.policy)
    }
}
