//! The media of one call: passes packets between its endpoints, and reports on them.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use holdline_types::audio::{AudioPacket, Pressed};
use holdline_types::media::{
    Codec, Digit, EndpointId, MediaQuality, MediaReport, Observed, Payload, Security, Session,
    Silence, StreamKind,
};
use holdline_types::{CallId, LegId};

use crate::context::{Context, Dropped, Output};
use crate::endpoint::{ActiveEndpoint, Media};
use crate::latch::{Component, Source};
use crate::payload::{has_common_codec, translate};
use crate::protocol::LATE_AFTER;
use crate::quality::Meter;
use crate::rtcp::{self, Rewriter};
use crate::rtp::{Header, Protocol};
use crate::silence::SilenceWatch;
use crate::tunnel::{self, ActiveTunnel, Tunneled};

const FIRST_QUALITY: Duration = Duration::from_secs(1);
const QUALITY_INTERVAL_S: u64 = 5;
const TIMEOUT_REPEAT: Duration = Duration::from_secs(2);
/// The number of legs with statistics, above which the legs that have ended lose theirs.
const MAX_METERS: usize = 32;

pub(crate) struct ActiveSession {
    call: CallId,
    moves: u32,
    endpoints: Vec<ActiveEndpoint>,
    meters: Vec<(LegId, Meter)>,
    /// The number of the latest digit that has been played or skipped.
    last_digit: Option<u32>,
    /// When the latest packet of each leg arrived.
    arrivals: Vec<(LegId, Instant)>,
    silences: Vec<(LegId, SilenceWatch)>,
    /// The limit on silence, and when it began to apply.
    timeout: Option<(Duration, Instant)>,
    /// See [`Session::watched`].
    watched: Vec<LegId>,
    timeout_reported: Option<Instant>,
    /// When the quality is next reported. `None` if no packet has arrived since the last report.
    quality_due: Option<Instant>,
    tunnel: Option<Box<ActiveTunnel>>,
}

fn meter<'a>(meters: &'a mut [(LegId, Meter)], endpoint: &ActiveEndpoint) -> Option<&'a mut Meter> {
    let config = &endpoint.config;
    let entry =
        meters.iter_mut().find(|meter| config.kind == StreamKind::Audio && meter.0 == config.leg);
    entry.map(|entry| &mut entry.1)
}

/// Returns the endpoint at which a leg hears the audio worker: that of its first audio stream in use.
/// A recorder has one for each track.
fn listener<'a>(
    endpoints: &'a mut [ActiveEndpoint],
    audio: &AudioPacket,
) -> Option<&'a mut ActiveEndpoint> {
    endpoints.iter_mut().find(|endpoint| {
        let config = &endpoint.config;
        config.leg == audio.leg
            && config.kind == StreamKind::Audio
            && !config.receives.is_empty()
            && (config.stream == audio.stream || !audio.leg.is_recorder())
    })
}

impl ActiveSession {
    /// Returns a session without endpoints, which must then be updated.
    pub(crate) fn new(now: Instant, session: &Session) -> Self {
        let totals = session.learned.quality.iter();
        let senders = totals.clone().filter(|(_, totals)| totals.packets > 0);
        Self {
            call: session.call,
            moves: session.moves,
            endpoints: Vec::new(),
            meters: totals.map(|(leg, totals)| (*leg, Meter::resume(*totals))).collect(),
            last_digit: session.digits.iter().map(|digit| digit.number).max(),
            arrivals: Vec::new(),
            silences: senders.map(|(leg, _)| (*leg, SilenceWatch::resumed(now))).collect(),
            timeout: None,
            watched: Vec::new(),
            timeout_reported: None,
            quality_due: None,
            tunnel: None,
        }
    }

    /// Replaces the configuration. The endpoints then have the order of `session.endpoints`.
    /// None of them exchanges packets with the addresses in `excluded`.
    pub(crate) fn update(&mut self, cx: &mut Context, session: Session, excluded: &[SocketAddr]) {
        self.moves = session.moves;
        let since = self.timeout.map_or(cx.now, |timeout| timeout.1);
        self.timeout = session.timeout.map(|limit| (limit, since));
        self.watched = session.watched;
        let before = self.tunnel.take();
        self.tunnel = session.tunnel.and_then(|config| ActiveTunnel::updated(cx, before, config));
        if self.meters.len() > MAX_METERS {
            self.meters
                .retain(|(leg, _)| session.endpoints.iter().any(|endpoint| endpoint.leg == *leg));
            self.arrivals
                .retain(|(leg, _)| session.endpoints.iter().any(|endpoint| endpoint.leg == *leg));
        }
        self.silences
            .retain(|(leg, _)| session.endpoints.iter().any(|endpoint| endpoint.leg == *leg));
        let in_use = session.endpoints.iter().filter(|config| config.security != Security::Blocked);
        let video = in_use.filter(|config| config.kind == StreamKind::OtherRtp);
        let video_legs: Vec<LegId> = video.map(|config| config.leg).collect();
        let mut previous = std::mem::take(&mut self.endpoints);
        for mut config in session.endpoints {
            let id = (config.leg, config.stream);
            let index = previous
                .iter()
                .position(|endpoint| (endpoint.config.leg, endpoint.config.stream) == id);
            let mut endpoint = match index {
                Some(index) => previous.swap_remove(index),
                None => ActiveEndpoint::new(cx, &config, &session.learned),
            };
            if self.is_former() {
                config = tunnel::with_transport_of(&endpoint.config, config);
            }
            if !self.meters.iter().any(|meter| meter.0 == config.leg) {
                self.meters.push((config.leg, Meter::default()));
            }
            if !self.silences.iter().any(|(leg, _)| *leg == config.leg) {
                self.silences.push((config.leg, SilenceWatch::new()));
            }
            let video_streams = video_legs.iter().filter(|leg| **leg == config.leg).count();
            endpoint.update(cx, config, &session.learned, excluded);
            endpoint.limit(cx.now, video_streams as u32);
            self.endpoints.push(endpoint);
        }
        for played in session.digits {
            if Some(played.number) > self.last_digit {
                self.last_digit = Some(played.number);
                self.play(played.digit);
            }
        }
    }

    /// Returns whether the call is moving away from this relay.
    fn is_former(&self) -> bool {
        self.tunnel.as_ref().is_some_and(|tunnel| tunnel.config.is_former)
    }

    fn play(&mut self, digit: Digit) {
        let mut audio =
            self.endpoints.iter_mut().filter(|endpoint| endpoint.config.kind == StreamKind::Audio);
        let to = audio.find(|endpoint| {
            endpoint.config.leg == digit.to
                && Payload::events_in(&endpoint.config.receives).is_some()
        });
        if let Some(endpoint) = to
            && self.tunnel.as_ref().is_none_or(|tunnel| tunnel.serves(endpoint.config.id()))
        {
            endpoint.player.enqueue(digit);
        }
    }

    /// Handles a datagram for the endpoint with an index. `spare` is a buffer to reuse.
    pub(crate) fn receive(
        &mut self,
        cx: &mut Context,
        index: usize,
        source: Source,
        packet: &mut Vec<u8>,
        spare: &mut Vec<u8>,
    ) -> Result<(), Dropped> {
        let from = self.endpoints.get_mut(index).ok_or(Dropped::NoDestination)?;
        let is_rtp_socket = source.component == Component::Rtp;
        let route = (from.config.local, source.address);
        if let Some(tunnel) = &mut self.tunnel
            && is_rtp_socket
            && tunnel.config.routes.contains(&route)
        {
            let Some(tunneled) = tunnel.receive(cx, route, packet)? else { return Ok(()) };
            return self.receive_tunneled(cx, tunneled, spare);
        }
        let received = from.receive(cx, source, packet);
        if is_rtp_socket && matches!(received, Err(Dropped::UnknownSource)) {
            from.count_rejection(cx, self.call, source.address);
        }
        let Some(media) = received? else { return Ok(()) };
        self.measure(cx, index, &media, packet);
        self.tap(cx, index, &media, packet);
        if let Some(tunnel) = &mut self.tunnel
            && !matches!(media, Media::Unlisted(_))
        {
            let from = &self.endpoints[index].config;
            if is_rtp_socket {
                tunnel.hear(cx, from.id());
            }
            if let Some(route) = from.forward_to.and_then(|to| tunnel.route_to((to, from.stream))) {
                return tunnel.forward(cx, route, Tunneled::Packet(from.id(), packet.clone()));
            }
        }
        self.forward(cx, index, media, packet, spare)
    }

    fn receive_tunneled(
        &mut self,
        cx: &mut Context,
        tunneled: Tunneled,
        spare: &mut Vec<u8>,
    ) -> Result<(), Dropped> {
        match tunneled {
            Tunneled::Packet(id, mut packet) => {
                let index = self.index_of(id)?;
                let media = self.endpoints[index].parse_tunneled(&mut packet)?;
                self.measure(cx, index, &media, &packet);
                self.forward(cx, index, media, &mut packet, spare)
            }
            // While the relays exchange their roles, both may count as the former one.
            Tunneled::Copy(..) if self.is_former() => Ok(()),
            Tunneled::Copy(id, mut packet) => {
                let index = self.index_of(id)?;
                let media = self.endpoints[index].parse_tunneled(&mut packet)?;
                self.tap(cx, index, &media, &packet);
                Ok(())
            }
            Tunneled::Injected(audio) => {
                listener(&mut self.endpoints, &audio).map_or(Ok(()), |to| to.inject(cx, &audio))
            }
        }
    }

    fn index_of(&self, id: EndpointId) -> Result<usize, Dropped> {
        let index = self.endpoints.iter().position(|endpoint| endpoint.config.id() == id);
        index.ok_or(Dropped::NoDestination)
    }

    /// Copies a peer's audio to the audio worker and reports its digits, as far as its endpoint asks for that.
    fn tap(&mut self, cx: &mut Context, index: usize, media: &Media, packet: &[u8]) {
        let ActiveEndpoint { config, presses, .. } = &mut self.endpoints[index];
        let Media::Rtp { header, ref payload, format } = *media else { return };
        let is_audio = config.is_tapped && format.is_decodable();
        let is_event = config.reports_digits && format.codec == Codec::Events;
        if !(config.direction.sends && (is_audio || is_event)) {
            return;
        }
        let Header { marker, sequence, timestamp, ssrc, .. } = header;
        let content = &packet[payload.clone()];
        let leg = config.leg;
        if let Some(tunnel) = self.tunnel.as_mut().filter(|tunnel| tunnel.config.is_former) {
            let Some(route) = tunnel.route() else { return };
            let sent = tunnel.forward(cx, route, Tunneled::Copy(config.id(), packet.to_vec()));
            sent.unwrap_or_else(|reason| cx.counters.count_drop(reason));
        } else if is_audio {
            let call = self.call;
            let payload = content.to_vec().into();
            let copy = AudioPacket {
                call,
                leg,
                stream: 0,
                format,
                ssrc,
                sequence,
                timestamp,
                marker,
                payload,
            };
            cx.outbox.outputs.push(Output::Tap(copy));
        } else if let Some((event, _)) = presses.detect(cx.now, header, content, format.clock_hz) {
            self.report(cx, Observed::Pressed(Pressed { leg, event, timestamp }));
        }
    }

    /// Sends a packet of the audio worker to its leg. Only the current relay's audio worker is heard.
    pub(crate) fn inject(&mut self, cx: &mut Context, audio: &AudioPacket) -> Result<(), Dropped> {
        let is_former = self.is_former();
        let Some(to) = listener(&mut self.endpoints, audio).filter(|_| !is_former) else {
            return Ok(());
        };
        if let Some(tunnel) = &mut self.tunnel
            && let Some(route) = tunnel.route_to(to.config.id())
        {
            return tunnel.forward(cx, route, Tunneled::Injected(audio.clone()));
        }
        to.inject(cx, audio)
    }

    /// Sends a packet from the peer of the endpoint with an index to the peer of its partner.
    fn forward(
        &mut self,
        cx: &mut Context,
        index: usize,
        media: Media,
        packet: &mut Vec<u8>,
        spare: &mut Vec<u8>,
    ) -> Result<(), Dropped> {
        let config = &self.endpoints[index].config;
        if config.forward_to.is_none() {
            return Ok(());
        }
        let to = self.endpoints.iter().position(|endpoint| {
            (Some(endpoint.config.leg), endpoint.config.stream)
                == (config.forward_to, config.stream)
                && (endpoint.config.kind == StreamKind::Opaque)
                    == (config.kind == StreamKind::Opaque)
        });
        let pair = to.and_then(|to| self.endpoints.get_disjoint_mut([index, to]).ok());
        let [from, to] = pair.ok_or(Dropped::NoDestination)?;
        match media {
            // The packet has latched its source and counts as a sign of life all the same.
            Media::Rtp { header, .. }
                if !(from.config.direction.sends && to.config.direction.receives) =>
            {
                to.protection.numbering.withhold(cx, header);
                Err(Dropped::Direction)
            }
            Media::Rtp { header, payload, format } => {
                let content = &mut packet[payload];
                let receives = &to.config.receives;
                let is_event = format.codec == Codec::Events;
                let is_transcoded =
                    from.config.is_tapped && !has_common_codec(&from.config.receives, receives);
                if !is_transcoded {
                    if let Some(payload_type) =
                        translate(format, content, &from.config.sends, receives)
                    {
                        if let Codec::Rtx(_) = format.codec {
                            to.protection.numbering.renumber_retransmission(header.ssrc, content);
                        }
                        let header = Header { payload_type, ..header };
                        return to.forward_rtp(cx, header, is_event, packet);
                    }
                    to.protection.numbering.withhold(cx, header);
                }
                if !is_event {
                    return is_transcoded.ok_or(Dropped::PayloadType);
                }
                let digit = from.detector.detect(cx.now, header, content, format.clock_hz);
                let Some((event, duration_ms)) = digit else { return Ok(()) };
                let digit = Digit { to: to.config.leg, event, duration_ms };
                if Payload::events_in(receives).is_some() {
                    // An event belongs to the stream and the clock of the transcoded audio.
                    to.player.enqueue(digit);
                    cx.needs_tick = true;
                } else {
                    self.report(cx, Observed::Digit(digit));
                }
                Ok(())
            }
            Media::Unlisted(_) => Err(Dropped::PayloadType),
            Media::Rtcp => {
                let route = to.route(cx, Protocol::Rtcp)?;
                let sender = &from.protection.numbering;
                let receiver = &mut to.protection.numbering;
                Rewriter { cx, sender, receiver, out: spare }.rewrite(packet);
                if spare.is_empty() {
                    return Err(Dropped::PayloadType);
                }
                if let Some(meter) = meter(&mut self.meters, to) {
                    rtcp::sender_reports(spare).for_each(|stamp| meter.sent_report(cx.now, stamp));
                }
                to.send(cx, route, spare)
            }
            Media::Opaque => to.send(cx, to.route(cx, Protocol::Other)?, packet),
        }
    }

    fn measure(&mut self, cx: &mut Context, index: usize, media: &Media, packet: &[u8]) {
        let now = cx.now;
        let leg = self.endpoints[index].config.leg;
        // A recorder's RTCP must not keep a call alive whose parties are gone.
        if leg.is_recorder() {
            return;
        }
        let is_first = self.arrivals.is_empty();
        match self.arrivals.iter_mut().find(|arrival| arrival.0 == leg) {
            Some(arrival) => arrival.1 = now,
            None => self.arrivals.push((leg, now)),
        }
        if self.quality_due.is_none() {
            let intervals = (now - cx.started).as_secs() / QUALITY_INTERVAL_S + 1;
            let aligned = cx.started + Duration::from_secs(intervals * QUALITY_INTERVAL_S);
            self.quality_due = Some(if is_first { now + FIRST_QUALITY } else { aligned });
            cx.needs_tick = true;
        }
        let from = &self.endpoints[index];
        let Some(meter) = meter(&mut self.meters, from) else { return };
        if matches!(media, Media::Rtp { .. } | Media::Unlisted(_))
            && let Some((_, watch)) = self.silences.iter_mut().find(|(id, _)| *id == leg)
        {
            cx.needs_tick |= watch.heard(now);
        }
        if cx.waited > LATE_AFTER && matches!(media, Media::Rtp { .. }) {
            meter.count_late();
        }
        // Jitter and round-trip time describe the peer's network, so they leave out our own queue.
        let now = now.checked_sub(cx.waited).unwrap_or(now);
        match *media {
            Media::Rtp { header, format, .. } => {
                let rate = (format.codec != Codec::Events).then_some(format.clock_hz.max(1));
                meter.count(now, header, rate);
            }
            Media::Unlisted(header) => meter.count(now, header, None),
            Media::Rtcp => {
                rtcp::echoes(packet)
                    .for_each(|(stamp, delay)| meter.received_echo(now, stamp, delay));
            }
            Media::Opaque => {}
        }
    }

    fn report(&self, cx: &mut Context, observed: Observed) {
        // Only the relay that serves its recipient sees a digit.
        if self.is_former() && !matches!(observed, Observed::Digit(_)) {
            return;
        }
        let report = MediaReport { call: self.call, moves: self.moves, observed };
        cx.outbox.outputs.push(Output::Report(report));
    }

    /// Returns when the session was last known to carry a conversation.
    fn last_packet(&self) -> Option<Instant> {
        let of = |leg: &LegId| {
            self.arrivals.iter().find(|arrival| arrival.0 == *leg).map(|arrival| arrival.1)
        };
        let latest = || self.arrivals.iter().map(|arrival| arrival.1).max();
        self.watched.iter().map(of).min().unwrap_or_else(latest)
    }

    fn timeout_due(&self) -> Option<Instant> {
        let (limit, since) = self.timeout?;
        let expiry = self.last_packet().map_or(since, |last| last.max(since)).checked_add(limit)?;
        Some(self.timeout_reported.map_or(expiry, |reported| expiry.max(reported + TIMEOUT_REPEAT)))
    }

    /// Adds the legs that have fallen silent although they may send. During a move, the other relay may
    /// have their packets.
    fn observe_silences(&mut self, now: Instant, observed: &mut Vec<Observed>) {
        for (leg, watch) in &mut self.silences {
            let Some(idle) = watch.take_due(now) else { continue };
            let may_send = self.endpoints.iter().map(|endpoint| &endpoint.config).any(|config| {
                config.leg == *leg && config.kind == StreamKind::Audio && config.direction.sends
            });
            let meter = self.meters.iter().find(|(id, _)| id == leg);
            if let Some((_, meter)) = meter.filter(|_| may_send && self.tunnel.is_none()) {
                let idle_ms = idle.as_millis().try_into().unwrap_or(u32::MAX);
                let packets = meter.totals().packets;
                observed.push(Observed::Silence(Silence { leg: *leg, idle_ms, packets }));
            }
        }
    }

    /// Does what is due, and returns the time of the next timer.
    pub(crate) fn tick(&mut self, cx: &mut Context) -> Option<Instant> {
        let now = cx.now;
        let mut observed = Vec::new();
        let next =
            self.endpoints.iter_mut().filter_map(|endpoint| endpoint.tick(cx, &mut observed)).min();
        let idle = self.last_packet().map(|last| (now - last).as_millis());
        let idle_ms = idle.map(|ms| ms.try_into().unwrap_or(u32::MAX));
        if self.quality_due.take_if(|due| *due <= now).is_some() {
            let legs = self.meters.iter().map(|(leg, meter)| (*leg, meter.totals()));
            let legs = legs.filter(|leg| leg.1 != MediaQuality::default()).collect();
            observed.push(Observed::Quality { legs, idle_ms });
        }
        if self.timeout_due().is_some_and(|due| due <= now) {
            self.timeout_reported = Some(now);
            observed.push(Observed::TimedOut { idle_ms });
        }
        self.observe_silences(now, &mut observed);
        observed.into_iter().for_each(|observation| self.report(cx, observation));
        let status_due = self.tunnel.as_mut().map(|tunnel| tunnel.tick(cx));
        let silence_due = self.silences.iter().filter_map(|(_, watch)| watch.due()).min();
        [next, status_due, self.quality_due, self.timeout_due(), silence_due]
            .into_iter()
            .flatten()
            .min()
    }
}
