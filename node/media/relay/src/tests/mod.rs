//! Tests of the core on virtual time. Leg A is the caller, and leg B the callee.

mod abuse;
mod forwarding;
mod fuzz;
mod latching;
mod moving;
mod process;
mod secure;
mod worker;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use holdline_types::audio::AudioPacket;
use holdline_types::media::*;
use holdline_types::{CallId, Flow, LegId, SlotId, Transport};
use rand::SeedableRng as _;
use rand_chacha::ChaCha20Rng;

use crate::context::Output;
use crate::protocol::Reserved;
use crate::relay::Relay;
use crate::rtp::Header;

const CALL: CallId = CallId { slot: SlotId(1), nonce: 7 };
const CERTIFICATE: CertificateSeed = Secret([1; 32]);
const LEGS: [LegId; 2] = [LegId::Inbound, LegId::Outbound(0)];
const A: usize = 0;
const B: usize = 1;
const PCMU: Payload = Payload { number: 0, codec: Codec::Pcmu, clock_hz: 8_000 };
const PCMA: Payload = Payload { number: 8, codec: Codec::Pcma, ..PCMU };
const EVENTS: Payload = Payload { number: 101, codec: Codec::Events, ..PCMU };

/// The Binding request of RFC 5769 section 2.1. It does not nominate.
const CHECK: &str = "000100582112a442b7e7a701bc34d686fa87dfae802200105354554e207465737420636c69656e\
    74002400046e0001ff80290008932ff9b151263b36000600096576746a3a68367659202020000800149aeaa70cbfd8\
    cb56781ef2b5b2d3f249c1b571a280280004e57a3bcf";

fn ice() -> Option<IceCredentials> {
    Some(IceCredentials { ufrag: "evtj".into(), password: Secret("VOkJxbRl1RmTxUk/WvJxBt".into()) })
}

fn local(side: usize) -> SocketAddr {
    ([192, 0, 2, 1], 20_000 + 2 * side as u16).into()
}

/// Returns an address at the host of a peer. Its SDP names port 4000, and its SIP port is 5070.
fn peer(side: usize, port: u16) -> SocketAddr {
    ([198, 51, 100, 1 + side as u8], port).into()
}

fn attacker() -> SocketAddr {
    ([203, 0, 113, 9], 4_000).into()
}

fn session() -> Session {
    let endpoint = |side: usize| Endpoint {
        leg: LEGS[side],
        stream: 0,
        kind: StreamKind::Audio,
        local: local(side),
        path: 1,
        remote: Some(peer(side, 4_000)),
        remote_rtcp: Some(peer(side, 4_001)),
        rtcp_mux: true,
        sources: vec![peer(side, 0).ip()],
        latching: Latching::Nat,
        flow: Flow::new(Transport::Udp, (local(side).ip(), 5_060).into(), peer(side, 5_070)),
        networks: Vec::new(),
        ice: None,
        security: Security::Plain,
        direction: Direction::BOTH,
        receives: vec![PCMU, EVENTS],
        sends: vec![PCMU, EVENTS],
        forward_to: Some(LEGS[1 - side]),
        is_tapped: false,
        reports_digits: false,
    };
    Session {
        call: CALL,
        moves: 0,
        endpoints: vec![endpoint(A), endpoint(B)],
        timeout: None,
        watched: Vec::new(),
        digits: Vec::new(),
        learned: Learned::default(),
        tunnel: None,
    }
}

/// Returns the keys of an endpoint, and those of its peer.
fn keys() -> (SrtpKeys, SrtpKeys) {
    let keys = |local, remote| {
        SrtpKeys::new(SrtpSuite::AesCm128HmacSha1_80, vec![local; 30], vec![remote; 30])
    };
    (keys(1, 2), keys(2, 1))
}

fn header(sequence: u16) -> Header {
    let timestamp = 160 * u32::from(sequence);
    Header { marker: false, payload_type: 0, sequence, timestamp, ssrc: 0xaaaa }
}

fn audio(sequence: u16) -> Vec<u8> {
    header(sequence).packet(&[0xff; 160])
}

/// Returns a packet of the audio worker.
fn produced(side: usize, sequence: u16) -> AudioPacket {
    let Header { timestamp, marker, .. } = header(sequence);
    let payload = vec![0x7f; 160].into();
    let leg = LEGS[side];
    let call = CALL;
    AudioPacket {
        call,
        leg,
        stream: 0,
        format: PCMU,
        ssrc: 1,
        sequence,
        timestamp,
        marker,
        payload,
    }
}

fn header_of(packet: &[u8]) -> Header {
    Header::parse(&mut packet.to_vec()).unwrap().0
}

fn rtcp(kind: u8, count: u8, words: &[u32]) -> Vec<u8> {
    let start = [0x80 | count, kind, 0, words.len() as u8];
    start.into_iter().chain(words.iter().flat_map(|word| word.to_be_bytes())).collect()
}

#[derive(Debug, PartialEq)]
struct Sent {
    socket: SocketAddr,
    to: SocketAddr,
    packet: Vec<u8>,
}

struct Rig {
    relay: Relay,
    now: Instant,
    session: Session,
    reports: Vec<Observed>,
    bound: Vec<SocketAddr>,
    tapped: Vec<AudioPacket>,
}

impl Rig {
    fn new(change: impl FnOnce(&mut Session)) -> Self {
        let mut session = session();
        change(&mut session);
        Self::start(session, 0)
    }

    #[expect(clippy::disallowed_methods, reason = "virtual time needs an origin")]
    fn start(session: Session, seed: u64) -> Self {
        let now = Instant::now();
        let mut relay = Relay::new(now, ChaCha20Rng::seed_from_u64(seed));
        relay.put(now, session.clone());
        Self { relay, now, session, reports: Vec::new(), bound: Vec::new(), tapped: Vec::new() }
    }

    fn drain(&mut self) -> Vec<Sent> {
        let mut sent = Vec::new();
        self.relay.cx.outbox.drain(|output, bytes| match output {
            Output::Transmit { socket, to, packet } => {
                sent.push(Sent { socket, to, packet: bytes[packet].to_vec() });
            }
            Output::Bind { socket, .. } => self.bound.push(socket),
            Output::Close(socket) => self.bound.retain(|bound| *bound != socket),
            Output::Report(report) => self.reports.push(report.observed),
            Output::Tap(packet) => self.tapped.push(packet),
        });
        sent
    }

    fn put(&mut self, change: impl FnOnce(&mut Session)) -> Vec<Sent> {
        change(&mut self.session);
        self.relay.put(self.now, self.session.clone());
        self.drain()
    }

    /// Stores the reports as apply does, and passes the result to the relay.
    fn commit(&mut self) {
        let endpoints = LEGS.map(|leg| LearnedEndpoint { leg, stream: 0, latch: None, keys: None });
        let learned = &mut self.session.learned;
        if learned.endpoints.is_empty() {
            learned.endpoints = endpoints.into();
        }
        let side = |leg| usize::from(leg != LegId::Inbound);
        for report in self.reports.drain(..) {
            match report {
                Observed::Latched { leg, latch, .. } => {
                    learned.endpoints[side(leg)].latch = Some(latch)
                }
                Observed::Keys { leg, keys, .. } => learned.endpoints[side(leg)].keys = Some(keys),
                Observed::Quality { legs, .. } => learned.quality = legs,
                Observed::TimedOut { .. }
                | Observed::Digit(_)
                | Observed::Pressed(_)
                | Observed::Silence(_)
                | Observed::Audio { .. } => {}
            }
        }
        self.put(|_| {});
    }

    fn send_from(&mut self, side: usize, from: SocketAddr, packet: &[u8]) -> Vec<Sent> {
        self.relay.receive(self.now, local(side), from, packet);
        self.drain()
    }

    fn inject(&mut self, packet: &AudioPacket) -> Vec<Sent> {
        self.relay.inject(self.now, packet);
        self.drain()
    }

    /// Sends from the address in the SDP, and returns the forwarded packet.
    fn send(&mut self, side: usize, packet: &[u8]) -> Option<Vec<u8>> {
        self.send_from(side, peer(side, 4_000), packet).pop().map(|datagram| datagram.packet)
    }

    /// Returns where B's audio is sent.
    fn destination_of_a(&mut self) -> Option<SocketAddr> {
        self.send_from(B, peer(B, 4_000), &audio(1)).pop().map(|datagram| datagram.to)
    }

    fn wait(&mut self, ms: u64) -> Vec<Sent> {
        let end = self.now + Duration::from_millis(ms);
        while let Some(timer) = self.relay.next_timer().filter(|timer| *timer <= end) {
            self.relay.tick(timer);
        }
        self.now = end;
        self.drain()
    }

    fn count(&self, matches: impl Fn(&Observed) -> bool) -> usize {
        self.reports.iter().filter(|report| matches(report)).count()
    }
}
