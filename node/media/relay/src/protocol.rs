//! The messages between a node and a worker of its relay, whose standard input is a socket that
//! carries both directions. A frame is the length of its body as a big-endian `u32`, then the body.
//!
//! Both ends are the same binary, so the messages have no version.

use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::time::Duration;

use holdline_codec::CodecError;
use holdline_types::media::{MediaReport, Session};
use holdline_types::{CallId, LegId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The maximum size of a frame's body.
pub const MAX_FRAME_BYTES: usize = holdline_codec::MAX_RECORD_BYTES;

/// A packet is late if it waits in the relay for longer than this. That is two packets of audio, and
/// more than a receiver's jitter buffer usually absorbs.
pub const LATE_AFTER: Duration = Duration::from_millis(40);

/// The maximum number of [`RelayStatus::rejected_sources`].
pub const MAX_REJECTED_SOURCES: usize = 16;

/// A message from the node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToRelay {
    /// Replaces the reserved addresses, also for the sessions that are running. It is sent first.
    Reserved(Reserved),
    /// Starts or updates a session. Whatever has not changed keeps its state.
    Put(Box<Session>),
    /// Ends a session, and closes its sockets.
    Remove(CallId),
}

/// The addresses that media must keep away from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reserved {
    /// The ports of all nodes and the SIP ports of all trunks, which are never sent to or latched.
    /// An unspecified address stands for all our hosts.
    pub sockets: Vec<SocketAddr>,
    /// The addresses of all nodes and of this machine's interfaces. Only an endpoint whose networks
    /// include one may use it.
    pub hosts: Vec<IpAddr>,
    /// The addresses and ports of all relays. Any endpoint may use them, to join two calls.
    pub relays: Vec<(IpAddr, RangeInclusive<u16>)>,
}

/// A message from the relay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FromRelay {
    Report(MediaReport),
    /// Sent once a second, so it is also the heartbeat.
    Status(RelayStatus),
}

/// The relay's statistics. All but `sessions` and `unbound` cover the time since the previous status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelayStatus {
    pub sessions: u32,
    /// The number of sockets whose bind has failed and is being retried.
    pub unbound: u32,
    /// The number of forwarded packets.
    pub packets: u64,
    /// The size of their UDP payloads.
    pub bytes: u64,
    /// The number of forwarded packets that were sent more than [`LATE_AFTER`] after they arrived.
    /// Like `delay_max_us`, it leaves out the sockets that are flooded.
    pub late: u64,
    /// The longest time between the arrival of a packet and its forwarding, in microseconds.
    pub delay_max_us: u32,
    /// The number of dropped packets by reason. Reasons with a count of zero are omitted.
    pub dropped: Vec<(Dropped, u64)>,
    /// At most one per leg, and [`MAX_REJECTED_SOURCES`] in all. Further ones are omitted.
    pub rejected_sources: Vec<RejectedSource>,
}

/// An address whose packets a leg keeps dropping as [`Dropped::UnknownSource`], while it accepts none.
/// It may be the peer, which then is not heard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RejectedSource {
    pub call: CallId,
    pub leg: LegId,
    pub source: SocketAddr,
}

/// Why a packet was not forwarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Dropped {
    UnknownSource,
    Malformed,
    PayloadType,
    /// Its sender or its recipient has agreed not to exchange media in this direction.
    Direction,
    RateLimit,
    /// It failed the authentication or the replay check.
    Unauthenticated,
    /// One side has no keys yet, or its negotiation has failed.
    NoKeys,
    NoDestination,
    ForbiddenAddress,
    /// It contains a SIP message.
    Sip,
    /// It has arrived too often.
    Loop,
    /// Its sequence number has already been used toward the destination.
    Duplicate,
    SendError,
    /// The kernel's queue was full, because the relay was behind. A flood counts as `RateLimit`.
    Overflow,
}

impl Dropped {
    /// Returns the label in the metrics.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::UnknownSource => "unknown_source",
            Self::Malformed => "malformed",
            Self::PayloadType => "payload_type",
            Self::Direction => "direction",
            Self::RateLimit => "rate_limit",
            Self::Unauthenticated => "unauthenticated",
            Self::NoKeys => "no_keys",
            Self::NoDestination => "no_destination",
            Self::ForbiddenAddress => "forbidden_address",
            Self::Sip => "sip",
            Self::Loop => "loop",
            Self::Duplicate => "duplicate",
            Self::SendError => "send_error",
            Self::Overflow => "overflow",
        }
    }
}

/// Returns the frame of a message. The result is empty, so that nothing is sent, if the body would
/// exceed [`MAX_FRAME_BYTES`]. The limit on the size of a call's record rules that out.
#[must_use]
pub fn encode<T: Serialize>(message: &T) -> Vec<u8> {
    let Ok(body) = holdline_codec::encode(message) else { return Vec::new() };
    [&(body.len() as u32).to_be_bytes()[..], &body].concat()
}

/// Decodes the body of a frame.
///
/// # Errors
/// If the bytes are not exactly one `T`.
pub fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, CodecError> {
    holdline_codec::decode(body)
}
