//! What the relay does for a call, derived from the same SDP that the peers' descriptions are.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use holdline_model::media::{
    CallMedia, Endpoint, Learned, MAX_STREAMS, MediaPolicy, MediaState, Security, Session,
    StreamKind,
};
use holdline_model::{CallRecord, LegId, Side, is_private};
use sha2::{Digest as _, Sha256};

use crate::codecs::Payloads;
use crate::description::{self, Description, Direction, Stream};
use crate::keys::{MediaKeys, StreamKeys};
use crate::party::{Party, current_sdp};
use crate::transport::{self, Keying, Protection, Transport};
use crate::{Offered, SdpError};

/// The lowest port that SDP may name. Those below belong to services, such as DNS.
const MIN_REMOTE_PORT: u16 = 1024;

/// How long a peer may send no packet while no request reaches it. Its call then ends within 35 s of a BYE
/// that went to a lost address.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the session of a call, or `None` if the call has ended or is not relayed.
#[must_use]
pub fn session(record: &CallRecord, learned: MediaState, keys: &MediaKeys) -> Option<Session> {
    let media = record.media.as_deref().filter(|_| record.end.is_none())?;
    let legs = media
        .legs
        .iter()
        .filter(|media| record.leg(media.leg).is_some_and(|leg| !leg.is_leaving()));
    let peers: Vec<_> = legs.map(|media| Peer::new(Party { record, media })).collect();
    let mut endpoints = Vec::new();
    for peer in &peers {
        let partner = peers.iter().find(|other| Some(other.party.id()) == peer.partner);
        for (stream, port) in (0..MAX_STREAMS).zip(&peer.party.media.ports) {
            let mut endpoint = peer.endpoint(stream, *port, keys);
            let is_alike = |other: &&Peer<'_>| other.kind(stream.into()) == endpoint.kind;
            endpoint.forward_to = partner.filter(is_alike).map(|partner| partner.party.id());
            endpoints.push(endpoint);
        }
    }
    // The packets of one end prove nothing while the other still sends to another address.
    let watched = [media.watched.as_slice(), media.outdated.as_slice()].concat();
    let longest = if media.watched.is_empty() { Duration::MAX } else { UNREACHABLE_TIMEOUT };
    let timeout = media.timeout.filter(|_| expects_packets(record, media, &peers));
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

/// Returns whether digits for a leg can be played as RTP events (RFC 4733).
#[must_use]
pub fn receives_events(record: &CallRecord, leg: LegId) -> bool {
    let Some(peer) = Party::of(record, leg).map(Peer::new) else { return false };
    (0..peer.party.media.ports.len()).any(|index| {
        peer.negotiated(index).is_some() && peer.payloads(index).receives_events.is_some()
    })
}

/// Returns the end whose SDP leaves a relayed call without any stream, and why. Returns `None` while
/// an end has sent no SDP, and if both have disabled all streams.
#[must_use]
pub fn unusable(record: &CallRecord) -> Option<(Side, SdpError)> {
    let peer = |side| {
        let leg = record.connected_end(side)?.id;
        Party::of(record, leg).filter(|_| !current_sdp(record, leg).is_empty()).map(Peer::new)
    };
    let ends = [peer(Side::Caller)?, peer(Side::Callee)?];
    let mut first = None;
    for index in 0..usize::from(MAX_STREAMS) {
        let fault = |side: Side| Some((side, side.of(&ends).check(index).err()?));
        match Side::BOTH.map(fault) {
            [None, None] => return None,
            [Some((_, SdpError::NoStream)), Some((_, SdpError::NoStream))] => {}
            // One end is told that a stream is rejected if the other's is at fault.
            [Some((_, SdpError::NoStream)), Some(fault)] => first = first.or(Some(fault)),
            [caller, callee] => first = first.or(caller).or(callee),
        }
    }
    first
}

/// Returns whether silence means that the call is dead.
fn expects_packets(record: &CallRecord, media: &CallMedia, peers: &[Peer<'_>]) -> bool {
    let is_talking = |end: &Option<LegId>| {
        let Some(peer) = peers.iter().find(|peer| Some(peer.party.id()) == *end) else {
            return false;
        };
        let active = || peer.own.streams.iter().filter(|stream| stream.is_active());
        let is_held = |stream: &Stream| {
            stream.kind == Some(StreamKind::Audio) && stream.direction() != Direction::BOTH
        };
        active().next().is_some() && !active().any(is_held)
    };
    record.answer.is_some()
        && !record.is_dialing()
        && record.vacant_end().is_none()
        && !record.is_held_by_order()
        && media.outdated.is_empty()
        && record.ends.iter().all(is_talking)
}

/// One leg with both sides of its last exchange.
struct Peer<'a> {
    party: Party<'a>,
    partner: Option<LegId>,
    own: Description,
    /// The other party's description, from which ours was written.
    told: Description,
    told_policy: Option<&'a MediaPolicy>,
}

impl<'a> Peer<'a> {
    fn new(party: Party<'a>) -> Self {
        let told = party.told();
        Self {
            party,
            partner: party.partner(),
            own: Description::stored(&current_sdp(party.record, party.id())),
            told: Description::stored(&told),
            told_policy: party.policy_of_author(&told),
        }
    }

    fn kind(&self, index: usize) -> StreamKind {
        let stream = self.own.streams.get(index).or_else(|| self.told.streams.get(index));
        stream.and_then(|stream| stream.kind).unwrap_or(StreamKind::Audio)
    }

    /// Returns the transport of our first offer.
    fn first_offer(&self, index: usize) -> Option<Transport> {
        let source = self.told.streams.get(index)?;
        Some(Transport::offer(&self.party, &Description::default(), index, source))
    }

    /// Returns the peer's stream and what was agreed for it, or `None` if it must be blocked.
    fn negotiated(&self, index: usize) -> Option<(&Stream, Transport, Protection)> {
        let stream = self.own.streams.get(index).filter(|stream| stream.is_active())?;
        let mut transport = Transport::answer(stream, self.party.srtp()).ok()?;
        let mut protection = transport::protection(stream, self.party.srtp()).ok()?;
        let Some(offer) = self.first_offer(index).filter(|_| self.party.has_answered_first_offer())
        else {
            return Some((stream, transport, protection));
        };
        // An answer cannot add what was not offered.
        transport.has_ice &= offer.has_ice;
        transport.rtcp_mux &= offer.rtcp_mux;
        if offer.keying == Keying::Plain && transport::offered(stream) == Offered::BestEffort {
            protection = Protection::Plain;
        }
        let is_match = match (offer.keying, &protection) {
            (Keying::SdesOffer(offer), Protection::Sdes(peer)) => {
                offer.iter().any(|crypto| crypto.suite == peer.crypto.suite)
            }
            (Keying::Plain, Protection::Plain) | (Keying::Dtls { .. }, Protection::Dtls { .. }) => {
                true
            }
            _ => false,
        };
        is_match.then_some((stream, transport, protection))
    }

    /// Checks that the relay can exchange the packets of a stream with the peer.
    fn check(&self, index: usize) -> Result<(), SdpError> {
        let stream = self.own.streams.get(index).filter(|stream| stream.is_active());
        let stream = stream.ok_or(SdpError::NoStream)?;
        let mismatch = match transport::protection(stream, self.party.srtp())? {
            Protection::Plain => SdpError::Unencrypted,
            Protection::Sdes(_) | Protection::Dtls { .. } => SdpError::NoCryptoSuite,
        };
        self.negotiated(index).ok_or(mismatch)?;
        stream.check_address()
    }

    fn payloads(&self, index: usize) -> Payloads {
        let Some(own) = self.own.streams.get(index) else { return Payloads::default() };
        let any = MediaPolicy::default();
        let other = self.told.streams.get(index).filter(|stream| stream.kind == own.kind);
        let other = other.map(|stream| (stream, self.told_policy.unwrap_or(&any)));
        Payloads::agreed(own, &self.party.media.policy, other)
    }

    /// Returns an endpoint that forwards nowhere.
    fn endpoint(&self, stream: u8, port: u16, keys: &MediaKeys) -> Endpoint {
        let index = usize::from(stream);
        let leg = self.party.id();
        let keys = StreamKeys { keys, record: self.party.record, leg, stream: index };
        let local = SocketAddr::new(self.party.media.address, port);
        let Payloads { receives, sends, sends_events, receives_events } = self.payloads(index);
        let flow = self.party.flow();
        // A link to another call lists all our hosts, but needs only the ports of their relays.
        let is_link = flow.peer == flow.local;
        let networks = if is_link { Vec::new() } else { self.party.media.policy.networks.clone() };
        let mut endpoint = Endpoint {
            leg,
            stream,
            kind: self.kind(index),
            local,
            path: hash(&local.to_string()),
            remote: None,
            remote_rtcp: None,
            rtcp_mux: false,
            sources: Vec::new(),
            latching: self.party.media.policy.latching,
            flow,
            networks,
            ice: None,
            security: Security::Blocked,
            receives,
            sends,
            sends_events,
            receives_events,
            forward_to: None,
        };
        let Some((own, transport, protection)) = self.negotiated(index) else {
            // The peer's checks may overtake its answer.
            if let Some(offer) = self.first_offer(index).filter(|_| self.own.streams.is_empty()) {
                endpoint.ice = offer.has_ice.then(|| keys.ice());
                endpoint.rtcp_mux = offer.rtcp_mux;
            }
            return endpoint;
        };
        endpoint.rtcp_mux = transport.rtcp_mux;
        endpoint.security = match protection {
            Protection::Plain => Security::Plain,
            Protection::Sdes(peer) => Security::Sdes(peer.keys(&keys)),
            Protection::Dtls { is_client, peer } => {
                Security::Dtls { is_client, peer, certificate: keys.certificate() }
            }
        };
        let address = own.address().filter(|address| self.is_permitted(*address));
        endpoint.sources = [self.party.sip_source()].into_iter().chain(address).collect();
        endpoint.sources.dedup();
        if transport.has_ice {
            // Only a new user name restarts ICE. The address changes whenever a browser has found a
            // better default candidate, and that must not void the latch.
            endpoint.path =
                hash(&format!("{local} {}", own.value("ice-ufrag").unwrap_or_default()));
            endpoint.ice = Some(keys.ice());
        } else {
            endpoint.path = hash(&format!("{local} {} {}", own.host, own.port));
            endpoint.remote = self.destination(own.address(), Some(own.port));
            endpoint.remote_rtcp = self.rtcp_destination(own);
        }
        endpoint
    }

    /// Returns where RTCP is sent without multiplexing (RFC 3605).
    fn rtcp_destination(&self, own: &Stream) -> Option<SocketAddr> {
        let mut fields = own.value("rtcp").unwrap_or_default().split(' ');
        let port =
            fields.next().and_then(|field| field.parse().ok()).or_else(|| own.port.checked_add(1));
        let address = fields.nth(2).map_or_else(|| own.address(), description::address);
        self.destination(address, port).filter(|_| own.is_rtp())
    }

    fn destination(&self, address: Option<IpAddr>, port: Option<u16>) -> Option<SocketAddr> {
        let (address, port) = address.zip(port)?;
        let is_reachable = address.is_ipv4() == self.party.media.address.to_canonical().is_ipv4();
        (is_reachable && port >= MIN_REMOTE_PORT && self.is_permitted(address))
            .then_some(SocketAddr::new(address, port))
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
