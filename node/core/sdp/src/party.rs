//! What the record says about the peer of a leg.

use std::net::IpAddr;

use bytes::Bytes;
use holdline_model::media::{Latching, LegMedia, SrtpMode};
use holdline_model::{
    CallRecord, ChargedParty, Controller, Flow, LegId, Sdp, Target, TransferKind, Transport,
    TrunkAttempt,
};

/// Returns the latest SDP that a leg's peer has sent, whether or not it is in effect. It is empty if there
/// is none. It shows whether a call needs the relay, and how many ports.
#[must_use]
pub fn peer_sdp(record: &CallRecord, id: LegId) -> Bytes {
    let Some(leg) = record.leg(id) else { return Bytes::new() };
    let pending = leg.reinvite().filter(|reinvite| reinvite.is_pending());
    let first = match id {
        // With any other controller, the switch has composed the INVITE.
        LegId::Inbound => (record.controller == Controller::Bridge).then_some(&record.invite),
        LegId::Outbound(_) => leg.early.as_ref().map(|early| &early.response),
    };
    let in_message = |message: Option<&Bytes>| {
        message.map(|message| Sdp::in_message(message)).filter(|sdp| !sdp.is_empty())
    };
    in_message(pending.map(|reinvite| &reinvite.request))
        .or_else(|| (!leg.sdp.remote.is_empty()).then(|| leg.sdp.remote.clone()))
        .or_else(|| in_message(first))
        .unwrap_or_default()
}

/// A leg that has ports.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Party<'a> {
    pub(crate) record: &'a CallRecord,
    pub(crate) media: &'a LegMedia,
}

impl Party<'_> {
    pub(crate) const fn id(&self) -> LegId {
        self.media.leg
    }

    /// Returns the flow with which the leg began.
    fn first_flow(&self) -> Flow {
        self.record.target(self.id()).map_or(self.record.admission.flow, |target| target.flow)
    }

    /// Returns the flow of the peer's SIP messages.
    pub(crate) fn flow(&self) -> Flow {
        self.record.dialog(self.id()).map_or_else(|| self.first_flow(), |dialog| dialog.flow)
    }

    pub(crate) fn is_user(&self) -> bool {
        let record = self.record;
        let trunk =
            record.target(self.id()).map_or(&record.admission.trunk, |target| &target.trunk);
        trunk.as_str() == Target::USERS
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

    /// Returns how the peer's media is followed. Without SRTP, whoever has received a stream can continue it
    /// from elsewhere, so it no longer roams once such a party has left the call.
    pub(crate) fn latching(&self) -> Latching {
        let record = self.record;
        let has_replaced = |party: &ChargedParty| {
            party.answer.is_some()
                && (!party.is_active
                    || party.is_rescue()
                    || party.charge.kind == TransferKind::Transfer)
        };
        let has_left_trunk = || {
            let mut earlier = record.targets.iter().take(record.attempt.into()).zip(0..);
            earlier.any(|(target, index)| {
                let has_rung =
                    |attempt: &TrunkAttempt| attempt.target == index && attempt.rang_ms.is_some();
                target.user.is_none() && record.attempts.iter().any(has_rung)
            })
        };
        match self.media.policy.latching {
            Latching::Roaming if record.charged().iter().any(has_replaced) || has_left_trunk() => {
                Latching::Nat
            }
            latching => latching,
        }
    }

    /// Returns whether the peer may be offered SDES although its policy does not require that. Only TLS
    /// keeps the key secret (RFC 4568 section 8.3).
    pub(crate) fn may_have_sdes(&self) -> bool {
        self.srtp() == SrtpMode::Optional && self.first_flow().transport == Transport::Tls
    }

    /// Returns whether the peer has rejected an offer of ours, rather than an INVITE without one.
    pub(crate) fn is_reoffered(&self) -> bool {
        let record = self.record;
        record.target(self.id()).is_some_and(|target| target.is_reoffered)
            && (self.media.policy.needs_offer
                || record.controller != Controller::Bridge
                || !Sdp::in_message(&record.invite).is_empty())
    }
}
