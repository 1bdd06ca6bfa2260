//! The replicated state of the media relay (docs/concepts/internals/media.md).
//!
//! It has two writers. The owner of a call decides which addresses and ports the call uses, and
//! stores that in [`CallMedia`], as part of the call's record. The node that holds those addresses
//! relays the packets, and commits what it learns from them as [`MediaState`]. A [`Session`] is
//! derived from both, and is all that a relay needs to start or resume.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{CallId, Cidr, Keyed, Keyspace, LegId, Millis, Name};

/// The maximum number of media descriptions that are relayed per leg. Further ones get port 0.
pub const MAX_STREAMS: u8 = 4;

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
    /// Any offer is accepted. The leg is offered SDES only if the other side has offered it.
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
    /// As RTP events (RFC 4733), or by INFO if the peer does not negotiate them.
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
    /// How often the call has moved to another anchor. It is added to the version of every SDP.
    pub moves: u32,
    /// The legs that have ports.
    pub legs: Vec<LegMedia>,
    /// The ends of the call that were last sent an earlier anchor's address, or none of the relay's.
    pub outdated: Vec<LegId>,
    /// Whether the call began with direct media. Its peers then keep seeing the original `o=` address.
    pub began_direct: bool,
    /// How long the call may be without packets. `None` means that there is no limit.
    pub timeout: Option<Duration>,
    /// The latest digits that arrived by INFO or by the API and are played as RTP events, oldest first.
    pub digits: Vec<PlayedDigit>,
}

/// The relay's side of one leg.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LegMedia {
    pub leg: LegId,
    /// The address that the relay binds.
    pub address: IpAddr,
    /// The address in our SDP. It differs from `address` behind a static NAT.
    pub advertised: IpAddr,
    /// The even RTP port of each media description, in SDP order. RTCP uses the next port.
    pub ports: Vec<u16>,
    /// The settings when the leg was added. `networks` includes the trunk's `sources`.
    pub policy: Arc<MediaPolicy>,
}

impl CallMedia {
    /// Returns the ports of a leg, if it has any.
    #[must_use]
    pub fn leg(&self, id: LegId) -> Option<&LegMedia> {
        self.legs.iter().find(|it| it.leg == id)
    }

    /// Returns the local RTP addresses of all streams.
    pub fn sockets(&self) -> impl Iterator<Item = SocketAddr> + '_ {
        let legs = self.legs.iter();
        legs.flat_map(|leg| leg.ports.iter().map(|port| SocketAddr::new(leg.address, *port)))
    }
}

/// A DTMF digit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digit {
    /// The leg that is to receive it.
    pub to: LegId,
    /// The event code: 0 to 9, then `*`, `#` and A to D (RFC 4733 section 3.2).
    pub event: u8,
    pub duration_ms: u16,
}

impl Digit {
    /// The digits in the order of their event codes.
    pub const SYMBOLS: &str = "0123456789*#ABCD";
    /// The duration of a digit whose sender has given none.
    pub const DEFAULT_DURATION_MS: u16 = 160;
}

/// A digit that the relay plays. One that is already present when a session starts is skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlayedDigit {
    /// Increases with every digit of the call.
    pub number: u32,
    /// The CSeq number of its INFO, which identifies a retransmission.
    pub cseq: u32,
    pub digit: Digit,
}

/// What the relay has learned about a call. It is stored under the call's ID until the call ends.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MediaState {
    pub endpoints: Vec<LearnedEndpoint>,
    /// The totals since the call began, continued across takeovers.
    pub quality: Vec<(LegId, MediaQuality)>,
    /// When the last packet arrived, as of the latest report.
    pub last_packet: Option<Millis>,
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

/// What packets have shown about one [`Endpoint`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LearnedEndpoint {
    pub leg: LegId,
    pub stream: u8,
    pub latch: Option<Latch>,
    pub keys: Option<DtlsKeys>,
}

/// The addresses from which a peer's packets really come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Latch {
    /// The [`Endpoint::path`] for which they were learned. They are void for any other.
    pub path: u64,
    pub rtp: Option<SocketAddr>,
    pub rtcp: Option<SocketAddr>,
}

/// The result of a DTLS handshake.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DtlsKeys {
    /// The fingerprint of the peer's certificate. The keys are void for any other.
    pub peer: Fingerprint,
    /// The SRTP suite and both master keys, encrypted with the [`MediaSecret`].
    pub encrypted: Bytes,
}

/// The reception of one leg's audio at the relay.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MediaQuality {
    /// The number of RTP packets received.
    pub packets: u64,
    /// The number of RTP packets that the sequence numbers show to be missing.
    pub lost: u64,
    /// The mean interarrival jitter (RFC 3550 section 6.4.1), in microseconds.
    pub jitter_us: u32,
    /// The mean round-trip time between the relay and the peer, in microseconds. `None` without RTCP.
    pub round_trip_us: Option<u32>,
}

impl MediaQuality {
    /// Returns the lost share of the packets, from 0 to 100.
    #[must_use]
    pub fn loss_percent(&self) -> f64 {
        100.0 * self.lost as f64 / self.packets.saturating_add(self.lost).max(1) as f64
    }

    /// Estimates the mean opinion score, from 1 to 4.4, with the E-model (ITU-T G.107) and the values
    /// of G.711 with loss concealment (G.113). Returns `None` if no packet has arrived.
    #[must_use]
    pub fn mos(&self) -> Option<f64> {
        let one_way_ms = f64::from(self.round_trip_us.unwrap_or(0)) / 2_000.0;
        // One packet of 20 ms, and a jitter buffer of twice the jitter.
        let delay_ms = one_way_ms + 20.0 + f64::from(self.jitter_us) / 500.0;
        let by_delay = 0.024 * delay_ms + 0.11 * (delay_ms - 177.3).max(0.0);
        let by_loss = 95.0 * self.loss_percent() / (self.loss_percent() + 25.1);
        let r = (93.2 - by_delay - by_loss).max(0.0);
        (self.packets > 0).then(|| (1.0 + 0.035 * r + 7e-6 * r * (r - 60.0) * (100.0 - r)).max(1.0))
    }
}

/// The quality in the CDR of a relayed call, as of the relay's last report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CdrMedia {
    pub caller: MediaQuality,
    pub callee: MediaQuality,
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

/// One observation of the relay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MediaReport {
    pub call: CallId,
    /// The [`CallMedia::moves`] of the session.
    pub moves: u32,
    pub observed: Observed,
}

/// What the relay has observed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Observed {
    /// A peer's packets come from new addresses.
    Latched { leg: LegId, stream: u8, latch: Latch },
    /// A handshake has completed. The keys are not used until they return in a [`Session`].
    Keys { leg: LegId, stream: u8, keys: DtlsKeys },
    /// The periodic totals. `idle_ms` is the time since the last packet, if this relay has seen one.
    Quality { legs: Vec<(LegId, MediaQuality)>, idle_ms: Option<u32> },
    /// No packet has arrived for [`Session::timeout`]. Repeated until the session is removed.
    TimedOut { idle_ms: Option<u32> },
    /// A digit has arrived as an RTP event, and must be sent by INFO.
    Digit(Digit),
}

/// Everything that a relay needs to start or resume a call. It holds keys, and is never stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    pub call: CallId,
    /// See [`CallMedia::moves`].
    pub moves: u32,
    pub endpoints: Vec<Endpoint>,
    /// How long the session may be silent. `None` before the answer, on hold, and without a limit.
    pub timeout: Option<Duration>,
    /// See [`CallMedia::digits`].
    pub digits: Vec<PlayedDigit>,
    pub learned: Learned,
}

/// The committed observations from which a relay resumes a call.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Learned {
    pub endpoints: Vec<LearnedEndpoint>,
    /// The totals since the call began, continued across takeovers.
    pub quality: Vec<(LegId, MediaQuality)>,
}

/// One media description of one leg.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    pub leg: LegId,
    /// The index of the media description.
    pub stream: u8,
    pub kind: StreamKind,
    /// The RTP socket. The RTCP socket has the next port.
    pub local: SocketAddr,
    /// A hash of `local`, and of the ICE user name or else the address and port in the peer's SDP.
    pub path: u64,
    /// Where RTP is sent until a source is latched. `None` if the SDP names no permitted address.
    pub remote: Option<SocketAddr>,
    /// The same for RTCP. It is unused with `rtcp_mux`.
    pub remote_rtcp: Option<SocketAddr>,
    pub rtcp_mux: bool,
    /// The hosts that may be latched without ICE: the source of the peer's SIP messages, and the
    /// address in its SDP if that is permitted. Empty until the peer has sent SDP.
    pub sources: Vec<IpAddr>,
    /// Our credentials, if the peer uses ICE. Only an authenticated check then latches an address.
    pub ice: Option<IceCredentials>,
    pub security: Security,
    /// The payload types that the peer receives, each with its clock rate in Hz.
    pub receives: Vec<(u8, u32)>,
    /// The payload types that the peer may send, each with its clock rate in Hz.
    pub sends: Vec<(u8, u32)>,
    /// The payload types with which the peer sends RTP events (RFC 4733).
    pub sends_events: Vec<u8>,
    /// The payload type and clock rate with which it receives them. `None` means that it needs INFO.
    pub receives_events: Option<(u8, u32)>,
    /// The leg whose endpoint of the same `stream` is sent this one's packets. `None` drops them.
    pub forward_to: Option<LegId>,
}

/// What a stream carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamKind {
    Audio,
    /// Any other RTP, such as video.
    OtherRtp,
    /// Datagrams that are relayed without being parsed, such as T.38 over UDPTL.
    Opaque,
}

/// Our ICE-lite credentials for one leg (RFC 8445).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IceCredentials {
    pub ufrag: String,
    pub password: Secret<String>,
}

/// How an endpoint's packets are protected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Security {
    Plain,
    /// The negotiation is incomplete or has failed, so nothing is sent or accepted.
    Blocked,
    Sdes(SrtpKeys),
    Dtls {
        /// Whether we start the handshake (`a=setup:active`).
        is_client: bool,
        peer: Fingerprint,
    },
}

/// The SRTP master keys of an endpoint, each followed by its salt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SrtpKeys {
    pub suite: SrtpSuite,
    /// The key of the packets that we send.
    pub local: Secret<Vec<u8>>,
    pub remote: Secret<Vec<u8>>,
}

/// The supported SRTP crypto suites. Both have a key and salt of 30 bytes (RFC 4568 section 6.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SrtpSuite {
    AesCm128HmacSha1_80,
    AesCm128HmacSha1_32,
}

/// The fingerprint of a certificate (RFC 8122).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    /// The hash function in lower case, such as `sha-256`.
    pub algorithm: Name,
    pub digest: Vec<u8>,
}

/// The secret from which our SDES keys, ICE passwords and DTLS certificate derive, and that encrypts
/// [`DtlsKeys`]. Every node derives it from the cluster key. It is not part of the replicated state.
pub type MediaSecret = Secret<[u8; 32]>;

/// A value that `Debug` does not show.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret<T>(pub T);

impl<T> fmt::Debug for Secret<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_score_falls_with_loss_and_delay() {
        let mos = |lost, round_trip_us| {
            let quality = MediaQuality { packets: 1_000 - lost, lost, jitter_us: 0, round_trip_us };
            format!("{:.1}", quality.mos().unwrap())
        };
        assert_eq!([mos(0, None), mos(50, None), mos(0, Some(600_000))], ["4.4", "3.9", "3.6"]);
        assert_eq!(MediaQuality::default().mos(), None);
    }
}
