//! Decides whose packets an endpoint accepts, and where it sends its own (RFC 7362, RFC 8445).
//!
//! **Invariant:** with ICE, only an address that has passed an authenticated check is latched. Without
//! ICE, a host that neither signaling nor the configuration names must prove that it is the peer: by
//! continuing its stream, or with an SRTP packet that cannot be a replay.

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use holdline_types::media::{Endpoint, Latch, Latching, Security};

use crate::budget::Budget;
use crate::numbering::PLAUSIBLE_STEPS;
use crate::rtp::{Protocol, u16_at, u32_at};

/// After this much silence, any stream from a host of the peer may replace the latched one.
const SILENCE: Duration = Duration::from_secs(3);
/// After this much silence, a stream may continue at another host, or leave the address in the SDP.
const SHORT_SILENCE: Duration = Duration::from_millis(200);
/// The fastest RTP clock, which is that of video.
const MAX_TICKS_PER_SECOND: u64 = 90_000;
/// How many seconds the timestamps of a stream may gain on our clock.
const MAX_GAIN_S: u64 = 10;
/// The shortest prefixes of a network that is a source of media. A wider one has too many hosts.
const MIN_PREFIX_V4: u8 = 16;
const MIN_PREFIX_V6: u8 = 32;
/// How long after a re-INVITE packets may still be in flight from the previous address.
const HANDOVER: Duration = Duration::from_millis(500);
/// The maximum number of addresses that have passed a check. A further one replaces the oldest.
const MAX_CHECKED: usize = 8;
/// How soon a latch is reported again if it has not been committed.
const REPEAT: Duration = Duration::from_secs(2);
const REPORT_BURST: u32 = 3;

/// One of the two sockets of an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Component {
    Rtp,
    Rtcp,
}

/// The socket on which a packet has arrived, and the address that sent it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Source {
    pub(crate) component: Component,
    pub(crate) address: SocketAddr,
}

/// The stream that a packet claims to belong to, and its place there. SRTP encrypts neither.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Claim {
    at: Instant,
    ssrc: u32,
    /// The sequence number and the timestamp. RTCP has none.
    position: Option<(u16, u32)>,
}

impl Claim {
    pub(crate) fn of(now: Instant, protocol: Protocol, packet: &[u8]) -> Option<Self> {
        let (ssrc, position) = match protocol {
            Protocol::Rtp => (u32_at(packet, 8)?, u16_at(packet, 2).zip(u32_at(packet, 4))),
            Protocol::Rtcp => (u32_at(packet, 4)?, None),
            _ => return None,
        };
        Some(Self { at: now, ssrc, position })
    }

    /// Returns whether this packet is a later one of the stream of `last`. A third party would have to
    /// guess 32 random bits of the SSRC, and about 16 of the position.
    fn continues(self, last: Self) -> bool {
        let seconds = (self.at - last.at).as_secs() + MAX_GAIN_S;
        self.ssrc == last.ssrc
            && self.position.zip(last.position).is_none_or(|(next, last)| {
                let step = next.0.wrapping_sub(last.0).cast_signed();
                let ticks = u64::from(next.1.wrapping_sub(last.1));
                (1..PLAUSIBLE_STEPS.end).contains(&step) && ticks <= seconds * MAX_TICKS_PER_SECOND
            })
    }
}

/// How far the source of a packet is trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trust {
    /// It is latched, named in the SDP, or has passed a check.
    Known,
    /// A valid packet may latch it.
    Candidate,
    /// The same, but only SRTP can show that it is the peer, so anyone can make us check a packet.
    Foreign,
    Unknown,
}

#[derive(Clone, Copy, Debug)]
struct Latched {
    address: SocketAddr,
    seen: Instant,
    last: Option<Claim>,
    is_nominated: bool,
    /// Whether it was latched by a proof, and not for its host.
    is_proven: bool,
}

impl Latched {
    const fn new(now: Instant, address: SocketAddr, is_proven: bool) -> Self {
        Self { address, seen: now, last: None, is_nominated: false, is_proven }
    }

    fn is_continued_by(self, claim: Option<Claim>) -> bool {
        claim.zip(self.last).is_some_and(|(claim, last)| claim.continues(last))
    }
}

#[derive(Debug)]
pub(crate) struct Latches {
    path: u64,
    /// Indexed by [`Component`].
    latched: [Option<Latched>; 2],
    /// See [`Latch::shows_nat`].
    shows_nat: bool,
    /// The first RTP source that lost the latch while it was silent. Its next packet takes it back.
    displaced: Option<SocketAddr>,
    checked: VecDeque<Source>,
    /// The RTP source of the previous path, and the end of its handover.
    previous: Option<(SocketAddr, Instant)>,
    /// Whether an earlier SRTP context has received the peer's packets, so that a replay looks new.
    is_resumed: bool,
    /// The committed latch, which may be that of an earlier path.
    committed: Option<Latch>,
    report_at: Option<Instant>,
    reports: Budget,
}

const fn signaled(config: &Endpoint, component: Component) -> Option<SocketAddr> {
    match component {
        Component::Rtp => config.remote,
        Component::Rtcp => config.remote_rtcp,
    }
}

/// Returns whether signaling or the configuration names a host as the peer's.
fn is_permitted(config: &Endpoint, host: IpAddr) -> bool {
    let shortest = if host.is_ipv4() { MIN_PREFIX_V4 } else { MIN_PREFIX_V6 };
    let mut networks = config.networks.iter().filter(|network| network.prefix() >= shortest);
    config.sources.contains(&host) || networks.any(|network| network.contains(host))
}

impl Latches {
    pub(crate) fn new(now: Instant, path: u64, is_resumed: bool) -> Self {
        Self {
            path,
            latched: [None; 2],
            shows_nat: false,
            displaced: None,
            checked: VecDeque::new(),
            previous: None,
            is_resumed,
            committed: None,
            report_at: None,
            reports: Budget::new(now, 1, REPORT_BURST),
        }
    }

    pub(crate) fn update(&mut self, now: Instant, config: &Endpoint, committed: Option<Latch>) {
        if self.path != config.path {
            let previous = self.address(Component::Rtp).filter(|address| {
                config.ice.is_none()
                    && config.remote != Some(*address)
                    && is_permitted(config, address.ip())
            });
            let next = Self::new(now, config.path, self.is_resumed);
            let before = std::mem::replace(self, next);
            self.previous = previous.map(|address| (address, now + HANDOVER));
            // The checks of an ICE restart may overtake the SDP that has its user name.
            if config.ice.is_some() && !before.checked.is_empty() {
                let provisional = |latched: Latched| Latched { is_nominated: false, ..latched };
                self.latched = before.latched.map(|latched| latched.map(provisional));
                self.checked = before.checked;
            }
        }
        self.committed = committed;
        self.is_resumed |= config.security == Security::Blocked && committed.is_some();
        let has_latched = self.latched.iter().any(Option::is_some);
        if !has_latched {
            // A NAT outlasts a path.
            self.shows_nat = committed.is_some_and(|latch| latch.shows_nat);
        }
        match committed.filter(|latch| latch.path == self.path) {
            // The latch of another path has been committed, such as that of a move that has failed.
            None if has_latched => self.report_at = self.report_at.or(Some(now)),
            Some(Latch { rtp, rtcp, .. }) if !has_latched => {
                let resumed =
                    |from: SocketAddr| Latched::new(now, from, !is_permitted(config, from.ip()));
                self.latched = [rtp.map(resumed), rtcp.map(resumed)];
            }
            None | Some(_) => {}
        }
    }

    pub(crate) fn address(&self, component: Component) -> Option<SocketAddr> {
        self.latched[component as usize].map(|latched| latched.address)
    }

    fn previous(&self, now: Instant, component: Component) -> Option<SocketAddr> {
        self.previous
            .filter(|previous| component == Component::Rtp && now < previous.1)
            .map(|previous| previous.0)
    }

    pub(crate) fn destination(
        &self,
        now: Instant,
        config: &Endpoint,
        component: Component,
    ) -> Option<SocketAddr> {
        let source = self.address(component).filter(|_| config.is_sent_to_source(self.shows_nat));
        source.or(signaled(config, component)).or(self.previous(now, component))
    }

    /// Classifies a source before its packet is authenticated, because a packet that SRTP has accepted
    /// from a third party is lost to the peer. `is_secure` means that it will count only if authentic.
    pub(crate) fn trust(
        &self,
        now: Instant,
        config: &Endpoint,
        source: Source,
        claim: Option<Claim>,
        is_secure: bool,
    ) -> Trust {
        let Source { component, address: from } = source;
        if self.address(component) == Some(from) {
            return Trust::Known;
        }
        if config.ice.is_some() {
            let is_checked = self.checked.contains(&source);
            return if is_checked { Trust::Known } else { Trust::Unknown };
        }
        let signaled = signaled(config, component);
        let displaced = self.displaced.filter(|_| component == Component::Rtp);
        if [signaled, self.previous(now, component), displaced].contains(&Some(from)) {
            return Trust::Known;
        }

        let host = from.ip();
        let is_at_host = |address: Option<SocketAddr>| address.is_some_and(|at| at.ip() == host);
        let is_peer = is_permitted(config, host)
            || is_at_host(self.address(Component::Rtp))
            || (is_secure && is_at_host(self.committed.and_then(|latch| latch.rtp)));
        let rtp = claim.filter(|claim| claim.position.is_some());
        let is_fresh = is_secure && rtp.is_some() && !self.is_resumed;
        let if_fresh = if is_peer { Trust::Candidate } else { Trust::Foreign };
        let latched = self.latched[component as usize].filter(|_| config.latching != Latching::Off);
        let Some(latched) = latched else {
            return if is_peer || is_fresh { if_fresh } else { Trust::Unknown };
        };

        let silence = now - latched.seen;
        let is_same_host = latched.address.ip() == host;
        let yields =
            silence >= SHORT_SILENCE || (is_same_host && signaled != Some(latched.address));
        let may_roam = is_peer || is_secure || config.latching == Latching::Roaming;
        let continues = may_roam && latched.is_continued_by(if is_same_host { claim } else { rtp });
        // A host that signaling does not name comes second, unless it has better proof.
        let outranks = config.sources.contains(&host)
            && !config.sources.contains(&latched.address.ip())
            && (is_secure || !latched.is_proven);
        let is_new_stream = latched.last.map(|last| last.ssrc) != rtp.map(|claim| claim.ssrc);
        // An asymmetric gateway may change both its port and its SSRC, as at the end of an
        // announcement. That diverts no audio.
        let is_asymmetric = rtp.is_some()
            && signaled != Some(latched.address)
            && !(config.is_sent_to_source(self.shows_nat) || self.is_translated(config, host));
        let has_ended = silence >= if is_asymmetric { SHORT_SILENCE } else { SILENCE };
        if outranks || (is_peer && has_ended) || (yields && continues) {
            Trust::Candidate
        } else if yields && is_fresh && is_new_stream {
            if_fresh
        } else {
            Trust::Unknown
        }
    }

    /// Records a valid packet from a trusted source. Returns whether the latch has changed.
    pub(crate) fn accept(
        &mut self,
        now: Instant,
        config: &Endpoint,
        source: Source,
        claim: Option<Claim>,
    ) -> bool {
        let Source { component, address: from } = source;
        // Some peers send RTCP with another SSRC, which must not displace that of their RTP.
        let last = claim.filter(|claim| claim.position.is_some() || component == Component::Rtcp);
        if let Some(latched) =
            self.latched[component as usize].as_mut().filter(|latched| latched.address == from)
        {
            latched.seen = now;
            latched.last = last.or(latched.last);
            return false;
        }
        if config.ice.is_some() || self.previous(now, component) == Some(from) {
            return false;
        }
        let next = Latched { last, ..Latched::new(now, from, !is_permitted(config, from.ip())) };
        if component == Component::Rtp {
            self.shows_nat = self.reveals_nat(config, next, claim);
            if let Some(before) = self.latched[Component::Rtp as usize] {
                let has_returned = [self.displaced, config.remote].contains(&Some(from));
                let silent = (now - before.seen >= SHORT_SILENCE).then_some(before.address);
                self.displaced = self.displaced.or(silent).filter(|_| !has_returned);
                if before.address.ip() != from.ip() {
                    self.latched[Component::Rtcp as usize] = None;
                }
            }
        }
        self.latch(component, next);
        true
    }

    /// Returns whether the next RTP source shows that the peer is not at the address in its SDP. A first
    /// packet from another port does not, because a gateway may send from one (RFC 4961 section 4).
    fn reveals_nat(&self, config: &Endpoint, next: Latched, claim: Option<Claim>) -> bool {
        let Some(signaled) = config.remote.filter(|remote| *remote != next.address) else {
            return false;
        };
        let host = next.address.ip();
        // DTLS is tied to one pair of addresses (RFC 5764 section 3).
        let is_symmetric = matches!(config.security, Security::Dtls { .. });
        let is_rebound = |before: Latched| {
            (host == before.address.ip() || next.is_proven)
                && (self.shows_nat || (before.address == signaled && before.is_continued_by(claim)))
        };
        is_symmetric
            || self.is_translated(config, host)
            || self.latched[Component::Rtp as usize].is_some_and(is_rebound)
    }

    /// Returns whether a host is the source of the peer's SIP messages, and appears to be its NAT.
    fn is_translated(&self, config: &Endpoint, host: IpAddr) -> bool {
        host == config.flow.peer.ip().to_canonical()
            && (self.shows_nat || config.remote.is_some_and(|remote| remote.ip() != host))
    }

    /// Records an authenticated ICE check. Returns whether the latch has changed.
    pub(crate) fn check(&mut self, now: Instant, source: Source, nominates: bool) -> bool {
        self.checked.retain(|checked| *checked != source);
        self.checked.truncate(MAX_CHECKED - 1);
        self.checked.push_front(source);
        let Source { component, address } = source;
        match &mut self.latched[component as usize] {
            Some(latched) if latched.address == address => {
                latched.seen = now;
                latched.is_nominated |= nominates;
            }
            Some(latched)
                if !nominates && (latched.is_nominated || now - latched.seen < SILENCE) => {}
            _ => {
                let latched =
                    Latched { is_nominated: nominates, ..Latched::new(now, address, true) };
                self.latch(component, latched);
                return true;
            }
        }
        false
    }

    fn latch(&mut self, component: Component, latched: Latched) {
        self.latched[component as usize] = Some(latched);
        if self.report_at.is_none() || self.reports.take(latched.seen) {
            self.report_at = Some(latched.seen);
        }
    }

    /// Returns the latch if it is time to report it. It is repeated until it has been committed.
    pub(crate) fn poll_report(&mut self, now: Instant) -> Option<Latch> {
        if self.report_at? > now {
            return None;
        }
        let rtp = self.address(Component::Rtp);
        let rtcp = self.address(Component::Rtcp);
        let latch = Some(Latch { path: self.path, rtp, rtcp, shows_nat: self.shows_nat })
            .filter(|latch| self.committed != Some(*latch));
        self.report_at = latch.map(|_| now + REPEAT);
        latch
    }

    pub(crate) const fn next_timer(&self) -> Option<Instant> {
        self.report_at
    }
}
