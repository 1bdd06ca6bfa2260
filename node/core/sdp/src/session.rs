//! What the relay does for a call, from what each leg has agreed on.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use holdline_model::audio::AudioPlan;
use holdline_model::media::{
    CallMedia, Codec, Direction, DtmfMode, Endpoint, Learned, MAX_STREAMS, MediaState, Payload,
    Security, Session, SrtpKeys, StreamKind,
};
use holdline_model::negotiation::{
    Carrier, DialogId, Fork, Ice, Keying, MediaDescription, Negotiation, PeerStream, RemoteKeys,
    SdpError,
};
use holdline_model::{
    CallRecord, Cidr, LegId, LegRecord, LegState, Phase, Side, Target, is_private,
};
use sha2::{Digest as _, Sha256};

use crate::audio::{self, Attached};
use crate::keys::{MediaKeys, StreamKeys};
use crate::party::Party;
use crate::sdes::PeerCrypto;
use crate::{codecs, transcoding};

/// The lowest port that SDP may name. Those below belong to services, such as DNS.
const MIN_REMOTE_PORT: u16 = 1024;

/// How long a peer may send no packet while no request reaches it. Its call then ends within 35 s of a BYE
/// that went to a lost address.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the session of a call, or `None` if the call has ended or is not relayed.
#[must_use]
pub fn session(record: &CallRecord, learned: MediaState, keys: &MediaKeys) -> Option<Session> {
    let media = record.media.as_deref().filter(|_| record.end.is_none())?;
    let attached = attached(record, media);
    let mut plan = audio::plan(record, media, &attached);
    if let Some((plan, seat)) = plan.as_mut().zip(learned.seat.as_deref()) {
        seat.add_to(plan, record);
    }
    let digit_source = plan.as_ref().and_then(|_| record.digit_source());
    let mut endpoints = Vec::new();
    for own in &attached {
        let leg = own.media.leg;
        let peer = Peer::new(record, own);
        let partner = attached.iter().find(|other| Some(other.media.leg) == own.partner);
        let partner = partner.map(|partner| Peer::new(record, partner));
        let audio = own.state.and_then(transcoding::audio_of).map(|(index, _)| index);
        for (stream, port) in (0..MAX_STREAMS).zip(&peer.party.media.ports) {
            let mut endpoint = peer.endpoint(stream, *port, media.anchor, keys);
            let is_alike = |other: &&Peer<'_>| other.kind(stream.into()) == endpoint.kind;
            endpoint.forward_to = partner.as_ref().filter(is_alike).map(|other| other.party.id());
            if audio == Some(stream.into()) {
                endpoint.is_tapped = plan.as_ref().is_some_and(|plan| audio::is_tapped(plan, leg));
                endpoint.reports_digits = digit_source == Some(leg);
            }
            endpoints.push(endpoint);
        }
    }
    // The packets of one end prove nothing while the other still sends to another address.
    let watched = [media.watched.as_slice(), media.outdated.as_slice()].concat();
    let longest = if media.watched.is_empty() { Duration::MAX } else { UNREACHABLE_TIMEOUT };
    let timeout = media.timeout.filter(|_| expects_packets(record, media));
    Some(Session {
        call: record.call,
        moves: media.moves,
        endpoints,
        timeout: timeout.map(|limit| limit.min(longest)),
        watched,
        digits: media.digits.clone(),
        learned: Learned { endpoints: learned.endpoints, quality: learned.quality },
        tunnel: None,
    })
}

/// Returns what the node that relays a call must play, stream and transcode for it, if anything.
#[must_use]
pub fn audio_plan(record: &CallRecord) -> Option<AudioPlan> {
    let media = record.media.as_deref().filter(|_| record.end.is_none())?;
    audio::plan(record, media, &attached(record, media))
}

/// Returns whether the audio between two confirmed dialogs is transcoded.
#[must_use]
pub fn is_transcoded(media: &CallMedia, leg: LegId, other: LegId) -> bool {
    let both = media.negotiation(leg).zip(media.negotiation(other));
    both.is_some_and(|(one, other)| transcoding::is_between(one, other))
}

/// Returns whether a leg's peer has accepted all its streams, at addresses to which the relay may send.
#[must_use]
pub fn is_reachable(record: &CallRecord, leg: LegId) -> bool {
    let Some(media) = record.media.as_deref() else { return false };
    let Some(own) = media.leg(leg) else { return false };
    let peer = Peer { party: Party { record, media: own }, state: media.negotiation(leg) };
    (0..own.ports.len()).all(|index| {
        let address = peer.agreed(index).and_then(|stream| stream.remote.as_ref().ok()?.rtp);
        address.is_some_and(|address| peer.is_destination(address))
    })
}

fn attached<'a>(record: &CallRecord, media: &'a CallMedia) -> Vec<Attached<'a>> {
    let heard = heard(record, media);
    let present =
        media.legs.iter().filter(|own| record.leg(own.leg).is_some_and(|leg| !leg.is_leaving()));
    let attached = present.map(|own| Attached {
        media: own,
        state: current(media, own.leg, heard),
        partner: partner(record, own.leg, heard),
    });
    attached.collect()
}

/// Returns the early dialog whose media the caller hears: the latest (RFC 3960 section 3.1).
fn heard(record: &CallRecord, media: &CallMedia) -> Option<Fork> {
    let of_caller = media.negotiations.iter().filter(|state| state.dialog.leg == LegId::Inbound);
    let agreed = of_caller.filter(|state| state.agreed.is_some());
    let is_open = |fork: &Fork| fork.attempt == Target::SWITCH || record.is_pending(fork.attempt);
    agreed.filter_map(|state| state.dialog.fork).rfind(is_open)
}

/// Returns the leg with which another exchanges packets.
fn partner(record: &CallRecord, id: LegId, heard: Option<Fork>) -> Option<LegId> {
    match heard.map(|fork| LegId::Outbound(fork.attempt)) {
        Some(callee) if id == LegId::Inbound => Some(callee),
        Some(callee) => (id == callee).then_some(LegId::Inbound),
        None => {
            let is_connected =
                |id| record.leg(id).is_some_and(|leg| leg.state == LegState::Connected);
            record.opposite(id).filter(|other| is_connected(id) && is_connected(*other))
        }
    }
}

/// Returns the streams that a leg's peer has agreed on in its confirmed dialog.
fn streams_of(media: &CallMedia, leg: LegId) -> &[PeerStream] {
    media.negotiation(leg).map_or(&[][..], Negotiation::streams)
}

fn has_events(stream: &MediaDescription) -> bool {
    stream.formats.iter().any(codecs::is_event)
}

/// Returns whether digits for a leg can be played as RTP events (RFC 4733).
#[must_use]
pub fn receives_events(record: &CallRecord, leg: LegId) -> bool {
    record.media.as_deref().is_some_and(|media| {
        let state = current(media, leg, heard(record, media));
        state.is_some_and(|state| {
            state.streams().iter().any(|stream| has_events(&stream.description))
        })
    })
}

/// Returns the name of the audio codec that a leg has agreed on, and its SRTP keying: `off`, `sdes`
/// or `dtls`.
#[must_use]
pub fn agreed_audio(record: &CallRecord, leg: LegId) -> Option<(String, &'static str)> {
    let mut streams =
        streams_of(record.media.as_deref()?, leg).iter().map(|stream| &stream.description);
    let audio = streams.find(|stream| stream.kind == Some(StreamKind::Audio))?;
    let keying = match audio.transport.keying {
        Keying::Plain => "off",
        Keying::Sdes(_) => "sdes",
        Keying::Dtls { .. } => "dtls",
    };
    Some((audio.formats.iter().find(|format| codecs::is_codec(format))?.name(), keying))
}

/// Returns why the peer of a dialog has no usable stream, if that is its own doing. It is not if we have
/// disabled all streams, for the other party.
#[must_use]
pub fn fault(state: &Negotiation) -> Option<SdpError> {
    let streams = state.streams();
    if streams.iter().any(|stream| stream.remote.is_ok()) {
        return None;
    }
    let mut errors = streams.iter().filter_map(|stream| stream.remote.as_ref().err().copied());
    let ours = state.in_effect().or(state.sent.last());
    let is_wanted =
        ours.is_some_and(|sdp| sdp.body.streams.iter().any(|(_, stream)| stream.kind.is_some()));
    errors.find(|error| *error != SdpError::NoStream).or(is_wanted.then_some(SdpError::NoStream))
}

/// Returns the end whose SDP leaves a relayed call without any stream, and why. Returns `None` while an
/// answer may still arrive in the caller's ACK, and if an end has offered to disable all streams. Nor is
/// it a fault to decline the other end's later offer, such as one of T.38: that end makes the next.
#[must_use]
pub fn unusable(record: &CallRecord) -> Option<(Side, SdpError)> {
    let media = record.media.as_deref().filter(|_| record.connected_ends().is_some())?;
    Side::BOTH.into_iter().find_map(|side| {
        let state = media.negotiation(record.end_leg(side)?)?;
        let carrier = state.agreed.as_ref().map(|agreed| agreed.carrier);
        let is_complete = carrier.is_some() || record.phase == Phase::Confirmed;
        let is_later = matches!(carrier, Some(Carrier::Request(..) | Carrier::Response(_)));
        let error = fault(state).filter(|_| is_complete)?;
        (error != SdpError::NoStream || !is_later).then_some((side, error))
    })
}

/// Returns whether the peer of `leg` may send something that the peer of `other` cannot receive, or
/// expects events that it will not get. That happens if the switch has made an offer of its own.
#[must_use]
pub fn is_mismatched(media: &CallMedia, leg: LegId, other: LegId) -> bool {
    let uses_info = media.leg(other).is_some_and(|other| other.policy.dtmf == DtmfMode::Info);
    let others = streams_of(media, other);
    let audio = media.negotiation(leg).and_then(transcoding::audio_of).map(|(index, _)| index);
    let transcoded = audio.filter(|_| is_transcoded(media, leg, other));
    let is_stranded = |(index, stream): (usize, &PeerStream)| {
        let own = &stream.description;
        let Some(theirs) = others.get(index).map(|stream| &stream.description) else {
            return own.kind.is_some();
        };
        let is_forwarded = transcoded != Some(index);
        let mut sent = own.formats.iter().filter(|format| is_forwarded && codecs::is_codec(format));
        (own.kind.is_some() && own.kind != theirs.kind)
            || sent
                .any(|format| !theirs.formats.iter().any(|other| codecs::converts(format, other)))
            || (has_events(own) && !has_events(theirs) && !uses_info)
    };
    others.iter().any(|stream| stream.remote.is_ok())
        && streams_of(media, leg).iter().enumerate().any(is_stranded)
}

/// Returns whether silence means that the call is dead.
fn expects_packets(record: &CallRecord, media: &CallMedia) -> bool {
    let is_talking = |leg: &LegRecord| {
        let streams = streams_of(media, leg.id);
        let is_held = |stream: &PeerStream| {
            let MediaDescription { kind, direction, .. } = stream.description;
            kind == Some(StreamKind::Audio) && direction != Direction::BOTH
        };
        streams.iter().any(|stream| stream.remote.is_ok()) && !streams.iter().any(is_held)
    };
    record.answer.is_some()
        && !record.is_dialing()
        && record.needs_audio()
        && !record.is_held_by_order()
        && media.outdated.is_empty()
        && Side::BOTH.into_iter().filter_map(|side| record.connected_end(side)).all(is_talking)
}

/// Returns the state of the dialog whose media a leg's ports carry.
fn current(media: &CallMedia, leg: LegId, heard: Option<Fork>) -> Option<&Negotiation> {
    media.negotiation(DialogId { leg, fork: heard }).or_else(|| media.negotiation(leg))
}

/// One leg with its dialog.
struct Peer<'a> {
    party: Party<'a>,
    state: Option<&'a Negotiation>,
}

impl<'a> Peer<'a> {
    const fn new(record: &'a CallRecord, attached: &Attached<'a>) -> Self {
        Self { party: Party { record, media: attached.media }, state: attached.state }
    }

    /// Returns the peer's side of a stream, if it is in use.
    fn agreed(&self, index: usize) -> Option<&'a PeerStream> {
        self.state?.streams().get(index).filter(|stream| stream.remote.is_ok())
    }

    /// Returns the agreed description of a stream, or else our latest.
    fn description(&self, index: usize) -> Option<&'a MediaDescription> {
        let latest = || Some(&self.state?.sent.last()?.body.streams.get(index)?.1);
        self.agreed(index).map(|stream| &stream.description).or_else(latest)
    }

    fn kind(&self, index: usize) -> StreamKind {
        self.description(index).and_then(|stream| stream.kind).unwrap_or(StreamKind::Audio)
    }

    /// Returns the payload types that the peer may send. It should use our numbers (RFC 3264 section
    /// 5.1), but many use their own, or keep those of an earlier offer.
    fn sends(&self, index: usize, stream: &PeerStream) -> Vec<Payload> {
        let ours = self.state.and_then(|state| state.in_effect()?.body.streams.get(index));
        let ours = ours.into_iter().flat_map(|(_, ours)| &ours.formats);
        let agreed = &stream.description.formats;
        let listed = ours.chain(agreed).chain(&stream.unused).map(|format| format.payload);
        let map = self.state.into_iter().flat_map(|state| &state.payload_map);
        let earlier = map
            .filter(|known| usize::from(known.0) == index)
            .map(|known| known.1)
            .filter(|payload| agreed.iter().any(|format| format.payload.is_same(*payload)));
        let mut sends: Vec<Payload> = Vec::new();
        for payload in listed.chain(earlier) {
            if sends.iter().all(|known| known.number != payload.number) {
                sends.push(payload);
            }
        }
        sends
    }

    /// Returns the keys of the agreed `a=crypto`, and those with its suite that the peer has offered since.
    fn sdes(&self, index: usize, agreed: &str, ours: &StreamKeys<'_>) -> Option<SrtpKeys> {
        let mut keys = PeerCrypto::parse(agreed)?.keys(ours);
        if let Some(RemoteKeys::Sdes(text)) = self.state?.offered_keys.get(index)
            && let Some(offered) = PeerCrypto::parse(&text.0)
            && offered.crypto.suite == keys.suite
        {
            let mut added = offered.keys(ours).remote;
            added.retain(|key| !keys.remote.contains(key));
            keys.remote.extend(added);
        }
        Some(keys)
    }

    /// Returns an endpoint that forwards nowhere.
    fn endpoint(&self, stream: u8, port: u16, anchor: SocketAddr, keys: &MediaKeys) -> Endpoint {
        let index = usize::from(stream);
        let leg = self.party.id();
        let keys = StreamKeys { keys, record: self.party.record, leg, stream: index };
        let local = SocketAddr::new(self.party.media.address, port);
        let flow = self.party.flow();
        // A link to another call lists all our hosts, but needs only the ports of their relays.
        let is_link = flow.peer == flow.local;
        let networks = if is_link { Vec::new() } else { self.party.media.policy.networks.clone() };
        // The peer's checks may overtake its answer.
        let transport = self.description(index).map(|description| &description.transport);
        let has_ice = transport.is_some_and(|transport| transport.ice == Ice::Lite);
        let mut endpoint = Endpoint {
            leg,
            stream,
            kind: self.kind(index),
            local,
            path: hash(&local.to_string()),
            remote: None,
            remote_rtcp: None,
            rtcp_mux: transport.is_some_and(|transport| transport.rtcp_mux),
            sources: Vec::new(),
            latching: self.party.latching(),
            flow,
            networks,
            ice: has_ice.then(|| keys.ice(anchor)),
            security: Security::Blocked,
            direction: Direction::BOTH,
            receives: Vec::new(),
            sends: Vec::new(),
            forward_to: None,
            is_tapped: false,
            reports_digits: false,
        };
        let Some(agreed @ PeerStream { description, remote: Ok(remote), .. }) = self.agreed(index)
        else {
            return endpoint;
        };
        endpoint.security = match &remote.keys {
            RemoteKeys::None => Security::Plain,
            RemoteKeys::Sdes(text) => {
                self.sdes(index, &text.0, &keys).map_or(Security::Blocked, Security::Sdes)
            }
            RemoteKeys::Dtls(peer) => Security::Dtls {
                is_client: matches!(
                    description.transport.keying,
                    Keying::Dtls { is_client: Some(true) }
                ),
                peer: peer.clone(),
                certificate: keys.certificate(),
            },
        };
        endpoint.direction = description.direction;
        endpoint.sends = self.sends(index, agreed);
        endpoint.receives = description.formats.iter().map(|format| format.payload).collect();
        // Digits are played with the first events, which should have the clock of the audio.
        let clock_hz = endpoint.receives.first().map(|payload| payload.clock_hz);
        endpoint.receives.sort_by_key(|payload| {
            payload.codec == Codec::Events && Some(payload.clock_hz) != clock_hz
        });
        let address = remote.rtp.map(|rtp| rtp.ip()).filter(|address| self.is_permitted(*address));
        endpoint.sources = [self.party.sip_source()].into_iter().chain(address).collect();
        endpoint.sources.dedup();
        if self.party.is_user() && !has_ice {
            // The networks of a domain hold the hosts of all its users, who could pose as this one.
            let is_listed =
                |host: &&IpAddr| endpoint.networks.iter().any(|network| network.contains(**host));
            let own = endpoint.sources.iter().filter(is_listed).copied().map(Cidr::host).collect();
            endpoint.networks = own;
        }
        if let Some(user) = remote.ice_user {
            // Only a new user name restarts ICE. The address changes whenever a browser has found a
            // better default candidate, and that must not void the latch.
            endpoint.path = hash(&format!("{local} {user}"));
        } else {
            let named = remote.rtp.map(|rtp| rtp.to_string());
            endpoint.path = hash(&format!("{local} at {}", named.unwrap_or_default()));
            endpoint.remote = remote.rtp.filter(|address| self.is_destination(*address));
            endpoint.remote_rtcp = remote.rtcp.filter(|address| self.is_destination(*address));
        }
        endpoint
    }

    fn is_destination(&self, address: SocketAddr) -> bool {
        address.is_ipv4() == self.party.media.address.to_canonical().is_ipv4()
            && address.port() >= MIN_REMOTE_PORT
            && self.is_permitted(address.ip())
    }

    /// Returns whether the peer may direct packets to an address. Without this check, its SDP could
    /// reach hosts behind our firewall.
    fn is_permitted(&self, address: IpAddr) -> bool {
        let is_broadcast = matches!(address, IpAddr::V4(ip) if ip.is_broadcast());
        let is_unicast = !(address.is_unspecified() || address.is_multicast() || is_broadcast);
        let is_listed =
            self.party.media.policy.networks.iter().any(|network| network.contains(address));
        is_unicast && (address == self.party.sip_source() || is_listed || is_public(address))
    }
}

fn is_public(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(ip) => matches!(ip.octets()[0], 1..=126 | 128..=223) && !is_private(address),
        // Global unicast without 6to4, which like the ranges outside can embed any IPv4 address.
        IpAddr::V6(ip) => matches!(ip.segments()[0], 0x2000 | 0x2001 | 0x2003..=0x3fff),
    }
}

fn hash(text: &str) -> u64 {
    u64::from_be_bytes(Sha256::digest(text).first_chunk().copied().unwrap_or_default())
}
