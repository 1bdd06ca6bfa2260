//! The sans-IO core: all sessions, their sockets and their timers. The caller passes one input, and
//! then drains [`Context::outbox`].

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use holdline_types::audio::AudioPacket;
use holdline_types::media::{Session, StreamKind};
use holdline_types::{CallId, Transport};
use rand_chacha::ChaCha20Rng;

use crate::context::{Context, Counters, Dropped, Outbox, Output};
use crate::destinations::Destinations;
use crate::endpoint;
use crate::latch::{Component, Source};
use crate::session::ActiveSession;
use crate::table::Table;

/// Larger datagrams are dropped. It leaves room for every MTU except jumbo frames.
pub(crate) const MAX_PACKET_BYTES: usize = 2_048;

/// The shortest time between two timers of one session.
const MIN_TIMER: Duration = Duration::from_millis(1);

pub(crate) struct Relay {
    pub(crate) cx: Context,
    sessions: Table<CallId, Box<Entry>>,
    sockets: Table<SocketAddr, Owner>,
    timers: BTreeSet<(Instant, CallId)>,
    buffers: [Vec<u8>; 2],
}

struct Entry {
    session: ActiveSession,
    sockets: Vec<SocketAddr>,
    timer: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Owner {
    call: CallId,
    endpoint: usize,
    component: Component,
}

impl Relay {
    /// `rng` must never be seeded twice with the same value, because it draws the SSRCs (ADR 18).
    pub(crate) fn new(now: Instant, rng: ChaCha20Rng) -> Self {
        Self {
            cx: Context {
                now,
                waited: Duration::ZERO,
                started: now,
                rng,
                destinations: Destinations::default(),
                outbox: Outbox::default(),
                counters: Counters::default(),
                needs_tick: false,
            },
            sessions: Table::default(),
            sockets: Table::default(),
            timers: BTreeSet::new(),
            buffers: Default::default(),
        }
    }

    pub(crate) fn sessions(&self) -> usize {
        self.sessions.len()
    }

    /// Starts or updates a session. It takes over any socket that another session still has, because
    /// the node may send the next user of a port before it removes or updates the previous one.
    pub(crate) fn put(&mut self, now: Instant, session: Session) {
        self.cx.now = now;
        let call = session.call;
        let mut sockets = Vec::new();
        for (endpoint, config) in session.endpoints.iter().enumerate() {
            self.cx.destinations.add_own_host(config.local.ip());
            for component in [Component::Rtp, Component::Rtcp] {
                let Some(socket) = endpoint::socket(config, component) else { continue };
                sockets.push(socket);
                if self.sockets.insert(socket, Owner { call, endpoint, component }).is_none() {
                    let is_audio = config.kind == StreamKind::Audio;
                    self.cx.outbox.outputs.push(Output::Bind { socket, is_audio });
                }
            }
        }
        let entry = self.sessions.entry(call).or_insert_with(|| {
            Box::new(Entry {
                session: ActiveSession::new(now, &session),
                sockets: Vec::new(),
                timer: None,
            })
        });
        let flows = session.endpoints.iter().map(|endpoint| endpoint.flow);
        let sip = flows.filter(|flow| flow.transport == Transport::Udp).map(|flow| flow.peer);
        let other = session.tunnel.iter().flat_map(|tunnel| &tunnel.routes).map(|route| route.1);
        let excluded: Vec<_> = sip.chain(other).chain(sockets.iter().copied()).collect();
        entry.session.update(&mut self.cx, session, &excluded);
        let mut unused = std::mem::replace(&mut entry.sockets, sockets);
        unused.retain(|socket| !entry.sockets.contains(socket));
        self.close(call, unused);
        self.tick_session(call);
    }

    pub(crate) fn remove(&mut self, call: CallId) {
        let Some(entry) = self.sessions.remove(&call) else { return };
        if let Some(timer) = entry.timer {
            self.timers.remove(&(timer, call));
        }
        self.close(call, entry.sockets);
    }

    fn close(&mut self, call: CallId, sockets: Vec<SocketAddr>) {
        for socket in sockets {
            if self.sockets.get(&socket).is_some_and(|owner| owner.call == call) {
                self.sockets.remove(&socket);
                self.cx.outbox.outputs.push(Output::Close(socket));
            }
        }
    }

    pub(crate) fn receive(
        &mut self,
        now: Instant,
        socket: SocketAddr,
        from: SocketAddr,
        packet: &[u8],
    ) {
        self.cx.now = now;
        let Some(&Owner { call, endpoint, component }) = self.sockets.get(&socket) else { return };
        let Some(entry) = self.sessions.get_mut(&call) else { return };
        if packet.len() > MAX_PACKET_BYTES {
            return self.cx.counters.count_drop(Dropped::Malformed);
        }
        let [buffer, spare] = &mut self.buffers;
        packet.clone_into(buffer);
        let source = Source { component, address: from };
        if let Err(reason) = entry.session.receive(&mut self.cx, endpoint, source, buffer, spare) {
            self.cx.counters.count_drop(reason);
        }
        if std::mem::take(&mut self.cx.needs_tick) {
            self.tick_session(call);
        }
    }

    /// Handles a packet of the audio worker. Its call may have just ended.
    pub(crate) fn inject(&mut self, now: Instant, packet: &AudioPacket) {
        self.cx.now = now;
        let Some(entry) = self.sessions.get_mut(&packet.call) else { return };
        if let Err(reason) = entry.session.inject(&mut self.cx, packet) {
            self.cx.counters.count_drop(reason);
        }
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        self.timers.first().map(|timer| timer.0)
    }

    pub(crate) fn tick(&mut self, now: Instant) {
        self.cx.now = now;
        while let Some(&(_, call)) = self.timers.first().filter(|timer| timer.0 <= now) {
            self.timers.pop_first();
            self.tick_session(call);
        }
    }

    fn tick_session(&mut self, call: CallId) {
        let Some(entry) = self.sessions.get_mut(&call) else { return };
        let next = entry.session.tick(&mut self.cx).map(|due| due.max(self.cx.now + MIN_TIMER));
        if let Some(timer) = std::mem::replace(&mut entry.timer, next) {
            self.timers.remove(&(timer, call));
        }
        self.timers.extend(next.map(|timer| (timer, call)));
    }
}
