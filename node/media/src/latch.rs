//! Decides whose packets an endpoint accepts, and where it sends its own (RFC 7362, RFC 8445).
//!
//! **Invariant:** without ICE, only a host that signaling has named is latched. With ICE, only an
//! address that has passed an authenticated check is.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use holdline_types::media::{Endpoint, Latch};

use crate::budget::Budget;

/// After this much silence, any port of the latched host may replace the latched one.
const SILENCE: Duration = Duration::from_secs(3);
/// After this much silence, the address in the SDP yields to a port that continues its stream.
const SHORT_SILENCE: Duration = Duration::from_millis(200);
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

/// How far the source of a packet is trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trust {
    /// It is latched, named in the SDP, or has passed a check.
    Known,
    /// A valid packet may latch it.
    Candidate,
    Unknown,
}

#[derive(Clone, Copy, Debug)]
struct Latched {
    address: SocketAddr,
    seen: Instant,
    ssrc: Option<u32>,
    is_nominated: bool,
}

#[derive(Debug)]
pub(crate) struct Latches {
    path: u64,
    /// Indexed by [`Component`].
    latched: [Option<Latched>; 2],
    checked: VecDeque<Source>,
    /// The RTP source of the previous path, and the end of its handover.
    previous: Option<(SocketAddr, Instant)>,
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

impl Latches {
    pub(crate) fn new(now: Instant, path: u64) -> Self {
        Self {
            path,
            latched: [None; 2],
            checked: VecDeque::new(),
            previous: None,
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
                    && config.sources.contains(&address.ip())
            });
            let before = std::mem::replace(self, Self::new(now, config.path));
            self.previous = previous.map(|address| (address, now + HANDOVER));
            // The checks of an ICE restart may overtake the SDP that has its user name.
            if config.ice.is_some() && !before.checked.is_empty() {
                let provisional = |latched: Latched| Latched { is_nominated: false, ..latched };
                self.latched = before.latched.map(|latched| latched.map(provisional));
                self.checked = before.checked;
            }
        }
        self.committed = committed.filter(|latch| latch.path == self.path);
        // The latch of another path has been committed, such as that of a move that has failed.
        if self.committed.is_none() && self.latched.iter().any(Option::is_some) {
            self.report_at.get_or_insert(now);
        }
        let Some(Latch { rtp, rtcp, .. }) = self.committed else { return };
        for (latched, stored) in self.latched.iter_mut().zip([rtp, rtcp]) {
            let resumed = |address| Latched { address, seen: now, ssrc: None, is_nominated: false };
            *latched = latched.or(stored.map(resumed));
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
        self.address(component).or(signaled(config, component)).or(self.previous(now, component))
    }

    /// Classifies a source before its packet is authenticated. `ssrc` is the one that it claims.
    /// `is_secure` means that the packet will count only if it is authentic.
    pub(crate) fn trust(
        &self,
        now: Instant,
        config: &Endpoint,
        source: Source,
        ssrc: Option<u32>,
        is_secure: bool,
    ) -> Trust {
        let Source { component, address: from } = source;
        let latched = self.latched[component as usize];
        if latched.is_some_and(|latched| latched.address == from) {
            return Trust::Known;
        }
        if config.ice.is_some() {
            let is_checked = self.checked.contains(&source);
            return if is_checked { Trust::Known } else { Trust::Unknown };
        }
        let signaled = signaled(config, component);
        if signaled == Some(from) || self.previous(now, component) == Some(from) {
            return Trust::Known;
        }
        let may_replace = |latched: Latched| {
            let silence = now - latched.seen;
            let continues = is_secure || (ssrc.is_some() && ssrc == latched.ssrc);
            let yields = signaled != Some(latched.address) || silence >= SHORT_SILENCE;
            latched.address.ip() == from.ip() && (silence >= SILENCE || (continues && yields))
        };
        if config.sources.contains(&from.ip()) && latched.is_none_or(may_replace) {
            Trust::Candidate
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
        ssrc: Option<u32>,
    ) -> bool {
        let Source { component, address: from } = source;
        if let Some(latched) =
            self.latched[component as usize].as_mut().filter(|latched| latched.address == from)
        {
            latched.seen = now;
            latched.ssrc = ssrc.or(latched.ssrc);
            return false;
        }
        let latches = config.ice.is_none() && self.previous(now, component) != Some(from);
        if latches {
            self.latch(component, Latched { address: from, seen: now, ssrc, is_nominated: false });
        }
        latches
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
                let latched = Latched { address, seen: now, ssrc: None, is_nominated: nominates };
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
        let latch = Some(Latch { path: self.path, rtp, rtcp, shows_nat: false })
            .filter(|latch| self.committed != Some(*latch));
        self.report_at = latch.map(|_| now + REPEAT);
        latch
    }

    pub(crate) const fn next_timer(&self) -> Option<Instant> {
        self.report_at
    }
}
