//! What our offer or answer is made from: the media of another party, or of the switch itself.

use holdline_model::media::{CallMedia, Direction, DtmfMode, MediaPolicy, StreamKind};
use holdline_model::negotiation::{
    DialogId, Format, MediaDescription, Offerer, PeerStream, StreamTransport,
};
use holdline_model::{CallRecord, LegId};

use crate::codecs;
use crate::description::Description;
use crate::party::Party;
use crate::peer::PeerSdp;
use crate::privacy::is_precondition;

/// The streams, formats and directions that a peer is to get. It has no addresses or keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Content {
    pub(crate) lines: Vec<String>,
    pub(crate) streams: Vec<MediaDescription>,
    /// Whether it is the switch's own audio, which answers that of an offer in whatever place.
    pub(crate) is_own: bool,
    /// Whether its party allows transcoding.
    pub(crate) may_transcode: bool,
}

impl Content {
    /// Returns audio of the switch itself, with events and the codecs that have these encoding names.
    /// Names that have no usual `a=rtpmap` are skipped.
    #[must_use]
    pub fn audio(names: &[impl AsRef<str>]) -> Self {
        let mut formats: Vec<_> =
            names.iter().filter_map(|name| codecs::named(name.as_ref())).collect();
        codecs::add_events_for_all(&mut formats);
        let audio = MediaDescription {
            media: "audio".to_owned(),
            kind: Some(StreamKind::Audio),
            transport: StreamTransport::plain("RTP/AVP"),
            listed: "0".to_owned(),
            formats,
            lines: Vec::new(),
            direction: Direction::BOTH,
        };
        Self { lines: Vec::new(), streams: vec![audio], is_own: true, may_transcode: false }
    }

    /// Returns audio of the switch itself, with all codecs that it can play.
    #[must_use]
    pub fn own() -> Self {
        Self::audio(&["PCMU", "PCMA", "G722", "OPUS"])
    }

    /// Returns the switch's own audio in the first codec of this offer that it can play, if there is one.
    #[must_use]
    pub fn own_answer(&self) -> Option<Self> {
        let audio = self.streams.iter().find(|stream| stream.kind == Some(StreamKind::Audio))?;
        let format = audio.formats.iter().find(|format| format.payload.is_decodable())?;
        Some(Self::audio(&[format.name()]))
    }

    /// Returns what the peer of a dialog offers in `sdp`. Returns `None` if that is malformed, or the leg
    /// has left.
    #[must_use]
    pub fn offered(
        record: &CallRecord,
        media: &CallMedia,
        dialog: DialogId,
        sdp: &[u8],
    ) -> Option<Self> {
        let party = Party { record, media: media.leg(dialog.leg)? };
        let before = media.negotiation(dialog).map_or(&[][..], |state| state.streams());
        let PeerSdp { lines, streams } = PeerSdp::offer(party, before, sdp).ok()?;
        let streams = without_alternatives(&streams, before);
        Some(Self::of_party(lines, streams, &party.media.policy).for_recording(record))
    }

    /// Returns what the peer of a dialog has agreed on, if anything.
    #[must_use]
    pub fn agreed(media: &CallMedia, dialog: DialogId) -> Option<Self> {
        let agreed = media.negotiation(dialog)?.agreed.as_ref()?;
        let streams = agreed.streams.iter().map(|stream| stream.description.clone()).collect();
        Some(Self::of_party(agreed.lines.clone(), streams, &media.leg(dialog.leg)?.policy))
    }

    /// Returns what to offer a party that is dialed for a leg's peer: all that the peer is known to
    /// support, with its present codecs first, and without its hold.
    #[must_use]
    pub fn supported(media: &CallMedia, leg: LegId) -> Option<Self> {
        let agreed = media.negotiation(leg)?.agreed.as_ref()?;
        let policy = &media.leg(leg)?.policy;
        let used = agreed.streams.iter().rposition(|stream| stream.remote.is_ok())?;
        let streams = agreed.streams.iter().take(used + 1).map(|stream| {
            let mut description = stream.description.clone();
            description.formats.extend_from_slice(&stream.unused);
            // The new party would wait for an UPDATE that never comes.
            description.lines.retain(|line| !is_precondition(line));
            // An answer shows only what the peer prefers, and nearly every peer has G.711.
            if agreed.offerer == Offerer::Switch && description.kind == Some(StreamKind::Audio) {
                codecs::add_g711(&mut description.formats, policy);
            }
            description
        });
        let content = Self::of_party(agreed.lines.clone(), streams.collect(), policy);
        Some(content.with_direction(Direction::BOTH))
    }

    fn of_party(
        lines: Vec<String>,
        mut streams: Vec<MediaDescription>,
        policy: &MediaPolicy,
    ) -> Self {
        // Simple peers cannot cope with a second audio line, even a disabled one.
        while let [earlier @ .., last] = streams.as_slice()
            && last.kind.is_none()
            && earlier.iter().any(|other| other.kind.is_some() && other.media == last.media)
        {
            streams.pop();
        }
        // The relay converts between this party's INFO requests and the other's events.
        let audio = streams.iter_mut().filter(|stream| stream.kind == Some(StreamKind::Audio));
        for stream in audio.filter(|_| policy.dtmf == DtmfMode::Info) {
            codecs::add_events(&mut stream.formats);
        }
        Self { lines, streams, is_own: false, may_transcode: !policy.never_transcodes }
    }

    /// Makes the switch's audio stand for that of a party that has not shown its codecs yet.
    #[must_use]
    pub const fn on_behalf_of(mut self, policy: &MediaPolicy) -> Self {
        self.may_transcode = !policy.never_transcodes;
        self
    }

    /// Returns content that belongs to no party.
    pub(crate) const fn of_streams(streams: Vec<MediaDescription>) -> Self {
        Self { lines: Vec::new(), streams, is_own: false, may_transcode: false }
    }

    /// Removes the audio codecs that the switch cannot play.
    #[must_use]
    pub fn playable(mut self) -> Self {
        for stream in self.streams.iter_mut().filter(|one| one.kind == Some(StreamKind::Audio)) {
            stream.formats.retain(|one| one.payload.is_decodable() || !codecs::is_codec(one));
        }
        self
    }

    /// Puts the codecs that the switch can decode first if the call is recorded. If it must be, the others
    /// are removed, and so are further audio streams, which are not recorded.
    #[must_use]
    pub fn for_recording(mut self, record: &CallRecord) -> Self {
        let is_required = record.must_be_recorded();
        let is_recorded = record.is_recorded();
        let is_undecodable = |one: &Format| codecs::is_codec(one) && !one.payload.is_decodable();
        let audio = self.streams.iter_mut().filter(|one| one.kind == Some(StreamKind::Audio));
        for (index, stream) in audio.filter(|_| is_recorded).enumerate() {
            if !is_required {
                stream.formats.sort_by_key(|one| (!codecs::is_codec(one), is_undecodable(one)));
            } else if index > 0 {
                *stream = stream.disabled();
            } else if stream.formats.iter().any(|one| one.payload.is_decodable()) {
                stream.formats.retain(|one| !is_undecodable(one));
            }
        }
        self
    }

    /// Sets the direction of all streams.
    #[must_use]
    pub fn with_direction(mut self, direction: Direction) -> Self {
        self.streams.iter_mut().for_each(|stream| stream.direction = direction);
        self
    }

    /// Turns inactive audio into `sendonly`, as for music on hold (RFC 3264 section 8.4).
    #[must_use]
    pub fn sending_on_hold(mut self) -> Self {
        for stream in self.streams.iter_mut().filter(|one| one.kind == Some(StreamKind::Audio)) {
            stream.direction.sends |= !stream.direction.receives;
        }
        self
    }

    /// Gives each stream the direction that it has in `sdp`.
    #[must_use]
    pub fn with_directions_of(mut self, sdp: &[u8]) -> Self {
        for (stream, model) in self.streams.iter_mut().zip(&Description::stored(sdp).streams) {
            stream.direction = model.direction();
        }
        self
    }

    /// Returns whether any stream is in use.
    #[must_use]
    pub fn has_stream(&self) -> bool {
        self.streams.iter().any(|stream| stream.kind.is_some())
    }
}

/// Returns the streams of an offer. Some phones list each both with and without SRTP, and expect one to be
/// accepted. That is the one which was in use `before`, or else the first. The other is disabled.
fn without_alternatives(offered: &[PeerStream], before: &[PeerStream]) -> Vec<MediaDescription> {
    let all = || offered.iter().map(|stream| &stream.description);
    let is_secure = |stream: &MediaDescription| stream.transport.profile.contains("SAVP");
    let is_new = |index: usize| before.get(index).is_none_or(|stream| stream.remote.is_err());
    let is_alternative = |stream: &MediaDescription| {
        let rivals = all()
            .enumerate()
            .filter(|(_, other)| other.media == stream.media && !other.formats.is_empty());
        let chosen = rivals.min_by_key(|(index, _)| is_new(*index));
        chosen.is_some_and(|(_, chosen)| is_secure(chosen) != is_secure(stream))
    };
    all()
        .map(|stream| if is_alternative(stream) { stream.disabled() } else { stream.clone() })
        .collect()
}
