//! What the relay has offered, answered and agreed on with each peer (RFC 3264; ADR 22).
//!
//! `node/core/sdp` changes these records, and writes our SDP and the relay's session from them.
//!
//! Invariant: every description that a peer of a relayed call is sent is a committed [`LocalSdp`].
//!
//! Invariant: an [`Agreement`] changes only when an offer gets its answer.

use std::mem::discriminant;
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::LegId;
use crate::hash::{fnv1a, fnv1a_extend};
use crate::media::{Direction, Fingerprint, Payload, Secret, SrtpSuite, StreamKind};

/// The offer/answer state of one dialog of a relayed call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Negotiation {
    pub dialog: DialogId,
    /// The fields of `o=` before and after the version, if the peer knows them from direct media.
    pub origin: Option<Box<[String; 2]>>,
    /// Our latest description, the agreed one, and those that may have to be sent again. Oldest first.
    pub sent: Vec<LocalSdp>,
    pub agreed: Option<Agreement>,
    /// The keys of each stream in the peer's latest offer since then. Some peers use a new key at once.
    pub offered_keys: Vec<RemoteKeys>,
    /// The dynamic payload types that either side has used, each with the index of its stream. They
    /// keep their meaning for as long as the dialog lasts (RFC 3264 section 8.3.2).
    pub payload_map: Vec<(u8, Payload)>,
}

/// A leg, or one of its early dialogs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DialogId {
    pub leg: LegId,
    /// `None` for the confirmed dialog, and for an INVITE that has not been answered.
    pub fork: Option<Fork>,
}

/// Identifies the early dialog with a UAS, and the one that it has created with the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fork {
    /// The index of the target.
    pub attempt: u16,
    /// A hash of [`crate::CallRecord::caller_tag`].
    pub tag: u64,
}

/// A description of ours. Its keys are derived when it is written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalSdp {
    /// The session version in `o=`.
    pub version: u64,
    /// The messages that carry it.
    pub carriers: Vec<Carrier>,
    pub body: LocalBody,
}

/// Everything in a description of ours but its origin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalBody {
    pub address: IpAddr,
    /// The anchor from which the ICE credentials derive, if a stream has any.
    pub anchor: Option<SocketAddr>,
    /// The `b=` and `a=` lines of the session that are passed on.
    pub lines: Vec<String>,
    /// Each with its RTP port, which is 0 if the stream is disabled.
    pub streams: Vec<(u16, MediaDescription)>,
}

/// A message of ours that can have SDP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Carrier {
    /// The initial INVITE.
    Invite,
    /// The provisional responses to the caller's INVITE, if those that they relay have SDP.
    Provisional,
    /// The 2xx to the caller's INVITE.
    Success,
    /// The ACK of the initial INVITE, or the 2xx to a link.
    Ack,
    /// A re-INVITE of our own, with its CSeq number.
    Offer(u32),
    /// A relayed request, with our CSeq number for it.
    Request(RequestId, u32),
    /// The 2xx to an in-dialog request.
    Response(RequestId),
    /// The ACK of a relayed re-INVITE, with our CSeq number for it.
    ReinviteAck(u32),
}

/// Identifies a peer's re-INVITE, UPDATE or PRACK.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestId {
    is_invite: bool,
    hash: u64,
}

/// The result of the last offer and its answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Agreement {
    pub offerer: Offerer,
    /// The message that had our description.
    pub carrier: Carrier,
    /// The version of that description.
    pub version: u64,
    /// The `b=` and `a=` lines of the peer's session that may be passed on.
    pub lines: Vec<String>,
    pub streams: Vec<PeerStream>,
}

/// The side that made an offer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Offerer {
    Switch,
    Peer,
}

/// The peer's side of one stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStream {
    /// The agreed formats under the peer's numbers, the agreed transport as we describe it, and the
    /// agreed direction as the peer sees it.
    pub description: MediaDescription,
    /// The further formats of the peer's offer.
    pub unused: Vec<Format>,
    /// How the peer is reached, or why the stream is not in use.
    pub remote: Result<Remote, SdpError>,
}

/// A media description without addresses and keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MediaDescription {
    /// The media type, such as `audio`.
    pub media: String,
    /// `None` if the stream is disabled or rejected.
    pub kind: Option<StreamKind>,
    pub transport: StreamTransport,
    /// What the `m=` line lists if there are no `formats`.
    pub listed: String,
    /// The RTP formats in order of preference.
    pub formats: Vec<Format>,
    /// The `b=` and `a=` lines that are passed on, and that concern no single format.
    pub lines: Vec<String>,
    pub direction: Direction,
}

/// An RTP payload format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Format {
    pub payload: Payload,
    /// The name of each of its attributes, such as `rtpmap`, and the value after the payload type.
    pub attributes: Vec<(String, String)>,
}

/// How the packets of a stream travel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamTransport {
    /// The protocol in the `m=` line, such as `RTP/AVP`.
    pub profile: String,
    pub keying: Keying,
    pub mid: Option<String>,
    pub ice: Ice,
    pub rtcp_mux: bool,
}

/// The protection in our SDP.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Keying {
    Plain,
    /// An offer may have several attributes, and an answer has one.
    Sdes(Vec<Crypto>),
    /// `is_client` is `None` in an offer, which leaves the choice to the peer.
    Dtls {
        is_client: Option<bool>,
    },
}

/// An `a=crypto` attribute without its keys, which is what an answer repeats of the offer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Crypto {
    pub tag: u32,
    /// The suite as the peer spells it.
    pub name: String,
    pub suite: SrtpSuite,
    pub encrypts_rtcp: bool,
}

/// Whether a stream uses ICE.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ice {
    Off,
    /// We are a lite agent.
    Lite,
    /// The peer's address is not among its candidates, so ICE is not used (RFC 8839 section 4.2.5).
    Mismatch,
}

/// Where a peer receives a stream, and how it protects what it sends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remote {
    /// `None` if the SDP has no IP address. It has not been checked against the leg's policy.
    pub rtp: Option<SocketAddr>,
    pub rtcp: Option<SocketAddr>,
    /// A hash of the peer's ICE user name, if the stream uses ICE.
    pub ice_user: Option<u64>,
    pub keys: RemoteKeys,
}

/// What authenticates a peer's packets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RemoteKeys {
    None,
    /// The value of its `a=crypto`. It stays text, because storage encrypts the values that contain
    /// `inline:` (ADR 18).
    Sdes(Secret<String>),
    Dtls(Fingerprint),
}

/// Why a description or one of its streams is not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum SdpError {
    /// It cannot be parsed.
    #[error("the SDP is malformed")]
    Malformed,
    /// The policy requires SRTP.
    #[error("the SDP offers unencrypted media, but srtp is \"required\"")]
    Unencrypted,
    /// The policy forbids SRTP.
    #[error("the SDP requires SRTP, but srtp is \"off\"")]
    Encrypted,
    /// It requires SRTP, and has no keys that we can use.
    #[error("the SDP has no supported crypto suite or fingerprint")]
    NoCryptoSuite,
    /// It has no codec that the policy allows and the other side supports.
    #[error("the SDP has no allowed codec")]
    NoCodec,
    /// Its connection address is a host name, which the relay does not resolve.
    #[error("the SDP has a host name instead of an IP address")]
    HostName,
    /// It disables every stream that the other party can use.
    #[error("the SDP accepts no stream")]
    NoStream,
}

impl From<LegId> for DialogId {
    fn from(leg: LegId) -> Self {
        Self { leg, fork: None }
    }
}

impl RequestId {
    /// Returns the ID of a re-INVITE. `sdp` is empty if it has none.
    #[must_use]
    pub fn invite(cseq: u32, sdp: &[u8]) -> Self {
        Self { is_invite: true, ..Self::update(cseq, sdp) }
    }

    /// Returns the ID of an UPDATE. Its SDP tells it from that of an earlier party on the same end.
    #[must_use]
    pub fn update(cseq: u32, sdp: &[u8]) -> Self {
        Self { is_invite: false, hash: fnv1a_extend(fnv1a(&cseq.to_be_bytes()), sdp) }
    }

    /// Returns the ID of a PRACK.
    #[must_use]
    pub fn prack(sdp: &[u8]) -> Self {
        Self::update(0, sdp)
    }
}

impl Carrier {
    /// Returns whether both are the same message. A relayed request stays the same if it gets another
    /// CSeq number, as it does after a challenge.
    #[must_use]
    pub fn is(self, other: Self) -> bool {
        match (self, other) {
            (Self::Request(one, _), Self::Request(other, _)) => one == other,
            _ => self == other,
        }
    }

    /// Returns whether an earlier message is no longer sent once this one is.
    #[must_use]
    pub fn supersedes(self, earlier: Self) -> bool {
        match (self, earlier) {
            (Self::Request(one, _), Self::Request(other, _))
            | (Self::Response(one), Self::Response(other)) => one.is_invite == other.is_invite,
            _ => discriminant(&self) == discriminant(&earlier),
        }
    }
}

impl Negotiation {
    /// Returns the state before the first offer.
    #[must_use]
    pub const fn new(dialog: DialogId) -> Self {
        Self {
            dialog,
            origin: None,
            sent: Vec::new(),
            agreed: None,
            offered_keys: Vec::new(),
            payload_map: Vec::new(),
        }
    }

    /// Returns the description that a message carries.
    #[must_use]
    pub fn carried_by(&self, carrier: Carrier) -> Option<&LocalSdp> {
        self.sent.iter().find(|sdp| sdp.carriers.iter().any(|other| other.is(carrier)))
    }

    /// Returns our side of the agreement.
    #[must_use]
    pub fn in_effect(&self) -> Option<&LocalSdp> {
        let version = self.agreed.as_ref()?.version;
        self.sent.iter().find(|sdp| sdp.version == version)
    }

    /// Returns the peer's side of the agreement. It is empty if there is none.
    #[must_use]
    pub fn streams(&self) -> &[PeerStream] {
        self.agreed.as_ref().map_or(&[], |agreed| &agreed.streams)
    }

    /// Returns an estimate of its size, in bytes.
    #[must_use]
    pub fn stored_bytes(&self) -> usize {
        let lines = |lines: &[String]| lines.iter().map(String::len).sum::<usize>();
        let formats = |formats: &[Format]| formats.iter().map(Format::stored_bytes).sum::<usize>();
        let stream = |stream: &MediaDescription| {
            size_of::<MediaDescription>() + lines(&stream.lines) + formats(&stream.formats)
        };
        let ours = self.sent.iter().flat_map(|sdp| &sdp.body.streams).map(|(_, one)| stream(one));
        let theirs =
            self.streams().iter().map(|one| stream(&one.description) + formats(&one.unused));
        let sessions = self.sent.iter().map(|sdp| lines(&sdp.body.lines));
        size_of::<Self>() + ours.chain(theirs).chain(sessions).sum::<usize>()
    }
}

impl LocalBody {
    /// Returns whether it has streams, and all of them are disabled.
    #[must_use]
    pub fn is_disabled(&self) -> bool {
        !self.streams.is_empty() && self.streams.iter().all(|(_, stream)| stream.kind.is_none())
    }
}

impl MediaDescription {
    /// Returns the description with which the stream is disabled or rejected (RFC 3264 section 6).
    #[must_use]
    pub fn disabled(&self) -> Self {
        let mid = self.transport.mid.clone();
        Self {
            media: self.media.clone(),
            kind: None,
            transport: StreamTransport { mid, ..StreamTransport::plain(&self.transport.profile) },
            listed: self.listed.clone(),
            formats: Vec::new(),
            lines: Vec::new(),
            direction: Direction::BOTH,
        }
    }
}

impl Format {
    /// Returns the encoding name in upper case. It is empty if it is unknown.
    #[must_use]
    pub fn name(&self) -> String {
        let rtpmap = self.attribute("rtpmap").unwrap_or_default();
        let name = rtpmap.split('/').next().unwrap_or_default().to_ascii_uppercase();
        // The annexes of G.729 have the same packets.
        if matches!(name.as_str(), "G729A" | "G729B" | "G729AB") { "G729".to_owned() } else { name }
    }

    /// Returns the value of its first attribute with this name.
    #[must_use]
    pub fn attribute(&self, name: &str) -> Option<&str> {
        self.attributes
            .iter()
            .find(|attribute| attribute.0 == name)
            .map(|(_, value)| value.as_str())
    }

    /// Returns an estimate of its size, in bytes.
    #[must_use]
    pub fn stored_bytes(&self) -> usize {
        let attributes = self.attributes.iter().map(|(name, value)| name.len() + value.len() + 4);
        size_of::<Payload>() + attributes.sum::<usize>()
    }
}

impl StreamTransport {
    /// Returns a transport with no keys and no options.
    #[must_use]
    pub fn plain(profile: &str) -> Self {
        let profile = profile.to_owned();
        Self { profile, keying: Keying::Plain, mid: None, ice: Ice::Off, rtcp_mux: false }
    }

    /// Returns whether the profile has RTCP feedback (RFC 4585).
    #[must_use]
    pub fn has_feedback(&self) -> bool {
        self.profile.ends_with("AVPF")
    }
}
