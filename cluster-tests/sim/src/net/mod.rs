//! The simulated network: datagrams and streams over faulty links, with a single event queue.
//!
//! Links are one-way, so partitions can be asymmetric. Datagrams can be lost, delayed, reordered
//! and duplicated. Streams can only be delayed, because TCP retransmits.
//!
//! Invariant: no task is woken or dropped while the lock is held, because a dropped task may own
//! streams, whose destructors take the lock.

mod datagrams;
mod interface;
mod link;
mod streams;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Waker;
use std::time::Instant;

use bytes::Bytes;
use holdline_transport::Datagram;
use parking_lot::{Mutex, MutexGuard};

pub use datagrams::{SimInbox, Tap};
pub use interface::Interface;
pub use link::Link;
pub use streams::{Acceptor, SimStream};

use crate::rng::SimRng;
use crate::trace::Trace;
use datagrams::SimBinding;
use streams::SimStreams;

/// Identifies a host. The nodes come first, then the user agents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostId(pub usize);

impl std::fmt::Display for HostId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "h{}", self.0)
    }
}

/// A handle to the network. Clones share its state.
#[derive(Clone, Debug)]
pub struct Net(Arc<Mutex<NetState>>);

#[derive(Debug)]
struct NetState {
    now_us: u64,
    rng: SimRng,
    trace: Trace,
    queue: BTreeMap<(u64, u64), NetEvent>,
    sequence: u64,
    links: BTreeMap<(HostId, HostId), Link>,
    default_link: Link,
    /// The current incarnation of each running host. Sockets of earlier incarnations are dead.
    runs: BTreeMap<HostId, u64>,
    bindings: BTreeMap<SocketAddr, Vec<SimBinding>>,
    streams: SimStreams,
    tap: Option<Box<dyn Tap>>,
    /// Actions deferred until the lock is released.
    later: Vec<Later>,
    counts: Counts,
}

/// Datagram counters for the run's summary.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// Datagrams sent.
    pub sent: u64,
    /// Datagrams dropped by loss or by a cut link.
    pub lost: u64,
    /// Datagrams duplicated.
    pub duplicated: u64,
    /// Datagrams sent to an address that no host had bound.
    pub unbound: u64,
}

/// A datagram or segment in flight.
#[derive(Debug)]
enum NetEvent {
    Datagram { from_host: HostId, from: SocketAddr, to: SocketAddr, bytes: Bytes, sip: bool },
    Stream(streams::StreamEvent),
}

/// An action that must run without the lock.
#[derive(Debug)]
enum Later {
    Wake(Waker),
    Deliver(SimInbox, Datagram),
}

/// A datagram for a user agent, which is polled instead of running a task.
#[derive(Debug)]
pub struct Arrived {
    pub from: SocketAddr,
    pub to: SocketAddr,
    pub bytes: Bytes,
}

impl Net {
    /// Creates a network without faults.
    #[must_use]
    pub fn new(rng: SimRng, trace: Trace) -> Self {
        let state = NetState {
            now_us: 0,
            rng,
            trace,
            queue: BTreeMap::new(),
            sequence: 0,
            links: BTreeMap::new(),
            default_link: Link::default(),
            runs: BTreeMap::new(),
            bindings: BTreeMap::new(),
            streams: SimStreams::default(),
            tap: None,
            later: Vec::new(),
            counts: Counts::default(),
        };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Passes every SIP datagram that a node sends to `tap`.
    pub fn tap(&self, tap: Box<dyn Tap>) {
        self.lock().tap = Some(tap);
    }

    /// Adds a line to the trace.
    pub fn note(&self, what: std::fmt::Arguments<'_>) {
        let mut state = self.lock();
        let now = state.now_us;
        state.trace.note(now, what);
    }

    /// Returns the trace's hash and line count.
    #[must_use]
    pub fn traced(&self) -> (u64, u64) {
        let state = self.lock();
        (state.trace.hash(), state.trace.lines())
    }

    /// Returns the datagram counters.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.lock().counts
    }

    /// Starts a new incarnation of a host and returns its network interface.
    #[must_use]
    pub fn boot(&self, host: HostId) -> Interface {
        let mut state = self.lock();
        let run = state.sequence;
        state.sequence += 1;
        state.runs.insert(host, run);
        drop(state);
        Interface { net: self.clone(), host, run }
    }

    /// Ends a host's incarnation. `resets` resets its connections, as after a kill but not after a
    /// power failure.
    pub fn end(&self, host: HostId, resets: bool) {
        let mut state = self.lock();
        state.runs.remove(&host);
        for bindings in state.bindings.values_mut() {
            bindings.retain(|binding| binding.host != host);
        }
        state.end_streams(host, resets);
        self.release(state);
    }

    /// Changes the link from one host to another.
    pub fn set_link(&self, from: HostId, to: HostId, change: impl FnOnce(&mut Link)) {
        let mut state = self.lock();
        let default_link = state.default_link;
        change(state.links.entry((from, to)).or_insert(default_link));
    }

    /// Changes all links, including those changed individually.
    pub fn set_links(&self, change: impl Fn(&mut Link)) {
        let mut state = self.lock();
        change(&mut state.default_link);
        state.links.values_mut().for_each(change);
    }

    /// Advances time and delivers everything that is due. Returns the datagrams for user agents.
    /// Like a kernel, it stamps a datagram with the time that `clock_of` gives for its host.
    pub fn advance(
        &self,
        now_us: u64,
        clock_of: impl Fn(HostId) -> Option<Instant>,
    ) -> Vec<Arrived> {
        let mut state = self.lock();
        state.now_us = now_us;
        let mut arrived = Vec::new();
        while let Some(entry) = state.queue.first_entry()
            && entry.key().0 <= now_us
        {
            match entry.remove() {
                NetEvent::Datagram { from_host, from, to, bytes, sip } => {
                    arrived
                        .extend(state.datagram_arrives(from_host, from, to, bytes, sip, &clock_of));
                }
                NetEvent::Stream(event) => state.stream_event(event),
            }
        }
        self.release(state);
        arrived
    }

    /// Returns the host that currently receives an address's datagrams.
    #[must_use]
    pub fn holder(&self, addr: SocketAddr) -> Option<HostId> {
        self.lock().bindings.get(&addr)?.last().map(|binding| binding.host)
    }

    /// Returns all bound addresses with their hosts.
    #[must_use]
    pub fn bound(&self) -> BTreeSet<(SocketAddr, HostId)> {
        let state = self.lock();
        let each = state.bindings.iter();
        each.flat_map(|(addr, all)| all.iter().map(|binding| (*addr, binding.host))).collect()
    }

    fn lock(&self) -> MutexGuard<'_, NetState> {
        self.0.lock()
    }

    /// Releases the lock and runs the deferred actions.
    fn release(&self, mut state: MutexGuard<'_, NetState>) {
        let later = std::mem::take(&mut state.later);
        drop(state);
        for what in later {
            match what {
                Later::Wake(waker) => waker.wake(),
                Later::Deliver(inbox, datagram) => inbox.deliver(datagram),
            }
        }
    }
}

impl NetState {
    fn link(&self, from: HostId, to: HostId) -> Link {
        self.links.get(&(from, to)).copied().unwrap_or(self.default_link)
    }

    fn push(&mut self, at_us: u64, event: NetEvent) {
        self.sequence += 1;
        self.queue.insert((at_us, self.sequence), event);
    }

    fn is_up(&self, host: HostId, run: u64) -> bool {
        self.runs.get(&host) == Some(&run)
    }
}
