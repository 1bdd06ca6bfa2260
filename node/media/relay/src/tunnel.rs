//! Carries packets between the two relays of a call during a planned move, and decides which of them
//! sends to each peer (docs/concepts/internals/relocation.md).
//!
//! The tunnel is an SRTP stream whose payloads are [`Message`]s.
//!
//! **Invariant:** the relay that receives a packet from a peer either sends it to the other peer or
//! into the tunnel, and a packet from the tunnel never returns there. None is duplicated or circles.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use holdline_types::audio::AudioPacket;
use holdline_types::media::{Endpoint, EndpointId, Tunnel};
use rand::RngExt as _;
use serde::{Deserialize, Serialize};

use crate::budget::Budget;
use crate::context::{Context, Dropped};
use crate::rtp::Header;
use crate::secure::Srtp;

/// How often the status is sent. A change is sent at once.
const STATUS_INTERVAL: Duration = Duration::from_millis(50);
/// After this time without a message, the other relay counts as gone.
const TIMEOUT: Duration = Duration::from_millis(300);
/// How long after its last packet a peer counts as sending to this relay.
const HEARD_FOR: Duration = Duration::from_millis(100);
/// The packets per second and the burst. It exceeds what two legs may send.
const RATE: u32 = 10_000;
/// It is reserved (RFC 3551 section 6), so a relay that has no tunnel takes no message for audio.
const PAYLOAD_TYPE: u8 = 19;

/// One of our sockets, and a socket of the other relay.
pub(crate) type Route = (SocketAddr, SocketAddr);

#[derive(Serialize, Deserialize)]
enum Message {
    Status(Status),
    Media(Tunneled),
}

/// The media in a message.
#[derive(Serialize, Deserialize)]
pub(crate) enum Tunneled {
    /// A valid packet from the peer of an endpoint, after decryption.
    Packet(EndpointId, Vec<u8>),
    /// The same for the current relay's audio worker and reports of digits. It is not forwarded.
    Copy(EndpointId, Vec<u8>),
    /// A packet of the current relay's audio worker.
    Injected(AudioPacket),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Status {
    /// Whether the sender receives the other relay's messages.
    is_receiving: bool,
    /// The endpoints whose peers send to it.
    heard: Vec<EndpointId>,
}

/// The other relay.
struct Remote {
    /// The first route that has worked. Keeping to it keeps the packets in order.
    route: Route,
    seen: Instant,
    status: Status,
}

pub(crate) struct ActiveTunnel {
    pub(crate) config: Tunnel,
    srtp: Srtp,
    /// The header of the next message. Its SSRC lives no longer than `srtp` (ADR 18).
    header: Header,
    budget: Budget,
    /// When the peer of each endpoint last sent to this relay.
    heard: Vec<(EndpointId, Instant)>,
    remote: Option<Remote>,
    /// The status that was sent last, and when the next is due.
    sent: Status,
    status_due: Instant,
}

/// Returns the new configuration of an endpoint at the former relay. The answer to a move may name
/// another port, key or ICE user name, which the peer uses only with the new relay.
pub(crate) fn with_transport_of(before: &Endpoint, config: Endpoint) -> Endpoint {
    if before.local != config.local {
        return config;
    }
    let Endpoint { path, remote, remote_rtcp, sources, ice, security, .. } = before.clone();
    Endpoint { path, remote, remote_rtcp, sources, ice, security, ..config }
}

impl ActiveTunnel {
    /// Returns the tunnel for a new configuration. It continues `before` if the keys are the same.
    pub(crate) fn updated(
        cx: &mut Context,
        before: Option<Box<Self>>,
        config: Tunnel,
    ) -> Option<Box<Self>> {
        if let Some(mut tunnel) = before.filter(|tunnel| tunnel.config.keys == config.keys) {
            tunnel.remote.take_if(|remote| !config.routes.contains(&remote.route));
            tunnel.config = config;
            return Some(tunnel);
        }
        let ssrc = cx.rng.random();
        Some(Box::new(Self {
            srtp: Srtp::new(&config.keys).ok()?,
            config,
            header: Header {
                marker: false,
                payload_type: PAYLOAD_TYPE,
                sequence: 0,
                timestamp: 0,
                ssrc,
            },
            budget: Budget::new(cx.now, RATE, RATE),
            heard: Vec::new(),
            remote: None,
            sent: Status::default(),
            status_due: cx.now,
        }))
    }

    /// Records that the peer of an endpoint has sent a valid packet to this relay.
    pub(crate) fn hear(&mut self, cx: &mut Context, endpoint: EndpointId) {
        match self.heard.iter_mut().find(|heard| heard.0 == endpoint) {
            Some(heard) => heard.1 = cx.now,
            None => {
                self.heard.push((endpoint, cx.now));
                cx.needs_tick = true;
            }
        }
    }

    /// Returns whether this relay is the one that sends to the peer of an endpoint. That is the one
    /// to which the peer sends, because its NAT or its stack may admit no other.
    pub(crate) fn serves(&self, endpoint: EndpointId) -> bool {
        let here = self.heard.iter().any(|heard| heard.0 == endpoint);
        let there =
            self.remote.as_ref().is_some_and(|remote| remote.status.heard.contains(&endpoint));
        let is_former = self.config.is_former;
        let (at_former, at_current) = if is_former { (here, there) } else { (there, here) };
        let has_moved = at_current || (!at_former && self.config.arrived.contains(&endpoint));
        has_moved != is_former
    }

    /// Returns the route for the packets to an endpoint's peer, if they must go through the other
    /// relay. Unless the tunnel works in both directions, this relay had better try by itself.
    pub(crate) fn route_to(&self, endpoint: EndpointId) -> Option<Route> {
        self.route().filter(|_| !self.serves(endpoint))
    }

    /// Returns the route to the other relay, if it works in both directions.
    pub(crate) fn route(&self) -> Option<Route> {
        self.remote.as_ref().filter(|remote| remote.status.is_receiving).map(|remote| remote.route)
    }

    /// Passes media to the other relay.
    pub(crate) fn forward(
        &mut self,
        cx: &mut Context,
        route: Route,
        media: Tunneled,
    ) -> Result<(), Dropped> {
        self.send(cx, route, &Message::Media(media))
    }

    fn send(&mut self, cx: &mut Context, route: Route, message: &Message) -> Result<(), Dropped> {
        let payload = holdline_codec::encode(message).map_err(|_| Dropped::Malformed)?;
        let mut datagram = self.header.packet(&payload);
        self.header.sequence = self.header.sequence.wrapping_add(1);
        self.srtp.protect_rtp(&mut datagram).map_err(|_| Dropped::NoKeys)?;
        cx.transmit(route.0, route.1, &datagram)
    }

    /// Handles a datagram on one of the routes, and returns its media if it has any.
    pub(crate) fn receive(
        &mut self,
        cx: &mut Context,
        route: Route,
        datagram: &mut Vec<u8>,
    ) -> Result<Option<Tunneled>, Dropped> {
        let now = cx.now;
        if !self.budget.take(now) {
            return Err(Dropped::RateLimit);
        }
        self.srtp.unprotect_rtp(datagram).map_err(|_| Dropped::Unauthenticated)?;
        let (_, payload) = Header::parse(datagram).ok_or(Dropped::Malformed)?;
        let message: Message =
            holdline_codec::decode(&datagram[payload]).map_err(|_| Dropped::Malformed)?;
        cx.needs_tick |= self.remote.is_none();
        let remote = self.remote.get_or_insert_with(|| Remote {
            route,
            seen: now,
            status: Status::default(),
        });
        remote.seen = now;
        match message {
            Message::Status(status) => {
                remote.status = status;
                Ok(None)
            }
            Message::Media(media) => Ok(Some(media)),
        }
    }

    /// Sends the status if it is due or has changed, and returns the time of the next timer.
    pub(crate) fn tick(&mut self, cx: &mut Context) -> Instant {
        let now = cx.now;
        self.heard.retain(|heard| now - heard.1 < HEARD_FOR);
        self.remote.take_if(|remote| now - remote.seen >= TIMEOUT);
        let heard = self.heard.iter().map(|heard| heard.0).collect();
        let status = Status { is_receiving: self.remote.is_some(), heard };
        if self.status_due <= now || status != self.sent {
            let routes = match &self.remote {
                Some(remote) => vec![remote.route],
                None => self.config.routes.clone(),
            };
            let message = Message::Status(status.clone());
            for route in routes {
                let sent = self.send(cx, route, &message);
                sent.unwrap_or_else(|reason| cx.counters.count_drop(reason));
            }
            self.sent = status;
            self.status_due = now + STATUS_INTERVAL;
        }
        self.status_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_file_is_current() {
        let mut golden = holdline_golden::Golden::new("media");
        golden.binary::<Message>("tunnel");
        golden.binary::<holdline_types::media::SrtpKeys>("dtls-keys");
        golden.check();
    }
}
