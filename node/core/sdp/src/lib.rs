//! The SDP of relayed calls (RFC 3264, RFC 8866; docs/concepts/internals/media.md).
//!
//! The relay is an endpoint in each dialog. Before a change is proposed, a [`Negotiator`] records the
//! offers and answers in it, from the [`Content`] of another party or of the switch itself. What each
//! peer is sent ([`describe`]) and what the relay does ([`session`]) are then read from that record alone.
//!
//! **Invariant:** a peer is never sent an address or a key from the other party's SDP. The exception
//! is the `o=` line of a call that began with direct media, which the peer has already seen.

mod audio;
mod codecs;
mod content;
mod description;
mod keys;
mod negotiator;
mod party;
mod peer;
mod planned_move;
mod privacy;
mod sdes;
mod session;
mod siprec;
mod transcoding;
mod transport;
mod write;

use std::net::IpAddr;

use holdline_model::media::{MAX_STREAMS, MediaPolicy, SrtpMode, StreamKind};
pub use holdline_model::negotiation::SdpError;
use holdline_model::{CallRecord, LegId};

pub use crate::content::Content;
use crate::description::{Description, Stream};
pub use crate::keys::MediaKeys;
pub use crate::negotiator::Negotiator;
use crate::party::Party;
pub use crate::party::peer_sdp;
pub use crate::planned_move::{have_all_arrived, session_at};
use crate::privacy::Privacy;
pub use crate::session::{agreed_audio, fault, is_mismatched, receives_events, session, unusable};
pub use crate::session::{audio_plan, is_reachable, is_transcoded};
pub use crate::siprec::RECORDED_LABELS;
pub use crate::transport::Offered;
pub use crate::write::describe;

/// What decides whether a call is relayed, and how many ports it needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The number of media descriptions up to the last that can be relayed, at most [`MAX_STREAMS`].
    pub streams: u8,
    /// Whether it has media descriptions, and none of them can be relayed.
    pub is_unusable: bool,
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
        is_unusable: !streams.is_empty()
            && !streams.iter().take(MAX_STREAMS.into()).any(Stream::is_active),
        address: first.and_then(Stream::address).filter(|address| !address.is_unspecified()),
        security: rtp.map_or(Offered::Plain, transport::offered),
    })
}

/// Returns whether a target that has rejected our INVITE for its SDP can be sent another: with an offer
/// if it had none, and otherwise with another transport, or with further codecs if the call `may_transcode`.
#[must_use]
pub fn may_reoffer(record: &CallRecord, leg: LegId, may_transcode: bool) -> bool {
    let is_first = record.target(leg).is_some_and(|target| !target.is_reoffered);
    let media = record.media.as_deref().filter(|_| is_first);
    let found = media.and_then(|media| media.leg(leg).zip(media.negotiation(leg)));
    found.is_some_and(|(media, state)| {
        let mut streams = state.sent.iter().flat_map(|sdp| &sdp.body.streams);
        state.sent.is_empty()
            || transport::has_alternative(Party { record, media }, state)
            || (may_transcode
                && streams.any(|(_, stream)| {
                    !transcoding::additions(&stream.formats, &media.policy).is_empty()
                }))
    })
}

/// Returns whether transcoding would add a codec to an offer.
#[must_use]
pub fn gains_by_transcoding(sdp: &[u8]) -> bool {
    let parsed = Description::stored(sdp);
    let privacy = Privacy::of(&parsed);
    let any = MediaPolicy::default();
    let mut active = parsed.streams.iter().filter(|stream| stream.is_active());
    active.find(|stream| stream.kind == Some(StreamKind::Audio)).is_some_and(|audio| {
        !transcoding::additions(&codecs::read(audio, &any, &privacy), &any).is_empty()
    })
}

/// Checks a peer's offer against its own policy. One acceptable stream is enough, because the answer
/// rejects the others. It must be audio if the offer has any.
///
/// # Errors
/// Why the offer is malformed, or else why its first such stream is not acceptable.
pub fn check_offer(sdp: &[u8], policy: &MediaPolicy) -> Result<(), SdpError> {
    let parsed = Description::parse(sdp)?;
    let privacy = Privacy::of(&parsed);
    let mut streams = parsed.streams;
    streams.truncate(MAX_STREAMS.into());
    streams.retain(Stream::is_active);
    let is_audio = |stream: &Stream| stream.kind == Some(StreamKind::Audio);
    if streams.iter().any(is_audio) {
        streams.retain(is_audio);
    }
    let check = |stream: &Stream| {
        transport::protection(stream, policy.srtp)?;
        stream.check_address()?;
        let has_codec = codecs::read(stream, policy, &privacy).iter().any(codecs::is_codec);
        if has_codec || !is_audio(stream) { Ok(()) } else { Err(SdpError::NoCodec) }
    };
    streams.iter().map(check).reduce(|first, next| next.or(first)).unwrap_or(Ok(()))
}

/// Checks that a party with `policy` can be offered what matters in another's offer: its audio, or else
/// any stream. An offer that disables all streams is passed on as it is.
///
/// # Errors
/// Why the party would be left without that stream.
pub fn check_recipient(
    sdp: &[u8],
    policy: &MediaPolicy,
    may_transcode: bool,
) -> Result<(), SdpError> {
    let convertible: &[&str] = if may_transcode { &transcoding::CODECS } else { &["PCMA", "PCMU"] };
    let mut streams = Description::parse(sdp)?.streams;
    streams.retain(Stream::is_active);
    let is_fax = !streams.is_empty() && !streams.iter().any(Stream::is_rtp);
    if is_fax && policy.srtp == SrtpMode::Required {
        return Err(SdpError::Unencrypted);
    }
    let mut codecs = policy.codecs.clone();
    if codecs.iter().any(|codec| convertible.contains(&codec.as_str())) {
        codecs.extend(convertible.iter().map(|name| (*name).to_owned()));
    }
    check_offer(sdp, &MediaPolicy { codecs, ..MediaPolicy::default() })
}
