//! The SDP of relayed calls (RFC 3264, RFC 8866; docs/concepts/internals/media.md).
//!
//! A call's record holds SDP as the peers wrote it. This crate derives from it both what each peer
//! is told ([`rewrite`]) and what the relay does ([`session`]). It is pure, so every node derives
//! the same.
//!
//! **Invariant:** a peer is never sent an address or a key from the other party's SDP. The exception
//! is the `o=` line of a call that began with direct media, which the peer has already seen.

mod codecs;
mod description;
mod error;
mod keys;
mod party;
mod planned_move;
mod privacy;
mod rewrite;
mod sdes;
mod session;
mod transport;

use std::net::IpAddr;

use holdline_model::media::{MAX_STREAMS, MediaPolicy, StreamKind};

use crate::description::{Description, Stream};
pub use crate::error::SdpError;
pub use crate::keys::MediaKeys;
pub use crate::party::peer_sdp;
pub use crate::planned_move::{have_all_arrived, session_at};
pub use crate::rewrite::{Role, rewrite};
pub use crate::session::{receives_events, session, unusable};
pub use crate::transport::Offered;

/// What decides whether a call is relayed, and how many ports it needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The number of media descriptions up to the last that can be relayed, at most [`MAX_STREAMS`].
    pub streams: u8,
    /// The address of the first active stream. `None` if it is unspecified or a host name.
    pub address: Option<IpAddr>,
    /// The protection of the first active RTP stream.
    pub security: Offered,
}

/// Summarizes a description.
///
/// # Errors
/// [`SdpError::Malformed`] if it cannot be parsed.
pub fn inspect(sdp: &[u8]) -> Result<Summary, SdpError> {
    let streams = Description::parse(sdp)?.streams;
    let first = streams.iter().find(|stream| stream.port != 0);
    let rtp = streams.iter().find(|stream| stream.is_active() && stream.is_rtp());
    let used = streams.iter().rposition(Stream::is_active).map_or(0, |last| last + 1);
    Ok(Summary {
        streams: u8::try_from(used).unwrap_or(u8::MAX).min(MAX_STREAMS),
        address: first.and_then(Stream::address).filter(|address| !address.is_unspecified()),
        security: rtp.map_or(Offered::Plain, transport::offered),
    })
}

/// Returns the name of the audio codec that a leg has agreed on, and its SRTP keying: `off`, `sdes`
/// or `dtls`.
#[must_use]
pub fn agreed_audio(sdp: &holdline_model::Sdp) -> Option<(String, &'static str)> {
    let [ours, theirs] = [&sdp.local, &sdp.remote].map(|body| Description::stored(body).streams);
    let mut pairs = ours.iter().zip(&theirs);
    let (ours, theirs) =
        pairs.find(|(_, stream)| stream.is_active() && stream.kind == Some(StreamKind::Audio))?;
    let keying = match [ours, theirs].map(transport::offered) {
        [Offered::Plain, _] | [_, Offered::Plain] => "off",
        [Offered::Dtls, _] | [_, Offered::Dtls] => "dtls",
        [Offered::BestEffort | Offered::Sdes, Offered::BestEffort | Offered::Sdes] => "sdes",
    };
    Some((codecs::first_common(theirs, ours)?, keying))
}

/// Checks a peer's offer against its own policy. One acceptable stream is enough, because the answer
/// rejects the others. It must be audio if the offer has any.
///
/// # Errors
/// Why the offer is malformed, or else why its first such stream is not acceptable.
pub fn check_offer(sdp: &[u8], policy: &MediaPolicy) -> Result<(), SdpError> {
    let mut streams = Description::parse(sdp)?.streams;
    streams.truncate(MAX_STREAMS.into());
    streams.retain(Stream::is_active);
    let is_audio = |stream: &Stream| stream.kind == Some(StreamKind::Audio);
    if streams.iter().any(is_audio) {
        streams.retain(is_audio);
    }
    let check = |stream: &Stream| {
        transport::protection(stream, policy.srtp)?;
        stream.check_address()?;
        let has_codec = codecs::allowed(stream, policy).iter().any(codecs::Format::is_codec);
        if has_codec || !is_audio(stream) { Ok(()) } else { Err(SdpError::NoCodec) }
    };
    streams.iter().map(check).reduce(|first, next| next.or(first)).unwrap_or(Ok(()))
}
