//! The record of a leg: one SIP dialog, or the INVITE that may create one.

pub(crate) mod dialog;
pub(super) mod mirrored;

use std::net::SocketAddr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Dialog, Flow, LegId, Offer, Reinvite, ReliableProvisional, Sdp, SessionState};

/// The state of a leg. An outbound leg whose INVITE has failed is removed from its call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LegState {
    /// The INVITE has no final response.
    Inviting,
    /// Our INVITE is no longer wanted, and needs a CANCEL.
    Canceling,
    /// The peer has answered, and the other end of the call has not yet accepted its SDP.
    Joining,
    /// The leg is one end of the call.
    Connected,
    /// The dialog needs our BYE.
    Releasing,
    /// Nothing more is sent, except in response to retransmissions.
    Closed,
}

/// How far a leg has been moved away from a lost local address. Later variants are worse.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Relocation {
    /// The leg has never had to move.
    #[default]
    None,
    /// The peer has accepted the new address, and is reached from there.
    Moved,
    /// The peer has accepted the new address, but has so far been reached only from the old one.
    Announced,
    /// The leg has a new address, which the peer has yet to accept.
    Pending,
    /// The peer has rejected the re-INVITE, so its requests may still go to the lost address.
    Rejected,
    /// The peer has not responded, or no other address has its transport.
    Unreachable,
}

impl Relocation {
    /// All states, from best to worst.
    pub const ALL: [Self; 6] = [
        Self::None,
        Self::Moved,
        Self::Announced,
        Self::Pending,
        Self::Rejected,
        Self::Unreachable,
    ];

    /// Returns the name used in the API and in metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Moved => "moved",
            Self::Announced => "announced",
            Self::Pending => "pending",
            Self::Rejected => "rejected",
            Self::Unreachable => "unreachable",
        }
    }

    /// Returns whether the peer has accepted a new address.
    #[must_use]
    pub const fn is_accepted(self) -> bool {
        matches!(self, Self::Moved | Self::Announced)
    }

    /// Returns whether the move was given up.
    #[must_use]
    pub const fn has_failed(self) -> bool {
        matches!(self, Self::Rejected | Self::Unreachable)
    }
}

/// How requests travel in a dialog, in both directions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LegPath {
    /// The flow for our requests.
    pub flow: Flow,
    /// The local address in our Contact, to which the peer sends its requests.
    pub contact: SocketAddr,
}

impl From<Flow> for LegPath {
    fn from(flow: Flow) -> Self {
        Self { flow, contact: flow.local }
    }
}

/// Everything that a successor needs to continue a leg.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LegRecord {
    pub id: LegId,
    pub state: LegState,
    /// The last provisional response to our INVITE, until it has a final one.
    pub early: Option<Box<EarlyState>>,
    /// The dialog, once a 2xx has confirmed it.
    pub dialog: Option<Box<Dialog>>,
    /// The body of our ACK, if the peer's 2xx carried the SDP offer.
    pub ack: Option<Box<AckBody>>,
    /// The result of the last offer/answer exchange. It is discarded when the call ends.
    pub sdp: Sdp,
    /// The state of re-INVITEs and reliable provisional responses, if there were any.
    pub session: Option<Box<SessionState>>,
    /// Whether the leg has had to leave its first local address.
    pub relocation: Relocation,
    /// The local address in our Contact, if it is not that of the dialog's flow.
    pub contact: Option<Box<SocketAddr>>,
    /// The path before a move that the peer has not accepted. The peer still uses it.
    pub former: Option<Box<LegPath>>,
}

/// The last provisional response to our INVITE.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlyState {
    /// The status code.
    pub status: u16,
    /// The response as received. Empty unless it carried SDP, is reliable, or created an early
    /// dialog in which a request was relayed.
    pub response: Bytes,
    /// See [`crate::Early::ringing`].
    pub ringing: Bytes,
}

/// The source of the SDP answer in an ACK.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AckBody {
    /// The ACK that was received on another leg.
    Relayed(Bytes),
    /// A session description.
    Sdp(Bytes),
}

impl LegRecord {
    /// Returns a leg whose INVITE has no response yet.
    #[must_use]
    pub fn new(id: LegId) -> Self {
        Self {
            id,
            state: LegState::Inviting,
            early: None,
            dialog: None,
            ack: None,
            sdp: Sdp::default(),
            session: None,
            relocation: Relocation::None,
            contact: None,
            former: None,
        }
    }

    /// Returns the path of the confirmed dialog.
    #[must_use]
    pub fn path(&self) -> Option<LegPath> {
        let flow = self.dialog.as_ref()?.flow;
        Some(LegPath { flow, contact: self.contact.as_deref().copied().unwrap_or(flow.local) })
    }

    /// Returns the local addresses on which the confirmed dialog depends, with repetitions.
    pub fn local_addresses(&self) -> impl Iterator<Item = SocketAddr> + use<> {
        let paths = self.path().into_iter().chain(self.former.as_deref().copied());
        paths.flat_map(|path| [path.flow.local, path.contact])
    }

    /// Returns the index of the target if our INVITE may still be answered.
    #[must_use]
    pub const fn pending_target(&self) -> Option<u16> {
        match (self.id, self.state) {
            (LegId::Outbound(target), LegState::Inviting) => Some(target),
            _ => None,
        }
    }

    /// Returns whether the leg is kept only until its CANCEL or BYE has completed.
    #[must_use]
    pub const fn is_leaving(&self) -> bool {
        matches!(self.state, LegState::Canceling | LegState::Releasing | LegState::Closed)
    }

    /// Returns the size of the stored messages, in bytes.
    #[must_use]
    pub fn stored_bytes(&self) -> usize {
        let ack = self
            .ack
            .as_deref()
            .map_or(0, |(AckBody::Relayed(body) | AckBody::Sdp(body))| body.len());
        let early =
            self.early.as_ref().map_or(0, |early| early.response.len() + early.ringing.len());
        ack + early + self.session.as_deref().map_or(0, SessionState::stored_bytes)
    }

    /// Returns the peer's most recent committed re-INVITE.
    #[must_use]
    pub fn reinvite(&self) -> Option<&Reinvite> {
        self.session.as_ref()?.reinvite.as_ref()
    }

    /// Returns our own re-INVITE, until it has a final response.
    #[must_use]
    pub fn offer(&self) -> Option<&Offer> {
        self.session.as_ref()?.offer.as_ref()
    }

    /// Returns [`SessionState::offers`].
    #[must_use]
    pub fn offers(&self) -> u8 {
        self.session.as_ref().map_or(0, |session| session.offers)
    }

    /// Returns the reliable provisional responses that we sent, each with our RSeq.
    pub fn reliable(&self) -> impl Iterator<Item = (u32, &ReliableProvisional)> {
        (1..).zip(self.session.iter().flat_map(|session| &session.reliable))
    }

    pub(crate) fn reinvite_mut(&mut self) -> Option<&mut Reinvite> {
        self.session.as_mut()?.reinvite.as_mut()
    }

    pub(crate) fn confirm(&mut self, dialog: &Dialog, state: LegState) {
        self.dialog = Some(Box::new(dialog.clone()));
        self.state = state;
        self.early = None;
    }

    /// Marks the dialog for a BYE whose CSeq number is above all that an owner may have used.
    pub(crate) fn release(&mut self) {
        self.state = LegState::Releasing;
        if let Some(dialog) = &mut self.dialog {
            dialog.skip_uncommitted();
        }
    }
}
