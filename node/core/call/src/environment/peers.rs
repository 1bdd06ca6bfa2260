//! Watches the trunks and phones that have established calls, with one OPTIONS outside a dialog for all
//! calls of a peer. What it finds is only a reason to ask within a call (`controller::failover::doubts`).
//!
//! The calls of a peer that stops responding are all asked about. A trunk that has restarted between two
//! probes responds, but has lost its dialogs, so its oldest call is asked about from time to time. Each
//! lost dialog leads to two more questions.
//!
//! Invariant: a peer that has never responded causes no question by ignoring a probe.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use holdline_model::{CallId, Flow, Millis, Name, Target};
use holdline_sip::transaction::{
    NonInviteClient, NonInviteClientInput, NonInviteClientOutput, TimerConfig,
};

/// A probe that has no response after this time has been missed. It has then been sent four times.
const PROBE_TIMEOUT_MS: u64 = 4_000;

/// The interval and the timeout for a server whose calls are rescued.
const FAST_INTERVAL_MS: u64 = 1_000;
const FAST_TIMEOUT_MS: u64 = 2_000;

/// The number of missed probes after which a trunk gets no new calls.
const MISSES_WHEN_DEAD: u8 = 2;

/// The time after which the calls of a peer that is still missing are asked about again.
const ROUND_INTERVAL_MS: u64 = 60_000;

/// The time between the questions about a trunk's oldest call, and the least age of that call.
const SAMPLE_INTERVAL_MS: u64 = 45_000;
const SAMPLE_AGE_MS: u64 = 30_000;

/// Asking wakes a call, so one engine asks about this many calls of a peer in each step.
const CALLS_PER_STEP: u32 = 10;
const STEP_MS: u64 = 10;

/// A call of a peer, ordered by the time of its answer.
pub(crate) type PeerCall = (Millis, CallId);

/// What is known about a peer.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PeerHealth {
    /// Its latest sign of life. `None` if it has never responded to a probe.
    pub(crate) responded_at: Option<Millis>,
    /// It has missed its latest probe.
    pub(crate) is_missing: bool,
    /// It is missing, and an ICMP error has arrived or a connection has failed.
    pub(crate) is_refused: bool,
    /// The end of the latest fault of our own. Its silence before that means nothing.
    pub(crate) excused_until: Millis,
}

/// The peers of an engine's calls, each by the flow on which its requests are sent.
#[derive(Debug, Default)]
pub(crate) struct Peers {
    all: BTreeMap<Flow, Peer>,
    timers: BTreeSet<(Millis, Flow)>,
    /// The probes in flight, by the random call ID in their branches.
    probes: BTreeMap<CallId, Flow>,
    missing: BTreeSet<Flow>,
}

#[derive(Debug)]
struct Peer {
    trunk: Name,
    pace: Pace,
    health: PeerHealth,
    misses: u8,
    probe: Option<Box<Probe>>,
    probe_at: Millis,
    round: Round,
    /// When its calls may next be asked about because it is missing.
    next_round_at: Millis,
    /// When it was last known to have its dialogs.
    sampled_at: Millis,
    /// Its entry in [`Peers::timers`].
    timer: Millis,
}

/// How closely a peer is watched.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pace {
    interval_ms: u64,
    timeout_ms: u64,
}

#[derive(Debug)]
struct Probe {
    id: CallId,
    client: NonInviteClient,
    missed_at: Millis,
}

/// A pass over the calls of a peer, oldest first.
#[derive(Debug, Default)]
struct Round {
    /// The number of calls that are yet to be asked about.
    left: u32,
    after: Option<PeerCall>,
    next_at: Millis,
    /// When the peer was last known to have them.
    since: Millis,
}

/// What is due for a peer.
#[derive(Debug, Default)]
pub(crate) struct Due {
    /// A retransmission of its probe.
    pub(crate) resend: Option<Bytes>,
    pub(crate) needs_probe: bool,
    /// The calls to ask about, and their last sign of life.
    pub(crate) doubted: Vec<(CallId, Millis)>,
    pub(crate) has_died: bool,
}

impl Pace {
    pub(crate) fn new(interval: Duration, is_rescued: bool) -> Self {
        match is_rescued {
            true => Self { interval_ms: FAST_INTERVAL_MS, timeout_ms: FAST_TIMEOUT_MS },
            false => Self { interval_ms: Millis::from(interval).0, timeout_ms: PROBE_TIMEOUT_MS },
        }
    }
}

impl Peers {
    pub(crate) fn health(&self, flow: Flow) -> Option<PeerHealth> {
        self.all.get(&key(flow)).map(|peer| peer.health)
    }

    pub(crate) fn trunk(&self, flow: Flow) -> Option<&Name> {
        self.all.get(&key(flow)).map(|peer| &peer.trunk)
    }

    /// Starts watching a peer. `has_responded` is set if it is known to respond to OPTIONS.
    pub(crate) fn watch(
        &mut self,
        now: Millis,
        flow: Flow,
        trunk: Name,
        pace: Pace,
        has_responded: bool,
        probe_at: Millis,
    ) {
        let peer = Peer {
            trunk,
            pace,
            health: PeerHealth {
                responded_at: has_responded.then_some(now),
                ..PeerHealth::default()
            },
            misses: 0,
            probe: None,
            probe_at,
            round: Round::default(),
            next_round_at: now,
            sampled_at: now,
            timer: probe_at,
        };
        self.timers.insert((probe_at, key(flow)));
        let replaced = self.all.insert(key(flow), peer);
        debug_assert!(replaced.is_none(), "{flow:?} was watched already");
    }

    pub(crate) fn forget(&mut self, flow: Flow) {
        let Some(peer) = self.all.remove(&flow) else { return };
        self.timers.remove(&(peer.timer, flow));
        self.missing.remove(&flow);
        if let Some(probe) = peer.probe {
            self.probes.remove(&probe.id);
        }
    }

    pub(crate) fn next_timer(&self) -> Option<Millis> {
        self.timers.first().map(|(at, _)| *at)
    }

    pub(crate) fn due(&self, now: Millis) -> Vec<Flow> {
        self.timers.iter().take_while(|(at, _)| *at <= now).map(|(_, flow)| *flow).collect()
    }

    /// Runs the timers of a peer that has these calls.
    pub(crate) fn tick(
        &mut self,
        now: Millis,
        flow: Flow,
        pace: Pace,
        calls: &BTreeSet<PeerCall>,
    ) -> Due {
        let due = self.update(flow, |peer| {
            peer.pace = pace;
            let mut due = Due::default();
            if peer.probe.take_if(|probe| probe.missed_at <= now).is_some() {
                due.has_died = peer.miss(now, false);
            }
            if let Some(probe) = &mut peer.probe {
                probe.client.handle(now, NonInviteClientInput::Timer);
                due.resend = probe.take_bytes();
            } else if peer.probe_at <= now {
                peer.probe_at = now.plus_ms(pace.interval_ms);
                peer.sample(now, calls);
                due.needs_probe = true;
            }
            due.doubted = peer.round.step(now, calls);
            due
        });
        due.unwrap_or_default()
    }

    /// Notes that a probe is being sent. Its branch has `id`.
    pub(crate) fn sent(
        &mut self,
        now: Millis,
        flow: Flow,
        id: CallId,
        timers: TimerConfig,
        bytes: Bytes,
    ) {
        self.update(flow, |peer| {
            let client = NonInviteClient::new(now, timers, flow.transport.is_reliable(), bytes);
            let mut probe = Probe { id, client, missed_at: now.plus_ms(peer.pace.timeout_ms) };
            probe.take_bytes();
            peer.probe = Some(Box::new(probe));
        });
    }

    /// Returns the peer to which the probe with this ID is in flight.
    pub(crate) fn probed_by(&self, id: CallId) -> Option<Flow> {
        self.probes.get(&id).copied()
    }

    /// Handles a response to a peer's probe. Any status shows that it is alive.
    pub(crate) fn responded(&mut self, now: Millis, flow: Flow) {
        self.update(flow, |peer| {
            peer.probe = None;
            peer.next_round_at = now;
            peer.revive(now);
            peer.health.responded_at = Some(now);
        });
    }

    /// Notes any message from a peer. One that only drops our probes is not dead.
    pub(crate) fn heard(&mut self, now: Millis, flow: Flow) {
        if self.missing.contains(&key(flow)) {
            self.update(flow, |peer| peer.revive(now));
        }
    }

    /// Handles an ICMP error or a failed connection. Returns whether the peer has just been found dead.
    pub(crate) fn refused(&mut self, now: Millis, flow: Flow) -> bool {
        let refuse = |peer: &mut Peer| {
            peer.probe = None;
            peer.miss(now, true)
        };
        self.update(flow, refuse).unwrap_or_default()
    }

    /// Notes that a peer has lost one of its dialogs, and may have lost others.
    pub(crate) fn lost_dialog(&mut self, now: Millis, flow: Flow, since: Millis) {
        self.update(flow, |peer| {
            peer.round.left = peer.round.left.saturating_add(2);
            peer.round.since = peer.round.since.max(since);
            peer.round.next_at = peer.round.next_at.max(now);
        });
    }

    /// Disregards the silence of the peers at one of our addresses, or at all of them, because of a fault of
    /// our own that lasted `until`. A connection may have died with it, and only its peer can open another.
    pub(crate) fn excuse(&mut self, now: Millis, address: Option<SocketAddr>, until: Millis) {
        let is_affected = |(flow, peer): &(&Flow, &Peer)| {
            address.is_none_or(|address| address == flow.local) && peer.health.excused_until < until
        };
        let flows: Vec<Flow> = self.all.iter().filter(is_affected).map(|(flow, _)| *flow).collect();
        for flow in flows {
            self.update(flow, |peer| {
                let responded_at = peer.health.responded_at.map(|_| now);
                peer.health = PeerHealth {
                    responded_at: responded_at.filter(|_| !flow.transport.is_reliable()),
                    excused_until: now.max(until),
                    ..PeerHealth::default()
                };
                peer.misses = 0;
                peer.probe = None;
                peer.round = Round::default();
                peer.next_round_at = now;
                peer.sampled_at = now;
            });
        }
    }

    /// Changes a peer, and keeps the indexes consistent with it.
    fn update<T>(&mut self, flow: Flow, change: impl FnOnce(&mut Peer) -> T) -> Option<T> {
        let flow = key(flow);
        let peer = self.all.get_mut(&flow)?;
        self.timers.remove(&(peer.timer, flow));
        if let Some(probe) = &peer.probe {
            self.probes.remove(&probe.id);
        }
        let result = change(peer);
        peer.timer = peer.next_timer();
        self.timers.insert((peer.timer, flow));
        self.probes.extend(peer.probe.as_ref().map(|probe| (probe.id, flow)));
        match peer.health.is_missing {
            true => self.missing.insert(flow),
            false => self.missing.remove(&flow),
        };
        Some(result)
    }
}

impl Peer {
    fn next_timer(&self) -> Millis {
        let probing = self.probe.as_ref().map_or(self.probe_at, |probe| {
            probe.client.next_timer().map_or(probe.missed_at, |at| at.min(probe.missed_at))
        });
        if self.round.left > 0 { probing.min(self.round.next_at) } else { probing }
    }

    /// Counts a missed probe. Returns whether the peer has just been found dead.
    fn miss(&mut self, now: Millis, is_refused: bool) -> bool {
        let was_dead = self.is_dead();
        let is_news = is_refused && !self.health.is_refused;
        self.health.is_missing = true;
        self.health.is_refused |= is_refused;
        self.misses = self.misses.saturating_add(1);
        if self.health.responded_at.is_none() && !self.health.is_refused {
            return false;
        }
        if !self.is_dead() {
            self.probe_at = now;
        }
        if self.next_round_at <= now || is_news {
            self.next_round_at = now.plus_ms(ROUND_INTERVAL_MS);
            let since = self.health.responded_at.unwrap_or(now);
            self.round = Round { left: u32::MAX, after: None, next_at: now, since };
        }
        self.is_dead() && !was_dead
    }

    fn is_dead(&self) -> bool {
        self.health.is_refused
            || (self.health.responded_at.is_some() && self.misses >= MISSES_WHEN_DEAD)
    }

    /// Notes a sign of life. A peer that was missing may have restarted.
    fn revive(&mut self, now: Millis) {
        if self.health.is_missing {
            let since = self.health.responded_at;
            let left = since.is_some().into();
            self.round = Round { left, after: None, next_at: now, since: since.unwrap_or(now) };
        }
        self.misses = 0;
        self.health.is_missing = false;
        self.health.is_refused = false;
        self.health.responded_at = self.health.responded_at.map(|_| now);
    }

    /// Has a trunk's oldest call asked about, if that is due.
    fn sample(&mut self, now: Millis, calls: &BTreeSet<PeerCall>) {
        let is_due = self.trunk.as_str() != Target::USERS
            && self.health.responded_at.is_some()
            && !self.health.is_missing
            && self.round.left == 0
            && now.since(self.sampled_at) >= SAMPLE_INTERVAL_MS
            && calls
                .first()
                .is_some_and(|(answered_at, _)| now.since(*answered_at) >= SAMPLE_AGE_MS);
        if is_due {
            let since = std::mem::replace(&mut self.sampled_at, now);
            self.round = Round { left: 1, after: None, next_at: now, since };
        }
    }
}

impl Probe {
    fn take_bytes(&mut self) -> Option<Bytes> {
        let mut bytes = None;
        while let Some(output) = self.client.poll() {
            if let NonInviteClientOutput::Send(message) = output {
                bytes = Some(message);
            }
        }
        bytes
    }
}

impl Round {
    /// Returns the calls whose turn has come.
    fn step(&mut self, now: Millis, calls: &BTreeSet<PeerCall>) -> Vec<(CallId, Millis)> {
        if self.left == 0 || now < self.next_at {
            return Vec::new();
        }
        let wanted = self.left.min(CALLS_PER_STEP);
        let from = self.after.map_or(std::ops::Bound::Unbounded, std::ops::Bound::Excluded);
        let rest = calls.range((from, std::ops::Bound::Unbounded));
        let next: Vec<PeerCall> = rest.take(wanted as usize).copied().collect();
        self.left = if next.len() < wanted as usize { 0 } else { self.left - wanted };
        self.after = next.last().copied().or(self.after);
        self.next_at = now.plus_ms(STEP_MS);
        next.into_iter().map(|(_, call)| (call, self.since)).collect()
    }
}

/// Returns the flow under which a peer is known, whichever trunk's TLS identity is used for it.
pub(crate) const fn key(flow: Flow) -> Flow {
    Flow { trunk: None, ..flow }
}
