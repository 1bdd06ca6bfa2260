//! What all sessions share: the time, the RNG, the forbidden addresses, and the outputs.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::time::Instant;

use holdline_types::media::MediaReport;
use rand_chacha::ChaCha20Rng;

use crate::secure::Identity;

/// A hash table with a fast hash function. Peers choose none of the keys that we insert.
pub(crate) type Table<K, V> = HashMap<K, V, foldhash::fast::FixedState>;

/// Something that the process must do. A socket is identified by its local address.
#[derive(Debug)]
pub(crate) enum Output {
    Bind {
        socket: SocketAddr,
        is_audio: bool,
    },
    Close(SocketAddr),
    /// `packet` is a range of [`Outbox::bytes`].
    Transmit {
        socket: SocketAddr,
        to: SocketAddr,
        packet: Range<usize>,
    },
    Report(MediaReport),
}

/// The outputs in order. It is emptied after every input, and its memory is reused.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    pub(crate) outputs: Vec<Output>,
    pub(crate) bytes: Vec<u8>,
}

impl Outbox {
    /// Passes each output to `act`, together with [`Self::bytes`].
    pub(crate) fn drain(&mut self, mut act: impl FnMut(Output, &[u8])) {
        self.outputs.drain(..).for_each(|output| act(output, &self.bytes));
        self.bytes.clear();
    }
}

/// Why a packet was not forwarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Dropped {
    UnknownSource,
    Malformed,
    PayloadType,
    RateLimit,
    /// It failed the authentication or the replay check.
    Unauthenticated,
    /// One side has no keys yet, or its negotiation has failed.
    NoKeys,
    NoDestination,
    ForbiddenAddress,
    /// Its sequence number has already been used toward the destination.
    Duplicate,
    SendError,
}

impl Dropped {
    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::UnknownSource => "unknown_source",
            Self::Malformed => "malformed",
            Self::PayloadType => "payload_type",
            Self::RateLimit => "rate_limit",
            Self::Unauthenticated => "unauthenticated",
            Self::NoKeys => "no_keys",
            Self::NoDestination => "no_destination",
            Self::ForbiddenAddress => "forbidden_address",
            Self::Duplicate => "duplicate",
            Self::SendError => "send_error",
        }
    }
}

/// The counts since the previous status.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) packets: u64,
    pub(crate) bytes: u64,
    pub(crate) dropped: Table<Dropped, u64>,
}

impl Counters {
    pub(crate) fn count_drop(&mut self, reason: Dropped) {
        *self.dropped.entry(reason).or_default() += 1;
    }
}

/// The addresses that are never sent to or latched.
#[derive(Debug, Default)]
pub(crate) struct Forbidden {
    /// The hosts at which each of the cluster's ports is reserved.
    reserved: Table<u16, Vec<IpAddr>>,
    /// The addresses that this machine has or has had. They all come from its configuration.
    own_hosts: Vec<IpAddr>,
}

impl Forbidden {
    pub(crate) fn reserve(&mut self, addresses: &[SocketAddr]) {
        self.reserved.clear();
        for address in addresses {
            self.reserved.entry(address.port()).or_default().push(address.ip().to_canonical());
        }
    }

    pub(crate) fn add_own_host(&mut self, host: IpAddr) {
        if !self.own_hosts.contains(&host) {
            self.own_hosts.push(host);
        }
    }

    pub(crate) fn contains(&self, address: SocketAddr) -> bool {
        let host = address.ip().to_canonical();
        let is_own = || host.is_loopback() || self.own_hosts.contains(&host);
        let matches = |ip: &IpAddr| *ip == host || (ip.is_unspecified() && is_own());
        address.port() == 0
            || host.is_unspecified()
            || host.is_multicast()
            || self.reserved.get(&address.port()).is_some_and(|hosts| hosts.iter().any(matches))
    }
}

pub(crate) struct Context {
    /// The time of the input that is being handled.
    pub(crate) now: Instant,
    /// The origin of the periodic reports, so that those of all sessions fall into one batch.
    pub(crate) started: Instant,
    pub(crate) rng: ChaCha20Rng,
    pub(crate) identity: Identity,
    pub(crate) forbidden: Forbidden,
    pub(crate) outbox: Outbox,
    pub(crate) counters: Counters,
    /// Set when a packet gives its session a new timer or something to report.
    pub(crate) needs_tick: bool,
}

impl Context {
    pub(crate) fn transmit(&mut self, socket: SocketAddr, to: SocketAddr, packet: &[u8]) {
        let Outbox { outputs, bytes } = &mut self.outbox;
        let start = bytes.len();
        bytes.extend_from_slice(packet);
        outputs.push(Output::Transmit { socket, to, packet: start..bytes.len() });
    }
}
