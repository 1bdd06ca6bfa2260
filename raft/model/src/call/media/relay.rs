//! The replicated state of the media relay (docs/concepts/internals/media.md).
//!
//! It has two writers. The owner of a call decides which addresses and streams the call uses, and
//! stores that in [`CallMedia`], as part of the call's record. The node that holds those addresses
//! relays the packets, and commits what it learns from them as [`MediaState`]. A [`Session`] is
//! derived from both, and is all that a relay needs to start or resume.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

pub use holdline_types::media::{
    CertificateSeed, Codec, Digit, Direction, DtlsKeys, Endpoint, EndpointId, ExportedKeys,
    Fingerprint, IceCredentials, Latch, Latching, Learned, LearnedEndpoint, MediaQuality,
    MediaReport, MediaSecret, Observed, Payload, PeerKey, PlayedDigit, Secret, Security, Session,
    Silence, SrtpKeys, SrtpSuite, StreamKind, Tunnel,
};
use serde::{Deserialize, Serialize};

use crate::negotiation::{DialogId, Negotiation};
use crate::{CallId, Cidr, Keyed, Keyspace, LegId, Millis};

/// The maximum number of media descriptions that are relayed per leg. Further ones get port 0.
pub const MAX_STREAMS: u8 = 4;

/// The port with which a proposal asks apply for a free pair. No record contains it.
pub const UNASSIGNED_PORT: u16 = 0;

/// The name of the limit that rejects a call when its address has no ports for any new call.
pub const PORT_RANGE_LIMIT: &str = "media.ports";

/// The name of the limit that rejects a call when only its tenant's share of the ports is used up.
pub const PORT_SHARE_LIMIT: &str = "media.tenant_share";

/// The maximum number of [`CallMedia::digits`].
pub const MAX_DIGITS: usize = 16;

/// The maximum number of reports in one [`MediaReports`].
pub const MAX_REPORTS: usize = 256;

/// Whether the media of a trunk or domain passes through the relay.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MediaMode {
    /// Relayed if the two sides could not exchange media directly.
    #[default]
    Auto,
    /// Always relayed, even if the other side is `Direct`.
    Relay,
    /// Not relayed, unless the other side is `Relay`.
    Direct,
}

/// Whether a leg's media is encrypted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SrtpMode {
    /// Any offer is accepted. The leg is offered SDES only over TLS: at first if the other side uses it,
    /// and otherwise after it has rejected plain RTP.
    #[default]
    Optional,
    /// The leg is offered SRTP, and its offers of plain RTP are rejected.
    Required,
    /// The leg is offered plain RTP, and its offers that require SRTP are rejected.
    Off,
}

/// How SRTP keys are exchanged in our offers. A leg over WebSocket is always offered DTLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SrtpKeying {
    /// In the SDP (RFC 4568).
    #[default]
    Sdes,
    /// By a DTLS handshake on the media path (RFC 5764).
    Dtls,
}

/// How a leg receives DTMF digits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DtmfMode {
    /// As RTP events (RFC 4733) if the peer negotiates them.
    #[default]
    Rfc4733,
    /// By INFO with an `application/dtmf-relay` body.
    Info,
}

/// The media settings of a trunk or domain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MediaPolicy {
    pub mode: MediaMode,
    pub srtp: SrtpMode,
    pub keying: SrtpKeying,
    pub dtmf: DtmfMode,
    pub latching: Latching,
    /// Whether the peer rejects an INVITE without SDP.
    pub needs_offer: bool,
    /// Whether a call fails, and is not transcoded, if this side and the other have no codec in common.
    pub never_transcodes: bool,
    /// The allowed audio codecs in order of preference, by encoding name in upper case. Empty allows
    /// all. `telephone-event` and comfort noise need not be listed.
    pub codecs: Vec<String>,
    /// Non-public networks that the peer's SDP may name, besides the source of its SIP messages.
    pub networks: Vec<Cidr>,
}

/// The relay's addresses and ports for one call. Only the call's owner changes them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallMedia {
    /// A SIP listener. The node that holds it relays the call, and holds every [`LegMedia::address`].
    pub anchor: SocketAddr,
    /// The tenant against whose quota the ports count.
    pub tenant: crate::Name,
    /// How often the call has moved to another anchor.
    pub moves: u32,
    /// The legs that have ports.
    pub legs: Vec<LegMedia>,
    /// The state of each dialog. Of the early ones, the caller hears the last that has an agreement.
    pub negotiations: Vec<Negotiation>,
    /// The ends of the call that were last sent an earlier anchor's address, or none of the relay's.
    pub outdated: Vec<LegId>,
    /// The ends that no request reaches. Only their packets show that they are still in the call.
    pub watched: Vec<LegId>,
    /// The relay that a planned move is leaving. It keeps forwarding until all ends use the new one.
    pub former: Option<Box<FormerRelay>>,
    /// Whether a planned move has failed. Only the loss of the anchor then moves the call.
    pub is_pinned: bool,
    /// Whether the call began with direct media. Its peers then keep seeing the original `o=` address.
    pub began_direct: bool,
    /// Whether the relay was started only for a recording that is not required. The call then stays
    /// direct if there are no ports, or if a party declines the relay.
    pub is_optional: bool,
    /// How long the call may be without packets. `None` means that there is no limit.
    pub timeout: Option<Duration>,
    /// The latest digits that arrived by INFO or by the API and are played as RTP events, oldest first.
    pub digits: Vec<PlayedDigit>,
    /// Set once the switch itself may play to the caller or to the script's anchor.
    pub own: Option<crate::OwnAudio>,
}

/// An earlier anchor of a call, and its ports there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerRelay {
    pub anchor: SocketAddr,
    pub legs: Vec<LegMedia>,
}

/// The relay's side of one leg.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LegMedia {
    pub leg: LegId,
    /// The address that the relay binds.
    pub address: IpAddr,
    /// The address in our SDP. It differs from `address` behind a static NAT.
    pub advertised: IpAddr,
    /// The even RTP port of each media description, in SDP order. RTCP uses the next port. Apply
    /// assigns them: a proposal has [`UNASSIGNED_PORT`] for each new one, and may get fewer.
    pub ports: Vec<u16>,
    /// The settings when the leg was added. `networks` includes the trunk's `sources`.
    pub policy: Arc<MediaPolicy>,
}

impl CallMedia {
    /// Returns the ports of a leg, if it has any.
    #[must_use]
    pub fn leg(&self, id: LegId) -> Option<&LegMedia> {
        self.legs.iter().find(|media| media.leg == id)
    }

    /// Returns whether an end still has the other party's address, and never had the relay's.
    #[must_use]
    pub fn is_direct(&self, id: LegId) -> bool {
        self.outdated.contains(&id) && self.moves <= u32::from(self.began_direct)
    }

    /// Returns the offer/answer state of a dialog.
    #[must_use]
    pub fn negotiation(&self, dialog: impl Into<DialogId>) -> Option<&Negotiation> {
        let dialog = dialog.into();
        self.negotiations.iter().find(|negotiation| negotiation.dialog == dialog)
    }

    /// Writes newly assigned ports into the descriptions that were planned without them. A stream that
    /// has got none is disabled.
    pub fn describe_ports(&mut self) {
        for negotiation in &mut self.negotiations {
            let leg = self.legs.iter().find(|leg| leg.leg == negotiation.dialog.leg);
            let streams =
                negotiation.sent.iter_mut().flat_map(|sdp| sdp.body.streams.iter_mut().enumerate());
            for (index, (port, stream)) in streams {
                if stream.kind.is_some() && *port == UNASSIGNED_PORT {
                    match leg.and_then(|leg| leg.ports.get(index)) {
                        Some(assigned) => *port = *assigned,
                        None => *stream = stream.disabled(),
                    }
                }
            }
        }
    }

    /// Returns whether some port is [`UNASSIGNED_PORT`].
    #[must_use]
    pub fn lacks_ports(&self) -> bool {
        self.legs.iter().any(|leg| leg.ports.contains(&UNASSIGNED_PORT))
    }

    /// Returns the anchors whose holders relay the call: the current one, then that of [`Self::former`].
    pub fn anchors(&self) -> impl Iterator<Item = SocketAddr> + '_ {
        std::iter::once(self.anchor).chain(self.former.iter().map(|former| former.anchor))
    }

    /// Returns the local RTP addresses of all streams, including those at [`Self::former`].
    pub fn sockets(&self) -> impl Iterator<Item = SocketAddr> + '_ {
        let legs = self.legs.iter().chain(self.former.iter().flat_map(|former| &former.legs));
        legs.flat_map(|leg| leg.ports.iter().map(|port| SocketAddr::new(leg.address, *port)))
    }
}

/// What the relay has learned about a call. It is stored under the call's ID until the call ends.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MediaState {
    pub endpoints: Vec<LearnedEndpoint>,
    /// The totals since the call began, continued across takeovers.
    pub quality: Vec<(LegId, MediaQuality)>,
    /// When the last packet arrived, as of the latest report.
    pub last_packet: Option<Millis>,
    pub audio: holdline_types::audio::AudioState,
    /// Set while the call is in a conference. Only apply writes it.
    pub seat: Option<Box<crate::conference::Seat>>,
}

impl MediaState {
    /// Returns the key under which the state of a call is stored.
    #[must_use]
    pub fn key(call: CallId) -> [u8; 10] {
        let mut key = [0; 10];
        key[..2].copy_from_slice(&call.slot.0.to_be_bytes());
        key[2..].copy_from_slice(&call.nonce.to_be_bytes());
        key
    }

    /// Returns the totals of a leg, if any have been reported.
    #[must_use]
    pub fn quality_of(&self, leg: LegId) -> Option<MediaQuality> {
        self.quality.iter().find_map(|(id, quality)| (*id == leg).then_some(*quality))
    }
}

impl Keyed for MediaState {
    const KEYSPACE: Keyspace = Keyspace::Media;
}

/// The audio in the CDR of a relayed call. Its quality is that of the relay's last report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CdrMedia {
    pub caller: MediaQuality,
    pub callee: MediaQuality,
    /// The encoding name of the audio codec that the caller last agreed on, in upper case.
    pub caller_codec: Option<String>,
    /// The same for the callee.
    pub callee_codec: Option<String>,
}

/// The command with which a node commits what its relay has learned. It is not fenced, because
/// audio does not depend on the lease. Reports for an ended call or an earlier anchor are ignored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MediaReports {
    /// The proposer's time.
    pub at: Millis,
    /// At most [`MAX_REPORTS`].
    pub reports: Vec<MediaReport>,
}
