//! What a node and its media relay exchange (docs/concepts/internals/media.md): the node sends a
//! [`Session`], and the relay returns each observation as a [`MediaReport`].

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::audio::{AudioReport, Generation, Pressed};
pub use crate::payload::{Codec, Payload};
use crate::{CallId, Cidr, Flow, LegId, Name};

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
    /// Whether the packets have shown a NAT, so that [`Latching::Auto`] sends to these addresses.
    pub shows_nat: bool,
}

/// Where a peer without ICE is sent its packets, and whose packets count as its own (RFC 7362).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Latching {
    /// For a trunk: to the address in its SDP, unless its packets show a NAT. As a setting, it selects
    /// `Roaming` for a user, and `Nat` for a trunk whose SIP messages show a NAT.
    #[default]
    Auto,
    /// Always to the address in its SDP.
    Off,
    /// To the source of its packets.
    Nat,
    /// To the source of its packets, which may move to any host that continues its stream.
    Roaming,
}

/// The result of a DTLS handshake.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DtlsKeys {
    /// The fingerprint of the peer's certificate. The keys are void for any other.
    pub peer: Fingerprint,
    pub srtp: ExportedKeys,
}

/// The SRTP keys of a handshake. The node converts between the two forms.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExportedKeys {
    /// As they pass between a node and its relay.
    Plaintext(SrtpKeys),
    /// As they are committed: encrypted with the [`MediaSecret`].
    Encrypted(Bytes),
}

/// The reception of one leg's audio at the relay.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MediaQuality {
    /// The number of RTP packets received.
    pub packets: u64,
    /// The number of RTP packets that the sequence numbers show to be missing, plus those that the
    /// relay has forwarded too late to be played.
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

/// One observation of the relay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MediaReport {
    pub call: CallId,
    /// See [`Session::moves`].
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
    /// A digit has arrived as an RTP event from an endpoint with [`Endpoint::reports_digits`]. The node
    /// numbers it, and commits it as [`Self::Audio`].
    Pressed(Pressed),
    /// Added by the node, and never accepted from a worker.
    Audio { generation: Generation, report: AudioReport },
    /// Reported once for each silence, and not stored. Format 2.
    Silence(Silence),
}

/// A leg that was sending audio has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Silence {
    pub leg: LegId,
    /// The time since its last packet.
    pub idle_ms: u32,
    /// Its [`MediaQuality::packets`]. A higher count later shows that it has resumed.
    pub packets: u64,
}

/// Everything that a relay needs to start or resume a call. It holds keys, and is never stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    pub call: CallId,
    /// How often the call has moved to another anchor.
    pub moves: u32,
    pub endpoints: Vec<Endpoint>,
    /// How long the session may be silent. `None` before the answer, on hold, and without a limit.
    pub timeout: Option<Duration>,
    /// The legs that may have left unnoticed. If there are any, the session counts as silent since the
    /// first of them fell silent, for `timeout` and in its reports.
    pub watched: Vec<LegId>,
    /// The latest digits that are played as RTP events, oldest first.
    pub digits: Vec<PlayedDigit>,
    pub learned: Learned,
    /// Present during a planned move, in which the call has a session at two relays.
    pub tunnel: Option<Tunnel>,
}

/// The leg and the stream of an [`Endpoint`].
pub type EndpointId = (LegId, u8);

/// How the two relays of a planned move reach each other (docs/concepts/internals/relocation.md).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tunnel {
    /// Whether this is the relay that the call is leaving. It reports only digits.
    pub is_former: bool,
    /// Each is an RTP socket of this session, and an address at which the other relay may be.
    pub routes: Vec<(SocketAddr, SocketAddr)>,
    pub keys: SrtpKeys,
    /// The endpoints whose peers the current relay can reach, even if they are silent.
    pub arrived: Vec<EndpointId>,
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
    /// The RTP address in the peer's SDP. `None` if it names no permitted one.
    pub remote: Option<SocketAddr>,
    /// The same for RTCP. It is unused with `rtcp_mux`.
    pub remote_rtcp: Option<SocketAddr>,
    pub rtcp_mux: bool,
    /// The hosts that may be latched without ICE: the source of the peer's SIP messages, and the
    /// address in its SDP if that is permitted. Empty until the peer has sent SDP.
    pub sources: Vec<IpAddr>,
    pub latching: Latching,
    /// The flow of the peer's SIP messages. No stream of the call is sent to its UDP port.
    pub flow: Flow,
    /// The networks in which even our own hosts may be sent this endpoint's packets. A trunk may also
    /// send from them.
    pub networks: Vec<Cidr>,
    /// Our credentials, if the peer uses ICE. Only an authenticated check then latches an address.
    pub ice: Option<IceCredentials>,
    pub security: Security,
    /// Whether the peer's RTP is forwarded, and whether it is sent any. RTCP passes regardless.
    pub direction: Direction,
    /// The payload types that the peer receives. Without one for events, it needs digits by INFO.
    pub receives: Vec<Payload>,
    /// The payload types that the peer may send.
    pub sends: Vec<Payload>,
    /// The leg whose endpoint of the same `stream` is sent this one's packets. `None` drops them.
    pub forward_to: Option<LegId>,
    /// Whether the audio worker is sent a copy of the peer's audio.
    pub is_tapped: bool,
    /// Whether the peer's RTP events are reported as [`Observed::Pressed`].
    pub reports_digits: bool,
}

impl Endpoint {
    /// Returns whether the peer is sent its packets at their latched source, and not at the address in
    /// its SDP. See [`Latch::shows_nat`].
    #[must_use]
    pub const fn is_sent_to_source(&self, shows_nat: bool) -> bool {
        match self.latching {
            Latching::Off => self.ice.is_some(),
            Latching::Auto => shows_nat || self.ice.is_some() || self.remote.is_none(),
            Latching::Nat | Latching::Roaming => true,
        }
    }

    /// Returns what identifies the endpoint within its call.
    #[must_use]
    pub const fn id(&self) -> EndpointId {
        (self.leg, self.stream)
    }
}

/// The direction of a stream, as one of its two sides sees it (RFC 3264 section 5.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Direction {
    pub sends: bool,
    pub receives: bool,
}

impl Direction {
    pub const BOTH: Self = Self { sends: true, receives: true };
    pub const INACTIVE: Self = Self { sends: false, receives: false };

    /// Returns what remains of this direction if the other side has `theirs`.
    #[must_use]
    pub const fn against(self, theirs: Self) -> Self {
        Self { sends: self.sends && theirs.receives, receives: self.receives && theirs.sends }
    }

    /// Returns its attribute in SDP.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match (self.sends, self.receives) {
            (true, true) => "sendrecv",
            (true, false) => "sendonly",
            (false, true) => "recvonly",
            (false, false) => "inactive",
        }
    }
}

/// What a stream carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamKind {
    Audio,
    /// Any other RTP, such as video.
    OtherRtp,
    /// Datagrams that are relayed without being parsed, such as T.38 over UDPTL. They go only to an
    /// address that has sent first.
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
        certificate: CertificateSeed,
    },
}

/// The SRTP master keys of an endpoint, each followed by its salt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SrtpKeys {
    pub suite: SrtpSuite,
    /// The key of the packets that we send.
    pub local: Secret<Vec<u8>>,
    /// The keys with which the peer may send.
    pub remote: Vec<PeerKey>,
    /// Otherwise the RTCP that we send is only authenticated (RFC 4568 section 6.3.2).
    pub encrypts_rtcp: bool,
}

impl SrtpKeys {
    /// Returns one key for each direction, without options.
    #[must_use]
    pub fn new(suite: SrtpSuite, local: Vec<u8>, remote: Vec<u8>) -> Self {
        let remote = vec![PeerKey { key: Secret(remote), mki: Vec::new() }];
        Self { suite, local: Secret(local), remote, encrypts_rtcp: true }
    }
}

/// A master key and salt of a peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerKey {
    pub key: Secret<Vec<u8>>,
    /// The master key identifier in each of its packets (RFC 3711 section 3.1). Empty if there is none.
    pub mki: Vec<u8>,
}

/// The supported SRTP crypto suites (RFC 4568 section 6.2, RFC 6188, RFC 7714).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SrtpSuite {
    AesCm128HmacSha1_80,
    AesCm128HmacSha1_32,
    AesCm256HmacSha1_80,
    AesCm256HmacSha1_32,
    AeadAes128Gcm,
    AeadAes256Gcm,
}

impl SrtpSuite {
    /// Returns the length of a master key without its salt.
    #[must_use]
    pub const fn key_bytes(self) -> usize {
        match self {
            Self::AesCm128HmacSha1_80 | Self::AesCm128HmacSha1_32 | Self::AeadAes128Gcm => 16,
            Self::AesCm256HmacSha1_80 | Self::AesCm256HmacSha1_32 | Self::AeadAes256Gcm => 32,
        }
    }

    /// Returns the length of a master key and its salt.
    #[must_use]
    pub const fn master_bytes(self) -> usize {
        self.key_bytes() + if self.is_aead() { 12 } else { 14 }
    }

    #[must_use]
    pub const fn is_aead(self) -> bool {
        matches!(self, Self::AeadAes128Gcm | Self::AeadAes256Gcm)
    }
}

/// The fingerprint of a certificate (RFC 8122).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    /// The hash function in lower case, such as `sha-256`.
    pub algorithm: Name,
    pub digest: Vec<u8>,
}

/// The secret from which our SDES keys, ICE passwords and DTLS certificates derive, and that encrypts
/// [`DtlsKeys`]. Every node derives it from the cluster key. It is not part of the replicated state,
/// and no relay has it.
pub type MediaSecret = Secret<[u8; 32]>;

/// The secret from which our DTLS certificate for one leg and its private key derive.
pub type CertificateSeed = Secret<[u8; 32]>;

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
