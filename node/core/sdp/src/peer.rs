//! Reads a peer's offer or answer into the form in which it is stored.
//!
//! Invariant: a [`MediaDescription`] has nothing that the other party may not see.

use std::net::SocketAddr;

use holdline_model::media::{Direction, MAX_STREAMS};
use holdline_model::negotiation::{
    Ice, LocalBody, MediaDescription, PeerStream, Remote, SdpError, StreamTransport,
};

use crate::description::{self, Description, Stream};
use crate::party::Party;
use crate::privacy::Privacy;
use crate::{codecs, transport};

/// How much of a stream's formats and attributes is kept, in bytes. A call stores a description for each
/// target and early dialog, and all must fit into one command.
const MAX_STREAM_BYTES: usize = 3_072;

/// The same for the attributes of the session.
const MAX_SESSION_BYTES: usize = 512;

/// A description of a peer.
#[derive(Debug)]
pub(crate) struct PeerSdp {
    pub(crate) lines: Vec<String>,
    pub(crate) streams: Vec<PeerStream>,
}

struct Reader<'a> {
    party: Party<'a>,
    /// The peer's streams before this description.
    before: &'a [PeerStream],
    privacy: Privacy,
}

impl PeerSdp {
    /// Reads an offer.
    pub(crate) fn offer(
        party: Party<'_>,
        before: &[PeerStream],
        sdp: &[u8],
    ) -> Result<Self, SdpError> {
        let parsed = Description::parse(sdp)?;
        let reader = Reader { party, before, privacy: Privacy::of(&parsed) };
        let streams = parsed.streams.iter().enumerate().map(|(index, stream)| {
            let disabled = reader.disabled(stream);
            let read = reader.stream(index, stream, &disabled, None);
            read.unwrap_or_else(|error| unused(disabled, error))
        });
        Ok(Self { streams: streams.collect(), lines: reader.session_lines(&parsed) })
    }

    /// Reads the answer to `offer`. The result has the streams of the offer, whatever the answer has.
    pub(crate) fn answer(
        party: Party<'_>,
        before: &[PeerStream],
        sdp: &[u8],
        offer: &LocalBody,
    ) -> Self {
        let parsed = Description::parse(sdp);
        let missing = parsed.as_ref().err().copied().unwrap_or(SdpError::NoStream);
        let parsed = parsed.unwrap_or_default();
        let reader = Reader { party, before, privacy: Privacy::of(&parsed) };
        let streams = offer.streams.iter().enumerate().map(|(index, (_, offered))| {
            let disabled = offered.disabled();
            let stream = counterpart(&parsed.streams, offer, index).ok_or(missing);
            let read =
                stream.and_then(|stream| reader.stream(index, stream, &disabled, Some(offered)));
            read.unwrap_or_else(|error| unused(disabled, error))
        });
        Self { streams: streams.collect(), lines: reader.session_lines(&parsed) }
    }
}

/// Returns the stream that answers the offered one with an index. Some peers omit, add or reorder media
/// descriptions, and those in use are then matched by their type.
fn counterpart<'a>(answer: &'a [Stream], offer: &LocalBody, index: usize) -> Option<&'a Stream> {
    let offered = || offer.streams.iter().map(|(_, stream)| stream);
    if offered().map(|stream| &stream.media).eq(answer.iter().map(|stream| &stream.media)) {
        return answer.get(index);
    }
    let media = &offered().nth(index)?.media;
    let earlier =
        offered().take(index).filter(|stream| stream.kind.is_some() && stream.media == *media);
    answer.iter().filter(|stream| stream.is_active() && stream.media == *media).nth(earlier.count())
}

/// Returns a stream that is not in use.
pub(crate) const fn unused(description: MediaDescription, error: SdpError) -> PeerStream {
    PeerStream { description, unused: Vec::new(), remote: Err(error) }
}

impl Reader<'_> {
    fn session_lines(&self, parsed: &Description) -> Vec<String> {
        let mut lines = self.privacy.lines(&parsed.bandwidths, &parsed.attributes, &[]);
        let mut budget = MAX_SESSION_BYTES;
        lines.retain(|line| fits(&mut budget, line.len()));
        lines
    }

    fn disabled(&self, stream: &Stream) -> MediaDescription {
        let profile = self.privacy.or(&stream.profile, "RTP/AVP");
        let first = stream.formats.split(' ').next().unwrap_or_default();
        MediaDescription {
            media: self.privacy.or(&stream.media, "application").to_owned(),
            kind: None,
            transport: StreamTransport {
                mid: transport::mid(stream),
                ..StreamTransport::plain(profile)
            },
            listed: self.privacy.or(first, "0").to_owned(),
            formats: Vec::new(),
            lines: Vec::new(),
            direction: Direction::BOTH,
        }
    }

    /// Returns a stream if the relay can exchange its packets with the peer. `offered` is our side of
    /// it, if the peer answers.
    fn stream(
        &self,
        index: usize,
        stream: &Stream,
        disabled: &MediaDescription,
        offered: Option<&MediaDescription>,
    ) -> Result<PeerStream, SdpError> {
        let is_as_offered = offered
            .is_none_or(|offered| offered.kind == stream.kind && offered.media == stream.media);
        if !stream.is_active() || !is_as_offered || index >= usize::from(MAX_STREAMS) {
            return Err(SdpError::NoStream);
        }
        let ours = offered.map(|offered| &offered.transport);
        let (mut transport, keys) =
            transport::accept(self.party, stream, self.before.get(index), ours)?;
        stream.check_address()?;
        transport.mid.clone_from(&disabled.transport.mid);

        let mut formats = codecs::read(stream, &self.party.media.policy, &self.privacy);
        let mut lines =
            self.privacy.lines(&stream.bandwidths, &stream.attributes, &codecs::numbers(stream));
        let mut budget = MAX_STREAM_BYTES;
        formats.retain(|format| fits(&mut budget, format.stored_bytes()));
        budget += MAX_SESSION_BYTES;
        lines.retain(|line| fits(&mut budget, line.len()));
        let mut direction = stream.direction();
        if let Some(offered) = offered {
            formats = codecs::accepted(formats, &offered.formats);
            direction = direction.against(offered.direction);
        }
        if stream.is_rtp() && !formats.iter().any(codecs::is_codec) {
            return Err(SdpError::NoCodec);
        }
        let remote = Remote {
            rtp: stream.address().map(|address| SocketAddr::new(address, stream.port)),
            rtcp: rtcp_address(stream),
            ice_user: transport::ice_user(stream).filter(|_| transport.ice == Ice::Lite),
            keys,
        };
        let kind = stream.kind;
        let description =
            MediaDescription { kind, transport, formats, lines, direction, ..disabled.clone() };
        Ok(PeerStream { description, unused: Vec::new(), remote: Ok(remote) })
    }
}

/// Takes an item from a budget of bytes, if enough is left.
fn fits(budget: &mut usize, bytes: usize) -> bool {
    let left = budget.checked_sub(bytes);
    *budget = left.unwrap_or(*budget);
    left.is_some()
}

/// Returns where RTCP is sent without multiplexing (RFC 3605).
fn rtcp_address(stream: &Stream) -> Option<SocketAddr> {
    let mut fields = stream.value("rtcp").unwrap_or_default().split(' ');
    let port = fields.next().and_then(|field| field.parse::<u16>().ok());
    let port = port.or_else(|| stream.port.checked_add(1))?;
    let address = fields.nth(2).map_or_else(|| stream.address(), description::address)?;
    stream.is_rtp().then(|| SocketAddr::new(address, port))
}
