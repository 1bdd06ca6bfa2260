//! The relay as an RFC 3264 endpoint in one dialog.
//!
//! Invariant: the session version increases by one exactly when our description differs from the
//! previous one, whether or not the peer has accepted that.

use std::net::{Ipv4Addr, SocketAddr};

use holdline_model::media::{
    CallMedia, Direction, MAX_STREAMS, MediaPolicy, Payload, SrtpMode, StreamKind,
};
use holdline_model::negotiation::{
    Agreement, Carrier, DialogId, Format, Ice, LocalBody, LocalSdp, MediaDescription, Negotiation,
    Offerer, PeerStream, RemoteKeys, SdpError,
};
use holdline_model::{CallRecord, LegId, Phase};

use crate::content::Content;
use crate::description::Description;
use crate::party::Party;
use crate::peer::{self, PeerSdp};
use crate::privacy::Privacy;
use crate::{codecs, transcoding, transport};

/// Changes the [`Negotiation`] of one dialog in media that is about to be proposed. Once that is
/// committed, [`crate::describe`] returns the SDP of each [`Carrier`].
///
/// The [`Content`] of an offer or answer may be another party's, or the switch's own.
#[derive(Debug)]
pub struct Negotiator<'a> {
    party: Party<'a>,
    anchor: SocketAddr,
    state: &'a mut Negotiation,
    /// Whether the peer's audio is transcoded at present. That goes on whatever the settings are now.
    is_transcoded: bool,
}

impl<'a> Negotiator<'a> {
    /// Selects a dialog, and creates its state if it has none. An early dialog begins with that of its
    /// INVITE. Returns `None` if the leg has left.
    pub fn new(record: &'a CallRecord, media: &'a mut CallMedia, dialog: DialogId) -> Option<Self> {
        let other = match (dialog.leg, dialog.fork) {
            (LegId::Inbound, Some(fork)) => Some(LegId::Outbound(fork.attempt)),
            (LegId::Outbound(_), Some(_)) => Some(LegId::Inbound),
            (leg, None) => record.opposite(leg),
        };
        let other = other.and_then(|leg| media.negotiation(DialogId { leg, ..dialog }));
        let both = media.negotiation(dialog).zip(other);
        let is_transcoded = both.is_some_and(|(own, other)| transcoding::is_between(own, other));
        let CallMedia { anchor, legs, negotiations, .. } = media;
        let party = Party { record, media: legs.iter().find(|leg| leg.leg == dialog.leg)? };
        if negotiations.iter().all(|state| state.dialog != dialog) {
            let base = negotiations.iter().find(|state| state.dialog == DialogId::from(dialog.leg));
            let state = base.cloned().unwrap_or_else(|| Negotiation::new(dialog));
            negotiations.push(Negotiation { dialog, ..state });
        }
        let state = negotiations.iter_mut().find(|state| state.dialog == dialog)?;
        Some(Self { party, anchor: *anchor, state, is_transcoded })
    }

    /// Returns the state of the dialog.
    #[must_use]
    pub fn state(&self) -> &Negotiation {
        self.state
    }

    /// Makes an offer. Nothing is agreed until [`Self::accept`] has its answer.
    pub fn offer(&mut self, carrier: Carrier, content: &Content) {
        let known = self.state.in_effect().map_or(&[][..], |sdp| &sdp.body.streams[..]);
        // After a transfer, the new party may have fewer streams. None may be removed (section 8).
        let removed = known.iter().skip(content.streams.len()).map(|(_, stream)| stream.disabled());
        let streams = content.streams.iter().enumerate();
        let streams = streams.map(|(index, source)| {
            let formats = self.transcoded(carrier, content, index);
            self.offered(index, source, formats.unwrap_or_else(|| self.formats(index, source)))
        });
        let body = self.body(content, streams.chain(removed).collect());
        self.send(carrier, body);
        self.prune();
    }

    /// Records the peer's answer to the offer that `carrier` had. It may replace an earlier answer to the
    /// same offer, but not the result of a later one.
    pub fn accept(&mut self, carrier: Carrier, answer: &[u8]) {
        let agreed = self.state.agreed.as_ref().map(|agreed| agreed.version);
        let offer = self.state.carried_by(carrier).filter(|offer| agreed <= Some(offer.version));
        let Some(offer) = offer else { return };
        let version = offer.version;
        let PeerSdp { lines, streams } =
            PeerSdp::answer(self.party, self.state.streams(), answer, &offer.body);
        self.agree(Agreement { offerer: Offerer::Switch, carrier, version, lines, streams });
    }

    /// Records the keys in an offer of the peer whose answer depends on another party.
    pub fn note_keys(&mut self, offer: &[u8]) {
        let Ok(peer) = PeerSdp::offer(self.party, self.state.streams(), offer) else { return };
        let streams = peer.streams.into_iter().take(self.state.streams().len());
        let keys =
            |stream: PeerStream| stream.remote.map_or(RemoteKeys::None, |remote| remote.keys);
        self.state.offered_keys = streams.map(keys).collect();
    }

    /// Answers the peer's offer with what it has in common with `content`. A malformed offer is ignored.
    pub fn answer(&mut self, carrier: Carrier, offer: &[u8], content: &Content) {
        let Ok(PeerSdp { lines, mut streams }) =
            PeerSdp::offer(self.party, self.state.streams(), offer)
        else {
            return;
        };
        let is_audio = |stream: &PeerStream| stream.description.kind == Some(StreamKind::Audio);
        let audio = streams.iter().position(is_audio);
        let first = audio.filter(|_| content.is_own).unwrap_or(0);
        let mut ours = Vec::new();
        for (index, theirs) in streams.iter_mut().enumerate() {
            let source = index.checked_sub(first).and_then(|index| content.streams.get(index));
            let substitute = source
                .filter(|_| audio == Some(index))
                .and_then(|source| self.substitute(content, source, &theirs.description));
            let source = substitute.as_ref().or(source);
            ours.push(match self.answered(index, source, &theirs.description) {
                Ok(answer) => {
                    narrow(theirs, &answer);
                    answer
                }
                Err(error) => {
                    let error = theirs.remote.as_ref().err().copied().unwrap_or(error);
                    *theirs = peer::unused(theirs.description.disabled(), error);
                    theirs.description.clone()
                }
            });
        }
        let body = self.body(content, ours);
        let version = self.send(carrier, body);
        self.agree(Agreement { offerer: Offerer::Peer, carrier, version, lines, streams });
    }

    /// Rejects all streams of an offer of which the other party could be offered none. Each that the peer
    /// has wanted is then a [`crate::fault`].
    pub fn reject(&mut self, carrier: Carrier, offer: &[u8]) {
        let Ok(PeerSdp { lines, mut streams }) =
            PeerSdp::offer(self.party, self.state.streams(), offer)
        else {
            return;
        };
        for theirs in &mut streams {
            let error = theirs.remote.as_ref().err().copied().unwrap_or(SdpError::NoCodec);
            *theirs = peer::unused(theirs.description.disabled(), error);
        }
        let ours = streams.iter().map(|stream| stream.description.clone()).collect();
        let body = self.body(&Content::of_streams(Vec::new()), ours);
        let version = self.send(carrier, body);
        self.agree(Agreement { offerer: Offerer::Peer, carrier, version, lines, streams });
    }

    /// Lets a message repeat our agreed description, or else our latest, unless it already has one.
    pub fn repeat(&mut self, carrier: Carrier) {
        let repeated = self.state.in_effect().or(self.state.sent.last()).map(|sdp| sdp.version);
        let repeated = repeated.filter(|_| self.state.carried_by(carrier).is_none());
        if let Some(sdp) = self.state.sent.iter_mut().find(|sdp| Some(sdp.version) == repeated) {
            sdp.carriers.push(carrier);
        }
    }

    /// Takes over a dialog with direct media. The peer's transport and payload types stay, and our
    /// descriptions continue the origin of the last one that it was sent.
    pub fn adopt(&mut self) {
        let Some(leg) = self.party.record.leg(self.party.id()) else { return };
        let Ok(peer) = PeerSdp::offer(self.party, &[], &leg.sdp.remote) else { return };
        let told = Description::stored(&leg.sdp.local);
        let privacy = Privacy::of(&told);
        for (index, stream) in told.streams.iter().take(MAX_STREAMS.into()).enumerate() {
            let formats = codecs::read(stream, &MediaPolicy::default(), &privacy);
            codecs::remember(&mut self.state.payload_map, index, &formats);
        }
        let streams = peer.streams.into_iter().map(|stream| stream.description).collect();
        let own = Content::of_streams(streams);
        self.answer(Carrier::Offer(0), &leg.sdp.remote, &own.with_direction(Direction::BOTH));
        let Some((sdp, agreed)) = self.state.sent.last_mut().zip(self.state.agreed.as_mut()) else {
            return;
        };
        // The peer has never seen this description, so the next one must count as a change.
        sdp.body.address = Ipv4Addr::UNSPECIFIED.into();
        if let [user, id, version, address @ ..] = told.origin.as_slice()
            && address.len() == 3
            && told.origin.iter().all(|field| field.len() <= 255)
            && let Ok(version) = version.parse::<u64>()
        {
            sdp.version = version;
            agreed.version = version;
            self.state.origin = Some(Box::new([format!("{user} {id}"), address.join(" ")]));
        }
    }

    fn may_transcode(&self, content: &Content) -> bool {
        content.may_transcode && !self.party.media.policy.never_transcodes
    }

    /// Returns the formats of our offer for a stream, if the peer may have none of the other party's codecs.
    fn transcoded(&self, carrier: Carrier, content: &Content, index: usize) -> Option<Vec<Format>> {
        let is_audio = |stream: &MediaDescription| stream.kind == Some(StreamKind::Audio);
        content.streams.iter().position(is_audio).filter(|first| *first == index)?;
        let source = content.streams.get(index)?;
        transcoding::decodable(&source.formats).next()?;
        let agreed = self.state.streams().get(index).filter(|stream| is_audio(&stream.description));
        let in_use = agreed.map_or(&[][..], |stream| &stream.description.formats[..]);
        let unused = agreed.map_or(&[][..], |stream| &stream.unused[..]);
        if [in_use, unused].iter().any(|known| transcoding::have_common(&source.formats, known)) {
            return None;
        }
        if self.is_transcoded && self.party.record.joining().is_none() {
            // A refresh or a hold must not change the codec.
            let mut formats = self.state.in_effect()?.body.streams.get(index)?.1.formats.clone();
            let has_events = source.formats.iter().any(codecs::is_event);
            formats.retain(|format| has_events || !codecs::is_event(format));
            return Some(formats);
        }
        let policy = &self.party.media.policy;
        let is_forbidden = !codecs::offer(source, policy, &[]).iter().any(codecs::is_codec);
        let is_needed = is_forbidden
            || match &self.state.agreed {
                None => self.party.is_reoffered(),
                // A peer may reject the other party's offer, but its rejection of ours fails a transfer.
                // Nearly every peer has G.711, which its answers do not show.
                Some(agreed) => {
                    matches!(carrier, Carrier::Offer(_))
                        && (agreed.offerer == Offerer::Peer
                            || self.is_transcoded
                            || self.party.is_reoffered()
                            || !source.formats.iter().any(codecs::is_g711))
                }
            };
        if !is_needed || !self.may_transcode(content) {
            return None;
        }
        let mut added = transcoding::additions(&source.formats, policy);
        if transcoding::decodable(in_use).next().is_some() {
            added.retain(|format| codecs::has_format(in_use, format));
        }
        Some(self.formats(index, &transcoding::extended(source, added)))
    }

    /// Returns what replaces the other party's audio in our answer, if it must be transcoded.
    fn substitute(
        &self,
        content: &Content,
        source: &MediaDescription,
        offered: &MediaDescription,
    ) -> Option<MediaDescription> {
        let is_needed = (self.is_transcoded || self.may_transcode(content))
            && !transcoding::have_common(&source.formats, &offered.formats);
        transcoding::decodable(&source.formats).next().filter(|_| is_needed)?;
        let agreed = transcoding::audio_of(self.state);
        let agreed = agreed.map_or(&[][..], |(_, stream)| &stream.description.formats[..]);
        transcoding::substitute(source, &offered.formats, agreed, &self.party.media.policy)
    }

    /// Returns the formats of another party's stream that the peer can be offered.
    fn formats(&self, index: usize, source: &MediaDescription) -> Vec<Format> {
        let map = self.state.payload_map.iter().filter(|known| usize::from(known.0) == index);
        let map: Vec<Payload> = map.map(|known| known.1).collect();
        let mut formats = codecs::offer(source, &self.party.media.policy, &map);
        if let Some((_, ours)) = self.state.in_effect().and_then(|sdp| sdp.body.streams.get(index))
        {
            codecs::keep_law(&mut formats, &source.formats, &ours.formats);
        }
        formats
    }

    /// Returns our offer for one stream.
    fn offered(
        &self,
        index: usize,
        source: &MediaDescription,
        formats: Vec<Format>,
    ) -> MediaDescription {
        let is_usable = match source.kind {
            Some(StreamKind::Audio | StreamKind::OtherRtp) => formats.iter().any(codecs::is_codec),
            Some(StreamKind::Opaque) => self.party.srtp() != SrtpMode::Required,
            None => false,
        };
        let transport = transport::offer(self.party, self.state, index, source);
        let offer = MediaDescription { transport, ..with_formats(source, formats) };
        if is_usable && self.port(index).is_some() { offer } else { offer.disabled() }
    }

    /// Returns our answer for one stream.
    fn answered(
        &self,
        index: usize,
        source: Option<&MediaDescription>,
        offered: &MediaDescription,
    ) -> Result<MediaDescription, SdpError> {
        let is_alike = |source: &&MediaDescription| {
            source.kind.is_some() && source.kind == offered.kind && source.media == offered.media
        };
        let source = source.filter(is_alike).filter(|_| self.port(index).is_some());
        let source = source.ok_or(SdpError::NoStream)?;
        let formats = codecs::answer(source, &offered.formats, &self.party.media.policy);
        if offered.kind != Some(StreamKind::Opaque) && !formats.iter().any(codecs::is_codec) {
            return Err(SdpError::NoCodec);
        }
        Ok(MediaDescription {
            transport: offered.transport.clone(),
            lines: source.lines.clone(),
            direction: source.direction.against(offered.direction),
            ..with_formats(offered, formats)
        })
    }

    fn port(&self, index: usize) -> Option<u16> {
        self.party.media.ports.get(index).copied()
    }

    fn body(&self, content: &Content, streams: Vec<MediaDescription>) -> LocalBody {
        let has_ice = streams.iter().any(|stream| stream.transport.ice == Ice::Lite);
        let with_port = |(index, stream): (usize, MediaDescription)| {
            (self.port(index).filter(|_| stream.kind.is_some()).unwrap_or(0), stream)
        };
        LocalBody {
            address: self.party.media.advertised.to_canonical(),
            anchor: has_ice.then_some(self.anchor),
            lines: content.lines.clone(),
            streams: streams.into_iter().enumerate().map(with_port).collect(),
        }
    }

    /// Records a description of ours, and returns its version.
    fn send(&mut self, carrier: Carrier, body: LocalBody) -> u64 {
        let record = self.party.record;
        let is_set_up =
            record.phase == Phase::Confirmed && record.dialog(self.party.id()).is_some();
        let is_over = |earlier: Carrier| {
            let is_initial =
                matches!(earlier, Carrier::Invite | Carrier::Provisional | Carrier::Success);
            carrier.supersedes(earlier) || (is_set_up && is_initial)
        };
        for sdp in &mut self.state.sent {
            sdp.carriers.retain(|earlier| !is_over(*earlier));
        }
        if let Some(last) = self.state.sent.last_mut().filter(|last| last.body == body) {
            last.carriers.push(carrier);
            return last.version;
        }
        for (index, (_, stream)) in body.streams.iter().enumerate() {
            codecs::remember(&mut self.state.payload_map, index, &stream.formats);
        }
        // Some callers ignore the SDP of a further early dialog unless its version is higher.
        let previous = self.state.sent.last().map_or(record.step.0.into(), |last| last.version);
        let version = previous.wrapping_add(1);
        self.state.sent.push(LocalSdp { version, carriers: vec![carrier], body });
        version
    }

    fn agree(&mut self, agreement: Agreement) {
        for (index, stream) in agreement.streams.iter().enumerate() {
            codecs::remember(&mut self.state.payload_map, index, &stream.unused);
            codecs::remember(&mut self.state.payload_map, index, &stream.description.formats);
        }
        self.state.agreed = Some(agreement);
        self.state.offered_keys = Vec::new();
        self.prune();
    }

    /// Drops the descriptions that are neither in effect nor sent again. The latest always has a carrier.
    /// The last one with RTP stays too, because audio that returns after T.38 needs its transport.
    fn prune(&mut self) {
        let agreed = self.state.agreed.as_ref().map(|agreed| agreed.version);
        let kept = [agreed, transport::last_rtp(self.state).map(|(version, _)| version)];
        self.state.sent.retain(|sdp| !sdp.carriers.is_empty() || kept.contains(&Some(sdp.version)));
    }
}

/// Returns a stream with other formats.
fn with_formats(stream: &MediaDescription, formats: Vec<Format>) -> MediaDescription {
    let first = formats.first().map(|format| format.payload.number.to_string());
    MediaDescription {
        listed: first.unwrap_or_else(|| stream.listed.clone()),
        formats,
        ..stream.clone()
    }
}

/// Reduces the peer's offer for a stream to what our answer has accepted.
fn narrow(theirs: &mut PeerStream, answer: &MediaDescription) {
    let description = &mut theirs.description;
    let rank = |format: &Format| {
        answer.formats.iter().position(|ours| ours.payload.number == format.payload.number)
    };
    theirs.unused = description.formats.extract_if(.., |format| rank(format).is_none()).collect();
    description.formats.sort_by_key(rank);
    description.direction = description.direction.against(answer.direction);
}
