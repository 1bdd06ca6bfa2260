//! One media description of one leg: validates what its peer sends, and sends to that peer.

use std::net::SocketAddr;
use std::ops::Range;
use std::time::Instant;

use holdline_types::CallId;
use holdline_types::audio::AudioPacket;
use holdline_types::media::{Endpoint, Learned, Observed, Payload, StreamKind};
use rand::RngExt as _;

use crate::budget::Budget;
use crate::context::{Context, Dropped};
use crate::destinations::Access;
use crate::dtmf::{Detector, Player};
use crate::injection::Injector;
use crate::latch::{Claim, Component, Latches, Source, Trust};
use crate::loops::LoopDetector;
use crate::protection::Protection;
use crate::protocol::RejectedSource;
use crate::rtp::{Header, Protocol};
use crate::{payload, rtcp, secure};

/// The packets per second and the burst for audio and T.38. Audio normally has 50 per second.
const AUDIO_RATE: u32 = 500;
/// The same for all video streams of a leg together. It allows about 25 Mbit/s.
const VIDEO_RATE: u32 = 2_500;
/// The same for the packets from new sources that must be authenticated.
const UNVERIFIED_RATE: u32 = 200;

/// A source is reported after this many rejected packets, which is 2 s of audio. Fewer are normal: the
/// previous call on the port may still be sending.
const REJECTIONS_PER_REPORT: u8 = 100;

/// The longest payload of the audio worker that is sent. It is more than Opus allows for 20 ms.
const MAX_INJECTED_BYTES: usize = 1_280;

/// A valid packet from the peer, after decryption.
#[derive(Debug)]
pub(crate) enum Media {
    Rtp {
        header: Header,
        payload: Range<usize>,
        format: Payload,
    },
    /// RTP with a payload type that was not negotiated. It is counted, but not forwarded.
    Unlisted(Header),
    Rtcp,
    Opaque,
}

pub(crate) struct ActiveEndpoint {
    pub(crate) config: Endpoint,
    pub(crate) protection: Protection,
    /// Finds the digits that the other party cannot be forwarded.
    pub(crate) detector: Detector,
    /// Finds the digits for [`Endpoint::reports_digits`].
    pub(crate) presses: Detector,
    pub(crate) player: Player,
    injector: Option<Box<Injector>>,
    /// The sockets of the session, and the SIP sockets of its peers.
    excluded: Vec<SocketAddr>,
    loops: LoopDetector,
    latches: Latches,
    /// Whether a stream of this leg has a committed latch at the host in the SDP, on any path. A fax
    /// gateway that has sent audio may wait for T.38 at a new port before it sends any.
    is_host_heard: bool,
    /// The source of the latest DTLS record. It latches nothing, but the reply must pass its NAT.
    dtls_source: Option<SocketAddr>,
    /// The packets per second that `packets` allows.
    rate: u32,
    packets: Budget,
    unverified: Budget,
    /// Separate from `unverified`, so that a flood from elsewhere cannot keep the peer from latching.
    foreign: Budget,
    /// The candidate for the next [`RejectedSource`], and by how many packets it leads all others.
    rejected: Option<(SocketAddr, u8)>,
}

fn charge(budget: &mut Budget, now: Instant) -> Result<(), Dropped> {
    budget.take(now).ok_or(Dropped::RateLimit)
}

/// Returns the address of one of an endpoint's sockets, if the endpoint needs that socket.
pub(crate) fn socket(config: &Endpoint, component: Component) -> Option<SocketAddr> {
    match component {
        Component::Rtp => Some(config.local),
        Component::Rtcp if config.rtcp_mux || config.kind == StreamKind::Opaque => None,
        Component::Rtcp => Some((config.local.ip(), config.local.port().checked_add(1)?).into()),
    }
}

impl ActiveEndpoint {
    /// Returns an endpoint that passes nothing until it has been updated.
    pub(crate) fn new(cx: &mut Context, config: &Endpoint, learned: &Learned) -> Self {
        let now = cx.now;
        let is_resumed = learned.endpoints.iter().any(|endpoint| {
            (endpoint.leg, endpoint.stream) == config.id() && endpoint.latch.is_some()
        });
        Self {
            config: config.clone(),
            protection: Protection::new(),
            detector: Detector::new(now),
            presses: Detector::new(now),
            player: Player::new(now),
            injector: None,
            excluded: Vec::new(),
            loops: LoopDetector::new(cx.rng.random()),
            latches: Latches::new(now, config.path, is_resumed),
            is_host_heard: false,
            dtls_source: None,
            rate: AUDIO_RATE,
            packets: Budget::new(now, AUDIO_RATE, AUDIO_RATE),
            unverified: Budget::new(now, UNVERIFIED_RATE, UNVERIFIED_RATE),
            foreign: Budget::new(now, UNVERIFIED_RATE, UNVERIFIED_RATE),
            rejected: None,
        }
    }

    pub(crate) fn update(
        &mut self,
        cx: &Context,
        config: Endpoint,
        learned: &Learned,
        excluded: &[SocketAddr],
    ) {
        let of_leg = learned.endpoints.iter().filter(|endpoint| endpoint.leg == config.leg);
        let mut heard = of_leg.filter_map(|endpoint| endpoint.latch?.rtp);
        self.is_host_heard =
            config.remote.is_some_and(|remote| heard.any(|source| source.ip() == remote.ip()));
        let id = (config.leg, config.stream);
        let learned =
            learned.endpoints.iter().find(|endpoint| (endpoint.leg, endpoint.stream) == id);
        self.latches.update(cx.now, &config, learned.and_then(|learned| learned.latch));
        self.protection.update(
            cx,
            &config.security,
            learned.and_then(|learned| learned.keys.as_ref()),
        );
        if config.path != self.config.path {
            self.dtls_source = None;
        }
        excluded.clone_into(&mut self.excluded);
        self.config = config;
    }

    /// Sets the limit on packets, given the number of video streams that the leg has.
    pub(crate) fn limit(&mut self, now: Instant, video_streams: u32) {
        let rate = match self.config.kind {
            StreamKind::Audio | StreamKind::Opaque => AUDIO_RATE,
            StreamKind::OtherRtp => VIDEO_RATE / video_streams.max(1),
        };
        if std::mem::replace(&mut self.rate, rate) != rate {
            self.packets = Budget::new(now, rate, rate);
        }
    }

    fn access(&self, cx: &Context, address: SocketAddr) -> Access {
        let is_same = |other: &SocketAddr| {
            other.port() == address.port()
                && other.ip().to_canonical() == address.ip().to_canonical()
        };
        if self.excluded.iter().any(is_same) {
            return Access::Never;
        }
        cx.destinations.access(&self.config, address)
    }

    /// Returns where the packets of a component may be sent at present.
    fn destination(&self, cx: &Context, component: Component) -> Result<SocketAddr, Dropped> {
        let to = self.latches.destination(cx.now, &self.config, component);
        let to = to.ok_or(Dropped::NoDestination)?;
        let latched = self.latches.address(component);
        let is_heard = self.is_host_heard || latched.is_some_and(|source| source.ip() == to.ip());
        match self.access(cx, to) {
            Access::Never => Err(Dropped::ForbiddenAddress),
            Access::OnceHeard if is_heard => Ok(to),
            Access::OnceLatched | Access::OnceHeard => latched.ok_or(Dropped::NoDestination),
            Access::Always => Ok(to),
        }
    }

    /// Handles a datagram. Returns what it is if it is media, which is then decrypted in place.
    pub(crate) fn receive(
        &mut self,
        cx: &mut Context,
        source: Source,
        packet: &mut Vec<u8>,
    ) -> Result<Option<Media>, Dropped> {
        if self.access(cx, source.address) == Access::Never {
            return Err(Dropped::ForbiddenAddress);
        }
        let is_opaque = self.config.kind == StreamKind::Opaque;
        let protocol = match (Protocol::of(packet), source.component) {
            (Protocol::Stun, _) if self.config.ice.is_some() => {
                return self.receive_check(cx, source, packet).map(|()| None);
            }
            _ if is_opaque => Protocol::Other,
            (Protocol::Dtls, Component::Rtp) => {
                return self.receive_dtls(cx, source, packet).map(|()| None);
            }
            (protocol @ Protocol::Rtp, Component::Rtp) | (protocol @ Protocol::Rtcp, _) => protocol,
            _ => return Err(Dropped::Malformed),
        };
        let claim = Claim::of(cx.now, protocol, packet);
        let is_secure = !self.protection.is_plain();
        let trust = self.latches.trust(cx.now, &self.config, source, claim, is_secure);
        match trust {
            Trust::Known => charge(&mut self.packets, cx.now)?,
            Trust::Candidate if is_secure => charge(&mut self.unverified, cx.now)?,
            Trust::Candidate => {}
            Trust::Foreign => charge(&mut self.foreign, cx.now)?,
            Trust::Unknown => return Err(Dropped::UnknownSource),
        }
        self.protection.decrypt(protocol, packet)?;
        let media = self.parse(protocol, packet)?;
        if trust != Trust::Known {
            charge(&mut self.packets, cx.now)?;
        }
        if self.is_circling(cx.now, &media, packet) {
            return Err(Dropped::Loop);
        }
        // The holder of a replaced key may be a party that has left the call.
        if matches!(media, Media::Unlisted(_)) || self.protection.uses_replaced_key() {
            return Ok(Some(media));
        }
        cx.needs_tick |= self.latches.accept(cx.now, &self.config, source, claim);
        Ok(Some(media))
    }

    /// Counts a packet from an unknown source, and reports the source if that may be why the peer is not
    /// heard. Audio that overtakes its SDP does not count.
    pub(crate) fn count_rejection(&mut self, cx: &mut Context, call: CallId, source: SocketAddr) {
        let Endpoint { leg, sources, ice, direction, .. } = &self.config;
        let is_awaited = !sources.is_empty() && ice.is_none() && direction.sends;
        if !is_awaited || self.latches.address(Component::Rtp).is_some() {
            return;
        }
        // The Boyer-Moore majority vote, so that a few packets of an outsider do not get it named.
        self.rejected = match self.rejected {
            None => Some((source, 1)),
            Some((other, lead)) if other != source => (lead > 1).then_some((other, lead - 1)),
            Some((_, lead)) => Some((source, lead + 1)),
        };
        if self.rejected.take_if(|(_, lead)| *lead >= REJECTIONS_PER_REPORT).is_some() {
            cx.counters.add_rejected_source(RejectedSource { call, leg: *leg, source });
        }
    }

    /// Identifies a packet by the fields that no relay changes. SRTP changes the SSRC and the sequence
    /// number, and a conversion of G.711 changes the payload only in the first rounds.
    fn is_circling(&mut self, now: Instant, media: &Media, packet: &[u8]) -> bool {
        match media {
            Media::Rtp { header, payload, .. } => {
                self.loops.is_circling(now, (header.timestamp, &packet[payload.clone()]))
            }
            Media::Unlisted(_) => false,
            Media::Rtcp => {
                let stamps = (rtcp::sender_reports(packet).next(), rtcp::echoes(packet).next());
                self.loops.is_circling(now, (packet.len(), stamps))
            }
            Media::Opaque => self.loops.is_circling(now, packet),
        }
    }

    /// Classifies a packet that the call's other relay has accepted from this endpoint's peer.
    pub(crate) fn parse_tunneled(&self, packet: &mut Vec<u8>) -> Result<Media, Dropped> {
        let is_opaque = self.config.kind == StreamKind::Opaque;
        let protocol = if is_opaque { Protocol::Other } else { Protocol::of(packet) };
        self.parse(protocol, packet)
    }

    fn parse(&self, protocol: Protocol, packet: &mut Vec<u8>) -> Result<Media, Dropped> {
        match protocol {
            Protocol::Rtp => {
                let (header, payload) = Header::parse(packet).ok_or(Dropped::Malformed)?;
                Ok(match payload::find(&self.config.sends, header.payload_type) {
                    Some(format) => Media::Rtp { header, payload, format },
                    None => Media::Unlisted(header),
                })
            }
            Protocol::Rtcp if rtcp::is_valid(packet) => Ok(Media::Rtcp),
            Protocol::Other if !packet.is_empty() => Ok(Media::Opaque),
            _ => Err(Dropped::Malformed),
        }
    }

    fn receive_check(
        &mut self,
        cx: &mut Context,
        source: Source,
        datagram: &[u8],
    ) -> Result<(), Dropped> {
        let Source { component, address: from } = source;
        // A flood from elsewhere must not keep the peer's consent checks from being answered.
        match self.latches.trust(cx.now, &self.config, source, None, true) {
            Trust::Known => charge(&mut self.packets, cx.now)?,
            Trust::Candidate | Trust::Foreign | Trust::Unknown => {
                charge(&mut self.unverified, cx.now)?
            }
        }
        let check = self
            .config
            .ice
            .as_ref()
            .and_then(|credentials| secure::answer_check(datagram, from, credentials));
        let check = check.ok_or(Dropped::Unauthenticated)?;
        let socket = socket(&self.config, component).ok_or(Dropped::NoDestination)?;
        cx.transmit(socket, from, &check.response)?;
        cx.needs_tick |= self.latches.check(cx.now, source, check.is_nominated);
        Ok(())
    }

    fn receive_dtls(
        &mut self,
        cx: &mut Context,
        source: Source,
        datagram: &[u8],
    ) -> Result<(), Dropped> {
        if self.latches.trust(cx.now, &self.config, source, None, false) == Trust::Unknown {
            return Err(Dropped::UnknownSource);
        }
        self.protection.keying.as_mut().ok_or(Dropped::Malformed)?.handle(cx, datagram)?;
        self.dtls_source = Some(source.address);
        cx.needs_tick = true;
        Ok(())
    }

    /// Returns the local socket and the destination of a packet, if it can be sent at present.
    pub(crate) fn route(&self, cx: &Context, protocol: Protocol) -> Result<Route, Dropped> {
        if self.protection.is_blocked() {
            return Err(Dropped::NoKeys);
        }
        let (component, socket) = match socket(&self.config, Component::Rtcp) {
            Some(socket) if protocol == Protocol::Rtcp => (Component::Rtcp, socket),
            _ => (Component::Rtp, self.config.local),
        };
        Ok(Route { protocol, socket, to: self.destination(cx, component)? })
    }

    /// Encrypts and sends a packet that has been numbered for this endpoint.
    pub(crate) fn send(
        &mut self,
        cx: &mut Context,
        route: Route,
        packet: &mut Vec<u8>,
    ) -> Result<(), Dropped> {
        self.protection.encrypt(route.protocol, packet)?;
        cx.transmit(route.socket, route.to, packet)?;
        cx.counters.packets += 1;
        cx.counters.bytes += packet.len() as u64;
        Ok(())
    }

    /// Numbers and sends a packet of the other party, unless the relay or the audio worker is speaking.
    pub(crate) fn forward_rtp(
        &mut self,
        cx: &mut Context,
        mut header: Header,
        is_event: bool,
        packet: &mut Vec<u8>,
    ) -> Result<(), Dropped> {
        let route = self.route(cx, Protocol::Rtp)?;
        if self.player.is_playing() || (!is_event && self.injected(cx.now).is_some()) {
            self.protection.numbering.withhold(cx, header);
            return Ok(());
        }
        if let Some(injector) = self.injector.as_mut().filter(|_| !is_event) {
            header.marker |= injector.interrupt();
        }
        self.protection.numbering.forward(cx, header).ok_or(Dropped::Duplicate)?.write(packet);
        self.send(cx, route, packet)
    }

    /// Sends a packet of the audio worker. It is no error if the peer is not ready for it, because the
    /// audio worker does not know that.
    pub(crate) fn inject(&mut self, cx: &mut Context, audio: &AudioPacket) -> Result<(), Dropped> {
        if audio.payload.len() > MAX_INJECTED_BYTES || !audio.format.is_decodable() {
            return Err(Dropped::Malformed);
        }
        let number = payload::number_in(&self.config.receives, audio.format);
        let number = number.ok_or(Dropped::PayloadType)?;
        let route = self.route(cx, Protocol::Rtp).ok().filter(|_| self.config.direction.receives);
        let Some(route) = route else { return Ok(()) };
        let injector = self.injector.get_or_insert_with(|| Box::new(Injector::new(cx)));
        let header = injector.next(cx.now, audio, number).ok_or(Dropped::RateLimit)?;
        if self.player.is_playing() {
            self.protection.numbering.withhold(cx, header);
            return Ok(());
        }
        let header = self.protection.numbering.forward(cx, header).ok_or(Dropped::Duplicate)?;
        self.send(cx, route, &mut header.packet(&audio.payload))
    }

    /// Returns the SSRC of the audio worker's stream while it replaces the forwarded audio.
    fn injected(&self, now: Instant) -> Option<u32> {
        self.injector.as_ref()?.active(now)
    }

    /// Does what is due, and returns the time of the next timer.
    pub(crate) fn tick(
        &mut self,
        cx: &mut Context,
        observed: &mut Vec<Observed>,
    ) -> Option<Instant> {
        let Endpoint { leg, stream, .. } = self.config;
        let events = Payload::events_in(&self.config.receives);
        if let Some(latch) = self.latches.poll_report(cx.now) {
            observed.push(Observed::Latched { leg, stream, latch });
        }
        let injected = self.injected(cx.now);
        let numbering = &mut self.protection.numbering;
        if let Some(mut packet) = self.player.poll(cx, numbering, events, injected) {
            let sent =
                self.route(cx, Protocol::Rtp).and_then(|route| self.send(cx, route, &mut packet));
            sent.unwrap_or_else(|reason| cx.counters.count_drop(reason));
        }
        let source = self.dtls_source.filter(|source| self.access(cx, *source) != Access::Never);
        let may_start = self.config.ice.is_none() || self.latches.address(Component::Rtp).is_some();
        let to = source.or_else(|| self.destination(cx, Component::Rtp).ok().filter(|_| may_start));
        let keying = self.protection.keying.as_mut().and_then(|keying| {
            let keys = keying.tick(cx, to.is_some());
            observed.extend(keys.map(|keys| Observed::Keys { leg, stream, keys }));
            while let Some(datagram) = keying.poll_transmit() {
                let to = to.ok_or(Dropped::NoDestination);
                let sent = to.and_then(|to| cx.transmit(self.config.local, to, &datagram));
                sent.unwrap_or_else(|reason| cx.counters.count_drop(reason));
            }
            keying.next_timer()
        });
        [self.latches.next_timer(), self.player.next_timer(), keying].into_iter().flatten().min()
    }
}

/// A permitted way to send one packet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Route {
    protocol: Protocol,
    socket: SocketAddr,
    to: SocketAddr,
}
